/**
 * Detects when another client deletes a key that a session relies on. The lease does not show this, because it stays
 * alive.
 *
 * A watch reports the change immediately. But a watch can stall without an error, for example on a partitioned member.
 * So a linearizable read also confirms the key three times per TTL (docs/internals/design/locks.md#holders).
 */
import { type Abortable, Cancellation } from "../base/abort.ts";
import { StoreError } from "../base/errors.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { ClientCallContext } from "./call-context.ts";
import type { Session } from "./session.ts";

const RETRY_MS = 100;
/** A read times out after a third of the TTL, capped at this value, so that there is time to try another member. */
const READ_MS_MAX = 5_000;

export interface FollowedKey {
  readonly key: Uint8Array;
  /** A revision at which the key was in the expected state. */
  readonly revision: number;
  /** When the request that showed this was sent. Default: now. */
  readonly confirmedAt?: number | undefined;
  /** Whether the key, if it exists, is in the expected state. */
  readonly isOurs: (kv: KeyValue) => boolean;
  /** Called after each read that found the key in the expected state, with the time at which the read was sent. */
  readonly confirmed?: (sentAt: number) => void;
  /** Called once, when the key is deleted or no longer in the expected state. */
  readonly lost: () => void;
}

/** Monitors the key until it is lost, or until `stop` aborts. Never rejects. */
export async function followKey({ client, ttl }: Session, stop: Abortable, followed: FollowedKey): Promise<void> {
  using context = new ClientCallContext(client, {}, stop);
  const { key, isOurs } = followed;
  const { clock } = client.host;
  const { signal } = context;
  const intervalMs = (ttl * 1_000) / 3;
  let isWatching = false;
  /** Aborts if the watch has missed events since the last read was sent. */
  let missed = new Cancellation();

  const check = (kv: KeyValue | undefined): void => {
    if (signal.aborted || (kv !== undefined && isOurs(kv))) return;
    context.end(new StoreError("CANCELLED"));
    followed.lost();
  };
  const watch = async (after: number): Promise<void> => {
    isWatching = true;
    try {
      for await (const { events } of client.watch(key, { startRevision: after + 1, signal })) {
        for (const { type, kv } of events) check(type === "put" ? kv : undefined);
      }
    } catch (error) {
      // The next read shows what was missed, and starts a new watch. After other errors, it keeps its schedule,
      // because the new watch could fail again at once.
      if (StoreError.is(error, "COMPACTED")) missed.abort(() => error);
    }
    isWatching = false;
  };
  // Not inside the loop, whose variables would keep the response alive during the pause, and with it a slab.
  const read = async (sentAt: number): Promise<void> => {
    const call = { signal, timeoutMs: Math.min(intervalMs, READ_MS_MAX) };
    // Not `keysOnly`: etcd 3.7 then omits the lease.
    const { header, result } = await client.request({ kind: "range", key }, call, "urgent");
    check(result.kvs[0]);
    if (signal.aborted) return;
    followed.confirmed?.(sentAt);
    if (!isWatching) void watch(header.revision);
  };

  void watch(followed.revision);
  let readAt = (followed.confirmedAt ?? clock.now()) + intervalMs;
  for (;;) {
    await context.pause(readAt - clock.now(), missed);
    if (signal.aborted) return;
    missed = new Cancellation();
    const sentAt = clock.now();
    try {
      await read(sentAt);
      readAt = sentAt + intervalMs;
    } catch (error) {
      readAt = clock.now() + (StoreError.is(error, "PERMISSION_DENIED") ? intervalMs : RETRY_MS);
    }
  }
}
