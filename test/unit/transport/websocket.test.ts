import { request as httpRequest } from "node:http";
import { createServer, type Socket, connect as tcpConnect } from "node:net";
import { describe, expect, onTestFinished, test } from "vitest";
import { WebSocket } from "ws";
import { StoreError } from "../../../src/base/errors.ts";
import { type HttpResponse, serveReads } from "../../../src/transport/http-exchange.ts";
import type { Connection, Listener, ListenOptions } from "../../../src/transport/network.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { failure } from "../../support/failure.ts";
import { listen } from "../../support/listen.ts";
import { networkSuite } from "../conformance/network.ts";

networkSuite("WebSocketNetwork", (options) => {
  const network = new WebSocketNetwork(options);
  return { listening: network, dialling: network, url: "ws://127.0.0.1:0" };
});

interface Served {
  readonly listener: Listener;
  readonly port: number;
  /** What each connection received, in the order of connecting. */
  readonly heard: { frames: Uint8Array[]; closed: string | undefined; connection: Connection }[];
}

async function serve(options: Partial<ListenOptions> = {}): Promise<Served> {
  const heard: Served["heard"] = [];
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 1 << 20,
    allowedOrigins: ["https://console.example"],
    onConnection: (connection) => {
      const ear: Served["heard"][number] = { frames: [], closed: undefined, connection };
      heard.push(ear);
      connection.onFrame = (frame) => ear.frames.push(frame.slice());
      connection.onClose = (reason) => {
        ear.closed = reason;
      };
    },
    ...options,
  });
  onTestFinished(() => listener.close());
  return { listener, heard, port: Number(new URL(listener.url).port) };
}

async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise((resolve) => setImmediate(resolve));
}

/** A third-party WebSocket client. */
async function foreignClient(
  url: string,
  options: ConstructorParameters<typeof WebSocket>[2] = {},
): Promise<WebSocket> {
  const socket = new WebSocket(url, options);
  onTestFinished(() => socket.terminate());
  await new Promise<void>((resolve, reject) => {
    socket.once("open", () => resolve());
    socket.once("error", reject);
  });
  return socket;
}

function closeOf(socket: WebSocket): Promise<number> {
  socket.on("error", () => {});
  return new Promise((resolve) => socket.once("close", (code) => resolve(code)));
}

interface Answered {
  readonly status: number;
  readonly headers: Readonly<Record<string, unknown>>;
  readonly body: string;
}

function get(
  port: number,
  path: string,
  options: { method?: string; headers?: Record<string, string>; body?: string } = {},
): Promise<Answered> {
  return new Promise((resolve, reject) => {
    const request = httpRequest(
      { host: "127.0.0.1", port, path, method: options.method ?? "GET", headers: options.headers ?? {}, agent: false },
      (response) => {
        let body = "";
        response.setEncoding("utf8");
        response.on("data", (chunk: string) => {
          body += chunk;
        });
        response.on("end", () => resolve({ status: response.statusCode ?? 0, headers: response.headers, body }));
      },
    );
    request.on("error", reject);
    request.end(options.body);
  });
}

const HEALTHY: HttpResponse = { status: 200, contentType: "application/json", body: '{"health":"true"} ✓' };

