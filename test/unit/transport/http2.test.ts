import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from "node:http2";
import { Duplex } from "node:stream";
import * as fc from "fast-check";
import { afterEach, describe, expect, test } from "vitest";
import { concatBytes, encodeUtf8, get32 } from "../../../src/base/bytes.ts";
import type { HttpExchange } from "../../../src/transport/http-exchange.ts";
import { Http2Connection, type Http2Options } from "../../../src/transport/http2/connection.ts";
import { CODE, FLAG, header, PREFACE, SETTING, settingsFrame, TYPE } from "../../../src/transport/http2/frames.ts";

/** Echoes the request once it is complete. */
function echo(exchange: HttpExchange): void {
  const parts: Uint8Array[] = [];
  exchange.onData = (bytes) => {
    parts.push(bytes.slice());
    exchange.consumed(bytes.length);
  };
  exchange.onEnd = () => {
    const { headers } = exchange.request;
    exchange.respond(200, { "x-path": exchange.request.path, "x-said": headers["x-said"] ?? "" });
    for (const part of parts) exchange.write(part);
    exchange.end({ "grpc-status": "0", "x-more": headers["x-said"] ?? "" });
  };
}

const sessions: ClientHttp2Session[] = [];
afterEach(() => {
  for (const session of sessions.splice(0)) session.destroy();
});

/** Node's client on our connection, without a socket. Both directions are split into chunks of `size`. */
function nodeClient(size: number, onBytes: (bytes: Uint8Array) => void = () => {}): ClientHttp2Session {
  const wire = new Duplex({
    read() {},
    write(chunk: Buffer, _encoding, done) {
      onBytes(new Uint8Array(chunk));
      for (let at = 0; at < chunk.length; at += size) connection.receive(new Uint8Array(chunk.subarray(at, at + size)));
      done();
    },
  });
  const connection: Http2Connection = new Http2Connection({
    remote: "",
    onRequest: echo,
    onOutput: () =>
      setImmediate(() => {
        const bytes = Buffer.concat(connection.output(1 << 20));
        for (let at = 0; at < bytes.length; at += size) wire.push(bytes.subarray(at, at + size));
      }),
  });
  const session = connect("http://127.0.0.1", { createConnection: () => wire });
  session.on("error", () => {});
  sessions.push(session);
  return session;
}

interface Answer {
  readonly headers: IncomingHttpHeaders;
  readonly trailers: IncomingHttpHeaders;
  readonly body: Uint8Array;
}

function ask(session: ClientHttp2Session, path: string, said: string, body: Uint8Array): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": "POST", ":path": path, "x-said": said });
    let headers: IncomingHttpHeaders = {};
    let trailers: IncomingHttpHeaders = {};
    const parts: Uint8Array[] = [];
    stream.on("response", (found) => {
      headers = found;
    });
    stream.on("trailers", (found) => {
      trailers = found;
    });
    stream.on("data", (part: Buffer) => parts.push(new Uint8Array(part)));
    stream.on("end", () => resolve({ headers, trailers, body: concatBytes(parts) }));
    stream.on("error", reject);
    stream.end(body);
  });
}

const frame = (type: number, flags: number, id: number, payload: Iterable<number> = []): Uint8Array => {
  const bytes = Uint8Array.from(payload);
  const whole = new Uint8Array(9 + bytes.length);
  header(whole, 0, bytes.length, type, flags, id);
  whole.set(bytes, 9);
  return whole;
};
const number = (value: number): number[] => [value >>> 24, value >>> 16, value >>> 8, value].map((byte) => byte & 0xff);
/** POST http / */
const REQUEST = [0x83, 0x86, 0x84];
const open = (id: number): Uint8Array => frame(TYPE.headers, FLAG.endHeaders, id, REQUEST);
const wholeRequest = (id: number): Uint8Array => frame(TYPE.headers, FLAG.endHeaders | FLAG.endStream, id, REQUEST);

/** A connection whose peer is scripted frame by frame. */
class Peer {
  readonly exchanges: HttpExchange[] = [];
  aborted = 0;
  readonly connection: Http2Connection;

  constructor(options: Partial<Http2Options> = {}, settings: Parameters<typeof settingsFrame>[0] = []) {
    this.connection = new Http2Connection({
      remote: "",
      onRequest: (exchange) => {
        this.exchanges.push(exchange);
        exchange.onAbort = () => {
          this.aborted += 1;
        };
      },
      onOutput: () => {},
      ...options,
    });
    this.send(encodeUtf8(PREFACE), settingsFrame(settings));
    this.read();
  }

