/**
 * The stats of a member. All are integers, so that they are compact on the wire and in the memory of the member, which
 * keeps an hour of them. `/metrics` exposes the same numbers under Prometheus names.
 */
import type { MemberId } from "../base/ids.ts";
import { majority } from "../base/majority.ts";
import type { Member } from "../protocol/key-value.ts";
import type { AutopilotStatus, PeerStats, StartCommand, StatsResult } from "../protocol/responses.ts";

/**
 * The stats that a member samples every ten seconds and keeps for an hour. Counters start at 0 when the member starts.
 * @beta
 */
export interface Sample {
  /** Unix time in milliseconds, by the clock of the member's machine. */
  readonly time: number;
  /** 1 if the member knows a leader. */
  readonly hasLeader: number;
  /** 1 if the member is the leader. */
  readonly isLeader: number;
  /**
   * How often a leader was elected because the last one was lost. Only voters count this. Leadership transfers and the first
   * leader after a start do not count.
   */
  readonly unplannedLeaderChanges: number;
  readonly revision: number;
  /** The number of range requests served. */
  readonly ranges: number;
  readonly keys: number;
  readonly leases: number;
  readonly watchers: number;
  /** The size of the state on disk. */
  readonly dbSizeBytes: number;
  readonly dbSizeInUseBytes: number;
  /** The memory that grows with the data: the key index, the leases, and the values of a store without a directory. */
  readonly indexBytes: number;
  /** The size of the WAL on disk. */
  readonly walSizeBytes: number;
  /** Proposals that are waiting to be applied. */
  readonly proposalsPending: number;
  /** The p99 write latency over the last ten seconds, in microseconds. 0 if there were no writes. */
  readonly writeP99Us: number;
  /** The p99 WAL fsync latency over the last ten seconds, in microseconds. */
  readonly fsyncP99Us: number;
  /** The p99 event loop delay over the last ten seconds, in microseconds. */
  readonly eventLoopDelayP99Us: number;
  /** The CPU time of the member's process, in milliseconds. */
  readonly cpuMs: number;
  /** The resident memory of the member's process. */
  readonly memoryBytes: number;
  /** The open file descriptors (files and sockets) of the member's process. */
  readonly openFds: number;
  /** Lease renewals that this member served as the leader. */
  readonly leasesRenewed: number;
  /** Lease renewals from this member's clients that failed or came too late. */
  readonly leaseRenewalsFailed: number;
  /** The number of connected peers. */
  readonly peersConnected: number;
  /** WAL writes that took longer than an election timeout. */
  readonly fsyncStalls: number;
}

/**
 * Stats that a member derives from several samples, so that a single slow write or a short election is not reported as
 * a problem.
 * @beta
 */
export interface Trends {
  /** `unplannedLeaderChanges` in the last hour. */
  readonly unplannedLeaderChanges1h: number;
  /** The revision a minute ago; 0 if the member was not running yet. */
  readonly revisionMinuteAgo: number;
  /**
   * The median of `writeP99Us` over the samples of the last five minutes that had writes. 0 if there are fewer than six
   * such samples.
   */
  readonly medianWriteP99Us: number;
  /** The median of `fsyncP99Us`, computed like `medianWriteP99Us`. */
  readonly medianFsyncP99Us: number;
  /** The median of `eventLoopDelayP99Us`, computed like `medianWriteP99Us`. */
  readonly eventLoopLagUs: number;
  /** Lease renewals in the last five minutes. */
  readonly leaseRenewals5m: number;
  /**
   * Failed lease renewals in the last five minutes. 0 if all failures fall in the same half of this window, because a
   * single leader change could explain them.
   */
  readonly leaseRenewalFailures5m: number;
}

/**
 * The current stats of a member.
 * @beta
 */
