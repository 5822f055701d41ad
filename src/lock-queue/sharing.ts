/**
 * Which keys of a queue hold the lock (docs/internals/decisions/0046). The key of a reader or of a semaphore has a mark
 * at the start of its value. Every other key is exclusive, including the keys of etcd's clients.
 *
 * The rule looks only at older keys, and those can only disappear. So a holder stays a holder until its own key is
 * deleted.
 */
import { decodeUtf8, encodeUtf8 } from "../base/bytes.ts";
import { malformedRequest } from "../base/errors.ts";
import type { KeyValue } from "../protocol/key-value.ts";

/** How many keys may hold a lock together: a semaphore's number, `READERS`, or `undefined` for an exclusive lock. */
export type Permits = number | undefined;

/** A read lock is a semaphore without a limit. */
export const READERS: number = Infinity;

const MARK = /^\[(?:read|semaphore ([1-9]\d{0,15}))\] /;
/** No mark is longer. */
const MARK_BYTES = 32;

/** The value of a key in the queue, such as `[semaphore 3] 4312@web-7`. */
export function queueValueOf(holder: string, permits: Permits): Uint8Array {
  if (permits === undefined) return encodeUtf8(holder);
  return encodeUtf8(`[${permits === READERS ? "read" : `semaphore ${permits}`}] ${holder}`);
}

export function permitsOf(value: Uint8Array): Permits {
  const mark = MARK.exec(String.fromCharCode(...value.subarray(0, MARK_BYTES)));
  if (mark === null) return undefined;
  return mark[1] === undefined ? READERS : Number(mark[1]);
}

/**
 * Returns how many keys at the front of a queue hold the lock. `queue` has the oldest key first. No key overtakes a
 * waiter, so a writer that waits keeps later readers out.
 */
export function countHolders(queue: Iterable<{ readonly permits: Permits }>): number {
  let count = 0;
  let shared: Permits;
  for (const { permits } of queue) {
    if (count === 0) shared = permits;
    else if (permits !== shared || count >= (shared ?? 1)) break;
    count += 1;
  }
  return count;
}

/** Throws `INVALID_REQUEST` if `oldest`, which holds the lock, shares it with another number of permits. */
export function requireSamePermits(prefix: Uint8Array, permits: Permits, oldest: KeyValue | undefined): void {
  if (permits === undefined || oldest === undefined) return;
  const held = permitsOf(oldest.value);
  if (held === undefined || held === permits) return;
  const holder = decodeUtf8(oldest.value).replace(MARK, "");
  throw malformedRequest(
    `${holder} holds "${decodeUtf8(prefix.subarray(0, -1))}" as ${describe(held)}, but this call asks for ` +
      `${describe(permits)}: all holders of a name must agree on the number of permits`,
  );
}

function describe(permits: number): string {
  return permits === READERS ? "a read lock" : `a semaphore with ${permits} permit${permits === 1 ? "" : "s"}`;
}
