/**
 * The snapshot receiver: writes a snapshot into a new state database beside the live one. The new database gets its
 * final name only when it is complete (N13). Then it is reopened, which makes it durable. It becomes the live state
 * when a WAL record names its number.
 */
import { copyBytes, get32 } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Database, DatabaseOp, DatabaseWriter, Disk } from "../platform/disk.ts";
import type { EntryId } from "../raft/entry.ts";
import { Packer, Unpacker } from "./blocks.ts";
import { KeyspaceChecksum, mainOf, REVISION_KEY_BYTES, REVISION_SPACE } from "./keyspace-checksum.ts";
import { putRevisionKey } from "./revision-list.ts";
import { badStream } from "./snapshot-format.ts";
import { SnapshotReader } from "./snapshot-reader.ts";
import { StateBackend, stateNumbersInUse, statePath } from "./state-backend.ts";
import { Inventory } from "./state-inventory.ts";
import { encodeMeta, META_KEY } from "./state-meta.ts";
import { RECORD_CRC_BYTES } from "./state-record.ts";

/** The size of one write batch. */
const BATCH_BYTES = 1 << 20;
/** A batch also ends after about this many records, because a list is passed to LevelDB without a pause. */
const BATCH_RECORDS = 1_000;
/** The record of a lease is tiny. That of a client session is longer, and may have megabytes of results. */
const TINY_RECORD_BYTES = 40;

type Put = Extract<DatabaseOp, { readonly kind: "put" }>;

export interface ReceiveOptions {
  readonly stateNumber: number;
  /** The number of the stream. Chunks of other streams are rejected (N13). */
  readonly session: number;
  /** The last entry that the snapshot includes, as the sender has announced it (N1, B36). */
  readonly at: EntryId;
  readonly checksum: Checksum;
  readonly valueCacheBytes?: number | undefined;
  readonly blockCacheBytes?: number | undefined;
  /** Gets each record as it arrives. Do not rely on any of them before `SnapshotReceiver.finish` resolves. */
  readonly onRecord?: (key: Uint8Array, value: Uint8Array) => void;
}

export class SnapshotReceiver {
  readonly #disk: Disk;
  readonly #stateNumber: number;
  readonly #at: EntryId;
  readonly #checksum: Checksum;
  readonly #valueCacheBytes: number | undefined;
  readonly #blockCacheBytes: number | undefined;
  readonly #path: string;
  readonly #reader: SnapshotReader;
  #database: Database | undefined;
  /**
   * Usually a list, whose copy LevelDB frees at once. A writer's copy waits for a GC, but it takes half the CPU time for
   * tiny records, and a snapshot may have a million leases.
   */
  #batch: Put[] | DatabaseWriter = [];
  #batchRecords = 0;
  #batchBytes = 0;
  /** The first key of each write. */
  readonly #firstKeys: Uint8Array[] = [];
  readonly #inventory = new Inventory();
  readonly #packer: Packer;
  /** Counts and checksums of the records as the database holds them. */
  readonly #tally = new KeyspaceChecksum();
  /** The write in flight. The next batch is buffered meanwhile. */
  #writing: Promise<void> = Promise.resolve();

