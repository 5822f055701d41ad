/**
 * The call context of a blocking call, such as acquiring a lock. It retries idempotent steps until they succeed, the
 * caller cancels, the call times out, or its session ends.
 */
import { type Abortable, Cancellation, onceAborted, unlessAborted } from "../base/abort.ts";
import { bareMessageOf, forCaller, StoreError, timedOut } from "../base/errors.ts";
import type { Clock, Timer } from "../platform/clock.ts";

/** Options of a call that may block for a long time. */
export interface WaitOptions {
  /** Cancels the call with `CANCELLED`. */
  readonly signal?: AbortSignal | undefined;
  /** The maximum wait in milliseconds. After that, the call fails with `DEADLINE_EXCEEDED`. Default: no limit. */
  readonly timeoutMs?: number | undefined;
}

export interface ContextOptions extends Pick<WaitOptions, "timeoutMs"> {
  readonly signal?: Abortable | undefined;
  /** Names the call in the error of its timeout, such as `the wait for the lock "a"`. */
  readonly what?: (() => string) | undefined;
}

export interface RetryPolicy {
  readonly clock: Clock;
  /** True if a retry of the same step may succeed. */
  isRetryable(error: unknown): boolean;
  /** The backoff in milliseconds after this many failed attempts. */
  backoffMs(attempts: number): number;
  /** A step is no longer retried after this many milliseconds. Default: no limit. */
  readonly retryTimeoutMs?: number | undefined;
  /** See `ClientHost.lostQuorumSince`. */
  lostQuorumSince?(time: number): StoreError | undefined;
}

/** Declare it with `using`, so that its timer and its listeners are removed. */
export class CallContext implements Disposable {
  readonly #policy: RetryPolicy;
  /** Aborts when the context is cancelled. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #unsubscribers: readonly (() => void)[];
  readonly #timer: Timer | undefined;
  /** The error that cancelled the context. */
  ended: StoreError | undefined;
  #isAbandoned = false;
  #hasSucceeded = false;
  /** Why the last attempt of a step has failed. Undefined after a success. */
  #failure: unknown;
  /** Set if the timeout has ended the context. */
  #newTimeoutError: (() => StoreError) | undefined;

  /**
   * If an owner signal aborts, the context is cancelled with its reason, or with `CANCELLED` if that reason is not a
   * `StoreError`.
   */
  constructor(policy: RetryPolicy, { signal, timeoutMs, what }: ContextOptions, ...owners: (Abortable | undefined)[]) {
    this.#policy = policy;
    this.#unsubscribers = [...owners, signal]
      .filter((one) => one !== undefined)
      .map((one) => onceAborted(one, () => this.#cancel(one.reason, one !== signal)));
    if (timeoutMs !== undefined) {
      const startedAt = policy.clock.now();
      this.#timer = policy.clock.after(timeoutMs, () => {
        if (this.ended !== undefined) return;
        this.#newTimeoutError = () => this.#timeoutError(what, timeoutMs, startedAt);
        this.end(this.#newTimeoutError());
      });
    }
  }

  #cancel(reason: unknown, isByOwner: boolean): void {
    this.end(isByOwner && StoreError.is(reason) ? reason : new StoreError("CANCELLED", { cause: reason }));
  }

