/**
 * The client's name for mutual TLS. This file must not load `node:tls`, because members without certificates do not
 * need it.
 */
import type { PeerCertificate, TLSSocket } from "node:tls";

/** Whether a trusted CA has signed the other side's certificate. */
export function hasCertificate(socket: object): boolean {
  return "authorized" in socket && socket.authorized === true;
}

/** The trusted certificate of the other side, or an empty object if it has sent none. Undefined if Node.js cannot read it. */
export function certificateOf(socket: TLSSocket): PeerCertificate | undefined {
  try {
    // Null if the socket is destroyed.
    return socket.getPeerCertificate() ?? undefined;
  } catch {
    // Node.js parses fields that the other side has chosen.
    return undefined;
  }
}

/** The common name in the other side's certificate, or the last of several, as in etcd. Undefined without a trusted certificate. */
export function certificateNameOf(socket: object): string | undefined {
  if (!hasCertificate(socket)) return undefined;
  const name: string | readonly string[] | undefined = certificateOf(socket as TLSSocket)?.subject?.CN;
  return typeof name === "string" ? name : name?.at(-1);
}
