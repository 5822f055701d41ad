/**
 * Flow control for pipelining: the appends in flight to a follower, limited in number and bytes (thesis 10.2.2; F1). A
 * ring buffer.
 */

export class Inflights {
  readonly #countMax: number;
  readonly #bytesMax: number;
  #last: number[] = [];
  #size: number[] = [];
  #head = 0;
  count: number = 0;
  bytes: number = 0;

  constructor(countMax: number, bytesMax: number) {
    this.#countMax = countMax;
    this.#bytesMax = bytesMax;
  }

  /** The last append may exceed the byte limit. */
  get full(): boolean {
    return this.count >= this.#countMax || this.bytes >= this.#bytesMax;
  }

  add(lastIndex: number, bytes: number): void {
    if (this.count === this.#last.length) this.#grow();
    const at = (this.#head + this.count) % this.#last.length;
    this.#last[at] = lastIndex;
    this.#size[at] = bytes;
    this.count += 1;
    this.bytes += bytes;
  }

  freeTo(index: number): void {
    while (this.count > 0 && this.#last[this.#head]! <= index) {
      this.bytes -= this.#size[this.#head]!;
      this.#head = (this.#head + 1) % this.#last.length;
      this.count -= 1;
    }
  }

  clear(): void {
    this.#head = 0;
    this.count = 0;
    this.bytes = 0;
  }

  #grow(): void {
    const size = Math.max(8, this.#last.length * 2);
    const last = new Array<number>(size).fill(0);
    const bytes = new Array<number>(size).fill(0);
    for (let i = 0; i < this.count; i++) {
      const at = (this.#head + i) % this.#last.length;
      last[i] = this.#last[at]!;
      bytes[i] = this.#size[at]!;
    }
    this.#last = last;
    this.#size = bytes;
    this.#head = 0;
  }
}
