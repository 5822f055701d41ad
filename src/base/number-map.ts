/**
 * A hash map for short-lived entries, such as requests, that are added and removed thousands of times a second. A
 * built-in `Map` would keep allocating new tables, and its old tables keep dead objects alive until the next full
 * garbage collection.
 *
 * Uses open addressing with linear probing and backward-shift deletion.
 */

const INITIAL_CAPACITY = 8;
/** Fibonacci hashing: multiplying by this odd number, derived from the golden ratio, spreads consecutive keys. */
const SPREAD = 0x9e37_79b1;

export class NumberMap<V extends object> {
  #keys!: Float64Array;
  #values!: (V | undefined)[];
  #shift!: number;
  size: number = 0;

  constructor() {
    this.#allocate(INITIAL_CAPACITY);
  }

  get(key: number): V | undefined {
    return this.#values[this.#find(key)];
  }

  set(key: number, value: V): void {
    let at = this.#find(key);
    if (this.#values[at] === undefined) {
      if (2 * (this.size + 1) > this.#values.length) {
        this.#resize(2 * this.#values.length);
        at = this.#find(key);
      }
      this.size += 1;
      this.#keys[at] = key;
    }
    this.#values[at] = value;
  }

  delete(key: number): boolean {
    const keys = this.#keys;
    const values = this.#values;
    const mask = values.length - 1;
    let hole = this.#find(key);
    if (values[hole] === undefined) return false;
    this.size -= 1;
    for (let at = (hole + 1) & mask; values[at] !== undefined; at = (at + 1) & mask) {
      // Never move an entry before its home slot, where `#find` starts probing.
      if (((at - this.#home(keys[at]!)) & mask) < ((at - hole) & mask)) continue;
      keys[hole] = keys[at]!;
      values[hole] = values[at];
      hole = at;
    }
    values[hole] = undefined;
    return true;
  }

  /** Returns a copy, so that the caller may modify the map while iterating. */
  keys(): number[] {
    return [...this.#keys.filter((_, at) => this.#values[at] !== undefined)];
  }

  values(): V[] {
    return this.#values.filter((value) => value !== undefined);
  }

  clear(): void {
    this.size = 0;
    this.#allocate(INITIAL_CAPACITY);
  }

  /** Shrinks the arrays. `delete` does not shrink them, because a busy map would soon grow again. */
  trim(): void {
    let capacity = this.#values.length;
    while (capacity > INITIAL_CAPACITY && 8 * this.size < capacity) capacity /= 2;
    if (capacity < this.#values.length) this.#resize(capacity);
  }

  /** The index of the key, or of the free slot where it belongs. */
  #find(key: number): number {
    const keys = this.#keys;
    const values = this.#values;
    const mask = values.length - 1;
    let at = this.#home(key);
    while (values[at] !== undefined && keys[at] !== key) at = (at + 1) & mask;
    return at;
  }

  #home(key: number): number {
    return Math.imul(key ^ (key / 0x1_0000_0000), SPREAD) >>> this.#shift;
  }

  #allocate(capacity: number): void {
    this.#keys = new Float64Array(capacity);
    this.#values = new Array<V | undefined>(capacity).fill(undefined);
    this.#shift = 32 - Math.log2(capacity);
  }

  #resize(capacity: number): void {
    const keys = this.#keys;
    const values = this.#values;
    this.#allocate(capacity);
    values.forEach((value, from) => {
      if (value === undefined) return;
      const at = this.#find(keys[from]!);
      this.#keys[at] = keys[from]!;
      this.#values[at] = value;
    });
  }
}
