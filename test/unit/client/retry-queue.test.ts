/** How a client retries while its members have no leader (docs/internals/design/locks.md#after-an-outage). */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { RetryQueue } from "../../../src/client/retry-queue.ts";
import { sleep } from "../../../src/platform/clock.ts";
import type { WatchReceiver } from "../../../src/protocol/channel.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { defaultResponse, type Member, PUT, responseOf, Script } from "./scripted.ts";

const PATIENT = { timeoutMs: 60_000 };
const times = <T>(length: number, make: () => T): T[] => Array.from({ length }, make);
const isSerializable = (request: Request): boolean => request.kind === "range" && request.serializable === true;

/** The first member has no leader, and the others are down. */
async function leaderless(members: number = 1): Promise<{ script: Script; member: Member; elect: () => void }> {
  const script = await Script.open(members);
  const member = script.member(1);
  for (const other of script.members.slice(1)) other.refusesConnections();
  let hasLeader = false;
  member.respond = async (request, { timeoutMs }) => {
    if (isSerializable(request)) return defaultResponse(request);
    await sleep(script.world.clock, Math.min(timeoutMs, 50));
    if (timeoutMs < 50) throw new StoreError("TIMEOUT");
    if (!hasLeader) throw new StoreError("NO_LEADER");
    return defaultResponse(request);
  };
  return { script, member, elect: () => void (hasLeader = true) };
}

test("calls share 30 retries a second, although serializable reads succeed", async () => {
  const { script, member } = await leaderless();
  void Promise.allSettled(times(200, () => script.client.put("a", "1", PATIENT)));
  await script.world.runFor(2_000);
  member.calls.length = 0;
  for (let i = 0; i < 50; i++) {
    await script.settle(script.client.get("a", { serializable: true }));
    await script.world.runFor(100);
  }
  const retries = member.calls.filter(({ request }) => request.kind === "put").length;
  expect(retries).toBeGreaterThan(140);
  expect(retries).toBeLessThanOrEqual(150);
});

test("a transaction of serializable reads frees no retry", async () => {
  const { script, member } = await leaderless();
  const { respond } = member;
  const result = { kind: "txn", revision: PUT.header.revision, succeeded: true, results: [] } as const;
  member.respond = async (request, options) =>
    request.kind === "txn" ? responseOf(result) : respond(request, options);
  void Promise.allSettled(times(200, () => script.client.put("a", "1", PATIENT)));
  await script.world.runFor(2_000);
  member.calls.length = 0;
  const read = { kind: "range", key: Uint8Array.of(1), serializable: true } as const;
  for (let i = 0; i < 10; i++) {
    await script.settle(script.client.request({ kind: "txn", compare: [], success: [read], failure: [] }));
    await script.world.runFor(100);
  }
  expect(member.calls.filter(({ request }) => request.kind === "put").length).toBeLessThanOrEqual(30);
});

test("after one success, no call waits for its turn", async () => {
  const { script, elect } = await leaderless();
  const puts = Promise.all(times(200, () => script.client.put("a", "1", PATIENT)));
  await script.world.runFor(5_000);
  elect();
  const electedAt = script.world.clock.now();
  await script.settle(puts);
  // The longest backoff is 500 ms.
  expect(script.world.clock.now() - electedAt).toBeLessThan(600);
});

test("the long polls of waiting locks do not use up the turns once there is a leader", async () => {
  const { script, member } = await leaderless();
  const { clock } = script.world;
  let hasLeader = false;
  member.respond = async (request) => {
    await sleep(clock, 50);
    if (!hasLeader) throw new StoreError("NO_LEADER");
    if (request.kind !== "awaitTurn") return defaultResponse(request);
    await sleep(clock, request.waitMs);
    return responseOf({ kind: "awaitTurn", revision: PUT.header.revision, state: "waiting" });
  };
  const poll = { kind: "awaitTurn", name: Uint8Array.of(97), lease: leaseId(1n), token: 1, waitMs: 5_000 } as const;
  const polls = () => Promise.all(times(200, () => script.client.request(poll, PATIENT)));
  const [older, put, newer] = [polls(), script.client.put("a", "1", PATIENT), polls()];
  await script.world.runFor(2_000);
  hasLeader = true;
  const electedAt = clock.now();
  await script.settle(put);
  expect(clock.now() - electedAt).toBeLessThan(600);
  await script.settle(Promise.all([older, newer]));
});

