/** The key-values of any result as pages: those of a range, of a delete, and of each of these in a transaction. */
import { readKeyValue } from "./common-messages.ts";
import type { KeyValue } from "./key-value.ts";
import { MsgpackReader } from "./msgpack.ts";
import { KEY_VALUE_BYTES_MAX, PAGE_KEYS, type Page, PageWriter } from "./pages.ts";
import type { DeleteRangeResult, OpResult, RangeResult, Result } from "./responses.ts";

/** A result of up to this size, with the keys of one page, is sent whole. */
export const WHOLE_BYTES_MAX: number = 256 << 10;

/** A result with a list of key-values. */
export type ListResult = RangeResult | DeleteRangeResult;

/** Key-values that the store has written into pages. They can be iterated again, unless the caller has freed a page. */
export interface WrittenPages {
  readonly count: number;
  readonly bytes: number;
  readonly pages: Iterable<Page>;
}

export function writtenPages(pages: readonly Page[]): WrittenPages {
  const count = pages.reduce((sum, page) => sum + page.count, 0);
  return { count, bytes: pages.reduce((sum, { size }) => sum + size, 0), pages };
}

/** The list of a `ListResult`. The channel that sends it frees its pages. Callers within the member read its key-values instead. */
export class PagedList {
  /** Undefined once they are decoded: the key-values are views, so no channel may free the pages. */
  #written: WrittenPages | undefined;
  #kvs: readonly KeyValue[] = [];

  constructor(written: WrittenPages) {
    this.#written = written;
  }

  get written(): WrittenPages | undefined {
    return this.#written;
  }

  get kvs(): readonly KeyValue[] {
    if (this.#written !== undefined) this.#kvs = viewsOf(this.#written.pages);
    this.#written = undefined;
    return this.#kvs;
  }

  get prevKvs(): readonly KeyValue[] {
    return this.kvs;
  }
}

/** Decodes the pages. Keys and values are views of them. */
export function viewsOf(pages: Iterable<Page>): KeyValue[] {
  const kvs: KeyValue[] = [];
  for (const { keyValues } of pages) {
    for (const from = new MsgpackReader(keyValues, 0, "all"); !from.isAtEnd;) kvs.push(readKeyValue(from));
  }
  return kvs;
}

export function writtenIn(result: Result): WrittenPages | undefined {
  // Not `instanceof`, which would put the class into each client's bundle.
  return (result as Partial<PagedList>).written;
}

export function keyValuesOf(list: ListResult): readonly KeyValue[] {
  return list.kind === "range" ? list.kvs : list.prevKvs;
}

/** In the order of the request. */
export function listsOf(result: Result): readonly ListResult[] {
  if (result.kind === "txn") return result.results.flatMap(listsOf);
  return result.kind === "range" || result.kind === "deleteRange" ? [result] : [];
}

/** The result with other key-values, by default with none. Calls `next` for each list, in the order of `listsOf`. */
export function withKeyValues<R extends Result>(
  whole: R,
  next: (list: ListResult) => readonly KeyValue[] = () => [],
): R {
  const result: Result = whole;
  if (result.kind === "txn")
    return { ...whole, results: result.results.map((op: OpResult) => withKeyValues(op, next)) };
  if (result.kind === "deleteRange") return { ...whole, prevKvs: next(result) };
  return result.kind === "range" ? { ...whole, kvs: next(result) } : whole;
}

/** If the key-values are objects, each page is written only when it is needed. */
export function pagesIn(list: ListResult): Iterable<Page> {
  return writtenIn(list)?.pages ?? writePages(keyValuesOf(list));
}

function* writePages(kvs: readonly KeyValue[]): Generator<Page, void, undefined> {
  const writer = new PageWriter();
  for (const { key, createRevision: create, modRevision: main, version, value, lease } of kvs) {
    const at = writer.add({ bytes: key, keyAt: 0, keyLength: key.length, create, main, version }, value.length, lease);
    writer.page!.bytes.set(value, at);
    if (writer.full.length > 0) yield writer.full.pop()!;
  }
  yield* writer.finish();
}

/** The number of key-values in all lists of the result. */
export function countIn(result: Result): number {
  if (result.kind === "txn") return result.results.reduce((sum, op) => sum + countIn(op), 0);
  if (result.kind !== "range" && result.kind !== "deleteRange") return 0;
  return writtenIn(result)?.count ?? keyValuesOf(result).length;
}

/** Their sizes. A channel asks several times, and a pass over 100,000 objects takes milliseconds. */
const longLists = /* @__PURE__ */ new WeakMap<readonly KeyValue[], number>();
const addSize = (sum: number, { key, value }: KeyValue): number =>
  sum + KEY_VALUE_BYTES_MAX + key.length + value.length;

/** An upper bound on their encoded size. Each key-value that is an object counts `objectBytes` more. */
export function bytesIn(result: Result, objectBytes: number = 0): number {
  if (result.kind === "txn") return result.results.reduce((sum, op) => sum + bytesIn(op, objectBytes), 0);
  if (result.kind !== "range" && result.kind !== "deleteRange") return 0;
  const written = writtenIn(result);
  if (written !== undefined) return written.bytes;
  const kvs = keyValuesOf(result);
  const bytes = longLists.get(kvs) ?? kvs.reduce(addSize, 0);
  if (kvs.length > PAGE_KEYS) longLists.set(kvs, bytes);
  return bytes + objectBytes * kvs.length;
}

/** Whether a channel should pass the result on page by page. At once, it would block the event loop, and delay other calls. */
export function isLong(result: Result): boolean {
  const count = countIn(result);
  return count > PAGE_KEYS || (count > 1 && bytesIn(result) > WHOLE_BYTES_MAX);
}
