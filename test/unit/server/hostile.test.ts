/**
 * One caller of a real member misbehaves, while another works on its own connection. Each test ends with a write by the
 * other caller, and expects its event on a watch that was opened before all tests.
 *
 * @module-tag slow
 */
import { connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { FLAG, frameOf, header, PREFACE, SETTING, settingsFrame, TYPE } from "../../../src/transport/http2/frames.ts";
import { GrpcClient, type Json } from "../../support/grpc-client.ts";
import { openNode } from "../../support/node.ts";

const KEY = Buffer.from("beat").toString("base64");
const CANCEL = 8;
/** The largest HTTP/2 flow control window. */
const LARGEST = 2 ** 31 - 1;

const member = await openNode({}, afterAll);
const port = Number(new URL(member.clientUrl!).port);
const other = new GrpcClient(`127.0.0.1:${port}`);
afterAll(() => other[Symbol.dispose]());
const watch = other.stream("/etcdserverpb.Watch/Watch", ["WatchRequest", "WatchResponse"]);
const events: AsyncIterator<Json> = watch[Symbol.asyncIterator]();

beforeAll(async () => {
  watch.write({ create_request: { key: KEY } });
  expect((await events.next()).value).toMatchObject({ created: true });
});

afterEach(async () => {
  const { header } = await other.call("/etcdserverpb.KV/Put", ["PutRequest", "PutResponse"], { key: KEY });
  const { value } = await events.next();
  expect(value).toMatchObject({ events: [{ kv: { mod_revision: (header as Json).revision } }] });
});

function open(...first: readonly Uint8Array[]): Socket {
  const socket = connect(port, "127.0.0.1");
  socket.on("error", () => {});
  for (const bytes of first) socket.write(bytes);
  return socket;
}

/** Everything that the member sends until it closes the connection. */
async function readUntilClosed(socket: Socket): Promise<string> {
  let text = "";
  socket.setEncoding("latin1").on("data", (chunk: string) => {
    text += chunk;
  });
  await new Promise((resolve) => socket.once("close", resolve));
  return text;
}

const GREETING = Buffer.concat([Buffer.from(PREFACE), settingsFrame([])]);

function frame(type: number, flags: number, id: number, payload: Uint8Array): Uint8Array {
  const whole = new Uint8Array(9 + payload.length);
  header(whole, 0, payload.length, type, flags, id);
  whole.set(payload, 9);
  return whole;
}

/** The headers of a gRPC call, uncompressed. */
function call(id: number, path: string, flags = 0): Uint8Array {
  const field = (name: readonly number[], value: string): number[] => [...name, value.length, ...Buffer.from(value)];
  const fields = [0x83, 0x86, ...field([0x04], path), ...field([0x0f, 16], "application/grpc")];
  return frame(TYPE.headers, FLAG.endHeaders | flags, id, Uint8Array.from(fields));
}

const times = (count: number, make: (i: number) => Uint8Array): Uint8Array =>
  Buffer.concat(Array.from({ length: count }, (_, i) => make(i)));

test("thousands of immediately cancelled calls affect at most their own connection", async () => {
  const calls = times(10_001, (i) =>
    Buffer.concat([call(2 * i + 1, "/etcdserverpb.Watch/Watch"), frameOf(TYPE.reset, 0, 2 * i + 1, CANCEL)]),
  );
  await readUntilClosed(open(GREETING, calls).end());
});

test("a flood of pings closes only that connection", async () => {
  const pings = times(1_000, () => frameOf(TYPE.ping, 0, 0, 0, 0));
  // The member resets its count each second, which may be in mid-flood. So each response gets more pings.
  const socket = open(GREETING);
  socket.on("data", () => socket.write(pings));
  expect(await readUntilClosed(socket)).toContain("too many frames");
});

test.each<[string, () => readonly Uint8Array[], string]>([
  [
    "a head without an end",
    () => [
      GREETING,
      frame(TYPE.headers, 0, 1, new Uint8Array()),
      times(5, () => frame(TYPE.continuation, 0, 1, new Uint8Array(16 << 10))),
    ],
    "header",
  ],
  [
    "a frame that is longer than it may be",
    () => [GREETING, frame(TYPE.data, 0, 1, new Uint8Array(17 << 10))],
    "frame",
  ],
  ["a head without an end over HTTP/1.1", () => [Buffer.from(`GET / HTTP/1.1\r\na: ${"a".repeat(20_000)}`)], "431"],
  ["a protocol that is none", () => [Buffer.from("\0\x01\x02\x03 and so on\r\n\r\n")], "400"],
])("%s closes only that connection", async (_what, bytes, reason) => {
  expect(await readUntilClosed(open(...bytes()))).toContain(reason);
});

/** Sends a range on a new connection with Node's client. Returns the gRPC status and the bytes received. */
async function range(message: readonly number[]): Promise<{ readonly status: unknown; readonly bytes: number }> {
  const session = connectHttp2(`http://127.0.0.1:${port}`, { settings: { initialWindowSize: LARGEST } });
  session.once("connect", () => session.setLocalWindowSize(LARGEST));
  let [status, bytes]: [unknown, number] = [undefined, 0];
  try {
    const headers = { ":method": "POST", ":path": "/etcdserverpb.KV/Range", "content-type": "application/grpc" };
    const stream = session.request(headers);
    for (const event of ["response", "trailers"]) {
      stream.on(event, (found: Readonly<Record<string, unknown>>) => {
        status ??= found["grpc-status"];
      });
    }
    stream.end(Uint8Array.from(message));
    for await (const chunk of stream) bytes += (chunk as Buffer).length;
    return { status, bytes };
  } finally {
    session.destroy();
  }
}

test.each<[string, readonly number[], string]>([
  ["a compressed message", [1, 0, 0, 0, 0], "12"],
  ["a message that is longer than any may be", [0, 0xff, 0xff, 0xff, 0xff], "8"],
  ["half a message", [0, 0, 0, 0, 9, 1], "13"],
  ["a field that is longer than its message", [0, 0, 0, 0, 2, 0x0a, 0x7f], "3"],
])("%s fails only its call", async (_what, message, status) => {
  expect(await range(message)).toEqual({ status, bytes: 0 });
});

test("a caller that disconnects in mid-message has no effect", async () => {
  const half = frame(TYPE.data, 0, 1, Uint8Array.of(0, 0, 1, 0, 0, 9));
  const socket = open(GREETING, call(1, "/etcdserverpb.KV/Put"), half);
  await new Promise((resolve) => socket.once("data", resolve));
  socket.resetAndDestroy();
});

test("a list of 100 MB arrives while another caller has requested it and does not read", async () => {
  const value = new Uint8Array(1 << 20);
  const client = member.client();
  for (let i = 0; i < 100; i++) await client.put(`large/${i}`, value);
  // From "l" to "m".
  const all = [0, 0, 0, 0, 6, 0x0a, 1, 0x6c, 0x12, 1, 0x6d];
  const windowFrames = [settingsFrame([[SETTING.windowBytes, LARGEST]]), frameOf(TYPE.window, 0, 0, LARGEST - 65_535)];
  const requestFrames = [call(1, "/etcdserverpb.KV/Range"), frame(TYPE.data, FLAG.endStream, 1, Uint8Array.from(all))];
  const still = open(Buffer.from(PREFACE), ...windowFrames, ...requestFrames);
  try {
    const { status, bytes } = await range(all);
    expect(status).toBe("0");
    expect(bytes).toBeGreaterThan(100 << 20);
  } finally {
    still.destroy();
  }
});
