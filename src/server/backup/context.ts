/** What the parts of `Backups` share: a context that none of them changes, and the pacing of snapshots. */

import type { BackupOptions } from "../../backup/options.ts";
import { concatBytes } from "../../base/bytes.ts";
import { sleep } from "../../platform/clock.ts";
import type { Limits } from "../../platform/limits.ts";
import type { World } from "../../platform/world.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { TargetGuard } from "./target-guard.ts";

/**
 * While clients write, the upload or download of a snapshot moves at most this many bytes per millisecond, so that it
 * takes little of their CPU time.
 */
const BUSY_BYTES_PER_MS = 10_000;
const PACE_BYTES = 128 << 10;
/**
 * A snapshot pins disk space until its upload ends. If less than this is left for pinned space, the upload runs at full
 * speed. Otherwise writes would soon be rejected because of it.
 */
const URGENT_BELOW_BYTES = 64 << 20;
/**
 * The least size of a chunk in an urgent upload. Each chunk takes a few iterations of the event loop, and in each a
 * busy member applies a batch of writes. With small chunks, the writes would be faster than the upload.
 */
const URGENT_CHUNK_BYTES = 2 << 20;

export interface BackupContext extends Pick<World, "clock" | "checksum" | "log"> {
  readonly limits: Pick<Limits, "backupTailBytes">;
  readonly raftHost: RaftHost;
  /** The option `backup`. Its `target` is always set here. */
  readonly backup: BackupOptions;
  readonly guard: TargetGuard;
  readonly intervalMs: number;
  /**
   * Whether this member makes the backups now: it leads, or must upload the seal. That may change during each `await`.
   */
  readonly isResponsible: () => boolean;
  /** Whether this member must upload the seal, the last backup of its generation. Once true, it stays true. */
  readonly ownsSeal: () => boolean;
  /**
   * Makes `Backups` check which of its tasks are due. Call this if one task may have become due while the other still
   * runs.
   */
  readonly onChange: () => void;
}

/** Slows down the upload or the download of a snapshot while clients write. */
export async function* paced(
  { clock, raftHost }: BackupContext,
  chunks: AsyncIterable<Uint8Array>,
  isUrgent: () => boolean = () => false,
): AsyncGenerator<Uint8Array, void, undefined> {
  let { index } = raftHost.machine.applied;
  let bytes = 0;
  for await (const chunk of chunks) {
    yield chunk;
    bytes += chunk.length;
    if (bytes < PACE_BYTES) continue;
    const before = index;
    index = raftHost.machine.applied.index;
    if (index > before && !isUrgent()) await sleep(clock, bytes / BUSY_BYTES_PER_MS);
    else await new Promise<void>((resolve) => clock.defer(resolve));
    bytes = 0;
  }
}

/**
 * Slows down the upload of a snapshot while clients write. The upload pins disk space, so it runs at full speed while
 * that space is short.
 */
export function pacedUpload(context: BackupContext, file: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
  const isUrgent = (): boolean => context.raftHost.pinned.roomBytes < URGENT_BELOW_BYTES;
  const chunks = joined(file, () => (isUrgent() ? URGENT_CHUNK_BYTES : 0));
  return paced(context, chunks, isUrgent);
}

/** Joins chunks until they have `minBytes`. The source must not reuse its buffers. */
async function* joined(
  chunks: AsyncIterable<Uint8Array>,
  minBytes: () => number,
): AsyncGenerator<Uint8Array, void, undefined> {
  let parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    parts.push(chunk);
    bytes += chunk.length;
    if (bytes < minBytes()) continue;
    yield parts.length === 1 ? chunk : concatBytes(parts);
    parts = [];
    bytes = 0;
  }
  if (parts.length > 0) yield concatBytes(parts);
}
