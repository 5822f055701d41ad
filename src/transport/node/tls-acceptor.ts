/** The server's side of TLS at one port: the handshakes, and the check of callers' certificates. */

import type { Socket } from "node:net";
import { createServer, type Server, type TLSSocket } from "node:tls";
import { pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { type CertificateFiles, type LoadedCertificates, SERVER_AUTH_OID, TLS_POLICY } from "./certificate-files.ts";
import { certificateNameOf, certificateOf } from "./certificate-name.ts";
import { SAME_SUBJECT } from "./tls-failure.ts";

const clock = new NodeClock();

/** How many handshakes start per event loop iteration. Each takes about a millisecond. */
const HANDSHAKES_PER_ITERATION = 4;
const PROTOCOLS = ["h2", "http/1.1"];

/** The TLS rules of a port. */
export interface TlsRules {
  readonly credentials: CertificateFiles;
  /** Mutual TLS: whether callers need a certificate from a trusted CA. */
  readonly requiresClientCert: boolean;
  /** Whether the name in a caller's certificate is withheld, so that it cannot count as a user. */
  readonly ignoresNames?: boolean;
}

/** One of the two is called, unless the caller is gone before its handshake starts. */
export interface HandshakeEvents {
  /** With `rejection`, the caller's certificate is not accepted, and it must get nothing but this reason. */
  onSecure(socket: TLSSocket, rejection: string | undefined, certificateName: string | undefined): void;
  onFailed(reason: string, by: "this side" | "the other side"): void;
}

interface TlsHandshake {
  readonly plain: Socket;
  readonly events: HandshakeEvents;
  readonly timer: Timer;
}

export class TlsAcceptor {
  readonly #rules: TlsRules;
  readonly #forMembers: boolean;
  readonly #handshakeMs: number;
  readonly #server: Server;
  #used: LoadedCertificates;
  /** Sockets whose handshake has not started yet. */
  readonly #queue = new Map<Socket, HandshakeEvents>();
  #startedInIteration = 0;
  /** Handshakes in progress, keyed by both addresses, because Node.js does not expose the plain socket of a TLS socket. */
  readonly #handshakes = new Map<string, TlsHandshake>();

  constructor(rules: TlsRules, forMembers: boolean, handshakeMs: number, http2: boolean) {
    this.#rules = rules;
    this.#forMembers = forMembers;
    this.#handshakeMs = handshakeMs;
    this.#used = rules.credentials.current;
    this.#server = createServer({
      ...this.#used.pem,
      ...TLS_POLICY,
      ALPNProtocols: PROTOCOLS.filter((protocol) => http2 || protocol !== "h2"),
      requestCert: rules.requiresClientCert,
      // `#rejectionOf` checks the certificate instead, so that the other side gets a reason.
      rejectUnauthorized: false,
    });
    this.#server.on("secureConnection", (socket) => {
      const handshake = this.#take(addressesOf(socket));
      socket.allowHalfOpen = true;
      if (handshake === undefined) return void socket.destroy();
      const name = rules.ignoresNames === true ? undefined : certificateNameOf(socket);
      handshake.events.onSecure(socket, this.#rejectionOf(socket), name);
    });
    this.#server.on("tlsClientError", (error, socket) => {
      this.#take(addressesOf(socket))?.events.onFailed(reasonOf(error), "the other side");
      socket.destroy();
    });
  }

  /** After a restart, all clients connect at once. Their handshakes take turns with Raft's heartbeats. */
  open(plain: Socket, events: HandshakeEvents): void {
    this.#queue.set(plain, events);
    plain.once("close", () => this.#queue.delete(plain));
    this.#startQueued();
  }

  #startQueued(): void {
    for (const [plain, events] of this.#queue) {
      if (this.#startedInIteration >= HANDSHAKES_PER_ITERATION) return;
      this.#queue.delete(plain);
      if (this.#startedInIteration++ === 0) {
        clock.defer(() => {
          this.#startedInIteration = 0;
          this.#startQueued();
        });
      }
      if (!plain.destroyed) this.#start(plain, events);
    }
  }

  #start(plain: Socket, events: HandshakeEvents): void {
    const loaded = this.#rules.credentials.current;
    if (loaded !== this.#used) {
      this.#used = loaded;
      this.#server.setSecureContext({ ...loaded.pem, ...TLS_POLICY });
    }
    const addresses = addressesOf(plain);
    if (addresses === undefined) {
      plain.destroy();
      return;
    }
    // If the same addresses come again, the earlier socket is gone.
    this.#take(addresses)?.plain.destroy();
    const fail: HandshakeEvents["onFailed"] = (reason, by) => {
      if (this.#handshakes.get(addresses)?.plain === plain) this.#take(addresses)?.events.onFailed(reason, by);
    };
    // The deadline is for the whole handshake.
    const timer = pauseAwareTimeout(clock, this.#handshakeMs, () => {
      fail("the TLS handshake timed out", "this side");
      plain.destroy();
    });
    this.#handshakes.set(addresses, { plain, events, timer });
    // A quorate client that does not trust the certificate just closes the socket. The listener's own "close" handler
    // forgets the socket, so this handler must run first.
    plain.prependOnceListener("close", () => fail(ABORTED, "the other side"));
    // Close the socket as soon as the client hangs up.
    plain.allowHalfOpen = false;
    this.#server.emit("connection", plain);
  }

  #take(addresses: string | undefined): TlsHandshake | undefined {
    if (addresses === undefined) return undefined;
    const handshake = this.#handshakes.get(addresses);
    handshake?.timer.cancel();
    this.#handshakes.delete(addresses);
    return handshake;
  }

  #rejectionOf(socket: TLSSocket): string | undefined {
    if (!this.#rules.requiresClientCert) return undefined;
    // Only a verified certificate is ever read.
    if (!socket.authorized) {
      const code = String(socket.authorizationError);
      return CERTIFICATE_ERRORS[code] ?? `the certificate is not valid (${code})`;
    }
    const certificate = certificateOf(socket);
    if (certificate === undefined) return "the certificate cannot be read";
    if (Object.keys(certificate).length === 0) return NO_CERTIFICATE;
    // A resumed session has the result of its first handshake.
    if (Date.parse(certificate.valid_to) < clock.wallNow()) return CERTIFICATE_ERRORS.CERT_HAS_EXPIRED;
    // Clients and members may have the same CA. Only members' certificates are also for servers.
    const usages = certificate.ext_key_usage;
    if (!this.#forMembers || usages?.includes(SERVER_AUTH_OID) === true) return undefined;
    return usages === undefined
      ? "the certificate has no extended key usage: a peer certificate needs serverAuth and clientAuth"
      : "this is a client certificate, not a peer certificate: its extended key usage lacks serverAuth";
  }
}

