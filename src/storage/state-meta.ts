/** The metadata record of the state database: the last applied entry, and how many records there should be. */
import { readCounter, viewOf, writeCounter } from "../base/bytes.ts";
import type { StoreError } from "../base/errors.ts";
import { type LogIndex, logIndex, type Term, term } from "../base/ids.ts";
import type { Checksum } from "../platform/checksum.ts";
import { otherFormat, stateCorrupt } from "./corruption.ts";
import { KeyspaceChecksum } from "./keyspace-checksum.ts";
import { openRecord, withRecordCrc } from "./state-record.ts";

/** Sorts after all other keys. */
export const META_KEY: Uint8Array = Uint8Array.of(0x7f);
const META_VERSION = 1;

export interface StateMeta {
  readonly index: LogIndex;
  readonly term: Term;
  readonly tally: KeyspaceChecksum;
}

export function encodeMeta({ index, term: appliedTerm, tally }: StateMeta, checksum: Checksum): Uint8Array {
  const payload = new Uint8Array(17 + tally.encodedBytes);
  payload[0] = META_VERSION;
  writeCounter(payload, 1, index);
  writeCounter(payload, 9, appliedTerm);
  tally.encodeInto(payload, 17);
  return withRecordCrc(META_KEY, payload, checksum);
}

export function decodeMeta(stored: Uint8Array, path: string, checksum: Checksum): StateMeta {
  const payload = openRecord(META_KEY, stored, checksum);
  if (payload === undefined) throw corruptRecord(path, META_KEY);
  const version = payload[0] ?? 0;
  if (version > META_VERSION) throw otherFormat(path, version, META_VERSION);
  try {
    const view = viewOf(payload);
    return {
      index: logIndex(readCounter(view, 1)),
      term: term(readCounter(view, 9)),
      tally: KeyspaceChecksum.decode(payload, 17),
    };
  } catch (error) {
    throw stateCorrupt(`${path}: its metadata record is malformed`, {}, error);
  }
}

export function corruptRecord(path: string, key: Uint8Array): StoreError {
  return stateCorrupt(`${path}: the checksum of record ${[...key].join(".")} does not match`);
}
