/** A member on the loopback address, behind a reverse proxy. */
import { createServer, request, type Server } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import type { AddressInfo } from "node:net";
import { expect, it, onTestFinished } from "vitest";
import { connect, type NodeOptions } from "../../src/index.ts";
import { listen } from "../support/listen.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

async function open(options: NodeOptions = {}): Promise<{ readonly port: number }> {
  const node = await openNode(options);
  return { port: Number(new URL(node.clientUrl!).port) };
}

/** Sends a request as a proxy that preserves the Host header does. */
function getViaProxy(port: number, path: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const asked = request({ port, path, host: "127.0.0.1", headers: { host: "db.example.org" } }, async (upstream) => {
      let body = "";
      for await (const part of upstream.setEncoding("utf8")) body += part;
      resolve(`${upstream.statusCode} ${body}`);
    });
    asked.on("error", reject).end();
  });
}

it("a proxy that preserves the Host header reaches health, version, and the etcd API over HTTP/2", async () => {
  const { port } = await open();
  for (const path of ["/health", "/version"]) expect(await getViaProxy(port, path)).toMatch(/^200 /);
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  onTestFinished(() => session.destroy());
  const call = session.request({ ":method": "POST", ":path": "/v3/kv/range", ":authority": "db.example.org" });
  call.end('{"key":"YQ=="}');
  expect(await new Promise((resolve) => call.on("response", (headers) => resolve(headers[":status"])))).toBe(200);
});

it("a proxy that preserves the Host header reaches other paths only if the member advertises that host, and the response and log say so", async () => {
  const warnings: unknown[] = [];
  const ignore = (): void => {};
  const log = { debug: ignore, info: ignore, error: ignore, warn: (fields: unknown) => void warnings.push(fields) };
  const { port } = await open({ log });
  expect(await getViaProxy(port, "/metrics")).toMatch(/^403 .*--advertise-client-urls/);
  expect(warnings).toContainEqual(expect.objectContaining({ reason: expect.stringContaining("db.example.org") }));
  const other = await freeBlock(1);
  await open({ listenClientUrl: `ws://127.0.0.1:${other}`, advertiseClientUrl: "wss://db.example.org" });
  expect(await getViaProxy(other, "/metrics")).toMatch(/^200 /);
});

/** A proxy that forwards only plain HTTP requests. */
async function proxyTo(member: { readonly port: number }): Promise<Server> {
  // Without an upgrade listener, the server treats upgrades as plain requests.
  const proxy = createServer(({ method, url, headers: { upgrade: _, connection: __, ...headers } }, response) => {
    const onward = request({ port: member.port, host: "127.0.0.1", method, path: url, headers }, (upstream) => {
      response.writeHead(upstream.statusCode!, upstream.headers);
      upstream.pipe(response);
    });
    onward.end();
  });
  await listen(proxy);
  return proxy;
}

it("the client's error names a proxy that does not forward WebSockets", async () => {
  const proxy = await proxyTo(await open());
  const { port } = proxy.address() as AddressInfo;
  for (const endpoint of [`127.0.0.1:${port}`, `ws://127.0.0.1:${port}`]) {
    await using client = await connect({ endpoints: [endpoint] });
    await expect(client.get("a")).rejects.toThrow(/proxy at .* does not forward WebSockets.*Upgrade/);
  }
  // As while the member behind it restarts: this error is temporary.
  proxy.on("upgrade", (_, socket) => socket.end("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"));
  await using client = await connect({ endpoints: [`127.0.0.1:${port}`], dialTimeoutMs: 500 });
  await expect(client.get("a")).rejects.toMatchObject({ code: "UNAVAILABLE" });
});
