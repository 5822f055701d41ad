import type { LogIndex, Term } from "../base/ids.ts";

export interface EntryId {
  readonly term: Term;
  readonly index: LogIndex;
}

/**
 * "normal" holds a command, or is empty as the no-op entry of a new leader. "confChange" holds an encoded `ConfChange`.
 */
export type EntryKind = "normal" | "confChange";

/** Do not mutate an entry after it is appended, because the log, messages and disk writes share the object. */
export interface Entry extends EntryId {
  readonly kind: EntryKind;
  readonly data: Uint8Array;
}

/**
 * Compares which log is more up to date: the higher last term wins, then the longer log (Raft paper 5.4.1; thesis
 * 3.6.1).
 */
export function compareEntryIds(a: EntryId, b: EntryId): number {
  return a.term !== b.term ? a.term - b.term : a.index - b.index;
}
