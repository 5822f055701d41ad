/**
 * Which replica of `withShards` gets which shard (docs/internals/spec/locks.md#shards). The registration, the hash and
 * the choice of the owner are a format: releases that disagree about them leave shards without an owner.
 */
import { encodeUtf8 } from "../../base/bytes.ts";
import { HalfSipHash } from "../../base/half-sip-hash.ts";
import { isObject, listOf, text } from "../../base/validate.ts";

const VERSION = 2;
export const REPLICA_ID_BYTES = 8;
const TEXTS = listOf(text);

export interface Registration {
  readonly shards: ReadonlySet<string>;
  /**
   * Empty until the replica settles. Then the result of `settlingWith`. Readers do not measure the age of a registration
   * instead, because they start at different times, and would disagree.
   */
  readonly settled: readonly string[];
  /** True once the replica has run for one TTL. */
  readonly hasRunForTtl: boolean;
}

export interface RegisteredReplica extends Registration {
  /**
   * Random bytes in hex: the end of the registration's key, and the key of the hash. A stable name would give a restarted
   * replica its old shards. But pods get new names, and two processes may get the same one.
   */
  readonly id: string;
  /** The store has this hash function already, and it runs in browsers. */
  readonly hash: HalfSipHash;
}

/** Sorted, so that the same shards in another order need no write. */
export function encodeRegistration({ shards, settled, hasRunForTtl }: Registration): string {
  return JSON.stringify({ version: VERSION, shards: [...shards].sort(), settled, hasRunForTtl });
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
  const { shards, settled, hasRunForTtl } = fields;
  if (!areTexts(shards) || !areTexts(settled) || typeof hasRunForTtl !== "boolean") return undefined;
  const key = Uint8Array.from(id.match(/../g)!, (byte) => Number.parseInt(byte, 16));
  return { id, hash: new HalfSipHash(key), shards: new Set(shards), settled, hasRunForTtl };
}

function areTexts(value: unknown): value is readonly string[] {
  return TEXTS.validate(value) === undefined;
}

function settledOf(replicas: readonly RegisteredReplica[]): readonly RegisteredReplica[] {
  const settled = new Set(replicas.flatMap((replica) => replica.settled));
  return replicas.filter(({ id }) => settled.has(id));
}

/**
 * The replicas that become settled when this one does: itself, and the unsettled ones with which it shares work already.
 * Otherwise the first of several replicas that have started together would take all their shards.
 */
export function settlingWith(
  replicas: readonly RegisteredReplica[],
  id: string,
  shards: ReadonlySet<string>,
): readonly string[] {
  const settled = settledOf(replicas);
  const shared = [...shards].filter((shard) => !settled.some((replica) => replica.shards.has(shard)));
  const others = replicas.filter((replica) => replica.id !== id && shared.some((shard) => replica.shards.has(shard)));
  return [id, ...others.map((replica) => replica.id)];
}

/**
 * Whether new replicas settle early. In a fast deploy, the last settled replica would otherwise get all shards. A replica in
 * a crash loop never runs for a TTL. So it settles no other when it leaves, as long as an older replica can run its shards.
 */
export function settlesEarly(before: readonly RegisteredReplica[], now: readonly RegisteredReplica[]): boolean {
  const present = new Set(now.map(({ id }) => id));
  const isOld = ({ hasRunForTtl }: RegisteredReplica): boolean => hasRunForTtl;
  const settlers = now.some(isOld) ? before.filter(isOld) : settledOf(before);
  return settlers.some(({ id }) => !present.has(id));
}

/** Whether the same replicas are registered and settled. Their lists may differ. */
export function haveSameReplicas(a: readonly RegisteredReplica[], b: readonly RegisteredReplica[]): boolean {
  const idsOf = (replicas: readonly RegisteredReplica[]): string => `${replicas.map(({ id }) => id).sort()}`;
  return idsOf(a) === idsOf(b) && idsOf(settledOf(a)) === idsOf(settledOf(b));
}

interface Candidate {
  readonly replica: RegisteredReplica;
  /** Counts the shards for which the replica is a candidate, by their number of candidates. */
  readonly shardCounts: Map<number, number>;
  /** How many shards it has got so far. */
  load: number;
}

interface Pair {
  readonly shard: string;
  readonly candidate: Candidate;
  readonly hash: number;
}

