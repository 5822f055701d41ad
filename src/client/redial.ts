/**
 * Redialing. One address may route to several members, for example that of a proxy. If the client reaches a member that
 * cannot serve it, the client reconnects until another member responds.
 */

import { exponentialBackoff } from "../base/backoff.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { ClientChannel } from "../transport/channel/client-channel.ts";

/** If this many consecutive attempts fail or reach the same member, there is probably no other member. */
export const MAX_SAME_MEMBER_DIALS = 7;
const MAX_BACKOFF_MS = 5_000;
/** The backoff resets after this long without an attempt. */
const BACKOFF_RESET_MS = 10_000;

/** Redials one address with capped exponential backoff. */
export class Redialer {
  readonly #clock: Clock;
  readonly #dial: () => Promise<ClientChannel>;
  #dials = 0;
  #dialedAt = -Infinity;
  #foundOthers = false;
  #stopped = false;
  #backoff: { readonly timer: Timer; readonly end: () => void } | undefined;

  constructor(clock: Clock, dial: () => Promise<ClientChannel>) {
    this.#clock = clock;
    this.#dial = dial;
  }

  /**
   * Redials until it reaches a different member than the one behind `known`, and returns the channel to that member.
   * Returns undefined after `tries` attempts, after `stop`, or if there is probably no other member.
   */
  async findAnother(known: ClientChannel, tries: number): Promise<ClientChannel | undefined> {
    if (this.#clock.now() - this.#dialedAt > BACKOFF_RESET_MS) this.#dials = 0;
    for (let i = 0; i < tries; i++) {
      const backoffMs = this.#dials === 0 ? 0 : exponentialBackoff(1, this.#dials - 1, MAX_BACKOFF_MS);
      const waitMs = this.#dialedAt + backoffMs - this.#clock.now();
      if (waitMs > 0) {
        if (!this.#foundOthers && this.#dials >= MAX_SAME_MEMBER_DIALS) return undefined;
        await this.#wait(waitMs);
      }
      if (this.#stopped) return undefined;
      this.#dials += 1;
      this.#dialedAt = this.#clock.now();
      const found = await this.#dial().catch(() => undefined);
      if (found === undefined) continue;
      if (found.memberId !== known.memberId) {
        this.#foundOthers = true;
        return found;
      }
      found.close();
    }
    return undefined;
  }

  stop(): void {
    this.#stopped = true;
    this.#backoff?.timer.cancel();
    this.#backoff?.end();
  }

  #wait(ms: number): Promise<void> {
    return new Promise((end) => {
      if (this.#stopped) end();
      else this.#backoff = { timer: this.#clock.after(ms, end), end };
    });
  }
}
