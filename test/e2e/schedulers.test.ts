/** Runs the examples of docs/guide/scheduled-jobs.md with the real schedulers, as two servers each. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { transformSync } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import { built } from "../support/build.ts";
import { start } from "../support/cli.ts";
import { openNode } from "../support/node.ts";

// The examples import the package by its name.
built();

const GUIDE = readFileSync("docs/guide/scheduled-jobs.md", "utf8");
const NEST_MAIN = `import { NestFactory } from "@nestjs/core";
await NestFactory.createApplicationContext(AppModule, { logger: ["error"] });`;
/** Reports each run of the job, and each time that the scheduler has got a result of `initializeOnce`. */
const REPORTING = `import * as quorate from "quorate";
const sendReport = (date) => console.log("ran reports/" + date.toISOString());
const initializeOnce = (...args) => quorate.initializeOnce(...args).then(() => console.log("done " + args[1]));`;

/** Reports each time that node-cron has finished or skipped a run. */
const COORDINATOR_MAIN = `for (const event of ["execution:finished", "execution:skipped"])
  for (const task of cron.getTasks().values()) task.on(event, ({ date }) => console.log("done reports/" + date.toISOString()));`;

test.each([
  ["node-cron", ""],
  ["With node-cron's coordinator", COORDINATOR_MAIN],
  ["NestJS", NEST_MAIN],
])("%s: two servers start a job, and one runs it", async (heading, main) => {
  const example = new RegExp(`^#+ ${heading}$.*?^\`\`\`\\w+\n(.*?)^\`\`\`$`, "ms").exec(GUIDE)![1]!;
  // A schedule of seconds instead of days.
  const code = example
    .replace("0 3 * * *", "* * * * * *")
    .replace("60_000", "1_000")
    .replace(", initializeOnce }", " }");
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
  // Inside the project, so that packages resolve, and ignored by git.
  mkdirSync(".sim", { recursive: true });
  const file = resolve(".sim", `scheduler-${process.pid}.mjs`);
  writeFileSync(file, transformSync(`${REPORTING}\n${code}\n${main}`, { loader: "ts", tsconfigRaw }).code);
  onTestFinished(() => rmSync(file));

  const env = { QUORATE_ENDPOINTS: (await openNode()).clientUrl! };
  const servers = [0, 1].map(() => start([], { env, program: [file] }));
  const lines = (word: string, server: number): string[] =>
    servers[server]!.stdout.match(new RegExp(`(?<=^${word} ).*(?=\n)`, "gm")) ?? [];
  const common = (): string[] => lines("done", 0).filter((run) => lines("done", 1).includes(run));
  await Promise.race(servers.map((server) => server.until(() => common().length > 0)));

  const ran = [...lines("ran", 0), ...lines("ran", 1)];
  for (const run of common()) expect(ran.filter((each) => each === run)).toEqual([run]);
  // On a busy machine, both schedulers warn that their own timer was late.
  expect(servers.map(({ stderr }) => stderr.replace(/^.*cron\].* missed execution .*\n/gim, ""))).toEqual(["", ""]);
});
