/**
 * A service with a queue, a counter and a rate limit, generated faults around it, and the check of what it leaves. It runs on
 * a simulated cluster, and on a real etcd.
 */
import fc from "fast-check";
import { expect } from "vitest";
import { StoreError } from "../../src/base/errors.ts";
import { memberId } from "../../src/base/ids.ts";
import { type Client, increment, type Job, op, Queue, rateLimit } from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import type { Target, TargetFault } from "./commit-programs.ts";
import { failedOf } from "./queues.ts";

const TTL = 2;
const ATTEMPTS = 3;
const LIMIT = { limit: 4, windowMs: 1_000 };
const FAULTS_MS = 4_000;
const DRAIN_MS = 60_000;
const PATIENT = { timeoutMs: 60_000 };
const KINDS = ["commits", "returns", "commits late", "throws", "commits"] as const;

type Kind = (typeof KINDS)[number];

export interface Strike {
  readonly fault: TargetFault | "deploy" | "outage" | "fill store" | "revoke leases";
  /** Which replica or member. */
  readonly on: number;
  readonly atMs: number;
  readonly forMs: number;
}

export function strikesWith(faults: readonly TargetFault[]): fc.Arbitrary<Strike[]> {
  const strike = fc.record({
    fault: fc.constantFrom<Strike["fault"]>(...faults, "deploy", "outage", "fill store", "revoke leases"),
    on: fc.nat(2),
    atMs: fc.nat(FAULTS_MS),
    forMs: fc.oneof(fc.nat(200), fc.nat(3 * TTL * 1_000)),
  });
  return fc.array(strike, { minLength: 3, maxLength: 8, size: "max" });
}

/** What the replicas of the service were told, and what they have done outside the store. */
export class Service {
  readonly numbers: number[] = [];
  /** The jobs whose `add` was acknowledged. */
  readonly added = new Map<string, Kind>();
  readonly #commits: { readonly id: string; readonly run: string; readonly outcome: string }[] = [];
  readonly #effects = new Set<string>();
  readonly #problems: string[] = [];
  /** A commit that a full store rejects costs an attempt, if there is space again right after it. */
  readonly #lackedSpace = new Set<string>();
  #allowed = 0;
  #count = 0;

