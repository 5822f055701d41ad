/**
 * The smoke test (`npm run test:smoke`): a new user's first steps, with real processes and files. It needs only
 * Node.js, so it runs on Linux, macOS and Windows. The steps build on each other, and the first failure ends the run.
 */
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type { ClusterReady } from "../../../src/cli/cluster/launcher.ts";
import { connect, Node } from "../../../src/index.ts";
import { isFree } from "../../../src/platform/node/ports.ts";
import { isWindows } from "../../../src/platform/node/windows.ts";
import { outgrowFirstSegment } from "../../support/segments.ts";

/** Only catches hangs. */
const STEP_LIMIT_MS = 180_000;
const POLL_MS = 50;

const root = fileURLToPath(new URL("../../..", import.meta.url));
// Many home directories on Windows have a space or a letter outside ASCII.
const work = mkdtempSync(join(tmpdir(), "quorate smoke é-"));
const data = join(work, "data");
const backup = join(work, "backup.snap");
const running = new Set<ChildProcess>();

interface Started {
  readonly child: ChildProcess;
  readonly output: { stdout: string; stderr: string };
  readonly exitCode: Promise<number | null>;
}

function start(args: readonly string[]): Started {
  // A process group of its own, like a job in a terminal.
  const child = spawn(process.execPath, args, { cwd: root, stdio: ["ignore", "pipe", "pipe"], detached: !isWindows });
  running.add(child);
  const output = { stdout: "", stderr: "" };
  for (const name of ["stdout", "stderr"] as const) {
    child[name].setEncoding("utf8").on("data", (text: string) => {
      output[name] += text;
    });
  }
  const exitCode = once(child, "close").then(() => {
    running.delete(child);
    return child.exitCode;
  });
  return { child, output, exitCode };
}

/** Runs `node quorate`, and returns its stdout. */
async function quorate(...args: readonly string[]): Promise<string> {
  const { output, exitCode } = start(["quorate", ...args]);
  assert.equal(await exitCode, 0, `quorate ${args.join(" ")}: ${output.stderr}`);
  return output.stdout;
}

/** Runs `node quorate`, which must fail, and returns its stderr. */
async function rejected(...args: readonly string[]): Promise<string> {
  const { output, exitCode } = start(["quorate", ...args]);
  assert.notEqual(await exitCode, 0, `quorate ${args.join(" ")} succeeded`);
  return output.stderr;
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await delay(POLL_MS);
}

async function firstLine({ child, output }: Started): Promise<string> {
  await until(() => output.stdout.includes("\n") || !running.has(child));
  assert.ok(output.stdout.includes("\n"), output.stderr);
  return output.stdout.split("\n")[0]!;
}

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

/** Runs what `npm start` runs, on free ports. */
async function startCluster() {
  const launcher = start(["scripts/start.mjs", "--base-port", "0", "--dir", data, "--json"]);
  const { members, leader }: ClusterReady = JSON.parse(await firstLine(launcher));
  const endpoints = members.map(({ clientUrl }) => clientUrl);
  return { launcher, members, leader, endpoints, flag: `--endpoints=${endpoints.join()}` };
}

async function step<T>(title: string, run: () => Promise<T>): Promise<T> {
  const limit = setTimeout(() => {
    console.error(`not ok: ${title}: no result after ${STEP_LIMIT_MS / 1_000} s`);
    process.exit(1);
  }, STEP_LIMIT_MS);
  const result = await run().finally(() => clearTimeout(limit));
  console.log(`ok: ${title}`);
  return result;
}

process.on("exit", () => {
  for (const child of running) child.kill();
  // After a failure, the files help to find the cause.
  if (existsSync(work)) console.error(`the files of this run are in ${work}`);
});
// The processes that this one starts do not get the terminal's Ctrl-C.
process.on("SIGINT", () => process.exit(130));

const first = await step("a cluster starts", startCluster);

await step("put, get and status work", async () => {
  await quorate("put", "greeting", "hello", first.flag);
  assert.equal(await quorate("get", "greeting", first.flag), "greeting\nhello\n");
  assert.match(await quorate("status", first.flag), /n3/);
  if (isWindows) assert.doesNotMatch(first.launcher.output.stderr, /chown|chmod|ext4/);
});

await step("a data directory that is in use cannot be opened", async () => {
  assert.match(await rejected("cluster", "--base-port", "0", "--dir", data), /in use/);
  await assert.rejects(Node.open({ dir: first.members[0]!.dir }), { code: "DATA_DIR_IN_USE" });
  await using _node = await Node.open({ dir: join(work, "embedded") });
  await assert.rejects(Node.open({ dir: join(work, "embedded") }), { code: "DATA_DIR_IN_USE" });
});

await step("a cluster whose port is taken leaves no directory", async () => {
  const dir = join(work, "unused");
  const { port } = new URL(first.endpoints[0]!);
  assert.match(await rejected("cluster", "--base-port", port, "--dir", dir), /address .* is in use/);
  assert.equal(existsSync(dir), false);
});

await step("a backup replaces the one before, and can be restored", async () => {
  const leader = first.members.find(({ name }) => name === first.leader)!;
  for (let round = 0; round < 2; round++) await quorate("snapshot", "save", backup, "--endpoints", leader.clientUrl);
  await quorate("snapshot", "restore", backup, "--data-dir", join(work, "restored"));
  await using node = await Node.open({ dir: join(work, "restored") });
  assert.equal(await node.client().getText("greeting"), "hello");
});

await step("a command does not outlive its lock", async () => {
  const forever = "console.log(process.pid + ''); setInterval(() => {}, 1000)";
  const holder = start(["quorate", "lock", "job", first.flag, "--", process.execPath, "-e", forever]);
  const pid = Number(await firstLine(holder));
  await using client = await connect({ endpoints: first.endpoints });
  await client.delete("job/", { prefix: true });
  assert.notEqual(await holder.exitCode, 0);
  assert.equal(isAlive(pid), false);
});

await step("writes work after the leader was killed", async () => {
  const leader = first.members.find(({ name }) => name === first.leader)!;
  process.kill(leader.pid, "SIGKILL");
  await until(() => first.launcher.output.stderr.includes("writes still work"));
  await quorate("put", "after", "the kill", first.flag);
});

await step("no member outlives a cluster command that is killed", async () => {
  first.launcher.child.kill("SIGKILL");
  await first.launcher.exitCode;
  for (const url of first.endpoints) await until(() => isFree(Number(new URL(url).port), "127.0.0.1"));
});

const second = await step("the cluster starts again, with all writes", async () => {
  const cluster = await startCluster();
  assert.equal(await quorate("get", "after", cluster.flag), "after\nthe kill\n");
  return cluster;
});

// Node.js cannot send Ctrl-C on Windows. test/e2e/smoke/wine.sh types it into a console.
await step(isWindows ? "the cluster is killed again" : "Ctrl-C stops the cluster", async () => {
  const { child, output, exitCode } = second.launcher;
  if (isWindows) child.kill();
  else process.kill(-child.pid!, "SIGINT");
  const code = await exitCode;
  if (!isWindows) assert.deepEqual([code, output.stderr.endsWith("stopped\n")], [0, true], output.stderr);
});

await step("a WAL segment is removed when it is no longer needed", () => outgrowFirstSegment(join(work, "segments")));

rmSync(work, { recursive: true, maxRetries: 5 });
