/**
 * The encoding of WAL records (docs/internals/file-format.md). Each write to disk appends one record. Numbers are
 * big-endian.
 *
 *     crc . version . flags . previous crc . member . cluster . incarnation . state number . compacted (index, term)
 *     . oldest record still needed . term . vote . commit . [truncation] . [install] . [rebase] . [seen members]
 *     . entries
 *
 * The checksums and the version have the same offsets in all formats, so that a record of a newer format is not
 * mistaken for corruption. The checksums form a chain: the first checksum covers the record's key and all bytes after
 * it, including the checksum of the previous record. So a record is valid only under its own number, and only directly
 * after the same record that preceded it when it was written.
 */

import { ByteReader } from "../base/binary.ts";
import { get32, readCounter, viewOf, writeCounter } from "../base/bytes.ts";
import { messageOf } from "../base/errors.ts";
import { type ClusterId, clusterId, type LogIndex, logIndex, type MemberId, memberId, term } from "../base/ids.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Entry, EntryId, EntryKind } from "../raft/entry.ts";
import type { ConfState, SnapshotMeta } from "../raft/membership-types.ts";
import type { HardState } from "../raft/ready.ts";

export const RECORD_VERSION = 2;

/** The member that a data directory belongs to. `incarnation` is incremented at each start. */
export interface MemberIdentity {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly incarnation: number;
}

export interface WalRecord {
  readonly identity: MemberIdentity;
  /** The live state is in the directory `state-<number>`. */
  readonly stateNumber: number;
  /** The last entry that was compacted out of the log. */
  readonly compacted: EntryId;
  /** Number of the oldest record that recovery needs. */
  readonly oldest: number;
  readonly hardState: HardState;
  readonly truncateFrom: LogIndex | undefined;
  readonly install: SnapshotMeta | undefined;
  /** Set by `Wal.rebase`: the state after this entry is also the state after `install`. */
  readonly rebasedFrom?: LogIndex | undefined;
  /**
   * Members that are known to have data. If one of them starts without data, it is not new: it has lost its data
   * (docs/internals/spec/member.md#identity).
   */
  readonly seenMembers: readonly MemberId[];
  readonly entries: readonly Entry[];
}

export type DecodedRecord =
  | { readonly kind: "record"; readonly record: WalRecord; readonly crc: number; readonly previousCrc: number }
  | { readonly kind: "newer"; readonly version: number }
  | { readonly kind: "corrupt"; readonly why: string };

const FLAG = { vote: 1, truncate: 2, install: 4, seenMembers: 8, rebase: 16 } as const;
const ALL_FLAGS = 31;
/** A kind's position is its number on disk: only append to this list. */
const ENTRY_KINDS: readonly EntryKind[] = ["normal", "confChange"];
/** Bytes of an entry's header: term, kind and length. */
export const ENTRY_HEADER_BYTES = 13;
const HEADER_BYTES = 100;
const NO_BUFFER = new Uint8Array(0);

/** A record's key: its number, big-endian, so that LevelDB sorts records by number. */
export function recordKey(number: number): Uint8Array {
  const key = new Uint8Array(8);
  writeCounter(key, 0, number);
  return key;
}

export function readRecordKey(key: Uint8Array): number | undefined {
  if (key.length !== 8) return undefined;
  try {
    return readCounter(viewOf(key), 0);
  } catch {
    return undefined;
  }
}

/**
 * Returns the record's bytes, its checksum, and the offset of the first entry's header. The next record repeats the
 * checksum. If the record fits into `buffer`, it is written there.
 */
export function encodeRecord(
  key: Uint8Array,
  record: WalRecord,
  previousCrc: number,
  checksum: Checksum,
  buffer: Uint8Array = NO_BUFFER,
): { readonly bytes: Uint8Array; readonly crc: number; readonly entriesAt: number } {
  const { identity, hardState, truncateFrom, install, rebasedFrom, seenMembers, entries } = record;
  const conf = install === undefined ? undefined : encodeConf(install.conf);
  let length = HEADER_BYTES + 4;
  if (truncateFrom !== undefined) length += 8;
  if (conf !== undefined) length += 20 + conf.length;
  if (rebasedFrom !== undefined) length += 8;
  if (seenMembers.length > 0) length += 4 + 8 * seenMembers.length;
  if (entries.length > 0) length += 8;
  for (let i = 0; i < entries.length; i++) length += ENTRY_HEADER_BYTES + entries[i]!.data.length;

  // Only the header has bytes that are not written below, so only the header must be cleared.
  const bytes = length <= buffer.length ? buffer.subarray(0, length).fill(0, 0, HEADER_BYTES) : new Uint8Array(length);
  const view = viewOf(bytes);
  bytes[4] = RECORD_VERSION;
  bytes[5] =
    (hardState.votedFor === undefined ? 0 : FLAG.vote) |
    (truncateFrom === undefined ? 0 : FLAG.truncate) |
    (conf === undefined ? 0 : FLAG.install) |
    (rebasedFrom === undefined ? 0 : FLAG.rebase) |
    (seenMembers.length === 0 ? 0 : FLAG.seenMembers);
  view.setUint32(8, previousCrc);
  view.setBigUint64(12, identity.memberId);
  view.setBigUint64(20, identity.clusterId);
  writeCounter(bytes, 28, identity.incarnation);
  writeCounter(bytes, 36, record.stateNumber);
  writeCounter(bytes, 44, record.compacted.index);
  writeCounter(bytes, 52, record.compacted.term);
  writeCounter(bytes, 60, record.oldest);
  writeCounter(bytes, 68, hardState.term);
  view.setBigUint64(76, hardState.votedFor ?? 0n);
  writeCounter(bytes, 84, hardState.commit);
  // 92 to 99: reserved, zero.
  let at = HEADER_BYTES;
  if (truncateFrom !== undefined) {
    writeCounter(bytes, at, truncateFrom);
    at += 8;
  }
  if (install !== undefined && conf !== undefined) {
    writeCounter(bytes, at, install.index);
    writeCounter(bytes, at + 8, install.term);
    view.setUint32(at + 16, conf.length);
    bytes.set(conf, at + 20);
    at += 20 + conf.length;
  }
  if (rebasedFrom !== undefined) {
    writeCounter(bytes, at, rebasedFrom);
    at += 8;
  }
  if (seenMembers.length > 0) {
    view.setUint32(at, seenMembers.length);
    at += 4;
    for (const id of seenMembers) {
      view.setBigUint64(at, id);
      at += 8;
    }
  }
  view.setUint32(at, entries.length);
  at += 4;
  if (entries.length > 0) {
    writeCounter(bytes, at, entries[0]!.index);
    at += 8;
  }
  const entriesAt = at;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!;
    writeCounter(bytes, at, entry.term);
    bytes[at + 8] = ENTRY_KINDS.indexOf(entry.kind);
    view.setUint32(at + 9, entry.data.length);
    bytes.set(entry.data, at + ENTRY_HEADER_BYTES);
    at += ENTRY_HEADER_BYTES + entry.data.length;
  }
  const crc = checksum(bytes.subarray(4), checksum(key, previousCrc));
  view.setUint32(0, crc);
  return { bytes, crc, entriesAt };
}

