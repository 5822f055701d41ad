/**
 * The file of a checkpoint: a sequence of parts, each of a few dozen KiB (docs/internals/file-format.md). It is inside
 * the directory of its state, so whatever removes or replaces the state also removes the checkpoint.
 *
 *    header | part | header | part | ... | header of the kind `END`
 *    header    kind: 4 bytes | length of the part: 4 bytes | checksum of all parts, kinds and lengths so far: 4 bytes
 *
 * So one read gets a part and the header that verifies it, and a length is verified before it is used.
 */
import { EMPTY, get32, put32 } from "../base/bytes.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Disk } from "../platform/disk.ts";

const HEADER_BYTES = 12;
const END = 0;
/** An fsync after this many bytes. One large fsync at the end would delay those of the WAL. */
const SYNC_BYTES = 2 << 20;

export interface CheckpointPart {
  /** Above 0. */
  readonly kind: number;
  readonly bytes: Uint8Array;
}

/** A subdirectory, so that it does not count as a file of LevelDB. */
export const checkpointDirectory = (statePath: string): string => `${statePath}/index`;
export const checkpointPath = (statePath: string): string => `${checkpointDirectory(statePath)}/checkpoint`;

/**
 * Replaces the checkpoint atomically. The bytes of a part may be reused for the next one. If `parts` throws or a write
 * fails, the old checkpoint stays.
 */
export async function writeCheckpoint(
  disk: Disk,
  path: string,
  checksum: Checksum,
  parts: AsyncIterable<CheckpointPart>,
): Promise<void> {
  const next = `${path}.new`;
  await disk.remove(next);
  try {
    const file = await disk.openFile(next, { create: true });
    let [position, synced, crc] = [0, 0, 0];
    const append = async ({ kind, bytes }: CheckpointPart): Promise<void> => {
      const header = new Uint8Array(HEADER_BYTES);
      put32(header, 0, kind);
      put32(header, 4, bytes.length);
      crc = checksum(header.subarray(0, 8), crc);
      put32(header, 8, crc);
      if (bytes.length > 0) crc = checksum(bytes, crc);
      await file.write(position, header);
      await file.write(position + HEADER_BYTES, bytes);
      position += HEADER_BYTES + bytes.length;
      if (kind !== END && position - synced < SYNC_BYTES) return;
      synced = position;
      await file.sync();
    };
    try {
      for await (const part of parts) await append(part);
      await append({ kind: END, bytes: EMPTY });
    } finally {
      await file.close();
    }
    await disk.rename(next, path);
  } catch (error) {
    // The disk may be full, and the WAL needs the space.
    await disk.remove(next).catch(() => {});
    throw error;
  }
}

/** Yields the verified parts. Each begins a buffer that the caller may keep. Throws if the file is corrupt. */
export async function* readCheckpoint(
  disk: Disk,
  path: string,
  checksum: Checksum,
): AsyncGenerator<CheckpointPart, void, undefined> {
  const file = await disk.openFile(path, { create: false });
  let reading = file.read({ position: 0, length: HEADER_BYTES });
  try {
    for (let [kind, position, length, crc] = [END, 0, 0, 0]; ; ) {
      const read = await reading;
      if (read.length < length + HEADER_BYTES) throw new Error("it is truncated");
      crc = checksum(read.subarray(0, length + 8), crc);
      if (crc !== get32(read, length + 8)) throw new Error(`the checksum after byte ${position} does not match`);
      const part = { kind, bytes: read.subarray(0, length) };
      position += read.length;
      [kind, length] = [get32(read, length), get32(read, length + 4)];
      // The disk reads the next part while the caller handles this one.
      if (kind !== END) reading = file.read({ position, length: length + HEADER_BYTES });
      reading.catch(() => {});
      if (part.kind !== END) yield part;
      if (kind === END) return;
    }
  } finally {
    await reading.catch(() => {});
    await file.close();
  }
}
