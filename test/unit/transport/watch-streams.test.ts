/** Watch streams between the two ends of a connection: delivery, flow control and closing. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { NO_LEASE, revision, term } from "../../../src/base/ids.ts";
import type { ServedWatch, WatchReceiver, WatchSender, WatchStreamOptions } from "../../../src/protocol/channel.ts";
import { decodeError, encodeClientHello, encodeWatchRequest } from "../../../src/protocol/codec.ts";
import type { WatchRequest, WireWatchResponse } from "../../../src/protocol/watch.ts";
import { FROM_CLIENT, FROM_SERVER } from "../../../src/transport/channel/client-wire.ts";
import { type RawConnection, Rig, type RigOptions, STAMP } from "../../support/client-rig.ts";
import { EMPTY_WATCH_RESPONSE } from "../../support/service.ts";

/** The server's side of a stream. */
class Served {
  readonly outlet: WatchSender;
  readonly options: WatchStreamOptions;
  readonly requests: Parameters<ServedWatch["request"]>[0][] = [];
  resumed = 0;
  closed = 0;

  constructor(outlet: WatchSender, options: WatchStreamOptions) {
    this.outlet = outlet;
    this.options = options;
  }

  send(more: Partial<WireWatchResponse> = {}): void {
    this.outlet.send({
      ...EMPTY_WATCH_RESPONSE,
      header: { ...STAMP, revision: revision(5), raftTerm: term(2) },
      ...more,
    });
  }

  sendEvent(bytes: number): void {
    const kv = {
      key: encodeUtf8("k"),
      createRevision: revision(2),
      modRevision: revision(2),
      version: 1,
      value: new Uint8Array(bytes),
      lease: NO_LEASE,
    };
    this.send({ events: [{ type: "put", kv }] });
  }
}

class Heard implements WatchReceiver {
  readonly news: WireWatchResponse[] = [];
  bytes = 0;
  error: StoreError | undefined;

  receive(response: WireWatchResponse, bytes: number): void {
    this.news.push(response);
    this.bytes += bytes;
  }
  ended(error: StoreError): void {
    expect(this.error).toBeUndefined();
    this.error = error;
  }
}

async function open(options: RigOptions = {}) {
  const served: Served[] = [];
  const rig = await Rig.open({
    watch: (outlet, watchOptions) => {
      const one = new Served(outlet, watchOptions);
      served.push(one);
      return {
        request: (request) => one.requests.push(request),
        resume: () => {
          one.resumed += 1;
        },
        close: () => {
          one.closed += 1;
        },
      };
    },
    ...options,
  });
  return { rig, served };
}

const create: WatchRequest = { kind: "create", key: encodeUtf8("k") };

