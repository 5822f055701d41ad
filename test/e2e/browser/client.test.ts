/** The built bundle of `quorate/client`, in browsers, Deno and Bun. */
import { spawn } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { build } from "esbuild";
import type { Page } from "playwright-core";
import { describe, expect, onTestFailed, onTestFinished, test } from "vitest";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { findBun } from "../../support/bun.ts";
import { temporaryDir } from "../../support/directory.ts";
import { listen } from "../../support/listen.ts";
import { openNode } from "../../support/node.ts";
import { binaryOf } from "../../support/registry.ts";

const FILE = join(built(), "client.mjs");
/** Minified bytes, because the gzipped size changes with the names that the minifier picks. That is 44 kB. */
const CONNECT_BYTES_MAX = 127_500;

test("a page that imports only connect does not grow with the features", async () => {
  const stdin = { contents: 'export { connect } from "./client.mjs";', resolveDir: built() };
  const { outputFiles } = await build({ stdin, bundle: true, minify: true, format: "esm", write: false });
  expect(outputFiles[0]!.contents.length).toBeLessThanOrEqual(CONNECT_BYTES_MAX);
});

/** All names that a file exports, those of types too. */
function namesOf(file: string): string[] {
  const lists = readFileSync(file, "utf8").matchAll(/^export (?:type )?\{([^}]*)\}/gm);
  return [...lists].flatMap(([, list]) => list!.match(/\w+(?=\s*(,|$))/g) ?? []).toSorted();
}

test("the bundle has the package's exports, except those for members, services, files and certificates", () => {
  const onNode = [
    ...["Node", "NodeOptions", "MemberTls", "ClientTls", "ServerOptions", "UiMode", "StaticMember", "RestoredMember"],
    ...["ConnectedClient", "ExitOptions", "HttpServer", "runInBackground", "schedule", "ScheduleOptions"],
    ...["AutopilotOptions", "NodeStatus", "Role", "RecoverOptions", "Recovery"],
    ...["BackupOptions", "BackupInfo", "BackupTarget", "listBackups"],
    ...[
      "RequestTrace",
      "RestoreSnapshotOptions",
      "restoreSnapshot",
      "SaveOptions",
      "SnapshotSummary",
      "saveSnapshot",
      "snapshotStatus",
    ],
  ];
  // All other exports of the package are those of src/browser.ts.
  expect(namesOf("src/index.ts")).toEqual([...onNode, "connect", "ConnectOptions"].toSorted());
});

const browser = sharedBrowser();
requireBrowser();

/** Serves a page, and the client beside it. Returns the page's address. */
async function site(): Promise<string> {
  const head = '<!doctype html><script type="importmap">{"imports":{"quorate/client":"/client.mjs"}}</script>';
  const server = createServer(({ url = "/" }, response) => {
    const script = { "/client.mjs": FILE, "/anywhere.js": "examples/anywhere.js" }[url];
    response.setHeader("content-type", script === undefined ? "text/html" : "text/javascript");
    response.end(script === undefined ? head : readFileSync(script));
  });
  return `http://127.0.0.1:${await listen(server)}`;
}

async function open(url: string): Promise<Page> {
  const page = await browser.page();
  await page.goto(url);
  return page;
}

/** Collects the output lines of a process, and waits for a given one. */
class Output {
  readonly lines: string[] = [];
  #waiting: (() => void)[] = [];

