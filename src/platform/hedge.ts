import { unlessAborted } from "../base/abort.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "./clock.ts";

/**
 * Hedges a request: while it gets no response, sends a copy after each of the `waitsMs`. The original stays open, because
 * the other side may only be slow. The error of a copy does not count, because the original may have caused it.
 */
export function hedged<T>(
  clock: Clock,
  waitsMs: readonly number[],
  signal: AbortSignal,
  send: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const open = new Set<AbortController>();
  let timer: Timer | undefined;
  const first = new Promise<T>((resolve, reject) => {
    const sendCopy = (copy: number): void => {
      const own = new AbortController();
      open.add(own);
      send(AbortSignal.any([signal, own.signal])).then(
        (response) => {
          // The winner may have a body that is still to be read.
          open.delete(own);
          resolve(response);
        },
        (error) => copy === 0 && reject(error),
      );
      if (copy < waitsMs.length) timer = pauseAwareTimeout(clock, waitsMs[copy]!, () => sendCopy(copy + 1));
    };
    sendCopy(0);
  });
  // A call may ignore the signal, as the stores' libraries do while they fetch credentials.
  return unlessAborted(first, signal, () => signal.reason).finally(() => {
    timer?.cancel();
    for (const loser of open) loser.abort();
  });
}
