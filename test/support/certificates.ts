/** Certificates for tests, and networks that use them. */
import "reflect-metadata";
import { generateKeyPairSync, webcrypto } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Extension, X509CertificateGenerator } from "@peculiar/x509";
import { makeCertificates } from "../../src/cli/certificates.ts";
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

/** A certificate in PEM that no verification needs, to append to a chain. `extensions` has the values by object identifier. */
export async function extraCertificate(
  extensions: Readonly<Record<string, Uint8Array<ArrayBuffer>>> = {},
  paramEncoding: "named" | "explicit" = "named",
): Promise<string> {
  const signingAlgorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const { privateKey: signingKey } = await webcrypto.subtle.generateKey(signingAlgorithm, false, ["sign"]);
  const { publicKey } = generateKeyPairSync("ec", { namedCurve: "P-256", paramEncoding });
  const made = await X509CertificateGenerator.create({
    subject: "CN=extra",
    publicKey: publicKey.export({ type: "spki", format: "der" }),
    extensions: Object.entries(extensions).map(([id, value]) => new Extension(id, false, value)),
    signingKey,
    signingAlgorithm,
  });
  return `\n${made.toString("pem")}\n`;
}

/** Makes a chain longer by about this many KiB. The object identifier is the one for examples (ITU-T X.660). */
export const paddingCertificate = (kib: number): Promise<string> =>
  extraCertificate({ "2.999": new Uint8Array(kib << 10) });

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
