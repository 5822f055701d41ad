/** A running hash of the events in a simulated world, to check determinism. Equal seeds must give equal hashes. */
export class Trace {
  #low = 0xdeadbeef;
  #high = 0x41c6ce57;
  length: number = 0;
  /** Kept only with `keep`, to compare two runs line by line. */
  readonly lines: string[] | undefined;

  constructor(options: { readonly keep?: boolean } = {}) {
    this.lines = options.keep === true ? [] : undefined;
  }

  add(line: string): void {
    this.length++;
    this.lines?.push(line);
    for (let i = 0; i < line.length; i++) this.number(line.charCodeAt(i));
    this.number(10);
  }

  /** Also mixes in the first 12 fractional bits, because times have fractions. */
  number(value: number): void {
    this.#low = Math.imul(this.#low ^ value, 0x9e3779b1);
    this.#high = Math.imul(this.#high ^ (value * 0x1000), 0x5f356495);
    this.#low ^= this.#high >>> 15;
    this.#high ^= this.#low >>> 13;
  }

  get hash(): string {
    return (this.#high >>> 0).toString(16).padStart(8, "0") + (this.#low >>> 0).toString(16).padStart(8, "0");
  }
}
