/**
 * The data directory of one member: its WAL (`wal/`, `tail`), its state (`state-<number>/`) and its value log
 * (`values/`). If `wal` does not exist, there is no member. If anything is missing that the member has acknowledged,
 * the directory does not open. Until `close`, a lock keeps other processes out.
 */
import { type LogIndex, logIndex, type MemberId, type Term, term } from "../base/ids.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Clock } from "../platform/clock.ts";
import type { Disk, DiskLock } from "../platform/disk.ts";
import { type Logger, silent } from "../platform/log.ts";
import type { Entry } from "../raft/entry.ts";
import type { ConfState } from "../raft/membership-types.ts";
import { checkpointPath } from "./checkpoint-file.ts";
import { asCorruption, stateCorrupt, walCorrupt } from "./corruption.ts";
import { DescriptorRetry } from "./descriptor-retry.ts";
import { createState, StateBackend, type StateRecord, statePath } from "./state-backend.ts";
import { VALUES, ValueLog } from "./value-log.ts";
import { neededFrom, type Rebase, type Recovered, recoverWal, Wal } from "./wal.ts";
import { encodeRecord, type MemberIdentity, recordKey } from "./wal-record.ts";
import {
  clearLeftovers,
  makeSegment,
  mergeTables,
  openSegments,
  SEGMENT_BYTES,
  Segments,
  type SegmentsOptions,
} from "./wal-segments.ts";
import { Tail } from "./wal-tail.ts";

export type { MemberIdentity } from "./wal-record.ts";

export const WAL = "wal";
const TAIL = "tail";
/** The file with this member's measure of the last timestamp (server/background/timestamp-age.ts). */
export const TERM_START = "term-start";
/** A new member is prepared in this directory. As long as `wal` does not exist, there is no member. */
const CREATING = "creating";
const FIRST_STATE_NUMBER = 1;

const STATE_NAME = /^state-(\d+)$/;
const LEFTOVER_NAME = /^state-\d+(\.part)?(\.new)?$/;

export interface DataDir {
  /** The member's identity. Its `incarnation` already counts this start. */
  readonly identity: MemberIdentity;
  readonly wal: Wal;
  /** The state at opening. A snapshot that is installed later replaces it. */
  readonly state: StateBackend;
  readonly recovered: Recovered;
  /** `state` has an index checkpoint, and LevelDB's tables of its revisions are not verified yet. */
  readonly hasCheckpoint: boolean;
  /** Stop it before you await a flush or an append of a member that closes. */
  readonly retry: DescriptorRetry;
  /** Closes the WAL and `state`, and releases the lock. Idempotent. */
  close(): Promise<void>;
}

export interface CreateOptions {
  /** The first start increments its `incarnation`. */
  readonly identity: MemberIdentity;
  /** The initial configuration. It goes into the first WAL record. The state has its own copy in `seed`. */
  readonly conf: ConfState;
  /** The log begins after this entry, as if a snapshot ended there. Default: index 0, term 0. */
  readonly base?: { readonly index: LogIndex; readonly term: Term };
  /** The log after `base`. */
  readonly entries?: readonly Entry[];
  /** Members that have data from the start. If one of them comes back with an empty directory, it has lost its data. */
  readonly seenMembers?: readonly MemberId[];
  /** The initial records of the state. */
  readonly seed?: readonly StateRecord[];
  /** More records, if the member does not start empty. Their keys must differ from those in `seed`. */
  readonly records?: AsyncIterable<Iterable<StateRecord>>;
  /** Instead of `seed` and `records`: the path of a closed state that ends at `base`. It is moved. */
  readonly state?: string;
  readonly checksum: Checksum;
}

export interface OpenOptions {
  /** The disk's lock, if the caller has it already. `DataDir.close` releases it, and so does a failure to open. */
  readonly lock?: DiskLock | undefined;
  readonly checksum: Checksum;
  readonly log?: Logger;
  /** Measures the fsync latency for `wal.onFsync`, and times the retries in a descriptor shortage. */
  readonly clock?: Clock;
  /** The size at which a WAL segment is full. Default `SEGMENT_BYTES`. */
  readonly segmentBytes?: number | undefined;
  readonly valueCacheBytes?: number | undefined;
  readonly blockCacheBytes?: number | undefined;
  /** Whether to look for an index checkpoint. Default false. */
  readonly usesCheckpoint?: boolean;
}

