/**
 * The inventory of a state database: what a member keeps in memory about its flushed records. A scan of all records
 * takes the inventory, and each flush updates it. An index checkpoint saves the part about revisions, so that the next start
 * scans only the records that came later.
 */
import { ByteReader, type ByteWriter, encode } from "../base/binary.ts";
import { bytesOf, LargeRecord } from "../base/large-record.ts";
import { shortLivedTuple } from "../base/tuple.ts";
import type { DatabaseSnapshot } from "../platform/disk.ts";
import { Block, Blocks, Unpacker } from "./blocks.ts";
import { asCorruption, stateCorrupt } from "./corruption.ts";
import { KeyspaceChecksum, mainOf, REVISION_KEY_BYTES, REVISION_SPACE } from "./keyspace-checksum.ts";
import { readAhead } from "./read-ahead.ts";
import { SpaceTracker } from "./reclaim.ts";
import { putRevisionKey, revisionKey } from "./revision-list.ts";
import { corruptRecord, META_KEY } from "./state-meta.ts";
import type { StateReader } from "./state-reader.ts";
import { openRecord, RECORD_CRC_BYTES } from "./state-record.ts";
import { pointerIn, type SegmentUsage } from "./value-log.ts";
import type { Pace } from "./value-upkeep.ts";

/** Encoding this many blocks takes a few hundred microseconds. */
const BLOCKS_PER_PART = 512;
/** How many records a scan reads at once. Longer lists survive minor GCs, and then cause major ones. */
const SCAN_RECORDS = 256;

export class Inventory {
  readonly blocks: Blocks = new Blocks();
  /** The sizes of the revisions by range, including dropped revisions that blocks still hold. */
  space: SpaceTracker = new SpaceTracker();
  /** The number of revisions that are not dropped. */
  revisions: number = 0;
  /** Their bytes, with keys, checksums and large values. */
  revisionBytes: number = 0;
  /** The bytes of all other records. */
  namedBytes: number = 0;
  /** The bytes of dropped revisions that blocks still hold. */
  deadBytes: number = 0;

  /** Counts a revision that the database holds in `storedBytes`. `bytes` includes its value, wherever that is. */
  addRevision(main: number, storedBytes: number, bytes: number = storedBytes): void {
    this.space.add(main, storedBytes);
    this.revisions += 1;
    this.revisionBytes += bytes;
  }
}

/** Equal for two inventories of the same state, however they were taken. */
export function totalsOf(inventory: Inventory, usage: ReadonlyMap<number, SegmentUsage>): string {
  const { revisions, revisionBytes, namedBytes, deadBytes, blocks } = inventory;
  const live = blocks.all.reduce((sum, block) => sum + block.live, 0);
  const values = [...usage].map(([segment, { liveBytes }]) => `${segment}:${liveBytes}`).sort();
  return [revisions, revisionBytes, namedBytes, deadBytes, live, ...values].join();
}

/** Gets the key and the payload of a record. It may keep the payload, but must copy the key. */
export type RecordVisitor = (key: Uint8Array, value: Uint8Array) => void;

/** Takes an inventory: from the records of a database, or from an index checkpoint and the records after it. */
export class StateScan {
  readonly inventory: Inventory = new Inventory();
  /** The live values in each segment of the value log. */
  readonly usage: Map<number, SegmentUsage> = new Map();
  #found = new KeyspaceChecksum();
  /** The index checkpoint has the revisions up to this one. `undefined` without a checkpoint. */
  upTo: number | undefined;

  /** Takes the next part that `encodeInventory` has made. Throws a `RangeError` if it is malformed. */
  load(part: Uint8Array): void {
    const reader = new ByteReader(part);
    const { inventory } = this;
    if (this.upTo === undefined) {
      this.#found = KeyspaceChecksum.decode(reader.bytes(), 0);
      this.upTo = this.#found.highestMain;
      inventory.revisions = reader.counter();
      inventory.revisionBytes = reader.counter();
      inventory.deadBytes = reader.counter();
      inventory.space = SpaceTracker.read(reader);
      for (let left = reader.u32(); left > 0; left--) {
        this.usage.set(reader.u32(), { liveBytes: reader.counter(), first: reader.counter(), last: reader.counter() });
      }
    } else {
      const blocks = Array.from({ length: reader.count(1) }, () => Block.read(reader));
      for (const block of blocks) {
        this.#found.addByCrc(block.key, block.crc);
        if (block.noteCrc !== undefined) this.#found.addByCrc(block.noteKey, block.noteCrc);
      }
      inventory.blocks.change(blocks);
    }
    reader.end();
  }

