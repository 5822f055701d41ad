/**
 * TLS and mutual TLS, for a member's ports and for outgoing connections. Only applications with certificates load this
 * file. Certificates are reloaded when their files change.
 */

import { constants, X509Certificate } from "node:crypto";
import { statSync } from "node:fs";
import { createConnection, isIP, type Socket } from "node:net";
import tls, {
  type ConnectionOptions,
  connect,
  createSecureContext,
  createServer,
  type SecureContext,
  type Server,
  TLSSocket,
} from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { badConfig, isError, messageOf } from "../../base/errors.ts";
import { pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { readText } from "../../platform/node/files.ts";
import { KnownAddresses } from "../known-addresses.ts";
import { CertificateGuard } from "./certificate-guard.ts";
import { certificateOf } from "./certificate-name.ts";
import { CiphertextStream, HAS_CIPHERTEXT_STREAMS } from "./ciphertext.ts";
import { lookup } from "./lookup.ts";
import { ReadThrottle } from "./read-throttle.ts";

const clock = new NodeClock();

/** The default of `handshakeMs`. */
const HANDSHAKE_MS = 10_000;
/** The most bytes from the other side in a handshake. Its whole chain of certificates is verified in one turn. */
const TLS_HANDSHAKE_BYTES_MAX = 32 << 10;
/**
 * Node.js verifies untrusted chains too, and long ones take most time. So the bytes of a handshake above this size
 * come from one budget for all callers, which is enough for one handshake of `TLS_HANDSHAKE_BYTES_MAX`.
 */
const SHORT_HANDSHAKE_BYTES = 8 << 10;
/** How long a failed handshake keeps its part of that budget after its socket has closed. */
const LONG_HANDSHAKE_PENALTY_MS = 5_000;
const PEM = /-----BEGIN CERTIFICATE-----[\s\S]+?-----END CERTIFICATE-----/g;
const PEM_START = /-----BEGIN CERTIFICATE-----/g;
/** The extended key usage "server authentication". The certificates of members have it, and those of clients do not. */
const SERVER_AUTH_OID = "1.3.6.1.5.5.7.3.1";
const PROTOCOLS = ["h2", "http/1.1"];
/**
 * Before 3.5, OpenSSL's default groups include finite fields of up to 8,192 bits, whose key exchange takes a hundred times
 * as long. The newer default has no large ones, and has a post-quantum group. So it stays, like an application's own list.
 */
const HAS_LARGE_GROUPS =
  HAS_CIPHERTEXT_STREAMS && /^3\.[0-4]\./.test(process.versions.openssl) && tls.DEFAULT_ECDH_CURVE === "auto";
/**
 * `SSL_OP_NO_TX_CERTIFICATE_COMPRESSION` and `SSL_OP_NO_RX_CERTIFICATE_COMPRESSION`, which Node.js does not export. From 3.2
 * on, OpenSSL may support RFC 8879. A short handshake could then hold a long chain, and the limits count only received bytes.
 */
const NO_CERTIFICATE_COMPRESSION = HAS_CIPHERTEXT_STREAMS ? 2 ** 32 + 2 ** 33 : 0;
/** Limits the work that the other side can ask for, whichever side has dialled. */
const BOUNDED_WORK = {
  // A renegotiation is a handshake that the limits for handshakes would not see.
  secureOptions: constants.SSL_OP_NO_RENEGOTIATION + NO_CERTIFICATE_COMPRESSION,
  ...(HAS_LARGE_GROUPS ? { ecdhCurve: "X25519:P-256:P-384:P-521" } : {}),
};
/** With `honorCipherOrder`, Node.js would add this option itself, and truncate all options to 32 bits. */
const ACCEPTING_LIMITS = HAS_CIPHERTEXT_STREAMS
  ? {
      ...BOUNDED_WORK,
      honorCipherOrder: false,
      secureOptions: BOUNDED_WORK.secureOptions + constants.SSL_OP_CIPHER_SERVER_PREFERENCE,
    }
  : BOUNDED_WORK;
/** With finite-field Diffie-Hellman, the server chooses how much work the client has. Bun and Deno do not offer it. */
const DIALLING_LIMITS = HAS_CIPHERTEXT_STREAMS ? { ...BOUNDED_WORK, ciphers: `${tls.DEFAULT_CIPHERS}:!kDHE` } : {};

/** Paths of PEM files. */
export interface TlsFiles {
  /** The certificate, then the intermediate ones. */
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  /** The certificate authorities (CAs) that may sign the other side's certificate. Default: the system's. */
  readonly trustedCaFile?: string | undefined;
}

interface LoadedCertificates {
  readonly pem: { readonly cert?: string; readonly key?: string; readonly ca?: string };
  readonly context: SecureContext;
  /** Unix time in milliseconds. Undefined without a certificate. */
  readonly expiresAt: number | undefined;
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
  #invalid: { readonly pem: LoadedCertificates["pem"]; readonly error: unknown } | undefined;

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
      const stamp = this.#stampNow();
      if (stamp === this.#stamp) return this.#loaded;
      this.#loaded = this.#load();
      // Record the stamp only after a successful load. After a failure, the next call retries the same files.
      this.#stamp = stamp;
      this.#loadError = undefined;
      this.#log.info({ file: this.#files.certFile ?? this.#files.trustedCaFile }, "reloaded the certificates");
    } catch (error) {
      const reason = textOf(error);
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
      // Check `trustedCaFile` here. OpenSSL would accept a file without certificates, and then trust nobody. It would
      // also accept a truncated file.
      const authorities = pem.ca?.match(PEM)?.length ?? 0;
      if (pem.ca !== undefined && authorities === 0) throw new Error(`no certificate in ${trustedCaFile}`);
      if (authorities < (pem.ca?.match(PEM_START)?.length ?? 0))
        throw new Error(`${trustedCaFile} has a truncated certificate`);
      const context = createSecureContext({ ...pem, ...DIALLING_LIMITS });
      if (expiresAt !== undefined && expiresAt < clock.wallNow()) {
        this.#log.warn({ file: certFile }, "the certificate has expired: the other side will reject it");
      }
      return { pem, context, expiresAt };
    } catch (error) {
      const files = Object.values(this.#files).filter((file) => file !== undefined);
      const isMismatch = isError(error) && "reason" in error && error.reason === "key values mismatch";
      const reason = isMismatch ? `${keyFile} is not the key of ${certFile}` : textOf(error);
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
    throw badConfig(`cannot read ${file}: ${textOf(error)}`, error);
  }
}

/** The TLS rules of a port. */
export interface TlsRules {
  readonly credentials: CertificateFiles;
  /** Mutual TLS: whether callers need a certificate from a trusted CA. */
  readonly requiresClientCert: boolean;
}

/** The server's side of the handshakes at one port. */
export class TlsAcceptor {
  readonly #credentials: CertificateFiles;
  readonly #requiresClientCert: boolean;
  readonly #forMembers: boolean;
  readonly #server: Server;
  readonly #handshakeMs: number;
  /**
   * Handshakes in progress, keyed by both addresses, because Node.js does not expose the plain socket of a TLS socket.
   */
  readonly #waiting = new Map<string, TlsHandshake>();
  /** The addresses from which a trusted certificate has come. They need no budget for long handshakes. */
  readonly #known = new KnownAddresses();
  /** The handshakes that hold a part of that budget. */
  readonly #long = new Set<TlsHandshake>();
  #used: LoadedCertificates;

  constructor({ credentials, requiresClientCert }: TlsRules, forMembers: boolean, handshakeMs: number, http2: boolean) {
    this.#credentials = credentials;
    this.#requiresClientCert = requiresClientCert;
    this.#forMembers = forMembers;
    this.#handshakeMs = handshakeMs;
    this.#used = credentials.current;
    this.#server = createServer({
      ...this.#used.pem,
      ...ACCEPTING_LIMITS,
      ALPNProtocols: PROTOCOLS.filter((protocol) => http2 || protocol !== "h2"),
      requestCert: requiresClientCert,
      // `#rejectionOf` checks the certificate instead, so that the other side gets a reason.
      rejectUnauthorized: false,
    });
    this.#server.on("secureConnection", (socket) => {
      const handshake = this.#take(socket);
      socket.allowHalfOpen = true;
      if (handshake === undefined) {
        socket.destroy();
        return;
      }
      const rejection = this.#rejectionOf(socket, handshake);
      if (rejection === undefined) {
        this.#long.delete(handshake);
        this.#known.add(handshake.host);
      }
      handshake.opened(socket, rejection);
    });
    // Node.js emits this event only if the server has a listener. `open` intercepts it.
    if (requiresClientCert && HAS_CIPHERTEXT_STREAMS) this.#server.on("keylog", () => {});
    this.#server.on("tlsClientError", (error, socket) => this.#take(socket)?.opened(undefined, reasonOf(error)));
  }

  /**
   * `opened` gets the encrypted socket, and a reason if the socket must be rejected. If the handshake failed, it gets
   * only the reason. Without `stream`, TLS reads `plain` itself. `host` is the caller's address, from `hostOf`.
   */
  open(plain: Socket, host: string, stream: CiphertextStream | undefined, opened: OnOpened): void {
    const loaded = this.#credentials.current;
    if (loaded !== this.#used) {
      this.#used = loaded;
      this.#server.setSecureContext({ ...loaded.pem, ...ACCEPTING_LIMITS });
    }
    const addresses = addressesOf(plain);
    if (addresses === undefined) {
      plain.destroy();
      return;
    }
    // If the same addresses come again, the earlier socket is gone.
    this.#waiting.get(addresses)?.plain.destroy();
    // Node's own timeout restarts with each byte, and does not close the socket.
    const timer = pauseAwareTimeout(clock, this.#handshakeMs, () => fail("the TLS handshake timed out"));
    const fail = (reason: string): void => {
      this.#take(plain)?.opened(undefined, reason, true);
      plain.destroy();
    };
    const guard = this.#requiresClientCert && stream ? new CertificateGuard(stream, "CLIENT", fail) : undefined;
    const handshake: TlsHandshake = { plain, host, opened, timer, guard, bytes: 0, closedAt: Infinity };
    this.#waiting.set(addresses, handshake);
    // A quorate client that does not trust the certificate just closes the socket. The listener's own "close" handler
    // forgets the socket, so this handler must run first.
    plain.prependOnceListener("close", () => {
      timer.cancel();
      handshake.closedAt = clock.now();
      if (this.#waiting.get(addresses) !== handshake) return;
      this.#waiting.delete(addresses);
      opened(undefined, "the other side aborted the TLS handshake: it may not trust this certificate");
    });
    // Close the socket as soon as the client hangs up.
    if (stream === undefined) {
      plain.allowHalfOpen = false;
      this.#server.emit("connection", plain);
      return;
    }
    const count = ({ length }: Buffer): void => {
      if (this.#waiting.get(addresses) !== handshake) plain.off("data", count);
      else {
        const reason = this.#charge(handshake, length);
        if (reason !== undefined) fail(reason);
      }
    };
    // Before TLS gets the bytes, because the last piece of a chain starts all the work.
    plain.prependListener("data", count);
    plain.once("end", () => {
      if (this.#waiting.get(addresses) === handshake) plain.destroy();
    });
    // Node.js does not tell the stream of a TLS socket. But it reports the socket to the object that got the stream.
    const server: Server = Object.create(this.#server);
    server.emit = (event: string, ...values: unknown[]): boolean => {
      if (event === "keylog") {
        guard?.onKeylog(values[0] as Buffer, (values[1] as TLSSocket).getCipher()?.name);
        return true;
      }
      if (event === "secureConnection") stream.admit = undefined;
      for (const value of values) if (value instanceof TLSSocket) stream.lendTo(value);
      return Reflect.apply(this.#server.emit, server, [event, ...values]);
    };
    server.emit("connection", stream);
  }

  /** Counts received bytes. Returns a reason if the handshake may not have them. */
  #charge(handshake: TlsHandshake, bytes: number): string | undefined {
    const total = handshake.bytes + bytes;
    if (total > TLS_HANDSHAKE_BYTES_MAX) return tooLong(TLS_HANDSHAKE_BYTES_MAX);
    if (total > SHORT_HANDSHAKE_BYTES && this.#requiresClientCert && !this.#known.has(handshake.host)) {
      let free = TLS_HANDSHAKE_BYTES_MAX - total;
      const now = clock.now();
      for (const other of this.#long) {
        if (now - other.closedAt >= LONG_HANDSHAKE_PENALTY_MS) this.#long.delete(other);
        else if (other !== handshake) free -= other.bytes - SHORT_HANDSHAKE_BYTES;
      }
      if (free < 0) return `too many TLS handshakes have more than ${SHORT_HANDSHAKE_BYTES} bytes`;
      this.#long.add(handshake);
    }
    handshake.bytes = total;
    return undefined;
  }

  #take(socket: Socket): TlsHandshake | undefined {
    const addresses = addressesOf(socket);
    if (addresses === undefined) return undefined;
    const handshake = this.#waiting.get(addresses);
    handshake?.timer.cancel();
    this.#waiting.delete(addresses);
    return handshake;
  }

  #rejectionOf(socket: TLSSocket, { guard }: TlsHandshake): string | undefined {
    if (!this.#requiresClientCert) return undefined;
    // Never ask Node.js for an untrusted certificate. Some releases then crash, or leak memory.
    if (!socket.authorized) {
      const code = String(socket.authorizationError);
      // Node.js has the same code for a missing certificate, and for a `trustedCaFile` that lacks the root.
      if (code === "UNABLE_TO_GET_ISSUER_CERT" && guard?.hasSeenCertificate !== true) return NO_CERTIFICATE;
      return CERTIFICATE_ERRORS[code] ?? UNTRUSTED_CA;
    }
    const certificate = certificateOf(socket);
    if (certificate === undefined) return "the certificate cannot be read";
    // Node.js authorizes a resumed session that never had a certificate.
    if (Object.keys(certificate).length === 0) return NO_CERTIFICATE;
    if (this.#forMembers && certificate.ext_key_usage?.includes(SERVER_AUTH_OID) !== true) {
      return "this is a client certificate, not a peer certificate";
    }
    return undefined;
  }
}

/** `isOwn` is true if this side has ended the handshake, because of a limit. */
type OnOpened = (socket: TLSSocket | undefined, rejection: string | undefined, isOwn?: boolean) => void;

interface TlsHandshake {
  readonly plain: Socket;
  readonly host: string;
  readonly opened: OnOpened;
  readonly timer: Timer;
  readonly guard: CertificateGuard | undefined;
  /** The bytes that TLS has got. */
  bytes: number;
  /** When the socket closed. Infinity while it is open. */
  closedAt: number;
}

const NO_CERTIFICATE = "a certificate is required";
const UNTRUSTED_CA = "the certificate is not signed by a trusted CA";
const CERTIFICATE_ERRORS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: "the certificate has expired",
  CERT_NOT_YET_VALID: "the certificate is not valid yet",
  INVALID_PURPOSE: "the certificate is not for clients (extended key usage)",
};

/** The TLS alerts of clients that reject a certificate. */
const REJECTION_ALERTS =
  /alert (unknown ca|bad certificate|certificate unknown|certificate expired|unsupported certificate)$/;

/** Describes the error, without the locations in OpenSSL's source. */
function reasonOf(error: Error): string {
  const reason = "reason" in error && typeof error.reason === "string" ? error.reason : error.message;
  if (REJECTION_ALERTS.test(reason)) return `the other side does not trust this certificate (${reason})`;
  return `the TLS handshake failed: ${reason}`;
}

function tooLong(maxBytes: number): string {
  return `the TLS handshake has more than ${maxBytes} bytes`;
}

/** Undefined if the other side is gone. */
function addressesOf({ remoteAddress, remotePort, localAddress }: Socket): string | undefined {
  return remoteAddress === undefined ? undefined : `${remoteAddress} ${remotePort} ${localAddress}`;
}

function textOf(error: unknown): string {
  return messageOf(error).replace(/^quorate: /, "");
}

export interface TlsOptions {
  /** The rules of the port for clients. Absent: the port has no TLS. */
  readonly clients?: TlsRules | undefined;
  /** The rules of the port for members. Absent: the port has no TLS. */
  readonly members?: TlsRules | undefined;
  /** This process's certificate and the CAs that it trusts, for outgoing connections. */
  readonly dialling: CertificateFiles;
  /** Default true. With false, outgoing connections accept any certificate. */
  readonly verifies?: boolean;
  /** The timeout for a handshake at a port. Default 10 s. */
  readonly handshakeMs?: number | undefined;
}

export class Tls {
  readonly #o: TlsOptions;
  /** Reads the handshakes of `connectUntrusted`. */
  readonly #throttle = new ReadThrottle(clock, () => false);
  /** The dialled addresses whose long handshake has failed lately, with the time of that failure. */
  readonly #failedAt = new Map<string, number>();

  constructor(options: TlsOptions) {
    this.#o = options;
  }

  acceptor(forMembers: boolean, http2: boolean = true): TlsAcceptor | undefined {
    const rules = forMembers ? this.#o.members : this.#o.clients;
    return rules === undefined
      ? undefined
      : new TlsAcceptor(rules, forMembers, this.#o.handshakeMs ?? HANDSHAKE_MS, http2);
  }

  readonly connect = ({ host = "", port, ALPNProtocols, socket }: ConnectionOptions): TLSSocket => {
    const { context } = this.#o.dialling.current;
    return connect({
      ...(port === undefined ? {} : { port }),
      ...(ALPNProtocols === undefined ? {} : { ALPNProtocols }),
      ...(socket === undefined ? {} : { socket }),
      host,
      lookup,
      secureContext: context,
      rejectUnauthorized: this.#o.verifies !== false,
      // TLS allows no IP address as the server's name. Node.js still compares the address with the certificate.
      servername: isIP(host) === 0 ? host : "",
    });
  };

  /**
   * Like `connect`, for an address that may belong to anyone. Node.js verifies the server's whole chain in one turn, also
   * an untrusted one. So the handshake is limited and throttled like that of a caller.
   *
   * An unverified certificate proves nothing, and later records can cost much work without giving any data. Then the
   * throttle stays until the caller emits "trusted" on the socket.
   */
  readonly connectUntrusted = ({ host = "", port = 0 }: ConnectionOptions): TLSSocket => {
    if (!HAS_CIPHERTEXT_STREAMS) return this.connect({ host, port });
    const plain = createConnection({ host, port, lookup, noDelay: true, allowHalfOpen: true });
    const stream = new CiphertextStream(plain);
    const secure = this.connect({ host, socket: stream });
    secure.allowHalfOpen = false;
    stream.lendTo(secure);
    const address = `${host} ${port}`;
    for (const [each, at] of this.#failedAt)
      if (clock.now() - at >= LONG_HANDSHAKE_PENALTY_MS) this.#failedAt.delete(each);
    const isPenalized = this.#failedAt.has(address);
    const maxBytes = isPenalized ? SHORT_HANDSHAKE_BYTES : TLS_HANDSHAKE_BYTES_MAX;
    const fail = (reason: string): void =>
      void plain.destroy(Object.assign(new Error(reason), { code: "ERR_TLS_LIMIT" }));
    const guard = new CertificateGuard(stream, "SERVER", fail);
    secure.on("keylog", (line) => guard.onKeylog(line, secure.getCipher()?.name));
    let bytes = 0;
    const count = ({ length }: Buffer): void => {
      bytes += length;
      if (bytes > maxBytes) fail(tooLong(maxBytes));
    };
    const lift = (): void => this.#throttle.delete(plain.off("data", count));
    // Before TLS gets the bytes, because the last piece of a chain starts all the work.
    plain.prependListener("data", count);
    plain.on("error", (error) => secure.destroy(error));
    plain.once("connect", () => secure.emit("connect")).once("close", lift);
    this.#throttle.add(plain, host, stream);
    const onFailure = (): void => {
      if (bytes > SHORT_HANDSHAKE_BYTES && !isPenalized) this.#failedAt.set(address, clock.now());
    };
    // A timeout closes the socket without an error.
    secure.once("error", onFailure).once("close", onFailure);
    return secure.once("secureConnect", () => {
      secure.off("error", onFailure).off("close", onFailure);
      plain.off("data", count);
      stream.admit = undefined;
      if (this.#o.verifies === false) secure.once("trusted", lift);
      else lift();
    });
  };
}
