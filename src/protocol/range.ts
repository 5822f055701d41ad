/** Key ranges: the keys that a key and a range end select (etcd-semantics 1.3). */
import { fromByteString, toByteString } from "../base/bytes.ts";

/** Sorts after every key as a byte string, because the characters of a byte string are at most 0xff. */
export const TOP: string = "\uffff";

/** The count of a folder is exact up to this number. A count of 1,001 means "more than 1,000". */
export const FOLDER_COUNT_MAX = 1_000;

/** One zero byte. As a key, it is the lowest one. As a range end, it means "up to the last key". */
export const ZERO: Uint8Array = Uint8Array.of(0);

/**
 * The first key after all keys that start with `prefix`: the prefix with its last byte incremented. Trailing 0xff bytes
 * are removed first.
 */
export function prefixEnd(prefix: Uint8Array): Uint8Array {
  for (let i = prefix.length - 1; i >= 0; i--) {
    const byte = prefix[i]!;
    if (byte === 0xff) continue;
    const end = prefix.slice(0, i + 1);
    end[i] = byte + 1;
    return end;
  }
  return ZERO;
}

/** The keys from `low` (inclusive) to `high` (exclusive). With `single`, only the key `low`. */
export interface Span {
  readonly single: boolean;
  readonly low: string;
  readonly high: string;
}

/**
 *    key, no end    ->  that key alone
 *    key, "\0"      ->  everything from the key on
 *    key, end       ->  [key, end), nothing if the end is not above the key
 */
export function spanOf(key: Uint8Array, rangeEnd: Uint8Array | undefined): Span {
  const low = toByteString(key);
  if (rangeEnd === undefined || rangeEnd.length === 0) return { single: true, low, high: low };
  if (rangeEnd.length === 1 && rangeEnd[0] === 0) return { single: false, low, high: TOP };
  return { single: false, low, high: toByteString(rangeEnd) };
}

export function selecting({ single, low, high }: Span): { readonly key: Uint8Array; readonly rangeEnd?: Uint8Array } {
  const key = fromByteString(low);
  if (single) return { key };
  return { key, rangeEnd: high === TOP ? Uint8Array.of(0) : fromByteString(high) };
}

/** The lowest key above this one. */
export function following(key: Uint8Array): Uint8Array {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}

export const holds = ({ single, low, high }: Span, key: string): boolean =>
  single ? key === low : low <= key && key < high;

export function isOneKey({ rangeEnd }: { readonly rangeEnd?: Uint8Array | undefined }): boolean {
  return rangeEnd === undefined || rangeEnd.length === 0;
}
