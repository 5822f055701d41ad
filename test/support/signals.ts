const REPEAT = `for (const signal of ["SIGINT", "SIGTERM", "SIGUSR2"])
  process.once(signal, () => setImmediate(() => process.kill(process.pid, signal)));`;

/**
 * Flags for Node.js, with which each signal arrives twice, as Ctrl-C does under npm or `node --watch`. The process sends
 * the second one itself, right after its handlers have run. Two signals from a test could merge into one.
 */
export const SIGNALS_TWICE: readonly string[] = ["--import", `data:text/javascript,${encodeURIComponent(REPEAT)}`];
