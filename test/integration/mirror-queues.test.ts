/**
 * What `mirror --once` and `--overwrite` do with job queues.
 *
 * @module-tag slow
 */
import * as fc from "fast-check";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { type MirrorOptions, mirror } from "../../src/cli/mirror/mirror.ts";
import { keysOfQueue, readQueue } from "../../src/concurrency/queue/copy.ts";
import { type Client, type Job, type NodeOptions, op, Queue, StoreError } from "../../src/index.ts";
import type { Request } from "../../src/protocol/requests.ts";
import { addBacklog, byGroup, drain, fails, HOUR_MS, named, workUntil } from "../support/backlogs.ts";
import { budget } from "../support/budget.ts";
import { openClient, openNode } from "../support/node.ts";
import { addOld, commitOps, failedOf, lostResponse, NONE, upTo, writes } from "../support/queues.ts";
import { testSeed } from "../support/seed.ts";
import { grant, memberWithAnn } from "../support/users.ts";

const contentOf = async (client: Client, prefix = "") =>
  (await client.get(prefix, { prefix: true })).kvs.map((kv) => `${kv.keyText()} ${kv.text()}`);

async function run(from: Client, to: Client, prefix = "", mode: MirrorOptions["mode"] = "once") {
  const result = { error: undefined as string | undefined, warnings: [] as string[], copied: 0 };
  await mirror(from, to, {
    prefix: encodeUtf8(prefix),
    call: { signal: new AbortController().signal, timeoutMs: 60_000 },
    mode,
    onProgress() {},
    onRetry() {},
    onWarning: (warning) => result.warnings.push(warning),
    onCopied: ({ copied }) => Object.assign(result, { copied }),
  }).catch((error: Error) => Object.assign(result, { error: error.message }));
  return result;
}

async function setUp(destination: NodeOptions = {}, name = "q") {
  const [one, two] = [await openNode(), await openNode(destination)];
  const [from, to, link] = [one.client(), two.client(), await openClient({ endpoints: [two.clientUrl!] })];
  for (const { host } of [from, to]) Object.assign(host, { warn() {} });
  const request = link.request.bind(link);
  const spy = vi.spyOn(link, "request");
  onTestFinished(() => spy.mockRestore());
  return {
    from,
    to,
    old: new Queue(from, name),
    live: new Queue(to, name),
    copy: (prefix?: string, mode?: MirrorOptions["mode"]) => run(from, link, prefix, mode),
    /** Stands between the mirror and the destination, at its `nth` write of a key with this prefix. */
    atWrite(prefix: string, nth: number, fault: (send: () => Promise<unknown>) => Promise<unknown>) {
      let count = 0;
      spy.mockImplementation(((sent: Request, call: object) => {
        const send = () => request(sent as never, call);
        return writes(sent, "put", prefix) && ++count === nth ? fault(send) : send();
      }) as never);
    },
  };
}

const crash = () => Promise.reject(new Error("killed"));

test("each kind of key arrives as it is, and each job runs once", async () => {
  const { from, to, old, live, copy } = await setUp();
  await old.add("f0", { id: "failure" });
  await workUntil(old, async () => (await old.counts()).failed === 1, fails, { attempts: 1 });
  await addBacklog(old, { a: named("a", 3) });
  await old.add("a3", { group: "a", priority: "high" });
  await addOld(from, "b-replaced", { id: "x/ready/0000000000000001/y", group: "b/c" });
  await addOld(from, "b0", { id: "x/ready/0000000000000001/y", group: "b/c" });
  for (const priority of ["high", "normal", "low"] as const) {
    await old.add(`p ${priority}`, { priority });
    await old.add(`p later ${priority}`, { priority, delayMs: HOUR_MS });
  }
  for (const data of ["r-replaced", "r0"]) await old.add(data, { id: "repeated", delayMs: HOUR_MS });
  await commitOps(
    from,
    op.put("q/running/1f/orphan", JSON.stringify({ version: 1, attempts: 0, losses: 0, time: 1 })),
    op.put("q/data/orphan", '"o0"'),
    op.put("q/next/ended", JSON.stringify({ version: 2, data: '"e0"' })),
    op.put("q/schedules/nightly", JSON.stringify({ version: 1, last: 1, cron: "0 3 * * * UTC", since: 1 })),
  );
  const name = encodeUtf8("q");
  const { entries, revisions } = await readQueue(from, name, {});
  expect(keysOfQueue(name, entries)).toEqual(expect.arrayContaining([...revisions.keys()]));

  expect(await copy()).toEqual({ copied: revisions.size, warnings: [] });
  expect(await contentOf(to)).toEqual(await contentOf(from));
  expect(await copy()).toMatchObject({ copied: 0, error: undefined });
  expect(await (await failedOf(live))[0]!.retry()).toBe(true);
  const { p, ...others } = byGroup(await drain(live));
  expect(others).toEqual({ a: named("a", 4), b: ["b0"], e: ["e0"], f: ["f0"], o: ["o0"], r: ["r0"] });
  expect([p!.length, new Set(p).size]).toEqual([6, 6]);
});

