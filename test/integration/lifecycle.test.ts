/**
 * An application opens and closes its embedded member, for example at each save under `tsx watch`.
 *
 * @module-tag slow
 */
import { once } from "node:events";
import { createServer } from "node:net";
import { describe, expect, type Mock, onTestFinished, test, vi } from "vitest";
import {
  acquireLock,
  type Client,
  initializeOnce,
  type LockHandle,
  Node,
  type NodeOptions,
  op,
  putEphemeral,
  Session,
  withLeadership,
  withLock,
} from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { temporaryDir } from "../support/cli.ts";
import { failure, outcome } from "../support/failure.ts";
import { listen } from "../support/listen.ts";
import { openClient, openNode } from "../support/node.ts";
import { run } from "../support/program.ts";

const keysOf = async (client: Client) => (await client.get("", { prefix: true })).kvs.map((kv) => kv.keyText());
const aborted = ({ signal }: Pick<LockHandle, "signal">) => once(signal, "abort");
const ttl = 600;
const closeWarnings = (warn: Mock): string[] =>
  warn.mock.calls.map(([, message]) => message).filter((message) => message.includes("close()"));

describe("node.close()", () => {
  test.each(["the node", "the client first"])(
    "revokes the sessions of its clients, when %s is closed",
    async (first) => {
      const dir = temporaryDir();
      const node = await openNode({ dir });
      const client = node.client();
      const leads = Promise.withResolvers<void>();
      const job = (held: LockHandle) => {
        leads.resolve();
        return aborted(held);
      };
      const calls = [withLeadership(client, "cron", job, { ttl }), withLeadership(client, "cron", job, { ttl })].map(
        outcome,
      );
      await leads.promise;
      const lock = await acquireLock(client.namespace("app/"), "lock", { ttl });
      void aborted(lock).then(() => lock.release());
      await putEphemeral(client, "services/7", "here", { ttl });
      const session = await Session.open(client, { ttl });
      await client.put("on a session", "", { lease: session.lease });
      if (first !== "the node") await client.close();
      await node.close();
      expect([lock.signal.aborted, session.signal.aborted]).toEqual([true, true]);
      // The leader's function has returned in time. The other call was still waiting.
      expect(await Promise.all(calls)).toEqual(["done", "CANCELLED"]);
      expect(await keysOf((await openNode({ dir })).client())).toEqual([]);
    },
  );

  test("leaves orphaned sessions, given leases and keys with a ttl alone", async () => {
    const dir = temporaryDir();
    const node = await openNode({ dir });
    const client = node.client();
    const orphan = await Session.open(client, { ttl });
    const given = await Session.open(client, { lease: (await client.lease.grant(ttl)).id });
    await client.put("given", "", { lease: given.lease });
    await client.put("orphan", "", { lease: orphan.lease });
    await client.put("ttl", "", { ttl });
    orphan.orphan();
    await node.close();
    expect(await keysOf((await openNode({ dir })).client())).toEqual(["given", "orphan", "ttl"]);
  });

  test("lets a function finish that does not read its signal, and records a finished job", async () => {
    const dir = temporaryDir();
    const node = await openNode({ dir });
    const runs = Promise.withResolvers<void>();
    const finishes = Promise.withResolvers<void>();
    const job = async () => {
      runs.resolve();
      await finishes.promise;
    };
    const initializing = initializeOnce(node.client(), "setup", job, { ttl });
    await runs.promise;
    const closing = node.close();
    finishes.resolve();
    await closing;
    expect(await initializing).toBe(true);
    expect(await keysOf((await openNode({ dir })).client())).toEqual(["setup"]);
  });

  test("lets no new client take a lock while it waits for a function", async () => {
    const node = await openNode();
    const job = (held: LockHandle) => {
      const stopped = aborted(held);
      void node.close();
      return stopped.then(() => outcome(acquireLock(node.client(), "other", { ttl })));
    };
    expect(await withLock(node.client(), "m", job, { ttl })).toBe("CANCELLED");
  });

  test("does not wait for ever for a function, not even for the one that has called it", async () => {
    const dir = temporaryDir();
    const node = await openNode({ dir, autopilot: { closeTimeoutMs: 0 }, log: silent });
    expect(await failure(withLock(node.client(), "m", () => node.close(), { ttl }))).toMatchObject({
      outcome: "unknown",
    });
    expect(await keysOf((await openNode({ dir })).client())).toEqual([expect.stringMatching(/^m\//)]);
  });

  test("waits only one second in memory without a port, and names the lock", async () => {
    const warn = vi.fn();
    const node = await Node.open({ log: { ...silent, warn } });
    await failure(withLock(node.client(), "m", () => node.close(), { ttl }));
    // A longer wait would have been logged too.
    expect(closeWarnings(warn)).toEqual([expect.stringMatching(/has stopped waiting .* the lock "m"$/)]);
  });

  test.each(["a member", "a member in a thread", "a client of a member", "a remote client"])(
    "%s says after a second which lock it waits for, and the function can still write",
    async (who) => {
      const warn = vi.fn();
      const log = { ...silent, warn };
      const node = await openNode({ thread: who === "a member in a thread", log });
      const client =
        who === "a remote client" ? await openClient({ endpoints: [node.clientUrl!], log }) : node.client();
      let closing: Promise<void> | undefined;
      const job = async ({ isOwner }: LockHandle) => {
        closing = who.includes("client") ? client.close() : node.close();
        const warning = 'quorate: close() is waiting for the function that holds the lock "m"';
        await vi.waitFor(() => expect(closeWarnings(warn)).toEqual([warning]), { timeout: 30_000 });
        return (await client.txn().if(isOwner()).then(op.put("a", "1")).commit()).succeeded;
      };
      expect(await withLock(client, "m", job, { ttl })).toBe(true);
      await closing;
    },
  );

  test("a replica in a thread tells the leader that a function runs, so the seal waits", {
    tags: ["nightly"],
  }, async () => {
    const backup = { url: `file:${temporaryDir()}` };
    // Requests drain for a quarter of this time. For a function, the seal waits a second longer.
    const closeTimeoutMs = 8_000;
    const node = await openNode({ thread: true, backup, autopilot: { closeTimeoutMs }, log: silent });
    const client = node.client();
    const job = async () => {
      const startedAt = performance.now();
      await node.handover();
      await vi.waitFor(() => expect(node.isReady).toBe(false), 60_000);
      return performance.now() - startedAt;
    };
    expect(await withLock(client, "m", job, { ttl })).toBeGreaterThan(closeTimeoutMs / 4 + 900);
    await node.close();
    expect(await node.closed).toBeUndefined();
  });
});

describe("Node.open", () => {
  /** The peer's port accepts connections, and never responds. */
  async function waitingForPeer(signal: AbortSignal): Promise<Node> {
    const peers = [
      { name: "r1", peerUrl: "ws://127.0.0.1:1" },
      { name: "r2", peerUrl: `ws://127.0.0.1:${await listen(createServer())}` },
    ];
    return Node.open({
      name: "r1",
      peers,
      listenPeerUrl: "ws://127.0.0.1:0",
      advertisePeerUrl: peers[0]!.peerUrl,
      signal,
    });
  }

  test("without a logger, warns which peers it waits for, and throws CANCELLED when its signal aborts", async () => {
    const abort = new AbortController();
    const warned = Promise.withResolvers<string>();
    const onWarning = ({ message }: Error) => message.includes("Node.open") && warned.resolve(message);
    process.on("warning", onWarning);
    onTestFinished(() => void process.off("warning", onWarning));
    const opening = waitingForPeer(abort.signal);
    expect(await Promise.race([warned.promise, opening])).toContain("is waiting for r2");
    abort.abort("enough");
    expect(await failure(opening)).toMatchObject({ code: "CANCELLED", cause: "enough" });
  });

  test("throws CANCELLED if its signal aborts while it reads the directory, and leaves it unlocked", async () => {
    const dir = temporaryDir();
    const abort = new AbortController();
    const opening = openNode({ dir, signal: abort.signal });
    abort.abort();
    expect(await failure(opening)).toMatchObject({ code: "CANCELLED" });
    await openNode({ dir });
  });
});

describe("a member that stops by itself", () => {
  /** Another cluster dials a lone member, which stops. Returns the process warnings, and the member's error. */
  async function stop(options: NodeOptions): Promise<{ readonly warnings: unknown[][]; readonly error: unknown }> {
    const warned = vi.spyOn(process, "emitWarning").mockReturnValue();
    onTestFinished(() => warned.mockRestore());
    const listenPeerUrl = "ws://127.0.0.1:0";
    const lone = await openNode({ name: "lone", listenPeerUrl, ...options });
    const other = await openNode({ name: "other", listenPeerUrl });
    await other.client().members.add([lone.peerUrl!], { isLearner: true });
    const error = await lone.closed;
    await other.close();
    return { warnings: warned.mock.calls, error };
  }

  test("emits one process warning with the reason, if the application gave no log", async () => {
    const { warnings, error } = await stop({});
    expect(error).toMatchObject({ code: "CLUSTER_MISMATCH" });
    const text = expect.stringMatching(
      /^quorate: the member lone is stopping: this member is alone.*member replace lone/,
    );
    expect(warnings).toEqual([[text, { code: "CLUSTER_MISMATCH" }]]);
  });

  test("emits no process warning if the application gave a log", async () => {
    expect(await stop({ log: silent })).toMatchObject({ warnings: [], error: { code: "CLUSTER_MISMATCH" } });
  });
});

// A member that failed to open, or was closed, leaks nothing: its process exits by itself.
describe("a process whose members failed to open", () => {
  interface Left {
    readonly way: string;
    readonly code: string;
    readonly left: readonly string[];
    readonly again: string;
  }

  test("every failure of Node.open has an error code and leaks no timer, socket or lock", async () => {
    const { child, ended } = run("failing-opens.ts");
    // The script has finished. Anything that keeps the process alive now is a leak.
    let lateness: NodeJS.Timeout | undefined;
    child.stdout?.on("data", (data: Buffer) => {
      if (data.toString().includes('"over"')) lateness = setTimeout(() => child.kill("SIGKILL"), 15_000);
    });
    const { code, stdout, stderr } = await ended;
    clearTimeout(lateness);
    const ways = stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line) as Left);
    expect(ways.length, stderr).toBeGreaterThan(12);
    expect(ways.filter(({ code: error }) => !/^[A-Z_]*$/.test(error))).toEqual([]);
    expect(ways.filter(({ left, again }) => left.length > 0 || again !== "opens")).toEqual([]);
    expect(code, stderr).toBe(0);
  });
});
