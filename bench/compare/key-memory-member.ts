/**
 * The process of key-memory.ts. Arguments: the URL of a build's library, a data directory, and the number of keys. It
 * measures at half of the keys and at all of them, so that caches of a fixed size cancel out.
 */
import { setTimeout as delay } from "node:timers/promises";
import { keyOf } from "../support/keys.ts";

const [library, dir, count] = process.argv.slice(2) as [string, string, string];
const { Node, op } = (await import(library)) as typeof import("../../src/index.ts");

const KEYS_PER_TXN = 100;
const FILL_CALLS = 20;
/** The member flushes its state in this time. */
const REST_MS = 2_000;
const VALUE = new Uint8Array(256);
const half = Number(count) / 2;

async function usedBytes(): Promise<number> {
  await delay(REST_MS);
  // The memory of a buffer is released in the background, after the collection.
  for (let i = 0; i < 3; i++) {
    gc!();
    await delay(100);
  }
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

/** Starts the member, writes the keys from `first` to `end`, and measures. */
async function run(first: number, end: number): Promise<number> {
  await using node = await Node.open({ dir, quotaBackendBytes: -1 });
  const client = node.client();
  let next = first;
  const loop = async (): Promise<void> => {
    while (next < end) {
      const puts = Array.from({ length: Math.min(KEYS_PER_TXN, end - next) }, () => op.put(keyOf(next++), VALUE));
      await client
        .txn({ timeoutMs: 120_000 })
        .then(...puts)
        .commit();
    }
  };
  await Promise.all(Array.from({ length: FILL_CALLS }, loop));
  return await usedBytes();
}

const before = { written: await run(0, half), restarted: await run(0, 0) };
const after = { written: await run(half, 2 * half), restarted: await run(0, 0) };
console.log(
  JSON.stringify({
    written: (after.written - before.written) / half,
    restarted: (after.restarted - before.restarted) / half,
  }),
);
