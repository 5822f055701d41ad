/**
 * The figures of a member. All are whole numbers, so that they take little space on the wire, and in the memory of the
 * member, which keeps an hour of them. `/metrics` has the same numbers under Prometheus' names.
 */
import type { MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import type { PeerVitals, StartCommand, VitalsResult } from "../protocol/responses.ts";

/**
 * The figures that a member samples every ten seconds and keeps for an hour. Counters begin at 0 when the member
 * starts.
 */
export interface Sample {
  /** Milliseconds since 1970, by the clock of the member's machine. */
  readonly time: number;
  /** 1 if the member knows a leader. */
  readonly hasLeader: number;
  /** 1 if the member leads. */
  readonly isLeader: number;
  /** How often another member became the leader. */
  readonly leaderChanges: number;
  readonly revision: number;
  /** Reads of keys. */
  readonly ranges: number;
  readonly keys: number;
  readonly leases: number;
  readonly watchers: number;
  /** The state on the disk. */
  readonly dbSizeBytes: number;
  readonly dbSizeInUseBytes: number;
  /** Memory that the names and revisions of all keys take. */
  readonly keyBytes: number;
  /** The log on the disk. */
  readonly walSizeBytes: number;
  /** Writes that wait until they are applied. */
  readonly proposalsPending: number;
  /** 99 of 100 writes took at most this many microseconds, in the last ten seconds. 0 if there were none. */
  readonly writeP99Us: number;
  /** 99 of 100 writes of the log to the disk took at most this many microseconds, in the last ten seconds. */
  readonly fsyncP99Us: number;
  /** 99 of 100 delays of the event loop were at most this many microseconds, in the last ten seconds. */
  readonly loopDelayP99Us: number;
  /** Processor time of the member's process, in milliseconds. */
  readonly cpuMs: number;
  /** Memory of the member's process. */
  readonly memoryBytes: number;
  /** Open files and sockets of the member's process. */
  readonly openFiles: number;
  /** Renewals of leases that this member answered as the leader. */
  readonly leasesRenewed: number;
  /** Renewals of this member's clients that failed, or came too late. */
  readonly leaseRenewalsFailed: number;
  /** Other members with a connection to this one. */
  readonly peersConnected: number;
  /** Writes of the log that took longer than an election timeout. */
  readonly slowDisk: number;
}

/**
 * Figures that a member computes from several samples, so that a single slow write or a short election is not reported
 * as a problem.
 */
export interface Trends {
  /** How often another member became the leader, in the last hour. */
  readonly leaderChangesInHour: number;
  /** The revision a minute ago; 0 if the member was not running yet. */
  readonly revisionMinuteAgo: number;
  /**
   * The median of `writeP99Us` over the samples of the last five minutes that had writes. 0 if there are fewer than six
   * of them.
   */
  readonly slowWritesUs: number;
  /** The median of `fsyncP99Us`, computed like `slowWritesUs`. */
  readonly slowFsyncsUs: number;
  /** The median of `loopDelayP99Us`, computed like `slowWritesUs`. */
  readonly slowLoopUs: number;
  /** Renewals of leases in the last five minutes. */
  readonly renewedLately: number;
  /**
   * Renewals that failed in the last five minutes. 0 if all of them failed in the same half of this time, because a
   * single change of leaders can be the reason.
   */
  readonly renewalsFailedLately: number;
}

/** The newest figures of a member. */
export interface Figures extends Sample, Trends {
  readonly term: number;
  /** The last entry of the member's log. */
  readonly lastIndex: number;
  /** The last entry that the member has applied. */
  readonly appliedIndex: number;
  /** For how many milliseconds the oldest committed entry has waited to be applied. 0 if none waits. */
  readonly applyLagMs: number;
  /** Members that have applied the same entry have the same number here. Otherwise their data differ. */
  readonly stateHash: number;
  /** An entry that busy members have in common for a while, and `stateHash` after it. 0 until there is one. */
  readonly markedIndex: number;
  readonly markedHash: number;
  readonly compactRevision: number;
  /** The most that `dbSizeInUseBytes` may be; 0 if there is no limit. */
  readonly quotaBytes: number;
  /** The most that `keyBytes` may be; 0 if there is no limit. */
  readonly keyQuotaBytes: number;
  /** Other members whose connections to this one fall silent again and again, soon after they begin. */
  readonly silentPeers: number;
  /** 1 if the member has had no leader for a few election timeouts. */
  readonly isLeaderless: number;
  /** 1 if the member is full, so that the cluster refuses writes. */
  readonly isFull: number;
  /** The most open files and sockets; 0 if there is no limit. */
  readonly filesMax: number;
  /** Free space on the disk of the data directory; 0 if unknown. */
  readonly diskFreeBytes: number;
  /** The size of this disk; 0 if unknown. */
  readonly diskBytes: number;
  /** When the process of the member began, in milliseconds since 1970; 0 if unknown. */
  readonly startedAt: number;
  /** When the certificate for clients expires, in milliseconds since 1970; 0 if there is none. */
  readonly clientCertificateEndsAt: number;
  /** When the certificate for other members expires, in milliseconds since 1970; 0 if there is none. */
  readonly peerCertificateEndsAt: number;
  /**
   * When a client last saved a snapshot of this member, in milliseconds since 1970. 0 if none did since the member
   * started.
   */
  readonly lastBackupAt: number;
}

/** One member, as `client.vitals()` reports it. */
export interface MemberVitals {
  readonly member: Member;
  /** Why the member did not answer. Then all fields below are empty. */
  readonly error?: string | undefined;
  /** The release of quorate that the member runs. */
  readonly version: string;
  /** The leader that the member follows, or itself. */
  readonly leader?: MemberId | undefined;
  /**
   * By how many milliseconds this member's clock is ahead of the clock of the member that the client asked. Negative if
   * it is behind.
   */
  readonly clockAheadMs: number;
  /** The newest figures. Some may be missing if the member runs an older release. */
  readonly now?: Figures | undefined;
  /** The figures that the member has kept, the oldest first. */
  readonly samples: readonly Sample[];
  /** The other members, as this one sees them. */
  readonly peers: readonly PeerVitals[];
  /** @internal */
  readonly ownCommand?: string | undefined;
  /** @internal */
  readonly starts?: readonly StartCommand[] | undefined;
}

export function withNames(names: readonly string[], values: readonly number[]): Figures {
  return Object.fromEntries(values.map((value, i) => [names[i], value])) as unknown as Figures;
}

/** Gives the figures of an answer their names. */
export function named({ members }: VitalsResult): MemberVitals[] {
  return members.map(({ figures, now, samples, ...rest }) => ({
    ...rest,
    now: now.length === 0 ? undefined : withNames(figures, now),
    samples: samples.map((sample) => withNames(figures, sample)),
  }));
}

/** The samples of one minute: they are ten seconds apart. */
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
    leaderChangesInHour: since(oldest, "leaderChanges"),
    revisionMinuteAgo: recent.at(-MINUTE - 1)?.revision ?? 0,
    slowWritesUs: median("writeP99Us"),
    slowFsyncsUs: median("fsyncP99Us"),
    slowLoopUs: median("loopDelayP99Us"),
    renewedLately: since(recent[0], "leasesRenewed"),
    renewalsFailedLately: isLasting ? since(recent[0], "leaseRenewalsFailed") : 0,
  };
}
