/**
 * Which backups are deleted. It is pure (docs/internals/design/backups.md#log-shipping). Each rule below names what it
 * keeps, and an object that no rule keeps has expired.
 *
 * All lists are newest first. A *state* is an object that a chain reaches, so the state at its end can be restored.
 */
import { fail } from "../base/assert.ts";
import { chainAt, follows, newestObjectFirst, restorable, without } from "./chain.ts";
import { type Backup, type Marker, nameOf, newestFirst } from "./names.ts";
import { BACKUP_DEFAULTS, type BackupOptions } from "./options.ts";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** The size limit of the log that is kept only to go back to any moment. */
const LOG_BYTES_MAX = 2 ** 30;
/** A smaller object counts as this many bytes, so that a listing stays short. */
const OBJECT_BYTES_MIN = 256 << 10;
/** A snapshot after a gap counts as this many bytes, so that at most 64 are kept for that purpose. */
const SNAPSHOT_BYTES = LOG_BYTES_MAX / 64;

/** An hour or a day in which the data has changed. */
interface Period {
  /** The newest and the oldest state of the period that has a new revision. */
  readonly lastChange: Backup;
  readonly firstChange: Backup;
  /** The newest snapshot of the period. */
  readonly snapshot: Backup | undefined;
}

/**
 * The objects to delete, now that the snapshot `verified` is known to be good. All of them are older than that snapshot.
 * The rules count hours and days that have a backup, and not their age. So neither an idle month nor a wrong clock deletes
 * more. The states in `undoStates` stay in any case.
 */
export function expired(
  objects: readonly Backup[],
  verified: Backup,
  options: BackupOptions,
  undoStates: readonly Backup[] = [],
): readonly Backup[] {
  const keepLast = options.keepLast ?? BACKUP_DEFAULTS.keepLast;
  const keepHourly = options.keepHourly ?? BACKUP_DEFAULTS.keepHourly;
  const keepDaily = options.keepDaily ?? BACKUP_DEFAULTS.keepDaily;
  const older = objects.filter((each) => isOlder(each, verified)).sort(newestObjectFirst);
  const states = restorable([verified, ...older]);
  const kept = new Set<Backup>();
  const keepWithChain = (state: Backup): void => {
    for (const object of chainAt(states, states.indexOf(state))) kept.add(object);
  };

  for (const state of lastOfEachRevision(states).slice(0, keepLast)) keepWithChain(state);

  for (const state of undoStates) keepWithChain(state);

  for (const day of newestPeriods(states, DAY_MS, keepDaily)) keepWithChain(day.snapshot ?? day.lastChange);

  if (keepHourly > 0) {
    // One more, because the newest hour has only begun.
    const hours = newestPeriods(states, HOUR_MS, keepHourly + 1);
    for (const hour of hours) if (hour.snapshot !== undefined) kept.add(hour.snapshot);
    const history = historyBackTo(hours.at(-1)!.firstChange, older, states);
    for (const object of history) kept.add(object);
    const oldestState = states.findLast((state) => history.has(state));
    if (oldestState !== undefined) keepWithChain(oldestState);
  }

  return older.filter((each) => !kept.has(each));
}

/** The last state of each generation. If the next one has gone back in time, that state undoes it. */
export function lastOfEachGeneration(objects: readonly Backup[]): readonly Backup[] {
  const states = restorable(objects);
  return states.filter((state, at) => state.generation !== states[at - 1]?.generation);
}

/** Whether this generation has gone back in time, less than a day before the snapshot. The operator may still undo that. */
export function mayBeUndone(marker: Marker | undefined, snapshot: Backup): boolean {
  return marker?.wentBackTo !== undefined && Math.abs(snapshot.time - marker.time) < DAY_MS;
}

/**
 * Whether a day has passed since the snapshot, and the store has changed. Objects expire only behind a snapshot, and the log
 * of a quiet store needs years to grow long. A time far in the future counts too, or a wrong clock would stop retention.
 */
export function isOutdated(snapshot: Backup, revision: number, wallNow: number): boolean {
  return revision > snapshot.revision && Math.abs(wallNow - snapshot.time) >= DAY_MS;
}

