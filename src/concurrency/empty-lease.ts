/**
 * Revokes the lease of a lock whose keys `commitAndRelease` has deleted (docs/internals/decisions/0090). The lease blocks
 * nobody. So its revoke waits for the client's next write, and the members commit both together.
 */
import type { LeaseId } from "../base/ids.ts";
import type { ClientView } from "../client/namespace.ts";

/** The longest wait for the next write. */
const DELAY_MS = 1_000;
/** `close()` waits for a revoke in flight, so its timeout is short. */
const REVOKE_MS = 2_000;

/** Waits for the revoke only if the client is closing. Never rejects: after an error, the lease expires by itself. */
export async function revokeEmptyLease(client: ClientView, id: LeaseId): Promise<void> {
  const { clock, sessions } = client.host;
  const send = (): Promise<unknown> => client.lease.revoke(id, { timeoutMs: REVOKE_MS }).catch(() => {});
  if (sessions.isClosing) return void (await send());
  let revoking: Promise<void> | undefined;
  const revoke = (): Promise<void> => {
    timer.cancel();
    unsubscribe();
    return (revoking ??= send().then(unregister));
  };
  const timer = clock.after(DELAY_MS, revoke);
  timer.unref?.();
  const unsubscribe = sessions.onNextWrite(revoke);
  const unregister = sessions.add({ abort: () => sessions.addCleanup(revoke()), revoke });
}
