/**
 * The interface of a member for its listeners. A listener implements one protocol: it decodes a `Request`, calls the
 * `Service`, and encodes the response.
 */

import type { StoreError } from "../base/errors.ts";
import type { ClusterId, MemberId } from "../base/ids.ts";
import type { Waiter } from "../base/waiter.ts";
import type { Clock } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";
import type { CallOptions, LeaderChange, ServedWatch, WatchSender, WatchStreamOptions } from "../protocol/channel.ts";
import type { Identity } from "../protocol/identity.ts";
import type { Member } from "../protocol/key-value.ts";
import type { RangeRequest, Request } from "../protocol/requests.ts";
import type { Alarm, RangeResult, Response, Result } from "../protocol/responses.ts";

export interface Service {
  readonly id: MemberId;
  /** `NO_CLUSTER` while `bootstrapped` is a promise. */
  readonly clusterId: ClusterId;
  /** The revision at which the cluster's last recovery began. 0 if there was none. */
  readonly recoveryRevision: number;
  /** Resolves when this member knows that its cluster is bootstrapped. Undefined if it already is. */
  readonly bootstrapped?: Promise<void> | undefined;
  readonly clock: Clock;
  readonly log: Logger;
  /** False as soon as the member starts to close. `handle` then rejects with `STOPPED`. */
  readonly isRunning: boolean;
  /** A learner without the autopilot. As in etcd, it serves only the requests that are `allowedOnLearner`. */
  readonly isRestrictedLearner: boolean;
  /**
   * The member has the autopilot, and cannot serve clients now: it has no state yet, its new cluster waits for its
   * voters, or it is removed, sealed, superseded or closing. This may become false again.
   */
  readonly isUnavailable: boolean;
  /** How long the oldest committed entry has waited to be applied, in milliseconds. 0 if none is waiting. */
  readonly applyLagMs: number;
  /**
   * Never rejects. Resolves when the member has stopped: with the fatal error, or with `undefined` if the application
   * closed it.
   */
  readonly stopped: Promise<StoreError | undefined>;
  /** The timeout in milliseconds for callers that have none of their own. */
  readonly requestTimeoutMs: number;
  /** Rejects with a `StoreError`. The response shares its bytes with the member's state, so do not modify it. */
  handle(request: Request, call: CallOptions, identity: Identity): Promise<Response>;
  /** Like `handle`, but with a callback, which is cheaper than a promise. May call `caller` before it returns. */
  dispatch(request: Request, call: CallOptions, identity: Identity, caller: Waiter<Response>): void;
  /**
   * Serves a serializable read of one key synchronously. `undefined` means that the read has to wait, so use `handle`.
   * Throws the errors of `handle`. The result is valid only during this event loop iteration.
   */
  handleNow(request: RangeRequest, identity: Identity): Response<RangeResult> | undefined;
  /**
   * Keeps the result of a large read in the budget of reads, until the returned function is called, once. Undefined for
   * all other results. Call it in the iteration of the event loop in which the response arrives. Other reads wait
   * meanwhile, so never retain a result until a remote client reads it.
   */
  retain(result: Result): (() => void) | undefined;
  /**
   * Whether the request would now be held: for the lock delay of a recovery, or for room. Its caller then needs a signal. It
   * may err towards true, but not for a request that waits in a queue.
   */
  isDelayed(request: Request): boolean;
  /** Never throws: if the stream is rejected, `sender.ended` is called in a later event loop iteration. */
  watch(sender: WatchSender, options: WatchStreamOptions, identity: Identity): ServedWatch;
  /** The leader that this member knows. */
  leader(): LeaderChange;
  /** The member has had no leader for a few election timeouts. It then rejects callers that require one. */
  readonly isWithoutLeader: boolean;
  /** The member's state hash differs from that of a quorum, so its data may differ. */
  readonly hasStateHashMismatch: boolean;
  /** Calls `changed` after each change of `leader()`. */
  onLeader(changed: () => void): void;
  /** The members of the cluster, as this member knows them. */
  members(): readonly Member[];
  alarms(): readonly Alarm[];
  /** Whether the caller is authenticated. True for every caller while authentication is disabled. */
  isAuthenticated(identity: Identity): boolean;
  /** For the log. Undefined for a caller without a user. */
  userName(identity: Identity): string | undefined;
  /** Reclaims the disk space of compacted revisions now. The member also does this by itself, a little later. */
  reclaim(identity: Identity): Promise<void>;
  /** The body of `/metrics`, for Prometheus. */
  metricsText(): Promise<string>;
}
