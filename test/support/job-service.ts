/** A service with a queue, a counter, a rate limit and a weighted semaphore, and the check of what it was told. */
import { expect } from "vitest";
import { StoreError } from "../../src/base/errors.ts";
import { type Client, compare, increment, type Job, op, Queue, rateLimit, withSemaphore } from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import { checkQueueHistory, checkRateHistory, historyOf } from "./job-history.ts";
import { failedOf } from "./queues.ts";

export const TTL = 2;
export const PATIENT = { timeoutMs: 60_000 };
const ATTEMPTS = 3;
const CONCURRENCY = 3;
const PERMITS = 4;
const DELAY_MS = 300;
const LIMIT = { limit: 4, windowMs: 1_000 };
const DRAIN_MS = 60_000;
const KINDS = [
  "commits",
  "hangs",
  "commits at the second try",
  "returns",
  "commits late",
  "throws",
  "commits",
  "commits at the second try",
  "never commits",
] as const;

type Kind = (typeof KINDS)[number];

const alwaysFails = (kind: Kind | undefined): boolean => kind === "throws" || kind === "never commits";
const exists = (key: string) => compare.version(key, ">", 0);

/** Waits until no job is waiting or running. Throws as soon as there are `problems`. */
export async function drain(operator: Client, problems: readonly string[], wasFull: boolean): Promise<void> {
  const { clock } = operator.host;
  for (const deadline = clock.now() + DRAIN_MS; ; await sleep(clock, 200)) {
    expect(problems).toEqual([]);
    // A copy of the request that raised the alarm can arrive late, through a member that was paused.
    if (wasFull) await operator.alarms.disarm().catch(() => {});
    const left = await new Queue(operator, "q").counts(PATIENT);
    if (left.ready + left.delayed + left.held + left.running === 0) return;
    if (clock.now() > deadline) expect.fail(`jobs are left: ${JSON.stringify(left)}`);
  }
}

/** What the replicas of the service were told, and what they have done outside the store. */
export class Service {
  /** The jobs whose `add` was acknowledged. */
  readonly added = new Map<string, Kind>();
  /** While this is true, the jobs that hang return only if their signal aborts. */
  areJobsHanging = false;
  wasFull = false;
  readonly #jobs = new Map<string, { readonly kind: Kind; readonly dueAt: number }>();
  readonly #numbers: number[] = [];
  readonly #commits: { readonly id: string; readonly run: string; readonly outcome: string }[] = [];
  readonly #effects = new Set<string>();
  readonly #holders = new Set<{ readonly weight: number; readonly assertHeld: () => void }>();
  readonly #problems: string[] = [];
  /** A commit that a full store rejects costs an attempt, if there is space again right after it. */
  readonly #lackedSpace = new Set<string>();
  /** The increments that were not rejected. */
  #mayHaveCounted = 0;
  #allowed = 0;
  #runs = 0;

