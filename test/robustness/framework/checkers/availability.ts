import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";
import type { RunRecord } from "./run-record.ts";

/** Options of `checkAvailability()`. Times are in milliseconds of the history's clock. */
interface AvailabilityOptions {
  /** At least one operation must succeed in every window of this length. */
  readonly windowMs: number;
  /** When the checked time begins. */
  readonly from: number;
  /** When the checked time ends. */
  readonly to: number;
}

interface Health {
  readonly time: number;
  readonly connected: ReadonlySet<string>;
  readonly quorum: number;
}

/**
 * The availability checker. At least one operation must succeed in every window in which a quorum of members is
 * running, connected and has working disks.
 */
export function checkAvailability(records: readonly RunRecord[], options: AvailabilityOptions): Verdict {
  const { windowMs, from, to } = options;
  const health: Health[] = [];
  const successes: number[] = [from];
  for (const record of records) {
    if (record.type === "health") health.push({ ...record, connected: new Set(record.connected) });
    const good = record.type === "ok" || (record.type === "call" && record.outcome === "ok");
    if (good && record.time >= from && record.time <= to) successes.push(record.time);
  }
  successes.push(to);
  successes.sort((a, b) => a - b);
  for (let i = 1; i < successes.length; i++) {
    const begin = successes[i - 1]!;
    const end = successes[i]!;
    if (end - begin <= windowMs) continue;
    const found = stableQuorum(health, begin, end, windowMs);
    if (found === undefined) continue;
    const [since, members] = found;
    return violation(
      `nothing succeeded from ${begin.toFixed(0)} to ${end.toFixed(0)} ms, though from ${since.toFixed(0)} ms on ` +
        `${members.join(", ")} were connected, running and unstalled for ${windowMs} ms`,
      [
        `${begin.toFixed(1)} ms: the last operation that succeeded`,
        ...health
          .filter(({ time }) => time >= since && time <= end)
          .map(({ time, connected }) => `${time.toFixed(1)} ms: connected ${[...connected].join(", ")}`),
        `${end.toFixed(1)} ms: the next operation that succeeded, or the end`,
      ],
    );
  }
  return OK;
}

/** Looks for a quorum that stayed connected for `windowMs`. Returns since when, and its members. */
function stableQuorum(
  health: readonly Health[],
  begin: number,
  end: number,
  windowMs: number,
): readonly [number, readonly string[]] | undefined {
  for (let i = 0; i < health.length; i++) {
    const since = Math.max(begin, health[i]!.time);
    if (since + windowMs > end) return undefined;
    if ((health[i + 1]?.time ?? Infinity) <= since) continue;
    let members = [...health[i]!.connected];
    let quorum = health[i]!.quorum;
    for (let j = i + 1; j < health.length && health[j]!.time < since + windowMs; j++) {
      members = members.filter((member) => health[j]!.connected.has(member));
      quorum = Math.max(quorum, health[j]!.quorum);
    }
    if (members.length >= quorum) return [since, members];
  }
  return undefined;
}
