/**
 * Tracks the other replicas over time: which of them are silent, lag, or keep crashing. It is pure. A follower tracks
 * them too, because it may become the leader.
 */

import { exponentialBackoff } from "../base/backoff.ts";
import type { MemberId } from "../base/ids.ts";
import type { Quotas } from "../platform/limits.ts";
import type { Member } from "../protocol/key-value.ts";
import { parseAddress } from "../transport/address.ts";
import { isTooSmall, type SizeOn } from "./capacity.ts";
import { LEARNER_TIMEOUT_MS, type Observation, type ObservedMember, type Shutdown } from "./decide.ts";
import type { Report } from "./report.ts";

/** How far a member has replicated the log, as the leader sees it. */
export interface Progress extends Pick<ObservedMember, "limp" | "isUnresponsive"> {
  readonly match: number;
  /** How many chunks of its current snapshot the member has got. 0 while it gets no snapshot. */
  readonly snapshotChunks: number;
}

/** The input of the observer: what a member, leader or not, sees of the cluster at one moment. */
export interface Sight {
  readonly now: number;
  readonly self: MemberId;
  readonly members: readonly Member[];
  /** The reports of the cluster's replicas, including this one. */
  readonly reports: readonly Report[];
  isConnectedTo(id: MemberId): boolean;
}

/** The input of the observer on the leader, which also knows each member's progress. */
export interface LeaderSight extends Sight {
  /** When this member became the leader. */
  readonly since: number;
  readonly commit: number;
  readonly removed: ReadonlySet<MemberId>;
  /** The size of the cluster's data on a given replica, including the history. */
  readonly sizeOn: SizeOn;
  progressOf(id: MemberId): Progress;
}

/** A spare without room for the data. `decide` does not see such a spare, so it gets no copy, and is not ready. */
export interface Shortage {
  readonly id: MemberId;
  readonly name: string;
  readonly lacksVolume: boolean;
  readonly lacksMemory: boolean;
}

/** What the observer remembers of the newest process with one name and address. */
interface Process {
  report: Report;
  readonly since: number;
  seenAt: number;
  shutdownAt: number;
  /**
   * When the observer noticed that earlier processes with this name and address had crashed. At most the last two
   * times.
   */
  readonly crashedAt: readonly number[];
  lastLimp?: LastLimp;
}

interface LastLimp {
  /** When the process was last seen to limp, or to stall as a voter. */
  readonly at: number;
  /**
   * The member id with which the process limped. A swapped voter comes back under a new id, and the recovery time
   * doubles once for each id.
   */
  readonly id: MemberId;
  /** For how long the process must be healthy before it counts as recovered. */
  readonly recoveryMs: number;
}

interface KnownMember {
  process: Process | undefined;
  aliveAt: number;
  /** Since when the member's process has sent reports without a Raft connection. Undefined otherwise. */
  openingSince: number | undefined;
  hasConnected: boolean;
  round: CatchUpRound | undefined;
}

/**
 * One round of measuring whether a member has caught up. It has if it reaches `goal`, the leader's commit index at the
 * start of the round, within an election timeout (thesis 4.2.1).
 */
interface CatchUpRound {
  goal: number;
  startedAt: number;
  progress: Progress;
  progressAt: number;
  laggingSince: number;
  /** When the member was last seen not to be caught up. */
  behindAt: number;
  isCaughtUp: boolean;
}

/** For how long the observer remembers a crash. Kubernetes waits up to five minutes before it restarts a container. */
const CRASH_MEMORY_MS = 600_000;
/**
 * For how long the observer remembers that a process has limped. A spare writes no log, so nothing shows whether it
 * still limps. After this time, it gets another chance.
 */
const LIMP_MEMORY_MS = 600_000;
/**
 * How long a process that has limped must be healthy before it counts as recovered: twice the time that it takes to
 * detect a limp. The time doubles for each new limp, so that a vote does not move back and forth.
 */
const RECOVERY_MS = 30_000;
/**
 * After this long without a limp, the recovery time of a process is `RECOVERY_MS` again. This must be longer than the
 * longest recovery time.
 */
const RECOVERY_RESET_MS = 2 * LIMP_MEMORY_MS;

const keyOf = ({ name, peerUrl }: Report): string => `${name} ${peerUrl}`;

export class Observer {
  readonly #electionTimeoutMs: number;
  readonly #processes = new Map<string, Process>();
  readonly #members = new Map<MemberId, KnownMember>();

