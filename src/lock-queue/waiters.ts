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
import {
  type Ask,
  asking,
  createdAt,
  type Deletion,
  first,
  firstOf,
  isQueueKeyLost,
  type MayWaitFor,
  type QueueKey,
  type QueueResponse,
  queueOf,
  requireLease,
  type Send,
  waitUntilFirst,
} from "./queue.ts";
import type { Wait, WaitOptions } from "./retry.ts";

/**
 * A caller that gives up waits at most this long for the deletion of its key. The deletion continues in the background.
 */
export const TIDY_MS = 5_000;

/** A key in a queue, and the callers that share it. */
interface SharedKey {
  /** The key's create revision. */
  readonly token: Revision;
  /** The key's mod revision, as known to these callers. */
  written: Revision;
  readonly callers: Set<Stay>;
  /**
   * True if the lease may still need the key after these callers have left: the key existed before they came, or one of
   * them acquired the lock and its call has finished. While such a key is first in the queue, a caller that gives up
   * does not delete it.
   */
  isKept: boolean;
}

/** One caller that uses a key. */
export interface Stay {
  readonly queueKey: QueueKey;
  readonly sharedKey: SharedKey;
}

/** A caller that wants the lock or the leadership. */
export interface QueueCaller {
  /** Cancelled when the caller gives up. */
  readonly wait: Wait;
  /**
   * After a lost response, the lease may have a key with this caller's value in the queue. Returns whether this caller
   * created the key with this create revision. Default: true.
   */
  readonly hasCreated?: ((token: Revision) => boolean) | undefined;
  /**
   * Creates a context for steps that must finish even if the caller gives up. An abandoned key would block the queue.
   */
  readonly lasting: (options?: WaitOptions) => Wait;
  readonly send: Send;
  /** Sends the request that deletes the key, even if the caller has lost its permission by then. Default: `send`. */
  readonly tidy?: Send | undefined;
  readonly deletion: Deletion;
  /** Default: `requireLease`. */
  readonly mayWaitFor?: MayWaitFor | undefined;
  /**
   * Revokes the lease, which also deletes the key. Resolves with true if the lease is revoked. Absent if other callers
   * may use the lease.
   */
  readonly revoke?: (() => Promise<boolean>) | undefined;
  /** Called when the caller's key is in the queue. */
  readonly entered?: (stay: Stay) => void;
}

export interface Turn {
  readonly stay: Stay;
  /** The header of the response that confirmed that the caller holds the lock or is the leader. */
  readonly header: ResponseHeader;
}

interface Entered extends Turn {
  /** The first key of the queue. A new candidate has not read the queue yet. */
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
export function resumed(queueKey: QueueKey, token: Revision): Stay {
  return { queueKey, sharedKey: { token, written: token, callers: new Set(), isKept: false } };
}

export class Waiters {
  readonly #present = new Map<string, QueueKeyState>();

  /**
   * Enters the queue and waits for the lock or the leadership. On failure, deletes the key, unless its lease may still
   * need it. If the key may remain, and its lease may hold the lock or the leadership, the outcome of the error is
   * "unknown".
   */
  async take(queueKey: QueueKey, value: Uint8Array, caller: QueueCaller): Promise<Turn> {
    const turn = await this.#take(queueKey, value, caller, true);
    return turn!;
  }

  /** Like `take`, but leaves the queue and returns `undefined` if another lease holds the lock or the leadership. */
  tryTake(queueKey: QueueKey, value: Uint8Array, caller: QueueCaller): Promise<Turn | undefined> {
    return this.#take(queueKey, value, caller, false);
  }

