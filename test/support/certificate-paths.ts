/** Where `quorate certs init` writes what members and clients show to each other. */
import { join } from "node:path";
import type { ClientTls, MemberTls } from "../../src/node/tls.ts";

export function clientTls(dir: string): ClientTls {
  const file = (name: string): string => join(dir, "client", name);
  return { trustedCaFile: file("ca.crt"), certFile: file("client.crt"), keyFile: file("client.key") };
}

/** Of a member on this machine. */
export function memberTls(dir: string): MemberTls {
  const file = (name: string): string => join(dir, "localhost", name);
  return { trustedCaFile: file("ca.crt"), certFile: file("member.crt"), keyFile: file("member.key") };
}
