/**
 * Finds the members that *limp*: they respond, but persist entries much later than a quorum without them
 * (docs/internals/design/replication.md#gray-failures). It is pure. A leader has one detector for each term, which also
 * watches the leader itself.
 *
 * The detector follows one entry at a time for each member. The result is a sample, which is slow or not. Slow samples
 * raise the member's score, and the others lower it.
 */
import type { MemberId } from "../base/ids.ts";
import type { PeerStatus, RaftStatus } from "../raft/raft.ts";
import type { PeerTraffic } from "../transport/peer/peers.ts";

/** A sample is slow if a follower lacks a committed entry for this long. Both limits grow with a longer election timeout. */
const FOLLOWER_SLOW_MS = 500;
/** The leader delays more callers, and a transfer costs less than a swap. */
const LEADER_SLOW_MS = 200;
/** That delay must also be this multiple of the time that the commit took. Otherwise the quorum is slow too. */
const QUORUM_FACTOR = 2;
/** A commit may have waited for a partition to heal. It must not hide a hung disk for twice as long. */
const COMMIT_MS_MAX = 3_000;
/**
 * The delay must span this many iterations of the member's event loop. A busy loop has few, so it is no slow disk.
 * A follower shows an iteration with a response, and the leader with a tick.
 */
const ITERATIONS_MIN = 5;
/** A follower that takes the log at this rate lags because of a bulk load. */
const BULK_BYTES_PER_MS = 4_000;
/** A member limps from this score on, until its score is 0. */
const LIMP_AFTER_MS = 15_000;
/** A sample counts for the time since the last one. A slow one has this limit, so that a single stall is no limp. */
const SAMPLE_MS_MAX = 2_500;
/** Other samples count this much more than slow ones. So a member must be slow for over two thirds of the time. */
const RECOVERY_FACTOR = 2;
/** Without writes, no sample shows a recovery. So a score expires. */
const EXPIRE_AFTER_MS = 60_000;

/** The sample with which a member began to limp, in whole milliseconds. */
export interface Limp {
  /**
   * A quorum without the member committed the entry in about this time. A leader with a fast disk looks only at its
   * heartbeats, so the error can be a heartbeat interval.
   */
  readonly commitMs: number;
  /** So much later, the member still lacked the entry. */
  readonly lagMs: number;
}

export interface LimpDetectorOptions {
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly trafficOf: (id: MemberId) => Pick<PeerTraffic, "sentBytes" | "receivedBytes"> | undefined;
  /** The member has begun to limp, or has recovered. */
  readonly onChange: (id: MemberId, limp: Limp | undefined) => void;
}

interface TimedEntry {
  readonly index: number;
  readonly appendedAt: number;
  committedAt: number | undefined;
}

interface OpenSample {
  readonly entry: TimedEntry;
  readonly startedAt: number;
  readonly sentBytes: number;
  /** The time since the commit, without the long iterations of an event loop. */
  lagMs: number;
}

class WatchedMember {
  receivedBytes: number;
  heardAt = -Infinity;
  sample: OpenSample | undefined;
  last: { readonly index: number; readonly at: number; readonly isSlow: boolean };
  scoreMs = 0;
  limp: Limp | undefined;

  constructor(now: number, receivedBytes: number) {
    this.receivedBytes = receivedBytes;
    this.last = { index: 0, at: now, isSlow: false };
  }
}

export class LimpDetector {
  readonly leaderSlowMs: number;
  readonly #followerSlowMs: number;
  readonly #options: LimpDetectorOptions;
  #members = new Map<MemberId, WatchedMember>();
  #newest: TimedEntry = { index: 0, appendedAt: 0, committedAt: 0 };
  #now = 0;

  constructor(options: LimpDetectorOptions) {
    const scale = Math.max(1, options.electionTimeoutMs / 1_000);
    this.#options = options;
    this.leaderSlowMs = scale * LEADER_SLOW_MS;
    this.#followerSlowMs = scale * FOLLOWER_SLOW_MS;
  }

  limpOf(id: MemberId): Limp | undefined {
    return this.#members.get(id)?.limp;
  }

