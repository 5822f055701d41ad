/**
 * Revokes the lease of a lock whose keys `commitAndRelease` has deleted
 * (docs/internals/design/locks.md#commit-and-release). The lease blocks nobody. So its revoke waits for the client's
 * next write, and the members commit both together.
 * Each `commitAndRelease` is a write itself, so no more leases wait than the client had concurrent calls.
 */
import type { LeaseId } from "../../base/ids.ts";
import type { ClientView } from "../../client/namespace.ts";

/** The longest wait for the next write. */
const DELAY_MS = 1_000;
const REVOKE_MS = 2_000;
/** The longest wait of `close()`. If all members stop together, the revoke finds no quorum. */
const CLOSE_WAIT_MS = 200;

/** Waits for the revoke only if the client is closing. Never rejects: after an error, the lease expires by itself. */
export async function revokeEmptyLease(client: ClientView, id: LeaseId): Promise<void> {
  const { clock, sessions } = client.host;
  // A member that stops waits for its writes until their timeouts.
  const send = (): Promise<unknown> =>
    client.lease.revoke(id, { timeoutMs: sessions.isClosing ? CLOSE_WAIT_MS : REVOKE_MS }).catch(() => {});
  const briefly = (sent: Promise<unknown>): Promise<void> =>
    new Promise((resolve) => {
      const timeout = clock.after(CLOSE_WAIT_MS, resolve);
      void sent.then(() => {
        timeout.cancel();
        resolve();
      });
    });
  if (sessions.isClosing) return await briefly(send());
  let revoking: Promise<void> | undefined;
  const revoke = (): Promise<void> => {
    timer.cancel();
    unsubscribe();
    return (revoking ??= send().then(unregister));
  };
  const timer = clock.after(DELAY_MS, () => void revoke());
  timer.unref?.();
  const unsubscribe = sessions.onNextWrite(() => void revoke());
  const unregister = sessions.add({
    abort: () => sessions.addCleanup(briefly(revoke())),
    revoke: () => briefly(revoke()),
  });
}