  /** Starts a replica, which takes `requests` requests. Returns a function that stops it, as a deploy does. */
  start(client: Client, requests: number): () => Promise<void> {
    const [queue, stop] = [new Queue<Kind>(client, "q"), new AbortController()];
    Object.assign(client.host, { warn() {} });
    const options = { concurrency: 3, attempts: ATTEMPTS, backoffMs: 50, ttl: TTL };
    const working = queue.work((job) => this.#run(client, job), options);
    const ended = working.catch((error: unknown) => {
      if (!stop.signal.aborted) this.#problems.push(`a worker has thrown ${error}`);
    });
    void this.#serve(client, queue, requests, stop.signal);
    return async () => {
      stop.abort();
      await Promise.all([client.close(), ended]);
    };
  }

  async #serve(client: Client, queue: Queue<Kind>, requests: number, signal: AbortSignal): Promise<void> {
    const { clock, random } = client.host;
    for (let i = 0; i < requests && !signal.aborted; i++) {
      const [id, kind] = [`job${++this.#count}`, KINDS[this.#count % KINDS.length]!];
      const count = async () => this.numbers.push(await increment(client, "counter"));
      const limit = async () => (await rateLimit(client, "rate", LIMIT)).allowed && this.#allowed++;
      const delayMs = kind === "commits late" ? 300 : 0;
      const add = queue.add(kind, { id, delayMs }).then(() => this.added.set(id, kind));
      await Promise.allSettled([add, count(), count(), limit(), limit()]);
      await sleep(clock, 600 * random.next());
    }
  }

  async #run(client: Client, { id, data, attempt, signal, commit }: Job<Kind>): Promise<void> {
    const { clock, random } = client.host;
    if (data === "throws") throw new Error("always");
    if (attempt > 1 && !this.#lackedSpace.has(id)) this.#problems.push(`a fault has used up an attempt of ${id}`);
    await sleep(clock, 800 * random.next());
    if (data === "returns") {
      if (!signal.aborted) this.#effects.add(id);
      return;
    }
    const run = `run${++this.#count}`;
    try {
      this.#commits.push({ id, run, outcome: `${await commit([op.put(`done/${id}`, run)])}` });
    } catch (error) {
      this.#commits.push({ id, run, outcome: StoreError.is(error) ? error.outcome : `${error}` });
      if (StoreError.is(error, "NO_SPACE")) this.#lackedSpace.add(id);
      throw error;
    }
  }

  /** Waits until no job is waiting or running. */
  async drain(operator: Client): Promise<void> {
    const { clock } = operator.host;
    for (const deadline = clock.now() + DRAIN_MS; ; await sleep(clock, 200)) {
      const { failed: _, ...left } = await new Queue(operator, "q").counts(PATIENT);
      if (left.ready + left.delayed + left.running === 0) return;
      if (clock.now() > deadline) expect.fail(`jobs are left: ${JSON.stringify(left)}`);
    }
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
      const failures = failed.filter((job) => job.id === id);
      if (kind === "returns" && this.#effects.has(id)) continue;
      expect(failures.length + Number(done.has(id)), `how often ${id} has ended, which ${kind}`).toBe(1);
    }
    for (const { id, error, attempts } of failed)
      expect(error === "always" ? attempts === ATTEMPTS : error.includes("lost its worker"), `${id}: ${error}`).toBe(
        true,
      );
    // An `add` without a response can still arrive now, for example through a member that was paused.
    const keys = (await operator.get("q/", { prefix: true, ...PATIENT })).kvs.map((kv) => kv.keyText().split("/"));
    const idsIn = (...folders: string[]) =>
      keys.flatMap((key) => (folders.includes(key[1]!) ? key.slice(-1) : [])).sort();
    expect(idsIn("data"), "each job has its data, and one index key").toEqual(idsIn("ready", "delayed", "running"));
    expect(idsIn("data").filter((id) => added.has(id))).toEqual([]);
  }

  /** No call has told its caller something untrue. This holds unless a recovery has lost writes. */
  async checkResults(operator: Client, startRevision: number): Promise<void> {
    const committed = new Set((await operator.get("done/", { prefix: true, ...PATIENT })).kvs.map((kv) => kv.text()));
    for (const { id, run, outcome } of this.#commits)
      expect([committed.has(run) ? "true" : "rejected", "unknown"], `the commit of ${id}`).toContain(outcome);
    expect(new Set(this.numbers).size, "a number was given twice").toBe(this.numbers.length);

    const usedByEnd = new Map<number, number>();
    await operator.put("rate-end", "", PATIENT);
    for await (const { events } of operator.watch("rate", { prefix: true, startRevision, noDelete: true })) {
      for (const { kv } of events.filter(({ kv }) => kv.keyText() === "rate")) {
        const { used, until } = kv.json<{ used: number; until: number }>();
        usedByEnd.set(until, used);
      }
      if (events.at(-1)?.kv.keyText() === "rate-end") break;
    }
    const [ends, used] = [[...usedByEnd.keys()], [...usedByEnd.values()]];
    expect(
      ends.filter((end, i) => end - ends[i - 1]! < LIMIT.windowMs),
      "windows overlap",
    ).toEqual([]);
    expect(Math.max(0, ...used)).toBeLessThanOrEqual(LIMIT.limit);
    expect(this.#allowed).toBeLessThanOrEqual(used.reduce((sum, each) => sum + each, 0));
  }
}

/** Throws if a guarantee is violated. The store must have no keys. */
export async function runService(target: Target, strikes: readonly Strike[]): Promise<void> {
  const [{ operator }, service] = [target, new Service()];
  const { clock } = operator.host;
  const { header } = await operator.get("rate", PATIENT);
  let started = 0;
  /** The `stop` of each replica that has not crashed. */
  const alive = new Map<string, () => Promise<void>>();
  const start = async (kind: number, requests: number) => {
    const name = `app${started++}`;
    const stop = service.start(await target.connect(name, kind), requests);
    alive.set(name, stop);
    return { name, stop };
  };
  const replicas = await Promise.all([0, 1, 2].map((kind) => start(kind, 15)));
  /** On etcd, a write fails if its response is lost. */
  const insist = async (call: () => Promise<unknown>): Promise<void> => {
    for (let tries = 1; ; tries++, await sleep(clock, 200)) {
      if (await call().then(Boolean, (error: unknown) => tries > 100 && Promise.reject(error))) return;
    }
  };
  const strike = async ({ fault, on, atMs, forMs }: Strike): Promise<void> => {
    await sleep(clock, atMs);
    const { name: client, stop } = replicas[on]!;
    if (fault === "crash client") alive.delete(client);
    if (fault === "outage") {
      await Promise.all([0, 1, 2].map((member) => target.inject("pause member", { client, member }, forMs)));
    } else if (fault === "fill store") {
      await insist(() => operator.alarms.activate({ member: memberId(1n), alarm: "nospace" }));
      await sleep(clock, forMs);
      await insist(() => operator.alarms.disarm());
    } else if (fault === "revoke leases") {
      const { kvs } = await operator.get("q/workers/", { prefix: true, ...PATIENT });
      await Promise.allSettled(kvs.map(({ lease }) => operator.lease.revoke(lease)));
    } else if (fault === "deploy") void stop();
    else await target.inject(fault, { client, member: on }, forMs);
    if (fault === "deploy" || fault === "crash client") replicas[on] = await start(on, 5);
  };
  await Promise.all([...strikes.map(strike), sleep(clock, FAULTS_MS)]);

  await Promise.all([...alive.values()].map((stop) => stop()));
  // One more replica finishes what the others have left.
  const last = await start(0, 0);
  await service.drain(operator);
  await last.stop();
  await service.checkJobs(operator);
  await service.checkResults(operator, header.revision + 1);
}
