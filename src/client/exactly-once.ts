/**
 * The client's part of exactly-once writes (design section 7). The client registers with the cluster and numbers its
 * writes. A write keeps its number through every attempt, so the cluster applies it once. When the call of a write is
 * over, the client's next write acknowledges its number. Then the cluster refuses attempts that arrive late.
 *
 * A registration has room for 1,024 numbers, counted from the lowest number whose call is not over. So one slow call
 * can make a registration full. Then the client uses another registration.
 */
import type { OperationId } from "../protocol/channel.ts";

/** The cluster's limit for one registration (state-machine/client-sessions.ts). */
const OPEN_MAX = 1_024;
/** With this many registrations, there is a number for each of the 65,536 calls that a channel accepts at one time. */
const REGISTRATIONS_MAX = 64;

/** One write, through all its attempts. */
export interface ClientOperation extends OperationId {
  readonly registration: Registration;
}

export class Registration {
  readonly clientId: number;
  /** The cluster has forgotten the registration. */
  isExpired = false;
  #next = 1;
  #lowest = 1;
  /** 1 if the call with this number (modulo `OPEN_MAX`) is over. */
  readonly #over = new Uint8Array(OPEN_MAX);

  constructor(clientId: number) {
    this.clientId = clientId;
  }

  /** The next number. Undefined if the registration is full or has expired. */
  take(): ClientOperation | undefined {
    if (this.isExpired || this.#next - this.#lowest >= OPEN_MAX) return undefined;
    const { clientId } = this;
    return { clientId, sequence: this.#next++, lowestUnacknowledged: this.#lowest, registration: this };
  }

  /** Call this once for each write, when its call is over. */
  ended({ sequence }: ClientOperation): void {
    this.#over[sequence % OPEN_MAX] = 1;
    while (this.#lowest < this.#next && this.#over[this.#lowest % OPEN_MAX] === 1) {
      this.#over[this.#lowest % OPEN_MAX] = 0;
      this.#lowest += 1;
    }
  }
}

export class Registrations {
  /** The cluster is an etcd, so writes have no numbers. */
  areUnsupported = false;
  /** Writes take their numbers from the first registration. */
  #all: Registration[] = [];
  #pending: Promise<void> | undefined;

  /** A number for a write. Undefined if no registration has room. */
  take(): ClientOperation | undefined {
    const taken = this.#all[0]?.take();
    if (taken !== undefined) return taken;
    this.#all = this.#all.filter(({ isExpired }) => !isExpired);
    for (const one of this.#all) {
      const operation = one.take();
      if (operation === undefined) continue;
      this.#all = [one, ...this.#all.filter((each) => each !== one)];
      return operation;
    }
    return undefined;
  }

  /** Whether the client may register once more. */
  get hasRoom(): boolean {
    return this.#all.length < REGISTRATIONS_MAX;
  }

  /** Calls that wait at the same time share one `register`, and its error. */
  more(register: () => Promise<number>): Promise<void> {
    this.#pending ??= register()
      .then((clientId) => {
        if (clientId === 0) this.areUnsupported = true;
        else this.#all.unshift(new Registration(clientId));
      })
      .finally(() => {
        this.#pending = undefined;
      });
    return this.#pending;
  }
}
