/**
 * After a recovery, the holder of a lost lock may still be at work. So nobody may enter the queue of a lock for a while.
 * The timer is a lease without keys, because it survives restarts and leader changes.
 */
import { type LeaseId, leaseId } from "../base/ids.ts";
import type { Lessor } from "../lease/lessor.ts";
import { SYSTEM_USER } from "../protocol/identity.ts";
import { endsWithLease } from "../protocol/lock-keys.ts";
import type { Request } from "../protocol/requests.ts";

export const lockDelayLease = (recoveryRevision: number): LeaseId => leaseId(BigInt(recoveryRevision));

/** Whether the request must wait for the end of the lock delay. */
export function isDelayed(request: Request, lessor: Lessor, recoveryRevision: number): boolean {
  if (recoveryRevision === 0) return false;
  return lessor.lookup(lockDelayLease(recoveryRevision))?.owner === SYSTEM_USER && entersQueue(request);
}

function entersQueue(request: Request): boolean {
  if (request.kind === "txn") return request.success.some(entersQueue) || request.failure.some(entersQueue);
  return request.kind === "put" && request.lease !== undefined && endsWithLease({ ...request, lease: request.lease });
}
