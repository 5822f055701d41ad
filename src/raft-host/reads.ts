/**
 * Linearizable reads. All reads that arrive together share one ReadIndex round. Then each read waits until this member
 * has applied everything up to the confirmed index that can change its response (thesis 6.4; raft-notes section 9).
 */
import { StoreError } from "../base/errors.ts";
import type { LogIndex } from "../base/ids.ts";
import { firstRef, refAfter } from "./request-ids.ts";

/** Returns true if the entries up to `index` that are not applied yet cannot change the response of this read. */
type Overtakes = (index: LogIndex) => boolean;

interface WaitingRead {
  readonly ready: PromiseWithResolvers<void>;
  readonly deadline: number;
  readonly overtakes: Overtakes | undefined;
}

interface Round {
  readonly waiters: WaitingRead[];
  readonly requestedAt: number;
}

/** The maximum number of waiting reads. Further ones are rejected. */
const WAITERS_MAX = 100_000;
/** The time after which a round is retried, as in etcd (etcd-semantics 13.2). */
const RETRY_MS = 500;

export class Reads {
  /** Reads that wait for the next round. */
  queued: WaitingRead[] = [];
  readonly #rounds = new Map<number, Round>();
  /** Confirmed rounds that wait until this member has applied the entries up to their index. */
  #confirmed: { readonly index: LogIndex; readonly waiters: WaitingRead[] }[] = [];
  #nextRef: number;
  /** The number of waiting reads. */
  count: number = 0;
  /** When the last round was dropped. The next round waits for a new leader, or for `RETRY_MS`. */
  #droppedAt: number | undefined;

  /** Each start of the member has its own refs, so that a response from before the start cannot confirm a new read. */
  constructor(incarnation: number) {
    this.#nextRef = firstRef(incarnation);
  }

  /**
   * Resolves when a read at this member's current revision is linearizable. Rejects at once with `TOO_MANY_REQUESTS` if
   * too many wait. With `overtakes`, the read does not wait for entries that cannot change its response.
   */
  wait(deadline: number, overtakes?: Overtakes): Promise<void> {
    if (this.count >= WAITERS_MAX) return Promise.reject(new StoreError("TOO_MANY_REQUESTS"));
    this.count += 1;
    const waiter: WaitingRead = { ready: Promise.withResolvers<void>(), deadline, overtakes };
    this.queued.push(waiter);
    return waiter.ready.promise;
  }

  /**
   * Puts all queued reads into one round. Returns the round's ref for the core, or `undefined` if no round may begin
   * now.
   */
  begin(now: number): number | undefined {
    if (this.queued.length === 0 || (this.#droppedAt !== undefined && now - this.#droppedAt < RETRY_MS))
      return undefined;
    this.#droppedAt = undefined;
    const ref = this.#nextRef;
    this.#nextRef = refAfter(ref);
    this.#rounds.set(ref, { waiters: this.queued, requestedAt: now });
    this.queued = [];
    return ref;
  }

  confirmed(ref: number, index: LogIndex, applied: LogIndex): void {
    const round = this.#rounds.get(ref);
    if (round === undefined) return;
    this.#rounds.delete(ref);
    if (index <= applied) {
      this.#serve(round.waiters);
      return;
    }
    const waiters: WaitingRead[] = [];
    const served: WaitingRead[] = [];
    for (const waiter of round.waiters) (waiter.overtakes?.(index) === true ? served : waiters).push(waiter);
    this.#serve(served);
    this.#confirmed.push({ index, waiters });
  }

  dropped(ref: number, now: number): void {
    const round = this.#rounds.get(ref);
    if (round === undefined) return;
    this.#rounds.delete(ref);
    this.#droppedAt = now;
    this.queued = this.queued.concat(round.waiters);
  }

  /** A leader is known: begin a new round at once. */
  leaderChanged(): void {
    this.#droppedAt = undefined;
    for (const [ref, round] of this.#rounds) {
      this.#rounds.delete(ref);
      this.queued = this.queued.concat(round.waiters);
    }
  }

  applied(index: LogIndex): void {
    if (this.#confirmed.length === 0) return;
    const still = [];
    for (const entry of this.#confirmed) {
      if (entry.index > index) still.push(entry);
      else this.#serve(entry.waiters);
    }
    this.#confirmed = still;
  }

  expire(now: number): void {
    const alive = (waiter: WaitingRead): boolean => {
      if (waiter.deadline > now) return true;
      this.count -= 1;
      waiter.ready.reject(new StoreError("TIMEOUT", { outcome: "rejected" }));
      return false;
    };
    this.queued = this.queued.filter(alive);
    for (const [ref, round] of [...this.#rounds]) {
      const waiters = round.waiters.filter(alive);
      this.#rounds.delete(ref);
      if (now - round.requestedAt >= RETRY_MS) this.queued = this.queued.concat(waiters);
      else if (waiters.length > 0) this.#rounds.set(ref, { waiters, requestedAt: round.requestedAt });
    }
    this.#confirmed = this.#confirmed
      .map(({ index, waiters }) => ({ index, waiters: waiters.filter(alive) }))
      .filter(({ waiters }) => waiters.length > 0);
  }

  /** The member stops. */
  failAll(cause: unknown): void {
    const all = [this.queued];
    for (const round of this.#rounds.values()) all.push(round.waiters);
    for (const { waiters } of this.#confirmed) all.push(waiters);
    this.queued = [];
    this.#rounds.clear();
    this.#confirmed = [];
    this.count = 0;
    for (const waiters of all) for (const waiter of waiters) waiter.ready.reject(new StoreError("STOPPED", { cause }));
  }

  #serve(waiters: readonly WaitingRead[]): void {
    this.count -= waiters.length;
    for (const waiter of waiters) waiter.ready.resolve();
  }
}
