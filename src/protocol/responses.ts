import type { ClusterId, LeaseId, MemberId, Revision } from "../base/ids.ts";
import type { KeyValue, Member, ResponseHeader } from "./key-value.ts";
import type { Permission } from "./permission.ts";
import type { AlarmType, AuthRequest, LeaderKey, OfKind, Request } from "./requests.ts";

/** The fields of each result. */
interface Results {
  range: {
    revision: Revision;
    kvs: readonly KeyValue[];
    more: boolean;
    /** The number of keys in the range at the revision that was read, regardless of filters and `limit`. */
    count: number;
  };
  children: {
    revision: Revision;
    /** In byte order. */
    entries: readonly ChildEntry[];
    /** True if more entries follow. */
    more: boolean;
  };
  put: {
    revision: Revision;
    prevKv?: KeyValue | undefined;
    /** The granted TTL in seconds, if the request had both `ttl` and `lease`. */
    ttl?: number | undefined;
  };
  deleteRange: { revision: Revision; deleted: number; prevKvs: readonly KeyValue[] };
  /** `results` has one element for each operation of the branch that ran, in the same order. */
  txn: { revision: Revision; succeeded: boolean; results: readonly OpResult[] };
  compact: { revision: Revision };
  leaseGrant: {
    revision: Revision;
    id: LeaseId;
    /** In seconds: the requested TTL, or the server's minimum if that is higher. */
    ttl: number;
  };
  leaseRevoke: {
    /** The store's revision after the lease's keys were deleted. */
    revision: Revision;
    /** The number of deleted keys with the request's `createRevision`. Absent if the request has none. */
    matched?: number | undefined;
  };
  enqueue: {
    /** The key's create revision. */
    revision: Revision;
    /** The granted TTL in seconds. */
    ttl: number;
    /** True if the queue had no other key, at that revision or a later one. */
    isAlone: boolean;
  };
  awaitTurn: {
    /** The key had this state at this revision. */
    revision: Revision;
    state: "waiting" | "first" | "deleted";
    /** A key ahead that is data, or belongs to a longer name. The caller must not wait for it. */
    foreign?: KeyAhead | undefined;
  };
  leaseKeepAlive: {
    id: LeaseId;
    /** In seconds, counted from when the request was sent. 0 if the lease does not exist. */
    ttl: number;
  };
  leaseTimeToLive: {
    id: LeaseId;
    /** The remaining TTL in whole seconds; 0 when overdue, -1 if the lease does not exist. */
    ttl: number;
    /** The granted TTL in seconds. 0 if the lease does not exist. */
    grantedTtl: number;
    /** The attached keys, in ascending order. Empty unless the request set `keys`. */
    keys: readonly Uint8Array[];
  };
  leaseList: {
    /** The ids of all leases, in ascending order. */
    leases: readonly LeaseId[];
  };
  leases: {
    leases: readonly LeaseDetails[];
    /** True if more leases follow. */
    more: boolean;
  };
  register: {
    /** 0 if the cluster is a real etcd, which has no client sessions. */
    clientId: number;
  };
  members: {
    /** The member added, for `memberAdd`. */
    member?: Member | undefined;
    members: readonly Member[];
    /** For `memberList`: the cluster id that peers use to recognize each other. A joining member needs it. */
    peerClusterId?: ClusterId | undefined;
  };
  moveLeader: object;
  status: StatusResult;
  stats: { members: readonly WireStats[] };
  /**
   * Alarms, sorted by member. `get` returns the active alarms, `activate` the raised alarm, and `deactivate` the
   * disarmed alarms, possibly none.
   */
  alarm: { alarms: readonly Alarm[] };
  hashKv: HashKvResult;
  timestampAge: { ms: number };
  snapshot: {
    /** The revision of the state that is sent. */
    revision: Revision;
    session: number;
    bytes: Uint8Array;
    /** True if the snapshot is complete, and the member has closed its session. `bytes` is empty in this last chunk. */
    isLast: boolean;
    /** The estimated size of the whole snapshot in bytes. Never 0. */
    estimatedBytes: number;
    /** The member's version. */
    version: string;
  };
  lock: {
    key: Uint8Array;
    /** The fencing token: the key's create revision. etcd's response does not include it. */
    token: Revision;
  };
  unlock: object;
  campaign: { leader: LeaderKey };
  proclaim: object;
  resign: object;
  leader: { kv: KeyValue };
  /** The result of changing users or roles, or of enabling or disabling authentication. */
  users: {
    /** The store's revision. The change applies to every write after this revision. */
    revision: Revision;
  };
  tokenKeys: { keys: readonly string[] };
  authStatus: {
    enabled: boolean;
    /** Incremented by each change to users and roles. */
    authRevision: number;
  };
  authenticate: { token: string };
  userGet: { roles: readonly string[] };
  userList: { users: readonly string[] };
  roleGet: { permissions: readonly Permission[] };
  roleList: { roles: readonly string[] };
}

