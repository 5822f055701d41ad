/**
 * A slab allocator. Allocates small byte arrays from a larger buffer, because a separate buffer for each is slow. Each
 * array pins its whole slab in memory, so use one slab for bytes with similar lifetimes.
 */

const SLAB_BYTES = 64 << 10;

let pinSlab: (buffer: ArrayBuffer) => void = () => {};

/**
 * `keep` is called with each new slab. It must mark the slab as untransferable, because a transfer to another thread
 * would detach every array on the slab.
 */
export function setSlabPinner(keep: (buffer: ArrayBuffer) => void): void {
  pinSlab = keep;
}

export class Slab {
  /** A larger array would waste the rest of a slab, so it gets a buffer of its own. */
  readonly arrayBytesMax: number;
  readonly #size: number;
  #bytes = new ArrayBuffer(0);
  #at = 0;

  constructor(size: number = SLAB_BYTES) {
    this.#size = size;
    this.arrayBytesMax = size / 16;
  }

  /**
   * Copies `bytes` into this slab, so that they do not pin their old slab in memory. Bytes that own their whole buffer
   * are returned unchanged.
   */
  keep(bytes: Uint8Array): Uint8Array {
    if (bytes.length === bytes.buffer.byteLength) return bytes;
    const copy = this.allocate(bytes.length);
    copy.set(bytes);
    return copy;
  }

  /** Allocates `size` zeroed bytes. */
  allocate(size: number): Uint8Array {
    if (size > this.arrayBytesMax) return new Uint8Array(size);
    // If the slab was transferred, its length is 0.
    if (this.#at + size > this.#bytes.byteLength) {
      this.#bytes = new ArrayBuffer(this.#size);
      pinSlab(this.#bytes);
      this.#at = 0;
    }
    const allocate = new Uint8Array(this.#bytes, this.#at, size);
    // Do not add `size`: a caller's subclass of `Uint8Array` may have a `length` that is not an integer.
    this.#at += allocate.length;
    return allocate;
  }
}
