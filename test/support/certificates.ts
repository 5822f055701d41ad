/** Certificates for tests, and networks that use them. */
import "reflect-metadata";
import { createPrivateKey, generateKeyPairSync, webcrypto } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import * as x509 from "@peculiar/x509";
import { makeCertificates } from "../../src/cli/cluster/certificates.ts";
import { type Logger, silent } from "../../src/platform/log.ts";
import { CertificateFiles, Tls, type TlsFiles, type TlsOptions } from "../../src/transport/node/tls.ts";
import { WebSocketNetwork, type WebSocketNetworkOptions } from "../../src/transport/node/websocket.ts";

/** Expired half an hour ago. */
export const EXPIRED_DAYS = -1 / 48;

interface PemFiles extends TlsFiles {
  readonly certFile: string;
  readonly keyFile: string;
  readonly trustedCaFile: string;
}

/** A directory with a CA and certificates, as `quorate certs init` makes it. Call `remove` at the end. */
export class CertificateFolder {
  readonly dir: string = mkdtempSync(join(tmpdir(), "quorate-certs-"));

  static async make(days = 1, hosts: readonly string[] = ["m1"]): Promise<CertificateFolder> {
    const folder = new CertificateFolder();
    await folder.renew(days, hosts);
    return folder;
  }

  /** Issues new certificates from the same CA. */
  renew(days = 1, hosts: readonly string[] = ["m1"]): Promise<void> {
    return makeCertificates(
      this.dir,
      hosts.map((host) => [host]),
      days,
    );
  }

  remove(): void {
    rmSync(this.dir, { recursive: true, force: true });
  }

  get member(): PemFiles {
    return this.#files("m1", "member");
  }

  get client(): PemFiles {
    return this.#files("client", "client");
  }

  #files(folder: string, whose: string): PemFiles {
    const dir = join(this.dir, folder);
    return {
      certFile: join(dir, `${whose}.crt`),
      keyFile: join(dir, `${whose}.key`),
      trustedCaFile: join(dir, "ca.crt"),
    };
  }
}

export interface IssueOptions {
  readonly isCa?: boolean;
  /** Default: no extended key usage. */
  readonly usages?: readonly ("serverAuth" | "clientAuth")[];
  /** A name beside 127.0.0.1. */
  readonly domain?: string;
  /** A name constraint, for a CA. */
  readonly permittedDomain?: string;
  /** Default: P-256. */
  readonly key?: "rsa";
}

const ECDSA = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

/** Issues a certificate for one day, beside the files of its CA. The result trusts only that CA. */
export async function issue(
  by: CertificateFolder | PemFiles,
  subject: string,
  { isCa = false, usages, domain, permittedDomain, key }: IssueOptions = {},
): Promise<PemFiles> {
  const ca = "dir" in by ? { certFile: join(by.dir, "ca.crt"), keyFile: join(by.dir, "ca.key") } : by;
  const caKey = createPrivateKey(readFileSync(ca.keyFile)).export({ type: "pkcs8", format: "der" });
  const issuer = new x509.X509Certificate(readFileSync(ca.certFile, "utf8"));
  const own =
    key === "rsa" ? generateKeyPairSync("rsa", { modulusLength: 2_048 }) : generateKeyPairSync("ec", { ...ECDSA });
  const names: x509.JsonGeneralName[] = [{ type: "ip", value: "127.0.0.1" }];
  if (domain !== undefined) names.push({ type: "dns", value: domain });
  const extensions: x509.Extension[] = [new x509.BasicConstraintsExtension(isCa, undefined, true)];
  if (!isCa) extensions.push(new x509.SubjectAlternativeNameExtension(names));
  if (usages) extensions.push(new x509.ExtendedKeyUsageExtension(usages.map((usage) => x509.ExtendedKeyUsage[usage])));
  if (permittedDomain !== undefined) {
    // dNSName, within GeneralSubtree, permittedSubtrees and NameConstraints (RFC 5280, section 4.2.1.10).
    const der = [...Buffer.from(permittedDomain)];
    for (const tag of [0x82, 0x30, 0xa0, 0x30]) der.unshift(tag, der.length);
    extensions.push(new x509.Extension("2.5.29.30", true, Uint8Array.from(der)));
  }
  const made = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer.subjectName,
    extensions,
    signingAlgorithm: ECDSA,
    notBefore: new Date(Date.now() - 3_600_000),
    notAfter: new Date(Date.now() + 86_400_000),
    publicKey: own.publicKey.export({ type: "spki", format: "der" }),
    signingKey: await webcrypto.subtle.importKey("pkcs8", caKey, ECDSA, false, ["sign"]),
  });
  const dir = mkdtempSync(join(dirname(ca.certFile), "issued-"));
  const files = { certFile: join(dir, "own.crt"), keyFile: join(dir, "own.key"), trustedCaFile: ca.certFile };
  // A caller sends its intermediate CA along.
  writeFileSync(
    files.certFile,
    [made, ...("dir" in by ? [] : [issuer])].map((each) => each.toString("pem")).join("\n"),
  );
  writeFileSync(files.keyFile, own.privateKey.export({ type: "pkcs8", format: "pem" }));
  return files;
}

/** A network with mutual TLS that presents and trusts the certificates in these files. */
export function secureNetwork(
  files: TlsFiles,
  log: Logger = silent,
  { handshakeMs, ...options }: WebSocketNetworkOptions & Pick<TlsOptions, "handshakeMs"> = {},
): WebSocketNetwork {
  const credentials = new CertificateFiles(files, log);
  const rules = { credentials, requiresClientCert: true };
  return new WebSocketNetwork({
    ...options,
    log,
    tls: new Tls({ clients: rules, members: rules, dialling: credentials, handshakeMs }),
  });
}
