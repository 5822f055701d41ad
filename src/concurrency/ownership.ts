import { Cancellation, onceAborted } from "../base/abort.ts";
import { decodeUtf8 } from "../base/bytes.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import type { Timer } from "../platform/clock.ts";
import { followKey } from "./follow-key.ts";
import type { Session } from "./session.ts";

/** A response that confirmed the holder's key. */
export interface Confirmation {
  readonly revision: number;
  /** When the request was sent, in milliseconds on the client's monotonic clock. */
  readonly sentAt: number;
}

/**
 * The period from acquiring a lock or a leadership until it is released or lost. It is lost when the session ends, when
 * the key is deleted, or when no read has confirmed the key for a whole TTL.
 */
export class Ownership {
  /** The create revision of the key. */
  readonly token: Revision;
  /** True once the key is known to have been deleted by another client. */
  isDeleted = false;
  /** Aborts when the ownership is released or lost. */
  readonly ended: Cancellation = new Cancellation();
  readonly #session: Session;
  readonly #key: Uint8Array;
  readonly #stopFollowing: () => void;
  readonly #unsubscribeSession: (() => void) | undefined;
  #deadline = 0;
  #deadlineTimer: Timer | undefined;

  constructor(session: Session, key: Uint8Array, token: Revision, { revision, sentAt }: Confirmation) {
    this.token = token;
    this.#session = session;
    this.#key = key;
    this.#confirmed(sentAt);
    this.#stopFollowing = followKey(session, {
      key,
      revision,
      confirmedAt: sentAt,
      isOurs: ({ createRevision }) => createRevision === token,
      confirmed: (at) => this.#confirmed(at),
      lost: () => this.deleted(),
    });
    const { ended } = session;
    this.#unsubscribeSession = onceAborted(ended, () => this.end(() => ended.reason));
  }

  /** Also checks the clock, because after a process pause the timers may not have fired yet. */
  get isHeld(): boolean {
    const session = this.#session;
    if (session.isAlive && session.client.host.clock.now() >= this.#deadline) this.#expire();
    return !this.ended.aborted;
  }

  get signal(): AbortSignal {
    void this.isHeld;
    return this.ended.signal;
  }

  assertHeld(): void {
    if (!this.isHeld) throw forCaller(this.ended.reason);
  }

  deleted(): void {
    this.isDeleted = true;
    this.#lose("was deleted");
  }

  /** Only the first call has an effect. */
  end(createReason: () => unknown): void {
    this.#deadlineTimer?.cancel();
    this.#stopFollowing();
    this.#unsubscribeSession?.();
    this.ended.abort(createReason);
  }

  #confirmed(sentAt: number): void {
    const { client, ttl } = this.#session;
    const { clock } = client.host;
    this.#deadline = sentAt + ttl * 1_000;
    this.#deadlineTimer?.cancel();
    this.#deadlineTimer = clock.after(this.#deadline - clock.now(), () => this.#expire());
  }

  #expire(): void {
    this.#lose("could not be confirmed within the TTL");
  }

  #lose(why: string): void {
    const message = `quorate: the key "${decodeUtf8(this.#key)}" ${why}: another process may have taken over`;
    this.end(() => new StoreError("SESSION_LOST", { message, details: { leaseId: this.#session.lease } }));
  }
}
