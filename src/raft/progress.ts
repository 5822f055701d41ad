/**
 * The leader's view of a member's replication, like etcd's `Progress` (raft-notes section 4).
 *
 *     state       the leader sends                           the state changes when the member
 *     probe       one append, and waits for the response     accepts it: replicate
 *     replicate   pipelined appends, without waiting         rejects one, or is unreachable: probe
 *     snapshot    a snapshot, and no appends                 has it: replicate. If the stream closes first: probe
 *
 * If the next entry for a member is already compacted, the member enters `snapshot`. An example without a snapshot:
 *
 *     a new leader has entries 1 to 8         probe       match 0   next 8
 *     n2 rejects 8: its log differs after 3   probe       match 0   next 4
 *     n2 accepts 4 to 8                       replicate   match 8   next 9
 */
import type { MemberId } from "../base/ids.ts";
import { compareIds } from "../base/ids.ts";
import { Inflights } from "./inflights.ts";
import type { ConfState } from "./membership-types.ts";

export type ProgressState = "probe" | "replicate" | "snapshot";

export interface InflightLimits {
  readonly inflightCountMax: number;
  readonly inflightBytesMax: number;
}

export class Progress {
  readonly id: MemberId;
  /** A new number each time the member is added, so that responses from before a removal are ignored (A12). */
  readonly session: number;
  readonly inflights: Inflights;
  state: ProgressState = "probe";
  /** The last entry known to be on the member's disk. */
  match: number = 0;
  next: number;
  /** Send no append until the member responds. */
  paused: boolean = false;
  /** Send one append now, even if it is empty or the in-flight window is full (F2, F3). */
  force: boolean = false;
  /** The member has responded since the last quorum check (C2). */
  recentActive: boolean;
  /** The highest commit index that was sent to the member (A16). */
  sentCommit: number = 0;
  /** The commit index that was last sent to the member for a read (R12). */
  readCommit: number = 0;
  /** The last entry that the member has proposed. Its callers wait until the member learns of the commit. */
  proposed: number = 0;
  /** The newest read round that the member has acknowledged (R2). */
  readAck: number = 0;
  /**
   * The sequence number of the member's last response to a read round. The lower it is, the sooner the member
   * responded.
   */
  responseOrder: number = 0;
  /** The heartbeat round that notified this member that the leader is removed; 0 before that (M8). */
  removalRound: number = 0;
  /** The snapshot stream to this member; 0 if there is none. */
  snapshotSession: number = 0;
  isVoter: boolean = false;
  isVoterOutgoing: boolean = false;

  constructor(id: MemberId, session: number, next: number, recentActive: boolean, limits: InflightLimits) {
    this.id = id;
    this.session = session;
    this.next = next;
    this.recentActive = recentActive;
    this.inflights = new Inflights(limits.inflightCountMax, limits.inflightBytesMax);
  }

  becomeProbe(next: number, paused: boolean): void {
    this.state = "probe";
    this.next = Math.max(next, this.match + 1);
    this.paused = paused;
    this.force = false;
    this.sentCommit = Math.min(this.sentCommit, this.match);
    this.inflights.clear();
  }

  becomeReplicate(): void {
    this.state = "replicate";
    this.next = this.match + 1;
    this.paused = false;
    this.inflights.clear();
  }

  becomeSnapshot(session: number): void {
    this.state = "snapshot";
    this.snapshotSession = session;
    this.paused = false;
    this.force = false;
    this.inflights.clear();
  }
}

export function membersOf(conf: ConfState): MemberId[] {
  const all = new Set<MemberId>([...conf.voters, ...conf.votersOutgoing, ...conf.learners, ...conf.learnersNext]);
  return [...all].sort(compareIds);
}
