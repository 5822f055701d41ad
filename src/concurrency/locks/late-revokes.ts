/**
 * Revokes the leases of locks after a long outage (docs/internals/design/locks.md#after-an-outage). A new leader renews
 * all leases, so their keys would block their queues for one more TTL. A late revoke is safe, because no call reuses a
 * lease.
 */

import type { LeaseId } from "../../base/ids.ts";
import type { ClientView } from "../../client/namespace.ts";
import type { Clock } from "../../platform/clock.ts";
import { isRetryable } from "../call-context.ts";
import { perClient } from "../per-client.ts";

const RETRY_FOR_MS = 600_000;
const ATTEMPT_MS = 2_000;
const PAUSE_MS = 100;
const DIAL_BACKOFF_MS = 500;
/** How many revokes are sent together, once one has got a response. */
const BATCH = 256;

/** The leases of each client, and until when each is retried. */
const revokesOf = perClient(() => ({ leases: new Map<LeaseId, number>(), isRunning: false }));

/** Neither `close()` nor the exit of the process waits for this. */
export function revokeLate(client: ClientView, lease: LeaseId): void {
  const revokes = revokesOf(client);
  const leases = revokes.leases.set(lease, client.host.clock.now() + RETRY_FOR_MS);
  if (revokes.isRunning) return;
  revokes.isRunning = true;
  void revokeAll(client, leases);
}

/** During the outage, only one revoke is in flight, however many leases wait. Never rejects. */
async function revokeAll(client: ClientView, leases: Map<LeaseId, number>): Promise<void> {
  const { clock } = client.host;
  /** Returns false if the lease needs a retry. */
  const revoke = async (lease: LeaseId): Promise<boolean> => {
    try {
      await client.lease.revoke(lease, { timeoutMs: ATTEMPT_MS });
    } catch (error) {
      if (isRetryable(error, client)) return false;
    }
    leases.delete(lease);
    return true;
  };
  for (let isAvailable = false; leases.size > 0;) {
    if (!isAvailable) await pause(clock, PAUSE_MS);
    if (isAvailable || (await dialOrBackOff(client))) {
      const batch: readonly LeaseId[] = [...leases.keys()].slice(0, isAvailable ? BATCH : 1);
      isAvailable = !(await Promise.all(batch.map(revoke))).includes(false);
    }
    for (const [lease, until] of leases) if (until <= clock.now()) leases.delete(lease);
  }
  revokesOf(client).isRunning = false;
}

/**
 * Returns false if no member is reachable. A revoke would redial until its timeout, and its last dial would outlast the
 * pause. The backoff is longer than the dial, so that the pauses of several clients overlap.
 */
async function dialOrBackOff(client: ClientView): Promise<boolean> {
  const { clock, dial } = client.host;
  const startedAt = clock.now();
  try {
    await dial?.();
  } catch (error) {
    // The revoke gets the same error, and gives up.
    if (!isRetryable(error, client)) return true;
    await pause(clock, Math.max(DIAL_BACKOFF_MS, 2 * (clock.now() - startedAt)));
    return false;
  }
  return true;
}

/** If the process has nothing else to do, it exits here. */
function pause(clock: Clock, ms: number): Promise<void> {
  return new Promise((resolve) => clock.after(ms, resolve).unref?.());
}
