/**
 * `schedule` adds a job for each tick of a cron expression (docs/guide/scheduled-jobs.md). There is no leader. Each caller
 * tries to move the schedule's key past the tick, in the transaction that adds the job.
 */
import { malformedRequest, messageOf, StoreError } from "../../../base/errors.ts";
import { escapeControls } from "../../../base/printable.ts";
import { aboveZero, check, firstArgument, flag, object, type Schema, signal, text } from "../../../base/validate.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { TimeSlice } from "../../../platform/time-slice.ts";
import type { RequestOp } from "../../../protocol/requests.ts";
import { ClientCallContext } from "../../call-context.ts";
import type { AddOp } from "../add/add.ts";
import { checkName } from "../add/new-jobs.ts";
import { scheduleOf, scheduleValue } from "../format.ts";
import { type QueueHost, wallNowOf } from "../host.ts";
import type { Queue } from "../queue.ts";
import { commitWrite, isUnchanged, put } from "../writes.ts";
import { dateOf, latestTicks, type NextTick, parseCron } from "./cron.ts";
import { Overdue } from "./overdue.ts";

/** Options of `schedule`. */
export interface ScheduleOptions {
  /** An IANA time zone, such as "Europe/Berlin". Default "UTC", and never the zone of the machine. */
  readonly timezone?: string | undefined;
  /**
   * Gives each tick its own job, with the id `<name>/<time>`, in the group `name`. That includes the last 1,000 ticks of an
   * outage. By default, the job's id is `name`, so a tick replaces an earlier one that has not started.
   */
  readonly everyTick?: boolean | undefined;
  /** After an outage, a tick that is older than this many milliseconds is not added. Default: no limit. */
  readonly maxLateMs?: number | undefined;
  /** Ends the schedule in this process. */
  readonly signal?: AbortSignal | undefined;
}

const QUEUE: Schema<object> = firstArgument<Queue>("a Queue", "add", "work");
const OPTIONS: Schema<ScheduleOptions> = object({ timezone: text, everyTick: flag, maxLateMs: aboveZero, signal });
const TICKS_MAX = 1_000;
/** Timers do not follow a wall clock that jumps, or a laptop that sleeps. */
const CLOCK_CHECK_MS = 10_000;
/** A tick that is further ahead than this was added by a wrong clock. */
const SKEW_MS_MAX = 60_000;

/**
 * Adds a job to `queue` at each tick of a cron expression: once, however many processes call this. Call it on each replica.
 * The schedule is only in your code, so it ends when no process calls it. After an outage, it adds the latest missed tick.
 *
 * `data` is the job's data, or a function without side effects that makes it from the time of the tick.
 *
 * Resolves when `signal` aborts, at the node's `handover()`, and when the client closes. So you need not keep the promise.
 * Waits out an outage and a full store. Throws `INVALID_REQUEST` or `INVALID_VALUE` at the start, and errors such as
 * `PERMISSION_DENIED`.
 *
 * @example
 * schedule(reports, "nightly", "0 3 * * *", (tick) => ({ day: tick.toISOString() }), { timezone: "Europe/Berlin" });
 */
export async function schedule<Input>(
  queue: Queue<unknown, Input>,
  name: string,
  cron: string,
  data: NoInfer<Input> | ((tick: Date) => NoInfer<Input>),
  options: ScheduleOptions = {},
): Promise<void> {
  check(QUEUE, queue, "queue");
  check(text, name, "name of a schedule");
  checkName(name, "name of a schedule");
  check(text, cron, "cron");
  check(OPTIONS, options);
  const [{ host, newJobs }, { timezone = "UTC", everyTick = false, maxLateMs = Infinity }] = [queue, options];
  if (maxLateMs < 1_000) throw malformedRequest("maxLateMs is at least 1000, because each tick is added a little late");
  const startedAt = wallNowOf(host);
  const next = await parseCron(cron, timezone, startedAt);
  const idOf = (tick: number): string => (everyTick ? `${name}/${dateOf(tick).toISOString()}` : name);
  // Without `keepDueTime`, each tick would reset the attempts, and a job that always throws would never fail.
  const place = everyTick ? { group: name } : { keepDueTime: true };
  const addOf = async (tick: number): Promise<AddOp> => {
    const value = typeof data === "function" ? (data as (tick: Date) => Input)(dateOf(tick)) : data;
    return await newJobs.build(value, { id: idOf(tick), ...place });
  };
  // Wrong data must fail at the start, and not at night.
  checkName((await addOf(next(startedAt))).id, "job id");
  const ticker = { name, cron: `${cron} ${timezone}`, everyTick, maxLateMs, next, idOf, addOf };
  await new Ticker(host, ticker, startedAt).run(options.signal);
}

interface TickerOptions {
  readonly name: string;
  /** The expression and its zone. */
  readonly cron: string;
  readonly everyTick: boolean;
  readonly maxLateMs: number;
  readonly next: NextTick;
  readonly idOf: (tick: number) => string;
  readonly addOf: (tick: number) => Promise<AddOp>;
}

class Ticker {
  readonly #host: QueueHost;
  readonly #options: TickerOptions;
  readonly #who: string;
  readonly #overdue: Overdue;
  /** This process has dealt with all ticks up to this time. */
  #doneAt: number;

  constructor(host: QueueHost, options: TickerOptions, startedAt: number) {
    this.#host = host;
    this.#options = options;
    this.#who = `the schedule ${escapeControls(JSON.stringify(options.name))} of ${host.who}`;
    this.#overdue = new Overdue(host, options.name, options.next);
    this.#overdue.firstNotAdded = options.next(startedAt);
    this.#doneAt = startedAt;
  }

