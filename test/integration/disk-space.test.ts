/**
 * Compaction reclaims the disk space of deleted and overwritten values.
 *
 * @module-tag nightly
 */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { Client } from "../../src/index.ts";
import { temporaryDir } from "../support/directory.ts";
import { openNode } from "../support/node.ts";

const VALUE_BYTES = 100_000;
const SLACK_BYTES = 64 << 20;

async function bytesIn(path: string): Promise<number> {
  let bytes = 0;
  for (const entry of await readdir(path, { withFileTypes: true }).catch(() => [])) {
    const at = join(path, entry.name);
    bytes += entry.isDirectory()
      ? await bytesIn(at)
      : await stat(at).then(
          ({ size }) => size,
          () => 0, // removed meanwhile
        );
  }
  return bytes;
}

/** The bytes by which the directory exceeds the limit for an idle member: twice the size in use, plus 64 MiB. */
async function excess(client: Client, dir: string): Promise<number> {
  const { result } = await client.request({ kind: "status" });
  return Math.max(0, (await bytesIn(dir)) - 2 * result.dbSizeInUse - SLACK_BYTES);
}

/** An incompressible value. */
function value(seed: number): Uint8Array {
  const bytes = new Uint8Array(VALUE_BYTES);
  let state = seed + 1;
  for (let i = 0; i < bytes.length; i++) {
    state = (Math.imul(state, 1_103_515_245) + 12_345) >>> 0;
    bytes[i] = state >>> 16;
  }
  return bytes;
}

async function putAll(client: Client, count: number, key: (i: number) => string): Promise<void> {
  for (let i = 0; i < count; i += 50) {
    await Promise.all(Array.from({ length: Math.min(50, count - i) }, (_, j) => client.put(key(i + j), value(i + j))));
  }
}

async function compactNow(client: Client): Promise<void> {
  const { header } = await client.get("k");
  await client.compact(header.revision, { physical: true });
}

const soon = { timeout: 20_000, interval: 100 };

test("deleted and compacted values free their disk space, also after a restart", async () => {
  const dir = temporaryDir();
  const node = await openNode({ dir });
  const client = node.client();
  await putAll(client, 1_500, (i) => `k${i}`);
  await client.delete("k", { prefix: true });
  await compactNow(client);
  await expect.poll(() => excess(client, dir), soon).toBe(0);
  await node.close();
  const again = await openNode({ dir });
  await expect.poll(() => excess(again.client(), dir), soon).toBe(0);
});

test("repeated overwrites use only the space of the live values", async () => {
  const dir = temporaryDir();
  const node = await openNode({ dir });
  const client = node.client();
  for (let round = 0; round < 3; round++) {
    await putAll(client, 500, (i) => `k${i % 25}`);
    await compactNow(client);
  }
  await expect.poll(() => excess(client, dir), soon).toBe(0);
  expect((await client.get("k", { prefix: true })).kvs.length).toBe(25);
});
