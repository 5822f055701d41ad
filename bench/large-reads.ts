/**
 * `node bench/large-reads.ts`: for each form of a large read, the longest iteration of the event loop, the longest one
 * without a garbage collection, and the CPU time. Member and client share this process, so an iteration has the work of
 * both. It counts the thread's CPU time, which depends little on other processes. The figures are medians of the rounds
 * after a warm-up.
 */
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import Table from "cli-table3";
import { flags } from "../scripts/arguments.ts";
import type * as Quorate from "../src/index.ts";
import { built } from "../test/support/build.ts";
import { generator } from "./support/keys.ts";
import { Scratch } from "./support/scratch.ts";
import { median } from "./support/statistics.ts";

const { values } = flags({
  options: {
    keys: { type: "string", default: "100000" },
    bytes: { type: "string", default: "200" },
    rounds: { type: "string", default: "3" },
    /** Default: all. */
    forms: { type: "string" },
    interfaces: { type: "string", default: "embedded,websocket,grpc" },
    /** Runs the member in a worker thread. */
    thread: { type: "boolean", default: false },
    /** The URL of another build's `dist/index.mjs`. */
    library: { type: "string" },
  },
});
const [KEYS, BYTES, ROUNDS] = [Number(values.keys), Number(values.bytes), Number(values.rounds)];
const ALL = { prefix: true } as const;
const timeoutMs = 120_000;

if (values.library === undefined) built();
const library = (await import(values.library ?? new URL("../dist/index.mjs", import.meta.url).href)) as typeof Quorate;
const { ConfigWatcher, connect, Node, op } = library;

await using scratch = new Scratch("large-reads");
const dir = join(scratch.dir, "member");
await using node = await Node.open({ dir, thread: values.thread, listenClientUrl: "ws://127.0.0.1:0" });
await using writer = node.client();
let firstRevision = 0;

/** Writes the keys in scattered order. */
async function fill(): Promise<void> {
  const random = generator(1);
  firstRevision = (await writer.get("none")).header.revision + 1;
  for (let from = 0; from < KEYS; from += 100) {
    const puts = Array.from({ length: Math.min(100, KEYS - from) }, (_, i) =>
      op.put(`k/${((from + i) * 1_000_003) % KEYS}`, `"${String(random(1e9)).padEnd(BYTES - 2, "x")}"`),
    );
    await writer
      .txn()
      .then(...puts)
      .commit();
  }
}

/** Each resolves to the key-values that it got, unless it has read them itself. */
const FORMS: Record<string, (client: Quorate.Client) => Promise<readonly Quorate.StoredKeyValue[]>> = {
  get: async (client) => (await client.get("k/", ALL)).kvs,
  "three-gets": async (client) => (await Promise.all([1, 2, 3].map(() => client.get("k/", ALL))))[0]!.kvs,
  "keys-only": async (client) => (await client.get("k/", { ...ALL, keysOnly: true })).kvs,
  "by-value": async (client) => (await client.get("k/", { ...ALL, sort: { by: "value" } })).kvs,
  "by-revision": async (client) => (await client.get("k/", { ...ALL, sort: { by: "mod" } })).kvs,
  txn: async (client) => (await client.txn().then(op.get("k/", ALL)).commit()).results[0].kvs,
  namespace: async (client) => (await client.namespace("k").txn().then(op.get("/", ALL)).commit()).results[0].kvs,
  list: async (client) => {
    for await (const kv of client.list("k/")) read(kv);
    return [];
  },
  config: async (client) => {
    await (await ConfigWatcher.open(client, "k/", String, ALL)).close();
    return [];
  },
  replay: async (client) => {
    let count = 0;
    for await (const { events } of client.watch("k/", { ...ALL, startRevision: firstRevision })) {
      for (const { kv } of events) read(kv);
      if ((count += events.length) >= KEYS) break;
    }
    return [];
  },
  hash: (client) => client.hashKv(node.clientUrl!).then(() => []),
  delete: async (client) => (await client.delete("k/", { ...ALL, prevKv: true })).prevKvs,
};

const read = (kv: Quorate.StoredKeyValue): number => kv.keyText().length + kv.text().length;
const msOf = ({ user, system }: NodeJS.CpuUsage): number => (user + system) / 1_000;

async function measure(run: () => Promise<readonly Quorate.StoredKeyValue[]>): Promise<number[]> {
  const collectedAt: number[] = [];
  const observer = new PerformanceObserver((list) => collectedAt.push(...list.getEntries().map((gc) => gc.startTime)));
  observer.observe({ type: "gc" });
  const before = msOf(process.cpuUsage());
  const samples: { readonly at: number; readonly cpuMs: number }[] = [];
  const sample = (): void => void samples.push({ at: performance.now(), cpuMs: msOf(process.threadCpuUsage()) });
  sample();
  const timer = setInterval(sample, 1);
  const kvs = await run().finally(() => clearInterval(timer));
  sample();
  kvs.forEach(read);
  const cpuMs = msOf(process.cpuUsage()) - before;
  // Node.js reports a collection in a later iteration.
  await setImmediate();
  collectedAt.push(...observer.takeRecords().map((gc) => gc.startTime));
  observer.disconnect();
  const iterations = samples.slice(1).map((end, i) => ({
    ms: end.cpuMs - samples[i]!.cpuMs,
    hasGc: collectedAt.some((at) => at >= samples[i]!.at && at < end.at),
  }));
  const longest = (some: typeof iterations): number => Math.max(0, ...some.map(({ ms }) => ms));
  return [longest(iterations), longest(iterations.filter(({ hasGc }) => !hasGc)), cpuMs];
}

await fill();
const interfaces = values.interfaces.split(",");
const table = new Table({
  head: ["longest / without GC / CPU, ms", ...interfaces],
  style: { head: [], compact: true },
});
for (const form of values.forms?.split(",") ?? Object.keys(FORMS)) {
  const cells: string[] = [];
  for (const name of interfaces) {
    const remote = {
      endpoints: [node.clientUrl!.replace("ws:", "http:")],
      protocol: name === "grpc" ? "etcd" : "quorate",
      timeoutMs,
    } as const;
    await using client = name === "embedded" ? node.client() : await connect(remote);
    const rounds: number[][] = [];
    for (let round = -2; round < ROUNDS; round++) {
      const figures = await measure(() => FORMS[form]!(client));
      if (round >= 0) rounds.push(figures);
      if (form === "delete") await fill();
    }
    cells.push([0, 1, 2].map((i) => Math.round(median(rounds.map((figures) => figures[i]!)))).join(" / "));
  }
  table.push([form, ...cells]);
}
console.log(table.toString());
