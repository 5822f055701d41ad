/** HTTP/1.1, HTTP/2 and WebSockets on one port, with real sockets and Node's own clients. */
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { type ClientHttp2Session, connect } from "node:http2";
import { type Socket, connect as tcpConnect } from "node:net";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { WebSocketServer } from "ws";
import { type HttpExchange, sendResponse, textResponse } from "../../../src/transport/http-exchange.ts";
import { CODE, goAwayFrame, PREFACE, settingsFrame } from "../../../src/transport/http2/frames.ts";
import { requestHead } from "../../../src/transport/http2/request.ts";
import type { Listener, ListenOptions } from "../../../src/transport/network.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";

async function listen(options: Partial<ListenOptions> = {}): Promise<{ listener: Listener; port: number }> {
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 1 << 20,
    allowedOrigins: ["https://console.example"],
    onConnection: () => {},
    onRequest: (exchange) => {
      exchange.onEnd = () => sendResponse(exchange, textResponse(200, `HTTP/${exchange.request.version}`));
    },
    ...options,
  });
  onTestFinished(() => listener.close());
  return { listener, port: Number(new URL(listener.url).port) };
}

function session(port: number): ClientHttp2Session {
  const client = connect(`http://127.0.0.1:${port}`);
  client.on("error", () => {});
  onTestFinished(() => void client.destroy());
  return client;
}

/** The status and body, or the stream's error. */
function ask(client: ClientHttp2Session, headers: Record<string, string> = {}): Promise<string> {
  return new Promise((resolve) => {
    const stream = client.request(headers);
    let response = "";
    stream.on("response", ({ ":status": status }) => {
      response = `${status} `;
    });
    stream.setEncoding("utf8");
    stream.on("data", (text: string) => {
      response += text;
    });
    stream.on("end", () => resolve(response));
    stream.on("error", ({ message }) => resolve(message));
  });
}

/** Everything received until the other side closes. */
async function raw(port: number, text: string): Promise<string> {
  const socket: Socket = tcpConnect(port, "127.0.0.1");
  onTestFinished(() => void socket.destroy());
  socket.write(text);
  let response = "";
  for await (const chunk of socket) response += String(chunk);
  return response;
}

