/**
 * Flow control for long results, on a socket and on the port to a member's thread
 * (docs/internals/design/memory.md#large-reads). Both deliver in order. So the pages of a result cross within a window,
 * and another response waits behind no more than that. The response follows without its key-values.
 */
import type { Clock } from "../../platform/clock.ts";
import { listsOf, pagesIn, withKeyValues } from "../../protocol/paged-results.ts";
import type { Page } from "../../protocol/pages.ts";
import type { Result } from "../../protocol/responses.ts";

/** One result on its way. */
export interface ResultTransfer {
  readonly result: Result;
  /** `list` is the index in `listsOf`. The callee owns the page. */
  sendPage(list: number, page: Page): void;
  /** Called after the last page, with the result without its key-values. */
  finish(rest: Result): void;
}

type ListPage = readonly [list: number, page: Page];
/** Some pages are written only when they are sent, so a whole window at once would block the event loop. */
const BYTES_PER_ITERATION = 512 << 10;

/** Sends results one after the other. A page occupies the window with its `size`, until the receiver returns credit. */
export class ResultWindow {
  readonly #bytes: number;
  readonly #clock: Clock;
  /** Oldest first. `next` is a page that did not fit. */
  readonly #queue = new Map<ResultTransfer, { pages: Iterator<ListPage, undefined>; next?: ListPage | undefined }>();
  #bytesOfIteration = 0;
  /** The bytes for which no credit has come back. */
  usedBytes: number = 0;

  constructor(bytes: number, clock: Clock) {
    this.#bytes = bytes;
    this.#clock = clock;
  }

  send(transfer: ResultTransfer): void {
    this.#queue.set(transfer, { pages: pagesOfAll(transfer.result) });
    this.#sendNext();
  }

  /** Forgets a result that is not finished. Its pages that are on their way still get credit. */
  drop(transfer: ResultTransfer): void {
    this.#queue.delete(transfer);
    this.#sendNext();
  }

  release(bytes: number): void {
    this.usedBytes -= bytes;
    this.#sendNext();
  }

  /** Sends everything, whatever the size of the window. */
  flush(): void {
    this.#sendNext(Infinity);
  }

  #beginIteration(): void {
    this.#bytesOfIteration = 0;
    this.#sendNext();
  }

  #sendNext(windowBytes: number = this.#bytes): void {
    for (const [transfer, state] of this.#queue) {
      while ((state.next ??= state.pages.next().value) !== undefined) {
        const [list, page] = state.next;
        // The receiver may keep the credit for a quarter of the window, so a large page must not wait for all of it.
        if (this.usedBytes + page.size > windowBytes && 2 * this.usedBytes >= windowBytes) return;
        if (this.#bytesOfIteration >= BYTES_PER_ITERATION && windowBytes < Infinity) return;
        if (this.#bytesOfIteration === 0) this.#clock.defer(() => this.#beginIteration());
        this.#bytesOfIteration += page.size;
        state.next = undefined;
        this.usedBytes += page.size;
        transfer.sendPage(list, page);
      }
      this.#queue.delete(transfer);
      transfer.finish(withKeyValues(transfer.result));
    }
  }
}

function* pagesOfAll(result: Result): Generator<ListPage, undefined> {
  for (const [list, each] of listsOf(result).entries()) for (const page of pagesIn(each)) yield [list, page];
}
