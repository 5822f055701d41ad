/** The built `simulate` runs real services from their entry files, with the test that its guide prints. */
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { temporaryDir } from "../support/directory.ts";
import { ROOT, run, withPackages } from "../support/packages.ts";
import { installed } from "../support/registry.ts";
import { withOwnSeeds } from "../support/simulation.ts";

withOwnSeeds();
vi.setConfig({ testTimeout: 600_000 });

/** The code block of the guide or the reference that begins with this file name. */
function guideFile(name: string): string {
  const pages = ["docs/guide/testing.md", "docs/reference/simulation.md"];
  const blocks = pages.flatMap((page) => readFileSync(page, "utf8").split("```"));
  return blocks.find((block) => block.startsWith(`js\n// ${name}\n`))!.slice("js\n".length);
}

const GUIDE = guideFile("server.test.js");

/** Returns what the guide's test prints for this server: the traces, or the failure. */
function outputFor(dir: string, server: string, options: string): Promise<string> {
  writeFileSync(join(dir, "package.json"), '{ "type": "module" }');
  writeFileSync(join(dir, "server.js"), server);
  const print = "(runs) => console.log(runs.map((run) => run.trace).join()), (error) => console.log(error.message)";
  writeFileSync(
    join(dir, "test.js"),
    GUIDE.replace(/\}\);\n$/, `}, { ${options}, timelineDir: "." }).then(${print});`),
  );
  return run(dir, process.execPath, "test.js");
}

/** The server passes, and its first run is like its second. */
async function expectPass(dir: string, server: string): Promise<void> {
  // Without a start time, only the second run would begin before the tick of a nightly schedule.
  const times = 'startTime: "2030-01-01T02:59:58Z", durationMs: 5000';
  const passed = await outputFor(dir, server, `seeds: [4, 4], ${times}, checks: { determinism: false }`);
  expect(passed).toMatch(/^simulate: 2 seeds passed[\s\S]*web:80 responded \d+ times with 20\d[\s\S]*\n(\w+),\1\n$/);
}

async function expectFailureWithoutFence(dir: string, server: string): Promise<void> {
  const failed = await outputFor(
    dir,
    server.replace(/commitAndRelease\((write|\.\.\.writes)\)/, "client.txn().then($1).commit()"),
    "durationMs: 40000",
  );
  expect(failed).toMatch(/^seed \d+: unfenced write: web\d writes balances\/ada/);
}

const EXAMPLE = readFileSync(join(ROOT, "examples/web-service/server.js"), "utf8");

function exampleDir(): string {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  return dir;
}

test("the example web service runs as it is", () => expectPass(exampleDir(), EXAMPLE));

test("its nightly job runs within a few simulated seconds", { tags: ["nightly"] }, async () => {
  const failing = EXAMPLE.replace("work(async ({ commit }) => {", '$& throw new TypeError("a bug at night");');
  expect(await outputFor(exampleDir(), failing, "seeds: 2, durationMs: 20000")).toContain("a bug at night");
});

test("a planted bug in it is found", { tags: ["nightly"] }, () => expectFailureWithoutFence(exampleDir(), EXAMPLE));

test("a module that cannot be bundled does not reach a real cluster", async () => {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  writeFileSync(join(dir, "store.cjs"), 'exports.client = require("quorate").connect({ endpoints: "127.0.0.1:1" });');
  const server = 'await import([".", "store.cjs"].join("/"));';
  expect(await outputFor(dir, server, "seeds: 1")).toMatch(/web\d throws: .*store.cjs opens a client or a node/);
});

