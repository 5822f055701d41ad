/**
 * Common messages and enums, shared by several requests. On the wire, enum names such as "ascend" are numbers. If etcd
 * has the name too, its number is etcd's. Only append: test/golden/protocol/numbers.txt pins all numbers.
 */
import { EMPTY, SHARED_COPY_MAX, SHORT_COPY } from "../base/bytes.ts";
import { type ClusterId, clusterId, type LeaseId, NO_LEASE } from "../base/ids.ts";
import {
  alarmed,
  boolean,
  bytes,
  count,
  type Field,
  type FieldsOf,
  integer,
  key,
  lease,
  listOf,
  member,
  type Numbers,
  oneOf,
  optional,
  rangeEnd,
  revision,
  term,
  text,
  tuple,
  url,
} from "./fields.ts";
import type { KeyValue, Member, ResponseHeader } from "./key-value.ts";
import type { MsgpackReader } from "./msgpack.ts";
import type { Permission, PermissionType } from "./permission.ts";
import type {
  AlarmRequest,
  AlarmType,
  Compare,
  CompareResult,
  LeaderKey,
  LeaseOrder,
  SortOrder,
  SortTarget,
} from "./requests.ts";
import type {
  Alarm,
  AutopilotStatus,
  AutopilotStep,
  AwaitTurnResult,
  ChildEntry,
  LeaseDetails,
  PeerStats,
  StartCommand,
  WireStats,
} from "./responses.ts";

export const SORT_ORDER: Numbers<SortOrder> = { none: 0, ascend: 1, descend: 2 };
export const SORT_TARGET: Numbers<SortTarget> = { key: 0, version: 1, create: 2, mod: 3, value: 4 };
export const COMPARE_RESULT: Numbers<CompareResult> = { equal: 0, greater: 1, less: 2, notEqual: 3 };
export const COMPARE_TARGET: Numbers<Compare["target"]> = { version: 0, create: 1, mod: 2, value: 3, lease: 4 };
export const ALARM_ACTION: Numbers<AlarmRequest["action"]> = { get: 0, activate: 1, deactivate: 2 };
export const ALARM_TYPE: Numbers<AlarmType> = { nospace: 1, corrupt: 2 };
const LEASE_ORDER: Numbers<LeaseOrder> = { id: 0, expiry: 1 };
const PERMISSION_TYPE: Numbers<PermissionType> = { read: 0, write: 1, readwrite: 2 };

export const sortOrder: Field<SortOrder> = oneOf(SORT_ORDER, "sort order", "INVALID_SORT_OPTION");
export const sortTarget: Field<SortTarget> = oneOf(SORT_TARGET, "sort target", "INVALID_SORT_OPTION");
export const alarmAction: Field<AlarmRequest["action"]> = oneOf(ALARM_ACTION, "action");
export const alarmType: Field<AlarmType> = oneOf(ALARM_TYPE, "alarm");

const KEY_VALUE = tuple<KeyValue>({
  key: [1, key],
  createRevision: [2, revision],
  modRevision: [3, revision],
  version: [4, integer],
  value: [5, bytes],
  lease: [6, lease],
});

/** Encodes key-values without the field table, which would make watch events 10% slower. */
export const keyValue: Field<KeyValue> = {
  ...KEY_VALUE,
  write: ({ key, createRevision, modRevision, version, value, lease }) =>
    lease === NO_LEASE
      ? [key, createRevision, modRevision, version, value]
      : [key, createRevision, modRevision, version, value, lease],
  read: readKeyValue,
};

export function readKeyValue(from: MsgpackReader): KeyValue {
  const length = from.array();
  if (length !== 5 && length !== 6) throw new RangeError("key-value expected");
  return {
    key: from.keyValueBytes(SHORT_COPY),
    createRevision: from.count(),
    modRevision: from.count(),
    version: from.count(),
    value: from.keyValueBytes(SHARED_COPY_MAX),
    lease: length === 5 ? NO_LEASE : lease.read(from),
  };
}

export const cluster: Field<ClusterId> = { form: "id", write: (id) => id, read: (from) => clusterId(from.id()) };

export const RESPONSE_HEADER: FieldsOf<ResponseHeader> = {
  clusterId: [1, cluster],
  memberId: [2, member],
  revision: [3, revision],
  raftTerm: [4, term],
};

export const memberInfo: Field<Member> = tuple<Member>({
  id: [1, member, "ID"],
  name: [2, text],
  peerUrls: [3, listOf(url), "peerURLs"],
  clientUrls: [4, listOf(url), "clientURLs"],
  isLearner: [5, boolean, "isLearner"],
});