/**
 * Whether there is a member in the directory. Returns "present" also if its data is corrupt or incomplete: only a
 * directory in which no member was ever created may count as empty. Changes nothing.
 */
export async function probeDataDir(disk: Disk): Promise<"empty" | "present"> {
  const names = await disk.list("");
  if (names.includes(WAL)) return "present";
  const states = names.filter((name) => LEFTOVER_NAME.test(name));
  const isBeingCreated = names.includes(CREATING);
  // An interrupted creation leaves only the first state. Any other state belonged to a member that has lost its `wal`.
  if (states.some((name) => !isBeingCreated || name !== statePath(FIRST_STATE_NUMBER))) return "present";
  return names.includes(TAIL) && !isBeingCreated ? "present" : "empty";
}

/** Whether a name in the data directory belongs to the WAL, the state or the value log. */
export function isDataName(name: string): boolean {
  return [WAL, TAIL, VALUES, CREATING, TERM_START].includes(name) || LEFTOVER_NAME.test(name);
}

/** The files of an interrupted creation. Remove `creating` last: it proves that there was never a member here. */
export async function leftoversOfCreation(disk: Disk): Promise<readonly string[]> {
  const names = await disk.list("");
  const left = names.includes(CREATING) ? [statePath(FIRST_STATE_NUMBER), TAIL, CREATING] : [];
  return left.filter((name) => names.includes(name));
}

/** Removes `leftoversOfCreation`. The caller must hold the disk's lock, and `probeDataDir` must return "empty". */
export async function clearCreation(disk: Disk): Promise<void> {
  for (const name of await leftoversOfCreation(disk)) await disk.remove(name);
}

/**
 * Creates the data directory of a member. The caller must have taken the disk's lock, and then have got "empty" from
 * `probeDataDir`. After a crash at any step the directory is empty or complete.
 */
export async function createDataDir(disk: Disk, options: CreateOptions): Promise<void> {
  const { identity, conf, checksum, entries = [] } = options;
  const base = options.base ?? { index: logIndex(0), term: term(0) };
  const at = (name: string): string => `${CREATING}/${name}`;
  await clearCreation(disk);
  await disk.makeDirectory(CREATING);
  const key = recordKey(1);
  const first = encodeRecord(
    key,
    {
      identity,
      stateNumber: FIRST_STATE_NUMBER,
      compacted: base,
      oldest: 1,
      hardState: { term: (entries.at(-1) ?? base).term, votedFor: undefined, commit: base.index },
      truncateFrom: undefined,
      install: { ...base, conf },
      seenMembers: options.seenMembers ?? [],
      entries,
    },
    0,
    checksum,
  );
  const segment = await makeSegment({ disk, path: at(WAL), segmentBytes: SEGMENT_BYTES }, 1);
  try {
    await segment.batch([{ kind: "put", key, value: first.bytes }], { sync: true });
  } finally {
    await segment.close();
  }
  if (options.state !== undefined) await disk.rename(options.state, at(statePath(FIRST_STATE_NUMBER)));
  else await createState(disk, at(statePath(FIRST_STATE_NUMBER)), base, firstRecords(options), checksum);
  await Tail.create(disk, at(TAIL), { number: 1, crc: first.crc }, checksum);

  await disk.rename(at(statePath(FIRST_STATE_NUMBER)), statePath(FIRST_STATE_NUMBER));
  await disk.rename(at(TAIL), TAIL);
  // From here on the member exists.
  await disk.rename(at(WAL), WAL);
  await disk.remove(CREATING);
}

/**
 * Opens and verifies the data directory of a member, and persists its new incarnation. Throws `WAL_CORRUPT`,
 * `STATE_CORRUPT`, `DATA_DIR_IN_USE`, `FORMAT_TOO_NEW` or `FORMAT_TOO_OLD`, and then leaves the member's data unchanged. The records of
 * the state are verified later, by the `scan` that every start runs, or by a `scrub`.
 */
