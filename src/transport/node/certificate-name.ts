/**
 * The client's name for mutual TLS. This file must not load `node:tls`, because members without certificates do not
 * need it.
 */
import type { TLSSocket } from "node:tls";

/** Whether a trusted CA has signed the other side's certificate. */
export function hasCertificate(socket: object): boolean {
  return "authorized" in socket && socket.authorized === true;
}

/** The common name in the other side's certificate. Undefined without a trusted certificate. */
export function certificateNameOf(socket: object): string | undefined {
  if (!hasCertificate(socket)) return undefined;
  const name: string | readonly string[] | undefined = (socket as TLSSocket).getPeerCertificate().subject?.CN;
  return typeof name === "string" ? name : undefined;
}
