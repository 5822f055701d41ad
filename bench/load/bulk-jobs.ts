/** The load generator of the benchmark `bulk-jobs`. It times one operation on a large queue, and prints one line of JSON. */
import { execFile } from "node:child_process";
import { createRequire } from "node:module";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { flags } from "../../scripts/arguments.ts";
import type * as Quorate from "../../src/index.ts";
import { median } from "../support/statistics.ts";
import { cpuMs } from "./measure.ts";

const DATA = { to: "ada@example.com", subject: "Your invoice", invoice: 123_456 };
const URGENT_JOBS = 20;
const IDLE_WORKERS = 100;
/** A job of the backlog takes this long, so that the backlog outlasts the run. */
const JOB_MS = 20;
const SILENT: Quorate.Logger = { debug() {}, info() {}, warn() {}, error() {} };
const PRINTS_CPU = 'data:text/javascript,process.on("exit",()=>console.error(JSON.stringify(process.cpuUsage())))';

const { values } = flags({
  options: {
    /** "add", "clear", "retry", "urgent" or "idle". */
    kind: { type: "string", default: "add" },
    jobs: { type: "string", default: "0" },
    library: { type: "string", default: "" },
    endpoint: { type: "string", default: "" },
    /** Uses the BullMQ that is installed in this directory. The endpoint is then a Redis. */
    bullmq: { type: "string" },
    /** The process of the member or of Redis. Its CPU time counts too. */
    pid: { type: "string" },
    seconds: { type: "string", default: "5" },
    warmup: { type: "string", default: "1" },
  },
});
const jobs = Number(values.jobs);
const name = `bulk-${process.pid}`;
const times = <T>(count: number, make: () => T): T[] => Array.from({ length: count }, make);

interface Timing {
  readonly elapsedMs: number;
  readonly cpuMs: number;
}

async function timed(work: () => Promise<unknown>): Promise<Timing> {
  const [startedAt, cpuBefore] = [performance.now(), cpuMs(values)];
  await work();
  return { elapsedMs: performance.now() - startedAt, cpuMs: cpuMs(values) - cpuBefore };
}

async function runBullMq(dir: string): Promise<Timing> {
  const { Queue } = createRequire(join(dir, "index.js"))("bullmq");
  const [host, port] = values.endpoint.split(":");
  const queue = new Queue(name, { connection: { host, port: Number(port) } });
  await queue.waitUntilReady();
  const added = await timed(() => queue.addBulk(times(jobs, () => ({ name: "mail", data: DATA }))));
  return values.kind === "add" ? added : await timed(() => queue.drain());
}

async function runQuorate(): Promise<object> {
  const { connect, Queue } = (await import(values.library)) as typeof Quorate;
  const client = await connect({ endpoints: [values.endpoint], timeoutMs: 60_000, log: SILENT });
  const queue = new Queue(client, name);
  const addMany = () => queue.addMany(times(jobs, () => ({ data: DATA })));
  // A baseline may have no `addMany`.
  const fill = async (): Promise<void> => {
    for (let left = jobs; left > 0; left -= 1_000)
      await Promise.all(times(Math.min(left, 1_000), () => queue.add(DATA)));
  };
  const stop = new AbortController();
  const { signal } = stop;

  if (values.kind === "add") return await timed(addMany);
  if (values.kind === "clear") return await fill().then(() => timed(() => queue.clear({ state: "ready" })));
  if (values.kind === "idle") {
    for (let i = 0; i < IDLE_WORKERS; i++) void new Queue(client, `${name}-${i}`).work(() => {});
    await sleep(Number(values.warmup) * 1_000);
    return { cpuMs: (await timed(() => sleep(Number(values.seconds) * 4_000))).cpuMs };
  }
  if (values.kind === "retry") {
    await fill();
    const worker = queue.work(() => Promise.reject(new Error("an outage")), { attempts: 1, concurrency: 64, signal });
    while ((await queue.counts()).failed < jobs) await sleep(500);
    stop.abort();
    await worker;
    const cli = fileURLToPath(new URL("cli/main.js", values.library));
    const args = ["--import", PRINTS_CPU, cli, "queue", "retry", name, "--all", "--endpoints", values.endpoint];
    let stderr = "";
    const timing = await timed(async () => ({ stderr } = await promisify(execFile)(process.execPath, args)));
    const { user, system } = JSON.parse(stderr.trim().split("\n").at(-1)!);
    return { ...timing, cpuMs: timing.cpuMs + (user + system) / 1_000 };
  }

  await addMany();
  let started = Promise.withResolvers<void>();
  const run = ({ priority }: Quorate.Job) => (priority === "high" ? started.resolve() : sleep(JOB_MS));
  void queue.work(run, { concurrency: 8 });
  await sleep(Number(values.warmup) * 1_000);
  const waits: number[] = [];
  for (let i = 0; i < URGENT_JOBS; i++) {
    started = Promise.withResolvers();
    waits.push((await timed(() => Promise.all([queue.add(DATA, { priority: "high" }), started.promise]))).elapsedMs);
    await sleep(5 * JOB_MS);
  }
  return { elapsedMs: median(waits), worstMs: Math.max(...waits) };
}

const result = await (values.bullmq === undefined ? runQuorate() : runBullMq(values.bullmq));
process.stdout.write(`${JSON.stringify(result)}\n`, () => process.exit(0));
