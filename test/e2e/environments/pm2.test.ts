/**
 * Workers that share a directory under the real pm2, which this test installs. A takeover of the directory must fit into the
 * 5 s of a call, so this test needs a machine that is not overloaded.
 *
 * @module-tag alone
 */
import { copyFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, type TestContext, test, vi } from "vitest";
import { listBackups } from "../../../src/index.ts";
import { temporaryDir } from "../../support/directory.ts";
import { codeBlockAfter, writeGuideFiles } from "../../support/guide.ts";
import { ROOT, run, withPackages } from "../../support/packages.ts";
import { freeBlock } from "../../support/ports.ts";
import { installed } from "../../support/registry.ts";

const PM2 = "pm2@7.1.5";
const WORKERS = 4;
const RESTARTS = 10;
const RELOADS = 3;
const CLEAN_EXIT = "exited with code [0] via signal [SIGINT]";
/** Each user sends one request at a time. */
const USERS = ["a", "b", "c", "d"];
const REQUESTS_MAX = 100_000;
/** Starts the service, and records the id of each request that it accepts. */
const MAIN = `
import { subscribe } from "node:diagnostics_channel";
import { appendFileSync } from "node:fs";
subscribe("http.server.request.start", ({ request }) => appendFileSync("accepted", \`\${request.headers["x-id"]}\\n\`));
import("./server.js");
`;
/** Longer than pm2 waits before it kills a worker. */
const REQUEST_TIMEOUT_MS = 35_000;
const RETRY_MS = 20;
const WAIT = { timeout: 120_000, interval: 100 };
const LONG = { timeout: 900_000 };

interface Response {
  readonly status: number | undefined;
  readonly body: string;
}

/** Uses a new connection, so that pm2 picks a worker for each request. */
function send(port: number, method: string, path: string, id = 0): Promise<Response> {
  return new Promise((resolve, reject) => {
    const options = {
      host: "127.0.0.1",
      port,
      method,
      path,
      headers: { "x-id": id },
      agent: false,
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    };
    request(options, (response) =>
      text(response).then((body) => resolve({ status: response.statusCode, body }), reject),
    )
      .on("error", reject)
      .end();
  });
}

/** A project with quorate, and a pm2 of its own. */
async function project({ skip }: TestContext) {
  // pm2 stops a process on Windows without a signal.
  skip(process.platform === "win32");
  const tools = (await installed(PM2)) ?? skip("needs pm2 from npm's registry");
  const [dir, home, port] = [temporaryDir(), temporaryDir(), await freeBlock(1)];
  writeFileSync(join(dir, "package.json"), JSON.stringify({ type: "module" }));
  withPackages(dir, "quorate");
  const env = [
    `PM2_HOME=${home}`,
    // Otherwise pm2 asks its makers for a newer version.
    "PM2_DISABLE_VERSION_CHECK=true",
    "PM2_DISCRETE_MODE=true",
    "HOST=127.0.0.1",
    `PORT=${port}`,
  ];
  const pm2 = (...args: string[]) =>
    run(dir, "env", ...env, process.execPath, join(tools, "node_modules/pm2/bin/pm2"), ...args);
  onTestFinished(async () => void (await pm2("kill")), WAIT.timeout);
  const exits = (): string[] => readFileSync(join(home, "pm2.log"), "utf8").match(/exited with code .*/g) ?? [];
  return { dir, port, pm2, exits };
}

