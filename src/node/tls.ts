import { badConfig } from "../base/errors.ts";
import { flag, object, type Shape, text } from "../base/validate.ts";
import type { Logger } from "../platform/log.ts";
import type { Tls, TlsFiles } from "../transport/node/tls.ts";

/**
 * Paths of a client's certificates, as PEM. The files are read again when they change.
 *
 * @example
 * const client = await connect({
 *   endpoints: ["https://n1.example.org:7400"],
 *   tls: { trustedCaFile: "certs/ca.crt", certFile: "certs/client.crt", keyFile: "certs/client.key" },
 * });
 */
export interface ClientTls {
  /** The authorities that members' certificates may come from. Default: those of Node.js. */
  readonly trustedCaFile?: string | undefined;
  /** The client's own certificate, for members that ask for one. */
  readonly certFile?: string | undefined;
  /** The key of `certFile`. */
  readonly keyFile?: string | undefined;
  /**
   * Accepts any certificate from members. The connection is encrypted, but somebody in between can pose as a member.
   * Default false.
   */
  readonly insecureSkipVerify?: boolean | undefined;
}

/**
 * Paths of a member's certificates, as PEM. They apply to addresses that begin with `wss://` or `https://`. The files
 * are read again when they change, and open connections stay.
 */
export interface MemberTls {
  /** The certificate that this member shows to clients. Without `peerCertFile`, other members see it too. */
  readonly certFile?: string | undefined;
  /** The key of `certFile`. */
  readonly keyFile?: string | undefined;
  /**
   * The authorities that clients' certificates may come from. Without `peerTrustedCaFile`, they apply to members too.
   */
  readonly trustedCaFile?: string | undefined;
  /** Whether clients need a certificate. Default: true if there is a `trustedCaFile`. */
  readonly clientCertAuth?: boolean | undefined;
  /** The certificate that this member shows to other members. Default `certFile`. */
  readonly peerCertFile?: string | undefined;
  /** The key of `peerCertFile`. Without `peerCertFile`, `keyFile` applies. */
  readonly peerKeyFile?: string | undefined;
  /** The authorities that other members' certificates may come from. Default `trustedCaFile`. */
  readonly peerTrustedCaFile?: string | undefined;
  /** Whether other members need a certificate. Default: true if there is a `peerTrustedCaFile` or `trustedCaFile`. */
  readonly peerClientCertAuth?: boolean | undefined;
  /** Accepts any certificate from other members. Then only the cluster secret proves who they are. Default false. */
  readonly insecureSkipVerify?: boolean | undefined;
}

export const CLIENT_TLS: Shape<ClientTls> = object({
  trustedCaFile: text,
  certFile: text,
  keyFile: text,
  insecureSkipVerify: flag,
});

export const MEMBER_TLS: Shape<MemberTls> = object({
  certFile: text,
  keyFile: text,
  trustedCaFile: text,
  clientCertAuth: flag,
  peerCertFile: text,
  peerKeyFile: text,
  peerTrustedCaFile: text,
  peerClientCertAuth: flag,
  insecureSkipVerify: flag,
});

/** The rules at one of a member's ports. */
export interface ListenerTls {
  readonly files: TlsFiles;
  /** Whether callers need a certificate. */
  readonly asks: boolean;
}

/** The rules for each port that has a certificate. Throws `BAD_CONFIG` if options contradict each other. */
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

function listenerOf(files: TlsFiles, asks: boolean | undefined, prefix: "" | "peer"): ListenerTls | undefined {
  const name = (field: string): string =>
    prefix === "" ? `tls.${field}` : `tls.peer${field[0]!.toUpperCase()}${field.slice(1)}`;
  const { certFile, keyFile, trustedCaFile } = files;
  requirePair(files, name);
  if (asks === true && trustedCaFile === undefined) {
    throw badConfig(`${name("clientCertAuth")} needs ${name("trustedCaFile")}: which authority signs them?`);
  }
  if (certFile === undefined || keyFile === undefined) return undefined;
  return { files, asks: asks ?? trustedCaFile !== undefined };
}

function requirePair({ certFile, keyFile }: TlsFiles, name: (field: string) => string): void {
  if ((certFile === undefined) === (keyFile === undefined)) return;
  const [given, missing] = certFile === undefined ? ["keyFile", "certFile"] : ["certFile", "keyFile"];
  throw badConfig(`${name(given)} needs ${name(missing)} too`);
}

/** `expiresAt` returns when the certificates expire, in milliseconds since 1970. */
export async function openMemberTls(
  given: MemberTls,
  log: Logger,
): Promise<{ readonly tls: Tls; readonly expiresAt: () => Readonly<Record<"clients" | "peers", number | undefined>> }> {
  const { clients, members } = listenersOf(given);
  const { CertificateFiles, Tls } = await import("../transport/node/tls.ts");
  const open = (listener: ListenerTls | undefined) =>
    listener === undefined
      ? undefined
      : { credentials: new CertificateFiles(listener.files, log), asksCertificates: listener.asks };
  const [ofClients, ofMembers] = [open(clients), open(members)];
  // A member without a certificate may still connect to members that have one, and must verify theirs.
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