  /**
   * Passes the records that the index checkpoint lacks to `visit`, in key order, and verifies each. Throws `STATE_CORRUPT` if
   * one is corrupt. Also if the counts and checksums of the key spaces differ from `expected`: then a record is
   * missing, or the checkpoint is stale.
   */
  async run(
    snapshot: DatabaseSnapshot,
    expected: KeyspaceChecksum,
    reader: StateReader,
    visit: RecordVisitor,
    pace?: Pace,
  ): Promise<void> {
    const { path, checksum } = reader;
    const { inventory } = this;
    const unpacker = new Unpacker();
    const range = this.upTo === undefined ? {} : { gte: revisionKey(this.upTo + 1, 0) };
    let metaSeen = false;
    const reusedKey = new Uint8Array(REVISION_KEY_BYTES);
    /** Returns the bytes of the revision, with its value. */
    const visitRevision = (main: number, sub: number, record: Uint8Array): number => {
      const whole = this.#addRevision(main, sub, record, reader);
      putRevisionKey(reusedKey, main, sub);
      visit(reusedKey, whole.subarray(RECORD_CRC_BYTES));
      return whole.length;
    };
    /** The revisions of one block, if the scan may have to pause between them. */
    const live: (readonly [main: number, sub: number, record: Uint8Array])[] = [];
    const unpacked = (main: number, sub: number, record: Uint8Array, isDropped: boolean): void => {
      if (isDropped) {
        inventory.space.add(main, REVISION_KEY_BYTES + record.length);
        inventory.deadBytes += REVISION_KEY_BYTES + record.length;
      } else if (pace === undefined) visitRevision(main, sub, record);
      else live.push(shortLivedTuple(main, sub, record));
    };
    const iterator = snapshot.iterate({ ...range, isScan: true });
    try {
      for await (const pairs of readAhead(iterator, SCAN_RECORDS)) {
        for (const [key, stored] of pairs) {
          const value = openRecord(key, stored, checksum);
          if (value === undefined || key.length === 0) throw corruptRecord(path, key);
          if (key[0] === META_KEY[0]) {
            if (key.length !== META_KEY.length) throw corruptRecord(path, key);
            metaSeen = true;
            continue;
          }
          this.#found.add(key, stored);
          if (unpacker.take(key, stored, unpacked)) {
            for (const [main, sub, record] of live.splice(0)) {
              const bytes = visitRevision(main, sub, record);
              const pause = pace?.(bytes);
              if (pause !== undefined) await pause;
            }
            continue;
          }
          if (key[0] === REVISION_SPACE) inventory.addRevision(mainOf(key), key.length + stored.length);
          else inventory.namedBytes += key.length + stored.length;
          visit(key, value);
          const pause = pace?.(stored.length);
          if (pause !== undefined) await pause;
        }
      }
    } catch (error) {
      // Records that were skipped in a descriptor shortage look like corruption. Then this throws the real cause.
      await iterator.close();
      throw asCorruption(error, stateCorrupt, path);
    }
    inventory.blocks.change(unpacker.blocks);
    const difference = metaSeen ? expected.describeMismatch(this.#found) : "its metadata record is missing";
    if (difference !== undefined) throw stateCorrupt(`${path}: ${difference}`);
  }

  /** Counts a revision of a block. Returns its record with its value. */
  #addRevision(main: number, sub: number, record: Uint8Array, reader: StateReader): Uint8Array {
    const whole = reader.withValue(record);
    if (whole === undefined) throw reader.corruptRevision(main, sub);
    this.inventory.addRevision(main, REVISION_KEY_BYTES + record.length, REVISION_KEY_BYTES + whole.length);
    if (whole instanceof LargeRecord) {
      const { segment, length } = pointerIn(record);
      const { liveBytes = 0, first = main } = this.usage.get(segment) ?? {};
      this.usage.set(segment, { liveBytes: liveBytes + length, first, last: main });
    }
    return bytesOf(whole);
  }
}

/**
 * Encodes what `StateScan.load` needs of the revisions, in parts. Call it between two flushes. The parts about blocks
 * are encoded on demand, so discard the result if a revision is dropped or a value is relocated before the last part.
 */
export function encodeInventory(
  inventory: Inventory,
  tally: KeyspaceChecksum,
  usage: ReadonlyMap<number, SegmentUsage>,
): Iterable<Uint8Array> {
  const singles = tally.ofSingleRevisions();
  const counted = new Uint8Array(singles.encodedBytes);
  singles.encodeInto(counted, 0);
  const first = encode((writer: ByteWriter) => {
    writer.bytes(counted);
    for (const number of [inventory.revisions, inventory.revisionBytes, inventory.deadBytes]) writer.counter(number);
    inventory.space.write(writer);
    writer.u32(usage.size);
    for (const [segment, { liveBytes, first, last }] of usage) {
      writer.u32(segment);
      for (const number of [liveBytes, first, last]) writer.counter(number);
    }
  }, undefined);
  const blocks = inventory.blocks.all.slice();
  return (function* () {
    yield first;
    for (let at = 0; at < blocks.length; at += BLOCKS_PER_PART) {
      yield encode(writeBlocks, blocks.slice(at, at + BLOCKS_PER_PART));
    }
  })();
}

function writeBlocks(writer: ByteWriter, blocks: readonly Block[]): void {
  writer.u32(blocks.length);
  for (const block of blocks) block.write(writer);
}
