import { LinkedList } from "./linked-list.ts";

interface AbortCallbacks {
  readonly callbacks: LinkedList<() => void>;
  readonly listener: () => void;
}

/**
 * The callbacks of each signal. An application may pass one signal to a thousand calls. They share one listener,
 * because Node.js warns of a leak at more than ten listeners.
 */
const callbacksBySignal = new WeakMap<AbortSignal, AbortCallbacks>();

/**
 * A cheap `AbortController`. A real signal and an error with its stack trace cost more CPU time than a whole request,
 * so both are created only when somebody reads them.
 */
export class Cancellation {
  aborted: boolean = false;
  #createReason: (() => unknown) | undefined;
  #reason: unknown;
  #controller: AbortController | undefined;
  #callbacks: LinkedList<() => void> | undefined;

  get reason(): unknown {
    if (this.#createReason !== undefined) this.#reason = this.#createReason();
    this.#createReason = undefined;
    return this.#reason;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.aborted) this.#controller.abort(this.reason);
    return this.#controller.signal;
  }

  /** Only the first call has an effect. */
  abort(createReason: () => unknown): void {
    if (this.aborted) return;
    this.aborted = true;
    this.#createReason = createReason;
    this.#callbacks?.drain((callback) => callback());
    this.#controller?.abort(this.reason);
  }

  /** Use `onceAborted`. */
  subscribe(callback: () => void): () => void {
    this.#callbacks ??= new LinkedList();
    return this.#callbacks.add(callback);
  }
}

export type Abortable = AbortSignal | Cancellation;

const nothing = (): void => {};

/**
 * Runs `callback` once the signal aborts, or at once if it already has. Returns a function that removes the callback.
 */
export function onceAborted(signal: Abortable | undefined, callback: () => void): () => void {
  if (signal === undefined || signal.aborted) {
    if (signal !== undefined) callback();
    return nothing;
  }
  // Not `instanceof`: `quorate` and `quorate/client` each have their own copy of `Cancellation`.
  if ("subscribe" in signal) return signal.subscribe(callback);
  const { callbacks, listener } = callbacksBySignal.get(signal) ?? listenTo(signal);
  const remove = callbacks.add(callback);
  return () => {
    if (!remove() || !callbacks.isEmpty) return;
    callbacksBySignal.delete(signal);
    signal.removeEventListener("abort", listener);
  };
}

function listenTo(signal: AbortSignal): AbortCallbacks {
  const callbacks = new LinkedList<() => void>();
  const listener = (): void => callbacks.drain((callback) => callback());
  const made = { callbacks, listener };
  callbacksBySignal.set(signal, made);
  signal.addEventListener("abort", listener, { once: true });
  return made;
}

/** Rejects with `reason()` once the signal aborts. The work behind the promise continues. */
export function unlessAborted<T>(promise: Promise<T>, signal: Abortable, reason: () => unknown): Promise<T> {
  return new Promise((resolve, reject) => {
    const unsubscribe = onceAborted(signal, () => reject(reason()));
    // Not `finally`, which creates three more promises.
    promise.then(resolve, reject);
    promise.then(unsubscribe, unsubscribe);
  });
}

/**
 * Runs `call` with a signal that aborts when `a` or `b` does. Not `AbortSignal.any`, which rejects a signal of another
 * implementation, such as that of jsdom.
 */
export function withEitherSignal<T>(
  a: AbortSignal | undefined,
  b: AbortSignal | undefined,
  call: (signal: AbortSignal | undefined) => Promise<T>,
): Promise<T> {
  if (a === undefined || b === undefined) return call(a ?? b);
  const either = new AbortController();
  const unsubscribeA = onceAborted(a, () => either.abort(a.reason));
  const unsubscribeB = onceAborted(b, () => either.abort(b.reason));
  return call(either.signal).finally(() => {
    unsubscribeA();
    unsubscribeB();
  });
}
