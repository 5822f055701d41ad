/**
 * Columns of numbers, for tables with millions of rows. They are typed arrays, so the garbage collector has nothing to
 * trace. They grow by blocks, because copying millions of numbers would block the event loop. A row is 0 until it is
 * set, and a block takes no memory until one of its rows has another value.
 */

const BLOCK_BITS = 12;
/** The low bits of a row: its offset within its block. */
const ROW: number = (1 << BLOCK_BITS) - 1;

/** Unsigned 32-bit integers. */
export class Column {
  readonly #blocks: (Uint32Array | undefined)[] = [];

  get(row: number): number {
    const block = this.#blocks[row >>> BLOCK_BITS];
    return block === undefined ? 0 : block[row & ROW]!;
  }

  set(row: number, value: number): void {
    let block = this.#blocks[row >>> BLOCK_BITS];
    if (block === undefined) {
      if (value === 0) return;
      block = this.#blocks[row >>> BLOCK_BITS] = new Uint32Array(ROW + 1);
    }
    block[row & ROW] = value;
  }
}

/** Safe integers from 0 on. Those below 2^32 take only four bytes. */
export class WideColumn {
  readonly #low = new Column();
  /** Undefined until a row needs it. */
  #high: Column | undefined;

  get(row: number): number {
    const low = this.#low.get(row);
    return this.#high === undefined ? low : this.#high.get(row) * 2 ** 32 + low;
  }

  set(row: number, value: number): void {
    this.#low.set(row, value >>> 0);
    if (value >= 2 ** 32) this.#high ??= new Column();
    this.#high?.set(row, Math.floor(value / 2 ** 32));
  }
}

/** One bit for each row. */
export class BitColumn {
  readonly #words = new Column();

  get(row: number): boolean {
    return (this.#words.get(row >>> 5) & (1 << (row & 31))) !== 0;
  }

  set(row: number, value: boolean): void {
    const word = this.#words.get(row >>> 5);
    const bit = 1 << (row & 31);
    this.#words.set(row >>> 5, value ? word | bit : word & ~bit);
  }
}
