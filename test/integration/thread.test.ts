/**
 * `thread: true`: a member in a worker thread.
 *
 * @module-tag slow
 */
import { spawnSync } from "node:child_process";
import { readFileSync, renameSync } from "node:fs";
import { join, resolve } from "node:path";
import { Worker } from "node:worker_threads";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { fixedReplica } from "../../src/embed/fixed-replica.ts";
import { openMember } from "../../src/embed/member.ts";
import { type FromWorker, forwardingLogger, type ToWorker } from "../../src/embed/thread-messages.ts";
import { acquireLock, type Logger, Node, StoreError } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { temporaryDir } from "../support/directory.ts";
import { failure, outcome } from "../support/failure.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";
import { run } from "../support/program.ts";

const OPEN_DATABASE = `new (require("level").Level)(process.argv[1]).open().catch(({ cause }) => console.log(cause.code))`;

test("with a thread, a read may have fewer bytes, and arrives whole", async () => {
  const limit = vi.spyOn(process, "constrainedMemory").mockReturnValue(192 << 20);
  onTestFinished(() => limit.mockRestore());
  await using node = await Node.open({ thread: true, quotaBackendBytes: -1 });
  const client = node.client();
  const all = { prefix: true, timeoutMs: 60_000 };
  const filled = (i: number): Uint8Array => new Uint8Array(1 << 20).fill(i);
  // More than 16 MiB, and less than an eighth of the limit.
  for (let i = 10; i < 27; i++) await client.put(`a/${i}`, filled(i), { timeoutMs: all.timeoutMs });
  const rejection = { code: "RESPONSE_TOO_LARGE", message: expect.stringContaining("memory limit of this member") };
  expect(await failure(client.get("a/", all))).toMatchObject(rejection);
  const { kvs } = await client.get("a/", { ...all, limit: 15 });
  expect(kvs.map(({ value }, i) => Buffer.compare(value, filled(10 + i)))).toEqual(Array(15).fill(0));
});

test.each([true, false])("the stats tell the health checks about the thread (%s)", async (thread) => {
  await using node = await Node.open({ thread });
  const { members } = await node.client().stats();
  expect(members[0]!.now!.isInThread).toBe(Number(thread));
});

test("a blocked application gets as many results at once as its memory limit allows", async () => {
  const limit = vi.spyOn(process, "constrainedMemory").mockReturnValue(512 << 20);
  onTestFinished(() => limit.mockRestore());
  await using node = await Node.open({ thread: true });
  const client = node.client();
  const long = { timeoutMs: 60_000 };
  await client.put("key", new Uint8Array(1 << 20), long);
  // The window gets no credit, as if the application were blocked.
  const { postMessage } = Worker.prototype;
  const credit = vi.spyOn(Worker.prototype, "postMessage").mockImplementation(function (this: Worker, all: ToWorker[]) {
    const others = all.filter((message) => message[0] !== "channel" || message[2][0] !== "partArrived");
    postMessage.call(this, others);
  });
  onTestFinished(() => credit.mockRestore());
  let served = 0;
  const reads = Array.from({ length: 20 }, () => client.get("key", long).then(() => served++));
  for (const read of reads) read.catch(() => {});
  await expect.poll(() => served).toBeGreaterThanOrEqual(7);
  // The member sends a page in each iteration of its event loop. The last result is finished only with more credit.
  for (let round = 0; round < 20; round++) await client.get("other", long);
  expect(served).toBe(7);
});

