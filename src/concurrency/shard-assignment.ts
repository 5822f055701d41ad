/**
 * Which replica of `withShards` gets which shard (docs/internals/decisions/0085). The registration, the hash and the
 * choice of the owner are a format: releases that disagree about them leave shards without an owner.
 */
import { encodeUtf8 } from "../base/bytes.ts";
import { malformedRequest } from "../base/errors.ts";
import { HalfSipHash } from "../base/half-sip-hash.ts";
import { check, isObject, listOf, schema, text } from "../base/validate.ts";

const VERSION = 1;
/** One replica may have to hold all shards, and each takes about 31 KiB. */
export const SHARDS_MAX = 4_096;
/** The names as JSON. Each change writes the whole list, and each replica keeps the lists of all. */
const SHARD_LIST_BYTES_MAX = 256 << 10;
export const REPLICA_ID_BYTES = 8;

const LIST = schema<Iterable<string>>("an iterable of strings", (value) => isObject(value) && Symbol.iterator in value);
/** `encodeURIComponent` throws for a lone surrogate. */
const NAME = schema<string>(
  "a non-empty string without lone surrogates",
  (value) => typeof value === "string" && value !== "" && !/\p{Surrogate}/u.test(value),
);
const TEXTS = listOf(text);

export interface Registration {
  readonly shards: ReadonlySet<string>;
  /** Empty until the replica has run for one TTL. Then the result of `Assignment.settlingWith`. */
  readonly settled: readonly string[];
}

export interface RegisteredReplica extends Registration {
  /** Random bytes in hex: the end of the registration's key, and the key of the hash. */
  readonly id: string;
  readonly hash: HalfSipHash;
}

/** Copies a list, and drops duplicates. Throws `INVALID_REQUEST`. */
export function shardsOf(list: Iterable<string>): ReadonlySet<string> {
  check(LIST, list, "a list of shards");
  const shards = new Set<string>();
  let bytes = 0;
  for (const shard of list) {
    check(NAME, shard, "the name of a shard");
    if (shards.has(shard)) continue;
    shards.add(shard);
    bytes += encodeUtf8(JSON.stringify(shard)).length;
    if (shards.size > SHARDS_MAX || bytes > SHARD_LIST_BYTES_MAX) {
      throw malformedRequest(`a list can have ${SHARDS_MAX} shards, and ${SHARD_LIST_BYTES_MAX} bytes of names`);
    }
  }
  return shards;
}

/** Sorted, so that the same shards in another order need no write. */
export function encodeRegistration({ shards, settled }: Registration): string {
  return JSON.stringify({ version: VERSION, shards: [...shards].sort(), settled });
}

/** Undefined if the registration is malformed, or has another version. */
export function decodeRegistration(id: string, json: string): RegisteredReplica | undefined {
  let fields: unknown;
  try {
    fields = JSON.parse(json);
  } catch {
    return undefined;
  }
  if (!isObject(fields) || fields.version !== VERSION || !/^[0-9a-f]{16}$/.test(id)) return undefined;
  const { shards, settled } = fields;
  if (!areTexts(shards) || !areTexts(settled)) return undefined;
  const key = Uint8Array.from(id.match(/../g)!, (byte) => Number.parseInt(byte, 16));
  return { id, hash: new HalfSipHash(key), shards: new Set(shards), settled };
}

function areTexts(value: unknown): value is readonly string[] {
  return TEXTS.validate(value) === undefined;
}

export class Assignment {
  readonly #all: readonly RegisteredReplica[];
  readonly #settled: readonly RegisteredReplica[];

  constructor(replicas: readonly RegisteredReplica[]) {
    const settled = new Set(replicas.flatMap((replica) => replica.settled));
    this.#all = replicas.toSorted((a, b) => (a.id < b.id ? -1 : 1));
    this.#settled = this.#all.filter(({ id }) => settled.has(id));
  }

  /** Settled replicas come first, so that a replica in a crash loop gets no shard. Undefined if no replica lists it. */
  ownerOf(shard: string): string | undefined {
    return highestHash(this.#settled, shard) ?? highestHash(this.#all, shard);
  }

  /**
   * The replicas that become settled when this one does: itself, and the unsettled ones with which it shares work already.
   * Otherwise the first of several replicas that have started together would take all their shards.
   */
  settlingWith(id: string, shards: ReadonlySet<string>): readonly string[] {
    const shared = [...shards].filter((shard) => !this.#settled.some((replica) => replica.shards.has(shard)));
    const others = this.#all.filter(
      (replica) => replica.id !== id && shared.some((shard) => replica.shards.has(shard)),
    );
    return [id, ...others.map((replica) => replica.id)];
  }
}

/** Rendezvous hashing among the replicas that list the shard. The first replica wins a tie. */
function highestHash(replicas: readonly RegisteredReplica[], shard: string): string | undefined {
  const bytes = encodeUtf8(shard);
  let owner: string | undefined;
  let highest = -1;
  for (const { id, hash, shards } of replicas) {
    const weight = shards.has(shard) ? hash.of(bytes) : -1;
    if (weight <= highest) continue;
    owner = id;
    highest = weight;
  }
  return owner;
}
