/**
 * The WAL tail marker. The file `tail` has the number and the checksum of the newest WAL record. LevelDB stores the
 * WAL, and silently drops a corrupt end of its own log. With `tail`, the next start detects the loss. The file has two
 * slots, each in its own page. Writes go to one slot, and after each fsync to the other. So a torn write never corrupts
 * the slot that was synced last.
 */
import { readCounter, viewOf, writeCounter } from "../base/bytes.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Disk, DiskFile } from "../platform/disk.ts";
import { asCorruption, otherFormat, walCorrupt } from "./corruption.ts";

const PAGE_BYTES = 4096;
const SLOT_BYTES = 20;
/**
 * A start reads `tail` before it opens a LevelDB, which rewrites files. So this version stands for the whole directory:
 * raise it with that of any record in the WAL or the state.
 */
const SLOT_VERSION = 3;

/** The newest WAL record that the file names. */
export interface TailMark {
  readonly number: number;
  readonly crc: number;
}

export class Tail {
  readonly #file: DiskFile;
  readonly #checksum: Checksum;
  /** The slot for the next write. It is never the one last synced. */
  #writeSlot: 0 | 1;
  #dirty = false;
  #last: Promise<void> = Promise.resolve();

  private constructor(file: DiskFile, checksum: Checksum, open: 0 | 1) {
    this.#file = file;
    this.#checksum = checksum;
    this.#writeSlot = open;
  }

  /** Creates the file with a durable mark. */
  static async create(disk: Disk, path: string, mark: TailMark, checksum: Checksum): Promise<void> {
    const file = await disk.openFile(path, { create: true, sizeBytes: 2 * PAGE_BYTES });
    const tail = new Tail(file, checksum, 0);
    try {
      await tail.write(mark);
    } finally {
      await tail.close();
    }
  }

  static async open(
    disk: Disk,
    path: string,
    checksum: Checksum,
  ): Promise<{ readonly tail: Tail; readonly mark: TailMark }> {
    let file: DiskFile;
    try {
      file = await disk.openFile(path, { create: false });
    } catch (error) {
      throw asCorruption(error, walCorrupt, "the file that names its newest record");
    }
    try {
      const bytes = await file.read();
      const first = decodeSlot(bytes, 0, checksum);
      const second = decodeSlot(bytes, 1, checksum);
      if (first === undefined && second === undefined) throw walCorrupt(`${path} names no record`);
      const newest: 0 | 1 = (first?.number ?? -1) >= (second?.number ?? -1) ? 0 : 1;
      const mark = (newest === 0 ? first : second)!;
      // The newest mark may not be synced yet. Sync it now, because the next write overwrites the older one.
      await file.sync();
      return { tail: new Tail(file, checksum, newest === 0 ? 1 : 0), mark };
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  /**
   * Writes in the order of the calls. A written mark survives a crash of the process. It survives a power loss only
   * after `sync`.
   */
  write(mark: TailMark): Promise<void> {
    return this.#queue(async () => {
      await this.#file.write(this.#writeSlot * PAGE_BYTES, encodeSlot(mark, this.#checksum));
      this.#dirty = true;
    });
  }

  sync(): Promise<void> {
    return this.#queue(async () => {
      if (this.#dirty) await this.#sync();
    });
  }

  /** Whether a synced record is durable only after `flushDrive`. */
  get mustFlushDrive(): boolean {
    return this.#file.mustFlushDrive === true;
  }

  /** Like `sync`, but also without a new mark. */
  flushDrive(): Promise<void> {
    return this.#queue(() => this.#sync());
  }

  async #sync(): Promise<void> {
    await this.#file.sync();
    if (this.#dirty) this.#writeSlot = this.#writeSlot === 0 ? 1 : 0;
    this.#dirty = false;
  }

  async close(): Promise<void> {
    try {
      await this.sync();
    } finally {
      await this.#file.close();
    }
  }

  /**
   * Runs one operation at a time, because a write during an fsync could corrupt the slot that is being synced. After a
   * failure, every operation fails, because the last mark may be missing.
   */
  #queue(run: () => Promise<void>): Promise<void> {
    this.#last = this.#last.then(run);
    this.#last.catch(() => {}); // the next call rejects too
    return this.#last;
  }
}

function encodeSlot({ number, crc }: TailMark, checksum: Checksum): Uint8Array {
  const bytes = new Uint8Array(SLOT_BYTES);
  const view = viewOf(bytes);
  bytes[4] = SLOT_VERSION;
  writeCounter(bytes, 8, number);
  view.setUint32(16, crc);
  view.setUint32(0, checksum(bytes.subarray(4)));
  return bytes;
}

function decodeSlot(file: Uint8Array, slot: 0 | 1, checksum: Checksum): TailMark | undefined {
  const bytes = file.subarray(slot * PAGE_BYTES, slot * PAGE_BYTES + SLOT_BYTES);
  if (bytes.length < SLOT_BYTES) return undefined;
  const view = viewOf(bytes);
  if (checksum(bytes.subarray(4)) !== view.getUint32(0)) return undefined;
  const version = bytes[4]!;
  if (version !== SLOT_VERSION) throw otherFormat("the data directory", version, SLOT_VERSION);
  return { number: readCounter(view, 8), crc: view.getUint32(16) };
}
