interface AbortCallbacks {
  readonly callbacks: Set<() => void>;
  readonly listener: () => void;
}

/**
 * The callbacks of each signal. An application may pass one signal to a thousand calls. They share one listener,
 * because Node.js warns of a leak at more than ten listeners.
 */
const callbacksBySignal = new WeakMap<AbortSignal, AbortCallbacks>();

/**
 * Runs `callback` once the signal aborts, or at once if it already has. Returns a function that removes the callback.
 */
export function onceAborted(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (signal === undefined || signal.aborted) {
    if (signal !== undefined) callback();
    return () => {};
  }
  const { callbacks, listener } = callbacksBySignal.get(signal) ?? listenTo(signal);
  callbacks.add(callback);
  return () => {
    if (!callbacks.delete(callback) || callbacks.size > 0) return;
    callbacksBySignal.delete(signal);
    signal.removeEventListener("abort", listener);
  };
}

function listenTo(signal: AbortSignal): AbortCallbacks {
  const callbacks = new Set<() => void>();
  const listener = (): void => {
    for (const callback of callbacks) callback();
  };
  const made = { callbacks, listener };
  callbacksBySignal.set(signal, made);
  signal.addEventListener("abort", listener, { once: true });
  return made;
}

/** Rejects with `reason()` once the signal aborts. The work behind the promise continues. */
export function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal, reason: () => unknown): Promise<T> {
  return new Promise((resolve, reject) => {
    const unsubscribe = onceAborted(signal, () => reject(reason()));
    promise.then(resolve, reject).finally(unsubscribe);
  });
}
