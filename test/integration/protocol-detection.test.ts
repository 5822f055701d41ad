import { createServer as createHttpServer } from "node:http";
import { createServer as createHttp2Server } from "node:http2";
import { createServer, type Socket } from "node:net";
import { expect, test } from "vitest";
import { detectServer } from "../../src/embed/connect-etcd.ts";
import { listen } from "../support/listen.ts";

const silent = (socket: Socket): void => void socket.end("no HTTP\r\n");
const http2 = (socket: Socket): void => void createHttp2Server().emit("connection", socket);
const version =
  (answer: object) =>
  (socket: Socket): void =>
    void createHttpServer((_, response) => response.end(JSON.stringify(answer))).emit("connection", socket);

test.each<[string | undefined, string, (socket: Socket) => void]>([
  ["etcd", "still speaks only HTTP/2", silent],
  ["etcd", "is an etcd", version({ etcdserver: "3.6.0" })],
  ["quorate", "is a member of quorate", version({ etcdserver: "3.6.0", quorate: "1.0.0" })],
  [undefined, "is something else", version({})],
])("detects %s if a server that first rejected HTTP/1.1 %s", async (expected, _, last) => {
  const connections = [silent, http2, last];
  const server = createServer((socket) => {
    socket.on("error", () => {});
    connections.shift()?.(socket);
  });
  const url = `ws://127.0.0.1:${await listen(server)}`;
  expect(await detectServer(url, { timeoutMs: 10_000 })).toBe(expected);
  expect(connections).toEqual([]);
});
