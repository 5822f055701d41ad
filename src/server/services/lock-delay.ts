/** Holds the requests that would enter the queue of a lock, until the lock delay of a recovery is over (decision 61). */
import { equalBytes } from "../../base/bytes.ts";
import type { Waiter } from "../../base/deferred.ts";
import { StoreError } from "../../base/errors.ts";
import { endsWithLease } from "../../protocol/lock-keys.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Compare, Request, RequestOp } from "../../protocol/requests.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { isInLockDelay } from "../../state-machine/lock-delay.ts";
import type { Call } from "./handlers.ts";
import { type Delay, HeldRequests, type HeldRequestsOptions } from "./held-requests.ts";

const DELAYED = "quorate: no lock is granted so soon after a recovery";

export interface LockDelayOptions extends HeldRequestsOptions {
  readonly raftHost: Pick<RaftHost, "machine" | "rejection">;
}

export class LockDelay implements Delay, RaftHostObserver {
  readonly #raftHost: LockDelayOptions["raftHost"];
  readonly #held: HeldRequests;

  constructor(options: LockDelayOptions) {
    this.#raftHost = options.raftHost;
    this.#held = new HeldRequests(options, DELAYED);
  }

  delays(request: Request): boolean {
    return isInLockDelay(this.#raftHost.machine) && entersQueue(request);
  }

  /** Also throws `LEADER_CHANGED` if the caller had better retry than wait. */
  hold(request: Request, call: Call, waiter: Waiter<void>): void {
    // Our own locks retry after this code. They count their TTL from the request, so a hold would use it up.
    if (call.asEtcd !== true && !ruleOf(request, "waits")) throw new StoreError("LEADER_CHANGED", { message: DELAYED });
    this.#held.hold(call, () => !isInLockDelay(this.#raftHost.machine), waiter);
  }

  stop(): void {
    this.#held.stop();
  }
}

/** A plain put does not count: services register as `NAME/LEASE-ID` too, and hold no lock. */
function entersQueue(request: Request): boolean {
  if (request.kind === "txn") return createsQueueKey(request, []);
  return request.kind === "enqueue" || request.kind === "lock" || request.kind === "campaign";
}

/** `conditions` are true if the operation runs. */
function createsQueueKey(op: RequestOp, conditions: readonly Compare[]): boolean {
  if (op.kind === "txn") {
    return (
      op.success.some((each) => createsQueueKey(each, op.compare)) ||
      op.failure.some((each) => createsQueueKey(each, []))
    );
  }
  if (op.kind !== "put" || op.lease === undefined || !endsWithLease({ key: op.key, lease: op.lease })) return false;
  // A former leader that proclaims a value must learn at once that its key is gone.
  return !conditions.some((condition) => requiresKey(condition, op.key));
}

function requiresKey(condition: Compare, key: Uint8Array): boolean {
  if (condition.target !== "create" || condition.result !== "equal" || condition.rangeEnd !== undefined) return false;
  return condition.createRevision > 0 && equalBytes(condition.key, key);
}
