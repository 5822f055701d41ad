/** Services in `simulate`: HTTP between machines, and entry files. test/e2e/simulate-services.test.ts runs real ones. */
import { existsSync, writeFileSync } from "node:fs";
import { createServer, get, type RequestListener } from "node:http";
import { connect as connectTcp } from "node:net";
import { hostname } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { type Fault, type Program, type SimulateOptions, simulate } from "../../../src/testing/index.ts";
import { temporaryDir } from "../../support/directory.ts";
import { failureOf, withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();

const QUIET: SimulateOptions = {
  seeds: 1,
  members: 1,
  faults: [],
  durationMs: 2_000,
  quiet: true,
  checks: { idle: false },
};
const textOf = async (...args: Parameters<typeof fetch>): Promise<string> => (await fetch(...args)).text();

const call = (listener: RequestListener, user: Program, options: SimulateOptions = {}, count = 1) =>
  simulate(
    (sim) => {
      sim.machines("web", count, () => sleep(300).then(() => createServer(listener).listen(80)));
      sim.machine("user", user);
    },
    { ...QUIET, ...options },
  );

describe("HTTP", () => {
  test("fetch and http.get reach a machine or any of its group, once it has started", async () => {
    const seen = new Set<string>();
    const [run] = await call(
      async (request, response) => {
        if (request.url === "/old") response.writeHead(307, { location: "/new" }).end();
        else response.end(`${hostname()} ${request.url} ${await text(request)}`);
      },
      async () => {
        for (let i = 0; i < 10; i++) seen.add(await textOf("http://web/old", { method: "POST", body: "a" }));
        seen.add(await new Promise((resolve) => get("http://web2/get", (response) => resolve(text(response)))));
      },
      {},
      2,
    );
    expect([...seen].sort()).toEqual(["web1 /new a", "web2 /get ", "web2 /new a"]);
    expect(run!.coverage.servers).toEqual({ "web:80": { 200: 11, 307: 10 } });
  });

  test.each<[Omit<Fault, "atMs">, string[]]>([
    [{ kind: "reset", machines: ["user"], on: "before request" }, ["ECONNRESET"]],
    [{ kind: "reset", machines: ["user"], on: "after response" }, ["handled", "ECONNRESET"]],
    [{ kind: "crash", machines: ["web1"], on: "request" }, ["ECONNRESET"]],
    [{ kind: "crash", machines: ["web1"], on: "before response" }, ["handled", "ECONNRESET"]],
    [{ kind: "slow", machines: ["user"], on: "before request" }, ["TimeoutError", "handled"]],
    [{ kind: "slow", machines: ["web1"], on: "before response" }, ["handled", "TimeoutError"]],
    [{ kind: "pause", machines: ["web1"], on: "request" }, ["TimeoutError", "handled"]],
    [{ kind: "partition", machines: ["web1"], on: "before response" }, ["handled", "TimeoutError"]],
  ])("%j leads to %j", async (fault, expected) => {
    const seen: string[] = [];
    await call(
      (_, response) => response.end(`${seen.push("handled")}`),
      () =>
        textOf("http://web/orders/1", { signal: AbortSignal.timeout(1_000) }).catch((error) =>
          seen.push(error.cause?.code ?? error.name),
        ),
      {
        faults: [{ ...fault, atMs: 0, key: "GET /orders/", durationMs: 2_000 }],
        checks: { idle: false, determinism: false },
      },
    );
    expect(seen).toEqual(expected);
  });

  test.each<[string, Program]>([
    ["user calls https://web, which needs TLS", () => fetch("https://web")],
    ["user calls http://bank, but no machine has this name", () => fetch("http://bank")],
    ["user opens a TCP connection to localhost:5432", () => connectTcp({ port: 5432 })],
    ["user calls web:8080, but the server listens on web:80", () => fetch("http://web:8080").catch(() => {})],
    ["each response of web has the status 404", () => textOf("http://web")],
  ])("the test fails if %s", async (message, user) => {
    const failure = await failureOf(call((_, response) => response.writeHead(404).end(), user, { checks: {} }));
    expect(failure.message).toContain(message);
  });
});

describe("an entry file", () => {
  function project(files: Record<string, string>): string {
    const dir = temporaryDir();
    for (const [name, code] of Object.entries(files)) writeFileSync(join(dir, name), code);
    return dir;
  }

  test("gets fresh modules and its own process at each start, and sim.finally can call it", async () => {
    const dir = project({
      "count.cjs": "let count = 0; exports.next = () => ++count + ' ' + require('node:path').basename(__filename);",
      "main.mjs": `import { createServer } from "node:http"; import { env } from "node:process";
        const { next } = await import("./count.cjs");
        env.WORD += "!";
        const about = [env.HOSTNAME, env.WORD, process.argv[2], import.meta.url.split("/").pop()].join(" ");
        createServer((_, response) => response.end(about + " " + next())).listen(80);`,
    });
    let seen: string[] = [];
    await simulate(
      (sim) => {
        sim.machines("web", 2, join(dir, "main.mjs"), { env: { WORD: "hi" }, args: ["arg"] });
        sim.machine("user", () => Promise.all([textOf("http://web1"), textOf("http://web2")]));
        sim.finally(async () => (seen = [await textOf("http://web1"), await textOf("http://web2")]));
      },
      { ...QUIET, faults: [{ kind: "crash", machines: ["web1"], atMs: 1_000, durationMs: 100 }] },
    );
    expect(seen).toEqual(["web1 hi! arg main.mjs 1 count.cjs", "web2 hi! arg main.mjs 2 count.cjs"]);
    expect(process.env.WORD).toBeUndefined();
  });

  const run = (code: string, options: SimulateOptions = {}) => {
    const dir = project({ "main.cjs": code, "plugin.cjs": "" });
    return { dir, result: simulate((sim) => sim.machine("app", join(dir, "main.cjs")), { ...QUIET, ...options }) };
  };

  test("is named in the stack trace of its error", async () => {
    const { result } = run("if (require.main === module)\n  setTimeout(() => null.field, 5);");
    expect((await failureOf(result)).cause).toMatchObject({ stack: expect.stringContaining("main.cjs:2:") });
  });

  test("fails the test if it writes a file, or keeps ending with an exit code", async () => {
    const { dir, result } = run("require('node:fs').writeFileSync(__dirname + '/state', '');");
    expect((await failureOf(result)).message).toContain("app writes the file");
    expect(existsSync(join(dir, "state"))).toBe(false);
    const exiting = run("process.stdout.write('no config\\n'); process.exitCode = 2;", { durationMs: 5_000 });
    expect((await failureOf(exiting.result)).message).toMatch(/exits with code 2[\s\S]*no config/);
  });

  test("says which modules are shared, and sends no real signal", async () => {
    const { result } = run(
      "require(['.', 'plugin.cjs'].join('/')); process.once('SIGTERM', () => process.kill(process.pid)); setInterval(() => {}, 500);",
    );
    expect((await result)[0]!.coverage.notSimulated).toEqual(["all machines share the module ./plugin.cjs"]);
  });
});