  add(text: string): void {
    this.lines.push(...text.trimEnd().split("\n"));
    for (const look of this.#waiting.splice(0)) look();
  }

  async says(line: string): Promise<void> {
    while (!this.lines.includes(line)) {
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }
}

/** A project directory in which the example resolves the package. */
function project(endpoint: string): string {
  const dir = temporaryDir();
  mkdirSync(join(dir, "node_modules"));
  symlinkSync(join(built(), ".."), join(dir, "node_modules/quorate"));
  cpSync("examples/anywhere.js", join(dir, "anywhere.js"));
  writeFileSync(join(dir, "package.json"), "{}");
  for (const name of ["Bun", "Deno"]) writeFileSync(join(dir, `${name}.mjs`), visit(name, endpoint));
  return dir;
}

/** The code that starts the example, also in a browser. */
const visit = (name: string, endpoint: string): string =>
  `Object.assign(globalThis, { QUORATE_ENDPOINTS: "${endpoint}", VISITOR: "${name}" }); void import("./anywhere.js");`;

describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  test("a browser, Deno and Bun share a lock and a configuration, and discover each other", {
    tags: ["nightly"],
    timeout: 600_000,
  }, async () => {
    const url = await site();
    const node = await openNode({ allowedOrigins: [url] });
    const client = node.client();
    await client.put("example/greeting", '"hello"');
    const page = await open(url);
    const shown = new Output();
    page.on("console", (message) => shown.add(message.text()));
    page.on("pageerror", (error) => shown.add(String(error)));
    await page.evaluate(visit("Chromium", node.clientUrl!));
    await shown.says("Chromium works");
    await shown.says("configured: hello");
    await shown.says("there: Chromium");

    const dir = project(node.clientUrl!);
    const there = ["Chromium"];
    const deno = await binaryOf(`@deno/${process.platform}-${process.arch}-glibc`, "2.9.10", "deno");
    const runtimes: [string, string | undefined, ...string[]][] = [
      ["Bun", await findBun()],
      ["Deno", deno, "run", "-A"],
    ];
    for (const [name, runtime, ...words] of runtimes) {
      if (runtime === undefined) continue;
      const output = new Output();
      const program = spawn(runtime, [...words, `${name}.mjs`], { cwd: dir, stdio: ["ignore", "pipe", "pipe"] });
      onTestFinished(() => void program.kill("SIGKILL"));
      program.stdout.on("data", (data: Buffer) => output.add(data.toString()));
      program.stderr.on("data", (data: Buffer) => output.add(data.toString()));
      there.push(name);
      const all = `there: ${there.toSorted().join(", ")}`;
      await Promise.all([output.says(all), shown.says(all)]);
      await client.put("example/greeting", JSON.stringify(`hello ${name}`));
      await Promise.all([output.says(`configured: hello ${name}`), shown.says(`configured: hello ${name}`)]);
      expect(output.lines).not.toContain(`${name} works`);
      program.kill("SIGKILL");
      await client.delete(`example/there/${name}`);
      there.pop();
    }
  });

  test("a watch resumes after the member restarted while the browser was paused", async () => {
    const url = await site();
    const dir = temporaryDir();
    const node = await openNode({ dir, allowedOrigins: [url] });
    const page = await open(url);
    const shown = new Output();
    page.on("console", (message) => shown.add(message.text()));
    page.on("pageerror", (error) => shown.add(String(error)));
    onTestFailed(() => console.error("the page has printed:", shown.lines));
    await page.evaluate(`import("./client.mjs").then(async ({ connect }) => {
      const client = await connect({ endpoints: "${node.clientUrl}" });
      const watch = client.watch("jobs/", { prefix: true });
      await watch.opened();
      console.log("watching");
      for await (const { events } of watch) for (const { kv } of events) console.log(kv.keyText());
    }) && undefined`);
    await shown.says("watching");
    await node.client().put("jobs/1", "");
    await shown.says("jobs/1");
    browser.sleep(true);
    await node.close();
    const again = await openNode({ dir, allowedOrigins: [url], listenClientUrl: node.clientUrl! });
    for (const n of [2, 3, 4]) await again.client().put(`jobs/${n}`, "");
    browser.sleep(false);
    await shown.says("jobs/4");
    expect(shown.lines).toEqual(["watching", "jobs/1", "jobs/2", "jobs/3", "jobs/4"]);
  });

  test("locks, queues and counters work in a browser without `Symbol.dispose`", async () => {
    const url = await site();
    const node = await openNode({ allowedOrigins: [url] });
    const page = await open(url);
    const errors: string[] = [];
    page.on("pageerror", (error) => errors.push(String(error)));
    expect(await page.evaluate("Symbol.dispose ?? Symbol.asyncDispose")).toBeUndefined();
    const results = await page.evaluate(`import("./client.mjs").then(async (q) => {
      const client = await q.connect({ endpoints: "${node.clientUrl}" });
      const locks = [q.withLock, q.withReadLock, q.withLeadership].map((hold) => hold(client, "locks/a", () => 1));
      const runs = await Promise.all(locks);
      await q.initializeOnce(client, "once", () => runs.push(1));
      await q.stm(client, async () => runs.push(1));
      await (await q.putEphemeral(client, "present", "")).close();
      const count = await q.increment(client, "counter");
      const config = await q.ConfigWatcher.open(client, "counter", (value) => value);
      const [queue, stop] = [new q.Queue(client, "queues/a"), new AbortController()];
      await queue.add(1);
      await queue.work(() => stop.abort(), { signal: stop.signal });
      const { ready } = await queue.counts();
      const held = await client.get("locks/", { prefix: true });
      await client[Symbol.asyncDispose]();
      return { runs: runs.length, count, configured: config.current, ready, held: held.count };
    })`);
    expect(results).toEqual({ runs: 5, count: 1, configured: 1, ready: 0, held: 0 });
    expect(errors).toEqual([]);
  });

  test("a result of more than one window arrives in pages", async () => {
    const url = await site();
    const node = await openNode({ allowedOrigins: [url] });
    const values = Array.from({ length: 300 }, (_, i) => `${i}`.padEnd(i % 50 === 0 ? 1_000_000 : 1_000, " "));
    const client = node.client();
    await Promise.all(values.map((value, i) => client.put(`k/${1_000 + i}`, value)));
    const page = await open(url);
    const got = await page.evaluate(`import("./client.mjs").then(async ({ connect }) => {
      const client = await connect({ endpoints: "${node.clientUrl}" });
      const { kvs } = await client.get("k/", { prefix: true });
      return kvs.map((kv) => [parseInt(kv.text()), kv.value.length]);
    })`);
    expect(got).toEqual(values.map((value, i) => [i, value.length]));
  });

  test("a page from a disallowed origin gets the reason", async () => {
    const node = await openNode();
    const page = await open(await site());
    const failure = await page.evaluate(`import("./client.mjs").then(async ({ connect }) => {
      const client = await connect({ endpoints: "${node.clientUrl}" });
      return client.get("key").catch(({ code, message }) => code + " " + message);
    })`);
    expect(failure).toMatch(/^UNAVAILABLE .*is the page's origin among the member's allowed origins\?/i);
  });
});
