/**
 * Flow control for long results, on a socket and on the port to a member's thread
 * (docs/internals/design/memory.md#large-reads). Both deliver in order. So the chunks of a result cross within a window,
 * and another response waits behind no more than that. The response follows without its key-values.
 */
import { nextInLine } from "../../base/adaptive-lifo.ts";
import type { Clock } from "../../platform/clock.ts";
import { chunksIn, listsOf, withKeyValues } from "../../protocol/chunked-results.ts";
import type { Chunk } from "../../protocol/chunks.ts";
import type { Result } from "../../protocol/responses.ts";

/** One result on its way. */
export interface ResultTransfer {
  readonly result: Result;
  /** For a read: see `nextInLine`. */
  readonly lateAt?: number | undefined;
  /** `list` is the index in `listsOf`. The callee owns the chunk. */
  sendChunk(list: number, chunk: Chunk): void;
  /** Called after the last chunk, with the result without its key-values. */
  finish(rest: Result): void;
}

type ListChunk = readonly [list: number, chunk: Chunk];

interface Sending {
  readonly transfer: ResultTransfer;
  readonly chunks: Iterator<ListChunk, undefined>;
  /** A chunk that did not fit. */
  next?: ListChunk | undefined;
}

/** Some chunks are written only when they are sent, so a whole window at once would block the event loop. */
const BYTES_PER_ITERATION = 512 << 10;

/** Sends results one after the other. A chunk occupies the window with its `size`, until the receiver returns credit. */
export class ResultWindow {
  readonly #bytes: number;
  readonly #clock: Clock;
  /** The results that have not begun, oldest first. */
  readonly #queue = new Set<ResultTransfer>();
  #current: Sending | undefined;
  #bytesOfIteration = 0;
  /** The bytes for which no credit has come back. */
  usedBytes: number = 0;

  constructor(bytes: number, clock: Clock) {
    this.#bytes = bytes;
    this.#clock = clock;
  }

  send(transfer: ResultTransfer): void {
    this.#queue.add(transfer);
    this.#sendNext();
  }

  /** Forgets results that are not finished. Their chunks that are on their way still get credit. */
  drop(transfers: readonly ResultTransfer[]): void {
    for (const transfer of transfers) {
      this.#queue.delete(transfer);
      if (transfer === this.#current?.transfer) this.#current = undefined;
    }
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
    for (let state: Sending | undefined; (state = this.#current ??= this.#begin()) !== undefined;) {
      const { transfer } = state;
      while ((state.next ??= state.chunks.next().value) !== undefined) {
        const [list, chunk] = state.next;
        // The receiver may keep the credit for a quarter of the window, so a large chunk must not wait for all of it.
        if (this.usedBytes + chunk.size > windowBytes && 2 * this.usedBytes >= windowBytes) return;
        if (this.#bytesOfIteration >= BYTES_PER_ITERATION && windowBytes < Infinity) return;
        if (this.#bytesOfIteration === 0) this.#clock.defer(() => this.#beginIteration());
        this.#bytesOfIteration += chunk.size;
        state.next = undefined;
        this.usedBytes += chunk.size;
        transfer.sendChunk(list, chunk);
      }
      if (this.#current === state) this.#current = undefined;
      transfer.finish(withKeyValues(transfer.result));
    }
  }

  #begin(): Sending | undefined {
    const transfer = this.#queue.size === 0 ? undefined : nextInLine(this.#queue, this.#clock.now());
    if (transfer === undefined) return undefined;
    this.#queue.delete(transfer);
    return { transfer, chunks: chunksOfAll(transfer.result) };
  }
}

function* chunksOfAll(result: Result): Generator<ListChunk, undefined> {
  for (const [list, each] of listsOf(result).entries()) for (const chunk of chunksIn(each)) yield [list, chunk];
}
