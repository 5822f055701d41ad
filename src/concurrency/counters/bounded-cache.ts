/** What a client remembers about keys. No limit and no number depends on it, so it may forget anything. */

const CACHE_BYTES_MAX = 4 << 20;
/** An estimate of the heap that an entry takes, without its strings. */
const ENTRY_BYTES = 200;

/** A map that empties itself when it is full. */
export class BoundedCache<V> {
  readonly #entries = new Map<string, { readonly value: V; readonly bytes: number }>();
  #bytes = 0;

  get isEmpty(): boolean {
    return this.#entries.size === 0;
  }

  names(): Iterable<string> {
    return this.#entries.keys();
  }

  get(name: string): V | undefined {
    return this.#entries.get(name)?.value;
  }

  /** `valueBytes` is the heap that `value` takes, besides a small object. */
  set(name: string, value: V, valueBytes: number = 0): void {
    this.delete(name);
    const bytes = ENTRY_BYTES + name.length + valueBytes;
    if (this.#bytes + bytes > CACHE_BYTES_MAX) this.clear();
    if (bytes > CACHE_BYTES_MAX) return;
    this.#entries.set(name, { value, bytes });
    this.#bytes += bytes;
  }

  delete(name: string): void {
    this.#bytes -= this.#entries.get(name)?.bytes ?? 0;
    this.#entries.delete(name);
  }

  clear(): void {
    this.#entries.clear();
    this.#bytes = 0;
  }
}