/**
 * The snapshot behind which objects may expire without a new upload. Undefined if it is from before the last recovery. That
 * may have begun from any older chain, which is then the only backup of the data that the cluster serves.
 */
export function newestOwnSnapshot(objects: readonly Backup[], recoveryRevision: number): Backup | undefined {
  const [newest] = objects.filter(isSnapshot).sort(newestObjectFirst);
  return newest !== undefined && newest.revision >= recoveryRevision ? newest : undefined;
}

/** Groups a result of `expired` by the next snapshot that stays. That one must be intact before its group is deleted. */
export function bySuccessor(
  objects: readonly Backup[],
  dropped: readonly Backup[],
): ReadonlyMap<Backup, readonly Backup[]> {
  const snapshots = without(objects, dropped).filter(isSnapshot).sort(newestObjectFirst);
  const groups = new Map<Backup, Backup[]>();
  for (const object of dropped) {
    const successor = snapshots.findLast((snapshot) => isOlder(object, snapshot));
    if (successor === undefined) fail("backup", `${nameOf(object)} has expired, but no later snapshot stays`);
    if (!groups.has(successor)) groups.set(successor, []);
    groups.get(successor)!.push(object);
  }
  return groups;
}

export function isOlder(object: Backup, other: Backup): boolean {
  return newestObjectFirst(other, object) < 0;
}

function isSnapshot(object: Backup): boolean {
  return object.log === undefined;
}

/** A restart uploads a revision again. Each revision counts once, so that restarts push nothing out. */
function lastOfEachRevision(states: readonly Backup[]): readonly Backup[] {
  return states.filter((state, at) => state.revision !== states[at - 1]?.revision);
}

function firstOfEachRevision(states: readonly Backup[]): readonly Backup[] {
  return states.filter((state, at) => state.revision !== states[at + 1]?.revision);
}

/** The newest `count` periods in which the data has changed. The oldest state counts as a change. */
function newestPeriods(states: readonly Backup[], periodMs: number, count: number): readonly Period[] {
  const numberOf = (state: Backup): number => Math.floor(state.time / periodMs);
  const snapshots = states.filter(isSnapshot);
  const periods = new Map<number, Period>();
  for (const change of firstOfEachRevision(states)) {
    const number = numberOf(change);
    const period = periods.get(number);
    if (period !== undefined) {
      periods.set(number, { ...period, firstChange: change });
    } else if (periods.size < count) {
      const snapshot = snapshots.find((each) => numberOf(each) === number);
      periods.set(number, { lastChange: change, firstChange: change, snapshot });
    }
  }
  return [...periods.values()];
}

/** The objects that it takes to go back to any moment since `oldest`, as far as the size limit allows. */
function historyBackTo(oldest: Backup, objects: readonly Backup[], states: readonly Backup[]): ReadonlySet<Backup> {
  const redundant = redundantIn(states);
  const history = new Set<Backup>();
  let bytes = 0;
  for (const object of objects) {
    if (redundant.has(object)) continue;
    bytes += Math.max(OBJECT_BYTES_MIN, object.log?.bytes ?? SNAPSHOT_BYTES);
    if (isOlder(object, oldest) || bytes > LOG_BYTES_MAX) break;
    history.add(object);
  }
  return history;
}

/** The states that add no moment to the history. */
function redundantIn(states: readonly Backup[]): ReadonlySet<Backup> {
  const redundant = new Set<Backup>();
  /** The states since the last gap in the log. */
  let sinceGap: Backup[] = [];
  for (const [at, state] of states.entries()) {
    const newer = states[at - 1];
    const older = states[at + 1];
    sinceGap.push(state);
    if (!isSnapshot(state) || older === undefined) continue;
    const logReachesIt = newestFirst(older, state) === 0;
    const logPassesIt = newer !== undefined && follows(newer, older);
    if (logReachesIt || logPassesIt) {
      // This snapshot only makes restores faster.
      redundant.add(state);
      continue;
    }
    // This snapshot comes after a gap. After a restart, its chain may only repeat the revision before the gap.
    if (sinceGap[0]!.revision === older.revision) for (const copy of sinceGap) redundant.add(copy);
    sinceGap = [];
  }
  return redundant;
}
