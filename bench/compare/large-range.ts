/**
 * The first keys, the last keys and the count of one large range, as the head of a queue or the end of a log needs them.
 * One client sends one request at a time, so the results are latencies.
 */
import { type Client, connect, type GetOptions, op } from "../../src/index.ts";
import { type Cluster, stopAll } from "./cluster.ts";
import type { Benchmark, Comparison } from "./comparison.ts";

const PREFIX = "queue/";
/** etcd's default limit of operations in a transaction is 128. */
const KEYS_PER_TXN = 100;
const FILL_CALLS = 20;
const CALL = { timeoutMs: 120_000 };
/** Only for the estimate of the duration. */
const FILL_PER_SECOND = 20_000;

export const [FIRST_TEN, LAST_TEN] = ["the first ten", "the last ten"];
/** It comes last, because it deletes the keys. */
const BEHIND_DELETED = "limit: 1, behind deleted keys";
const OPTIONS: Readonly<Record<string, GetOptions>> = {
  "limit: 1": { limit: 1 },
  countOnly: { countOnly: true },
  [FIRST_TEN]: { limit: 10 },
  [LAST_TEN]: { limit: 10, sort: { order: "descend" } },
  [BEHIND_DELETED]: { limit: 1 },
};
export const LARGE_RANGE_CASES: readonly string[] = Object.keys(OPTIONS);

const keyOf = (i: number): string => `${PREFIX}${String(i).padStart(9, "0")}`;

async function fill(client: Client, keys: number): Promise<void> {
  let next = 0;
  const loop = async (): Promise<void> => {
    while (next < keys) {
      const puts = Array.from({ length: Math.min(KEYS_PER_TXN, keys - next) }, () => op.put(keyOf(next++), "job"));
      await client
        .txn(CALL)
        .then(...puts)
        .commit();
    }
  };
  await Promise.all(Array.from({ length: FILL_CALLS }, loop));
}

/** The mean duration of calls, one after the other, for about `seconds`. */
async function meanMs(seconds: number, call: () => Promise<void>): Promise<number> {
  await call();
  const startedAt = performance.now();
  let calls = 0;
  do {
    await call();
    calls += 1;
  } while (performance.now() - startedAt < seconds * 1_000);
  return (performance.now() - startedAt) / calls;
}

async function measure(comparison: Comparison, clients: ReadonlyMap<string, Client>, keys: number): Promise<void> {
  const { sizes, progress } = comparison;
  for (const of of LARGE_RANGE_CASES) {
    const isBehindDeleted = of === BEHIND_DELETED;
    for (const client of isBehindDeleted ? clients.values() : []) {
      await client.put(keyOf(keys), "job", CALL);
      for (let from = 0; from < keys; from += 10_000) {
        await client.delete(keyOf(from), { ...CALL, rangeEnd: keyOf(Math.min(keys, from + 10_000)) });
      }
    }
    const options = { ...CALL, prefix: true, ...OPTIONS[of] };
    for (let round = 1; round <= sizes.rounds; round++) {
      for (const [name, client] of clients) {
        const ms = await meanMs(sizes.seconds, async () => {
          const { count } = await client.get(PREFIX, options);
          if (count !== (isBehindDeleted ? 1 : keys)) throw new Error(`${name} counts ${count} keys`);
        });
        comparison.add("large-range", of, name, { meanMs: ms });
        progress?.done(sizes.seconds, `${name}, ${of}: ${ms.toFixed(2)} ms`);
      }
    }
  }
}

export const largeRange: Benchmark = {
  name: "large-range",
  title: "the first keys, the last keys and the count of the largest range of --keys",
  columns: [{ metric: "meanMs", title: "mean ms" }],
  seconds: ({ sizes, contenders }) =>
    contenders.length *
    (Math.max(...sizes.keys) / FILL_PER_SECOND + LARGE_RANGE_CASES.length * sizes.rounds * sizes.seconds),
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const keys = Math.max(...sizes.keys);
    const clusters: Cluster[] = [];
    const clients = new Map<string, Client>();
    try {
      for (const contender of comparison.contenders) {
        const { name } = contender;
        const cluster = await contender.start(scratch, `large-range-${name}`, 3);
        clusters.push(cluster);
        const endpoints = [(await cluster.leader()).endpoint];
        const client = await connect({ endpoints, protocol: name === "etcd" ? "etcd" : "quorate" });
        clients.set(name, client);
        await fill(client, keys);
        progress?.done(keys / FILL_PER_SECOND, `${name}: filled`);
      }
      await measure(comparison, clients, keys);
    } finally {
      for (const client of clients.values()) await client.close();
      for (const cluster of clusters) await stopAll(cluster);
      scratch.empty();
    }
  },
};
