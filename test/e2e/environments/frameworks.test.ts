/** Runs the docs' code for frameworks, edge functions and test runners literally. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, it, onTestFinished } from "vitest";
import { start, temporaryDir } from "../../support/cli.ts";
import { codeBlockAfter, writeGuideFiles } from "../../support/guide.ts";
import { openNode } from "../../support/node.ts";
import { ROOT, run, withPackages } from "../../support/packages.ts";
import { freeBlock } from "../../support/ports.ts";
import { binaryOf, installed } from "../../support/registry.ts";

const LONG_TIMEOUT = { timeout: 600_000 };

/** The guide's substitutions for Valtio. */
const VALTIO = {
  "{ markRaw, reactive }": "{ proxy, ref }",
  "reactive(": "proxy(",
  "markRaw(": "ref(",
  vue: "valtio/vanilla",
};

it.for([
  ["vue", "3.5.48", {}],
  ["valtio", "2.3.2", VALTIO],
] as const)(
  "a client works in the state of %s",
  { ...LONG_TIMEOUT, tags: ["nightly"] },
  async ([framework, version, names], { skip }) => {
    const tools = await installed(`${framework}@${version}`);
    if (tools === undefined) return skip(`needs ${framework} from npm's registry`);
    const node = await openNode();
    const dir = temporaryDir();
    withPackages(dir, "quorate");
    symlinkSync(join(tools, "node_modules", framework), join(dir, "node_modules", framework));
    const piece = Object.entries(names).reduce(
      (code, [old, name]) => code.replace(old, name),
      codeBlockAfter("browsers.md", "## Reactive state in Vue and Valtio"),
    );
    const program = `import { connect } from "quorate";
    const client = await connect({ endpoints: "${node.clientUrl}" });
    await client.put("greeting", "hello");
    ${piece}
    console.log(state.greeting);
    await client.close();`;
    writeFileSync(join(dir, "program.mjs"), program);
    expect(await run(dir, "node", "program.mjs")).toBe("hello\n");
  },
);

it("an edge function opens a client for each request", { ...LONG_TIMEOUT, tags: ["nightly"] }, async ({ skip }) => {
  const machine = `${process.platform}-${process.arch === "x64" ? "64" : process.arch}`;
  const workerd = await binaryOf(`@cloudflare/workerd-${machine}`, "1.20261211.1", "workerd");
  if (workerd === undefined) return skip("needs workerd from npm's registry");
  const node = await openNode();
  await node.client().put("greeting", "hello");
  const dir = temporaryDir();
  writeFileSync(join(dir, "worker.js"), codeBlockAfter("browsers.md", "## In edge functions"));
  cpSync(join(ROOT, "dist/client.mjs"), join(dir, "client.mjs"));
  const config = `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [(name = "main", worker = .worker), (name = "internet", network = (allow = ["local"]))],
      sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
    );
    const worker :Workerd.Worker = (
      modules = [(name = "worker.js", esModule = embed "worker.js"), (name = "quorate/client", esModule = embed "client.mjs")],
      bindings = [(name = "QUORATE", text = "${node.clientUrl}")],
      compatibilityDate = "2025-09-01",
    );`;
  writeFileSync(join(dir, "config.capnp"), config);
  const serving = spawn(workerd, ["serve", "--control-fd=1", "config.capnp"], {
    cwd: dir,
    stdio: ["ignore", "pipe", 2],
  });
  onTestFinished(async () => {
    serving.kill("SIGKILL");
    await once(serving, "close");
  });
  const [line] = (await once(serving.stdout!, "data")) as [Buffer];
  const { port } = JSON.parse(line.toString()) as { port: number };
  const ask = async (): Promise<string> => (await fetch(`http://127.0.0.1:${port}`)).text();
  expect(await ask()).toBe("hello");
  expect(await Promise.all([ask(), ask(), ask()])).toEqual(["hello", "hello", "hello"]);
});

