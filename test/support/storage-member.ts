/**
 * A member as storage sees it: entries are appended to the log and applied to the state. The state is flushed now and
 * then, and the log is compacted behind it. An entry's effect depends only on its index, so a restart can be checked
 * against the expected state.
 */
import { expect } from "vitest";
import { encodeUtf8, equalBytes, get32, toHex } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import type { Disk } from "../../src/platform/disk.ts";
import type { KeepUnsynced, MemoryDisk } from "../../src/platform/memory-disk.ts";
import type { Entry } from "../../src/raft/entry.ts";
import { createDataDir, type DataDir, openDataDir } from "../../src/storage/data-dir.ts";
import { mainOf, REVISION_SPACE } from "../../src/storage/keyspace-checksum.ts";
import type { StateBackend, StateRecord } from "../../src/storage/state-backend.ts";
import { RECORD_CRC_BYTES } from "../../src/storage/state-record.ts";
import { SEGMENT_BYTES } from "../../src/storage/wal-segments.ts";
import { at, batch, checksum, conf, entry, hard, identity, payloadIn, revisionKey, writeRevision } from "./storage.ts";

/** State records by their key in hexadecimal. */
export type Records = Map<string, Uint8Array>;
type Store = Pick<StateBackend, "write" | "delete" | "writeRevision" | "dropRevision">;

const LEASE_SPACE = 2;
const CONF_KEY = Uint8Array.of(7);
const TEXT_BYTES = 220;

/** Some of everything: revisions written once and deleted later, records rewritten, records that come and go. */
export function applyEntry(store: Store, { index, data }: Entry): void {
  writeRevision(store, index, data);
  if (index % 3 === 0 && index > 6) store.dropRevision(index - 5, 0, RECORD_CRC_BYTES + textOf(index - 5).length);
  store.write(Uint8Array.of(LEASE_SPACE, index % 40), data.subarray(0, 16));
  if (index % 4 === 0) store.delete(Uint8Array.of(LEASE_SPACE, (index + 20) % 40));
  if (index % 10 === 0) store.write(CONF_KEY, encodeUtf8(`configuration ${index}`));
}

const storeOf = (records: Records): Store => ({
  write: (key, value) => void records.set(toHex(key), value),
  delete: (key) => void records.delete(toHex(key)),
  writeRevision: (main, sub, record) => void records.set(toHex(revisionKey(main, sub)), payloadIn(record)!.slice()),
  dropRevision: (main, sub) => void records.delete(toHex(revisionKey(main, sub))),
});

export const textOf = (index: number): string => `${index} `.repeat(TEXT_BYTES).slice(0, TEXT_BYTES);

const seed: readonly StateRecord[] = [[CONF_KEY, encodeUtf8("configuration 0")]];

const expected = new Map<number, Records>();

/** What the state holds after entries 1 to `last`, all of term 1. */
export function recordsAfter(last: number): Records {
  const known = expected.get(last);
  if (known !== undefined) return known;
  const records: Records = new Map(seed.map(([key, value]) => [toHex(key), value]));
  for (let index = 1; index <= last; index++) applyEntry(storeOf(records), entry(index, 1, textOf(index)));
  expected.set(last, records);
  return records;
}

export const create = (disk: Disk): Promise<void> => createDataDir(disk, { identity, conf, seed, checksum });

/** A segment size that a few records fill, so that a short test covers rotation and removal. */
export const SMALL = 2_000;

export async function open(disk: Disk, segmentBytes: number = SEGMENT_BYTES): Promise<DataDir> {
  const dir = await openDataDir(disk, { checksum, segmentBytes });
  // As every start does. `survey` detects any corruption again.
  await dir.state.scan(() => {}).catch(() => {});
  return dir;
}

/** Appends entries `from` to `to`, one record each, and applies them. */
export async function run(dir: DataDir, from: number, to: number): Promise<void> {
  for (let index = from; index <= to; index++) {
    const one = entry(index, 1, textOf(index));
    await dir.wal.append(batch(hard(1, index - 1, 0xa1n), { entries: [one] }));
    applyEntry(dir.state, one);
  }
}

/**
 * The recovered data: the last log index, and the state after replaying the log. Every scanned record is also read
 * individually, as requests read it. A missing revision counts as corruption, as it does for the store.
 */
