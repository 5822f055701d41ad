/**
 * The open sessions of one client. An embedded member revokes them when it closes. Otherwise the restarted application
 * would wait a whole TTL for its own locks.
 */
import { deferred } from "../base/deferred.ts";
import { StoreError } from "../base/errors.ts";
import { LinkedList } from "../base/linked-list.ts";
import type { Clock } from "../platform/clock.ts";

/** The grace period for a function under a lock to return after its signal has aborted. */
const GRACE_MS = 1_000;

export interface OpenSession {
  /** Ends the session, because its client is closing, or because of `cause`. */
  abort(cause?: unknown): void;
  /** Revokes the lease of a session that has ended, in the background. */
  discard?(): void;
  /** Never rejects, and has a timeout. `graceOver` resolves at the end of the grace period for running functions. */
  revoke(graceOver: Promise<void>): Promise<void>;
}

export class OpenSessions {
  /** If true, no new session may open. */
  isClosing = false;
  /** The state that the locks of these sessions share (concurrency/holder.ts). */
  readonly locks: { isOnEtcd: boolean; longPolls: number } = { isOnEtcd: false, longPolls: 0 };
  readonly #clock: Clock;
  readonly #open = new LinkedList<OpenSession>();
  #revoking: Promise<void> | undefined;
  readonly #cleanups = new Set<Promise<unknown>>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isEmpty(): boolean {
    return this.#open.isEmpty;
  }

  /** Returns a function that removes the session. */
  add(session: OpenSession): () => void {
    return this.#open.add(session);
  }

  /** A call has ended before its keys were deleted. `cleanup` must have a timeout, and never reject. */
  addCleanup(cleanup: Promise<unknown>): void {
    this.#cleanups.add(cleanup);
    void cleanup.then(() => this.#cleanups.delete(cleanup));
  }

  /** Resolves when the present cleanups are over. Undefined if there are none. */
  get cleanups(): Promise<unknown> | undefined {
    return this.#cleanups.size === 0 ? undefined : Promise.all(this.#cleanups);
  }

  /** Ends all sessions, without revoking their leases. */
  loseAll(cause: unknown): void {
    for (const session of this.#takeAll()) session.abort(cause);
  }

  /** A recovery may have lost writes of the sessions, so they end. A member cannot tell their leases from other leases. */
  endAfterRecovery(): void {
    const cause = new StoreError("CONNECTION_LOST", { message: "quorate: the cluster was recovered" });
    for (const session of this.#takeAll()) {
      session.abort(cause);
      session.discard?.();
    }
  }

  #takeAll(): readonly OpenSession[] {
    const open: OpenSession[] = [];
    this.#open.drain((session) => open.push(session));
    return open;
  }

  /** Returns undefined if there is nothing to wait for. Safe to call twice. */
  revokeAll(): Promise<void> | undefined {
    if (this.isClosing) return this.#revoking;
    this.isClosing = true;
    const open = this.#takeAll();
    if (open.length === 0) return undefined;
    // Abort listeners may call this method reentrantly, so create the promise first.
    const revoked = deferred<void>();
    this.#revoking = revoked.promise;
    for (const session of open) session.abort();
    const grace = deferred<void>();
    const timer = this.#clock.after(GRACE_MS, grace.resolve);
    void Promise.all(open.map((session) => session.revoke(grace.promise))).then(() => {
      timer.cancel();
      revoked.resolve();
    });
    return this.#revoking;
  }
}
