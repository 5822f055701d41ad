/** The conformance suite for the write-ahead log, on any disk. The WAL is opened through its data directory. */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { memberId } from "../../../src/base/ids.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { createDataDir, type DataDir, openDataDir } from "../../../src/storage/data-dir.ts";
import { decodeRecord, encodeRecord, recordKey, type WalRecord } from "../../../src/storage/wal-record.ts";
import { Tail } from "../../../src/storage/wal-tail.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import type { DiskFactory } from "../../support/disks.ts";
import { at, batch, checksum, conf, entries, entry, hard, identity } from "../../support/storage.ts";

export function walSuite(name: string, create: DiskFactory): void {
  describe(`Wal on ${name}`, () => {
    let disk: Disk;
    let dir: DataDir | undefined;
    beforeEach(async () => {
      disk = create();
      await createDataDir(disk, { identity, conf, checksum });
    });
    afterEach(async () => {
      await dir?.close().catch(() => {});
      dir = undefined;
    });

    async function open(segmentBytes?: number, clock?: Clock): Promise<DataDir> {
      await dir?.close();
      dir = undefined;
      dir = await openDataDir(disk, {
        checksum,
        ...(segmentBytes === undefined ? {} : { segmentBytes }),
        ...(clock === undefined ? {} : { clock }),
      });
      return dir;
    }

    const segments = async (): Promise<string[]> =>
      (await disk.list("wal")).filter((name) => /^\d+$/.test(name)).sort((a, b) => Number(a) - Number(b));

    /** Keys of the records that the segments hold, and the newest record. */
    async function records(): Promise<{ numbers: number[]; newest: WalRecord }> {
      await dir?.close();
      dir = undefined;
      const pairs: (readonly [Uint8Array, Uint8Array])[] = [];
      for (const segment of await segments()) {
        const database = await disk.openDatabase(`wal/${segment}`, { create: false });
        const iterator = database.iterate({});
        pairs.push(...(await iterator.next(10_000)));
        await iterator.close();
        await database.close();
      }
      const found = pairs.map(([key]) => Number(new DataView(key.slice().buffer).getBigUint64(0)));
      const [key, value] = pairs.at(-1)!;
      const newest = decodeRecord(key, value, checksum);
      if (newest.kind !== "record") throw new Error(newest.kind);
      return { numbers: found, newest: newest.record };
    }

    async function rewrite(
      change: (numbers: number[]) => Promise<readonly (readonly [number, Uint8Array | undefined])[]>,
    ) {
      const { numbers } = await records();
      const ops = (await change(numbers)).map(([number, value]) =>
        value === undefined
          ? ({ kind: "del", key: recordKey(number) } as const)
          : ({ kind: "put", key: recordKey(number), value } as const),
      );
      const database = await disk.openDatabase("wal/1", { create: false });
      await database.batch(ops, { sync: true });
      await database.close();
    }

    async function stored(number: number): Promise<Uint8Array> {
      const database = await disk.openDatabase("wal/1", { create: false });
      const value = database.getSync(recordKey(number))!;
      await database.close();
      return value;
    }

    test("tail is at most one record behind the log, even if no time passes", async () => {
      const { wal } = await open(undefined, new VirtualClock());
      const named = async (): Promise<number> => {
        const { tail, mark } = await Tail.open(disk, "tail", checksum);
        await tail.close();
        return mark.number;
      };
      await wal.syncTail(); // Startup has written a record too.
      const before = await named();
      for (let term = 1; term <= 5; term++) await wal.append(batch(hard(term, 0)));
      expect(await named()).toBeGreaterThanOrEqual(before + 4);
      await wal.append(batch(hard(6, 0)));
      await wal.syncTail();
      expect(await named()).toBe(before + 6);
      await wal.append(batch(hard(7, 0)));
      await dir?.close();
      expect(await named()).toBe(before + 7);
    });

    test("a new log is empty, and each start is a new incarnation", async () => {
      for (let start = 1; start <= 3; start++) {
        const { recovered, identity: found } = await open();
        expect(found).toEqual({ ...identity, incarnation: start });
        expect(recovered).toEqual({ hardState: hard(0, 0), base: at(0, 0), entries: [], seenMembers: new Set() });
      }
    });

    test("the incarnation is durable before openDataDir resolves", async () => {
      await open();
      expect((await records()).newest.identity.incarnation).toBe(1);
    });

    test("keeps hard state and entries", async () => {
      const { wal } = await open();
      await wal.append(batch(hard(1, 0, 0xa1n)));
      await wal.append(batch(hard(1, 0, 0xa1n), { entries: entries(1, 3, 1) }));
      await wal.append(batch(hard(3, 2), { entries: [...entries(4, 5, 2), { ...entry(6, 3), kind: "confChange" }] }));
      const { recovered } = await open();
      expect(recovered.hardState).toEqual(hard(3, 2));
      expect(recovered.entries).toEqual([
        ...entries(1, 3, 1),
        ...entries(4, 5, 2),
        { ...entry(6, 3), kind: "confChange" },
      ]);
    });

    test("a vote alone is a record", async () => {
      const { wal } = await open();
      await wal.append(batch(hard(7, 0, 0xa2n)));
      expect((await open()).recovered.hardState).toEqual(hard(7, 0, 0xa2n));
    });

    test("entries replace those they overwrite, and a truncation removes the suffix", async () => {
      const { wal } = await open();
      await wal.append(batch(hard(1, 0), { entries: entries(1, 6, 1, "old") }));
      await wal.append(batch(hard(2, 0), { entries: entries(4, 5, 2, "new"), truncateFrom: at(4, 0).index }));
      expect((await open()).recovered.entries).toEqual([...entries(1, 3, 1, "old"), ...entries(4, 5, 2, "new")]);
      await dir!.wal.append(batch(hard(3, 0), { truncateFrom: at(3, 0).index }));
      expect((await open()).recovered.entries).toEqual(entries(1, 2, 1, "old"));
      await dir!.wal.append(batch(hard(3, 0), { truncateFrom: at(1, 0).index }));
      expect((await open()).recovered.entries).toEqual([]);
      await dir!.wal.append(batch(hard(3, 0), { entries: entries(1, 2, 3, "third") }));
      expect((await open()).recovered.entries).toEqual(entries(1, 2, 3, "third"));
    });

    test("persists a compaction with the next record", async () => {
      const { wal, state } = await open();
      for (let index = 1; index <= 20; index++)
        await wal.append(batch(hard(1, index - 1), { entries: entries(index, index, 1) }));
      await state.flush(at(15, 1));
      wal.compact(at(12, 1));
      // A lower index is ignored.
      wal.compact(at(9, 1));
      await wal.append(batch(hard(1, 20)));
      expect((await records()).newest.compacted).toEqual(at(12, 1));
      const { recovered } = await open();
      expect(recovered.base).toEqual(at(12, 1));
      expect(recovered.entries).toEqual(entries(13, 20, 1));
      dir!.wal.compact(at(15, 1));
      await dir!.wal.append(batch(hard(1, 20)));
      expect((await open()).recovered.entries).toEqual(entries(16, 20, 1));
    });

    describe("in segments of a few records", () => {
      const SMALL = 600;

      /** Appends from entry `from` until there are `count` segments. Returns the last index. */
      async function fill(count: number, from = 1): Promise<number> {
        let last = from - 1;
        while ((await segments()).length < count) {
          last += 1;
          await dir!.wal.append(batch(hard(1, last - 1), { entries: entries(last, last, 1) }));
        }
        return last;
      }

      test("recovers all records in order across segments", async () => {
        await open(SMALL);
        const last = await fill(4);
        expect((await open(SMALL)).recovered.entries).toEqual(entries(1, last, 1));
        const end = await fill(6, last + 1);
        expect((await open()).recovered.entries).toEqual(entries(1, end, 1));
      });

      test("deletes a segment as soon as none of its records is needed, and not before", async () => {
        const { state } = await open(SMALL);
        // Every startup scans. No segment is deleted until the live values are counted.
        await state.scan(() => {});
        const middle = await fill(4);
        const last = await fill(6, middle + 1);
        await state.flush(at(middle, 1));
        dir!.wal.compact(at(middle, 1));
        expect(dir!.wal.wantsRecord).toBe(true);
        await dir!.wal.append(batch(hard(1, last)));
        expect(dir!.wal.wantsRecord).toBe(false);
        const { numbers, newest } = await records();
        expect(await segments()).not.toContain("1");
        expect(await segments()).toContain("5");
        expect(numbers[0]).toBeLessThanOrEqual(newest.oldest);
        expect((await open(SMALL)).recovered).toMatchObject({
          base: at(middle, 1),
          entries: entries(middle + 1, last, 1),
        });
      });

      test("a missing segment is corruption, at any position", async () => {
        await open(SMALL);
        const last = await fill(5);
        await dir!.close();
        // The first one may end before the first entry, and the last one may be empty.
        for (const segment of (await segments()).slice(1, -1)) {
          await disk.rename(`wal/${segment}`, "elsewhere");
          await expect(openDataDir(disk, { checksum }), segment).rejects.toMatchObject({ code: "WAL_CORRUPT" });
          await disk.rename("elsewhere", `wal/${segment}`);
        }
        expect((await open()).recovered.entries).toEqual(entries(1, last, 1));
      });

      test("removes half-created and half-deleted segments left by a crash", async () => {
        await disk.makeDirectory("wal/1.new");
        await (await disk.openDatabase("wal/7.gone", { create: true })).close();
        await open();
        expect((await disk.list("wal")).filter((name) => /^\d+\.\w+$/.test(name) && !name.endsWith(".log"))).toEqual(
          [],
        );
      });
    });

    test("a compaction in the middle of a record keeps the record", async () => {
      const { wal, state } = await open();
      await wal.append(batch(hard(1, 0), { entries: entries(1, 10, 1) }));
      await state.flush(at(10, 1));
      wal.compact(at(4, 1));
      await wal.append(batch(hard(1, 10)));
      expect((await open()).recovered).toMatchObject({ base: at(4, 1), entries: entries(5, 10, 1) });
      dir!.wal.compact(at(10, 1));
      await dir!.wal.append(batch(hard(1, 10)));
      const { recovered } = await open();
      expect(recovered.base).toEqual(at(10, 1));
      expect(recovered.entries).toEqual([]);
      await dir!.wal.append(batch(hard(2, 10), { entries: entries(11, 12, 2) }));
      expect((await open()).recovered).toMatchObject({ base: at(10, 1), entries: entries(11, 12, 2) });
    });

    test("seen members survive the compaction of the records that added them", async () => {
      const { wal, state } = await open();
      await wal.append(batch(hard(1, 0)), { seenMembers: [memberId(2n), memberId(3n)] });
      await wal.append(batch(hard(1, 0)), { seenMembers: [memberId(3n)] });
      for (let round = 0; round < 3; round++) {
        const first = round * 5 + 1;
        await dir!.wal.append(batch(hard(1, first - 1), { entries: entries(first, first + 4, 1) }));
        await (round === 0 ? state : dir!.state).flush(at(first + 4, 1));
        dir!.wal.compact(at(first + 4, 1));
        await dir!.wal.append(batch(hard(1, first + 4)));
        const { recovered } = await open();
        expect([...recovered.seenMembers].sort()).toEqual([memberId(2n), memberId(3n)]);
      }
    });

    test("a seen member is forgotten only when its removal is compacted", async () => {
      const seenAfterCompacting = async (first: number, last: number): Promise<bigint[]> => {
        await dir!.wal.append(batch(hard(1, first - 1), { entries: entries(first, last, 1) }));
        dir!.wal.forgetSeenMember(memberId(2n), at(7, 1).index);
        await dir!.state.flush(at(last, 1));
        dir!.wal.compact(at(last, 1));
        await dir!.wal.append(batch(hard(1, last)));
        return [...(await open()).recovered.seenMembers].sort();
      };
      await (await open()).wal.append(batch(hard(1, 0)), { seenMembers: [memberId(2n), memberId(3n)] });
      expect(await seenAfterCompacting(1, 6)).toEqual([memberId(2n), memberId(3n)]);
      expect(await seenAfterCompacting(7, 7)).toEqual([memberId(3n)]);
    });

    test("allows one append at a time, and none after close", async () => {
      const { wal } = await open();
      const first = wal.append(batch(hard(1, 0)));
      expect(() => wal.append(batch(hard(1, 0)))).toThrow("W4");
      await first;
      await wal.close();
      await wal.close();
      await expect(wal.append(batch(hard(1, 0)))).rejects.toMatchObject({ code: "STOPPED" });
    });

    test.each([
      ["a term that falls", batch(hard(1, 0)), "V1"],
      ["entries that leave a gap", batch(hard(2, 0), { entries: entries(5, 5, 2) }), "W3"],
      ["terms of entries that fall", batch(hard(2, 0), { entries: [entry(4, 2), entry(5, 1)] }), "V4"],
      ["a snapshot without its state", batch(hard(2, 9), { install: { ...at(9, 2), conf } }), "N10"],
    ])("rejects %s, and all later appends", async (_what, wrong, rule) => {
      const { wal } = await open();
      await wal.append(batch(hard(2, 0), { entries: entries(1, 3, 2) }));
      await expect(wal.append(wrong)).rejects.toMatchObject({ name: "InvariantError", rule });
      await expect(wal.append(batch(hard(2, 0)))).rejects.toMatchObject({ rule });
      expect((await open()).recovered).toMatchObject({ hardState: hard(2, 0), entries: entries(1, 3, 2) });
    });

    describe("opening rejects", () => {
      beforeEach(async () => {
        const { wal } = await open();
        for (let index = 1; index <= 6; index++)
          await wal.append(batch(hard(1, 0), { entries: entries(index, index, 1) }));
      });

      /** Opens twice, because the first failure must not destroy the evidence. */
      async function expectRejected(code: string, what: RegExp): Promise<void> {
        for (let start = 0; start < 2; start++) {
          await expect(openDataDir(disk, { checksum })).rejects.toMatchObject({
            code,
            message: expect.stringMatching(what),
          });
        }
      }

      test("a missing record in the middle", async () => {
        await rewrite(async () => [[5, undefined]]);
        await expectRejected("WAL_CORRUPT", /record 5 is missing/);
      });

      test("a missing last record, which only tail knows of", async () => {
        await rewrite(async (numbers) => [[numbers.at(-1)!, undefined]]);
        await expectRejected("WAL_CORRUPT", /ends at record 7, but record 8 was written/);
      });

      test("a corrupt byte", async () => {
        await records();
        const bytes = await stored(4);
        bytes[30]! ^= 1;
        await rewrite(async () => [[4, bytes]]);
        await expectRejected("WAL_CORRUPT", /record 4: its checksum/);
      });

      test("a valid record that is chained to a different predecessor", async () => {
        await records();
        const known = decodeRecord(recordKey(5), await stored(5), checksum);
        if (known.kind !== "record") throw new Error(known.kind);
        const { bytes } = encodeRecord(recordKey(5), known.record, 0x1234, checksum);
        await rewrite(async () => [[5, bytes]]);
        await expectRejected("WAL_CORRUPT", /was written after another record/);
      });

      test("a last record that differs from the one in tail", async () => {
        await records();
        const known = decodeRecord(recordKey(8), await stored(8), checksum);
        if (known.kind !== "record") throw new Error(known.kind);
        const { bytes } = encodeRecord(
          recordKey(8),
          { ...known.record, hardState: hard(9, 0) },
          known.previousCrc,
          checksum,
        );
        await rewrite(async () => [[8, bytes]]);
        await expectRejected("WAL_CORRUPT", /not the one that tail names/);
      });

      test.each<[string, Partial<WalRecord>, RegExp]>([
        ["a term that falls", { hardState: hard(0, 0) }, /its term decreases/],
        [
          "a member that changes",
          { identity: { ...identity, memberId: memberId(9n), incarnation: 1 } },
          /another member/,
        ],
        ["an incarnation that falls", { identity }, /incarnation decreases/],
        ["a release point beyond the log", { compacted: at(99, 1), oldest: 8, entries: [] }, /./],
        ["a commit beyond the log", { hardState: hard(1, 44) }, /entry 44 was committed/],
        [
          "an entry's term that falls",
          { entries: [{ ...entry(7, 0), index: at(7, 0).index }] },
          /term of entry 7 decreases/,
        ],
        ["a gap in the entries", { entries: entries(9, 9, 1) }, /entry 9 follows/],
        ["a need for a later record", { oldest: 99 }, /./],
      ])("%s", async (_what, change, message) => {
        await records();
        const last = decodeRecord(recordKey(8), await stored(8), checksum);
        if (last.kind !== "record") throw new Error(last.kind);
        const { bytes } = encodeRecord(
          recordKey(9),
          { ...last.record, entries: [], truncateFrom: undefined, ...change },
          last.crc,
          checksum,
        );
        await rewrite(async () => [[9, bytes]]);
        for (let start = 0; start < 2; start++) {
          await expect(openDataDir(disk, { checksum })).rejects.toMatchObject({
            code: expect.stringMatching(/^(WAL|STATE)_CORRUPT$/),
            message: expect.stringMatching(message),
          });
        }
      });

      test("a record of a newer version, with a specific error", async () => {
        await records();
        const last = decodeRecord(recordKey(8), await stored(8), checksum);
        if (last.kind !== "record") throw new Error(last.kind);
        const { bytes } = encodeRecord(recordKey(9), last.record, last.crc, checksum);
        bytes[4] = 3;
        new DataView(bytes.buffer).setUint32(0, checksum(bytes.subarray(4), checksum(recordKey(9), last.crc)));
        await rewrite(async () => [[9, bytes]]);
        await expectRejected("FORMAT_TOO_NEW", /format 3, this version reads format 2/);
      });

      test("a key that is not a record key", async () => {
        await records();
        const database = await disk.openDatabase("wal/1", { create: false });
        await database.batch(
          [{ kind: "put", key: Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 4, 1), value: Uint8Array.of(1) }],
          {
            sync: true,
          },
        );
        await database.close();
        await expectRejected("WAL_CORRUPT", /not the number of a record/);
      });

      test("an empty log", async () => {
        await rewrite(async (numbers) => numbers.map((number) => [number, undefined] as const));
        await expectRejected("WAL_CORRUPT", /holds no record/);
      });

      test("a state ahead of the log", async () => {
        await dir!.state.flush(at(77, 1));
        await dir!.close();
        await expectRejected("WAL_CORRUPT", /state holds entry 77, but the log ends at entry 6/);
      });

      test("a state at an entry of another term", async () => {
        await dir!.state.flush(at(4, 0));
        await dir!.close();
        await expectRejected("STATE_CORRUPT", /entry 4 of term 0, the log one of term 1/);
      });

      test("a state behind the log's base", async () => {
        dir!.wal.compact(at(3, 1));
        await dir!.wal.append(batch(hard(1, 6)));
        await dir!.close();
        await expectRejected("STATE_CORRUPT", /last applied entry is 0, but the log begins after entry 3/);
      });
    });

    test("obsolete records may be present or absent", async () => {
      const { wal, state } = await open();
      for (let index = 1; index <= 9; index++)
        await wal.append(batch(hard(1, 0), { entries: entries(index, index, 1) }));
      await state.flush(at(9, 1));
      wal.compact(at(6, 1));
      await wal.append(batch(hard(1, 9)));
      const { newest } = await records();
      await rewrite(async () => [
        [1, Uint8Array.of(1, 2, 3)],
        [newest.oldest - 1, Uint8Array.of(4)],
      ]);
      expect((await open()).recovered).toMatchObject({ base: at(6, 1), entries: entries(7, 9, 1) });
    });

    test("measures write latency if it has a clock", async () => {
      const times: number[] = [];
      let now = 0;
      const clock = {
        now: () => (now += 500),
        wallNow: () => 0,
        after: () => ({ cancel() {} }),
        every: () => ({ cancel() {} }),
        defer() {},
      };
      dir = await openDataDir(disk, { checksum, clock });
      dir.wal.onFsync = (seconds) => times.push(seconds);
      await dir.wal.append(batch(hard(1, 0)));
      expect(times).toEqual([0.5]);
      expect(await dir.wal.sizeBytes()).toBeGreaterThan(0);
    });
  });
}