export type Result = OfKind<Results>;
export type OpResult = OfKind<Results, "range" | "put" | "deleteRange" | "txn">;
export type EnqueueResult = OfKind<Results, "enqueue">;
export type AwaitTurnResult = OfKind<Results, "awaitTurn">;
/** A key that is ahead of a waiter in the queue of a lock. */
export type KeyAhead = Pick<KeyValue, "key" | "lease">;
export type QueueResult = OfKind<Results, "lock" | "unlock" | "campaign" | "proclaim" | "resign" | "leader">;
export type RangeResult = OfKind<Results, "range">;
export type ChildrenResult = OfKind<Results, "children">;
export type PutResult = OfKind<Results, "put">;
export type DeleteRangeResult = OfKind<Results, "deleteRange">;
export type TxnResult = OfKind<Results, "txn">;
export type LeaseKeepAliveResult = OfKind<Results, "leaseKeepAlive">;
export type LeaseTimeToLiveResult = OfKind<Results, "leaseTimeToLive">;
export type LeaseListResult = OfKind<Results, "leaseList">;
export type LeasesResult = OfKind<Results, "leases">;
export type MembersResult = OfKind<Results, "members">;
export type AlarmResult = OfKind<Results, "alarm">;
export type StatsResult = OfKind<Results, "stats">;
export type SnapshotPartResult = OfKind<Results, "snapshot">;

export interface StatusResult {
  readonly kind: "status";
  /** The current revision of the member's store. */
  readonly revision: Revision;
  /** The version of quorate that the member runs. */
  readonly version: string;
  /** The size of the state on disk in bytes, never below `dbSizeInUse`. */
  readonly dbSize: number;
  /** The total size of all records in the state, in bytes. The quota applies to this size. */
  readonly dbSizeInUse: number;
  /** The quota in bytes; 0 if there is none. */
  readonly dbSizeQuota: number;
  /** The id of the current leader, which may be this member. Absent if the member knows no leader. */
  readonly leader?: MemberId | undefined;
  /** The index of the last entry in its Raft log. */
  readonly raftIndex: number;
  /** The member's Raft term. */
  readonly raftTerm: number;
  /** The index of the last entry that the member has applied. */
  readonly raftAppliedIndex: number;
  /** The member's current problems, for example an active alarm. */
  readonly errors: readonly string[];
  /** True if the member is a learner, which does not vote. */
  readonly isLearner: boolean;
  /** A hash of all replicated data. Members with the same `raftAppliedIndex` have the same hash. */
  readonly stateHash: string;
}
export interface HashKvResult {
  readonly kind: "hashKv";
  /** The current revision of the member's store. */
  readonly revision: Revision;
  /** The hash of the history from `compactRevision` to `hashRevision`. */
  readonly hash: number;
  /** The revision of the last compaction; -1 if there was none. */
  readonly compactRevision: number;
  /** The last revision that the hash includes. */
  readonly hashRevision: number;
}
/** A folder or a key in the response of `client.children()`. */
export interface ChildEntry {
  /** The full key. For a folder: the common prefix of its keys, including the separator. */
  readonly key: Uint8Array;
  readonly isFolder: boolean;
  /** The number of keys in the folder, at all depths. 1,001 means "more than 1,000". For a key: 1. */
  readonly count: number;
  /** The revision of the key's last put. For a folder: 0. */
  readonly modRevision: Revision;
}
/** A lease in the response of `client.lease.details()`. */
export interface LeaseDetails {
  readonly id: LeaseId;
  /** The remaining TTL in whole seconds; 0 when overdue. */
  readonly ttl: number;
  /** The granted TTL in seconds. */
  readonly grantedTtl: number;
  /** The number of attached keys, excluding those that the user has no permission to read. */
  readonly keys: number;
  /** One of these keys. */
  readonly key?: Uint8Array | undefined;
}
/**
 * One member's view of a peer.
 * @beta
 */
