/** A counter in one key. Its value is decimal text. */
import { decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { quoted } from "../../base/printable.ts";
import { check, extended, integer, type Schema } from "../../base/validate.ts";
import { bytesOf, CALL, type RequestOptions } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import { clientSchema } from "../call-context.ts";
import { type StateFormat, type Step, update } from "./shared-update.ts";

/** Options of `increment`. */
export interface IncrementOptions extends RequestOptions {
  /** The integer to add. It may be negative. Default 1. */
  readonly by?: number | undefined;
}

const OPTIONS: Schema<IncrementOptions> = extended(CALL, { by: integer });

const COUNTER: StateFormat<number> = {
  name: "increment",
  invalid: "a counter is a safe integer in decimal digits",
  decode(value) {
    if (value === undefined) return 0;
    const text = decodeUtf8(value);
    return /^-?\d+$/.test(text) && Number.isSafeInteger(Number(text)) ? Number(text) : undefined;
  },
  encode: (count, exists) => ({ value: encodeUtf8(String(count)), ignoreLease: exists }),
};

/**
 * Adds to a counter atomically, and returns its new value. A missing key counts as 0. The value is decimal text, and the
 * key keeps its lease. Concurrent calls of one client for one key share their writes.
 *
 * After an error with the outcome "unknown", the counter may have changed. So numbers are unique, but can have gaps.
 *
 * Throws `INVALID_VALUE` and changes nothing if the value or the sum is no safe integer. Throws `TOO_MANY_REQUESTS` if too
 * many calls are waiting, and the errors of a write.
 *
 * @example
 * const number = await increment(client, "counters/invoice");
 */
export async function increment(
  client: ClientView,
  key: string | Uint8Array,
  options: IncrementOptions = {},
): Promise<number> {
  check(clientSchema, client, "client");
  check(OPTIONS, options);
  const [bytes, by] = [bytesOf(key, "key"), options.by ?? 1];
  const add: Step<number, number> = (count) => {
    const sum = count + by;
    if (Number.isSafeInteger(sum)) return by === 0 ? { result: sum } : { state: sum, result: sum };
    const message = `quorate: the counter ${quoted(bytes)} is ${count}, so adding ${by} gives no safe integer`;
    throw new StoreError("INVALID_VALUE", { message });
  };
  return await update(client, bytes, COUNTER, add, options);
}
