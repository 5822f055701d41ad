/** One run of a job: calls the application's function, and then finishes, requeues or fails the job. */
import { Cancellation, onceAborted } from "../../../base/abort.ts";
import { exponentialBackoff, withJitter } from "../../../base/backoff.ts";
import { decodeUtf8 } from "../../../base/bytes.ts";
import { errorChainOf, forCaller, malformedRequest, StoreError } from "../../../base/errors.ts";
import type { Validated } from "../../../client/value-schema.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { isRetryable, warnOfFailure } from "../../call-context.ts";
import { LOSSES_MAX } from "../add/replace.ts";
import type { IndexedJob } from "../format.ts";
import { jobText, type WorkerHost, wallNowOf } from "../host.ts";
import type { Job } from "../job.ts";
import { escapedStackOf, jobErrorIn, reasonOf } from "../job-error.ts";
import { Attempt } from "./attempt.ts";
import type { JobWithData } from "./claims.ts";
import { finish } from "./finish.ts";
import { failClaimed } from "./on-failed.ts";
import type { Registration } from "./registration.ts";
import { lossText, requeue, requeueLost } from "./requeue.ts";

const DEFAULT_TIMEOUT_MS = 3_600_000;
const BACKOFF_MS_MAX = 3_600_000;
/** As long as ordinary errors take to fail a job, by default. */
const LONG_RETRY_MS = 6 * 3_600_000;
/** A session renews its lease when two thirds of the TTL are left. With less than this, the cluster is not responding. */
const OVERDUE_TTL_SHARE = 0.6;

export interface Handler<T> {
  readonly fn: (job: Job<T>) => unknown;
  readonly read: (data: KeyValue) => Validated<T> | Promise<Validated<T>>;
  readonly attempts: number;
  readonly backoffMs: number;
  /** Undefined for the default. */
  readonly timeoutMs: number | undefined;
  /** Stops the worker. */
  readonly signal: AbortSignal | undefined;
}

/** A box, because a function can throw `undefined`. */
interface Thrown {
  readonly error: unknown;
}

/** The end of a run whose function still runs when `close()` no longer waits. */
const ABANDONED: Thrown = { error: "it has outlasted the stop" };

/** What a run tells its worker. */
export interface RunEvents {
  /** The transaction that finishes the job is being sent. */
  readonly onFinishing: (id: string) => void;
  /** The run goes on, but gives up its place. */
  readonly onOverdue: (id: string) => void;
}

export class JobRun<T> {
  readonly #host: WorkerHost;
  readonly #handler: Handler<T>;
  readonly #stored: JobWithData;
  /** Undefined if the job runs unclaimed, in a full store. */
  readonly #claimant: Registration | undefined;
  readonly #startedAt: number;
  readonly #events: RunEvents;
  readonly #stopped = new Cancellation();
  /** Why the run was aborted first. */
  #abortedBy: "stop" | "lost session" | "timeout" | undefined;
  #timeout: StoreError | undefined;
  /** False from the call of the function until it reads its signal. An abort then cannot be why it has ended. */
  #maySeeAbort = true;
  #hasReturned = false;
  #isFinished = false;
  /** Set while a `commit` is in flight. Never rejects. */
  #committing: Promise<unknown> | undefined;
  /** Why the last `commit` has not finished the job. */
  #commitFailure: Thrown | undefined;

  constructor(
    host: WorkerHost,
    handler: Handler<T>,
    stored: JobWithData,
    claimant: Registration | undefined,
    events: RunEvents,
  ) {
    this.#host = host;
    this.#handler = handler;
    this.#stored = stored;
    this.#claimant = claimant;
    this.#events = events;
    this.#startedAt = host.client.host.clock.now();
  }

  get #text(): string {
    return jobText(this.#host, this.#stored.job.id);
  }