  /** Whether the member's last sample was slow. */
  isSlow(id: MemberId): boolean {
    return this.#members.get(id)?.last.isSlow === true;
  }

  /** Whether the member has been slow lately, even if it does not limp. */
  isSuspect(id: MemberId): boolean {
    return (this.#members.get(id)?.scoreMs ?? 0) > 0;
  }

  /** Whether the member responds to heartbeats. A connection that drops all packets takes seconds to close. */
  responds(id: MemberId): boolean {
    return this.#now - (this.#members.get(id)?.heardAt ?? -Infinity) < this.#followerSlowMs;
  }

  /** Call this whenever the leader's ticker fires. */
  tick(now: number, status: Pick<RaftStatus, "id" | "lastIndex" | "commit" | "progress">): void {
    const { tickMs, trafficOf } = this.#options;
    this.#now = now;
    if (status.lastIndex > this.#newest.index) {
      this.#newest = { index: status.lastIndex, appendedAt: now - tickMs, committedAt: undefined };
    }
    const before = this.#members;
    this.#members = new Map();
    for (const peer of status.progress) {
      const { sentBytes = 0, receivedBytes = 0 } = trafficOf(peer.id) ?? {};
      const member = before.get(peer.id) ?? new WatchedMember(now, receivedBytes);
      this.#members.set(peer.id, member);
      const isLeader = peer.id === status.id;
      const slowMs = isLeader ? this.leaderSlowMs : this.#followerSlowMs;
      if (isLeader || receivedBytes !== member.receivedBytes) {
        const { sample } = member;
        const since = Math.max(member.heardAt, sample?.entry.committedAt ?? now);
        if (sample !== undefined) sample.lagMs += Math.min(now - since, slowMs / ITERATIONS_MIN);
        member.heardAt = now;
        member.receivedBytes = receivedBytes;
      }
      // A member that reconnects, or gets a snapshot, is expected to lag.
      if (isLeader || peer.state === "replicate") this.#sample(member, peer, slowMs, sentBytes);
      else member.sample = undefined;
      for (const entry of [this.#newest, member.sample?.entry]) {
        if (entry !== undefined && entry.index <= status.commit) entry.committedAt ??= now;
      }
      if (now - member.last.at >= EXPIRE_AFTER_MS) member.scoreMs = 0;
      if (member.scoreMs === 0 && member.limp !== undefined) this.#setLimp(peer.id, member, undefined);
    }
  }

  /** Completes the member's sample if its result is known, and begins the next one. */
  #sample(member: WatchedMember, { id, match }: PeerStatus, slowMs: number, sentBytes: number): void {
    const now = this.#now;
    if (member.sample !== undefined) {
      const { entry, lagMs, startedAt } = member.sample;
      const { appendedAt, committedAt = now } = entry;
      const commitMs = committedAt - appendedAt;
      const isLate = lagMs >= slowMs && now - committedAt >= QUORUM_FACTOR * Math.min(commitMs, COMMIT_MS_MAX);
      if (!isLate && match < entry.index) return;
      const isBulkLoad = sentBytes - member.sample.sentBytes >= BULK_BYTES_PER_MS * (now - startedAt);
      const isSlow = isLate && !isBulkLoad;
      const intervalMs = now - member.last.at;
      member.scoreMs = isSlow
        ? Math.min(member.scoreMs + Math.min(intervalMs, SAMPLE_MS_MAX), LIMP_AFTER_MS)
        : Math.max(member.scoreMs - RECOVERY_FACTOR * intervalMs, 0);
      member.last = { index: entry.index, at: now, isSlow };
      member.sample = undefined;
      if (member.scoreMs === LIMP_AFTER_MS && member.limp === undefined) {
        this.#setLimp(id, member, { commitMs: Math.round(commitMs), lagMs: Math.round(now - committedAt) });
      }
    }
    if (this.#newest.index > member.last.index) {
      member.sample = { entry: this.#newest, startedAt: now, sentBytes, lagMs: 0 };
    }
  }

  #setLimp(id: MemberId, member: WatchedMember, limp: Limp | undefined): void {
    member.limp = limp;
    this.#options.onChange(id, limp);
  }
}
