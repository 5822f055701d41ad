/**
 * The open sessions of one client, and what happens to them when it closes
 * (docs/internals/design/replicas.md#shutdown). An embedded member revokes them. Otherwise the restarted application
 * would wait a whole TTL for its own locks. But a session with a job is never revoked before that job is over. A job is
 * a function that runs under a lock, or a lock that the application holds until it releases it.
 */
import { Cancellation } from "../base/abort.ts";
import { StoreError } from "../base/errors.ts";
import { LinkedList } from "../base/linked-list.ts";
import type { Clock } from "../platform/clock.ts";

/** How long `close()` waits for jobs without the autopilot. */
export const JOB_WAIT_MS = 10_000;
/** The shortest wait. A longer one is logged after this time. */
export const JOB_WAIT_MS_MIN = 1_000;
/** How long a stopping worker lets its jobs run before it aborts their signals. */
export const GRACE_MS = 5_000;
/** How long a stop still waits for a job after that abort. */
export const ABORT_MS = 2_000;
/** How long a worker then has to give its jobs back. */
export const GIVE_BACK_MS = 1_000;
/** A warning names at most this many locks. */
const NAMES_MAX = 5;

interface Endable {
  /** Ends the session, because its client is closing, or because of `cause`. */
  abort(cause?: unknown): void;
  /** Revokes the lease of a session that has ended, in the background. */
  discard?(): void;
}

export interface OpenSession extends Endable {
  /** Never rejects, and has a timeout. */
  revoke(): Promise<void>;
}

export interface Job extends Endable {
  /** Such as `the lock "locks/report"`. */
  describe(): string;
  /** Aborts the signal of the function. The session lives on. */
  interrupt(): void;
  /** True once the function has returned. The release is then in flight, and has a timeout. */
  isReleasing(): boolean;
  /** For a job that holds no lock. `close()` waits no longer, so the job warns, gives its work back, and removes itself. */
  readonly abandon?: (() => void) | undefined;
}

export class OpenSessions {
  /** If true, no new session may open, and no job may start. */
  isClosing = false;
  /** Aborts when the application begins to stop. Its workers, schedules and background tasks then end. A fatal error is no stop. */
  readonly stopping: Cancellation = new Cancellation();
  graceMs: number = GRACE_MS;
  /** The state that the locks of these sessions share (concurrency/locks/holder.ts). */
  readonly locks: { isOnEtcd: boolean; longPolls: number } = { isOnEtcd: false, longPolls: 0 };
  /** Called after `hasJobs` may have changed. */
  onJobs: (() => void) | undefined;
  readonly #clock: Clock;
  readonly #warn: (message: string) => void;
  readonly #open = new LinkedList<OpenSession>();
  readonly #jobs = new LinkedList<Job>();
  readonly #writeCallbacks = new LinkedList<() => void>();
  /** Set while `close` waits for jobs. */
  #jobsOver: PromiseWithResolvers<void> | undefined;
  #closing: Promise<unknown> | undefined;
  /** The ends of the workers and the background tasks. */
  readonly #tasks = new Set<Promise<void>>();
  readonly #cleanups = new Set<Promise<unknown>>();

  constructor(clock: Clock, warn: (message: string) => void = () => {}) {
    this.#clock = clock;
    this.#warn = warn;
  }

  get isEmpty(): boolean {
    return this.#open.isEmpty && this.#jobs.isEmpty;
  }

  get hasJobs(): boolean {
    return !this.#jobs.isEmpty;
  }

  /** Returns a function that removes the session. */
  add(session: OpenSession): () => void {
    return this.#open.add(session);
  }

  /** Returns a function that removes the job. Call that when its lock is released or lost. */
  addJob(job: Job): () => void {
    const remove = this.#jobs.add(job);
    this.onJobs?.();
    return () => {
      if (!remove() || this.hasJobs) return;
      this.#jobsOver?.resolve();
      this.onJobs?.();
    };
  }

