/** The call context of the concurrency primitives: what cancels a call, and which errors it retries. */
import type { Abortable } from "../base/abort.ts";
import { exponentialBackoff, withJitter } from "../base/backoff.ts";
import { messageOf, StoreError } from "../base/errors.ts";
import { quoted } from "../base/printable.ts";
import { firstArgument, type Schema } from "../base/validate.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { shouldFailOver } from "../client/retry.ts";
import type { QueueKind } from "../lock-queue/queue.ts";
import { CallContext, type ContextOptions, type RetryPolicy, type WaitOptions } from "../lock-queue/retry.ts";
import type { Clock } from "../platform/clock.ts";

export type { WaitOptions };

/** Validates the client that is passed to a concurrency primitive. */
export const clientSchema: Schema<ClientView> = firstArgument("a client", "get", "txn", "watch");

/** Names a lock or an election in a message. */
export function queueText(kind: QueueKind, names: readonly Uint8Array[]): string {
  return `the ${kind} ${names.map(quoted).join(", ")}`;
}

const MAX_BACKOFF_MS = 1_000;

class ClientRetryPolicy implements RetryPolicy {
  readonly clock: Clock;
  readonly #client: ClientView;

  constructor(client: ClientView) {
    this.clock = client.host.clock;
    this.#client = client;
  }

  isRetryable(error: unknown): boolean {
    return isRetryable(error, this.#client);
  }

  lostQuorumSince(time: number): StoreError | undefined {
    return this.#client.host.lostQuorumSince?.(time);
  }

  backoffMs(attempts: number): number {
    return withJitter(exponentialBackoff(50, attempts, MAX_BACKOFF_MS), this.#client.host.random.next());
  }
}

export class ClientCallContext extends CallContext {
  readonly #client: ClientView;
  #noSpaceErrors = 0;

  /**
   * If an owner aborts, the call fails with its reason: for a session, that is `SESSION_LOST`. If the client closes, the
   * call fails with `CANCELLED`.
   */
  constructor(client: ClientView, options: ContextOptions, ...owners: (Abortable | undefined)[]) {
    super(new ClientRetryPolicy(client), options, ...owners, client.host.closed);
    this.#client = client;
  }

  override retryWithoutSignal<T>(attempt: () => Promise<T>): Promise<T> {
    const { clock, closed } = this.#client.host;
    return closed.aborted ? rejectYielding(clock, closed.reason) : super.retryWithoutSignal(attempt);
  }

  /** Backs off after a `NO_SPACE`, and warns of the first one. `who` names the caller. Throws if the context ends. */
  async waitForSpace(who: string, error: StoreError): Promise<void> {
    if (++this.#noSpaceErrors === 1)
      this.#client.host.warn(`${who} waits until the store has space: ${error.message}`, "no space", who);
    await this.backoff(error, this.#noSpaceErrors);
  }

  /** Repeats `attempt` for as long as it fails with `NO_SPACE`. */
  async retryWhileFull<T>(who: string, attempt: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!StoreError.is(error, "NO_SPACE")) throw error;
        await this.waitForSpace(who, error);
      }
    }
  }
}

/** A caller that only tries has no holder to wait for. So it times out like a request, and does not wait out an outage. */
export function timeoutOf(client: ClientView, { timeoutMs }: WaitOptions, waits: boolean): number | undefined {
  return waits ? timeoutMs : (timeoutMs ?? client.host.timeoutMs);
}

/** Whether a retry of the same step may succeed, on this member or another. */
export function isRetryable(error: unknown, client: ClientView): boolean {
  if (!StoreError.is(error)) return false;
  switch (error.code) {
    case "NO_LEADER":
    case "LEADER_CHANGED":
    case "TIMEOUT":
    case "DEADLINE_EXCEEDED":
    case "TOO_MANY_REQUESTS":
    // The outcome of the earlier attempt is lost, but the step is idempotent.
    case "CLIENT_SESSION_EXPIRED":
    case "RESULT_EVICTED":
      return true;
    default:
      // A stopped embedded member does not come back.
      return client.host.canFailOver() && shouldFailOver(error);
  }
}

/** Warns that a background task has failed. The application knows already if its client has closed, or its member has stopped. */
export function warnOfFailure(client: ClientView, kind: string, what: string, error: unknown, subject?: string): void {
  if (error === undefined || StoreError.is(error, "CANCELLED") || StoreError.is(error, "STOPPED")) return;
  client.host.warn(`${what}: ${messageOf(error)}`, kind, subject);
}
