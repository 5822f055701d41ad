/**
 * Runs a suite: see "Test suites" in CONTRIBUTING.md. `--all` and `--nightly` choose the longer ones. `--all --rest` leaves out what
 * `npm test` has done.
 *
 * Each check counts as one test; the last line is `N passed, N failed`. Other arguments go to vitest,
 * so `npm test -- test/unit/kv` narrows the suites.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { constants, cpus, setPriority, tmpdir } from "node:os";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { stripVTControlCharacters } from "node:util";
import { SKIPPED } from "./arguments.ts";

/** The part of vitest's JSON report that is counted. */
interface Report {
  readonly testResults: readonly {
    readonly name: string;
    readonly status: string;
    /** Unix time in milliseconds. */
    readonly startTime: number;
    readonly endTime: number;
    readonly message?: string;
    readonly assertionResults: readonly {
      readonly fullName: string;
      readonly status: string;
      readonly tags: readonly string[];
      readonly failureMessages?: readonly string[] | null;
    }[];
  }[];
}

const root = fileURLToPath(new URL("..", import.meta.url));
const USAGE = `usage: npm test -- [VITEST ARGUMENTS...]
       npm run test:all -- [--rest] [VITEST ARGUMENTS...]
       npm run test:nightly -- [VITEST ARGUMENTS...]`;
/** How many of the slowest files are named. */
const SLOWEST = 10;
/** CI keeps only the end of the output, so the summary of a failure is short. */
const REASON_LINES = 4;
const REASON_WIDTH = 700;

const given = process.argv.slice(2);
const forVitest = given.filter((argument) => !["--all", "--rest", "--nightly"].includes(argument));
const isNightly = given.includes("--nightly");
const isAll = isNightly || given.includes("--all");
const isRest = given.includes("--rest");
/** A file that is named runs as a whole, wherever it belongs. */
const isNamed = forVitest.some((argument) => !argument.startsWith("-"));
const isFiltered = !isNightly && !isNamed;
/** Projects of `vitest.config.ts`. */
const projects = isRest ? ["slow"] : isAll ? ["short", "slow"] : ["short"];
const filters = isFiltered ? [...projects.map((name) => `--project=${name}`), "--tags-filter=!nightly"] : [];
if (isNightly) Object.assign(process.env, { QUORATE_NIGHTLY: "1", QUORATE_BUILD_ETCD: "1" });
if (forVitest.includes("--help")) {
  console.log(USAGE);
  process.exit(0);
}
const failures: string[] = [];
const skipped: string[] = [];
let passed = 0;

/** The title, the first lines of the message, and the first stack frame in a test. The lines after the title begin with `  | `. */
function withReason(title: string, message: string = ""): string {
  const lines = stripVTControlCharacters(message).replaceAll(root, "").split("\n");
  const reason = lines.filter((line) => line.trim() !== "" && !/^\s+at /.test(line)).slice(0, REASON_LINES);
  const frame = lines.find((line) => /^\s+at .*\.test\.ts:/.test(line)) ?? [];
  return [title, ...reason.concat(frame).map((line) => line.trim().slice(0, REASON_WIDTH))].join("\n  | ");
}

/** Not synchronous, because a check that runs beside it would block once its pipe is full. */
async function node(title: string, args: readonly string[]): Promise<number | null> {
  console.log(`\n== ${title}`);
  const [code] = await once(spawn(process.execPath, args, { cwd: root, stdio: "inherit" }), "close");
  return code;
}

async function check(title: string, args: readonly string[]): Promise<void> {
  const code = await node(title, args);
  if (code === 0) passed += 1;
  else if (code === SKIPPED) skipped.push(title);
  else failures.push(title);
}

/** Starts a check that runs beside others. The returned function waits for it, and prints its output. */
function startCheck(title: string, args: readonly string[], priority?: number): () => Promise<void> {
  const child = spawn(process.execPath, args, { cwd: root, stdio: ["ignore", "pipe", "pipe"] });
  if (priority !== undefined) setPriority(child.pid!, priority);
  const output: Buffer[] = [];
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (data: Buffer) => output.push(data));
  const closed = once(child, "close");
  return async () => {
    const [code] = await closed;
    process.stdout.write(`\n== ${title}\n${Buffer.concat(output)}`);
    if (code === 0) passed += 1;
    else
      failures.push(withReason(title, `${Buffer.concat(output)}`.trim().split(/\n+/).slice(-REASON_LINES).join("\n")));
  };
}

/** The title and the arguments of a check that is a script of package.json. */
const npm = (run: string) => [`npm run ${run}`, [process.env.npm_execpath!, "run", ...run.split(" ")]] as const;

