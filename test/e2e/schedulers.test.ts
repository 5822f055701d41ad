/** Runs the examples of docs/guide/scheduled-jobs.md with the real schedulers. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { transformSync } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import { built } from "../support/build.ts";
import { type Running, start } from "../support/cli.ts";
import { openNode } from "../support/node.ts";

// The examples import the package by its name.
built();

const GUIDE = readFileSync("docs/guide/scheduled-jobs.md", "utf8");
const NEST_MAIN = `import { NestFactory } from "@nestjs/core";
await NestFactory.createApplicationContext(AppModule, { logger: ["error"] });`;
/** Reports each run of the job, and each time that the scheduler has got a result of `initializeOnce`. */
const REPORTING = `import * as quorate from "quorate";
async function sendReport(date) {
  console.log("ran reports/" + date.toISOString());
  if (process.env.JOB === "hangs") await new Promise(() => {});
  if (process.env.JOB === "fails") throw new Error("the job has failed");
}
const initializeOnce = (...args) => quorate.initializeOnce(...args).then(() => console.log("done " + args[1]));`;

/** Reports each time that node-cron has finished or skipped a run. */
const COORDINATOR_MAIN = `for (const event of ["execution:finished", "execution:skipped"])
  for (const task of cron.getTasks().values()) task.on(event, ({ date }) => console.log("done reports/" + date.toISOString()));`;

const RECIPES = [
  ["node-cron", ""],
  ["NestJS", NEST_MAIN],
];
const EACH_SECOND = "* * * * * *";

let programs = 0;

/** Writes the example below this heading to a file, with another schedule. */
function programOf(heading: string, main: string, schedule: string): string[] {
  const example = new RegExp(`^#+ ${heading}$.*?^\`\`\`\\w+\n(.*?)^\`\`\`$`, "ms").exec(GUIDE)![1]!;
  const code = example.replace("0 3 * * *", schedule).replace("60_000", "1_000").replace(", initializeOnce }", " }");
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
  // Inside the project, so that packages resolve, and ignored by git.
  mkdirSync(".sim", { recursive: true });
  const file = resolve(".sim", `scheduler-${process.pid}-${programs++}.mjs`);
  writeFileSync(file, transformSync(`${REPORTING}\n${code}\n${main}`, { loader: "ts", tsconfigRaw }).code);
  onTestFinished(() => rmSync(file));
  return [file];
}

/** The runs that a server has reported with this word. */
const runsOf = ({ stdout }: Running, word: "ran" | "done"): string[] =>
  stdout.match(new RegExp(`(?<=^${word} ).*(?=\n)`, "gm")) ?? [];

test.each([...RECIPES, ["With node-cron's coordinator", COORDINATOR_MAIN]])(
  "%s: two servers start a job, and one runs it",
  async (heading, main) => {
    const program = programOf(heading, main, EACH_SECOND);
    const env = { QUORATE_ENDPOINTS: (await openNode()).clientUrl! };
    const servers = [0, 1].map(() => start([], { env, program }));
    const ran = (): string[] => servers.flatMap((server) => runsOf(server, "ran"));
    // On a busy machine, a run may be skipped because the previous one is slow.
    const isDoneOnBoth = (run: string): boolean => servers.every((server) => runsOf(server, "done").includes(run));
    await Promise.race(servers.map((server) => server.until(() => ran().some(isDoneOnBoth))));

    expect(ran()).toEqual([...new Set(ran())]);
    // On a busy machine, both schedulers warn that their own timer was late.
    expect(servers.map(({ stderr }) => stderr.replace(/^.*cron\].* missed execution .*\n/gim, ""))).toEqual(["", ""]);
  },
);

test.each(RECIPES)(
  "%s: a new server finishes the run of an old one, and outlives a failing job",
  async (heading, main) => {
    const node = await openNode();
    const serve = (program: string[], JOB: string) =>
      start([], { env: { QUORATE_ENDPOINTS: node.clientUrl!, JOB }, program });
    const old = serve(programOf(heading, main, EACH_SECOND), "hangs");
    await old.until(() => runsOf(old, "ran").length > 0);
    old.kill("SIGKILL");
    await old.ended;
    // Saves the wait for the TTL of its lock.
    await node.client().delete("locks/", { prefix: true });

    const program = programOf(heading, main, `0 ${(new Date().getUTCHours() + 12) % 24} * * *`);
    const failing = serve(program, "fails");
    await failing.until(({ stderr }) => stderr.includes("the job has failed"));
    const next = serve(program, "works");
    await next.until(() => runsOf(next, "done").length > 0);
    expect(runsOf(next, "ran")).toEqual(runsOf(old, "ran"));
    expect(await node.client().getText(`${runsOf(old, "ran")[0]}/started`)).toBeUndefined();
    expect(failing.child.exitCode).toBeNull();
  },
);
