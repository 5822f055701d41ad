/** The client's part of the lock engine (lock-queue/waiter.ts): how a key learns that it is its turn, and how it is held. */

import { type Abortable, Cancellation, onceAborted } from "../../base/abort.ts";
import { decodeUtf8, toByteString } from "../../base/bytes.ts";
import { forCaller, StoreError } from "../../base/errors.ts";
import type { Revision } from "../../base/ids.ts";
import type { ClientView } from "../../client/namespace.ts";
import type { OpenSessions } from "../../client/open-sessions.ts";
import { isUnsupported } from "../../client/retry.ts";
import { hasOtherName, type IsForeign, nameOf, type QueueKey, type Send } from "../../lock-queue/queue.ts";
import { requireSamePermits } from "../../lock-queue/sharing.ts";
import { QueueViews } from "../../lock-queue/views.ts";
import type { LockHost, Turn, TurnNews } from "../../lock-queue/waiter.ts";
import type { Timer } from "../../platform/clock.ts";
import { followKey } from "../follow-key.ts";
import { perClient } from "../per-client.ts";
import type { Session } from "../session.ts";

/** The longest poll. A waiter on a partitioned member fails over when its next poll gets no response. */
const POLL_MS_MAX = 5_000;
/**
 * The maximum number of long polls of one client. A connection allows 16,384 calls, and releases and keep-alives need
 * some of them. Further waiters send short polls.
 */
const LONG_POLLS_MAX = 12_288;
const SHORT_POLL_PAUSE_MS = 500;
/** Most locks are released sooner than this, and so never need a watch. The watch still gets all earlier events. */
const FOLLOW_AFTER_MS = 50;
/** A waiter that has waited this long for a holder of its own client logs a warning. */
const SELF_WAIT_MS = 10_000;

/** The holders of each client that have lasted `FOLLOW_AFTER_MS`, by their queue. */
const holdersOf = perClient(() => new Map<string, Set<Holder>>());

const queueIn = ({ host }: ClientView, { prefix }: QueueKey): string =>
  toByteString(host.prefix) + toByteString(prefix);

/**
 * Waiters need a view of their queue. An exclusive waiter uses the member's, with the long poll `awaitTurn`. etcd has no
 * such request, and the member's view has no values, which shared waiters need. In these cases the client keeps the view.
 */
export class ClientLockHost implements LockHost {
  readonly isForeign: IsForeign = hasOtherName;
  readonly send: Send = (request, call) => this.#client.request(request, call, "lock");
  readonly sessions: OpenSessions;
  readonly #client: ClientView;
  readonly #ttlMs: number;

  constructor(client: ClientView, ttl: number) {
    this.sessions = client.host.sessions;
    this.#client = client;
    this.#ttlMs = ttl * 1_000;
  }

  awaitTurn(turn: Turn, signal: Abortable): Promise<TurnNews> {
    const { clock, sessions } = this.#client.host;
    if (clock.now() >= turn.enqueuedAt + SELF_WAIT_MS) this.#warnOfSelfWait(turn);
    return turn.permits === undefined && !sessions.locks.isOnEtcd
      ? this.#poll(turn, signal)
      : this.#waitInView(turn, signal);
  }

  #waitInView(turn: Turn, signal: Abortable): Promise<TurnNews> {
    const { queueKey, token, permits } = turn;
    // Only a new waiter is checked. A caller with a wrong number must not evict those that were waiting before it.
    const checkOldest = (value: Uint8Array): void => {
      if (turn.isNew) requireSamePermits(queueKey.prefix, permits, value);
      turn.isNew = false;
    };
    const { isForeign } = this;
    return viewsOf(this.#client).wait({ queueKey, token, permits, user: 0, isForeign, checkOldest, signal });
  }

