/** The key-values of any result as chunks: those of a range, of a delete, and of each of these in a transaction. */

import { CHUNK_KEYS, type Chunk, ChunkWriter, KEY_VALUE_BYTES_MAX } from "./chunks.ts";
import { readKeyValue } from "./common-messages.ts";
import type { KeyValue } from "./key-value.ts";
import { MsgpackReader } from "./msgpack.ts";
import type { DeleteRangeResult, OpResult, RangeResult, Result } from "./responses.ts";

/** A result of up to this size, with the keys of one chunk, is sent whole. */
export const WHOLE_BYTES_MAX: number = 256 << 10;

/** A result with a list of key-values. */
export type ListResult = RangeResult | DeleteRangeResult;

/** Key-values that the store has written into chunks. They can be iterated again, unless the caller has freed a chunk. */
export interface WrittenChunks {
  readonly count: number;
  readonly bytes: number;
  readonly chunks: Iterable<Chunk>;
}

export function writtenChunks(chunks: readonly Chunk[]): WrittenChunks {
  const count = chunks.reduce((sum, chunk) => sum + chunk.count, 0);
  return { count, bytes: chunks.reduce((sum, { size }) => sum + size, 0), chunks };
}

/** The list of a `ListResult`. The channel that sends it frees its chunks. Callers within the member read its key-values instead. */
export class ChunkedList {
  /** Undefined once they are decoded: the key-values are views, so no channel may free the chunks. */
  #written: WrittenChunks | undefined;
  #kvs: readonly KeyValue[] = [];

  constructor(written: WrittenChunks) {
    this.#written = written;
  }

  get written(): WrittenChunks | undefined {
    return this.#written;
  }

  get kvs(): readonly KeyValue[] {
    if (this.#written !== undefined) this.#kvs = viewsOf(this.#written.chunks);
    this.#written = undefined;
    return this.#kvs;
  }

  get prevKvs(): readonly KeyValue[] {
    return this.kvs;
  }
}

/** Decodes the chunks. Keys and values are views of them. */
export function viewsOf(chunks: Iterable<Chunk>): KeyValue[] {
  const kvs: KeyValue[] = [];
  for (const { keyValues } of chunks) {
    for (const from = new MsgpackReader(keyValues, 0, "all"); !from.isAtEnd;) kvs.push(readKeyValue(from));
  }
  return kvs;
}

export function writtenIn(result: Result): WrittenChunks | undefined {
  // Not `instanceof`, which would put the class into each client's bundle.
  return (result as Partial<ChunkedList>).written;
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

/** If the key-values are objects, each chunk is written only when it is needed. */
export function chunksIn(list: ListResult): Iterable<Chunk> {
  return writtenIn(list)?.chunks ?? writeChunks(keyValuesOf(list));
}

function* writeChunks(kvs: readonly KeyValue[]): Generator<Chunk, void, undefined> {
  const writer = new ChunkWriter();
  for (const { key, createRevision: create, modRevision: main, version, value, lease } of kvs) {
    const at = writer.add({ bytes: key, keyAt: 0, keyLength: key.length, create, main, version }, value.length, lease);
    writer.chunk!.bytes.set(value, at);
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
  if (kvs.length > CHUNK_KEYS) longLists.set(kvs, bytes);
  return bytes + objectBytes * kvs.length;
}

/** Whether a channel should pass the result on chunk by chunk. At once, it would block the event loop, and delay other calls. */
export function isLong(result: Result): boolean {
  const count = countIn(result);
  return count > CHUNK_KEYS || (count > 1 && bytesIn(result) > WHOLE_BYTES_MAX);
}
