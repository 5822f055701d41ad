/**
 * Corruption anywhere in a real data directory: one wrong byte, or a missing or truncated file. A restart either finds
 * everything that was acknowledged, or fails with a specific error, and fails again the next time. It never serves
 * wrong data (docs/internals/spec/member.md#storage, B38, N14).
 *
 * @module-tag slow
 */

import { linkSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { mkdir, readdir, readFile, rm, stat, truncate, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { prng, type RandomSource, randomInt } from "../../../src/base/prng.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { budget } from "../../support/budget.ts";
import { fastDirectory, temporaryDir } from "../../support/directory.ts";
import { testSeed } from "../../support/seed.ts";
import { at, create, expectRecords, restart, resume, run } from "../../support/storage-member.ts";

const seed = testSeed();
/** Entries 1 to LAST were acknowledged. */
const LAST = 400;
const CORRUPTION_CODES = ["WAL_CORRUPT", "STATE_CORRUPT"];

const root = temporaryDir(afterAll, fastDirectory());
const image = join(root, "image");
/** Relative paths of all files of the image, with their sizes. */
let files: { readonly path: string; readonly size: number }[];

async function listFiles(directory: string, below = ""): Promise<{ path: string; size: number }[]> {
  const found: { path: string; size: number }[] = [];
  for (const name of (await readdir(join(directory, below))).sort()) {
    const path = below === "" ? name : `${below}/${name}`;
    const stats = await stat(join(directory, path));
    if (stats.isDirectory()) found.push(...(await listFiles(directory, path)));
    else found.push({ path, size: stats.size });
  }
  return found;
}

/**
 * Builds the image in three runs. Each open turns LevelDB's log into a table, and the last run leaves a long log in
 * both databases.
 */
async function build(directory: string): Promise<void> {
  const disk = new NodeDisk(directory);
  await create(disk);
  for (const [from, to, releaseTo] of [
    [1, 100, 40],
    [101, 175, 90],
    [176, LAST, 200],
  ] as const) {
    const dir = await resume(disk);
    for (let first = from; first <= to; first += 25) {
      const end = Math.min(first + 24, to);
      await run(dir, first, end);
      // Skip the last flush, so that a restart has something to replay.
      if (end < to) await dir.state.flush(at(end, 1));
      if (dir.state.appliedIndex >= releaseTo) dir.wal.compact(at(releaseTo, 1));
    }
    await dir.close();
  }
}

/** `undefined` if everything was recovered, otherwise the error code. */
async function outcome(directory: string): Promise<string | undefined> {
  try {
    const { last, records } = await restart(new NodeDisk(directory));
    expect(last).toBe(LAST);
    expectRecords(records, LAST);
    return undefined;
  } catch (error) {
    if (StoreError.is(error) && CORRUPTION_CODES.includes(error.code)) return error.code;
    throw error;
  }
}

let copies = 0;

/**
 * Copies the image with hard links, because LevelDB never writes to a file of an earlier run. `tail` is written in
 * place. Synchronous calls take a fraction of the CPU time.
 */
function copyImage(): string {
  const directory = join(root, `copy-${copies++}`);
  for (const name of new Set(files.map(({ path }) => dirname(path))))
    mkdirSync(join(directory, name), { recursive: true });
  for (const { path } of files) {
    const [from, to] = [join(image, path), join(directory, path)];
    // A lock belongs to the inode, so hard links would share it.
    if (path === "tail" || kindOf(path) === "lock") writeFileSync(to, readFileSync(from));
    else linkSync(from, to);
  }
  return directory;
}

/** Replaces the hard link `file` with a private copy. */
async function own(file: string): Promise<void> {
  const bytes = await readFile(file);
  await rm(file);
  await writeFile(file, bytes);
}

/**
 * The outcome of a restart after `corrupt` corrupts a copy of the image. With `twice`, a failed startup must also fail a
 * second time.
 */
async function afterCorruption(
  corrupt: (directory: string) => Promise<void>,
  twice: boolean = true,
): Promise<string | undefined> {
  const directory = copyImage();
  try {
    await corrupt(directory);
    const first = await outcome(directory);
    if (first !== undefined && twice)
      expect(await outcome(directory), `refused with ${first}, then started`).toBeDefined();
    return first;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

async function flip(file: string, byte: number, bit: number): Promise<void> {
  await own(file);
  const bytes = await readFile(file);
  bytes[byte]! ^= 1 << bit;
  await writeFile(file, bytes);
}

function kindOf(path: string): string {
  if (path === "tail") return path;
  if (path.startsWith("lock/")) return "lock";
  const [directory, name] = [path.split("/")[0], path.split("/").at(-1)!];
  const kind = name.endsWith(".ldb") ? "table" : name.endsWith(".log") ? "log" : name.replace(/-\d+$/, "");
  return `${directory === "wal" ? "wal" : "state"} ${kind}`;
}

function filesOf(kind: string): readonly { readonly path: string; readonly size: number }[] {
  return files.filter(({ path, size }) => kindOf(path) === kind && size > 0);
}

beforeAll(async () => {
  await mkdir(image);
  await build(image);
  files = await listFiles(image);
});

/** Flips one bit at a time, spread over the files of a kind. Returns the count of each outcome. */
async function flips(
  kind: string,
  count: number,
  place: (random: RandomSource, size: number) => number,
): Promise<Record<string, number>> {
  const random = prng(seed + count);
  const all = filesOf(kind);
  expect(all.length, kind).toBeGreaterThan(0);
  const cases = Array.from({ length: count }, (_, i) => {
    const { path, size } = all[i % all.length]!;
    return { path, size, byte: place(random, size), bit: randomInt(random, 0, 7), twice: i % 5 === 0 };
  });
  const seen: Record<string, number> = {};
  const next = cases.values();
  // Run four at a time, since a startup mostly waits for the disk.
  const worker = async (): Promise<void> => {
    for (const { path, size, byte, bit, twice } of next) {
      const code = await afterCorruption((directory) => flip(join(directory, path), byte, bit), twice).catch(
        (error) => {
          throw new Error(`bit ${bit} of byte ${byte} of ${path} (${size} bytes), seed ${seed}`, { cause: error });
        },
      );
      const what = code ?? "recovered";
      seen[what] = (seen[what] ?? 0) + 1;
    }
  };
  await Promise.all([worker(), worker(), worker(), worker()]);
  return seen;
}

const anywhere = (random: RandomSource, size: number): number => randomInt(random, 0, size - 1);

describe(`a corrupt data directory (seed ${seed})`, () => {
  test("the image is intact, and has every kind of file", async () => {
    const kinds = ["log", "table", "MANIFEST", "CURRENT", "LOG"].flatMap((kind) => [`wal ${kind}`, `state ${kind}`]);
    for (const kind of [...kinds, "tail"]) expect(filesOf(kind).length, kind).toBeGreaterThan(0);
    expect(filesOf("wal log")[0]!.size).toBeGreaterThan(64 << 10);
    expect(await afterCorruption(async () => {})).toBeUndefined();
  });

  // At night, 365 flips here and 150 below. The number of flips is part of the guarantee.
  test.each([
    ["wal table", 60, ["WAL_CORRUPT"]],
    ["wal MANIFEST", 30, ["WAL_CORRUPT"]],
    ["wal CURRENT", 16, ["WAL_CORRUPT"]],
    ["tail", 40, ["recovered"]],
    ["state log", 60, ["recovered", "STATE_CORRUPT"]],
    ["state table", 60, ["STATE_CORRUPT"]],
    ["state MANIFEST", 30, ["STATE_CORRUPT"]],
    ["state CURRENT", 16, ["STATE_CORRUPT"]],
    ["wal log", 45, ["WAL_CORRUPT"]],
    ["lock", 40, ["recovered"]],
    ["wal LOG", 4, ["recovered"]],
    ["state LOG", 4, ["recovered"]],
  ] as const)("%s: up to %i flips, and among the outcomes %j", async (kind, most, outcomes) => {
    const count = budget(Math.ceil(most / 4), most);
    const seen = await flips(kind, count, anywhere);
    for (const one of outcomes) expect(Object.keys(seen)).toContain(one);
    if (kind === "lock") expect(seen).toEqual({ recovered: count });
  });

  test("detects each flip in the last 64 KiB of the log", async () => {
    const count = budget(20, 150);
    const seen = await flips("wal log", count, (random, size) => size - 1 - randomInt(random, 0, (64 << 10) - 1));
    expect(seen).toEqual({ WAL_CORRUPT: count });
  });

  test.each<[string, (file: string, size: number) => Promise<void>]>([
    ["deleted", (file) => rm(file)],
    ["empty", (file) => own(file).then(() => truncate(file, 0))],
    ["cut in half", (file, size) => own(file).then(() => truncate(file, size >> 1))],
    ["one byte short", (file, size) => own(file).then(() => truncate(file, Math.max(0, size - 1)))],
  ])("each file %s", async (what, corrupt) => {
    const seen = new Set<string>();
    for (const { path, size } of files) {
      const code = await afterCorruption((directory) => corrupt(join(directory, path), size)).catch((error) => {
        throw new Error(`${path} ${what}`, { cause: error });
      });
      seen.add(`${kindOf(path)}: ${code ?? "recovered"}`);
    }
    const always = ["wal log: WAL_CORRUPT", "wal MANIFEST: WAL_CORRUPT", "wal CURRENT: WAL_CORRUPT"];
    for (const one of [
      ...always,
      "wal table: WAL_CORRUPT",
      "state table: STATE_CORRUPT",
      "state CURRENT: STATE_CORRUPT",
    ]) {
      expect([...seen]).toContain(one);
    }
    expect([...seen].filter((each) => each.startsWith("lock"))).toEqual(["lock: recovered"]);
    for (const harmless of ["wal LOG", "wal LOCK", "state LOG", "state LOCK"])
      expect([...seen]).toContain(`${harmless}: recovered`);
  });

  test.each(["wal", "state-1", "tail"])("%s as a whole deleted", async (name) => {
    expect(await afterCorruption((directory) => rm(join(directory, name), { recursive: true }))).toBe(
      name === "state-1" ? "STATE_CORRUPT" : "WAL_CORRUPT",
    );
  });

  test("the tests left the original image unchanged", async () => {
    expect(await listFiles(image)).toEqual(files);
    expect(await outcome(image)).toBeUndefined();
  });
});
