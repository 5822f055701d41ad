/**
 * Several processes with one data directory, one name and one port, as a process manager starts them.
 *
 * @module-tag slow
 */
import cluster, { type Worker } from "node:cluster";
import { once } from "node:events";
import { cpSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Node, type NodeOptions, withLock } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { isWindows } from "../../src/platform/node/windows.ts";
import { temporaryDir } from "../support/directory.ts";
import type { WorkerReport } from "../support/directory-worker.ts";
import { freeBlock } from "../support/ports.ts";

const WAIT = { timeout: 60_000, interval: 50 };

async function open(options: NodeOptions): Promise<Node> {
  const node = await Node.open({ autopilot: { closeTimeoutMs: 0 }, log: silent, ...options });
  onTestFinished(() => node.close({ transferLeadership: false }));
  return node;
}

async function startWorker(options: NodeOptions): Promise<Worker> {
  const exec = fileURLToPath(new URL("../support/directory-worker.ts", import.meta.url));
  cluster.setupPrimary({ exec, execArgv: [], args: [JSON.stringify({ autopilot: true, ...options })] });
  const worker = cluster.fork();
  const exited = once(worker, "exit");
  onTestFinished(async () => {
    worker.process.kill("SIGKILL");
    await exited;
  });
  expect(await Promise.race([once(worker, "message"), exited])).toContain("started");
  return worker;
}

async function reportOf(worker: Worker): Promise<WorkerReport> {
  expect(worker.isConnected()).toBe(true);
  worker.send("report");
  return (await once(worker, "message"))[0];
}

/** Waits until exactly one worker votes, and all of them have written and watched some more. Returns the voter. */
async function theVoter(workers: readonly Worker[]): Promise<Worker> {
  const before = await Promise.all(workers.map(reportOf));
  return vi.waitFor(async () => {
    const reports = await Promise.all(workers.map(reportOf));
    expect(reports.map(({ role }) => role).sort()).toEqual([...workers.slice(1).map(() => "spare"), "voter"]);
    for (const [i, { watched, holdsLock }] of reports.entries()) {
      expect(watched).toBeGreaterThan(before[i]!.writes + 2);
      expect(holdsLock).toBe(true);
    }
    return workers[reports.findIndex(({ role }) => role === "voter")]!;
  }, WAIT);
}

/** Kills the voter, then stops the next one gracefully. The last worker is the voter after that. */
async function loseTwoVoters(options: NodeOptions): Promise<Worker> {
  let workers = await Promise.all([1, 2, 3].map(() => startWorker(options)));
  // Windows has no SIGTERM.
  for (const signal of ["SIGKILL", isWindows ? "SIGKILL" : "SIGTERM"] as const) {
    const voter = await theVoter(workers);
    voter.process.kill(signal);
    expect((await once(voter, "exit"))[0]).toBe(signal === "SIGTERM" ? 0 : null);
    workers = workers.filter((worker) => worker !== voter);
  }
  return theVoter(workers);
}

