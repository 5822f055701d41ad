/**
 * Folders, for listing the children of a prefix. Keys that share a prefix up to a separator are in one folder. The
 * folder's name ends with the separator.
 */
import { equalBytes, toByteString } from "../base/bytes.ts";
import { following, prefixEnd, type Span, spanOf, TOP, ZERO } from "./range.ts";
import type { ChildrenRequest } from "./requests.ts";

/** The maximum number of folders and keys in one response. */
export const CHILD_ENTRIES_MAX = 1_000;

/** The keys that the request selects: those under the prefix, and after the caller's last entry. */
export function childrenSpan({ prefix, separator, startAfter }: ChildrenRequest): Span {
  const all = spanOf(prefix, prefixEnd(prefix));
  if (startAfter.length === 0) return all;
  const isBelow = equalBytes(startAfter.subarray(0, prefix.length), prefix);
  const folder = isBelow ? folderOf(startAfter, separator, prefix.length) : undefined;
  const low = lowOf(folder === undefined ? following(startAfter) : endOf(folder));
  return low > all.low ? { ...all, low } : all;
}

/** The name up to the first separator after the prefix, separator included; `undefined` if there is none. */
export function folderOf(name: Uint8Array, separator: Uint8Array, prefixLength: number): Uint8Array | undefined {
  for (let end = prefixLength + separator.length; end <= name.length; end++) {
    if (equalBytes(name.subarray(end - separator.length, end), separator)) return name.slice(0, end);
  }
  return undefined;
}

/** The first key after all keys that start with `folder`; `undefined` if there can be no such key. */
export function endOf(folder: Uint8Array): Uint8Array | undefined {
  const end = prefixEnd(folder);
  return end === ZERO ? undefined : end;
}

/** The lower bound of a span that starts at this key. Without a key, nothing is left to read. */
export const lowOf = (key: Uint8Array | undefined): string => (key === undefined ? TOP : toByteString(key));