describe("the listener of a WebSocketNetwork", () => {
  test("a secure address needs a certificate", async () => {
    await expect(serve({ url: "wss://127.0.0.1:0" })).rejects.toMatchObject({ code: "BAD_CONFIG" });
  });

  test("rejects a foreign origin with 403, and accepts a listed origin or none", async () => {
    const { listener, heard } = await serve();
    for (const origin of [
      "http://evil.example",
      "null",
      "https://console.example.evil",
      "https://console.example:444",
    ]) {
      await expect(foreignClient(listener.url, { origin })).rejects.toThrow(/403/);
    }
    await expect(
      foreignClient(listener.url, { headers: { "sec-websocket-origin": "http://evil.example" } }),
    ).rejects.toThrow(/403/);
    expect(heard).toEqual([]);
    await foreignClient(listener.url, { origin: "https://console.example" });
    await foreignClient(listener.url);
    await until(() => heard.length === 2);
  });

  test("does not negotiate compression, although the client offers it", async () => {
    const { listener } = await serve();
    const socket = await foreignClient(listener.url, { perMessageDeflate: true });
    expect(socket.extensions).toBe("");
  });

  test("HTTP: serves only GET and HEAD, and failures are 500", async () => {
    const requests: string[] = [];
    const { port } = await serve({
      onRequest: (exchange) =>
        serveReads(exchange, async (path) => {
          requests.push(`${exchange.request.method} ${path}`);
          if (path === "/boom") throw new Error("secret detail");
          return HEALTHY;
        }),
    });
    const answer = await get(port, "/health?x=1");
    expect(answer).toMatchObject({ status: 200, body: HEALTHY.body });
    expect(answer.headers["content-type"]).toBe("application/json");
    const head = await get(port, "/health", { method: "HEAD" });
    expect(head).toMatchObject({ status: 200, body: "" });
    expect(head.headers["content-length"]).toBe(String(Buffer.byteLength(HEALTHY.body)));
    const boom = await get(port, "/boom");
    expect(boom.status).toBe(500);
    expect(boom.body).not.toContain("secret");
    for (const method of ["POST", "PUT", "DELETE", "OPTIONS"]) {
      const refused = await get(port, "/health", { method, body: method === "POST" ? "x".repeat(100_000) : "" });
      expect(refused.status).toBe(405);
      expect(refused.headers.allow).toBe("GET, HEAD");
    }
    expect(requests).toEqual(["GET /health?x=1", "HEAD /health", "GET /boom"]);
  });

  test("HTTP without a handler is 404", async () => {
    const { port } = await serve();
    expect((await get(port, "/health")).status).toBe(404);
  });

  test("HTTP from a page of another origin is 403", async () => {
    const { port } = await serve({ onRequest: (exchange) => serveReads(exchange, async () => HEALTHY) });
    expect((await get(port, "/health", { headers: { origin: "http://evil.example" } })).status).toBe(403);
    expect((await get(port, "/health", { headers: { origin: "https://console.example" } })).status).toBe(200);
  });

  test("an address of another machine is BAD_CONFIG, with the reason", async () => {
    const error: unknown = await serve({ url: "ws://192.0.2.1:0" }).catch((reason: unknown) => reason);
    expect(StoreError.is(error, "BAD_CONFIG")).toBe(true);
    expect(String(error)).toMatch(/EADDRNOTAVAIL/);
  });
});

