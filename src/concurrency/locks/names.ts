import { decodeUtf8, toByteString, unshared } from "../../base/bytes.ts";
import { malformedRequest } from "../../base/errors.ts";
import { bytesOf } from "../../client/kv.ts";
import type { Compare } from "../../protocol/requests.ts";

/** The name of a lock, or up to 64 names that are acquired together. */
export type LockNames = string | Uint8Array | readonly (string | Uint8Array)[];

/** What `isOwner()` returns: one condition for a single name, and an array for an array of names. */
export type OwnerCondition<N extends LockNames> = N extends string | Uint8Array ? Compare : readonly Compare[];

/** Each name takes two of the 128 operations that a transaction may have by default. */
const NAMES_MAX = 64;

/** Copies the names, because the caller may modify its bytes later. Drops duplicates. Throws `INVALID_REQUEST`. */
export function namesOf(names: LockNames): readonly Uint8Array[] {
  if (!Array.isArray(names)) return [unshared(bytesOf(names as string | Uint8Array, "name of a lock"))];
  const all = Array.from(names, (name) => unshared(bytesOf(name, "name of a lock")));
  const unique = new Map(all.map((name) => [toByteString(name), name]));
  if (unique.size === 0) throw malformedRequest("a lock needs a name");
  if (unique.size > NAMES_MAX) throw malformedRequest(`a lock can have ${NAMES_MAX} names, not ${unique.size}`);
  for (const [outer, name] of unique) {
    for (const [inner, other] of unique) {
      if (!inner.startsWith(`${outer}/`)) continue;
      throw malformedRequest(
        `one lock cannot have the names "${decodeUtf8(name)}" and "${decodeUtf8(other)}": ` +
          "the queue of the first contains the keys of the second",
      );
    }
  }
  return [...unique.values()];
}