export interface Stats extends Sample, Trends {
  readonly term: number;
  /** The index of the last entry in the member's log. */
  readonly lastIndex: number;
  /** The index of the last entry that the member has applied. */
  readonly appliedIndex: number;
  /** How long the oldest committed entry has waited to be applied, in milliseconds. 0 if none is waiting. */
  readonly applyLagMs: number;
  /** A hash of the state. Members with the same applied index have the same hash, unless their data has diverged. */
  readonly stateHash: number;
  /**
   * A checkpoint at which busy members can be compared: an index that they share for a while, and `stateHash` at that
   * index. 0 until there is one.
   */
  readonly checkpointIndex: number;
  readonly checkpointHash: number;
  readonly compactRevision: number;
  /** The limit for `dbSizeInUseBytes`; 0 if there is none. */
  readonly quotaBackendBytes: number;
  /** The limit for `indexBytes`; 0 if there is none. */
  readonly indexQuotaBytes: number;
  /** The number of peers whose connections to this member repeatedly stall soon after they open. */
  readonly stalledPeers: number;
  /** 1 if the member has had no leader for a few election timeouts. */
  readonly isLeaderless: number;
  /** 1 if the member is out of space, so that the cluster rejects writes. */
  readonly noSpaceAlarm: number;
  /** The limit for open file descriptors; 0 if there is none. */
  readonly maxFds: number;
  /** @internal 1 if the member runs in a worker thread. */
  readonly isInThread?: number;
  /** Free space on the disk of the data directory; 0 if unknown. */
  readonly diskFreeBytes: number;
  /** The size of this disk; 0 if unknown. */
  readonly diskBytes: number;
  /** When the member's process started, as Unix time in milliseconds; 0 if unknown. */
  readonly startedAt: number;
  /** When the certificate presented to clients expires, as Unix time in milliseconds; 0 if there is none. */
  readonly clientCertificateExpiresAt: number;
  /** When the certificate presented to peers expires, as Unix time in milliseconds; 0 if there is none. */
  readonly peerCertificateExpiresAt: number;
  /**
   * When a backup last had all data of this member, as Unix time in milliseconds: an automatic one, or a snapshot that a
   * client has saved. 0 if none has since the member started.
   */
  readonly lastBackupAt: number;
  /** The interval of the automatic backups; 0 if there are none. */
  readonly backupIntervalMs: number;
  /** The time of the newest automatic backup, as Unix time in milliseconds. 0 if there is none, or if this is not the leader. */
  readonly lastUploadAt: number;
  /** The same for the oldest one. */
  readonly oldestBackupAt: number;
  /** The same for the oldest one since which every moment can be restored. */
  readonly backupsGaplessSince: number;
  /**
   * The generation of the newest snapshot below `lost/` in the backup target, which has writes that a recovery lacks. 0 if there is
   * none, or if this is not the leader.
   */
  readonly lostGeneration: number;
  /** The revision of that snapshot. */
  readonly lostRevision: number;
  /** How many automatic backups in a row have failed. Only the leader takes them. */
  readonly backupFailures: number;
}

/**
 * One member, as `client.stats()` reports it.
 * @beta
 */
export interface MemberStats {
  readonly member: Member;
  /** Why the member did not respond. If set, all fields below are empty. */
  readonly error?: string | undefined;
  /** With the autopilot: what the start of the cluster waits for, or why it is refused. As in `node.status.reason`. */
  readonly waitReason?: string | undefined;
  /** The release of quorate that the member runs. */
  readonly version: string;
  /** The leader that the member follows, or itself. */
  readonly leader?: MemberId | undefined;
  /**
   * The clock skew: how many milliseconds this member's clock is ahead of the clock of the member that served the
   * request. Negative if it is behind.
   */
  readonly clockAheadMs: number;
  /** The current stats. Some may be missing if the member runs an older release. */
  readonly now?: Stats | undefined;
  /** The samples that the member has kept, oldest first. */
  readonly samples: readonly Sample[];
  /** The member's view of its peers. */
  readonly peers: readonly PeerStats[];
  /** What the autopilot knows and did. Absent if the member runs without it. */
  readonly autopilot?: AutopilotStatus | undefined;
  /** The member's `backup.url`, which never has credentials. */
  readonly backupUrl?: string | undefined;
  /** @internal */
  readonly ownCommand?: string | undefined;
  /** @internal */
  readonly starts?: readonly StartCommand[] | undefined;
}