  async #take(queueKey: QueueKey, value: Uint8Array, caller: QueueCaller, waits: boolean): Promise<Turn | undefined> {
    const giveUp = async (stay: Stay): Promise<boolean> => {
      using lasting = caller.lasting();
      return await this.#giveUp(stay, asking(lasting, caller.tidy ?? caller.send));
    };
    caller.wait.throwIfEnded();
    // Entering has its own context: if the caller gives up, only the response shows whether there is a key to delete.
    const lasting = caller.lasting();
    const entering = this.#enter(queueKey, value, asking(lasting, caller.send), caller.hasCreated);
    entering.catch(() => {}).finally(() => lasting[Symbol.dispose]());
    let entered: Entered | undefined;
    try {
      entered = await caller.wait.until(entering);
      const { stay, oldest, isFirst } = entered;
      caller.entered?.(stay);
      if (isFirst) return entered;
      const { mayWaitFor = requireLease } = caller;
      mayWaitFor(queueKey, oldest);
      if (waits) {
        const ask = asking(caller.wait, caller.send);
        return { stay, header: await waitUntilFirst(queueKey, stay.sharedKey.token, ask, caller.deletion, mayWaitFor) };
      }
      if (await caller.wait.until(giveUp(stay))) return undefined;
    } catch (error) {
      if (!StoreError.is(error)) throw error;
      if (isQueueKeyLost(error)) {
        if (entered !== undefined) this.drop(entered.stay);
        await caller.revoke?.();
        throw error;
      }
      lasting.hurry();
      using patience = caller.lasting({ timeoutMs: TIDY_MS });
      const isBack =
        caller.revoke?.() ??
        entering.then(
          ({ stay }) => giveUp(stay),
          (reason) => StoreError.is(reason) && reason.outcome === "rejected",
        );
      throw forCaller(error, (await patience.until(isBack).catch(() => false)) ? "rejected" : "unknown");
    }
    // The key was kept because it is now first in the queue. So try again.
    return this.#take(queueKey, value, caller, waits);
  }

