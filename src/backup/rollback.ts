/**
 * Whether a backup target has entries that a member's log lacks. It is pure (docs/internals/decisions/0070).
 * Each object's name has a committed entry, and a committed entry is never lost. So only disks that went back in time lack one.
 */
import { type Contents, uploadsOf } from "./catalog.ts";
import { type Committed, newestObjectFirst } from "./chain.ts";
import type { Backup } from "./names.ts";

/** Newest first. An object that no chain reaches counts too. */
export function uploadsIn(generation: number, contents: Contents): readonly Backup[] {
  return uploadsOf(contents)
    .filter((each) => each.generation === generation)
    .sort(newestObjectFirst);
}

/** What a member remembers of its log after the entries are compacted, like Kafka's leader epoch cache. */
export interface TermHistory {
  /** The term of the log's last entry at the start. The disks had that term before, so only later ones can have been used twice. */
  readonly startTerm: number;
  /** The revision before the first later term, or a lower one. The writes up to there are from before the start. */
  readonly startRevision: number;
  /** Applied entries, oldest first: those on both sides of each change of the term. Any subset is true, but proves less. */
  readonly entries: readonly Committed[];
  /** The backups have proved that this log was rolled back. As the leader, the member then tells the others. */
  readonly hasProof: boolean;
}

/** Enough for an outage of the target with a hundred elections. */
const ENTRIES_MAX = 256;

/** The oldest entries stay, because the logs have parted there. */
export function withEntries(history: TermHistory, added: readonly Committed[]): TermHistory {
  const all = [...history.entries, ...added.map(({ index, term }) => ({ index, term }))];
  const half = ENTRIES_MAX / 2;
  return { ...history, entries: all.length > ENTRIES_MAX ? [...all.slice(0, half), ...all.slice(-half)] : all };
}