test("a call with time left gets the turn, and not one that is about to time out", async () => {
  const { script, member } = await leaderless();
  for (let ms = 0; ms < 3_000; ms += 5) {
    script.client.put("a", "1", { timeoutMs: 1_000 }).catch(() => {});
    await script.world.runFor(5);
  }
  const retries = member.calls.slice(-200).filter(({ options }) => options.timeoutMs < 990);
  expect(retries.length).toBeGreaterThan(10);
  expect(Math.min(...retries.map(({ options }) => options.timeoutMs))).toBeGreaterThan(500);
});

test("a call that gets no turn fails with the error of its member", async () => {
  const { script } = await leaderless();
  const puts = times(200, () => script.caught(script.client.put("a", "1", { timeoutMs: 1_000 })));
  expect(await script.settle(puts[100]!)).toMatchObject({ error: { code: "NO_LEADER" }, afterMs: 1_000 });
  await script.settle(Promise.all(puts));
});

test("a few calls fail over without a wait", async () => {
  const script = await Script.open(3);
  for (const place of [1, 2]) script.member(place).rejects("NO_LEADER");
  const startedAt = script.world.clock.now();
  await script.settle(Promise.all(times(10, () => script.client.put("a", "1"))));
  expect(script.world.clock.now()).toBe(startedAt);
});

test("watches share the retries too, until one is accepted", async () => {
  const { script, member } = await leaderless();
  const { clock } = script.world;
  const created = { header: PUT.header, watchId: 0, created: true, canceled: false, fragment: false };
  let [attempts, hasLeader] = [0, false];
  member.watching = (receiver) => {
    attempts += 1;
    clock.defer(() => {
      if (hasLeader) receiver.receive({ ...created, compactRevision: 0, cancelReason: "", events: [] }, 0);
      else receiver.ended(new StoreError("NO_LEADER"));
    });
    return { request() {}, consumed() {}, close() {} };
  };
  const opened = Promise.all(times(200, () => script.client.watch("a").opened()));
  await script.world.runFor(2_000);
  attempts = 0;
  await script.world.runFor(5_000);
  expect(attempts).toBeLessThanOrEqual(150);
  hasLeader = true;
  const electedAt = clock.now();
  await script.settle(opened);
  expect(clock.now() - electedAt).toBeLessThan(600);
});

test("watches with unread events take no turn from a watch that has a reader", async () => {
  const { script, member } = await leaderless();
  const { clock } = script.world;
  const response = { header: PUT.header, watchId: 0, canceled: false, fragment: false, compactRevision: 0 };
  const empty = { ...response, created: false, cancelReason: "", events: [] };
  const receivers: WatchReceiver[] = [];
  let hasLeader = true;
  member.watching = (receiver) => {
    clock.defer(() => {
      if (!hasLeader) return receiver.ended(new StoreError("NO_LEADER"));
      receivers.push(receiver);
      receiver.receive({ ...empty, created: true }, 0);
    });
    return { request() {}, consumed() {}, close() {} };
  };
  const watches = times(500, () => script.client.watch("a", { progressNotify: true }));
  await script.settle(Promise.all(watches.map((watch) => watch.opened())));
  // The newest retry gets the turn, so most others are ahead of this watch.
  const withReader = receivers[100];
  hasLeader = false;
  for (const receiver of receivers.splice(0)) {
    if (receiver !== withReader) receiver.receive(empty, 0);
    receiver.ended(new StoreError("NO_LEADER"));
  }
  await script.world.runFor(2_000);
  hasLeader = true;
  await script.world.runFor(600);
  expect(receivers).toHaveLength(1);
  await script.settle(watches[1]!.next());
  await script.world.runFor(100);
  expect(receivers, "a watch reopens once it has been read").toHaveLength(2);
});

test("a dead endpoint is dialed at most twice a second, and is found when it is back", async () => {
  const { script } = await leaderless(3);
  const puts = Promise.all(times(200, () => script.client.put("a", "1", PATIENT)));
  await script.world.runFor(5_000);
  expect(script.member(2).dials).toBeLessThanOrEqual(10);
  script.member(2).dialed = async () => {};
  const backAt = script.world.clock.now();
  await script.settle(puts);
  expect(script.world.clock.now() - backAt).toBeLessThan(1_100);
});

test.each([
  ["during its backoff", 10],
  ["while it waits for its turn", 0],
])("a retry that is cancelled %s never runs, and leaves no timer", (_, backoffMs) => {
  const clock = new VirtualClock();
  const queue = new RetryQueue(clock);
  // These use up the turns that were saved up.
  for (const other of times(100, () => queue.add(0, () => {}))) other.cancel();
  let runs = 0;
  queue.add(backoffMs, () => void (runs += 1)).cancel();
  expect(clock.nextTime()).toBeUndefined();
  queue.release();
  expect(runs).toBe(0);
});
