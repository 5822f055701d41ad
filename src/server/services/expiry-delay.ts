/**
 * Holds the requests for keys after a start, or after a long time without a leader, until the leader has deleted the keys
 * that have expired meanwhile. The first request may be for one of them.
 */
import { StoreError } from "../../base/errors.ts";
import { NO_LEASE } from "../../base/ids.ts";
import type { Waiter } from "../../base/waiter.ts";
import { type Clock, sleep, type Timer } from "../../platform/clock.ts";
import { failsWithoutLeader, isRead } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { SoftState } from "../../raft/ready.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Call } from "./handlers.ts";
import { type Delay, HeldRequests } from "./held-requests.ts";
import type { PrimaryLessorService } from "./primary-lessor.ts";

const DELAYED = "quorate: this member waits until a leader has deleted the keys that have expired";
/** Keep-alives and logins are not among them, because they must not wait. */
const SEES_KEYS: ReadonlySet<Request["kind"]> = new Set<Request["kind"]>([
  "range",
  "children",
  "put",
  "deleteRange",
  "txn",
]);
/** An ordinary election takes fewer election timeouts. It adds no delay. */
const OUTAGE_TIMEOUTS = 5;
const RETRY_MS = 100;

export interface ExpiryDelayOptions {
  readonly clock: Clock;
  readonly raftHost: Pick<RaftHost, "id" | "conf" | "rejection" | "machine" | "lastIndexAtStart" | "soft">;
  readonly electionTimeoutMs: number;
  readonly leases: Pick<PrimaryLessorService, "handle">;
  /** `isActive` has become false. */
  readonly onEnd: () => void;
}

export class ExpiryDelay implements Delay, RaftHostObserver {
  readonly #options: ExpiryDelayOptions;
  readonly #held: HeldRequests;
  /** Set while requests must wait. */
  #waiting: PromiseWithResolvers<void> | undefined;
  #isAsking = false;
  /** Set while this member has no leader. */
  #outage: Timer | undefined;
  /** Writes that have failed while they were held. They count as failed proposals, so that etcd's alert fires in an outage. */
  failedWrites: number = 0;

  constructor(options: ExpiryDelayOptions) {
    this.#options = options;
    this.#held = new HeldRequests({ ...options, isLeaderless: () => false }, DELAYED);
  }

  /** Whether requests for keys must wait. That begins only at the start, or without a leader. */
  get isActive(): boolean {
    return this.#waiting !== undefined;
  }

  /** Resolves once requests need not wait, or would fail: also if this member has no leader after an election timeout. */
  async settled(): Promise<void> {
    const { clock, raftHost, electionTimeoutMs } = this.#options;
    const deadline = clock.now() + electionTimeoutMs;
    while (this.#waiting !== undefined && raftHost.rejection === undefined) {
      if (raftHost.soft.leader === undefined && clock.now() >= deadline) return;
      await Promise.race([this.#waiting.promise, sleep(clock, RETRY_MS)]);
    }
  }

  start(): void {
    const { machine, lastIndexAtStart, soft } = this.#options.raftHost;
    // After a crash, the only timestamp may be among the entries that are not applied yet.
    if (this.#mayHaveExpiredKeys || machine.applied.index < lastIndexAtStart) this.#waiting = Promise.withResolvers();
    this.onRoleChange(soft);
  }

  onRoleChange({ leader }: SoftState): void {
    const { clock, electionTimeoutMs } = this.#options;
    if (leader === undefined) {
      this.#outage ??= clock.after(OUTAGE_TIMEOUTS * electionTimeoutMs, () => {
        if (this.#mayHaveExpiredKeys) this.#waiting ??= Promise.withResolvers();
      });
      return;
    }
    this.#outage?.cancel();
    this.#outage = undefined;
    if (this.#waiting !== undefined && !this.#isAsking) void this.#askLeader();
  }

  delays(request: Request): boolean {
    return this.#waiting !== undefined && SEES_KEYS.has(request.kind) && failsWithoutLeader(request);
  }

  /** A held request fails as one that waits for a leader does. */
  hold(request: Request, call: Call, waiter: Waiter<void>): void {
    this.#held.hold({ ...call, callerDeadline: call.deadline }, () => this.#waiting === undefined, {
      resolve: () => waiter.resolve(),
      reject: (error) => {
        if (!isRead(request)) this.failedWrites += 1;
        const isLate = StoreError.is(error, "DEADLINE_EXCEEDED");
        waiter.reject(isLate ? new StoreError("TIMEOUT", { outcome: "rejected", cause: error }) : error);
      },
    });
  }

  stop(): void {
    this.#outage?.cancel();
    this.#held.stop();
    this.#end();
  }

  get #mayHaveExpiredKeys(): boolean {
    const { id, conf, machine } = this.#options.raftHost;
    // Another voter may have keys that this member has missed.
    return (
      conf.voters.some((voter) => voter !== id) || (machine.timestamps.last !== undefined && machine.lessor.size > 0)
    );
  }

  /** A leader tells the time to live of a lease only once it has caught up. */
  async #askLeader(): Promise<void> {
    const { clock, leases, raftHost, electionTimeoutMs } = this.#options;
    this.#isAsking = true;
    while (this.#waiting !== undefined && raftHost.soft.leader !== undefined) {
      try {
        await leases.handle({ kind: "leaseTimeToLive", id: NO_LEASE }, clock.now() + 10 * electionTimeoutMs);
        this.#end();
      } catch {
        await sleep(clock, RETRY_MS);
      }
    }
    this.#isAsking = false;
    if (this.#waiting === undefined) this.#options.onEnd();
  }

  #end(): void {
    this.#waiting?.resolve();
    this.#waiting = undefined;
    // All at once, as after an election. Otherwise later requests would have to queue, and a steady load would never let that end.
    this.#held.releaseAll();
  }
}
