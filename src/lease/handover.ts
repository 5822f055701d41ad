/**
 * Which leases get a checkpoint before a planned handover of the leadership
 * (docs/internals/design/locks.md#lease-clock).
 */
import { type Lease, NO_CHECKPOINT } from "./lease.ts";
import type { Lessor } from "./lessor.ts";

/** How many slots the scan visits between two pauses. That takes about a millisecond. */
export const SLOTS_PER_SLICE = 2_000;

/**
 * Yields the dedicated leases that have no checkpoint, at most `limit` at a time, and "pause" after each slice. The lessor
 * may change meanwhile. Without a dedicated lease, there is no batch.
 *
 * Each batch becomes an entry, which also advances the lease clock. That is all that a lease with a checkpoint needs.
 * So the first batch comes at once, in case the time runs out, and the last one comes even if it is empty.
 */
export function* handoverBatches(
  lessor: Lessor,
  isDedicated: (lease: Lease) => boolean,
  limit: number,
): Generator<readonly Lease[] | "pause", void, undefined> {
  const batch: Lease[] = [];
  let isFirst = true;
  for (let slot = 1; slot <= lessor.lastSlot; slot++) {
    if (slot % SLOTS_PER_SLICE === 0) yield "pause";
    const lease = lessor.at(slot);
    if (lease === undefined) continue;
    const hasCheckpoint = lease.expiresAt !== NO_CHECKPOINT;
    if ((hasCheckpoint && !isFirst) || !isDedicated(lease)) continue;
    if (!hasCheckpoint) batch.push(lease);
    if (isFirst || batch.length === limit) yield batch.splice(0);
    isFirst = false;
  }
  if (!isFirst) yield batch;
}
