import { expect, onTestFinished, test, vi } from "vitest";
import { bytesOf, LargeRecord, type RevisionRecord } from "../../../src/base/large-record.ts";
import type { Database } from "../../../src/platform/disk.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { createState, StateBackend } from "../../../src/storage/state-backend.ts";
import { RECORD_CRC_BYTES, withHeadroom } from "../../../src/storage/state-record.ts";
import { ValueLog } from "../../../src/storage/value-log.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { at, checksum } from "../../support/storage.ts";

const MAINS = Array.from({ length: 400 }, (_, i) => i + 1);
const SCATTERED = MAINS.map((main) => 1 + ((main * 173) % MAINS.length));

/** Every fourth value is in the value log. */
function recordOf(main: number): RevisionRecord {
  const head = withHeadroom(new Uint8Array(60).fill(main));
  const value = new Uint8Array(2_000).fill(main + 1);
  return main % 4 === 1 ? new LargeRecord(head, value, checksum(value)) : head;
}

const textOf = (record: RevisionRecord | undefined): string | undefined =>
  record && Buffer.from(bytesOf(record).subarray(RECORD_CRC_BYTES)).toString("hex");

async function open(blockCacheBytes: number) {
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(1) });
  await createState(disk, "state-1", at(0, 0), [], checksum);
  const opening = vi.spyOn(disk, "openDatabase");
  const values = await ValueLog.open({ disk, checksum, segmentBytes: 32 << 10 }, []);
  const state = await StateBackend.open({
    disk,
    stateNumber: 1,
    checksum,
    values,
    valueCacheBytes: 0,
    blockCacheBytes,
  });
  onTestFinished(() => state.close().then(() => values.close()));
  await state.scan(() => {});
  const database: Database = await opening.mock.results[0]!.value;
  const flush = (): Promise<void> => state.flush(at(state.appliedIndex + 1, 1));
  for (const main of MAINS) {
    state.writeRevision(main, 0, recordOf(main));
    if (main % 40 === 0) await flush();
  }
  /** The revisions that a long read gets wrong. */
  const wrong = (mains: readonly number[]): number[] =>
    mains.filter((main) => textOf(state.readRevision(main, 0, false)) !== textOf(recordOf(main)));
  return { state, database, flush, wrong };
}

/** From now on, the database returns each record with one wrong bit. */
function corrupt(database: Database): void {
  const getSync = database.getSync.bind(database);
  vi.spyOn(database, "getSync").mockImplementation((key) =>
    getSync(key)?.map((byte, i) => (i === 9 ? byte ^ 1 : byte)),
  );
}

test("a long read loads each block once, and no other read fills the cache", async () => {
  const { state, database, wrong } = await open(1 << 20);
  for (const main of MAINS) expect([state.readRevision(main, 0), state.peekRevision(main, 0)]).not.toContain(undefined);
  expect(state.blockCache.bytes).toBe(0);
  const reads = vi.spyOn(database, "getSync");
  expect([wrong(SCATTERED), wrong(SCATTERED)]).toEqual([[], []]);
  expect(reads).toHaveBeenCalledTimes(state.inventory.blocks.all.length);
});

test("stays within its size, and empties with time", async () => {
  const { state, wrong } = await open(50_000);
  for (const main of SCATTERED) {
    expect(wrong([main])).toEqual([]);
    expect(state.blockCache.bytes).toBeLessThan(50_000 + 12_000);
  }
  state.blockCache.age(1_000);
  expect(state.blockCache.bytes).toBeGreaterThan(25_000);
  for (let second = 0; second < 600; second++) state.blockCache.age(1_000);
  expect(state.blockCache.bytes).toBe(0);
});

test("finds the values that have moved since their block was cached, and no dropped one", async () => {
  const { state, flush, wrong } = await open(1 << 20);
  const kept = MAINS.filter((main) => main % 20 === 1);
  for (const main of MAINS) if (main % 20 > 2) state.dropRevision(main, 0, recordOf(main).length);
  do {
    // This caches the blocks without their large values, before and during each flush.
    expect(wrong(kept.map((main) => main + 1))).toEqual([]);
    const flushed = flush();
    expect(wrong(kept.map((main) => main + 1))).toEqual([]);
    await flushed;
  } while (state.wantsFlush);
  expect(wrong(kept)).toEqual([]);
  expect(state.readRevision(3, 0, false)).toBeUndefined();
});

test("a corrupt block is neither served nor cached", async () => {
  const { state, database, wrong } = await open(1 << 20);
  corrupt(database);
  for (const main of [2, 2]) expect(() => wrong([main])).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
  expect(state.blockCache.bytes).toBe(0);
});

test("the hash finds corruption on the disk behind a cached block", async () => {
  const { state, database, wrong } = await open(1 << 20);
  wrong(MAINS);
  corrupt(database);
  expect(wrong(MAINS)).toEqual([]);
  expect(() => state.peekRevision(2, 0)).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
});
