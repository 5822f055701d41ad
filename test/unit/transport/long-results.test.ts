/** Results with many key-values do not block the application's event loop. On virtual time. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { NO_LEASE, type Revision, revision } from "../../../src/base/ids.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import { chunksIn, keyValuesOf, listsOf, withKeyValues } from "../../../src/protocol/chunked-results.ts";
import { encodeClientHello, encodeResponse } from "../../../src/protocol/codec.ts";
import { decodeInSteps } from "../../../src/protocol/etcd/chunks.ts";
import type { Codec } from "../../../src/protocol/etcd/message.ts";
import { CALLS } from "../../../src/protocol/etcd/messages.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { RangeResult, Response, Result } from "../../../src/protocol/responses.ts";
import { StoredKeyValue } from "../../../src/protocol/stored-key-value.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { CHUNK_WINDOW_BYTES, ChunkDecoder } from "../../../src/transport/channel/chunk-decoder.ts";
import { FROM_CLIENT, FROM_SERVER } from "../../../src/transport/channel/client-wire.ts";
import {
  CONVERTED_AT_ONCE_MAX,
  SlicedDecoder,
  UNDECODED_BYTES_MAX,
} from "../../../src/transport/channel/long-results.ts";
import { PortChannels } from "../../../src/transport/channel/port-channel.ts";
import type { ToListener } from "../../../src/transport/channel/port-messages.ts";
import { ResultWindow } from "../../../src/transport/channel/result-window.ts";
import { Rig, type RigOptions, responseOf, STAMP } from "../../support/client-rig.ts";
import { failure } from "../../support/failure.ts";

const at = revision(5);
const KVS: readonly KeyValue[] = Array.from({ length: 4 * CONVERTED_AT_ONCE_MAX }, (_, i) => ({
  key: encodeUtf8(`k${i}`),
  createRevision: at,
  modRevision: at,
  version: i + 1,
  value: encodeUtf8("a value of 19 bytes"),
  lease: NO_LEASE,
}));
const ALL = { key: encodeUtf8("a"), rangeEnd: encodeUtf8("z") };
const GET: Request = { kind: "range", ...ALL };
const DELETE: Request = { kind: "deleteRange", ...ALL, prevKv: true };
const RANGE: RangeResult = { kind: "range", revision: at, count: 9_999, more: true, kvs: KVS };
const DELETED: Result = { kind: "deleteRange", revision: at, deleted: KVS.length, prevKvs: KVS };
const TXN: Result = { kind: "txn", revision: at, succeeded: true, results: [RANGE, { ...RANGE, kvs: [] }, DELETED] };
/** Five times the window. */
const HUGE: RangeResult = { ...RANGE, kvs: Array(2_000).fill({ ...KVS[0], value: new Uint8Array(10_000).fill(7) }) };
const SHORT: RangeResult = { ...RANGE, kvs: KVS.slice(0, 1) };
const timeoutMs = 60_000;

/** `toEqual` takes seconds for so many objects. */
const shown = (result: Result): string =>
  JSON.stringify(result, function (this: Record<string, unknown>, name, value) {
    const own = this[name];
    if (own instanceof Uint8Array) return Buffer.from(own).toString("base64");
    return own instanceof StoredKeyValue ? { ...own } : typeof own === "bigint" ? `${own}` : value;
  });

/** Each look at this clock takes 3 ms, so a slice has room for one chunk. */
function slow(real: Clock): Clock {
  let looks = 0;
  const now = (): number => real.now() + 3 * looks++;
  return new Proxy<Clock>(real, { get: (_, name: keyof Clock) => (name === "now" ? now : real[name]?.bind(real)) });
}