  /** Returns whether the job is finished, and never rejects. If its last write fails, its claim stays for `requeueOrphans`. */
  async run(): Promise<boolean> {
    const { job } = this.#stored;
    try {
      if (job.losses >= LOSSES_MAX) await this.#fail(job, lossText(job.losses));
      else await this.#settle(await this.#supervise());
    } catch (error) {
      warnOfFailure(this.#host.client, "job not settled", `${this.#text} may run again`, error, this.#host.who);
    }
    return this.#isFinished;
  }

  /** Ends when the function has ended, or at the timeout. */
  async #supervise(): Promise<Thrown | undefined> {
    const [{ client, interrupted }, lost] = [this.#host, this.#claimant?.session.ended];
    const { timeoutMs = DEFAULT_TIMEOUT_MS } = this.#handler;
    const unsubscribeStop = onceAborted(interrupted, () => this.#abort("stop", () => interrupted.reason));
    const unsubscribeLoss = onceAborted(lost, () => this.#abort("lost session", () => lost?.reason));
    const ended = Promise.withResolvers<Thrown | undefined>();
    const timer =
      timeoutMs === Infinity
        ? undefined
        : client.host.clock.after(timeoutMs, () => this.#timeOut(timeoutMs, ended.resolve));
    const unsubscribeClose = onceAborted(this.#host.abandoned, () => ended.resolve(ABANDONED));
    this.#call().then(ended.resolve, (error: unknown) => ended.resolve({ error }));
    const thrown = await ended.promise;
    this.#hasReturned = true;
    timer?.cancel();
    unsubscribeStop();
    unsubscribeLoss();
    unsubscribeClose();
    return thrown;
  }

  #abort(by: "stop" | "lost session" | "timeout", reason: () => unknown): void {
    this.#abortedBy ??= by;
    this.#stopped.abort(reason);
  }

  #timeOut(timeoutMs: number, end: (thrown: Thrown) => void): void {
    const { client, who } = this.#host;
    // A long job that cannot be aborted would use up all its attempts, although each of them succeeds.
    if (this.#handler.timeoutMs === undefined && !this.#maySeeAbort) {
      const message = `${this.#text} has run for an hour, and has not read its signal. It goes on, but gives up its place. Set the worker's timeoutMs`;
      client.host.warn(message, "job overdue", who);
      this.#events.onOverdue(this.#stored.job.id);
      return;
    }
    const message = `quorate: the job has timed out after ${timeoutMs} ms`;
    const error = new StoreError("DEADLINE_EXCEEDED", { outcome: "unknown", message });
    this.#timeout = error;
    end({ error });
    this.#abort("timeout", () => error);
  }

  async #call(): Promise<Thrown | undefined> {
    const [{ client, metrics }, { job, data }, stopped] = [this.#host, this.#stored, this.#stopped];
    // Invalid data costs an attempt like a throw, because a replica with a newer schema may understand it.
    if (data === undefined) throw new StoreError("INVALID_VALUE", { explanation: "the job's data was deleted" });
    const validated = await this.#handler.read(data);
    if ("error" in validated) throw validated.error;
    if (stopped.aborted) return undefined;
    const now = wallNowOf(this.#host);
    metrics.observeWait(Math.max(0, now - job.time));
    const { fn } = this.#handler;
    // A signal costs more than the rest of a run, and many functions never read it.
    const readSignal = (): AbortSignal => {
      this.#maySeeAbort = true;
      return stopped.signal;
    };
    this.#maySeeAbort = false;
    try {
      await fn(new Attempt(job, validated.value, now, (ops = [], when = []) => this.#commit(ops, when), readSignal));
      return undefined;
    } catch (error) {
      if (jobErrorIn(error) === undefined) client.host.onJobError?.(this.#text, error);
      return { error };
    }
  }

  async #commit(...[ops, conditions]: Required<Parameters<Job["commit"]>>): Promise<boolean> {
    if (this.#timeout !== undefined && !this.#isFinished && this.#committing === undefined)
      throw forCaller(this.#timeout, "rejected");
    if (this.#isFinished || this.#committing !== undefined || this.#hasReturned)
      throw malformedRequest(`${this.#text} is finished, is being committed, or its function has returned`);
    const committing = this.#finish(ops, conditions);
    const noteEnd = (failure: Thrown | undefined): void => {
      this.#commitFailure = failure;
      this.#committing = undefined;
    };
    this.#committing = committing.then(
      (isFinished) => noteEnd(isFinished ? undefined : { error: "a condition of its commit did not hold" }),
      (error: unknown) => noteEnd({ error }),
    );
    return await committing;
  }

  async #finish(...[ops, conditions]: Required<Parameters<Job["commit"]>>): Promise<boolean> {
    if (!Array.isArray(ops) || !Array.isArray(conditions))
      throw malformedRequest("commit takes a list of operations, and a list of conditions");
    const onSent = (): void => this.#events.onFinishing(this.#stored.job.id);
    this.#isFinished = await finish(this.#host, this.#stored, this.#claimant, ops, conditions, onSent);
    if (this.#isFinished) this.#host.metrics.finished += 1;
    return this.#isFinished;
  }

  async #settle(thrown: Thrown | undefined): Promise<void> {
    const [host, { job }, claimant] = [this.#host, this.#stored, this.#claimant];
    // The function may not have awaited its commit.
    await this.#committing;
    const failure = thrown ?? this.#commitFailure;
    if (this.#isFinished) {
      if (thrown !== undefined && thrown !== ABANDONED)
        this.#warn("is finished, but its function has then failed", thrown);
    } else if (thrown === ABANDONED) await this.#giveBack();
    else if (this.#wasInterrupted(failure)) {
      if (claimant === undefined) return;
      const isLoss = this.#abortedBy === "lost session" && !claimant.hasMetOutage;
      await (isLoss ? requeueLost(host, job) : requeue(host, job));
    } else if (failure === undefined) await this.#finish([], []);
    else await this.#retryOrFail(failure);
  }

  /** The function still runs, so the job waits as long as after a crash. But it has not lost its worker. */
  async #giveBack(): Promise<void> {
    const [host, ttl] = [this.#host, this.#claimant?.session.ttl];
    const again = `so it runs again${ttl === undefined ? "" : `, in ${ttl} s at the earliest`}`;
    const message = `${this.#text} has outlasted the stop, ${again}. Raise graceMs, or end the job when its signal aborts`;
    host.client.host.warn(message, "job outlasted stop", host.who);
    if (ttl !== undefined) await requeue(host, this.#stored.job, ttl * 1_000, [], true);
  }

  /** Whether a stop or a lost session may be why the function has ended. Its end then proves nothing. */
  #wasInterrupted(failure: Thrown | undefined): boolean {
    if (this.#abortedBy === undefined || this.#abortedBy === "timeout") return false;
    return this.#maySeeAbort || (failure !== undefined && jobErrorIn(failure.error) === undefined);
  }

  async #retryOrFail(failure: Thrown): Promise<void> {
    const [host, { job }, { backoffMs, attempts: attemptsMax }] = [this.#host, this.#stored, this.#handler];
    const [error, { retry = true, retryAfterMs = 0 }] = [reasonOf(failure.error), jobErrorIn(failure.error) ?? {}];
    const isPostponed = retry && retryAfterMs > 0;
    if (!isPostponed) {
      this.#warn(
        retry ? `has failed in attempt ${job.attempts + 1} of ${attemptsMax}` : "has failed for good",
        failure,
      );
      host.metrics.attemptsFailed += 1;
    }
    if (this.#claimant === undefined) return;
    if (isPostponed) return await this.#retryIn(retryAfterMs, { ...job, losses: 0, error });
    const isFree =
      retry && errorChainOf(failure.error).some((error) => this.#showsStop(error) || this.#showsOutage(error));
    const next = isFree ? { ...job, error } : { ...job, attempts: job.attempts + 1, losses: 0, error };
    if (!retry || (!isFree && next.attempts >= attemptsMax)) return await this.#fail(next, error);
    // Without the bound, 0 ms would become NaN.
    const doubledMs = exponentialBackoff(backoffMs, Math.min(job.attempts, 64), Math.max(backoffMs, BACKOFF_MS_MAX));
    await this.#retryIn(withJitter(doubledMs, host.client.host.random.next()), next);
  }

  #retryIn(delayMs: number, job: IndexedJob): Promise<void> {
    const [host, now] = [this.#host, wallNowOf(this.#host)];
    const { retryingSince = now } = job;
    if (now + delayMs - retryingSince > LONG_RETRY_MS) host.metrics.longRetries += 1;
    return requeue(host, { ...job, retryingSince }, Math.max(1, delayMs));
  }

  #fail(job: IndexedJob, error: string): Promise<void> {
    // An add may have replaced the stored data since the claim.
    const { data } = this.#stored;
    return failClaimed(this.#host, job, error, data === undefined ? "" : decodeUtf8(data.value));
  }

  /** A closing client rejects the function's own locks. And the function may use the signal that stops its worker. */
  #showsStop(error: unknown): boolean {
    const { signal } = this.#handler;
    return this.#host.client.host.sessions.isClosing || (signal?.aborted === true && error === signal.reason);
  }

  /** In an outage, the function's own calls and locks can fail before the worker's session ends. */
  #showsOutage(error: unknown): boolean {
    const [{ client }, { session }] = [this.#host, this.#claimant!];
    if (!StoreError.is(error) || error.code === "TOO_MANY_REQUESTS") return false;
    // A commit reports its lost response only when the cluster responds again.
    if (error === this.#commitFailure?.error && error.outcome === "unknown") return true;
    if (error.code !== "SESSION_LOST" && !isRetryable(error, client)) return false;
    if (session.expiresAt - client.host.clock.now() < OVERDUE_TTL_SHARE * session.ttl * 1_000) return true;
    // A call can time out, and a lock can be lost, in a healthy cluster too.
    if (error.code === "DEADLINE_EXCEEDED" || error.code === "TIMEOUT" || error.code === "SESSION_LOST") return false;
    // Another cluster may be gone for good, so its errors must end the job at last.
    return client.host.hasFailedSince?.(this.#startedAt, error.code) === true;
  }

  #warn(what: string, { error }: Thrown): void {
    this.#host.client.host.warn(`${this.#text} ${what}: ${escapedStackOf(error)}`, "attempt failed", this.#host.who);
  }
}