describe("a queue in which both sides have jobs of groups", () => {
  test.for([
    { mode: "once", name: "queues/hooks", prefix: "", group: "a" },
    { mode: "overwrite", name: "tenant/ready/é\n", prefix: "tenant/", group: "other" },
  ] as const)("is left out with $mode, and all else is copied", async ({ mode, name, prefix, group }) => {
    const { from, to, old, live, copy } = await setUp({}, name);
    await addBacklog(old, { a: named("a", 5) });
    await old.add("plain");
    await new Queue(from.namespace("tenant/"), "z").add("z0", { group: "a" });
    await from.put("tenant/key", "old");
    await addBacklog(live, { [group]: named("n", 2) });
    const before = await contentOf(to, `${name}/`);
    const { error } = await copy(prefix, mode);
    expect(error).toContain(`left out the queue ${JSON.stringify(name)}`);
    expect(error).toMatch(/run a worker on the restored store \(--from\)\. .* has finished$/);
    expect(await contentOf(to, `${name}/`)).toEqual(before);
    expect([await to.getText("tenant/key"), await drain(new Queue(to, "tenant/z"))]).toEqual(["old", ["z0"]]);
  });

  test("is left out if only the ids agree, and the advice names the jobs that would run twice", async () => {
    const { from, to, old, live, copy } = await setUp();
    for (const id of ["a", "b"]) await addOld(from, id, { id, group: "g" });
    await addOld(to, "b", { id: "b", group: "g" });
    for (const queue of [old, live])
      await workUntil(queue, async () => (await queue.counts()).delayed === 1, fails, { backoffMs: HOUR_MS });
    expect((await copy()).error).toMatch(/left out the queue.*must skip.*the 1 that --to still has/);
  });

  test("takes plain jobs if it lacks no job of a group", async () => {
    const { old, live, copy } = await setUp();
    await addBacklog(old, { a: named("a", 2) });
    await copy();
    await Promise.all([old.add("p0"), live.add("a2", { group: "a" })]);
    expect((await copy()).error).toBeUndefined();
    expect(byGroup(await drain(live))).toEqual({ a: named("a", 3), p: ["p0"] });
  });

  test("gets its held jobs back, unless their head is running", async () => {
    const { old, live, copy } = await setUp();
    await addBacklog(old, { a: named("a", 4) });
    await copy();
    await live.clear({ state: "held" });
    expect((await copy()).error).toBeUndefined();
    expect(await live.clear({ state: "held" })).toBe(3);
    for await (const job of live.jobs({ state: "delayed" })) await job.retry();
    let error: string | undefined;
    await workUntil(
      live,
      async () => error !== undefined,
      async () => void ({ error } = await copy()),
    );
    expect(error).toMatch(/left out the queue/);
  });
});

test("groups and plain jobs merge if only one side has groups", async () => {
  for (const side of ["old", "live"] as const) {
    const { old, live, copy } = await setUp();
    await addBacklog({ old, live }[side], { a: named("a", 3) });
    await Promise.all([old.add("o0"), live.add("l0")]);
    expect((await copy()).error).toBeUndefined();
    expect(byGroup(await drain(live))).toEqual({ a: named("a", 3), o: ["o0"], l: ["l0"] });
  }
});

