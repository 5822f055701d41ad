/**
 * ReadIndex: linearizable reads without a log entry (thesis 6.4; raft-notes section 9). The leader records its commit
 * index, and then confirms that it is still the leader: a quorum must acknowledge a round of heartbeats. An example
 * with three members:
 *
 *     commit 7   read A arrives, its index is 7    round 1: heartbeat to n2
 *     commit 8   read B arrives, its index is 8    B waits, because round 1 began before it
 *                n2 acknowledges round 1           A is served, once entry 7 is applied. Round 2 begins for B
 *
 * B cannot share round 1: n2 may have responded before B arrived, and voted for another leader since. That leader may
 * have committed a write that B must see.
 *
 * A forwarded read needs no round if its sender and the leader are a quorum (`isConfirmedBySender` in reads.ts).
 */
import { fail } from "../base/assert.ts";
import type { LogIndex, MemberId } from "../base/ids.ts";

export interface PendingRead {
  readonly ref: number;
  /** The member that forwarded the read, if any. */
  readonly from: MemberId | undefined;
  /** The read must see everything up to this index. */
  readonly index: LogIndex;
}

const NONE: readonly PendingRead[] = [];

export class ReadRounds {
  /** Reads that wait until this leader has committed an entry of its own term (thesis 6.4; R1). */
  parked: PendingRead[] = [];
  /** Reads for the next round (R5). */
  waiting: PendingRead[] = [];
  /** The reads of the round in flight. */
  round: readonly PendingRead[] = [];
  /**
   * The number of the newest round. It is never reset, so that a stale response cannot confirm a new read (R3, V11).
   */
  newest: number = 0;

  get count(): number {
    return this.parked.length + this.waiting.length + this.round.length;
  }

  /** Called when the leader has committed an entry of its own term (R1). */
  unpark(commit: LogIndex): void {
    for (const { ref, from } of this.parked) this.waiting.push({ ref, from, index: commit });
    this.parked = [];
  }

  begin(): number {
    if (this.round.length > 0) fail("V11", "a read round began before the last one ended");
    this.round = this.waiting;
    this.waiting = [];
    this.newest += 1;
    return this.newest;
  }

  /**
   * Returns the reads of the round once a quorum has acknowledged it. `reached` is the newest round that a quorum has
   * acknowledged.
   */
  confirm(reached: number): readonly PendingRead[] {
    if (this.round.length === 0 || reached < this.newest) return NONE;
    const confirmed = this.round;
    this.round = [];
    return confirmed;
  }

  /** Takes all reads that are not parked. */
  takeAccepted(): readonly PendingRead[] {
    const all = this.round.concat(this.waiting);
    this.round = [];
    this.waiting = [];
    return all;
  }

  /** The leader has stepped down, so no read can be confirmed (R7). */
  takeAll(): readonly PendingRead[] {
    const all = this.takeAccepted().concat(this.parked);
    this.parked = [];
    return all;
  }
}