describe("over a WebSocket", () => {
  async function open(options: RigOptions = {}) {
    const rig = await Rig.open(options);
    const channel = await rig.channel();
    /** The member responds to all these calls at once. */
    const call = async (request: Request, results: readonly Result[], signal?: AbortSignal) => {
      const calls = results.map(() => channel.call(request, { timeoutMs, signal }));
      await rig.until(() => rig.held.length === results.length);
      for (const [i, held] of rig.held.splice(0).entries()) held.resolve(responseOf(results[i]!));
      return calls;
    };
    const chunkBytes = (): number =>
      rig.sentByServer.reduce((sum, frame) => sum + (frame[4] === FROM_SERVER.chunk ? frame.length : 0), 0);
    return { rig, channel, call, chunkBytes };
  }

  test.each([RANGE, DELETED, TXN, HUGE])("a long $kind arrives in chunks", async (result) => {
    const { rig, call, chunkBytes } = await open();
    const [responding] = await call(GET, [result]);
    expect(shown((await rig.settle(responding!)).result) === shown(result)).toBe(true);
    expect(chunkBytes()).toBeGreaterThan(100_000);
    expect(Math.max(...rig.sentByServer.map(({ length }) => length))).toBeLessThanOrEqual(64 << 10);
  });

  test("a short response waits behind one window of chunks at most", async () => {
    const { rig, call, chunkBytes } = await open();
    const [long, short] = await call(GET, [HUGE, SHORT]);
    await rig.until(() => rig.sentByServer.at(-1)![4] === FROM_SERVER.response);
    expect(chunkBytes()).toBeLessThan(1.01 * CHUNK_WINDOW_BYTES);
    expect(await rig.settle(Promise.race([long!.then(() => "long"), short!.then(() => "short")]))).toBe("short");
    await rig.settle(long!);
  });

  test("the long result of a lock's read waits behind no other result, and is decoded in slices", async () => {
    const { rig, channel, chunkBytes } = await open({
      handle: async ({ kind }) => responseOf(kind === "txn" ? TXN : HUGE),
    });
    const others = [GET, GET].map((request) => channel.call(request, { timeoutMs }));
    await rig.until(() => chunkBytes() > 0);
    const read: Request = { kind: "txn", compare: [], success: [GET], failure: [] } as Request;
    const { result } = await rig.settle(channel.call(read, { timeoutMs, isForLock: true }));
    expect(chunkBytes()).toBeLessThan(3 * CHUNK_WINDOW_BYTES);
    expect(shown(result) === shown(TXN)).toBe(true);
    expect(keyValuesOf(listsOf(result)[0]!)[0]).toBeInstanceOf(StoredKeyValue);
    await rig.settle(Promise.all(others));
  });

  test("reads that find the queue full start over in their order, and none is rejected", async () => {
    let reads = 0;
    const handle = async () => {
      reads += 1;
      return responseOf(HUGE);
    };
    const { rig, channel } = await open({ rejectBacklogBytes: 2 * CHUNK_WINDOW_BYTES, handle });
    const finished: number[] = [];
    const loop = async (name: number): Promise<void> => {
      for (let i = 0; i < 2; i++) await channel.call(GET, { timeoutMs }).then(() => finished.push(name));
    };
    await rig.settle(Promise.all([0, 1, 2].map(loop)));
    expect(finished).toEqual([0, 1, 2, 0, 1, 2]);
    expect(reads).toBeGreaterThan(finished.length);
  });

  test("if more reads arrive than the link carries, most of what it carries returns", async () => {
    // 1 MB, so the link carries two thirds of the reads.
    const result = { ...HUGE, kvs: HUGE.kvs.slice(0, 100) };
    const { rig, channel } = await open({
      rejectBacklogBytes: CHUNK_WINDOW_BYTES,
      handle: async () => responseOf(result),
    });
    rig.world.network.throttle("server", "client", 3.3e6);
    const calls = [];
    for (; calls.length < 110; await rig.world.runFor(200))
      calls.push(
        channel.call(GET, { timeoutMs: 5_000 }).then(
          () => 1,
          () => 0,
        ),
      );
    const returned = await rig.settle(Promise.all(calls));
    expect(returned.slice(60, 90).reduce((a, b) => a + b)).toBeGreaterThanOrEqual(15);
  });

  test("a cancelled result stops, and frees the window for the next", async () => {
    const { rig, call, chunkBytes } = await open();
    const controller = new AbortController();
    const [cancelled] = await call(GET, [HUGE], controller.signal);
    controller.abort();
    expect(await failure(cancelled!)).toMatchObject({ code: "CANCELLED" });
    await rig.quiet();
    expect(chunkBytes()).toBeLessThan(3 * CHUNK_WINDOW_BYTES);
    const [next] = await call(GET, [HUGE]);
    expect((await rig.settle(next!)).result).toHaveProperty("kvs.length", HUGE.kvs.length);
  });

  test.each([true, false])("a call that times out gets no more chunks (its result has begun: %s)", async (hasBegun) => {
    const { rig, channel, chunkBytes } = await open();
    const failing = failure(channel.call(GET, { timeoutMs: 1_000 }));
    await rig.until(() => rig.held.length === 1);
    // The client waits 200 ms longer than the member.
    await rig.world.runFor(hasBegun ? 1_197 : 1_300);
    rig.held[0]!.resolve(responseOf({ ...HUGE, kvs: Array(10).fill(HUGE.kvs).flat() }));
    expect(await rig.settle(failing)).toMatchObject({ code: "TIMEOUT" });
    await rig.world.runFor(1_000);
    expect(chunkBytes() > 0).toBe(hasBegun);
    expect(chunkBytes()).toBeLessThan(10 * CHUNK_WINDOW_BYTES);
  });

  test("a member that closes sends the rest of a write's result, and drops those of reads", async () => {
    const { rig, call, chunkBytes } = await open();
    const failing = (await call(GET, [HUGE])).map(failure);
    const [responding] = await call(DELETE, [{ ...DELETED, prevKvs: HUGE.kvs } as Result]);
    await rig.until(() => chunkBytes() > 0);
    void rig.listener.close();
    expect((await rig.settle(responding!)).result).toHaveProperty("prevKvs.length", HUGE.kvs.length);
    expect(await rig.settle(failing[0]!)).toMatchObject({ code: "CONNECTION_LOST", outcome: "rejected" });
  });

  test.each([
    [DELETE, "unknown"],
    [GET, "rejected"],
  ] as const)(
    "a connection that breaks between two chunks gives no part of the result (%#)",
    async (request, outcome) => {
      const { rig, call, chunkBytes } = await open();
      const [responding] = await call(request, [
        request === GET ? HUGE : ({ ...DELETED, prevKvs: HUGE.kvs } as Result),
      ]);
      // By then, the client has returned credit for some chunks.
      await rig.until(() => chunkBytes() > 1.5 * CHUNK_WINDOW_BYTES);
      rig.world.network.crash("server");
      expect(await rig.settle(failure(responding!))).toMatchObject({ code: "CONNECTION_LOST", outcome });
    },
  );

  test("the chunks count against `maxReceiveBytes`, and fail only their call", async () => {
    const rig = await Rig.open({ handle: async () => responseOf(HUGE) });
    const channel = await rig.channel({ maxReceiveBytes: 1 << 20 });
    for (const request of [GET, GET]) {
      expect((await rig.failure(channel.call(request, { timeoutMs }))).error.code).toBe("RESPONSE_TOO_LARGE");
    }
  });

  test("credit for chunks that were not sent ends the connection", async () => {
    const rig = await Rig.open();
    const raw = await rig.raw();
    raw.send([FROM_CLIENT.hello, ...encodeClientHello(2, 1_000)], [FROM_CLIENT.chunkCredit, 0, 0, 0, 1]);
    await rig.until(() => raw.closed !== undefined);
    expect(raw.closed).toContain("credit");
  });

  test("a malformed key-value in a later chunk ends the call and the connection", async () => {
    const { rig, channel, call } = await open();
    const malformed = { ...KVS[0]!, modRevision: -1 as Revision };
    const [responding] = await call(DELETE, [{ ...DELETED, prevKvs: [...KVS, malformed] } as Result]);
    expect(await rig.settle(failure(responding!))).toMatchObject({
      code: "CONNECTION_LOST",
      outcome: "unknown",
      message: expect.stringContaining("malformed response"),
    });
    await rig.settle(channel.closed);
  });
});

