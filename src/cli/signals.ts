/**
 * One Ctrl-C can arrive twice: the terminal signals the whole process group, and npm, nodemon and `node --watch` pass
 * their own signal on.
 */

/** Signals within this time count as one. */
export const SAME_INTERRUPT_MS = 1_000;

/** On these signals the command first closes its sessions, which releases its locks. */
const SHUTDOWN_SIGNALS: readonly NodeJS.Signals[] = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"];

/** Wraps a signal handler, so that one Ctrl-C calls it once. */
export function oncePerInterrupt<Args extends readonly unknown[]>(
  handler: (...args: Args) => void,
): (...args: Args) => void {
  let calledAt = -Infinity;
  return (...args) => {
    if (performance.now() - calledAt <= SAME_INTERRUPT_MS) return;
    calledAt = performance.now();
    handler(...args);
  };
}

/** Calls `handler` once for each Ctrl-C or other shutdown signal. Returns a function that removes it. */
export function onShutdownSignal(handler: () => void): () => void {
  let isInterrupted = false;
  const listener = oncePerInterrupt(() => {
    isInterrupted = true;
    handler();
  });
  const remove = (): void => {
    for (const signal of SHUTDOWN_SIGNALS) process.off(signal, listener);
  };
  for (const signal of SHUTDOWN_SIGNALS) process.on(signal, listener);
  return () => {
    // Without a listener, the second signal would kill the command before it has printed its outcome.
    if (isInterrupted) setTimeout(remove, SAME_INTERRUPT_MS).unref();
    else remove();
  };
}