/** A fraction, because rounding would give 3 shards on 3 replicas a share below one. */
interface Share {
  readonly numerator: bigint;
  readonly denominator: bigint;
}

/** For each pass, the load up to which a replica gets shards. */
const LOAD_LIMITS: readonly ((share: Share) => number)[] = [
  ({ numerator, denominator }) => (numerator >= denominator ? 1 : 0),
  // max(ceil(share), floor(1.2 * share)). With some slack, fewer shards move at a change.
  ({ numerator, denominator }) =>
    Math.max(Number((numerator + denominator - 1n) / denominator), Number((6n * numerator) / (5n * denominator))),
  () => Infinity,
];

const SHARDS_PER_STEP = 64;
/** The highest bits of a pair's hash choose its bucket. Each bucket is sorted in a step of its own. */
const BUCKET_BITS = 8;

/**
 * Rendezvous hashing with bounded loads. Returns the id of the owner of each shard that a replica lists. The order of
 * `replicas` does not matter. Yields between steps.
 */
export function* assign(replicas: readonly RegisteredReplica[]): Generator<void, ReadonlyMap<string, string>> {
  const candidates = replicas.map((replica): Candidate => ({ replica, shardCounts: new Map(), load: 0 }));
  const buckets = yield* pairsOf(candidates);
  const owners = new Map<string, string>();
  for (const limitOf of LOAD_LIMITS) {
    const limits = new Map(candidates.map((candidate) => [candidate, limitOf(shareOf(candidate))]));
    const isOpen = ({ shard, candidate }: Pair): boolean =>
      candidate.load < limits.get(candidate)! && !owners.has(shard);
    for (const bucket of buckets) {
      for (const pair of bucket.filter(isOpen).sort(highestHashFirst)) {
        if (!isOpen(pair)) continue;
        owners.set(pair.shard, pair.candidate.replica.id);
        pair.candidate.load += 1;
      }
      if (bucket.length > 0) yield;
    }
  }
  return owners;
}

/** Returns all pairs of a shard and a candidate in buckets, those with the highest hashes first. Fills in `shardCounts`. */
function* pairsOf(all: readonly Candidate[]): Generator<void, readonly (readonly Pair[])[]> {
  const settledReplicas = new Set(settledOf(all.map(({ replica }) => replica)));
  const settled = all.filter(({ replica }) => settledReplicas.has(replica));
  const buckets = Array.from({ length: 1 << BUCKET_BITS }, (): Pair[] => []);
  const seen = new Set<string>();
  for (const { replica } of all) {
    for (const shard of replica.shards) {
      if (seen.has(shard)) continue;
      seen.add(shard);
      const bytes = encodeUtf8(shard);
      const candidates = candidatesOf(shard, settled, all);
      for (const candidate of candidates) {
        const hash = candidate.replica.hash.of(bytes);
        buckets[hash >>> (32 - BUCKET_BITS)]!.push({ shard, candidate, hash });
        candidate.shardCounts.set(candidates.length, (candidate.shardCounts.get(candidates.length) ?? 0) + 1);
      }
      if (seen.size % SHARDS_PER_STEP === 0) yield;
    }
    yield;
  }
  return buckets.reverse();
}

/** Settled replicas come first, so that a replica in a crash loop gets no shard. */
function candidatesOf(shard: string, settled: readonly Candidate[], all: readonly Candidate[]): readonly Candidate[] {
  const listsShard = ({ replica }: Candidate): boolean => replica.shards.has(shard);
  const found = settled.filter(listsShard);
  return found.length > 0 ? found : all.filter(listsShard);
}

/** The sum, over the candidate's shards, of one divided by their number of candidates. */
function shareOf({ shardCounts }: Candidate): Share {
  let [numerator, denominator] = [0n, 1n];
  for (const [candidates, shards] of shardCounts) {
    numerator = numerator * BigInt(candidates) + BigInt(shards) * denominator;
    denominator *= BigInt(candidates);
  }
  return { numerator, denominator };
}

/** In a tie, the lowest id comes first, and then the lowest shard in UTF-16 code units. */
function highestHashFirst(a: Pair, b: Pair): number {
  if (a.hash !== b.hash) return b.hash - a.hash;
  if (a.candidate !== b.candidate) return a.candidate.replica.id < b.candidate.replica.id ? -1 : 1;
  return a.shard < b.shard ? -1 : 1;
}
