/** What holds for all calls of a client: timeouts, signals, size limits, and closing what they return. */
import { describe, expect, onTestFinished, test } from "vitest";
import * as quorate from "../../src/index.ts";
import { type Client, connect, Mutex, Node, op, Session } from "../../src/index.ts";
import { GrpcClient } from "../support/grpc-client.ts";
import { openClient, openNode } from "../support/node.ts";

// `requestTimeoutMs` bounds only the wait for consensus. The caller's timeout bounds a member's local work.
describe("requestTimeoutMs", () => {
  const TXNS = 10;
  const KEYS_PER_TXN = 1_000;
  const KEYS = TXNS * KEYS_PER_TXN;
  /** Shorter than any of the reads below, and long enough for an in-memory put. */
  const REQUEST_TIMEOUT_MS = 5;
  /** Far longer than a read needs, but too short for the former behaviour of retrying after each timeout. */
  const CALLER_MS = 20_000;

  test("a read, a read-only transaction and a hash succeed although they take longer than requestTimeoutMs", async () => {
    await using node = await Node.open({
      listenClientUrl: "ws://127.0.0.1:0",
      requestTimeoutMs: REQUEST_TIMEOUT_MS,
      maxTxnOps: KEYS_PER_TXN,
    });
    await using client = await connect({ endpoints: [node.clientUrl!] });
    for (let first = 0; first < KEYS; first += KEYS_PER_TXN) {
      const puts = Array.from({ length: KEYS_PER_TXN }, (_, i) => op.put(`k${first + i}`, "v"));
      await client
        .txn({ timeoutMs: CALLER_MS })
        .then(...puts)
        .commit();
    }
    const call = { timeoutMs: CALLER_MS };
    const { count } = await client.get("k", { prefix: true, ...call });
    const txn = await client
      .txn(call)
      .then(op.get("k", { prefix: true }))
      .commit();
    const hash = await client.hashKv(node.clientUrl!, call);
    const inside = await node.client().get("k", { prefix: true, keysOnly: true, ...call });
    expect([count, txn.results[0]?.count, inside.count]).toEqual([KEYS, KEYS, KEYS]);
    expect(hash.hash).toBeGreaterThan(0);
  });
});

// An application passes one signal to many calls. They share one listener.
describe("a shared signal", () => {
  const CALLS = 20;

  test("twenty calls, watches and waits share a signal without a warning", async () => {
    const warnings: string[] = [];
    const note = ({ message }: Error): void => void warnings.push(message);
    process.on("warning", note);
    onTestFinished(() => void process.off("warning", note));

    await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
    const url = node.clientUrl!;
    await using remote = await connect({ endpoints: url });
    await using etcds = await connect({ endpoints: url.replace("ws:", "http:") });
    for (const client of [node.client(), remote, etcds]) {
      const stop = new AbortController();
      const { signal } = stop;
      const each = <T>(call: (client: Client, i: number) => T): T[] =>
        Array.from({ length: CALLS }, (_, i) => call(client, i));
      await Promise.all(each((by, i) => by.put(`k${i}`, "v", { signal })));

      await using session = await Session.open(client, { ttl: 60 });
      await new Mutex(session, "lock").lock();
      await using other = await Session.open(client, { ttl: 60 });
      const watches = each((by) => by.watch("k", { prefix: true, signal }));
      await Promise.all(watches.map((watch) => watch.opened()));
      const waits = each((_, i) => new Mutex(other, i === 0 ? "lock" : `lock${i}`).lock({ signal }));
      await Promise.all(waits.slice(1));

      stop.abort();
      await expect(waits[0]).rejects.toMatchObject({ code: "CANCELLED" });
      for (const watch of watches) await expect(watch.next()).rejects.toMatchObject({ code: "CANCELLED" });
    }
    expect(warnings).toEqual([]);
  });
});

describe("every handle", () => {
  test("has a method that closes it, for code without `await using`", async () => {
    const client = (await openNode()).client();
    const lease = (await client.lease.grant(60)).id;
    const opened = {
      putEphemeral: await quorate.putEphemeral(client, "servers/1", "here"),
      keepAlive: client.lease.keepAlive(lease),
      snapshot: client.snapshot(),
      watch: client.watch("a"),
      config: await quorate.ConfigWatcher.open(client, "config", (value) => value),
      session: await quorate.Session.open(client),
    };
    for (const [name, each] of Object.entries(opened)) {
      expect(each, name).toHaveProperty("close");
      await each.close();
      await each.close();
    }
    expect((await client.get("servers/1")).count).toBe(0);
    expect((await client.lease.list()).leases).toEqual([lease]);
  });
});

describe("a value that is too large", () => {
  const tooLarge = (bytes: number): string =>
    `etcdserver: request is too large: it has ${bytes} bytes, and at most 1572864 are allowed`;

  test("gives an error with its size and the limit, however large it is", async () => {
    const node = await openNode();
    const endpoints = new URL(node.clientUrl!).host;
    // The client rejects the second value. The third also exceeds the connection's send queue limit.
    for (const size of [1_600_000, 3_000_000, 70_000_000]) {
      const client = await openClient({ endpoints });
      const error = await client.put("a", new Uint8Array(size)).catch((reason: unknown) => reason);
      const bytes = Number(/has (\d+) bytes/.exec(String(error))?.[1]);
      expect(error).toMatchObject({ code: "REQUEST_TOO_LARGE", outcome: "rejected", message: tooLarge(bytes) });
      expect(bytes - size).toBeLessThan(100);
    }
    // etcd's clients compare the whole text.
    using etcd = new GrpcClient(endpoints);
    const put = { key: Buffer.from("a"), value: Buffer.alloc(1_600_000) };
    const rejected = etcd.call("/etcdserverpb.KV/Put", ["PutRequest", "PutResponse"], put);
    await expect(rejected).rejects.toMatchObject({ details: "etcdserver: request is too large" });
    expect(node.members).toHaveLength(1);
  });
});

test("large responses that wait on a connection fail no other call of the client", async () => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  await using client = await connect({ endpoints: [node.clientUrl!], timeoutMs: 60_000 });
  for (let i = 0; i < 24; i++) await client.put(`large/${i}`, new Uint8Array(1 << 20));
  let isReading = true;
  const reading = Promise.all([1, 2, 3].map(() => client.get("large/", { prefix: true }))).finally(() => {
    isReading = false;
  });
  const writing = (async () => {
    let puts = 0;
    for (; isReading; puts++) await client.put("small", "1");
    return puts;
  })();
  const [responses, puts] = await Promise.all([reading, writing]);
  expect(responses.map(({ kvs }) => kvs.length)).toEqual([24, 24, 24]);
  expect((await client.get("small")).kvs[0]?.version).toBe(puts);
});
