/** The checks of `npm run test:replicas`, as pure functions. Each returns the violations. */
import type { LogEvent } from "./platform.ts";

/**
 * Checks the service's log: no two processes were inside the same lock or the leader's task at once, and fencing tokens only
 * grew. All processes share one clock.
 */
export function overlappingHolders(events: readonly LogEvent[]): string[] {
  const holds: { lock: string; process: string; token: number; from: number; until: number }[] = [];
  for (const { event, user = "heartbeat", process, time, fencingToken: token = 0 } of events) {
    if (event.endsWith(" started")) holds.push({ lock: user, process, token, from: time, until: Infinity });
    if (event.endsWith(" stopped")) {
      const hold = holds.findLast((each) => each.process === process && each.lock === user && each.token === token);
      if (hold !== undefined) hold.until = Math.min(hold.until, time);
    }
    if (event !== "killed" && event !== "isolated") continue;
    for (const hold of holds) if (hold.process === process) hold.until = Math.min(hold.until, time);
  }
  const last = new Map<string, (typeof holds)[number]>();
  return holds
    .sort((a, b) => a.from - b.from || a.token - b.token)
    .flatMap((hold) => {
      const before = last.get(hold.lock);
      last.set(hold.lock, hold);
      if (before === undefined || (before.until <= hold.from && before.token < hold.token)) return [];
      return [`two holders of ${hold.lock}: ${JSON.stringify(before)} and ${JSON.stringify(hold)}`];
    });
}

export interface Account {
  /** The balance after each acknowledged deposit. */
  readonly acknowledged: number[];
  /** The number of deposits that have failed. Each may have been applied. */
  failed: number;
}

/** Each deposit adds 1. So a lost write makes a balance appear twice, or leaves the final one too low. */
export function lostDeposits(user: string, { acknowledged, failed }: Account, balance: number): string[] {
  const { length } = acknowledged;
  const highest = acknowledged.reduce((a, b) => Math.max(a, b), 0);
  return [
    ...(new Set(acknowledged).size < length ? [`two deposits of ${user} returned the same balance`] : []),
    ...(balance < highest ? [`${user} has ${balance}, but ${highest} was acknowledged`] : []),
    ...(balance > length + failed ? [`${user} has ${balance} after at most ${length + failed} deposits`] : []),
  ];
}