export const autopilotStatus: Field<AutopilotStatus> = tuple<AutopilotStatus>({
  voters: count,
  failureTolerance: count,
  zoneFailureTolerance: optional(count),
  standbys: listOf(text),
  spares: listOf(tuple<AutopilotStatus["spares"][number]>({ name: text, peerUrl: text, mayVote: boolean })),
  steps: listOf(
    tuple<AutopilotStep>({
      time: integer,
      action: oneOf({ add: 0, promote: 1, swap: 2, remove: 3, shrink: 4 }, "step"),
      name: text,
      reason: text,
      replaces: optional(text),
    }),
  ),
  otherClusters: listOf(tuple<AutopilotStatus["otherClusters"][number]>({ name: text, clusterId: cluster })),
  pending: optional(text),
});

export const stats: Field<WireStats> = tuple<WireStats>({
  member: memberInfo,
  error: optional(text),
  version: text,
  leader: optional(member),
  clockAheadMs: integer,
  names: listOf(text),
  now: listOf(integer),
  samples: listOf(listOf(integer)),
  peers: listOf(tuple<PeerStats>({ id: member, isConnected: boolean, index: count })),
  ownCommand: optional(text),
  starts: optional(listOf(tuple<StartCommand>({ name: text, command: text }))),
  autopilot: optional(autopilotStatus),
  backupUrl: optional(text),
});

export const turnState: Field<AwaitTurnResult["state"]> = oneOf({ waiting: 0, first: 1, deleted: 2 }, "state");

export const leaseOrder: Field<LeaseOrder> = oneOf(LEASE_ORDER, "order");

export const leaseDetails: Field<LeaseDetails> = tuple<LeaseDetails>({
  id: lease,
  ttl: integer,
  grantedTtl: integer,
  keys: count,
  // If the lease's key is outside the client's namespace, the response omits it.
  key: { ...optional(key), rekey: (key, by) => by.key(key!) },
});

export const leaderKey: Field<LeaderKey> = tuple<LeaderKey>({
  name: [1, key],
  key: [2, key],
  revision: [3, count, "rev"],
  lease: [4, lease],
});

export const childEntry: Field<ChildEntry> = tuple<ChildEntry>({
  key,
  isFolder: boolean,
  count,
  modRevision: revision,
});

export const alarm: Field<Alarm> = tuple<Alarm>({ member: [1, alarmed, "memberID"], alarm: [2, alarmType] });

/** `key` is the full key, even if the client has a namespace. */
export const permission: Field<Permission> = tuple<Permission>({
  type: [1, oneOf(PERMISSION_TYPE, "permission"), "permType"],
  key: [2, bytes],
  rangeEnd: [3, optional(bytes)],
});

/** A condition in its wire form: the value to compare with is in the field that belongs to `target`. */
export interface AnyCompare {
  readonly key: Uint8Array;
  readonly result: CompareResult;
  readonly target: Compare["target"];
  readonly rangeEnd?: Uint8Array | undefined;
  readonly version?: number | undefined;
  readonly createRevision?: number | undefined;
  readonly modRevision?: number | undefined;
  readonly value?: Uint8Array | undefined;
  readonly lease?: LeaseId | undefined;
}

const ANY_COMPARE = tuple<AnyCompare>({
  key: [3, key],
  result: [1, oneOf(COMPARE_RESULT, "compare")],
  target: [2, oneOf(COMPARE_TARGET, "compare target")],
  rangeEnd: [64, optional(rangeEnd)],
  version: [4, optional(integer)],
  createRevision: [5, optional(integer)],
  modRevision: [6, optional(integer)],
  value: [7, optional(bytes)],
  lease: [8, optional(lease)],
});

export const compare: Field<Compare> = {
  ...(ANY_COMPARE as Field<Compare>),
  read: (from) => narrowed(ANY_COMPARE.read(from)),
};

/** Keeps only the value that belongs to `target`, as etcd does. If this value is missing, it is 0 or empty. */
export function narrowed(any: AnyCompare): Compare {
  const { key, rangeEnd, result, target } = any;
  // No spreads, because they would take longer than decoding the bytes.
  const compare: { -readonly [K in keyof AnyCompare]: AnyCompare[K] } = { key, result, target };
  if (rangeEnd !== undefined) compare.rangeEnd = rangeEnd;
  if (target === "version") compare.version = any.version ?? 0;
  else if (target === "create") compare.createRevision = any.createRevision ?? 0;
  else if (target === "mod") compare.modRevision = any.modRevision ?? 0;
  else if (target === "value") compare.value = any.value ?? EMPTY;
  else compare.lease = any.lease ?? NO_LEASE;
  return compare as Compare;
}
