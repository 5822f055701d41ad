/** `schedule`. On virtual time. */
import { beforeAll, describe, expect, test } from "vitest";
import { latestTicks, parseCron } from "../../../src/concurrency/queue/schedule/cron.ts";
import { type Job, JobError, Queue, type ScheduleOptions, schedule, type WorkOptions } from "../../../src/index.ts";
import { TimeSlice } from "../../../src/platform/time-slice.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { NONE, openQueues, writes } from "../../support/queues.ts";

// The library loads in real time, which virtual time does not wait for.
beforeAll(async () => void (await parseCron("* * * * *", "UTC", 0)));

const NIGHTLY = "0 3 * * *";
const boom = () => Promise.reject(new Error("boom"));

async function openSchedules() {
  const queues = await openQueues();
  const ticks: unknown[] = [];
  interface More extends ScheduleOptions {
    readonly data?: (tick: Date) => unknown;
    readonly fn?: (job: Job) => unknown;
    readonly work?: WorkOptions;
  }

  /** A replica whose clock begins at `time`, in January 2030. */
  async function replica(time: string, cron: string, { data, fn, work, ...options }: More = {}) {
    const [web, stop] = [await queues.start(), new AbortController()];
    const { clock } = web.client.host;
    const setClock = (to: string): void => {
      const offset = Date.parse(`2030-01-${to}Z`) - clock.now();
      clock.wallNow = () => clock.now() + offset;
    };
    setClock(time);
    const textOf = (tick: Date) => tick.toISOString().slice(8, 19);
    const ended = schedule(web.queue, "report", cron, data ?? textOf, { ...options, signal: stop.signal });
    const worker = web.work((job) => ticks.push(job.data) && fn?.(job), { concurrency: 4, ttl: 600, ...work });
    const overdue = () => /schedule_overdue_seconds\{queue="q",schedule="report"\} (\S+)/.exec(web.client.metrics());
    return {
      web,
      setClock,
      overdueSeconds: () => overdue() && Math.round(Number(overdue()![1])),
      stop: () => queues.stage.settle(Promise.all([stop.abort(), worker.stop(), ended, web.sleep(100)])),
    };
  }

  /** Runs a replica for each expression for some seconds, and returns their ticks. */
  async function run(time: string, crons: readonly string[], options?: More, ms = 1_000) {
    const replicas = [];
    for (const cron of crons) replicas.push(await replica(time, cron, options));
    await queues.runFor(ms);
    for (const { stop } of replicas) await stop();
    return ticks.splice(0);
  }
  return { ...queues, ticks, replica, run };
}

test("replicas add each tick once, also after a lost response", async () => {
  const { replica, runFor, ticks } = await openSchedules();
  for (const _ of [1, 2, 3]) {
    const { web } = await replica("01T00:00:00.500", "*/2 * * * * *", { everyTick: true });
    web.loseResponse((request) => writes(request, "put", "q/data/"));
  }
  await runFor(6_000);
  expect(ticks).toEqual(["01T00:00:02", "01T00:00:04", "01T00:00:06"]);
});

test("the first start makes up for nothing, and an outage for the latest tick, or for each one", async () => {
  const { run } = await openSchedules();
  const both = [NIGHTLY, NIGHTLY];
  expect(await run("01T12:00", both)).toEqual([]);
  expect(await run("04T12:00", both)).toEqual(["04T03:00:00"]);
  expect(await run("04T13:00", both)).toEqual([]);
  expect(await run("06T12:00", both, { everyTick: true })).toEqual(["05T03:00:00", "06T03:00:00"]);
  expect(await run("09T12:00", both, { maxLateMs: 3_600_000 })).toEqual([]);
});

test("an outage of over 1,000 ticks says which ones it skips", async () => {
  const { run, warnings } = await openSchedules();
  await run("01T00:00:30", ["* * * * *"]);
  const [first] = await run("02T00:00:30", ["* * * * *"], { everyTick: true }, 500);
  expect([first, warnings[0]]).toEqual(["01T07:21:00", expect.stringContaining("before 2030-01-01T07:21")]);
});

