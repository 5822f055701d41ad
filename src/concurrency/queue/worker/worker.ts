/** One call of `Queue.work`. A single loop registers the worker, requeues orphans, and claims jobs. The runs go on beside it. */
import { Cancellation, onceAborted } from "../../../base/abort.ts";
import { forCaller, StoreError } from "../../../base/errors.ts";
import type { QueueMetrics } from "../../../client/job-metrics.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { ClientCallContext } from "../../call-context.ts";
import { closing } from "../../session.ts";
import type { RunningJob } from "../format.ts";
import { Sorter } from "../groups/sorter.ts";
import { type QueueHost, type WorkerHost, warnOfFullStore } from "../host.ts";
import { RESCAN_MS } from "../passes.ts";
import { Backlog, WAITING_FOLDERS, type WaitingJob } from "./backlog.ts";
import { CLAIM_JOBS_MAX, claim, type JobWithData, readUnclaimed } from "./claims.ts";
import { UnclaimedRuns } from "./full-store.ts";
import { type Handler, JobRun, type RunEvents } from "./job-run.ts";
import { requeueOrphans } from "./orphans.ts";
import { type Choice, choose, RANK_MS, rankOf } from "./ranks.ts";
import { type Registration, register } from "./registration.ts";
import { RepeatedAdds } from "./repeated-adds.ts";
import { requeue } from "./requeue.ts";
import { isSuspect, type RunningSuspects, suspectsOf } from "./suspects.ts";
import { watchFolder } from "./wake-ups.ts";

/** How long a stopping worker lets its jobs run before it aborts their signals. */
const STOP_GRACE_MS = 5_000;
/** How long a claimed job waits for the place of a finishing one. Then another worker should have it. */
const PLACE_WAIT_MS = 25;

export interface WorkerOptions<T> extends Handler<T> {
  readonly concurrency: number;
  readonly ttl: number;
}

export class QueueWorker<T> {
  readonly #host: WorkerHost;
  readonly #options: WorkerOptions<T>;
  /** Ends when the worker must claim no more jobs. */
  readonly #context: ClientCallContext;
  readonly #interrupted = new Cancellation();
  readonly #backlog: Backlog;
  readonly #unclaimed = new UnclaimedRuns();
  readonly #suspects: RunningSuspects;
  readonly #sorter: Sorter;
  readonly #repeatedAdds: RepeatedAdds;
  /** The ends of the runs, by the id of the job. They never reject. */
  readonly #runs = new Map<string, Promise<void>>();
  /** The runs that have sent their finish. The claims for their places do not wait, so that both share a commit. */
  readonly #finishing = new Set<string>();
  /** The runs that have given up their places. */
  readonly #overdue = new Set<string>();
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
  /** Lower if the members have a low `maxTxnOps`. */
  #claimJobsMax = CLAIM_JOBS_MAX;
  #rescanAt = -Infinity;
  #collidedAt = -Infinity;
  #woken = new Cancellation();
  #hasRun = false;

