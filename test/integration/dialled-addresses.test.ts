/** A replica dials addresses that may belong to anyone: those from discovery, and those of former members. */
import { once } from "node:events";
import { createServer } from "node:net";
import { describe, expect, onTestFinished, test } from "vitest";
import { type WebSocket, WebSocketServer } from "ws";
import { Node } from "../../src/embed/node.ts";
import type { NodeOptions } from "../../src/embed/options.ts";
import { commandsFor } from "../../src/embed/replica-commands.ts";
import { nodeWorld } from "../../src/platform/node/world.ts";
import { WebSocketNetwork } from "../../src/transport/node/websocket.ts";
import { UNAUTHENTICATED_DIAL_BYTES_MAX } from "../../src/transport/peer/handshake.ts";
import { peerClientDialer } from "../../src/transport/peer/peer-client.ts";

const OWN = { listenPeerUrl: "ws://127.0.0.1:0", secret: "the cluster secret" };
const TOO_MANY_BYTES = "too many bytes received before authentication";

/** A server without the secret. `closed` resolves with the reason for which the first caller has hung up. */
async function serverWithoutSecret(
  onCaller: (socket: WebSocket) => void,
): Promise<{ url: string; closed: Promise<string> }> {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  onTestFinished(() => server.close());
  await once(server, "listening");
  const closed = new Promise<string>((resolve) =>
    server.once("connection", (socket) => {
      socket.on("error", () => {}).on("close", (_, reason) => resolve(reason.toString()));
      onCaller(socket);
    }),
  );
  return { url: `ws://127.0.0.1:${portOf(server.address())}`, closed };
}

function portOf(address: string | { port: number } | null): number {
  if (typeof address !== "object" || address === null) throw new Error("no port");
  return address.port;
}

/** The frame is never complete, so the handshake does not see it. */
const sendTooMuch = (socket: WebSocket): void =>
  socket.send(new Uint8Array(UNAUTHENTICATED_DIAL_BYTES_MAX), { fin: false });

async function open(options: NodeOptions): Promise<void> {
  const node = await Node.open(options);
  onTestFinished(() => node.close());
}

describe("a dialled address that sends too many bytes before its proof is disconnected", () => {
  test("by a link of the autopilot", async () => {
    const { url, closed } = await serverWithoutSecret(sendTooMuch);
    await open({ ...OWN, autopilot: { discovery: [url] } });
    expect(await closed).toBe(TOO_MANY_BYTES);
  });

  test("by a client on the peer port", async () => {
    const { url } = await serverWithoutSecret(sendTooMuch);
    const dial = peerClientDialer({ ...nodeWorld({ dir: "." }), network: new WebSocketNetwork(), secret: OWN.secret });
    await expect(dial(url, { timeoutMs: 5_000, signal: new AbortController().signal })).rejects.toThrow(TOO_MANY_BYTES);
  });

  test("by a member", async () => {
    const { url, closed } = await serverWithoutSecret(sendTooMuch);
    const node = await Node.open(OWN);
    onTestFinished(() => node.close());
    await using client = node.client();
    await client.request({ kind: "memberAdd", peerUrls: [url], isLearner: true });
    expect(await closed).toBe(TOO_MANY_BYTES);
  });

  test("also before the upgrade to WebSocket", async () => {
    const server = createServer((socket) =>
      socket
        .on("error", () => {})
        .resume()
        .write("HTTP/1.1 100 Continue\r\n\r\n"),
    );
    onTestFinished(() => void server.close());
    await once(server.listen(0, "127.0.0.1"), "listening");
    const options = { maxFrameBytes: 100, timeoutMs: 5_000, handshakeBytes: 10 };
    const dialling = new WebSocketNetwork().dial(`ws://127.0.0.1:${portOf(server.address())}`, options);
    await expect(dialling).rejects.toThrow(TOO_MANY_BYTES);
  });
});

test("a replica that listens on every address redirects from loopback to its advertised address", async () => {
  await using node = await Node.open({ ...OWN, listenPeerUrl: "ws://0.0.0.0:0", autopilot: { bootstrap: "manual" } });
  const url = `ws://localhost:${new URL(node.peerUrl!).port}`;
  await (await commandsFor(url, OWN.secret, undefined)).bootstrap();
  await node.client().put("a", "1");
  const dial = peerClientDialer({ ...nodeWorld({ dir: "." }), network: new WebSocketNetwork(), secret: OWN.secret });
  const closing = new AbortController();
  onTestFinished(() => closing.abort());
  await expect(dial(url, { timeoutMs: 5_000, signal: closing.signal })).resolves.toBeDefined();
});

test("a dialled address may send 16 pings before its proof", async () => {
  const { url, closed } = await serverWithoutSecret((socket) => {
    for (let i = 0; i < 17; i++) socket.ping();
  });
  await open({ ...OWN, autopilot: { discovery: [url] } });
  expect(await closed).toBe("too many pings");
});

test.each([
  ["a reason", "400 Bad Request\r\nquorate-refusal: TLS_FAILED\r\nquorate-reason: "],
  ["a redirect", "302 Found\r\nLocation: "],
  ["an unknown status", "599 "],
])("an error, which is logged at each attempt, quotes 200 characters of %s from a dialled address", async (_, head) => {
  const server = createServer((socket) => socket.resume().end(`HTTP/1.1 ${head}${"~".repeat(201)}\r\n\r\n`));
  onTestFinished(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `ws://127.0.0.1:${portOf(server.address())}`;
  const dialling = new WebSocketNetwork().dial(url, { maxFrameBytes: 100, timeoutMs: 30_000 });
  await expect(dialling).rejects.toThrow(/ ~{200}(?!~)/);
});
