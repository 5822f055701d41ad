/**
 * The waiters of a lock or an election in this process. Callers with the same lease share one key in the queue, and the
 * last one to leave deletes it. If the key is deleted and written again, it has a new create revision, and belongs only
 * to the new callers.
 */
import { equalBytes, toByteString } from "../base/bytes.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import type { KeyValue, ResponseHeader } from "../protocol/key-value.ts";
import type { Compare, RangeRequest, RequestOp, TxnRequest } from "../protocol/requests.ts";
import type { RangeResult } from "../protocol/responses.ts";
import {
  countOf,
  createdAt,
  first,
  firstOf,
  isQueueKeyLost,
  type MayWaitFor,
  type QueueKey,
  type QueueResponse,
  queueOf,
  type RetryingSend,
  requireLease,
  type Send,
  withRetries,
} from "./queue.ts";
import type { CallContext, WaitOptions } from "./retry.ts";

/**
 * A caller that gives up waits at most this long for the deletion of its key. The deletion continues in the background.
 */
export const CLEANUP_TIMEOUT_MS = 5_000;

/** A key in a queue, and the callers that share it. */
interface SharedKey {
  /** The fencing token: the key's create revision. */
  readonly token: Revision;
  /** The key's mod revision, as known to these callers. */
  written: Revision;
  readonly callers: Set<QueueWaiter>;
  /**
   * True if the lease may still need the key after these callers have left: the key existed before they came, or one of
   * them acquired the lock and its call has finished. While such a key is first in the queue, a caller that gives up
   * does not delete it.
   */
  isKept: boolean;
}

/** One caller that uses a key. */
export interface QueueWaiter {
  readonly queueKey: QueueKey;
  readonly sharedKey: SharedKey;
}

/** A caller that wants the lock or the leadership. */
export interface QueueCaller {
  /** Cancelled when the caller gives up. */
  readonly context: CallContext;
  /**
   * After a lost response, the lease may have a key with this caller's value in the queue. Returns whether this caller
   * created the key with this create revision. Default: true.
   */
  readonly hasCreated?: ((token: Revision) => boolean) | undefined;
  /**
   * Creates a context for steps that must finish even if the caller gives up. An abandoned key would block the queue.
   */
  readonly detached: (options?: WaitOptions) => CallContext;
  readonly send: Send;
  /** Sends the request that deletes the key, even if the caller has lost its permission by then. Default: `send`. */
  readonly sendCleanup?: Send | undefined;
  /**
   * Waits until the key with this create revision is first, and throws like `waitUntilFirst`. `entered` is the header
   * of the last response, which confirmed the key.
   */
  readonly awaitTurn: (token: Revision, entered: ResponseHeader) => Promise<ResponseHeader>;
  /** Checks the first key of the queue, if the caller has read it. Default: `requireLease`. */
  readonly mayWaitFor?: MayWaitFor | undefined;
  /**
   * Revokes the lease, which also deletes the key. Resolves with true if the lease is revoked. Absent if other callers
   * may use the lease.
   */
  readonly revoke?: (() => Promise<boolean>) | undefined;
  /** Called when the caller's key is in the queue. */
  readonly entered?: (waiter: QueueWaiter) => void;
}

export interface Acquisition {
  readonly waiter: QueueWaiter;
  /** The header of the response that confirmed that the caller holds the lock or is the leader. */
  readonly header: ResponseHeader;
}

interface Entered extends Acquisition {
  /** The first key of the queue. A new waiter has only counted the keys. */
  readonly oldest: KeyValue | undefined;
  readonly isFirst: boolean;
}

interface QueueKeyState {
  sharedKey: SharedKey | undefined;
  /**
   * Serializes the entering and leaving of callers with one lease, so that no caller joins a key that is being deleted.
   */
  last: Promise<unknown>;
  steps: number;
}

/** Resumes with the key that an earlier call got. The key is deleted when the new caller leaves. */
export function resumed(queueKey: QueueKey, token: Revision): QueueWaiter {
  return { queueKey, sharedKey: { token, written: token, callers: new Set(), isKept: false } };
}

export class Waiters {
  readonly #states = new Map<string, QueueKeyState>();

  /**
   * Enters the queue and waits for the lock or the leadership. On failure, deletes the key, unless its lease may still
   * need it. If the key may remain, and its lease may hold the lock or the leadership, the outcome of the error is
   * "unknown".
   */
  async take(queueKey: QueueKey, value: Uint8Array, caller: QueueCaller): Promise<Acquisition> {
    const acquisition = await this.#take(queueKey, value, caller, true);
    return acquisition!;
  }

