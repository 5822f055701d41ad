/** The buffered records that are not revisions, by the byte strings of their keys. */
import { fromByteString, toByteString } from "../base/bytes.ts";
import { ABSENT } from "./value-cache.ts";

/** More than ordinary writes leave in a buffer. One entry may change all leases: a delete of all keys, or a recovery. */
export const MANY_RECORDS = 32_768;
/** A `Uint8Array` takes more heap than a string of this length. */
const SHORT_BYTES = 64;

export class NamedRecords {
  /** From `MANY_RECORDS` on, short records are byte strings. */
  readonly #records = new Map<string, Uint8Array | string>();

  get size(): number {
    return this.#records.size;
  }

  get(name: string): Uint8Array | undefined {
    const record = this.#records.get(name);
    return typeof record === "string" ? fromByteString(record) : record;
  }

  set(name: string, record: Uint8Array): void {
    const isString = this.size >= MANY_RECORDS && record !== ABSENT && record.length <= SHORT_BYTES;
    this.#records.set(name, isString ? toByteString(record) : record);
  }

  delete(name: string): void {
    this.#records.delete(name);
  }

  *[Symbol.iterator](): Generator<readonly [name: string, record: Uint8Array], void, undefined> {
    for (const [name, record] of this.#records)
      yield [name, typeof record === "string" ? fromByteString(record) : record];
  }
}
