/** Which backups are kept. It is pure (docs/internals/decisions/0057). */
import { chainAt, follows, newestObjectFirst, restorable, without } from "./chain.ts";
import { type Backup, newestFirst } from "./names.ts";
import { BACKUP_DEFAULTS, type BackupOptions } from "./options.ts";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** The size limit of the log that is kept only to go back to any moment. */
const LOG_BYTES_MAX = 2 ** 30;
/** A smaller object counts as this many bytes, so that a listing stays short. */
const OBJECT_BYTES_MIN = 256 << 10;
/** A snapshot after a gap counts as this many bytes, so that at most 64 are kept for that purpose. */
const SNAPSHOT_BYTES = LOG_BYTES_MAX / 64;

/**
 * The objects to delete, newest first, now that the snapshot `verified` is known to be good. It counts hours and days that
 * have a backup, and not their age. So neither an idle month nor a wrong clock deletes more.
 */
export function expired(objects: readonly Backup[], verified: Backup, options: BackupOptions): readonly Backup[] {
  const { keepLast = BACKUP_DEFAULTS.keepLast, keepHourly = BACKUP_DEFAULTS.keepHourly } = options;
  const { keepDaily = BACKUP_DEFAULTS.keepDaily } = options;
  const older = objects.filter((each) => newestObjectFirst(verified, each) < 0).sort(newestObjectFirst);
  const states = restorable([verified, ...older]);
  // A restart uploads a revision again. Only its first copy counts, so that restarts push nothing out.
  const changes = states.filter((each, at) => each.revision !== states[at + 1]?.revision);
  // The newest hour has only begun.
  const hours = periodsOf(changes, HOUR_MS, keepHourly === 0 ? 0 : keepHourly + 1);
  const days = periodsOf(changes, DAY_MS, keepDaily);
  const bridged = new Set(states.filter((_, at) => isBridged(states, at)));
  const copies = copiesIn(states, bridged);
  const history = older.filter((each) => !bridged.has(each) && !copies.has(each));
  const recent = new Set(withinSizeLimit(history, hours.at(-1)?.at(-1)));

  const snapshotIn = (period: readonly Backup[], periodMs: number): Backup | undefined =>
    states.find(({ log, time }) => log === undefined && isSamePeriod(time, period[0]!.time, periodMs));
  const chosen = [
    ...states.filter((each, at) => each.revision !== states[at - 1]?.revision).slice(0, keepLast),
    ...hours.map((hour) => snapshotIn(hour, HOUR_MS)),
    ...days.map((day) => snapshotIn(day, DAY_MS) ?? day[0]),
    states.findLast((each) => recent.has(each)),
  ];
  const kept = new Set(chosen.flatMap((each) => (each === undefined ? [] : chainAt(states, states.indexOf(each)))));
  return older.filter((each) => !kept.has(each) && !recent.has(each));
}

/** Groups a result of `expired` by the next snapshot that stays. That one must be intact before its group is deleted. */
export function bySuccessor(
  objects: readonly Backup[],
  dropped: readonly Backup[],
): ReadonlyMap<Backup, readonly Backup[]> {
  const kept = without(objects, dropped)
    .filter(({ log }) => log === undefined)
    .sort(newestObjectFirst);
  const groups = new Map<Backup, Backup[]>();
  for (const object of dropped) {
    const successor = kept.findLast((each) => newestObjectFirst(each, object) < 0)!;
    if (!groups.has(successor)) groups.set(successor, []);
    groups.get(successor)!.push(object);
  }
  return groups;
}

function isSamePeriod(a: number, b: number, periodMs: number): boolean {
  return Math.floor(a / periodMs) === Math.floor(b / periodMs);
}

/** The backups of the newest `count` periods that have one. Both lists are newest first. */
function periodsOf(backups: readonly Backup[], periodMs: number, count: number): readonly (readonly Backup[])[] {
  const periods = new Map<number, Backup[]>();
  for (const backup of backups) {
    const period = Math.floor(backup.time / periodMs);
    if (periods.size < count && !periods.has(period)) periods.set(period, []);
    periods.get(period)?.push(backup);
  }
  return [...periods.values()];
}

/** The objects back to `oldest`, as far as the size limit allows. */
function withinSizeLimit(objects: readonly Backup[], oldest: Backup | undefined): readonly Backup[] {
  let bytes = 0;
  return objects.filter((each) => {
    bytes += Math.max(OBJECT_BYTES_MIN, each.log?.bytes ?? SNAPSHOT_BYTES);
    return oldest !== undefined && newestObjectFirst(each, oldest) <= 0 && bytes <= LOG_BYTES_MAX;
  });
}

/** Whether this is a snapshot that only makes restores faster, because the log goes on past it. */
function isBridged(states: readonly Backup[], at: number): boolean {
  const [next, state, previous] = [states[at - 1], states[at]!, states[at + 1]];
  if (state.log !== undefined || previous === undefined) return false;
  return newestFirst(previous, state) === 0 || (next !== undefined && follows(next, previous));
}

/** The objects from one gap to the next, if they only repeat the revision before the gap. */
function copiesIn(states: readonly Backup[], bridged: ReadonlySet<Backup>): ReadonlySet<Backup> {
  const copies: Backup[] = [];
  let newest = 0;
  for (const [at, state] of states.entries()) {
    if (state.log !== undefined || bridged.has(state)) continue;
    if (states[newest]!.revision === states[at + 1]?.revision) copies.push(...states.slice(newest, at + 1));
    newest = at + 1;
  }
  return new Set(copies);
}
