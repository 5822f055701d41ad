/**
 * Writes the result of a range or a delete into chunks. The index has all of a key-value but the value, and knows how long that is. So
 * each value leaves a hole. The holes are filled afterwards, in the order in which the state stores them. In key order,
 * even a cached value would miss the CPU's cache several times.
 */
import { StoreError } from "../base/errors.ts";
import { NO_LEASE } from "../base/ids.ts";
import { type Chunk, ChunkWriter } from "../protocol/chunks.ts";
import { IndexedRecord } from "./key-records.ts";
import { RecordList } from "./record-list.ts";
import type { ResultLimit } from "./result-limit.ts";
import { KEY_VALUE_BYTES, type Store } from "./store.ts";
import { type Budget, type Slices, stepsFor } from "./time-slicing.ts";

/** The lease of a key that has changed since is only on the disk, in a block of its own at worst. */
const OLD_LEASE_STEPS = 8;

export class ChunkedRead {
  readonly #store: Store;
  readonly #keysOnly: boolean;
  readonly #budget: Budget;
  readonly #resultLimit: ResultLimit;
  readonly #found = new IndexedRecord();
  readonly #writer = new ChunkWriter();
  readonly #holes = new RecordList();
  /** For each hole: its chunk, its place there, and its length. */
  readonly #chunks: Chunk[] = [];
  readonly #places: number[] = [];
  readonly #lengths: number[] = [];

  constructor(store: Store, keysOnly: boolean, budget: Budget, resultLimit: ResultLimit) {
    this.#store = store;
    this.#keysOnly = keysOnly;
    this.#budget = budget;
    this.#resultLimit = resultLimit;
  }

  /** Returns false if the result is too large. `value` is that of the record, if the caller has read it already. */
  add(key: number, record: number, value?: Uint8Array): boolean {
    const store = this.#store;
    const found = this.#found;
    store.keys.describe(key, record, found);
    const { main, sub, keyLength, isLeased } = found;
    const length = this.#keysOnly ? 0 : store.records.contentBytes(found.storedBytes, isLeased) - keyLength;
    if (!this.#resultLimit.take(KEY_VALUE_BYTES + keyLength + length)) return false;
    // The walk has counted one step.
    const steps = stepsFor(keyLength + length);
    if (steps > 1) this.#budget.left -= steps - 1;
    if (isLeased && record < store.keys.countOf(key) - 1) this.#budget.left -= OLD_LEASE_STEPS;
    const at = this.#writer.add(found, length, isLeased ? store.leaseOf(key, record) : NO_LEASE);
    if (length === 0) return true;
    if (value !== undefined) {
      this.#writer.chunk!.bytes.set(value, at);
      return true;
    }
    this.#holes.add(main, sub, found.storedBytes);
    this.#chunks.push(this.#writer.chunk!);
    this.#places.push(at);
    this.#lengths.push(length);
    return true;
  }

  /** With `mayCache` false, no value goes into the value cache. Throws `STATE_CORRUPT`. */
  *finish(mayCache: boolean): Slices<readonly Chunk[]> {
    const chunks = this.#writer.finish();
    yield* this.#holes.visit(this.#budget, mayCache, (hole, fillCache) => this.#fill(hole, fillCache));
    return chunks;
  }

  #fill(hole: number, fillCache: boolean): number {
    const main = this.#holes.mains[hole]!;
    const length = this.#lengths[hole]!;
    const value = this.#store.records.readValue(main, this.#holes.subs[hole]!, length, fillCache);
    if (value.length !== length) {
      const message = `quorate: the state database is corrupt: revision ${main} differs from the key index`;
      throw new StoreError("STATE_CORRUPT", { message });
    }
    this.#chunks[hole]!.bytes.set(value, this.#places[hole]);
    return length;
  }
}
