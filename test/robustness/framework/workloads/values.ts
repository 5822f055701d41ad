/**
 * The values that a workload writes. In the history, each value is a short text. In the store, an eighth of the values
 * are much larger, to exercise the value log (docs/internals/design/storage.md#value-log).
 */
import { decodeUtf8, encodeUtf8, equalBytes, get32, LARGE_VALUE, put32 } from "../../../../src/base/bytes.ts";
import { crc32 } from "../../../../src/base/crc32.ts";
import { prng } from "../../../../src/base/prng.ts";

export const LONGEST_VALUE: number = 64 << 10;

const LONG_SHARE = 1 / 8;
/** Separates the text from the rest of a large value. */
const END = 0;
/** How many bytes follow the text of a large value: `END`, and the length of the whole value. */
const MARK_BYTES = 5;
/** Each large value is filled with another part of these bytes, so that a mixture of two values is noticed. */
const NOISE = new Uint8Array(2 * LONGEST_VALUE);
const noise = prng(1);
for (let at = 0; at < NOISE.length; at += 4) put32(NOISE, at, noise() * 2 ** 32);

/** The same text always gives the same value. No value is longer than `longest`, which is at most 64 KiB. */
export function toValue(text: string, longest: number = LONGEST_VALUE): Uint8Array {
  const bytes = encodeUtf8(text);
  const random = prng(crc32(bytes));
  const isLong = text !== "" && longest >= LARGE_VALUE && random() < LONG_SHARE;
  return isLong ? lengthened(bytes, Math.floor(LARGE_VALUE * (longest / LARGE_VALUE) ** random())) : bytes;
}

/** Returns the text of a value. For a corrupt value, returns a text that was never written. */
export function fromValue(value: Uint8Array): string {
  const end = value.indexOf(END);
  if (end < 0) return decodeUtf8(value);
  const text = value.subarray(0, end);
  const length = value.length < end + MARK_BYTES ? 0 : get32(value, end + 1);
  const isWhole = length === value.length && equalBytes(value, lengthened(text, length));
  return isWhole ? decodeUtf8(text) : `${decodeUtf8(text)}, damaged`;
}

function lengthened(text: Uint8Array, length: number): Uint8Array {
  const value = new Uint8Array(Math.max(length, text.length + MARK_BYTES));
  value.set(text);
  put32(value, text.length + 1, value.length);
  const from = crc32(text) % LONGEST_VALUE;
  const filled = text.length + MARK_BYTES;
  value.set(NOISE.subarray(from, from + value.length - filled), filled);
  return value;
}
