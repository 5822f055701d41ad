/** One call of `Queue.work`. A single loop registers the worker, requeues orphans, and claims jobs. The runs go on beside it. */
import { Cancellation, onceAborted } from "../../../base/abort.ts";
import { forCaller, StoreError } from "../../../base/errors.ts";
import type { QueueMetrics } from "../../../client/job-metrics.ts";
import { sleep } from "../../../platform/clock.ts";
import { ClientCallContext } from "../../call-context.ts";
import { closing } from "../../session.ts";
import { BatchSize } from "../batch-size.ts";
import type { RunningJob } from "../format.ts";
import { Sorter } from "../groups/sorter.ts";
import { type QueueHost, type WorkerHost, warnOfFullStore } from "../host.ts";
import { removeOldFailures } from "../inspect/changes.ts";
import type { WorkOptions } from "../job.ts";
import { Passes, RESCAN_MS } from "../passes.ts";
import type { Backlog, WaitingJob } from "./backlog.ts";
import { CLAIM_JOBS_MAX, claim, type JobWithData, readUnclaimed } from "./claims.ts";
import { UnclaimedRuns } from "./full-store.ts";
import { type Handler, JobRun, type RunEvents } from "./job-run.ts";
import { requeueOrphans } from "./orphans.ts";
import { Places } from "./places.ts";
import { Backlogs } from "./priorities.ts";
import { rankMsAfter, rankOf, type Situation } from "./ranks.ts";
import { type Registration, register } from "./registration.ts";
import { RepeatedAdds } from "./repeated-adds.ts";
import { requeue } from "./requeue.ts";
import { isSuspect, type RunningSuspects, suspectsOf } from "./suspects.ts";
import { watchPrefix } from "./wake-ups.ts";

/** How long a claimed job waits for the place of a finishing one. Then another worker should have it. */
const PLACE_WAIT_MS = 25;

export interface WorkerOptions<T> extends Handler<T>, Pick<WorkOptions, "onFailed" | "keepFailedMs"> {
  readonly concurrency: number;
  readonly ttl: number;
}

export class QueueWorker<T> {
  readonly #host: WorkerHost;
  readonly #options: WorkerOptions<T>;
  /** Ends when the worker must claim no more jobs. */
  readonly #context: ClientCallContext;
  readonly #interrupted = new Cancellation();
  readonly #abandoned = new Cancellation();
  readonly #backlogs: Backlogs;
  readonly #unclaimed = new UnclaimedRuns();
  readonly #suspects: RunningSuspects;
  readonly #sorter: Sorter;
  readonly #repeatedAdds: RepeatedAdds;
  readonly #places: Places;
  /** False until the next rescan, if a run has not ended with its finish. */
  #claimsAhead = true;
  /** The ends of earlier sessions. */
  #retired: Promise<unknown> | undefined;
  #registration: Registration | undefined;
  /** The claims up to this revision are older than the end of the last outage. */
  #outageRevision = 0;
  #workers: readonly string[] = [];
  /** The place of this worker among all workers. -1 if it is not registered. */
  #index = -1;
  #areWorkersStale = true;
  /** True from a `NO_SPACE` until the next rescan. */
  #isFull = false;
  readonly #claimJobs = new BatchSize(CLAIM_JOBS_MAX);
  #rankMs = rankMsAfter(0);
  #rescanAt = -Infinity;
  #collidedAt = -Infinity;
  #woken = new Cancellation();
  #hasRun = false;

  constructor(host: QueueHost, metrics: QueueMetrics, options: WorkerOptions<T>) {
    const { onFailed } = options;
    this.#host = { ...host, metrics, onFailed, interrupted: this.#interrupted, abandoned: this.#abandoned };
    this.#options = options;
    this.#context = new ClientCallContext(host.client, { signal: options.signal }, host.client.host.sessions.stopping);
    this.#places = new Places(options.concurrency);
    this.#backlogs = new Backlogs(host, (hash) => this.#index < 0 || this.#rankOf({ hash }) === 0);
    this.#suspects = suspectsOf(host.client);
    this.#sorter = new Sorter(host, this.#context);
    this.#repeatedAdds = new RepeatedAdds(host, this.#context);
  }

  async run(): Promise<void> {
    using context = this.#context;
    const { clock, closed, sessions } = this.#host.client.host;
    const [endTask, wasClosed, isLate] = [sessions.addTask(), closed.aborted, context.ended !== undefined];
    const interrupt = (): void =>
      this.#interrupted.abort(() => new StoreError("CANCELLED", { message: "quorate: the worker is stopping" }));
    const unsubscribe = onceAborted(closed, interrupt);
    const stopped = new Promise<void>((resolve) => onceAborted(context.cancellation, resolve));
    const ended = Promise.all(this.#startTasks().map((task) => task.catch((error: unknown) => this.#fail(error))));

    await stopped;
    const isByCaller = this.#options.signal?.aborted === true || (sessions.stopping.aborted && !wasClosed);
    const grace = clock.after(sessions.graceMs, interrupt);
    await ended;
    this.#retire();
    await this.#retired;
    grace.cancel();
    unsubscribe();
    endTask();
    // A loop that calls `work` again must not starve the stop.
    if (isLate) await sleep(clock, 1);
    // The outcome "rejected" would say that no job has run.
    if (!isByCaller) throw forCaller(context.ended, this.#hasRun ? "unknown" : undefined);
  }

  #fail(error: unknown): void {
    const cause = this.#host.client.host.sessions.isClosing ? closing() : error;
    this.#context.end(StoreError.is(cause) ? cause : new StoreError("INTERNAL", { cause }));
  }

  #wake(): void {
    this.#woken.abort(() => undefined);
  }

