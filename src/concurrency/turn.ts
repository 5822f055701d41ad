/**
 * How a client waits until its key is first in a queue (docs/internals/decisions/0044). It sends the long poll
 * `awaitTurn`, and the member responds as soon as it has applied the release. etcd has no such request. There the
 * client reads the queue, and watches the key before its own.
 */
import { StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import type { ClientView } from "../client/namespace.ts";
import { isUnsupported } from "../client/retry.ts";
import {
  type AwaitedKey,
  nameOf,
  type QueueKey,
  requireSameName,
  type Send,
  throwKeyLost,
  waitUntilFirst,
  withRetries,
} from "../lock-queue/queue.ts";
import type { CallContext } from "../lock-queue/retry.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { Confirmation } from "./ownership.ts";
import type { Session } from "./session.ts";

/** The longest poll. A waiter on a partitioned member fails over when its next poll gets no response. */
const POLL_MS_MAX = 5_000;
/**
 * The maximum number of long polls of one client. A connection allows 16,384 calls, and releases and keep-alives need
 * some of them. Further waiters send short polls.
 */
const LONG_POLLS_MAX = 12_288;
const SHORT_POLL_PAUSE_MS = 500;

/** A key that waits in a queue. */
export interface Turn {
  readonly session: Session;
  readonly queueKey: QueueKey;
  /** The key's create revision. */
  readonly token: Revision;
  /** The latest response that confirmed the key. */
  readonly confirmation: Confirmation;
  /** Cancelled when the caller gives up, or the session ends. */
  readonly context: CallContext;
}

export interface Notice extends Confirmation {
  readonly header: ResponseHeader;
}

/**
 * Resolves when the key is first in its queue. The caller must then check that the session is alive, because a notice
 * may be late. Throws the errors of `waitUntilFirst`.
 */
export async function awaitTurn(turn: Turn): Promise<Notice> {
  const { client } = turn.session;
  const { locks } = client.host.sessions;
  try {
    if (!locks.isOnEtcd) return await poll(turn);
  } catch (error) {
    if (!isUnsupported(error) && !StoreError.is(error, "TOO_MANY_KEYS")) throw error;
    locks.isOnEtcd ||= StoreError.is(error, "NOT_SUPPORTED_BY_ETCD");
  }
  const { queueKey, token, context } = turn;
  // The last request confirms the key.
  let sentAt = 0;
  const send: Send = (request, call) => {
    sentAt = client.host.clock.now();
    return client.request(request, call);
  };
  const waitForDeletion = (awaited: readonly AwaitedKey[]) => deletion(client, awaited, context);
  const header = await waitUntilFirst(queueKey, token, withRetries(context, send), waitForDeletion, requireSameName);
  return { header, revision: header.revision, sentAt };
}

/**
 * A notice shows that no older key is left. It does not show that the waiter's own key still exists, because the member
 * may be stale. So the polls also confirm the key with a linearizable read, as often as a holder does.
 */
async function poll({ session, queueKey, token, confirmation, context }: Turn): Promise<Notice> {
  const { client, ttl } = session;
  const { clock, timeoutMs, sessions } = client.host;
  const { locks } = sessions;
  const intervalMs = Math.min((ttl * 1_000) / 3, POLL_MS_MAX);
  const [name, lease] = [nameOf(queueKey), queueKey.lease];
  let confirmedAt = confirmation.sentAt;
  let isFirstPoll = true;
  for (;;) {
    const isLong = locks.longPolls < LONG_POLLS_MAX;
    const { header, result } = await context.retry(async ({ signal }) => {
      const sentAt = clock.now();
      // The key has just been written, so the first poll saves the round trip of a linearizable read.
      const serializable = isFirstPoll && sentAt < confirmedAt + intervalMs;
      isFirstPoll = false;
      const waitMs = isLong ? Math.ceil(serializable ? confirmedAt + intervalMs - sentAt : intervalMs) : 0;
      locks.longPolls += Number(isLong);
      try {
        const request = { kind: "awaitTurn", name, lease, token, waitMs, serializable } as const;
        const response = await client.send(request, { signal, timeoutMs: waitMs + timeoutMs });
        if (!serializable) confirmedAt = sentAt;
        return response;
      } finally {
        locks.longPolls -= Number(isLong);
      }
    });
    if (result.state === "deleted") {
      await throwKeyLost(
        queueKey,
        withRetries(context, (request, call) => client.request(request, call)),
      );
    }
    requireSameName(queueKey, result.foreign);
    // After a late notice, the holder would have no time to confirm its key again. So it asks once more.
    const isRecent = clock.now() < confirmedAt + (2 * ttl * 1_000) / 3;
    if (result.state === "first" && isRecent) return { header, revision: header.revision, sentAt: confirmedAt };
    if (!isLong) await context.pause(SHORT_POLL_PAUSE_MS);
  }
}

function deletion(
  client: ClientView,
  awaited: readonly AwaitedKey[],
  context: CallContext,
): Promise<Uint8Array | undefined> {
  return context.retry(async ({ signal }) => {
    const watches = awaited.map(({ from, key }) => client.watch(key, { startRevision: from, noPut: true, signal }));
    try {
      return await Promise.race(
        watches.map(async (watch, i) => {
          for await (const { events } of watch) if (events.length > 0) return awaited[i]!.key;
          return undefined;
        }),
      );
    } catch (error) {
      if (StoreError.is(error, "COMPACTED")) return undefined;
      throw error;
    } finally {
      for (const watch of watches) void watch.close();
    }
  });
}
