/**
 * Key space checksums: counts the records in each key space of the state, and adds up their checksums. The key space is
 * the first byte of the key. If LevelDB loses a table, all other records are intact, and only these numbers reveal the
 * loss.
 */
import { get32, readCounter, viewOf, writeCounter } from "../base/bytes.ts";

/**
 * The key space of revisions. For these records, the sum adds up the revision numbers instead of the checksums. This is
 * enough, because the record of a revision never changes.
 */
export const REVISION_SPACE = 0x01;
export const REVISION_KEY_BYTES = 13;
/**
 * Blocks (blocks.ts) have longer keys in the same space. As they can be rewritten, they are counted separately from
 * single revisions.
 */
export const BLOCK_KEY_BYTES = 14;
const BLOCKS = 0x08;
/** Sums are taken modulo this, so that a `number` is exact. */
const MODULUS = 2 ** 48;

export class KeyspaceChecksum {
  readonly #spaces = new Map<number, { count: number; sum: number }>();
  /** The highest revision ever written. A higher one is certainly new. */
  highestMain = 0;
  highestSub = -1;

  add(key: Uint8Array, stored: Uint8Array): void {
    this.#change(spaceOf(key), contributionOf(key, stored), 1);
  }

  /** `stored` is not needed for a revision. */
  subtract(key: Uint8Array, stored: Uint8Array): void {
    this.#change(spaceOf(key), contributionOf(key, stored), -1);
  }

  /** Like `add`, for a record of which only the checksum is known. Not for single revisions. */
  addByCrc(key: Uint8Array, crc: number): void {
    this.#change(spaceOf(key), crc, 1);
  }

  /** Like `subtract`, for a record of which only the checksum is known. Not for single revisions. */
  subtractByCrc(key: Uint8Array, crc: number): void {
    this.#change(spaceOf(key), crc, -1);
  }

  /** Records this revision as the highest, if it is higher than all earlier ones. Otherwise returns false. */
  advanceHighest(main: number, sub: number): boolean {
    if (main < this.highestMain || (main === this.highestMain && sub <= this.highestSub)) return false;
    this.highestMain = main;
    this.highestSub = sub;
    return true;
  }

  clone(): KeyspaceChecksum {
    const copy = new KeyspaceChecksum();
    copy.highestMain = this.highestMain;
    copy.highestSub = this.highestSub;
    for (const [space, { count, sum }] of this.#spaces) copy.#spaces.set(space, { count, sum });
    return copy;
  }

  /** A copy that counts only the revisions outside of blocks. */
  ofSingleRevisions(): KeyspaceChecksum {
    const copy = this.clone();
    for (const space of this.#spaces.keys()) if (space !== REVISION_SPACE) copy.#spaces.delete(space);
    return copy;
  }

  /** Describes the first difference from `found`. `undefined` if there is none. */
  describeMismatch(found: KeyspaceChecksum): string | undefined {
    for (const space of new Set([...this.#spaces.keys(), ...found.#spaces.keys()])) {
      const expected = this.#spaces.get(space) ?? { count: 0, sum: 0 };
      const actual = found.#spaces.get(space) ?? { count: 0, sum: 0 };
      if (expected.count !== actual.count) {
        return `key space ${space} should hold ${expected.count} records and holds ${actual.count}`;
      }
      if (expected.sum !== actual.sum) return `the records of key space ${space} are not the ones that were written`;
    }
    return undefined;
  }

  get encodedBytes(): number {
    return 13 + 17 * this.#spaces.size;
  }

  encodeInto(bytes: Uint8Array, at: number): void {
    const view = viewOf(bytes);
    writeCounter(bytes, at, this.highestMain);
    view.setInt32(at + 8, this.highestSub);
    bytes[at + 12] = this.#spaces.size;
    at += 13;
    for (const space of [...this.#spaces.keys()].sort((a, b) => a - b)) {
      const { count, sum } = this.#spaces.get(space)!;
      bytes[at] = space;
      writeCounter(bytes, at + 1, count);
      writeCounter(bytes, at + 9, sum);
      at += 17;
    }
  }

  /** Throws a `RangeError` if the bytes are malformed. */
  static decode(bytes: Uint8Array, at: number): KeyspaceChecksum {
    const view = viewOf(bytes);
    const tally = new KeyspaceChecksum();
    tally.highestMain = readCounter(view, at);
    tally.highestSub = view.getInt32(at + 8);
    const count = view.getUint8(at + 12);
    at += 13;
    if (at + 17 * count !== bytes.length) throw new RangeError("wrong length");
    for (let i = 0; i < count; i++, at += 17) {
      tally.#spaces.set(bytes[at]!, { count: readCounter(view, at + 1), sum: readCounter(view, at + 9) });
    }
    return tally;
  }

  #change(space: number, part: number, by: 1 | -1): void {
    let entry = this.#spaces.get(space);
    if (entry === undefined) this.#spaces.set(space, (entry = { count: 0, sum: 0 }));
    entry.count += by;
    entry.sum = (entry.sum + by * part + MODULUS) % MODULUS;
    if (entry.count === 0 && entry.sum === 0) this.#spaces.delete(space);
  }
}

function spaceOf(key: Uint8Array): number {
  return key[0] === REVISION_SPACE && key.length === BLOCK_KEY_BYTES ? BLOCKS : key[0]!;
}

function contributionOf(key: Uint8Array, stored: Uint8Array): number {
  return spaceOf(key) === REVISION_SPACE ? (mainOf(key) + get32(key, 9)) % MODULUS : get32(stored, 0);
}

/** Reads the main revision from the key of a revision, or of a block of them. */
export function mainOf(key: Uint8Array): number {
  if (key.length < REVISION_KEY_BYTES) throw new RangeError("a revision's key has 13 bytes");
  const high = get32(key, 1);
  if (high > 0x1f_ffff) throw new RangeError("counter above 2^53 - 1");
  return high * 0x1_0000_0000 + get32(key, 5);
}
