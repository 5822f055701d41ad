/** `quorate queue`. */
import { expect, test } from "vitest";
import { JobError, type NodeOptions, Queue, StoreError, schedule } from "../../../src/index.ts";
import { silent } from "../../../src/platform/log.ts";
import { quorate } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { addOld } from "../../support/queues.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";

const NONE = { ready: 0, delayed: 0, held: 0, running: 0, failed: 0, workers: 0 };

async function setUp(options?: NodeOptions) {
  const node = await openNode({ log: silent, ...options });
  const client = node.client();
  Object.assign(client.host, { warn() {} });
  const queue = new Queue(client, "queues/mail");
  const cli = (...args: string[]) => quorate([...args, "--endpoints", node.clientUrl!]);
  const run = (command: string, ...args: string[]) => cli("queue", command, "queues/mail", ...args);
  /** Runs the next `count` jobs, which all throw `error`. */
  async function failNext(count: number, error: Error): Promise<void> {
    const stop = new AbortController();
    let left = count;
    const fail = (): never => {
      if (--left === 0) stop.abort();
      throw error;
    };
    await queue.work(fail, { attempts: 1, signal: stop.signal });
  }
  return { client, queue, cli, run, failNext };
}

const linesOf = (stdout: string): Record<string, unknown>[] =>
  stdout
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line));

test("queue shows the counts and the failed jobs, and retries or removes them", async () => {
  const { queue, run, failNext } = await setUp();
  for (const id of ["a", "b", "c"]) await queue.add({ to: id }, { id });
  await failNext(3, new Error("no\n\u001b[2Jaddress"));

  const [counts, text, json, neither] = await Promise.all([
    run("counts"),
    run("failed"),
    run("failed", "-w", "json"),
    run("remove"),
  ]);
  expect(counts.stdout).toBe("ready: 0\ndelayed: 0\nheld: 0\nrunning: 0\nfailed: 3\nworkers: 0\n");
  expect(text.stdout).toContain('  attempts: 1\n  error: "no\\n\\u001b[2Jaddress"\n  data: {"to":"a"}\n"b"\n');
  expect(JSON.parse(json.stdout.split("\n")[0]!)).toEqual({
    id: "a",
    state: "failed",
    priority: "normal",
    data: { to: "a" },
    error: "no\n\u001b[2Jaddress",
    attempts: 1,
    failedAt: expect.any(Number),
  });
  expect(neither).toMatchObject({ code: 128, stderr: expect.stringContaining("or --all") });

  const removed = await run("remove", "a", "x");
  expect(removed).toMatchObject({ code: 1, stdout: 'removed "a"\n', stderr: expect.stringContaining('the id "x"') });
  await queue.add(0, { id: "c" });
  const retried = await run("retry", "--all", "-w", "json");
  expect(retried).toMatchObject({ code: 1, stdout: '{"id":"b","retried":true}\n{"id":"c","retried":false}\n' });
  expect(JSON.parse((await run("counts", "-w", "json")).stdout)).toEqual({ ...NONE, ready: 2, failed: 1 });

  // A cleanup of failed jobs cancels no new job with the same id.
  expect(await run("remove", "c")).toMatchObject({ code: 0, stderr: expect.stringContaining('"c" is ready') });
  expect(await queue.counts()).toEqual({ ...NONE, ready: 2 });
});

test("queue lists the jobs of each state, and shows, retries or removes one", async () => {
  const { client, queue, run } = await setUp();
  const [started, end, stop] = [Promise.withResolvers<void>(), Promise.withResolvers<void>(), new AbortController()];
  await addOld(client, 1, { id: "first", group: "ada" }, "queues/mail");
  const hang = (): Promise<void> => {
    started.resolve();
    return end.promise;
  };
  const working = queue.work(hang, { signal: stop.signal });
  await started.promise;
  for (const id of ["second", "third"]) await addOld(client, 2, { id, group: "ada" }, "queues/mail");
  await queue.add(3, { id: "later", delayMs: 3_600_000, priority: "low" });
  await queue.add(4, { id: "now" });

  const [all, some, later, missing] = await Promise.all([
    run("list", "-w", "json"),
    run("list", "--state", "held", "--group", "ada", "--limit", "1"),
    run("get", "later"),
    run("get", "x"),
  ]);
  expect(linesOf(all.stdout).map(({ id, state }) => `${id} ${state}`)).toEqual([
    ...["now ready", "later delayed", "second held", "third held", "first running"],
  ]);
  expect(some.stdout).toBe('"second"\n  state: held\n  group: "ada"\n  attempts: 0\n  data: 2\n');
  expect(later.stdout).toMatch(
    /^"later"\n {2}state: delayed\n {2}priority: low\n {2}due at: 2\S+Z\n {2}attempts: 0\n {2}data: 3\n$/,
  );
  expect(missing).toMatchObject({ code: 1, stdout: "", stderr: expect.stringContaining('no job has the id "x"') });

  const [retried, removed] = await Promise.all([run("retry", "later"), run("remove", "second", "first")]);
  expect(retried).toMatchObject({ code: 0, stdout: 'retried "later"\n' });
  expect(removed).toMatchObject({ code: 1, stdout: 'removed "second"\nskipped "first"\n' });
  expect(await queue.counts()).toEqual({ ...NONE, ready: 2, held: 1, running: 1, workers: 1 });
  stop.abort();
  end.resolve();
  await working;
});