  /** Like `take`, but leaves the queue and returns `undefined` if another lease holds the lock or the leadership. */
  tryTake(queueKey: QueueKey, value: Uint8Array, caller: QueueCaller): Promise<Acquisition | undefined> {
    return this.#take(queueKey, value, caller, false);
  }

  async #take(
    queueKey: QueueKey,
    value: Uint8Array,
    caller: QueueCaller,
    waits: boolean,
  ): Promise<Acquisition | undefined> {
    const giveUp = async (waiter: QueueWaiter): Promise<boolean> => {
      using detached = caller.detached();
      return await this.#giveUp(waiter, withRetries(detached, caller.sendCleanup ?? caller.send));
    };
    caller.context.throwIfEnded();
    // Entering has its own context: if the caller gives up, only the response shows whether there is a key to delete.
    const detached = caller.detached();
    const entering = this.#enter(queueKey, value, waits, withRetries(detached, caller.send), caller.hasCreated);
    entering.catch(() => {}).finally(() => detached[Symbol.dispose]());
    let entered: Entered | undefined;
    try {
      entered = await caller.context.until(entering);
      const { waiter, oldest, isFirst } = entered;
      caller.entered?.(waiter);
      if (isFirst) return entered;
      const { mayWaitFor = requireLease } = caller;
      mayWaitFor(queueKey, oldest);
      if (waits) return { waiter, header: await caller.awaitTurn(waiter.sharedKey.token, entered.header) };
      if (await caller.context.until(giveUp(waiter))) return undefined;
    } catch (error) {
      if (!StoreError.is(error)) throw error;
      if (isQueueKeyLost(error)) {
        if (entered !== undefined) this.drop(entered.waiter);
        await caller.revoke?.();
        throw error;
      }
      detached.abandon();
      using cleanupTimeout = caller.detached({ timeoutMs: CLEANUP_TIMEOUT_MS });
      const isRolledBack =
        caller.revoke?.() ??
        entering.then(
          ({ waiter }) => giveUp(waiter),
          (reason) => StoreError.is(reason) && reason.outcome === "rejected",
        );
      throw forCaller(error, (await cleanupTimeout.until(isRolledBack).catch(() => false)) ? "rejected" : "unknown");
    }
    // The key was kept because it is now first in the queue. So try again.
    return this.#take(queueKey, value, caller, waits);
  }

  /** Enters the queue, or joins the key that the lease already has in it. */
  #enter(
    queueKey: QueueKey,
    value: Uint8Array,
    waits: boolean,
    sendWithRetries: RetryingSend,
    hasCreated: NonNullable<QueueCaller["hasCreated"]> = () => true,
  ): Promise<Entered> {
    const { prefix, key, lease } = queueKey;
    const put: RequestOp = { kind: "put", key, value, lease };
    return this.#step(queueKey, async (state) => {
      for (;;) {
        const entered = await sendWithRetries<TxnRequest>({
          kind: "txn",
          compare: [createdAt(key, 0)],
          // Finding the oldest key visits the whole queue, on every member. Counting the keys does not.
          success: [put, waits ? countOf(prefix) : first(prefix)],
          failure: [{ kind: "range", key }, first(prefix)],
        });
        const { succeeded, results } = entered.result;
        const found = succeeded ? undefined : firstOf(results[0]);
        let { header } = entered;
        const token = found?.createRevision ?? header.revision;
        const oldest = firstOf(results[1]);
        const isFirst = (results[1] as RangeResult).count === 1 || oldest?.createRevision === token;
        const known = state.sharedKey?.token === token ? state.sharedKey : undefined;
        // After a lost response, the key may be this caller's own. A different value shows that another process created
        // it.
        const isOwn = found?.modRevision === token && equalBytes(found.value, value) && hasCreated(token);
        const isCreator = found === undefined || (entered.isRetried && isOwn);
        const sharedKey = known ?? {
          token,
          written: found?.modRevision ?? token,
          callers: new Set<QueueWaiter>(),
          isKept: !isCreator,
        };
        if (!isCreator && (known === undefined || !isFirst || !equalBytes(found.value, value))) {
          // Write the key again. If an earlier call of this lease gives up, it sees the new revision and keeps the key.
          const written = await sendWithRetries<TxnRequest>({
            ...{ kind: "txn", compare: [createdAt(key, token)], success: [put], failure: [] },
          });
          // The key was deleted in the meantime, so enter again, at the end of the queue.
          if (!written.result.succeeded) continue;
          header = written.header;
          sharedKey.written = header.revision;
        }
        const waiter: QueueWaiter = { queueKey, sharedKey };
        sharedKey.callers.add(waiter);
        state.sharedKey = sharedKey;
        return { waiter, header, oldest, isFirst };
      }
    });
  }

  /**
   * Removes the caller, and deletes the key unless another caller shares it. Returns true if the key still existed.
   *
   * If a response was lost, the key may be gone because an earlier attempt deleted it. `isAlive` says that the session
   * is still alive. In that case, the key existed until that attempt.
   */
  async leave(waiter: QueueWaiter, sendWithRetries: RetryingSend, isAlive: boolean): Promise<boolean> {
    const { key } = waiter.queueKey;
    const removed = await this.#leave(waiter, sendWithRetries, ({ token }) => ({
      ...{ kind: "txn", compare: [createdAt(key, token)], success: [{ kind: "deleteRange", key }], failure: [] },
    }));
    if (removed !== undefined) return removed.result.succeeded || (removed.isRetried && isAlive);
    const { result } = await sendWithRetries<RangeRequest>({ kind: "range", key });
    return result.kvs[0]?.createRevision === waiter.sharedKey.token;
  }

  /**
   * Called when a caller gives up. Returns false if the key is kept because the lease may have acquired the lock
   * through another call.
   */
  async #giveUp(waiter: QueueWaiter, sendWithRetries: RetryingSend): Promise<boolean> {
    const { key, prefix } = waiter.queueKey;
    const left = await this.#leave(waiter, sendWithRetries, ({ token, written, isKept }) => {
      const asWritten: Compare = { key, result: "equal", target: "mod", modRevision: written };
      const success: readonly RequestOp[] = [{ kind: "deleteRange", key }];
      const remove: TxnRequest = { kind: "txn", compare: [createdAt(key, token), asWritten], success, failure: [] };
      if (!isKept) return remove;
      // If no key is older, the lease holds the lock or the leadership, and needs its key.
      const isFirst = { ...queueOf(prefix), result: "greater", target: "create", createRevision: token - 1 } as const;
      return { kind: "txn", compare: [createdAt(key, token), isFirst], success: [], failure: [remove] };
    });
    return !(waiter.sharedKey.isKept && left?.result.succeeded === true);
  }

  /** Removes the caller, but leaves the key to its lease. */
  keep(waiter: QueueWaiter): void {
    waiter.sharedKey.isKept = true;
    this.drop(waiter);
  }

  /** Removes the caller without a request. Its key is already deleted, or is still needed. */
  drop(waiter: QueueWaiter): void {
    waiter.sharedKey.callers.delete(waiter);
    this.#forget(toByteString(waiter.queueKey.key));
  }

  /** Returns the response to `removal`. If other callers still share the key, keeps it and returns `undefined`. */
  #leave(
    waiter: QueueWaiter,
    sendWithRetries: RetryingSend,
    removal: (sharedKey: SharedKey) => TxnRequest,
  ): Promise<QueueResponse<TxnRequest> | undefined> {
    const { queueKey, sharedKey } = waiter;
    return this.#step(queueKey, async (state) => {
      const { callers } = sharedKey;
      if (callers.size > (callers.has(waiter) ? 1 : 0)) {
        callers.delete(waiter);
        return undefined;
      }
      const removed = await sendWithRetries(removal(sharedKey));
      callers.delete(waiter);
      if (state.sharedKey === sharedKey) state.sharedKey = undefined;
      return removed;
    });
  }

  async #step<T>({ key }: QueueKey, step: (state: QueueKeyState) => Promise<T>): Promise<T> {
    const name = toByteString(key);
    const state = this.#states.get(name) ?? { sharedKey: undefined, last: Promise.resolve(), steps: 0 };
    this.#states.set(name, state);
    const done = state.last.then(() => step(state));
    state.last = done.catch(() => {});
    state.steps += 1;
    try {
      return await done;
    } finally {
      state.steps -= 1;
      this.#forget(name);
    }
  }

  #forget(name: string): void {
    const state = this.#states.get(name);
    if (state?.steps === 0 && (state.sharedKey?.callers.size ?? 0) === 0) this.#states.delete(name);
  }
}
