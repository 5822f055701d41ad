/** Counts and deletes the keys of a folder, and finds the deleted ones. The batches are small, because a member applies each without yielding. */
import { compareBytes, EMPTY } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { compare, op } from "../client/txn.ts";
import { queuesOf } from "../concurrency/queue/copy.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { following } from "../protocol/range.ts";
import { NO_KEY } from "./text.ts";

/** etcd allows at most 128 operations in a transaction. */
export const MAX_TXN_KEYS = 100;
/** How many keys are counted or deleted at once. */
export const BATCH_KEYS = 1_000;
/** A member rejects reads while more than 16 MiB of responses are in flight. Ten values of 1.5 MiB fit. */
const READ_CONCURRENCY = 10;

export interface FolderReader {
  readonly client: Client;
  readonly name: Uint8Array;
  readonly signal?: AbortSignal;
}

export interface FolderContext extends FolderReader {
  /** Called with the revision of each write. */
  readonly changed: (revision: number) => void;
}

/** A key, and a revision that has its value. */
export interface PastKey {
  readonly key: Uint8Array;
  readonly revision: number;
  /** The store is known to have a key with this name. */
  readonly exists?: boolean;
}

/** The keys after `after`, up to and including `last`. Without these two, the whole folder. */
export interface KeySpan {
  readonly after?: Uint8Array;
  readonly last?: Uint8Array;
  readonly revision?: number;
}

/** Reads the keys, without values, in batches. `readAt` is the store's revision at the read. */
async function* keyBatches(
  { client, name, signal }: FolderContext,
  limit: number,
  { after = EMPTY, last, revision }: KeySpan = {},
) {
  for (let more = true; more;) {
    const page = await client.children(name, { separator: NO_KEY, startAfter: after, limit, revision, signal });
    const entries = page.entries.filter(({ key }) => last === undefined || compareBytes(key, last) <= 0);
    const keys = entries.map(({ key }) => key);
    const modRevision = Math.max(...entries.map(({ modRevision }) => modRevision));
    if (keys.length > 0) yield { after, keys, modRevision, readAt: page.header.revision };
    after = keys.at(-1) ?? after;
    more = page.more && keys.length === page.entries.length;
  }
}

/** Counts the keys. `seen` is the revision at which the count began, and `modRevision` that of the newest key. */
export async function countKeys(work: FolderContext, onProgress?: (count: number) => void) {
  let [count, seen, modRevision] = [0, 0, 0];
  for await (const batch of keyBatches(work, BATCH_KEYS)) {
    count += batch.keys.length;
    seen ||= batch.readAt;
    modRevision = Math.max(modRevision, batch.modRevision);
    onProgress?.(count);
  }
  return { count, seen, modRevision };
}

/**
 * Deletes the keys, unless one was written after the revision `seen`. Then it stops, and returns false. `onDeleted` gets
 * each batch that may be gone, with a revision that still has its keys. The count is 0 if the response is lost.
 */
export async function deleteKeys(
  work: FolderContext,
  seen: number,
  onDeleted: (part: KeySpan, count: number) => void,
): Promise<boolean> {
  // Look first, so that a conflict in a later batch does not leave half a folder.
  if ((await countKeys(work)).modRevision > seen) return false;
  for await (const { after, keys, readAt } of keyBatches(work, BATCH_KEYS)) {
    const [first, last] = [keys[0]!, keys.at(-1)!];
    const range = { rangeEnd: following(last) };
    const response = await work.client
      .txn()
      .if(compare.modRevision(first, "<", Math.min(seen, readAt) + 1, range))
      .then(op.delete(first, range))
      .commit()
      .catch((error: unknown) => {
        if (StoreError.is(error) && error.outcome !== "rejected") onDeleted({ after, last, revision: readAt }, 0);
        throw error;
      });
    if (!response.succeeded) return false;
    const { revision } = response.header;
    const [{ deleted }] = response.results;
    work.changed(revision);
    if (deleted > 0) onDeleted({ after, last, revision: revision - 1 }, deleted);
  }
  return true;
}

/** Reads the keys that a range had, and finds those that no longer exist. */
export async function* findDeleted(work: FolderContext, part: KeySpan) {
  const find = (key: Uint8Array) => op.get(key, { countOnly: true });
  for await (const { keys } of keyBatches(work, MAX_TXN_KEYS, part)) {
    // Without the signal, because older releases of etcd cannot cancel a transaction that only reads.
    const finds = work.client.txn().then(...keys.map(find));
    const { results } = await finds.commit();
    const all = keys.map((key, i) => ({ key, revision: part.revision!, exists: results[i]?.count !== 0 }));
    yield { scanned: keys.length, all, deleted: all.filter(({ exists }) => !exists) };
  }
}

/** The keys that had no lease. The others are not restored, because without their lease they would never expire. */
export async function unleased({ client, signal }: FolderContext, keys: readonly PastKey[], keysOnly = false) {
  const found: KeyValue[] = [];
  const read = async ({ key, revision }: PastKey): Promise<readonly KeyValue[]> => {
    const { kvs } = await client.get(key, { revision, keysOnly, signal });
    return kvs.filter(({ lease }) => lease === 0n);
  };
  for (let i = 0; i < keys.length; i += READ_CONCURRENCY)
    found.push(...(await Promise.all(keys.slice(i, i + READ_CONCURRENCY).map(read))).flat());
  return found;
}

/** The deleted keys of these ranges. A new job may have the key of an old one, so all keys of queues are among them. */
export async function deletedIn(work: FolderContext, parts: readonly KeySpan[]): Promise<readonly PastKey[]> {
  const keys: PastKey[] = [];
  for (const part of parts)
    for await (const { all } of findDeleted(work, part))
      keys.push(...all.filter(({ key, exists }) => !exists || queuesOf(key).length > 0));
  return keys;
}