test("a window fills over several iterations of the event loop", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const window = new ResultWindow(CHUNK_WINDOW_BYTES, world.clock);
  window.send({ result: HUGE, sendChunk() {}, finish() {} });
  expect(window.usedBytes).toBeLessThan(CHUNK_WINDOW_BYTES / 3);
  await world.runFor(10);
  expect(window.usedBytes / CHUNK_WINDOW_BYTES).toBeCloseTo(1, 1);
});

test("a window sends the newest result first while the oldest is late, and interrupts none", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const window = new ResultWindow(20_000, world.clock);
  const finished: string[] = [];
  const send = (name: string, lateInMs: number) =>
    window.send({
      result: { ...HUGE, kvs: HUGE.kvs.slice(0, 20) },
      lateAt: world.clock.now() + lateInMs,
      sendChunk: (_, { size }) => void world.clock.after(100, () => window.release(size)),
      finish: () => finished.push(name),
    });
  for (const name of ["begun", "late", "late too"]) send(name, 50);
  await world.runFor(60);
  send("new", 10_000);
  await world.runFor(5_000);
  expect(finished).toEqual(["begun", "new", "late too", "late"]);
});

describe("the decoder of a connection", () => {
  function open() {
    const world = new SimulatedWorld({ seed: 1 });
    const credits: number[] = [];
    return { world, credits, decoder: new ChunkDecoder(slow(world.clock), (bytes) => credits.push(bytes)) };
  }

  test("decodes in slices, and lets only one result arrive ahead of that", async () => {
    const { world, credits, decoder } = open();
    const add = (call: number) => {
      for (const chunk of chunksIn(HUGE)) decoder.add(call, 0, chunk.keyValues, Infinity);
      return decoder.complete(call, responseOf({ ...HUGE, kvs: [] }))!;
    };
    const first = add(2);
    const { length } = credits;
    expect([decoder.isIdle, length > 15]).toEqual([false, true]);
    const second = add(4);
    expect(credits).toHaveLength(length);
    for (const { result } of await world.settle(Promise.all([first, second]))) {
      expect(result).toHaveProperty("kvs.length", HUGE.kvs.length);
    }
    expect(credits.length).toBeGreaterThanOrEqual(2 * length);
  });

  test.each([RANGE, DELETED, TXN])("cuts a long $kind that has no chunks", async (result) => {
    const { world, decoder } = open();
    const message = new Uint8Array(encodeResponse(responseOf(result), STAMP));
    const decoding = decoder.complete(2, decoder.cut(2, message, 0, STAMP))!;
    expect(decoder.isIdle).toBe(false);
    expect(shown((await world.settle(decoding)).result) === shown(result)).toBe(true);
    expect(() => decoder.cut(4, message.subarray(0, -1), 0, STAMP)).toThrow(RangeError);
  });
});

