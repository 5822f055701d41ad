/**
 * Checks many leases across leader changes by listing them repeatedly: none expires early or late, and none comes back.
 *
 * Times are the caller's, so each check is conservative: a listed lease existed when the request was sent, and a
 * missing one was gone when the response arrived. A listing must include every lease granted before the request, and
 * none that had expired by then.
 */
import { formatId, type LeaseId } from "../../../src/base/ids.ts";
import { OK, type Verdict, violation } from "../../../src/testing/checkers/verdict.ts";

/** Options of `LeaseCensus`. */
export interface LeaseCensusOptions {
  /** The time that a leader change may add besides the TTL. */
  readonly electionTimeoutMs: number;
  /** How long after that a lease may still be there. Default 2,000. */
  readonly slackMs?: number;
}

/** What a `LeaseCensus` has counted. */
export interface LeaseCensusMetrics {
  readonly leases: number;
  readonly ended: number;
  readonly renewals: number;
  /**
   * Leases that would have been seen to expire early if their renewals had no effect. 0 means that the run did not test
   * renewals.
   */
  readonly renewalsShown: number;
  readonly leaderChanges: number;
  readonly counts: number;
  /** The longest that a lease was seen beyond its deadline. */
  readonly mostOverdueMs: number;
  /** The same, minus what leader changes may add. Above `slackMs` it is a violation. It may be negative. */
  readonly mostLateMs: number;
}

/** A renewal is observable only if it extends the lease by this much beyond its grant and the leader changes. */
const NOTICED_MS = 1_000;

interface Counted {
  readonly ttlMs: number;
  /** When the grant was acknowledged. */
  readonly grantedAt: number;
  /** When its last acknowledged grant or renewal was sent. */
  renewedAt: number;
  /** The earliest allowed expiry, from acknowledged renewals. */
  deadline: number;
  /** The latest allowed expiry, from all renewals sent. */
  latest: number;
  endedAt: number | undefined;
}

/**
 * Tracks many leases. Report each grant, renewal and listing to it. `verdict()` says whether any expired early or late.
 */
export class LeaseCensus {
  readonly #electionTimeoutMs: number;
  readonly #slackMs: number;
  readonly #leases = new Map<LeaseId, Counted>();
  readonly #changes: number[] = [];
  #violation: string | undefined;
  #renewals = 0;
  #counts = 0;
  #mostOverdueMs = Number.NEGATIVE_INFINITY;
  #mostLateMs = Number.NEGATIVE_INFINITY;

  constructor(options: LeaseCensusOptions) {
    this.#electionTimeoutMs = options.electionTimeoutMs;
    this.#slackMs = options.slackMs ?? 2_000;
  }

  /** The leases not yet seen to have expired. */
  get living(): LeaseId[] {
    return [...this.#leases].flatMap(([id, { endedAt }]) => (endedAt === undefined ? [id] : []));
  }

  /** Acknowledged at `at`. */
  granted(id: LeaseId, ttlMs: number, sentAt: number, at: number): void {
    this.#leases.set(id, {
      ttlMs,
      grantedAt: at,
      renewedAt: sentAt,
      deadline: sentAt + ttlMs,
      latest: at + ttlMs,
      endedAt: undefined,
    });
  }

  /** The renewal that was sent at `sentAt` was acknowledged at `at`. */
  renewed(id: LeaseId, sentAt: number, at: number): void {
    const lease = this.#leases.get(id)!;
    this.#renewals += 1;
    lease.renewedAt = Math.max(lease.renewedAt, sentAt);
    lease.deadline = Math.max(lease.deadline, sentAt + lease.ttlMs);
    lease.latest = Math.max(lease.latest, at + lease.ttlMs);
  }

  /** A renewal that failed at `at`: it may have arrived. */
  tried(id: LeaseId, at: number): void {
    const lease = this.#leases.get(id)!;
    lease.latest = Math.max(lease.latest, at + lease.ttlMs);
  }

  /** Another member led from `at` on. A new leader gives each lease its whole TTL again. */
  leaderChanged(at: number): void {
    this.#changes.push(at);
  }

  /** Records a listing of the leases that was requested at `requestedAt`. */
  counted(there: ReadonlySet<LeaseId>, requestedAt: number, respondedAt: number): void {
    this.#counts += 1;
    for (const [id, lease] of this.#leases) {
      if (!there.has(id)) {
        lease.endedAt ??= respondedAt;
        continue;
      }
      if (lease.endedAt !== undefined) {
        this.#violation ??= `lease ${formatId(id)} was there at ${requestedAt.toFixed(1)} ms, though it had expired`;
        continue;
      }
      const seen = this.#changes.filter((at) => at > lease.renewedAt && at <= respondedAt).length;
      const overdue = requestedAt - lease.latest;
      const late = overdue - seen * (lease.ttlMs + this.#electionTimeoutMs);
      this.#mostOverdueMs = Math.max(this.#mostOverdueMs, overdue);
      this.#mostLateMs = Math.max(this.#mostLateMs, late);
      if (late <= this.#slackMs) continue;
      this.#violation ??=
        `lease ${formatId(id)} of ${lease.ttlMs} ms was there at ${requestedAt.toFixed(1)} ms, ` +
        `${overdue.toFixed(1)} ms after its deadline, having seen ${seen} leader changes`;
    }
  }

  /** At the end, when every lease should be gone. */
  verdict(): Verdict {
    if (this.#violation !== undefined) return violation(this.#violation);
    for (const [id, { deadline, endedAt }] of this.#leases) {
      if (endedAt === undefined) return violation(`lease ${formatId(id)} is left behind`);
      // Checked here and not at the expiry, because the violated renewal may have been acknowledged later.
      if (endedAt < deadline) {
        const at = endedAt.toFixed(1);
        return violation(
          `lease ${formatId(id)} was gone at ${at} ms, before its deadline at ${deadline.toFixed(1)} ms`,
        );
      }
    }
    return OK;
  }

  get metrics(): LeaseCensusMetrics {
    return {
      leases: this.#leases.size,
      ended: this.#leases.size - this.living.length,
      renewals: this.#renewals,
      renewalsShown: this.#shown(),
      leaderChanges: this.#changes.length,
      counts: this.#counts,
      mostOverdueMs: Math.round(this.#mostOverdueMs),
      mostLateMs: Math.round(this.#mostLateMs),
    };
  }
  /** A new leader resets each TTL, which hides the effect of earlier renewals. */
  #shown(): number {
    let shown = 0;
    for (const { ttlMs, grantedAt, deadline, endedAt } of this.#leases.values()) {
      if (endedAt === undefined) continue;
      const begun = Math.max(grantedAt, ...this.#changes.filter((at) => at <= endedAt));
      if (deadline >= begun + ttlMs + NOTICED_MS) shown += 1;
    }
    return shown;
  }
}
