/** A queue of the unread messages of a watch stream. */
import type { WatchMessage } from "./response.ts";

/** Only catches hangs. A missing message counts as a difference. */
const TIMEOUT_MS = 60_000;

export class Mailbox {
  readonly #messages: WatchMessage[] = [];
  #reader: PromiseWithResolvers<WatchMessage> | undefined;
  #end: { readonly error: unknown } | undefined;

  put(message: WatchMessage): void {
    const reader = this.#reader;
    this.#reader = undefined;
    if (reader === undefined) this.#messages.push(message);
    else reader.resolve(message);
  }

  /** Ends the queue. Earlier messages can still be read. */
  fail(error: unknown): void {
    this.#end ??= { error };
    this.#reader?.reject(this.#end.error);
    this.#reader = undefined;
  }

  /** One reader at a time. */
  async take(): Promise<WatchMessage> {
    const message = this.#messages.shift();
    if (message !== undefined) return message;
    if (this.#end !== undefined) throw this.#end.error;
    const reader = Promise.withResolvers<WatchMessage>();
    this.#reader = reader;
    const timer = setTimeout(() => this.fail(new Error("the expected message of a watch did not come")), TIMEOUT_MS);
    try {
      return await reader.promise;
    } finally {
      clearTimeout(timer);
    }
  }
}