test("a changed expression makes up for nothing, and beside the old one a shared tick counts once", async () => {
  const { run } = await openSchedules();
  await run("01T02:59:59", [NIGHTLY], {}, 2_000);
  expect(await run("01T12:00", [NIGHTLY, "0 9 * * *"])).toEqual([]);
  expect(await run("02T10:00", ["0 9 * * *"])).toEqual(["02T09:00:00"]);
  const ticks = await run("03T00:00:00.500", ["*/2 * * * * *", "*/3 * * * * *"], {}, 6_000);
  expect(ticks).toEqual([2, 3, 4, 6].map((second) => `03T00:00:0${second}`));
});

test("a new expression makes up for an outage, although the old release has added the last tick", async () => {
  const { replica, runFor, ticks, run } = await openSchedules();
  const old = await replica("01T11:59:58", "0 * * * *", { everyTick: true });
  await runFor(200);
  const next = await replica("01T11:59:58.200", NIGHTLY, { everyTick: true });
  await runFor(5_000)
    .then(old.stop)
    .then(() => runFor(120_000))
    .then(next.stop);
  expect(ticks.splice(0)).toEqual(["01T12:00:00"]);
  expect(await run("02T04:00", [NIGHTLY], { everyTick: true })).toEqual(["02T03:00:00"]);
});

test("the ticks during a slow run share one run after it", async () => {
  const { replica, runFor, ticks, counts } = await openSchedules();
  const { web } = await replica("01T00:00:00.500", "* * * * * *", { fn: () => web.sleep(3_400) });
  await runFor(6_000);
  expect([ticks, await counts()]).toEqual([["01T00:00:01", "01T00:00:04"], { ...NONE, running: 1, held: 1 }]);
});

test("a job that always throws fails for good, although ticks come faster than its attempts", async () => {
  const { replica, runFor } = await openSchedules();
  const failed: unknown[] = [];
  const work = {
    attempts: 3,
    backoffMs: 2_500,
    onFailed: ({ attempts }: { attempts: number }) => failed.push(attempts),
  };
  await replica("01T00:00:00.500", "* * * * * *", { fn: boom, work });
  await runFor(9_000);
  expect(failed[0]).toBe(3);
});

test("a full store delays the tick, and a data function that throws skips only its own", async () => {
  const { stage, client, replica, runFor, ticks, warnings } = await openSchedules();
  const data = (tick: Date) => (tick.getSeconds() === 4 ? JSON.parse("{") : tick.getSeconds());
  await replica("01T00:00:00.500", "*/2 * * * * *", { data });
  await runFor(6_000);
  expect([ticks.splice(0), warnings]).toEqual([[2, 6], [expect.stringContaining("00:00:04")]]);
  const emptyStore = await stage.fill(client);
  await runFor(6_000).then(emptyStore);
  await runFor(2_000);
  expect([ticks.length > 0, ticks.includes(8), ticks.includes(10)]).toEqual([true, false, false]);
});

test("a clock that is set back adds nothing twice", async () => {
  const { replica, runFor, ticks } = await openSchedules();
  const { setClock } = await replica("01T00:00:00.500", "*/2 * * * * *");
  await runFor(4_000).then(() => setClock("01T00:00:00.500"));
  await runFor(6_000);
  expect(ticks).toEqual(["01T00:00:02", "01T00:00:04", "01T00:00:06"]);
});

test.each<[string, unknown, object, string]>([
  ["61 * * * *", "a", {}, "INVALID_REQUEST"],
  ["0 0 30 2 *", "a", {}, "INVALID_REQUEST"],
  ["2040-01-01T00:00:00", "a", {}, "INVALID_REQUEST"],
  [NIGHTLY, "a", { timezone: "Europe/Atlantis" }, "INVALID_REQUEST"],
  [NIGHTLY, "a", { timezone: "" }, "INVALID_REQUEST"],
  [NIGHTLY, "a", { maxLateMs: 60 }, "INVALID_REQUEST"],
  [NIGHTLY, "a", { tz: "UTC" }, "INVALID_REQUEST"],
  [NIGHTLY, 1, {}, "INVALID_VALUE"],
  [NIGHTLY, async () => "a", {}, "INVALID_VALUE"],
])("%j with the data %s and %j fails at the start with %s", async (cron, data, options, code) => {
  const { stage, client, keys } = await openQueues();
  const queue = new Queue<unknown>(client, "q", async (value) => (typeof value === "string" ? value : boom()));
  expect([(await stage.failure(schedule(queue, "a", cron, data, options))).code, await keys("")]).toEqual([code, []]);
});