  send(...frames: readonly Uint8Array[]): void {
    for (const bytes of frames) this.connection.receive(bytes);
  }

  /** The frames that are ready to send: type, stream and payload. */
  read(capacity: number = 1 << 20): { type: number; flags: number; id: number; payload: Uint8Array }[] {
    const bytes = concatBytes(this.connection.output(capacity));
    const frames = [];
    for (let at = 0; at < bytes.length;) {
      const end = at + 9 + (get32(bytes, at) >>> 8);
      frames.push({
        type: bytes[at + 3]!,
        flags: bytes[at + 4]!,
        id: get32(bytes, at + 5),
        payload: bytes.slice(at + 9, end),
      });
      at = end;
    }
    return frames;
  }

  /** One line for each RST_STREAM or GOAWAY sent: "reset 1: 8", "good-bye 11: reason". */
  ends(): string[] {
    return this.read().flatMap(({ type, id, payload }) => {
      if (type === TYPE.reset) return [`reset ${id}: ${get32(payload, 0)}`];
      if (type !== TYPE.goAway) return [];
      return [`good-bye ${get32(payload, 4)}: ${Buffer.from(payload.subarray(8)).toString()}`];
    });
  }
}

describe("HTTP/2 with Node's client", () => {
  test("requests and responses of any size arrive whole, wherever their bytes are split", async () => {
    const text = fc.string({ unit: fc.constantFrom(..."abcXYZ019 -_;,~%{}\"'"), maxLength: 60 }).map((s) => s.trim());
    const request = fc.record({
      path: fc.webPath().map((path) => path || "/"),
      said: text,
      pieces: fc.nat(50),
    });
    const cuts = fc.oneof(fc.integer({ min: 9, max: 100 }), fc.integer({ min: 1_000, max: 70_000 }));
    await fc.assert(
      fc.property(fc.array(request, { minLength: 1, maxLength: 8 }), cuts, async (requests, size) => {
        const session = nodeClient(size);
        await Promise.all(
          requests.map(async ({ path, said, pieces }) => {
            const body = new Uint8Array(Math.min(pieces * size, 100_000)).fill(pieces);
            const answer = await ask(session, path, said, body);
            expect(answer.headers).toMatchObject({ ":status": 200, "x-path": path, "x-said": said });
            expect(answer.trailers).toMatchObject({ "grpc-status": "0", "x-more": said });
            expect(Buffer.compare(answer.body, body)).toBe(0);
          }),
        );
        session.destroy();
      }),
      { numRuns: 12 },
    );
  });

  test("splitting the input at any position changes nothing", async () => {
    const sent: Uint8Array[] = [];
    const session = nodeClient(1 << 20, (bytes) => sent.push(bytes));
    await Promise.all(["/a", "/b", "/a"].map((path) => ask(session, path, "hello", encodeUtf8(path))));
    const all = concatBytes(sent);
    const answer = (pieces: readonly Uint8Array[]): string => {
      const connection = new Http2Connection({ remote: "", onRequest: echo, onOutput: () => {} });
      for (const piece of pieces) connection.receive(piece);
      return Buffer.concat(connection.output(1 << 20)).toString("hex");
    };
    const whole = answer([all]);
    expect(whole).toContain(Buffer.from("hello").toString("hex"));
    for (let at = 0; at <= all.length; at++) expect(answer([all.subarray(0, at), all.subarray(at)])).toBe(whole);
    expect(answer([...all].map((byte) => Uint8Array.of(byte)))).toBe(whole);
  });
});

