/** The call context of the concurrency primitives: what cancels a call, and which errors it retries. */
import { StoreError } from "../base/errors.ts";
import { leading, type Shape } from "../base/validate.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { isMemberTrouble } from "../client/retry.ts";
import { Wait, type WaitOptions } from "../lock-queue/retry.ts";

export type { WaitOptions };

/** Validates the client that is passed to a concurrency primitive. */
export const clientShape: Shape<ClientView> = leading("a client", "get", "txn", "watch");

const LONGEST_PAUSE_MS = 1_000;

export class Bounds extends Wait {
  readonly #client: ClientView;

  /** If `session` aborts, the call fails with `SESSION_LOST`. If the client closes, it fails with `CANCELLED`. */
  constructor(client: ClientView, options: WaitOptions, session?: AbortSignal) {
    const { clock, random, closed } = client.host;
    const pauseMs = (attempts: number): number =>
      Math.min(LONGEST_PAUSE_MS, 50 * 2 ** Math.min(attempts, 6)) * (0.5 + random.next() / 2);
    super({ clock, isTemporary: (error) => isTemporary(error, client), pauseMs }, options, session, closed);
    this.#client = client;
  }

  override persist<T>(attempt: (call: { readonly signal: AbortSignal }) => Promise<T>): Promise<T> {
    const { clock, closed } = this.#client.host;
    return closed.aborted ? rejectYielding(clock, closed.reason) : super.persist(attempt);
  }
}

/** Whether a retry of the same step may succeed, on this member or another. */
export function isTemporary(error: unknown, client: ClientView): boolean {
  if (!StoreError.is(error)) return false;
  switch (error.code) {
    case "NO_LEADER":
    case "LEADER_CHANGED":
    case "TIMEOUT":
    case "DEADLINE_EXCEEDED":
    case "TOO_MANY_REQUESTS":
    // The outcome of the earlier attempt is lost, but the step is idempotent.
    case "CLIENT_EXPIRED":
    case "RESULT_NOT_KEPT":
      return true;
    default:
      // An in-process client has no other member to fail over to, and a stopped embedded member does not come back.
      return !client.host.isInProcess && isMemberTrouble(error);
  }
}