  private constructor(disk: Disk, options: ReceiveOptions, path: string, database: Database) {
    this.#disk = disk;
    this.#stateNumber = options.stateNumber;
    this.#at = options.at;
    this.#checksum = options.checksum;
    this.#valueCacheBytes = options.valueCacheBytes;
    this.#blockCacheBytes = options.blockCacheBytes;
    this.#path = path;
    this.#database = database;
    // The packer reuses its buffer.
    this.#packer = new Packer(options.checksum, (key, stored) => this.#put(copyBytes(key), copyBytes(stored)));
    const unpacker = new Unpacker();
    const name = new Uint8Array(REVISION_KEY_BYTES);
    this.#reader = new SnapshotReader({
      acceptsBlocks: true,
      session: options.session,
      path,
      checksum: options.checksum,
      onRecord: (key, stored, value) => {
        const isBlock = unpacker.take(key, stored, (main, sub, record) => {
          putRevisionKey(name, main, sub);
          options.onRecord?.(name, record.subarray(RECORD_CRC_BYTES));
          this.#inventory.addRevision(main, REVISION_KEY_BYTES + record.length);
        });
        if (isBlock) {
          this.#packer.addBlock(unpacker.blocks.pop()!);
          this.#put(key, stored);
          return;
        }
        options.onRecord?.(key, value);
        if (key[0] === REVISION_SPACE) {
          this.#inventory.addRevision(mainOf(key), key.length + stored.length);
          this.#packer.add(mainOf(key), get32(key, 9), stored);
        } else {
          // In key order, the tables do not overlap, so LevelDB need not merge them.
          this.#packer.end();
          this.#inventory.namedBytes += key.length + stored.length;
          this.#put(key, stored);
        }
      },
    });
  }

  /**
   * Removes the leftovers of earlier attempts, and starts. If `stateNumber` is still open in this process, the new state
   * gets a higher one. The backend that `finish` returns has the real number.
   */
  static async begin(disk: Disk, options: ReceiveOptions): Promise<SnapshotReceiver> {
    const { stateNumber } = options;
    const used = stateNumbersInUse(disk);
    let chosen = stateNumber;
    while (used.has(chosen)) chosen++;
    for (const name of await disk.list("")) {
      const match = /^state-(\d+)(\.part)?(\.new)?$/.exec(name);
      if (match === null) continue;
      const found = Number(match[1]);
      if (found >= stateNumber && !used.has(found)) await disk.remove(name);
    }
    const path = `${statePath(chosen)}.part`;
    const database = await disk.openDatabase(path, { create: true });
    return new SnapshotReceiver(disk, { ...options, stateNumber: chosen }, path, database);
  }

  /**
   * Takes the next chunk. Do not change its bytes afterwards. Throws `INVALID_REQUEST` if the chunk is corrupt or out
   * of order. Also throws the error of an earlier write. After any error, call `abort`.
   */
  async chunk(bytes: Uint8Array): Promise<void> {
    this.#reader.chunk(bytes);
    if (this.#batchBytes >= BATCH_BYTES || this.#batchRecords >= BATCH_RECORDS) await this.#write();
  }

  /** Verifies the whole stream, makes the new state durable, and returns it. It is not live yet. */
  async finish(): Promise<StateBackend> {
    const { index, term, tally } = this.#reader.finish();
    if (index !== this.#at.index || term !== this.#at.term) {
      throw badStream(`it ends at entry ${index} of term ${term} instead of ${this.#at.index} of ${this.#at.term}`);
    }
    this.#packer.end();
    this.#inventory.blocks.change(this.#packer.blocks);
    this.#tally.highestMain = tally.highestMain;
    this.#tally.highestSub = tally.highestSub;
    // Write this record last: without it, the database does not open.
    this.#writer().put(META_KEY, encodeMeta({ index, term, tally: this.#tally }, this.#checksum));
    await this.#write();
    await this.#writing;
    await this.#close();
    const path = statePath(this.#stateNumber);
    await this.#disk.rename(this.#path, path);
    let state: StateBackend | undefined;
    try {
      state = await StateBackend.open({
        disk: this.#disk,
        stateNumber: this.#stateNumber,
        checksum: this.#checksum,
        inventory: this.#inventory,
        valueCacheBytes: this.#valueCacheBytes,
        blockCacheBytes: this.#blockCacheBytes,
      });
      this.#requireAllWrites(state, path);
      return state;
    } catch (error) {
      await state?.close();
      await this.#disk.remove(path);
      throw error;
    }
  }

  /**
   * The writes were not fsynced, so a write that the disk lost has not been reported. When LevelDB opens, it skips such
   * a write as a whole, without an error.
   */
  #requireAllWrites(state: StateBackend, path: string): void {
    if (this.#firstKeys.every((key) => state.read(key) !== undefined)) return;
    throw new StoreError("DISK_FAILED", {
      message: `quorate: the disk has lost a part of ${path}, which was just written`,
      details: { path, reason: "failed" },
    });
  }

  /** Removes the new database. Do not call this while another call is running. */
  async abort(): Promise<void> {
    await this.#close();
    await this.#disk.remove(this.#path);
  }

  async #close(): Promise<void> {
    await this.#writing.catch(() => {});
    const database = this.#database;
    this.#database = undefined;
    await database?.close();
  }

  #put(key: Uint8Array, stored: Uint8Array): void {
    if (this.#database === undefined) throw badStream("it was aborted");
    if (this.#batchBytes === 0) this.#firstKeys.push(key.slice());
    this.#tally.add(key, stored);
    const needsWriter = key[0] !== REVISION_SPACE && stored.length <= TINY_RECORD_BYTES;
    if (!needsWriter && Array.isArray(this.#batch)) this.#batch.push({ kind: "put", key, value: stored });
    else this.#writer().put(key, stored);
    this.#batchRecords += 1;
    this.#batchBytes += key.length + stored.length;
  }

  /** Turns the batch into a writer. */
  #writer(): DatabaseWriter {
    if (!Array.isArray(this.#batch)) return this.#batch;
    if (this.#database === undefined) throw badStream("it was aborted");
    const writer = this.#database.writer();
    for (const { key, value } of this.#batch) writer.put(key, value);
    this.#batch = writer;
    return writer;
  }

  /** Starts to write the buffered records once the previous write has completed. */
  async #write(): Promise<void> {
    await this.#writing;
    if (this.#database === undefined) throw badStream("it was aborted");
    const batch = this.#batch;
    this.#writing = Array.isArray(batch) ? this.#database.batch(batch, { sync: false }) : batch.write({ sync: false });
    // The next call that awaits this write gets its error.
    this.#writing.catch(() => {});
    this.#batch = [];
    this.#batchRecords = 0;
    this.#batchBytes = 0;
  }
}
