/** Uploads 200 MB to the backup URL in its argument. Prints by how many bytes its resident memory has grown at the peak. */
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { openBackupUrl } from "../../src/platform/node/backup-url.ts";

const CHUNK = randomBytes(100_000);

async function main(): Promise<void> {
  const target = await openBackupUrl(process.argv[2]!);
  const { signal } = new AbortController();
  async function* chunks(count: number): AsyncGenerator<Uint8Array> {
    for (let i = 0; i < count; i++) yield CHUNK;
  }
  await target.put("small", chunks(1), signal);
  gc!();
  // Other threads return the freed pages.
  await sleep(500);
  const before = process.memoryUsage.rss();
  let peak = before;
  setInterval(() => (peak = Math.max(peak, process.memoryUsage.rss())), 2).unref();
  await target.put("large", chunks(2_000), signal);
  console.log(`${peak - before}`);
}

void main();