  #startTasks(): readonly Promise<void>[] {
    const [{ client, format }, context, index] = [this.#host, this.#context, () => this.#index];
    const onWorkers = (): void => {
      this.#areWorkersStale = true;
      this.#wake();
    };
    return [
      ...this.#backlogs.watch(context, () => this.#wake()),
      watchPrefix(client, format.folder("workers"), context, onWorkers, { withDeletes: true }),
      this.#loop(),
      watchPrefix(client, format.folder("inbox"), context, (kv) => this.#sorter.wake(kv)),
      this.#sorter.run(index),
      watchPrefix(client, format.folder("next"), context, (kv) => this.#repeatedAdds.notePut(kv)),
      this.#repeatedAdds.run(index),
      this.#removeOldFailures(),
    ];
  }

  async #removeOldFailures(): Promise<void> {
    const [{ keepFailedMs = Infinity }, { signal }] = [this.#options, this.#context];
    const pass = async (): Promise<void> => {
      if (this.#index === 0) await removeOldFailures(this.#host, keepFailedMs, { signal });
    };
    if (keepFailedMs !== Infinity) await new Passes(this.#host, this.#context).run(() => 0, pass);
  }

  async #loop(): Promise<void> {
    const { clock } = this.#host.client.host;
    while (this.#context.ended === undefined) {
      this.#woken = new Cancellation();
      await this.#refreshWorkers();
      const waitMs = Math.min(await this.#startJobs(), this.#rescanAt - clock.now());
      if (waitMs > 0) await this.#context.pause(Math.ceil(waitMs), this.#woken);
    }
  }

  async #refreshWorkers(): Promise<void> {
    const [host, context] = [this.#host, this.#context];
    const now = host.client.host.clock.now();
    if (now >= this.#rescanAt) {
      this.#rescanAt = now + RESCAN_MS;
      this.#backlogs.rewind();
      this.#areWorkersStale = true;
      this.#isFull = false;
      this.#claimsAhead = true;
    }
    if (this.#registration?.session.isAlive === false) this.#retire();
    if (this.#registration === undefined && !this.#isFull) await this.#register();
    if (!this.#areWorkersStale) return;
    this.#areWorkersStale = false;
    const [own, running] = [this.#registration?.worker, new Set(this.#places.runs.keys())];
    // An outage ends the sessions of all workers. So the survivors count no loss for each other's jobs.
    const hasMetOutage = ({ modRevision }: RunningJob): boolean => modRevision <= this.#outageRevision;
    this.#workers = await requeueOrphans(host, own, running, hasMetOutage, context);
    this.#index = own === undefined ? -1 : this.#workers.indexOf(own);
    // Somebody has deleted the worker's key, so its jobs are orphans.
    if (this.#index < 0) this.#registration?.session.orphan();
  }

  async #register(): Promise<void> {
    const registration = await register(this.#host, this.#options.ttl, this.#context, {
      interrupt: () => this.#fail(closing()),
      abandon: () => {
        this.#interrupted.abort(closing);
        this.#abandoned.abort(closing);
      },
    });
    this.#registration = registration;
    this.#areWorkersStale = true;
    if (registration === undefined) return this.#noteFull();
    this.#outageRevision = Math.min(this.#outageRevision, registration.revision);
    onceAborted(registration.session.ended, () => {
      if (registration.hasMetOutage) this.#outageRevision = Infinity;
      this.#wake();
    });
  }

  /** The session is closed only after its runs. They may still commit, and their claims would become orphans. */
  #retire(): void {
    const session = this.#registration?.session;
    this.#registration = undefined;
    this.#index = -1;
    const closed = Promise.all(this.#places.runs.values()).then(() => session?.[Symbol.asyncDispose]());
    this.#retired = Promise.all([this.#retired, closed]).then(() => {});
  }

  /** How many jobs the worker may claim. */
  get #claimable(): number {
    // Without a registration there are no ranks, so all workers of a full store would run the same jobs.
    if (this.#index < 0 || (this.#isFull && !this.#unclaimed.areAllowed)) return 0;
    const ahead = this.#claimsAhead && !this.#isFull ? this.#places.finishing : 0;
    return Math.min(this.#claimJobs.max, this.#places.free + ahead);
  }

  #noteFull(): void {
    warnOfFullStore(this.#host);
    this.#isFull = true;
    this.#backlogs.invalidate();
  }

  /** Returns how many milliseconds the worker may sleep. */
  async #startJobs(): Promise<number> {
    const read = new Set<Backlog>();
    while (this.#claimable > 0) {
      const step = this.#backlogs.nextStep(this.#situation, read);
      if (step.kind === "wait") return step.ms;
      if (step.kind === "start") {
        // No `await` may come between the choice and this call, or two workers of a client could each choose a suspect.
        await this.#startChosen(step.backlog, step.jobs);
        return 0;
      }
      await Promise.all(step.backlogs.map((backlog) => backlog.read(this.#context, this.#isAllowed)));
      for (const backlog of step.backlogs) read.add(backlog);
    }
    return Infinity;
  }

  get #situation(): Situation {
    const { clock } = this.#host.client.host;
    return {
      now: clock.now(),
      wallNow: clock.wallNow(),
      collidedAt: this.#collidedAt,
      rankOf: this.#rankOf,
      rankMs: this.#rankMs,
      isAllowed: this.#isAllowed,
      running: this.#places.runs,
      count: this.#claimable,
      retries: this.#places.retryLimits,
    };
  }

  readonly #rankOf = (job: Pick<WaitingJob, "hash">): number => rankOf(job, this.#index, this.#workers.length);

  readonly #isAllowed = (job: WaitingJob): boolean =>
    this.#isFull ? this.#unclaimed.allows(job, this.#rankOf(job)) : this.#suspects.allows(job, this.#findSuspects);

  /** The reads may have gone past the suspects that had to wait. */
  readonly #findSuspects = (): void => {
    this.#backlogs.rewind();
    this.#wake();
  };

  async #startChosen(backlog: Backlog, jobs: readonly WaitingJob[]): Promise<void> {
    this.#context.throwIfEnded();
    backlog.remove(jobs);
    const starting = this.#isFull ? this.#runUnclaimed(jobs) : this.#claimAndRun(jobs);
    const suspect = jobs.find(isSuspect);
    if (suspect !== undefined) this.#suspects.add(starting.then(() => this.#places.runs.get(suspect.id)));
    const taken = await starting.catch((error: unknown) => {
      if (!this.#claimJobs.shrinkAfter(error, jobs.length)) throw error;
      return 0;
    });
    if (taken === jobs.length) return;
    // Other workers are ahead of this view.
    backlog.invalidate();
    this.#collidedAt = this.#host.client.host.clock.now();
  }

  /** Returns how many jobs the worker has got. */
  async #claimAndRun(jobs: readonly WaitingJob[]): Promise<number> {
    const [claimant, { clock }] = [this.#registration!, this.#host.client.host];
    const sentAt = clock.now();
    let claimed: readonly JobWithData[] | undefined;
    try {
      claimed = await claim(this.#host, claimant.worker, jobs);
    } catch (error) {
      if (!StoreError.is(error, "NO_SPACE")) throw error;
      this.#noteFull();
      return 0;
    }
    if (claimed === undefined) {
      claimant.session.orphan();
      return 0;
    }
    this.#rankMs = rankMsAfter(clock.now() - sentAt, this.#rankMs);
    this.#unclaimed.reset();
    await this.#runClaimed(claimed, claimant);
    return claimed.length;
  }

  /** Gives back the jobs that cannot start soon. */
  async #runClaimed(claimed: readonly JobWithData[], claimant: Registration): Promise<void> {
    const { clock } = this.#host.client.host;
    const [unstarted, giveUpAt] = [[...claimed], clock.now() + PLACE_WAIT_MS];
    while (unstarted.length > 0 && this.#context.ended === undefined && claimant.session.isAlive) {
      if (this.#places.free > 0) this.#start(unstarted.shift()!, claimant);
      else if (clock.now() < giveUpAt) {
        this.#woken = new Cancellation();
        await this.#context.pause(PLACE_WAIT_MS, this.#woken);
      } else {
        this.#claimsAhead = false;
        this.#places.forgetFinishing();
        break;
      }
    }
    if (unstarted.length === 0) return;
    await Promise.allSettled(unstarted.map(({ job }) => requeue(this.#host, job)));
    // Otherwise the rest of the view would overtake them.
    this.#backlogs.rewind();
  }

  async #runUnclaimed(jobs: readonly WaitingJob[]): Promise<number> {
    const found = await readUnclaimed(this.#host, jobs, this.#context, (id) => this.#unclaimed.skip(id));
    this.#context.throwIfEnded();
    for (const one of found) this.#start(one, undefined);
    return found.length;
  }

  readonly #runEvents: RunEvents = {
    onFinishing: (id) => {
      this.#places.noteFinishing(id);
      this.#wake();
    },
    onOverdue: (id) => {
      this.#places.noteOverdue(id);
      this.#wake();
    },
  };

  #start(stored: JobWithData, claimant: Registration | undefined): void {
    const { id } = stored.job;
    this.#hasRun = true;
    this.#places.noteStart(stored.job);
    const ended = new JobRun(this.#host, this.#options, stored, claimant, this.#runEvents).run().then((isFinished) => {
      if (!isFinished && claimant === undefined) this.#unclaimed.skip(id);
      this.#places.noteEnd(id);
      this.#repeatedAdds.noteEnd(id);
      this.#wake();
    });
    this.#places.runs.set(id, ended);
  }
}
