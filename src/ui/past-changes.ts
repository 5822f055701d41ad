/** Reads past changes from the store's history. */
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { WatchEvent, WatchOptions } from "../client/watch.ts";

interface ReadOptions extends Pick<WatchOptions, "prefix" | "noPut" | "onlyReadable" | "signal"> {
  readonly first: number;
  /** Default: the current revision. */
  readonly last?: number;
  /** The read ends once a later revision follows this many changes. */
  readonly maxEvents?: number;
  /** A matching change at `last` or later is known. Then the read needs no progress, which an old etcd cannot report. */
  readonly isKnown?: boolean;
}

/** Reads the changes from the revision `first` to `last`, oldest first. `revision` is the last one that was read. */
export async function readChanges(client: Client, key: Uint8Array | string, options: ReadOptions) {
  const { first, last, maxEvents = Infinity, isKnown = false, ...filter } = options;
  // Even without a quorum, the member still has the history.
  const watch = client.watch(key, { ...filter, startRevision: first, requireLeader: false });
  const { revision: current } = await watch.opened();
  const end = Math.min(last ?? current, current);
  if (!isKnown) watch.requestProgress();
  const events: WatchEvent[] = [];
  let revision = first - 1;
  for await (const batch of watch) {
    for (const event of batch.events) if (event.kv.modRevision <= end) events.push(event);
    revision = Math.min(batch.revision, end);
    const isFull = events.length > maxEvents && events.at(-1)!.kv.modRevision > events[maxEvents - 1]!.kv.modRevision;
    if (isFull || revision === end) break;
  }
  return { events, revision };
}

/** How many revisions `latestChanges` looks back at first. Each further step looks ten times as far. */
const FIRST_LOOKBACK = 100;

interface LookbackOptions extends Omit<ReadOptions, "maxEvents"> {
  readonly last: number;
  readonly count?: number;
  readonly maxRevisions?: number;
}

/**
 * Reads backwards from the revision `last`, at most to `first`, until it has `count` changes below `prefix`. After each
 * step, it yields all changes so far, newest first, and the oldest revision that it has read.
 */
export async function* latestChanges(client: Client, prefix: Uint8Array | string, options: LookbackOptions) {
  const { first, last, count = Infinity, maxRevisions = 10_000, ...filter } = options;
  let events: readonly WatchEvent[] = [];
  let from = last + 1;
  for (let back = FIRST_LOOKBACK; back <= maxRevisions && from > first && events.length < count; back *= 10) {
    const span = { first: Math.max(first, last + 1 - back), last: from - 1 };
    const older = await readChanges(client, prefix, { ...filter, ...span, prefix: true, onlyReadable: true });
    [events, from] = [events.concat(older.events.reverse()), span.first];
    yield { events, from };
  }
}

/** Runs `read` from the revision `first` on, or from the oldest later one that the store still has. */
export async function uncompacted<T>(first: number, read: (first: number) => Promise<T>): Promise<T> {
  for (let from = first; ;) {
    try {
      return await read(from);
    } catch (error) {
      // A real etcd reports its compact revision only to a watch.
      if (!StoreError.is(error, "COMPACTED") || error.details.compactRevision === undefined) throw error;
      from = Math.max(from + 1, Number(error.details.compactRevision));
    }
  }
}