export interface PeerStats {
  readonly id: MemberId;
  readonly isConnected: boolean;
  /** The peer's last log index known to the leader. 0 if the responding member is not the leader. */
  readonly index: number;
}
/**
 * A member's stats on the wire. They include the field names, so that members and clients of different releases stay
 * compatible (health/stats.ts).
 */
export interface WireStats {
  readonly member: Member;
  /** Why the member did not respond. If it has sent its stats, this is its `waitReason` instead. */
  readonly error?: string | undefined;
  readonly version: string;
  readonly leader?: MemberId | undefined;
  readonly clockAheadMs: number;
  readonly names: readonly string[];
  readonly now: readonly number[];
  /** Each sample has values only for a prefix of `names`. */
  readonly samples: readonly (readonly number[])[];
  readonly peers: readonly PeerStats[];
  /** The command that users type in place of `quorate`. Sent only by members that no other machine can reach. */
  readonly ownCommand?: string | undefined;
  /** The commands that restart each member on the same machine. */
  readonly starts?: readonly StartCommand[] | undefined;
  readonly autopilot?: AutopilotStatus | undefined;
  readonly backupUrl?: string | undefined;
}
/**
 * What the autopilot knows and what it did, as the leader last reported it.
 * @beta
 */
export interface AutopilotStatus {
  /** The target number of voters. */
  readonly voters: number;
  /** How many more voters may fail before the cluster loses its quorum. A voter that is closing counts as failed. */
  readonly failureTolerance: number;
  /** The same for whole zones, whichever they are. Absent if no replica has a `zone`. */
  readonly zoneFailureTolerance?: number | undefined;
  /** The names of the learners that have the data, and can take over a vote at once. */
  readonly standbys: readonly string[];
  /** The replicas without data, at most 64. `mayVote` is false for one that is not in the fixed list of peers. */
  readonly spares: readonly { readonly name: string; readonly peerUrl: string; readonly mayVote: boolean }[];
  /** The last 16 membership changes, oldest first. They are kept in memory, and survive a leader change. */
  readonly steps: readonly AutopilotStep[];
  /** Members of other clusters that the leader has found, with the same secret. An operator must stop one cluster. */
  readonly otherClusters: readonly { readonly name: string; readonly clusterId: ClusterId }[];
  /** What the autopilot is doing or waiting for. Absent if the cluster is as it should be. */
  readonly pending?: string | undefined;
}
/**
 * A membership change that the autopilot has made.
 * @beta
 */
export interface AutopilotStep {
  /** Unix time in milliseconds, by the leader's clock. */
  readonly time: number;
  /**
   * "add" makes a spare a learner, and "promote" makes learners voters. "swap" promotes learners and removes as many
   * voters at once. "shrink" removes several voters, and promotes fewer.
   */
  readonly action: "add" | "promote" | "swap" | "remove" | "shrink";
  /** The replicas that were added, promoted or removed, with commas between them. After a shrink: all voters. */
  readonly name: string;
  /** Why, such as "web-2 is shutting down". */
  readonly reason: string;
  /** The voters that a swap or a shrink has removed. */
  readonly replaces?: string | undefined;
}
export interface StartCommand {
  readonly name: string;
  readonly command: string;
}
/** An alarm for one member. */
export interface Alarm {
  readonly member: MemberId;
  readonly alarm: AlarmType;
}

/** A response: the result and its header. */
export type Response<R extends Result = Result> = { readonly header: ResponseHeader; readonly result: R };

type UsersCommandKind = Exclude<AuthRequest["kind"], Result["kind"]>;

/** The type of the result for a request. */
export type ResultOf<Q extends Request> = Q["kind"] extends
  | "memberList"
  | "memberAdd"
  | "memberRemove"
  | "memberUpdate"
  | "memberPromote"
  ? MembersResult
  : Q["kind"] extends UsersCommandKind
    ? OfKind<Results, "users">
    : Extract<Result, { readonly kind: Q["kind"] }>;
