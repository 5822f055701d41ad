/** Behaviour that only the real disk has: LevelDB's files, the file system, other processes. */
import { execFile } from "node:child_process";
import { existsSync, renameSync } from "node:fs";
import { mkdir, readdir, readFile, rm, stat, statfs, symlink, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { beforeEach, describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { isTrustedFileSystem } from "../../../src/platform/node/leveldb/directory.ts";
import { temporaryDir } from "../../support/directory.ts";

let root: string;
let disk: NodeDisk;
beforeEach(() => {
  root = temporaryDir();
  disk = new NodeDisk(root);
});

const key = (n: number): Uint8Array => encodeUtf8(`key ${String(n).padStart(6, "0")}`);
const KEYS = 400;

/** Each open converts the previous run's log into a table. */
async function build(tables: number): Promise<void> {
  await (await disk.openDatabase("d", { create: true })).close();
  for (let n = 0; n <= tables; n++) {
    const database = await disk.openDatabase("d", { create: false });
    const ops = Array.from({ length: KEYS }, (_, i) => ({
      kind: "put" as const,
      key: key(n * KEYS + i),
      value: encodeUtf8(`value ${i} `.repeat(8)),
    }));
    if (n < tables) await database.batch(ops, { sync: true });
    await database.close();
  }
}

const tablesIn = async (): Promise<string[]> =>
  (await readdir(join(root, "d"))).filter((name) => name.endsWith(".ldb")).sort();

async function flip(file: string, byte: number): Promise<void> {
  const bytes = await readFile(file);
  bytes[byte]! ^= 0x10;
  await writeFile(file, bytes);
}

const opening = async (): Promise<void> => {
  const database = await disk.openDatabase("d", { create: false });
  await database.close();
};

describe("a table", () => {
  test("with a wrong byte in its data, filter, index or footer is corrupt at every open", async () => {
    await build(2);
    const [name] = await tablesIn();
    const file = join(root, "d", name!);
    const { size } = await stat(file);
    const whole = await readFile(file);
    // The footer pads the offsets of its two indexes with zeros that are never read.
    const places = [
      ...Array.from({ length: 60 }, (_, i) => Math.floor((i * (size - 48)) / 60)),
      size - 1,
      size - 8,
      size - 48,
    ];
    for (const byte of places) {
      await flip(file, byte);
      for (let start = 0; start < 2; start++) {
        await expect(opening(), `byte ${byte} of ${size}`).rejects.toMatchObject({
          code: "DISK_FAILED",
          details: { reason: "corrupt" },
        });
      }
      await writeFile(file, whole);
    }
    await opening();
  });

  test("that is corrupt is rejected before LevelDB opens the database", async () => {
    await build(1);
    const file = join(root, "d", (await tablesIn())[0]!);
    await flip(file, (await readFile(file)).indexOf("value 0"));
    // Each opening makes LevelDB write a new log and a new manifest.
    const files = await readdir(join(root, "d"));
    await expect(opening()).rejects.toMatchObject({ details: { reason: "corrupt" } });
    expect(await readdir(join(root, "d"))).toEqual(files);
  });

  test("is verified outside of the unverified range when it opens, and everywhere by verify()", async () => {
    await build(1);
    const file = join(root, "d", (await tablesIn())[0]!);
    const whole = await readFile(file);
    const options = { create: false, unverified: { gte: key(100), lt: key(300) } };
    const corrupt = { details: { reason: "corrupt" } };
    const [filter, index] = [whole.indexOf("filter.leveldb") - 100, whole.length - 60];
    for (const byte of [...[0, 99, 300, 399].map((n) => whole.indexOf(`value ${n} `)), filter, index]) {
      await flip(file, byte);
      await expect(disk.openDatabase("d", options), `byte ${byte}`).rejects.toMatchObject(corrupt);
      await writeFile(file, whole);
    }
    await flip(file, whole.indexOf("value 200 "));
    const database = await disk.openDatabase("d", options);
    await expect(database.verify()).rejects.toMatchObject(corrupt);
    await database.close();
  });

  test("that LevelDB deletes during verify() is not corrupt", async () => {
    await build(3);
    const before = await tablesIn();
    const database = await disk.openDatabase("d", { create: false });
    let compacting: Promise<void> | undefined;
    await database.verify(() => (compacting ??= database.compact(key(0), key(10 * KEYS))));
    expect((await tablesIn()).filter((name) => before.includes(name))).toEqual([]);
    await database.close();
  });

  test("that is missing, empty or truncated is corrupt", async () => {
    await build(2);
    const file = join(root, "d", (await tablesIn())[0]!);
    const whole = await readFile(file);
    for (const length of [whole.length - 1, whole.length >> 1, 20, 0]) {
      await truncate(file, length);
      await expect(opening()).rejects.toMatchObject({ code: "DISK_FAILED", details: { reason: "corrupt" } });
      await writeFile(file, whole);
    }
    await rm(file);
    await expect(opening()).rejects.toMatchObject({ code: "DISK_FAILED", details: { reason: "corrupt" } });
  });

  test("that was never finished does not belong to the database", async () => {
    await build(1);
    await writeFile(join(root, "d", "000999.ldb"), "half a table");
    await opening();
    expect(await tablesIn()).not.toContain("000999.ldb");
  });
});

describe("a database", () => {
  test.each([
    ["gone", "missing", (file: string) => rm(file)],
    ["empty", "corrupt", (file: string) => truncate(file, 0)],
    ["another's", "corrupt", (file: string) => writeFile(file, "MANIFEST-999999\n")],
  ])("whose CURRENT is %s is %s, not empty", async (_what, reason, change) => {
    await build(1);
    await change(join(root, "d", "CURRENT"));
    for (let start = 0; start < 2; start++) {
      await expect(opening()).rejects.toMatchObject({ code: "DISK_FAILED", details: { reason } });
    }
  });

  test("that cannot be accessed is an I/O failure, not corruption", async () => {
    await mkdir(join(root, "d"));
    await symlink("CURRENT", join(root, "d", "CURRENT"));
    await expect(opening()).rejects.toMatchObject({ code: "DISK_FAILED", details: { reason: "failed" } });
    await expect(disk.exists("d/CURRENT")).rejects.toMatchObject({
      code: "DISK_FAILED",
      details: { reason: "failed" },
    });
  });

  test("that another process has open is in use, whatever that process does to its tables", async () => {
    await build(3);
    const script = fileURLToPath(new URL("./hold-database.ts", import.meta.url));
    const held = execFile(process.execPath, [script, root, "d"]);
    try {
      await new Promise<void>((resolve, reject) => {
        held.stdout!.once("data", () => resolve());
        held.once("exit", () => reject(new Error("the other process ended")));
      });
      for (let attempt = 0; attempt < 20; attempt++) {
        await expect(opening()).rejects.toMatchObject({ code: "DATA_DIR_IN_USE" });
      }
    } finally {
      held.kill("SIGKILL");
      await new Promise((resolve) => held.once("close", resolve));
    }
    await opening();
  });

  test("is iterated in batches of tens of kilobytes, however many records are requested", async () => {
    const database = await disk.openDatabase("d", { create: true });
    const value = new Uint8Array(8 << 10);
    const ops = Array.from({ length: 60 }, (_, i) => ({ kind: "put" as const, key: key(i), value }));
    await database.batch(ops, { sync: false });
    const iterator = database.iterate({});
    const sizes: number[] = [];
    for (let pairs = await iterator.next(1_000); pairs.length > 0; pairs = await iterator.next(1_000)) {
      sizes.push(pairs.length);
    }
    expect(sizes.reduce((sum, size) => sum + size)).toBe(60);
    expect(Math.max(...sizes)).toBeLessThan(15);
    await iterator.close();
    await database.close();
  });

  test("is built under a temporary name, so a crash leaves no partial database", async () => {
    await mkdir(join(root, "d.new"), { recursive: true });
    await writeFile(join(root, "d.new", "CURRENT"), "MANIFEST-000001\n");
    expect(await disk.exists("d")).toBe(false);
    await (await disk.openDatabase("d", { create: true })).close();
    expect(await disk.list("")).toEqual(["d"]);
  });
});

describe("files and the file system", () => {
  test.each([
    ["a database", () => disk.openDatabase("log/2", { create: true })],
    ["a file", () => disk.openFile("files/1", { create: true })],
    ["a directory", () => disk.makeDirectory("log/3")],
  ])("%s is not created at the old path if the data directory is moved meanwhile", async (_, make) => {
    const lock = await disk.lock();
    const moved = `${root}.moved`;
    const making = make();
    renameSync(root, moved);
    try {
      await expect(making).rejects.toMatchObject({ code: "DISK_FAILED" });
      expect(existsSync(root)).toBe(false);
    } finally {
      await lock.close();
      await rm(moved, { recursive: true });
    }
  });

  test("a write without free space is DISK_FULL", async () => {
    // The device that is always full.
    await symlink(join("/", "dev", "full"), join(root, "f"));
    const file = await disk.openFile("f", { create: false });
    await expect(file.write(0, Uint8Array.of(1))).rejects.toMatchObject({ code: "DISK_FULL", outcome: "unknown" });
    await file.close();
  });

  test("warns once about a file system where a file's fsync does not persist its name", async () => {
    expect([0xef53, 0x58465342, 0x9123683e].map(isTrustedFileSystem)).toEqual([true, true, true]);
    expect([0x01021994, 0x794c7630, 0x6969, 0].map(isTrustedFileSystem)).toEqual([false, false, false, false]);
    const warnings: object[] = [];
    const log = { debug() {}, info() {}, error() {}, warn: (fields: object) => void warnings.push(fields) };
    const watched = new NodeDisk(root, log);
    await (await watched.openDatabase("a", { create: true })).close();
    await (await watched.openDatabase("a", { create: false })).close();
    expect(warnings.length).toBe(isTrustedFileSystem((await statfs(root)).type) ? 0 : 1);
  });

  test("touches nothing before the first call, and creates directories lazily", async () => {
    const deep = new NodeDisk(join(root, "x", "y"));
    expect(await deep.list("")).toEqual([]);
    expect(await deep.exists("z")).toBe(false);
    await deep.remove("z");
    expect(await readdir(root)).toEqual([]);
    await (await deep.openFile("z/f", { create: true, sizeBytes: 3 })).close();
    expect((await stat(join(root, "x", "y", "z", "f"))).size).toBe(3);
  });
});

test("a database whose log cannot be read does not open, and keeps the log", async () => {
  const database = await disk.openDatabase("d", { create: true });
  await database.batch([{ kind: "put", key: key(1), value: key(2) }], { sync: true });
  await database.close();
  const log = join(root, "d", (await readdir(join(root, "d"))).find((name) => name.endsWith(".log"))!);
  // Root can read every file, so replace the log with a symlink whose target is temporarily missing.
  renameSync(log, join(root, "away"));
  await symlink(join(root, "back"), log);
  await expect(disk.openDatabase("d", { create: false })).rejects.toMatchObject({ code: "DISK_FAILED" });
  renameSync(join(root, "away"), join(root, "back"));
  const again = await disk.openDatabase("d", { create: false });
  expect(again.getSync(key(1))).toEqual(key(2));
  await again.close();
});
