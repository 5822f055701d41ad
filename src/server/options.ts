import { BACKUP_OPTIONS, type BackupOptions } from "../backup/options.ts";
import { aboveZero, type Fields, flag, integer, oneOf, positive, recordOf, schema, text } from "../base/validate.ts";
import type { UiMode } from "../protocol/request-table.ts";
import { RAFT_HOST_DEFAULTS, RAFT_HOST_FIELDS, type RaftHostOptions } from "../raft-host/options.ts";
import { CLIENT_MEMORY_BYTES } from "../transport/memory-budget.ts";

/** The options of a member that `Node.open` and a simulated cluster share. */
export interface ServerOptions extends RaftHostOptions {
  /**
   * Where the member listens for clients. "ws://127.0.0.1:0" takes a free port. Default: no listener, so that only
   * clients in this process can use the member.
   */
  readonly listenClientUrl?: string | undefined;
  /**
   * The URL advertised to clients, if it is not `listenClientUrl`: for example that of a proxy. For a member that
   * listens on 0.0.0.0, the default is the address that its machine has on the default route.
   */
  readonly advertiseClientUrl?: string | undefined;
  /**
   * What the member's web UI at `/ui/` may do: "edit" keys, "read" them, only show the "status" of the cluster, or
   * nothing ("off"). Default: "edit" if the member listens on a loopback address, else "read". The UI never gives users
   * more permissions than they have elsewhere.
   */
  readonly ui?: UiMode | undefined;
  /**
   * Whether the member serves the etcd v3 API: gRPC, and JSON under `/v3/`. With false, HTTP/2 is disabled entirely.
   * quorate's own clients, the web UI, `/metrics` and the health checks still work. Default true.
   */
  readonly etcdApi?: boolean | undefined;
  /**
   * The memory budget in bytes for all client connections together: their requests, responses and watches. From three
   * quarters of it on, requests are rejected with `TOO_MANY_REQUESTS`. Above the limit, the connection that holds the
   * most memory is closed. Default 1 GiB.
   */
  readonly maxClientMemoryBytes?: number | undefined;
  /**
   * The maximum number of compares in a transaction, and of operations in each branch. With its nested transactions, it
   * may have eight times as many in total. Larger transactions are rejected with `TOO_MANY_OPS`. Default 128.
   */
  readonly maxTxnOps?: number | undefined;
  /**
   * The maximum number of keys that the compares and operations of a writing transaction may visit. Above it, the
   * transaction is rejected with `TOO_MANY_KEYS`. The setting of the member that receives the request applies. Default
   * 100,000.
   */
  readonly maxTxnKeys?: number | undefined;
  /**
   * After waiting this many milliseconds for a quorum, a request fails with `TIMEOUT`. Default: 5,000 plus two election
   * timeouts.
   * @internal For tests.
   */
  readonly requestTimeoutMs?: number | undefined;
  /**
   * If a lease is not renewed for this many milliseconds, the leader checkpoints its remaining TTL. Otherwise the next
   * leader would give it the full TTL again. Default 300,000.
   * @internal For tests.
   */
  readonly leaseCheckpointIntervalMs?: number | undefined;
  /**
   * A client session expires this many milliseconds after the client's last write. Until then, retried writes are
   * deduplicated. Default 600,000.
   * @internal For tests.
   */
  readonly clientIdleMs?: number | undefined;
  /**
   * Milliseconds until an auth token expires, and the user has to authenticate again. Default: tokens do not expire.
   */
  readonly authTokenTtlMs?: number | undefined;
  /** Milliseconds between two progress notifications to a watch without events. Default 600,000. */
  readonly watchProgressIntervalMs?: number | undefined;
  /**
   * The maximum number of watches on this member. Further ones are rejected with `TOO_MANY_REQUESTS`. Default 262,144.
   */
  readonly maxWatchers?: number | undefined;
  /** Whether `autoCompactionRetention` is a time ("periodic", the default) or a number of revisions ("revision"). */
  readonly autoCompactionMode?: "periodic" | "revision" | undefined;
  /**
   * How much history to keep. "periodic": hours, or a period such as "10m". "revision": the number of revisions. 0
   * turns automatic compaction off. Give all members the same value. Default: 1 hour if there is room, and otherwise
   * as little as ten seconds, or less if a write or a new replica lacks room.
   */
  readonly autoCompactionRetention?: string | number | undefined;
  /** @internal For tests. With "revision": milliseconds between two checks of the revision. Default 300,000. */
  readonly autoCompactionIntervalMs?: number | undefined;
  /**
   * The space quota: the maximum bytes that the records of the state may take. Above it, writes that need space are
   * rejected with `NO_SPACE`. Default 2 GiB, as in etcd, or less on a volume below 6.3 GiB. A negative number turns
   * this quota off, and also the one for memory.
   */
  readonly quotaBackendBytes?: number | undefined;
  /**
   * Automatic backups, such as `{ url: "s3://bucket/my-app" }`. They need the autopilot, which a single member without a
   * peer address then has by default. A backup holds all data and the password hashes. If the target has the backups of a
   * cluster, no empty cluster is bootstrapped. Default: none.
   */
  readonly backup?: BackupOptions | undefined;
  /**
   * The commands that start the members on this machine, by member name. The web UI and `quorate doctor` show them.
   *
   * @internal
   */
  readonly startCommands?: Readonly<Record<string, string>> | undefined;
  /**
   * For a member without a peer port: it serves the other processes of its directory on a loopback port, if they know
   * this secret.
   * @internal
   */
  readonly localSecret?: string | undefined;
}

/** All options except `name` and `bootstrap`. */
export const SERVER_FIELDS: Fields<Omit<ServerOptions, "name" | "bootstrap">> = {
  ...RAFT_HOST_FIELDS,
  listenClientUrl: text,
  advertiseClientUrl: text,
  ui: oneOf<UiMode>({ off: true, status: true, read: true, edit: true }),
  etcdApi: flag,
  maxClientMemoryBytes: positive,
  maxTxnOps: positive,
  maxTxnKeys: positive,
  requestTimeoutMs: aboveZero,
  leaseCheckpointIntervalMs: aboveZero,
  clientIdleMs: aboveZero,
  authTokenTtlMs: aboveZero,
  watchProgressIntervalMs: aboveZero,
  maxWatchers: positive,
  autoCompactionMode: oneOf<"periodic" | "revision">({ periodic: true, revision: true }),
  autoCompactionRetention: schema(
    "a number or a string",
    (value) => typeof value === "string" || typeof value === "number",
  ),
  autoCompactionIntervalMs: aboveZero,
  quotaBackendBytes: integer,
  backup: BACKUP_OPTIONS,
  startCommands: recordOf(text),
  localSecret: text,
};

const OWN_DEFAULTS = {
  maxClientMemoryBytes: CLIENT_MEMORY_BYTES as number,
  maxTxnOps: 128,
  maxTxnKeys: 100_000,
  leaseCheckpointIntervalMs: 300_000,
  clientIdleMs: 600_000,
  watchProgressIntervalMs: 600_000,
  maxWatchers: 262_144,
  autoCompactionMode: "periodic",
  autoCompactionIntervalMs: 300_000,
  quotaBackendBytes: 0,
} as const;

export const DEFAULTS: typeof RAFT_HOST_DEFAULTS & typeof OWN_DEFAULTS = { ...RAFT_HOST_DEFAULTS, ...OWN_DEFAULTS };
