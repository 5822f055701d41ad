/**
 * With a low file descriptor limit, clients and attackers cannot use up the descriptors that a member needs.
 *
 * @module-tag nightly
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { readdir } from "node:fs/promises";
import { connect as connectHttp2 } from "node:http2";
import { connect as connectTcp, type Socket } from "node:net";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { type Client, connect } from "../../../src/index.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { isAlive, MAIN, temporaryDir } from "../../support/cli.ts";

const DESCRIPTORS = 128;

interface Limited {
  readonly child: ChildProcess;
  /** The first line on stdout. */
  readonly line: Promise<string>;
  stderr: string;
}

/** Runs the CLI with a low `ulimit -n`. */
function quorate(...args: readonly string[]): Limited {
  const command = ["-c", `ulimit -n ${DESCRIPTORS} && exec "$@"`, "sh", process.execPath, MAIN, ...args];
  const child = spawn("sh", command, { stdio: ["ignore", "pipe", "pipe"] });
  let stdout = "";
  const running: Limited = {
    child,
    stderr: "",
    line: new Promise((resolve, reject) => {
      child.stdout.on("data", (data: Buffer) => {
        stdout += data.toString();
        if (stdout.includes("\n")) resolve(stdout);
      });
      child.once("close", () => reject(new Error(`it ended: ${running.stderr}`)));
    }),
  };
  child.stderr.on("data", (data: Buffer) => {
    running.stderr += data.toString();
  });
  const closed = new Promise<void>((resolve) => child.once("close", () => resolve()));
  onTestFinished(async () => {
    child.kill("SIGTERM");
    await closed;
  });
  return running;
}

test("three members with 128 file descriptors survive 240 clients, and reject the excess with TOO_MANY_CONNECTIONS", async () => {
  const running = quorate("cluster", "--base-port", "0", "--dir", temporaryDir(), "--json");
  const { members } = JSON.parse(await running.line) as {
    readonly members: readonly { readonly pid: number; readonly clientUrl: string }[];
  };
  const endpoints = members.map(({ clientUrl }) => clientUrl);
  const clients: Client[] = [];
  for (let i = 0; i < 240; i++) clients.push(await connect({ endpoints, timeoutMs: 20_000 }));
  const ends = await Promise.allSettled(clients.map((client, i) => client.put(`k${i}`, "v")));
  // The members create and remove WAL segments and tables while all clients are connected.
  const served = clients[ends.findIndex(({ status }) => status === "fulfilled")];
  expect(served).toBeDefined();
  for (let i = 0; i < 20; i++) await served!.put("large", "v".repeat(1_000_000));
  expect(
    members.filter(({ pid }) => !isAlive(pid)),
    running.stderr,
  ).toEqual([]);
  const rejected = ends.flatMap((end) => (end.status === "rejected" ? [end.reason] : []));
  expect(rejected.length).toBeGreaterThan(0);
  // Concurrent connections get this error too, although a busy member cannot wait for their handshakes.
  for (const error of rejected) expect(error).toMatchObject({ code: "TOO_MANY_CONNECTIONS", outcome: "rejected" });
  // Connect one by one until every member is full.
  let rejection: unknown;
  while (rejection === undefined) {
    const client = await connect({ endpoints, timeoutMs: 20_000 });
    clients.push(client);
    rejection = await client.get("large", { serializable: true, keysOnly: true }).then(
      () => undefined,
      (error: unknown) => error,
    );
  }
  expect(rejection).toMatchObject({ code: "TOO_MANY_CONNECTIONS", outcome: "rejected" });
  for (const client of clients) await client.close();
  expect(running.stderr).toMatch(/128 file descriptors.*ulimit -n/);
  await using late = await connect({ endpoints, timeoutMs: 20_000 });
  await late.put("late", "v");
});

async function server(): Promise<{ running: Limited; clientUrl: string; peerUrl: string }> {
  const running = quorate(
    ...["server", "--dir", temporaryDir(), "--json"],
    ...["--listen-client-urls", "ws://127.0.0.1:0", "--listen-peer-urls", "ws://127.0.0.1:0"],
  );
  return { ...JSON.parse(await running.line), running };
}

test("idle sockets, partial requests and upgrades without a handshake lock out no client and crash no member", async () => {
  const { running, clientUrl, peerUrl } = await server();
  const upgrade = [
    ...["GET / HTTP/1.1", "Host: 127.0.0.1", "Connection: Upgrade", "Upgrade: websocket"],
    ...["Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "", ""],
  ].join("\r\n");
  const scrape = ["GET /metrics HTTP/1.1", "Host: 127.0.0.1", "Connection: keep-alive", "", ""].join("\r\n");
  const sockets: Socket[] = [];
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
  });
  for (const url of [clientUrl, peerUrl]) {
    for (const said of ["", "GET / HT", upgrade, scrape]) {
      for (let i = 0; i < 60; i++) {
        const socket = connectTcp(Number(new URL(url).port), "127.0.0.1");
        socket.on("error", () => {});
        if (said !== "") socket.write(said);
        sockets.push(socket);
      }
    }
  }
  await Promise.all(
    sockets.map(
      (socket) => new Promise<void>((resolve) => socket.once("connect", resolve).once("close", () => resolve())),
    ),
  );
  await using client = await connect({ endpoints: [clientUrl], timeoutMs: 30_000, dialTimeoutMs: 20_000 });
  for (let i = 0; i < 20; i++) await client.put("large", "v".repeat(1_000_000));
  const { kvs } = await client.get("large");
  expect(kvs[0]?.version).toBe(20);
  expect(running.child.exitCode, running.stderr).toBe(null);
});

test("when clients hold all that they may, idle sockets on both ports leave 40 file descriptors for files", async () => {
  const { running, clientUrl, peerUrl } = await server();
  const isServed = async (): Promise<boolean> => {
    const session = connectHttp2(httpUrl(clientUrl)).on("error", () => {});
    onTestFinished(() => session.destroy());
    return (await text(session.request({ ":path": "/version" })).catch(() => "")) !== "";
  };
  while (await isServed());
  for (const url of [clientUrl, peerUrl]) {
    const open = (): Socket => connectTcp(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
    const sockets = Array.from({ length: 32 }, open);
    onTestFinished(() => {
      for (const socket of sockets) socket.destroy();
    });
    await Promise.all(sockets.map((socket) => once(socket, "connect")));
    // The member accepts sockets in order.
    await new Promise((resolve) => open().resume().end().on("close", resolve));
  }
  // Only Linux lists them.
  const open = await readdir(`/proc/${running.child.pid}/fd`).catch(() => []);
  // The member may have a few files open for a moment.
  expect(DESCRIPTORS - open.length).toBeGreaterThan(35);
});
