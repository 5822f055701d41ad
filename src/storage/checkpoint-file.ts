/**
 * The file of an index checkpoint: a sequence of parts, each of a few dozen KiB (docs/internals/file-format.md). It is inside
 * the directory of its state, so whatever removes or replaces the state also removes the checkpoint.
 *
 *    header | part | header | part | ... | header of the kind `END`
 *    header    kind: 4 bytes | length of the part: 4 bytes | checksum of all parts, kinds and lengths so far: 4 bytes
 *
 * So one read gets a part and the header that verifies it, and a length is verified before it is used.
 */
import { EMPTY, get32, put32 } from "../base/bytes.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Disk, DiskFile } from "../platform/disk.ts";

const HEADER_BYTES = 12;
const END = 0;

export interface CheckpointPart {
  /** Above 0. */
  readonly kind: number;
  readonly bytes: Uint8Array;
}

/** A subdirectory, so that it does not count as a file of LevelDB. */
export const checkpointDirectory = (statePath: string): string => `${statePath}/index`;
export const checkpointPath = (statePath: string): string => `${checkpointDirectory(statePath)}/checkpoint`;

/**
 * Replaces the index checkpoint atomically. The bytes of a part may be reused for the next one. If `parts` throws or a write
 * fails, the old checkpoint stays. The file is fsynced after every `syncBytes`, and at its end.
 */
export async function writeCheckpoint(
  disk: Disk,
  path: string,
  checksum: Checksum,
  parts: AsyncIterable<CheckpointPart>,
  syncBytes: number = Infinity,
): Promise<void> {
  const next = `${path}.new`;
  await disk.remove(next);
  try {
    const file = await disk.openFile(next, { create: true });
    await writeParts(file, checksum, parts, syncBytes).finally(() => file.close());
    await disk.rename(next, path);
  } catch (error) {
    // The disk may be full, and the WAL needs the space.
    await disk.remove(next).catch(() => {});
    throw error;
  }
}

async function writeParts(
  file: DiskFile,
  checksum: Checksum,
  parts: AsyncIterable<CheckpointPart>,
  syncBytes: number,
): Promise<void> {
  let [position, synced, crc] = [0, 0, 0];
  let buffer = EMPTY;
  let writing: Promise<void> = Promise.resolve();
  /** The disk writes this part while the caller makes the next one. */
  const append = async ({ kind, bytes }: CheckpointPart): Promise<void> => {
    await writing;
    const length = HEADER_BYTES + bytes.length;
    if (buffer.length < length) buffer = new Uint8Array(length);
    put32(buffer, 0, kind);
    put32(buffer, 4, bytes.length);
    crc = checksum(buffer.subarray(0, 8), crc);
    put32(buffer, 8, crc);
    if (bytes.length > 0) crc = checksum(bytes, crc);
    buffer.set(bytes, HEADER_BYTES);
    writing = file.write(position, buffer.subarray(0, length));
    position += length;
    if (kind === END || position - synced >= syncBytes) {
      synced = position;
      writing = writing.then(() => file.sync());
    }
    // The next call gets the error.
    writing.catch(() => {});
  };
  try {
    for await (const part of parts) await append(part);
    await append({ kind: END, bytes: EMPTY });
  } finally {
    await writing;
  }
}

/** Verifies an index checkpoint, and splits it into its parts. */
export class CheckpointDecoder {
  readonly #checksum: Checksum;
  /** The length of the next piece: a part and the header after it. 0 at the end of the index checkpoint. */
  needed: number = HEADER_BYTES;
  #kind = END;
  #crc = 0;

  constructor(checksum: Checksum) {
    this.#checksum = checksum;
  }

  /** Returns the part at the start of the piece, as a view. The first piece has none. Throws if it is corrupt. */
  take(piece: Uint8Array): CheckpointPart | undefined {
    if (piece.length < this.needed) throw new Error("it is truncated");
    const [kind, length] = [this.#kind, this.needed - HEADER_BYTES];
    this.#crc = this.#checksum(piece.subarray(0, length + 8), this.#crc);
    if (this.#crc !== get32(piece, length + 8)) throw new Error("a checksum does not match");
    this.#kind = get32(piece, length);
    this.needed = this.#kind === END ? 0 : get32(piece, length + 4) + HEADER_BYTES;
    return kind === END ? undefined : { kind, bytes: piece.subarray(0, length) };
  }
}

/** Yields the verified parts. Each begins a buffer that the caller may keep. Throws if the file is corrupt. */
export async function* readCheckpoint(
  disk: Disk,
  path: string,
  checksum: Checksum,
): AsyncGenerator<CheckpointPart, void, undefined> {
  const file = await disk.openFile(path, { create: false });
  const decoder = new CheckpointDecoder(checksum);
  let reading = file.read({ position: 0, length: decoder.needed });
  try {
    for (let position = 0; decoder.needed > 0;) {
      position += decoder.needed;
      const part = decoder.take(await reading);
      // The disk reads the next part while the caller handles this one.
      reading = file.read({ position, length: decoder.needed });
      reading.catch(() => {});
      if (part !== undefined) yield part;
    }
  } finally {
    await reading.catch(() => {});
    await file.close();
  }
}
