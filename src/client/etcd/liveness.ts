/**
 * gRPC keepalive: detects whether a silent etcd member is still alive. etcd closes the connection of a client that
 * pings more often than every five seconds, or without a call in flight.
 */
import { type Clock, patience, type Timer } from "../../platform/clock.ts";

/**
 * The minimum interval between two pings. etcd's limit is five seconds. The rest is a margin: if one ping arrives late,
 * etcd sees a shorter interval until the next one.
 */
const BETWEEN_MS = 5_500;
/** How long a member may be silent before a ping, if only watches are open. Watches are silent while no key changes. */
const EVENTS_MS = 10_000;
const TIME_MS = 1_000;
const TIMEOUT_MS = 3_000;
const BEAT_MS = 500;
/** After a long silence, a member must respond to a ping within this time before it gets a request. */
const PROOF_MS = 700;

export interface LivenessOptions {
  readonly clock: Clock;
  readonly keepAliveTimeMs?: number | undefined;
  readonly keepAliveTimeoutMs?: number | undefined;
  readonly ping: () => Promise<void>;
  readonly awaits: () => "answers" | "events" | "nothing";
  readonly lost: () => void;
}

export class Liveness {
  readonly #o: LivenessOptions;
  #heardAt: number;
  #pingedAt = -Infinity;
  #isSuspect = false;
  #beat: Timer | undefined;
  #patience: Timer | undefined;
  /** Ends the wait for the response to the last ping. */
  #goOn: () => void = () => {};
  #proof: Promise<void> | undefined;

  constructor(options: LivenessOptions) {
    this.#o = options;
    this.#heardAt = options.clock.now();
  }

  /** Call this when a call or a watch starts. */
  begun(): void {
    if (this.#beat !== undefined) return;
    // Until now the member had nothing to respond to, so its silence does not count.
    this.heard();
    this.#beat = this.#o.clock.every(BEAT_MS, () => this.#look());
  }

  heard(): void {
    this.#isSuspect = false;
    this.#heardAt = this.#o.clock.now();
  }

  /**
   * Call this if the member may be down, for example because the cluster has a new leader. Pings as soon as etcd
   * allows, with a third of the usual timeout.
   */
  suspect(): void {
    this.#isSuspect = true;
    this.#look();
  }

  stop(): void {
    this.#beat?.cancel();
    this.#patience?.cancel();
    // A waiting request then finds the connection closed.
    this.#goOn();
  }

  #look(): void {
    const { clock, awaits, keepAliveTimeMs = TIME_MS, keepAliveTimeoutMs = TIMEOUT_MS } = this.#o;
    const awaited = awaits();
    if (awaited === "nothing") {
      this.#isSuspect = false;
      this.#beat?.cancel();
      this.#beat = undefined;
      return;
    }
    const now = clock.now();
    if (now - this.#pingedAt < BETWEEN_MS) return;
    const silentMs = awaited === "answers" ? Math.min(keepAliveTimeMs, EVENTS_MS) : EVENTS_MS;
    if (this.#isSuspect) void this.#ping(keepAliveTimeoutMs / 3);
    else if (now - this.#heardAt >= silentMs) void this.#ping(keepAliveTimeoutMs);
  }

  /**
   * Call this before each request. After a long silence the connection may be dead: a client that was paused or idle
   * would not have noticed. Returns a promise if the request must wait. It resolves once the member has responded to a
   * ping, or counts as lost.
   */
  proof(): Promise<void> | undefined {
    const now = this.#o.clock.now();
    if (now - Math.max(this.#heardAt, this.#pingedAt) >= BETWEEN_MS) {
      this.#proof = this.#ping(PROOF_MS).finally(() => {
        this.#proof = undefined;
      });
    }
    return this.#proof;
  }

  async #ping(timeoutMs: number): Promise<void> {
    if (this.#patience !== undefined) return;
    const { clock, ping, lost } = this.#o;
    this.#isSuspect = false;
    this.#pingedAt = clock.now();
    const before = this.#pingedAt;
    await new Promise<void>((resolve) => {
      this.#goOn = resolve;
      const timer = patience(clock, timeoutMs, () => {
        this.#patience = undefined;
        if (this.#heardAt <= before) lost();
        resolve();
      });
      this.#patience = timer;
      void ping().then(() => {
        if (this.#patience !== timer) return;
        timer.cancel();
        this.#patience = undefined;
        this.heard();
        resolve();
      });
    });
  }
}
