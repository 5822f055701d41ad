/** Reads past changes from the store's history. */
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { WatchEvent, WatchOptions } from "../client/watch.ts";

interface ReadOptions extends Pick<WatchOptions, "prefix" | "noPut" | "onlyReadable" | "signal"> {
  readonly first: number;
  /** Default: the current revision. */
  readonly last?: number;
  /** The read ends once a later revision follows so many changes. */
  readonly maxEvents?: number;
  /** A matching change after `last` is known to exist. Then the read needs no progress, which an old etcd cannot report. */
  readonly hasLater?: boolean;
}

/** Reads the changes from the revision `first` to `last`, oldest first. `revision` is the last one that was read. */
export async function readChanges(client: Client, key: Uint8Array | string, options: ReadOptions) {
  const { first, last, maxEvents = Infinity, hasLater = false, ...filter } = options;
  // Even without a quorum, the member still has the history.
  const watch = client.watch(key, { ...filter, startRevision: first, requireLeader: false });
  const { revision: current } = await watch.opened();
  const end = Math.min(last ?? current, current);
  if (!hasLater) watch.requestProgress();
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

/** How many revisions `latestChanges` looks back, step by step. */
const LOOKBACK_REVISIONS = [100, 1_000, 10_000];

/**
 * Reads backwards from the revision `last`, at most to `first`, until it has `count` changes below `prefix`. After each
 * step, it yields all changes so far, newest first, and the oldest revision that it has read.
 */
export async function* latestChanges(
  client: Client,
  prefix: string,
  { first, last, count, signal }: { first: number; last: number; count: number; signal: AbortSignal },
) {
  let events: readonly WatchEvent[] = [];
  let from = last + 1;
  for (const back of LOOKBACK_REVISIONS) {
    const span = { first: Math.max(first, last + 1 - back), last: from - 1 };
    if (span.first > span.last || events.length >= count) return;
    const older = await readChanges(client, prefix, { ...span, prefix: true, onlyReadable: true, signal });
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
      if (!StoreError.is(error, "COMPACTED")) throw error;
      from = Number(error.details.compactRevision) + 1;
    }
  }
}
