import type { LeaseId } from "../base/ids.ts";

/**
 * A lease, and the leader's timer for it. The timer's fields are here because a separate table for 100,000 leases takes
 * 200 ms to build. They are not replicated, and only `Expiry` uses them.
 */
export class Lease {
  readonly id: LeaseId;
  /** Seconds. */
  readonly grantedTtl: number;
  /** The TTL in seconds that a new leader gives the lease: the granted TTL, or less after a checkpoint. */
  remainingTtl: number;
  /** The number of the user who was granted the lease; 0 if authentication was disabled. */
  readonly owner: number;
  /** False for a lease from before a recovery. It only keeps its keys until it expires (decision 61). */
  isRenewable = true;
  /** Most leases have one key, and a `Set` would take as much memory as the lease itself. A `Set` is never empty. */
  #keys: number | Set<number> | undefined = undefined;

  /** The leadership epoch in which the fields below were written. In any other epoch they are invalid. */
  epoch = 0;
  /** When the leader may revoke the lease, in milliseconds of the leader's clock. */
  deadline: number = Infinity;
  /** Index in the heap of deadlines; -1 if it is not there. */
  heapIndex = -1;
  /** A revoke is in flight. */
  revoking = false;
  /** When the lease was last granted, renewed or checkpointed. */
  touchedAt: number = -Infinity;
  /** Neighbours in the circular list of leases that may need a checkpoint. The lease itself if it is in no list. */
  older: Lease = this;
  newer: Lease = this;
  /**
   * How many checkpoints of this lease the leader has proposed. A checkpoint of the full TTL has replaced the first
   * `cleared` of them.
   */
  checkpoints = 0;
  cleared = 0;

  constructor(id: LeaseId, grantedTtl: number, remainingTtl: number, owner: number = 0) {
    this.id = id;
    this.grantedTtl = grantedTtl;
    this.remainingTtl = remainingTtl;
    this.owner = owner;
  }

  /** The attached keys, by their numbers in the index. Not sorted. */
  get keys(): Iterable<number> {
    return typeof this.#keys === "object" ? this.#keys : this.#keys === undefined ? [] : [this.#keys];
  }

  get keyCount(): number {
    return typeof this.#keys === "object" ? this.#keys.size : this.#keys === undefined ? 0 : 1;
  }

  /** Only the lessor calls this. The key must not be attached yet. */
  addKey(key: number): void {
    if (this.#keys === undefined) this.#keys = key;
    else if (typeof this.#keys === "number") this.#keys = new Set<number>().add(this.#keys).add(key);
    else this.#keys.add(key);
  }

  /** Only the lessor calls this. The key must be attached. */
  deleteKey(key: number): void {
    if (typeof this.#keys === "object" && this.#keys.size > 1) this.#keys.delete(key);
    else this.#keys = undefined;
  }
}
