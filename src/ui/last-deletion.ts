/** Finds the last deletion of a whole folder in the store's history, whoever has made it. */
import { StoreError } from "../base/errors.ts";
import type { WatchEvent } from "../client/watch.ts";
import { BATCH_KEYS, type FolderReader, type PastKey } from "./folder-operations.ts";
import { latestChanges, readChanges, uncompacted } from "./past-changes.ts";
import { NO_KEY, toAddress } from "./text.ts";

/** `lastEmptyRevision` follows at most this many keys back to their creation. */
const MAX_STEPS = 50;
/** `startOfBatches` reads this many revisions. */
const BATCH_LOOKBACK = 10_000;

/** Even without a quorum, the member still has the history. */
const keysAt = ({ client, name, signal }: FolderReader, revision: number | undefined, limit: number) =>
  client.children(name, { separator: NO_KEY, revision, limit, serializable: true, signal });

export const isEmpty = async (folder: FolderReader, revision?: number): Promise<boolean> =>
  (await keysAt(folder, revision, 1)).entries.length === 0;

/**
 * The newest revision from `first` on at which the folder had no key. It lies in the past if an application has put keys
 * into a deleted folder.
 */
async function lastEmptyRevision(folder: FolderReader, first: number): Promise<number | undefined> {
  const { client, signal } = folder;
  let revision: number | undefined;
  for (let step = 0; step < MAX_STEPS; step++) {
    const { header, entries } = await keysAt(folder, revision, 1);
    revision ??= header.revision;
    if (entries.length === 0) return revision;
    const { kvs } = await client.get(entries[0]!.key, { revision, keysOnly: true, serializable: true, signal });
    revision = kvs[0]!.createRevision - 1;
    if (revision < first) break;
  }
  return undefined;
}

export interface LastDeletion {
  /** The revision that has emptied the folder. */
  readonly revision: number;
  /** The keys with their last values, the last deleted one first. */
  readonly keys: readonly PastKey[];
  /**
   * These keys, and those that were deleted since their last write. The history cannot tell whether a script has
   * deleted the folder key by key, or whether the others were meant to go. So the user chooses.
   */
  readonly withEarlier: readonly PastKey[];
}

/** A key that was deleted twice gets its later value. */
const pastKeysOf = (deletes: readonly WatchEvent[]): readonly PastKey[] =>
  [...Map.groupBy(deletes, ({ kv }) => toAddress(kv.key)).values()].map(([event]) => ({
    key: event!.kv.key,
    revision: event!.kv.modRevision - 1,
  }));

/**
 * How many of these deletes, newest first, belong to one deletion. The web UI deletes a large folder in full batches, and
 * then the rest. Without `hasRest`, only full batches count.
 */
function lengthOfDeletion(deletes: readonly WatchEvent[], hasRest = true): number {
  let count = 0;
  for (const { length } of Map.groupBy(deletes, ({ kv }) => kv.modRevision).values()) {
    if (length !== BATCH_KEYS && (count > 0 || !hasRest)) break;
    count += length;
  }
  return count;
}

/** The last deletion in the revisions from `first` to `last`, at which the folder is empty. */
async function deletionUpTo(folder: FolderReader, first: number, last: number): Promise<LastDeletion | undefined> {
  if (first > last) return undefined;
  const { client, name, signal } = folder;
  const options = { first, last, maxRevisions: Infinity, noPut: true, signal };
  let deletes: readonly WatchEvent[] = [];
  /** The mod revisions of the folder's last keys. The folder has had keys since the oldest one. */
  let writes: readonly number[] = [];
  for await (const step of latestChanges(client, name, { ...options, isKnown: !(await isEmpty(folder, last - 1)) })) {
    if (step.events.length === 0) continue;
    const { entries } = await keysAt(folder, step.events[0]!.kv.modRevision - 1, BATCH_KEYS);
    writes = entries.map(({ modRevision }) => modRevision);
    // A transaction may put a key, and delete it again. The folder was empty before it.
    if (writes.length === 0) return undefined;
    const oldest = Math.min(...writes);
    deletes = step.events.filter(({ kv }) => kv.modRevision > oldest);
    if (step.from <= (lengthOfDeletion(deletes) < deletes.length ? Math.max(...writes) : oldest)) break;
  }
  if (deletes.length === 0) return undefined;
  const [length, newest] = [lengthOfDeletion(deletes), Math.max(...writes)];
  return {
    revision: deletes[0]!.kv.modRevision,
    keys: pastKeysOf(deletes.slice(0, length)),
    withEarlier: pastKeysOf(deletes.filter(({ kv }, i) => i < length || kv.modRevision > newest)),
  };
}

/**
 * The folder's last deletion after the revision `after`. `undefined` if it is compacted, or if the folder has had keys
 * ever since the revision `shown`.
 */
export async function lastDeletion(folder: FolderReader, shown: number, after: number) {
  const last = await lastEmptyRevision(folder, shown).catch((error: unknown) =>
    StoreError.is(error, "COMPACTED") ? undefined : Promise.reject(error),
  );
  // The values are in the revision before a delete, so the store must still have that one.
  return last === undefined ? undefined : uncompacted(after, (first) => deletionUpTo(folder, first + 1, last));
}

/**
 * `lastDeletion` finds nothing if an application has put keys between the batches, so that the folder was never empty.
 * If `revision` lies between such batches, this is the revision before the first. A later delete must exist.
 */
export async function startOfBatches(folder: FolderReader, revision: number): Promise<number | undefined> {
  if ((await lastEmptyRevision(folder, revision)) !== undefined) return undefined;
  const { client, name, signal } = folder;
  const { events } = await uncompacted(Math.max(1, revision - BATCH_LOOKBACK), (first) =>
    readChanges(client, name, {
      first,
      last: revision,
      prefix: true,
      noPut: true,
      onlyReadable: true,
      isKnown: true,
      signal,
    }),
  );
  const batches = events.reverse().slice(0, lengthOfDeletion(events, false));
  if (batches.length === 0) return undefined;
  // After an undo, the keys are back.
  const { count } = await client.get(batches[0]!.kv.key, { revision, countOnly: true, serializable: true, signal });
  return count === 0 ? batches.at(-1)!.kv.modRevision - 1 : undefined;
}
