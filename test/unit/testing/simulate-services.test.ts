/** Services in `simulate`: HTTP between machines, and entry files. test/e2e/simulate-services.test.ts runs real ones. */
import { hasSubscribers, subscribe, unsubscribe } from "node:diagnostics_channel";
import { lookup } from "node:dns";
import { once } from "node:events";
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import http, { Agent, createServer, get, type OutgoingHttpHeaders, type RequestListener } from "node:http";
import { createRequire } from "node:module";
import { connect as connectTcp } from "node:net";
import { hostname } from "node:os";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import type { Worker } from "node:worker_threads";
import { describe, expect, onTestFinished, test } from "vitest";
import { Node } from "../../../src/index.ts";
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
  test("a proxy in the environment changes no request to a machine", async () => {
    const requests = async (): Promise<unknown[]> => {
      const seen: unknown[] = [];
      const send = (headers: OutgoingHttpHeaders | string[]) =>
        new Promise((resolve) => get("http://web/a/../b?c", { headers }, (response) => resolve(text(response))));
      await call(
        (request, response) => response.end(`${seen.push([request.url, request.rawHeaders])}`),
        async () => {
          await textOf("http://web/orders");
          // Node.js serializes the last two in the constructor.
          for (const headers of [{}, { host: "shop.example" }, { expect: "100-continue" }, ["host", "web"]])
            await send(headers);
        },
      );
      return seen;
    };
    const direct = await requests();
    expect(direct.length).toBeGreaterThanOrEqual(5);
    const { globalAgent } = http;
    onTestFinished(() => {
      http.globalAgent = globalAgent;
    });
    // As `NODE_USE_ENV_PROXY` sets it up.
    const proxyEnv = { HTTP_PROXY: "http://user:password@127.0.0.1:1" };
    http.globalAgent = new Agent({ keepAlive: true, timeout: 5_000, proxyEnv });
    expect(await requests()).toEqual(direct);
  });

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

  test("the timeout of an agent counts", async () => {
    let event: unknown;
    const user = async (): Promise<void> => {
      const request = get("http://web", { agent: new Agent({ timeout: 500 }) });
      event = await Promise.race(["timeout", "response"].map((name) => once(request, name).then(() => name)));
    };
    await call((_, response) => setTimeout(() => response.end(), 1_500), user);
    expect(event).toBe("timeout");
  });

  test("the advice for an idle run does not take a request for real I/O", async () => {
    const program = () => createServer().listen(80) && fetch("http://app");
    const failure = await failureOf(
      simulate((sim) => sim.machine("app", program, { faults: false }), { ...QUIET, checks: {} }),
    );
    expect(failure.message).toMatch(/next to nothing(?!.*thread pool)/s);
  });

  test.each<[string, Program]>([
    ["user calls https://web, which needs TLS", () => fetch("https://web")],
    ["user calls http://bank, but no machine has this name", () => fetch("http://bank")],
    ["user opens a TCP connection to localhost:5432", () => connectTcp({ port: 5432 })],
    ["user calls web:8080, but the server listens on web:80", () => fetch("http://web:8080").catch(() => {})],
    ["user looks up the host name bank", () => lookup("bank", () => {})],
    ["user calls user:80, but user never listens", () => fetch("http://user").catch(() => {})],
    [
      "each response of web has the status 401 or 404",
      () => textOf("http://web/401").then(() => textOf("http://web/404")),
    ],
    ["web never responds", () => fetch("http://web", { signal: AbortSignal.timeout(900) }).catch(() => {})],
  ])("the test fails if %s", async (message, user) => {
    const listener: RequestListener = ({ url }, response) =>
      url === "/" || response.writeHead(Number(url!.slice(1))).end();
    const failure = await failureOf(call(listener, user, { checks: {} }));
    expect(failure.message).toContain(message);
  });
});

test("a single member with `backup` has the autopilot, and a pass says that nothing is backed up", async () => {
  const program = async (): Promise<void> => {
    await using node = await Node.open({ dir: "data", backup: { url: "s3://bucket/app" } });
    await node.client().put("a", "1");
    await node.handover();
  };
  const [run] = await simulate((sim) => sim.machine("app", program), { ...QUIET, members: undefined });
  expect(run!.coverage.notSimulated).toEqual(["the option `backup` writes and restores nothing"]);
});

