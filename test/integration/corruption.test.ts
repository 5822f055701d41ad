/**
 * Disk corruption: a member starts on a directory with one flipped byte, or one missing or truncated file. It must
 * serve every acknowledged write, or fail to start with a specific error, twice in a row.
 * test/unit/storage/corruption.test.ts tests the storage layer alone, more densely.
 *
 * @module-tag slow
 */

import { cp, readdir, readFile, rm, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { decodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { prng, randomInt } from "../../src/base/prng.ts";
import { Node } from "../../src/embed/node.ts";
import { budget } from "../support/budget.ts";
import { temporaryDir } from "../support/directory.ts";
import { testSeed } from "../support/seed.ts";

const seed = testSeed();
const KEYS = 150;
const FLIPS_PER_FILE = budget(1, 3);
const CORRUPTION_CODES = ["WAL_CORRUPT", "STATE_CORRUPT", "MEMBER_DATA_LOST"];

const root = temporaryDir(afterAll);
let image = join(root, "image");
let files: readonly { readonly path: string; readonly size: number }[] = [];
let revision = 0;
let copies = 0;

async function filesOf(directory: string): Promise<{ path: string; size: number }[]> {
  const entries = await readdir(directory, { recursive: true, withFileTypes: true });
  const found: { path: string; size: number }[] = [];
  for (const entry of entries) {
    if (!entry.isFile() || entry.name === "LOCK" || entry.name.startsWith("LOG")) continue;
    const path = join(entry.parentPath, entry.name);
    found.push({ path: path.slice(directory.length + 1), size: (await readFile(path)).length });
  }
  return found.sort((a, b) => (a.path < b.path ? -1 : 1));
}

beforeAll(async () => {
  // Each run turns the logs of the previous one into tables. The last run ends without a flush, like a killed process.
  for (let life = 0; life < 3; life++) {
    const node = await Node.open({ dir: image, flushIntervalMs: 60_000 });
    const client = node.client();
    const puts = [];
    for (let i = life; i < KEYS; i += 3) puts.push(client.put(`key${i}`, `value ${i} of life ${life}`));
    await Promise.all(puts);
    revision = (await client.get("key0")).header.revision;
    if (life === 2) await cp(image, join(root, "killed"), { recursive: true });
    await node.close();
  }
  image = join(root, "killed");
  files = await filesOf(image);
});

/** Returns `undefined` if all data is there, or the error code of the failed start. Throws on wrong data. */
async function start(dir: string): Promise<string | undefined> {
  let node: Node;
  try {
    node = await Node.open({ dir });
  } catch (error) {
    if (StoreError.is(error) && CORRUPTION_CODES.includes(error.code)) return error.code;
    throw error;
  }
  try {
    const { kvs, header } = await node.client().get("key", { prefix: true });
    expect(header.revision).toBeGreaterThanOrEqual(revision);
    expect(kvs.length).toBe(KEYS);
    for (const kv of kvs) {
      const i = Number(decodeUtf8(kv.key).slice(3));
      expect(kv.text()).toBe(`value ${i} of life ${i % 3}`);
    }
    return undefined;
  } finally {
    await node.close();
  }
}

async function withCorruption(damage: (dir: string) => Promise<void>): Promise<string | undefined> {
  copies += 1;
  const dir = join(root, `copy${copies}`);
  await cp(image, dir, { recursive: true });
  try {
    await damage(dir);
    const first = await start(dir);
    const second = await start(dir);
    if (first !== undefined) expect(second, `refused with ${first} at first`).toBeDefined();
    return first;
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

test("the intact directory opens", async () => {
  expect(await withCorruption(async () => {})).toBeUndefined();
  expect(files.map(({ path }) => path).filter((path) => path.startsWith("wal/")).length).toBeGreaterThan(2);
});

test(`a flipped byte in any file is recovered from or detected (seed ${seed})`, async () => {
  const random = prng(seed);
  const rejected = new Set<string>();
  for (const { path, size } of files) {
    for (let i = 0; i < Math.min(FLIPS_PER_FILE, size); i++) {
      const offset = randomInt(random, 0, size - 1);
      const bit = 1 << randomInt(random, 0, 7);
      const code = await withCorruption(async (dir) => {
        const bytes = await readFile(join(dir, path));
        bytes[offset]! ^= bit;
        await writeFile(join(dir, path), bytes);
      }).catch((error: unknown) => {
        throw new Error(
          `byte ${offset} of ${path} xor ${bit}: ${error instanceof Error ? error.message : String(error)}`,
          { cause: error },
        );
      });
      if (code !== undefined) rejected.add(code);
    }
  }
  expect([...rejected].sort()).toEqual(["STATE_CORRUPT", "WAL_CORRUPT"]);
}, 240_000);

test("a missing or truncated file is recovered from or detected", async () => {
  for (const { path, size } of files) {
    const ways: readonly (readonly [string, (file: string) => Promise<void>])[] = [
      ["gone", (file) => rm(file)],
      ["half", (file) => truncate(file, Math.floor(size / 2))],
    ];
    for (const [what, how] of ways) {
      if (size === 0 && what !== "gone") continue;
      await withCorruption((dir) => how(join(dir, path))).catch((error: unknown) => {
        throw new Error(`${path} ${what}: ${error instanceof Error ? error.message : String(error)}`, { cause: error });
      });
    }
  }
}, 240_000);

test("the error of a single member does not advise deleting the only copy", async () => {
  const dir = join(root, "alone");
  await cp(image, dir, { recursive: true });
  await truncate(join(dir, "tail"), 0);
  const error = await Node.open({ dir }).then(
    () => "",
    (error: Error) => error.message,
  );
  expect(error).toMatch(/: restore a snapshot into another directory, and keep this one until then\. If it has other/);
});