  constructor(host: QueueHost, metrics: QueueMetrics, options: WorkerOptions<T>) {
    this.#host = { ...host, metrics, interrupted: this.#interrupted };
    this.#options = options;
    this.#context = new ClientCallContext(host.client, { signal: options.signal });
    this.#backlog = new Backlog(
      host,
      (hash) => this.#index < 0 || rankOf({ hash }, this.#index, this.#workers.length) === 0,
    );
    this.#suspects = suspectsOf(host.client);
    this.#sorter = new Sorter(host, this.#context);
    this.#repeatedAdds = new RepeatedAdds(host, this.#context);
  }

  async run(): Promise<void> {
    using context = this.#context;
    const { clock, closed } = this.#host.client.host;
    const interrupt = (): void =>
      this.#interrupted.abort(() => new StoreError("CANCELLED", { message: "quorate: the worker is stopping" }));
    const unsubscribe = onceAborted(closed, interrupt);
    const stopped = new Promise<void>((resolve) => onceAborted(context.cancellation, resolve));
    const tasks = [...WAITING_FOLDERS, "workers" as const].map((folder) => this.#watch(folder));
    tasks.push(this.#loop());
    tasks.push(watchFolder(this.#host, "inbox", context, (kv) => this.#sorter.wake(kv)));
    tasks.push(this.#sorter.run(() => this.#index));
    tasks.push(watchFolder(this.#host, "next", context, () => this.#repeatedAdds.wake()));
    tasks.push(this.#repeatedAdds.run(() => this.#index));
    const ended = Promise.all(tasks.map((task) => task.catch((error: unknown) => this.#fail(error))));

    await stopped;
    const isByCaller = this.#options.signal?.aborted === true;
    const grace = clock.after(STOP_GRACE_MS, interrupt);
    await ended;
    this.#retire();
    await this.#retired;
    grace.cancel();
    unsubscribe();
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

  #watch(folder: "ready" | "delayed" | "workers"): Promise<void> {
    const onChange = (kv?: KeyValue): void => {
      if (folder === "workers") this.#areWorkersStale = true;
      else if (kv === undefined) this.#backlog.rewind();
      else if (!this.#backlog.notePut(folder, kv)) return;
      this.#wake();
    };
    // With a long backlog, each worker would get an event for each job, and need none of them.
    const resumed = () => (folder === "ready" ? this.#backlog.shortened : undefined);
    return watchFolder(this.#host, folder, this.#context, onChange, resumed);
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
      this.#backlog.rewind();
      this.#areWorkersStale = true;
      this.#isFull = false;
      this.#claimsAhead = true;
    }
    if (this.#registration?.session.isAlive === false) this.#retire();
    if (this.#registration === undefined && !this.#isFull) await this.#register();
    if (!this.#areWorkersStale) return;
    this.#areWorkersStale = false;
    const [own, running] = [this.#registration?.worker, new Set(this.#runs.keys())];
    // An outage ends the sessions of all workers. So the survivors count no loss for each other's jobs.
    const hasMetOutage = ({ modRevision }: RunningJob): boolean => modRevision <= this.#outageRevision;
    this.#workers = await requeueOrphans(host, own, running, hasMetOutage, context);
    this.#index = own === undefined ? -1 : this.#workers.indexOf(own);
    // Somebody has deleted the worker's key, so its jobs are orphans.
    if (this.#index < 0) this.#registration?.session.orphan();
  }

  async #register(): Promise<void> {
    const registration = await register(this.#host, this.#options.ttl, this.#context, () => this.#fail(closing()));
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
    const closed = Promise.all(this.#runs.values()).then(() => session?.[Symbol.asyncDispose]());
    this.#retired = Promise.all([this.#retired, closed]).then(() => {});
  }

  get #freePlaces(): number {
    return this.#options.concurrency - this.#runs.size + this.#overdue.size;
  }

  /** How many jobs the worker may claim. */
  get #places(): number {
    const ahead = this.#claimsAhead && !this.#isFull ? this.#finishing.size : 0;
    return Math.min(this.#claimJobsMax, this.#freePlaces + ahead);
  }

  #noteFull(): void {
    warnOfFullStore(this.#host);
    this.#isFull = true;
    this.#backlog.invalidate();
  }

  /** Returns how many milliseconds the worker may sleep. */
  async #startJobs(): Promise<number> {
    const backlog = this.#backlog;
    // Without a registration there are no ranks, so all workers of a full store would run the same jobs.
    const mayStart = this.#index >= 0 && (!this.#isFull || this.#unclaimed.areAllowed);
    if (!mayStart || this.#places <= 0) return Infinity;
    const { clock } = this.#host.client.host;
    const othersWaitMs = (): number => backlog.lacksOthersSince + RANK_MS - clock.now();
    let { jobs, waitMs } = this.#choose(clock.now() - backlog.readAt);
    if (jobs.length === 0 && (backlog.isStale || waitMs <= 0 || othersWaitMs() <= 0)) {
      await backlog.read(this.#context, this.#allowedJobs());
      ({ jobs, waitMs } = this.#choose("new"));
    }
    if (jobs.length === 0) return backlog.isStale ? 0 : Math.min(waitMs, othersWaitMs());
    this.#context.throwIfEnded();
    backlog.remove(jobs);
    const starting = this.#isFull ? this.#runUnclaimed(jobs) : this.#claimAndRun(jobs);
    const suspect = jobs.find(isSuspect);
    if (suspect !== undefined) this.#suspects.add(starting.then(() => this.#runs.get(suspect.id)));
    const taken = await starting.catch((error: unknown) => {
      if (!StoreError.is(error, "TOO_MANY_OPS") || jobs.length === 1) throw error;
      this.#claimJobsMax = Math.ceil(jobs.length / 2);
      return 0;
    });
    if (taken === jobs.length) return 0;
    // Other workers are ahead of this page.
    backlog.invalidate();
    this.#collidedAt = clock.now();
    return 0;
  }

  #allowedJobs(): (job: WaitingJob) => boolean {
    const [index, count] = [this.#index, this.#workers.length];
    return (job) =>
      this.#isFull ? this.#unclaimed.allows(job, index, count) : this.#suspects.allows(job, this.#findSuspects);
  }

  /** The reads may have gone past the suspects that had to wait. */
  readonly #findSuspects = (): void => {
    this.#backlog.rewind();
    this.#wake();
  };

  #choose(pageAge: number | "new"): Choice {
    const { clock } = this.#host.client.host;
    const [index, count] = [this.#index, this.#workers.length];
    const page = [...this.#backlog.jobs].filter(this.#allowedJobs());
    return choose(page, {
      now: clock.now(),
      wallNow: clock.wallNow(),
      pageAge,
      collidedAt: this.#collidedAt,
      rankOf: (job) => rankOf(job, index, count),
      running: this.#runs,
      count: this.#places,
    });
  }

  /** Returns how many jobs the worker has got. */
  async #claimAndRun(jobs: readonly WaitingJob[]): Promise<number> {
    const claimant = this.#registration!;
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
    this.#unclaimed.reset();
    await this.#runClaimed(claimed, claimant);
    return claimed.length;
  }

  /** Gives back the jobs that cannot start soon. */
  async #runClaimed(claimed: readonly JobWithData[], claimant: Registration): Promise<void> {
    const { clock } = this.#host.client.host;
    const [unstarted, giveUpAt] = [[...claimed], clock.now() + PLACE_WAIT_MS];
    while (unstarted.length > 0 && this.#context.ended === undefined && claimant.session.isAlive) {
      if (this.#freePlaces > 0) this.#start(unstarted.shift()!, claimant);
      else if (clock.now() < giveUpAt) {
        this.#woken = new Cancellation();
        await this.#context.pause(PLACE_WAIT_MS, this.#woken);
      } else {
        this.#claimsAhead = false;
        this.#finishing.clear();
        break;
      }
    }
    if (unstarted.length === 0) return;
    await Promise.allSettled(unstarted.map(({ job }) => requeue(this.#host, job)));
    // Otherwise the rest of the page would overtake them.
    this.#backlog.rewind();
  }

  async #runUnclaimed(jobs: readonly WaitingJob[]): Promise<number> {
    const found = await readUnclaimed(this.#host, jobs, this.#context);
    this.#context.throwIfEnded();
    for (const one of found) this.#start(one, undefined);
    return found.length;
  }

  readonly #runEvents: RunEvents = {
    onFinishing: (id) => {
      if (!this.#overdue.has(id)) this.#finishing.add(id);
      this.#wake();
    },
    onOverdue: (id) => {
      this.#overdue.add(id);
      this.#finishing.delete(id);
      this.#wake();
    },
  };

  #start(stored: JobWithData, claimant: Registration | undefined): void {
    const { id } = stored.job;
    this.#hasRun = true;
    const ended = new JobRun(this.#host, this.#options, stored, claimant, this.#runEvents).run().then((outcome) => {
      this.#unclaimed.noteRun(id, outcome, claimant !== undefined);
      this.#runs.delete(id);
      this.#finishing.delete(id);
      this.#overdue.delete(id);
      this.#repeatedAdds.noteEnd(id);
      this.#wake();
    });
    this.#runs.set(id, ended);
  }
}
