/** The convenience methods for common operations on keys. */
import * as v from "valibot";
import { describe, expect, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { ClientView } from "../../../src/client/namespace.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { Server } from "../../../src/server/server.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

test("getText and getJson read one value, and report an invalid one with a specific error", async () => {
  const { client } = await member();
  const User = v.object({ name: v.string() });
  expect([await client.getText("u"), await client.getJson("u", User)]).toEqual([undefined, undefined]);
  const { revision } = await client.put("u", '{"name":"ada"}');
  expect(await client.getText("u")).toBe('{"name":"ada"}');
  expect((await client.getJson("u", User))?.name).toBe("ada");
  expect(await client.getJson("u")).toEqual({ name: "ada" });
  await client.put("u", '{"name":7}');
  const error = await failure(client.getJson("u", User));
  expect(error).toMatchObject({ code: "INVALID_VALUE", details: { key: "u", revision: revision + 1 } });
  expect(error.message).toMatch(/^quorate: the value of u is invalid: name: /);
  expect((await client.getJson("u", User, { revision }))?.name).toBe("ada");
  await client.put("u", "{");
  expect(await failure(client.getJson("u"))).toMatchObject({ code: "INVALID_VALUE", cause: expect.any(SyntaxError) });
  // @ts-expect-error a range has no single value
  expect(await failure(client.getText("u", { prefix: true }))).toMatchObject({ code: "INVALID_REQUEST" });
});

describe("list", () => {
  const fill = async (client: ClientView, count: number): Promise<string[]> => {
    const keys = Array.from({ length: count }, (_, i) => `a/${String(i).padStart(4, "0")}`);
    await Promise.all(keys.map((key) => client.put(key, "x", { timeoutMs: 60_000 })));
    return keys;
  };

  test("gives all keys of a prefix, in pages at one revision, also in a namespace", async () => {
    const { client, asked } = await member();
    const keys = await fill(client, 1_000);
    await Promise.all(["a", "b", "a0"].map((key) => client.put(key, "")));
    const seen: string[] = [];
    for await (const kv of client.list("a/")) {
      // Concurrent writes are not visible, and the caller may modify the returned bytes.
      if (seen.length === 0) await client.delete("a/0999");
      seen.push(kv.keyText());
      kv.key.fill(0);
    }
    expect(seen).toEqual(keys);
    expect(asked().filter(({ kind }) => kind === "range")).toHaveLength(2);
    const names: string[] = [];
    for await (const kv of client.namespace("a/").list("", { keysOnly: true })) names.push(kv.keyText());
    expect(names).toEqual(keys.slice(0, -1).map((key) => key.slice(2)));
  });

  test.each([0, -1])("also stays at one revision when given revision %i, which means the latest", async (revision) => {
    const { client } = await member();
    const keys = await fill(client, 300);
    const seen: string[] = [];
    for await (const kv of client.list("a/", { revision })) {
      if (seen.length === 0) await client.delete("a/0299");
      seen.push(kv.keyText());
    }
    expect(seen).toEqual(keys);
  });

  test("reads large values in small pages", async () => {
    const { client, asked } = await member();
    const put = (_: unknown, i: number) => client.put(`a/${1_000 + i}`, "x".repeat(30_000), { timeoutMs: 60_000 });
    await Promise.all(Array.from({ length: 300 }, put));
    let count = 0;
    for await (const _ of client.list("a/")) count += 1;
    expect(count).toBe(300);
    const limits = asked().flatMap((request) => (request.kind === "range" ? [request.limit] : []));
    expect(limits).toEqual([10, ...Array.from({ length: 9 }, () => 34)]);
  });

  test("stops at once when its signal aborts", async () => {
    const { client } = await member();
    await fill(client, 3);
    const abort = new AbortController();
    const seen: string[] = [];
    const reading = (async () => {
      for await (const kv of client.list("a/", { signal: abort.signal })) {
        seen.push(kv.keyText());
        abort.abort();
      }
    })();
    expect(await failure(reading)).toMatchObject({ code: "CANCELLED" });
    expect(seen).toEqual(["a/0000"]);
  });

  test("fails with COMPACTED rather than mix two revisions", async () => {
    const { client } = await member();
    await fill(client, 300);
    const reading = (async () => {
      for await (const kv of client.list("a/")) {
        if (kv.keyText() === "a/0000") await client.compact((await client.put("b", "")).revision);
      }
    })();
    expect(await failure(reading)).toMatchObject({ code: "COMPACTED" });
  });
});

describe("a put with a ttl", () => {
  test("lets the key expire after its last put, and leaves no lease behind", async () => {
    const stage = await Stage.open(511);
    const { client } = await stage.client();
    const other = await stage.client();
    const put = (value: string, by = client) => stage.settle(by.put("login", value, { ttl: 10 }));
    const read = () => stage.settle(client.getText("login"));
    const leases = async () => (await stage.settle(client.lease.list())).leases.length;
    await put("0");
    // Another client takes over, as another web server would.
    for (const value of ["1", "2", "3"]) {
      await stage.world.runFor(8_000);
      await put(value, other.client);
      expect([await read(), await leases()]).toEqual([value, 1]);
    }
    await stage.world.runFor(9_000);
    expect(await read()).toBe("3");
    await stage.world.runFor(4_000);
    expect([await read(), await leases()]).toEqual([undefined, 0]);
  });

  test("expires and leaks no lease across leader changes, with several writers", async () => {
    const stage = await Stage.open(512);
    const clients = await Promise.all(Array.from({ length: 3 }, async () => (await stage.client()).client));
    let isOver = false;
    let puts = 0;
    const putting = clients.map(async (client) => {
      while (!isOver) {
        if (await client.put("k", "v", { ttl: 5 }).catch(() => undefined)) puts += 1;
        await new Promise<void>((resolve) => stage.world.clock.after(500, resolve));
      }
    });
    for (let i = 0; i < 3; i++) {
      await stage.world.runFor(2_000);
      const leader = stage.cluster.leader!;
      stage.cluster.kill(leader, "process");
      await stage.world.runFor(4_000);
      expect((await stage.settle(clients[0]!.get("k"))).count).toBe(1);
      stage.cluster.start(leader);
    }
    isOver = true;
    await stage.settle(Promise.all(putting));
    expect(puts).toBeGreaterThan(50);
    expect((await stage.settle(clients[0]!.lease.list())).leases.length).toBeLessThan(10);
    await stage.world.runFor(15_000);
    expect((await stage.settle(clients[0]!.get("k"))).count).toBe(0);
    expect((await stage.settle(clients[0]!.lease.list())).leases).toEqual([]);
  });

  test("scales to thousands of concurrent puts: the first finish before the last start", async () => {
    const { client, asked } = await member();
    const put = (_: unknown, i: number) => client.put(`a/${i}`, "", { ttl: 100, timeoutMs: 60_000 });
    await Promise.all(Array.from({ length: 1_500 }, put));
    expect((await client.get("a/", { prefix: true, countOnly: true })).count).toBe(1_500);
    const kinds = asked().map(({ kind }) => kind);
    expect(kinds.indexOf("txn")).toBeLessThan(kinds.lastIndexOf("leaseGrant") - 900);
  });

  test("changes nothing if it fails", async () => {
    const { client } = await member();
    await client.put("a", "1", { ttl: 100 });
    const before = await client.get("a");
    const leases = (await client.lease.list()).leases;
    expect(await failure(client.put("a", new Uint8Array(20 << 20), { ttl: 5 }))).toMatchObject({
      code: "REQUEST_TOO_LARGE",
    });
    expect((await client.get("a")).kvs).toEqual(before.kvs);
    expect((await client.lease.list()).leases).toEqual(leases);
    expect(await failure(client.put("a", "2", { ttl: 5, lease: leases[0]! }))).toMatchObject({
      code: "INVALID_REQUEST",
    });
    expect(await failure(client.put("a", "2", { ttl: 0.5 }))).toMatchObject({ code: "INVALID_REQUEST" });
    expect(await failure(client.put("a", 2 as never, { ttl: 5 }))).toMatchObject({ code: "INVALID_REQUEST" });
    expect((await client.get("a")).kvs).toEqual(before.kvs);
  });

  test("leaves no lease behind if its signal aborts in between", async () => {
    const { client } = await member();
    const abort = new AbortController();
    const grant = client.lease.grant.bind(client.lease);
    client.lease.grant = async (...given) => {
      const granted = await grant(...given);
      abort.abort();
      return granted;
    };
    const putting = client.put("login", "1", { ttl: 86_400, signal: abort.signal });
    expect(await failure(putting)).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    await vi.waitFor(async () => expect((await client.lease.list()).leases).toEqual([]));
  });

  test("deletes no other key that somebody has put on the lease", async () => {
    const { client } = await member();
    const app = client.namespace("app/");
    await app.put("login", "1", { ttl: 100 });
    const { lease } = (await app.get("login")).kvs[0]!;
    await client.put("cart", "x", { lease });
    await app.put("login", "2", { ttl: 100 });
    expect(await client.getText("cart")).toBe("x");
  });

  test("deletes no other key that somebody puts on the lease at the last moment", async () => {
    const { dispatch } = Server.prototype;
    const { node, client, asked } = await member();
    await client.put("login", "1", { ttl: 100 });
    const { lease } = (await client.get("login")).kvs[0]!;
    const cart = { kind: "put", key: encodeUtf8("cart"), value: encodeUtf8("x"), lease } as const;
    vi.spyOn(Server.prototype, "dispatch").mockImplementation(function (this: Server, request, options, as, caller) {
      const go = (): void => dispatch.call(this, request, options, as, caller);
      if (request.kind !== "leaseRevoke") go();
      else dispatch.call(this, cart, { timeoutMs: 1_000 }, as, { resolve: go, reject: caller.reject });
    });
    await client.put("login", "2", { ttl: 100 });
    expect(asked().map(({ kind }) => kind)).toContain("leaseRevoke");
    expect(await node.client().getText("cart")).toBe("x");
  });

  test("does not revoke other leases, and returns a put response", async () => {
    const { client } = await member();
    await using session = await Session.open(client);
    await client.put("a", "1", { lease: session.lease });
    const { prevKv, revision } = await client.put("a", "2", { ttl: 100, prevKv: true });
    expect(prevKv?.text()).toBe("1");
    expect((await client.get("a")).kvs[0]?.modRevision).toBe(revision);
    expect((await client.lease.list()).leases).toContain(session.lease);
    // Without a ttl the key stays.
    await client.put("a", "3");
    expect((await client.get("a")).kvs[0]?.lease).toBe(0n);
  });
});
