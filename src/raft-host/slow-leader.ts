/** Decides when a leader transfers its leadership because its disk is slow (decision 81). It is pure, and lives for one term. */
import type { MemberId } from "../base/ids.ts";
import type { LimpDetector } from "./limp-detector.ts";

/** A transferee that is not slow after this time has shown that leading does not make it slow. */
const PROBATION_MIN_MS = 30_000;
/** Its disk may have failed just after the transfer. So it tries a transfer after this time. */
const PROBATION_MS = 60_000;
/** Two failed probations in a row suggest that leading is the cause. From then on, each doubles that time, up to this. */
const PROBATION_MAX_MS = 600_000;
/** During the probation, a write counts as hung after this many election timeouts, instead of one. */
const PROBATION_HANG_FACTOR = 3;
/** A failed attempt blocks proposals for an election timeout. So the next one waits for this many. */
const HUNG_BACKOFF_FACTOR = 2;
const LIMP_BACKOFF_FACTOR = 30;

export interface SlowLeaderOptions {
  readonly id: MemberId;
  readonly detector: LimpDetector;
  readonly electionTimeoutMs: number;
  /** When this member became the leader. */
  readonly since: number;
  /** The member that has transferred the leadership to this one, if this one's disk was fast until then. */
  readonly predecessor: MemberId | undefined;
  /** From the last term in which this member led. */
  readonly failedProbations: number;
}

export class SlowLeader {
  /** For how many whole probations in a row this member has been slow. */
  failedProbations: number;
  readonly #options: SlowLeaderOptions;
  /** If this member is slow now, it has become so by leading. The next leader would be equally slow. */
  #isOnProbation: boolean;
  #attemptedAt = -Infinity;

  constructor(options: SlowLeaderOptions) {
    this.#options = options;
    this.failedProbations = options.failedProbations;
    this.#isOnProbation = options.predecessor !== undefined;
  }

  /** Call this after each tick of the detector. `writingMs` is the age of the WAL write in flight, or 0. */
  shouldTransfer(now: number, writingMs: number): boolean {
    const { id, detector, electionTimeoutMs } = this.#options;
    this.#updateProbation(now);
    if (!detector.isSlow(id)) return false;
    const isHung = writingMs >= (this.#isOnProbation ? PROBATION_HANG_FACTOR : 1) * electionTimeoutMs;
    const isLimping = detector.limpOf(id) !== undefined && !this.#isOnProbation;
    const backoffMs = (isHung ? HUNG_BACKOFF_FACTOR : LIMP_BACKOFF_FACTOR) * electionTimeoutMs;
    return (isHung || isLimping) && now - this.#attemptedAt >= backoffMs;
  }

  #updateProbation(now: number): void {
    const { id, detector, since } = this.#options;
    if (now - since < PROBATION_MIN_MS) return;
    const probationMs = Math.min(PROBATION_MS * 2 ** Math.max(0, this.failedProbations - 1), PROBATION_MAX_MS);
    if (!detector.isSuspect(id)) {
      this.#isOnProbation = false;
      this.failedProbations = 0;
    } else if (this.#isOnProbation && now - since >= probationMs) {
      this.#isOnProbation = false;
      this.failedProbations += 1;
    }
  }

  onAttempt(now: number): void {
    this.#attemptedAt = now;
  }

  /** A predecessor that is gone has transferred because it was closing, or because its own disk was sick. */
  onPeerDown(peer: MemberId): void {
    if (peer === this.#options.predecessor) this.#isOnProbation = false;
  }
}
