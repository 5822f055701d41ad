/**
 * The long results of one client connection. They are sent in chunks, one result after the other. If too many wait, a
 * further read drops its result, waits in line, and starts over. A rejected read could lose to other callers forever.
 */
import { nextInLine } from "../../base/adaptive-lifo.ts";
import { StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import { bytesIn, isLong } from "../../protocol/chunked-results.ts";
import type { Response } from "../../protocol/responses.ts";
import { chunkFrame } from "../../transport/channel/client-wire.ts";
import { type ResultTransfer, ResultWindow } from "../../transport/channel/result-window.ts";
import type { MemoryAccount } from "../../transport/memory-budget.ts";
import { resultCost } from "../../transport/memory-costs.ts";
import type { Connection } from "../../transport/network.ts";

export interface ChunkedResponsesOptions {
  readonly clock: Clock;
  readonly connection: Connection;
  readonly account: MemoryAccount;
  readonly windowBytes: number;
  /** Reads wait in line while more bytes than this are queued. */
  readonly queuedBytesMax: number;
  /** Sends a response whose chunks are sent. */
  readonly respond: (call: number, rest: Response) => void;
}

export interface RepeatableRead {
  /** Undefined if the request is no read, or if its result cannot be long. */
  readonly restart: (() => void) | undefined;
  /** See `nextInLine`. */
  readonly lateAt: number | undefined;
  reject(error: unknown): void;
}

interface Queued extends ResultTransfer {
  readonly bytes: number;
  readonly cost: number;
  readonly isRepeatable: boolean;
}

export class ChunkedResponses {
  readonly #options: ChunkedResponsesOptions;
  readonly #window: ResultWindow;
  readonly #queued = new Map<number, Queued>();
  /** The reads that wait, oldest first, with the cost of the result that they have dropped. */
  readonly #line = new Map<RepeatableRead, number>();
  /** The read that has left the line, until it has its result. */
  #restarted: RepeatableRead | undefined;
  /** The size of the results that are not sent completely. */
  queuedBytes: number = 0;

  constructor(options: ChunkedResponsesOptions) {
    this.#options = options;
    this.#window = new ResultWindow(options.windowBytes, options.clock);
  }

  /** The bytes of the chunks on their way. */
  get sentBytes(): number {
    return this.#window.usedBytes;
  }

  has(call: number): boolean {
    return this.#queued.has(call);
  }

  /** Call this when a read has ended, with its response unless it has failed. True if it now waits in line. */
  defers(read: RepeatableRead, response: Response | undefined): boolean {
    if (read === this.#restarted) {
      this.#restarted = undefined;
      this.#advanceLine();
      return false;
    }
    if (read.restart === undefined || response === undefined || !isLong(response.result)) return false;
    const cost = resultCost(response.result);
    if (this.#line.size === 0 && this.#restarted === undefined && this.#hasRoom(cost)) return false;
    this.#line.set(read, cost);
    return true;
  }

  /** Ends a read that waits in line, because its caller has given up. */
  leave(read: RepeatableRead): void {
    if (!this.#line.delete(read)) return;
    read.reject(new StoreError("CANCELLED"));
    this.#advanceLine();
  }

  send(call: number, { header, result }: Response, isRepeatable: boolean, lateAt: number | undefined): void {
    const { connection, account, respond } = this.#options;
    const queued: Queued = {
      result,
      isRepeatable,
      lateAt,
      bytes: bytesIn(result),
      cost: resultCost(result),
      sendChunk: (list, chunk) => connection.send(chunkFrame(call, list, chunk), () => chunk.free()),
      finish: (rest) => {
        this.#remove(call, queued);
        respond(call, { header, result: rest });
      },
    };
    this.#queued.set(call, queued);
    this.queuedBytes += queued.bytes;
    account.hold(queued.cost);
    this.#window.send(queued);
  }

  /** Returns false for more bytes than were sent. */
  credit(bytes: number): boolean {
    if (bytes > this.sentBytes) return false;
    this.#window.release(bytes);
    return true;
  }

  cancel(call: number): void {
    const queued = this.#queued.get(call);
    if (queued !== undefined) this.#drop([[call, queued]]);
  }

  /** The connection is about to close, so no more credit will arrive. The client repeats its reads elsewhere. */
  flush(): void {
    this.#drop([...this.#queued].filter(([, { isRepeatable }]) => isRepeatable));
    this.#window.flush();
  }

  /** The connection has ended. */
  close(): void {
    this.#drop([...this.#queued]);
    const waiting = [...this.#line.keys()];
    this.#line.clear();
    for (const read of waiting) read.reject(new StoreError("CANCELLED"));
  }

  /** All at once, so that the window begins none of them. */
  #drop(results: readonly (readonly [call: number, Queued])[]): void {
    for (const [call, queued] of results) this.#remove(call, queued);
    this.#window.drop(results.map(([, queued]) => queued));
  }

  #remove(call: number, { bytes, cost }: Queued): void {
    this.#queued.delete(call);
    this.queuedBytes -= bytes;
    this.#options.account.hold(-cost);
    this.#advanceLine();
  }

  #hasRoom(cost: number): boolean {
    const { queuedBytesMax, account } = this.#options;
    return this.#queued.size === 0 || (this.queuedBytes <= queuedBytesMax && account.hasCapacity(cost));
  }

  /** In a later iteration, so that the result of the last read is queued by then. */
  #advanceLine(): void {
    if (this.#line.size === 0) return;
    this.#options.clock.defer(() => {
      if (this.#restarted !== undefined || !this.#hasRoom(0)) return;
      const next = nextInLine(this.#line.keys(), this.#options.clock.now());
      if (next === undefined || !this.#hasRoom(this.#line.get(next)!)) return;
      this.#restarted = next;
      this.#line.delete(next);
      next.restart!();
    });
  }
}
