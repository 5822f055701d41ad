/** Pagination: reads a long range in pages, so that neither the member nor the caller needs memory for all of it. */
import { StoreError } from "../base/errors.ts";
import { following } from "../protocol/range.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import type { RangeResult, Response } from "../protocol/responses.ts";

/** The approximate size of a page. The last value of a page may exceed it. */
const PAGE_BYTES = 1 << 20;
/**
 * etcd limits pages only by the number of keys. So each page requests as many keys as would fit if their values were as
 * large as the previous ones. The first page requests few, because nothing is known yet.
 */
const FIRST_KEYS = 16;
/** A page has at most this many times the keys of the one before, because the caller may stop at its first key. */
const GROWTH_MAX = 16;
const KEYS_MAX = 4_096;

/**
 * Yields the pages of a range, in key order. There is always at least one, and `more` says whether another follows.
 * From the second page on, the request has the revision of the first one. If a page is too large for the caller, it is
 * retried with fewer keys. The next pages then grow slowly, because etcd reads all values of a page before the caller
 * can reject it. Throws the errors of `read`.
 */
export async function* pagesOf(
  request: RangeRequest,
  read: (page: RangeRequest) => Promise<Response<RangeResult>>,
): AsyncGenerator<Response<RangeResult>, void, undefined> {
  let { key, revision = 0 } = request;
  let left = request.limit !== undefined && request.limit > 0 ? request.limit : Infinity;
  let keys = FIRST_KEYS;
  let most = KEYS_MAX;
  for (;;) {
    const limit = Math.min(left, keys);
    let page: Response<RangeResult>;
    try {
      page = await read({ ...request, key, revision, limit, pageBytes: PAGE_BYTES });
    } catch (error) {
      if (limit === 1 || !StoreError.is(error, "RESPONSE_TOO_LARGE")) throw error;
      keys = most = Math.ceil(limit / 8);
      continue;
    }
    const { kvs, more } = page.result;
    if (revision <= 0) revision = page.header.revision;
    left -= kvs.length;
    const last = kvs.at(-1);
    // Copy the key now, because the caller may change the bytes of the page.
    if (last !== undefined) key = following(last.key);
    const bytes = kvs.reduce((sum, each) => sum + each.key.length + each.value.length, 1);
    most = Math.min(KEYS_MAX, 2 * most);
    keys = Math.max(1, Math.min(most, GROWTH_MAX * limit, Math.floor((kvs.length * PAGE_BYTES) / bytes)));
    yield page;
    if (!more || last === undefined || left === 0) return;
  }
}
