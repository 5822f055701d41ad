/**
 * The member as its listeners see it. A listener speaks one protocol: it decodes a `Request`, calls the `Service`, and
 * encodes the answer.
 */
import type { Waiter } from "../base/deferred.ts";
import type { StoreError } from "../base/errors.ts";
import type { ClusterId, MemberId } from "../base/ids.ts";
import type { Clock } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";
import type { CallOptions, LeaderChange, ServedWatch, WatchOutlet, WatchStreamOptions } from "../protocol/channel.ts";
import type { Identity } from "../protocol/identity.ts";
import type { Member } from "../protocol/key-value.ts";
import type { RangeRequest, Request } from "../protocol/requests.ts";
import type { Alarm, RangeResult, Response } from "../protocol/responses.ts";

export interface Service {
  readonly id: MemberId;
  /** `NO_CLUSTER` while `begun` is a promise. */
  readonly clusterId: ClusterId;
  /** Resolves when this member knows that its cluster has begun. Undefined if it has. */
  readonly begun?: Promise<void> | undefined;
  readonly clock: Clock;
  readonly log: Logger;
  /** False as soon as the member begins to close. `handle` then rejects with `STOPPED`. */
  readonly isRunning: boolean;
  readonly isLearner: boolean;
  /** For how many milliseconds the oldest committed entry has waited to be applied. 0 if none waits. */
  readonly applyLagMs: number;
  /**
   * Never rejects. Resolves when the member has ended: with the error that ended it, or `undefined` if the program has
   * closed it.
   */
  readonly stopped: Promise<StoreError | undefined>;
  /** The timeout in milliseconds for callers that have none of their own. */
  readonly requestTimeoutMs: number;
  /** Rejects with a `StoreError`. The answer shares its bytes with the member's state, so do not change it. */
  handle(request: Request, call: CallOptions, identity: Identity): Promise<Response>;
  /** Like `handle`, but without a promise, which costs less. May call `caller` before it returns. */
  answer(request: Request, call: CallOptions, identity: Identity, caller: Waiter<Response>): void;
  /**
   * Answers a serializable read of one key at once. `undefined`: the read has to wait, so use `handle`. Throws the
   * errors of `handle`. With `own` the result is a copy, otherwise it is valid only during this turn.
   */
  answerNow(request: RangeRequest, identity: Identity, own: boolean): Response<RangeResult> | undefined;
  /** Never throws: if the stream is refused, `outlet.ended` is called in a later turn. */
  watch(outlet: WatchOutlet, options: WatchStreamOptions, identity: Identity): ServedWatch;
  /** The leader that this member knows. */
  leader(): LeaderChange;
  /** The member has had no leader for a few election timeouts. It then refuses callers that require one. */
  readonly isWithoutLeader: boolean;
  /** The member's state hash differs from that of a quorum, so its data may differ. */
  readonly hasStateHashMismatch: boolean;
  /** Calls `changed` after each change of `leader()`. */
  onLeader(changed: () => void): void;
  /** The members of the cluster, as this member knows them. */
  members(): readonly Member[];
  alarms(): readonly Alarm[];
  /** Whether the caller has a valid login. True for every caller while authentication is disabled. */
  isAuthenticated(identity: Identity): boolean;
  /** For the log. Undefined for a caller without a user. */
  userName(identity: Identity): string | undefined;
  /** Frees the disk space of compacted revisions now. The member also does it by itself, a little later. */
  reclaim(identity: Identity): Promise<void>;
  /** The page of metrics for Prometheus. */
  metricsPage(): Promise<string>;
}
