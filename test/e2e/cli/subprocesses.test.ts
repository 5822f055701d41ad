/** A subprocess must not outlive its lock or watch: `quorate lock x -- command` and `quorate watch k -- command`. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import type { Client } from "../../../src/index.ts";
import { MAIN, type Running, start, temporaryDir } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { SIGNALS_TWICE } from "../../support/signals.ts";
import { gone, isRunning, working, workOf } from "../../support/work.ts";

async function member() {
  const node = await openNode();
  const endpoints = node.clientUrl!.replace("ws://", "");
  const run = (command: string, ...args: readonly string[]): Running =>
    start([command, "--endpoints", endpoints, ...args]);
  return { node, client: node.client(), run };
}

/** Waits for the lock's release, and says whether the work still ran then. */
async function ranAtRelease(client: Client, name: string, work: number): Promise<boolean> {
  await using watch = client.watch(`${name}/`, { prefix: true, startRevision: 1, noPut: true });
  for await (const { events } of watch) if (events.length > 0) return isRunning(work);
  throw new Error("the watch ended");
}

/** A directory with quorate installed, as `npx` expects it. */
function installed(): string {
  const cwd = temporaryDir();
  const bin = join(cwd, "node_modules/.bin");
  mkdirSync(bin, { recursive: true });
  writeFileSync(join(cwd, "package.json"), "{}");
  writeFileSync(join(bin, "quorate"), `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`, { mode: 0o755 });
  return cwd;
}

/** Waits until the holder has renewed its lease: then it is no longer busy with the start of its command. */
async function renewed(client: Client): Promise<void> {
  const [lease] = (await client.lease.list()).leases;
  for (let before = Infinity; ;) {
    const { ttl } = await client.lease.timeToLive(lease!);
    if (ttl > before) return;
    before = ttl;
  }
}

