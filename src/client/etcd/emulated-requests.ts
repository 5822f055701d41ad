/**
 * Emulates `client.children()` and `client.lease.details()` on a real etcd, which has no such calls. This takes one call
 * for each large folder and for each lease.
 */
import { equalBytes, fromByteString, toByteString } from "../../base/bytes.ts";
import { compareIds, type LeaseId, type Revision } from "../../base/ids.ts";
import { CHILD_ENTRIES_MAX, childrenSpan, endOf, folderOf, lowOf } from "../../protocol/folders.ts";
import { FOLDER_COUNT_MAX, prefixEnd, selecting } from "../../protocol/range.ts";
import type { ChildrenRequest, LeasesRequest, RangeRequest, Request } from "../../protocol/requests.ts";
import type {
  ChildEntry,
  ChildrenResult,
  LeaseDetails,
  LeasesResult,
  Response,
  ResultOf,
} from "../../protocol/responses.ts";

export type SendRequest = <Q extends Request>(request: Q) => Promise<Response<ResultOf<Q>>>;

/** Keys per response. After a large folder we request fewer, because the next folder is probably large too. */
const PAGE_KEYS = 512;
const MIN_PAGE_KEYS = 8;
/** etcd's limit for operations in one transaction. */
const MAX_TXN_OPS = 128;
/** How many lease requests are in flight at once. */
const LEASE_CONCURRENCY = 64;

/**
 * etcd counts all keys of a range, even if it returns only a few. So after a large folder, we read only a narrow range
 * after it. Then we widen the range step by step, until the next large folder.
 */
export async function emulateChildren(request: ChildrenRequest, send: SendRequest): Promise<Response<ChildrenResult>> {
  const { prefix, separator, limit = 0, revision: requestedRevision = 0, serializable } = request;
  const maxEntries = limit <= 0 ? CHILD_ENTRIES_MAX : Math.min(limit, CHILD_ENTRIES_MAX);
  const { low, high } = childrenSpan(request);
  const entries: { -readonly [K in keyof ChildEntry]: ChildEntry[K] }[] = [];
  /** Folders whose keys we have not all seen. They are counted at the end. */
  const large: ChildEntry[] = [];
  let header: Response["header"] | undefined;
  let at = requestedRevision;
  let page = PAGE_KEYS;
  let from = low;
  let to = high;
  let step = 1;
  do {
    const span = selecting({ single: false, low: from === "" ? "\0" : from, high: to });
    const range: RangeRequest = { kind: "range", ...span, limit: page, keysOnly: true, revision: at, serializable };
    const { header: newest, result } = await send(range);
    header ??= newest;
    // Read all further ranges at the revision of the first one.
    if (at <= 0) at = newest.revision;
    for (const { key, modRevision } of result.kvs) {
      const folder = folderOf(key, separator, prefix.length);
      const last = entries.at(-1);
      if (folder === undefined) entries.push({ key, isFolder: false, count: 1, modRevision });
      else if (last?.isFolder === true && equalBytes(last.key, folder)) last.count += 1;
      else entries.push({ key: folder, isFolder: true, count: 1, modRevision: 0 as Revision });
    }
    const last = entries.at(-1);
    if (!result.more) {
      from = to;
      to = widened(from, prefix.length, step, high);
      step *= 2;
      page = Math.min(PAGE_KEYS, 4 * page);
    } else if (last?.isFolder === true) {
      large.push(last);
      from = lowOf(endOf(last.key));
      step = 2;
      to = widened(from, prefix.length, step, high);
      page = Math.max(MIN_PAGE_KEYS, page / 4);
    } else from = `${toByteString(last!.key)}\0`;
  } while (entries.length <= maxEntries && from < high);
  const kept = entries.slice(0, maxEntries);
  await count(
    kept.filter((entry) => large.includes(entry)),
    { revision: at, serializable },
    send,
  );
  for (const entry of kept) entry.count = Math.min(entry.count, FOLDER_COUNT_MAX + 1);
  const result: ChildrenResult = {
    kind: "children",
    revision: header.revision,
    entries: kept,
    more: entries.length > maxEntries,
  };
  return { header, result };
}

/** The end of a range that starts at `from`. Its keys begin with all but the last `step` bytes of `from`. */
function widened(from: string, prefixLength: number, step: number, high: string): string {
  const common = from.length - step;
  if (from >= high || common <= prefixLength) return high;
  const end = toByteString(prefixEnd(fromByteString(from.slice(0, common))));
  return end > from && end < high ? end : high;
}

async function count(
  folders: readonly { readonly key: Uint8Array; count: number }[],
  how: Pick<RangeRequest, "revision" | "serializable">,
  send: SendRequest,
): Promise<void> {
  for (let i = 0; i < folders.length; i += MAX_TXN_OPS) {
    const some = folders.slice(i, i + MAX_TXN_OPS);
    const success = some.map(
      ({ key }): RangeRequest => ({ kind: "range", key, rangeEnd: prefixEnd(key), countOnly: true, ...how }),
    );
    const { result } = await send({ kind: "txn", compare: [], success, failure: [] });
    for (const [n, counted] of result.results.entries()) if (counted.kind === "range") some[n]!.count = counted.count;
  }
}

export async function emulateLeaseDetails(request: LeasesRequest, send: SendRequest): Promise<Response<LeasesResult>> {
  const { by = "id", startAfter, limit = 0 } = request;
  const maxEntries = limit <= 0 ? CHILD_ENTRIES_MAX : Math.min(limit, CHILD_ENTRIES_MAX);
  const { header, result } = await send({ kind: "leaseList" });
  const ids = result.leases.filter((id) => startAfter === undefined || id > startAfter).sort(compareIds);
  const details: LeaseDetails[] = [];
  // To find the leases that expire first, we need the TTLs of all leases.
  const wanted = by === "expiry" ? ids : ids.slice(0, maxEntries);
  for (let i = 0; i < wanted.length; i += LEASE_CONCURRENCY) {
    const some = await Promise.all(wanted.slice(i, i + LEASE_CONCURRENCY).map((id) => detailsOf(id, send)));
    details.push(...some.filter((lease) => lease !== undefined));
  }
  if (by === "expiry") details.sort((a, b) => a.ttl - b.ttl || compareIds(a.id, b.id));
  return { header, result: { kind: "leases", leases: details.slice(0, maxEntries), more: ids.length > maxEntries } };
}

/** Returns `undefined` if the lease has just expired or been revoked. */
async function detailsOf(id: LeaseId, send: SendRequest): Promise<LeaseDetails | undefined> {
  const { ttl, grantedTtl, keys } = (await send({ kind: "leaseTimeToLive", id, keys: true })).result;
  return ttl < 0 ? undefined : { id, ttl, grantedTtl, keys: keys.length, key: keys[0] };
}
