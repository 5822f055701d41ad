/** Publishes the events and the requests of all clients through `node:diagnostics_channel`. */
import { channel, tracingChannel } from "node:diagnostics_channel";
import { messageOf, StoreError } from "../../base/errors.ts";
import type { Logger } from "../log.ts";

const events = channel("quorate:client");
const requests = tracingChannel("quorate:request");

const tracer = {
  get isActive(): boolean {
    // Not every runtime has this property.
    return requests.hasSubscribers !== false;
  },
  async trace<T>(context: object, send: () => Promise<T>): Promise<T> {
    let response: T | undefined;
    // `tracePromise` gives the result to all subscribers, and a response may contain values or a token.
    await requests.tracePromise(async () => {
      response = await send();
    }, context);
    return response as T;
  },
};

interface Observer {
  readonly tracer: typeof tracer;
  notify(event: { readonly kind: string; readonly error?: unknown; readonly message?: string }): void;
}

export const diagnostics: Observer = {
  tracer,
  notify(event) {
    events.publish(event);
  },
};

/** For the clients of an embedded member. They have no log of their own, so their warnings go to the member's. */
export function embeddedDiagnostics(log: Logger | undefined): Observer {
  return {
    tracer,
    notify(event) {
      diagnostics.notify(event);
      if (event.kind !== "warning") return;
      if (log === undefined) process.emitWarning(event.message!);
      else log.warn({}, event.message!);
    },
  };
}

/** Longer than a call waits by default. So a program that ends with the error of its first call gets no warning. */
const SILENCE_MS = 6_000;
let unreachedSince: number | undefined;
let hasWarned = false;

/**
 * For clients without a log. Some calls have no time limit, such as `withLock`. So if the store does not run, a program
 * would wait in silence. Warns once in each process.
 */
export const diagnosticsAndWarning: Observer = {
  tracer,
  notify(event) {
    diagnostics.notify(event);
    if (event.kind === "warning") process.emitWarning(event.message!);
    if (event.kind === "connected") unreachedSince = undefined;
    if (hasWarned || !StoreError.is(event.error, "UNAVAILABLE")) return;
    unreachedSince ??= performance.now();
    if (performance.now() - unreachedSince < SILENCE_MS) return;
    hasWarned = true;
    process.emitWarning(`${messageOf(event.error)}. Requests without a timeout keep waiting`);
  },
};
