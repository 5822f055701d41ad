/** Decodes the chunks that arrive on one connection, in order and in slices. Other responses do not wait for that. */
import type { Clock } from "../../platform/clock.ts";
import { TimeSlice } from "../../platform/time-slice.ts";
import { CHUNK_KEYS, ChunkCursor } from "../../protocol/chunks.ts";
import { readResponse, responseOf, type Stamp } from "../../protocol/codec.ts";
import { MsgpackReader } from "../../protocol/msgpack.ts";
import type { Response } from "../../protocol/responses.ts";
import { ReceivedChunks } from "./long-results.ts";

/** A response waits behind at most this many bytes of chunks. One round trip moves no more, nor does TCP with Linux's defaults. */
export const CHUNK_WINDOW_BYTES: number = 4 << 20;
/** A long response without chunks is cut into parts of about this size. */
const CUT_BYTES = 64 << 10;

interface Arriving {
  /** Undefined if the caller will not get the result. */
  chunks: ReceivedChunks | undefined;
  bytes: number;
  error?: unknown;
}

export class ChunkDecoder {
  readonly #slice: TimeSlice;
  readonly #sendCredit: (bytes: number) => void;
  /** By the number of their call. */
  readonly #arriving = new Map<number, Arriving>();
  /** None of them throws. */
  readonly #steps: (() => void)[] = [];
  /** The call of the chunk that was decoded last. */
  #current: number | undefined;
  #unreturnedBytes = 0;

  constructor(clock: Clock, sendCredit: (bytes: number) => void) {
    this.#slice = TimeSlice.of(clock);
    this.#sendCredit = sendCredit;
  }

  get isIdle(): boolean {
    return this.#steps.length === 0;
  }

  /** The bytes of the call's chunks so far. */
  bytesOf(call: number): number {
    return this.#arriving.get(call)?.bytes ?? 0;
  }

  /** `maxBytes` limits all chunks of the call together. It is undefined if the caller has given up. */
  add(call: number, list: number, keyValues: Uint8Array, maxBytes: number | undefined, inPlace?: boolean): void {
    const { length } = keyValues;
    // One result may arrive as fast as it can, also in a busy application. More of them would pile up in memory.
    const mayPass = maxBytes === undefined || this.isIdle || this.#current === call;
    if (maxBytes !== undefined) {
      const arriving = this.#arrivingOf(call);
      if ((arriving.bytes += length) > maxBytes) arriving.chunks = undefined;
      this.#decode(call, arriving, list, keyValues, inPlace);
    }
    if (mayPass) this.#credit(length);
    else this.after(() => this.#credit(length));
  }

  /** For the long response to a lock's read, which has no chunks. Returns it without key-values. Throws `RangeError`. */
  cut(call: number, message: Uint8Array, start: number, stamp: Stamp): Response {
    const from = new ChunkCutter(message, start, "short key-values");
    const response = readResponse(from, stamp);
    for (const [list, keyValues] of from.chunks) this.#decode(call, this.#arrivingOf(call), list, keyValues);
    return response;
  }

  /** Adds the key-values to the call's response. Undefined if it has no chunks. Rejects if one was malformed. */
  complete(call: number, { header, result }: Response): Promise<Response> | undefined {
    const arriving = this.#arriving.get(call);
    if (arriving === undefined) return undefined;
    this.#arriving.delete(call);
    return new Promise((resolve, reject) =>
      this.after(() => {
        if (arriving.chunks === undefined) reject(arriving.error);
        else resolve(responseOf(header, arriving.chunks.complete(result)));
      }),
    );
  }

  /** The call has failed. */
  forget(call: number): void {
    const arriving = this.#arriving.get(call);
    if (arriving !== undefined) arriving.chunks = undefined;
    this.#arriving.delete(call);
  }

  /** Calls `step` when all chunks so far are decoded. */
  after(step: () => void): void {
    if (this.#steps.push(step) === 1) void this.#run();
  }

  async #run(): Promise<void> {
    while (this.#steps.length > 0) {
      if (this.#slice.isOver()) await this.#slice.next();
      this.#steps[0]!();
      this.#steps.shift();
    }
  }

  #arrivingOf(call: number): Arriving {
    const arriving = this.#arriving.get(call) ?? { chunks: new ReceivedChunks(), bytes: 0 };
    this.#arriving.set(call, arriving);
    return arriving;
  }

  #decode(call: number, arriving: Arriving, list: number, keyValues: Uint8Array, inPlace?: boolean): void {
    this.after(() => {
      this.#current = call;
      try {
        arriving.chunks?.add(list, keyValues, inPlace);
      } catch (error) {
        arriving.chunks = undefined;
        arriving.error = error;
      }
    });
  }

  /** Returns credit for a quarter of the window at a time. That takes few messages, and the window does not run out. */
  #credit(bytes: number): void {
    this.#unreturnedBytes += bytes;
    if (4 * this.#unreturnedBytes < CHUNK_WINDOW_BYTES) return;
    this.#sendCredit(this.#unreturnedBytes);
    this.#unreturnedBytes = 0;
  }
}

/** Reads a response as if its lists were empty, and notes where their key-values are. */
class ChunkCutter extends MsgpackReader {
  readonly chunks: (readonly [list: number, keyValues: Uint8Array])[] = [];
  #lists = 0;

  override keyValueCount(): number {
    const [list, count] = [this.#lists++, this.array()];
    const kv = new ChunkCursor(this.rest);
    for (let done = 1, start = 0; done <= count; done++) {
      if (!(kv.next() && kv.end <= kv.bytes.length && kv.end > kv.start)) throw new RangeError("truncated");
      if (done < count && done % CHUNK_KEYS !== 0 && kv.end - start < CUT_BYTES) continue;
      this.chunks.push([list, kv.bytes.subarray(start, kv.end)]);
      start = kv.end;
    }
    this.skip(kv.end);
    return 0;
  }
}