describe("a watch stream", () => {
  test("carries requests one way and responses the other, separately for each stream", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const [one, other] = [new Heard(), new Heard()];
    const stream = channel.watch(one, { requireLeader: true, windowBytes: 1_000 });
    stream.request(create);
    stream.request({ kind: "progress" });
    channel.watch(other).request({ kind: "cancel", watchId: 3 });
    await rig.quiet();
    expect(served.map(({ options }) => options)).toEqual([
      { requireLeader: true, windowBytes: 1_000 },
      { requireLeader: false, windowBytes: 1 << 20 },
    ]);
    expect(served.map(({ requests }) => requests)).toEqual([
      [create, { kind: "progress" }],
      [{ kind: "cancel", watchId: 3 }],
    ]);
    served[1]!.send({ watchId: 9, created: true });
    await rig.quiet();
    expect(one.news).toEqual([]);
    expect(other.news).toMatchObject([{ watchId: 9, created: true, header: STAMP }]);
  });

  test("of a client that only listens stays open under a steady flow of events", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const heard = new Heard();
    channel.watch(heard).request(create);
    await rig.quiet();
    for (let sent = 0; sent < 400; sent++) {
      served[0]!.sendEvent(10);
      await rig.world.runFor(300);
    }
    expect(heard.error).toBeUndefined();
    expect(heard.news).toHaveLength(400);
    expect(rig.listener.connections).toBe(1);
  });

  test("accepts events until its window is full, and again once they are consumed", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const heard = new Heard();
    const stream = channel.watch(heard, { windowBytes: 1_000 });
    await rig.quiet();
    const [one] = served;
    one!.sendEvent(600);
    expect(one!.outlet.writable).toBe(true);
    one!.sendEvent(600);
    expect(one!.outlet.writable).toBe(false);
    // Requests wait meanwhile, because each would need a response.
    stream.request(create);
    await rig.quiet();
    expect(heard.news).toHaveLength(2);
    expect(one!.requests).toEqual([]);
    stream.consumed(heard.bytes);
    await rig.quiet();
    expect(one!.outlet.writable).toBe(true);
    expect(one!.requests).toEqual([create]);
    expect(one!.resumed).toBeGreaterThan(0);
  });

  test("that is not read blocks neither another stream nor a call", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const [slow, fast] = [new Heard(), new Heard()];
    channel.watch(slow, { windowBytes: 10 });
    channel.watch(fast);
    await rig.quiet();
    served[0]!.sendEvent(100);
    expect(served[0]!.outlet.writable).toBe(false);
    expect(served[1]!.outlet.writable).toBe(true);
    served[1]!.sendEvent(100);
    const answered = channel.call({ kind: "status" }, { timeoutMs: 1_000 });
    await rig.quiet();
    expect(fast.news).toHaveLength(1);
    expect(rig.held).toHaveLength(1);
    rig.held[0]!.reject(new StoreError("NO_LEADER"));
    expect((await rig.failure(answered)).error.code).toBe("NO_LEADER");
  });

  test("waits while the connection's send buffer is full, and resumes automatically", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    channel.watch(new Heard(), { windowBytes: 32 << 20 });
    await rig.quiet();
    rig.world.network.cut("server", "client");
    served[0]!.sendEvent(1_200_000);
    expect(served[0]!.outlet.writable).toBe(false);
    await rig.world.runFor(100);
    expect(served[0]!.resumed).toBe(0);
    rig.world.network.heal("server", "client");
    await rig.until(() => served[0]!.resumed > 0);
    expect(served[0]!.outlet.writable).toBe(true);
  });

  test("closes with the server's error, and ignores later calls", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const heard = new Heard();
    const stream = channel.watch(heard);
    await rig.quiet();
    served[0]!.outlet.ended(new StoreError("NO_LEADER"));
    await rig.quiet();
    expect(heard.error).toMatchObject({ code: "NO_LEADER" });
    stream.request(create);
    stream.consumed(5);
    stream.close();
    await rig.quiet();
    expect(rig.listener.connections).toBe(1);
    expect(served).toHaveLength(1);
  });

  test("receives nothing after close, and the server is notified", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const heard = new Heard();
    const stream = channel.watch(heard);
    await rig.quiet();
    stream.close();
    served[0]!.send();
    await rig.quiet();
    expect(served[0]!.closed).toBe(1);
    expect(heard).toMatchObject({ news: [], error: undefined });
  });

  test("closes with its connection, at both ends", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const heard = new Heard();
    channel.watch(heard);
    await rig.quiet();
    await rig.settle(rig.listener.close());
    await rig.quiet();
    expect(heard.error).toMatchObject({ code: "CONNECTION_LOST" });
    expect(served[0]!.closed).toBe(1);
    const late = new Heard();
    channel.watch(late);
    expect(late.error).toBeUndefined();
    await rig.quiet();
    expect(late.error).toMatchObject({ code: "CONNECTION_LOST" });
  });

  test("beyond the server's limit is rejected individually", async () => {
    const { rig, served } = await open({ maxCalls: 2 });
    const channel = await rig.channel();
    const all = [new Heard(), new Heard(), new Heard()];
    for (const heard of all) channel.watch(heard);
    await rig.quiet();
    expect(served).toHaveLength(2);
    expect(all.map(({ error }) => error?.code)).toEqual([undefined, undefined, "TOO_MANY_REQUESTS"]);
  });

  test("is closed by one watcher too many", async () => {
    const { rig, served } = await open();
    const heard = new Heard();
    const stream = (await rig.channel()).watch(heard, { windowBytes: 64 << 20 });
    for (let watchId = 0; watchId < 16_383; watchId++) stream.request(create);
    await rig.quiet();
    for (let watchId = 0; watchId < 16_383; watchId++) served[0]!.send({ created: true, watchId });
    const errors = [];
    for (const watchId of [16_383, 16_384]) {
      await rig.quiet();
      stream.request(create);
      await rig.quiet();
      errors.push(heard.error?.code);
      if (heard.error === undefined) served[0]!.send({ created: true, watchId });
    }
    expect(errors).toEqual([undefined, "TOO_MANY_REQUESTS"]);
  });

  test.each([0, -1, 1.5, 1 << 30])("a window of %d bytes is rejected before it is sent", async (windowBytes) => {
    const { rig, served } = await open();
    const heard = new Heard();
    (await rig.channel()).watch(heard, { windowBytes });
    await rig.quiet();
    expect(heard.error).toMatchObject({ code: "INVALID_REQUEST" });
    expect(served).toEqual([]);
  });
});

