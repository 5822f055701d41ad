/** Runs the examples of docs/guide/scheduled-jobs.md in real processes. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Queue } from "../../src/index.ts";
import { type Running, start, temporaryDir } from "../support/cli.ts";
import { codeBlockAfter } from "../support/guide.ts";
import { openNode } from "../support/node.ts";
import { withPackages } from "../support/packages.ts";

/** Reports each run of the job, and each time that the scheduler has got a result of `initializeOnce`. */
const HEAD = `import * as quorate from "quorate";
const client = await quorate.connect();
client.exitOnSignals();
async function sendReport(date) {
  console.log("ran reports/" + date.toISOString());
  if (process.env.JOB === "hangs") await new Promise(() => {});
  if (process.env.JOB === "fails") throw new Error("the job has failed");
}
const [bill, remind] = [sendReport, sendReport];
async function sendDigest(user) {
  console.log("ran " + user);
  if (process.env.JOB === "fails") throw new quorate.JobError("no such address", { retry: false });
}
const initializeOnce = (...args) => quorate.initializeOnce(...args).then(() => console.log("done " + args[1]));`;

const NODE_CRON = "Skip a run while the previous one is still active";
const LATE = "Drop a run that is too late";

/** Writes the example below this heading to a file, with another cron expression. */
function programOf(heading: string, cron = "* * * * * *"): string[] {
  const code = codeBlockAfter("scheduled-jobs.md", `## ${heading}`)
    .replace(/"0 \d \* \* \S+"/, `"${cron}"`)
    .replace('import { initializeOnce } from "quorate";', "")
    .replace("7 * 86_400_000", "100");
  const dir = temporaryDir();
  withPackages(dir, "quorate", "node-cron");
  writeFileSync(join(dir, "server.mjs"), `${HEAD}\n${code}`);
  return [join(dir, "server.mjs")];
}

async function cluster() {
  const node = await openNode();
  const serve = (program: string[], JOB = "works"): Running =>
    start([], { env: { QUORATE_ENDPOINTS: node.clientUrl!, JOB }, program });
  return { client: node.client(), serve };
}

/** The runs that a server has reported with this word. */
const runsOf = ({ stdout }: Running, word: "ran" | "done"): string[] =>
  stdout.match(new RegExp(`(?<=^${word} ).*(?=\n)`, "gm")) ?? [];

test.each(["Run a job every night", "Run a job for each tick", LATE])("%s: no tick runs twice", async (heading) => {
  const [{ serve }, program] = [await cluster(), programOf(heading)];
  const servers = [serve(program), serve(program)];
  const ran = (): string[] => servers.flatMap((server) => runsOf(server, "ran"));
  await expect.poll(() => ran().length).toBeGreaterThan(1);
  for (const server of servers) server.kill("SIGTERM");
  for (const server of servers) expect(await server.ended).toMatchObject({ code: 0, stderr: "" });
  expect(ran()).toEqual([...new Set(ran())]);
});

test("a job that has become late is dropped", async () => {
  const { client, serve } = await cluster();
  const now = new Date();
  await new Queue(client, "queues/reminders").addMany([{ data: +now - 601_000 }, { data: +now }]);
  const server = serve(programOf(LATE, "0 0 29 2 *"));
  await server.until(() => runsOf(server, "ran").length > 0);
  expect(runsOf(server, "ran")).toEqual([`reports/${now.toISOString()}`]);
});

test.each(["works", "fails"])("a user's series goes on after a job that %s", async (job) => {
  const server = (await cluster()).serve(programOf("Repeat a job for each user"), job);
  await expect.poll(() => runsOf(server, "ran").slice(0, 3)).toEqual(["ada", "ada", "ada"]);
});

test("node-cron: two servers start a job, and one runs it", async () => {
  const [{ serve }, program] = [await cluster(), programOf(NODE_CRON)];
  const servers = [serve(program), serve(program)];
  const ran = (): string[] => servers.flatMap((server) => runsOf(server, "ran"));
  // On a busy machine, a run may be skipped because the previous one is slow.
  const isDoneOnBoth = (run: string): boolean => servers.every((server) => runsOf(server, "done").includes(run));
  await Promise.race(servers.map((server) => server.until(() => ran().some(isDoneOnBoth))));

  expect(ran()).toEqual([...new Set(ran())]);
  // On a busy machine, both schedulers warn that their own timer was late.
  expect(servers.map(({ stderr }) => stderr.replace(/^.*cron\].* missed execution .*\n/gim, ""))).toEqual(["", ""]);
});

test("node-cron: a new server finishes the run of an old one, and outlives a failing job", async () => {
  const { client, serve } = await cluster();
  const old = serve(programOf(NODE_CRON), "hangs");
  await old.until(() => runsOf(old, "ran").length > 0);
  old.kill("SIGKILL");
  await old.ended;
  // Saves the wait for the TTL of its lock.
  await client.delete("locks/", { prefix: true });

  const program = programOf(NODE_CRON, `0 ${(new Date().getUTCHours() + 12) % 24} * * *`);
  const failing = serve(program, "fails");
  await failing.until(({ stderr }) => stderr.includes("the job has failed"));
  const next = serve(program);
  await next.until(() => runsOf(next, "done").length > 0);
  expect(runsOf(next, "ran")).toEqual(runsOf(old, "ran"));
  expect(await client.getText(`${runsOf(old, "ran")[0]}/started`)).toBeUndefined();
  expect(failing.child.exitCode).toBeNull();
});
