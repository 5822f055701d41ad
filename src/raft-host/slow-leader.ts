/**
 * Decides when a leader transfers its leadership because its disk is slow
 * (docs/internals/design/replication.md#gray-failures). It is pure, and lives for one term.
 */
import type { MemberId } from "../base/ids.ts";
import type { LimpDetector } from "./limp-detector.ts";

/** A transferee that is not slow after this time has shown that leading does not make it slow. */
const PROBATION_MIN_MS = 30_000;
/** Its disk may have failed just after the transfer. So it tries a transfer after this time. */
const PROBATION_MS = 60_000;
/**
 * A member that gets the leadership back this soon after its own transfer has a long probation. The transfers have not
 * helped, and each new leader renews all leases, so the locks of a dead process would never expire.
 */
const RETURN_WITHIN_MS = 900_000;
const LONG_PROBATION_MS = 600_000;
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
  /** When this member last tried a transfer because of its disk, in an earlier term. -Infinity if it never has. */
  readonly lastTransferAt: number;
}

export class SlowLeader {
  readonly #options: SlowLeaderOptions;
  /** If this member is slow now, it has become so by leading. The next leader would be equally slow. */
  #isOnProbation: boolean;
  #attemptedAt = -Infinity;

  constructor(options: SlowLeaderOptions) {
    this.#options = options;
    this.#isOnProbation = options.predecessor !== undefined;
  }

  /** Call this after each tick of the detector. `writingMs` is the age of the WAL write in flight, or 0. */
  shouldTransfer(now: number, writingMs: number): boolean {
    const { id, detector, electionTimeoutMs } = this.#options;
    this.#isOnProbation &&= !this.#isProbationOver(now);
    if (!detector.isSlow(id)) return false;
    const isHung = writingMs >= (this.#isOnProbation ? PROBATION_HANG_FACTOR : 1) * electionTimeoutMs;
    const isLimping = detector.limpOf(id) !== undefined && !this.#isOnProbation;
    const backoffMs = (isHung ? HUNG_BACKOFF_FACTOR : LIMP_BACKOFF_FACTOR) * electionTimeoutMs;
    return (isHung || isLimping) && now - this.#attemptedAt >= backoffMs;
  }

  #isProbationOver(now: number): boolean {
    const { id, detector, since, lastTransferAt } = this.#options;
    const ledMs = now - since;
    // A fast start does not end a long probation, because the load may follow the leader only after a while.
    if (since - lastTransferAt < RETURN_WITHIN_MS) return ledMs >= LONG_PROBATION_MS;
    return ledMs >= (detector.isSuspect(id) ? PROBATION_MS : PROBATION_MIN_MS);
  }

  onAttempt(now: number): void {
    this.#attemptedAt = now;
  }

  /** A predecessor that is gone has transferred because it was closing, or because its own disk was sick. */
  onPeerDown(peer: MemberId): void {
    if (peer === this.#options.predecessor) this.#isOnProbation = false;
  }
}
