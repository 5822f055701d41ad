/** Runs each example unmodified, in its own process, against a member that the test opens. */
import { readdirSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { expect, test } from "vitest";
import type { Client } from "../../src/client/client.ts";
import { type Running, start } from "../support/cli.ts";
import { temporaryDir } from "../support/directory.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";
import { SIGNALS_TWICE } from "../support/signals.ts";

/** The examples that exit by themselves, with their output. */
const OUTPUT: Readonly<Record<string, string>> = {
  "backup.ts": "saved revision 2\nrestored hello\n",
  "client.ts":
    "members: 1\nlease granted for 30 s\n" +
    "get services/7 { host: '10.0.0.7', port: 80 }\nput services/7\ndelete services/7\n",
  "embedded.ts": "hello\nI hold the lock\n",
  "initialize-once.ts": "10 processes, 1 initialization, all done: true\n",
  "shop.ts": "all orders are done, each once\n",
  "job-queue.ts": "2 seeds: 20 jobs done, each once\n",
};
/** The long-running examples. Each has its own test below. */
const LONG_RUNNING = ["config-watcher.ts", "growing.ts", "leader-election.ts"];

test("every example is tested here, and is listed in examples/README.md", () => {
  const names = readdirSync("examples").filter((name) => name.endsWith(".ts"));
  expect(names.toSorted()).toEqual([...Object.keys(OUTPUT), ...LONG_RUNNING].toSorted());
  for (const name of names) expect(readFileSync("examples/README.md", "utf8")).toContain(`](${name})`);
});

test("the web service runs alone, without configuration", async () => {
  const env = { HOST: "127.0.0.1", PORT: String(await freeBlock(1)) };
  const service = start([], {
    cwd: temporaryDir(),
    env,
    program: [...SIGNALS_TWICE, resolve("examples/web-service/server.js")],
  });
  await service.until(({ stdout }) => stdout.includes("heartbeat started"));
  const call = async (method: string, path: string, body: string | null = null): Promise<unknown> =>
    (await fetch(`http://127.0.0.1:${env.PORT}${path}`, { method, body })).json();
  await Promise.all([call("PUT", "/flags/dark", "true"), call("POST", "/balances/ada"), call("POST", "/balances/ada")]);
  expect(await call("GET", "/balances/ada")).toEqual({ balance: 2 });
  await expect.poll(() => call("GET", "/flags"), { timeout: 60_000 }).toEqual({ dark: true });
  const metrics = await fetch(`http://127.0.0.1:${env.PORT}/metrics`);
  expect(metrics.headers.get("content-type")).toBe("text/plain; version=0.0.4");
  expect(await metrics.text()).toMatch(/^etcd_server_has_leader 1$.*^quorate_client_request_duration_seconds_count/ms);
  service.child.kill("SIGTERM");
  expect(await service.ended).toMatchObject({ code: 0, stderr: "" });
});

async function member(): Promise<{ readonly client: Client; readonly env: Readonly<Record<string, string>> }> {
  const node = await openNode();
  return { client: node.client(), env: { QUORATE_ENDPOINTS: node.clientUrl! } };
}

const run = (name: string, env: Readonly<Record<string, string>>, ...args: readonly string[]): Running =>
  start(args, { env, program: [...SIGNALS_TWICE, `examples/${name}`] });

/** Waits until this is the last line of an example. */
const says = (example: Running, line: string): Promise<void> =>
  example.until(({ stdout }) => stdout.endsWith(`${line}\n`));

test.each(Object.entries(OUTPUT))("%s", async (name, expected) => {
  const { env } = await member();
  expect(await run(name, env).ended).toEqual({ code: 0, stdout: expected, stderr: "" });
});

test("config-watcher.ts", async () => {
  const { client, env } = await member();
  const put = (value: string) => client.put("config/feature", value);
  const program = run("config-watcher.ts", env);
  await says(program, "nothing is configured");
  await put('{"enabled":true,"percentage":10,"region":"eu"}');
  await says(program, "on for 10 % in eu");
  const { revision } = await put('{"enabled":true,"percentage":101,"region":"eu"}');
  await says(program, `not valid (${revision}), still 10 %`);
  await put('{"enabled":false,"percentage":10,"region":"eu"}');
  await says(program, "off");
  program.child.kill("SIGTERM");
  expect(await program.ended).toMatchObject({ code: 0 });
});

test("growing.ts", { timeout: 300_000 }, async () => {
  expect(await run("growing.ts", {}, String(await freeBlock(6))).ended).toEqual({
    code: 0,
    stderr: "",
    stdout: "2 members\n3 members\nwithout the first: hello\n",
  });
});

test("leader-election.ts", { timeout: 300_000 }, async () => {
  const { client, env } = await member();
  const worked = async (name: string): Promise<void> => {
    while ((await client.get("example/worked")).kvs[0]?.text() !== name);
  };
  const a = run("leader-election.ts", env, "a");
  await says(a, "a leads");
  await worked("a");
  const b = run("leader-election.ts", env, "b");
  const candidates = async () => (await client.get("locks/leader/", { prefix: true })).kvs;
  while ((await candidates()).length < 2);
  // The leader loses its session. The other takes over, and the old leader campaigns again.
  await client.lease.revoke((await candidates()).find((kv) => kv.text() === "a")!.lease);
  await says(a, "a leads no more");
  await says(b, "b leads");
  await worked("b");
  b.child.kill("SIGTERM");
  await says(b, "b leads no more");
  expect(await b.ended).toMatchObject({ code: 0 });
  await says(a, "a leads");
  a.child.kill("SIGTERM");
  expect(await a.ended).toMatchObject({ code: 0 });
  expect(a.stdout).toBe("a leads\na leads no more\na leads\na leads no more\n");
});

test("shop.ts, as real processes of which two are killed", { tags: ["nightly"], timeout: 300_000 }, async () => {
  const { client, env } = await member();
  await client.put("config/limits", '{ "ordersPerMinute": 1000 }');
  const port = await freeBlock(2);
  const webs = await Promise.all(
    ["web1", "web2"].map(async (name, i) => {
      const program = run("shop.ts", env, "web", name, String(port + i));
      await says(program, `${name} takes orders`);
      return program;
    }),
  );
  const workers = ["worker1", "worker2"].map((name) => run("shop.ts", env, "worker", name));
  const order = async (web: number) => (await fetch(`http://127.0.0.1:${port + web}/ada`)).status;
  const done = async (orders: number): Promise<string> => {
    for await (const { events } of client.watch("report", { startRevision: 1 })) {
      const report = events.at(-1)!.kv.json<{ by: string; orders: number }>();
      if (report.orders === orders) return report.by;
    }
    return expect.fail("the watch ended");
  };
  expect([await order(0), await order(1)]).toEqual([202, 202]);
  const first = await done(2);
  for (const program of [webs[1]!, workers[first === "worker1" ? 0 : 1]!]) {
    program.child.kill("SIGKILL");
    await program.ended;
  }
  expect(await order(0)).toBe(202);
  expect(await done(3)).not.toBe(first);
});

test("the shop example's rate limit denies orders, and takes one lease for a window", async () => {
  const { client, env } = await member();
  await client.put("config/limits", '{ "ordersPerMinute": 3 }');
  const port = String(await freeBlock(1));
  const shop = run("shop.ts", env, "web", "web1", port);
  await shop.until(({ stdout }) => stdout.includes("takes orders"));
  const statuses = await Promise.all(
    [1, 2, 3, 4].map(async () => (await fetch(`http://127.0.0.1:${port}/ada`)).status),
  );
  expect(statuses.toSorted()).toEqual([202, 202, 202, 429]);
  // One more is for the server's ephemeral key.
  expect((await client.lease.list()).leases).toHaveLength(2);
});
