/**
 * A chain is a snapshot, and the log objects that follow it without a gap. These pure functions find chains by the names
 * of the objects alone (docs/internals/design/backups.md#log-shipping).
 */
import { type Backup, nameOf, newestFirst, type Position } from "./names.ts";

/** The log may grow to this share of the state. A byte of it takes about three times as long to restore. */
export const LOG_SHARE = 0.1;
/** This much log takes a fraction of a second to replay, however small the state is. */
export const LOG_BYTES_MIN: number = 4 << 20;
export const CHAIN_OBJECTS_MAX = 256;
/** A merge replaces at least this many objects, and the result is at least this many times as large as the first. */
const MERGE_FACTOR = 16;
const MERGE_BYTES_MAX = 2 << 20;
/** A start waits for the comparison of old objects, and each overlap takes two reads. */
export const OLD_OVERLAPS_MAX = 8;

/** Like `newestFirst`. Of the objects that end at one entry, a snapshot is newer than the log before it. */
export function newestObjectFirst(a: Backup, b: Backup): number {
  const begin = ({ log, index }: Backup): number => log?.after ?? index - 0.5;
  return newestFirst(a, b) || begin(b) - begin(a) || b.time - a.time;
}

/** Whether the log object has the entries that come after this state. Objects may overlap, because committed entries never differ. */
export function follows({ log, generation, index }: Backup, state: Position): boolean {
  if (log === undefined) return false;
  if (generation === state.generation) return log.after <= state.index && state.index <= index;
  return log.after === 0 && state.isSealed && generation === state.generation + 1;
}

export type Committed = Pick<Position, "index" | "term">;

/** Whether no log can have both entries. The terms in a log never fall (Raft thesis 3.6.1). */
export function conflicts(a: Committed, b: Committed): boolean {
  return (a.index <= b.index && a.term > b.term) || (a.index >= b.index && a.term < b.term);
}

/** For an operator who has not chosen between two histories. `state` is the one that would be taken. */
export function twoHistories(state: Backup, other: Backup): string {
  return `the backup target has two histories, as after a copy of a data directory has run with its URL. One ends with ${nameOf(state)}, and the other has ${nameOf(other)}. Going on with the first would lose the other's writes, up to its revision ${other.revision} or later (docs/operations/backup-and-restore.md#two-histories)`;
}

/** The objects that a chain reaches, newest first. Each log object follows the next one in this list. */
export function restorable(objects: readonly Backup[]): readonly Backup[] {
  const reached: Backup[] = [];
  for (const object of objects.toSorted(newestObjectFirst).reverse()) {
    const last = reached.at(-1);
    if (object.log === undefined || (last !== undefined && follows(object, last))) reached.push(object);
  }
  return reached.reverse();
}

/** The chain that ends with `backups[at]`, oldest first. `backups` is a result of `restorable`. */
export function chainAt(backups: readonly Backup[], at: number): readonly Backup[] {
  let first = at;
  while (backups[first]?.log !== undefined) first += 1;
  return backups.slice(at, first + 1).reverse();
}

/** The chain that gives this state, oldest first. Its last object may go on beyond the state. Undefined if there is none. */
export function chainTo(objects: readonly Backup[], state: Position): readonly Backup[] | undefined {
  const isLater = ({ generation, index }: Position): boolean =>
    generation > state.generation || (generation === state.generation && index > state.index);
  // An object with a higher term and no later index is from another history.
  const mayLeadThere = (each: Position): boolean =>
    !isLater(each) && (each.generation < state.generation || each.term <= state.term);
  const chain = chainAt(restorable(objects.filter(mayLeadThere)), 0);
  const last = chain.at(-1);
  if (last === undefined) return undefined;
  if (last.generation === state.generation && last.index === state.index) return chain;
  const rest = objects.find((each) => each.generation === state.generation && isLater(each) && follows(each, last));
  return rest && [...chain, rest];
}

/** Two log objects of one generation. If they have the same history, both have the same state at the end of `earlier`. */
export interface Overlap {
  readonly earlier: Backup;
  readonly later: Backup;
}

/**
 * The last places before this snapshot at which a second history would show, newest first. One leader leaves none, because
 * each of its objects begins where the last one ends. Only a retry, a change of the leader or an interrupted merge does.
 */
export function overlapsBefore(
  objects: readonly Backup[],
  snapshot: Backup,
  next: Backup | undefined,
): readonly Overlap[] {
  const logs = objects
    .filter((each) => each.log !== undefined && each.generation === snapshot.generation)
    .filter((each) => (each.index <= snapshot.index && each.log!.after < snapshot.index) || each === next)
    // Not by term, because that would separate the objects of two histories.
    .sort((a, b) => a.index - b.index || a.log!.after - b.log!.after);
  const overlaps: Overlap[] = [];
  for (let at = logs.length - 2; at >= 0 && overlaps.length < OLD_OVERLAPS_MAX; at--) {
    const [earlier, later] = [logs[at]!, logs[at + 1]!];
    // If two objects end at one index, only the next one shows which of them it follows. An empty one repeats that index.
    const hasRival = logs[at - 1]?.index === earlier.index && earlier.log!.after < earlier.index;
    const { after } = later.log!;
    if (after < earlier.index || (after === earlier.index && hasRival)) overlaps.push({ earlier, later });
  }
  return overlaps;
}

export function logBytesOf(objects: readonly Backup[]): number {
  return objects.reduce((sum, { log }) => sum + (log?.bytes ?? 0), 0);
}

/** Whether a new snapshot would make a restore clearly faster. */
export function isTooLong(chain: readonly Backup[], stateBytes: number): boolean {
  return chain.length > CHAIN_OBJECTS_MAX || logBytesOf(chain) > Math.max(LOG_BYTES_MIN, LOG_SHARE * stateBytes);
}

/**
 * The last objects of a chain that the next upload should replace, by having their entries too. Without this, a quiet
 * cluster would leave 17,280 objects a day to list and to fetch. `isAtHand` says whether the leader still has the entries
 * of an object.
 */
export function mergeable(chain: readonly Backup[], isAtHand: (object: Backup) => boolean): readonly Backup[] {
  let count = 0;
  let bytes = 0;
  for (const [newer, object] of chain.toReversed().entries()) {
    if (object.log === undefined || !isAtHand(object)) break;
    bytes += object.log.bytes;
    if (bytes > MERGE_BYTES_MAX) break;
    if (newer + 1 >= MERGE_FACTOR && bytes >= MERGE_FACTOR * object.log.bytes) count = newer + 1;
  }
  return chain.slice(chain.length - count);
}

export function without(objects: readonly Backup[], others: readonly Backup[]): readonly Backup[] {
  const names = new Set(others.map(nameOf));
  return objects.filter((each) => !names.has(nameOf(each)));
}

/** The oldest state since which every revision can be restored. `backups` is a result of `restorable`. */
export function gaplessSince(backups: readonly Backup[]): Backup | undefined {
  return backups.find((state, at) => {
    const [next, previous] = [backups[at - 1], backups[at + 1]];
    if (state.log !== undefined) return false;
    return previous === undefined || (previous.revision !== state.revision && !(next && follows(next, previous)));
  });
}
