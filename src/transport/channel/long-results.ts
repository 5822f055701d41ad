/** Converts a result with many key-values in slices. All at once would block the application's event loop. */
import type { Clock } from "../../platform/clock.ts";
import { TimeSlice } from "../../platform/time-slice.ts";
import { chunksIn, listsOf, withKeyValues } from "../../protocol/chunked-results.ts";
import { readKeyValue } from "../../protocol/common-messages.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import { MsgpackReader } from "../../protocol/msgpack.ts";
import type { Result } from "../../protocol/responses.ts";
import { StoredKeyValue } from "../../protocol/stored-key-value.ts";

/** So many key-values take a few milliseconds. */
export const CONVERTED_AT_ONCE_MAX = 1_024;
/** A longer response may have too many key-values to decode them at once. */
const DECODED_AT_ONCE_BYTES: number = 64 << 10;
/** Beyond these bytes of waiting responses, a further one is decoded at once. Otherwise they could pile up in memory. */
export const UNDECODED_BYTES_MAX: number = 64 << 20;

/** Decodes one response after the other. Side by side, each would add a step to each iteration of the event loop. */
export class SlicedDecoder {
  readonly #clock: Clock;
  #last: Promise<unknown> = Promise.resolve();
  #waitingBytes = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** If not, the caller must decode the response at once. */
  accepts(message: Uint8Array): boolean {
    return message.length > DECODED_AT_ONCE_BYTES && this.#waitingBytes < UNDECODED_BYTES_MAX;
  }

  /** Call it in the same step as `accepts`, with the message's length. */
  decode<R>(steps: Iterator<undefined, R, undefined>, bytes: number = 0): Promise<R> {
    this.#waitingBytes += bytes;
    const decoding = this.#last.then(async () => {
      for (const slice = TimeSlice.of(this.#clock); ;) {
        if (slice.isOver()) await slice.next();
        const step = steps.next();
        if (step.done === true) return step.value;
      }
    });
    const release = (): void => void (this.#waitingBytes -= bytes);
    this.#last = decoding.then(release, release);
    return decoding;
  }
}

/** Makes the key-values that the application gets from the chunks of one result. They share no bytes with the chunks. */
export class ReceivedChunks {
  readonly #lists = new Map<number, KeyValue[]>();

  /** `list` is the index in `listsOf`. For `inPlace`, see `CallOptions`. Throws `RangeError` for malformed bytes. */
  add(list: number, keyValues: Uint8Array, inPlace?: boolean): void {
    const kvs = this.#lists.get(list) ?? [];
    this.#lists.set(list, kvs);
    const from = new MsgpackReader(inPlace ? new Uint8Array(keyValues) : keyValues, 0, "short key-values");
    while (!from.isAtEnd) kvs.push(inPlace ? readKeyValue(from) : new StoredKeyValue(readKeyValue(from)));
  }

  /** Returns `rest` with all its key-values. */
  complete<R extends Result>(rest: R): R {
    let list = 0;
    return withKeyValues(rest, () => this.#lists.get(list++) ?? []);
  }
}

/** Decodes the chunks of a result in this thread, and frees them. */
export function* receiveInSteps(result: Result, inPlace?: boolean): Generator<undefined, ReceivedChunks, undefined> {
  const received = new ReceivedChunks();
  for (const [list, each] of listsOf(result).entries()) {
    for (const chunk of chunksIn(each)) {
      received.add(list, chunk.keyValues, inPlace);
      chunk.free();
      yield;
    }
  }
  return received;
}