describe("over gRPC", () => {
  const NESTED: Result = { ...TXN, results: [{ kind: "put", revision: at, prevKv: KVS[1] }, TXN, RANGE] } as Result;

  test.each([RANGE, DELETED, TXN, NESTED])("a long $kind is decoded in slices", async (result) => {
    const world = new SimulatedWorld({ seed: 1 });
    const codec = CALLS[result.kind as "txn"].response as Codec<Response>;
    const message = codec.encode(responseOf(result));
    expect([...decodeInSteps(codec, message, result.kind)].length).toBeGreaterThan(10);
    const steps = decodeInSteps(codec, message, result.kind);
    const decoding = new SlicedDecoder(slow(world.clock)).decode(steps, message.length);
    const [got, wanted] = [(await world.settle(decoding)).result, codec.decode(message).result];
    const stored = withKeyValues(wanted, (list) => keyValuesOf(list).map((kv) => new StoredKeyValue(kv)));
    expect(shown(got) === shown(stored)).toBe(true);
  });

  test("beyond a limit, a long response is decoded at once, so that none piles up", async () => {
    const world = new SimulatedWorld({ seed: 1 });
    const [decoder, message] = [new SlicedDecoder(slow(world.clock)), new Uint8Array(1 << 20)];
    const decoding = [true, false].map((acceptsMore) => {
      const one = decoder.decode([undefined].values(), UNDECODED_BYTES_MAX / 2);
      expect(decoder.accepts(message)).toBe(acceptsMore);
      return one;
    });
    await world.settle(Promise.all(decoding));
    expect(decoder.accepts(message)).toBe(true);
  });
});

describe("from a member's thread", () => {
  /** The long result of one call arrives, and then the short one of another. */
  function open(window: "large" | "write") {
    const world = new SimulatedWorld({ seed: 1 });
    const sent: ToListener[] = [];
    const channels = new PortChannels({ memberId: STAMP.memberId, clock: world.clock, send: (one) => sent.push(one) });
    const channel = channels.open(undefined);
    const request = window === "write" ? DELETE : GET;
    const [long, short] = [channel.call(request, { timeoutMs }), channel.call(request, { timeoutMs })];
    const calls = sent.filter((message) => message[0] === "call");
    const chunks = [...chunksIn(RANGE)];
    for (const { count, keyValues: bytes } of chunks) {
      channels.receive(["part", calls[0]![1], calls[0]![2], window, { list: 0, count, bytes }]);
    }
    for (const [, id, number, body, , , kind] of calls) {
      const rest = encodeResponse(responseOf({ ...RANGE, kvs: [] })).slice();
      channels.receive(["response", id, number, body.length, rest, kind]);
    }
    return { world, sent, channels, long, short, chunks };
  }

  test.each(["large", "write"] as const)("each iteration decodes and frees a part of the %s window", async (window) => {
    const { world, sent, long, short, chunks } = open(window);
    const sizeOf = (): number => chunks.reduce((sum, chunk) => sum + (chunk.bytes.length === 0 ? chunk.size : 0), 0);
    // The response of another call does not wait.
    await short;
    expect(sizeOf()).toBe(chunks[0]!.size);
    const returned = (): number => sent.reduce((sum, one) => sum + (one[0] === "partArrived" ? one[2] : 0), 0);
    await world.until(() => returned() > 0, timeoutMs);
    expect(returned()).toBeLessThanOrEqual(sizeOf());
    expect(chunks.at(-1)!.bytes.length).toBeGreaterThan(0);
    expect(shown((await world.settle(long)).result)).toBe(shown(RANGE));
    expect(await world.until(() => returned() === sizeOf(), timeoutMs)).toBe(true);
  });

  test("the result of a write is not lost if the member stops before it is decoded", async () => {
    const { channels, long } = open("write");
    channels.stop();
    expect(shown((await long).result)).toBe(shown(RANGE));
  });
});