  async run(signal: AbortSignal | undefined): Promise<void> {
    const [{ client }, { next, name, everyTick }] = [this.#host, this.#options];
    using overdue = this.#overdue;
    using context = new ClientCallContext(client, { signal }, client.host.sessions.stopping);
    try {
      for (;;) {
        await context.retryWhileFull(this.#who, () => context.retry((call) => this.#addDueTicks(call)));
        let tick = next(this.#doneAt);
        client.host.onWaitForTick?.(this.#who, tick - wallNowOf(this.#host));
        do {
          await context.pause(Math.max(0, Math.min(CLOCK_CHECK_MS, tick - wallNowOf(this.#host))));
          context.throwIfEnded();
          await context.retry((call) => overdue.check(everyTick ? name : undefined, call)).catch(ignoreCompaction);
          // The clock was set back.
          if (wallNowOf(this.#host) < this.#doneAt) tick = next((this.#doneAt = wallNowOf(this.#host)));
        } while (wallNowOf(this.#host) < tick && !(await context.retry((call) => this.#isReplaced(call))));
      }
    } catch (error) {
      if (context.ended === undefined || !StoreError.is(error)) throw error;
    }
  }

  /** Another release may store its expression during a deploy. Only the stored one makes up for an outage. */
  async #isReplaced(call: RequestOptions): Promise<boolean> {
    const [{ client, format }, { name, cron }] = [this.#host, this.#options];
    const [kv] = (await client.get(format.scheduleKey(name), call)).kvs;
    return ((kv && scheduleOf(kv))?.cron ?? cron) !== cron;
  }

  /** Safe to repeat after any error, because each write depends on the key as it was read. */
  async #addDueTicks(call: RequestOptions): Promise<void> {
    const [host, { name, cron, everyTick, maxLateMs, next, idOf }] = [this.#host, this.#options];
    const key = host.format.scheduleKey(name);
    for (let ticks: readonly number[] = []; ;) {
      const [kv] = (await host.client.get(key, call)).kvs;
      const [stored, now] = [kv && scheduleOf(kv), wallNowOf(host)];
      const [last, isOwn] = [stored?.last ?? 0, stored?.cron === cron];
      // A new expression makes up for nothing. The stored time may be from a fast clock, so it only leads further back.
      const since = Math.min(this.#doneAt, now, isOwn ? stored!.since : Infinity);
      const from = Math.max(last, since, now - maxLateMs);
      const write = (last: number, since: number, ...adds: RequestOp[]): Promise<boolean> => {
        const success = [put(key, scheduleValue({ last, cron, since })), ...adds];
        return commitWrite(host, { compare: [isUnchanged({ key, modRevision: kv?.modRevision ?? 0 })], success }, call);
      };
      ticks = ticks.filter((tick) => tick > from && tick <= now);
      if (ticks.length === 0) ticks = await this.#ticksOf(from, now, everyTick ? TICKS_MAX : 1);
      const [tick] = ticks;
      if (tick !== undefined) {
        const add = await this.#addOf(tick);
        if (add === undefined) return this.#noteDone(now, tick);
        await write(tick, tick, add.txn);
        continue;
      }
      if (!isOwn && !(await write(last, since))) continue;
      if (last > 0) this.#overdue.noteAdded(idOf(last));
      if (last <= now + SKEW_MS_MAX) return this.#noteDone(now, undefined);
      const advice = "If a wrong clock has done that, remove the schedule with `quorate queue unschedule`";
      this.#warn(`has added the tick ${dateOf(last).toISOString()}, and waits for that time. ${advice}`, "future tick");
      return this.#noteDone(now, next(this.#doneAt));
    }
  }

  /** `notAdded` is the first tick that this call has left out, or will have to. */
  #noteDone(now: number, notAdded: number | undefined): undefined {
    const overdue = this.#overdue;
    overdue.firstNotAdded =
      notAdded === undefined ? this.#options.next(now) : Math.min(overdue.firstNotAdded, notAdded);
    this.#doneAt = now;
  }

  async #ticksOf(from: number, to: number, count: number): Promise<readonly number[]> {
    const [{ next }, slice] = [this.#options, TimeSlice.of(this.#host.client.host.clock)];
    const ticks = await latestTicks(next, { from, to, count }, slice);
    if (ticks.length === TICKS_MAX && next(from) < ticks[0]!)
      this.#warn(
        `makes up for only ${TICKS_MAX} ticks, and skips those before ${dateOf(ticks[0]!).toISOString()}`,
        "skip",
      );
    return ticks;
  }

  /** A throw would end all replicas at the same tick, and again after each restart. */
  async #addOf(tick: number): Promise<AddOp | undefined> {
    try {
      return await this.#options.addOf(tick);
    } catch (error) {
      this.#host.client.host.onJobError?.(this.#who, error);
      const problem = `cannot make the data of the tick ${dateOf(tick).toISOString()}`;
      return void this.#warn(`${problem}: ${escapeControls(messageOf(error))}`, "bad tick");
    }
  }

  #warn(problem: string, kind: string): void {
    this.#host.client.host.warn(`${this.#who} ${problem}`, kind, this.#who);
  }
}

function ignoreCompaction(error: unknown): void {
  if (!StoreError.is(error, "COMPACTED")) throw error;
}
