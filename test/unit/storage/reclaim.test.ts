/** Space reclamation: the space of dropped revisions on a real disk is freed. */
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import type { Database } from "../../../src/platform/disk.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { isWasteful, SpaceTracker } from "../../../src/storage/reclaim.ts";
import { createState, StateBackend } from "../../../src/storage/state-backend.ts";
import { RECORD_CRC_BYTES } from "../../../src/storage/state-record.ts";
import { temporaryDir } from "../../support/directory.ts";
import { at, checksum, revisionKey, writeRevision } from "../../support/storage.ts";

const VALUE_BYTES = 100_000;
const COUNT = 300;
const WHOLE = COUNT * VALUE_BYTES;
const FEW = 8 << 20;

let disk: NodeDisk;
beforeEach(async () => {
  const root = temporaryDir();
  disk = new NodeDisk(root);
  await createState(disk, "state-1", at(1, 1), [], checksum);
});

async function open(): Promise<StateBackend> {
  const state = await StateBackend.open({ disk, stateNumber: 1, checksum });
  onTestFinished(() => state.close());
  await state.scan(() => {});
  return state;
}

async function write(state: StateBackend, from: number, to: number, index: number): Promise<void> {
  for (let main = from; main < to; main++) writeRevision(state, main, new Uint8Array(VALUE_BYTES).fill(main));
  await state.flush(at(index, 1));
}

async function drop(state: StateBackend, from: number, to: number, index: number): Promise<void> {
  for (let main = from; main < to; main++) state.dropRevision(main, 0, RECORD_CRC_BYTES + VALUE_BYTES);
  await state.flush(at(index, 1));
}

test("dropped revisions leave the disk, and live ones stay", async () => {
  const state = await open();
  await write(state, 1, COUNT + 1, 2);
  await drop(state, 1, COUNT - 9, 3);
  expect(state.droppedBytes).toBeGreaterThan(WHOLE / 2);
  expect(await state.reclaim()).toBe(true);
  expect(state.droppedBytes).toBe(0);
  expect(await state.sizeBytes()).toBeLessThan(FEW);
  expect(state.readRevision(COUNT, 0)?.length).toBe(RECORD_CRC_BYTES + VALUE_BYTES);
  await state.close();
  const again = await open();
  expect(again.readRevision(COUNT - 9, 0)?.length).toBe(RECORD_CRC_BYTES + VALUE_BYTES);
});

test("nothing is rewritten while a snapshot is read, and the space is reclaimed afterwards", async () => {
  const state = await open();
  await write(state, 1, COUNT + 1, 2);
  const snapshot = state.snapshot();
  await drop(state, 1, COUNT + 1, 3);
  expect(await state.reclaim()).toBe(false);
  expect(await state.sizeBytes()).toBeGreaterThan(WHOLE / 2);
  await snapshot.close();
  expect(await state.reclaim()).toBe(true);
  expect(await state.sizeBytes()).toBeLessThan(FEW);
});

test("reclaims the space of dropped revisions after a restart", async () => {
  const state = await open();
  await write(state, 1, COUNT + 1, 2);
  await drop(state, 1, COUNT + 1, 3);
  await state.close();
  const again = await open();
  expect(isWasteful(await again.sizeBytes(), again.recordBytes)).toBe(true);
  expect(await again.reclaim()).toBe(true);
  expect(await again.sizeBytes()).toBeLessThan(FEW);
});

test("later reclaims the tables that a snapshot kept during a LevelDB compaction", async () => {
  const database = await disk.openDatabase("state-2", { create: true });
  onTestFinished(() => database.close());
  const keys = Array.from({ length: 100 }, (_, i) => revisionKey(i + 1));
  const [first, end] = [revisionKey(0), revisionKey(101)];
  const value = new Uint8Array(VALUE_BYTES);
  await database.batch(
    keys.map((key) => ({ kind: "put", key, value })),
    { sync: false },
  );
  await database.compact(first, end);
  const snapshot = database.snapshot();
  await database.batch(
    keys.map((key) => ({ kind: "del", key })),
    { sync: false },
  );
  await database.compact(first, end);
  await snapshot.close();
  expect(await database.sizeBytes()).toBeGreaterThan(50 * VALUE_BYTES);
  await new SpaceTracker().reclaim(database, 101, () => true);
  expect(await database.sizeBytes()).toBeLessThan(VALUE_BYTES);
});

test("frees the tables that flushes have kept during its compactions", async () => {
  const opening = vi.spyOn(disk, "openDatabase");
  const state = await open();
  await write(state, 1, 101, 2);
  await drop(state, 1, 101, 3);
  const database: Database = await opening.mock.results[0]!.value;
  const [compact, writer] = [database.compact.bind(database), database.writer.bind(database)];
  // Each compaction begins and ends during a flush.
  vi.spyOn(database, "compact").mockImplementation((gte, lt) => {
    const batch = writer();
    const write = batch.write.bind(batch);
    batch.write = (options) => compact(gte, lt).then(() => write(options));
    vi.spyOn(database, "writer").mockReturnValueOnce(batch);
    return state.flush(at(state.appliedIndex + 1, 1));
  });
  expect(await state.reclaim()).toBe(true);
  expect(await state.sizeBytes()).toBeLessThan(FEW);
});

test("writes no record, because the member goes on after a failed run, and LevelDB could then lose the next flush", async () => {
  const opening = vi.spyOn(disk, "openDatabase");
  const state = await open();
  await write(state, 1, COUNT + 1, 2);
  await drop(state, 1, COUNT + 1, 3);
  const database: Database = await opening.mock.results[0]!.value;
  const writes = [vi.spyOn(database, "batch"), vi.spyOn(database, "writer")];
  expect(await state.reclaim()).toBe(true);
  for (const write of writes) expect(write).not.toHaveBeenCalled();
});
