/** Reads a key and its history, and follows its changes. */
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import type { StoredKeyValue } from "../client/kv.ts";
import type { WatchEvent } from "../client/watch.ts";
import { readChanges, uncompacted } from "./past-changes.ts";

/** The view loads and renders this many versions at first, and this many more per click. */
export const VERSIONS_PER_PAGE = 10;

export interface KeyDetails {
  /** `undefined`: the key does not exist. */
  readonly kv: StoredKeyValue | undefined;
  /** All changes up to this revision are known. */
  readonly revision: number;
  /** Newest first. */
  readonly history: readonly WatchEvent[];
  /** What the store has before the last change in `history`. */
  readonly older: "loading" | "unread" | "none";
}

interface ReadContext {
  readonly isEtcd: boolean;
  /** The member has no leader, so only serializable reads work. */
  readonly serializable: boolean;
  readonly signal: AbortSignal;
}

/** Reads the key and its recent history, and then watches the key. */
export async function watchKey(
  client: Client,
  key: Uint8Array,
  reading: ReadContext,
  notify: (known: KeyDetails) => void,
): Promise<void> {
  const { isEtcd, serializable, signal } = reading;
  const { header, kvs } = await client.get(key, { serializable, signal });
  let known: KeyDetails = { kv: kvs[0], revision: header.revision, history: [], older: "loading" };
  const update = (change: Partial<KeyDetails>): void => {
    known = { ...known, ...change };
    notify(known);
  };
  update({});
  // To find a deletion, a real etcd reads all changes of all keys. So it does that only if the user asks.
  update(await withOlder(client, key, known, { ...reading, findsDeletions: !isEtcd }));
  const options = { startRevision: header.revision + 1, prevKv: true, requireLeader: !serializable, signal };
  try {
    for await (const { events, revision } of client.watch(key, options)) {
      const [history, newest] = [[...events.toReversed(), ...known.history], events.at(-1)];
      update({
        revision,
        kv: newest === undefined ? known.kv : newest.type === "put" ? newest.kv : undefined,
        history: history.slice(0, VERSIONS_PER_PAGE),
        older: history.length > VERSIONS_PER_PAGE ? "unread" : known.older,
      });
    }
  } catch (error) {
    if (!StoreError.is(error, "COMPACTED")) throw error;
    await watchKey(client, key, reading, notify);
  }
}

/**
 * Adds a page of older changes. It reads them one by one, because a watch from a past revision would read all
 * versions.
 */
export async function withOlder(
  client: Client,
  key: Uint8Array,
  known: KeyDetails,
  { serializable, signal, findsDeletions }: Omit<ReadContext, "isEtcd"> & { readonly findsDeletions: boolean },
): Promise<KeyDetails> {
  const history = [...known.history];
  const oldest = history.at(-1);
  const [newest, revision] =
    oldest === undefined ? [known.kv, known.revision] : [oldest.prevKv, oldest.kv.modRevision - 1];
  const readDeletions = async (first: number) =>
    (await readChanges(client, key, { first, last: revision, noPut: true, signal })).events;
  let deletions: readonly WatchEvent[] | undefined;
  for (let [kv, last] = [newest, revision]; ;) {
    if (kv === undefined && !findsDeletions) return { ...known, history, older: "unread" };
    if (kv === undefined) deletions ??= await uncompacted(1, readDeletions);
    const event: WatchEvent | undefined =
      kv === undefined ? deletions!.findLast((each) => each.kv.modRevision <= last) : { type: "put", kv };
    if (event === undefined) return { ...known, history, older: "none" };
    if (history.length === known.history.length + VERSIONS_PER_PAGE) return { ...known, history, older: "unread" };
    last = event.kv.modRevision - 1;
    try {
      [kv] = kv?.version === 1 ? [] : (await client.get(key, { revision: last, serializable, signal })).kvs;
    } catch (error) {
      if (!StoreError.is(error, "COMPACTED")) throw error;
      return { ...known, history: [...history, event], older: "none" };
    }
    history.push(kv === undefined ? event : { ...event, prevKv: kv });
  }
}