/**
 * Decodes and verifies a record. For corrupt or random bytes it returns the kind "corrupt". The entries' data are views
 * of `bytes`.
 */
export function decodeRecord(key: Uint8Array, bytes: Uint8Array, checksum: Checksum): DecodedRecord {
  if (bytes.length < 12) return { kind: "corrupt", why: "it is too short" };
  const crc = get32(bytes, 0);
  const previousCrc = get32(bytes, 8);
  if (checksum(bytes.subarray(4), checksum(key, previousCrc)) !== crc) {
    return { kind: "corrupt", why: "its checksum does not match" };
  }
  const version = bytes[4]!;
  if (version > RECORD_VERSION) return { kind: "newer", version };
  try {
    return { kind: "record", record: readRecord(new ByteReader(bytes, 4)), crc, previousCrc };
  } catch (error) {
    return { kind: "corrupt", why: messageOf(error) };
  }
}

function readRecord(r: ByteReader): WalRecord {
  if (r.u8() !== RECORD_VERSION) throw new RangeError("its header is malformed");
  const flags = r.u8();
  if (flags > ALL_FLAGS) throw new RangeError(`unknown flags: ${flags}`);
  if (r.u16() !== 0) throw new RangeError("its header is malformed");
  r.u32(); // the checksum of the previous record
  const identity = { memberId: r.member(), clusterId: clusterId(r.u64()), incarnation: r.counter() };
  const stateNumber = r.counter();
  const compacted = { index: logIndex(r.counter()), term: term(r.counter()) };
  const oldest = r.counter();
  const at = term(r.counter());
  const vote = r.u64();
  const votedFor = (flags & FLAG.vote) === 0 ? undefined : memberId(vote);
  const hardState = { term: at, votedFor, commit: logIndex(r.counter()) };
  r.u64(); // reserved
  const truncateFrom = (flags & FLAG.truncate) === 0 ? undefined : logIndex(r.counter());
  const install =
    (flags & FLAG.install) === 0
      ? undefined
      : { index: logIndex(r.counter()), term: term(r.counter()), conf: readConf(new ByteReader(r.bytes())) };
  const rebasedFrom = (flags & FLAG.rebase) === 0 ? undefined : logIndex(r.counter());
  const seenMembers: MemberId[] = [];
  if ((flags & FLAG.seenMembers) !== 0) for (let left = r.count(8); left > 0; left--) seenMembers.push(r.member());
  const entries: Entry[] = [];
  const count = r.count(ENTRY_HEADER_BYTES);
  const first = count === 0 ? 0 : r.counter();
  for (let i = 0; i < count; i++) {
    const entryTerm = term(r.counter());
    const kind = r.choice(ENTRY_KINDS, "entry kind");
    entries.push({ index: logIndex(first + i), term: entryTerm, kind, data: r.bytes() });
  }
  r.end();
  return {
    identity,
    stateNumber,
    compacted,
    oldest,
    hardState,
    truncateFrom,
    install,
    rebasedFrom,
    seenMembers,
    entries,
  };
}

/** A configuration as the WAL stores it: one byte for `autoLeave`, then four lists of ids, each after its length. */
function encodeConf(conf: ConfState): Uint8Array {
  const lists = [conf.voters, conf.votersOutgoing, conf.learners, conf.learnersNext];
  const bytes = new Uint8Array(1 + lists.reduce((sum, list) => sum + 2 + 8 * list.length, 0));
  const view = viewOf(bytes);
  bytes[0] = conf.autoLeave ? 1 : 0;
  let at = 1;
  for (const list of lists) {
    view.setUint16(at, list.length);
    at += 2;
    for (const id of list) {
      view.setBigUint64(at, id);
      at += 8;
    }
  }
  return bytes;
}

function readConf(r: ByteReader): ConfState {
  const list = (): MemberId[] => Array.from({ length: r.u16() }, () => r.member());
  const autoLeave = r.flag();
  const conf = { voters: list(), votersOutgoing: list(), learners: list(), learnersNext: list(), autoLeave };
  r.end();
  return conf;
}
