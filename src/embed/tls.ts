import { badConfig } from "../base/errors.ts";
import { flag, object, pemFile, type Schema } from "../base/validate.ts";
import type { Logger } from "../platform/log.ts";
import type { Tls, TlsFiles } from "../transport/node/tls.ts";

/**
 * The paths of a client's TLS certificates, in PEM format. The files are reloaded when they change.
 *
 * @example
 * const client = await connect({
 *   endpoints: ["https://n1.example.org:7400"],
 *   tls: { trustedCaFile: "certs/ca.crt", certFile: "certs/client.crt", keyFile: "certs/client.key" },
 * });
 */
export interface ClientTls {
  /** The certificate authorities (CAs) to verify members' certificates against. Default: those of Node.js. */
  readonly trustedCaFile?: string | undefined;
  /** The client certificate, for members that require mutual TLS. */
  readonly certFile?: string | undefined;
  /** The private key of `certFile`. */
  readonly keyFile?: string | undefined;
  /**
   * Accepts any certificate from members. The connection is encrypted, but a man in the middle can impersonate a
   * member. Default false.
   */
  readonly insecureSkipVerify?: boolean | undefined;
}

/**
 * The paths of a member's TLS certificates, in PEM format. They apply to `wss://` and `https://` addresses. The files
 * are reloaded when they change, without closing open connections.
 */
export interface MemberTls {
  /**
   * The certificate that this member presents to clients. Without `peerCertFile`, it is presented to other members too.
   */
  readonly certFile?: string | undefined;
  /** The private key of `certFile`. */
  readonly keyFile?: string | undefined;
  /**
   * The certificate authorities (CAs) to verify client certificates against. Without `peerTrustedCaFile`, they apply to
   * members too.
   */
  readonly trustedCaFile?: string | undefined;
  /** Whether clients must present a certificate (mutual TLS). Default: true if there is a `trustedCaFile`. */
  readonly clientCertAuth?: boolean | undefined;
  /**
   * Whether a client's certificate logs in as the user with its common name. With false, a client needs a password or a
   * token too. Default true.
   */
  readonly commonNameAuth?: boolean | undefined;
  /** The certificate that this member presents to other members. Default `certFile`. */
  readonly peerCertFile?: string | undefined;
  /** The private key of `peerCertFile`. Without `peerCertFile`, `keyFile` applies. */
  readonly peerKeyFile?: string | undefined;
  /** The certificate authorities (CAs) to verify other members' certificates against. Default `trustedCaFile`. */
  readonly peerTrustedCaFile?: string | undefined;
  /**
   * Whether other members must present a certificate. Default: true if there is a `peerTrustedCaFile` or
   * `trustedCaFile`.
   */
  readonly peerClientCertAuth?: boolean | undefined;
  /** Accepts any certificate from other members. Only the cluster secret then authenticates them. Default false. */
  readonly insecureSkipVerify?: boolean | undefined;
}

export const CLIENT_TLS: Schema<ClientTls> = object({
  trustedCaFile: pemFile,
  certFile: pemFile,
  keyFile: pemFile,
  insecureSkipVerify: flag,
});

export const MEMBER_TLS: Schema<MemberTls> = object({
  certFile: pemFile,
  keyFile: pemFile,
  trustedCaFile: pemFile,
  clientCertAuth: flag,
  commonNameAuth: flag,
  peerCertFile: pemFile,
  peerKeyFile: pemFile,
  peerTrustedCaFile: pemFile,
  peerClientCertAuth: flag,
  insecureSkipVerify: flag,
});

/** The TLS settings of one of a member's ports. */
export interface ListenerTls {
  readonly files: TlsFiles;
  /** Whether callers must present a certificate. */
  readonly requiresCertificate: boolean;
}

/** The TLS settings of each port that has a certificate. Throws `BAD_CONFIG` if options contradict each other. */
export function listenersOf(tls: MemberTls = {}): { readonly clients?: ListenerTls; readonly members?: ListenerTls } {
  const { certFile, keyFile, trustedCaFile, clientCertAuth } = tls;
  const clients = listenerOf({ certFile, keyFile, trustedCaFile }, clientCertAuth, "");
  const own = tls.peerCertFile !== undefined || tls.peerKeyFile !== undefined;
  const files = {
    certFile: own ? tls.peerCertFile : certFile,
    keyFile: own ? tls.peerKeyFile : keyFile,
    trustedCaFile: tls.peerTrustedCaFile ?? trustedCaFile,
  };
  const members = listenerOf(files, tls.peerClientCertAuth, "peer");
  return { ...(clients === undefined ? {} : { clients }), ...(members === undefined ? {} : { members }) };
}

function listenerOf(
  files: TlsFiles,
  requiresCertificate: boolean | undefined,
  prefix: "" | "peer",
): ListenerTls | undefined {
  const name = (field: string): string =>
    prefix === "" ? `tls.${field}` : `tls.peer${field[0]!.toUpperCase()}${field.slice(1)}`;
  const { certFile, keyFile, trustedCaFile } = files;
  requirePair(files, name);
  if (requiresCertificate === true && trustedCaFile === undefined) {
    throw badConfig(`${name("clientCertAuth")} needs ${name("trustedCaFile")}, the CA that signs the certificates`);
  }
  if (certFile === undefined || keyFile === undefined) return undefined;
  return { files, requiresCertificate: requiresCertificate ?? trustedCaFile !== undefined };
}

function requirePair({ certFile, keyFile }: TlsFiles, name: (field: string) => string): void {
  if ((certFile === undefined) === (keyFile === undefined)) return;
  const [given, missing] = certFile === undefined ? ["keyFile", "certFile"] : ["certFile", "keyFile"];
  throw badConfig(`${name(given)} needs ${name(missing)} too`);
}

/** `expiresAt` returns when the certificates expire, as Unix time in milliseconds. */
export async function openMemberTls(
  given: MemberTls,
  log: Logger,
): Promise<{ readonly tls: Tls; readonly expiresAt: () => Readonly<Record<"clients" | "peers", number | undefined>> }> {
  const { clients, members } = listenersOf(given);
  const { CertificateFiles, Tls } = await import("../transport/node/tls.ts");
  const open = (listener: ListenerTls | undefined) =>
    listener === undefined
      ? undefined
      : {
          credentials: new CertificateFiles(listener.files, log),
          requiresClientCert: listener.requiresCertificate,
          ignoresNames: given.commonNameAuth === false,
        };
  const [ofClients, ofMembers] = [open(clients), open(members)];
  // A member without a certificate may still dial members that have one, and must verify their certificates.
  const dialling =
    ofMembers?.credentials ??
    new CertificateFiles({ trustedCaFile: given.peerTrustedCaFile ?? given.trustedCaFile }, log);
  return {
    tls: new Tls({ clients: ofClients, members: ofMembers, dialling, verifies: given.insecureSkipVerify !== true }),
    expiresAt: () => ({
      clients: ofClients?.credentials.current.expiresAt,
      peers: ofMembers?.credentials.current.expiresAt,
    }),
  };
}

export async function openClientTls(given: ClientTls, log: Logger): Promise<Tls> {
  requirePair(given, (field) => `tls.${field}`);
  const { CertificateFiles, Tls } = await import("../transport/node/tls.ts");
  const { insecureSkipVerify, ...files } = given;
  return new Tls({ dialling: new CertificateFiles(files, log), verifies: insecureSkipVerify !== true });
}
