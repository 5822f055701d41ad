/** Sorts the key-values in pages. It finds only their order, so that the result is not in memory twice. */
import { type WrittenPages, writtenPages } from "../protocol/paged-results.ts";
import { type Page, PageCursor, PageWriter } from "../protocol/pages.ts";
import type { RangeRequest, SortTarget } from "../protocol/requests.ts";
import { radixSort } from "./record-list.ts";
import { type Budget, type Slices, sortInSlices } from "./time-slicing.ts";

/** A row has these numbers for one key-value. */
const [PAGE, START, END, VALUE_AT, VALUE_LENGTH, ROW] = [0, 1, 2, 3, 4, 5];
/** One step handles this many positions, or compares this many bytes. */
const POSITIONS_PER_STEP = 8;
const BYTES_PER_STEP = 512;

/** `pages` are in key order, and the sort is stable. Each sorted page is written only when it is needed. */
export function* sortedPages(pages: readonly Page[], request: RangeRequest, budget: Budget): Slices<WrittenPages> {
  const { count, bytes } = writtenPages(pages);
  const sort = new PageSort(pages, count, request, budget);
  const order = yield* sort.order();
  return { count, bytes, pages: { [Symbol.iterator]: () => sort.pages(order) } };
}

class PageSort {
  readonly #pages: readonly Uint8Array[];
  readonly #target: SortTarget;
  readonly #sign: 1 | -1;
  readonly #budget: Budget;
  readonly #rows: Int32Array;
  #count = 0;
  readonly #ranks: number[] = [];
  /** The length of the prefix that all values share. */
  #shared = Infinity;

  constructor(pages: readonly Page[], count: number, { sortTarget = "key", sortOrder }: RangeRequest, budget: Budget) {
    this.#pages = pages.map(({ keyValues }) => keyValues);
    this.#target = sortTarget;
    this.#sign = sortOrder === "descend" ? -1 : 1;
    this.#budget = budget;
    this.#rows = new Int32Array(ROW * count);
  }

  /** Sorts by a number for each key-value. A sort by value compares the values themselves only if their numbers are equal. */
  *order(): Slices<Uint32Array> {
    const [budget, ranks] = [this.#budget, this.#ranks];
    for (let page = 0; page < this.#pages.length; page++) {
      this.#addRows(page);
      if (budget.left <= 0) yield;
    }
    const length = this.#count;
    while (ranks.length < length) {
      if (ranks.push(this.#rankOf(ranks.length)) % POSITIONS_PER_STEP === 0 && --budget.left <= 0) yield;
    }
    const order = yield* radixSort(length, [ranks], budget);
    if (this.#target !== "value") return order;
    for (let from = 0, end = 1; end <= length; end++) {
      if (end % POSITIONS_PER_STEP === 0 && --budget.left <= 0) yield;
      if (end < length && ranks[order[end]!] === ranks[order[from]!]) continue;
      if (end - from > 1) {
        order.set(yield* sortInSlices(Array.from(order.subarray(from, end)), this.#compare, budget, 1), from);
      }
      from = end;
    }
    return order;
  }

  *pages(order: Uint32Array): Generator<Page, void, undefined> {
    const rows = this.#rows;
    const writer = new PageWriter();
    for (let i = 0; i < order.length; i++) {
      const row = ROW * order[i]!;
      writer.copy(this.#pages[rows[row + PAGE]!]!.subarray(rows[row + START], rows[row + END]));
      if (writer.full.length > 0) yield writer.full.pop()!;
    }
    yield* writer.finish();
  }

  #addRows(page: number): void {
    const [rows, target] = [this.#rows, this.#target];
    const first = this.#pages[0]!;
    for (const kv = new PageCursor(this.#pages[page]!); kv.next();) {
      const row = ROW * this.#count++;
      rows[row + PAGE] = page;
      rows[row + START] = kv.start;
      rows[row + END] = kv.end;
      rows[row + VALUE_AT] = kv.valueAt;
      rows[row + VALUE_LENGTH] = kv.valueLength;
      if (target !== "value")
        this.#ranks.push(this.#sign * (target === "key" ? row : kv[target === "mod" ? "main" : target]));
      const most = target === "value" ? Math.min(this.#shared, kv.valueLength) : 0;
      let shared = 0;
      while (shared < most && kv.bytes[kv.valueAt + shared] === first[rows[VALUE_AT]! + shared]) shared++;
      this.#shared = shared;
      this.#budget.left -= 1 + Math.floor(shared / BYTES_PER_STEP);
    }
  }

  /** The first 31 bits after the shared prefix. V8 stores such a number without an object. */
  #rankOf(position: number): number {
    const row = ROW * position;
    const bytes = this.#pages[this.#rows[row + PAGE]!]!;
    const at = this.#rows[row + VALUE_AT]!;
    const length = this.#rows[row + VALUE_LENGTH]!;
    let rank = 0;
    for (let i = this.#shared; i < this.#shared + 4; i++) rank = (rank << 8) | (i < length ? bytes[at + i]! : 0);
    return (this.#sign < 0 ? ~rank : rank) >>> 1;
  }

  readonly #compare = (a: number, b: number): number => {
    const rows = this.#rows;
    const left = this.#pages[rows[ROW * a + PAGE]!]!;
    const right = this.#pages[rows[ROW * b + PAGE]!]!;
    const leftAt = rows[ROW * a + VALUE_AT]!;
    const rightAt = rows[ROW * b + VALUE_AT]!;
    const longer = rows[ROW * a + VALUE_LENGTH]! - rows[ROW * b + VALUE_LENGTH]!;
    const end = rows[ROW * (longer > 0 ? b : a) + VALUE_LENGTH]!;
    let i = this.#shared;
    while (i < end && left[leftAt + i] === right[rightAt + i]) i++;
    this.#budget.left -= Math.floor((i - this.#shared) / BYTES_PER_STEP);
    return this.#sign * (i < end ? left[leftAt + i]! - right[rightAt + i]! : longer);
  };
}
