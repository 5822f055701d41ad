/**
 * Pending calls: the calls of one channel that wait for their responses, by number. Every transport to a member uses
 * this table. Each call settles once: with its response, at its deadline, by its signal, or when its channel gives up
 * on it.
 */
import { onceAborted } from "../../base/abort.ts";
import { type ErrorCode, outcomeWithoutResponse, StoreError, type StoreErrorOptions } from "../../base/errors.ts";
import { NumberMap } from "../../base/number-map.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { CallOptions } from "../../protocol/channel.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response } from "../../protocol/responses.ts";

export interface PendingCall<More> {
  readonly number: number;
  readonly options: CallOptions;
  readonly changesNothing: boolean;
  /** The bytes of the request. */
  readonly size: number;
  /** Data specific to the kind of channel. */
  readonly more: More;
  readonly resolve: (response: Response) => void;
  readonly reject: (error: unknown) => void;
  /** The member may have received the request, so without a response the outcome of a write is unknown. */
  isSent: boolean;
  deadline: number;
  /** Removes the listener from the signal. */
  removeAbortListener: (() => void) | undefined;
}

export function isSafeToRetry({ changesNothing, options, isSent }: PendingCall<unknown>): boolean {
  return changesNothing || options.operation !== undefined || !isSent;
}

export interface PendingCallsOptions<More> {
  readonly clock: Clock;
  readonly maxCalls: number;
  /** The maximum bytes of all pending requests together. */
  readonly maxBytes: number;
  /** The bits that the number of a call may have. Default: 32. */
  readonly numberMask?: number;
  /** Calls wait this much longer than their timeout, because a late error says more than "timeout". Default 200. */
  readonly graceMs?: number;
  /** The call has failed without a response, and the member may still be working on it. */
  readonly givenUp?: (call: PendingCall<More>) => void;
}

export class PendingCalls<More> extends NumberMap<PendingCall<More>> {
  readonly #options: PendingCallsOptions<More>;
  readonly #deadlines: DeadlineTimer;
  #bytes = 0;
  #last = 0;
  /** Called whenever the last pending call has settled. */
  onEmpty: (() => void) | undefined;

  constructor(options: PendingCallsOptions<More>) {
    super();
    this.#options = options;
    this.#deadlines = new DeadlineTimer(options.clock, (now) => {
      this.giveUpAll("TIMEOUT", {}, ({ deadline }) => deadline <= now);
      this.trim();
      return [...this.values()].reduce((next, { deadline }) => Math.min(next, deadline), Infinity);
    });
  }

  /** Throws `CANCELLED` or `TOO_MANY_REQUESTS`. The number is even, so that watches can have odd ones. */
  add(
    request: Request,
    options: CallOptions,
    size: number,
    more: More,
    resolve: (response: Response) => void,
    reject: (error: unknown) => void,
  ): PendingCall<More> {
    const { signal } = options;
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    const { maxCalls, maxBytes, numberMask = -1 } = this.#options;
    if (this.size >= maxCalls || this.#bytes + size > maxBytes) throw new StoreError("TOO_MANY_REQUESTS");
    do this.#last = ((this.#last + 2) & numberMask) >>> 0;
    while (this.get(this.#last) !== undefined);
    const call: PendingCall<More> = {
      number: this.#last,
      options,
      changesNothing: ruleOf(request, "changes") === "nothing",
      size,
      more,
      resolve,
      reject,
      isSent: false,
      deadline: Infinity,
      removeAbortListener: undefined,
    };
    this.set(call.number, call);
    this.#bytes += size;
    if (signal !== undefined) {
      call.removeAbortListener = onceAborted(signal, () => this.giveUp(call, "CANCELLED", { cause: signal.reason }));
    }
    return call;
  }

  /** The request is sent now. The member also counts the timeout from now. */
  sent(call: PendingCall<More>, now: number = this.#options.clock.now()): void {
    call.isSent = true;
    call.deadline = now + call.options.timeoutMs + (this.#options.graceMs ?? 200);
    this.#deadlines.arm(call.deadline);
  }

  /** Removes a call that has its response. Returns false if it had already settled. */
  end(call: PendingCall<More>): boolean {
    if (!this.delete(call.number)) return false;
    this.#bytes -= call.size;
    call.removeAbortListener?.();
    if (this.size === 0) this.onEmpty?.();
    return true;
  }

  giveUp(call: PendingCall<More>, code: ErrorCode, more: StoreErrorOptions): void {
    if (!this.end(call)) return;
    this.#options.givenUp?.(call);
    const outcome = outcomeWithoutResponse(call.changesNothing, call.isSent ? "sent" : "unsent");
    call.reject(new StoreError(code, { ...more, outcome }));
  }

  /** The oldest call fails first, because callers may retry a call as soon as it fails. */
  giveUpAll(code: ErrorCode, more: StoreErrorOptions, which: (call: PendingCall<More>) => boolean = () => true): void {
    const calls = [...this.values()].filter(which);
    for (const call of calls.sort((a, b) => a.number - b.number)) this.giveUp(call, code, more);
  }

  /** The timer would keep an application alive after it has closed its client. */
  stop(): void {
    this.#deadlines.stop();
  }
}

/** One timer for many deadlines. */
export class DeadlineTimer {
  readonly #clock: Clock;
  /** Handles the deadlines that have passed, and returns the earliest one that is left, or `Infinity`. */
  readonly #expire: (now: number) => number;
  #at = Infinity;
  #timer: Timer | undefined;

  constructor(clock: Clock, expire: (now: number) => number) {
    this.#clock = clock;
    this.#expire = expire;
  }

  /** `expire` runs at `deadline` at the latest. */
  arm(deadline: number): void {
    if (deadline >= this.#at) return;
    this.#timer?.cancel();
    this.#at = deadline;
    this.#timer = this.#clock.after(Math.max(0, deadline - this.#clock.now()), () => this.#fire());
  }

  stop(): void {
    this.#timer?.cancel();
    this.#at = Infinity;
  }

  #fire(): void {
    this.#at = Infinity;
    this.arm(this.#expire(this.#clock.now()));
  }
}
