/**
 * What a replica without a leader learns from the uploads in the backup target: while they arrive, the cluster is alive.
 * It is pure. All times are those of the replica's monotonic clock, because the uploader's clock may differ.
 */
import { type Contents, newestUpload } from "../../backup/catalog.ts";
import { newestFirst, type Position } from "../../backup/names.ts";
import { newestGeneration } from "../../backup/ownership.ts";

export const UPLOADS_AGAIN = "the cluster uploads backups again";
/** Less than the ten seconds for which `recover` asks for a leader. So that question covers a short interval. */
const OVERDUE_MS_MIN = 8_000;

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
 * A leader that loses its quorum still uploads its last writes. So an upload is no sign of a live cluster if a member
 * without a leader has its last entry. `logEnds` are the ends of the logs of such members.
 */
export function beyondLogs(uploads: Uploads | undefined, logEnds: readonly Position[]): Uploads | undefined {
  const newest = uploads?.newest;
  if (newest === undefined) return uploads;
  // Only within one term do the indexes show that a log has an entry (log matching, Raft thesis 3.5).
  const hasEntry = ({ generation, term, index }: Position): boolean =>
    generation === newest.generation && term === newest.term && index >= newest.index;
  return logEnds.some(hasEntry) ? { newest, arrivedAt: undefined } : uploads;
}

export function hasUploadAfter(contents: Contents, known: Position | undefined): boolean {
  const newest = newestUpload(contents);
  return newest !== undefined && (known === undefined || newestFirst(newest, known) < 0);
}

/** False if the newest generation is sealed. A target that was emptied may still have a leader, which has not noticed that yet. */
export function mayHaveLeader(contents: Contents): boolean {
  const newest = newestUpload(contents);
  return !(newest?.generation === newestGeneration(contents) && newest.isSealed);
}

/**
 * The time from which a recovery no longer expects the next upload. -Infinity if the replica has seen no new upload.
 * The margin covers the duration of an upload, and the replica's next listing.
 */
export function overdueAt(uploads: Uploads | undefined, intervalMs: number): number {
  return (uploads?.arrivedAt ?? -Infinity) + Math.max(OVERDUE_MS_MIN, 1.5 * intervalMs);
}

/** Whether the cluster counts as alive in the status of a replica. One or two uploads may be late. */
export function areArriving(uploads: Uploads | undefined, intervalMs: number, now: number): boolean {
  return now - (uploads?.arrivedAt ?? -Infinity) < Math.max(10_000, 3 * intervalMs);
}
