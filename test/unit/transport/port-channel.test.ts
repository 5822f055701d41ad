/** Channels over a message port, to a real member. The test decides when the requests cross the port. */
import { expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { openMember } from "../../../src/embed/member.ts";
import { silent } from "../../../src/platform/log.ts";
import { PortChannels } from "../../../src/transport/channel/port-channel.ts";
import { PortListener } from "../../../src/transport/channel/port-listener.ts";
import type { ToListener } from "../../../src/transport/channel/port-messages.ts";
import { failure } from "../../support/failure.ts";

async function connected(limits: { readonly maxCalls?: number; readonly maxBytes?: number } = {}) {
  const server = await openMember({}, { log: silent });
  const queued: ToListener[] = [];
  const channels = new PortChannels({
    ...limits,
    memberId: server.id,
    clock: server.clock,
    send: (message) => void queued.push(message),
  });
  const listener = new PortListener(server, (message) => channels.receive(structuredClone(message)));
  onTestFinished(() => server.close());
  const deliver = (): void => {
    for (const message of queued.splice(0)) listener.receive(structuredClone(message));
  };
  return { channels, deliver };
}

const put = { kind: "put", key: encodeUtf8("key"), value: new Uint8Array(100) } as const;
const timeoutMs = 60_000;

test.each([{ maxCalls: 2 }, { maxBytes: 300 }])("a call counts until the member responds: %o", async (limits) => {
  const { channels, deliver } = await connected(limits);
  const [one, other] = [channels.open(undefined), channels.open(undefined)];
  const controller = new AbortController();
  const cancelled = failure(one.call(put, { timeoutMs, signal: controller.signal }));
  const second = other.call(put, { timeoutMs });
  controller.abort();
  one.close();
  expect(await cancelled).toMatchObject({ code: "CANCELLED", outcome: "unknown" });
  const rejected = await failure(other.call(put, { timeoutMs }));
  expect(rejected).toMatchObject({ code: "TOO_MANY_REQUESTS", outcome: "rejected" });

  deliver();
  await second;
  const later = [other.call(put, { timeoutMs }), other.call(put, { timeoutMs })];
  deliver();
  await Promise.all(later);
});

test.each([{ maxCalls: 8 }, { maxBytes: 1_000 }])("reads leave room for the calls of locks: %o", async (limits) => {
  const { channels, deliver } = await connected(limits);
  const channel = channels.open(undefined);
  const get = { kind: "range", key: new Uint8Array(110) } as const;
  const txn = { kind: "txn", compare: [], success: [get], failure: [] } as const;
  const codeOf = (call: Promise<unknown>) => call.then(() => "ok").catch(({ code }: StoreError) => code);
  // The second round shows that each read has returned its place.
  for (let round = 0; round < 2; round++) {
    const reads = Array.from({ length: 10 }, (_, i) => channel.call(i % 2 === 0 ? get : txn, { timeoutMs }));
    const others = [
      channel.call({ kind: "leaseKeepAlive", id: leaseId(1n) }, { timeoutMs }),
      channel.call(get, { timeoutMs, isForLock: true }),
      channel.call(put, { timeoutMs }),
    ];
    const codes = [reads, others].map((calls) => Promise.all(calls.map(codeOf)));
    deliver();
    expect(await codes[0]).toEqual([...Array(4).fill("ok"), ...Array(6).fill("TOO_MANY_REQUESTS")]);
    expect(await codes[1]).not.toContain("TOO_MANY_REQUESTS");
  }
});

test("a call times out if the member's thread does not respond", async () => {
  const { channels } = await connected();
  const error = await failure(channels.open(undefined).call(put, { timeoutMs: 1 }));
  expect(error).toMatchObject({ code: "TIMEOUT", outcome: "unknown" });
});

test("when the member stops, a write in flight has an unknown outcome, and later calls are rejected", async () => {
  const { channels } = await connected();
  const channel = channels.open(undefined);
  const ended: string[] = [];
  channel.watch({ receive() {}, ended: ({ code }) => void ended.push(code) });
  const inFlight = failure(channel.call(put, { timeoutMs }));
  channels.stop();
  expect(await inFlight).toMatchObject({ code: "STOPPED", outcome: "unknown" });
  expect(ended).toEqual(["STOPPED"]);
  await channel.closed;
  for (const late of [channel, channels.open(undefined)]) {
    expect(await failure(late.call(put, { timeoutMs }))).toMatchObject({ code: "STOPPED", outcome: "rejected" });
  }
});

test("a retired channel fails the calls that are safe to retry, and waits for the other writes", async () => {
  const { channels, deliver } = await connected();
  const channel = channels.open(undefined);
  const read = failure(channel.call({ kind: "range", key: put.key }, { timeoutMs }));
  const write = channel.call(put, { timeoutMs });
  channel.retire();
  expect(await read).toMatchObject({ code: "CONNECTION_LOST" });
  expect(await failure(channel.call(put, { timeoutMs }))).toMatchObject({
    code: "CONNECTION_LOST",
    outcome: "rejected",
  });
  deliver();
  expect((await write).result.kind).toBe("put");
});
