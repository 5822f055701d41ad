import { spawn, spawnSync } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { hostname } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { describe, expect, onTestFinished, test } from "vitest";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { acquireLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { acquireReadLock, acquireSemaphore, tryAcquireSemaphore } from "../../../src/concurrency/locks/shared-lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { MAIN, type Running, start, temporaryDir } from "../../support/cli.ts";
import { listen } from "../../support/listen.ts";
import { openNode } from "../../support/node.ts";

async function member() {
  const node = await openNode();
  const client = node.client();
  const endpoints = node.clientUrl!.replace("ws://", "");
  const run = (command: string, ...args: readonly string[]): Running =>
    start([command, "--endpoints", endpoints, ...args]);
  return { client, run, endpoints };
}

/** Whether `script` can give a command a terminal. */
const hasTerminal = (): boolean => spawnSync("script", ["--version"]).stdout?.includes("util-linux") ?? false;

const SHOW = "process.stdout.write([process.env.ETCD_LOCK_KEY, process.env.ETCD_LOCK_REV].join(' ')+'\\n')";

describe("quorate lock", () => {
  test("prints its key once it holds the lock, and on a signal releases it and exits with 0", async () => {
    const { client, run } = await member();
    for (const signal of ["SIGINT", "SIGTERM"] as const) {
      const first = run("lock", "jobs", "--ttl", "30");
      await first.until(({ stdout }) => stdout.endsWith("\n\n"));
      const { kvs } = await client.get("jobs/", { prefix: true });
      expect(first.stdout).toBe(`${kvs[0]?.keyText()}\n\n`);
      expect(kvs[0]!.text()).toBe(`${first.child.pid}@${hostname()}`);
      expect((await client.lease.timeToLive(kvs[0]!.lease)).grantedTtl).toBe(30);
      const second = run("lock", "jobs", "-w", "json");
      while ((await client.get("jobs/", { prefix: true })).count < 2);
      expect(second.stdout).toBe("");
      first.kill(signal);
      expect(await first.ended).toMatchObject({ code: 0, stderr: "" });
      await second.until(({ stdout }) => stdout.endsWith("\n"));
      expect(JSON.parse(second.stdout)).toMatchObject({ count: 1, kvs: [{ version: 1 }] });
      second.kill(signal);
      expect(await second.ended).toMatchObject({ code: 0, stderr: "" });
    }
    expect((await client.get("jobs/", { prefix: true })).count).toBe(0);
    expect((await client.lease.list()).leases).toEqual([]);
  });

  test("--permits shares a semaphore, and --try exits with 75 if it is full", async () => {
    const { client, run } = await member();
    await using _ = await acquireSemaphore(client, "jobs", 2);
    const second = run("lock", "--permits", "2", "jobs");
    await second.until(({ stdout }) => stdout.endsWith("\n\n"));
    expect(await run("lock", "--try", "--permits", "2", "jobs", "echo", "ran").ended).toEqual({
      code: 75,
      stdout: "",
      stderr: "",
    });
    const other = await run("lock", "--permits", "3", "jobs", "true").ended;
    expect(other.stderr).toContain("a semaphore with 2 permits");
    expect(other.code).toBe(1);
    second.kill("SIGTERM");
    expect(await second.ended).toMatchObject({ code: 0, stderr: "" });
    expect((await client.get("jobs/", { prefix: true })).count).toBe(1);
  });

  test("--weight takes several permits, and --status shows it", async () => {
    const { client, run } = await member();
    const heavy = run("lock", "--permits", "10", "--weight", "8", "jobs");
    await heavy.until(({ stdout }) => stdout.endsWith("\n\n"));
    expect(await tryAcquireSemaphore(client, "jobs", 10, { weight: 3 })).toBeUndefined();
    expect((await run("lock", "--status", "jobs").ended).stdout).toMatch(
      /, semaphore 10, weight 8, .*\nfree permits: 2\n$/,
    );
    const { stdout } = await run("lock", "--status", "jobs", "-w", "json").ended;
    expect(JSON.parse(stdout)).toMatchObject({ holders: [{ mode: "semaphore 10", weight: 8 }], freePermits: 2 });
    for (const flags of [[], ["--permits", "1"]])
      expect(await run("lock", "--weight", "2", ...flags, "jobs").ended).toMatchObject({ code: 128 });
    heavy.kill("SIGTERM");
    expect(await heavy.ended).toMatchObject({ code: 0, stderr: "" });
  });

  test("--read joins other readers, and gives its command no fencing token", async () => {
    const { client, run } = await member();
    await using _ = await acquireReadLock(client, "jobs");
    const ran = await run("lock", "--read", "jobs", "--", process.execPath, "-e", SHOW).ended;
    expect(ran).toMatchObject({ code: 0, stdout: expect.stringMatching(/^jobs\/[0-9a-f]+ \n$/) });
    const token = await run("lock", "--read", "jobs", "--", process.execPath, "-p", "process.env.QUORATE_LOCK_TOKEN")
      .ended;
    expect(token.stdout).toBe("\n");
    expect(await run("lock", "--read", "--permits", "2", "jobs").ended).toMatchObject({ code: 128 });
  });

  test("--status prints the holders, the waiters and the free permits", async () => {
    const { client, run } = await member();
    expect(await run("lock", "--status", "jobs").ended).toEqual({ code: 0, stdout: "no holder\n", stderr: "" });
    const permit = await acquireSemaphore(client, "jobs", 2);
    const waiting = acquireLock(client, "jobs");
    while ((await client.get("jobs/", { prefix: true })).count < 2);
    const me = `"${process.pid}@${hostname()}"`;
    expect((await run("lock", "--status", "jobs").ended).stdout.replace(/lease [0-9a-f]+/g, "lease")).toBe(
      `holder: ${me}, semaphore 2, lease\nwaiter: ${me}, exclusive, token 3, lease\nfree permits: 0\n`,
    );
    await permit.release();
    await waiting;
    expect(JSON.parse((await run("lock", "--status", "jobs", "-w", "json").ended).stdout)).toMatchObject({
      holders: [{ mode: "exclusive", pid: process.pid, host: hostname(), fencingToken: 3 }],
      waiters: [],
    });
    expect(await run("lock", "--status", "jobs", "true").ended).toMatchObject({ code: 128, stdout: "" });
  });

  test("--and waits for all names", async () => {
    const { client, run } = await member();
    const held = await acquireLock(client, "c");
    const all = run("lock", "a", "--and", "b", "--and", "c", "--", process.execPath, "-e", SHOW);
    while ((await client.get("", { prefix: true })).count < 4);
    expect(all.stdout).toBe("");
    await held.release();
    expect(await all.ended).toMatchObject({ code: 0, stdout: expect.stringMatching(/^a\/[0-9a-f]+ 4\n$/) });
    expect((await client.get("", { prefix: true })).count).toBe(0);
  });

  test.each([[[]], [["--and", "other"]]])(
    "the command's token is between those of its neighbours: %j",
    async (flags) => {
      const { client, run } = await member();
      const queued = async (count: number) => {
        while ((await client.get("jobs/", { prefix: true })).count < count);
      };
      const before = await acquireLock(client, "jobs");
      const command = run("lock", "jobs", ...flags, "--", process.execPath, "-p", "process.env.QUORATE_LOCK_TOKEN");
      await queued(2);
      const after = acquireLock(client, "jobs");
      await queued(3);
      await before.release();
      expect([before.fencingToken, Number((await command.ended).stdout), (await after).fencingToken]).toEqual([
        2, 3, 4,
      ]);
    },
  );

  test("runs a command while it holds the lock, and exits with its code", async () => {
    const { client, run } = await member();
    await client.put("before", "1");
    const ran = await run("lock", "jobs", "--", process.execPath, "-e", `${SHOW}; process.exit(7)`).ended;
    expect(ran).toMatchObject({ code: 7, stderr: "" });
    expect(ran.stdout).toMatch(/^jobs\/[0-9a-f]+ 3\n$/);
    expect(await run("lock", "jobs", "true").ended).toEqual({ code: 0, stdout: "", stderr: "" });
    const absent = await run("lock", "jobs", "no-such-command").ended;
    expect(absent).toMatchObject({ code: 1, stdout: "" });
    expect(absent.stderr).toContain("no-such-command");
    expect((await client.get("jobs/", { prefix: true })).count).toBe(0);
  });

  test("shows the current holder or leader on a terminal", async ({ skip }) => {
    if (!hasTerminal()) return skip("needs `script` of util-linux");
    const { client, endpoints } = await member();
    await using session = await Session.open(client);
    await new Mutex(session, "jobs").lock();
    await new Election(session, "boss").campaign("node-1");
    for (const [words, said] of [
      ["lock jobs", `waiting: ${process.pid}@${hostname()} holds the lock\r\n`],
      ["elect boss node-2", "waiting: node-1 is the leader\r\n"],
    ] as const) {
      const command = `exec '${process.execPath}' '${MAIN}' ${words} --endpoints ${endpoints}`;
      const terminal = spawn("script", ["--quiet", "--flush", "--command", command, "/dev/null"]);
      onTestFinished(() => void terminal.kill());
      let shown = "";
      for await (const data of terminal.stdout) {
        shown += data;
        if (shown.endsWith("\n")) break;
      }
      expect(shown).toBe(said);
    }
  });

  test("leaves the queue if interrupted while waiting, with etcdctl's exit code", async () => {
    const { client, run } = await member();
    await using session = await Session.open(client);
    await new Mutex(session, "jobs").lock();
    const waiting = run("lock", "jobs");
    while ((await client.get("jobs/", { prefix: true })).count < 2);
    waiting.kill("SIGINT");
    expect(await waiting.ended).toEqual({ code: 5, stdout: "", stderr: "Error: interrupted\n" });
    expect((await client.get("jobs/", { prefix: true })).count).toBe(1);
  });

  test("releases the lock if its stdout is closed", async () => {
    const { client, run } = await member();
    const session = await Session.open(client);
    await new Mutex(session, "jobs").lock();
    const waiting = run("lock", "jobs");
    while ((await client.get("jobs/", { prefix: true })).count < 2);
    waiting.child.stdout?.destroy();
    await session.close();
    expect(await waiting.ended).toMatchObject({ code: 141, stderr: "" });
    expect((await client.get("jobs/", { prefix: true })).count).toBe(0);
  });

  test("exits when the session is lost", async () => {
    const { client, run } = await member();
    const holding = run("lock", "jobs");
    await holding.until(({ stdout }) => stdout !== "");
    for (const lease of (await client.lease.list()).leases) await client.lease.revoke(lease);
    expect(await holding.ended).toMatchObject({ code: 1, stderr: "Error: session expired\n" });
  });
});

const hasScript = process.platform === "linux" && existsSync("/usr/bin/script");
test.skipIf(!hasScript)("a command under a lock reads the terminal, and a Ctrl-C reaches it", async () => {
  const { endpoints } = await member();
  // Not a shell: one that is interrupted right before it starts `sleep` runs its trap, and then sleeps.
  const asks = `
    process.once("SIGINT", () => console.log("interrupted") ?? process.exit(4));
    process.stdin.on("data", (name) => console.log("hello " + name));
    console.log("who?");`;
  const file = join(temporaryDir(), "asks.mjs");
  writeFileSync(file, asks);
  // Use exec: a waiting shell would get the Ctrl-C too, and exit with its own code.
  const words = [
    "exec",
    process.execPath,
    MAIN,
    "lock",
    "jobs",
    "--endpoints",
    endpoints,
    "--",
    process.execPath,
    file,
  ];
  const command = words.join(" ");
  const terminal = spawn("/usr/bin/script", ["--quiet", "--return", "--command", command, "/dev/null"]);
  onTestFinished(() => void terminal.kill("SIGKILL"));
  const ended = new Promise((resolve) => terminal.once("exit", resolve));
  let shown = "";
  const answers = new Map([
    ["who?", "you\n"],
    ["hello you", "\x03"],
  ]);
  for await (const data of terminal.stdout) {
    shown += data;
    for (const [text, answer] of answers) {
      if (!shown.includes(text)) continue;
      answers.delete(text);
      terminal.stdin.write(answer);
    }
  }
  expect(shown).toContain("interrupted");
  expect(await ended).toBe(4);
});

describe("quorate elect", () => {
  test("prints key and value once it leads, and resigns on a signal", async () => {
    const { client, run } = await member();
    const first = run("elect", "boss", "one");
    await first.until(({ stdout }) => stdout.endsWith("one\n"));
    const { kvs } = await client.get("boss/", { prefix: true });
    expect(first.stdout).toBe(`${kvs[0]?.keyText()}\none\n`);
    const second = run("elect", "boss", "two");
    while ((await client.get("boss/", { prefix: true })).count < 2);
    first.kill("SIGINT");
    expect(await first.ended).toMatchObject({ code: 0, stderr: "" });
    await second.until(({ stdout }) => stdout.endsWith("two\n"));
    second.kill("SIGTERM");
    expect(await second.ended).toMatchObject({ code: 0, stderr: "" });
    expect((await client.get("boss/", { prefix: true })).count).toBe(0);
  });

  test("observes every leader and its proclaimed values", async () => {
    const { client, run } = await member();
    await using session = await Session.open(client);
    const election = new Election(session, "boss");
    await election.campaign("a");
    const listening = run("elect", "--listen", "boss");
    const key = new TextDecoder().decode(election.key);
    await listening.until(({ stdout }) => stdout === `${key}\na\n`);
    await election.proclaim("b");
    await listening.until(({ stdout }) => stdout === `${key}\na\n${key}\nb\n`);
    listening.kill("SIGINT");
    expect(await listening.ended).toMatchObject({ code: 0, stderr: "" });
  });
});

test("lock notices that its key is deleted, although a compaction has removed the event", async () => {
  const { client, endpoints } = await member();
  const sockets: Socket[] = [];
  let isPartitioned = false;
  const proxy = createServer((near) => {
    if (isPartitioned) return void near.destroy();
    const far = connect(Number(endpoints.split(":")[1]), "127.0.0.1");
    sockets.push(near, far);
    pipeline(near, far, near, () => {});
  });
  const holder = start(["lock", "--endpoints", `127.0.0.1:${await listen(proxy)}`, "--ttl", "4", "job"]);
  await holder.until(({ stdout }) => stdout.includes("job/"));
  isPartitioned = true;
  for (const socket of sockets) socket.destroy();
  await client.delete("job/", { prefix: true });
  await client.put("x", "");
  await client.compact((await client.put("x", "")).revision);
  isPartitioned = false;
  expect(await holder.ended).toMatchObject({ code: 1 });
});
