/** Certificates for tests, and networks that use them. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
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
