/** The channel to etcd, against a server that sends malformed responses or goes silent. */
import { createServer as createHttpServer } from "node:http";
import { createServer, type ServerHttp2Stream } from "node:http2";
import { createServer as createTcpServer } from "node:net";
import { describe, expect, onTestFinished, test } from "vitest";
import { concatBytes, encodeUtf8 } from "../../../src/base/bytes.ts";
import { type ClusterId, type MemberId, NO_LEASE, revision, term } from "../../../src/base/ids.ts";
import { mayReconnect } from "../../../src/client/endpoints.ts";
import { openEtcdChannel } from "../../../src/client/etcd/channel.ts";
import { EtcdWatch } from "../../../src/client/etcd/watch.ts";
import { StoredKeyValue } from "../../../src/client/kv.ts";
import { dialEtcd } from "../../../src/embed/connect-etcd.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { FRAME_PREFIX_BYTES, framed } from "../../../src/protocol/etcd/framing.ts";
import { CALLS, WATCH } from "../../../src/protocol/etcd/messages.ts";
import { ETCD_VERSION } from "../../../src/protocol/etcd/version.ts";
import type { Credentials } from "../../../src/protocol/identity.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";
import type { ClientChannel } from "../../../src/transport/channel/client-channel.ts";
import type { HttpCall, HttpClient } from "../../../src/transport/http-client.ts";
import { dialHttp2 } from "../../../src/transport/node/http2-client.ts";
import { listen } from "../../support/listen.ts";

/** Cluster, member, revision and term 1; release 3.6.0; term 1 has no leader. */
const LEADERLESS = [10, 8, 8, 1, 16, 1, 24, 1, 32, 1, 18, 5, ...encodeUtf8("3.6.0"), 48, 1];
/** The same, and member 1 leads. */
const STATUS = [...LEADERLESS, 32, 1];
/** The same header, and the token "t". */
const TOKEN = [10, 8, 8, 1, 16, 1, 24, 1, 32, 1, 18, 1, ...encodeUtf8("t")];
/** A field that is longer than the message. */
const TORN = [10, 100, 1];

const message = (body: readonly number[], flags = 0): Uint8Array => Uint8Array.of(flags, 0, 0, 0, body.length, ...body);