export async function openDataDir(disk: Disk, options: OpenOptions): Promise<DataDir> {
  const { checksum, log = silent, clock, segmentBytes = SEGMENT_BYTES, valueCacheBytes, blockCacheBytes } = options;
  const retry = new DescriptorRetry(clock, log);
  const walOptions: SegmentsOptions = { disk, path: WAL, segmentBytes, log, retry };
  const lock = options.lock ?? (await disk.lock());
  let opened: { close(): Promise<void> }[] = [];
  // Release the lock last: until then no other process may open the directory.
  const close = (): Promise<void> => closeAll(opened).finally(() => lock.close());
  try {
    const { tail, mark } = await Tail.open(disk, TAIL, checksum);
    opened.push(tail);
    const segments = await openWal(() => openSegments(walOptions, neededFrom(mark, checksum)));
    const databases = segments.map(({ database }) => database);
    opened.push(...databases);
    const { state: walState, recovered, records } = await recoverWal(databases, mark, checksum);
    const values = await ValueLog.open({ disk, checksum, segmentBytes, log, retry }, segments, records);
    opened.push(values);
    const { stateNumber } = walState;
    const hasCheckpoint =
      options.usesCheckpoint === true && (await disk.exists(checkpointPath(statePath(stateNumber))));
    const state = await StateBackend.open({
      disk,
      stateNumber,
      checksum,
      values,
      hasCheckpoint,
      valueCacheBytes,
      blockCacheBytes,
      retry,
    });
    opened.push(state);
    // A crash has interrupted `rebaseDataDir`.
    if (state.appliedIndex === recovered.rebasedFrom) await state.skipTo(recovered.base);
    checkState(state, recovered);
    await removeLeftovers(disk, stateNumber, log);
    await clearLeftovers(walOptions, segments);
    await mergeTables(walOptions, segments.at(-1)!);
    const wal = new Wal(new Segments({ ...walOptions, values }, segments), tail, values, walState, checksum, clock);
    // The WAL closes its segments and `tail` itself. Close `values` last: until then, a flush may write values, and the
    // WAL may hand over a segment.
    opened = [{ close: () => closeAll([state, wal]).finally(() => values.close()) }];
    await wal.begin(walState.identity.incarnation + 1);
    let closed: Promise<void> | undefined;
    return {
      identity: walState.identity,
      wal,
      state,
      recovered,
      hasCheckpoint,
      retry,
      close() {
        retry.stop();
        closed ??= close();
        return closed;
      },
    };
  } catch (error) {
    // Ignore errors of closing, because the first failure is the cause.
    await close().catch(() => {});
    throw error;
  }
}

/**
 * Gives the state of an open directory to a new member, without a copy. The old member must not have started since the
 * directory was opened. After a crash at any step, the directory belongs to the old member or to the new one.
 */
export async function rebaseDataDir(dir: DataDir, rebase: Rebase): Promise<DataDir> {
  const recovered = await dir.wal.rebase(rebase, dir.state.appliedIndex);
  await dir.state.skipTo(rebase.base);
  return { ...dir, identity: rebase.identity, recovered };
}

async function openWal<T>(open: () => Promise<T>): Promise<T> {
  try {
    return await open();
  } catch (error) {
    throw asCorruption(error, walCorrupt, WAL);
  }
}

/** The last entry that the state includes must be in the log, or be the one right before it. */
function checkState(state: StateBackend, { base, entries }: Recovered): void {
  const applied = state.appliedIndex;
  const last = entries.at(-1)?.index ?? base.index;
  if (applied > last) {
    throw walCorrupt(`the state holds entry ${applied}, but the log ends at entry ${last}`, { index: last });
  }
  if (applied < base.index) {
    throw stateCorrupt(`its last applied entry is ${applied}, but the log begins after entry ${base.index}`, {
      index: applied,
    });
  }
  const entry = applied === base.index ? base : entries[applied - base.index - 1]!;
  if (entry.term !== state.appliedTerm) {
    throw stateCorrupt(`it holds entry ${applied} of term ${state.appliedTerm}, the log one of term ${entry.term}`, {
      index: applied,
    });
  }
}

async function removeLeftovers(disk: Disk, stateNumber: number, log: Logger): Promise<void> {
  for (const name of await disk.list("")) {
    const leftover = name === CREATING || (LEFTOVER_NAME.test(name) && name !== statePath(stateNumber));
    if (!leftover) continue;
    if (STATE_NAME.test(name)) log.info({ name, live: statePath(stateNumber) }, "removing an obsolete state database");
    await disk.remove(name);
  }
}

async function closeAll(opened: readonly { close(): Promise<void> }[]): Promise<void> {
  const ends = await Promise.allSettled(opened.map((one) => one.close()));
  for (const end of ends) if (end.status === "rejected") throw end.reason;
}

async function* firstRecords({
  seed = [],
  records,
}: CreateOptions): AsyncGenerator<Iterable<StateRecord>, void, undefined> {
  if (records !== undefined) yield* records;
  yield seed;
}