const DEPOSIT = `import { connect, op, withLock } from "quorate";
const client = await connect();
const deposit = (user) => withLock(client, "locks/" + user, async ({ commitAndRelease }) => {
  const balance = Number((await client.getText("balances/" + user)) ?? 0) + 1;
  const write = op.put("balances/" + user, String(balance));
  await commitAndRelease(write);
  return { balance };
});
`;
const NEST = ["@nestjs/common@12.9.0", "@nestjs/core@12.9.0", "@nestjs/platform-express@12.9.0"];
const FRAMEWORKS = [
  {
    name: "Express",
    packages: ["express@5"],
    code: `import express from "express";
      express().use(express.json()).post("/balances/:user", async (req, res) => res.json(await deposit(req.params.user))).listen(process.env.PORT);`,
  },
  {
    name: "Fastify",
    packages: ["fastify@5"],
    code: `import Fastify from "fastify";
      await Fastify({ logger: true }).post("/balances/:user", ({ params }) => deposit(params.user)).listen({ port: Number(process.env.PORT) });`,
  },
  {
    name: "NestJS",
    packages: [...NEST, "reflect-metadata@0.2", "rxjs@7"],
    code: `import { Controller, Module, Param, Post } from "@nestjs/common";
      import { NestFactory } from "@nestjs/core";
      class Balances { post(user) { return deposit(user); } }
      Param("user")(Balances.prototype, "post", 0);
      Post(":user")(Balances.prototype, "post", Object.getOwnPropertyDescriptor(Balances.prototype, "post"));
      Controller("balances")(Balances);
      class App {}
      Module({ controllers: [Balances] })(App);
      await (await NestFactory.create(App)).enableShutdownHooks().listen(process.env.PORT);`,
  },
];

/** A project with quorate, and with the packages that are installed in `tools`. */
function dirWith(tools: string): string {
  const outer = temporaryDir();
  symlinkSync(join(tools, "node_modules"), join(outer, "node_modules"));
  const dir = join(outer, "service");
  withPackages(dir, "quorate");
  return dir;
}

test.for(FRAMEWORKS)("both hold with $name", { tags: ["nightly"] }, async ({ packages, code }, { skip }) => {
  const tools = await installed(...packages);
  if (tools === undefined) return skip("needs the framework from npm's registry");
  const dir = dirWith(tools);
  await expectPass(dir, DEPOSIT + code);
  await expectFailureWithoutFence(dir, DEPOSIT + code);
});

test("the guide's service with SQL passes, and fails without its fence", { tags: ["nightly"] }, async ({ skip }) => {
  const tools = await installed("@electric-sql/pglite@0.6.4", "pg@8");
  if (tools === undefined) return skip("needs PGlite and pg from npm's registry");
  const dir = dirWith(tools);
  writeFileSync(join(dir, "package.json"), '{ "type": "module" }');
  for (const name of ["db.js", "ledger.js", "ledger.test.js"]) writeFileSync(join(dir, name), guideFile(name));
  const runTest = (): Promise<string> => run(dir, "env", `TMPDIR=${dir}`, process.execPath, "ledger.test.js");
  expect(await runTest()).toMatch(/^simulate: 20 seeds passed[\s\S]*not judged: +requests under locks\/ada/);
  writeFileSync(join(dir, "ledger.js"), guideFile("ledger.js").replace("AND token = $1", "AND token >= $1"));
  await expect(runTest()).rejects.toThrow(/deposits are confirmed, but the balance is/);
});

test.for(['import { DatabaseSync as Database } from "node:sqlite";', 'import Database from "better-sqlite3";'])(
  "an SQLite file is read, but not written: %s",
  { tags: ["nightly"] },
  async (code, { skip }) => {
    const tools = await installed("better-sqlite3@13.3.0");
    if (tools === undefined) return skip("needs better-sqlite3 from npm's registry");
    const dir = dirWith(tools);
    const readOnly = code.includes("node:") ? "readOnly" : "readonly";
    const server = `${code}
    new Database(":memory:").exec("CREATE TABLE cache (item text)");
    new Database("shop.db", { ${readOnly}: true }).exec("SELECT * FROM orders");
    new Database("new.db").exec("CREATE TABLE orders (item text)");`;
    const simulation = `${code} import { simulate } from "quorate/testing";
    new Database("shop.db").exec("CREATE TABLE orders (item text)");
    await simulate((sim) => sim.machine("app", "./server.mjs"), { timelineDir: "." }).catch((error) => console.log(error.message));`;
    writeFileSync(join(dir, "server.mjs"), server);
    writeFileSync(join(dir, "test.mjs"), simulation);
    expect(await run(dir, process.execPath, "test.mjs")).toContain(
      "not simulated: app opens the SQLite file new.db for writing",
    );
    expect(readdirSync(dir)).not.toContain("new.db");
  },
);