/** A channel to a server that reports its status, and responds to everything else with `answer`. */
async function channelTo(answer: Uint8Array, credentials?: { name: string; password: string }): Promise<ClientChannel> {
  const server = createServer();
  server.on("stream", (stream: ServerHttp2Stream, headers) => {
    stream.on("error", () => {});
    stream.respond({ ":status": 200, "content-type": "application/grpc" }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
    stream.end(headers[":path"] === "/etcdserverpb.Maintenance/Status" ? message(STATUS) : answer);
  });
  const caller = await dialHttp2(`http://127.0.0.1:${await listen(server)}`, { timeoutMs: 20_000 });
  onTestFinished(() => caller.close());
  return openEtcdChannel(caller, { clock: new NodeClock(), timeoutMs: 20_000, credentials });
}

const key = encodeUtf8("k");
const UNREADABLE = { code: "INTERNAL", message: expect.stringContaining("cannot be decoded") };

describe.each([
  ["torn", message(TORN)],
  ["compressed", message(STATUS, 1)],
])("a response that is %s", (_, answer) => {
  test("fails the call with a specific error, and reports the write's outcome", async () => {
    const channel = await channelTo(answer);
    const read = channel.call({ kind: "range", key }, { timeoutMs: 20_000 });
    await expect(read).rejects.toMatchObject({ ...UNREADABLE, outcome: "rejected" });
    const write = channel.call({ kind: "put", key, value: key }, { timeoutMs: 20_000 });
    await expect(write).rejects.toMatchObject({ ...UNREADABLE, outcome: "applied" });
  });

  test("fails the watch with a specific error", async () => {
    const channel = await channelTo(answer);
    const ended = new Promise((resolve) => {
      channel.watch({ receive() {}, ended: resolve }).request({ kind: "create", key });
    });
    expect(await ended).toMatchObject(UNREADABLE);
  });

  test("fails authentication with a specific error", async () => {
    await expect(channelTo(answer, { name: "a", password: "b" })).rejects.toMatchObject(UNREADABLE);
  });
});

describe("a long range", () => {
  const at = revision(1);
  const header = { clusterId: 1n as ClusterId, memberId: 1n as MemberId, revision: at, raftTerm: term(1) };
  const kvs = Array.from({ length: 5_000 }, (_, i) => {
    return { key: encodeUtf8(`k${i}`), createRevision: at, modRevision: at, version: i, value: key, lease: NO_LEASE };
  });
  const body = CALLS.range.response.encode({
    header,
    result: { kind: "range", revision: at, kvs, more: true, count: 9_999 },
  });
  const read = async (...parts: Uint8Array[]) => {
    const channel = await channelTo(framed(concatBytes([new Uint8Array(FRAME_PREFIX_BYTES), ...parts])));
    return channel.call({ kind: "range", key }, { timeoutMs: 20_000 });
  };

  test("is converted for the application while it is decoded", async () => {
    const response = await read(body);
    expect(response).toMatchObject({ header, result: { kind: "range", revision: at, more: true, count: 9_999 } });
    const { kvs: found } = response.result;
    expect(found.every((kv) => kv instanceof StoredKeyValue)).toBe(true);
    expect(found.map(({ version }) => version)).toEqual(kvs.map(({ version }) => version));
    expect({ ...found.at(-1) }).toEqual(kvs.at(-1));
  });

  test("fails with a specific error if its last key-value is torn", async () => {
    await expect(read(body, Uint8Array.of(18, TORN.length, ...TORN))).rejects.toMatchObject({
      ...UNREADABLE,
      outcome: "rejected",
    });
  });
});

test.each([
  ["etcd 3.6.0", "3.6.0", undefined, false],
  ["an etcd of the version that quorate reports", ETCD_VERSION, { etcdserver: ETCD_VERSION }, false],
  ["a quorate member", ETCD_VERSION, { etcdserver: ETCD_VERSION, quorate: "0.1.0" }, true],
  ["a server without /version", ETCD_VERSION, undefined, true],
])("a watch asks only for the fragments that the server may need: %s", async (_, version, body, fragment) => {
  const status = [...STATUS, 18, version.length, ...encodeUtf8(version)];
  const created = Promise.withResolvers<Uint8Array>();
  const grpc = createServer().on("stream", (stream: ServerHttp2Stream, headers) => {
    stream.on("error", () => {});
    stream.respond({ ":status": 200, "content-type": "application/grpc" }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
    if (headers[":path"] === WATCH.path) stream.once("data", created.resolve);
    else stream.end(message(status));
  });
  const http = createHttpServer((_, response) => response.writeHead(body ? 200 : 404).end(JSON.stringify(body)));
  // The channel connects first, and `/version` follows on a connection of its own.
  const servers = [grpc, http];
  const port = await listen(createTcpServer((socket) => servers.shift()!.emit("connection", socket)));
  const channel = await dialEtcd(`ws://127.0.0.1:${port}`, { timeoutMs: 20_000 }, {}, new NodeClock());
  onTestFinished(() => channel.close());
  channel.watch({ receive() {}, ended() {} }).request({ kind: "create", key, startRevision: 1, fragment: true });
  const create = WATCH.request.decode((await created.promise).subarray(FRAME_PREFIX_BYTES));
  expect(create.kind === "create" && create.fragment === true).toBe(fragment);
});

test("rejects a page far above the requested size before it arrives, unless it has only one key", async () => {
  const channel = await channelTo(Uint8Array.of(0, 1, 16, 0, 0));
  const ask = (limit: number) =>
    channel.call({ kind: "range", key, rangeEnd: Uint8Array.of(0), limit, pageBytes: 1 << 20 }, { timeoutMs: 20_000 });
  await expect(ask(2)).rejects.toMatchObject({ code: "RESPONSE_TOO_LARGE", outcome: "rejected" });
  await expect(ask(1)).rejects.toMatchObject({ code: "CONNECTION_LOST" });
});

/** A connection to an etcd that reports only its identity and the leader, as long as it responds at all. */
class Quiet implements HttpClient {
  readonly remote = "etcd";
  readonly world = new SimulatedWorld({ seed: 1 });
  onClose: HttpClient["onClose"] = () => {};
  status: readonly number[] | undefined = STATUS;
  /** How long a password check takes. */
  loginMs = 0;
  isDead = false;
  rejectsTokens = false;

  open(credentials?: Credentials): Promise<ClientChannel> {
    return this.world.settle(openEtcdChannel(this, { clock: this.world.clock, timeoutMs: 5_000, credentials }));
  }

  request(path: string): HttpCall {
    const call: HttpCall = {
      onData() {},
      onEnd() {},
      onAbort() {},
      write() {},
      cancel() {},
      pause() {},
      resume() {},
      end: () => {
        const { status } = this;
        if (this.rejectsTokens && path === "/etcdserverpb.KV/Put") {
          call.onEnd(200, { "grpc-status": "16", "grpc-message": "etcdserver: invalid auth token" });
          return;
        }
        if (path === "/etcdserverpb.Auth/Authenticate") {
          this.world.clock.after(this.loginMs, () => {
            if (this.isDead) return;
            call.onData(message(TOKEN));
            call.onEnd(200, { "grpc-status": "0" });
          });
          return;
        }
        if (status === undefined || path !== "/etcdserverpb.Maintenance/Status") return;
        this.world.clock.defer(() => {
          call.onData(message(status));
          call.onEnd(200, { "grpc-status": "0" });
        });
      },
    };
    return call;
  }

  ping(): Promise<void> {
    return this.isDead ? new Promise(() => {}) : Promise.resolve();
  }

  close(): void {}
}

test("a closed client does not wait for a token, and leaves no timer", async () => {
  const etcd = new Quiet();
  const { clock } = etcd.world;
  const closing = new AbortController();
  const credentials = (): Promise<string> => {
    closing.abort();
    return new Promise(() => {});
  };
  const opening = openEtcdChannel(etcd, { clock, timeoutMs: 5_000, signal: closing.signal, credentials });
  await expect(etcd.world.settle(opening)).rejects.toMatchObject({ code: "UNAVAILABLE" });
  expect(clock.now()).toBeLessThan(20);
  expect(clock.nextTime()).toBeUndefined();
});

test("a closed client leaves no timer that keeps the process alive, even if closed during authentication", async () => {
  const etcd = new Quiet();
  const { clock } = etcd.world;
  const credentials = { name: "ann", password: "ann" };
  (await etcd.open(credentials)).close();
  expect(clock.nextTime()).toBeUndefined();
  const closing = new AbortController();
  etcd.loginMs = 100;
  const opening = openEtcdChannel(etcd, { clock, timeoutMs: 5_000, signal: closing.signal, credentials });
  const ended = expect(opening).rejects.toMatchObject({ code: "CANCELLED" });
  closing.abort();
  await ended;
  await etcd.world.runFor(100);
  expect(clock.nextTime()).toBeUndefined();
});

test("authentication may exceed the dial timeout while etcd responds to pings", async () => {
  const etcd = new Quiet();
  etcd.loginMs = 20_000;
  const user = { name: "ann", password: "ann" };
  (await etcd.open(user)).close();
  etcd.isDead = true;
  const begunAt = etcd.world.clock.now();
  await expect(etcd.open(user)).rejects.toMatchObject({ code: "CONNECTION_LOST" });
  expect(etcd.world.clock.now() - begunAt).toBeLessThan(5_000);
});

test("a cancelled call does not wait for reauthentication", async () => {
  const etcd = new Quiet();
  const channel = await etcd.open({ name: "ann", password: "ann" });
  etcd.rejectsTokens = true;
  etcd.loginMs = 20_000;
  const abort = new AbortController();
  const put = channel.call({ kind: "put", key, value: key }, { timeoutMs: 10_000, signal: abort.signal });
  const ended = expect(put).rejects.toMatchObject({ code: "CANCELLED", outcome: "rejected", cause: "enough" });
  await etcd.world.runFor(1_000);
  const begunAt = etcd.world.clock.now();
  abort.abort("enough");
  await etcd.world.settle(ended);
  expect(etcd.world.clock.now()).toBe(begunAt);
  channel.close();
});

test("a watch closes with its connection's last call, since a dead member would go unnoticed afterwards", async () => {
  const etcd = new Quiet();
  const channel = await etcd.open();
  const ended = new Promise((resolve) => {
    channel.watch({ receive() {}, ended: resolve }).request({ kind: "create", key, startRevision: 2 });
  });
  await etcd.world.runFor(1_000);
  etcd.onClose("the other side is going away");
  expect(await etcd.world.settle(ended)).toMatchObject({ code: "CONNECTION_LOST" });
});

test("polls for the leader until the member knows one, even across a silent period", async () => {
  const etcd = new Quiet();
  etcd.status = LEADERLESS;
  const channel = await etcd.open();
  expect(channel.leader).toEqual({ term: 1, member: undefined });
  etcd.status = undefined;
  await etcd.world.runFor(10_000);
  etcd.status = STATUS;
  await etcd.world.runFor(10_000);
  expect(channel.leader).toEqual({ term: 1, member: 1n });
  channel.close();
});

test("at most 65,536 calls are in flight", async () => {
  const channel = await new Quiet().open();
  const get = (): Promise<unknown> => channel.call({ kind: "range", key }, { timeoutMs: 60_000 });
  let ended = 0;
  for (let i = 0; i < 65_536; i++) get().catch(() => (ended += 1));
  await expect(get()).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS", outcome: "rejected" });
  expect(ended).toBe(0);
});

test("at most 64 MiB of requests are in flight", async () => {
  const channel = await new Quiet().open();
  const value = new Uint8Array((1 << 20) - 100);
  const put = (): Promise<unknown> => channel.call({ kind: "put", key, value }, { timeoutMs: 60_000 });
  let ended = 0;
  for (let i = 0; i < 64; i++) put().catch(() => (ended += 1));
  await expect(put()).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS", outcome: "rejected" });
  expect(ended).toBe(0);
});

test("rejects kine for good, but waits for a new member of quorate", async () => {
  const withHeader = (...header: number[]): Promise<unknown> => {
    const server = new Quiet();
    server.status = [10, header.length, ...header, 18, 6, ...encodeUtf8("3.6.11")];
    return server.open().catch((error: unknown) => error);
  };
  // kine's headers have no ids. A new member has its own, but not yet that of a cluster.
  const [kine, newMember] = [await withHeader(), await withHeader(16, 1)];
  expect(kine).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("kine is not supported") });
  expect(newMember).toMatchObject({ code: "UNAVAILABLE", message: expect.stringContaining("the member is new") });
  expect([kine, newMember].map(mayReconnect)).toEqual([false, true]);
});

test("a watch that its receiver closes does not pause its cancelled call, which could then never end", () => {
  const steps: string[] = [];
  const step = (name: string) => () => void steps.push(name);
  const ignore = (): void => {};
  const call: HttpCall = {
    ...{ onData: ignore, onEnd: ignore, onAbort: ignore, write: ignore, end: ignore },
    ...{ cancel: step("cancel"), pause: step("pause"), resume: step("resume") },
  };
  const watch: EtcdWatch = new EtcdWatch(
    { receive: () => watch.close(), ended: step("ended") },
    { windowBytes: 1 },
    {
      version: "3.6.0",
      mayBeQuorate: async () => false,
      request: () => call,
      noteActivity: ignore,
      observeHeader: ignore,
      currentHeader: () => expect.fail("the watch has a start revision"),
      authenticate: () => expect.fail("the watch is not rejected"),
      ended: ignore,
    },
  );
  watch.request({ kind: "create", key, startRevision: 1 });
  call.onData(message(LEADERLESS.slice(0, 10)));
  expect(steps).toEqual(["cancel"]);
});
