/** The conformance suite for `Disk`. */
import { beforeEach, describe, expect, test } from "vitest";
import { equalBytes } from "../../../src/base/bytes.ts";
import type { Database, Disk } from "../../../src/platform/disk.ts";
import type { DiskFactory } from "../../support/disks.ts";

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values);
const put = (key: number, ...value: number[]) => ({ kind: "put", key: bytes(key), value: bytes(...value) }) as const;
const del = (key: number) => ({ kind: "del", key: bytes(key) }) as const;

async function keys(
  database: Pick<Database, "iterate">,
  range: Parameters<Database["iterate"]>[0] = {},
): Promise<number[]> {
  const iterator = database.iterate(range);
  const found: number[] = [];
  for (let pairs = await iterator.next(2); pairs.length > 0; pairs = await iterator.next(2)) {
    for (const [key] of pairs) found.push(key[0]!);
  }
  await iterator.close();
  return found;
}

export function diskSuite(name: string, create: DiskFactory): void {
  describe(`${name} as a Disk`, () => {
    let disk: Disk;
    beforeEach(() => {
      disk = create();
    });

    test("a database keeps a written batch across close and reopen", async () => {
      const first = await disk.openDatabase("a/b", { create: true });
      await first.batch([put(1, 10), put(2, 20)], { sync: true });
      await first.batch([put(3, 30), del(1)], { sync: false });
      await first.batch([], { sync: true });
      await first.close();
      const again = await disk.openDatabase("a/b", { create: false });
      expect(again.getSync(bytes(1))).toBeUndefined();
      expect(again.getSync(bytes(2))).toEqual(bytes(20));
      expect(again.getSync(bytes(3))).toEqual(bytes(30));
      expect(await again.sizeBytes()).toBeGreaterThan(0);
      await again.close();
    });

    test("keys and values may be any bytes, and values may be empty", async () => {
      const database = await disk.openDatabase("d", { create: true });
      const key = bytes(0, 255, 128, 0);
      await database.batch([{ kind: "put", key, value: bytes() }], { sync: true });
      expect(database.getSync(key)).toEqual(bytes());
      const iterator = database.iterate({});
      expect(await iterator.next(10)).toEqual([[key, bytes()]]);
      expect(await iterator.next(10)).toEqual([]);
      await iterator.close();
      await database.close();
    });

    test("a returned value is a copy, and its `slice` copies again", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await database.batch([put(1, 10)], { sync: true });
      const value = database.getSync(bytes(1))!;
      const copy = value.slice();
      value[0] = 99;
      expect(copy).toEqual(bytes(10));
      expect(database.getSync(bytes(1))).toEqual(bytes(10));
      await database.close();
    });

    test("a later operation of one batch wins", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await database.batch([put(1, 1), put(1, 2), put(2, 1), del(2)], { sync: true });
      expect(database.getSync(bytes(1))).toEqual(bytes(2));
      expect(database.getSync(bytes(2))).toBeUndefined();
      await database.close();
    });

    test("iterates ranges in both directions", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await database.batch(
        [5, 1, 3, 2, 4].map((key) => put(key, key)),
        { sync: true },
      );
      expect(await keys(database)).toEqual([1, 2, 3, 4, 5]);
      expect(await keys(database, { gte: bytes(2), lt: bytes(4) })).toEqual([2, 3]);
      expect(await keys(database, { reverse: true })).toEqual([5, 4, 3, 2, 1]);
      expect(await keys(database, { gte: bytes(2), lt: bytes(4), reverse: true })).toEqual([3, 2]);
      expect(await keys(database, { gte: bytes(6) })).toEqual([]);
      await database.close();
    });

    test("a snapshot does not see later writes", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await database.batch([put(1, 1), put(2, 2)], { sync: true });
      const snapshot = database.snapshot();
      await database.batch([del(1), put(3, 3)], { sync: true });
      expect(await keys(snapshot)).toEqual([1, 2]);
      expect(await keys(database)).toEqual([2, 3]);
      await snapshot.close();
      await database.close();
    });

    test("any number of readers share a snapshot, at the same time and after each other", async () => {
      const database = await disk.openDatabase("d", { create: true });
      const all = [1, 2, 3, 4, 5, 6, 7];
      await database.batch(
        all.map((key) => put(key)),
        { sync: true },
      );
      const snapshot = database.snapshot();
      await database.batch([del(3), put(8)], { sync: true });
      const ranges = [{ gte: bytes(9) }, {}, {}, { gte: bytes(3) }, {}];
      for (let pass = 0; pass < 2; pass++) {
        expect(await Promise.all(ranges.map((range) => keys(snapshot, range)))).toEqual([
          [],
          all,
          all,
          all.slice(2),
          all,
        ]);
      }
      await snapshot.close();
      await database.close();
    });

    test("a compaction changes nothing that a reader sees", async () => {
      const database = await disk.openDatabase("d", { create: true });
      const value = new Uint8Array(100_000).fill(7);
      await database.batch(
        [1, 2, 3, 4].map((key) => ({ kind: "put", key: bytes(key), value }) as const),
        { sync: true },
      );
      const snapshot = database.snapshot();
      await database.batch([del(2)], { sync: true });
      await database.compact(bytes(0), bytes(9));
      expect(await keys(snapshot)).toEqual([1, 2, 3, 4]);
      expect(await keys(database)).toEqual([1, 3, 4]);
      expect(database.getSync(bytes(3))).toEqual(value);
      expect(await database.storedBytes(bytes(3), bytes(9))).toBeGreaterThan(200_000);
      expect(await database.storedBytes(bytes(5), bytes(9))).toBe(0);
      await snapshot.close();
      await database.close();
    });

    test("a writer takes thousands of operations across event loop iterations, and writes them atomically", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await database.batch([put(7, 7, 7)], { sync: true });
      const writer = database.writer();
      // The caller reuses these arrays for every operation.
      const key = bytes(0, 0);
      const value = bytes(0);
      for (let i = 0; i < 10_000; i++) {
        key.set([i >> 8, i & 255]);
        value[0] = i & 255;
        writer.put(key, value);
        if (i % 1_000 === 0) await writer.yieldToEventLoop();
      }
      writer.del(bytes(7));
      writer.put(bytes(39, 15), bytes(1));
      writer.del(bytes(39, 14));
      expect(await keys(database)).toEqual([7]);
      await writer.write({ sync: true });
      expect(database.getSync(bytes(39, 15))).toEqual(bytes(1));
      expect(database.getSync(bytes(39, 13))).toEqual(bytes(13));
      expect(database.getSync(bytes(39, 14))).toBeUndefined();
      expect(database.getSync(bytes(7))).toBeUndefined();
      expect((await keys(database)).length).toBe(9_999);
      await database.close();
    });

    test("a writer's operations are discarded if it is abandoned, or its database closes first", async () => {
      const database = await disk.openDatabase("d", { create: true });
      const abandoned = database.writer();
      abandoned.put(bytes(1), bytes(1));
      await abandoned.abandon();
      const late = database.writer();
      late.put(bytes(2), bytes(2));
      await database.close();
      await expect(late.write({ sync: true })).rejects.toMatchObject({ code: "DISK_FAILED" });
      const again = await disk.openDatabase("d", { create: false });
      expect(await keys(again)).toEqual([]);
      await again.close();
    });

    test("opening a missing database fails, and an existing one is not created again", async () => {
      await expect(disk.openDatabase("d", { create: false })).rejects.toMatchObject({
        code: "DISK_FAILED",
        details: { reason: "missing" },
      });
      expect(await disk.exists("d")).toBe(false);
      await (await disk.openDatabase("d", { create: true })).close();
      await expect(disk.openDatabase("d", { create: true })).rejects.toMatchObject({ code: "DISK_FAILED" });
    });

    test("a database cannot be opened twice", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await expect(disk.openDatabase("d", { create: false })).rejects.toMatchObject({ code: "DATA_DIR_IN_USE" });
      await database.close();
      await (await disk.openDatabase("d", { create: false })).close();
    });

    test("the lock is exclusive, and not listed", async () => {
      const lock = await disk.lock();
      for (let i = 0; i < 3; i++) await expect(disk.lock()).rejects.toMatchObject({ code: "DATA_DIR_IN_USE" });
      expect(await disk.list("")).toEqual([]);
      await lock.close();
      const several = await Promise.allSettled([disk.lock(), disk.lock(), disk.lock()]);
      expect(several.map(({ status }) => status).sort()).toEqual(["fulfilled", "rejected", "rejected"]);
      for (const one of several) if (one.status === "fulfilled") await one.value.close();
      await (await disk.lock()).close();
    });

    test("a closed database rejects operations", async () => {
      const database = await disk.openDatabase("d", { create: true });
      await database.close();
      await database.close();
      await expect(database.batch([put(1, 1)], { sync: true })).rejects.toMatchObject({ code: "DISK_FAILED" });
      expect(() => database.getSync(bytes(1))).toThrow(/./);
    });

    test("a database that was not reopened can be read piecewise from its log", async () => {
      const database = await disk.openDatabase("d", { create: true, writeBufferBytes: 64 << 20 });
      // Lengths around the block size of LevelDB's log, so that records end before, in and after the next fragment's
      // header.
      const lengths = [0, 1, 100, 200_000, ...Array.from({ length: 60 }, (_, i) => 32_768 - 90 + i), 70_000, 5];
      const bytesOf = (i: number): Uint8Array => new Uint8Array(lengths[i]!).map((_, at) => at * 7 + i);
      const keyOf = (i: number): Uint8Array => bytes(0, 0, 0, i);
      for (let i = 0; i < lengths.length; i += 3) {
        const ops = [i, i + 1, i + 2].filter((one) => one < lengths.length);
        await database.batch(
          ops.map((one) => ({ kind: "put", key: keyOf(one), value: bytesOf(one) })),
          { sync: true },
        );
      }
      const log = (await disk.openLog("d"))!;
      await database.close();
      for (const [i, length] of lengths.entries()) {
        for (const [from, count] of [
          [0, length],
          [length >> 1, length >> 2],
          [length, 0],
        ] as const) {
          expect(equalBytes(log.getSync(keyOf(i), from, count)!, bytesOf(i).subarray(from, from + count))).toBe(true);
        }
        expect(log.getSync(keyOf(i), 1, length)).toBeUndefined();
        if (i % 2 === 0) log.closeFile();
      }
      expect(log.getSync(bytes(9), 0, 0)).toBeUndefined();
      expect(log.bytes).toBeGreaterThan(2_000_000);
      log.closeFile();
      await (await disk.openDatabase("d", { create: false })).close();
      expect(await disk.openLog("d")).toBeUndefined();
      await expect(disk.openLog("e")).rejects.toMatchObject({ code: "DISK_FAILED" });
    });

    test("a file is created with its size, written in place and read back", async () => {
      const file = await disk.openFile("sub/f", { create: true, sizeBytes: 8 });
      expect(await file.read()).toEqual(new Uint8Array(8));
      await file.write(2, bytes(1, 2, 3));
      await file.sync();
      expect(await file.read()).toEqual(bytes(0, 0, 1, 2, 3, 0, 0, 0));
      await file.close();
      await file.close();
      await expect(file.write(0, bytes(1))).rejects.toMatchObject({ code: "DISK_FAILED" });
      const again = await disk.openFile("sub/f", { create: false });
      expect(await again.read()).toEqual(bytes(0, 0, 1, 2, 3, 0, 0, 0));
      expect(await again.read({ position: 3, length: 2 })).toEqual(bytes(2, 3));
      await again.write(8, bytes(4));
      expect(await again.read({ position: 7, length: 5 })).toEqual(bytes(0, 4));
      await again.close();
      await expect(disk.openFile("sub/f", { create: true })).rejects.toMatchObject({ code: "DISK_FAILED" });
      await expect(disk.openFile("sub/g", { create: false })).rejects.toMatchObject({ details: { reason: "missing" } });
    });

    test("has free space", async () => {
      await disk.makeDirectory("x");
      expect(await disk.freeBytes()).toBeGreaterThan(1 << 20);
    });

    test("names: list, exists, rename, remove", async () => {
      expect(await disk.list("")).toEqual([]);
      await disk.makeDirectory("x");
      await disk.makeDirectory("x");
      await (await disk.openFile("x/f", { create: true })).close();
      const database = await disk.openDatabase("x/d", { create: true });
      await database.batch([put(1, 1)], { sync: true });
      await database.close();
      expect(await disk.list("x")).toEqual(["d", "f"]);
      await disk.rename("x/d", "d");
      await disk.rename("x", "y");
      expect(await disk.list("")).toEqual(["d", "y"]);
      expect(await disk.exists("y/f")).toBe(true);
      expect(await disk.exists("x")).toBe(false);
      const moved = await disk.openDatabase("d", { create: false });
      expect(moved.getSync(bytes(1))).toEqual(bytes(1));
      await moved.close();
      await disk.remove("y");
      await disk.remove("y");
      expect(await disk.list("")).toEqual(["d"]);
      await expect(disk.rename("y", "z")).rejects.toMatchObject({ code: "DISK_FAILED" });
    });
  });
}
