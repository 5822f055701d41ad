/**
 * TLS and mutual TLS, for a member's ports and for outgoing connections. Only applications with certificates load this
 * file.
 */
import { isIP } from "node:net";
import { type ConnectionOptions, connect, type TLSSocket } from "node:tls";
import type { CertificateFiles } from "./certificate-files.ts";
import { lookup } from "./lookup.ts";
import { TlsAcceptor, type TlsRules } from "./tls-acceptor.ts";

export { CertificateFiles, type TlsFiles } from "./certificate-files.ts";

/** The default of `handshakeMs`. */
const HANDSHAKE_MS = 10_000;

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
  readonly #options: TlsOptions;

  constructor(options: TlsOptions) {
    this.#options = options;
  }

  acceptor(forMembers: boolean, http2: boolean = true): TlsAcceptor | undefined {
    const rules = forMembers ? this.#options.members : this.#options.clients;
    return rules === undefined
      ? undefined
      : new TlsAcceptor(rules, forMembers, this.#options.handshakeMs ?? HANDSHAKE_MS, http2);
  }

  /**
   * The options of a connection to `host`. Give them to each HTTPS request too, because an application may force its own agent
   * on all requests, which then connects by itself. An agent keeps its sockets and TLS sessions apart by the PEM texts.
   */
  optionsFor(host: string): ConnectionOptions {
    const { pem, context } = this.#options.dialling.current;
    return {
      ...pem,
      lookup,
      secureContext: context,
      rejectUnauthorized: this.#options.verifies !== false,
      // TLS allows no IP address as the server's name. Node.js still compares the address with the certificate.
      servername: isIP(host) === 0 ? host : "",
    };
  }

  readonly connect = ({ host = "", port, ALPNProtocols }: ConnectionOptions): TLSSocket =>
    connect({
      ...(port === undefined ? {} : { port }),
      ...(ALPNProtocols === undefined ? {} : { ALPNProtocols }),
      host,
      ...this.optionsFor(host),
    });
}
