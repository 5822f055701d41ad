/**
 * Lists the children of a prefix: the folders and keys directly below it. A separator, such as "/", ends the name of a
 * folder. The scan counts the keys of a folder up to `FOLDER_COUNT_MAX`, and then seeks to the first key after the
 * folder. So a folder with a million keys costs no more than one with a thousand.
 */
import type { Revision } from "../base/ids.ts";
import { CHILD_ENTRIES_MAX, endOf, folderOf, lowOf } from "../protocol/folders.ts";
import type { Span } from "../protocol/range.ts";
import { FOLDER_COUNT_MAX } from "../protocol/range.ts";
import type { ChildrenRequest } from "../protocol/requests.ts";
import type { ChildEntry, ChildrenResult } from "../protocol/responses.ts";
import type { Store } from "./store.ts";
import type { Budget, Slices } from "./time-slicing.ts";

/** A response holds about this many bytes of names at most. */
const BYTES_MAX = 1 << 20;

interface Folder {
  readonly entry: { -readonly [K in keyof ChildEntry]: ChildEntry[K] };
  /** The first key after the folder; `undefined` if no key can come after it. */
  readonly end: Uint8Array | undefined;
}

/** Reads the keys of `spans`: the parts of `childrenSpan` that the caller may read, ascending. */
export function* listChildren(
  store: Store,
  { prefix, separator, limit = 0 }: ChildrenRequest,
  at: number,
  current: Revision,
  spans: readonly Span[],
  budget: Budget,
): Slices<ChildrenResult> {
  const { keys } = store;
  const maxEntries = limit <= 0 ? CHILD_ENTRIES_MAX : Math.min(limit, CHILD_ENTRIES_MAX);
  const entries: ChildEntry[] = [];
  let bytesLeft = BYTES_MAX;
  let more = false;
  let folder: Folder | undefined;
  /** The next key to read, if the rest of a folder need not be counted. */
  let next: string | undefined;
  const visit = (key: number): boolean => {
    const record = keys.findLive(key, at);
    if (record < 0) return true;
    if (folder !== undefined && (folder.end === undefined || keys.compareTo(key, folder.end) < 0)) {
      if (folder.entry.count <= FOLDER_COUNT_MAX) folder.entry.count += 1;
      if (folder.entry.count > FOLDER_COUNT_MAX) next = lowOf(folder.end);
      return next === undefined;
    }
    more = entries.length === maxEntries || bytesLeft <= 0;
    if (more) return false;
    const name = keys.nameOf(key);
    const above = folderOf(name, separator, prefix.length);
    const modRevision = (above === undefined ? keys.mainOf(key, record) : 0) as Revision;
    const entry = { key: above ?? name, isFolder: above !== undefined, count: 1, modRevision };
    folder = above === undefined ? undefined : { entry, end: endOf(above) };
    entries.push(entry);
    bytesLeft -= entry.key.length;
    return true;
  };
  for (const { low, high } of spans) {
    for (let from: string | undefined = low; !more && from !== undefined && from < high; from = next) {
      next = undefined;
      yield* store.walk({ single: false, low: from, high }, budget, visit, at);
    }
  }
  return { kind: "children", revision: current, entries, more };
}
