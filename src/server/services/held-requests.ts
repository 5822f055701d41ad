/** Requests that this member holds until it can run them. They have changed nothing yet. */
import { onceAborted } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import type { Waiter } from "../../base/waiter.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Call } from "./handlers.ts";

/** The maximum number of held requests. The memory budget of their connections bounds their bytes. */
const HELD_MAX = 16_384;
/** The interval at which a member that holds requests checks whether the delay is over, and whether it still serves. */
const POLL_MS = 50;
const RELEASES_PER_ITERATION = 64;

/** A reason for which the dispatcher may have to hold a request. */
export interface Delay {
  /** Whether the request must not run yet. */
  delays(request: Request): boolean;
  /** See `HeldRequests.hold`. */
  hold(request: Request, call: Call, waiter: Waiter<void>): void;
}

export interface HeldRequestsOptions {
  readonly raftHost: Pick<RaftHost, "rejection">;
  readonly clock: Clock;
  readonly isLeaderless: () => boolean;
}

/** In order, no request is released before an older one. */
type Order = "in order" | "any order";

export class HeldRequests {
  readonly #options: HeldRequestsOptions;
  readonly #reason: string;
  readonly #order: Order;
  /** Each key ends the hold of one request, and fails the request if it gets an error. The value is `isOver`. Oldest first. */
  readonly #held = new Map<(error?: StoreError) => void, () => boolean>();
  #nextPoll: Timer | undefined;

  /** `reason` is the message for a request that times out. */
  constructor(options: HeldRequestsOptions, reason: string, order: Order = "in order") {
    this.#options = options;
    this.#reason = reason;
    this.#order = order;
  }

  get size(): number {
    return this.#held.size;
  }

  /**
   * Resolves `waiter` when its delay is over. Rejects it earlier if its caller gives up, or if
   * this member stops serving or has no leader. Throws `CANCELLED` or `TOO_MANY_REQUESTS`.
   */
  hold({ signal, callerDeadline }: Call, isOver: () => boolean, waiter: Waiter<void>): void {
    const { clock } = this.#options;
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    if (this.#held.size >= HELD_MAX) throw new StoreError("TOO_MANY_REQUESTS");
    const end = (error?: StoreError): void => {
      this.#held.delete(end);
      timer.cancel();
      unsubscribe();
      if (error === undefined) waiter.resolve();
      else waiter.reject(error);
    };
    const timer = clock.after(Math.max(0, callerDeadline - clock.now()), () =>
      end(new StoreError("DEADLINE_EXCEEDED", { message: this.#reason })),
    );
    const unsubscribe = onceAborted(signal, () => end(new StoreError("CANCELLED", { cause: signal?.reason })));
    this.#held.set(end, isOver);
    this.#nextPoll ??= clock.after(POLL_MS, () => this.#poll());
  }

  /** Releases each request whose delay is over, without waiting for a poll and in one iteration of the event loop. */
  releaseAll(): void {
    this.#nextPoll?.cancel();
    this.#poll(Infinity);
  }

  /** Fails all held requests. */
  stop(): void {
    this.#nextPoll?.cancel();
    this.#nextPoll = undefined;
    this.#failAll(new StoreError("STOPPED"));
  }

  #poll(limit: number = RELEASES_PER_ITERATION): void {
    const { raftHost, clock, isLeaderless } = this.#options;
    // The delay cannot end on such a member, but it may on another one.
    const error = raftHost.rejection ?? (isLeaderless() ? new StoreError("NO_LEADER") : undefined);
    if (error !== undefined) this.#failAll(error);
    const pauseMs = this.#releaseSome(limit) ? 0 : POLL_MS;
    this.#nextPoll = this.#held.size === 0 ? undefined : clock.after(pauseMs, () => this.#poll());
  }

  /** Returns false if no further request can be released now. */
  #releaseSome(limit: number): boolean {
    let left = limit;
    for (const [end, isOver] of this.#held) {
      if (isOver()) {
        end();
        if (--left === 0) return true;
      } else if (this.#order === "in order") break;
    }
    return false;
  }

  #failAll(error: StoreError): void {
    for (const end of [...this.#held.keys()]) end(error);
  }
}
