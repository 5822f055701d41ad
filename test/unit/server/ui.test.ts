/**
 * The listener of the member's web UI, called as browsers do. The web UI itself is tested in
 * test/e2e/browser/ui.test.ts.
 */
import { request } from "node:http";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { connect, type Node, type NodeOptions } from "../../../src/index.ts";
import { built } from "../../support/build.ts";
import { outcome } from "../../support/failure.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

async function open(options: NodeOptions = {}): Promise<{ readonly node: Node; readonly host: string }> {
  const node = await openNode(options);
  return { node, host: new URL(node.clientUrl!).host };
}

const SOCKET = { connection: "Upgrade", upgrade: "websocket", "sec-websocket-version": "13" };

/** Sends the path verbatim. A URL would be normalized. */
function ask(host: string, path: string, headers: Readonly<Record<string, string>> = {}) {
  return new Promise<{ readonly status: number; readonly headers: Record<string, unknown>; readonly body: Buffer }>(
    (resolve, reject) => {
      const [hostname, port] = host.split(":");
      const asked = request({ hostname, port, path, headers: { host, ...headers } });
      asked.on("upgrade", ({ statusCode, headers }, socket) => {
        socket.destroy();
        resolve({ status: statusCode!, headers, body: Buffer.of() });
      });
      asked.on("response", (response) => {
        const parts: Buffer[] = [];
        response.on("data", (part: Buffer) => parts.push(part));
        const { statusCode, headers } = response;
        response.on("end", () => resolve({ status: statusCode!, headers, body: Buffer.concat(parts) }));
      });
      asked.on("error", reject).end();
    },
  );
}

const socket = async (host: string, path: string, headers: Readonly<Record<string, string>> = {}): Promise<number> =>
  (await ask(host, path, { ...SOCKET, "sec-websocket-key": "AAAAAAAAAAAAAAAAAAAAAA==", ...headers })).status;

test("only the web UI's own origin may open its socket", async () => {
  const { host } = await open();
  const port = host.split(":")[1]!;
  const origin = `http://${host}`;
  expect(await socket(host, "/ui/socket", { origin })).toBe(101);
  // On other paths, the member's own origin is treated like any foreign one.
  expect(await socket(host, "/", { origin })).toBe(403);
  expect(await socket(host, "/ui/socket", { origin: "http://stranger.example" })).toBe(403);
  // Another application on the same machine has another port.
  expect(await socket(host, "/ui/socket", { origin: "http://127.0.0.1:1" })).toBe(403);
  expect(await socket(host, "/ui/socket", { origin: `https://${host}` })).toBe(403);
  // DNS rebinding: the attacker's hostname resolves to this member, so that host and origin match.
  const rebound = `stranger.example:${port}`;
  expect(await socket(host, "/ui/socket", { host: rebound, origin: `http://${rebound}` })).toBe(403);
  expect((await ask(host, "/ui/", { host: rebound })).status).toBe(403);
});

test("serves metrics under the member's own hostnames, but not under a rebound one", async () => {
  const [port, advertiseClientUrl] = [await freeBlock(1), "ws://n1.example.org:7400"];
  const listenClientUrl = `ws://0.0.0.0:${port}`;
  await open({ listenClientUrl, advertiseClientUrl, insecure: true, allowedOrigins: ["http://ops"] });
  const statusOf = async (path: string, host: string): Promise<number> =>
    (await ask(`127.0.0.1:${port}`, path, { host })).status;
  expect(await statusOf("/metrics", "stranger.example:7400")).toBe(403);
  // Load balancers call it under any hostname, and it exposes no metrics.
  expect(await statusOf("/health", "stranger.example:7400")).toBe(200);
  for (const host of ["N1.example.org:7400", "192.0.2.1:7400", "[2001:db8::1]:7400", "localhost", "ops:7400"]) {
    expect(`${host} ${await statusOf("/metrics", host)}`).toBe(`${host} 200`);
  }
});

test("the web UI behind a proxy needs its origin in the allowlist", async () => {
  built();
  const { host } = await open({ allowedOrigins: ["https://ops.example.org"] });
  expect((await ask(host, "/ui/", { host: "ops.example.org" })).status).toBe(200);
  expect((await ask(host, "/ui/", { host: "other.example.org" })).status).toBe(403);
  expect(await socket(host, "/ui/socket", { host: "n1:7400", origin: "https://ops.example.org" })).toBe(101);
});

test("the web UI is one file that may run only its own script, and cannot be framed", async () => {
  built();
  const { host } = await open();
  const { status, headers, body } = await ask(host, "/ui/", { "accept-encoding": "gzip, deflate, br" });
  expect(status).toBe(200);
  expect(body.length).toBeLessThanOrEqual(115_000);
  const policy = String(headers["content-security-policy"]);
  expect(policy).toMatch(/^default-src 'none'; script-src( 'sha256-[^' ]+')+; style-src 'sha256-[^' ]+'; /);
  for (const part of ["connect-src 'self'", "base-uri 'none'", "form-action 'none'", "frame-ancestors 'none'"]) {
    expect(policy).toContain(part);
  }
  expect(policy).toContain("require-trusted-types-for 'script'");
  expect(headers).toMatchObject({
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "x-frame-options": "DENY",
    "cross-origin-resource-policy": "same-origin",
    "x-content-type-options": "nosniff",
  });
  // It loads nothing, so it contains no URLs.
  expect(gunzipSync(body).toString()).not.toMatch(/<(script|img|link|iframe)[^>]* (src|href)="(?!data:,")/);
  expect((await ask(host, "/ui")).headers.location).toBe("ui/");
});

