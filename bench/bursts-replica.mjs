// The replica of bursts.ts. A load that has a failed call ends the process, so that it gives no result.
import { setTimeout as sleep } from "node:timers/promises";

const { module, memoryLimitBytes, options } = JSON.parse(process.argv[2]);
process.constrainedMemory = () => memoryLimitBytes;
const { Node, withLock } = await import(module);

const node = await Node.open({ ...options, autopilot: true });
const client = node.client();
const patient = { timeoutMs: 120_000 };
/** By then, each waiter has its key in the queue. */
const ENQUEUE_MS = 5_000;

const atOnce = (count, call) => Promise.all(Array.from({ length: count }, (_, i) => call(i)));

async function openWatches(count, prefix) {
  const watches = [];
  while (watches.length < count) {
    const batch = Array.from({ length: 50 }, () => client.watch(prefix, { prefix: true }));
    await Promise.all(batch.map((watch) => watch.opened()));
    watches.push(...batch);
  }
  return watches;
}

async function readEvents(watch, count) {
  let left = count;
  for await (const { events } of watch) {
    left -= events.length;
    if (left <= 0) return;
  }
  throw new Error(`a watch has ended ${left} events early`);
}

function liveHeap() {
  // The first collection only runs the finalizers.
  globalThis.gc();
  globalThis.gc();
  return process.memoryUsage().heapUsed;
}

/** Each prepares its load, and returns the part to measure. */
const LOADS = {
  async reads() {
    for (let i = 0; i < 100; i++) await client.put(`items/${i}`, "v".repeat(10_000), patient);
    const read = async () => void (await client.get("items/", { prefix: true, ...patient }));
    return async () => void (await atOnce(300, read));
  },
  async fanOut() {
    const watches = await openWatches(2_000, "page");
    const reading = Promise.all(watches.map((watch) => readEvents(watch, 2)));
    return async () => {
      await client.put("page", "a".repeat(80_000), patient);
      await client.put("page", "b".repeat(80_000), patient);
      await reading;
    };
  },
  async stalled() {
    const watches = await openWatches(150, "rows/");
    return async () => {
      for (let i = 0; i < 1_000; i++) await client.put(`rows/${i}`, "v".repeat(200), patient);
      for (const watch of watches) await readEvents(watch, 1_000);
    };
  },
  async waiters() {
    const wait = () => withLock(client, "locks/busy", () => {});
    await atOnce(300, wait);
    const release = await new Promise((onHeld) => withLock(client, "locks/busy", () => new Promise(onHeld)));
    return async () => {
      const before = liveHeap();
      const waiting = atOnce(1_500, wait);
      await sleep(ENQUEUE_MS);
      const bytes = Math.round((liveHeap() - before) / 1_500);
      release();
      await waiting;
      return bytes;
    };
  },
};

let prepared;
const COMMANDS = {
  ready: () => node.ready(),
  async prepare(load) {
    prepared = await LOADS[load]();
  },
  run: () => prepared(),
};

process.on("message", async ({ command, args }) => process.send({ result: await COMMANDS[command](...args) }));
// The benchmark has died.
process.on("disconnect", () => process.kill(process.pid, "SIGKILL"));
process.send({});
