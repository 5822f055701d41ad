/** `quorate queue`: shows the jobs of a queue, and retries or removes them. */
import { Option } from "commander";
import { decodeUtf8 } from "../../base/bytes.ts";
import { escapeControls } from "../../base/printable.ts";
import type { Client } from "../../client/client.ts";
import type { Action } from "../../concurrency/queue/inspect/changes.ts";
import type { ClearOptions, JobState, QueueCounts, StoredJob } from "../../concurrency/queue/job.ts";
import type { Queue } from "../../concurrency/queue/queue.ts";
import type { QuorateCommand } from "../command.ts";
import { type CallLimits, withClient } from "../connection.ts";
import { fail } from "../exit.ts";
import { wholeNumber } from "../flags.ts";
import type { Globals } from "../globals.ts";

const NAME = "the name of the queue, with the prefix of its namespace";
const STATES: readonly JobState[] = ["ready", "delayed", "held", "running", "failed"];
const ACTIONS = {
  retry: {
    description: "make failed or delayed jobs ready",
    done: "retried",
    whySkipped:
      "a skipped job is held, running or gone, or its id was added again. The later add has replaced such a failed job, so remove that",
  },
  remove: {
    description: "delete failed or waiting jobs",
    done: "removed",
    whySkipped: "a skipped job is running or gone, or its id was added again",
  },
} as const;

interface ListOptions {
  readonly state?: JobState;
  readonly group?: string;
  readonly limit?: number;
}

export function registerQueue(program: QuorateCommand): void {
  const command = program
    .subcommand("queue", "show the jobs of a queue, and retry or remove them")
    .examples("$ quorate queue counts", "$ quorate queue retry queues/mail --all");
  const subcommand = (name: string, description: string) =>
    command.subcommand(name, description).argument("<name>", NAME);

  command
    .subcommand("counts", "count the jobs of each state, and the workers")
    .argument("[name]", `${NAME}. Default: each queue that has jobs or workers`)
    .examples("$ quorate queue counts", "$ quorate queue counts queues/mail")
    .run((globals, name: string | undefined) => (name === undefined ? countAll(globals) : countOne(globals, name)));

  subcommand("list", "list the jobs, one state after the other")
    .addOption(new Option("--state <state>", "only the jobs in this state").choices(STATES))
    .option("--group <group>", "only the jobs of this group")
    .option("--limit <n>", "at most this many jobs", wholeNumber(1))
    .examples("$ quorate queue list queues/mail --state held --group ada --limit 10")
    .run((globals, name: string, options: ListOptions) => list(globals, name, options));

  subcommand("failed", "list the failed jobs, oldest first")
    .examples("$ quorate queue failed queues/mail")
    .run((globals, name: string) => list(globals, name, { state: "failed" }));

  subcommand("get", "show a job")
    .argument("<id>", "the id of the job")
    .examples("$ quorate queue get queues/mail invoice-7")
    .run((globals, name: string, id: string) =>
      withQueue(globals, name, async (queue, call) =>
        printJob(globals, (await queue.get(id, { scanFailed: true, ...call })) ?? failAtMissing([id])),
      ),
    );

  for (const action of ["retry", "remove"] as const) {
    subcommand(action, ACTIONS[action].description)
      .argument("[ids...]", "the ids of the jobs")
      .option("--all", `${action} all failed jobs`)
      .examples(`$ quorate queue ${action} queues/mail invoice-7`, `$ quorate queue ${action} queues/mail --all`)
      .run((globals, name: string, ids: readonly string[], { all = false }: { readonly all?: boolean }) => {
        if (all === ids.length > 0) fail("badArguments", "give either the ids of jobs, or --all");
        return withQueue(globals, name, (queue, call) => apply(globals, queue, call, action, ids));
      });
  }

  subcommand("clear", "delete the jobs of a state or of a group, also in a full store")
    .addOption(new Option("--state <state>", "the jobs in this state").choices(STATES.filter((s) => s !== "running")))
    .option("--group <group>", "the jobs of this group. Without --state, all that are waiting")
    .examples("$ quorate queue clear queues/mail --group ada", "$ quorate queue clear queues/mail --state delayed")
    .run((globals, name: string, { state, group }: ClearOptions) => {
      if (state === undefined && group === undefined) fail("badArguments", "give --state, --group, or both");
      return withQueue(globals, name, async (queue, call) => {
        const removed = await queue.clear({ state, group, ...call });
        printLine(globals, { removed }, `removed: ${removed}`);
      });
    });

  subcommand("schedules", "show the last tick of each schedule")
    .examples("$ quorate queue schedules queues/mail")
    .run((globals, name: string) =>
      withQueue(globals, name, async ({ host }, call) => {
        const { storedSchedules } = await import("../../concurrency/queue/inspect/schedules.ts");
        for (const schedule of await storedSchedules(host, call)) {
          const last = schedule.lastTickAt === undefined ? "none yet" : timeText(schedule.lastTickAt);
          printLine(
            globals,
            schedule,
            `${jsonText(schedule.name)}\n  cron: ${jsonText(schedule.cron)}\n  last tick: ${last}`,
          );
        }
      }),
    );

  subcommand("unschedule", "forget the last tick of a schedule. A process that still calls it begins anew")
    .argument("<schedule>", "the name of the schedule")
    .examples("$ quorate queue unschedule queues/mail digest")
    .run((globals, name: string, schedule: string) =>
      withQueue(globals, name, async ({ host }, call) => {
        const { removeSchedule } = await import("../../concurrency/queue/inspect/schedules.ts");
        if (!(await removeSchedule(host, schedule, call)))
          fail("error", `no schedule has the name ${jsonText(schedule)}`);
        printLine(globals, { name: schedule, removed: true }, `removed ${jsonText(schedule)}`);
      }),
    );
}