export function withNames(names: readonly string[], values: readonly number[]): Stats {
  return Object.fromEntries(values.map((value, i) => [names[i], value])) as unknown as Stats;
}

/** Converts the arrays of numbers in a response to objects with named fields. */
export function decodeMemberStats({ members }: StatsResult): MemberStats[] {
  return members.map(({ names, now, samples, error, ...rest }) => ({
    ...rest,
    ...(error !== undefined && (now.length === 0 ? { error } : { waitReason: error })),
    now: now.length === 0 ? undefined : withNames(names, now),
    samples: samples.map((sample) => withNames(names, sample)),
  }));
}

/** The number of samples per minute: they are ten seconds apart. */
const MINUTE = 6;
export const FIVE_MINUTES: number = 5 * MINUTE;

/** `oldest` is the first sample of the last hour, `recent` are those of the last five minutes. */
export function trendsOf(oldest: Sample | undefined, recent: readonly Sample[]): Trends {
  const newest = recent.at(-1);
  const since = (first: Sample | undefined, name: keyof Sample): number => (newest?.[name] ?? 0) - (first?.[name] ?? 0);
  const median = (name: keyof Sample): number => {
    const values = recent.map((sample) => sample[name]).filter((value) => value > 0);
    return values.length < MINUTE ? 0 : values.sort((a, b) => a - b)[values.length >> 1]!;
  };
  const failed = [recent[0], recent[recent.length >> 1], newest].map((sample) => sample?.leaseRenewalsFailed ?? 0);
  const isLasting = failed[0]! < failed[1]! && failed[1]! < failed[2]!;
  return {
    unplannedLeaderChanges1h: since(oldest, "unplannedLeaderChanges"),
    revisionMinuteAgo: recent.at(-MINUTE - 1)?.revision ?? 0,
    medianWriteP99Us: median("writeP99Us"),
    medianFsyncP99Us: median("fsyncP99Us"),
    eventLoopLagUs: median("eventLoopDelayP99Us"),
    leaseRenewals5m: since(recent[0], "leasesRenewed"),
    leaseRenewalFailures5m: isLasting ? since(recent[0], "leaseRenewalsFailed") : 0,
  };
}

/**
 * Finds a quorum of `voters` that share a state hash, and reports whether member `id` has it too. Undefined if there is
 * no such quorum, or if the member's hash cannot be compared with it.
 */
export function agreeingQuorum(
  id: MemberId,
  members: readonly MemberStats[],
  voters: readonly MemberId[],
): { readonly voters: readonly MemberId[]; readonly isSame: boolean } | undefined {
  const own = members.find(({ member }) => member.id === id)?.now;
  if (own === undefined) return undefined;
  const responding = members.filter(
    (one): one is MemberStats & { readonly now: Stats } => one.now !== undefined && voters.includes(one.member.id),
  );
  for (const verdict of [true, false]) {
    const side = responding.filter(({ now }) => hasSameState(now, own) === verdict);
    for (const one of side) {
      const group = side.filter(({ now }) => hasSameState(now, one.now) === true).map(({ member }) => member.id);
      if (group.length >= majority(voters.length)) return { voters: group, isSame: verdict };
    }
  }
  return undefined;
}

/** Whether two members have the same state. Undefined if they have no hash at the same index. */
export function hasSameState(one: Partial<Stats>, other: Partial<Stats>): boolean | undefined {
  const compare = (
    index: "appliedIndex" | "checkpointIndex",
    hash: "stateHash" | "checkpointHash",
  ): boolean | undefined =>
    // A member of another release may not report these stats. 0 means that the member has no hash yet.
    one[index] && one[index] === other[index] && one[hash] && other[hash] ? one[hash] === other[hash] : undefined;
  return compare("appliedIndex", "stateHash") ?? compare("checkpointIndex", "checkpointHash");
}