test("callers that do not accept gzip get the web UI uncompressed", async () => {
  built();
  const { host } = await open();
  const { body: compressed } = await ask(host, "/ui/", { "accept-encoding": "gzip" });
  for (const accepted of [undefined, "br", "gzip;q=0, br"]) {
    const { headers, body } = await ask(host, "/ui/", accepted === undefined ? {} : { "accept-encoding": accepted });
    const isSame = body.equals(gunzipSync(compressed));
    expect({ accepted, encoding: headers["content-encoding"], isSame }).toEqual({
      accepted,
      encoding: undefined,
      isSame: true,
    });
  }
});

type Ask = (client: Awaited<ReturnType<typeof connect>>) => Promise<unknown>;
const ASKS: Readonly<Record<string, readonly [from: "status" | "read" | "edit" | "never", Ask]>> = {
  members: ["status", (client) => client.members.list()],
  stats: ["status", (client) => client.stats()],
  alarms: ["status", (client) => client.alarms.list()],
  get: ["read", (client) => client.get("key")],
  "serializable get": ["read", (client) => client.get("key", { serializable: true })],
  level: ["read", (client) => client.children("")],
  "transaction of reads": ["read", (client) => client.txn().commit()],
  leases: ["read", (client) => client.lease.details()],
  watch: [
    "read",
    async (client) => {
      await using watch = client.watch("key");
      await watch.opened();
    },
  ],
  put: ["edit", (client) => client.put("key", "value")],
  delete: ["edit", (client) => client.delete("key")],
  grant: ["edit", (client) => client.lease.grant(10)],
  compact: ["never", (client) => client.compact(1)],
  "member add": ["never", (client) => client.members.add(["ws://127.0.0.1:1"])],
  snapshot: ["never", (client) => client.snapshot().next()],
};
const MODES = ["status", "read", "edit"] as const;

test.each(MODES)("the member enforces mode %s on each request", async (ui) => {
  const { node } = await open({ ui });
  await using client = await connect({
    endpoints: `${node.clientUrl}/ui/socket`,
    exactlyOnce: false,
    timeoutMs: 3_000,
  });
  for (const [name, [from, run]] of Object.entries(ASKS)) {
    const mayDo = from !== "never" && MODES.indexOf(from) <= MODES.indexOf(ui);
    expect(`${name}: ${await outcome(run(client))}`).toBe(`${name}: ${mayDo ? "done" : "PERMISSION_DENIED"}`);
  }
});

test("by default the web UI can edit only if the port is unreachable from other machines", async () => {
  built();
  const { host } = await open();
  expect((await ask(host, "/ui/")).headers["quorate-ui"]).toBe("edit");
  const { node } = await open({ listenClientUrl: "ws://0.0.0.0:0", insecure: true });
  const { port } = new URL(node.clientUrl!);
  const address = `127.0.0.1:${port}`;
  expect((await ask(address, "/ui/")).headers["quorate-ui"]).toBe("read");
  // Here too, only the hostnames of members are accepted.
  expect((await ask(address, "/ui/", { host: `stranger.example:${port}` })).status).toBe(403);
});

test("a proxy that forwards only /ui/ exposes nothing else, however the path is written", async () => {
  const { host } = await open({ ui: "off" });
  expect(await socket(host, "/")).toBe(101);
  for (const path of [
    "/ui/socket",
    "/ui/",
    "/x/../ui/socket",
    "//ui/socket",
    "/%75i/socket",
    "/UI/a",
    "/ui%2fsocket",
  ]) {
    expect(`${path} ${await socket(host, path)}`).toBe(`${path} 403`);
  }
  expect((await ask(host, "/ui/")).status).toBe(403);
});

test("the log names who changed which key, and never the value", async () => {
  const lines: string[] = [];
  const note = (fields: object, message: string): void => void lines.push(`${message} ${JSON.stringify(fields)}`);
  const { node } = await open({ log: { debug() {}, info: note, warn: note, error: note } });
  const admin = node.client();
  await admin.put("shop/price", "old");
  await using client = await connect({ endpoints: `${node.clientUrl}/ui/socket` });
  await client.put("shop/price", "hunter2");
  const changes = lines.filter((line) => line.startsWith("change made through the web UI"));
  expect(changes.at(-1)).toMatch(/"remote":"127\.0\.0\.1:\d+".*"kind":"put","keys":\["shop\/price"\]/);
  expect(lines.join("\n")).not.toContain("hunter2");
});
