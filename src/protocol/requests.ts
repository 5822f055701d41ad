/** All requests of a client. Keys and values are bytes here; the client turns text into bytes. */
import type { LeaseId, MemberId } from "../base/ids.ts";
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
    /** The answer has at most this many key-values; 0 or less = no limit. */
    limit?: number | undefined;
    /**
     * 0 or less = the current one. But in a transaction, as in etcd, a negative revision fails if it is below the compact
     * revision (etcd-semantics 2.5).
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
     * Asks for one page of the range: the answer ends with the key-value that reaches this many bytes, and `count` ends
     * there too. Keys come in their order. etcd has no such field, and answers as if it were missing.
     */
    pageBytes?: number | undefined;
  };
  /** Asks for the folders and keys directly below `prefix`. A folder ends with the separator. */
  level: {
    prefix: Uint8Array;
    separator: Uint8Array;
    /** The last entry that the caller has: the answer begins after it. Empty if there is none. */
    after: Uint8Array;
    /** The most entries; 0 or less = 1,000, and never more than that. */
    limit?: number | undefined;
    /** 0 or less = the current one. */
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
  };
  deleteRange: { key: Uint8Array; rangeEnd?: Uint8Array | undefined; prevKv?: boolean | undefined };
  txn: { compare: readonly Compare[]; success: readonly RequestOp[]; failure: readonly RequestOp[] };
  compact: {
    revision: number;
    /** Answer only after this member has removed the compacted records from its store. */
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
    /** Does nothing if there are keys on the lease. etcd has no such request. */
    ifEmpty?: boolean | undefined;
  };
  leaseKeepAlive: { id: LeaseId };
  leaseTimeToLive: {
    id: LeaseId;
    /** Names the attached keys too. */
    keys?: boolean | undefined;
  };
  /** Asks the leader for leases with their time and keys. */
  leases: {
    /** "end": those that end first. Default "id". */
    by?: LeaseOrder | undefined;
    /** Only leases with a higher id. Not with `by: "end"`, because renewals change that order all the time. */
    after?: LeaseId | undefined;
    /** The most leases; 0 or less = 1,000, and never more than that. */
    limit?: number | undefined;
    /** The caller's number. The member sets it before it asks the leader, and ignores what a client sends here. */
    user?: number | undefined;
  };
  /** Lists the leases that the answering member knows. */
  leaseList: {
    /** Leaves out leases that the caller may not see. Without it, one such lease refuses the whole list, as in etcd. */
    onlyReadable?: boolean | undefined;
  };
  /** Registers a client, whose writes then carry an `OperationId` (channel.ts). */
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
  /** Asks for the figures of all members. The member that gets the request asks the others. */
  vitals: {
    /** Also return what each member remembers of the last `pastMs` milliseconds. */
    pastMs?: number | undefined;
    /** Return only the figures of the member that answers. */
    own?: boolean | undefined;
  };
  hashKv: {
    /** 0 = the current revision. */
    revision?: number | undefined;
  };
  /**
   * Reads a member's state as a file, part by part. The first request opens a session, and the next ones name it. All
   * parts show the state as it was when the session was opened. The member keeps this state until the last part is read,
   * or until no request has come for a while.
   */
  snapshot: {
    /** Absent: open a new session. */
    session?: number | undefined;
    /** Parts in order, from 0. */
    part?: number | undefined;
    /** Close the session, and send no part. */
    close?: boolean | undefined;
  };
}

/** Locks and elections. */
export interface QueueRequests {
  /** etcd's lock service: takes a place in the queue `<name>/` under the lease, and answers once it is the first. */
  lock: {
    name: Uint8Array;
    /** Absent or 0n: the member grants a lease of 60 seconds, which nobody renews. */
    lease?: LeaseId | undefined;
  };
  unlock: { key: Uint8Array };
  /** etcd's election service: enters the election, and answers once the candidate leads. */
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

/** Users, roles and logins. */
export interface AuthRequests {
  authEnable: object;
  authDisable: object;
  authStatus: object;
  /** Asks for a token, which identifies the user in later requests. */
  authenticate: { name: string; password: string };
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
export type QueueRequest = OfKind<QueueRequests>;
export type AuthRequest = OfKind<AuthRequests>;
export type RequestOp = OfKind<Requests, "range" | "put" | "deleteRange" | "txn">;
export type RangeRequest = OfKind<Requests, "range">;
export type LevelRequest = OfKind<Requests, "level">;
export type PutRequest = OfKind<Requests, "put">;
export type DeleteRangeRequest = OfKind<Requests, "deleteRange">;
export type TxnRequest = OfKind<Requests, "txn">;
export type LeaseGrantRequest = OfKind<Requests, "leaseGrant">;
export type LeaseKeepAliveRequest = OfKind<Requests, "leaseKeepAlive">;
export type LeaseTimeToLiveRequest = OfKind<Requests, "leaseTimeToLive">;
export type LeasesRequest = OfKind<Requests, "leases">;
export type VitalsRequest = OfKind<Requests, "vitals">;
export type MemberAddRequest = OfKind<Requests, "memberAdd">;
export type MemberPromoteRequest = OfKind<Requests, "memberPromote">;
export type StatusRequest = OfKind<Requests, "status">;
export type AlarmRequest = OfKind<Requests, "alarm">;
export type SnapshotRequest = OfKind<Requests, "snapshot">;
export type LockRequest = OfKind<Requests, "lock">;
export type CampaignRequest = OfKind<Requests, "campaign">;
export type AuthenticateRequest = OfKind<Requests, "authenticate">;

export type SortOrder = "none" | "ascend" | "descend";
/** The field to sort by: "create" and "mod" are the two revisions. */
export type SortTarget = "key" | "version" | "create" | "mod" | "value";

export type CompareResult = "equal" | "greater" | "less" | "notEqual";

/** A condition of a transaction, made by `compare`. */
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

export type LeaseOrder = "id" | "end";

/**
 * "nospace": the state of a member is larger than its quota. "corrupt" is etcd's alarm for a member whose data differs;
 * quorate never raises it by itself.
 */
export type AlarmType = "nospace" | "corrupt";

/** Identifies the leader of an election, as `campaign` returned it. */
export interface LeaderKey {
  /** The name of the election. */
  readonly name: Uint8Array;
  /** The leader's key: `<name>/<lease in hexadecimal>`. */
  readonly key: Uint8Array;
  /** The fencing token: the create revision of the key. Each leader has a higher token than all leaders before. */
  readonly revision: number;
  /** The leader's lease. The leadership ends with it. */
  readonly lease: LeaseId;
}

export interface UserOptions {
  /** The user cannot log in with a password. */
  readonly noPassword?: boolean | undefined;
}

/** The longest TTL of a lease, in seconds. It is etcd's limit: about 285 years. */
export const TTL_MAX = 9_000_000_000;
