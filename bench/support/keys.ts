/**
 * The load generators' keys and values. Keys have 32 bytes, are spread over the keyspace, and derive from a number, so
 * that one process can read what another wrote. bench/load/etcd/keys.go generates the same ones. A generator shares the
 * CPU with the servers, so each key costs only a few table lookups.
 */

const HEX4: readonly string[] = Array.from({ length: 65_536 }, (_, i) => i.toString(16).padStart(4, "0"));
const DIRECTORY_KEYS = 100;

/** Mixes all bits of a number (the finalizer of MurmurHash3): neighbours lie far apart. */
function mix(i: number): number {
  let h = i >>> 0;
  h = Math.imul(h ^ (h >>> 16), 0x85eb_ca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2_ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

/** Twelve digits: numbers up to 2^48. */
function digits(i: number): string {
  const low = i >>> 0;
  return HEX4[Math.floor(i / 0x1_0000_0000) & 0xffff]! + HEX4[low >>> 16]! + HEX4[low & 0xffff]!;
}

function prefix(i: number): string {
  const a = mix(i);
  const b = mix(a);
  return HEX4[a >>> 16]! + HEX4[a & 0xffff]! + HEX4[b >>> 16]! + HEX4[b & 0xffff]!;
}

export function keyOf(i: number): string {
  return `${prefix(i)}key/${digits(i)}`;
}

/** A hundred consecutive numbers share a directory prefix. */
export function directoryKeyOf(i: number): string {
  return `${prefix(Math.floor(i / DIRECTORY_KEYS))}dir/${digits(i)}`;
}

/** The range of the keys in this key's directory. */
export function directoryOf(i: number): readonly [start: string, end: string] {
  const directory = `${prefix(Math.floor(i / DIRECTORY_KEYS))}dir`;
  return [`${directory}/`, `${directory}0`];
}

/** A cheap PRNG (xorshift32). Returns numbers from 0 up to `below`, which is at most 2^32. */
export function generator(seed: number): (below: number) => number {
  let state = mix(seed) || 1;
  return (below) => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return Math.floor(((state >>> 0) / 0x1_0000_0000) * below);
  };
}
