/**
 * One member with many keys, which were written in random order: how long it takes to start, to list keys and to copy
 * them to a new member, and the peaks of its memory meanwhile. The contenders take turns at each step.
 */
import { setTimeout as delay } from "node:timers/promises";
import { type Client, connect, op } from "../../src/index.ts";
import { anonymousMb, cpuSeconds } from "../../test/support/process-stats.ts";
import { keyOf } from "../support/keys.ts";
import { formatNumber } from "../support/statistics.ts";
import type { Member } from "./cluster.ts";
import type { Benchmark, Comparison, Running } from "./comparison.ts";
import { keysCase } from "./growth.ts";

const VALUE = new Uint8Array(100);
/** etcd's default limit of operations in a transaction is 128. */
const KEYS_PER_TXN = 100;
const FILL_CALLS = 20;
const RECENT_WRITES = 20_000;
const LISTED_KEYS = 200_000;
const CALL = { timeoutMs: 300_000 };
const POLL_MS = 20;
/** A member is idle if it takes less than this share of one CPU, for a second. */
const IDLE_SHARE = 0.05;
/** Only for the estimate of the duration. */
const KEYS_PER_SECOND = 40_000;

const STEPS = {
  fill: "fill",
  stop: "clean stop",
  restart: "restart",
  list: "list of up to 200,000 keys",
  crash: "restart after kill -9",
  newMember: "new member",
} as const;

export const largeStore: Benchmark = {
  name: "large-store",
  title: "one member with --large-keys keys of 100 B: time until it serves, and memory without mapped files",
  columns: [
    { metric: "elapsedMs", title: "ms" },
    { metric: "cpuMs", title: "member's CPU ms" },
    { metric: "peakMb", title: "peak MB" },
  ],
  seconds: ({ sizes, contenders }) =>
    sizes.largeKeys.reduce((sum, keys) => sum + keys / KEYS_PER_SECOND, 0) * contenders.length * (1 + sizes.rounds),
  run: async (comparison) => {
    const { sizes, contenders } = comparison;
    for (const keys of sizes.largeKeys) {
      await comparison.withClusters(contenders, 1, async (running) => {
        const stores = running.map((one) => new LargeStore(comparison, one, keys));
        for (const store of stores) await store.fill();
        for (let round = 0; round < sizes.rounds; round++) {
          for (const step of ["restartAndList", "crash", "addMember"] as const) {
            for (const store of stores) await store[step]();
          }
        }
      });
    }
  },
};

class LargeStore {
  readonly #comparison: Comparison;
  readonly #running: Running;
  readonly #member: Member;
  readonly #keys: number;
  #written = 0;

  constructor(comparison: Comparison, running: Running, keys: number) {
    this.#comparison = comparison;
    this.#running = running;
    this.#member = running.cluster.members[0]!;
    this.#keys = keys;
  }

  async fill(): Promise<void> {
    await this.#measure(STEPS.fill, this.#member, () => this.#write(this.#keys));
    await this.#idle();
  }

  /** The list follows the restart at once, so that no value is cached. */
  async restartAndList(): Promise<void> {
    const startedAt = performance.now();
    await this.#member.stop();
    this.#add(STEPS.stop, { elapsedMs: performance.now() - startedAt });
    await this.#start(STEPS.restart);
    await using client = await this.#connect(this.#member);
    await this.#measure(STEPS.list, this.#member, async () => {
      let left = Math.min(LISTED_KEYS, this.#keys);
      for await (const _ of client.list("", CALL)) if (--left === 0) return;
      throw new Error(`the list lacks ${left} keys`);
    });
    await this.#idle();
  }

  async crash(): Promise<void> {
    await this.#write(RECENT_WRITES);
    await this.#member.stop("SIGKILL");
    await this.#start(STEPS.crash);
    await this.#idle();
  }

  async addMember(): Promise<void> {
    await using learner = await this.#running.cluster.addLearner();
    const hasNewestKey = async (): Promise<boolean> => {
      await using client = await this.#connect(learner.member);
      return (await client.get(keyOf(this.#written - 1), { serializable: true, timeoutMs: 1_000 })).count === 1;
    };
    await this.#measure(STEPS.newMember, learner.member, async () => {
      const limit = performance.now() + CALL.timeoutMs;
      while (!(await hasNewestKey().catch(() => false))) {
        if (performance.now() > limit) throw new Error("the new member did not catch up");
        await delay(5 * POLL_MS);
      }
    });
  }

  #start(step: string): Promise<void> {
    this.#member.start();
    return this.#measure(step, this.#member, () => this.#member.ready());
  }

  #connect({ endpoint }: Member): Promise<Client> {
    const protocol = this.#running.contender.name === "etcd" ? "etcd" : "quorate";
    return connect({ endpoints: [endpoint], protocol });
  }

  async #write(count: number): Promise<void> {
    await using client = await this.#connect(this.#member);
    const end = this.#written + count;
    const loop = async (): Promise<void> => {
      while (this.#written < end) {
        const length = Math.min(KEYS_PER_TXN, end - this.#written);
        const puts = Array.from({ length }, () => op.put(keyOf(this.#written++), VALUE));
        await client
          .txn(CALL)
          .then(...puts)
          .commit();
      }
    };
    await Promise.all(Array.from({ length: FILL_CALLS }, loop));
  }

  /** Waits for the member's background work, which would slow down the next contender. */
  async #idle(): Promise<void> {
    for (let before = -1; cpuSeconds(this.#member.pid) - before > IDLE_SHARE; await delay(1_000)) {
      before = cpuSeconds(this.#member.pid);
    }
  }

  async #measure(step: string, { pid }: Member, work: () => Promise<void>): Promise<void> {
    const [startedAt, cpuBefore] = [performance.now(), cpuSeconds(pid)];
    let peakMb = 0;
    const sample = (): void => {
      peakMb = Math.max(peakMb, anonymousMb(pid));
    };
    const timer = setInterval(sample, POLL_MS);
    await work().finally(() => clearInterval(timer));
    sample();
    this.#add(step, { elapsedMs: performance.now() - startedAt, cpuMs: 1_000 * (cpuSeconds(pid) - cpuBefore), peakMb });
  }

  #add(step: string, metrics: { readonly elapsedMs: number } & Readonly<Record<string, number>>): void {
    const { name } = this.#running.contender;
    const of = `${keysCase(this.#keys)}, ${step}`;
    this.#comparison.add("large-store", of, name, metrics);
    const share = step === STEPS.fill ? 1 : 1 / 5;
    this.#comparison.progress?.done(
      (share * this.#keys) / KEYS_PER_SECOND,
      `${name}, ${of}: ${formatNumber(metrics.elapsedMs)} ms`,
    );
  }
}
