/// <reference lib="esnext.disposable" preserve="true" />
/**
 * The client for browsers, Deno, Bun and edge runtimes: see docs/guide/browsers.md. It has the exports of `quorate`,
 * without embedded members and files. Only `connect` and its options differ.
 *
 * @module quorate/client
 */

// The declarations need no Node.js types. They do need `AsyncDisposable`, which the compiler provides only for recent
// targets, so the reference above adds it.
export {
  type ErrorCode,
  type ErrorDetails,
  type Outcome,
  type Status,
  StoreError,
  type StoreErrorOptions,
} from "./base/errors.ts";
export {
  type ClusterId,
  formatId,
  type LeaseId,
  type LogIndex,
  leaseId,
  type MemberId,
  memberId,
  parseId,
  type Revision,
  revision,
  type Term,
} from "./base/ids.ts";
export { type ConnectOptions, connect } from "./browser/connect.ts";
export type { Alarms, AlarmsAnswer } from "./client/alarms.ts";
export type { Client, HashAnswer, StatusAnswer, VitalsAnswer } from "./client/client.ts";
export type { ClientEvent } from "./client/events.ts";
export type {
  DeleteOpResult,
  DeleteOptions,
  DeleteResult,
  GetOpResult,
  GetOptions,
  GetResult,
  LevelAnswer,
  LevelOptions,
  ListOptions,
  PutOpResult,
  PutOptions,
  PutOutcome,
  RangeSelection,
  ReadOptions,
  RequestOptions,
  StoredKeyValue,
  TtlOptions,
} from "./client/kv.ts";
export type {
  KeepAlive,
  KeepAliveAnswer,
  KeepAliveOptions,
  LeaseAnswer,
  LeaseDetailsAnswer,
  LeaseDetailsOptions,
  LeaseListAnswer,
  Leases,
  TimeToLiveAnswer,
} from "./client/lease.ts";
export type { MemberAddAnswer, Members, MembersAnswer } from "./client/members.ts";
export type { ClientView, Namespace } from "./client/namespace.ts";
export type { SnapshotInfo, SnapshotOptions, SnapshotStream } from "./client/snapshot.ts";
export {
  type CompareOperator,
  compare,
  type Op,
  op,
  type Txn,
  type TxnOpResult,
  type TxnOutcome,
} from "./client/txn.ts";
export type { StandardIssue, StandardResult, StandardSchemaV1, Validator } from "./client/value-schema.ts";
export type { GetAndWatchOptions, Watch, WatchBatch, WatchEvent, WatchOptions } from "./client/watch.ts";
export type { WaitOptions } from "./concurrency/call-context.ts";
export { type ConfigUpdate, ConfigWatcher, type ConfigWatcherOptions } from "./concurrency/config-watcher.ts";
export { Election, type LeaderAnswer, observeElection } from "./concurrency/election.ts";
export { type Presence, present } from "./concurrency/ephemeral-key.ts";
export { type InitializeOptions, initializeOnce } from "./concurrency/initialize-once.ts";
export { type Held, type HoldOptions, type LeadOptions, lead, takeLock, withLock } from "./concurrency/lock.ts";
export { Mutex } from "./concurrency/mutex.ts";
export { Session, type SessionOptions } from "./concurrency/session.ts";
export { type Isolation, type Stm, type StmOptions, type StmResult, stm } from "./concurrency/stm.ts";
export type { Figures, MemberVitals, Sample, Trends } from "./health/stats.ts";
export type { KeyValue, Member, ResponseHeader } from "./protocol/key-value.ts";
export type { AlarmType, Compare, SortTarget } from "./protocol/requests.ts";
export type { Alarm, LeaseDetails, LevelEntry, PeerVitals } from "./protocol/responses.ts";
