/** The built `simulate` runs real services from their entry files, with the test that its guide prints. */
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { temporaryDir } from "../support/directory.ts";
import { ROOT, run, withPackages } from "../support/packages.ts";
import { installed } from "../support/registry.ts";
import { withOwnSeeds } from "../support/simulation.ts";

withOwnSeeds();
vi.setConfig({ testTimeout: 600_000 });

const GUIDE = /```js\n\/\/ server\.test\.js\n([\s\S]*?)```/.exec(readFileSync("docs/guide/testing.md", "utf8"))![1]!;
const FENCE = ".if(isOwner()).then(write)";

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
  const passed = await outputFor(dir, server, "seeds: [4, 4], durationMs: 5000, checks: { determinism: false }");
  expect(passed).toMatch(/^simulate: 2 seeds passed[\s\S]*web:80 responded \d+ times with 20\d[\s\S]*\n(\w+),\1\n$/);
}

async function expectFailureWithoutFence(dir: string, server: string): Promise<void> {
  const failed = await outputFor(dir, server.replace(FENCE, ".then(write)"), "durationMs: 40000");
  expect(failed).toMatch(/^seed \d+: unfenced write: web\d writes balances\/ada/);
}

const EXAMPLE = readFileSync(join(ROOT, "examples/web-service/server.js"), "utf8");

function exampleDir(): string {
  const dir = temporaryDir();
  withPackages(dir, "quorate");
  return dir;
}

test("the example web service runs as it is", () => expectPass(exampleDir(), EXAMPLE));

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
const deposit = (user) => withLock(client, "locks/" + user, async ({ isOwner }) => {
  const balance = Number((await client.getText("balances/" + user)) ?? 0) + 1;
  const write = op.put("balances/" + user, String(balance));
  if (!(await client.txn()${FENCE}.commit()).succeeded) throw new Error("the lock was lost");
  return { balance };
});
`;
const NEST = ["@nestjs/common@11.2.14", "@nestjs/core@11.2.14", "@nestjs/platform-express@11.2.14"];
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

test.for(FRAMEWORKS)("both hold with $name", { tags: ["nightly"] }, async ({ packages, code }, { skip }) => {
  const tools = await installed(...packages);
  if (tools === undefined) return skip("needs the framework from npm's registry");
  const outer = temporaryDir();
  symlinkSync(join(tools, "node_modules"), join(outer, "node_modules"));
  const dir = join(outer, "service");
  withPackages(dir, "quorate");
  await expectPass(dir, DEPOSIT + code);
  await expectFailureWithoutFence(dir, DEPOSIT + code);
});
