/** Runs the example of docs/guide/share-out-work.md, in simulations and on real replicas. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import type { Client } from "../../src/index.ts";
import { budget } from "../support/budget.ts";
import { built } from "../support/build.ts";
import { start } from "../support/cli.ts";
import { temporaryDir } from "../support/directory.ts";
import { openClient } from "../support/node.ts";
import { ROOT, run, withPackages } from "../support/packages.ts";
import { freeBlock } from "../support/ports.ts";

// The example imports the package by its name.
built();

const GUIDE = readFileSync("docs/guide/share-out-work.md", "utf8");
const [SHARDS = "", WATCHED = "", OWNER = "", ROOMS = ""] = [...GUIDE.matchAll(/^```ts\n(.*?)^```$/gms)].map(
  ([, code]) => code,
);
const USAGE = SHARDS.replace(/^import .*/, "").replace("}, { signal }", "}, { signal, value: name }");

let programs = 0;

/** Writes a program in which `main` can call `replica`, which runs the example. */
function programOf(tenants: number, main: string, usage = USAGE): string[] {
  // Inside the project, so that packages resolve, and ignored by git.
  mkdirSync(".sim", { recursive: true });
  const file = resolve(".sim", `share-work-${process.pid}-${programs++}.mjs`);
  const code = `import { setTimeout as sleep } from "node:timers/promises";
    import assert from "node:assert/strict";
    import { Node, op, withShards } from "quorate";
    import { simulate } from "quorate/testing";
    const tenants = Array.from({ length: ${tenants} }, (_, i) => "tenant" + i);
    const advance = (tenant, cursor = "0", signal) => sleep(1_000, String(Number(cursor) + 1), { signal });
    async function replica({ client, name, signal, poll = advance }) { ${usage} }
    ${main}`;
  writeFileSync(file, code);
  onTestFinished(() => rmSync(file));
  return [file];
}

function compile(dir: string, ...files: string[]): Promise<string> {
  const flags = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022", "--types", "node"];
  return run(dir, process.execPath, join(ROOT, "node_modules/ts7/bin/tsc"), ...flags, ...files);
}

/** Each put adds one, so a cursor that has skipped or gone back differs from its version. */
const withFaults = (seeds: number): string => `
  await simulate((sim) => {
    sim.machines("web", 3, replica);
    sim.finally(async (client) => {
      const { kvs } = await client.get("cursors/", { prefix: true });
      assert.equal(kvs.length, tenants.length);
      for (const kv of kvs) assert.equal(kv.json(), kv.version);
    });
  }, { seeds: ${seeds}, timelineDir: ${JSON.stringify(temporaryDir())} });`;

test("no cursor skips or goes back under faults", async () => {
  const ran = await start([], { program: programOf(12, withFaults(budget(2, 20))) }).ended;
  expect(ran).toMatchObject({ code: 0, stderr: "", stdout: expect.stringContaining("seeds passed") });
}, 600_000);

