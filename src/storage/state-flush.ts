/** A flush of the state: turns the buffered writes into one write batch for LevelDB. */
import { fail } from "../base/assert.ts";
import { get32 } from "../base/bytes.ts";
import { LargeRecord } from "../base/large-record.ts";
import type { Slab } from "../base/slab.ts";
import type { DatabaseWriter } from "../platform/disk.ts";
import { type Block, Packer } from "./blocks.ts";
import { stateCorrupt } from "./corruption.ts";
import { type KeyspaceChecksum, REVISION_KEY_BYTES } from "./keyspace-checksum.ts";
import { type Replacement, ReplacementList } from "./replacement-list.ts";
import { putRevisionKey, RevisionList } from "./revision-list.ts";
import type { Inventory } from "./state-inventory.ts";
import type { StateReader } from "./state-reader.ts";
import { writeRecordCrc } from "./state-record.ts";
import { ABSENT } from "./value-cache.ts";
import { type Pace, ValueUpkeep } from "./value-upkeep.ts";

/**
 * How many bytes a flush handles before it yields to the event loop: a few hundred microseconds. A revision counts
 * `REVISION_COST_BYTES` more, and another record `RECORD_COST_BYTES`.
 */
const SLICE_BYTES = 256 << 10;
const RECORD_COST_BYTES: number = SLICE_BYTES / 100;
const REVISION_COST_BYTES: number = SLICE_BYTES / 2_048;

/** The writes of a flush. Records have headroom for their checksums. `ABSENT` means "delete". */
export class BufferedWrites {
  /** New revisions. `ABSENT` replaces one that was dropped before this flush. */
  readonly revisions: RevisionList = new RevisionList();
  /** All other records, by the byte strings of their keys. */
  readonly named: Map<string, Uint8Array> = new Map();
  /** For some of `named`: the record that earlier flushes have left, so that this flush need not read it. Without its CRC. */
  readonly replaced: Map<string, Uint8Array> = new Map();
  /** The changes that came after `named` had `MANY_RECORDS`. They are newer than those of their key space in `named`. */
  readonly overflow: ReplacementList = new ReplacementList();
  /** Revisions that an earlier flush wrote, and that are removed now. `sizes` has the bytes of each, with its key. */
  readonly drops: Readonly<Record<"mains" | "subs" | "sizes", number[]>> = { mains: [], subs: [], sizes: [] };

  get isEmpty(): boolean {
    return this.revisions.length + this.named.size + this.drops.mains.length === 0 && this.overflow.isEmpty;
  }

  /** The newest version of a record that is no revision. `name` is the byte string of `key`. */
  get(key: Uint8Array, name: string): Uint8Array | undefined {
    return this.overflow.get(key) ?? this.named.get(name);
  }
}

export class Flush {
  readonly #reader: StateReader;
  readonly #inventory: Inventory;
  readonly #tally: KeyspaceChecksum;
  readonly #writer: DatabaseWriter;
  readonly #values: ValueUpkeep;
  readonly #packer: Packer;
  /** Blocks that have no revision left. */
  readonly #gone = new Set<Block>();
  /** By how much the numbers of the inventory grow. */
  readonly #grown = { revisions: 0, revisionBytes: 0, namedBytes: 0 };
  /** Bytes of dropped revisions that the database no longer holds. */
  freedBytes: number = 0;
  /** Bytes of the other records that this flush has overwritten or deleted. */
  replacedBytes: number = 0;
  #sliceBytes = 0;

