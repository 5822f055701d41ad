/**
 * Four workers of the example service under the real pm2, which this test installs. A takeover of the directory must fit into the
 * 5 s of a call, so this test needs a machine that is not overloaded.
 *
 * @module-tag alone
 */
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { ROOT, run, withPackages } from "../../support/packages.ts";
import { freeBlock } from "../../support/ports.ts";

const PM2 = "pm2@7.1.5";
const WORKERS = 4;
const RESTARTS = 10;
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

// pm2 stops a process on Windows without a signal.
test.skipIf(process.platform === "win32")(
  "no request that a worker has accepted fails during ten `pm2 restart`",
  { timeout: 900_000 },
  async () => {
    const [dir, port] = [temporaryDir(), await freeBlock(1)];
    const home = join(dir, "home");
    writeFileSync(join(dir, "package.json"), JSON.stringify({ type: "module" }));
    await run(dir, "npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", PM2);
    withPackages(dir, "quorate");
    copyFileSync(join(ROOT, "examples/web-service/server.js"), join(dir, "server.js"));
    writeFileSync(join(dir, "main.js"), MAIN);
    const env = [
      `PM2_HOME=${home}`,
      // Otherwise pm2 asks its makers for a newer version.
      "PM2_DISABLE_VERSION_CHECK=true",
      "PM2_DISCRETE_MODE=true",
      "HOST=127.0.0.1",
      `PORT=${port}`,
      `BACKUP_URL=file:${join(dir, "backups")}`,
    ];
    const pm2 = (...args: string[]) => run(dir, "env", ...env, process.execPath, "node_modules/pm2/bin/pm2", ...args);
    onTestFinished(async () => void (await pm2("kill")), WAIT.timeout);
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
    const exits = readFileSync(join(home, "pm2.log"), "utf8").match(/exited with code .*/g);
    expect(exits).toEqual(Array(WORKERS * RESTARTS).fill("exited with code [0] via signal [SIGINT]"));
  },
);
