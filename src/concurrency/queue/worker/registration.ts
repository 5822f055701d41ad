/** A worker's session, and its key in `workers/`. The worker's claims are its own for as long as that key exists. */
import { onceAborted } from "../../../base/abort.ts";
import { StoreError } from "../../../base/errors.ts";
import type { Job } from "../../../client/open-sessions.ts";
import { awaitCleanup } from "../../../lock-queue/waiter.ts";
import type { ClientCallContext } from "../../call-context.ts";
import { closing, Session } from "../../session.ts";
import { workerName, workerValue } from "../format.ts";
import type { QueueHost } from "../host.ts";

export interface Registration {
  readonly session: Session;
  readonly worker: string;
  /** The revision of the worker's key. */
  readonly revision: number;
  /** True once the session has expired because the cluster did not respond. */
  hasMetOutage: boolean;
}

/**
 * In an outage, a session ends at its deadline. It ends earlier if its lease is revoked, and later if the event loop was
 * blocked, which may be the fault of a job.
 */
const ON_TIME_MS = 250;

/** Returns undefined if the store is full. `close()` of the client calls `interrupt`, and waits until the session is closed. */
export async function register(
  { client, format, who }: QueueHost,
  ttl: number,
  context: ClientCallContext,
  { interrupt, abandon }: Pick<Job, "interrupt" | "abandon">,
): Promise<Registration | undefined> {
  for (;;) {
    let session: Session | undefined;
    try {
      session = await context.retry((call) => Session.open(client, { ttl, ...call }));
      if (!session.startJob({ describe: () => `jobs of ${who}`, interrupt, abandon })) throw closing();
      const [{ lease }, worker] = [session, workerName(session.lease)];
      const value = workerValue(client.host.holder);
      const { revision } = await context.retry((call) =>
        client.put(format.workerKey(worker), value, { lease, ...call }),
      );
      const registration: Registration = { session, worker, revision, hasMetOutage: false };
      onceAborted(session.ended, () => {
        registration.hasMetOutage = Math.abs(client.host.clock.now() - registration.session.expiresAt) < ON_TIME_MS;
      });
      return registration;
    } catch (error) {
      if (session !== undefined) await awaitCleanup(client.host, session.close(), context.cancellation);
      if (StoreError.is(error, "NO_SPACE")) return undefined;
      if (!StoreError.is(error, "LEASE_NOT_FOUND")) throw error;
    }
  }
}
