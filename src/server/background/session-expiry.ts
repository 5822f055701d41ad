/**
 * Client session expiry: expires the sessions of clients that have not written for a long time (thesis 6.3). As with
 * leases, only the leader proposes that. When the entry is applied, every member checks whether the client has written
 * in the meantime.
 *
 * There is no timer per client. Instead, the leader periodically samples the time and the applied index. If a client's
 * last write came before such a sample, the client has been idle since then.
 */
import type { LogIndex, Term } from "../../base/ids.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Part } from "../../replica/observer.ts";
import type { Replica } from "../../replica/replica.ts";

/** The number of samples per `clientIdleMs`. With more samples, sessions expire closer to that time. */
const NOTES = 16;
/** The maximum number of clients in one entry. */
const EXPIRIES_MAX = 1_000;

export interface ClientSessionKeeperOptions {
  readonly clock: Clock;
  readonly clientIdleMs: number;
  readonly replica: Pick<Replica, "soft" | "machine" | "propose">;
}

export class ClientSessionKeeper implements Part {
  readonly #o: ClientSessionKeeperOptions;
  #timer: Timer | undefined;
  /** The samples taken during this member's current term as the leader. */
  #notes: { readonly at: number; readonly index: LogIndex }[] = [];
  #term: Term | undefined;
  #proposing = false;

  constructor(options: ClientSessionKeeperOptions) {
    this.#o = options;
  }

  start(): void {
    this.#timer = this.#o.clock.every(Math.max(1, this.#o.clientIdleMs / NOTES), () => this.#round());
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #round(): void {
    const { clock, clientIdleMs, replica } = this.#o;
    const { role, term } = replica.soft;
    if (role !== "leader") {
      this.#term = undefined;
      return;
    }
    if (this.#term !== term) {
      this.#term = term;
      this.#notes = [];
    }
    const now = clock.now();
    this.#notes.push({ at: now, index: replica.machine.applied.index });
    const old = this.#notes.findLastIndex(({ at }) => at <= now - clientIdleMs);
    if (old < 0) return;
    this.#notes = this.#notes.slice(old);
    this.#expire(this.#notes[0]!.index, term);
  }

  #expire(silentSince: LogIndex, term: Term): void {
    if (this.#proposing) return;
    const { replica } = this.#o;
    const clients = replica.machine.clientSessions.silentSince(silentSince, EXPIRIES_MAX);
    if (clients.length === 0) return;
    this.#proposing = true;
    const done = (): void => {
      this.#proposing = false;
    };
    // If the proposal is lost, the next round retries.
    replica.propose({ kind: "clientExpire", term, clients }, Infinity, { onlyIn: term }).then(done, done);
  }
}
