/** Holds requests after a start, until the rollback check has compared the data with the backups (decision 70). */
import type { Waiter } from "../../base/deferred.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RollbackCheck } from "../backup/rollback-check.ts";
import type { Call } from "./handlers.ts";
import { type Delay, HeldRequests, type HeldRequestsOptions } from "./held-requests.ts";

export const CHECKING_BACKUPS = "comparing the data with the backup target";

/** Keep-alives with their authentication, and what an operator needs. */
const NEVER_HELD: ReadonlySet<Request["kind"]> = new Set<Request["kind"]>([
  "leaseKeepAlive",
  "authenticate",
  "authStatus",
  "memberList",
  "status",
  "stats",
  "snapshot",
]);

export class StartDelay implements Delay, RaftHostObserver {
  readonly #check: RollbackCheck;
  /** They have a queue of their own, because they must not wait for a leader. */
  readonly #localReads: HeldRequests;
  readonly #others: HeldRequests;
  #isReleasing = false;

  constructor(options: HeldRequestsOptions, check: RollbackCheck) {
    const reason = `quorate: this member has just started, and is still ${CHECKING_BACKUPS}`;
    this.#check = check;
    this.#localReads = new HeldRequests(options, reason);
    this.#others = new HeldRequests(options, reason);
  }

  delays(request: Request): boolean {
    if (this.#check.hasPassed && this.#others.size === 0) return false;
    if (NEVER_HELD.has(request.kind) || this.#isReleasing) return false;
    if (isLocalRead(request)) return this.#check.awaitsTarget;
    // A later write must not overtake a held write of the same key.
    return this.#holdsOthers || this.#others.size > 0;
  }

  hold(request: Request, call: Call, waiter: Waiter<void>): void {
    const resolve = (): void => {
      this.#isReleasing = true;
      waiter.resolve();
      this.#isReleasing = false;
    };
    const releasing = { resolve, reject: (error: unknown) => waiter.reject(error) };
    if (isLocalRead(request)) this.#localReads.hold(call, () => !this.#check.awaitsTarget, releasing);
    else this.#others.hold(call, () => !this.#holdsOthers, releasing);
  }

  stop(): void {
    this.#localReads.stop();
    this.#others.stop();
  }

  get #holdsOthers(): boolean {
    return this.#check.awaitsTarget || this.#check.awaitsLeader;
  }
}

function isLocalRead(request: Request): boolean {
  return ruleOf(request, "changes") === "nothing" && !ruleOf(request, "needsLeader");
}
