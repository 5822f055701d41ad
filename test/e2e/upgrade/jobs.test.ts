/**
 * Jobs, counters and rate limits in an upgrade from the last release, with real processes of both builds.
 *
 * @module-tag nightly
 */
import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import { afterAll, beforeAll, expect, test } from "vitest";
import { type Client, increment, op, Queue, rateLimit } from "../../../src/index.ts";
import { MAIN, type Running, start } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { lastRelease } from "./last-release.ts";

const MINUTES = 60_000;
const POLL = { timeout: 2 * MINUTES, interval: 100 };
const LIMIT = { limit: 10, windowMs: 3_600_000 };

const releaseDir = temporaryDir(afterAll);
let old: string;
beforeAll(() => {
  old = lastRelease(releaseDir);
}, 10 * MINUTES);

/** Runs `source` with the package whose command is `main`, and with the constant `given`. */
function startScript(main: string, source: string, given: object): Running {
  const head = `import { connect, increment, Node, op, Queue, rateLimit } from "${pathToFileURL(join(dirname(main), "../index.mjs"))}";
    const given = ${JSON.stringify(given)};`;
  return start([], { program: ["--no-warnings", "--input-type=module", "-e", head + source] });
}

async function outputOf({ ended }: Running): Promise<string> {
  const { code, stdout, stderr } = await ended;
  expect(code, stderr).toBe(0);
  return stdout;
}

const below = async (client: Client, prefix: string) => (await client.namespace(prefix).get("", { prefix: true })).kvs;

test("the jobs, counters and limits that the last release has stored work", { timeout: 3 * MINUTES }, async () => {
  const dir = temporaryDir();
  const source = `const client = (await Node.open({ dir: given.dir })).client();
    const queue = new Queue(client, "q");
    await increment(client, "counter", { by: 41 });
    await rateLimit(client, "rate", { ...given.limit, cost: 9 });
    const stop = new AbortController();
    await queue.add("failed", { id: "failed" });
    await queue.work(() => { stop.abort(); throw new Error("boom"); }, { attempts: 1, signal: stop.signal });
    await queue.add("running", { id: "running", group: "g" });
    await queue.add("held", { id: "held", group: "g" });
    await new Promise((started) => queue.work(() => new Promise(() => started()), { ttl: 2 }));
    for (const id of ["delayed", "cancelled"]) await queue.add(id, { id, delayMs: 3_600_000 });
    for (const data of ["replaced", "ready"]) await queue.add(data, { id: "ready" });
    for (const data of ["replaced", "unsorted"]) await queue.add(data, { id: "unsorted", group: "g" });
    await queue.add("again", { id: "running", group: "g" });
    console.log((await queue.add("generated")).id);
    process.exit();`;
  const generated = (await outputOf(startScript(old, source, { dir, limit: LIMIT }))).trim();

  const client = (await openNode({ dir })).client();
  Object.assign(client.host, { warn() {} });
  expect(await increment(client, "counter")).toBe(42);
  expect(await rateLimit(client, "rate", LIMIT)).toMatchObject({ allowed: true, remaining: 0 });

  const queue = new Queue<string>(client, "q");
  const ids = ["failed", "running", "delayed", "cancelled", "ready", generated, "held", "unsorted"];
  const jobs = await Promise.all(ids.map((id) => queue.get(id, { scanFailed: true })));
  expect(jobs.map((job) => job?.state)).toEqual([
    "failed",
    "running",
    "delayed",
    "delayed",
    "ready",
    "ready",
    "held",
    "held",
  ]);
  expect([await jobs[0]!.retry(), await jobs[2]!.retry(), await jobs[3]!.remove()]).toEqual([true, true, true]);
  const stop = new AbortController();
  const working = queue.work(({ data, commit }) => commit([op.put(`done/${data}`, "")]), { signal: stop.signal });
  await expect.poll(async () => (await below(client, "q/data/")).length, POLL).toBe(0);
  stop.abort();
  await working;
  expect((await below(client, "done/")).map((kv) => `${kv.keyText()} ${kv.version}`)).toEqual([
    ...["again 1", "delayed 1", "failed 1", "generated 1", "held 1", "ready 1", "unsorted 1"],
  ]);
  const inOrder = (await below(client, "done/"))
    .toSorted((a, b) => a.modRevision - b.modRevision)
    .map((kv) => kv.keyText());
  expect(inOrder.filter((data) => /again|held|unsorted/.test(data))).toEqual(["again", "held", "unsorted"]);
  expect(await below(client, "q/")).toEqual([]);
});

