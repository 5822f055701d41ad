/**
 * Member removal: when a removed member shuts down. It keeps running until a quorum of the other voters has persisted
 * the removal (M17). Until then, they may need its vote, or need it to tell them that the removal is committed (thesis
 * 4.2.2; M8, M14). That it has applied the removal proves nothing: the others may lose their commit index in a crash.
 *
 * There is no timeout, because the removed member may hold the last copy of the data. It logs what it waits for, and
 * clients can still take a snapshot of its state.
 */
import { StoreError } from "../../base/errors.ts";
import { formatId, type MemberId } from "../../base/ids.ts";
import { majority } from "../../base/majority.ts";
import type { Clock } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import type { ConfState } from "../../raft/membership-types.ts";

/** How often the removed member logs what it waits for. */
const LOG_INTERVAL_MS = 60_000;
const DELETE_HINT = "its directory can be deleted";

/**
 * Whether a removed member may stop. `otherVoters` are the latest voters that it knows, without itself. Each of the
 * `reporters` has persisted the removal. If they are a quorum, every quorum that is left includes one of them.
 */
export function isRemovalDurable(otherVoters: readonly MemberId[], reporters: ReadonlySet<MemberId>): boolean {
  // A new member knows no voters until it has the log.
  if (otherVoters.length === 0) return reporters.size > 0;
  return otherVoters.filter((id) => reporters.has(id)).length >= majority(otherVoters.length);
}

export interface RemovalOptions {
  readonly self: MemberId;
  readonly name: string;
  readonly clock: Clock;
  readonly log: Logger;
  readonly electionTimeoutMs: number;
  readonly heartbeatIntervalMs: number;
  readonly conf: () => ConfState;
  readonly isRunning: () => boolean;
  /** Called once, when `rejectsCallers` becomes true. */
  readonly onRejecting: () => void;
  readonly stop: (error: StoreError) => void;
}

export class Removal {
  readonly #options: RemovalOptions;
  isRemoved: boolean = false;
  readonly #reporters = new Set<MemberId>();
  /** Reject all callers: this member is removed, and runs only because the others need it, or shuts down soon. */
  rejectsCallers: boolean = false;
  #nextLogAt = 0;

  constructor(options: RemovalOptions) {
    this.#options = options;
  }

  /** The error for callers while this member waits. `/readyz` shows its text. */
  rejection(): StoreError {
    const advice = `it may be needed until ${this.#waitReason}: leave it running if they have no leader`;
    return this.#removedError(this.#isDurable ? DELETE_HINT : advice);
  }

  /** Call this when this member has applied its removal. */
  removed(): void {
    if (!this.isRemoved) this.#options.clock.after(this.#options.electionTimeoutMs, () => this.#maybeStop());
    this.isRemoved = true;
  }

  /** Call this when another member reports that it has persisted the removal of this one. */
  reported(by: MemberId): void {
    this.#reporters.add(by);
    // The leader sends a removed member no more entries. So this member never gets the entry of its removal, and its
    // data may be weeks old.
    if (!this.isRemoved) this.#rejectCallers();
    this.removed();
  }

  #rejectCallers(): void {
    if (this.rejectsCallers) return;
    this.rejectsCallers = true;
    this.#options.onRejecting();
  }

  get #otherVoters(): readonly MemberId[] {
    return this.#options.conf().voters.filter((id) => id !== this.#options.self);
  }

  get #isDurable(): boolean {
    return isRemovalDurable(this.#otherVoters, this.#reporters);
  }

  #maybeStop(): void {
    const { clock, log, heartbeatIntervalMs, isRunning, stop } = this.#options;
    if (!isRunning()) return;
    if (this.#isDurable) {
      stop(this.#removedError(DELETE_HINT));
      return;
    }
    this.#rejectCallers();
    if (clock.now() >= this.#nextLogAt) {
      log.warn({}, `removed, but keeps running until ${this.#waitReason} (docs/reference/guarantees.md)`);
      this.#nextLogAt = clock.now() + LOG_INTERVAL_MS;
    }
    clock.after(heartbeatIntervalMs, () => this.#maybeStop());
  }

  get #waitReason(): string {
    return `a quorum of the other voters (${this.#otherVoters.map(formatId).join(", ")}) has persisted the removal`;
  }

  #removedError(advice: string): StoreError {
    const { name, self } = this.#options;
    return new StoreError("MEMBER_REMOVED", {
      message: `quorate: member ${name} (${formatId(self)}) was removed from the cluster; ${advice}`,
    });
  }
}