  /** Only a warning, because another task of the process may rightly wait (docs/internals/design/locks.md#holders). */
  #warnOfSelfWait({ queueKey, enqueuedAt }: Turn): void {
    const { warn } = this.#client.host;
    const [oldest] = holdersOf(this.#client).get(queueIn(this.#client, queueKey)) ?? [];
    if (oldest === undefined || oldest.since > enqueuedAt || oldest.hasWarned) return;
    oldest.hasWarned = true;
    const name = decodeUtf8(nameOf(queueKey));
    warn(
      `a call has waited ${SELF_WAIT_MS / 1_000} s for the ${queueKey.kind} "${name}", which the same client ` +
        "holds. If the holder awaits this call, it waits for itself forever: locks are not reentrant",
      "self wait",
      name,
    );
  }

  /**
   * The state "first" shows that no older key is left. It does not show that the waiter's own key still exists, because
   * the member may be stale. So the polls also confirm the key with a linearizable read, as often as a holder does.
   */
  async #poll(turn: Turn, signal: Abortable): Promise<TurnNews> {
    const { queueKey, token } = turn;
    const { clock, timeoutMs, sessions } = this.#client.host;
    const { locks } = sessions;
    const intervalMs = Math.min(this.#ttlMs / 3, POLL_MS_MAX);
    const sentAt = clock.now();
    // The key has just been written, so the first poll saves the round trip of a linearizable read.
    const serializable = turn.isNew && sentAt < turn.confirmedAt + intervalMs;
    turn.isNew = false;
    const isLong = locks.longPolls < LONG_POLLS_MAX;
    const waitMs = isLong ? Math.ceil(serializable ? turn.confirmedAt + intervalMs - sentAt : intervalMs) : 0;
    const name = nameOf(queueKey);
    const request = { kind: "awaitTurn", name, lease: queueKey.lease, token, waitMs, serializable } as const;
    locks.longPolls += Number(isLong);
    try {
      const { header, result } = await this.#client.send(request, { signal, timeoutMs: waitMs + timeoutMs });
      const { state, foreign } = result;
      if (!serializable) turn.confirmedAt = sentAt;
      if (!isLong && state === "waiting") await turn.context.pause(SHORT_POLL_PAUSE_MS);
      // After a late response, the holder would have no time to confirm its key again.
      const isRecent = clock.now() < turn.confirmedAt + (2 * this.#ttlMs) / 3;
      return { state, foreign, confirmation: isRecent ? { header, sentAt: turn.confirmedAt } : undefined };
    } catch (error) {
      if (!isUnsupported(error)) throw error;
      locks.isOnEtcd = true;
      // The waiter asks again, and then waits in the client's view.
      return { state: "waiting" };
    } finally {
      locks.longPolls -= Number(isLong);
    }
  }
}

/** Not for each client, because a view has the keys of one namespace. */
const views = new WeakMap<ClientView, QueueViews>();

function viewsOf(client: ClientView): QueueViews {
  const found =
    views.get(client) ??
    new QueueViews({
      clock: client.host.clock,
      maxBytes: client.host.queueViewsBytes,
      // A watch can stall without an error, for example on a partitioned member.
      maxAgeMs: POLL_MS_MAX,
      read: async (request) => (await client.request(request, {}, "lock")).result,
      watch: (prefix, startRevision, _, receiver) => {
        const watch = client.watch(prefix, { prefix: true, startRevision });
        const forward = async (): Promise<void> => {
          for await (const { events } of watch) receiver.changed(events);
        };
        forward().catch((error: unknown) => receiver.ended(StoreError.is(error, "COMPACTED") ? undefined : error));
        return () => void watch.close();
      },
    });
  views.set(client, found);
  return found;
}

/** A response that has shown the keys at `revision`. Its request was sent at `sentAt`. */
interface Confirmed {
  readonly token: Revision;
  readonly revision: number;
  readonly sentAt: number;
}

/**
 * The period from acquiring a lock or a leadership until it is released or lost. It is lost when the session ends, when
 * a key is deleted, or when no read has confirmed a key for a whole TTL (docs/internals/design/locks.md#holders).
 */
export class Holder {
  readonly session: Session;
  readonly queueKeys: readonly QueueKey[];
  /** The fencing token: the create revision of all keys. */
  readonly token: Revision;
  /** The revision at which the keys were found to hold their locks. */
  readonly revision: number;
  /** Aborts when the lock is released or lost. */
  readonly ended: Cancellation = new Cancellation();
  /** True once a key is known to have been deleted by another client. */
  isDeleted = false;
  /** When the lock was acquired, in milliseconds on the client's monotonic clock. */
  readonly since: number;
  /** True once a waiter of the same client has warned of this holder. */
  hasWarned = false;
  /** For each key, when the latest request was sent that has confirmed it. */
  readonly #confirmedAt: number[];
  #deadline: number;
  #timer: Timer;
  readonly #unsubscribeSession: (() => void) | undefined;

