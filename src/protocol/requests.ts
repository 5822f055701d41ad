/** All client requests. Keys and values are bytes here; the client converts strings to bytes. */
import type { LeaseId, MemberId, Term } from "../base/ids.ts";
import type { Permission } from "./permission.ts";

/** A row of a table such as `Requests`, with its name as `kind`. Without `K`: any row. */
export type OfKind<Table, K extends keyof Table = keyof Table> = {
  [Each in K]: Readonly<{ kind: Each } & Table[Each]>;
}[K];

/** The fields of each request. */
export interface Requests extends QueueRequests, AuthRequests {
  /**
   * etcd's RangeRequest. Without `rangeEnd`, it reads one key. If `rangeEnd` is a single zero byte, it reads all keys
   * from `key` on (etcd-semantics 1.3).
   */
  range: {
    key: Uint8Array;
    rangeEnd?: Uint8Array | undefined;
    /** The maximum number of key-values in the response; 0 or less = no limit. */
    limit?: number | undefined;
    /**
     * 0 or less = the current revision. In a transaction, as in etcd, a negative revision fails if it is below the
     * compact revision (etcd-semantics 2.5).
     */
    revision?: number | undefined;
    sortOrder?: SortOrder | undefined;
    sortTarget?: SortTarget | undefined;
    serializable?: boolean | undefined;
    keysOnly?: boolean | undefined;
    countOnly?: boolean | undefined;
    minModRevision?: number | undefined;
    maxModRevision?: number | undefined;
    minCreateRevision?: number | undefined;
    maxCreateRevision?: number | undefined;
    /**
     * Pagination: requests one page of the range, in key order. The response stops at the key-value that reaches this
     * many bytes, and `count` stops there too. etcd has no such field, and ignores it.
     */
    pageBytes?: number | undefined;
  };
  /** Lists the folders and keys directly under `prefix`. A folder name ends with the separator. */
  children: {
    prefix: Uint8Array;
    separator: Uint8Array;
    /** The caller's last entry: the response starts after it. Empty for the first page. */
    startAfter: Uint8Array;
    /** The maximum number of entries; 0 or less = 1,000, which is also the upper limit. */
    limit?: number | undefined;
    /** 0 or less = the current revision. */
    revision?: number | undefined;
    serializable?: boolean | undefined;
  };
  put: {
    key: Uint8Array;
    value: Uint8Array;
    lease?: LeaseId | undefined;
    prevKv?: boolean | undefined;
    ignoreValue?: boolean | undefined;
    ignoreLease?: boolean | undefined;
    /**
     * Grants a lease of this many seconds, and attaches the key to it. `lease` then chooses the id of the new lease.
     * Without `lease`, the key gets a dedicated lease (ttl-puts.ts). etcd has no such field.
     */
    ttl?: number | undefined;
  };
  deleteRange: { key: Uint8Array; rangeEnd?: Uint8Array | undefined; prevKv?: boolean | undefined };
  txn: { compare: readonly Compare[]; success: readonly RequestOp[]; failure: readonly RequestOp[] };
  compact: {
    revision: number;
    /** Respond only after this member has removed the compacted records from its store. */
    physical?: boolean | undefined;
  };
  leaseGrant: {
    /** Seconds. The server raises a TTL below its minimum. */
    ttl: number;
    /** Absent or 0n: the server chooses one. */
    id?: LeaseId | undefined;
  };
  leaseRevoke: {
    id: LeaseId;
    /** Report how many of the deleted keys have this create revision. etcd does not support this. */
    createRevision?: number | undefined;
  };
  leaseKeepAlive: { id: LeaseId };
  /** Grants the lease, and puts the key `<name>/<lease>` on it, in one command. etcd does not support this. */
  enqueue: {
    name: Uint8Array;
    lease: LeaseId;
    /** In seconds. */
    ttl: number;
    value: Uint8Array;
  };
  /** A long poll: responds when the key `<name>/<lease>` is first in its queue. etcd does not support this. */
  awaitTurn: {
    name: Uint8Array;
    lease: LeaseId;
    /** The key's create revision. */
    token: number;
    /** The member responds after this many milliseconds, even if the key is still waiting. */
    waitMs: number;
    /** Do not confirm with a linearizable read that the key still exists when the request arrives. */
    serializable?: boolean | undefined;
  };
  leaseTimeToLive: {
    id: LeaseId;
    /** Also return the attached keys. */
    keys?: boolean | undefined;
  };
  /** A new leader asks the voters how long ago the timestamp at this position was applied. */
  timestampAge: { term: Term; offsetMs: number };
  /** Lists leases with their remaining TTL and their keys. The leader serves it. */
  leases: {
    /** "expiry": by expiry, soonest first. Default "id". */
    by?: LeaseOrder | undefined;
    /** Only leases with a higher id. Not supported with `by: "expiry"`, because renewals keep changing that order. */
    startAfter?: LeaseId | undefined;
    /** The maximum number of leases; 0 or less = 1,000, which is also the upper limit. */
    limit?: number | undefined;
    /**
     * The caller's user number. The member sets it before it forwards the request to the leader, and ignores a client's
     * value.
     */
    user?: number | undefined;
  };
  /** Lists the leases known to the responding member. */
  leaseList: {
    /**
     * Omit leases that the caller has no permission to see. Without it, one such lease fails the whole request, as in
     * etcd.
     */
    onlyReadable?: boolean | undefined;
  };
  /** Registers a client session. The client's writes then carry an `OperationId` (channel.ts). */
  register: object;
  memberList: { linearizable?: boolean | undefined };
  memberAdd: { peerUrls: readonly string[]; isLearner?: boolean | undefined };
  memberRemove: { id: MemberId };
  memberUpdate: { id: MemberId; peerUrls: readonly string[] };
  memberPromote: { id: MemberId };
  moveLeader: { target: MemberId };
  status: object;
  /**
   * etcd's AlarmRequest. `activate` and `deactivate` need the type in `alarm`, `get` does not. No `member`, or 0, means
   * all members.
   */
  alarm: { action: "get" | "activate" | "deactivate"; member?: MemberId | undefined; alarm?: AlarmType | undefined };
  /** Requests the stats of all members. The member that receives the request collects them from the others. */
  stats: {
    /** Also return each member's samples from the last `pastMs` milliseconds. */
    pastMs?: number | undefined;
    /** Return only the stats of the responding member. */
    own?: boolean | undefined;
  };
  hashKv: {
    /** 0 = the current revision. */
    revision?: number | undefined;
  };
  /**
   * Reads a member's state as a file, chunk by chunk. The first request opens a session, and later requests refer to
   * it. All chunks show the state as of the start of the session. The member retains this state until the last chunk is
   * read, or until the session has been idle for a while.
   */
  snapshot: {
    /** Absent: open a new session. */
    session?: number | undefined;
    /** The index of the chunk. Chunks are read in order, from 0. */
    part?: number | undefined;
    /** Close the session, and send no chunk. */
    close?: boolean | undefined;
  };
}