describe("streams of an HTTP/2 connection", () => {
  test("an event overtakes a large list, and the list continues", () => {
    const peer = new Peer({}, [[SETTING.windowBytes, 2 ** 31 - 1]]);
    peer.send(frame(TYPE.window, 0, 0, number(2 ** 31 - 1 - 65_535)), open(1), wholeRequest(3));
    const [watch, list] = peer.exchanges;
    watch!.respond(200, {});
    list!.write(new Uint8Array(20 << 20));
    list!.end();
    let sent = 0;
    const bodies = (): number[] =>
      peer.read(256 << 10).flatMap(({ type, id, payload }) => {
        if (type !== TYPE.data) return [];
        sent += payload.length;
        return [id];
      });
    expect(bodies()).toEqual(Array.from({ length: 17 }, () => 3));
    watch!.write(Uint8Array.of(1));
    expect(bodies().slice(0, 2)).toEqual([1, 3]);
    while (bodies().length > 0);
    expect(sent).toBe((20 << 20) + 1);
  });

  test("sends nothing beyond either window, and a slow reader causes backpressure on the writer", () => {
    const peer = new Peer({}, [[SETTING.windowBytes, 10]]);
    peer.send(wholeRequest(1), wholeRequest(3));
    const sizes = (): number[][] =>
      peer.read().flatMap(({ type, id, payload }) => (type === TYPE.data ? [[id, payload.length]] : []));
    const [small, large] = peer.exchanges;
    let told = 0;
    large!.onWritable = () => {
      told += 1;
    };
    small!.write(new Uint8Array(20));
    small!.end();
    large!.write(new Uint8Array(200_000));
    expect([small!.writable, large!.writable, large!.bufferedBytes]).toEqual([false, false, 200_000]);
    expect(sizes()).toEqual([
      [1, 10],
      [3, 10],
    ]);
    expect(sizes()).toEqual([]);
    peer.send(frame(TYPE.window, 0, 1, number(100)), frame(TYPE.window, 0, 3, number(199_000)));
    const after = sizes();
    expect(after[0]).toEqual([1, 10]);
    expect(after.reduce((sum, [, size]) => sum + size!, 0)).toBe(65_535 - 20);
    expect([large!.writable, told]).toEqual([false, 0]);
    peer.send(frame(TYPE.window, 0, 0, number(100_000)));
    sizes();
    expect([large!.writable, told]).toEqual([true, 1]);
  });

  test("grants window only for consumed bytes", () => {
    const peer = new Peer();
    peer.send(open(1));
    const part = frame(TYPE.data, 0, 1, new Uint8Array(16 << 10));
    for (let i = 0; i < 100; i++) peer.send(part);
    expect(peer.read()).toEqual([]);
    peer.exchanges[0]!.consumed(1 << 30);
    expect(peer.read()).toMatchObject([{ type: TYPE.window, id: 1, payload: Uint8Array.from(number(100 << 14)) }]);
    for (let i = 0; i < 129; i++) peer.send(part);
    expect(peer.ends()).toEqual([`reset 1: ${CODE.flowControl}`]);
    expect(peer.aborted).toBe(1);
  });

  test("an early response stops the request body, and tolerates data already in flight", () => {
    const peer = new Peer();
    peer.send(open(1));
    peer.exchanges[0]!.respond(200, {});
    peer.exchanges[0]!.end();
    expect(peer.read().map(({ type, flags }) => [type, flags])).toEqual([
      [TYPE.headers, FLAG.endHeaders | FLAG.endStream],
      [TYPE.reset, 0],
    ]);
    peer.send(frame(TYPE.data, FLAG.endStream, 1, [1]), wholeRequest(3));
    expect(peer.exchanges).toHaveLength(2);
    expect(peer.aborted).toBe(0);
  });

  test("a malformed priority resets the stream and aborts its handler", () => {
    const peer = new Peer();
    peer.send(open(1), frame(TYPE.priority, 0, 1, [1]));
    expect([peer.ends(), peer.aborted]).toEqual([[`reset 1: ${CODE.frameSize}`], 1]);
  });

  test("several values of one name are joined, whatever the name", () => {
    const peer = new Peer();
    const names = ["a", "cookie", "constructor"];
    const fields = [1, 2].flatMap((value) =>
      names.flatMap((name) => [0, name.length, ...encodeUtf8(name), 1, 0x30 + value]),
    );
    peer.send(frame(TYPE.headers, FLAG.endHeaders, 1, [...REQUEST, ...fields]));
    expect(peer.exchanges[0]!.request.headers).toEqual({ a: "1, 2", cookie: "1; 2", constructor: "1, 2" });
  });

  test("a handler that throws resets only its stream", () => {
    const peer = new Peer();
    peer.send(open(1), open(3));
    peer.exchanges[0]!.onData = () => {
      throw new Error("a bug");
    };
    peer.send(frame(TYPE.data, 0, 1, [1]));
    expect(peer.ends()).toEqual([`reset 1: ${CODE.internal}`]);
    expect(peer.connection.isOver).toBe(false);
  });

  test("closing accepts requests until the client has read the first GOAWAY, and completes them", () => {
    const peer = new Peer();
    peer.connection.close("the member is stopping");
    const [first, ping] = peer.read();
    expect([first!.type, get32(first!.payload, 0), ping!.type]).toEqual([TYPE.goAway, 2 ** 31 - 1, TYPE.ping]);
    // The ack of an earlier keep-alive proves nothing.
    peer.send(frame(TYPE.ping, FLAG.ack, 0, new Uint8Array(8)), wholeRequest(1));
    peer.send(frame(TYPE.ping, FLAG.ack, 0, ping!.payload), wholeRequest(3));
    expect(peer.read().map(({ type, payload }) => [type, get32(payload, 0)])).toEqual([[TYPE.goAway, 1]]);
    expect([peer.exchanges.length, peer.connection.isOver]).toEqual([1, false]);
    peer.exchanges[0]!.end();
    expect(peer.read()).toMatchObject([{ type: TYPE.headers, id: 1 }]);
    expect(peer.connection.isOver).toBe(true);
  });

  test("an idle connection stays open as long as its pings are acknowledged within two hours", () => {
    const peer = new Peer();
    const beats = (count: number): void => {
      for (let i = 0; i < count; i++) peer.connection.tick();
    };
    for (let i = 0; i < 100; i++) {
      beats(30);
      expect(peer.read()).toMatchObject([{ type: TYPE.ping, flags: 0 }]);
      beats(10);
      peer.send(frame(TYPE.ping, FLAG.ack, 0, new Uint8Array(8)));
    }
    peer.send(open(1));
    beats(7_220);
    expect(peer.ends()).toEqual([]);
    beats(1);
    expect(peer.ends()).toEqual([`good-bye ${CODE.none}: ping timed out`]);
    expect(peer.aborted).toBe(1);
  });
});