  constructor(session: Session, queueKeys: readonly QueueKey[], { token, revision, sentAt }: Confirmed) {
    const { host } = session.client;
    this.session = session;
    this.queueKeys = queueKeys;
    this.token = token;
    this.revision = revision;
    this.since = host.clock.now();
    this.#confirmedAt = queueKeys.map(() => sentAt);
    this.#deadline = sentAt + session.ttl * 1_000;
    this.#timer = host.clock.after(FOLLOW_AFTER_MS, () => this.#follow());
    this.#unsubscribeSession = onceAborted(session.ended, () => this.end(() => session.ended.reason));
    if (host.onAcquired === undefined || !this.isHeld) return;
    for (const queueKey of queueKeys) host.onAcquired({ ...queueKey, session, signal: this.ended.signal });
  }

  /** Also checks the clock, because after a process pause the timers may not have fired yet. */
  get isHeld(): boolean {
    if (this.session.isAlive && this.session.client.host.clock.now() >= this.#deadline) this.#expire();
    return !this.ended.aborted;
  }

  assertHeld(): void {
    if (!this.isHeld) throw forCaller(this.ended.reason);
  }

  /** Call this when a key is found to be deleted. */
  deleted(index: number = 0): void {
    this.isDeleted = true;
    this.#lose(index, "was deleted");
  }

  /** Only the first call has an effect. */
  end(createReason: () => unknown): void {
    this.#timer.cancel();
    this.#unsubscribeSession?.();
    this.ended.abort(createReason);
  }

  #follow(): void {
    this.#setDeadline();
    for (const [i, queueKey] of this.queueKeys.entries()) {
      this.#register(queueIn(this.session.client, queueKey));
      void followKey(this.session, this.ended, {
        key: queueKey.key,
        revision: this.revision,
        confirmedAt: this.#confirmedAt[i],
        isOurs: ({ createRevision }) => createRevision === this.token,
        confirmed: (sentAt) => {
          this.#confirmedAt[i] = sentAt;
          this.#setDeadline();
        },
        lost: () => this.deleted(i),
      });
    }
  }

  #register(queue: string): void {
    const queues = holdersOf(this.session.client);
    const holders = queues.get(queue) ?? new Set();
    queues.set(queue, holders.add(this));
    onceAborted(this.ended, () => {
      holders.delete(this);
      if (holders.size === 0) queues.delete(queue);
    });
  }

  #setDeadline(): void {
    const { clock } = this.session.client.host;
    this.#deadline = Math.min(...this.#confirmedAt) + this.session.ttl * 1_000;
    this.#timer.cancel();
    this.#timer = clock.after(Math.max(0, this.#deadline - clock.now()), () => this.#expire());
  }

  #expire(): void {
    this.#lose(this.#confirmedAt.indexOf(Math.min(...this.#confirmedAt)), "could not be confirmed within the TTL");
  }

  #lose(index: number, why: string): void {
    const message = `quorate: the key "${decodeUtf8(this.queueKeys[index]!.key)}" ${why}: another process may have taken over`;
    this.end(() => new StoreError("SESSION_LOST", { message, details: { leaseId: this.session.lease } }));
  }
}