  /** The flush updates `tally` with each record that it writes or deletes. */
  constructor(reader: StateReader, inventory: Inventory, tally: KeyspaceChecksum, writer: DatabaseWriter) {
    this.#reader = reader;
    this.#inventory = inventory;
    this.#tally = tally;
    this.#writer = writer;
    this.#values = new ValueUpkeep(reader);
    this.#packer = new Packer(reader.checksum, (key, stored) => {
      tally.add(key, stored);
      writer.put(key, stored);
    });
  }

  /** Adds everything but the metadata record to the write batch. Keys are allocated in `slab`. */
  async build({ revisions, named, replaced, overflow, drops }: BufferedWrites, slab: Slab): Promise<void> {
    await this.#values.begin();
    await this.#addRevisions(revisions);
    const shrunk = await this.#dropRevisions(drops);
    const moved = await this.#values.finish(this.#inventory.blocks, this.#pace);
    for (const [block, record] of moved) {
      if (shrunk.has(block)) continue;
      this.#tally.subtractByCrc(block.key, block.crc);
      block.crc = this.#add(block.key, record);
    }
    for (const block of shrunk) {
      this.#persistDrops(block, moved.get(block));
      if (this.#endsSlice(RECORD_COST_BYTES)) await this.#writer.yieldToEventLoop();
    }
    for (const [name, record] of named) {
      const key = slab.allocate(name.length);
      for (let i = 0; i < name.length; i++) key[i] = name.charCodeAt(i);
      this.#replace(this.#replacementOf(key, replaced.get(name), record));
      if (this.#endsSlice(RECORD_COST_BYTES + record.length)) await this.#writer.yieldToEventLoop();
    }
    for (const replacement of overflow) {
      this.#replace(replacement);
      if (this.#endsSlice(RECORD_COST_BYTES + replacement.record.length)) await this.#writer.yieldToEventLoop();
    }
  }

  /** Call this once the write batch is durable. Reads then find the new blocks. */
  commit(): void {
    const inventory = this.#inventory;
    inventory.revisions += this.#grown.revisions;
    inventory.revisionBytes += this.#grown.revisionBytes;
    inventory.namedBytes += this.#grown.namedBytes;
    inventory.blocks.change(this.#packer.blocks, this.#gone);
    this.#reader.forgetBlocks();
  }

  #endsSlice(cost: number): boolean {
    this.#sliceBytes += cost;
    if (this.#sliceBytes < SLICE_BYTES) return false;
    this.#sliceBytes = 0;
    return true;
  }

  readonly #pace: Pace = (bytes) => (this.#endsSlice(bytes) ? this.#writer.yieldToEventLoop() : undefined);

  async #addRevisions(revisions: RevisionList): Promise<void> {
    for (let slot = 0; slot < revisions.length; slot++) {
      const record = revisions.recordAt(slot);
      if (record === ABSENT) continue;
      const main = revisions.mainAt(slot);
      const sub = revisions.subAt(slot);
      if (!this.#tally.advanceHighest(main, sub)) {
        fail("state", `revision ${main}.${sub} is not above all that were written`);
      }
      const isLarge = record instanceof LargeRecord;
      const preparing = isLarge ? this.#values.prepare(record) : undefined;
      if (preparing !== undefined) await preparing;
      const stored = isLarge ? this.#values.store(main, record) : record;
      this.#packer.add(main, sub, stored, isLarge);
      this.#inventory.space.add(main, REVISION_KEY_BYTES + stored.length);
      this.#grown.revisions += 1;
      this.#grown.revisionBytes += REVISION_KEY_BYTES + record.length;
      if (this.#endsSlice(REVISION_COST_BYTES + record.length)) await this.#writer.yieldToEventLoop();
    }
    this.#packer.end();
  }

  /** Deletes single revisions, and marks the others in their blocks. Returns these blocks. */
  async #dropRevisions({ mains, subs, sizes }: BufferedWrites["drops"]): Promise<ReadonlySet<Block>> {
    const inventory = this.#inventory;
    const shrunk = new Set<Block>();
    const key = new Uint8Array(REVISION_KEY_BYTES);
    for (let i = 0; i < mains.length; i++) {
      const [main, sub, size] = [mains[i]!, subs[i]!, sizes[i]!];
      this.#grown.revisions -= 1;
      this.#grown.revisionBytes -= size;
      const block = inventory.blocks.find(main, sub);
      if (block === undefined) {
        putRevisionKey(key, main, sub);
        this.#tally.subtract(key, ABSENT);
        this.#writer.del(key);
        inventory.space.drop(main, size);
        this.freedBytes += size;
      } else {
        const slot = block.slotOf(main, sub);
        const stored = this.#values.release(block, slot, size);
        block.drop(slot, stored);
        inventory.deadBytes += stored;
        shrunk.add(block);
      }
      if (this.#endsSlice(RECORD_COST_BYTES)) await this.#writer.yieldToEventLoop();
    }
    return shrunk;
  }

  /**
   * Persists that revisions of a block were dropped: removes the block, rewrites it, or writes its note. `moved` is the
   * block with the new pointers to its values, if some were relocated.
   */
  #persistDrops(block: Block, moved: Uint8Array | undefined): void {
    const tally = this.#tally;
    const { key, noteKey } = block;
    const isNoted = block.live > block.dead;
    if (block.live === 0) this.#gone.add(block);
    if (!isNoted) {
      this.#inventory.space.drop(block.main, block.deadBytes);
      this.#inventory.deadBytes -= block.deadBytes;
      this.freedBytes += block.deadBytes;
    }
    if (!isNoted || moved !== undefined) {
      let record = moved;
      if (!isNoted && block.live > 0) {
        const stored = moved ?? this.#reader.stored(key);
        if (stored === undefined) throw stateCorrupt(`${this.#reader.path}: record ${key.join(".")} is missing`);
        record = block.rewritten(stored);
      }
      tally.subtractByCrc(key, block.crc);
      if (record === undefined) this.#writer.del(key);
      else block.crc = this.#add(key, record);
    }
    if (block.noteCrc !== undefined) tally.subtractByCrc(noteKey, block.noteCrc);
    if (isNoted) block.noteCrc = this.#add(noteKey, block.note);
    else if (block.noteCrc !== undefined) {
      this.#writer.del(noteKey);
      block.noteCrc = undefined;
    }
  }

  /** `known` is the record that `record` replaces, if the caller knows it. */
  #replacementOf(key: Uint8Array, known: Uint8Array | undefined, record: Uint8Array): Replacement {
    const old = known ?? this.#reader.stored(key) ?? ABSENT;
    if (old === ABSENT) return { key, oldBytes: 0, oldCrc: 0, record };
    if (old === known) writeRecordCrc(key, old, this.#reader.checksum);
    return { key, oldBytes: old.length, oldCrc: get32(old, 0), record };
  }

  /** Writes or deletes a record. */
  #replace({ key, oldBytes, oldCrc, record }: Replacement): void {
    if (oldBytes > 0) {
      this.#tally.subtractByCrc(key, oldCrc);
      this.#grown.namedBytes -= key.length + oldBytes;
      this.replacedBytes += key.length + oldBytes;
    }
    if (record === ABSENT) {
      // Delete the key even if no record was found. If LevelDB has lost the record, the key space checksums still count
      // it, and the next start detects the loss.
      this.#writer.del(key);
      return;
    }
    this.#add(key, record);
    this.#grown.namedBytes += key.length + record.length;
  }

  /** Writes a record and returns its checksum. */
  #add(key: Uint8Array, record: Uint8Array): number {
    writeRecordCrc(key, record, this.#reader.checksum);
    this.#tally.add(key, record);
    this.#writer.put(key, record);
    return get32(record, 0);
  }
}