describe("the metric of overdue ticks", () => {
  const MINUTELY = "* * * * *";

  test("stays at 0 for a healthy schedule, and is gone when nobody calls it", async () => {
    const { replica, runFor } = await openSchedules();
    const { overdueSeconds, stop } = await replica("01T00:00:50", MINUTELY);
    await runFor(100_000);
    expect([overdueSeconds(), await stop().then(overdueSeconds)]).toEqual([0, null]);
  });

  const refuse = () => Promise.reject(new JobError("no", { retry: false }));
  test.each([
    ["are retried", false, boom, 185],
    ["fail at once", false, refuse, 185],
    ["fail at once, with everyTick", true, refuse, 185],
    ["hang", false, () => new Promise(() => {}), 125],
    ["hang, with everyTick", true, () => new Promise(() => {}), 125],
  ])("counts from the first missed tick if the runs %s", async (_, everyTick, fn, seconds) => {
    const { replica, runFor } = await openSchedules();
    const { overdueSeconds } = await replica("01T00:00:55", MINUTELY, { everyTick, fn });
    await runFor(190_000);
    expect(overdueSeconds()).toBe(seconds);
  });

  test("returns to 0 after a run that succeeds", async () => {
    const { replica, runFor, ticks } = await openSchedules();
    const { overdueSeconds } = await replica("01T00:00:55", MINUTELY, { fn: () => ticks.length === 1 && refuse() });
    expect([await runFor(35_000).then(overdueSeconds), await runFor(60_000).then(overdueSeconds)]).toEqual([30, 0]);
  });

  test("counts after a clock has jumped ahead, until the key is deleted", async () => {
    const { stage, client, replica, run, runFor, ticks, warnings } = await openSchedules();
    await run("20T00:00:59.500", [MINUTELY]);
    const { overdueSeconds } = await replica("01T00:00:55", MINUTELY);
    await runFor(95_000);
    expect([overdueSeconds(), ticks, warnings[0]]).toEqual([90, [], expect.stringContaining("queue unschedule")]);
    await stage.settle(client.delete("q/schedules/report")).then(() => runFor(31_000));
    expect([overdueSeconds(), ticks]).toEqual([0, ["01T00:03:00"]]);
  });
});

test.each([
  ["Europe/Berlin", "30 2 * * *", "2030-03-29T12:00Z", 3],
  ["Europe/Berlin", "30 2 * * *", "2030-10-25T12:00Z", 3],
  ["America/New_York", "0 1 * * *", "2030-11-01T12:00Z", 3],
  ["America/Santiago", "0 0 * * *", "2030-09-06T12:00Z", 3],
  ["Australia/Lord_Howe", "45 1 * * *", "2030-04-05T00:00Z", 3],
  ["Europe/Berlin", "*/30 * * * *", "2030-10-25T12:10Z", 144],
  ["Europe/Berlin", "*/30 * * * *", "2030-03-29T12:10Z", 144],
])(
  "in %s, %j has the same ticks in the three days from %s, whenever a replica starts",
  async (zone, cron, start, count) => {
    const [from, to] = [Date.parse(start), Date.parse(start) + 3 * 86_400_000];
    const next = await parseCron(cron, zone, from);
    const ticks = await latestTicks(next, { from, to, count: 1_000 }, TimeSlice.of(new VirtualClock()));
    expect(ticks).toHaveLength(count);
    for (let time = from + 86_400_000; time < from + 2 * 86_400_000; time += 600_000)
      expect(next(time)).toBe(ticks.find((tick) => tick > time));
  },
);
