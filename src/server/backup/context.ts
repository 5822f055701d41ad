/** What the parts of `Backups` share. None of them changes it. */

import type { BackupOptions } from "../../backup/options.ts";
import { concatBytes } from "../../base/bytes.ts";
import { sleep } from "../../platform/clock.ts";
import type { Limits } from "../../platform/limits.ts";
import type { World } from "../../platform/world.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { TargetGuard } from "./target-guard.ts";

/** While clients write, a snapshot moves at most this many bytes per millisecond, so that it takes little of their CPU time. */
const BUSY_BYTES_PER_MS = 10_000;
const PACE_BYTES = 128 << 10;
/** With less room for pinned space, an upload must be faster than the writes. Otherwise they are rejected because of it. */
const URGENT_BELOW_BYTES = 64 << 20;
/** Each chunk takes a few turns of the event loop, and in each turn a busy member applies a batch of writes. */
const URGENT_CHUNK_BYTES = 2 << 20;

export interface BackupContext extends Pick<World, "clock" | "checksum" | "log"> {
  readonly limits: Pick<Limits, "backupTailBytes">;
  readonly raftHost: RaftHost;
  /** With a `target`. */
  readonly backup: BackupOptions;
  readonly guard: TargetGuard;
  readonly intervalMs: number;
  /** Whether this member makes the backups. That may change during each `await`. */
  readonly isResponsible: () => boolean;
  /** Whether this member makes the last backup of its generation. That never changes back. */
  readonly ownsSeal: () => boolean;
  /** Call this if a task may have become due while another one still runs. */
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

/** An upload pins space, so it is not slowed down while space is short. */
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
