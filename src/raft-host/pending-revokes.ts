/**
 * Finds leases whose revoke is committed and not applied yet. A keep-alive must wait until a committed revoke of its
 * lease is applied. It need not wait for other entries, which could take longer than the TTL.
 */
import type { LeaseId, LogIndex } from "../base/ids.ts";
import type { Entry } from "../raft/entry.ts";
import { isCommand, revokedLeases } from "../state-machine/entry-codec.ts";

export class PendingRevokes {
  readonly #committedAt: (index: LogIndex) => Entry | undefined;
  /** The entry that revokes each lease, in log order. */
  readonly #entries = new Map<LeaseId, LogIndex>();
  /** The last entry that was searched for a revoke. A committed entry never changes, so one scan is enough. */
  #seen = 0;

  constructor(committedAt: (index: LogIndex) => Entry | undefined) {
    this.#committedAt = committedAt;
  }

  /**
   * True if an entry after `applied` and up to `index` revokes the lease. Also true if this member cannot read all
   * these entries.
   */
  mayRevoke(lease: LeaseId, applied: LogIndex, index: LogIndex): boolean {
    for (const [revoked, at] of this.#entries) {
      if (at > applied) break;
      this.#entries.delete(revoked);
    }
    this.#seen = Math.max(this.#seen, applied);
    for (; this.#seen < index; this.#seen++) {
      const at = (this.#seen + 1) as LogIndex;
      const entry = this.#committedAt(at);
      if (entry === undefined) return true;
      if (entry.kind !== "normal") continue;
      // After a seal, the next generation may be counting the TTL already.
      if (isCommand(entry.data, "clusterSeal")) return true;
      for (const revoked of revokedLeases(entry.data)) {
        this.#entries.delete(revoked);
        this.#entries.set(revoked, at);
      }
    }
    return this.#entries.has(lease);
  }
}
