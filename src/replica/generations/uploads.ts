/**
 * What a replica without a leader learns from the uploads in the backup target: while they arrive, the cluster is alive.
 * It is pure. All times are those of the replica's monotonic clock, because the uploader's clock may differ.
 */
import { type Contents, newestUpload } from "../../backup/catalog.ts";
import { newestFirst, type Position } from "../../backup/names.ts";
import { newestGeneration } from "../../backup/ownership.ts";

export const UPLOADS_AGAIN = "the cluster uploads backups again";

export interface Uploads {
  readonly newest: Position | undefined;
  /** When the replica last saw a new upload. Undefined if it has seen none, or if that was a seal. */
  readonly arrivedAt: number | undefined;
}

export function nextUploads(last: Uploads | undefined, contents: Contents, now: number): Uploads {
  const newest = newestUpload(contents);
  if (last === undefined) return { newest, arrivedAt: undefined };
  if (!hasUploadAfter(contents, last.newest)) return last;
  return { newest, arrivedAt: newest!.isSealed ? undefined : now };
}

/**
 * Whether a log that ends at this position has the entries of the newest upload. Indexes show that only within one term
 * (Raft thesis 3.5).
 */
export function isInLog(uploads: Uploads | undefined, { generation, term, index }: Position): boolean {
  const newest = uploads?.newest;
  return generation === newest?.generation && term === newest.term && index >= newest.index;
}

export function hasUploadAfter(contents: Contents, known: Position | undefined): boolean {
  const newest = newestUpload(contents);
  return newest !== undefined && (known === undefined || newestFirst(newest, known) < 0);
}

/**
 * Whether the cluster of this backup target may still have a leader. False only if its newest generation is sealed. A
 * target that was emptied may have a leader that has not noticed that yet.
 */
export function mayHaveLeader(contents: Contents): boolean {
  const newest = newestUpload(contents);
  return !(newest?.generation === newestGeneration(contents) && newest.isSealed);
}

/**
 * Whether uploads arrive in the backup target, so that a replica's status treats the cluster as alive. One or two
 * uploads may be late.
 */
export function areArriving(uploads: Uploads | undefined, intervalMs: number, now: number): boolean {
  return now - (uploads?.arrivedAt ?? -Infinity) < Math.max(10_000, 3 * intervalMs);
}