  /** Enters the queue, or joins the key that the lease already has in it. */
  #enter(
    queueKey: QueueKey,
    value: Uint8Array,
    ask: Ask,
    hasCreated: NonNullable<QueueCaller["hasCreated"]> = () => true,
  ): Promise<Entered> {
    const { kind, prefix, key, lease } = queueKey;
    const put: RequestOp = { kind: "put", key, value, lease };
    // As in etcd's concurrency package, a lock reads the oldest key in the same transaction, and a campaign reads it
    // afterwards.
    const look = kind === "lock" ? [first(prefix)] : [];
    return this.#step(queueKey, async (presence) => {
      for (;;) {
        const entered = await ask<TxnRequest>({
          kind: "txn",
          compare: [createdAt(key, 0)],
          success: [put, ...look],
          failure: [{ kind: "range", key }, ...look],
        });
        const { succeeded, results } = entered.result;
        const found = succeeded ? undefined : firstOf(results[0]);
        let { header } = entered;
        const token = found?.createRevision ?? header.revision;
        const oldest = firstOf(found === undefined || kind === "lock" ? results[1] : (await ask(first(prefix))).result);
        const isFirst = oldest?.createRevision === token;
        const known = presence.sharedKey?.token === token ? presence.sharedKey : undefined;
        // After a lost response, the key may be this caller's own. A different value shows that another process created
        // it.
        const isOwn = found?.modRevision === token && equalBytes(found.value, value) && hasCreated(token);
        const isCreator = found === undefined || (entered.isRepeated && isOwn);
        const sharedKey = known ?? {
          token,
          written: found?.modRevision ?? token,
          callers: new Set<Stay>(),
          isKept: !isCreator,
        };
        if (!isCreator && (known === undefined || !isFirst || !equalBytes(found.value, value))) {
          // Write the key again. If an earlier call of this lease gives up, it sees the new revision and keeps the key.
          const written = await ask<TxnRequest>({
            ...{ kind: "txn", compare: [createdAt(key, token)], success: [put], failure: [] },
          });
          // The key was deleted in the meantime, so enter again, at the end of the queue.
          if (!written.result.succeeded) continue;
          header = written.header;
          sharedKey.written = header.revision;
        }
        const stay: Stay = { queueKey, sharedKey };
        sharedKey.callers.add(stay);
        presence.sharedKey = sharedKey;
        return { stay, header, oldest, isFirst };
      }
    });
  }

  /**
   * Removes the caller, and deletes the key unless another caller shares it. Returns true if the key still existed.
   *
   * If a response was lost, the key may be gone because an earlier attempt deleted it. `isAlive` says that the session
   * is still alive. In that case, the key existed until that attempt.
   */
  async leave(stay: Stay, ask: Ask, isAlive: boolean): Promise<boolean> {
    const { key } = stay.queueKey;
    const removed = await this.#leave(stay, ask, ({ token }) => ({
      ...{ kind: "txn", compare: [createdAt(key, token)], success: [{ kind: "deleteRange", key }], failure: [] },
    }));
    if (removed !== undefined) return removed.result.succeeded || (removed.isRepeated && isAlive);
    const { result } = await ask<RangeRequest>({ kind: "range", key });
    return result.kvs[0]?.createRevision === stay.sharedKey.token;
  }

  /**
   * Called when a caller gives up. Returns false if the key is kept because the lease may have acquired the lock
   * through another call.
   */
  async #giveUp(stay: Stay, ask: Ask): Promise<boolean> {
    const { key, prefix } = stay.queueKey;
    const left = await this.#leave(stay, ask, ({ token, written, isKept }) => {
      const asWritten: Compare = { key, result: "equal", target: "mod", modRevision: written };
      const success: readonly RequestOp[] = [{ kind: "deleteRange", key }];
      const remove: TxnRequest = { kind: "txn", compare: [createdAt(key, token), asWritten], success, failure: [] };
      if (!isKept) return remove;
      // If no key is older, the lease holds the lock or the leadership, and needs its key.
      const isFirst = { ...queueOf(prefix), result: "greater", target: "create", createRevision: token - 1 } as const;
      return { kind: "txn", compare: [createdAt(key, token), isFirst], success: [], failure: [remove] };
    });
    return !(stay.sharedKey.isKept && left?.result.succeeded === true);
  }

  /** Removes the caller, but leaves the key to its lease. */
  keep(stay: Stay): void {
    stay.sharedKey.isKept = true;
    this.drop(stay);
  }

  /** Removes the caller without a request. Its key is already deleted, or is still needed. */
  drop(stay: Stay): void {
    stay.sharedKey.callers.delete(stay);
    this.#forget(toByteString(stay.queueKey.key));
  }

  /** Returns the response to `removal`. If other callers still share the key, keeps it and returns `undefined`. */
  #leave(
    stay: Stay,
    ask: Ask,
    removal: (sharedKey: SharedKey) => TxnRequest,
  ): Promise<QueueResponse<TxnRequest> | undefined> {
    const { queueKey, sharedKey } = stay;
    return this.#step(queueKey, async (presence) => {
      const { callers } = sharedKey;
      if (callers.size > (callers.has(stay) ? 1 : 0)) {
        callers.delete(stay);
        return undefined;
      }
      const removed = await ask(removal(sharedKey));
      callers.delete(stay);
      if (presence.sharedKey === sharedKey) presence.sharedKey = undefined;
      return removed;
    });
  }

  async #step<T>({ key }: QueueKey, step: (presence: QueueKeyState) => Promise<T>): Promise<T> {
    const name = toByteString(key);
    const presence = this.#present.get(name) ?? { sharedKey: undefined, last: Promise.resolve(), steps: 0 };
    this.#present.set(name, presence);
    const done = presence.last.then(() => step(presence));
    presence.last = done.catch(() => {});
    presence.steps += 1;
    try {
      return await done;
    } finally {
      presence.steps -= 1;
      this.#forget(name);
    }
  }

  #forget(name: string): void {
    const presence = this.#present.get(name);
    if (presence?.steps === 0 && (presence.sharedKey?.callers.size ?? 0) === 0) this.#present.delete(name);
  }
}
