/**
 * `promtool` evaluates the alerts for job queues on what `queueMetrics` reports of simulated queues.
 *
 * @module-tag nightly
 */
import { spawnSync } from "node:child_process";
import { resolve } from "node:path";
import { expect, test } from "vitest";
import { scheduleValue } from "../../../src/concurrency/queue/format.ts";
import { parseCron } from "../../../src/concurrency/queue/schedule/cron.ts";
import { JobError, Queue, queueMetrics, schedule } from "../../../src/index.ts";
import { openQueues, untilAborted } from "../../support/queues.ts";
import { hasPromtool, Scrapes } from "../../support/scrapes.ts";

const RULES = resolve("deploy/prometheus/queue-alerts.yml");

type Queues = Awaited<ReturnType<typeof openQueues>>;
type Process = Awaited<ReturnType<Queues["start"]>>;

const SCENARIOS: readonly (readonly [string, readonly string[], (queues: Queues, web: Process) => unknown])[] = [
  ["an empty queue without a worker", [], () => {}],
  ["a job that is due in an hour", [], ({ stage, queue }) => stage.settle(queue.add(0, { delayMs: 3_600_000 }))],
  [
    "a backlog whose workers are away for three minutes",
    [],
    ({ add }, web) => {
      void web.sleep(180_000).then(() => web.work());
      return add("a", "b");
    },
  ],
  [
    "a failed job",
    ["QuorateJobsFailed"],
    ({ add }, web) => {
      web.work(() => Promise.reject(new Error("boom")), { attempts: 1 });
      return add("a");
    },
  ],
  [
    "a job behind a hung one",
    ["QuorateJobsWaitLong"],
    ({ add }, web) => {
      web.work(untilAborted, { ttl: 60 });
      return add("a", "b");
    },
  ],
  [
    "a job of low priority behind a hung one",
    [],
    ({ stage, queue }, web) => {
      web.work(untilAborted, { ttl: 60 });
      return stage.settle(queue.addMany([{ data: 0 }, { data: 0, priority: "low" }]));
    },
  ],
  [
    "a job of low priority that has waited for an hour",
    ["QuorateJobsWaitLong"],
    async ({ stage, queue, runFor }, web) => {
      web.work(untilAborted, { ttl: 60 });
      await stage.settle(queue.addMany([{ data: 0 }, { data: 0, priority: "low" }]));
      await runFor(1_000);
      stage.cluster.setClock(web.name, 1, 3_600_000);
    },
  ],
  [
    "a group whose first job has run for two hours",
    ["QuorateGroupBlocked"],
    async ({ stage, queue, runFor }, web) => {
      web.work(untilAborted, { ttl: 60 });
      await stage.settle(queue.add(0, { group: "ada" })).then(() => runFor(1_000));
      stage.cluster.setClock(web.name, 1, 7_200_000);
    },
  ],
  [
    "a job that is postponed for a day",
    ["QuorateJobsRetryLong"],
    ({ stage, queue }, web) => {
      web.work(() => Promise.reject(new JobError("HTTP 429", { retryAfterMs: 86_400_000 })));
      return stage.settle(queue.add(0, { delayMs: 120_000 }));
    },
  ],
  [
    "a schedule whose tick a wrong clock has added a year early",
    ["QuorateScheduleOverdue"],
    async ({ stage, client, runFor }, web) => {
      const last = Math.floor(client.host.clock.wallNow()) + 365 * 86_400_000;
      await stage.settle(client.put("q/schedules/a", scheduleValue({ last, cron: "* * * * * UTC", since: last })));
      await parseCron("* * * * *", "UTC", 0);
      void schedule(web.queue, "a", "* * * * *", 0);
      await runFor(360_000);
    },
  ],
  [
    "a group without a worker",
    ["QuorateJobsWithoutWorker"],
    ({ stage, queue }) => stage.settle(queue.add(0, { group: "ada" })),
  ],
  ["a replica that is cut off", ["QuorateQueueUnreadable"], (_, web) => web.disconnect()],
];

test.skipIf(!hasPromtool).each(SCENARIOS)("%s fires %j", async (_, firing, cause) => {
  const queues = await openQueues();
  const [web, scrapes] = [await queues.start(), new Scrapes([RULES])];
  await cause(queues, web);
  for (let minute = 0; minute < 13; minute++) {
    scrapes.add(
      new Map([["web", web.client.metrics() + (await queues.stage.settle(queueMetrics(web.client, ["q"])))]]),
    );
    await queues.runFor(60_000);
  }
  scrapes.check(firing, "");
});

test.skipIf(!hasPromtool)("promtool accepts the metrics of several queues, whatever their names are", async () => {
  const { stage, client } = await openQueues();
  const [tenant, name] = [client.namespace("ada/"), 'a"\\\nb'];
  await stage.settle(new Queue(tenant, name).add(0));
  const input = await stage.settle(queueMetrics(tenant, [name, "other", name]));
  expect(input.split("\n").filter((line) => line.includes('state="ready"'))).toEqual([
    String.raw`quorate_queue_jobs{queue="ada/a\"\\\nb",state="ready"} 1`,
    'quorate_queue_jobs{queue="ada/other",state="ready"} 0',
  ]);
  expect(spawnSync("promtool", ["check", "metrics"], { input, encoding: "utf8" })).toMatchObject({ status: 0 });
  for (const bad of [[""], [1], "q"] as never[])
    expect(await stage.failure(queueMetrics(client, bad))).toMatchObject({ code: "INVALID_REQUEST" });
});
