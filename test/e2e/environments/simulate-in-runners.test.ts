/** The built `simulate` in each test runner and on each release of Node.js, and the first example of its guide. */
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { run, withPackages } from "../../support/packages.ts";
import { installed, nodeOf } from "../../support/registry.ts";
import { withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();
vi.setConfig({ testTimeout: 600_000 });

/** Two concurrent tests. Each writes what its machines saw, and the hash of its trace. */
const TESTS = `
const record = (name) => async () => {
  let seen;
  const program = async ({ client }) => {
    const own = await connect();
    await withLock(own, "lock", async () => {
      await sleep(2000 * Math.random());
      await new Promise((resolve) => setTimeout(resolve, 100));
      await new Promise((resolve) => setImmediate(resolve));
      await sleep(9000, undefined, { signal: AbortSignal.timeout(300) }).catch(() => {});
      seen.push(Date.now(), new Date().toISOString(), performance.now(), crypto.randomUUID());
      console.log("not printed");
      seen[0] += await (await fetch("http://web")).text();
    });
    if (seen.length === 4) void client.get("a", { signal: AbortSignal.abort() }); // an unhandled rejection
    else await client.put("seen", seen.join());
  };
  const scenario = (sim) => {
    seen = [];
    sim.machines("app", 2, program);
    sim.machine("web", "./server.js");
  };
  const faults = [{ kind: "pause", machines: ["app1", "app2"], atMs: 0, on: "lock acquired", durationMs: 3000 }];
  const runs = await simulate(scenario, { seeds: [2], members: 1, faults, checks: { determinism: false } });
  writeFileSync(name, JSON.stringify({ seen, runs }));
};
`;
const SERVER = `import { createServer } from "node:http";
import { connect } from "quorate";
const client = await connect();
createServer(async (_, response) => response.end(Date.now() + " " + (await client.put("web", "")).revision)).listen(80);`;
const IMPORTS = `import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, withLock } from "quorate";
import { simulate } from "quorate/testing";`;
const REQUIRES = IMPORTS.replaceAll(/import (.*) from (.*);/g, "const $1 = require($2);").replace(" as ", ": ");
const CONCURRENT = 'for (const name of ["a", "b"]) test.concurrent(name, record(name), 500000);';

function project(file: string, code: string): string {
  const dir = temporaryDir();
  withPackages(dir, "quorate", "vitest");
  writeFileSync(join(dir, "package.json"), '{ "type": "module" }');
  writeFileSync(join(dir, file), code);
  writeFileSync(join(dir, "server.js"), SERVER);
  return dir;
}

async function recorded(dir: string, node: string, ...args: readonly string[]): Promise<string> {
  expect(await run(dir, node, ...args)).not.toContain("not printed");
  const [a, b] = ["a", "b"].map((name) => readFileSync(join(dir, name), "utf8"));
  expect(b).toBe(a);
  return a!;
}

function inNodeTest(node: string): Promise<string> {
  const tests =
    'describe("all", { concurrency: true }, () => { for (const name of ["a", "b"]) it(name, record(name)); });';
  return recorded(
    project("a.test.js", `import { describe, it } from "node:test";${IMPORTS}${TESTS}${tests}`),
    node,
    "a.test.js",
  );
}

let reference: Promise<string> | undefined;
const expected = (): Promise<string> => (reference ??= inNodeTest(process.execPath));

test("node:test runs concurrent simulations in simulated time", async () => {
  expect(await expected()).toContain('"2028-11-14T');
});

test("the oldest supported Node.js gives the same trace", { tags: ["nightly"] }, async ({ skip }) => {
  const node = await nodeOf("26.0.0");
  if (node === undefined) return skip("needs Node.js from npm's registry");
  expect(await inNodeTest(node)).toBe(await expected());
});

test("Jest gives the same trace", { tags: ["nightly"] }, async ({ skip }) => {
  const tools = await installed("jest@30.5.2", "jest-environment-jsdom@30.5.2", "jest-fixed-jsdom@0.0.11");
  if (tools === undefined) return skip("needs Jest from npm's registry");
  const dir = project("a.test.cjs", `${REQUIRES}${TESTS}${CONCURRENT}`);
  symlinkSync(join(tools, "node_modules/jest"), join(dir, "node_modules/jest"));
  const jest = ["node_modules/jest/bin/jest.js", "--watchman=false", "--transform={}"];
  expect(await recorded(dir, process.execPath, ...jest)).toBe(await expected());
});

const VITEST = ["node_modules/vitest/vitest.mjs", "run"];

test("Vitest gives the same trace", async () => {
  const dir = project("a.test.js", `import { test } from "vitest";${IMPORTS}${TESTS}${CONCURRENT}`);
  expect(await recorded(dir, process.execPath, ...VITEST)).toBe(await expected());
});

test("the first simulation of the guide fails as the guide says, and its fix survives the same faults", async () => {
  const guide = readFileSync("docs/guide/testing.md", "utf8").split("## Find a bug")[1]!;
  const [buggy, printed, fix] = [...guide.matchAll(/```\w+\n([\s\S]*?)```/g)].map(([, block]) => block!);
  const dir = project(
    "wallet.test.js",
    buggy!
      .replace("3, web)", "3, web), { members: 1, durationMs: 15000 }")
      .replace(
        'import { test } from "vitest";',
        "const test = (_, body) => body().catch((error) => console.log(error.message));",
      ),
  );
  const output = await run(dir, "env", `TMPDIR=${dir}`, process.execPath, "wallet.test.js");
  // Times, seeds and machines change with each change of the protocol.
  const shape = (text: string): string => text.replaceAll(/ *\d+(\.\d+)?/g, "0");
  expect(shape(printed!)).toContain(shape(output.split("\n", 1)[0]!));
  expect(printed).toContain(/^Fix:.*?isOwner/m.exec(output)![0]);
  const options = /^Options: +(.*)/m.exec(output)![1];
  const fixed = readFileSync(join(dir, "wallet.test.js"), "utf8")
    .replace(/await client\.put.*/, () => fix!)
    .replace("{ members", `{ ...${options}, members`);
  writeFileSync(join(dir, "wallet.test.js"), fixed);
  expect(await run(dir, process.execPath, "wallet.test.js")).toMatch(/^simulate: 1 seed passed, with 1 fault /);
});