test("no request that a worker has accepted fails during ten `pm2 restart`", LONG, async (context) => {
  const { dir, port, pm2, exits } = await project(context);
  copyFileSync(join(ROOT, "examples/web-service/server.js"), join(dir, "server.js"));
  writeFileSync(join(dir, "main.js"), MAIN);
  await pm2("start", "main.js", "--name", "server", "-i", String(WORKERS), "--kill-timeout", "30000");
  await vi.waitFor(async () => expect((await send(port, "GET", "/readyz")).status).toBe(200), WAIT);

  const balances = new Map(USERS.map((user) => [user, 0]));
  const failures: string[] = [];
  let [requests, isOver] = [0, false];
  const deposit = async (user: string): Promise<void> => {
    while (!isOver && failures.length === 0 && requests++ < REQUESTS_MAX) {
      const id = requests;
      try {
        const { status, body } = await send(port, "POST", `/balances/${user}`, id);
        const balance = balances.get(user)! + 1;
        balances.set(user, balance);
        if (body !== JSON.stringify({ balance })) failures.push(`deposit ${balance} of ${user}: ${status} ${body}`);
      } catch (error) {
        // pm2 may drop a connection on its way to a worker that exits. The next balance shows that it has changed nothing.
        const isAccepted = readFileSync(join(dir, "accepted"), "utf8").split("\n").includes(`${id}`);
        if (isAccepted) failures.push(`${user}: ${error}`);
        await sleep(RETRY_MS);
      }
    }
  };
  const traffic = Promise.all(USERS.map(deposit));
  try {
    for (let restarts = 0; restarts < RESTARTS; restarts++) {
      await pm2("restart", "server");
      const before = new Map(balances);
      const hasGoneOn = (user: string): boolean => balances.get(user)! > before.get(user)! + WORKERS;
      await vi.waitUntil(() => failures.length > 0 || USERS.every(hasGoneOn), WAIT);
      expect(failures).toEqual([]);
    }
  } finally {
    isOver = true;
    await traffic;
  }
  expect(failures).toEqual([]);

  // No worker has crashed or has been killed, which would have reset its connections too.
  expect(exits()).toEqual(Array(WORKERS * RESTARTS).fill(CLEAN_EXIT));
});

/** Each worker adds jobs until it stops, and runs them. */
const PRODUCER = `
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Node, Queue, runInBackground } from "quorate";
const node = await Node.open({ dir: "data", autopilot: true, backup: { url: "file:backups" }, thread: true });
const [client, note] = [node.client(), (file, line) => appendFileSync(file, line + "\\n")];
const queue = new Queue(client, "queues/mail");
queue.work(({ data }) => note("ran", data));
runInBackground(client, async (signal) => {
  for (let i = 0; !signal.aborted; i++, await sleep(20)) {
    const data = process.pid + "/" + i;
    await queue.add(data).then(() => note("added", data), (error) => note("failed", error.message));
  }
});
// pm2 stops an old worker once its successor listens.
node.exitOnSignals({ drain: createServer().listen(process.env.PORT, process.env.HOST) });
`;

test("`pm2 reload` of three workers fails no `add`, and each job runs once", LONG, async (context) => {
  const { dir, pm2, exits } = await project(context);
  writeFileSync(join(dir, "main.js"), PRODUCER);
  const linesOf = (name: string): string[] =>
    existsSync(join(dir, name)) ? readFileSync(join(dir, name), "utf8").split("\n").slice(0, -1) : [];
  const producers = (): number => new Set(linesOf("added").map((data) => data.split("/")[0])).size;
  await pm2("start", "main.js", "-i", "3", "--kill-timeout", "30000");
  for (let reloads = 0; reloads <= RELOADS; reloads++) {
    if (reloads > 0) await pm2("reload", "main");
    await expect.poll(producers, WAIT).toBe(3 * (reloads + 1));
  }
  const added = linesOf("added");
  await expect.poll(() => new Set(added).difference(new Set(linesOf("ran"))).size, WAIT).toBe(0);
  const ran = linesOf("ran");
  expect([linesOf("failed"), ran.length - new Set(ran).size]).toEqual([[], 0]);
  expect(exits()).toEqual(Array(3 * RELOADS).fill(CLEAN_EXIT));
});

test(
  "with the guide's command, pm2's watch mode restarts for an edit, but not for the store's files",
  LONG,
  async (context) => {
    const { dir, port, pm2, exits } = await project(context);
    writeGuideFiles(dir);
    const [, ...args] = codeBlockAfter("frameworks.md", "## pm2's watch mode").match(/(?<=")[^"\n]+(?=")|[^\s"]+/g)!;
    await pm2(...args);
    const deposit = async (id: string) => (await send(port, "POST", `/deposits/ada/${id}`)).body;
    await expect.poll(() => deposit("a"), WAIT).toBe("1\n");
    const backups = async (): Promise<number> => (await listBackups(`file:${dir}/backups`))[0]?.revision ?? 0;
    const before = await backups();
    await expect.poll(backups, WAIT).toBeGreaterThan(before);
    expect(exits()).toEqual([]);

    writeGuideFiles(dir);
    await expect.poll(exits, WAIT).toContain(CLEAN_EXIT);
    await expect.poll(() => deposit("b"), WAIT).toBe("2\n");
  },
);
