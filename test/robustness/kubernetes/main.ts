/**
 * `npm run test:kubernetes`: takes the three manifests through rollouts and faults on a real Kubernetes, under load. An event
 * fails if an acknowledged deposit does not count exactly once, if a lock has two holders, if the pods do not become
 * ready again, or if too many requests fail or wait. Each manifest has a cluster of its own, and they run side by side. At last,
 * it prints what each event has cost.
 *
 * It needs root on Debian 12, iproute2 and micromamba. Elsewhere, it says what is missing, and is skipped.
 *
 * usage: npm run test:kubernetes -- [--only NAME,...]
 *   --only  manifests ("deployment", "statefulset", "standalone"), events ("drains"), or both ("statefulset/drains")
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { flags, SKIPPED } from "../../../scripts/arguments.ts";
import { buildImages } from "./images.ts";
import { installPrograms, missingRequirements, PROGRAMS_ENV } from "./programs.ts";
import { confined } from "./shell.ts";
import { SUITES } from "./suites.ts";
import type { Result, Task } from "./worker.ts";

const { values } = flags({ options: { only: { type: "string" } } });
const all = Object.entries(SUITES).flatMap(([manifest, { events }]) =>
  Object.keys(events).map((event) => ({ manifest, event, name: `${manifest}/${event}` })),
);
const only = values.only?.split(",");
const unknown = only?.find((word) => !all.some((each) => Object.values(each).includes(word)));
if (unknown !== undefined) throw new Error(`unknown name "${unknown}". Choose from: ${all.map(({ name }) => name)}`);
const chosen = all.filter((each) => only?.some((word) => Object.values(each).includes(word)) ?? true);

const missing = missingRequirements();
if (missing.length > 0) {
  console.log(`skipped: a real Kubernetes needs what this machine lacks: ${missing.join("; ")}`);
  process.exit(SKIPPED);
}
installPrograms();

mkdirSync(".jepsen", { recursive: true });
const reports = mkdtempSync(resolve(".jepsen/kubernetes-"));
const scratch = mkdtempSync(join(tmpdir(), "quorate-kubernetes-"));
const images = join(scratch, "images");
const results = new Map<string, Result>();
// The disks take gigabytes. So a signal first ends the clusters, and the run then cleans up as usual.
const interrupt = new AbortController();
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => interrupt.abort());

/** Runs the events in a new cluster, up to the first one that fails. Returns the others. */
async function runCluster(manifest: string, events: readonly string[]): Promise<string[]> {
  const name = `${manifest}-${events[0]}`;
  const folders = { images, state: join(scratch, name), logs: join(reports, name) };
  for (const dir of [folders.state, folders.logs]) mkdirSync(dir);
  const task: Task = { manifest, events, folders };
  // No variable of the user's reaches the cluster, above all no KUBECONFIG.
  const env = { ...PROGRAMS_ENV, HOME: folders.state, TASK: JSON.stringify(task) };
  // The shell stays process 1, which must reap orphans.
  const script = confined([`'${process.execPath}' --no-warnings test/robustness/kubernetes/worker.ts`, "exit"]);
  const child = spawn("unshare", script, { env, detached: true, stdio: ["pipe", "pipe", "inherit"] });
  interrupt.signal.addEventListener("abort", () => child.kill("SIGKILL"));

  const left = [...events];
  let hasFailed = false;
  const record = (result: Result): void => {
    const title = `${manifest}/${left.shift()}`;
    results.set(title, result);
    hasFailed = "error" in result;
    if ("error" in result) console.error(`FAIL ${title}: ${result.error}\nThe logs are in ${folders.logs}`);
    else console.log(`PASS ${title} in ${result.seconds} s: ${JSON.stringify(result.cost)}`);
  };
  createInterface(child.stdout).on("line", (line) => record(JSON.parse(line)));
  const [code, signal] = await once(child, "close");
  if (!hasFailed && left.length > 0) record({ error: `the cluster has ended with ${code ?? signal}` });
  return left;
}

async function runManifest(manifest: string): Promise<void> {
  let events = chosen.filter((each) => each.manifest === manifest).map(({ event }) => event);
  while (events.length > 0 && !interrupt.signal.aborted) events = await runCluster(manifest, events);
}

try {
  mkdirSync(images);
  buildImages(images);
  await Promise.all(Object.keys(SUITES).map(runManifest));
} finally {
  rmSync(scratch, { recursive: true, maxRetries: 5 });
}

console.log("\n| manifest | event | deposits | failed requests | longest pause |\n| --- | --- | --- | --- | --- |");
let passed = 0;
for (const { manifest, event, name } of chosen) {
  const result = results.get(name);
  if (result === undefined || "error" in result) continue;
  const { acknowledged, failed, pauseMs } = result.cost;
  console.log(`| ${manifest} | \`${event}\` | ${acknowledged} | ${failed} | ${(pauseMs / 1_000).toFixed(1)} s |`);
  passed += 1;
}
if (passed === chosen.length) rmSync(reports, { recursive: true });
console.log(`\n${passed} passed, ${chosen.length - passed} failed`);
process.exit(passed === chosen.length ? 0 : 1);
