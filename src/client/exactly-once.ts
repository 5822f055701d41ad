/**
 * Exactly-once writes, client side (thesis 6.3; docs/internals/spec/member.md#exactly-once-writes). The client
 * registers a client session with the cluster, and gives each write a sequence number. A write keeps its number across
 * retries, so the cluster can deduplicate it. Once a write's call has completed, the client's next write acknowledges
 * its number. The cluster then rejects attempts that arrive late.
 *
 * A registration has a window of 1,024 sequence numbers, starting at the lowest number still in flight. So one slow
 * call can fill a registration's window. The client then uses another registration.
 */
import type { Clock } from "../platform/clock.ts";
import type { OperationId } from "../protocol/channel.ts";

/** The cluster's limit on the window of one registration (state-machine/client-sessions.ts). */
const INFLIGHT_MAX = 1_024;
/** This many registrations provide a sequence number for each of the 65,536 calls that a channel accepts at a time. */
const REGISTRATIONS_MAX = 64;
/**
 * The cluster expires a client session after ten idle minutes. The client gives it up before that. Otherwise writes with
 * another registration would overtake the rejected ones.
 */
const IDLE_MS = 480_000;

/** One write, across all its attempts. */
export interface ClientOperation extends OperationId {
  readonly registration: Registration;
}

export class Registration {
  readonly clientId: number;
  /** Whether the cluster has expired this client session, or soon will. */
  isExpired = false;
  #usedAt: number;
  #next = 1;
  #lowest = 1;
  /** A ring buffer: 1 if the call with this sequence number (modulo `INFLIGHT_MAX`) has completed. */
  readonly #completed = new Uint8Array(INFLIGHT_MAX);

  constructor(clientId: number, now: number) {
    this.clientId = clientId;
    this.#usedAt = now;
  }

  /** Allocates the next sequence number. Returns undefined if the window is full or the registration has expired. */
  take(now: number): ClientOperation | undefined {
    if (now - this.#usedAt >= IDLE_MS) this.isExpired = true;
    if (this.isExpired || this.#next - this.#lowest >= INFLIGHT_MAX) return undefined;
    this.#usedAt = now;
    const { clientId } = this;
    return { clientId, sequence: this.#next++, lowestUnacknowledged: this.#lowest, registration: this };
  }

  /** Call this once for each write, when its call has completed. */
  complete({ sequence }: ClientOperation): void {
    this.#completed[sequence % INFLIGHT_MAX] = 1;
    while (this.#lowest < this.#next && this.#completed[this.#lowest % INFLIGHT_MAX] === 1) {
      this.#completed[this.#lowest % INFLIGHT_MAX] = 0;
      this.#lowest += 1;
    }
  }
}

export class Registrations {
  /** True if the cluster is an etcd, so writes have no sequence numbers. */
  areUnsupported = false;
  /** Writes take their sequence numbers from the first registration. */
  #all: Registration[] = [];
  #pending: Promise<void> | undefined;
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Allocates a sequence number for a write. Returns undefined if no registration has capacity. */
  take(): ClientOperation | undefined {
    const now = this.#clock.now();
    const taken = this.#all[0]?.take(now);
    if (taken !== undefined) return taken;
    this.#all = this.#all.filter(({ isExpired }) => !isExpired);
    for (const one of this.#all) {
      const operation = one.take(now);
      if (operation === undefined) continue;
      this.#all = [one, ...this.#all.filter((each) => each !== one)];
      return operation;
    }
    return undefined;
  }

  /** Whether the client may add another registration. */
  get hasCapacity(): boolean {
    return this.#all.length < REGISTRATIONS_MAX;
  }

  /** Adds a registration. Concurrent callers share one call of `register`, and its error. */
  add(register: () => Promise<number>): Promise<void> {
    this.#pending ??= register()
      .then((clientId) => {
        if (clientId === 0) this.areUnsupported = true;
        else this.#all.unshift(new Registration(clientId, this.#clock.now()));
      })
      .finally(() => {
        this.#pending = undefined;
      });
    return this.#pending;
  }
}