  /** Without the last failure, an unreachable cluster would look like a busy lock. */
  #timeoutError(what: ContextOptions["what"], timeoutMs: number, startedAt: number): StoreError {
    if (what === undefined) return new StoreError("DEADLINE_EXCEEDED");
    // The client retries a request by itself, so an attempt that is still in flight has not reported its failures.
    const lostQuorum = this.#policy.lostQuorumSince?.(startedAt);
    const cause = lostQuorum ?? this.#failure;
    const why = cause === undefined ? "" : `: ${bareMessageOf(cause)}`;
    const message = timedOut(what(), timeoutMs) + why;
    return new StoreError("DEADLINE_EXCEEDED", { message, cause, details: lostQuorum?.details });
  }

  /**
   * A member may report a lost quorum only at the timeout of a request, and so just after that of the context. Call this
   * after the wait for that response. Returns the error of the context's timeout with that cause, or else `error`.
   */
  explained<E>(error: E): E | StoreError {
    if (!StoreError.is(error, "DEADLINE_EXCEEDED") || this.#newTimeoutError === undefined) return error;
    const latest = this.#newTimeoutError();
    return "missingMembers" in latest.details ? (forCaller(latest, error.outcome) as StoreError) : error;
  }

  /** Aborts when the context is cancelled. */
  get signal(): AbortSignal {
    return this.cancellation.signal;
  }

  get clock(): Clock {
    return this.#policy.clock;
  }

  /** A context that is cancelled together with this one, or by `owner`. */
  child(owner?: Abortable): CallContext {
    return new CallContext(this.#policy, {}, this.cancellation, owner);
  }

  throwIfEnded(): void {
    if (this.ended !== undefined) throw forCaller(this.explained(this.ended));
  }

  /** Only the first call has an effect. */
  end(error: StoreError): void {
    if (this.ended !== undefined) return;
    this.ended = error;
    this.cancellation.abort(() => error);
  }

  /**
   * Call this when the caller has given up. If an attempt may have been applied, `retry` keeps retrying until it gets
   * a response, which the caller needs to undo the step. Otherwise `retry` makes no further attempt.
   */
  abandon(): void {
    this.#isAbandoned = true;
  }

  /**
   * Retries an idempotent step until it succeeds or fails permanently. If any attempt may have been applied, the
   * outcome of the error is "unknown".
   */
  retry<T>(attempt: (call: { readonly signal: AbortSignal }) => Promise<T>): Promise<T> {
    return this.retryWithoutSignal(() => attempt({ signal: this.signal }));
  }

  /** Like `retry`, but an attempt in flight is not cancelled. That saves the cost of a signal, on both ends. */
  async retryWithoutSignal<T>(attempt: () => Promise<T>): Promise<T> {
    const policy = this.#policy;
    const giveUpAt = policy.clock.now() + (policy.retryTimeoutMs ?? Infinity);
    let isUncertain = false;
    for (let attempts = 1; ; attempts++) {
      if (this.ended !== undefined) throw asUnknown(this.ended, isUncertain);
      if (this.#isAbandoned && !isUncertain && !this.#hasSucceeded) throw new StoreError("CANCELLED");
      try {
        const response = await attempt();
        this.#hasSucceeded = true;
        this.#failure = undefined;
        return response;
      } catch (error) {
        this.#failure = error;
        if (StoreError.is(error) && error.outcome !== "rejected") isUncertain = true;
        if (this.ended === undefined && (!policy.isRetryable(error) || policy.clock.now() >= giveUpAt)) {
          throw asUnknown(error, isUncertain);
        }
        if (this.ended !== undefined) continue;
      }
      await this.pause(policy.backoffMs(attempts));
    }
  }

  /** Backs off before the retry of a step that failed with `error`. Throws the error if it is not retryable. */
  async backoffAfter(error: unknown, attempts: number = 1): Promise<void> {
    this.throwIfEnded();
    if (!this.#policy.isRetryable(error)) throw error;
    await this.backoff(error, attempts);
  }

  protected async backoff(error: unknown, attempts: number): Promise<void> {
    this.#failure = error;
    await this.pause(this.#policy.backoffMs(attempts));
    this.throwIfEnded();
  }

  /** Rejects when the context is cancelled. The work behind the promise continues. */
  until<T>(promise: Promise<T>): Promise<T> {
    return unlessAborted(promise, this.cancellation, () => this.ended);
  }

  /** Resolves early if the context is cancelled, or if `wake` aborts. */
  async pause(ms: number, wake?: Abortable): Promise<void> {
    const over = Promise.withResolvers<void>();
    const timer = this.#policy.clock.after(ms, over.resolve);
    const unsubscribe = onceAborted(this.cancellation, over.resolve);
    const unsubscribeWake = onceAborted(wake, over.resolve);
    await over.promise;
    timer.cancel();
    unsubscribe();
    unsubscribeWake();
  }

  [Symbol.dispose](): void {
    this.#timer?.cancel();
    for (const unsubscribe of this.#unsubscribers) unsubscribe();
  }
}

function asUnknown(error: unknown, isUncertain: boolean): unknown {
  return forCaller(error, isUncertain && StoreError.is(error) && error.outcome === "rejected" ? "unknown" : undefined);
}
