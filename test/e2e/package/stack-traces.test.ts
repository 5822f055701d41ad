/**
 * An error's stack trace must show the line that made the call, although the error is created later, on a message or a
 * timer.
 */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import {
  type Client,
  initializeOnce,
  Mutex,
  Node,
  op,
  Session,
  withLeadership,
  withLock,
  withSemaphore,
} from "../../../src/index.ts";
import { silent } from "../../../src/platform/log.ts";
import { openClient, openNode } from "../../support/node.ts";

const NEVER = 1e9;
/**
 * A stack has 10 frames by default, and those of the event loop come before the async ones. Their number depends on
 * timing: `processTicksAndRejections`, `runNextTicks`, `processImmediate`, and `callbackTrampoline` with async hooks.
 */
const EVENT_LOOP_FRAMES_MAX = 4;
const lease = 99n as Session["lease"];

/** The function that makes the call must be in the stack. */
const CALLS: Readonly<Record<string, (client: Client) => Promise<unknown>>> = {
  put: async function caller(client) {
    await client.put("a", "1", { lease });
  },
  "put, returned": async function caller(client) {
    const put = client.put("a", "1", { lease });
    return await put;
  },
  get: async function caller(client) {
    await client.get("a", { revision: NEVER });
  },
  list: async function caller(client) {
    for await (const _ of client.list("a", { revision: NEVER }));
  },
  txn: async function caller(client) {
    await client
      .txn()
      .then(op.put("a", "1", { lease }))
      .commit();
  },
  status: async function caller(client) {
    await client.hashKv(node.clientUrl!, { revision: NEVER });
  },
  "one of several": async function caller(client) {
    await Promise.all([client.get("a"), client.put("a", "1", { lease })]);
  },
  "lease.keepAlive": async function caller(client) {
    for await (const _ of client.lease.keepAlive(lease));
  },
  "watch, rejected": async function caller(client) {
    for await (const _ of client.watch("a", { startRevision: 1 }));
  },
  "watch, cancelled": async function caller(client) {
    const giveUp = new AbortController();
    const watch = client.watch("a", { signal: giveUp.signal });
    await watch.opened();
    setImmediate(() => giveUp.abort());
    for await (const _ of watch);
  },
  withLock: async function caller(client) {
    await withLock(client, "held", () => {}, { timeoutMs: 50 });
  },
  "withLock, with the name of a folder": async function caller(client) {
    await withLock(client, "folder", () => {});
  },
  withSemaphore: async function caller(client) {
    await withSemaphore(client, "folder", 2, () => {});
  },
  withLeadership: async function caller(client) {
    await withLeadership(client, "folder", () => {});
  },
  initializeOnce: async function caller(client) {
    await initializeOnce(client, "run", () => {}, { skipIfRunning: "folder" });
  },
  "Mutex.lock": async function caller(client) {
    await using session = await Session.open(client);
    await new Mutex(session, "folder").lock();
  },
  "Session.open": async function caller(client) {
    await Session.open(client, { lease });
  },
};

const node = await openNode({}, afterAll);
const remote = await openClient({ endpoints: node.clientUrl }, afterAll);

beforeAll(async () => {
  await remote.put("a", "1");
  const { revision } = await remote.put("a", "2");
  await remote.compact(revision);
  await remote.put("held/1", "somebody else", { ttl: 600 });
  await remote.put("folder/1", "data");
});

async function expectCaller(call: Promise<unknown>): Promise<void> {
  const error: Error = await call.then(
    () => expect.unreachable("it must fail"),
    (reason) => reason,
  );
  const frames = error.stack!.split("\n").filter((line) => /^\s+at /.test(line) && !line.includes("node:internal"));
  const kept = frames.slice(0, Error.stackTraceLimit - EVENT_LOOP_FRAMES_MAX).join("\n");
  expect(kept).toMatch(/\bcaller\b.*stack-traces\.test\.ts:\d+/);
}

describe.each(["in the process", "over a socket"])("%s", (where) => {
  it.each(Object.keys(CALLS))("the stack of a failed call names its caller: %s", async (name) => {
    const client = where === "in the process" ? node.client() : remote;
    await expectCaller(CALLS[name]!(client));
  });
});

describe.each([false, true])("a node (thread: %s)", (thread) => {
  it.for([false, true])("the stack of a failed Node.open names its caller (autopilot: %s)", async (autopilot) => {
    async function caller() {
      await Node.open({ thread, autopilot, listenPeerUrl: node.clientUrl, log: silent });
    }
    await expectCaller(caller());
  });

  it("the stacks of bootstrap, recover and ready name their caller", async () => {
    await using replica = await Node.open({ thread, autopilot: true, log: silent });
    await replica.ready();
    async function caller(method: "bootstrap" | "recover" | "ready") {
      await replica[method]();
    }
    await expectCaller(caller("bootstrap"));
    await expectCaller(caller("recover"));
    await replica.close();
    await expectCaller(caller("ready"));
  });
});
