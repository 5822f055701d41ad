/**
 * A waiter on the caller's lease: `Mutex`, `Election`, and the lock service for etcd's clients. Callers with the same
 * lease share one key in the queue, and the last one to leave deletes it. If the key is deleted and written again, it
 * has a new create revision, and belongs only to the new callers.
 */
import { equalBytes, toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import type { Compare, RequestOp, TxnRequest } from "../protocol/requests.ts";
import {
  confirmKeys,
  createdAt,
  isQueueKeyLost,
  type QueueKey,
  type QueueResponse,
  queueOf,
  type RetryingSend,
  type Send,
  withRetries,
} from "./queue.ts";
import type { CallContext } from "./retry.ts";
import { type Entry, type LockHost, Waiter } from "./waiter.ts";

/** A key in a queue, and the callers in this process that share it. */
interface SharedKey {
  /** The fencing token: the key's create revision. */
  readonly token: Revision;
  /** The key's mod revision, as known to these callers. */
  written: Revision;
  readonly callers: Set<Waiter>;
  /**
   * True if the lease may still need the key after these callers have left: the key existed before they came, or one of
   * them acquired the lock and its call has finished. While such a key is first in the queue, a caller that gives up
   * does not delete it.
   */
  isKept: boolean;
}

interface KeyState {
  sharedKey: SharedKey | undefined;
  last: Promise<unknown>;
  steps: number;
}

/** The keys that the callers in this process use. */
export class SharedKeys {
  readonly #states = new Map<string, KeyState>();

  /** Serializes the entering and leaving of callers with one key, so that no caller joins a key that is being deleted. */
  async step<T>(key: Uint8Array, step: (state: KeyState) => Promise<T>): Promise<T> {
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
      this.forget(name);
    }
  }

  forget(name: string): void {
    const state = this.#states.get(name);
    if (state?.steps === 0 && (state.sharedKey?.callers.size ?? 0) === 0) this.#states.delete(name);
  }
}

export interface SharedLease {
  readonly keys: SharedKeys;
  /** Creates a context for steps that must finish even if the caller gives up. An abandoned key would block the queue. */
  readonly detached: () => CallContext;
  /** Called when the caller's key is in the queue. */
  readonly entered?: ((token: Revision) => void) | undefined;
  /**
   * After a lost response, the lease may have a key with this caller's value in the queue. Returns whether this caller
   * created the key with this create revision. Default: true.
   */
  readonly hasCreated?: ((token: Revision) => boolean) | undefined;
  /** Sends the request that deletes the key, even if the caller has lost its permission by then. */
  readonly sendCleanup?: Send | undefined;
  /** Revokes the lease, and resolves with whether it did. Only if the lease was granted for this caller. */
  readonly revoke?: (() => Promise<boolean>) | undefined;
}

export class SharedLeaseWaiter extends Waiter {
  readonly #send: Send;
  readonly #lease: SharedLease;
  readonly #queueKey: QueueKey;
  #sharedKey: SharedKey | undefined;
  #entering: { readonly context: CallContext; readonly entry: Promise<Entry> } | undefined;

  constructor(host: LockHost, lease: SharedLease, queueKey: QueueKey, value: Uint8Array, waits: boolean) {
    super(host, { queueKeys: [queueKey], value, permits: undefined, waits });
    this.#send = host.send;
    this.#lease = lease;
    this.#queueKey = queueKey;
  }

  /** Takes the key that an earlier call has got, instead of `acquire`. */
  resume(token: Revision): void {
    this.#sharedKey = { token, written: token, callers: new Set(), isKept: false };
  }

  protected enqueue(): Promise<Entry> {
    const context = this.#lease.detached();
    const send = withRetries(context, this.#send);
    const entry = this.#lease.keys.step(this.#queueKey.key, (state) => this.#enter(state, send));
    const dispose = (): void => context[Symbol.dispose]();
    entry.then(dispose, dispose);
    this.#entering = { context, entry };
    return entry;
  }

  /** Enters the queue, or joins the key that the lease already has in it. */
  async #enter(state: KeyState, send: RetryingSend): Promise<Entry> {
    const { key, lease } = this.#queueKey;
    const { value } = this.request;
    this.#sharedKey = undefined;
    for (;;) {
      const response = await send(this.enqueueRequest());
      let entry = this.entryOf(response, response.result);
      const { token, found, holds } = entry;
      if (token === undefined) return entry;
      const known = state.sharedKey?.token === token ? state.sharedKey : undefined;
      // After a lost response, the key may be this caller's own. A different value shows that another process created it.
      const isOwn =
        found?.modRevision === token && equalBytes(found.value, value) && this.#lease.hasCreated?.(token) !== false;
      const isCreator = found === undefined || (response.isRetried && isOwn);
      const sharedKey = known ?? {
        token,
        written: found?.modRevision ?? token,
        callers: new Set(),
        isKept: !isCreator,
      };
      if (!isCreator && (known === undefined || !holds[0] || !equalBytes(found.value, value))) {
        // Write the key again. If an earlier call of this lease gives up, it sees the new revision and keeps the key.
        const { header, sentAt, result } = await send(ifCreatedAt(key, token, { kind: "put", key, value, lease }));
        // The key was deleted in the meantime, so enter again, at the end of the queue.
        if (!result.succeeded) continue;
        entry = { ...entry, header, sentAt };
        sharedKey.written = header.revision;
      }
      sharedKey.callers.add(this);
      this.#sharedKey = state.sharedKey = sharedKey;
      return entry;
    }
  }

