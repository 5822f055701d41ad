import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { encodeUtf8, get32, toHex } from "../../../src/base/bytes.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { BlockCursor, Blocks, Packer, Unpacker } from "../../../src/storage/blocks.ts";
import { createState, StateBackend } from "../../../src/storage/state-backend.ts";
import { openRecord, RECORD_CRC_BYTES, withHeadroom, withRecordCrc } from "../../../src/storage/state-record.ts";
import { FastClock } from "../../support/clock.ts";
import { FROZEN } from "../../support/frozen.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { at, checksum, payloadIn, revisionKey, writeRevision } from "../../support/storage.ts";

const seed = testSeed();
type Stored = readonly [key: Uint8Array, stored: Uint8Array];

function pack(revisions: readonly (readonly [main: number, sub: number, payload: Uint8Array])[]) {
  const records: Stored[] = [];
  const packer = new Packer(checksum, (key, stored) => records.push([key.slice(), stored.slice()]));
  for (const [main, sub, payload] of revisions) packer.add(main, sub, withHeadroom(payload));
  packer.end();
  return { records, blocks: packer.blocks };
}

describe("blocks of revisions", () => {
  test("golden bytes: by main revision, by sub revision, few, and one that was dropped", () => {
    const one = Uint8Array.of(0xa1);
    const { records, blocks } = pack([
      ...[5, 6, 7, 8].map((main) => [main, 0, Uint8Array.of(main)] as const),
      ...[1, 2, 3, 4].map((sub) => [8, sub, Uint8Array.of(0xb0 + sub)] as const),
      [10, 0, one],
      [11, 0, new Uint8Array(0)],
    ]);
    expect(
      records.map(([key]) => toHex(key)),
      FROZEN,
    ).toEqual([
      "0100000000000000050000000001",
      "0100000000000000080000000102",
      "01000000000000000a00000000",
      "01000000000000000b00000000",
    ]);
    expect(
      records.map(([, stored]) => toHex(stored.subarray(RECORD_CRC_BYTES))),
      FROZEN,
    ).toEqual([
      "00000001050000000106" + "00000001070000000108",
      "00000001b100000001b2" + "00000001b300000001b4",
      "a1",
      "",
    ]);
    expect(records[2]).toEqual([revisionKey(10), withRecordCrc(revisionKey(10), one, checksum)]);
    const run = blocks[0]!;
    run.drop(2, 18);
    expect([toHex(run.noteKey), toHex(run.note.subarray(RECORD_CRC_BYTES))]).toEqual([
      "0000000000000000050000000001",
      "04",
    ]);
    expect(toHex(run.rewritten(records[0]![1]).subarray(RECORD_CRC_BYTES))).toBe(
      "00000001050000000106" + "ffffffff" + "0000000108",
    );
  });

  test(`packed revisions can be found and iterated, except for dropped ones (seed ${seed})`, async () => {
    const step = fc.tuple(
      fc.constantFrom(1, 1, 1, 1, 2),
      fc.constantFrom(1, 1, 1, 1, 1, 4),
      fc.constantFrom(9, 40, 300, 3_000),
    );
    await fc.assert(
      fc.property(
        fc.array(step, { maxLength: 120 }),
        fc.iterator(fc.boolean(), { minLength: Infinity }),
        (steps, drops) => {
          const revisions: (readonly [number, number, Uint8Array])[] = [];
          let main = 2 ** 32 - 50;
          for (const [gap, subs, bytes] of steps) {
            main += gap;
            for (let sub = 0; sub < subs; sub++)
              revisions.push([main, sub, encodeUtf8(`${main}.${sub}`.padEnd(bytes))]);
          }
          const { records, blocks } = pack(revisions);
          const stored = new Map(records.map(([key, value]) => [toHex(key), value]));
          for (const [key, value] of records) expect(openRecord(key, value, checksum)).toBeDefined();
          const directory = new Blocks();
          directory.change(blocks, new Set());
          const live: string[] = [];
          const isInBlock = (name: string): boolean => {
            const [at, sub] = name.split(".").map(Number);
            return directory.find(at!, sub!) !== undefined;
          };
          for (const [at, sub, payload] of revisions) {
            const run = directory.find(at, sub);
            if (run === undefined) {
              expect(openRecord(revisionKey(at, sub), stored.get(toHex(revisionKey(at, sub)))!, checksum)).toEqual(
                payload,
              );
              live.push(`${at}.${sub}`);
              continue;
            }
            const place = run.slotOf(at, sub);
            expect(new BlockCursor(stored.get(toHex(run.key))!).recordAt(place).subarray(RECORD_CRC_BYTES)).toEqual(
              payload,
            );
            if (drops.next().value) run.drop(place, payload.length + 17);
            else live.push(`${at}.${sub}`);
          }
          for (const [at, sub] of [
            [main + 1, 0],
            [2 ** 32 - 50, 0],
            [main, 4],
          ] as const)
            expect(directory.find(at, sub)).toBeUndefined();

          const notes = blocks.filter((run) => run.live < run.count).map((run): Stored => [run.noteKey, run.note]);
          const unpacker = new Unpacker();
          const told: string[] = [];
          for (const [key, value] of [...notes, ...records]) {
            const isPacked = unpacker.take(key, value.slice(), (at, sub, record, isDropped) => {
              expect(Buffer.from(record.subarray(RECORD_CRC_BYTES)).toString().trimEnd()).toBe(`${at}.${sub}`);
              if (!isDropped) told.push(`${at}.${sub}`);
            });
            if (!isPacked) told.push(Buffer.from(value.subarray(RECORD_CRC_BYTES)).toString().trimEnd());
          }
          expect(told).toEqual(live);
          const summary = (list: typeof blocks) =>
            list.map(({ key, count, live, dead, deadBytes }) => [toHex(key), count, live, dead, deadBytes]);
          expect(summary(unpacker.blocks)).toEqual(summary(blocks));

          const again = new Unpacker();
          const left: string[] = [];
          for (const run of blocks) {
            const record = run.rewritten(stored.get(toHex(run.key))!);
            again.take(run.key, record, (at, sub, _record, isDropped) => left.push(`${at}.${sub} ${isDropped}`));
          }
          expect(left).toEqual(live.filter((name) => isInBlock(name)).map((name) => `${name} false`));
          expect(summary(again.blocks)).toEqual(summary(blocks));
        },
      ),
      { seed, numRuns: 20 },
    );
  });

  test("a state drops the revisions of a run a few at a time, and each restart finds the others", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(1, 1), [], checksum);
    const live = new Set(Array.from({ length: 100 }, (_, i) => i + 1));
    for (let index = 2; ; index++) {
      const state = await StateBackend.open({ disk, stateNumber: 1, checksum });
      const found: number[] = [];
      await expect(state.scan((key) => void found.push(get32(key, 5)))).resolves.toBeUndefined();
      expect(found).toEqual(index === 2 ? [] : [...live]);
      if (index > 2 && live.size === 0) break;
      if (index === 2) for (const main of live) writeRevision(state, main, Uint8Array.of(main));
      else {
        for (const main of [...live].filter((_, i) => i % 4 === 0)) {
          state.dropRevision(main, 0, RECORD_CRC_BYTES + 1);
          live.delete(main);
        }
      }
      await state.flush(at(index, 1));
      for (const main of live) expect(payloadIn(state.readRevision(main, 0))).toEqual(Uint8Array.of(main));
      await state.close();
    }
  });

  test.each([true, false])("a record outlives the block that it was read from (cached: %s)", async (fillCache) => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    const mains = Array.from({ length: 100 }, (_, i) => 1 + ((i * 37) % 100));
    const payloadOf = (main: number): Uint8Array => new Uint8Array(300).fill(main);
    const records = mains.map((_, i) => [revisionKey(i + 1), payloadOf(i + 1)] as const);
    const inventory = await createState(disk, "state-1", at(1, 1), records, checksum);
    expect(inventory.blocks.all.length).toBeGreaterThan(2);
    const state = await StateBackend.open({ disk, stateNumber: 1, checksum, inventory });
    const read = mains.map((main) => state.readRevision(main, 0, fillCache));
    for (const main of mains) expect(payloadIn(state.peekRevision(main, 0))).toEqual(payloadOf(main));
    expect(read.map(payloadIn)).toEqual(mains.map(payloadOf));
    await state.close();
  });

  async function stateWith(revisions: readonly (readonly [main: number, sub: number, payload: Uint8Array])[]) {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    const records = revisions.map(([main, sub, payload]) => [revisionKey(main, sub), payload] as const);
    const inventory = await createState(disk, "state-1", at(1, 1), records, checksum);
    const opening = vi.spyOn(disk, "openDatabase");
    const state = await StateBackend.open({ disk, stateNumber: 1, checksum, inventory });
    return { state, lookUps: vi.spyOn(await opening.mock.results[0]!.value, "getSync").mock };
  }

  test(`reads in any order find exactly the revisions that were written (seed ${seed})`, async () => {
    const lengths = fc.array(fc.constantFrom(9, 9, 9, 9, 1_500, 3_000), { maxLength: 3 });
    const mains = fc.array(fc.oneof({ arbitrary: fc.constant([9]), weight: 4 }, lengths), { minLength: 30 });
    const reads = fc.array(fc.tuple(fc.nat(31), fc.nat(3), fc.nat(2)), { minLength: 100 });
    await fc.assert(
      fc.asyncProperty(mains, reads, async (mains, reads) => {
        const revisions = mains.flatMap((lengths, i) =>
          lengths.map((length, sub) => [i + 1, sub, encodeUtf8(`${i + 1}.${sub}`.padEnd(length))] as const),
        );
        const { state } = await stateWith(revisions);
        const asAWatch = mains.flatMap((_, i) => [0, 1, 2, 3].map((sub) => [i + 1, sub, 0] as const));
        for (const [main, sub, how] of [...asAWatch, ...reads]) {
          const record = how === 2 ? state.peekRevision(main, sub) : state.readRevision(main, sub, how === 0);
          const written = revisions.find((one) => one[0] === main && one[1] === sub)?.[2];
          expect(record && toHex(payloadIn(record)!)).toBe(written && toHex(written));
        }
        await state.close();
      }),
      { seed, numRuns: 30 },
    );
  });

  test("a watch that catches up on single puts reads each block once, and looks up nothing else within it", async () => {
    const { state, lookUps } = await stateWith(Array.from({ length: 50 }, (_, i) => [i + 1, 0, Uint8Array.of(i)]));
    for (let main = 1; main <= 50; main++) {
      expect(payloadIn(state.readRevision(main, 0))).toEqual(Uint8Array.of(main - 1));
      expect(state.readRevision(main, 1)).toBeUndefined();
    }
    expect(lookUps.calls).toHaveLength(1);
    await state.close();
  });

  test("scattered records come from the cache from their third read on", async () => {
    const all = Array.from({ length: 200 }, (_, i) => [i + 1, 0, new Uint8Array(1_000)] as const);
    const { state, lookUps } = await stateWith(all);
    const soFar = [1, 2, 3].map(() => {
      for (const main of [1, 50, 100, 150]) state.readRevision(main, 0);
      return lookUps.calls.length;
    });
    expect(soFar).toEqual([4, 8, 8]);
    await state.close();
  });

  test("rejects a kind of run from a newer version with a specific error", () => {
    const [[key, stored]] = pack([1, 2, 3, 4].map((main) => [main, 0, Uint8Array.of(main)] as const)).records as [
      Stored,
    ];
    key[13] = 5;
    expect(() => new Unpacker().take(key, stored, () => {})).toThrow(
      expect.objectContaining({ code: "FORMAT_TOO_NEW" }),
    );
  });
});
