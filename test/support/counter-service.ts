/**
 * A service with counters and rate limits, and the check of what it was told. Most keys stay with one replica, so that its
 * client guesses. It also floods a spent limit, so that its client denies from memory.
 */
import { expect } from "vitest";
import { decodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { NO_LEASE } from "../../src/base/ids.ts";
import { type Client, increment, rateLimit } from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import type { Request } from "../../src/protocol/requests.ts";
import { historyOf } from "./job-history.ts";
import type { Strike } from "./job-programs.ts";

const LIMIT = 3;
/** No window of a flooded key ends during a run, so only a delete resets it. */
const [SHORT_MS, LONG_MS] = [300, 3_600_000];
/** Another client's delete counts after a second. The wall clock has whole milliseconds, and may be slewed. */
const STALE_MS = 1_020;

/** Only the writes of replica 1 and 2 have faults, so that replica 0 certainly guesses and denies from memory. */
export const COUNTER_SCRIPT: Strike[] = [
  { fault: ["swaps", "lose their responses"], on: 1, atMs: 500, forMs: 1_500 },
  { fault: ["swaps", "arrive late"], on: 2, atMs: 1_000, forMs: 1_000 },
  { fault: ["reads", "wait"], on: 2, atMs: 2_500, forMs: 1_200 },
];

/** `began` and `ended` are positions among the events of all replicas. A call that may still be applied has not ended. */
interface Call {
  readonly key: string;
  readonly client: Client;
  readonly began: number;
  readonly beganAt: number;
  ended: number;
  endedAt: number;
  result: number | "allowed" | "denied" | "deleted" | "rejected" | "unknown";
}

export class CounterService {
  areJobsHanging = false;
  wasFull = false;
  /** How often a run has met the paths that it is there for. */
  readonly reached = { rightGuesses: 0, wrongGuesses: 0, denialsFromMemory: 0 };
  readonly #calls: Call[] = [];
  readonly #deletes: Call[] = [];
  #events = 0;
  #replicas = 0;

  /** Starts a replica. Returns a function that stops it. */
  start(client: Client, requests: number): () => Promise<void> {
    const stop = new AbortController();
    const serving = requests > 0 ? this.#serve(client, this.#replicas++, stop.signal) : undefined;
    return async () => {
      stop.abort();
      await Promise.all([client.close(), serving]);
    };
  }

  async #serve(client: Client, replica: number, stopped: AbortSignal): Promise<void> {
    const { clock, random } = client.host;
    const requestsFor = this.#observe(client);
    const count = (key: string, signal?: AbortSignal) =>
      this.#record(this.#calls, client, key, () => increment(client, key, { signal }));
    const limit = (key: string, windowMs: number) =>
      this.#record(this.#calls, client, key, async () => {
        const before = requestsFor(key);
        const { allowed } = await rateLimit(client, key, { limit: LIMIT, windowMs });
        if (!allowed && requestsFor(key) === before) this.reached.denialsFromMemory += 1;
        return allowed ? "allowed" : "denied";
      });
    const reset = (key: string, prefix: boolean) =>
      this.#record(this.#deletes, client, key, () => client.delete(key, { prefix }).then(() => "deleted"));
    // A replica takes the keys of the one that it replaces, or shares those of another.
    const [own, next] = [replica % 3, (replica + 1) % 3];
    for (let i = 0; !stopped.aborted; i++) {
      const sometimes = (one: number, call: () => Promise<void>) => (random.next() * one < 1 ? call() : undefined);
      const impatient = new AbortController();
      clock.after(6 * random.next(), () => impatient.abort());
      await Promise.all([
        count(`counter/${own}`),
        sometimes(8, () => count(`counter/${own}`, impatient.signal)),
        sometimes(12, () => count(`counter/${next}`)),
        limit(`rate/short/${own}`, SHORT_MS),
        sometimes(12, () => limit(`rate/short/${next}`, SHORT_MS)),
        limit(`rate/long/own/${own}`, LONG_MS),
        limit(`rate/long/other/${own}`, LONG_MS),
        sometimes(8, () => reset(`rate/long/own/${own}`, i % 2 === 0)),
        i === 15 ? reset(`rate/long/other/${next}`, false) : undefined,
      ]);
      await sleep(clock, 100 * random.next());
    }
  }

  async #record(list: Call[], client: Client, key: string, run: () => Promise<Call["result"]>): Promise<void> {
    const { clock } = client.host;
    const [began, beganAt] = [this.#events++, clock.wallNow()];
    const call: Call = { key, client, began, beganAt, ended: Infinity, endedAt: Infinity, result: "unknown" };
    list.push(call);
    call.result = await run().catch((error: unknown) => {
      if (!StoreError.is(error)) throw error;
      return error.outcome === "rejected" ? "rejected" : "unknown";
    });
    if (call.result !== "unknown") [call.ended, call.endedAt] = [this.#events++, clock.wallNow()];
  }

  /** Counts the guesses: swaps that follow neither a read nor a failed swap. Returns the number of requests for a key. */
  #observe(client: Client): (key: string) => number {
    const [send, requests, read] = [client.send.bind(client), new Map<string, number>(), new Set<string>()];
    const observed = async (request: Request, options: object) => {
      if (request.kind !== "txn" && request.kind !== "range") return await send(request, options);
      const key = decodeUtf8(request.kind === "txn" ? request.compare[0]!.key : request.key);
      const isGuess = !read.delete(key);
      const response = await send(request, options).finally(() => requests.set(key, (requests.get(key) ?? 0) + 1));
      const { result } = response;
      if (result.kind === "range" || !result.succeeded) read.add(key);
      if (result.kind === "txn" && isGuess) this.reached[result.succeeded ? "rightGuesses" : "wrongGuesses"] += 1;
      return response;
    };
    Object.assign(client, { send: observed });
    return (key) => requests.get(key) ?? 0;
  }

  /** A copy of the request that raised the alarm can arrive late, through a member that was paused. */
  async drain(operator: Client): Promise<void> {
    if (this.wasFull) await operator.alarms.disarm().catch(() => {});
  }

  /** No number was given twice, and each denial had a reason. */
  async checkJobs(operator: Client): Promise<void> {
    for (const [key, calls] of Map.groupBy(this.#calls, (call) => call.key)) {
      const counted = calls.filter(({ result }) => result !== "rejected" && result !== "denied");
      if (key.startsWith("counter/")) {
        const numbers = calls.flatMap(({ result }) => (typeof result === "number" ? [result] : []));
        const value = Number((await operator.getText(key, { timeoutMs: 60_000 })) ?? 0);
        expect(new Set(numbers).size, `a number of ${key} was given twice`).toBe(numbers.length);
        expect(value, `${key} has lost a write`).toBeGreaterThanOrEqual(Math.max(0, ...numbers));
        expect(value, `a call has counted twice in ${key}, or was not rejected`).toBeLessThanOrEqual(counted.length);
        continue;
      }
      for (const denial of calls.filter(({ result }) => result === "denied")) {
        const isKnown = (one: Call): boolean =>
          one.client === denial.client ? one.ended < denial.began : one.endedAt + STALE_MS < denial.beganAt;
        const reset = this.#deletes.findLast((one) => one.key === key && one.result === "deleted" && isKnown(one));
        const since = counted.filter(({ began, ended }) => began < denial.ended && ended > (reset?.began ?? -1));
        if (since.length < LIMIT) expect.fail(`${key} has denied a call after only ${since.length} since its delete`);
      }
    }
  }

  /** No window allows more than its limit, begins early, or lacks a lease. Each allowed call is in a window. */
  async checkResults(operator: Client, startRevision: number): Promise<void> {
    const changes = (await historyOf(operator, startRevision)).flat();
    for (const [key, calls] of Map.groupBy(this.#calls, (call) => call.key)) {
      if (!key.startsWith("rate/")) continue;
      const none = { used: 0, until: -Infinity, windowMs: 0 };
      let [last, total] = [none, 0];
      for (const { isPut, kv } of changes.filter((change) => change.kv.keyText() === key)) {
        const window = isPut ? kv.json<typeof none>() : none;
        if (isPut) {
          const isNew = window.until !== last.until;
          if (isNew) expect(window.until - last.until, "windows overlap").toBeGreaterThanOrEqual(window.windowMs);
          else expect(window.used, "a write has counted nothing").toBeGreaterThan(last.used);
          expect(window.used).toBeLessThanOrEqual(LIMIT);
          expect(kv.lease, `${key} never expires`).not.toBe(NO_LEASE);
          total += window.used - (isNew ? 0 : last.used);
        }
        last = window;
      }
      const allowed = calls.filter(({ result }) => result === "allowed").length;
      const unknown = calls.filter(({ result }) => result === "unknown").length;
      expect(total, `${key} has allowed a call without counting it`).toBeGreaterThanOrEqual(allowed);
      expect(total, `${key} has counted a call twice, or a denied one`).toBeLessThanOrEqual(allowed + unknown);
    }
  }
}