const ABORTED = "the other side aborted the TLS handshake: it may not trust this certificate";
const NO_CERTIFICATE = "a certificate is required";
const UNKNOWN_CA = "the certificate is not signed by a trusted CA";
/** An intermediate CA in `trustedCaFile` has no usages left once it has expired. */
const WRONG_USAGE = "the certificate is not for clients (extended key usage), or its intermediate CA has expired";
/** By the X509 error codes of Node.js. */
const CERTIFICATE_ERRORS: Readonly<Record<string, string>> = {
  // Also the code for a trusted CA whose own issuer is missing. But each of our CAs is a trust anchor.
  UNABLE_TO_GET_ISSUER_CERT: NO_CERTIFICATE,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNKNOWN_CA,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNKNOWN_CA,
  DEPTH_ZERO_SELF_SIGNED_CERT: `${UNKNOWN_CA}, ${SAME_SUBJECT}`,
  SELF_SIGNED_CERT_IN_CHAIN: UNKNOWN_CA,
  // Another CA with the same name has signed it.
  CERT_SIGNATURE_FAILURE: UNKNOWN_CA,
  CERT_HAS_EXPIRED: "the certificate has expired",
  CERT_NOT_YET_VALID: "the certificate is not valid yet",
  INVALID_PURPOSE: WRONG_USAGE,
  CERT_REJECTED: WRONG_USAGE,
  // Node.js has no code for these errors, and gives a server no text.
  UNSPECIFIED:
    "the certificate violates a name constraint of its CA, or another rule of X.509: `openssl verify` names the rule",
};

/** The TLS alerts of clients that reject a certificate. */
const REJECTION_ALERTS =
  /alert (unknown ca|bad certificate|certificate unknown|certificate expired|unsupported certificate)$/;

/** Describes the error, without the locations in OpenSSL's source. */
function reasonOf(error: NodeJS.ErrnoException): string {
  if (error.code === "ECONNRESET") return ABORTED;
  const reason = "reason" in error && typeof error.reason === "string" ? error.reason : error.message;
  if (REJECTION_ALERTS.test(reason)) return `the other side does not trust this certificate (${reason})`;
  return `the TLS handshake failed: ${reason}`;
}

/** Undefined if the other side is gone. */
function addressesOf({ remoteAddress, remotePort, localAddress }: Socket): string | undefined {
  return remoteAddress === undefined ? undefined : `${remoteAddress} ${remotePort} ${localAddress}`;
}