/** Locks and elections. */
interface QueueRequests {
  /**
   * etcd's lock service: joins the queue `<name>/` under the lease, and responds once the caller is first in the queue.
   */
  lock: {
    name: Uint8Array;
    /** Absent or 0n: the member grants a lease of 60 seconds, which is not renewed. */
    lease?: LeaseId | undefined;
  };
  unlock: { key: Uint8Array };
  /** etcd's election service: enters the election, and responds once the candidate is the leader. */
  campaign: {
    name: Uint8Array;
    value: Uint8Array;
    /** As for `lock`. */
    lease?: LeaseId | undefined;
  };
  proclaim: { leader?: LeaderKey | undefined; value: Uint8Array };
  resign: { leader?: LeaderKey | undefined };
  leader: { name: Uint8Array };
}

/** Users, roles and authentication. */
interface AuthRequests {
  authEnable: object;
  authDisable: object;
  authStatus: object;
  /** Requests a token, which identifies the user in later requests. */
  authenticate: { name: string; password: string };
  /** Only between members: exchanges the keys that sign tokens if there is no cluster secret. A client is rejected. */
  tokenKeys: { keys: readonly string[] };
  userAdd: { name: string; password: string; options?: UserOptions | undefined };
  userGet: { name: string };
  userList: object;
  userDelete: { name: string };
  userChangePassword: {
    name: string;
    password: string;
    /** Used if `password` is empty: the bcrypt hash in base64. */
    hashedPassword?: string | undefined;
  };
  userGrantRole: { name: string; role: string };
  userRevokeRole: { name: string; role: string };
  roleAdd: { name: string };
  roleGet: { name: string };
  roleList: object;
  roleDelete: { name: string };
  roleGrantPermission: { name: string; permission?: Permission | undefined };
  /** Revokes the permission with exactly this key and range end. */
  roleRevokePermission: { name: string; key: Uint8Array; rangeEnd?: Uint8Array | undefined };
}

