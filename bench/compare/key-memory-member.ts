/**
 * The process of key-memory.ts. It starts a member, writes keys, and prints the bytes that it uses then. Arguments: the
 * URL of a build's library, a data directory, the number of the first key, and the number after the last.
 */
import { setTimeout as delay } from "node:timers/promises";
import { keyOf } from "../support/keys.ts";

const [library, dir, from, to] = process.argv.slice(2) as [string, string, string, string];
const { Node, op } = (await import(library)) as typeof import("../../src/index.ts");

const KEYS_PER_TXN = 100;
const FILL_CALLS = 20;
/** The member flushes its state in this time. */
const REST_MS = 2_000;
const VALUE = new Uint8Array(256);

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

console.log(await run(Number(from), Number(to)));
