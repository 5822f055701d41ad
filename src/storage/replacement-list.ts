/**
 * The buffered changes of an entry that changes very many leases: a delete of all keys, or a recovery. In a `Map`, each
 * would take four times the memory, and on the heap, where it stays until a major GC.
 */
import { ByteReader, ByteWriter } from "../base/binary.ts";
import { equalBytes } from "../base/bytes.ts";
import { ABSENT } from "./value-cache.ts";

/** More than ordinary writes leave in a buffer. */
export const MANY_RECORDS = 32_768;
const CHUNK_BYTES = 64 << 10;
/** The four numbers of a replacement. */
const HEADER_BYTES = 16;

export interface Replacement {
  readonly key: Uint8Array;
  /** The length and the checksum of the record that it replaces. The length is 0 if there is none. */
  readonly oldBytes: number;
  readonly oldCrc: number;
  /** With headroom for its checksum. `ABSENT` means "delete". */
  readonly record: Uint8Array;
}

/** In the order of the changes. A key may appear more than once. */
export class ReplacementList {
  readonly #chunks: { readonly bytes: Uint8Array; readonly writer: ByteWriter; count: number }[] = [];
  /** The bytes that are left in the last chunk. */
  #free = 0;
  readonly #keySpaces = new Set<number>();

  get isEmpty(): boolean {
    return this.#chunks.length === 0;
  }

  /** Whether the list has a key of the same key space. */
  mayHave(key: Uint8Array): boolean {
    return this.#keySpaces.has(key[0]!);
  }

  push({ key, oldBytes, oldCrc, record }: Replacement): void {
    const length = HEADER_BYTES + key.length + record.length;
    if (length > this.#free) {
      this.#free = Math.max(CHUNK_BYTES, length);
      const bytes = new Uint8Array(this.#free);
      this.#chunks.push({ bytes, writer: new ByteWriter(bytes), count: 0 });
    }
    const chunk = this.#chunks.at(-1)!;
    chunk.writer.bytes(key);
    chunk.writer.u32(oldBytes);
    chunk.writer.u32(oldCrc);
    chunk.writer.bytes(record);
    chunk.count += 1;
    this.#free -= length;
    this.#keySpaces.add(key[0]!);
  }

  /** The newest record of the key. It searches the whole list, but a running member reads no lease from its state. */
  get(key: Uint8Array): Uint8Array | undefined {
    if (!this.mayHave(key)) return undefined;
    let newest: Uint8Array | undefined;
    for (const each of this) if (equalBytes(each.key, key)) newest = each.record;
    return newest;
  }

  *[Symbol.iterator](): Generator<Replacement, void, undefined> {
    for (const { bytes, count } of this.#chunks) {
      const reader = new ByteReader(bytes);
      for (let left = count; left > 0; left--) {
        const [key, oldBytes, oldCrc, record] = [reader.bytes(), reader.u32(), reader.u32(), reader.bytes()];
        yield { key, oldBytes, oldCrc, record: record.length === 0 ? ABSENT : record };
      }
    }
  }
}
