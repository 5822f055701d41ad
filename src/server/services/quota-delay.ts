/**
 * Holds the writes that lack room only because of history, until a compaction has made room
 * (docs/internals/design/memory.md#early-compaction). On a member that may be catching up, it also holds them until the
 * member knows that the store is really full.
 */
import type { Waiter } from "../../base/waiter.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { QuotaEnforcer } from "../quota/enforcer.ts";
import type { Call } from "./handlers.ts";
import { type Delay, HeldRequests, type HeldRequestsOptions } from "./held-requests.ts";

const DELAYED = "quorate: this member lacks room, and has not finished compacting or catching up yet: retry";

export class QuotaDelay implements Delay, RaftHostObserver {
  readonly #quota: QuotaEnforcer;
  readonly #held: HeldRequests;
  #isReleasing = false;

  constructor(options: HeldRequestsOptions, quota: QuotaEnforcer) {
    this.#quota = quota;
    this.#held = new HeldRequests(options, DELAYED);
  }

  /** Throws `NO_SPACE` if no compaction can make room. */
  delays(request: Request): boolean {
    if (!this.#quota.admit(request)) return true;
    // A later put or delete must not overtake a held write of the same key.
    return this.#held.size > 0 && !this.#isReleasing && ruleOf(request, "changes") === "store";
  }

  /** Like `delays`, but it may err on the safe side, and neither rejects nor compacts anything. */
  mayDelay(request: Request): boolean {
    if (ruleOf(request, "changes") !== "store") return false;
    return this.#held.size > 0 || this.#quota.isShortOfRoom(ruleOf(request, "adds"));
  }

  hold(request: Request, call: Call, waiter: Waiter<void>): void {
    const bytes = ruleOf(request, "adds");
    // One compaction may not be enough, so each poll goes on.
    const poll = (): boolean => {
      if (bytes === 0 || !this.#quota.mustWait(bytes)) return true;
      this.#quota.makeRoom(bytes);
      return false;
    };
    this.#held.hold(call, poll, {
      resolve: () => {
        this.#isReleasing = true;
        waiter.resolve();
        this.#isReleasing = false;
      },
      reject: (error) => waiter.reject(error),
    });
  }

  stop(): void {
    this.#held.stop();
  }
}
