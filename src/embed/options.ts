import { AUTOPILOT_OPTIONS, type AutopilotOptions } from "../autopilot/options.ts";
import { backupNeedsAutopilot } from "../backup/options.ts";
import { badConfig, bareMessageOf } from "../base/errors.ts";
import {
  confidential,
  flag,
  isObject,
  object,
  pemFile,
  recordOf,
  type Schema,
  schema,
  secretText,
  signal as signalShape,
  text,
  withMethods,
} from "../base/validate.ts";
import { ENDPOINTS } from "../client/connection.ts";
import type { Logger } from "../platform/log.ts";
import { STATIC_MEMBERS, type StaticMember } from "../raft-host/options.ts";
import { SERVER_FIELDS, type ServerOptions } from "../server/options.ts";
import { parseAddress } from "../transport/address.ts";
import { MEMBER_TLS, type MemberTls } from "./tls.ts";

/** Options of `Node.open()`. */
export interface NodeOptions extends Omit<ServerOptions, "name" | "bootstrap"> {
  /** The data directory. Default: none. The data is then kept in memory, and is lost when the node closes. */
  readonly dir?: string | undefined;
  /**
   * The name of this member. Default "default". With the autopilot and a peer address, the default is the host name,
   * followed by the peer port unless there are `peers`.
   */
  readonly name?: string | undefined;
  /**
   * The initial cluster: all members of a new cluster, including this one. Default: a single-member cluster, to which
   * you can add members later.
   */
  readonly peers?: readonly StaticMember[] | undefined;
  /**
   * The replicas manage the membership by themselves. Three of them vote, two are standbys with the data, and the others
   * are spares without data. A dead or departing voter is swapped for a standby, and a replica with an empty disk
   * replaces its old identity. `Node.open` then does not wait for other replicas: use `node.isReady` or `node.ready()`.
   * Default false, but true for a single member with `backup` and without a peer address.
   */
  readonly autopilot?: boolean | AutopilotOptions | undefined;
  /**
   * The cluster token. It distinguishes clusters whose members have the same names. With the autopilot, replicas with
   * different tokens ignore each other. Default "quorate-cluster".
   */
  readonly clusterToken?: string | undefined;
  /**
   * A new member waits until all other members have responded. Set this if one of them is permanently lost, and this
   * member has not run since it was added or replaced. It then waits for only 5 seconds
   * (docs/operations/troubleshooting.md).
   */
  readonly skipWaitForPeers?: boolean | undefined;
  /**
   * Joins the running cluster at these endpoints. First add this member's peer address to the cluster, with
   * `client.members.add()`. While authentication is enabled, joining needs the name and password of any user.
   */
  readonly join?:
    | {
        readonly endpoints: string | readonly string[];
        readonly username?: string | undefined;
        readonly password?: string | undefined;
      }
    | undefined;
  /** The TLS certificates of this member, for `wss://` and `https://` addresses. */
  readonly tls?: MemberTls | undefined;
  /**
   * Allows the client port to listen on a non-loopback address without requiring client certificates. While
   * authentication is disabled, anyone who can reach that port can read and write everything.
   */
  readonly insecure?: boolean | undefined;
  /**
   * A file with PEM public keys or certificates, or with a shared secret. Clients may then authenticate with JSON Web
   * Tokens signed by another service. Each token needs the claims `username` and `exp`. Default: members accept only
   * their own tokens.
   */
  readonly jwtKeyFile?: string | undefined;
  /**
   * A JSON Web Token is accepted only if its claim `aud` is this text, or a list that contains it. Needs `jwtKeyFile`.
   * Default: `aud` is not checked.
   */
  readonly jwtAudience?: string | undefined;
  /** A JSON Web Token is accepted only if its claim `iss` is this text. Needs `jwtKeyFile`. Default: `iss` is not checked. */
  readonly jwtIssuer?: string | undefined;
  /** Maps addresses of other members to the addresses to dial instead, for example those of a proxy or a tunnel. */
  readonly reroute?: Readonly<Record<string, string>> | undefined;
  /**
   * Runs the member in a worker thread, so that a busy application does not slow down the cluster. Clients stay in the
   * application's thread, so a blocked application still loses its locks. Default false.
   */
  readonly thread?: boolean | undefined;
  /**
   * The member's logger. Default: nothing is logged, except for process warnings: while `Node.open` waits for peers,
   * if one zone keeps a quorum of the voters, if a recovery lacks writes,
   * if a backup fails, if a quota is near or exceeded, and if the member stops with a fatal error.
   */
  readonly log?: Logger | undefined;
  /**
   * Pass `process.env` to let variables of `quorate server` override these options: `QUORATE_DATA_DIR`, `QUORATE_NAME`,
   * `QUORATE_SECRET`, `QUORATE_INITIAL_CLUSTER_TOKEN`, the four addresses, `QUORATE_DISCOVERY`, `QUORATE_ZONE` and
   * `QUORATE_BACKUP_URL`. Its other variables are refused, or cause a warning. Default: none of them is read.
   */
  readonly env?: Readonly<Record<string, string | undefined>> | undefined;
  /** Cancels `Node.open()` with `CANCELLED`, and releases all resources. It has no effect once the node is open. */
  readonly signal?: AbortSignal | undefined;
}