describe("hostile input to an HTTP/2 connection", () => {
  const many = (count: number, bytes: Uint8Array): Uint8Array[] => Array.from({ length: count }, () => bytes);
  const half = frame(TYPE.headers, 0, 3, REQUEST);

  test.each<[string, readonly Uint8Array[], number]>([
    ["a frame that is too large", [frame(TYPE.data, 0, 1, new Uint8Array((16 << 10) + 1)).subarray(0, 9)], 6],
    ["a ping of another length", [frame(TYPE.ping, 0, 0, [1])], 6],
    ["settings of another length", [frame(TYPE.settings, 0, 0, [1])], 6],
    ["a frame inside a header block", [half, frame(TYPE.ping, 0, 0, new Uint8Array(8))], 1],
    ["a body without a request", [frame(TYPE.data, 0, 3, [1])], 1],
    ["a stream that was passed over", [wholeRequest(5), wholeRequest(3)], 1],
    ["more padding than frame", [frame(TYPE.data, FLAG.padded, 1, [9, 1])], 1],
    ["headers that cannot be decoded", [frame(TYPE.headers, FLAG.endHeaders, 3, [0xff, 0xff])], 9],
    ["a window that overflows", [frame(TYPE.window, 0, 0, number(2 ** 31 - 1))], 3],
    ["empty parts of headers without an end", [half, ...many(10_001, frame(TYPE.continuation, 0, 3))], 11],
    ["large headers without an end", [half, ...many(5, frame(TYPE.continuation, 0, 3, new Uint8Array(16 << 10)))], 11],
    ["ten thousand pings a second", many(10_001, frame(TYPE.ping, 0, 0, new Uint8Array(8))), 11],
    ["a hundred settings a second", many(101, settingsFrame([[SETTING.windowBytes, 1]])), 11],
    ["ten thousand empty parts of a body", many(10_001, frame(TYPE.data, 0, 1)), 11],
  ])("%s closes the connection", (_what, frames, code) => {
    const peer = new Peer();
    peer.send(open(1), ...frames);
    expect(peer.ends()).toEqual([expect.stringMatching(`^good-bye ${code}: .`)]);
    expect([peer.connection.isOver, peer.aborted]).toEqual([true, peer.exchanges.length]);
    peer.send(wholeRequest(101));
    expect(peer.read()).toEqual([]);
  });

  test("busy clients may cancel thousands of calls a second; beyond that it is an attack", () => {
    const peer = new Peer();
    let id = 1;
    const cancel = (count: number): void => {
      for (; count > 0; count--, id += 2) peer.send(wholeRequest(id), frame(TYPE.reset, 0, id, number(8)));
    };
    for (let second = 0; second < 3; second++) {
      cancel(9_000);
      peer.connection.tick();
    }
    expect([peer.aborted, peer.connection.isOver]).toEqual([27_000, false]);
    cancel(10_001);
    expect(peer.ends()).toEqual([`good-bye ${CODE.calm}: too many frames without a request`]);
  });

  test("a header compression bomb resets only its stream", () => {
    const peer = new Peer();
    const bomb = [...REQUEST, 0x40, 1, 0x61, 0x7f, ...[0x81, 0x1e], ...new Uint8Array(4_000).fill(0x62)];
    const use = new Uint8Array(10_000).fill(0xbe);
    peer.send(frame(TYPE.headers, FLAG.endHeaders, 1, [...bomb, ...use]), wholeRequest(3));
    expect(peer.ends()).toEqual([`reset 1: ${CODE.calm}`]);
    expect(peer.exchanges).toHaveLength(1);
  });

  test("the settings announce no stream limit, at which a client would wait forever", () => {
    const [settings] = new Http2Connection({ remote: "", onRequest() {}, onOutput() {} }).output(0);
    const names = [];
    for (let at = 9; at < 9 + (get32(settings!, 0) >>> 8); at += 6) names.push(settings![at + 1]);
    expect(names).toEqual([SETTING.windowBytes, SETTING.headerBytes]);
    const peer = new Peer();
    for (let i = 0; i < 16_385; i++) peer.send(open(2 * i + 1));
    expect([peer.ends(), peer.exchanges.length]).toEqual([[], 16_385]);
  });

  test("a client may send a ping after each response, however many it gets in a second", () => {
    const peer = new Peer({ onRequest: echo });
    const ping = frame(TYPE.ping, 0, 0, new Uint8Array(8));
    for (let id = 1; id < 24_000; id += 2) {
      peer.send(open(id), frame(TYPE.data, FLAG.endStream, id, [1]));
      peer.connection.output(1 << 20);
      peer.send(ping);
    }
    expect(peer.ends()).toEqual([]);
  });

  test("a larger initial window wakes blocked streams at once, or at the next tick after many changes", () => {
    const peer = new Peer({}, [[SETTING.windowBytes, 0]]);
    for (let i = 0; i < 1_000; i++) peer.send(wholeRequest(2 * i + 1));
    peer.exchanges[0]!.write(new Uint8Array(100));
    const sent = (): number =>
      peer.read().reduce((sum, { type, payload }) => sum + (type === TYPE.data ? payload.length : 0), 0);
    expect(sent()).toBe(0);
    const widened = Array.from({ length: 6 }, (_, i) => {
      peer.send(settingsFrame([[SETTING.windowBytes, i + 1]]));
      return sent();
    });
    expect(widened).toEqual([1, 1, 1, 1, 0, 0]);
    peer.connection.tick();
    expect(sent()).toBe(2);
  });

  test("a stalled reader uses bounded memory", () => {
    const stuck = new Peer({ backlogBytes: 1 << 20 });
    stuck.send(wholeRequest(1));
    while (!stuck.connection.isOver) stuck.exchanges[0]!.write(new Uint8Array(1 << 16));
    expect(stuck.ends()).toEqual([expect.stringMatching("bytes are queued for sending")]);
    const deaf = new Peer();
    for (let i = 0; i < 10_001; i++) {
      deaf.send(frame(TYPE.ping, 0, 0, new Uint8Array(8)));
      if (i % 1_000 === 0) deaf.connection.tick();
    }
    expect(deaf.ends()).toEqual([expect.stringMatching("has stopped reading")]);
  });

  test.each([
    ["no path", [0x83, 0x86]],
    ["a method twice", [...REQUEST, 0x83]],
    ["a pseudo-header behind a header", [0x83, 0x86, 0x0f, 4, 1, 0x61, 0x84]],
    ["a name in capitals", [...REQUEST, 0, 1, 0x41, 1, 0x61]],
    ["a line break in a value", [...REQUEST, 0, 1, 0x61, 2, 0x61, 0x0a]],
  ])("a request with %s is reset, and others continue", (_what, block) => {
    const peer = new Peer();
    peer.send(frame(TYPE.headers, FLAG.endHeaders, 1, block), wholeRequest(3));
    expect(peer.ends()).toEqual([`reset 1: ${CODE.protocol}`]);
    expect(peer.exchanges).toHaveLength(1);
  });
});