describe.for(["once", "overwrite"] as const)("with %s, an id on both sides", (mode) => {
  test("keeps the job of the destination, in each state", async () => {
    const { to, old, live, copy } = await setUp();
    const ids = ["failed", "delayed", "urgent", "repeated"];
    for (const id of [...ids, "repeated"]) await old.add("old", { id });
    await live.add("failed", { id: "failed" });
    await workUntil(live, async () => (await live.counts()).failed === 1, fails, { attempts: 1 });
    await live.add("delayed", { id: "delayed", delayMs: HOUR_MS });
    await live.add("urgent", { id: "urgent", priority: "high" });
    await live.add("repeated", { id: "repeated" });
    const before = await contentOf(to);
    expect(await copy("", mode)).toEqual({ copied: 0, warnings: [expect.stringMatching(/^4 jobs were not copied/)] });
    expect(await contentOf(to)).toEqual(before);
  });

  test("keeps a job that is added during the copy, and a schedule", async () => {
    const { from, to, old, live, copy, atWrite } = await setUp();
    await old.add("old", { id: "x" });
    const schedule = (last: number) => JSON.stringify({ version: 1, last, cron: "* * * * * UTC", since: last });
    await Promise.all([from.put("q/schedules/s", schedule(1)), to.put("q/schedules/s", schedule(2))]);
    atWrite("q/", 1, (send) => live.add("new", { id: "x", priority: "low" }).then(send));
    expect(await copy("", mode)).toMatchObject({ copied: 0, error: undefined });
    expect([await drain(live), await to.getText("q/schedules/s")]).toEqual([["new"], schedule(2)]);
  });
});

test("a failure does not become retryable again after a later add", async () => {
  const { old, live, copy } = await setUp();
  await old.add("old", { id: "x" });
  await workUntil(old, async () => (await old.counts()).failed === 1, fails, { attempts: 1 });
  await copy();
  await live.add("new", { id: "x" });
  await drain(live);
  await copy();
  expect(await (await failedOf(live))[0]!.retry()).toBe(false);
});

test.for(["data", "delayed", "ready", "held", "heads", "tails", "inbox"])(
  "the folder %s comes back after a delete by hand",
  async (folder) => {
    const { from, to, old, copy } = await setUp();
    await addBacklog(old, { a: named("a", 3) });
    await Promise.all([old.add("a3", { group: "a" }), old.add("p0")]);
    await copy();
    await to.delete(`q/${folder}/`, { prefix: true });
    expect((await copy()).error).toBeUndefined();
    expect(await contentOf(to)).toEqual(await contentOf(from));
  },
);

describe("a copy beside live workers", () => {
  test("lets a new job wait behind the copied ones, and writes the application's keys first", async () => {
    const { from, to, old, live, copy, atWrite } = await setUp();
    await addBacklog(old, { a: named("a", 70) });
    for await (const job of old.jobs({ state: "delayed" })) await job.retry();
    await old.add("a70", { group: "a" });
    await from.put("z", "needed");
    const ran: unknown[] = [];
    atWrite("q/ready/", 1, async (send) => {
      await live.add("a71", { group: "a" });
      await expect.poll(() => to.getText("q/tails/a")).toContain("72");
      expect([ran, await to.getText("z")]).toEqual([[], "needed"]);
      return send();
    });
    const working = workUntil(
      live,
      async () => ran.length === 72,
      ({ data }) => void ran.push(data),
    );
    expect((await copy()).error).toBeUndefined();
    await working;
    expect(ran).toEqual(named("a", 72));
  });

  test("leaves out a group that a new job has begun since the check, and says which", async () => {
    const { old, live, copy, atWrite } = await setUp();
    await addBacklog(old, { a: named("a", 3), b: named("b", 3) });
    await old.add("a3", { group: "a" });
    atWrite("q/", 1, (send) => addBacklog(live, { a: named("n", 2) }).then(send));
    expect((await copy()).error).toMatch(/^left out jobs of the groups "a" of the queue "q".*must skip all other jobs/);
    expect(byGroup(await drain(live))).toEqual({ n: named("n", 2), b: named("b", 3) });
  });

  test.for([
    ["a lost response", lostResponse],
    ["a lost session", () => new StoreError("SESSION_LOST")],
  ] as const)("repeats no job that has finished before %s", async ([, errorOf]) => {
    const { old, live, copy, atWrite } = await setUp();
    await addBacklog(old, { a: named("a", 2) });
    await old.add("p0");
    let ran: string[] = [];
    atWrite("q/delayed/", 1, async (send) => {
      await send();
      ran = await drain(live);
      throw errorOf();
    });
    expect(await copy()).toMatchObject({ error: undefined, warnings: [] });
    expect([byGroup(ran), await live.counts()]).toEqual([{ a: named("a", 2), p: ["p0"] }, NONE]);
  });
});

