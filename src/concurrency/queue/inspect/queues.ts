/** Finds the queues of a store by their keys. No key lists them, because each add would have to write it. */
import { compareBytes, concatBytes, EMPTY, equalBytes, fromByteString, toByteString } from "../../../base/bytes.ts";
import { StoreError } from "../../../base/errors.ts";
import type { Client } from "../../../client/client.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { permissionsOf } from "../../../client/permissions.ts";
import { following, isOneKey, prefixEnd, ZERO } from "../../../protocol/range.ts";
import { type PossibleFolder, possibleFoldersOf, QueueFormat } from "../format.ts";
import { queueHost } from "../host.ts";
import { inParallel } from "../in-parallel.ts";
import type { QueueCounts } from "../job.ts";
import { countsOf, totalOf } from "./list.ts";

/** A real etcd returns this many in one response. */
const PAGE_KEYS = 500;
/** The work of a search, in keys. Each request counts as some keys too. */
const COST_MAX = 100_000;
const PAGE_COST = 100;
const CHECK_COST = 20;
/** etcd counts a whole range despite a limit, so even few pages may take long. */
const SEARCH_MS = 5_000;
/** This many values of a folder are checked. The first one may be malformed. */
const CHECKED_KEYS = 4;
/** Limits the reads that one long key can cause. */
const FOLDERS_OF_KEY_MAX = 4;
/** No UTF-8 has these bytes. So as a separator they make no folders, and after a prefix they come after its keys. */
const NO_TEXT = /* @__PURE__ */ Uint8Array.of(0xff, 0xff, 0xff, 0xff);

export interface FoundQueues {
  /** The queues that have jobs or workers. Those without a worker come first. */
  readonly names: readonly Uint8Array[];
  /** False if some keys were not searched. */
  readonly isComplete: boolean;
}

/** Searches the keys that the client may read. A real etcd tells which those are only for the name of its `user`. */
export async function findQueues(client: Client, user: string | undefined, call: RequestOptions): Promise<FoundQueues> {
  const search = new Search(client, call);
  let isComplete: boolean;
  try {
    isComplete = await search.run([EMPTY]);
  } catch (error) {
    // A member leaves out the keys that the user may not read, but etcd rejects the request.
    if (user === undefined || !StoreError.is(error, "PERMISSION_DENIED")) throw error;
    const ranges = (await permissionsOf(client, user, call)).filter((each) => each.type !== "write" && !isOneKey(each));
    const prefixes = ranges.filter(({ key, rangeEnd = ZERO }) => equalBytes(rangeEnd, prefixEnd(key)));
    isComplete = (await search.run(prefixes.map(({ key }) => key))) && prefixes.length === ranges.length;
  }
  if (!isComplete) {
    // The lease of a worker leads to its queue, however many keys are around it. etcd may be slow to tell, or refuse.
    const details = await client.lease.details({ by: "expiry", ...call, timeoutMs: SEARCH_MS }).catch(() => undefined);
    await search.check((details?.leases ?? []).flatMap(({ key }) => key ?? []).sort(compareBytes));
  }
  return { names: search.names, isComplete };
}

/** Undefined if the queue has neither jobs nor workers by now, or if the user may read only a part of it. */
export async function countQueue(
  client: Client,
  name: Uint8Array,
  call: RequestOptions,
): Promise<QueueCounts | undefined> {
  const counts = await countsOf(queueHost(client, name), call).catch(ignorePermissionDenied);
  return counts !== undefined && totalOf(counts) + counts.workers > 0 ? counts : undefined;
}

function ignorePermissionDenied(error: unknown): undefined {
  if (!StoreError.is(error, "PERMISSION_DENIED")) throw error;
}

/** Yields before each request. */
type Scan = AsyncGenerator<void, void, undefined>;

/** Lets the scans take turns, so that a large range of keys cannot hide a small one. */
async function* inTurns(scans: Scan[]): Scan {
  for (let scan = scans.shift(); scan !== undefined; scan = scans.shift()) {
    if ((await scan.next()).done) continue;
    scans.push(scan);
    yield;
  }
}

