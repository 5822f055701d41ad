/**
 * Limits how many calls a client has under way. Further calls wait here, in their order. If all were sent at once, the
 * member would work on thousands of requests whose callers give up before their answers come.
 */
import { onceAborted } from "../base/abort.ts";
import { StoreError } from "../base/errors.ts";
import type { Clock } from "../platform/clock.ts";
import { DeadlineTimer } from "../transport/pending-calls.ts";

export interface AdmissionLimits {
  /** The most calls under way. Servers take 16,384 on one connection. */
  readonly calls: number;
  /** The most bytes of the calls under way. Servers take 64 MiB on one connection. */
  readonly bytes: number;
  /** The most calls that may wait. Further calls are refused at once. */
  readonly waitingCalls: number;
  readonly waitingBytes: number;
}

export interface Refusal {
  readonly error: StoreError;
  /** Rejects with the error. */
  readonly promise: Promise<never>;
}

interface QueuedCall {
  readonly size: number;
  readonly begunAt: number;
  deadline: number;
  /** Removes the listener for the signal. */
  forget: (() => void) | undefined;
  readonly resolve: (deadline: number) => void;
  readonly reject: (error: StoreError) => void;
  isOver: boolean;
}

/** Many calls may have nearly the same deadline, so look for overdue ones no more often than this. */
const EXPIRE_EVERY_MS = 5;

export class Admission {
  readonly #limits: AdmissionLimits;
  readonly #clock: Clock;
  readonly #deadlines: DeadlineTimer;
  #calls = 0;
  #bytes = 0;
  /** Oldest first, from `#head` on. Calls that no longer wait are removed once they are half of the list. */
  #queue: QueuedCall[] = [];
  #head = 0;
  /** Calls that began to wait in this turn of the event loop. */
  #fresh: QueuedCall[] = [];
  #waitingCalls = 0;
  #waitingBytes = 0;
  /** Shared by all calls that are refused before the next call ends. */
  #refusal: Refusal | undefined;

  constructor(clock: Clock, limits: AdmissionLimits) {
    this.#clock = clock;
    this.#limits = limits;
    this.#deadlines = new DeadlineTimer(clock, (now) => this.#expire(now));
  }

  /**
   * True: send the call now. False: `wait` first. A refusal (`TOO_MANY_REQUESTS`): too many calls wait. Call `leave` at
   * the end of each call that was sent.
   */
  enter(size: number): boolean | Refusal {
    const { waitingCalls, waitingBytes } = this.#limits;
    if (this.#waitingCalls === 0 && this.#hasRoom(size)) {
      this.#calls += 1;
      this.#bytes += size;
      return true;
    }
    // If no call waits, this one may wait, even if it is larger than the limit for waiting calls.
    if (this.#waitingCalls === 0) return false;
    if (this.#waitingCalls < waitingCalls && this.#waitingBytes + size <= waitingBytes) return false;
    // A program may start hundreds of thousands of calls too many. They share one error and one promise. Otherwise the
    // refusals would take longer than the calls.
    this.#refusal ??= refusal(new StoreError("TOO_MANY_REQUESTS"));
    return this.#refusal;
  }

  /**
   * Resolves with the call's new deadline when the call may be sent. Rejects with `DEADLINE_EXCEEDED` or `CANCELLED`.
   * The call's time begins after this turn of the event loop. Otherwise the first of many calls could time out while
   * the program still makes the others.
   */
  wait(size: number, deadline: number, signal: AbortSignal | undefined): Promise<number> {
    return new Promise((resolve, reject) => {
      const begunAt = this.#clock.now();
      const waiting: QueuedCall = { size, begunAt, deadline, forget: undefined, resolve, reject, isOver: false };
      if (signal !== undefined) {
        waiting.forget = onceAborted(signal, () => {
          this.#giveUp(waiting, new StoreError("CANCELLED", { cause: signal.reason }));
          this.#sendNext();
        });
      }
      this.#waitingCalls += 1;
      this.#waitingBytes += size;
      this.#queue.push(waiting);
      if (this.#fresh.length === 0) this.#clock.defer(() => this.#begin());
      this.#fresh.push(waiting);
    });
  }

  /** A call that was sent is over. */
  leave(size: number): void {
    this.#calls -= 1;
    this.#bytes -= size;
    this.#refusal = undefined;
    if (this.#queue.length > 0) this.#sendNext();
  }

  close(message: string): void {
    for (const waiting of this.#queue) {
      if (!waiting.isOver) this.#giveUp(waiting, new StoreError("CANCELLED", { message }));
    }
    this.#sendNext();
  }

  #begin(): void {
    const now = this.#clock.now();
    for (const waiting of this.#fresh) {
      waiting.deadline += now - waiting.begunAt;
      if (!waiting.isOver) this.#deadlines.arm(waiting.deadline);
    }
    this.#fresh = [];
  }

  #sendNext(): void {
    for (; this.#head < this.#queue.length; this.#head++) {
      const waiting = this.#queue[this.#head]!;
      if (waiting.isOver) continue;
      if (!this.#hasRoom(waiting.size)) break;
      this.#calls += 1;
      this.#bytes += waiting.size;
      this.#forget(waiting);
      waiting.resolve(waiting.deadline);
    }
    if (this.#queue.length <= 2 * this.#waitingCalls) return;
    this.#queue = this.#queue.filter(({ isOver }) => !isOver);
    this.#head = 0;
    if (this.#waitingCalls === 0) this.#deadlines.stop();
  }

  /** A call that is larger than the limit is sent alone. */
  #hasRoom(size: number): boolean {
    const { calls, bytes } = this.#limits;
    return this.#calls === 0 || (this.#calls < calls && this.#bytes + size <= bytes);
  }

  #expire(now: number): number {
    let next = Infinity;
    let error: StoreError | undefined;
    for (const waiting of this.#queue) {
      if (waiting.isOver) continue;
      if (waiting.deadline <= now) this.#giveUp(waiting, (error ??= new StoreError("DEADLINE_EXCEEDED")));
      else next = Math.min(next, waiting.deadline);
    }
    this.#sendNext();
    return this.#waitingCalls === 0 ? Infinity : Math.max(next, this.#clock.now() + EXPIRE_EVERY_MS);
  }

  #giveUp(waiting: QueuedCall, error: StoreError): void {
    this.#forget(waiting);
    waiting.reject(error);
  }

  #forget(waiting: QueuedCall): void {
    waiting.isOver = true;
    this.#waitingCalls -= 1;
    this.#waitingBytes -= waiting.size;
    waiting.forget?.();
  }
}

function refusal(error: StoreError): Refusal {
  const promise = Promise.reject(error);
  promise.catch(() => {}); // If no caller uses this shared promise, its rejection must not end the program.
  return { error, promise };
}