test("serves calls, watches and locks, and keeps errors, logs and the member list as they are", async () => {
  const logged: string[] = [];
  const log: Logger = { ...silent, info: (_, message) => void logged.push(message) };
  const dir = temporaryDir();
  // Inherited options count too.
  const node = await Node.open(Object.create({ dir, thread: true, log, listenPeerUrl: "ws://127.0.0.1:0" }));
  const client = node.client();
  const watch = await client.watch("k/", { prefix: true });
  // Together the events exceed the watch's window.
  const value = "v".repeat(2_000);
  await Promise.all(Array.from({ length: 1_000 }, (_, i) => client.put(`k/${i}`, value)));
  let seen = 0;
  for await (const { events } of watch) if ((seen += events.length) === 1_000) break;
  expect(node.leader).toBe(node.id);
  expect(logged).toContain("role");

  const { header } = await client.put("k/0", "new");
  await client.compact(header.revision);
  expect(await failure(client.get("k/0", { revision: 2 }))).toMatchObject({ code: "COMPACTED", outcome: "rejected" });
  expect(await failure(client.put("large", "x".repeat(3 << 20)))).toMatchObject({ code: "REQUEST_TOO_LARGE" });
  await client.members.add(["ws://127.0.0.1:1"], { isLearner: true });
  expect(node.members).toHaveLength(2);
  expect(await failure(Node.open({ dir, thread: true }))).toMatchObject({ code: "DATA_DIR_IN_USE" });

  const lock = await acquireLock(client, "lock");
  lock.signal.addEventListener("abort", () => void lock.release());
  await Promise.all([node.close(), node.close()]);
  expect(lock.signal.aborted).toBe(true);
  expect(await node.closed).toBeUndefined();
  await using again = await Node.open({ dir });
  expect(await again.client().getText("k/0")).toBe("new");
  expect((await again.client().get("lock", { prefix: true })).count).toBe(0);
});

test("while the application is blocked, the member serves others, and the application's lock expires", async () => {
  const node = await openNode({ thread: true, electionTimeoutMs: 100, heartbeatIntervalMs: 20 });
  const lock = await acquireLock(node.client(), "lock", { ttl: 1 });
  const url = `${node.clientUrl!.replace("ws:", "http:")}/v3/lock/lock`;
  const other = `fetch("${url}", { method: "POST", body: '{"name":"${btoa("lock")}"}' }).then((r) => console.log(r.status))`;
  // This blocks the thread until the other process has the lock.
  expect(spawnSync(process.execPath, ["-e", other], { encoding: "utf8", timeout: 60_000 }).stdout).toBe("200\n");
  await expect.poll(() => lock.signal.aborted).toBe(true);
});

test.for([false, true])("an error of Node.open keeps its class, code and cause (autopilot: %s)", async (autopilot) => {
  const options = {
    autopilot,
    listenClientUrl: "wss://127.0.0.1:0",
    tls: { certFile: "missing.crt", keyFile: "missing.key" },
  };
  const { code, message, details, outcome } = await failure(Node.open(options));
  const error = await failure(Node.open({ ...options, thread: true }));
  expect(error).toBeInstanceOf(StoreError);
  expect(error).toMatchObject({ code, message, details, outcome, cause: { code: "ENOENT" } });
});