test("clients of both releases share a rate limit", { timeout: 3 * MINUTES }, async () => {
  const node = await openNode();
  const source = `await using client = await connect({ endpoints: given.url });
    console.log((await rateLimit(client, "rate", { ...given.limit, cost: 3 })).remaining);`;
  const remaining: number[] = [];
  for (const main of [MAIN, old, MAIN, old])
    remaining.push(Number(await outputOf(startScript(main, source, { url: node.clientUrl, limit: LIMIT }))));
  expect(remaining).toEqual([7, 4, 1, 1]);
  expect(await rateLimit(node.client(), "rate", LIMIT)).toMatchObject({ allowed: true, remaining: 0 });
});

/**
 * Adds and runs jobs. An add and a run each commit a key that is named like the job's data.
 * Every third job fails at first. A replica keeps eight of its jobs in the queue, and each run takes a round trip before its commit.
 */
const REPLICA = `
  await using client = await connect({ endpoints: given.url, timeoutMs: 60_000 });
  const [queue, stop] = [new Queue(client, "q"), new AbortController()];
  process.on("SIGTERM", () => stop.abort());
  const run = async ({ data, attempt, commit }) => {
    await client.get(data.key);
    if (attempt === 1 && data.n % 3 === 0) throw new Error("boom");
    await commit([op.put(data.key, given.name)]);
  };
  console.log("started");
  const working = queue.work(run, { concurrency: 4, backoffMs: 20, ttl: 2, signal: stop.signal });
  let added = 0;
  async function add() {
    const n = added++;
    const id = given.name + "/" + String(n).padStart(6, "0");
    const grouped = given.isOld ? { group: given.name, id } : { group: given.name };
    const options = [{}, { id }, { id, delayMs: 50 }, grouped, given.isOld ? {} : { priority: n % 2 ? "high" : "low" }][n % 5];
    await client.txn().then(op.put("added/" + id, options.group ?? ""), queue.op.add({ n, key: "done/" + id }, options)).commit();
  }
  if (!given.onlyWorks) {
    while (added < 8) await add();
    await using done = client.watch("done/" + given.name + "/", { prefix: true, startRevision: 1 });
    void working.then(() => done.close());
    for await (const { events } of done) for (const _ of events) await add();
  }
  await working;`;

test("a rolling deploy with a rollback loses no job, and commits none twice", { timeout: 8 * MINUTES }, async () => {
  const node = await openNode();
  const client = node.client();
  const queue = new Queue(client, "q");
  let [started, repeats] = [0, 0];

  /** Resolves when the replica has committed some jobs. Meanwhile, one id is added again and again. */
  async function startReplica(main: string): Promise<Running> {
    const name = `web${started++}`;
    const replica = startScript(main, REPLICA, { name, url: node.clientUrl, isOld: main !== MAIN });
    const commits = async (): Promise<number> => {
      await queue.add({ n: 1, key: `repeated/${++repeats}` }, { id: "repeated" });
      return (await below(client, "done/")).filter((kv) => kv.text() === name).length;
    };
    await expect.poll(commits, POLL).toBeGreaterThan(20);
    return replica;
  }
  async function stop(replica: Running, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    replica.kill(signal);
    const { code, stderr } = await replica.ended;
    expect(code, stderr).toBe(signal === "SIGTERM" ? 0 : null);
  }

  const replicas = [await startReplica(old), await startReplica(old)];
  for (const main of [MAIN, old, MAIN]) {
    for (const [i, signal] of (["SIGTERM", "SIGKILL"] as const).entries()) {
      await stop(replicas[i]!, signal);
      replicas[i] = await startReplica(main);
    }
  }
  for (const replica of replicas) await stop(replica, "SIGTERM");
  const last = startScript(MAIN, REPLICA, { name: "last", url: node.clientUrl, onlyWorks: true });
  await last.until(({ stdout }) => stdout.includes("started"));
  const drained = { ready: 0, delayed: 0, held: 0, running: 0, failed: 0, workers: 1 };
  await expect.poll(() => queue.counts(), POLL).toEqual(drained);
  await stop(last, "SIGTERM");

  const [added, done] = [await below(client, "added/"), await below(client, "done/")];
  expect(done.map((kv) => [kv.keyText(), kv.version])).toEqual(added.map((kv) => [kv.keyText(), 1]));
  const groups = Map.groupBy(added.keys(), (i) => added[i]!.text());
  groups.delete("");
  expect(groups.size).toBe(8);
  for (const jobs of groups.values()) {
    const revisions = jobs.map((i) => done[i]!.modRevision);
    expect(revisions).toEqual(revisions.toSorted((a, b) => a - b));
  }
  // Beside old workers, a repeated id may run once too often. But its last data must run.
  expect(await client.getText(`repeated/${repeats}`)).toBeDefined();
  expect((await below(client, "q/")).map((kv) => kv.keyText())).toEqual([]);
});