class Search {
  readonly #client: Client;
  readonly #call: RequestOptions;
  readonly #deadline: number;
  /** Whether each queue has a worker, by its name as a byte string. */
  readonly #queues = new Map<string, boolean>();
  #cost = 0;

  constructor(client: Client, call: RequestOptions) {
    this.#client = client;
    this.#call = call;
    this.#deadline = client.host.clock.now() + SEARCH_MS;
  }

  get names(): readonly Uint8Array[] {
    const sorted = [...this.#queues].sort(([a, aHas], [b, bHas]) => +aHas - +bHas || (a < b ? -1 : 1));
    return sorted.map(([name]) => fromByteString(name));
  }

  /** Returns whether it has searched all keys with these prefixes. */
  async run(prefixes: readonly Uint8Array[]): Promise<boolean> {
    for await (const _ of inTurns(prefixes.map((prefix) => this.#scan(prefix, EMPTY, 0))))
      if (this.#cost > COST_MAX || this.#client.host.clock.now() > this.#deadline) return false;
    return true;
  }

  /**
   * A skip scan of the keys with this prefix, after the key `last`. A *branch* is the keys that also share the next byte. If a
   * page ends within a branch, the scan skips to the next one, and comes back later. The page before `last` has shown
   * that many keys share its first `shared` bytes.
   */
  async *#scan(prefix: Uint8Array, last: Uint8Array, shared: number): Scan {
    const branches: Scan[] = [];
    let startAfter = last;
    const skip = (skipped: Uint8Array): void => {
      const end = concatBytes([skipped, NO_TEXT]);
      startAfter = compareBytes(end, last) > 0 ? end : last;
    };
    const postponeBranch = (): void => {
      const branch = last.subarray(0, prefix.length + 1);
      branches.push(this.#scan(branch, last, shared));
      skip(branch);
    };
    if (shared > prefix.length) postponeBranch();
    while (this.#queueFolderOf(prefix) === undefined) {
      yield;
      // The first read fails without a quorum. The others need not cost the other members any work.
      const page = { separator: NO_TEXT, startAfter, limit: PAGE_KEYS, serializable: this.#cost > 0, ...this.#call };
      const { entries, more, header } = await this.#client.children(prefix, page);
      const keys = entries.map(({ key }) => key);
      this.#cost += PAGE_COST + keys.length;
      await this.check(keys, header.revision);
      if (!more) return yield* inTurns(branches);
      last = keys.at(-1)!;
      shared = keys[0]!.findIndex((byte, i) => byte !== last[i]);
      const folder = this.#queueFolderOf(last);
      if (folder === undefined) postponeBranch();
      else skip(folder.prefix);
    }
  }

  /** The folder of a known queue that contains the key. Its keys need no search. */
  #queueFolderOf(key: Uint8Array): PossibleFolder | undefined {
    return possibleFoldersOf(key).find(({ queue }) => this.#queues.has(toByteString(queue)));
  }

  /** Reads the values of the keys that may show a queue, because an application may have such keys too. `keys` are sorted. */
  async check(keys: readonly Uint8Array[], revision?: number): Promise<void> {
    const found = keys.flatMap((key) =>
      possibleFoldersOf(key)
        .filter(({ mayShowQueue }) => mayShowQueue)
        .slice(0, FOLDERS_OF_KEY_MAX)
        .map((folder) => ({ ...folder, key })),
    );
    await inParallel([...Map.groupBy(found, ({ prefix }) => toByteString(prefix)).values()], async (inFolder) => {
      const [{ queue, kind, key }, { key: last }] = [inFolder[0]!, inFolder.at(-1)!];
      const isOfWorkers = kind === "workers";
      const [name, format] = [toByteString(queue), new QueueFormat(queue)];
      if (this.#queues.has(name) && !isOfWorkers) return;
      this.#cost += CHECK_COST;
      const range = { rangeEnd: following(last), limit: CHECKED_KEYS, revision, serializable: true, ...this.#call };
      const { kvs = [] } = (await this.#client.get(key, range).catch(ignorePermissionDenied)) ?? {};
      if (kvs.some((kv) => format.isJobOrWorker(kv)))
        this.#queues.set(name, isOfWorkers || this.#queues.get(name) === true);
    });
  }
}
