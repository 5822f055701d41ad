/**
 * Iterator helpers with read-ahead. They read from a database, and close the iterator: at the end, after an error, or
 * if the caller stops early.
 */
import type { DatabaseIterator } from "../platform/disk.ts";

type StoredPairs = Awaited<ReturnType<DatabaseIterator["next"]>>;

export async function firstPair(iterator: DatabaseIterator): Promise<StoredPairs[number] | undefined> {
  try {
    return (await iterator.next(1))[0];
  } finally {
    await iterator.close();
  }
}

/** Reads up to `count` pairs, until they have `bytes`. Leaves the iterator open. A single `next` may return far fewer. */
export async function nextPairs(iterator: DatabaseIterator, count: number, bytes: number): Promise<StoredPairs> {
  const all: StoredPairs[number][] = [];
  for (let left = bytes; left > 0 && all.length < count;) {
    const pairs = await iterator.next(count - all.length);
    if (pairs.length === 0) break;
    for (const [key, value] of pairs) left -= key.length + value.length;
    all.push(...pairs);
  }
  return all;
}

/** Reads all pairs in batches. It prefetches the next batch while the caller uses the current one. */
export async function* readAhead(
  iterator: DatabaseIterator,
  count: number,
): AsyncGenerator<StoredPairs, void, undefined> {
  try {
    for (let next = iterator.next(count); ;) {
      const pairs = await next;
      if (pairs.length === 0) return;
      next = iterator.next(count);
      // If the caller stops before this batch, its error does not matter.
      next.catch(() => {});
      yield pairs;
    }
  } finally {
    await iterator.close();
  }
}