it("Jest tests browser code with jsdom", { ...LONG_TIMEOUT, tags: ["nightly"] }, async ({ skip }) => {
  const tools = await installed("jest@30.5.2", "jest-environment-jsdom@30.5.2", "jest-fixed-jsdom@0.0.11");
  if (tools === undefined) return skip("needs Jest from npm's registry");
  const dir = temporaryDir();
  writeFileSync(join(dir, "jest.config.json"), codeBlockAfter("../reference/embedding.md", "**Tests with jsdom.**"));
  withPackages(dir, "quorate");
  for (const name of ["jest", "jest-fixed-jsdom"])
    symlinkSync(join(tools, "node_modules", name), join(dir, "node_modules", name));
  const tested = `const { connect } = require("quorate/client");
    const { Node } = require("quorate");
    test("both entries work", async () => {
      document.body.textContent = "hello";
      const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
      const client = await connect({ endpoints: node.clientUrl });
      await client.put("greeting", document.body.textContent);
      expect(await client.getText("greeting")).toBe("hello");
      await client.close();
      await node.close();
    });`;
  writeFileSync(join(dir, "page.test.js"), tested);
  // On a busy machine, Jest's own five seconds are too few.
  await run(dir, "node", "node_modules/jest/bin/jest.js", "--watchman=false", "--testTimeout=120000");
});

/** A project with the files of the guide to frameworks. */
function frameworkProject(...packages: readonly string[]): string {
  const dir = temporaryDir();
  withPackages(dir, "quorate", ...packages);
  writeGuideFiles(dir, "frameworks.md");
  writeFileSync(join(dir, "package.json"), '{ "type": "module" }');
  return dir;
}

it("two processes of Express share the limit of express-rate-limit, and stop at SIGTERM", async () => {
  const [cwd, port] = [frameworkProject("express", "express-rate-limit"), await freeBlock(2)];
  const apps = [0, 1].map((i) => start([], { cwd, env: { PORT: String(port + i) }, program: ["app.mjs"] }));
  const url = (i: number): string => `http://127.0.0.1:${port + i}/login`;
  for (const i of [0, 1]) await expect.poll(async () => (await fetch(url(i))).status).toBe(404);
  const responses: Response[] = [];
  for (const i of [0, 1, 0, 1]) responses.push(await fetch(url(i), { method: "POST" }));
  const seen = responses.map(({ status, headers }) => `${status} ${headers.get("x-ratelimit-remaining")}`);
  expect(seen).toEqual(["200 2", "200 1", "200 0", "429 0"]);
  expect(Number(responses[3]!.headers.get("retry-after"))).toSatisfy((seconds: number) => seconds > 0 && seconds <= 60);
  for (const app of apps) app.kill("SIGTERM");
  for (const app of apps) expect(await app.ended).toMatchObject({ code: 0, stderr: "" });
});

it("the NestJS example compiles, passes its test, runs its schedule, and stops at SIGTERM", async () => {
  const cwd = frameworkProject("@nestjs", "@types/node");
  cpSync(join(ROOT, "examples/nestjs"), cwd, { recursive: true });
  await run(cwd, process.execPath, join(ROOT, "node_modules/ts7/bin/tsc"));
  expect(await run(cwd, process.execPath, "--test", "--test-reporter=tap", "dist/app.test.js")).toContain("# pass 1\n");

  const service = join(cwd, "dist/mail.service.js");
  writeFileSync(service, readFileSync(service, "utf8").replace("0 3 * * *", "* * * * * *"));
  const env = { PORT: String(await freeBlock(1)) };
  const app = start([], { cwd, env, program: ["dist/main.js"] });
  await app.until(({ stdout }) => stdout.includes("mail to team"));
  const { status, headers } = await fetch(`http://127.0.0.1:${env.PORT}/signups/ada`, { method: "POST" });
  expect([status, headers.get("x-ratelimit-remaining")]).toEqual([201, "2"]);
  await app.until(({ stdout }) => stdout.includes("mail to ada"));
  app.kill("SIGTERM");
  expect(await app.ended).toMatchObject({ code: 0, stderr: "" });
});

