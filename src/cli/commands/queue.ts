/** `quorate queue`: shows a job queue, and retries or removes its failed jobs. */
import type { FailedJob } from "../../concurrency/queue/job.ts";
import type { Queue } from "../../concurrency/queue/queue.ts";
import { fail } from "../exit.ts";
import { type CallLimits, type Globals, type QuorateCommand, withClient } from "../globals.ts";

const NAME = "the name of the queue, with the prefix of its namespace";
const ACTIONS = {
  retry: { description: "make failed jobs ready again", done: "retried" },
  remove: { description: "delete failed jobs", done: "removed" },
} as const;

export function registerQueue(program: QuorateCommand): void {
  const command = program
    .subcommand("queue", "show a job queue, and retry or remove its failed jobs")
    .examples("$ quorate queue counts queues/mail", "$ quorate queue retry queues/mail --all");

  command
    .subcommand("counts", "count the ready, delayed, running and failed jobs")
    .argument("<name>", NAME)
    .examples("$ quorate queue counts queues/mail")
    .run((globals, name: string) =>
      withQueue(globals, name, async (queue, call) => {
        const counts = await queue.counts(call);
        const lines = Object.entries(counts).map(([state, count]) => `${state}: ${count}`);
        printLine(globals, counts, lines.join("\n"));
      }),
    );

  command
    .subcommand("failed", "list the failed jobs, oldest first")
    .argument("<name>", NAME)
    .examples("$ quorate queue failed queues/mail")
    .run((globals, name: string) =>
      withQueue(globals, name, async (queue, call) => {
        for await (const job of queue.failed(call)) printLine(globals, job, failedText(job));
      }),
    );

  for (const action of ["retry", "remove"] as const) {
    command
      .subcommand(action, ACTIONS[action].description)
      .argument("<name>", NAME)
      .argument("[ids...]", "the ids of the jobs")
      .option("--all", `${action} all failed jobs`)
      .examples(`$ quorate queue ${action} queues/mail invoice-7`, `$ quorate queue ${action} queues/mail --all`)
      .run((globals, name: string, ids: readonly string[], { all = false }: { readonly all?: boolean }) => {
        if (all === ids.length > 0) fail("badArguments", "give either the ids of jobs, or --all");
        return withQueue(globals, name, (queue, call) => applyToFailed(globals, queue, call, action, ids));
      });
  }
}

/** Without ids, applies the action to all failed jobs. */
async function applyToFailed(
  globals: Globals,
  queue: Queue,
  call: CallLimits,
  action: keyof typeof ACTIONS,
  ids: readonly string[],
): Promise<void> {
  const [wanted, missing, { done }] = [new Set(ids), new Set(ids), ACTIONS[action]];
  let skipped = 0;
  for await (const job of queue.failed(call)) {
    const { id } = job;
    if (wanted.size > 0 && !wanted.has(id)) continue;
    missing.delete(id);
    const isDone = await job[action](call);
    if (!isDone) skipped += 1;
    printLine(globals, { id, [done]: isDone }, `${isDone ? done : "skipped"} ${JSON.stringify(id)}`);
  }
  if (missing.size > 0)
    fail("error", `no failed job has the id ${[...missing].map((id) => JSON.stringify(id)).join(", ")}`);
  if (skipped > 0)
    fail("error", "a skipped job is no longer among the failed jobs, or another job with its id is in the queue");
}

async function withQueue(
  globals: Globals,
  name: string,
  use: (queue: Queue, call: CallLimits) => Promise<void>,
): Promise<void> {
  const { Queue } = await import("../../concurrency/queue/queue.ts");
  await withClient(globals, (client, call) => use(new Queue(client, name), call));
}

function printLine({ format }: Globals, json: object, text: string): void {
  process.stdout.write(`${format === "json" ? JSON.stringify(json) : text}\n`);
}

/** The texts are quoted, so that a job cannot forge lines or control the terminal. */
function failedText({ id, failedAt, attempts, error, data }: FailedJob): string {
  return [
    JSON.stringify(id),
    `  failed at: ${new Date(failedAt).toJSON()}`,
    `  attempts: ${attempts}`,
    `  error: ${JSON.stringify(error)}`,
    `  data: ${JSON.stringify(data)}`,
  ].join("\n");
}
