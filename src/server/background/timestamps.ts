/** The timestamps that the leader of one term writes into the log (lease/timestamp.ts). */
import type { Checkpoint } from "../../lease/expiry.ts";
import type { Grant } from "../../lease/lease.ts";
import type { Lessor } from "../../lease/lessor.ts";
import { asCheckpoints, TIMESTAMP_INTERVAL_MS } from "../../lease/timestamp.ts";
import type { Clock, Timer } from "../../platform/clock.ts";

/** The maximum number of leases in one checkpoint entry, as in etcd. */
export const CHECKPOINTS_MAX = 1_000;

export interface TimestampsOptions {
  readonly clock: Clock;
  readonly lessor: Lessor;
  /** Resolves with the age of the inherited timestamp at the start of this term. Undefined if there is none. */
  readonly age: Promise<number> | undefined;
  /** Commits an entry with these checkpoints and a timestamp. */
  readonly commit: (checkpoints: readonly Checkpoint[]) => Promise<void>;
}

export class Timestamps {
  /** Set until `inheritedAgeMs` is known. No timestamp may be written before. */
  aging: Promise<void> | undefined;
  inheritedAgeMs: number = 0;
  readonly #options: TimestampsOptions;
  readonly #promotedAt: number;
  /** By serial number, the renewals that wait for their entry. */
  readonly #renewals = new Map<number, Promise<void>>();
  /** The renewals of this event loop iteration. */
  #batch: { readonly checkpoints: Checkpoint[]; readonly done: Promise<void> } | undefined;
  #due: Timer | undefined;
  #hasWritten = false;
  #isStopped = false;

  constructor(options: TimestampsOptions) {
    this.#options = options;
    this.#promotedAt = options.clock.now();
    this.aging = options.age?.then((ms) => {
      this.inheritedAgeMs = ms;
      this.aging = undefined;
    });
  }

  /** See `LoggedTimestamp.offsetMs`. It is at least 1, so that a timestamp is later than those of earlier terms. */
  offsetAt(time: number): number {
    return Math.max(1, Math.ceil(this.inheritedAgeMs + time - this.#promotedAt));
  }

  /** A timestamp of this moment, for an entry that is proposed at once. */
  now(): Checkpoint[] {
    const { clock, lessor } = this.#options;
    this.#hasWritten = true;
    const offsetMs = this.offsetAt(clock.now());
    return asCheckpoints({ time: clock.wallNow(), serial: lessor.counters.lastSerial, offsetMs });
  }

  /** Whether this leader has written a timestamp, or is about to. */
  get isNeeded(): boolean {
    return this.#hasWritten || this.#due !== undefined;
  }

  /**
   * Asks for a timestamp. All calls of one interval share it. The first one comes at once, because a member that stops
   * before it has applied one of this term cannot tell the age of any.
   */
  schedule(): void {
    const { clock, lessor, commit } = this.#options;
    if (this.#isStopped) return;
    this.#due ??= clock.after(this.#hasWritten ? TIMESTAMP_INTERVAL_MS : 0, () => {
      this.#due = undefined;
      if (lessor.size > 0) commit([]).catch(() => this.schedule());
    });
  }

  /** Commits a timestamp that names the lease, and removes its checkpoint. Concurrent callers share an entry. */
  renew({ id, serial }: Grant): Promise<void> {
    const pending = this.#renewals.get(serial);
    if (pending !== undefined) return pending;
    const { checkpoints, done } = (this.#batch ??= this.#newBatch());
    if (checkpoints.push({ id, serial, remainingTtl: 0 }) === CHECKPOINTS_MAX) this.#batch = undefined;
    this.#renewals.set(serial, done);
    return done;
  }

  stop(): void {
    this.#isStopped = true;
    this.#due?.cancel();
  }

  #newBatch(): { readonly checkpoints: Checkpoint[]; readonly done: Promise<void> } {
    const { clock, commit } = this.#options;
    const checkpoints: Checkpoint[] = [];
    const done = new Promise<void>((resolve) => clock.defer(resolve))
      .then(() => {
        if (this.#batch?.checkpoints === checkpoints) this.#batch = undefined;
        return commit(checkpoints);
      })
      .finally(() => {
        for (const { serial } of checkpoints) this.#renewals.delete(serial);
      });
    return { checkpoints, done };
  }
}
