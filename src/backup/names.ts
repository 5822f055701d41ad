/** What a backup target holds, and which backups are kept. It is pure (docs/internals/decisions/0053). */
import { StoreError } from "../base/errors.ts";
import { type ClusterId, clusterId, formatId, parseId } from "../base/ids.ts";
import { BACKUP_DEFAULTS, type BackupOptions } from "./options.ts";

/** How far a copy of the data has got. */
export interface Position {
  readonly generation: number;
  /** The copy includes the committed last entry of its generation, so it lacks nothing. */
  readonly isSealed: boolean;
  /** The last log entry that the copy includes. */
  readonly term: number;
  readonly index: number;
  readonly revision: number;
  /** When the copy was last known to be current, as Unix time in milliseconds. 0 if that is unknown. */
  readonly time: number;
}

/** Says who has founded a generation. It is created once, and never deleted. */
export interface Marker {
  /** The same in all generations of a cluster. */
  readonly id: ClusterId;
  /** Random for each claim. The members of the generation recognise each other by it. */
  readonly peerId: ClusterId;
  /** A replica with another token neither founds, recovers nor writes in this target. */
  readonly clusterToken: string;
  readonly generation: number;
  /** The revision of the generation when the marker was created. */
  readonly revision: number;
  /** Unix time in milliseconds. */
  readonly time: number;
}

export const BACKUPS = "backups/";
export const MARKERS = "generations/";

/** Sorts the newest first. Within a generation, this is Raft's rule for the more up-to-date log. Clocks do not count. */
export function newestFirst(a: Position, b: Position): number {
  return b.generation - a.generation || Number(b.isSealed) - Number(a.isSealed) || b.term - a.term || b.index - a.index;
}

export function nameOf({ generation, term, index, revision, time, isSealed }: Position): string {
  return `${BACKUPS}g${generation}-t${term}-i${index}-r${revision}-${time}${isSealed ? "-sealed" : ""}.snap`;
}

/** Undefined for the name of any other object. */
export function positionOf(name: string): Position | undefined {
  const [generation = 0, term = 0, index = 0, revision = 0, time = 0] = name.match(/\d+/g)?.map(Number) ?? [];
  const position = { generation, term, index, revision, time, isSealed: name.endsWith("-sealed.snap") };
  return nameOf(position) === name ? position : undefined;
}

export function encodeMarker(marker: Marker): string {
  return `${JSON.stringify({ ...marker, id: formatId(marker.id), peerId: formatId(marker.peerId) })}\n`;
}

/** Throws `SNAPSHOT_CORRUPT`. */
export function decodeMarker(text: string, generation: number): Marker {
  try {
    const { id, peerId, clusterToken, revision, time } = JSON.parse(text);
    if (
      parseId(id) &&
      parseId(peerId) &&
      typeof clusterToken === "string" &&
      [revision, time].every(Number.isSafeInteger)
    ) {
      return {
        id: clusterId(parseId(id)!),
        peerId: clusterId(parseId(peerId)!),
        clusterToken,
        generation,
        revision,
        time,
      };
    }
  } catch {
    // Falls through.
  }
  const message = `quorate: the object ${MARKERS}${generation} in the backup target is corrupt`;
  throw new StoreError("SNAPSHOT_CORRUPT", { message });
}

/** Whether this marker is not the one that a seal names. See `Generation.markerTime`. */
export function isSealedElsewhere(markerTime: number, marker: Marker | undefined): boolean {
  return markerTime !== 0 && markerTime !== marker?.time;
}

/**
 * Retention: the backups to delete, now that `verified` is known to be good. It counts backups, and not their age. So
 * neither an idle month nor a wrong clock deletes more.
 */
export function expired(backups: readonly Position[], verified: Position, options: BackupOptions): readonly Position[] {
  const older = backups.filter((each) => newestFirst(verified, each) <= 0 && nameOf(each) !== nameOf(verified));
  const all = [verified, ...older.sort(newestFirst)];
  const kept = new Set(all.slice(0, options.keepLast ?? BACKUP_DEFAULTS.keepLast));
  const keepLastOfEach = (periodMs: number, count: number): void => {
    const periods = new Set<number>();
    for (const backup of all) {
      const period = Math.floor(backup.time / periodMs);
      if (periods.size < count && !periods.has(period)) kept.add(backup);
      periods.add(period);
    }
  };
  keepLastOfEach(3_600_000, options.keepHourly ?? BACKUP_DEFAULTS.keepHourly);
  keepLastOfEach(86_400_000, options.keepDaily ?? BACKUP_DEFAULTS.keepDaily);
  return older.filter((backup) => !kept.has(backup));
}