describe("large requests on a stream", () => {
  const withKey = (bytes: number): WatchRequest => ({ kind: "create", key: new Uint8Array(bytes).fill(1) });

  test("one above the message limit fails its stream with a specific error, and nothing else", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const [large, small] = [new Heard(), new Heard()];
    const stream = channel.watch(large);
    channel.watch(small).request(create);
    await rig.quiet();
    stream.request(withKey(3 << 20));
    await rig.quiet();
    expect(large.error).toMatchObject({ code: "REQUEST_TOO_LARGE", outcome: "rejected" });
    expect(small.error).toBeUndefined();
    expect(rig.listener.connections).toBe(1);
    expect(served.map(({ closed }) => closed)).toEqual([1, 0]);
  });

  test("many in one event loop iteration are split into frames that the server accepts", async () => {
    const { rig, served } = await open();
    const channel = await rig.channel();
    const heard = new Heard();
    const stream = channel.watch(heard);
    for (let i = 0; i < 5; i++) stream.request(create);
    for (const bytes of [120 << 10, 2_000_000, 120 << 10]) stream.request(withKey(bytes));
    await rig.quiet();
    expect(heard.error).toBeUndefined();
    expect(served[0]!.requests).toHaveLength(8);
  });
});

describe("a client that violates the protocol", () => {
  async function greeted(rig: Rig): Promise<RawConnection> {
    const raw = await rig.raw();
    raw.send([FROM_CLIENT.hello, ...encodeClientHello()]);
    await rig.until(() => raw.messages.length === 1);
    raw.messages.length = 0;
    return raw;
  }
  const stream = (number: number, window = 1_000): number[] => [
    ...[FROM_CLIENT.watch, 0, 0, 0, number, 0],
    ...[0, 0, window >> 8, window & 0xff],
  ];
  const ask = (number: number): number[] => [FROM_CLIENT.watchRequest, 0, 0, 0, number, ...encodeWatchRequest(create)];

  test.each([
    ["a number twice", [stream(1), stream(1)], "a call id that is in use"],
    ["a window of nothing", [stream(1, 0)], "a window out of bounds"],
    ["an unknown flag", [[...stream(1).slice(0, 5), 2, ...stream(1).slice(6)]], "unknown flag of a watch"],
    ["a watch cut short", [stream(1).slice(0, 9)], "a malformed watch"],
    ["a credit cut short", [[FROM_CLIENT.credit, 0, 0, 0, 1, 0]], "a malformed credit"],
    ["credit for what was never sent", [stream(1), [FROM_CLIENT.credit, 0, 0, 0, 1, 0, 0, 0, 1]], "than were sent"],
    ["a request cut short", [[FROM_CLIENT.watchRequest, 0, 0]], "a malformed watch request"],
  ])("is closed: %s", async (_, messages, reason) => {
    const { rig, served } = await open();
    const raw = await greeted(rig);
    raw.send(...messages);
    await rig.quiet();
    expect(raw.closed).toContain(reason);
    expect(served.every(({ closed }) => closed === 1)).toBe(true);
  });

  test("an undecodable request closes only its stream", async () => {
    const { rig, served } = await open();
    const raw = await greeted(rig);
    raw.send(stream(1), stream(2), [FROM_CLIENT.watchRequest, 0, 0, 0, 1, 0xc1]);
    await rig.quiet();
    expect(raw.closed).toBeUndefined();
    expect(raw.messages.map((message) => [message[0], message[4]])).toEqual([[FROM_SERVER.error, 1]]);
    expect(decodeError(raw.messages[0]!, 5).code).toBe("INVALID_REQUEST");
    expect(served.map(({ closed }) => closed)).toEqual([1, 0]);
  });

  test("that keeps sending requests without reading gets TOO_MANY_REQUESTS, on that stream only", async () => {
    const { rig, served } = await open();
    const raw = await greeted(rig);
    raw.send(stream(1, 10), stream(2));
    await rig.quiet();
    served[0]!.sendEvent(100);
    raw.messages.length = 0;
    for (let i = 0; i < 11; i++) raw.send(...Array.from({ length: 100 }, () => ask(1)));
    raw.send(ask(2));
    await rig.quiet();
    const errors = raw.messages.filter((message) => message[0] === FROM_SERVER.error);
    expect(errors.map((message) => [message[4], decodeError(message, 5).code])).toEqual([[1, "TOO_MANY_REQUESTS"]]);
    expect(served[0]!.requests).toEqual([]);
    expect(served[0]!.closed).toBe(1);
    expect(served[1]!.requests).toHaveLength(1);
  });
});