  /** Returns a function to call when the worker or the background task has ended. */
  addTask(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#tasks.add(promise);
    void promise.then(() => this.#tasks.delete(promise));
    return resolve;
  }

  /** Resolves when the workers and the background tasks have ended. */
  stop(): Promise<unknown> {
    this.stopping.abort(() => new StoreError("CANCELLED", { message: "quorate: the service is stopping" }));
    return Promise.all(this.#tasks);
  }

  /** Runs `callback` when the client begins its next write. Returns a function that removes the callback. */
  onNextWrite(callback: () => void): () => void {
    return this.#writeCallbacks.add(callback);
  }

  /** The client calls this for each write. */
  notifyOfWrite(): void {
    if (this.#writeCallbacks.isEmpty) return;
    // A callback may write too. Without the copy, the stack would grow with each one.
    const callbacks: (() => void)[] = [];
    this.#writeCallbacks.drain((callback) => callbacks.push(callback));
    for (const callback of callbacks) callback();
  }

  /** A call has ended before its keys were deleted. `cleanup` must have a timeout, and never reject. */
  addCleanup(cleanup: Promise<unknown>): void {
    this.#cleanups.add(cleanup);
    void cleanup.then(() => this.#cleanups.delete(cleanup));
  }

  /** Resolves when the present cleanups are over. Undefined if there are none. */
  get cleanups(): Promise<unknown> | undefined {
    return this.#cleanups.size === 0 ? undefined : Promise.all(this.#cleanups);
  }

  /** Ends all sessions, without revoking their leases. */
  loseAll(cause: unknown): void {
    for (const session of this.#takeAll()) session.abort(cause);
  }

  /** A recovery may have lost writes of the sessions, so they end. A member cannot tell their leases from other leases. */
  endAfterRecovery(): void {
    const cause = new StoreError("CONNECTION_LOST", { message: "quorate: the cluster was recovered" });
    for (const session of this.#takeAll()) {
      session.abort(cause);
      session.discard?.();
    }
  }

  /** A job removes itself when its session ends. */
  #takeAll(): readonly Endable[] {
    return [...this.#takeOpen(), ...this.#jobs];
  }

  #takeOpen(): readonly OpenSession[] {
    const open: OpenSession[] = [];
    this.#open.drain((session) => open.push(session));
    return open;
  }

  /**
   * Ends the sessions without a job, and with `revokes` also their leases. Interrupts the jobs, and waits `waitMs` for them.
   * Returns undefined if there is nothing to wait for. A later call can only shorten the wait.
   */
  close({ revokes, waitMs }: { readonly revokes: boolean; readonly waitMs: number }): Promise<unknown> | undefined {
    const isFirst = !this.isClosing;
    this.isClosing = true;
    if (this.hasJobs) this.#waitForJobs(waitMs);
    if (!isFirst) return this.#closing;
    const open = this.#takeOpen();
    // Abort listeners may call this method reentrantly, so create the promise first.
    const revoked = Promise.withResolvers<unknown>();
    if (this.hasJobs || (revokes && open.length > 0))
      this.#closing = Promise.all([revoked.promise, this.#jobsOver?.promise]);
    for (const session of open) session.abort();
    for (const job of [...this.#jobs]) job.interrupt();
    void Promise.all(revokes ? open.map((session) => session.revoke()) : []).then(revoked.resolve);
    return this.#closing;
  }

  #waitForJobs(waitMs: number): void {
    const timers = [this.#clock.after(Math.max(JOB_WAIT_MS_MIN, waitMs), () => this.#abandonJobs())];
    if (this.#jobsOver === undefined && waitMs > JOB_WAIT_MS_MIN) {
      const warn = (): void => this.#warnOfJobs("close() is waiting for the function that holds");
      timers.push(this.#clock.after(JOB_WAIT_MS_MIN, warn));
    }
    this.#jobsOver ??= Promise.withResolvers();
    void this.#jobsOver.promise.then(() => {
      for (const timer of timers) timer.cancel();
    });
  }

  /** The functions still run, so their leases are not revoked. They expire, as after a crash. */
  #abandonJobs(): void {
    const [jobs, text] = [
      this.#runningJobs(),
      "close() has stopped waiting for a function, whose lock now expires after its TTL:",
    ];
    const locks = jobs.filter((job) => job.abandon === undefined);
    this.#warnOfJobs(text, locks);
    for (const job of locks) job.abort();
    for (const job of jobs) job.abandon?.();
    // In an outage, a worker cannot give its jobs back.
    const timer = this.#clock.after(GIVE_BACK_MS, () => {
      for (const job of this.#runningJobs()) job.abort();
    });
    void this.#jobsOver?.promise.then(() => timer.cancel());
  }

  #runningJobs(): readonly Job[] {
    return [...this.#jobs].filter((job) => !job.isReleasing());
  }

  #warnOfJobs(text: string, jobs: readonly Job[] = this.#runningJobs()): void {
    if (jobs.length === 0) return;
    const names = jobs.slice(0, NAMES_MAX).map((job) => job.describe());
    const more = jobs.length > NAMES_MAX ? `, and ${jobs.length - NAMES_MAX} more` : "";
    this.#warn(`${text} ${names.join(", ")}${more}`);
  }
}
