/** When a call of a recipe ends, and which errors it survives. */
import { StoreError } from "../base/errors.ts";
import { leading, type Shape } from "../base/validate.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { isMemberTrouble } from "../client/retry.ts";
import { Wait, type WaitOptions } from "../lock-queue/retry.ts";

export type { WaitOptions };

/** The client that a recipe works with. */
export const clientShape: Shape<ClientView> = leading("a client", "get", "txn", "watch");

const LONGEST_PAUSE_MS = 1_000;

export class Bounds extends Wait {
  readonly #client: ClientView;

  /** If `session` aborts, the call ends with `SESSION_LOST`. If the client closes, it ends with `CANCELLED`. */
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

/** Whether the same step may succeed later, here or at another member. */
export function isTemporary(error: unknown, client: ClientView): boolean {
  if (!StoreError.is(error)) return false;
  switch (error.code) {
    case "NO_LEADER":
    case "LEADER_CHANGED":
    case "TIMEOUT":
    case "DEADLINE_EXCEEDED":
    case "TOO_MANY_REQUESTS":
    // The outcome of the earlier attempt is lost, but the step can be repeated.
    case "CLIENT_EXPIRED":
    case "RESULT_NOT_KEPT":
      return true;
    default:
      // A client in the member's own process has no other member. If that member is gone, it does not come back.
      return !client.host.isInProcess && isMemberTrouble(error);
  }
}
