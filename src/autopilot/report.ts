/**
 * The reports that replicas send each other, beside Raft. A replica sends its whole report after every change, and once
 * a second.
 */
import type { Position } from "../backup/names.ts";
import type { ClusterId, LogIndex, MemberId, Term } from "../base/ids.ts";
import { autopilotStatus, cluster, memberInfo } from "../protocol/common-messages.ts";
import {
  boolean,
  count,
  extensibleTuple,
  type Field,
  flag,
  integer,
  listOf,
  member,
  oneOf,
  optional,
  term,
  text,
  tuple,
} from "../protocol/fields.ts";
import type { Member } from "../protocol/key-value.ts";
import { MsgpackReader, pack } from "../protocol/msgpack.ts";
import type { AutopilotStatus } from "../protocol/responses.ts";
import type { EntryId } from "../raft/entry.ts";
import type { Origin } from "../raft-host/data-dir/new-generation.ts";
import { FOUND_FIELDS, type FoundCommand } from "../state-machine/command.ts";
import { parseAddress } from "../transport/address.ts";
import type { Capacity } from "./capacity.ts";
import type { Shutdown } from "./decide.ts";

/** Identifies one generation of a cluster. Two identities are the same only if both `id` and `peerId` are equal. */
export interface ClusterIdentity {
  /** The random id from the log, which clients see (docs/internals/design/replication.md#cluster-id). */
  readonly id: ClusterId;
  /** The cluster id in the handshake between members. Each generation has its own. */
  readonly peerId: ClusterId;
  /** The number of the generation. Each has its own `peerId`, so `isSameCluster` need not compare this. */
  readonly generation: number;
  /** The revision at which the cluster's last recovery began. 0 if there was none. */
  readonly recoveryRevision: number;
}

/** The cluster, as a running member sees it. */
export interface ClusterView {
  readonly term: Term;
  readonly leader?: MemberId | undefined;
  readonly members: readonly Member[];
  /** The ids of linked replicas that were removed from the cluster, and whose removal this member has persisted. */
  readonly removed: readonly MemberId[];
  /** The autopilot's plan. Only the leader's view has one. */
  readonly plan?: Plan | undefined;
  /** Set in a joint configuration: the voters before the swap. */
  readonly votersOutgoing?: readonly MemberId[] | undefined;
  /** The end of the member's log. Absent while the cluster serves, because each write would then cause a new report. */
  readonly position?: Position | undefined;
  /**
   * The sealed state from which this member has begun the generation, if it has. A replica with the same state can join
   * without a snapshot.
   */
  readonly origin?: Origin | undefined;
  /**
   * This member has followed a leader since its start. So the cluster's disks are neither restored nor copies, and a
   * voter with such a log needs no backup target to stand for election.
   */
  readonly hasPassedRollbackCheck?: boolean | undefined;
  /**
   * Set if this member serves nobody, because the backups have writes that the voters' disks lack, or because its disk
   * is a copy. See `Generation.rolledBackTo`.
   */
  readonly rolledBackTo?: number | undefined;
  /** This member has no leader, and was the last leader that it knows of. So the uploads of its last term are its own. */
  readonly hasLedLast?: boolean | undefined;
  /** This member leads, and holds requests until it has deleted the keys that have expired. So the calls of a spare wait too. */
  readonly awaitsExpiry?: boolean | undefined;
}

/**
 * The leader's plan: what the last decision of its autopilot means for the other replicas. It travels in the leader's
 * report.
 */
export interface Plan {
  /** The closing members that may stop now. */
  readonly released: readonly MemberId[];
  /** The members that have called `close({ leave: true })`, as far as the leader knew when it made this plan. */
  readonly leaving: readonly MemberId[];
  /** The standbys and spares that have all the data that they should have. They may report that they are ready. */
  readonly settled: readonly MemberId[];
  /**
   * The members that are too slow: connected voters that limp or whose logs do not grow, and learners that take too
   * long to open their data.
   */
  readonly stalled: readonly MemberId[];
  /** How often the leader has doubled `swapAfterMs`, because swapped voters turned out to be alive. */
  readonly backoff: number;
  /**
   * The processes (name and start time) of the voters that were last swapped after `swapAfterMs`. If one of them
   * reports again, `backoff` rises.
   */
  readonly suspects: readonly string[];
  /** A new generation does not have all its voters yet, and serves no clients until it has them. */
  readonly isForming: boolean;
  /** All replicas are closing, or the voters have found no successor in time. So the leader seals the data. */
  readonly isSealing: boolean;
  readonly status: AutopilotStatus;
  /** Spares whose volume is too small for the data. Absent if there is none. */
  readonly lackVolume?: readonly MemberId[] | undefined;
  /** Spares whose memory limit is too small for the data. Absent if there is none. */
  readonly lackMemory?: readonly MemberId[] | undefined;
  /**
   * The spares in `lackVolume` or `lackMemory` that would have room without the tombstones of the last write. A
   * compaction can remove those only after the next write.
   */
  readonly awaitWrite?: readonly MemberId[] | undefined;
}

