/** What replicas tell each other. Each sends its whole report after every change, and once a second. */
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

/** Two clusters are the same only if both ids are equal. */
export interface ClusterIdentity {
  /** The random id from the log, which clients see (docs/internals/decisions/0030). */
  readonly id: ClusterId;
  /** The id in the handshake between members. */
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
  /** The ids of linked replicas whose removal is complete. */
  readonly removed: readonly MemberId[];
  /** Set by the leader. */
  readonly plan?: Plan | undefined;
  /** Set in a joint configuration: the voters before the swap. */
  readonly votersOutgoing?: readonly MemberId[] | undefined;
  /** How far its log has got. Absent while the cluster serves, because it changes with each write. */
  readonly position?: Position | undefined;
  /** Set if this member has begun the generation from a sealed state. */
  readonly origin?: Origin | undefined;
  /** This member, or another voter, has found that the newest backup is from the cluster's log. */
  readonly hasPassedRollbackCheck?: boolean | undefined;
  /** Set if the rollback check has stopped this member. See `Generation.rolledBackTo`. */
  readonly rolledBackTo?: number | undefined;
}

/** What the leader's last decision means for the other replicas. */
export interface Plan {
  /** Closing members that need not wait any longer. */
  readonly released: readonly MemberId[];
  /** The members of which the leader knows that they want to leave. */
  readonly leaving: readonly MemberId[];
  /** Standbys, and spares that need no data. The leader is not about to make them voters. */
  readonly settled: readonly MemberId[];
  /** Voters that are connected, but that limp or whose logs do not grow. Also learners that take too long to open their data. */
  readonly stalled: readonly MemberId[];
  /** How often `swapAfterMs` is doubled now. */
  readonly backoff: number;
  /** The processes of the voters that were last swapped after `swapAfterMs`. */
  readonly suspects: readonly string[];
  /** A new cluster from a list does not have all its voters yet, and serves no clients. */
  readonly isForming: boolean;
  /** All replicas are closing, or the voters have found no successor in time. So the leader seals the data. */
  readonly isSealing: boolean;
  readonly status: AutopilotStatus;
  /** Spares whose volume is too small for the data. Absent if there is none. */
  readonly lackVolume?: readonly MemberId[] | undefined;
  /** The same for the memory limit. */
  readonly lackMemory?: readonly MemberId[] | undefined;
  /** Those of both lists that only the tombstones of the last write keep out. */
  readonly awaitWrite?: readonly MemberId[] | undefined;
}

export interface Report {
  /** Random for each start of the process. */
  readonly instance: string;
  readonly name: string;
  readonly peerUrl: string;
  /** Replicas with different tokens ignore each other. */
  readonly clusterToken: string;
  readonly zone?: string | undefined;
  /** When its process started, as Unix time in milliseconds. */
  readonly startedAt: number;
  /** The id of its member, or the id under which it would join. Absent while it opens or retires its data. */
  readonly id?: MemberId | undefined;
  readonly hasData: boolean;
  readonly shutdown: Shutdown;
  /** The cluster that it belongs to, if it has ever found one. */
  readonly cluster?: ClusterIdentity | undefined;
  /** The names of its fixed list. Absent if the list cannot bootstrap the cluster. */
  readonly list?: string | undefined;
  /** Identifies the processes of all listed names, if this replica sees each of them empty (`confirmedBy` in bootstrap-rules.ts). */
  readonly confirms?: string | undefined;
  /** The addresses of the members to which it has a link. */
  readonly memberUrls: readonly string[];
  readonly view?: ClusterView | undefined;
  /** Its clients are done, because the application has called `close()`. */
  readonly isDrained?: boolean | undefined;
  /** It has called `close()`, and the rest of its time is reserved for the seal and the upload. */
  readonly isLate?: boolean | undefined;
  /** It is preparing the next generation. */
  readonly isFounding?: boolean | undefined;
  /** It is a spare with the sealed state from which the generation has begun. */
  readonly needsNoSnapshot?: boolean | undefined;
  /** It seals the cluster, and then founds the next generation from an earlier state. */
  readonly isGoingBack?: boolean | undefined;
  /** It is shutting down, but the cluster is still needed: by a function under a lock, or by another process with its directory. */
  readonly isInUse?: boolean | undefined;
  readonly capacity?: Capacity | undefined;
  /** Its last copy has not fit on its disk, and it wants no other one yet. */
  readonly isDiskFull?: boolean | undefined;
}

const found = tuple<Omit<FoundCommand, "kind">>(FOUND_FIELDS);
const FOUND = { ...found, read: (from) => ({ kind: "clusterFound", ...found.read(from) }) } as Field<FoundCommand>;

/**
 * Replicas of two releases read each other's reports during each rolling deploy. A later release may append optional fields
 * to the extensible tuples. `origin` is not one: a replica writes its command into its own log, so it must know all of it.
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
});

export function encodeReport(report: Report): Uint8Array {
  // Copy, because the result is kept.
  return pack(REPORT.write(report) as readonly unknown[]).slice();
}

/** Ignores what a later release has appended. Throws for malformed bytes. */
export function decodeReport(bytes: Uint8Array, start: number): Report {
  const report = REPORT.read(new MsgpackReader(bytes, start));
  parseAddress(report.peerUrl);
  return report;
}

export function isSameCluster(a: ClusterIdentity | undefined, b: ClusterIdentity | undefined): boolean {
  return a !== undefined && a.id === b?.id && a.peerId === b.peerId;
}