describe("quorate lock", () => {
  it.each(["SIGTERM", "SIGHUP", "SIGQUIT", "SIGINT"] as const)(
    "on %s the whole process group exits before the lock is released",
    async (signal) => {
      const { client, run } = await member();
      const holder = run("lock", "x", "--", "sh", "-c", working("wait"));
      const work = await workOf(holder);
      const released = ranAtRelease(client, "x", work);
      holder.kill(signal);
      expect(await released).toBe(false);
      expect((await holder.ended).stderr).toBe("");
    },
  );

  it("passes a Ctrl-C that arrives twice on once", async () => {
    const { node } = await member();
    // It exits at SIGWINCH, which the holder passes on after the interrupts.
    const command = `process.on("SIGINT", () => console.log("interrupted")).on("SIGWINCH", () => process.exit());
      setInterval(() => {}, 1000);
      console.log("started");`;
    const args = ["lock", "x", "--endpoints", node.clientUrl!, "--", process.execPath, "--eval", command];
    // Two signals to the command could merge into one, so the holder prints those that it sends to the process group.
    const spy = `const { kill } = process;
      process.kill = (pid, signal) => {
        if (pid < 0 && signal === "SIGINT") console.error("passed on");
        return kill(pid, signal);
      };`;
    const program = [...SIGNALS_TWICE, "--import", `data:text/javascript,${encodeURIComponent(spy)}`, MAIN];
    const holder = start(args, { program });
    await holder.until(({ stdout }) => stdout.includes("started"));
    holder.kill("SIGINT");
    await holder.until(({ stdout }) => stdout.includes("interrupted"));
    holder.kill("SIGWINCH");
    expect(await holder.ended).toMatchObject({ stdout: "started\ninterrupted\n", stderr: "passed on\n" });
  });

  it("releases the lock when `npx` is killed, which passes no signal on", async () => {
    const { node, client } = await member();
    const lock = ["quorate", "lock", "x", "--endpoints", node.clientUrl!];
    const npx = spawn("npm", ["exec", "--offline", "--", ...lock], { cwd: installed() });
    await once(npx.stdout, "data");
    npx.kill("SIGTERM");
    await using watch = client.watch("x/", { prefix: true, startRevision: 1, noPut: true });
    expect((await watch.next()).value?.events).toHaveLength(1);
  });

  it("kills a command that ignores SIGTERM, and its children", async () => {
    const { client, run } = await member();
    const holder = run("lock", "x", "--", "sh", "-c", `trap "" TERM; ${working("wait; wait")}`);
    const work = await workOf(holder);
    const released = ranAtRelease(client, "x", work);
    holder.kill("SIGTERM");
    expect(await released).toBe(false);
    await holder.ended;
  });

  it("kills a command's leftover processes before it releases the lock, and keeps the command's exit code", async () => {
    const { client, run } = await member();
    const holder = run("lock", "x", "--", "sh", "-c", working("exit 7"));
    const work = await workOf(holder);
    expect(await ranAtRelease(client, "x", work)).toBe(false);
    expect(await holder.ended).toMatchObject({ code: 7, stderr: "" });
  });

  it("kills the whole process group at once when the lease is revoked", async () => {
    const { client, run } = await member();
    // The command ignores SIGTERM, so only SIGKILL stops it.
    const holder = run("lock", "x", "--ttl", "600", "--", "sh", "-c", `trap "" TERM; ${working("wait")}`);
    const work = await workOf(holder);
    for (const lease of (await client.lease.list()).leases) await client.lease.revoke(lease);
    await gone(work);
    expect(await holder.ended).toMatchObject({ code: 1, stderr: "Error: session expired\n" });
  });

  it("sends SIGTERM before the session expires, and SIGKILL by the expiry", { tags: ["nightly"] }, async () => {
    const { node, run } = await member();
    const holder = run(
      "lock",
      "x",
      "--ttl",
      "10",
      "--",
      "sh",
      "-c",
      `trap "echo asked" TERM; ${working("wait; wait; wait")}`,
    );
    const work = await workOf(holder);
    const began = performance.now();
    await node.close({ transferLeadership: false });
    await gone(work);
    const ended = await holder.ended;
    expect(holder.stdout).toContain("asked");
    expect(ended).toMatchObject({ code: 1, stderr: "Error: session expired\n" });
    expect(performance.now() - began).toBeGreaterThan(1_000);
  });

  it("does not let the command outlive a quorate that was killed", async () => {
    const { client, run } = await member();
    const holder = run("lock", "x", "--ttl", "5", "--", "sh", "-c", working("wait"));
    const work = await workOf(holder);
    await renewed(client);
    holder.kill("SIGKILL");
    await gone(work);
  });
});

describe("quorate watch", () => {
  it.each(["SIGTERM", "SIGHUP", "SIGQUIT", "SIGINT"] as const)(
    "%s stops the command of an event, and its children",
    async (signal) => {
      const { client, run } = await member();
      await client.put("k", "1");
      const watching = run("watch", "k", "--rev", "1", "--", "sh", "-c", working("wait"));
      const work = await workOf(watching);
      watching.kill(signal);
      await watching.ended;
      expect(isRunning(work)).toBe(false);
    },
  );
});

describe("quorate watch with a command", () => {
  it("continues when a value is too large for the environment, and the command can read it", async () => {
    const { client, run } = await member();
    const { header } = await client.put("app.json", "short");
    const size = 1_400_000;
    await client.put("app.json", "x".repeat(size));
    await client.put("app.json", "short again");
    const command = "echo $(wc -c) bytes, $ETCD_WATCH_KEY, $(printenv ETCD_WATCH_VALUE || echo unset)";
    const running = run("watch", "app.json", "--rev", String(header.revision), "--", "sh", "-c", command);
    await running.until(({ stdout }) => stdout.includes("11 bytes"));
    expect(running.stdout.match(/^\d+ bytes.*/gm)).toEqual([
      '5 bytes, "app.json", "short"',
      `${size} bytes, "app.json", unset`,
      '11 bytes, "app.json", "short again"',
    ]);
    expect(running.stderr).toMatch(/^ETCD_WATCH_VALUE: too long for an environment variable.*\n$/);
  });
});
