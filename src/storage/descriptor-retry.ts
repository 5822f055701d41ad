/**
 * Waits out a descriptor shortage: the application may use all file descriptors for a while
 * (docs/internals/design/storage.md#descriptor-shortage).
 */
import type { Clock } from "../platform/clock.ts";
import { isDescriptorShortage } from "../platform/disk.ts";
import { type Logger, silent } from "../platform/log.ts";

const DESCRIPTOR_RETRY_MS = 60_000;
const BACKOFF_MS = 100;
const WAITING = "no file descriptor is free: the member retries for a minute";

export class DescriptorRetry {
  readonly #clock: Clock | undefined;
  readonly #log: Logger;
  /** Each ends one backoff early. */
  readonly #wakers = new Set<() => void>();
  #isStopped = false;

  /** Without a clock, nothing is retried. */
  constructor(clock?: Clock, log: Logger = silent) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Calls `first`, and then `again` as long as descriptors are short. After a minute, it rejects with the last error. */
  async run<T>(first: () => Promise<T>, again: () => Promise<T> = first): Promise<T> {
    const clock = this.#clock;
    let deadline: number | undefined;
    for (let attempt = first; ; attempt = again) {
      try {
        return await attempt();
      } catch (error) {
        if (clock === undefined || this.#isStopped || !isDescriptorShortage(error)) throw error;
        if (deadline === undefined) this.#log.warn({ error: String(error) }, WAITING);
        deadline ??= clock.now() + DESCRIPTOR_RETRY_MS;
        if (clock.now() >= deadline) throw error;
        await this.#backOff(clock);
        if (this.#isStopped) throw error;
      }
    }
  }

  /** For a member that stops: calls that wait reject now, and later ones get one attempt. */
  stop(): void {
    this.#isStopped = true;
    for (const wake of this.#wakers) wake();
  }

  #backOff(clock: Clock): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        this.#wakers.delete(wake);
        timer.cancel();
        resolve();
      };
      const timer = clock.after(BACKOFF_MS, wake);
      this.#wakers.add(wake);
    });
  }
}