describe("workers of node:cluster keep their locks, watches and writes when the one with the directory exits", () => {
  test("on a laptop, without a port or another replica", async () => {
    await loseTwoVoters({ dir: temporaryDir() });
  });

  test("as one of three replicas", async () => {
    const port = await freeBlock(3);
    const peers = ["a", "b", "c"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
    const common = { peers, secret: "the cluster secret" };
    const [b] = await Promise.all(["b", "c"].map((name) => open({ ...common, name })));
    const last = await loseTwoVoters({ ...common, name: "a", dir: temporaryDir() });
    expect((await reportOf(last)).peerUrl).toBe(peers[0]!.peerUrl);
    expect(b!.members.map(({ name }) => name).sort()).toEqual(["a", "b", "c"]);
  });
});

describe.each([false, true])("with backups, a node that drains its requests (thread: %s)", (thread) => {
  const timeoutMs = WAIT.timeout;
  const optionsOf = (closeTimeoutMs: number): NodeOptions => ({
    dir: temporaryDir(),
    backup: { url: `file:${temporaryDir()}` },
    autopilot: { closeTimeoutMs },
    thread,
  });

  test("serves them after it has taken the sealed directory, and lets a function finish", async () => {
    const options = optionsOf(600_000);
    const [owner, draining] = [await open(options), await open(options)];
    const client = draining.client();
    let closing: Promise<void> | undefined;
    const job = async (): Promise<string | undefined> => {
      await client.put("a", "1");
      closing = draining.close();
      await owner.close();
      return client.getText("a", { timeoutMs });
    };
    expect(await withLock(client, "lock", job, { ttl: 600 })).toBe("1");
    await closing;
    expect([await owner.closed, await draining.closed]).toEqual([undefined, undefined]);
  });

  test("does not seal while a function runs in another node that drains", async () => {
    // The owner waits a quarter of this time for requests. The other node has more time for its function.
    const closeTimeoutMs = 12_000;
    const options = optionsOf(closeTimeoutMs);
    const [owner, other] = [await open(options), await open({ ...options, autopilot: { closeTimeoutMs: 600_000 } })];
    const client = other.client();
    const job = async (): Promise<void> => {
      await Promise.all([other.handover(), owner.handover()]);
      const end = performance.now() + closeTimeoutMs / 4 + 500;
      while (performance.now() < end) await client.put("a", "1");
    };
    await withLock(client, "lock", job, { ttl: 600 });
  });

  test("does not block a node that opens after its seal", async () => {
    // It seals at once.
    const options = optionsOf(0);
    const draining = await open(options);
    await draining.client().put("a", "1", { timeoutMs });
    await draining.handover();
    await vi.waitFor(() => expect(draining.isReady).toBe(false), WAIT);
    const fresh = await open(options);
    await fresh.client().put("a", "2", { timeoutMs });
    expect(await draining.client().getText("a", { timeoutMs })).toBe("2");
  });
});

describe("a node whose directory is in use", () => {
  test("is a ready spare that listens nowhere, and closes without a takeover", async () => {
    const dir = temporaryDir();
    const first = await open({ dir });
    const second = await open({ dir });
    await second.ready();
    expect(second).toMatchObject({ role: "spare", peerUrl: undefined, leader: first.id });
    await second.client().put("a", "1");
    await expect(second.bootstrap()).rejects.toMatchObject({ code: "BAD_CONFIG" });
    // The file has the secret.
    if (!isWindows) expect(statSync(join(dir, "lock/replica")).mode & 0o077).toBe(0);
    await second.close();
    expect(await second.closed).toBeUndefined();
    expect(await first.client().getText("a")).toBe("1");
  });

  test("says why it waits for a member without the autopilot, and takes over its data", async () => {
    const dir = temporaryDir();
    const first = await open({ dir, autopilot: false });
    await first.client().put("a", "1");
    const second = await open({ dir });
    expect(second.status).toMatchObject({ role: "waiting", reason: expect.stringContaining("another process") });
    const reading = second.client().getText("a", { timeoutMs: WAIT.timeout });
    await first.close();
    expect(await reading).toBe("1");
  });

  test("ignores the cluster in a file that a dead process has left", async () => {
    const dir = temporaryDir();
    const first = await open({ dir, autopilot: false });
    await first.client().put("a", "1");
    const left = { format: 1, pid: 0, clusterId: { bigint: "7" }, members: [], voterUrls: ["ws://127.0.0.1:1"] };
    writeFileSync(join(dir, "lock/replica"), JSON.stringify(left));
    const second = await open({ dir });
    expect(second.role).toBe("waiting");
    await first.close();
    expect(await second.client().getText("a", { timeoutMs: WAIT.timeout })).toBe("1");
  });

  test.each(["closing", "closed"])("does not report itself as %s when the other process is", async (reason) => {
    const dir = temporaryDir();
    await open({ dir, autopilot: false });
    const record = { format: 1, pid: process.pid, reason, members: [], voterUrls: [] };
    writeFileSync(join(dir, "lock/replica"), JSON.stringify(record));
    expect((await open({ dir })).status.reason).toBe("another process is opening or closing the data directory");
  });

  test("waits until the port is free too", async () => {
    const [dir, port] = [temporaryDir(), await freeBlock(1)];
    const first = await open({ dir });
    await first.ready();
    const debug = vi.fn();
    const second = await open({ dir, listenPeerUrl: `ws://127.0.0.1:${port}`, log: { ...silent, debug } });
    const blocker = createServer().listen(port, "127.0.0.1");
    await once(blocker, "listening");
    await first.close();
    await vi.waitFor(() => expect(debug).toHaveBeenCalledWith(expect.anything(), "the port is still in use"), WAIT);
    blocker.close();
    await vi.waitFor(() => expect(second.role).toBe("voter"), WAIT);
  });
});

test.each([false, true])("no process of a superseded replica uses the old voter (thread: %s)", async (thread) => {
  const root = temporaryDir();
  const common = { secret: "the cluster secret", listenPeerUrl: "ws://127.0.0.1:0", log: silent };
  const own = { ...common, name: "voter", dir: join(root, "voter"), backup: { url: `file:${root}/own` } };
  {
    await using first = await Node.open({ ...own, listenPeerUrl: undefined });
    await first.client().put("key", "1");
  }
  // Two founders go on from one seal. To a replica with the rival's target, the voter is superseded.
  cpSync(join(root, "own"), join(root, "rival"), { recursive: true });
  const backup = { url: `file:${root}/rival` };
  const [voter, rival] = await Promise.all([open(own), open({ backup })]);
  await Promise.all([voter.ready(), rival.ready()]);
  const autopilot = { discovery: [voter.peerUrl!], closeTimeoutMs: 0 };
  const options = { ...common, name: "other", dir: join(root, "other"), backup, autopilot, thread };
  for (const node of [await open(options), await open(options)]) {
    await expect.poll(() => node.status.reason, WAIT).toContain("started again without");
    const client = node.client();
    await expect.poll(() => client.status("").catch(() => undefined), WAIT).toBeDefined();
    await expect(client.put("key", "2", { timeoutMs: 1_000 })).rejects.toMatchObject({ outcome: "rejected" });
    await expect(client.get("key", { timeoutMs: 200 })).rejects.toThrow("started again without this replica");
  }
  expect(await voter.client().getText("key")).toBe("1");
});