describe("a second run", () => {
  test.for(upTo(6))("completes a copy that has ended after %i writes, also with new jobs", async (count) => {
    const { old, live, copy, atWrite } = await setUp();
    await addBacklog(old, { a: named("a", 40), b: named("b", 2) });
    await Promise.all([old.add("a40", { group: "a" }), old.add("p0")]);
    atWrite("q/", count + 1, crash);
    expect(await copy()).toMatchObject({
      error: "killed",
      warnings: [expect.stringMatching(/"q" may be partly copied/)],
    });
    const added = count === 0 ? [] : ["b2"];
    for (const data of added) await live.add(data, { group: "b" });
    expect((await copy()).error).toBeUndefined();
    expect(byGroup(await drain(live))).toEqual({ a: named("a", 41), b: [...named("b", 2), ...added], p: ["p0"] });
  });

  test("goes on behind the jobs of a group that a worker has finished", async () => {
    const { old, live, copy, atWrite } = await setUp();
    await old.addMany(named("a", 40).map((data) => ({ data, group: "a" })));
    atWrite("q/", 2, crash);
    await copy();
    const fn = ({ data }: Job) => (data === "a5" ? fails() : undefined);
    await workUntil(live, async () => (await live.counts()).delayed === 1, fn, { backoffMs: HOUR_MS });
    expect((await copy()).error).toBeUndefined();
    expect(await drain(live)).toEqual(named("a", 40).slice(5));
  });

  test("is not needed to free a group: `clear` does that too", async () => {
    const { old, live, copy, atWrite } = await setUp();
    await addBacklog(old, { a: named("a", 3) });
    atWrite("q/delayed/", 1, crash);
    await copy();
    await live.clear({ group: "a" });
    await live.add("new", { group: "a" });
    expect(await drain(live)).toEqual(["new"]);
  });
});

test("after any crash, adds and reruns, each job runs once and in order, unless the mirror says otherwise", async () => {
  const { from, to, old, live, copy, atWrite } = await setUp();
  const sizes = fc.record({ held: fc.nat(40), inbox: fc.nat(40), before: fc.nat(1), between: fc.nat(1) });
  const check = fc.asyncProperty(fc.tuple(sizes, sizes), fc.nat(8), async ([a, b], crashAt) => {
    for (const client of [from, to]) await client.delete("q/", { prefix: true });
    const groups = Object.entries({ a, b });
    for (const [group, { held }] of groups) if (held > 0) await addBacklog(old, { [group]: named(group, held) });
    const [oldJobs, added] = [[] as string[], [] as string[]];
    for (const [group, { held, inbox }] of groups) {
      oldJobs.push(...named(group, held + inbox));
      await old.addMany(
        named(group, held + inbox)
          .slice(held)
          .map((data) => ({ data, group })),
      );
    }
    const add = async (when: "before" | "between") => {
      for (const [group] of groups.filter(([, size]) => size[when] > 0)) {
        await live.add(`new ${when} ${group}`, { group });
        added.push(`new ${when} ${group}`);
      }
    };
    await add("before");
    atWrite("q/", crashAt, crash);
    await copy();
    await add("between");
    atWrite("q/", 0, crash);
    const { error } = await copy();
    const ran = await drain(live);
    expect(ran.filter((data) => added.includes(data)).sort()).toEqual(added.sort());
    const copied = ran.filter((data) => !added.includes(data));
    expect(byGroup(copied)).toEqual(byGroup(oldJobs.filter((data) => error === undefined || copied.includes(data))));
    if (error !== undefined) expect([added.length > 0, error.includes("still has")]).toEqual([true, copied.length > 0]);
    expect(await contentOf(to)).toEqual([]);
  });
  await fc.assert(check, { seed: testSeed(), numRuns: budget(6, 200) });
}, 600_000);

