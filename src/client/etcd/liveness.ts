/**
 * gRPC keepalive: detects whether a silent etcd member is still alive. etcd closes the connection of a client that
 * pings more often than every five seconds, or without a call in flight.
 */
import { type Clock, pauseAwareTimeout, type Timer } from "../../platform/clock.ts";

/**
 * The minimum interval between two pings. etcd's limit is five seconds. The rest is a margin: if one ping arrives late,
 * etcd sees a shorter interval until the next one.
 */
const MIN_PING_INTERVAL_MS = 5_500;
/** How long a member may be silent before a ping, if only watches are open. Watches are silent while no key changes. */
const WATCH_IDLE_MS = 10_000;
const KEEPALIVE_TIME_MS = 1_000;
const KEEPALIVE_TIMEOUT_MS = 3_000;
const CHECK_INTERVAL_MS = 500;
/** After a long silence, a member must respond to a ping within this time before it gets a request. */
const PROBE_TIMEOUT_MS = 700;

export interface LivenessOptions {
  readonly clock: Clock;
  readonly keepAliveTimeMs?: number | undefined;
  readonly keepAliveTimeoutMs?: number | undefined;
  readonly ping: () => Promise<void>;
  readonly awaits: () => "responses" | "events" | "nothing";
  readonly lost: () => void;
}

export class Liveness {
  readonly #options: LivenessOptions;
  #lastActivityAt: number;
  #pingedAt = -Infinity;
  #isSuspect = false;
  #checkTimer: Timer | undefined;
  #pingTimer: Timer | undefined;
  /** Ends the wait for the response to the last ping. */
  #resolvePing: () => void = () => {};
  #pendingProbe: Promise<void> | undefined;

  constructor(options: LivenessOptions) {
    this.#options = options;
    this.#lastActivityAt = options.clock.now();
  }

  /** Call this when a call or a watch starts. */
  noteCallStarted(): void {
    if (this.#checkTimer !== undefined) return;
    // Until now the member had nothing to respond to, so its silence does not count.
    this.noteActivity();
    this.#checkTimer = this.#options.clock.every(CHECK_INTERVAL_MS, () => this.#check());
  }

  noteActivity(): void {
    this.#isSuspect = false;
    this.#lastActivityAt = this.#options.clock.now();
  }

  /**
   * Call this if the member may be down, for example because the cluster has a new leader. Pings as soon as etcd
   * allows, with a third of the usual timeout.
   */
  suspect(): void {
    this.#isSuspect = true;
    this.#check();
  }

  stop(): void {
    this.#checkTimer?.cancel();
    this.#pingTimer?.cancel();
    // A waiting request then finds the connection closed.
    this.#resolvePing();
  }

  #check(): void {
    const {
      clock,
      awaits,
      keepAliveTimeMs = KEEPALIVE_TIME_MS,
      keepAliveTimeoutMs = KEEPALIVE_TIMEOUT_MS,
    } = this.#options;
    const awaited = awaits();
    if (awaited === "nothing") {
      this.#isSuspect = false;
      this.#checkTimer?.cancel();
      this.#checkTimer = undefined;
      return;
    }
    const now = clock.now();
    if (now - this.#pingedAt < MIN_PING_INTERVAL_MS) return;
    const silentMs = awaited === "responses" ? Math.min(keepAliveTimeMs, WATCH_IDLE_MS) : WATCH_IDLE_MS;
    if (this.#isSuspect) void this.#ping(keepAliveTimeoutMs / 3);
    else if (now - this.#lastActivityAt >= silentMs) void this.#ping(keepAliveTimeoutMs);
  }

  /**
   * Call this before each request. After a long silence the connection may be dead: a client that was paused or idle
   * would not have noticed. Returns a promise if the request must wait. It resolves once the member has responded to a
   * ping, or counts as lost.
   */
  probeIfIdle(): Promise<void> | undefined {
    const now = this.#options.clock.now();
    if (now - Math.max(this.#lastActivityAt, this.#pingedAt) >= MIN_PING_INTERVAL_MS) {
      this.#pendingProbe = this.#ping(PROBE_TIMEOUT_MS).finally(() => {
        this.#pendingProbe = undefined;
      });
    }
    return this.#pendingProbe;
  }

  async #ping(timeoutMs: number): Promise<void> {
    if (this.#pingTimer !== undefined) return;
    const { clock, ping, lost } = this.#options;
    this.#isSuspect = false;
    this.#pingedAt = clock.now();
    const before = this.#pingedAt;
    await new Promise<void>((resolve) => {
      this.#resolvePing = resolve;
      const timer = pauseAwareTimeout(clock, timeoutMs, () => {
        this.#pingTimer = undefined;
        if (this.#lastActivityAt <= before) lost();
        resolve();
      });
      this.#pingTimer = timer;
      void ping().then(() => {
        if (this.#pingTimer !== timer) return;
        timer.cancel();
        this.#pingTimer = undefined;
        this.noteActivity();
        resolve();
      });
    });
  }
}