test("simulate() finds the bug if the fence is removed", async () => {
  const ran = await start([], { program: programOf(12, withFaults(20), USAGE.replace(".if(isOwner())", "")) }).ended;
  expect(ran).toMatchObject({ code: 1, stderr: expect.stringMatching(/unfenced write: web\d writes cursors\//) });
}, 600_000);

test("a shard that keeps failing backs off, the others go on, and a shutdown leaves no lease", async () => {
  const main = `
    await simulate((sim) => {
      const failedAt = [];
      const poll = (tenant, ...rest) => {
        if (tenant !== "tenant0") return advance(tenant, ...rest);
        failedAt.push(performance.now());
        throw new Error("the tenant is down");
      };
      sim.machine("web", (machine) => replica({ ...machine, poll }));
      sim.finally(async (client) => {
        assert.deepEqual(failedAt.map((at) => Math.round((at - failedAt[0]) / 1_000)), [0, 2, 6, 14, 30]);
        assert.ok((await client.getJson("cursors/tenant1")) > 25);
        assert.deepEqual((await client.lease.list()).leases, []);
      });
    }, { seeds: 1, faults: [], members: 1 });`;
  expect(await start([], { program: programOf(2, main) }).ended).toMatchObject({ code: 0, stderr: "" });
});

test("the guide compiles in strict TypeScript, and each room has one owner", async () => {
  const dir = temporaryDir();
  withPackages(dir, "quorate", "@types/node");
  const given = `declare const client: import("quorate").Client, tenants: string[], signal: AbortSignal;
    declare function poll(tenant: string, cursor: string | undefined, signal: AbortSignal): Promise<string>;`;
  writeFileSync(join(dir, "shards.mts"), given + SHARDS);
  const rooms = `import assert from "node:assert/strict";
    import { type Client, Node } from "quorate";
    ${ROOMS.replace("const rooms", "function replica(client: Client, address: string) { const rooms")} return locate; }
    const node = await Node.open();
    const [a, b] = [replica(node.client(), "a:80"), replica(node.client(), "b:80")];
    const [lock, same] = await Promise.all([a("lobby"), a("lobby")]);
    assert.ok(typeof lock !== "string" && lock === same);
    assert.equal(await b("lobby"), "a:80");
    await lock.release();
    const found = await Promise.all([a("lobby"), b("lobby")]);
    console.log(found.map((each) => typeof each).sort().join());
    await node.close();`;
  writeFileSync(join(dir, "rooms.mts"), rooms);
  await compile(dir, "shards.mts", "rooms.mts");
  expect(await run(dir, process.execPath, "rooms.mjs")).toBe("object,string\n");
});

test("the guide's list follows the keys, is polled once a minute, and shows the owner", async () => {
  const [watched, owner] = [WATCHED, OWNER].map((code) => code.replace(/^import .*/gm, ""));
  const dir = temporaryDir();
  withPackages(dir, "quorate", "@types/node");
  const code = `import assert from "node:assert/strict";
    import { setTimeout as sleep } from "node:timers/promises";
    import { ConfigWatcher, type LockHandle, lockStatus, withShards } from "quorate";
    import { simulate } from "quorate/testing";
    await simulate((sim) => {
      const [address, polls] = ["web:80", new Array<string>()];
      const pollOnce = async (tenant: string, _: LockHandle) => polls.push(tenant);
      sim.machine("web", async ({ client, signal }) => { ${watched} });
      sim.machine("admin", async ({ client }) => {
        for (const tenant of ["", "ada", "org:42"]) await client.put("tenants/" + tenant, "{}");
        await sleep(5_000);
        await client.delete("tenants/ada");
        ${owner}
        assert.equal(owner, address);
      });
      sim.finally(() => assert.deepEqual(polls.sort(), ["ada", "org:42", "org:42"]));
    }, { seeds: 1, faults: [], members: 1, durationMs: 90_000 });`;
  writeFileSync(join(dir, "watched.mts"), code);
  await compile(dir, "watched.mts");
  expect(await run(dir, process.execPath, "watched.mjs")).toContain("passed");
});

/** Waits until each shard has one candidate, and these are the given replicas. Returns the keys of the locks. */
function settledOn(client: Client, names: readonly string[], count = 200) {
  const read = async () => {
    const { kvs } = await client.get("locks/tenants/tenant", { prefix: true });
    const locks = kvs.map((kv) => ({ shard: kv.keyText().split("/")[2], name: kv.text(), token: kv.createRevision }));
    expect([locks.length, new Set(locks.map(({ shard }) => shard)).size]).toEqual([count, count]);
    expect(new Set(locks.map(({ name }) => name))).toEqual(new Set(names));
    // Each holder has moved its cursor.
    const cursors = (await client.get("cursors/", { prefix: true })).kvs;
    const newestToken = Math.max(...locks.map(({ token }) => token));
    expect(cursors.filter(({ modRevision }) => modRevision > newestToken)).toHaveLength(count);
    return locks;
  };
  return vi.waitFor(read, { timeout: 120_000, interval: 500 });
}

test("three real replicas share 200 shards, and few others move for one more tenant, or after a kill", {
  tags: ["nightly"],
  timeout: 600_000,
}, async () => {
  const main = `
    const node = await Node.open(JSON.parse(process.argv[3]));
    await node.ready();
    async function* lists() {
      const added = new Promise((resolve) => process.once("SIGUSR2", resolve));
      yield tenants;
      await added;
      yield [...tenants, "tenant200"];
    }
    console.log("ready");
    await replica({ client: node.client(), name: process.argv[2], signal: new AbortController().signal });`;
  const [program, cwd, port] = [
    programOf(200, main, USAGE.replace(", tenants,", ", lists(),")),
    temporaryDir(),
    await freeBlock(6),
  ];
  const names = ["web1", "web2", "web3"];
  const endpoints = names.map((_, i) => `127.0.0.1:${port + i}`);
  const discovery = names.map((_, i) => `127.0.0.1:${port + 3 + i}`);
  const replicas = names.map((name, i) => {
    const urls = { listenClientUrl: `ws://${endpoints[i]}`, listenPeerUrl: `ws://${discovery[i]}` };
    const options = { ...urls, dir: name, autopilot: { discovery }, backup: { url: `file:${cwd}/backups` } };
    return start([name, JSON.stringify(options)], { program, cwd });
  });
  await Promise.all(replicas.map((replica) => replica.until(({ stdout }) => stdout.includes("ready"))));
  const client = await openClient({ endpoints });
  const voters = async () => (await client.members.list()).members.filter(({ isLearner }) => !isLearner);
  await expect.poll(voters, { timeout: 120_000, interval: 500 }).toHaveLength(3);

  const before = await settledOn(client, names);
  for (const name of names) {
    const share = before.filter((lock) => lock.name === name).length;
    expect(share).toBeGreaterThanOrEqual(40);
    expect(share).toBeLessThanOrEqual(80);
  }

  // A lock has a token of its own, unless its shard has stayed.
  const moved = (from: typeof before, to: typeof before) =>
    from.filter((lock) => !to.some(({ token }) => token === lock.token));
  for (const replica of replicas) replica.kill("SIGUSR2");
  const grown = await settledOn(client, names, 201);
  expect(moved(before, grown).length).toBeLessThanOrEqual(6);

  replicas[0]!.kill("SIGKILL");
  const after = await settledOn(client, ["web2", "web3"], 201);
  expect(moved(grown, after).filter(({ name }) => name !== "web1").length).toBeLessThanOrEqual(30);
});