it("after an edit, Vite reuses the open node, and only the new worker takes jobs", async () => {
  const dir = frameworkProject("vite");
  const entry = `import { Queue } from "quorate";
    import { openStore } from "./store.js";
    import { startWorkers } from "./workers.js";
    await startWorkers();
    export const mails = new Queue((await openStore()).client, "queues/mail");`;
  writeFileSync(join(dir, "entry.js"), entry);
  const program = `import { readFileSync, writeFileSync } from "node:fs";
    import { setTimeout as sleep } from "node:timers/promises";
    import { createServer } from "vite";
    const vite = await createServer({ ssr: { external: ["quorate"] }, server: { middlewareMode: true, ws: false }, logLevel: "error" });
    const load = () => vite.ssrLoadModule("/entry.js");
    const old = await load();
    const until = async (holds) => { while (!(await holds(await old.mails.counts({ timeoutMs: 60_000 })))) await sleep(20); };
    await until(({ workers }) => workers === 1);
    const edited = readFileSync("workers.js", "utf8").replace("mail to", "new mail to");
    // The watcher may not have found the file yet.
    await until(async () => (await load()) !== old || void writeFileSync("workers.js", edited) || (await sleep(500)));
    await (await load()).mails.addMany(Array(40).fill({ data: "ada" }));
    await until(({ ready, running }) => ready + running === 0);
    process.kill(process.pid, "SIGINT");`;
  writeFileSync(join(dir, "dev.js"), program);
  expect(await run(dir, process.execPath, "dev.js")).toBe("new mail to ada\n".repeat(40));
});

it("the error for a directory that this process has open already advises `globalThis`", async () => {
  const dir = temporaryDir();
  await openNode({ dir });
  await expect(openNode({ dir })).rejects.toThrow("keep the member in `globalThis`");
});

it("the error for a bundled LevelDB, as in Next.js, names the setting to change", async () => {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  const contents = `import { Node } from "quorate"; Node.open({ dir: "data" }).catch((error) => console.log(error.message));`;
  const outfile = join(temporaryDir(), "program.cjs");
  await build({ stdin: { contents, resolveDir: dir }, outfile, bundle: true, platform: "node", format: "cjs" });
  expect(await run(dir, "node", outfile)).toContain('in Next.js: set serverExternalPackages: ["quorate"]');
});

it("Angular does not wait for an idle client", { ...LONG_TIMEOUT, tags: ["nightly"] }, async ({ skip }) => {
  const tools = await installed("zone.js@0.16.4");
  if (tools === undefined) return skip("needs zone.js from npm's registry");
  const node = await openNode();
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  symlinkSync(join(tools, "node_modules/zone.js"), join(dir, "node_modules/zone.js"));
  const contents = `import "zone.js";
    import { connect } from "quorate/client";
    const tell = (words) => { console.log(words); process.exit(); };
    setTimeout(tell, 10_000, "it waits for ever");
    let [isRead, isBusy] = [false, false];
    const look = () => isRead && !isBusy && tell("it goes on");
    const onHasTask = (_, __, ___, { macroTask }) => { isBusy = macroTask; look(); };
    Zone.current.fork({ name: "Angular", onHasTask }).run(async () => {
      const client = await connect({ endpoints: "${node.clientUrl}" });
      await client.get("greeting");
      isRead = true;
      look();
    });`;
  const outfile = join(dir, "program.mjs");
  // zone.js does not see past an `await`, so Angular's build turns each into promises.
  const supported = { "async-await": false, "async-generator": false, "for-await": false };
  await build({ stdin: { contents, resolveDir: dir }, outfile, bundle: true, format: "esm", supported });
  expect(await run(dir, "node", "program.mjs")).toBe("it goes on\n");
});