describe("an entry file", () => {
  function project(files: Record<string, string>): string {
    const dir = temporaryDir();
    for (const [name, code] of Object.entries(files)) {
      mkdirSync(dirname(join(dir, name)), { recursive: true });
      writeFileSync(join(dir, name), code);
    }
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

  test.each([
    ["fs.writeFileSync(file, '')", "app writes the file"],
    ["fs.openSync(file, 'a')", "app writes the file"],
    ["fs.createWriteStream(file)", "app writes the file"],
    ["require('node:fs/promises').writeFile(file, '')", "app writes the file"],
    ["fs.rmSync(__filename)", "app writes the file"],
    ["require('node:child_process').execFile(process.execPath, ['--version'])", "app starts the process"],
    ["fs.mkstempSync(file)", "app writes the file"],
    ["fs.mkdtempDisposableSync(file)", "app writes the file"],
    ["new (require('node:sqlite').Database)(file)", "app opens the SQLite file"],
    ["require('node:util').throttle(() => {}, 1, 1000)", "app calls util.throttle"],
    ["process.chdir('.')", "app changes its directory"],
  ])("fails the test at %s, and leaves the disk as it is", async (code, message) => {
    const start = "const fs = require('node:fs'), file = __dirname + '/state'; fs.mkdirSync(__dirname + '/data');";
    const { dir, result } = run(`${start} fs.closeSync(fs.openSync(__filename)); ${code}`);
    expect((await failureOf(result)).message).toContain(message);
    expect(readdirSync(dir).sort()).toEqual(["main.cjs", "plugin.cjs"]);
  });

  test("leaves the test's process as it was, and a pass names the globals that machines share", async () => {
    const state = () => [
      Error.stackTraceLimit,
      console.info,
      Response,
      process.listenerCount("warning"),
      process.title,
      process.env.WORD,
    ];
    const before = state();
    const code = `Error.stackTraceLimit += 1; console.info = () => {}; globalThis.Response = class extends Response {};
      appCache = {}; process.on("warning", () => {}); process.title = "app";
      process.loadEnvFile(${JSON.stringify(join(project({ env: "WORD=hi" }), "env"))}); require("node:assert").equal(process.env.WORD, "hi");`;
    onTestFinished(() => void Reflect.deleteProperty(globalThis, "appCache"));
    expect((await run(code).result)[0]!.coverage.notSimulated).toEqual(
      ["globalThis.Response", "console.info", "globalThis.appCache"].map((name) => `all machines share ${name}`),
    );
    expect(state()).toEqual(before);
  });

  test("has its own properties of globalThis at each start, which do not outlive the run", async () => {
    const dir = project({
      "main.mjs": `import assert from "node:assert/strict"; import { createServer } from "node:http";
        const [api, fixed] = [Symbol.for("app.api"), Symbol.for("app.fixed")];
        assert.ok(!("appState" in globalThis) && global[api] === undefined && typeof appState === "undefined");
        globalThis.appState ??= { name: process.env.HOSTNAME };
        globalThis.appCalls = 0;
        global[api] = {};
        Object.defineProperty(globalThis, fixed, { value: 1, configurable: false });
        assert.deepEqual(Object.keys(globalThis).filter((key) => /^(app|fetch)/.test(key)), ["fetch", "appState", "appCalls"]);
        assert.ok(globalThis.globalThis === global && globalThis.crypto === crypto && globalThis[fixed] === 1);
        createServer((_, response) => response.end([appState.name, ++appCalls, globalThis.appCalls].join())).listen(80);`,
    });
    let seen: string[] = [];
    const [summary] = await simulate(
      (sim) => {
        sim.machines("web", 2, join(dir, "main.mjs"));
        sim.machine("user", () => Promise.all([textOf("http://web1"), textOf("http://web2")]));
        sim.finally(async () => (seen = [await textOf("http://web1"), await textOf("http://web2")]));
      },
      { ...QUIET, faults: [{ kind: "crash", machines: ["web1"], atMs: 1_000, durationMs: 100 }] },
    );
    expect(seen).toEqual(["web1,1,1", "web2,2,2"]);
    expect(summary!.coverage.notSimulated).toEqual([]);
    expect(Reflect.ownKeys(globalThis).filter((key) => /^(Symbol\()?app/.test(String(key)))).toEqual([]);
  });

  test("a failure names a property that it has added to the real globalThis", async () => {
    onTestFinished(() => void Reflect.deleteProperty(globalThis, Symbol.for("app.api")));
    const { result } = run(`const root = Function("return this")(), api = Symbol.for("app.api");
      if (root[api]) throw new TypeError("already registered");
      root[api] = {};`);
    const { message } = await failureOf(result);
    expect(message).toContain("Shared:   all machines and runs share globalThis[Symbol(app.api)]\n");
  });

  test("has a file name, beside which pino finds its transport", async () => {
    const dir = project({
      "node_modules/quiet/index.js": 'module.exports = () => new (require("node:stream").PassThrough)().resume();',
      "main.cjs": `require(${JSON.stringify(createRequire(import.meta.url).resolve("pino"))})({ transport: { target: "quiet" } });`,
    });
    const [summary] = await simulate((sim) => sim.machine("app", join(dir, "main.cjs")), QUIET);
    expect(summary!.coverage.notSimulated).toEqual(["the worker threads of app are real"]);
  });

  test("shares a package that finds its native addon by the file name in a stack trace", async () => {
    const dir = project({
      "node_modules/native/package.json": '{ "dependencies": { "bindings": "1" } }',
      "node_modules/native/binding.gyp": "{}",
      "node_modules/native/index.js": "exports.stack = new Error().stack;",
      "main.cjs": 'require("node:assert").match(require("native").stack, /native.index\\.js:1/);',
    });
    const [summary] = await simulate((sim) => sim.machine("app", join(dir, "main.cjs")), QUIET);
    expect(summary!.coverage.notSimulated).toEqual([`all machines share the module ${join("native", "index.js")}`]);
  });

  test("sees an event loop that is idle and never late, however busy the real one is", async () => {
    await run(`const assert = require("node:assert/strict");
      const { monitorEventLoopDelay, performance: { eventLoopUtilization } } = require("node:perf_hooks");
      const delay = monitorEventLoopDelay({ resolution: 20 }), before = eventLoopUtilization();
      assert.deepEqual([delay.enable(), delay.enable()], [true, false]);
      setInterval(() => {
        for (const since of [eventLoopUtilization(before), eventLoopUtilization(eventLoopUtilization(), before)])
          assert.ok(since.utilization === 0 && since.active === 0 && since.idle > 499);
        assert.deepEqual([delay.mean, delay.max, delay.percentile(99)].map((ns) => Math.round(ns / 1e6)), [20, 20, 20]);
        delay.reset();
      }, 500);`).result;
  });

  test.each([
    ["crypto.subtle.digest('SHA-256', new Uint8Array(1))", /SubtleCrypto\.digest/],
    ["promisify(require('node:crypto').scrypt)('a', 'b', 8, { N: 2 })", /scrypt/],
    ["promisify(require('node:zlib').gzip)('a')", /gzip|asyncBufferWrapper/],
  ])("an error about the thread pool names the call and its line: %s", async (call, name) => {
    // The machine is busy until the real work has finished.
    const { result } = run(
      `const { promisify } = require("node:util"); setInterval(() => {}, 1);
      ${call}.then(() => setTimeout(() => {}));`,
      { durationMs: 60_000 },
    );
    const [headline] = (await failureOf(result)).message.split("\n");
    expect(headline).toMatch(/thread pool, with \S+ at .*main\.cjs:2\)$/);
    expect(headline).toMatch(name);
  });

  test.each([
    ["main.cjs", '"use strict"; assert.equal((function () { return this; })(), undefined, __filename);'],
    ["main.ts", "export const app = 1; assert.ok(require.main === module && require.main.filename === __filename);"],
    ["main.mjs", 'assert.equal((await import(new URL("plugin.cjs", import.meta.url).href)).default.n, 1);'],
  ])("runs as Node.js would run %s: %s", async (name, code) => {
    const dir = project({ [name]: code.replace("assert", 'require("node:assert")'), "plugin.cjs": "exports.n = 1;" });
    await simulate((sim) => sim.machine("app", join(dir, name)), QUIET);
  });

  test.each([
    "await fs.promises.readFile(file, 'utf8')",
    "await new Promise((resolve) => fs.readFile(file, 'utf8', (_, data) => resolve(data)))",
    "await require('node:stream/consumers').text(fs.createReadStream(file))",
    "await new Promise((resolve) => fs.stat(file + '.no', (error) => resolve(error.code === 'ENOENT' && 'hi')))",
  ])("reads a file with %s", async (read) => {
    const dir = project({
      page: "hi",
      "main.cjs": `const fs = require("node:fs"), file = __dirname + "/page";
        require("node:http").createServer(async (_, response) => response.end(${read})).listen(80);`,
    });
    let seen: unknown;
    await simulate((sim) => {
      sim.machine("web", join(dir, "main.cjs"));
      sim.machine("user", async () => (seen = await textOf("http://web")));
    }, QUIET);
    expect(seen).toBe("hi");
  });

  test("fails the test if it keeps ending with an exit code", async () => {
    const exiting = run("process.stdout.write('no config\\n'); process.exitCode = 2;", { durationMs: 5_000 });
    expect((await failureOf(exiting.result)).message).toMatch(/exits with code 2[\s\S]*no config/);
  });

  test("a pass names a worker thread", async () => {
    const [summary] = await run("new (require('node:worker_threads').Worker)('', { eval: true });").result;
    expect(summary!.coverage.notSimulated).toEqual(["the worker threads of app are real"]);
  });

  test("its worker threads and its subscriptions to diagnostics channels end with it", async () => {
    const workers: Worker[] = [];
    const keep = (worker: unknown): unknown => workers.push(worker as Worker);
    subscribe("app:worker", keep);
    onTestFinished(() => void unsubscribe("app:worker", keep));
    await run(`const channels = require("node:diagnostics_channel"), { Worker } = require("node:worker_threads");
      channels.subscribe("app:event", () => {});
      const start = () => new Worker("setInterval(() => {}, 1000)", { eval: true }).on("exit", start);
      channels.channel("app:worker").publish(start());`).result;
    expect(hasSubscribers("app:event")).toBe(false);
    expect(workers).toHaveLength(2);
    for (const worker of workers) if (worker.threadId !== -1) await once(worker, "exit");
  });

  test("says which modules are shared, and sends no real signal", async () => {
    const { result } = run(
      "require(['.', 'plugin.cjs'].join('/')); process.once('SIGTERM', () => process.kill(process.pid)); setInterval(() => {}, 500);",
    );
    expect((await result)[0]!.coverage.notSimulated).toEqual(["all machines share the module ./plugin.cjs"]);
  });
});
