/** The names and the limits of a list of shards. */
import { encodeUtf8 } from "../../base/bytes.ts";
import { malformedRequest } from "../../base/errors.ts";
import { check, isObject, schema } from "../../base/validate.ts";

/** One replica may have to hold all shards, and each takes about 31 KiB. */
export const SHARDS_MAX = 4_096;
/** The names as JSON. Each change writes the whole list, and each replica keeps the lists of all. */
const SHARD_LIST_BYTES_MAX = 256 << 10;
const LIMITS = `a list can have ${SHARDS_MAX} shards, and ${SHARD_LIST_BYTES_MAX} bytes of names`;
const NAMES_PER_STEP = 1_024;

const LIST = schema<Iterable<string>>("an iterable of strings", (value) => isObject(value) && Symbol.iterator in value);
/** `encodeURIComponent` throws for a lone surrogate. */
const NAME = schema<string>(
  "a non-empty string without lone surrogates",
  (value) => typeof value === "string" && value !== "" && !/\p{Surrogate}/u.test(value),
);

const sizeOf = (shard: string): number => encodeUtf8(JSON.stringify(shard)).length;
const fits = (count: number, bytes: number): boolean => count <= SHARDS_MAX && bytes <= SHARD_LIST_BYTES_MAX;

/** Copies a fixed list, and drops duplicates. Throws `INVALID_REQUEST`. */
export function shardsOf(list: Iterable<string>): ReadonlySet<string> {
  check(LIST, list, "a list of shards");
  const shards = new Set<string>();
  let bytes = 0;
  for (const shard of list) {
    check(NAME, shard, "the name of a shard");
    if (shards.has(shard)) continue;
    shards.add(shard);
    bytes += sizeOf(shard);
    if (!fits(shards.size, bytes)) throw malformedRequest(LIMITS);
  }
  return shards;
}

/** A list from an async iterable, whose names are not checked yet. */
export interface UnreadList {
  readonly names: Iterable<string>;
  /** True if this list, or an unread one that it has replaced, has too many names. */
  readonly isLong: boolean;
}

/** `replaced` is the previous list, if it is still unread. Throws `INVALID_REQUEST` if `list` is a plain string, or no iterable. */
export function unreadListOf(list: Iterable<string>, replaced: UnreadList | undefined): UnreadList {
  check(LIST, list, "a list of shards");
  // A `ConfigWatcher` begins with one update for each key, so copies would take quadratic time. Only the limit bounds that.
  if (replaced?.isLong === true) return { names: list, isLong: true };
  // The iterable may reuse the list as soon as it is asked for the next one.
  const names = [...list];
  return { names, isLong: names.length > SHARDS_MAX };
}

export interface UsableShards {
  readonly shards: ReadonlySet<string>;
  /** Why a name was dropped. Undefined if all names are valid. */
  readonly invalidName: string | undefined;
  /** The limits, if the list exceeds them. */
  readonly exceeded: string | undefined;
}

/**
 * For a list from an async iterable. Its names come from data, so a bad one must not stop the other shards.
 * Yields between steps.
 */
export function* usableShardsOf(names: readonly string[]): Generator<void, UsableShards> {
  const sizes = new Map<string, number>();
  let invalidName: string | undefined;
  let exceeded: string | undefined;
  for (let at = 0; at < names.length; at += NAMES_PER_STEP) {
    for (const name of names.slice(at, at + NAMES_PER_STEP)) {
      const issue = NAME.validate(name);
      if (issue === undefined) sizes.set(name, sizeOf(name));
      else invalidName ??= issue.why("the name of a shard");
    }
    if (truncate(sizes)) exceeded = LIMITS;
    yield;
  }
  return { shards: new Set(sizes.keys()), invalidName, exceeded };
}

/**
 * Drops names until the others fit the limits, and returns whether it has dropped any. The shortest names stay, and
 * then the lowest. So all replicas keep the same names, and a huge one displaces no other.
 */
function truncate(sizes: Map<string, number>): boolean {
  let bytes = 0;
  for (const size of sizes.values()) bytes += size;
  if (fits(sizes.size, bytes)) return false;
  for (const [name, size] of [...sizes].sort(([a, aSize], [b, bSize]) => bSize - aSize || (a < b ? 1 : -1))) {
    sizes.delete(name);
    bytes -= size;
    if (fits(sizes.size, bytes)) break;
  }
  return true;
}