describe("hostile frames on a WebSocketNetwork", () => {
  /** Opens a well-behaved connection beside the hostile one. It must keep working. */
  async function withWitness(options: Partial<ListenOptions> = {}) {
    const served = await serve(options);
    const witness = await new WebSocketNetwork().dial(served.listener.url, {
      maxFrameBytes: 1 << 20,
      timeoutMs: 5_000,
    });
    await until(() => served.heard.length === 1);
    return {
      ...served,
      async stillWell() {
        const before = served.heard[0]!.frames.length;
        witness.send(Uint8Array.of(1));
        await until(() => served.heard[0]!.frames.length === before + 1);
      },
    };
  }

  test("a text frame closes its connection", async () => {
    const { listener, heard, stillWell } = await withWitness();
    const socket = await foreignClient(listener.url);
    socket.send("text");
    expect(await closeOf(socket)).toBe(1003);
    await until(() => heard[1]!.closed !== undefined);
    expect(heard[1]!).toMatchObject({ frames: [], closed: "binary frames only" });
    await stillWell();
  });

  test("an oversized frame is rejected by its header, before its payload arrives", async () => {
    const { listener, heard, stillWell, port } = await withWitness();
    const socket = await foreignClient(listener.url);
    socket.send(new Uint8Array((1 << 20) + 1));
    expect(await closeOf(socket)).toBe(1009);
    // By hand: only the header of a frame of 2^62 bytes.
    const raw = await upgraded(port);
    raw.write(Buffer.from([0x82, 0xff, 0x40, 0, 0, 0, 0, 0, 0, 0]));
    await until(() => heard[2]?.closed !== undefined);
    expect(heard[2]!.frames).toEqual([]);
    await stillWell();
  });

  test("a fragmented frame arrives as one, within the limit", async () => {
    const { listener, heard, stillWell } = await withWitness();
    const socket = await foreignClient(listener.url);
    socket.send(Uint8Array.of(1, 2), { fin: false });
    socket.ping();
    socket.send(Uint8Array.of(3), { fin: false });
    socket.send(Uint8Array.of(4), { fin: true });
    await until(() => heard[1]!.frames.length === 1);
    expect(heard[1]!.frames[0]).toEqual(Uint8Array.of(1, 2, 3, 4));
    for (let i = 0; i < 3; i++) socket.send(new Uint8Array(600_000), { fin: false });
    expect(await closeOf(socket)).toBe(1009);
    await stillWell();
  });

  test.each([
    ["reserved bits", Buffer.from([0xf2, 0x80, 0, 0, 0, 0])],
    ["an unknown opcode", Buffer.from([0x83, 0x80, 0, 0, 0, 0])],
    ["a frame without a mask", Buffer.from([0x82, 0x01, 7])],
    ["noise", Buffer.from("GET / HTTP/1.1\r\n\r\n".repeat(20))],
    ["a control frame in parts", Buffer.from([0x09, 0x80, 0, 0, 0, 0])],
  ])("%s closes its connection", async (_what, bytes) => {
    const { heard, stillWell, port } = await withWitness();
    const raw = await upgraded(port);
    raw.write(bytes);
    await until(() => heard[1]?.closed !== undefined);
    expect(heard[1]!.frames).toEqual([]);
    await stillWell();
  });

  test("non-HTTP bytes, a partial request and a reset affect no other connection", async () => {
    const { stillWell, port } = await withWitness();
    const noise = await tcp(port);
    noise.write(Buffer.from(Array.from({ length: 1_000 }, (_, i) => (i * 37) & 255)));
    const half = await tcp(port);
    half.write("GET /health HTTP/1.1\r\nHost:");
    const reset = await upgraded(port);
    reset.resetAndDestroy();
    noise.resume();
    await until(() => noise.destroyed);
    await stillWell();
  });

  test("limits the bytes that a client may send until its handshake is done", async () => {
    const { listener, heard } = await serve({ handshakeBytes: 10_000 });
    const stingy = await foreignClient(listener.url);
    stingy.send(new Uint8Array(500_000));
    await closeOf(stingy);
    await until(() => heard[0]!.closed !== undefined);
    expect(heard[0]!).toMatchObject({ frames: [], closed: "too many bytes received before authentication" });
    const known = await foreignClient(listener.url);
    await until(() => heard.length === 2);
    heard[1]!.connection.completeHandshake!();
    known.send(new Uint8Array(500_000));
    await until(() => heard[1]!.frames.length === 1);
  });

  test("closing drops silent sockets at once, and those that ignore the close frame within a second", async () => {
    const { listener, port, heard } = await serve();
    const silent = await tcp(port);
    const deaf = await upgraded(port);
    deaf.pause();
    await until(() => heard.length === 1);
    await listener.close();
    expect(heard[0]!.closed).toBe("the listener was closed");
    await until(() => silent.destroyed);
  });
});

describe("dialling with a WebSocketNetwork", () => {
  /** A server that accepts connections and exposes the raw sockets. */
  async function rawServer(onSocket: (socket: Socket) => void): Promise<string> {
    const server = createServer((socket) => {
      socket.on("error", () => {});
      onSocket(socket);
    });
    return `ws://127.0.0.1:${await listen(server)}`;
  }

  const dialError = (url: string, timeoutMs: number): Promise<StoreError> =>
    failure(new WebSocketNetwork().dial(url, { maxFrameBytes: 1_000, timeoutMs }));

  test("times out on a server that is silent or sends byte by byte", async () => {
    const silent = await rawServer(() => {});
    expect(await dialError(silent, 50)).toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringContaining("50 ms"),
    });
    const dripping = await rawServer((socket) => {
      const drip = setInterval(() => socket.write("H"), 5);
      socket.on("close", () => clearInterval(drip));
      socket.write("HTTP/1.1 101 Switching Protocols\r\nX: ");
    });
    expect(await dialError(dripping, 100)).toMatchObject({ code: "UNAVAILABLE" });
  });

  test("a server that speaks no HTTP, rejects the upgrade or hangs up is UNAVAILABLE", async () => {
    const noise = await rawServer((socket) => void socket.end("no http\r\n\r\n"));
    expect((await dialError(noise, 5_000)).code).toBe("UNAVAILABLE");
    const no = await rawServer((socket) => void socket.end("HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n"));
    expect(await dialError(no, 5_000)).toMatchObject({ code: "UNAVAILABLE", message: expect.stringContaining("503") });
    const gone = await rawServer((socket) => void socket.destroy());
    expect((await dialError(gone, 5_000)).code).toBe("UNAVAILABLE");
  });

  test("frames are masked with zero, so the payload is unchanged on the wire", async () => {
    let wire = Buffer.alloc(0);
    const url = await rawServer((socket) => {
      socket.on("data", (chunk: Buffer) => {
        wire = Buffer.concat([wire, chunk]);
        const key = /Sec-WebSocket-Key: (\S+)/i.exec(wire.toString("latin1"))?.[1];
        if (key === undefined || !wire.includes("\r\n\r\n") || answered) return;
        answered = true;
        void accept(socket, key);
      });
    });
    let answered = false;
    const connection = await new WebSocketNetwork().dial(url, { maxFrameBytes: 1_000, timeoutMs: 5_000 });
    wire = Buffer.alloc(0);
    connection.send(Uint8Array.of(1, 2, 3));
    await until(() => wire.length >= 9);
    expect([...wire]).toEqual([0x82, 0x83, 0, 0, 0, 0, 1, 2, 3]);
    connection.close("");
  });
});