test("a name may end with a slash, as in `quorate tree`, and a queue with such a name is still found", async () => {
  const { client, queue, cli } = await setUp();
  await Promise.all([queue.add(0), new Queue(client, "odd/").add(0)]);
  const results = await Promise.all(["queues/mail/", "odd/"].map((name) => cli("queue", "counts", name)));
  expect(results.map(({ stdout }) => stdout.split("\n")[0])).toEqual(["ready: 1", "ready: 1"]);
});

test("queue shows the last tick of each schedule, and removes an old one", async () => {
  const { client, queue, run } = await setUp();
  const stop = new AbortController();
  const crons = Object.entries({ often: "* * * * * *", rare: "0 0 29 2 *" });
  const scheduled = crons.map(([name, cron]) => schedule(queue, name, cron, 0, { signal: stop.signal }));
  await expect.poll(async () => (await queue.counts()).ready).toBe(1);
  await expect.poll(() => client.getText("queues/mail/schedules/rare")).toBeDefined();
  stop.abort();
  await Promise.all(scheduled);
  expect((await run("schedules")).stdout).toMatch(/^"often"\n.*\n {2}last tick: 2\S+Z\n"rare"\n.* UTC"\n.*none yet\n$/);
  expect([(await run("unschedule", "often")).code, (await run("unschedule", "often")).code]).toEqual([0, 1]);
  expect(linesOf((await run("schedules", "-w", "json")).stdout)).toEqual([{ name: "rare", cron: "0 0 29 2 * UTC" }]);
});

test("queue prints no control character of a job", async () => {
  const { client, run, failNext } = await setUp();
  const text = "a\r\u001b[2J\u007f\u009b31m";
  await addOld(client, { [text]: text }, { id: text, group: text }, "queues/mail");
  await failNext(1, new Error(text));
  const shown = await Promise.all([run("list"), run("get", text, "-w", "json"), run("get", `no ${text}`)]);
  const removed = await run("remove", text);
  for (const { stdout, stderr } of [...shown, removed]) {
    expect(stdout + stderr).toContain(String.raw`a\r\u001b[2J\u007f\u009b31m`);
    expect(stdout + stderr).not.toMatch(/[^\P{Cc}\n]/u);
  }
  expect(JSON.parse(shown[1].stdout)).toMatchObject({ id: text, group: text, error: text, data: { [text]: text } });
});

test("doctor says how to make room in a store that groups have filled, and that works", async () => {
  const { client, queue, cli, run, failNext } = await setUp({ quotaBackendBytes: 2_000_000 });
  const groups = ["ada", "bob"];
  for (const group of [...groups, ...groups]) await queue.add(0, { group });
  await failNext(2, new JobError("HTTP 429", { retryAfterMs: 3_600_000 }));
  await queue.add(0, { id: "plain" });
  const fill = async (): Promise<void> => {
    for (let i = 0; i < 1_000; i++) await queue.add("x".repeat(20_000), { group: "bob" });
  };
  await expect(fill()).rejects.toSatisfy((error) => StoreError.is(error, "NO_SPACE"));

  const [doctor, heads, neither] = await Promise.all([cli("doctor"), run("clear", "--state", "delayed"), run("clear")]);
  expect(doctor.stdout).toMatch(/queue\s+clear/);
  expect(heads).toMatchObject({ code: 1, stderr: expect.stringContaining("held jobs first") });
  expect(neither).toMatchObject({ code: 128, stderr: expect.stringContaining("--state, --group") });
  expect(await run("remove", "plain")).toMatchObject({ code: 0 });
  expect(await run("clear", "--group", "ada")).toMatchObject({ code: 0, stdout: "removed: 2\n" });
  const { held } = await queue.counts();
  expect(linesOf((await run("clear", "--state", "held", "-w", "json")).stdout)).toEqual([{ removed: held }]);
  expect(await run("clear", "--state", "delayed")).toMatchObject({ code: 0, stdout: "removed: 1\n" });
  expect((await client.get("queues/", { prefix: true, keysOnly: true })).kvs).toEqual([]);
  await expect.poll(() => queue.add(0), { timeout: 60_000 }).toMatchObject({ added: true });
});

test("counts without a name lists each queue that the user may read, and warns of those without a worker", async () => {
  const { client, queue, cli, failNext } = await setUp();
  await queue.add(1);
  await failNext(1, new Error("no address"));
  await new Queue(client, "other").add(1, { priority: "low" });
  const stop = new AbortController();
  const working = new Queue(client, "idle").work(() => {}, { signal: stop.signal });
  await expect.poll(() => new Queue(client, "idle").counts()).toMatchObject({ workers: 1 });
  expect(await cli("queue", "counts")).toMatchObject({
    code: 0,
    stdout:
      '"other"  ready: 1, delayed: 0, held: 0, running: 0, failed: 0, workers: 0\n' +
      '"queues/mail"  ready: 0, delayed: 0, held: 0, running: 0, failed: 1, workers: 0\n' +
      '"idle"  ready: 0, delayed: 0, held: 0, running: 0, failed: 0, workers: 1\n',
    stderr:
      'warning: the queue "other" has jobs, but no worker\nwarning: the queue "queues/mail" has jobs, but no worker\n',
  });

  stop.abort();
  await working;
  await enableUsers(client, { ann: "queues/" });
  const { stdout } = await cli("queue", "counts", "-w", "json", "--user", `ann:${PASSWORD}`);
  expect(linesOf(stdout)).toEqual([{ ...NONE, name: "queues/mail", failed: 1 }]);
});