export interface Report {
  /** Identifies the replica's process. It is random for each start. */
  readonly instance: string;
  readonly name: string;
  readonly peerUrl: string;
  /** Replicas with different cluster tokens ignore each other. */
  readonly clusterToken: string;
  readonly zone?: string | undefined;
  /** When the replica's process started, as Unix time in milliseconds. */
  readonly startedAt: number;
  /**
   * The id of the replica's member, or the id under which the replica would join. Absent while it opens a directory
   * whose member id it does not know yet.
   */
  readonly id?: MemberId | undefined;
  readonly hasData: boolean;
  readonly shutdown: Shutdown;
  /** The cluster that the replica belongs to, if it has ever found one. */
  readonly cluster?: ClusterIdentity | undefined;
  /** The names in the replica's option `peers`, as JSON. Absent if that list cannot bootstrap the cluster. */
  readonly list?: string | undefined;
  /**
   * The replica's consent to a bootstrap from the list: the instances of all listed replicas. Set only if it sees each
   * of them without data (`confirmedBy` in bootstrap-rules.ts).
   */
  readonly confirms?: string | undefined;
  /**
   * The peer addresses of the members to which the replica has a link. The receiver can dial them to find the cluster.
   */
  readonly memberUrls: readonly string[];
  readonly view?: ClusterView | undefined;
  /** The application has called `close()`, so the replica has no more requests for which a seal should wait. */
  readonly isDrained?: boolean | undefined;
  /**
   * The replica has called `close()`, and its time to wait for a successor is over. The rest of its time is reserved
   * for the seal and the upload.
   */
  readonly isLate?: boolean | undefined;
  /** The replica is founding the next generation of the cluster. */
  readonly isFounding?: boolean | undefined;
  /**
   * The replica is a spare whose disk has the sealed state from which this generation began, so it can join without a
   * snapshot.
   */
  readonly needsNoSnapshot?: boolean | undefined;
  /**
   * The replica carries out `recover --to`: it seals the cluster, and then founds the next generation from an earlier
   * state. No other replica should found that generation.
   */
  readonly isGoingBack?: boolean | undefined;
  /**
   * The replica is shutting down, but still needs the cluster: for a function under a lock, or for another process that
   * shares its directory.
   */
  readonly isInUse?: boolean | undefined;
  readonly capacity?: Capacity | undefined;
  /** The last copy of the data did not fit on the replica's disk, and the replica wants no other copy yet. */
  readonly isDiskFull?: boolean | undefined;
  /** Always true. Beside a replica that does not say so, release 0.3.0 waits up to a minute after its next reboot. */
  readonly retriesReads?: boolean | undefined;
}

const found = tuple<Omit<FoundCommand, "kind">>(FOUND_FIELDS);
const FOUND = { ...found, read: (from) => ({ kind: "clusterFound", ...found.read(from) }) } as Field<FoundCommand>;

/**
 * The wire format of a report. Replicas of two releases read each other's reports during each rolling deploy. A later
 * release may append optional fields to the extensible tuples. `origin` is not extensible: a replica writes its command
 * into its own log, so it must understand all of it.
 */
const REPORT: Field<Report> = extensibleTuple<Report>({
  instance: text,
  name: text,
  peerUrl: text,
  clusterToken: text,
  zone: optional(text),
  startedAt: integer,
  id: optional(member),
  hasData: boolean,
  shutdown: oneOf<Shutdown>({ no: 0, closing: 1, leaving: 2 }, "shutdown"),
  cluster: optional(
    extensibleTuple<ClusterIdentity>({ id: cluster, peerId: cluster, generation: count, recoveryRevision: count }),
  ),
  list: optional(text),
  confirms: optional(text),
  memberUrls: listOf(text),
  view: optional(
    extensibleTuple<ClusterView>({
      term,
      leader: optional(member),
      members: listOf(memberInfo),
      removed: listOf(member),
      plan: optional(
        extensibleTuple<Plan>({
          released: listOf(member),
          leaving: listOf(member),
          settled: listOf(member),
          stalled: listOf(member),
          backoff: count,
          suspects: listOf(text),
          isForming: boolean,
          isSealing: boolean,
          status: autopilotStatus,
          lackVolume: optional(listOf(member)),
          lackMemory: optional(listOf(member)),
          awaitWrite: optional(listOf(member)),
        }),
      ),
      votersOutgoing: optional(listOf(member)),
      position: optional(
        extensibleTuple<Position>({
          generation: count,
          isSealed: boolean,
          term: count,
          index: count,
          revision: count,
          time: integer,
        }),
      ),
      origin: optional(
        tuple<Origin>({
          base: tuple<EntryId>({ index: count as Field<LogIndex>, term }),
          stateHash: text,
          command: FOUND,
        }),
      ),
      hasPassedRollbackCheck: flag,
      rolledBackTo: optional(count),
      hasLedLast: flag,
      awaitsExpiry: flag,
    }),
  ),
  isDrained: flag,
  isFounding: flag,
  needsNoSnapshot: flag,
  isGoingBack: flag,
  isInUse: flag,
  isLate: flag,
  capacity: optional(
    extensibleTuple<Capacity>({
      diskBytes: optional(count),
      memoryBytes: optional(count),
      heapBytes: optional(count),
      isDiskInMemory: flag,
    }),
  ),
  isDiskFull: flag,
  retriesReads: flag,
});

export function encodeReport(report: Report): Uint8Array {
  // Copy the bytes, because `pack` reuses its buffer, and the caller keeps the result.
  return pack(REPORT.write(report) as readonly unknown[]).slice();
}

/** Decodes a report, and ignores the fields that a later release has appended. Throws for malformed bytes. */
export function decodeReport(bytes: Uint8Array, start: number): Report {
  const report = REPORT.read(new MsgpackReader(bytes, start));
  parseAddress(report.peerUrl);
  return report;
}

export function isSameCluster(a: ClusterIdentity | undefined, b: ClusterIdentity | undefined): boolean {
  return a !== undefined && a.id === b?.id && a.peerId === b.peerId;
}