test.each(["before the worker runs", "while it waits for its peers"])("a signal cancels Node.open %s", async (when) => {
  const port = await freeBlock(2);
  const peers = ["a", "b"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const controller = new AbortController();
  const abort = (): void => controller.abort("enough");
  const options = { thread: true, name: "a", peers, listenPeerUrl: peers[0]!.peerUrl, signal: controller.signal };
  if (when === "before the worker runs") process.once("worker", abort);
  const error = await failure(Node.open({ ...options, log: { debug: abort, info: abort, warn: abort, error: abort } }));
  expect(error).toMatchObject({ code: "CANCELLED", cause: "enough" });
  await openNode({ listenPeerUrl: options.listenPeerUrl });
});

test("with the autopilot, a signal cancels Node.open, which frees the directory and the port", async () => {
  const controller = new AbortController();
  const options = { dir: temporaryDir(), listenPeerUrl: `ws://127.0.0.1:${await freeBlock(1)}` };
  process.once("worker", () => controller.abort("enough"));
  const error = await failure(Node.open({ ...options, autopilot: true, thread: true, signal: controller.signal }));
  expect(error).toMatchObject({ code: "CANCELLED", cause: "enough" });
  await openNode(options);
});

/** Returns how many worker threads this test has started. */
function countThreads(): () => number {
  let threads = 0;
  const count = (): void => void threads++;
  process.on("worker", count);
  onTestFinished(() => void process.off("worker", count));
  return () => threads;
}

test("with the autopilot, a spare runs in its thread from the start, and keeps its lock when it gets a vote", async () => {
  const threads = countThreads();
  const urls: string[] = [];
  let discoveries = 0;
  const discovery = async (): Promise<string[]> => {
    discoveries += 1;
    return urls;
  };
  const options = { thread: true, listenPeerUrl: "ws://127.0.0.1:0", log: silent };
  const autopilot = { voters: 1, standbys: 0, discovery, closeTimeoutMs: 60_000 };
  const first = await openNode({ ...options, autopilot });
  await first.bootstrap();
  await expect(first.bootstrap()).rejects.toMatchObject({ code: "BAD_CONFIG" });
  await first.ready();
  urls.push(first.peerUrl!);
  const dir = temporaryDir();
  const spare = await openNode({ ...options, autopilot, dir });
  const reasons: (string | undefined)[] = [];
  spare.onChange(({ reason }) => reasons.push(reason));
  await spare.ready();
  expect(reasons.join()).not.toContain("start this replica with an empty directory");
  const { name, peerUrl } = spare;
  const lock = await acquireLock(spare.client(), "lock");
  expect([spare.role, threads()]).toEqual(["spare", 2]);

  const before = discoveries;
  await first.close();
  // Its removal is no fatal error.
  expect(await first.closed).toBeUndefined();
  await expect.poll(() => [spare.role, spare.isReady], { timeout: 60_000 }).toEqual(["voter", true]);
  expect([spare.name, spare.peerUrl, threads()]).toEqual([name, peerUrl, 2]);
  expect((await spare.client().txn().if(lock.isOwner()).commit()).succeeded).toBe(true);
  await lock.release();
  // The worker calls the application's function.
  await expect.poll(() => discoveries, { timeout: 60_000 }).toBeGreaterThan(before);
  expect(await failure(Node.open({ dir }))).toMatchObject({ code: "DATA_DIR_IN_USE" });

  // In one step, because the member may still be writing files.
  renameSync(dir, join(temporaryDir(), "moved"));
  // An idle member does not notice. This put may fail.
  await outcome(spare.client().put("key", "value"));
  expect(await spare.closed).toMatchObject({ code: "DISK_FAILED" });
});

test("with the autopilot, a replica closes right after its bootstrap", async () => {
  const dir = temporaryDir();
  const node = await Node.open({ dir, thread: true, autopilot: true, listenPeerUrl: "ws://127.0.0.1:0" });
  await node.bootstrap();
  await node.close();
  expect(await node.closed).toBeUndefined();
  await expect(node.bootstrap()).rejects.toMatchObject({ code: "STOPPED" });
  const again = await openNode({ dir, thread: true, autopilot: true, listenPeerUrl: node.peerUrl });
  await again.ready();
  await again.client().put("key", "value");
});

test("nodes in different threads take turns with one directory, and start one thread each", async () => {
  const threads = countThreads();
  const options = { dir: temporaryDir(), autopilot: true, log: silent };
  let nodes = await Promise.all([true, true, true, false].map((thread) => openNode({ ...options, thread })));
  for (let turn = 0; nodes.length > 0; turn++) {
    const voters = () => nodes.filter(({ role, isReady }) => role === "voter" && isReady);
    await expect.poll(() => voters().length, { timeout: 60_000 }).toBe(1);
    const [holder] = voters() as [Node];
    expect((await holder.client().put("key", "value")).header.revision).toBe(turn + 2);
    // The attempts of the other threads have not released the lock of this process.
    const other = spawnSync(process.execPath, ["-e", OPEN_DATABASE, join(options.dir, "lock")], { encoding: "utf8" });
    expect(other.stdout).toBe("LEVEL_LOCKED\n");
    await holder.close();
    nodes = nodes.filter((node) => node !== holder);
  }
  expect(threads()).toBe(3);
});

test("drops log records while the application's thread does not read them, and says how many", () => {
  const sent: FromWorker[] = [];
  const shared = new Int32Array(2);
  const log = forwardingLogger((message) => void sent.push(message), shared);
  for (let i = 0; i < 1_005; i++) log.info({ i }, "busy");
  expect(sent).toHaveLength(1_000);
  log.error({ uncloneable: Symbol("s") }, "fatal");
  expect(sent.slice(1_000)).toEqual([
    ["log", "warn", { dropped: 5 }, expect.any(String)],
    ["log", "error", { uncloneable: "Symbol(s)" }, "fatal"],
  ]);
});

test.for([
  ["a bug", "INTERNAL"],
  ["a disk error", "DISK_FAILED"],
  ["a disk error with the autopilot", "DISK_FAILED"],
])(
  "if the thread blocks in its stop after %s, the node is not ready at once, and closes later",
  async ([why, code]) => {
    const root = temporaryDir();
    const preload = `--require "${resolve("test/support/observe-threads.cjs")}"`;
    const setUp = `export EVENTS='${join(root, "events")}' NODE_OPTIONS='${preload}'`;
    const end = await run("thread-exits.ts", [join(root, "data"), `blocked after ${why}`], { setUp }).ended;
    expect(end).toMatchObject({ code: 3, stderr: expect.stringContaining("has not stopped within 5 s") });
    expect(JSON.parse(end.stdout)).toEqual({ wasClosed: false, isReady: false, code });
  },
);

test("messages that Node.js sends from a worker disturb neither a member nor the check of a password", {
  tags: ["nightly"],
}, async () => {
  const root = temporaryDir();
  const preload = `--require "${resolve("test/support/observe-threads.cjs")}"`;
  const setUp = `export FOREIGN_MESSAGES=1 EVENTS='${join(root, "events")}' NODE_OPTIONS='${preload}'`;
  const end = await run("workers.ts", [join(root, "data")], { setUp }).ended;
  expect(end.code, end.stderr).toBe(0);
  expect(JSON.parse(end.stdout)).toMatchObject({ matches: [false, true], value: "value" });
});

test("LevelDB's code stays loaded when the member's thread has ended", { tags: ["nightly"] }, async () => {
  const end = await run("workers.ts", [temporaryDir()]).ended;
  expect(end.code, end.stderr).toBe(0);
  expect(JSON.parse(end.stdout).libraries).toContainEqual(expect.stringContaining("classic-level"));
});

test("without a thread too, a failed member is not ready while it stops", async () => {
  const member = await openMember({}, { log: silent });
  const replica = fixedReplica(member);
  expect(replica.state.isReady).toBe(true);
  member.fail(new Error("a bug"));
  expect(replica.state).toMatchObject({ isReady: false, reason: "quorate: a bug" });
  await member.stopped;
});

describe("the databases close before the thread ends", () => {
  async function ended(how: string, ...more: string[]) {
    const root = temporaryDir();
    const [dir, file] = [join(root, "data"), join(root, "events")];
    const setUp = `export EVENTS='${file}' NODE_OPTIONS='--require "${resolve("test/support/observe-threads.cjs")}"'`;
    const end = await run("thread-exits.ts", [dir, how, ...more], { setUp }).ended;
    const events = readFileSync(file, "utf8").trim().split("\n");
    const firstEnd = events.findIndex((event) => event !== "open" && event !== "close");
    const count = (name: string): number => events.slice(0, firstEnd).filter((event) => event === name).length;
    expect(count("open"), end.stderr).toBeGreaterThan(0);
    return { ...end, dir, openAtEnd: count("open") - count("close") };
  }

  test.each([
    ["close() and an empty event loop", 0],
    ["process.exit()", 3],
    ["an uncaught exception", 1],
    ["process.exit() with the autopilot", 3],
  ])("after %s", async (how, code) => {
    const end = await ended(how);
    expect(end).toMatchObject({ code, openAtEnd: 0 });
    await using node = await Node.open({ dir: end.dir, autopilot: how.endsWith("autopilot") });
    expect((await node.client().get("key")).kvs[0]?.modRevision).toBe(JSON.parse(end.stdout).revision);
  });

  test("after an exit while the member opens", async () => {
    const port = await freeBlock(2);
    expect(await ended("exit while it opens", `${port}`, `${port + 1}`)).toMatchObject({ code: 3, openAtEnd: 0 });
  });

  test.each(["worker throws", "worker throws with the autopilot"])(
    "after a crash, which `closed` reports: %s",
    async (how) => {
      const end = await ended(how);
      expect(end).toMatchObject({ code: 0, openAtEnd: 0, stderr: expect.stringContaining("is stopping: a bug") });
      const message = "quorate: a bug in the worker";
      expect(JSON.parse(end.stdout)).toEqual({ code: "INTERNAL", message, isRangeError: true, later: "STOPPED" });
    },
  );

  test.each(["worker exits", "worker exits with the autopilot"])(
    "unless the worker ends abruptly, which `closed` reports too: %s",
    async (how) => {
      const end = await ended(how);
      expect(end.code).toBe(0);
      const message = expect.stringContaining("crashed: it exited with code 7");
      expect(JSON.parse(end.stdout)).toMatchObject({ code: "INTERNAL", message, later: "STOPPED" });
    },
  );
});
