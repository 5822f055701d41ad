/** Loads certificates and keys from PEM files, and reloads them when the files change. */
import { constants, X509Certificate } from "node:crypto";
import { statSync } from "node:fs";
import tls, { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { badConfig, bareMessageOf, isError } from "../../base/errors.ts";
import type { Logger } from "../../platform/log.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { readText } from "../../platform/node/files.ts";

const clock = new NodeClock();

/** Bun and Deno have other TLS libraries. */
const HAS_OPENSSL = !("bun" in process.versions || "deno" in process.versions);
/** From 3.5 on, OpenSSL has good default groups, with a post-quantum one. They stay, like an application's own list. */
const HAS_OLD_GROUPS = HAS_OPENSSL && /^3\.[0-4]\./.test(process.versions.openssl) && tls.DEFAULT_ECDH_CURVE === "auto";
/** As in etcd: no renegotiation, and key exchange only with elliptic curves. */
export const TLS_POLICY: SecureContextOptions = {
  secureOptions: constants.SSL_OP_NO_RENEGOTIATION,
  ...(HAS_OPENSSL ? { ciphers: `${tls.DEFAULT_CIPHERS}:!kDHE` } : {}),
  ...(HAS_OLD_GROUPS ? { ecdhCurve: "X25519:P-256:P-384:P-521" } : {}),
};

const PEM = /-----BEGIN CERTIFICATE-----[\s\S]+?-----END CERTIFICATE-----/g;
const PEM_START = /-----BEGIN CERTIFICATE-----/g;
export const SERVER_AUTH_OID = "1.3.6.1.5.5.7.3.1";
const ANY_USAGE_OID = "2.5.29.37.0";
/** The extended key usages serverAuth and clientAuth, each with its DER encoding. */
const USAGES = [
  [SERVER_AUTH_OID, "06082b06010505070301"],
  ["1.3.6.1.5.5.7.3.2", "06082b06010505070302"],
] as const;

/** Paths of PEM files. */
export interface TlsFiles {
  /** The certificate, then the intermediate ones. */
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  /** The certificate authorities (CAs) that may sign the other side's certificate. Default: the system's. */
  readonly trustedCaFile?: string | undefined;
}

interface Pem {
  readonly cert?: string;
  readonly key?: string;
  readonly ca?: string;
}

export interface LoadedCertificates {
  /** The contents of the files. */
  readonly files: Pem;
  /** The same, as options for `node:tls`. */
  readonly pem: Pem;
  readonly context: SecureContext;
  /** Unix time in milliseconds. Undefined without a certificate. */
  readonly expiresAt: number | undefined;
  /** When an intermediate CA in `ca` expires or becomes valid, so that `pem` and `context` must be made again. */
  readonly staleAt: number;
}

/** Certificates from files. They are reloaded when the files change. */
export class CertificateFiles {
  readonly #files: TlsFiles;
  readonly #log: Logger;
  #loaded: LoadedCertificates;
  #stamp: string;
  /** Why the newest files could not be used. */
  #loadError: string | undefined;
  /** The last contents that were invalid. Any caller can cause a retry, and many CAs take tens of milliseconds to parse. */
  #invalid: { readonly pem: Pem; readonly error: unknown } | undefined;

  /** Throws `BAD_CONFIG` if the files cannot be used. */
  constructor(files: TlsFiles, log: Logger) {
    this.#files = files;
    this.#log = log;
    this.#stamp = this.#stampNow();
    this.#loaded = this.#load();
  }

  /**
   * The newest usable certificates. While the files are being replaced, certificate and key may not match for a moment.
   * Then the previous ones stay in use.
   */
  get current(): LoadedCertificates {
    try {
      if (clock.wallNow() >= this.#loaded.staleAt)
        this.#loaded = { ...this.#loaded, ...withTrustAnchors(this.#loaded.files) };
      const stamp = this.#stampNow();
      if (stamp === this.#stamp) return this.#loaded;
      this.#loaded = this.#load();
      // Record the stamp only after a successful load. After a failure, the next call retries the same files.
      this.#stamp = stamp;
      this.#loadError = undefined;
      this.#log.info({ file: this.#files.certFile ?? this.#files.trustedCaFile }, "reloaded the certificates");
    } catch (error) {
      const reason = bareMessageOf(error);
      if (reason !== this.#loadError)
        this.#log.warn({ reason }, "the new certificates are invalid: keeping the previous ones");
      this.#loadError = reason;
    }
    return this.#loaded;
  }

  #load(): LoadedCertificates {
    const { certFile, keyFile, trustedCaFile } = this.#files;
    const pem = {
      ...(certFile === undefined ? {} : { cert: read(certFile) }),
      ...(keyFile === undefined ? {} : { key: read(keyFile) }),
      ...(trustedCaFile === undefined ? {} : { ca: read(trustedCaFile) }),
    };
    if (this.#invalid !== undefined && isDeepStrictEqual(pem, this.#invalid.pem)) throw this.#invalid.error;
    try {
      const expiries = (pem.cert?.match(PEM) ?? []).map((each) => Date.parse(new X509Certificate(each).validTo));
      const expiresAt = expiries.length === 0 ? undefined : Math.min(...expiries);
      // Node.js takes an empty certificate or key for none, and then each handshake fails.
      if (pem.cert?.trim() === "") throw new Error(`no certificate in ${certFile}`);
      if (pem.key?.trim() === "") throw new Error(`no key in ${keyFile}`);
      // Check `trustedCaFile` here. OpenSSL would accept a file without certificates, and then trust nobody. It would
      // also accept a truncated file.
      const authorities = pem.ca?.match(PEM)?.length ?? 0;
      if (pem.ca !== undefined && authorities === 0) throw new Error(`no certificate in ${trustedCaFile}`);
      if (authorities < (pem.ca?.match(PEM_START)?.length ?? 0))
        throw new Error(`${trustedCaFile} has a truncated certificate`);
      const loaded = { ...withTrustAnchors(pem), expiresAt };
      if (expiresAt !== undefined && expiresAt < clock.wallNow()) {
        this.#log.warn({ file: certFile }, "the certificate has expired: the other side will reject it");
      }
      return loaded;
    } catch (error) {
      const files = Object.values(this.#files).filter((file) => file !== undefined);
      const isMismatch = isError(error) && "reason" in error && error.reason === "key values mismatch";
      const reason = isMismatch ? `${keyFile} is not the key of ${certFile}` : bareMessageOf(error);
      this.#invalid = { pem, error: badConfig(`cannot use ${files.join(", ")}: ${reason}`, error) };
      throw this.#invalid.error;
    }
  }

  #stampNow(): string {
    return Object.values(this.#files)
      .map((file) => {
        const found = file === undefined ? undefined : statSync(file, { throwIfNoEntry: false });
        return found === undefined ? "" : `${found.ino} ${found.size} ${found.mtimeMs}`;
      })
      .join();
  }
}

function read(file: string): string {
  try {
    // OpenSSL skips a certificate that does not start a line: after a byte order mark, or in a bundle of two files
    // where the first has no final line break.
    return readText(file).replaceAll("-----BEGIN ", "\n$&");
  } catch (error) {
    throw badConfig(`cannot read ${file}: ${bareMessageOf(error)}`, error);
  }
}

/**
 * As in etcd, each CA in the file is a trust anchor: an intermediate CA works without its root, and the root gets no
 * trust. OpenSSL does that for a "TRUSTED CERTIFICATE", which lists the usages that it is trusted for. That list replaces
 * the CA's own usages and dates, so it is derived from them.
 */
function withTrustAnchors(files: Pem): Omit<LoadedCertificates, "expiresAt"> {
  const now = clock.wallNow();
  let staleAt = Infinity;
  const ca = files.ca?.replace(PEM, (text) => {
    const { ca: isCa, subject, issuer, validFrom, validTo, keyUsage, raw } = new X509Certificate(text);
    if (!HAS_OPENSSL || !isCa || subject === issuer) return text;
    const [from, to] = [Date.parse(validFrom), Date.parse(validTo)];
    staleAt = Math.min(staleAt, ...[from, to].filter((at) => at > now));
    // Despite its name, `keyUsage` has the extended key usages. It is missing if the CA has all.
    const allows = (oid: string): boolean => keyUsage?.some((own) => own === oid || own === ANY_USAGE_OID) ?? true;
    const usages = from <= now && now < to ? USAGES.filter(([oid]) => allows(oid)) : [];
    const list = Buffer.from(usages.map(([, der]) => der).join(""), "hex");
    // Two nested DER sequences, as `openssl x509 -addtrust` writes them.
    const trusted = Buffer.concat([raw, Buffer.of(0x30, list.length + 2, 0x30, list.length), list]);
    const lines = trusted.toString("base64").replaceAll(/.{1,64}/g, "$&\n");
    return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----`;
  });
  const pem = ca === undefined ? files : { ...files, ca };
  return { files, pem, context: createSecureContext({ ...pem, ...TLS_POLICY }), staleAt };
}