const countTexts = (counts: QueueCounts): readonly string[] =>
  Object.entries(counts).map(([state, count]) => `${state}: ${count}`);

function countOne(globals: Globals, name: string): Promise<void> {
  return withQueue(globals, name, async (queue, call) => {
    const counts = await queue.counts(call);
    printLine(globals, counts, countTexts(counts).join("\n"));
  });
}

async function countAll(globals: Globals): Promise<void> {
  const { countQueue, findQueues } = await import("../../concurrency/queue/inspect/queues.ts");
  const warn = (text: string): void => void process.stderr.write(`warning: ${text}\n`);
  await withClient(globals, async (client, call) => {
    const { names, isComplete } = await findQueues(client, globals.user?.name, call);
    for (const bytes of names) {
      const [name, counts] = [decodeUtf8(bytes), await countQueue(client, bytes, call)];
      if (counts === undefined) continue;
      printLine(globals, { name, ...counts }, `${jsonText(name)}  ${countTexts(counts).join(", ")}`);
      if (counts.workers === 0) warn(`the queue ${jsonText(name)} has jobs, but no worker`);
    }
    if (!isComplete) warn("not all keys could be searched, so queues may be missing. Pass the name of such a queue");
  });
}

function list(globals: Globals, name: string, { state, group, limit = Infinity }: ListOptions): Promise<void> {
  return withQueue(globals, name, async (queue, call) => {
    let left = limit;
    for (const each of state === undefined ? STATES : [state]) {
      for await (const job of queue.jobs({ state: each, group, ...call })) {
        printJob(globals, job);
        if (--left === 0) return;
      }
    }
  });
}

/**
 * Without ids, applies the action to all failed jobs. If a failed job and a waiting one have the same id, the id means
 * the failed one, so that a cleanup of failed jobs cancels no new work.
 */
async function apply(
  globals: Globals,
  queue: Queue,
  call: CallLimits,
  action: Action,
  ids: readonly string[],
): Promise<void> {
  const { changeFailed } = await import("../../concurrency/queue/inspect/changes.ts");
  const [wanted, hasFailed, { done, whySkipped }] = [new Set(ids), new Set<string>(), ACTIONS[action]];
  let skipped = 0;
  const onResult = ({ id }: { readonly id: string }, isDone: boolean): void => {
    if (!isDone) skipped += 1;
    printLine(globals, { id, [done]: isDone }, `${isDone ? done : "skipped"} ${jsonText(id)}`);
  };
  const isWanted = ({ id }: { readonly id: string }): boolean => {
    if (wanted.has(id)) hasFailed.add(id);
    return wanted.has(id) || wanted.size === 0;
  };
  await changeFailed(queue.host, action, { call, isWanted, onResult });
  const missing: string[] = [];
  for (const id of wanted) {
    const job = await queue.get(id, call);
    if (!hasFailed.has(id)) {
      if (job === undefined) missing.push(id);
      else onResult(job, await job[action](call));
    } else if (job !== undefined && action === "remove")
      process.stderr.write(`warning: another job with the id ${jsonText(id)} is ${job.state}, and was not removed\n`);
  }
  if (missing.length > 0) failAtMissing(missing);
  if (skipped > 0) fail("error", whySkipped);
}

function failAtMissing(ids: readonly string[]): never {
  return fail("error", `no job has the id ${ids.map(jsonText).join(", ")}. A finished job is not kept`);
}

async function withQueue(
  globals: Globals,
  name: string,
  use: (queue: Queue, call: CallLimits) => Promise<void>,
): Promise<void> {
  const { Queue } = await import("../../concurrency/queue/queue.ts");
  await withClient(globals, async (client, call) => use(new Queue(client, await nameOf(client, name, call)), call));
}

/** `quorate tree` ends a name with a slash. It is dropped, unless a queue really has such a name. */
async function nameOf(client: Client, given: string, call: CallLimits): Promise<string> {
  if (!/.\/$/s.test(given)) return given;
  const { count } = await client.get(`${given}/`, { prefix: true, countOnly: true, ...call });
  return count > 0 ? given : given.slice(0, -1);
}

/** A job must not forge lines or control the terminal. JSON alone leaves DEL and the C1 controls as they are. */
function jsonText(value: unknown): string {
  return escapeControls(JSON.stringify(value));
}

const timeText = (time: number): string => new Date(time).toJSON() ?? String(time);

function printLine({ format }: Globals, json: object, text: string): void {
  process.stdout.write(`${format === "json" ? jsonText(json) : text}\n`);
}

function printJob(globals: Globals, job: StoredJob): void {
  const { id, state, group, priority, dueAt, failedAt, attempts, error, data } = job;
  const line = <T>(name: string, value: T | undefined, text: (value: T) => string): readonly string[] =>
    value === undefined ? [] : [`  ${name}: ${text(value)}`];
  const lines = [
    jsonText(id),
    ...line("state", state, String),
    ...line("group", group, jsonText),
    ...line("priority", priority === "normal" ? undefined : priority, String),
    ...line("due at", dueAt, timeText),
    ...line("failed at", failedAt, timeText),
    ...line("attempts", attempts, String),
    ...line("error", error, jsonText),
    ...line("data", data, jsonText),
  ];
  printLine(globals, { id, state, group, priority, dueAt, failedAt, attempts, error, data }, lines.join("\n"));
}