  protected entered(token: Revision): undefined {
    this.#entering = undefined;
    this.#lease.entered?.(token);
  }

  /** Keeps the key if the lease may have acquired the lock through another call. */
  protected async leave(error?: unknown): Promise<boolean> {
    const { revoke, detached, sendCleanup = this.#send } = this.#lease;
    const { context, entry = Promise.resolve() } = this.#entering ?? {};
    context?.abandon();
    if (revoke !== undefined || isQueueKeyLost(error)) {
      void entry.catch(() => {}).then(() => this.drop());
      return (await revoke?.()) ?? true;
    }
    using cleanup = detached();
    try {
      await entry;
    } catch (reason) {
      return StoreError.is(reason) && reason.outcome === "rejected";
    }
    const { key, prefix } = this.#queueKey;
    const left = await this.#remove(withRetries(cleanup, sendCleanup), ({ token, written, isKept }) => {
      const asWritten: Compare = { key, result: "equal", target: "mod", modRevision: written };
      const success: readonly RequestOp[] = [{ kind: "deleteRange", key }];
      const remove: TxnRequest = { kind: "txn", compare: [createdAt(key, token), asWritten], success, failure: [] };
      if (!isKept) return remove;
      // If no key is older, the lease holds the lock or the leadership, and needs its key.
      const isFirst = { ...queueOf(prefix), result: "greater", target: "create", createRevision: token - 1 } as const;
      return { kind: "txn", compare: [createdAt(key, token), isFirst], success: [], failure: [remove] };
    });
    return !(this.#sharedKey?.isKept === true && left?.result.succeeded === true);
  }

  /**
   * Deletes the key, unless another caller shares it. Returns true if the key still existed.
   *
   * If a response was lost, the key may be gone because an earlier attempt deleted it. `isAlive` says that the session
   * is still alive. In that case, the key existed until that attempt.
   */
  async release(send: RetryingSend, isAlive: boolean): Promise<boolean> {
    const { key } = this.#queueKey;
    const { token } = this.#sharedKey!;
    const removed = await this.#remove(send, () => ifCreatedAt(key, token, { kind: "deleteRange", key }));
    if (removed !== undefined) return removed.result.succeeded || (removed.isRetried && isAlive);
    return (await confirmKeys([this.#queueKey], token, send)) !== undefined;
  }

  /** Removes the caller, but leaves the key to its lease. */
  keep(): void {
    this.#sharedKey!.isKept = true;
    this.drop();
  }

  /** Removes the caller without a request. Its key is already deleted, or is still needed. */
  drop(): void {
    this.#sharedKey?.callers.delete(this);
    this.#lease.keys.forget(toByteString(this.#queueKey.key));
  }

  /** Returns the response to `removal`. Returns `undefined` if the caller has no key, or if others still share it. */
  async #remove(
    send: RetryingSend,
    removal: (sharedKey: SharedKey) => TxnRequest,
  ): Promise<QueueResponse<TxnRequest> | undefined> {
    const sharedKey = this.#sharedKey;
    if (sharedKey === undefined) return undefined;
    return await this.#lease.keys.step(this.#queueKey.key, async (state) => {
      const { callers } = sharedKey;
      const isShared = callers.size > (callers.has(this) ? 1 : 0);
      const removed = isShared ? undefined : await send(removal(sharedKey));
      callers.delete(this);
      if (!isShared && state.sharedKey === sharedKey) state.sharedKey = undefined;
      return removed;
    });
  }
}

function ifCreatedAt(key: Uint8Array, token: Revision, op: RequestOp): TxnRequest {
  return { kind: "txn", compare: [createdAt(key, token)], success: [op], failure: [] };
}
