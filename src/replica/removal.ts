/**
 * Member removal: when a removed member shuts down. It keeps running while the others may need it:
 * - It votes until the cluster has left a joint configuration, and leads until the others know of its removal
 *   (thesis 4.2.2; M8).
 * - In a cluster of two, only the removed member can notify the other one of the removal, and give it the vote that it
 *   needs to lead (M14).
 *
 * There is no timeout, because the removed member may hold the last copy of the data. It logs what it waits for, and
 * clients can still take a snapshot of its state.
 */
import { StoreError } from "../base/errors.ts";
import { formatId, type MemberId } from "../base/ids.ts";
import type { Clock } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";
import { isVoter } from "../raft/membership.ts";
import type { ConfState } from "../raft/membership-types.ts";

/** How often the removed member logs what it waits for. */
const LOG_INTERVAL_MS = 60_000;
const DELETE_HINT = "its directory can be deleted";

export interface RemovalOptions {
  readonly self: MemberId;
  readonly name: string;
  readonly clock: Clock;
  readonly log: Logger;
  readonly electionTimeoutMs: number;
  readonly heartbeatIntervalMs: number;
  readonly conf: () => ConfState;
  readonly isLeader: () => boolean;
  readonly isRunning: () => boolean;
  readonly stop: (error: StoreError) => void;
}

export class Removal {
  readonly #o: RemovalOptions;
  /**
   * How this member learned of its removal. "applied": it applied the change from its log. "informed": another member
   * reported it. Then the others know of the removal, and this member can shut down.
   */
  #removed: "no" | "applied" | "informed" = "no";
  /** Reject all callers: this member is removed, and runs only because the others need it, or shuts down soon. */
  rejectsCallers: boolean = false;
  #nextLogAt = 0;

  constructor(options: RemovalOptions) {
    this.#o = options;
  }

  /** The error for callers while this member waits. `/readyz` shows its text. */
  rejection(): StoreError {
    const isInformed = this.#removed === "informed";
    return this.#removedError(
      isInformed ? DELETE_HINT : `it is still needed until ${this.#waitReason()}: leave it running`,
    );
  }

  /**
   * Call this when this member has applied its removal, or when another member reports that it was removed. A member
   * that was down at its removal never gets the entry, because the leader sends it no more entries.
   */
  removed(by: "applied" | "informed"): void {
    const before = this.#removed;
    if (before !== "informed") this.#removed = by;
    // This member never gets the entry of its removal, so its data may be weeks old.
    if (before === "no" && by === "informed") this.rejectsCallers = true;
    if (before === "no") this.#o.clock.after(this.#o.electionTimeoutMs, () => this.#maybeStop());
  }

  #maybeStop(): void {
    const { self, clock, log, heartbeatIntervalMs, conf, isLeader, isRunning, stop } = this.#o;
    if (!isRunning()) return;
    const { voters } = conf();
    const isNeededByWal = isVoter(conf(), self) || isLeader() || voters.length < 2;
    if (this.#removed === "informed" || !isNeededByWal) {
      stop(this.#removedError(DELETE_HINT));
      return;
    }
    this.rejectsCallers = true;
    if (clock.now() >= this.#nextLogAt) {
      log.warn(
        { voters: voters.map(formatId) },
        `removed, but keeps running until ${this.#waitReason()} (docs/reference/guarantees.md)`,
      );
      this.#nextLogAt = clock.now() + LOG_INTERVAL_MS;
    }
    clock.after(heartbeatIntervalMs, () => this.#maybeStop());
  }

  #waitReason(): string {
    const { self, conf } = this.#o;
    const { voters } = conf();
    if (isVoter(conf(), self)) return "the change that removed it is complete, which needs its vote";
    if (voters.length < 2) return `member ${voters.map(formatId).join()}, the only voter left, knows of it`;
    return "a quorum of the others knows of it";
  }

  #removedError(advice: string): StoreError {
    const { name, self } = this.#o;
    return new StoreError("MEMBER_REMOVED", {
      message: `quorate: member ${name} (${formatId(self)}) was removed from the cluster; ${advice}`,
    });
  }
}
