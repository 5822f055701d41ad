/**
 * Applications test with fake timers. An embedded member must keep running on real time. No fake timer fires here, so a member
 * that waits for one hangs. A short timeout would only measure how fast the modules load.
 */
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { connect, Mutex, Node, Session } from "../../src/index.ts";
import { temporaryDir } from "../support/directory.ts";

/** Everything that vitest can fake, including what only jest fakes by default. */
const TIMERS = [
  ...(["setTimeout", "clearTimeout", "setInterval", "clearInterval", "setImmediate", "clearImmediate"] as const),
  ...(["queueMicrotask", "performance", "hrtime", "Date"] as const),
];

beforeEach(() => {
  vi.useFakeTimers({ toFake: TIMERS, now: 0 });
});
afterEach(() => {
  vi.useRealTimers();
});

test("a member with a directory opens, serves and closes while timers are faked", async () => {
  const dir = temporaryDir();
  await using node = await Node.open({ dir });
  const client = node.client();
  await client.put("a", "1");
  expect((await client.get("a")).kvs[0]?.text()).toBe("1");
});

test("clients over both protocols write, watch and hold locks while timers are faked", async () => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  const url = node.clientUrl!;
  for (const endpoints of [url, url.replace("ws:", "http:")]) {
    await using client = await connect({ endpoints });
    await using session = await Session.open(client, { ttl: 5 });
    const mutex = new Mutex(session, "lock");
    await mutex.lock();
    const { revision } = await client.put("a", endpoints);
    for await (const { events } of client.watch("a", { startRevision: revision })) {
      expect(events[0]?.kv.text()).toBe(endpoints);
      break;
    }
  }
});

test("a member works if it is imported after timers are faked", async () => {
  vi.resetModules();
  // Later files of this process must not get these copies.
  onTestFinished(() => void vi.resetModules());
  const late = await import("../../src/index.ts");
  await using node = await late.Node.open();
  const { revision } = await node.client().put("a", "1");
  expect(revision).toBeGreaterThan(1);
});
