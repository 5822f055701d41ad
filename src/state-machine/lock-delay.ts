/**
 * After a recovery or a restore, the holder of a lost lock may be at work for one more TTL. Its rivals usually have the
 * same TTL, so each waits for its own (docs/internals/design/backups.md#after-a-recovery). The timers are leases
 * without keys, because these survive restarts and leader changes.
 */
import { type LeaseId, leaseId } from "../base/ids.ts";
import type { KeyIndex } from "../kv/key-index.ts";
import { type Lease, NO_CHECKPOINT } from "../lease/lease.ts";
import type { Lessor } from "../lease/lessor.ts";
import { SYSTEM_USER } from "../protocol/identity.ts";
import { endsWithLease } from "../protocol/lock-keys.ts";
import type { Generation } from "./records.ts";

/** In seconds. An old leader needs this long to see the new generation in the backup target. */
const MARGIN = 5;
/** A shorter TTL waits like this one, the default of `withLock`. */
const WAITED_TTL_MIN = 10;
/** A longer TTL waits like this one, so that the timer ends. */
const WAITED_TTL_MAX = 86_400;

/** How many seconds after a recovery a lock with this TTL may be granted. */
export const lockDelayFor = (ttl: number): number => Math.min(Math.max(ttl, WAITED_TTL_MIN), WAITED_TTL_MAX) + MARGIN;

/**
 * The lease whose used time is the time since the last recovery or restore. Its id spells "lockwait". The state machine
 * depends on these values, so never change one.
 */
export const LOCK_TIMER: { readonly id: LeaseId; readonly grantedTtl: number; readonly owner: number } = {
  id: leaseId(0x6c6f_636b_7761_6974n),
  grantedTtl: lockDelayFor(Infinity),
  owner: SYSTEM_USER,
};

/** A lease that a client has granted with this id is renewable, and so is no timer. */
export function lockTimerOf(lessor: Lessor): Lease | undefined {
  const timer = lessor.lookup(LOCK_TIMER.id);
  return timer?.isRenewable === false ? timer : undefined;
}

/** The seconds that the timer has run, as of its last checkpoint. More may have passed, but never fewer. */
export function timeUsedBy({ grantedTtl, expiresAt }: Lease, { clock }: Lessor): number {
  return expiresAt === NO_CHECKPOINT ? 0 : grantedTtl - (expiresAt - clock);
}

/** Such a key may be a lock of npm's etcd3 or of tooz, whose holders ignore a failed keep-alive. */
export function hasOnePlainKey(lease: Lease, keys: KeyIndex): boolean {
  if (lease.keyCount !== 1) return false;
  const [key] = lease.keys;
  return !endsWithLease({ key: keys.nameOf(key!), lease: lease.id });
}

/** While this lease exists, no lock is granted, whatever its TTL. Its own TTL is the `lockDelay` of the recovery. */
export const lockDelayLease = (recoveryRevision: number): LeaseId => leaseId(BigInt(recoveryRevision));

export function isInLockDelay(state: { readonly lessor: Lessor; readonly generation: Generation }): boolean {
  const { recoveryRevision } = state.generation;
  return recoveryRevision !== 0 && state.lessor.lookup(lockDelayLease(recoveryRevision))?.owner === SYSTEM_USER;
}
