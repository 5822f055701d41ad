/** Converts a result with many key-values in slices. All at once would block the application's event loop. */
import type { Clock } from "../platform/clock.ts";
import { TimeSlice } from "../platform/time-slice.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { Result } from "../protocol/responses.ts";

/** So many key-values take a few milliseconds. */
export const CONVERTED_AT_ONCE_MAX = 1_024;
/** A longer response may have too many key-values to decode them at once. */
const DECODED_AT_ONCE_BYTES: number = 64 << 10;
/** How many key-values are converted between two looks at the clock. */
const CONVERSIONS_PER_CHECK = 32;

/** Of a connection's responses, it decodes only one at a time. Otherwise they could arrive faster, and pile up in memory. */
export class SlicedDecoder {
  readonly #clock: Clock;
  #isBusy = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** If false, decode the message at once. */
  accepts(message: Uint8Array): boolean {
    return message.length > DECODED_AT_ONCE_BYTES && !this.#isBusy;
  }

  /** Like `convertInSlices`. Call it in the same step as `accepts`. */
  async decode<R extends Result>(result: R, kvs: Iterable<KeyValue>, convert: (kv: KeyValue) => KeyValue): Promise<R> {
    this.#isBusy = true;
    try {
      return await convertInSlices(this.#clock, result, kvs, convert);
    } finally {
      this.#isBusy = false;
    }
  }
}

/** Returns a range or a delete like `result`, with the converted records as its key-values. */
export async function convertInSlices<R extends Result, T>(
  clock: Clock,
  result: R,
  records: Iterable<T>,
  convert: (record: T) => KeyValue,
): Promise<R> {
  const slice = TimeSlice.of(clock);
  const kvs: KeyValue[] = [];
  for (const record of records) {
    if (kvs.length % CONVERSIONS_PER_CHECK === 0 && slice.isOver()) await slice.next();
    kvs.push(convert(record));
  }
  return result.kind === "range" ? { ...result, kvs } : { ...result, prevKvs: kvs };
}