  #require(holds: boolean, problem: string): void {
    if (!holds) this.#problems.push(problem);
  }

  /** Starts a replica, which takes `requests` requests. Returns a function that stops it, as a deploy does. */
  start(client: Client, requests: number): () => Promise<void> {
    const [queue, stop] = [new Queue<Kind>(client, "q"), new AbortController()];
    Object.assign(client.host, { warn() {} });
    let running = 0;
    const run = (job: Job<Kind>): Promise<void> => {
      this.#require(!stop.signal.aborted, `a stopped worker has started ${job.id}`);
      this.#require(++running <= CONCURRENCY, `${running} jobs run at a time`);
      return this.#run(client, job).finally(() => running--);
    };
    const ended = queue
      .work(run, { concurrency: CONCURRENCY, attempts: ATTEMPTS, backoffMs: 50, ttl: TTL })
      .catch((error: unknown) => this.#require(stop.signal.aborted, `a worker has thrown ${error}`));
    void this.#serve(client, queue, requests, stop.signal);
    return async () => {
      stop.abort();
      await Promise.all([client.close(), ended]);
    };
  }

  async #serve(client: Client, queue: Queue<Kind>, requests: number, stopped: AbortSignal): Promise<void> {
    const { clock, random } = client.host;
    const count = async (signal?: AbortSignal): Promise<void> => {
      this.#mayHaveCounted += 1;
      try {
        this.#numbers.push(await increment(client, "counter", { signal }));
      } catch (error) {
        if (StoreError.is(error) && error.outcome === "rejected") this.#mayHaveCounted -= 1;
        const isCancelled = signal?.aborted === true || stopped.aborted;
        this.#require(isCancelled || !StoreError.is(error, "CANCELLED"), "an abort has failed another caller");
      }
    };
    const limit = async () => (await rateLimit(client, "rate", LIMIT)).allowed && this.#allowed++;
    for (let i = 0; i < requests && !stopped.aborted; i++) {
      const [id, kind] = [`job${this.#jobs.size}`, KINDS[this.#jobs.size % KINDS.length]!];
      const delayMs = kind === "commits late" ? DELAY_MS : 0;
      this.#jobs.set(id, { kind, dueAt: delayMs > 0 ? clock.wallNow() + delayMs : 0 });
      const add = () => queue.add(kind, { id, delayMs });
      // If the second add is late, the job runs twice. That does not harm this kind.
      const adding = Promise.all(kind === "returns" ? [add(), add()] : [add()]).then(() => this.added.set(id, kind));
      const impatient = new AbortController();
      clock.after(6 * random.next(), () => impatient.abort());
      await Promise.allSettled([adding, count(impatient.signal), count(), limit(), limit()]);
      await sleep(clock, 600 * random.next());
    }
  }

  async #run(client: Client, job: Job<Kind>): Promise<void> {
    const [{ id, data, attempt, signal }, { clock, random }] = [job, client.host];
    const mayRepeat = alwaysFails(data) || this.#lackedSpace.has(id);
    this.#require(attempt === 1 || mayRepeat, `a fault has used up an attempt of ${id}`);
    this.#require(clock.wallNow() >= this.#jobs.get(id)!.dueAt, `${id} runs before it is due`);
    await sleep(clock, 400 * random.next());
    switch (data) {
      case "throws":
        throw new Error("always");
      case "never commits":
        return void job.commit([], [exists("nothing")]).catch(() => {});
      case "hangs":
      case "returns":
        while (data === "hangs" && this.areJobsHanging && !signal.aborted) await sleep(clock, 100);
        if (!signal.aborted) this.#effects.add(id);
        return;
      case "commits at the second try": {
        const gate = `gates/${++this.#runs}`;
        if (await this.#commit(client, job, gate)) return;
        // A late copy of the first commit would now succeed.
        await client.put(gate, "").catch(() => {});
        await sleep(clock, 400);
        break;
      }
      default:
        await this.#holdPermits(client);
    }
    await this.#commit(client, job);
  }

  /** Throws only if the client is closing, which must cost the job no attempt. */
  async #holdPermits(client: Client): Promise<void> {
    const { clock, random } = client.host;
    const weight = 1 + Math.floor(3 * random.next());
    const hold = async (lock: { assertHeld(): void }): Promise<void> => {
      const holder = { weight, assertHeld: () => lock.assertHeld() };
      this.#holders.add(holder);
      let taken = 0;
      for (const each of this.#holders) {
        try {
          each.assertHeld();
          taken += each.weight;
        } catch {
          this.#holders.delete(each);
        }
      }
      this.#require(taken <= PERMITS, `${taken} permits are taken`);
      await sleep(clock, 500 * random.next());
      this.#holders.delete(holder);
    };
    await withSemaphore(client, "api", PERMITS, hold, { weight, ttl: TTL, timeoutMs: 500 }).catch((error: unknown) => {
      if (StoreError.is(error, "CANCELLED")) throw error;
    });
  }

  async #commit({ host }: Client, { id, signal, commit }: Job<Kind>, gate?: string): Promise<boolean> {
    const run = `run${++this.#runs}`;
    try {
      const isFinished = await commit([op.put(`done/${id}`, run)], gate === undefined ? [] : [exists(gate)]);
      this.#commits.push({ id, run, outcome: isFinished ? "committed" : "rejected" });
      return isFinished;
    } catch (error) {
      this.#commits.push({ id, run, outcome: StoreError.is(error) ? error.outcome : `${error}` });
      if (StoreError.is(error, "NO_SPACE")) this.#lackedSpace.add(id);
      // An unclaimed job has no session.
      if (StoreError.is(error, "SESSION_LOST") && !this.wasFull) {
        for (let waits = 0; waits < 100 && !signal.aborted; waits++) await sleep(host.clock, 20 * TTL);
        this.#require(signal.aborted, `a live worker has lost ${id}`);
      }
      throw error;
    }
  }

  drain(operator: Client): Promise<void> {
    return drain(operator, this.#problems, this.wasFull);
  }

  /** Each acknowledged job has committed once, or is among the failed jobs. */
  async checkJobs(operator: Client, added: ReadonlyMap<string, Kind> = this.added): Promise<void> {
    const { kvs } = await operator.get("done/", { prefix: true, ...PATIENT });
    const done = new Set(kvs.map((kv) => kv.keyText().slice("done/".length)));
    const failed = await failedOf(new Queue(operator, "q"));
    expect(this.#problems).toEqual([]);
    expect(
      kvs.filter(({ version }) => version > 1),
      "committed twice",
    ).toEqual([]);
    for (const [id, kind] of added) {
      const failures = failed.filter((job) => job.id === id).length;
      const ends = this.#effects.has(id) || (kind === "returns" && failures > 0) ? 1 : failures + Number(done.has(id));
      expect(ends, `how often ${id} has ended, which ${kind}`).toBe(1);
    }
    for (const { id, data, error, attempts } of failed) {
      const mayUseUp = alwaysFails(this.#jobs.get(id)?.kind) || this.#lackedSpace.has(id);
      expect(error.includes("lost its worker") || (mayUseUp && attempts === ATTEMPTS), `${id}: ${error}`).toBe(true);
      expect(data).toBe(this.#jobs.get(id)?.kind);
    }
    // An `add` without a response can still arrive now, for example through a member that was paused.
    const keys = (await operator.get("q/", { prefix: true, ...PATIENT })).kvs.map((kv) => kv.keyText().split("/"));
    const idsIn = (...folders: string[]) =>
      keys.flatMap((key) => (folders.includes(key[1]!) ? key.slice(-1) : [])).sort();
    expect(idsIn("data"), "each job has its data, and one index key").toEqual(idsIn("ready", "delayed", "running"));
    expect(idsIn("data").filter((id) => added.has(id))).toEqual([]);
  }

  /** No call has told its caller something untrue, and no revision breaks a rule. A recovery may have lost writes. */
  async checkResults(operator: Client, startRevision: number): Promise<void> {
    const committed = new Set((await operator.get("done/", { prefix: true, ...PATIENT })).kvs.map((kv) => kv.text()));
    for (const { id, run, outcome } of this.#commits)
      expect([committed.has(run) ? "committed" : "rejected", "unknown"], `the commit of ${id}`).toContain(outcome);
    expect(new Set(this.#numbers).size, "a number was given twice").toBe(this.#numbers.length);
    const counter = Number((await operator.getText("counter", PATIENT)) ?? 0);
    expect(counter, "an increment has counted twice, or was not rejected").toBeLessThanOrEqual(this.#mayHaveCounted);

    const allowed = this.#allowed;
    const history = await historyOf(operator, startRevision);
    checkQueueHistory(history, this.wasFull);
    expect(allowed).toBeLessThanOrEqual(checkRateHistory(history, LIMIT));
  }
}
