/** When a replica of `withShards` gives up a shard that it still lists (docs/internals/design/locks.md#shards). */
import type { Abortable } from "../../base/abort.ts";
import { exponentialBackoff } from "../../base/backoff.ts";
import type { ClientView } from "../../client/namespace.ts";
import type { CallContext } from "../../lock-queue/retry.ts";
import { lockStatus } from "../locks/status.ts";

const FIRST_POLL_MS = 20;

export interface Handover {
  /** The name of the shard's lock. */
  readonly name: Uint8Array;
  readonly ttlMs: number;
  /**
   * Aborted, unless only lists have changed. Then the shard stays for one TTL, because a list that keeps changing would
   * otherwise abort each of its runs.
   */
  readonly replicasChanged: Abortable;
}

/**
 * Resolves when a successor waits for the lock. In a full store, no successor can enter the queue, and the shard would have
 * no owner. Throws if the context ends.
 */
export async function awaitSuccessor(
  client: ClientView,
  context: CallContext,
  { name, ttlMs, replicasChanged }: Handover,
): Promise<void> {
  await context.pause(ttlMs, replicasChanged);
  for (let polls = 0; ; polls++) {
    const { waiters } = await context.retry((call) => lockStatus(client, name, call));
    if (waiters.length > 0) return;
    // The shard runs meanwhile, so a late poll costs no work. A holder reads its own key as often as this.
    await context.pause(exponentialBackoff(FIRST_POLL_MS, polls, ttlMs / 3));
  }
}
