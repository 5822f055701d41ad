/** The paths of the certificates that `quorate certs init` writes. */
import { join } from "node:path";
import type { ClientTls, MemberTls } from "../../src/embed/tls.ts";

export function clientTls(dir: string): ClientTls {
  const file = (name: string): string => join(dir, "client", name);
  return { trustedCaFile: file("ca.crt"), certFile: file("client.crt"), keyFile: file("client.key") };
}

/** The files of a member on localhost. */
export function memberTls(dir: string): MemberTls {
  const file = (name: string): string => join(dir, "localhost", name);
  return { trustedCaFile: file("ca.crt"), certFile: file("member.crt"), keyFile: file("member.key") };
}
