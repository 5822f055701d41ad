/** Runs the README's files as a new user saves them. test/repo/docs-code.test.ts runs its other examples. */
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { checkHealth } from "../../src/health/checks.ts";
import { start, temporaryDir } from "../support/cli.ts";
import { openClient } from "../support/node.ts";
import { withPackages } from "../support/packages.ts";
import { freeBlock } from "../support/ports.ts";
import { SIGNALS_TWICE } from "../support/signals.ts";

const README = readFileSync("README.md", "utf8");
const REPLICA = [...SIGNALS_TWICE, "replica.mjs"];

/** A project with each code block that begins with its file name. */
function project(): string {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  for (const [, name, code] of README.matchAll(/^```js\n\/\/ (\w+\.mjs)\n(.*?)^```$/gms))
    writeFileSync(join(dir, name!), code!);
  return dir;
}

test("the replica is healthy, serves the web UI, and stops once and releases its locks at each signal", async () => {
  const cwd = project();
  const lock = `const { tryAcquireLock } = await import("quorate");
    const handover = node.handover.bind(node);
    node.handover = () => (console.log("stopping"), handover());
    const held = await tryAcquireLock(node.client(), "job", { ttl: 900 });
    held?.signal.addEventListener("abort", () => held.release());
    console.log(held ? "acquired" : "busy");`;
  appendFileSync(join(cwd, "replica.mjs"), lock);
  const endpoints = `127.0.0.1:${await freeBlock(1)}`;
  for (const signal of ["SIGUSR2", "SIGTERM", "SIGINT"] as const) {
    const replica = start([], { cwd, env: { QUORATE_LISTEN_CLIENT_URLS: `ws://${endpoints}` }, program: REPLICA });
    await replica.until(({ stdout }) => /acquired|busy/.test(stdout));
    expect((await fetch(`http://${endpoints}/ui/`)).status).toBe(200);
    await using client = await openClient({ endpoints });
    expect(checkHealth((await client.stats()).members).map(({ id }) => id)).not.toContain("NoFailureTolerance");
    replica.kill(signal);
    expect(await replica.ended).toEqual({ code: 0, stdout: "ready\nacquired\nstopping\n", stderr: "" });
  }
});

test("the replica starts in a full store", async () => {
  const cwd = project();
  const fill = 'await client.alarms.activate({ member: 1n, alarm: "nospace" }); process.kill(process.pid, "SIGKILL");';
  appendFileSync(join(cwd, "replica.mjs"), fill);
  await start([], { cwd, program: REPLICA }).ended;
  const second = await start([], { cwd, program: REPLICA }).ended;
  expect(second).toMatchObject({ stdout: "ready\n", stderr: expect.stringContaining("NO_SPACE") });
});

test("a second copy of the replica starts beside the first", async () => {
  const cwd = project();
  const copies = [1, 2].map(() => start([], { cwd, program: REPLICA }));
  for (const copy of copies) await copy.until(({ stdout }) => stdout === "ready\n");
  for (const copy of copies.toReversed()) {
    copy.kill("SIGTERM");
    expect(await copy.ended).toMatchObject({ code: 0 });
  }
});

test("the replica's process outlives a close of the node, and ends at SIGTERM even with a timer", async () => {
  const cwd = project();
  const rest = 'setInterval(() => {}, 1000); await node.close(); setImmediate(() => console.log("alive"));';
  appendFileSync(join(cwd, "replica.mjs"), rest);
  const replica = start([], { cwd, program: REPLICA });
  await replica.until(({ stdout }) => stdout.includes("alive"));
  replica.kill("SIGTERM");
  expect([(await replica.ended).stderr, replica.child.signalCode]).toEqual(["", "SIGTERM"]);
});

test("the replica has at most ten lines, and runs the job and the schedule that follow it", async () => {
  const cwd = project();
  const file = join(cwd, "replica.mjs");
  expect(readFileSync(file, "utf8").match(/^.+$/gm)!.length).toBeLessThanOrEqual(10);
  const [jobs] = /^const mails = .*?(?=^```)/ms.exec(README)!;
  appendFileSync(file, `import { Queue, schedule } from "quorate";\n${jobs.replace("0 3 * * *", "* * * * * *")}`);
  const replica = start([], { cwd, program: REPLICA });
  await replica.until(({ stdout }) => stdout.includes("mail to team"));
  replica.kill("SIGTERM");
  expect(await replica.ended).toMatchObject({ code: 0, stderr: "" });
});

test("the replica prints the error and exits with 1 if its last writes are in no backup", {
  tags: ["nightly"],
}, async () => {
  const cwd = project();
  const rest = `const fs = await import("node:fs");
    fs.renameSync("backups", "gone");
    fs.writeFileSync("backups", "");
    await client.put("last", "write");
    process.kill(process.pid, "SIGTERM");`;
  appendFileSync(join(cwd, "replica.mjs"), rest);
  const { code, stderr } = await start([], { cwd, program: REPLICA }).ended;
  expect([code, stderr]).toEqual([1, expect.stringContaining("BACKUP_INCOMPLETE")]);
});

test("the simulation finds the bug of the program", { timeout: 600_000 }, async () => {
  const { code, stderr } = await start([], { cwd: project(), program: ["simulation.mjs"] }).ended;
  const [summary] = /^seed \d+: unfenced write: .*/m.exec(README)!;
  expect([code, stderr]).toEqual([1, expect.stringContaining(summary)]);
});
