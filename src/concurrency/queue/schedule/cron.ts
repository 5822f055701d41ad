/** The ticks of a cron expression. Times are in Unix milliseconds, and nothing here reads a clock. */
import { malformedRequest, messageOf } from "../../../base/errors.ts";
import type { TimeSlice } from "../../../platform/time-slice.ts";

/** The first tick after a time. `Infinity` if there is none. */
export type NextTick = (time: number) => number;

export const dateOf = (time: number): Date => new Date(time);

/** Loaded at its first use, because most processes have no schedule. */
let library: Promise<typeof import("croner")> | undefined;

/** Throws `INVALID_REQUEST`, also for an expression without a tick after `now`. */
export async function parseCron(expression: string, timezone: string, now: number): Promise<NextTick> {
  const { Cron } = await (library ??= import("croner"));
  try {
    // The library would take the zone of the machine, which may differ between the replicas.
    if (timezone === "") throw new Error("the time zone is empty");
    const cron = new Cron(expression, { timezone });
    // The library takes a date too, for a single run.
    if (cron.getPattern() === undefined || cron.nextRun(dateOf(now)) === null) throw new Error("it has no ticks");
    // At a change of daylight saving, parsers have returned times in the past. That must not cause an endless loop.
    return (time) => Math.max(time + 1, cron.nextRun(dateOf(time))?.getTime() ?? Infinity);
  } catch (error) {
    const what = `the cron expression ${JSON.stringify(expression)} in the time zone ${JSON.stringify(timezone)}`;
    throw malformedRequest(`${what} is not valid: ${messageOf(error)}`);
  }
}

/** The last `count` ticks after `from`, up to `to`. It looks back in doubling steps, so that a long outage costs little. */
export async function latestTicks(
  next: NextTick,
  { from, to, count }: { readonly from: number; readonly to: number; readonly count: number },
  slice: TimeSlice,
): Promise<readonly number[]> {
  let ticks: readonly number[] = [];
  for (let [end, stepMs] = [to, 60_000]; end > from && ticks.length < count; end -= stepMs, stepMs *= 2) {
    const earlier: number[] = [];
    for (let tick = next(Math.max(from, end - stepMs)); tick <= end; tick = next(tick)) {
      earlier.push(tick);
      if (slice.isOver()) await slice.next();
    }
    ticks = earlier.concat(ticks);
  }
  return ticks.slice(-count);
}
