/**
 * What a member knows about the other replicas over time: who is silent, lags or keeps crashing. It is pure. A follower
 * keeps it too, because it may become the leader.
 */
import type { MemberId } from "../base/ids.ts";
import type { Quotas } from "../platform/limits.ts";
import type { Member } from "../protocol/key-value.ts";
import { parseAddress } from "../transport/address.ts";
import { isTooSmall, type SizeOn } from "./capacity.ts";
import { LEARNER_TIMEOUT_MS, type Observation, type ObservedMember, type Shutdown } from "./decide.ts";
import type { Report } from "./report.ts";

/** The log of a member, as its leader sees it. */
export interface Progress extends Pick<ObservedMember, "limp" | "isUnresponsive"> {
  readonly match: number;
  /** Grows while a snapshot for the member makes progress. 0 otherwise. */
  readonly snapshotChunks: number;
}

/** What the member sees now. */
export interface Sight {
  readonly now: number;
  readonly self: MemberId;
  readonly members: readonly Member[];
  /** Those of the cluster's replicas, including this one. */
  readonly reports: readonly Report[];
  isConnectedTo(id: MemberId): boolean;
}

/** What only a leader sees. */
export interface LeaderSight extends Sight {
  /** When it began to lead. */
  readonly since: number;
  readonly commit: number;
  readonly removed: ReadonlySet<MemberId>;
  /** Includes the history. */
  readonly sizeOn: SizeOn;
  progressOf(id: MemberId): Progress;
}

/** A spare without room for the data. The decisions do not see it, so it gets no copy, and is not ready. */
export interface Shortage {
  readonly id: MemberId;
  readonly name: string;
  readonly lacksVolume: boolean;
  readonly lacksMemory: boolean;
}

/** The last process that had a name and an address. */
interface Process {
  report: Report;
  readonly since: number;
  seenAt: number;
  shutdownAt: number;
  /** When its predecessors were found to have crashed. */
  readonly crashedAt: readonly number[];
  lastLimp?: LastLimp;
}

interface LastLimp {
  /** When the process was last seen to limp, or to stall as a voter. */
  readonly at: number;
  /** Its member id then. A swapped voter comes back under a new id, so each id counts once. */
  readonly id: MemberId;
  /** For how long it must be healthy until it has recovered. */
  readonly recoveryMs: number;
}

interface KnownMember {
  process: Process | undefined;
  aliveAt: number;
  /** Set while its process reports, but has no connection. */
  openingSince: number | undefined;
  hasConnected: boolean;
  round: CatchUpRound | undefined;
}

/** A member has caught up if it has reached the leader's commit index within an election timeout (thesis 4.2.1). */
interface CatchUpRound {
  goal: number;
  startedAt: number;
  progress: Progress;
  progressAt: number;
  laggingSince: number;
  /** When it was last seen not to be caught up. */
  behindAt: number;
  isCaughtUp: boolean;
}

/** A crash counts for this long. Kubernetes waits up to five minutes before it restarts a container. */
const CRASH_MEMORY_MS = 600_000;
/** A spare writes no log, so nothing shows whether it still limps. It gets another chance after this time. */
const LIMP_MEMORY_MS = 600_000;
/** Twice the time in which a limp is detected. It doubles for each new limp, so that a vote does not move back and forth. */
const RECOVERY_MS = 30_000;
/** After this time without a limp, that backoff ends. It must outlast the longest wait for a vote. */
const RECOVERY_RESET_MS = 2 * LIMP_MEMORY_MS;

const keyOf = ({ name, peerUrl }: Report): string => `${name} ${peerUrl}`;

export class Observer {
  readonly #electionTimeoutMs: number;
  readonly #processes = new Map<string, Process>();
  readonly #members = new Map<MemberId, KnownMember>();

  constructor(electionTimeoutMs: number) {
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /** Call this after every change. */
  record({ now, self, members, reports, isConnectedTo }: Sight): void {
    for (const report of reports) this.#recordProcess(report, reports, now);
    for (const [key, { seenAt }] of this.#processes) if (now - seenAt >= CRASH_MEMORY_MS) this.#processes.delete(key);
    for (const id of this.#members.keys()) if (!members.some((member) => member.id === id)) this.#members.delete(id);
    for (const { id, name } of members) {
      const known = this.#members.get(id) ?? {
        // A spare may shut down while the entry that adds it is in flight.
        process: [...this.#processes.values()].find((each) => each.report.id === id),
        aliveAt: now,
        openingSince: undefined,
        hasConnected: false,
        round: undefined,
      };
      this.#members.set(id, known);
      // A replica that is still opening its data does not know its id yet.
      const report =
        reports.find((each) => each.id === id) ?? reports.find((each) => each.id === undefined && each.name === name);
      // Copy, because the process may go on under another id.
      if (report !== undefined) known.process = { ...this.#processes.get(keyOf(report))!, report };
      // A member can catch up only once it has created or opened its data. So the time before does not count as lag.
      if (report !== undefined && report.id === undefined && !isConnectedTo(id)) known.hasConnected = false;
      if (!known.hasConnected && isConnectedTo(id)) Object.assign(known, { hasConnected: true, round: undefined });
      if (report !== undefined || isConnectedTo(id) || id === self) known.aliveAt = now;
      const isOpening = report !== undefined && !isConnectedTo(id) && id !== self;
      known.openingSince = isOpening ? (known.openingSince ?? now) : undefined;
    }
  }

  /** The leader has slept. All members were alive and had the whole log until this time, or a change would have woken it. */
  recordIdleUntil(time: number): void {
    for (const known of this.#members.values()) {
      if (time <= known.aliveAt) continue;
      known.aliveAt = time;
      if (known.round !== undefined)
        Object.assign(known.round, { startedAt: time, progressAt: time, laggingSince: time });
    }
  }

  /** Records `Plan.stalled`, which the next leader must know too. */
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
      recoveryMs = last.id === id ? last.recoveryMs : Math.min(2 * last.recoveryMs, LIMP_MEMORY_MS);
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
    // The link to a dead process may outlast the start of its successor.
    if (reports.some((other) => other.startedAt > report.startedAt && keyOf(other) === keyOf(report))) return;
    const crashedAt = [...(last?.crashedAt.slice(-1) ?? []), ...(last?.report.shutdown === "no" ? [now] : [])];
    this.#processes.set(keyOf(report), { report, since: now, seenAt: now, shutdownAt: now, crashedAt });
  }

  /** Call this after `record`, with the same sight. */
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
    // A round of an earlier term says nothing.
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
    // A snapshot that starts again counts from 0. The end of a failed one is no progress.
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