async function mutantsAndSoakTests(): Promise<void> {
  // The replicas leave about half of two cores idle, but must get a core at once. So the mutants run at the lowest priority.
  const finishMutants = startCheck(...npm("test:mutation"), constants.priority.PRIORITY_LOW);
  await check(...npm("test:replicas"));
  await check(...npm("test:replicas -- --store seaweedfs"));
  for (const store of ["azurite", "fake-gcs-server"]) {
    await check(...npm(`test:replicas -- scale-to-zero kill-all wrong-delete target-down --store ${store}`));
  }
  await finishMutants();
  await check(...npm("test:kubernetes"));
  await check(...npm("jepsen -- --seconds 300 --faults all"));
  // Side by side, because each uses one core, and a virtual clock.
  const simulations = ["sim -- --seconds 600", "sim -- --churn --seconds 300", "test:applications"];
  for (const finish of simulations.map((run) => startCheck(...npm(run)))) await finish();
}

/** The CPU time of all cores since boot, in milliseconds. */
function worked(): number {
  return cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys + times.irq, 0);
}

async function suites(): Promise<void> {
  const [workedBefore, begun] = [worked(), performance.now()];
  const dir = mkdtempSync(join(tmpdir(), "quorate-test-"));
  const file = join(dir, "report.json");
  try {
    const args = [
      "run",
      // The longer suites list each file as it ends, so that the log of a run that hangs shows how far it got.
      isAll || isNamed ? "--reporter=default" : "--reporter=./scripts/quiet-reporter.ts",
      "--reporter=json",
      `--outputFile.json=${file}`,
      ...filters,
      ...forVitest,
    ];
    const code = await node("suites", ["node_modules/vitest/vitest.mjs", ...args]);
    const before = failures.length;
    const report = JSON.parse(readFileSync(file, "utf8")) as Report;
    count(report);
    nameSlowest(report);
    // Much below 100: then `maxWorkers` in vitest.config.ts is too low.
    const busy = (worked() - workedBefore) / (performance.now() - begun) / cpus().length;
    console.log(`the CPUs were busy for ${Math.round(100 * busy)} % of the time`);
    // An error outside every test, such as an unhandled rejection, fails vitest but no test.
    if (code !== 0 && failures.length === before) failures.push("suites: vitest failed outside its tests (see above)");
  } catch (error) {
    failures.push(`suites: vitest left no report (${(error as Error).message})`);
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

function count(report: Report): void {
  for (const suite of report.testResults) {
    const file = relative(root, suite.name);
    if (suite.status === "failed" && suite.assertionResults.every((test) => test.status !== "failed")) {
      failures.push(withReason(`${file} (failed outside its tests)`, suite.message));
    }
    for (const test of suite.assertionResults) {
      if (test.status === "passed") passed += 1;
      else if (test.status === "failed")
        failures.push(withReason(`${file}: ${test.fullName}`, test.failureMessages?.[0]));
      else if (!(isFiltered && test.tags.includes("nightly"))) skipped.push(`${file}: ${test.fullName}`);
    }
  }
}

function nameSlowest({ testResults }: Report): void {
  const files = testResults.map(({ name, startTime, endTime }) => ({ name, seconds: (endTime - startTime) / 1_000 }));
  files.sort((a, b) => b.seconds - a.seconds);
  console.log("\nslowest files");
  for (const { name, seconds } of files.slice(0, SLOWEST)) {
    console.log(`${seconds.toFixed(1).padStart(7)} s  ${relative(root, name)}`);
  }
}

if (!isRest) {
  await check("lint", ["node_modules/@biomejs/biome/bin/biome", "check"]);
  await check(...npm("typecheck"));
}
if (isAll) {
  // In parallel, because each uses only one core.
  const checks = [
    startCheck("unused files, exports and dependencies", ["node_modules/knip/bin/knip.js", "--no-progress"]),
    startCheck("documentation site", ["node_modules/typedoc/bin/typedoc"]),
    startCheck("API reports", ["scripts/api-report.ts", "--check"]),
  ];
  for (const finish of checks) await finish();
}
// Before the suites, most of which CI runs for each commit. Nothing else runs these, so their failures must not take hours to show.
if (isNightly && !isNamed) await mutantsAndSoakTests();
// Runs in parallel with the suites, because load does not affect its results (bench/micro/measure.ts).
const finishGuard = isAll ? startCheck("microbenchmarks", ["bench/micro/main.ts"]) : undefined;
await suites();
await finishGuard?.();

console.log("");
for (const name of skipped) console.log(`skipped: ${name}`);
for (const name of failures) console.log(`FAILED: ${name}`);
console.log(`${passed} passed, ${failures.length} failed`);
process.exit(failures.length === 0 ? 0 : 1);
