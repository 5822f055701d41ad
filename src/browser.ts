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
  type Brand,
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
export type { AlarmResponse, Alarms } from "./client/alarms.ts";
export type { Client, HashKvResponse, StatsResponse, StatusResponse } from "./client/client.ts";
export { type ConnectOptions, connect } from "./client/connect-browser.ts";
export type { ConnectionOptions } from "./client/connection.ts";
export type { ClientEvent, RequestType } from "./client/events.ts";
export type { Keys } from "./client/keys.ts";
export type {
  ChildrenOptions,
  ChildrenResponse,
  DeleteOpResult,
  DeleteOptions,
  DeleteResponse,
  GetOpResult,
  GetOptions,
  GetResponse,
  ListOptions,
  PutOpResult,
  PutOptions,
  PutResponse,
  RangeSelection,
  ReadOptions,
  RequestOptions,
  StoredKeyValue,
} from "./client/kv.ts";
export type {
  KeepAlive,
  KeepAliveOptions,
  LeaseDetailsOptions,
  LeaseDetailsResponse,
  LeaseGrantResponse,
  LeaseKeepAliveResponse,
  LeaseListResponse,
  Leases,
  LeaseTimeToLiveResponse,
} from "./client/lease.ts";
export type { MemberAddResponse, MemberListResponse, Members } from "./client/members.ts";
export type { ClientView, Namespace } from "./client/namespace.ts";
export type { SnapshotInfo, SnapshotOptions, SnapshotStream } from "./client/snapshot.ts";
export {
  type CompareOperator,
  compare,
  type Op,
  type OpResults,
  op,
  type Txn,
  type TxnOpResult,
  type TxnResponse,
} from "./client/txn.ts";
export type { NoTypeGuard, StandardIssue, StandardResult, StandardSchemaV1, Validator } from "./client/value-schema.ts";
export type { GetAndWatchOptions, Watch, WatchEvent, WatchOptions, WatchResponse } from "./client/watch.ts";
export type { WaitOptions } from "./concurrency/call-context.ts";
export { type ConfigUpdate, ConfigWatcher, type ConfigWatcherOptions } from "./concurrency/config-watcher.ts";
export { type IncrementOptions, increment } from "./concurrency/counters/increment.ts";
export { type RateLimitOptions, type RateLimitResult, rateLimit } from "./concurrency/counters/rate-limit.ts";
export { Election, type LeaderResponse, observeElection } from "./concurrency/election.ts";
export { type EphemeralKey, putEphemeral } from "./concurrency/ephemeral-key.ts";
export { type InitializeOptions, initializeOnce } from "./concurrency/initialize-once.ts";
export {
  acquireLock,
  type ExclusiveLockOptions,
  type LeadershipOptions,
  type LockHandle,
  type LockOptions,
  type SemaphoreOptions,
  type SharedLockHandle,
  tryAcquireLock,
  withLeadership,
  withLock,
} from "./concurrency/lock.ts";
export type { LockNames, OwnerCondition } from "./concurrency/lock-names.ts";
export { type LockQueueEntry, type LockStatus, type LockStatusOptions, lockStatus } from "./concurrency/lock-status.ts";
export { Mutex } from "./concurrency/mutex.ts";
export type { FailedJob } from "./concurrency/queue/failed-jobs.ts";
export type { Job, WorkOptions } from "./concurrency/queue/job.ts";
export { type AddOptions, Queue, type QueueCounts } from "./concurrency/queue/queue.ts";
export { Session, type SessionOptions } from "./concurrency/session.ts";
export { withShards } from "./concurrency/shards.ts";
export {
  acquireReadLock,
  acquireSemaphore,
  tryAcquireReadLock,
  tryAcquireSemaphore,
  withReadLock,
  withSemaphore,
} from "./concurrency/shared-lock.ts";
export { type Isolation, type Stm, type StmOptions, type StmResponse, stm } from "./concurrency/stm.ts";
export type { MemberStats, Sample, Stats, Trends } from "./health/stats.ts";
export type { Logger } from "./platform/log.ts";
export type { KeyValue, Member, ResponseHeader } from "./protocol/key-value.ts";
export type { AlarmType, Compare, CompareResult, SortTarget } from "./protocol/requests.ts";
export type {
  Alarm,
  AutopilotStatus,
  AutopilotStep,
  ChildEntry,
  LeaseDetails,
  PeerStats,
} from "./protocol/responses.ts";