  constructor(electionTimeoutMs: number) {
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /** Updates what the observer knows of each process and member. Call this after every change. */
  record({ now, self, members, reports, isConnectedTo }: Sight): void {
    for (const report of reports) this.#recordProcess(report, reports, now);
    for (const [key, { seenAt }] of this.#processes) if (now - seenAt >= CRASH_MEMORY_MS) this.#processes.delete(key);
    for (const id of this.#members.keys()) if (!members.some((member) => member.id === id)) this.#members.delete(id);
    for (const { id, name } of members) {
      const known = this.#members.get(id) ?? {
        // Start with what the process has reported as a spare. It may have shut down while the entry that adds it was
        // in flight.
        process: [...this.#processes.values()].find((each) => each.report.id === id),
        aliveAt: now,
        openingSince: undefined,
        hasConnected: false,
        round: undefined,
      };
      this.#members.set(id, known);
      // Match the report by name if it has no id: a replica that is still opening its data does not know its id yet.
      const report =
        reports.find((each) => each.id === id) ?? reports.find((each) => each.id === undefined && each.name === name);
      // The member keeps its own copy of the process's record, because the process may go on under another member id.
      if (report !== undefined) known.process = { ...this.#processes.get(keyOf(report))!, report };
      // A member can catch up only after it has created or opened its data. So its lag is measured anew when it
      // connects.
      if (report !== undefined && report.id === undefined && !isConnectedTo(id)) known.hasConnected = false;
      if (!known.hasConnected && isConnectedTo(id)) Object.assign(known, { hasConnected: true, round: undefined });
      if (report !== undefined || isConnectedTo(id) || id === self) known.aliveAt = now;
      const isOpening = report !== undefined && !isConnectedTo(id) && id !== self;
      known.openingSince = isOpening ? (known.openingSince ?? now) : undefined;
    }
  }

  /**
   * Tells the observer that the leader was idle, and has not called `record`, until `time`. All members were alive and
   * had the whole log until then, because any change would have woken the leader.
   */
  recordIdleUntil(time: number): void {
    for (const known of this.#members.values()) {
      if (time <= known.aliveAt) continue;
      known.aliveAt = time;
      if (known.round !== undefined)
        Object.assign(known.round, { startedAt: time, progressAt: time, laggingSince: time });
    }
  }

  /**
   * Records the members that the leader's plan names as too slow (`Plan.stalled`), so that this member knows them if it
   * becomes the leader.
   */
  recordStalled(stalled: readonly Member[], now: number): void {
    for (const { id, isLearner } of stalled) {
      const known = this.#members.get(id);
      if (known === undefined) continue;
      if (!isLearner) this.#recordLimp(id, known, now);
      else if (known.openingSince !== undefined) {
        known.openingSince = Math.min(known.openingSince, now - LEARNER_TIMEOUT_MS);
      }
    }
  }

  #recordLimp(id: MemberId, known: KnownMember, now: number): void {
    const report = known.process?.report;
    const current = report && this.#processes.get(keyOf(report));
    if (current === undefined || current.report.startedAt !== report?.startedAt) return;
    const last = current.lastLimp;
    let recoveryMs = RECOVERY_MS;
    if (last !== undefined && now - last.at < RECOVERY_RESET_MS) {
      recoveryMs = last.id === id ? last.recoveryMs : exponentialBackoff(last.recoveryMs, 1, LIMP_MEMORY_MS);
    }
    current.lastLimp = { at: now, id, recoveryMs };
  }

  #recordProcess(report: Report, reports: readonly Report[], now: number): void {
    const last = this.#processes.get(keyOf(report));
    if (last?.report.startedAt === report.startedAt) {
      if (last.report.shutdown !== report.shutdown) last.shutdownAt = now;
      Object.assign(last, { report, seenAt: now });
      return;
    }
    // Ignore the report of a dead process, whose link may stay open after its successor has started.
    if (reports.some((other) => other.startedAt > report.startedAt && keyOf(other) === keyOf(report))) return;
    const crashedAt = [...(last?.crashedAt.slice(-1) ?? []), ...(last?.report.shutdown === "no" ? [now] : [])];
    this.#processes.set(keyOf(report), { report, since: now, seenAt: now, shutdownAt: now, crashedAt });
  }

  /**
   * Returns the members and spares as `decide` needs them. Call this on the leader, after `record` with the same sight.
   */
  observe(sight: LeaderSight): Omit<Observation, "recentlyReplaced"> & { readonly shortages: readonly Shortage[] } {
    const { now, self, since, reports, removed } = sight;
    const members = sight.members.map((member): ObservedMember => {
      const { id, peerUrls } = member;
      const known = this.#members.get(id)!;
      const { process, aliveAt } = known;
      const isLeader = id === self;
      const isConnected = isLeader || sight.isConnectedTo(id);
      const progress = isLeader ? undefined : sight.progressOf(id);
      const round = progress && this.#updateRound(known, progress, isConnected, sight);
      if (progress?.limp !== undefined) this.#recordLimp(id, known, now);
      const shutdown: Shutdown = process?.report.shutdown ?? "no";
      return {
        ...member,
        ...traitsOf(process, peerUrls[0], now),
        isLeader,
        isConnected,
        shutdown,
        isAlive: aliveAt === now,
        silentMs: Math.max(0, now - Math.max(aliveAt, since)),
        openingMs: now - (known.openingSince ?? now),
        shutdownMs: now - Math.max(process?.shutdownAt ?? since, since),
        isCaughtUp: round?.isCaughtUp ?? true,
        laggingMs: round === undefined ? 0 : Math.max(0, now - round.laggingSince),
        stalledMs: round === undefined ? 0 : Math.max(0, now - round.progressAt),
        limp: progress?.limp,
        hasRecovered: progress?.limp === undefined && hasRecovered(process?.lastLimp, round?.behindAt ?? since, now),
        isUnresponsive: progress?.isUnresponsive,
        isLate: process?.report.isLate,
        isDiskFull: process?.report.isDiskFull,
      };
    });
    const shortages = this.#shortagesOf(sight);
    const staying = reports.filter(
      ({ id, shutdown }) => shutdown === "no" && !shortages.some((each) => each.id === id),
    );
    const spares = staying.flatMap((report) => {
      const { id, name, peerUrl, hasData, needsNoSnapshot } = report;
      if (id === undefined || hasData) return [];
      if (removed.has(id) || members.some((member) => member.id === id)) return [];
      return [{ id, name, peerUrl, needsNoSnapshot, ...traitsOf(this.#processes.get(keyOf(report)), peerUrl, now) }];
    });
    return { members, spares, shortages, isAnyStaying: staying.length > 0 };
  }

  #shortagesOf({ self, sizeOn, reports, progressOf }: LeaderSight): readonly Shortage[] {
    const holders = reports
      .filter(({ id, hasData }) => hasData && id !== undefined && (id === self || progressOf(id).match > 0))
      .map(({ capacity }) => capacity);
    return reports.flatMap(({ id, name, hasData, needsNoSnapshot, capacity, isDiskFull }) => {
      if (id === undefined || hasData || needsNoSnapshot) return [];
      const lacks = (resource: keyof Quotas): boolean => isTooSmall(resource, sizeOn, capacity, holders);
      const [lacksVolume, lacksMemory] = [lacks("diskBytes"), lacks("memoryBytes") || lacks("heapBytes")];
      return lacksVolume || lacksMemory || isDiskFull ? [{ id, name, lacksVolume, lacksMemory }] : [];
    });
  }

  #updateRound(
    known: KnownMember,
    progress: Progress,
    isConnected: boolean,
    { now, commit, since }: LeaderSight,
  ): CatchUpRound {
    // Begin a new round if there is none from this leadership. A round from an earlier term says nothing about the
    // member's log now.
    if (known.round === undefined || known.round.progressAt < since) {
      known.round = {
        goal: commit,
        startedAt: now,
        progress,
        progressAt: now,
        laggingSince: now,
        behindAt: now,
        isCaughtUp: false,
      };
    }
    const { round } = known;
    const { match, snapshotChunks } = progress;
    const isQuick = now - round.startedAt <= this.#electionTimeoutMs;
    if (match >= round.goal) {
      Object.assign(round, { isCaughtUp: isQuick || match >= commit, goal: commit, startedAt: now });
    } else if (!isQuick) round.isCaughtUp = false;
    round.isCaughtUp &&= isConnected;
    if (!round.isCaughtUp) round.behindAt = now;
    // A snapshot makes progress if its count of chunks has changed, because a restarted snapshot counts from 0 again. A
    // count of 0 is the end of a failed snapshot, and no progress.
    const isCopying = snapshotChunks > 0 && snapshotChunks !== round.progress.snapshotChunks;
    if (round.isCaughtUp || isCopying) round.laggingSince = now;
    if (round.laggingSince === now || match > round.progress.match) Object.assign(round, { progress, progressAt: now });
    return round;
  }
}

function hasRecovered(limp: LastLimp | undefined, behindAt: number, now: number): boolean {
  return limp !== undefined && now - Math.max(limp.at, behindAt) >= limp.recoveryMs;
}

function traitsOf(process: Process | undefined, url: string | undefined, now: number) {
  const { zone, startedAt = 0, peerUrl = url } = process?.report ?? {};
  return {
    zone: zone ?? (peerUrl ? parseAddress(peerUrl).host : ""),
    startedAt,
    ageMs: now - (process?.since ?? now),
    crashes: process?.crashedAt.filter((at) => now - at < CRASH_MEMORY_MS).length ?? 0,
    hasLimped: now - (process?.lastLimp?.at ?? -Infinity) < LIMP_MEMORY_MS,
  };
}
