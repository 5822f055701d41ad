/** When a write waits for earlier ones, and when it must not. */
import { expect, test } from "vitest";
import { decodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { ADMISSION, type ClientOptions } from "../../../src/client/client.ts";
import type { Response } from "../../../src/protocol/responses.ts";
import { NOTHING, PUT, responseOf, Script } from "./scripted.ts";

/** Members that respond to each put only when the test says so. */
async function open(count: number, options: Partial<ClientOptions> = {}) {
  const script = await Script.open(count, { exactlyOnce: true, ...options });
  /** The key and the member of each attempt. */
  const sent: string[] = [];
  const held = new Map<string, PromiseWithResolvers<Response>>();
  let clientId = 0;
  for (const member of script.members) {
    member.respond = async (request) => {
      if (request.kind === "register") return responseOf({ kind: "register", clientId: ++clientId });
      if (request.kind !== "put") return NOTHING;
      const key = decodeUtf8(request.key);
      sent.push(`${key}${member.id}`);
      held.set(key, Promise.withResolvers());
      return held.get(key)!.promise;
    };
  }
  const put = (key: string): void => void script.client.put(key, "").catch(() => {});
  return { script, client: script.client, sent, held, put, run: (ms: number = 1) => script.world.runFor(ms) };
}

/** The put of "a" is in flight on member 1, and the client has a connection to member 2, the leader. */
async function afterSwitch(termOfLeader: number = 1) {
  const rig = await open(2);
  rig.script.member(1).follows(1, 1);
  rig.put("a");
  await rig.run();
  rig.script.member(2).follows(2, termOfLeader);
  if (termOfLeader === 1) rig.script.member(1).follows(2, 1);
  await rig.script.settle(rig.client.status("m2"));
  return rig;
}

test("after a switch to the leader, writes wait for those on the follower, and reads do not", async () => {
  const { script, client, sent, held, put, run } = await afterSwitch();
  put("b");
  put("c");
  await script.settle(client.get("a"));
  expect(sent).toEqual(["a1"]);
  held.get("a")!.resolve(PUT);
  await run();
  expect(sent).toEqual(["a1", "b2", "c2"]);
});

test("a write that gives up while it waits is rejected, and holds up no other", async () => {
  const { script, client, sent, held, put, run } = await afterSwitch();
  const stop = new AbortController();
  const calls = [client.put("b", "", { timeoutMs: 10 }), client.put("c", "", { signal: stop.signal })];
  const failures = Promise.all(calls.map((call) => script.caught(call)));
  put("d");
  await run();
  stop.abort();
  expect((await script.settle(failures)).map(({ error }) => `${error.code} ${error.outcome}`)).toEqual([
    "DEADLINE_EXCEEDED rejected",
    "CANCELLED rejected",
  ]);
  held.get("a")!.resolve(PUT);
  await run();
  expect(sent).toEqual(["a1", "d2"]);
});

test("a new write does not overtake one that has just left the client's queue", async () => {
  for (let microtasks = 0; microtasks < 10; microtasks++) {
    const { sent, held, put, run } = await open(1, { writeLimits: { ...ADMISSION, calls: 2 } });
    for (const key of ["a", "b", "c"]) put(key);
    await run();
    for (const key of ["a", "b"]) held.get(key)!.resolve(PUT);
    for (let i = 0; i < microtasks; i++) await Promise.resolve();
    put("d");
    await run();
    expect(sent).toEqual(["a1", "b1", "c1", "d1"]);
  }
});

test("writes do not wait for a deposed leader", async () => {
  const { sent, put, run } = await afterSwitch(2);
  put("b");
  await run();
  expect(sent).toEqual(["a1", "b2"]);
});

test("writes do not wait for a member that has failed another call", async () => {
  const { script, client, sent, put, run } = await open(2, { preferLeader: false });
  for (const member of script.members) member.follows(1, 1);
  put("a");
  await run();
  script.member(1).rejects("TIMEOUT");
  await script.settle(client.get("a"));
  put("b");
  await run();
  expect(sent).toEqual(["a1", "b2"]);
});

test.each(["CONNECTION_LOST", "CLIENT_SESSION_EXPIRED"] as const)(
  "after %s, retries go before later writes, which end their backoff",
  async (code) => {
    const { sent, held, put, run } = await open(1);
    put("a");
    put("b");
    await run();
    for (const key of ["b", "a"]) held.get(key)!.reject(new StoreError(code));
    await run();
    expect(sent).toEqual(["a1", "b1"]);
    put("c");
    await run();
    expect(sent).toEqual(["a1", "b1", "a1", "b1", "c1"]);
  },
);

test("a write that is retried for lack of a leader holds up no other", async () => {
  const { sent, held, put, run } = await open(1);
  put("a");
  await run();
  held.get("a")!.reject(new StoreError("NO_LEADER"));
  await run();
  put("b");
  await run();
  expect(sent).toEqual(["a1", "b1"]);
});