export type Request = OfKind<Requests>;
export type EnqueueRequest = OfKind<Requests, "enqueue">;
export type AwaitTurnRequest = OfKind<Requests, "awaitTurn">;
export type QueueRequest = OfKind<QueueRequests>;
export type AuthRequest = OfKind<AuthRequests>;
export type RequestOp = OfKind<Requests, "range" | "put" | "deleteRange" | "txn">;
export type RangeRequest = OfKind<Requests, "range">;
export type ChildrenRequest = OfKind<Requests, "children">;
export type PutRequest = OfKind<Requests, "put">;
export type DeleteRangeRequest = OfKind<Requests, "deleteRange">;
export type TxnRequest = OfKind<Requests, "txn">;
export type LeaseGrantRequest = OfKind<Requests, "leaseGrant">;
export type LeaseKeepAliveRequest = OfKind<Requests, "leaseKeepAlive">;
export type LeaseTimeToLiveRequest = OfKind<Requests, "leaseTimeToLive">;
export type LeasesRequest = OfKind<Requests, "leases">;
export type StatsRequest = OfKind<Requests, "stats">;
export type MemberAddRequest = OfKind<Requests, "memberAdd">;
export type MemberPromoteRequest = OfKind<Requests, "memberPromote">;
export type StatusRequest = OfKind<Requests, "status">;
export type AlarmRequest = OfKind<Requests, "alarm">;
export type SnapshotRequest = OfKind<Requests, "snapshot">;
export type LockRequest = OfKind<Requests, "lock">;
export type CampaignRequest = OfKind<Requests, "campaign">;
export type AuthenticateRequest = OfKind<Requests, "authenticate">;

export type SortOrder = "none" | "ascend" | "descend";
/** The field to sort by. "create" and "mod" mean the create revision and the mod revision. */
export type SortTarget = "key" | "version" | "create" | "mod" | "value";

/** The operator of a `Compare`, by its name in etcd. */
export type CompareResult = "equal" | "greater" | "less" | "notEqual";

/** A condition of a transaction, created by `compare`. */
export type Compare = {
  readonly key: Uint8Array;
  readonly rangeEnd?: Uint8Array | undefined;
  readonly result: CompareResult;
} & (
  | { readonly target: "version"; readonly version: number }
  | { readonly target: "create"; readonly createRevision: number }
  | { readonly target: "mod"; readonly modRevision: number }
  | { readonly target: "value"; readonly value: Uint8Array }
  | { readonly target: "lease"; readonly lease: LeaseId }
);

export type LeaseOrder = "id" | "expiry";

/**
 * "nospace": a member's state exceeds its quota. "corrupt": etcd's alarm for a member whose data has diverged. quorate
 * never raises "corrupt" by itself.
 */
export type AlarmType = "nospace" | "corrupt";

/** Identifies the leader of an election, as `campaign` returned it. */
export interface LeaderKey {
  /** The name of the election. */
  readonly name: Uint8Array;
  /** The leader's key: `<name>/<lease in hexadecimal>`. */
  readonly key: Uint8Array;
  /** The fencing token: the create revision of the key. Each leader has a higher token than all earlier leaders. */
  readonly revision: number;
  /** The leader's lease. The leadership is lost when this lease expires or is revoked. */
  readonly lease: LeaseId;
}

export interface UserOptions {
  /** The user cannot authenticate with a password. */
  readonly noPassword?: boolean | undefined;
}

/** The maximum TTL of a lease, in seconds. It is etcd's limit: about 285 years. */
export const TTL_MAX = 9_000_000_000;