describe("one port", () => {
  test("serves HTTP/1.1, HTTP/2 and WebSockets", async () => {
    const { listener, port } = await listen();
    expect(await raw(port, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")).toMatch(/ 200 .*HTTP\/1\.1$/s);
    expect(await ask(session(port))).toBe("200 HTTP/2");
    await new WebSocketNetwork().dial(listener.url, { maxFrameBytes: 100, timeoutMs: 5_000 });
  });

  test("a WebSocket does not keep its upgrade request, which no budget counts", async () => {
    const { listener } = await listen();
    const upgrading = vi.spyOn(WebSocketServer.prototype, "handleUpgrade");
    onTestFinished(() => upgrading.mockRestore());
    const connection = await new WebSocketNetwork().dial(listener.url, { maxFrameBytes: 100, timeoutMs: 30_000 });
    onTestFinished(() => connection.close("the test is over"));
    const request = new WeakRef(upgrading.mock.calls[0]![0]);
    upgrading.mockClear();
    await new Promise(setImmediate);
    setFlagsFromString("--expose-gc");
    runInNewContext("gc")();
    expect(request.deref() === undefined).toBe(true);
  });

  test.each([
    ["a request", ""],
    ["an offer of HTTP/2", "Connection: Upgrade\r\nUpgrade: h2c\r\n"],
  ])("rejects more than 100 headers in %s", async (_, offer) => {
    const { port } = await listen();
    const send = (count: number): Promise<string> => {
      const more = Array.from({ length: count - offer.split("\n").length }, (_, i) => `x-${i}: a\r\n`).join("");
      return raw(port, `GET / HTTP/1.1\r\nHost: localhost\r\n${offer}${more}\r\n`);
    };
    expect(await send(100)).toMatch(/ 200 /);
    for (const count of [101, 300]) expect(await send(count)).toMatch(/^HTTP\/1.1 431 /);
  });

  test("keeps no header whose name is a number", async () => {
    const { port } = await listen();
    expect(await raw(port, "GET / HTTP/1.1\r\nHost: localhost\r\n1a: 7\r\n\r\n")).toMatch(/ 200 /);
    expect(await raw(port, "GET / HTTP/1.1\r\nHost: localhost\r\n7: a\r\n\r\n")).toBe("");
    const fields = Object.entries({ ":method": "GET", ":scheme": "http", ":path": "/", "1a": "7" }).concat([
      ["7", "a"],
    ]);
    const head = requestHead(
      fields.map(([name, value]) => ({ name, value, isValid: true, hasValidName: true, size: 0 })),
    );
    expect(Object.keys(head!.headers)).toEqual(["1a"]);
  });

  test("serves a request over HTTP/1.1 if it offers an h2c upgrade or starts slowly", async () => {
    const { port } = await listen();
    const offer = "Connection: Upgrade, HTTP2-Settings, close\r\nUpgrade: h2c\r\nHTTP2-Settings: AAQAAP__\r\n";
    const socket = tcpConnect(port, "127.0.0.1");
    onTestFinished(() => void socket.destroy());
    // "P" and "PR" may become PRI or PROPFIND.
    for (const part of [
      "P",
      "R",
      `OPFIND / HTTP/1.1\r\nHost: localhost\r\n${offer}Content-Length: 3\r\n\r\n`,
      "a",
      "bc",
    ]) {
      await new Promise<void>((resolve) => socket.write(part, () => setImmediate(resolve)));
    }
    let response = "";
    for await (const chunk of socket) response += String(chunk);
    expect(response).toMatch(/ 200 .*HTTP\/1\.1$/s);
  });

  test("serves pipelined requests after it has declined an upgrade", async () => {
    const onRequest = (exchange: HttpExchange): void => {
      exchange.onData = ({ length }) => exchange.consumed(length);
      exchange.onEnd = () => {
        exchange.respond(200, exchange.request.path === "/last" ? { connection: "close" } : {});
        exchange.end();
      };
    };
    const post = (path: string, offer = ""): string =>
      `POST ${path} HTTP/1.1\r\nHost: localhost\r\n${offer}Content-Length: 2000\r\n\r\n${"x".repeat(2_000)}`;
    const socket = tcpConnect((await listen({ onRequest })).port, "127.0.0.1");
    onTestFinished(() => void socket.destroy());
    socket.write(post("/", "Connection: Upgrade\r\nUpgrade: h2c\r\n"));
    await once(socket, "readable");
    socket.write(post("/").repeat(98) + post("/last"));
    expect((await socket.toArray()).join("").match(/ 200 OK/g)).toHaveLength(100);
  });

  test("opens no WebSocket for a handshake with a body", async () => {
    const { port } = await listen();
    const offer = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n";
    const key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    const response = await raw(port, `GET / HTTP/1.1\r\nHost: localhost\r\n${offer}${key}Content-Length: 3\r\n\r\nabc`);
    expect(response).toMatch(/ 200 .*HTTP\/1\.1$/s);
  });

  test("rejects a foreign origin over HTTP/2 too", async () => {
    const requests: HttpExchange[] = [];
    const { port } = await listen({ onRequest: (exchange) => requests.push(exchange) });
    const headers = { ":method": "POST", origin: "http://evil.example" };
    expect(await ask(session(port), headers)).toMatch(/^403 /);
    expect(requests).toEqual([]);
  });

  test("rejects a foreign hostname (DNS rebinding), unless the member has that name", async () => {
    const requests: HttpExchange[] = [];
    const onRequest = (exchange: HttpExchange): void => {
      requests.push(exchange);
      sendResponse(exchange, textResponse(200, "here"));
    };
    const { port } = await listen({ onRequest, isOurHost: (host) => host === "db.example" });
    const read = (host: string): Promise<string> =>
      raw(port, `GET /other HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`);
    expect(await read(`evil.example:${port}`)).toMatch(/^HTTP\/1.1 403 .*--advertise-client-urls/s);
    expect(requests).toEqual([]);
    expect(await read("db.example")).toMatch(/^HTTP\/1.1 200 /);
  });

  test("a client may cancel thousands of calls, and its next one is served", async () => {
    let aborted = 0;
    const { port } = await listen({
      onRequest: (exchange) => {
        exchange.onAbort = () => {
          aborted += 1;
        };
        if (exchange.request.path === "/last") sendResponse(exchange, textResponse(200, "here"));
      },
    });
    const client = session(port);
    for (let round = 0; round < 15; round++) {
      const streams = Array.from({ length: 100 }, () => client.request({ ":path": "/wait" }));
      await new Promise<void>((resolve) => client.ping(() => resolve()));
      for (const stream of streams) stream.close(8);
    }
    expect(await ask(client, { ":path": "/last" })).toBe("200 here");
    expect(aborted).toBe(1_500);
  });

  test.each(["1.1", "2"])("closing lets a request over HTTP/%s complete", async (version) => {
    let onRequested = (_exchange: HttpExchange): void => {};
    const requests = new Promise<HttpExchange>((resolve) => {
      onRequested = resolve;
    });
    const { listener, port } = await listen({ onRequest: (exchange) => onRequested(exchange) });
    const response =
      version === "2"
        ? ask(session(port))
        : new Promise<string>((resolve, reject) => {
            const request = httpRequest({ host: "127.0.0.1", port }, (response) => {
              response.setEncoding("utf8").on("data", (text: string) => resolve(`${response.statusCode} ${text}`));
            });
            request.on("error", reject).end();
          });
    const exchange = await requests;
    const closed = listener.close();
    sendResponse(exchange, textResponse(200, "in time"));
    expect(await response).toBe("200 in time");
    await closed;
  });

  test("closing sends the last GOAWAY also to a client that does not react to the first", async () => {
    const { listener, port } = await listen();
    const socket = tcpConnect(port, "127.0.0.1");
    onTestFinished(() => void socket.destroy());
    socket.write(Buffer.concat([Buffer.from(PREFACE), settingsFrame([])]));
    await once(socket, "readable");
    const closed = listener.close();
    // A connection that the listener has to destroy gets no such frame.
    const last = Buffer.from(goAwayFrame(0, CODE.none, "the listener was closed"));
    expect(Buffer.concat(await socket.toArray()).subarray(-last.length)).toEqual(last);
    await closed;
  });

  test("one connection too many is rejected, and the first one stays open", async () => {
    const { listener, port } = await listen({ maxSockets: 1 });
    const first = session(port);
    expect(await ask(first)).toBe("200 HTTP/2");
    const second = new WebSocketNetwork().dial(listener.url, { maxFrameBytes: 100, timeoutMs: 30_000 });
    await expect(second).rejects.toMatchObject({ code: "TOO_MANY_CONNECTIONS" });
    expect(await ask(first)).toBe("200 HTTP/2");
  });

  test("an HTTP/2 client gets TOO_MANY_CONNECTIONS when there is no capacity", async () => {
    const { port } = await listen({ reservedFds: Number.MAX_SAFE_INTEGER });
    const response = await raw(port, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    expect(response).toContain("TOO_MANY_CONNECTIONS: connection limit reached");
  });
});
