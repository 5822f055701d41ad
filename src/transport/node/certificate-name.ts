/**
 * The client's name for mutual TLS. This file must not load `node:tls`, because members without certificates do not
 * need it.
 */
import type { TLSSocket } from "node:tls";

/** The common name in the other side's certificate. Undefined without a trusted certificate. */
export function certificateNameOf(socket: object): string | undefined {
  if (!("authorized" in socket) || socket.authorized !== true) return undefined;
  const name: string | readonly string[] | undefined = (socket as TLSSocket).getPeerCertificate().subject?.CN;
  return typeof name === "string" ? name : undefined;
}