test("a group with two heads is left out, as after two deletions in the web UI", async () => {
  const { from, old, live, copy } = await setUp();
  await addBacklog(old, { a: named("a", 2) });
  for (const folder of ["heads", "tails"]) await from.delete(`q/${folder}/a`);
  await addBacklog(old, { a: named("n", 2), b: named("b", 2) });
  expect((await copy()).error).toMatch(/^left out jobs of the groups "a" of/);
  expect(await drain(live)).toEqual(named("b", 2));
});

test("large jobs arrive in a destination with low limits", async () => {
  const { from, to, old, copy } = await setUp({ maxTxnOps: 16, maxRequestBytes: 100_000 });
  await old.addMany(upTo(40).map((i) => ({ data: "x".repeat(i % 8 === 0 ? 60_000 : 1), group: "a" })));
  expect((await copy()).error).toBeUndefined();
  expect(await contentOf(to)).toEqual(await contentOf(from));
});

test("a job that the source gets during the copy is not copied in parts", async () => {
  const { from, to, old, copy, atWrite } = await setUp();
  await old.add("p0");
  // The mirror reads pages ahead of its writes.
  for (const i of upTo(10)) await commitOps(from, ...named(`a${i}/`, 100).map((key) => op.put(key, "x".repeat(5_000))));
  atWrite("a", 1, (send) => old.add("p1").then(send));
  await copy();
  expect((await contentOf(to, "q/")).length).toBe(2);
});

describe("a prefix", () => {
  test.for(["q/h", "q/held/a/", "q/data/", "q/tails/a", "q/delayed"])(
    "%s is refused, because it cuts a queue",
    async (prefix) => {
      const { to, old, copy } = await setUp();
      await addBacklog(old, { a: named("a", 3) });
      expect((await copy(prefix, "overwrite")).error).toMatch(/nothing was copied.*--prefix "q\/"$/);
      expect(await contentOf(to)).toEqual([]);
    },
  );

  test("needs no permission outside of itself", async () => {
    const [{ root, ann }, to] = [await memberWithAnn(), (await openNode()).client()];
    await grant(root, "ann", "q/ready/");
    await grant(root, "ann", "app/data/");
    await Promise.all([new Queue(root, "q").add("p0"), root.put("app/data/a", "1")]);
    expect((await run(ann, to, "q/ready/")).error).toMatch(/nothing was copied/);
    expect(await run(ann, to, "app/data/")).toMatchObject({ copied: 1, error: undefined });
  });

  test("may select a schedule, a queue below a queue, or other keys beside the folders", async () => {
    const { from, to, old, copy } = await setUp();
    await Promise.all([old.add("p0"), new Queue(from, "q/high").add("h0"), from.put("q/settings", "1")]);
    await from.put("q/schedules/s", JSON.stringify({ version: 1, last: 1, cron: "* * * * * UTC", since: 1 }));
    for (const prefix of ["q/high", "q/s"]) expect((await copy(prefix)).error).toBeUndefined();
    expect(await contentOf(to)).toEqual([...(await contentOf(from, "q/high")), ...(await contentOf(from, "q/s"))]);
  });
});

test.for(["", "app/", "app/next/", "app/tails/"])(
  "keys that only look like a queue's are copied with the prefix %j",
  async (prefix) => {
    const { from, to, copy } = await setUp();
    const keysOf = (n: number) => ({
      "app/data/a": `${n}`,
      "app/held/a/0000000000000002": JSON.stringify({ id: `${n}`, group: "a" }),
      "app/inbox/a/0000000000000002/x": `${n}`,
      "app/next/a": JSON.stringify({ version: 2, data: `text ${n}` }),
      "app/ready/0000000000000001/a": JSON.stringify({ version: 2, group: "a", number: n }),
      "app/tails/a": JSON.stringify({ version: 2, number: n }),
    });
    for (const [n, client] of [from, to].entries())
      await commitOps(client, ...Object.entries(keysOf(n)).map(([key, value]) => op.put(key, value)));
    expect(await copy(prefix, "overwrite")).toMatchObject({ error: undefined, warnings: [] });
    expect(await contentOf(to, prefix)).toEqual(await contentOf(from, prefix));
  },
);