const claim = schema<string>("a non-empty string", (value) => typeof value === "string" && value !== "");

/** Only simulated members take these options. For `Node.open`, they are unknown. */
const {
  tickMs,
  membershipTransition,
  leaseCheckpointIntervalMs,
  clientIdleMs,
  autoCompactionIntervalMs,
  maxPendingProposals,
  maxPendingBytes,
  ...PUBLIC_FIELDS
} = SERVER_FIELDS;
type TestOption = Exclude<keyof typeof SERVER_FIELDS, keyof typeof PUBLIC_FIELDS>;

export const NODE_OPTIONS: Schema<NodeOptions> = object<Omit<NodeOptions, TestOption>>({
  ...PUBLIC_FIELDS,
  dir: schema<string>("a path", (value) => typeof value === "string" && value !== ""),
  name: text,
  peers: STATIC_MEMBERS,
  autopilot: {
    names: AUTOPILOT_OPTIONS.names,
    validate: (value) => (typeof value === "boolean" ? undefined : AUTOPILOT_OPTIONS.validate(value)),
  },
  clusterToken: text,
  skipWaitForPeers: flag,
  join: object<NonNullable<NodeOptions["join"]>>(
    { endpoints: ENDPOINTS, username: text, password: secretText },
    "endpoints",
  ),
  tls: MEMBER_TLS,
  insecure: flag,
  jwtKeyFile: pemFile,
  jwtAudience: claim,
  jwtIssuer: claim,
  reroute: recordOf(text),
  thread: flag,
  env: confidential("an object such as process.env", isObject),
  log: withMethods<Logger>("a logger", "debug", "info", "warn", "error"),
  signal: signalShape,
});

/** Throws `BAD_CONFIG` with the name of the option if an address is malformed. */
export function checkAddresses(options: NodeOptions): void {
  for (const name of ["listenClientUrl", "listenPeerUrl", "advertiseClientUrl", "advertisePeerUrl"] as const) {
    // To ignore it could make each replica a cluster of its own, only because an environment variable has no value.
    if (options[name] === "") throw badConfig(`${name} is empty: pass an address such as ws://host:port, or undefined`);
    checkAddress(name, options[name]);
  }
  for (const [i, { peerUrl }] of (options.peers ?? []).entries()) checkAddress(`peers[${i}].peerUrl`, peerUrl);
}

function checkAddress(name: string, url: string | undefined): void {
  try {
    if (url !== undefined) parseAddress(url);
  } catch (error) {
    throw badConfig(`${name}: ${bareMessageOf(error)}`);
  }
}

/** Whether the node runs with the autopilot. Throws `BAD_CONFIG` for `backup` without it. */
export function usesAutopilot(options: NodeOptions): boolean {
  const { autopilot, backup, peers, join, listenPeerUrl, advertisePeerUrl } = options;
  if (backup === undefined || autopilot) return Boolean(autopilot);
  const isSingle = (peers ?? join ?? listenPeerUrl ?? advertisePeerUrl) === undefined;
  if (isSingle && autopilot === undefined) return true;
  throw backupNeedsAutopilot();
}

/** A deep copy of valid options, with their inherited fields. A spread and a structured clone would both omit those. */
export function copyOptions<T>(value: T): T {
  if (Array.isArray(value)) return value.map(copyOptions) as T;
  if (!isObject(value)) return value;
  const entries: [string, unknown][] = [];
  for (const name in value) {
    if (!Object.hasOwn(value, name) && name in Object.prototype) continue;
    entries.push([name, ["log", "signal", "target", "env"].includes(name) ? value[name] : copyOptions(value[name])]);
  }
  return Object.fromEntries(entries) as T;
}
