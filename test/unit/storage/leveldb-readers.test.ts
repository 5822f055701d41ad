/**
 * Writes during each kind of long read of the state, on the real LevelDB
 * (docs/internals/design/storage.md#leveldb-snapshots).
 */
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import type { Database } from "../../../src/platform/disk.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { createState, StateBackend, type StateSnapshot } from "../../../src/storage/state-backend.ts";
import { fastDirectory, temporaryDir } from "../../support/directory.ts";
import { splitKeys } from "../../support/leveldb.ts";
import { at, checksum, writeRevision } from "../../support/storage.ts";

const KEYS = Array.from({ length: 10 }, (_, i) => Uint8Array.of(5, i));
/** A table ends after five values. With four versions of each key, it ends between two versions. */
const VALUE_BYTES = 500_000;
const LAST_VERSION = 4;

interface Opened {
  readonly state: StateBackend;
  readonly database: Database;
}

async function open(root: string): Promise<Opened> {
  const disk = new NodeDisk(root);
  const opening = vi.spyOn(disk, "openDatabase");
  const state = await StateBackend.open({ disk, stateNumber: 1, checksum });
  onTestFinished(() => state.close());
  await state.scan(() => {});
  return { state, database: await opening.mock.results[0]!.value };
}

async function create(): Promise<string> {
  const root = temporaryDir(onTestFinished, fastDirectory());
  await createState(new NodeDisk(root), "state-1", at(1, 1), [], checksum);
  return root;
}

const flush = (state: StateBackend): Promise<void> => state.flush(at(state.appliedIndex + 1, 1));

function writeVersion(state: StateBackend, version: number): Promise<void> {
  for (const key of KEYS) state.write(key, new Uint8Array(VALUE_BYTES).fill(version));
  return flush(state);
}

/** A stream verifies all records against the checksums of its own state. */
async function readAround(snapshots: readonly StateSnapshot[], write: () => Promise<void>): Promise<void> {
  const streams = snapshots.map((snapshot) => snapshot.stream(1)[Symbol.asyncIterator]());
  const begun = await Promise.allSettled(streams.map((stream) => stream.next()));
  expect(begun.filter(({ status }) => status === "rejected")).toEqual([]);
  await write();
  const ended = await Promise.allSettled(
    snapshots.map(async (snapshot, i) => {
      expect((await snapshot.read(KEYS[0]!))?.[0]).toBe(1);
      while ((await streams[i]!.next()).done !== true);
      await snapshot.close();
    }),
  );
  expect(ended.filter(({ status }) => status === "rejected")).toEqual([]);
}

const READERS: Record<string, (opened: Opened, write: () => Promise<void>) => Promise<void>> = {
  "the snapshot of a backup, a follower or a client": ({ state }, write) => readAround([state.snapshot()], write),
  "snapshots that share the pin of a flush": async ({ state }, write) => {
    const flushed = flush(state);
    const snapshots = Array.from({ length: 5 }, () => state.snapshot());
    await flushed;
    await readAround(snapshots, write);
  },
  "a scrub": async ({ state }, write) => {
    let written: Promise<void> | undefined;
    const versions: number[] = [];
    await state.scrub(
      (_key, value) => void versions.push(value[0]!),
      () => (written ??= write()),
    );
    expect(versions).toEqual(KEYS.map(() => 1));
  },
  "a plain iterator": async ({ database }, write) => {
    const iterator = database.iterate({});
    await write();
    expect((await iterator.next(1))[0]?.[1].at(-1)).toBe(1);
    await iterator.close();
  },
};

test.each(Object.entries(READERS))("a compaction splits no key during %s", async (_name, read) => {
  const root = await create();
  const { state, database } = await open(root);
  await writeVersion(state, 1);
  await read({ state, database }, async () => {
    for (let version = 2; version <= LAST_VERSION; version++) await writeVersion(state, version);
    state.delete(KEYS[0]!);
    await flush(state);
    await database.compact(Uint8Array.of(0), Uint8Array.of(0xff));
  });
  await state.close();
  expect(await splitKeys(join(root, "state-1"))).toEqual([]);
  const { state: again } = await open(root);
  expect(KEYS.map((key) => again.read(key)?.[0])).toEqual([undefined, ...KEYS.slice(1).map(() => LAST_VERSION)]);
});

test("no reader creates an iterator while a flush is in flight", async () => {
  const { state, database } = await open(await create());
  for (const main of [1, 2, 3]) writeRevision(state, main, Uint8Array.of(main));
  await writeVersion(state, 1);
  writeRevision(state, 4, Uint8Array.of(4));
  const flushed = flush(state);
  const creations = [vi.spyOn(database, "iterate"), vi.spyOn(database, "snapshot")];
  const prefetched = Promise.all([state.readAhead(1, 0), state.readAhead(4, 0)]);
  const ignore = () => undefined;
  await Promise.all([flushed, state.snapshot().close(), state.scrub(ignore, ignore), state.scan(ignore)]);
  expect(await prefetched).toEqual([3, 0]);
  for (const creation of creations) expect(creation).not.toHaveBeenCalled();
});