async function accept(socket: Socket, key: string): Promise<void> {
  const { createHash } = await import("node:crypto");
  const answer = createHash("sha1").update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest("base64");
  socket.write(
    `HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${answer}\r\n\r\n`,
  );
}

async function tcp(port: number): Promise<Socket> {
  const socket = tcpConnect(port, "127.0.0.1");
  socket.on("error", () => {});
  onTestFinished(() => void socket.destroy());
  await new Promise<void>((resolve) => socket.once("connect", () => resolve()));
  return socket;
}

/** A raw socket after its upgrade. Anything written now is parsed as frames. */
async function upgraded(port: number): Promise<Socket> {
  const socket = await tcp(port);
  socket.write(
    "GET / HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n" +
      "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
  );
  await new Promise<void>((resolve) => socket.once("data", () => resolve()));
  return socket;
}

test("frames of every length arrive whole and in order, in both directions", async () => {
  const { listener, heard } = await serve();
  const dialled = await new WebSocketNetwork().dial(listener.url, { maxFrameBytes: 1 << 20, timeoutMs: 60_000 });
  onTestFinished(() => dialled.close("done"));
  const back: Uint8Array[] = [];
  dialled.onFrame = (frame) => back.push(frame.slice());
  let isLost = false;
  dialled.onClose = () => {
    isLost = true;
  };
  // Short frames bypass the library, and long ones go through it. So interleave them too.
  const lengths = [...Array.from({ length: 4_100 }, (_, length) => length), 65_535, 1, 65_536, 126];
  const frames = lengths.map((length) => new Uint8Array(length).fill(length));
  for (const frame of frames) {
    dialled.send(frame);
    heard[0]!.connection.send(frame);
  }
  await until(() => isLost || (back.length === frames.length && heard[0]!.frames.length === frames.length));
  for (const got of [back, heard[0]!.frames]) {
    expect(got.map(({ length }) => length)).toEqual(lengths);
    expect(Buffer.concat(got).equals(Buffer.concat(frames))).toBe(true);
  }
});

test("a frame may be freed once it is sent, also if its receiver has stalled", async () => {
  const { listener, heard } = await serve();
  const socket = await foreignClient(listener.url);
  const received: Buffer[] = [];
  socket.on("message", (data: Buffer) => received.push(data));
  socket.pause();
  await until(() => heard.length === 1);
  const { connection } = heard[0]!;
  const frames: Uint8Array<ArrayBuffer>[] = [];
  while (connection.bufferedBytes < 4 << 20) {
    const frame = new Uint8Array(1 << 20).fill(frames.length + 1);
    frames.push(frame);
    connection.send(frame, () => frame.buffer.transfer(0));
    await new Promise((resolve) => setImmediate(resolve));
  }
  expect(frames.at(-1)!.buffer.detached).toBe(false);
  socket.resume();
  await until(() => received.length === frames.length && frames.every(({ buffer }) => buffer.detached));
  expect(received.map((data, i) => data.equals(Buffer.alloc(1 << 20, i + 1)))).not.toContain(false);
});