export async function survey(dir: DataDir): Promise<{ readonly last: number; readonly records: Records }> {
  const records: Records = new Map();
  const keys: Uint8Array[] = [];
  await dir.state.scan((key, value) => {
    keys.push(key.slice());
    records.set(toHex(key), value);
  });
  for (const key of keys) {
    const isRevision = key[0] === REVISION_SPACE;
    const record = isRevision ? dir.state.readRevision(mainOf(key), get32(key, 9)) : undefined;
    const value = isRevision ? payloadIn(record) : dir.state.read(key);
    if (value === undefined && isRevision) throw new StoreError("STATE_CORRUPT");
    // Not `toEqual`: a hundred thousand of them take minutes.
    if (value === undefined || !equalBytes(value, records.get(toHex(key))!)) {
      expect.fail(`record ${toHex(key)} of the state is another one when read by itself`);
    }
  }
  let last: number = dir.recovered.base.index;
  for (const one of dir.recovered.entries) {
    last += 1;
    // Not `expect`: it takes longer than reading the entry, and there are hundreds of thousands of entries.
    if (one.index !== last) expect.fail(`entry ${one.index} of the log stands where ${last} belongs`);
    if (one.index > dir.state.appliedIndex) applyEntry(storeOf(records), one);
  }
  return { last, records };
}

/** Opens the directory, and replays the entries that the state lacks. */
export async function resume(disk: Disk, segmentBytes?: number): Promise<DataDir> {
  const dir = await open(disk, segmentBytes);
  for (const one of dir.recovered.entries) if (one.index > dir.state.appliedIndex) applyEntry(dir.state, one);
  return dir;
}

/** Opens, surveys, closes. */
export async function restart(disk: Disk): Promise<{ readonly last: number; readonly records: Records }> {
  const dir = await open(disk);
  try {
    return await survey(dir);
  } finally {
    await dir.close();
  }
}

export function expectRecords(found: Records, last: number): void {
  const should = recordsAfter(last);
  const differing = [...new Set([...found.keys(), ...should.keys()])].filter((key) => {
    const [one, other] = [found.get(key), should.get(key)];
    return one === undefined || other === undefined || !equalBytes(one, other);
  });
  expect(differing, `records that are not as entries 1 to ${last} left them`).toEqual([]);
}

/** The disk as one process run sees it: once the process is dead, it starts no more operations. */
export function forOneProcess(disk: MemoryDisk): { readonly disk: MemoryDisk; readonly end: () => void } {
  let isOver = false;
  const get = (_: MemoryDisk, name: string | symbol): unknown => {
    const found: unknown = Reflect.get(disk, name);
    if (typeof found !== "function") return found;
    return (...args: unknown[]): unknown => (isOver ? new Promise(() => {}) : Reflect.apply(found, disk, args));
  };
  return { disk: new Proxy(disk, { get }), end: () => void (isOver = true) };
}

/** How a process dies. */
interface Death {
  readonly name: string;
  readonly strike: (disk: MemoryDisk) => void;
}

export const DEATHS: readonly Death[] = [
  { name: "kill -9", strike: (disk) => disk.release() },
  ...(["none", "prefix", "holes"] as const satisfies readonly KeepUnsynced[]).map((keepUnsynced) => ({
    name: `power cut, of what is not synced: ${keepUnsynced}`,
    strike: (disk: MemoryDisk): void => disk.crash({ keepUnsynced }),
  })),
];

/** Runs `life` until the `step`-th step of the disk, where the process dies. False if `life` ended before. */
export function crashAt(
  disk: MemoryDisk,
  step: number,
  strike: Death["strike"],
  life: (disk: MemoryDisk) => Promise<unknown>,
): Promise<boolean> {
  let left = step;
  const own = forOneProcess(disk);
  return new Promise((resolve, reject) => {
    disk.onStep = () => {
      if (--left !== 0) return;
      disk.onStep = undefined;
      own.end();
      // Before the call continues, and before any of its callers is notified.
      strike(disk);
      // Pending continuations of this run must not reach the next one.
      setImmediate(() => resolve(true));
    };
    life(own.disk).then(
      () => {
        if (left <= 0) return;
        disk.onStep = undefined;
        resolve(false);
      },
      (error) => {
        // A dead process's calls never settle, but one that reads at once fails.
        if (left > 0) reject(error);
      },
    );
  });
}

export { at };
