/**
 * The client's contract on every backend: in process, WebSocket, gRPC, and a real etcd. Each test runs on all of them
 * and expects the same result. Where etcd differs, the test says how, and docs/reference/etcd-compatibility.md lists
 * the difference.
 */

import { once } from "node:events";
import { Readable } from "node:stream";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { compare, op } from "../../../src/client/txn.ts";
import type { Watch } from "../../../src/client/watch.ts";
import { ConfigWatcher } from "../../../src/concurrency/config-watcher.ts";
import { putEphemeral } from "../../../src/concurrency/ephemeral-key.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { Election, observeElection } from "../../../src/concurrency/locks/election.ts";
import { acquireLock, tryAcquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import {
  acquireReadLock,
  acquireSemaphore,
  tryAcquireSemaphore,
  withReadLock,
} from "../../../src/concurrency/locks/shared-lock.ts";
import { lockStatus } from "../../../src/concurrency/locks/status.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { withShards } from "../../../src/concurrency/shards/shards.ts";
import { stm } from "../../../src/concurrency/stm.ts";
import { failure } from "../../support/failure.ts";
import { BACKENDS, type Store } from "./backends.ts";

/** Reads `count` events and formats each as a string. */
async function nextEvents(watch: Watch, count: number): Promise<string[]> {
  const events: string[] = [];
  while (events.length < count) {
    const { value } = await watch.next();
    for (const { type, kv } of value?.events ?? []) events.push(`${type} ${kv.keyText()}=${kv.text()}`);
  }
  return events;
}

describe.each(BACKENDS)("$name", ({ open, isNative: isOwn }) => {
  let store: Store | undefined;
  let client: Client;
  let tests = 0;
  /** The key prefix of the current test. */
  let at = "";

  // With QUORATE_BUILD_ETCD, Go builds an etcd first.
  beforeAll(async () => {
    store = await open();
  }, 900_000);
  afterAll(() => store?.[Symbol.asyncDispose]());

  const it = (name: string, run: () => Promise<void>): void =>
    test(name, async ({ skip }) => {
      if (store === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
      at = `t${++tests}/`;
      client = await store.client();
      await run();
    });

  describe("keys", () => {
    it("are all listed when large values follow many small ones", async () => {
      const value = new Uint8Array(1_000_000);
      for (let i = 0; i < 130; i++) await client.put(`${at}${1_000 + i}`, i < 100 ? "" : value);
      let bytes = 0;
      for await (const kv of client.list(at)) bytes += kv.value.length;
      expect(bytes).toBe(30 * value.length);
      await client.delete(at, { prefix: true });
    });

    it("are put, read and deleted, with increasing revisions", async () => {
      const first = await client.put(`${at}a`, "1");
      const second = await client.put(`${at}a`, "2", { prevKv: true });
      expect(second.revision).toBe(first.revision + 1);
      expect(second.header.revision).toBe(second.revision);
      expect(second.prevKv?.text()).toBe("1");
      const { kvs, count, more } = await client.get(`${at}a`);
      expect(
        kvs.map((kv) => [kv.keyText(), kv.text(), kv.version, kv.createRevision, kv.modRevision, kv.lease]),
      ).toEqual([[`${at}a`, "2", 2, first.revision, second.revision, 0n]]);
      expect([count, more]).toEqual([1, false]);
      const gone = await client.delete(`${at}a`, { prevKv: true });
      expect([gone.deleted, gone.revision, gone.prevKvs[0]?.text()]).toEqual([1, second.revision + 1, "2"]);
      expect((await client.delete(`${at}a`)).revision).toBe(gone.revision);
      expect((await client.get(`${at}a`)).kvs).toEqual([]);
      expect((await client.get(`${at}a`, { revision: first.revision })).kvs[0]?.text()).toBe("1");
    });

    it("are selected, sorted, limited and counted", async () => {
      for (const [i, name] of ["b", "a", "d", "c"].entries()) await client.put(at + name, String(9 - i));
      const keys = async (options: object): Promise<unknown> => {
        const { kvs, count, more } = await client.get(at, { prefix: true, ...options });
        return [kvs.map((kv) => kv.keyText().slice(at.length)).join(""), count, more];
      };
      expect(await keys({})).toEqual(["abcd", 4, false]);
      expect(await keys({ limit: 3 })).toEqual(["abc", 4, true]);
      expect(await keys({ sort: { order: "descend" } })).toEqual(["dcba", 4, false]);
      expect(await keys({ sort: { by: "value" } })).toEqual(["cdab", 4, false]);
      expect(await keys({ sort: { by: "create" }, limit: 1 })).toEqual(["b", 4, true]);
      expect(await keys({ countOnly: true })).toEqual(["", 4, false]);
      const { kvs } = await client.get(`${at}b`);
      expect(await keys({ minCreateRevision: kvs[0]!.createRevision + 1 })).toEqual(["acd", 4, false]);
      expect(await keys({ prefix: false, rangeEnd: `${at}c` })).toEqual(["ab", 2, false]);
      const [first] = (await client.get(at, { prefix: true, keysOnly: true })).kvs;
      expect(first?.value).toEqual(new Uint8Array(0));
      expect((await client.delete(at, { prefix: true })).deleted).toBe(4);
    });

    it("form a tree whose children are listed with pagination", async () => {
      const many = (folder: string, count: number) => Array.from({ length: count }, (_, i) => `${folder}${1_000 + i}`);
      const names = [
        ...["a", "a.", "a/", "a0", "ab/1", "z/1", "z\u{10ffff}/1", ...many("a/", 1_100), ...many("a/b/", 600)],
        ...["k/", "k/shared-name-1/", "k/shared-name-2/", "k/shared-x/", "l/"].flatMap((folder) => many(folder, 520)),
        ...many("m", 30).flatMap((folder) => many(`${folder}/`, 3)),
      ];
      for (let i = 0; i < names.length; i += 100) {
        const puts = names.slice(i, i + 100).map((name) => op.put(at + name, ""));
        await client
          .txn()
          .then(...puts)
          .commit();
      }
      const bytes = (name: string) => Buffer.from(name);
      const sorted = names.toSorted((a, b) => Buffer.compare(bytes(a), bytes(b)));
      for (const folder of ["", "a/", "k/", "none/"]) {
        const expected = new Map<string, number>();
        for (const name of sorted.filter((each) => each.startsWith(folder))) {
          const entry = folder + /^[^/]*\/?/.exec(name.slice(folder.length))![0];
          expected.set(entry, Math.min(1_001, (expected.get(entry) ?? 0) + 1));
        }
        for (const limit of [3, 1_000]) {
          const found: [string, number][] = [];
          for (let startAfter = ""; ;) {
            const { entries, more } = await client.children(at + folder, { limit, startAfter });
            found.push(...entries.map(({ key, count }): [string, number] => [decodeUtf8(key).slice(at.length), count]));
            if (!more) break;
            startAfter = at + found.at(-1)![0];
          }
          // A page has at most 1,000 entries, so this listing has two pages.
          expect(found).toEqual([...expected]);
        }
      }
    });

    it("hold any bytes, and a megabyte", async () => {
      const key = Uint8Array.of(...encodeUtf8(at), 0, 255, 10);
      const value = new Uint8Array(1 << 20).map((_, i) => i * 31);
      await client.put(key, value);
      const { kvs } = await client.get(key, { serializable: true });
      expect(Buffer.compare(kvs[0]!.value, value)).toBe(0);
    });

    it("can be written by the thousand concurrently, and read in a response of many megabytes", async () => {
      const value = "x".repeat(10_000);
      await Promise.all(Array.from({ length: 1_000 }, (_, i) => client.put(`${at}${i}`, value)));
      const { kvs, count } = await client.get(at, { prefix: true });
      expect([count, kvs.length, new Set(kvs.map((kv) => kv.version))]).toEqual([1_000, 1_000, new Set([1])]);
      expect(kvs.every((kv) => kv.value.length === 10_000)).toBe(true);
    });
  });

  describe("rejected requests", () => {
    const cases: readonly (readonly [string, (client: Client, at: string) => Promise<unknown>])[] = [
      ["EMPTY_KEY", (client) => client.put("", "1")],
      ["KEY_NOT_FOUND", (client, at) => client.put(`${at}none`, "", { ignoreValue: true })],
      ["LEASE_NOT_FOUND", (client, at) => client.put(`${at}a`, "1", { lease: leaseId(12_345n) })],
      ["LEASE_NOT_FOUND", (client) => client.lease.revoke(leaseId(12_345n))],
      ["LEASE_NOT_FOUND", (client) => client.lease.keepAliveOnce(leaseId(12_345n))],
      ["FUTURE_REVISION", (client, at) => client.get(at, { revision: 2 ** 40 })],
      ["FUTURE_REVISION", (client) => client.compact(2 ** 40)],
      [
        "DUPLICATE_KEY",
        (client, at) =>
          client
            .txn()
            .then(op.put(`${at}a`, "1"), op.put(`${at}a`, "2"))
            .commit(),
      ],
      [
        "TOO_MANY_OPS",
        (client, at) =>
          client
            .txn()
            .then(...Array.from({ length: 129 }, (_, i) => op.get(at + i)))
            .commit(),
      ],
      ["REQUEST_TOO_LARGE", (client, at) => client.put(`${at}a`, new Uint8Array(1_800_000))],
      ["REQUEST_TOO_LARGE", (client, at) => client.put(`${at}a`, new Uint8Array(3_000_000))],
      ["INVALID_REQUEST", (client, at) => client.get(at, { prefix: true, fromKey: true })],
    ];
    for (const [code, call] of cases) {
      it(`${code}: ${String(call)
        .replace(/^.*?=>\s*/s, "")
        .slice(0, 60)
        .replace(/\s+/g, " ")}`, async () => {
        expect(await failure(call(client, at))).toMatchObject({ code, outcome: "rejected" });
        expect((await client.get(at, { prefix: true })).count).toBe(0);
      });
    }

    it("a call is cancelled by its signal, or by closing the client", async () => {
      const gone = AbortSignal.abort();
      expect(await failure(client.get(at, { signal: gone }))).toMatchObject({ code: "CANCELLED" });
      await client.close();
      expect(await failure(client.put(at, "1"))).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    });
  });

  describe("transactions", () => {
    it("take one branch, at one revision", async () => {
      const create = (value: string) =>
        client
          .txn()
          .if(compare.version(`${at}a`, "=", 0))
          .then(op.put(`${at}a`, value), op.put(`${at}b`, value), op.get(at, { prefix: true }))
          .else(op.get(`${at}a`), op.delete(`${at}b`, { prevKv: true }))
          .commit();
      const made = await create("1");
      if (!made.succeeded) expect.fail("the key was there");
      expect(made.results.map(({ revision }) => revision)).toEqual([made.revision, made.revision, made.revision]);
      expect(made.results[2].kvs.map((kv) => kv.modRevision)).toEqual([made.revision, made.revision]);
      const found = await create("2");
      if (found.succeeded) expect.fail("the key was not there");
      expect(found.results[0].kvs[0]?.text()).toBe("1");
      expect(found.results[1].prevKvs[0]?.text()).toBe("1");
      expect(found.revision).toBe(made.revision + 1);
    });

    it("can be nested, and compare every attribute of a key", async () => {
      const { id } = await client.lease.grant(60);
      const { revision } = await client.put(`${at}a`, "5", { lease: id });
      const outcome = await client
        .txn()
        .if(
          compare.value(`${at}a`, ">", "4"),
          compare.modRevision(`${at}a`, "=", revision),
          compare.createRevision(`${at}a`, "<", revision + 1),
          compare.lease(`${at}a`, "=", id),
          compare.version(at, ">", 0, { prefix: true }),
        )
        .then(op.txn([compare.value(`${at}a`, "=", "5")], [op.put(`${at}b`, "inner")]))
        .commit();
      if (!outcome.succeeded) expect.fail("a condition did not hold");
      expect(outcome.results[0].succeeded).toBe(true);
      expect((await client.get(`${at}b`)).kvs[0]?.text()).toBe("inner");
    });
  });

  describe("leases", () => {
    it("are granted, renewed, listed and revoked, and their keys go with them", async () => {
      const { id, ttl } = await client.lease.grant(60);
      expect(ttl).toBe(60);
      await client.put(`${at}b`, "1", { lease: id });
      await client.put(`${at}a`, "1", { lease: id });
      const { grantedTtl, ttl: left, keys } = await client.lease.timeToLive(id, { keys: true });
      expect([grantedTtl, left > 50, keys.map((key) => Buffer.from(key).toString()).sort()]).toEqual([
        ...[60, true],
        [`${at}a`, `${at}b`],
      ]);
      expect((await client.lease.keepAliveOnce(id)).ttl).toBe(60);
      expect((await client.lease.list()).leases).toContain(id);
      await client.lease.revoke(id);
      expect((await client.get(at, { prefix: true })).count).toBe(0);
      expect((await client.lease.timeToLive(id)).ttl).toBe(-1);
    });

    it("are listed with their TTL and keys, ordered by expiry", async () => {
      const [long, short] = [(await client.lease.grant(900)).id, (await client.lease.grant(600)).id];
      for (const key of ["a", "b"]) await client.put(at + key, "", { lease: short });
      const { leases } = await client.lease.details({ by: "expiry" });
      const mine = leases.filter(({ id }) => id === long || id === short);
      expect(mine.map(({ id, grantedTtl, keys }) => [id, grantedTtl, keys])).toEqual([
        [short, 600, 2],
        [long, 900, 0],
      ]);
      expect(decodeUtf8(mine[0]!.key!)).toMatch(/[ab]$/);
      expect((await client.lease.details({ limit: 1 })).more).toBe(true);
    });

    it("get the requested id, unless it is taken", async () => {
      const id = leaseId(-BigInt(tests) - 77_000n);
      expect((await client.lease.grant(60, { id })).id).toBe(id);
      expect(await failure(client.lease.grant(60, { id }))).toMatchObject({ code: "LEASE_EXISTS" });
      await client.lease.revoke(id);
    });

    it("are kept alive", async () => {
      const { id } = await client.lease.grant(60);
      const keeping = client.lease.keepAlive(id);
      expect((await keeping.next()).value).toMatchObject({ id, ttl: 60 });
      await client.lease.revoke(id);
      await keeping.return();
    });
  });

  describe("watches", () => {
    it("report each change from their start revision, and none before", async () => {
      await client.put(`${at}a`, "0");
      const watch = client.watch(at, { prefix: true, prevKv: true });
      const { revision } = await watch.opened();
      await client.put(`${at}a`, "1");
      await client.delete(`${at}a`);
      await client.put("other", "1");
      await client.put(`${at}b`, "2");
      expect(await nextEvents(watch, 3)).toEqual([`put ${at}a=1`, `delete ${at}a=`, `put ${at}b=2`]);
      const again = client.watch(at, { prefix: true, startRevision: revision + 2, noPut: true, prevKv: true });
      const { value } = await again.next();
      expect(value?.events[0]?.prevKv?.text()).toBe("1");
      expect(value?.revision).toBe(revision + 2);
      await Promise.all([watch.close(), again.close()]);
    });

    it("begin in the past, in the future and right after a read", async () => {
      const { revision } = await client.put(`${at}a`, "1");
      await client.put(`${at}a`, "2");
      expect(await nextEvents(client.watch(`${at}a`, { startRevision: revision }), 2)).toEqual([
        `put ${at}a=1`,
        `put ${at}a=2`,
      ]);
      const later = client.watch(`${at}a`, { startRevision: revision + 3 });
      await later.opened();
      const { kvs, watch } = await client.getAndWatch(`${at}a`);
      expect(kvs[0]?.text()).toBe("2");
      await client.put(`${at}a`, "3");
      await client.put(`${at}a`, "4");
      expect(await nextEvents(later, 1)).toEqual([`put ${at}a=4`]);
      expect(await nextEvents(watch, 2)).toEqual([`put ${at}a=3`, `put ${at}a=4`]);
    });

    it("never split a revision, however large", async () => {
      const watch = client.watch(at, { prefix: true });
      await watch.opened();
      const value = "x".repeat(10_000);
      const puts = Array.from({ length: 100 }, (_, i) => op.put(`${at}${i}`, value));
      const { revision } = await client
        .txn()
        .then(...puts)
        .commit();
      const { value: batch } = await watch.next();
      expect([batch?.revision, batch?.events.length]).toEqual([revision, 100]);
      await client.delete(at, { prefix: true });
      expect((await watch.next()).value?.events.length).toBe(100);
      await watch.close();
    });

    it("report progress when asked", async () => {
      const watch = client.watch(`${at}a`);
      const { revision } = await watch.opened();
      watch.requestProgress();
      const news = await watch.next().catch((error: unknown) => error as StoreError);
      if (news instanceof StoreError) {
        expect(news.message).toMatch(/: etcd 3\.5\.(\d|1[0-2]) reports progress before/);
        return;
      }
      const { value } = news;
      expect(value?.events).toEqual([]);
      expect(value?.revision).toBeGreaterThanOrEqual(revision);
      await watch.close();
      // A watch that starts at a future revision has missed nothing.
      for (const startRevision of [revision + 1, revision + 1_000]) {
        const later = client.watch(`${at}a`, { startRevision });
        later.requestProgress();
        expect((await later.next()).value?.events).toEqual([]);
        await later.close();
      }
    });

    it("block nothing else while they are not read", async () => {
      const slow = client.watch(at, { prefix: true });
      await slow.opened();
      const value = "x".repeat(100_000);
      for (let i = 0; i < 60; i++) await client.put(`${at}a`, value + i);
      const quick = client.watch(`${at}b`);
      await quick.opened();
      await client.put(`${at}b`, "1");
      expect(await nextEvents(quick, 1)).toEqual([`put ${at}b=1`]);
      expect((await nextEvents(slow, 61)).length).toBe(61);
    });

    it("fail with a specific error if the revision is compacted", async () => {
      const { revision } = await client.put(`${at}a`, "1");
      const last = await client.put(`${at}a`, "2");
      await client.compact(last.revision, { physical: true });
      const error = await failure(client.watch(`${at}a`, { startRevision: revision }).next());
      expect(error).toMatchObject({ code: "COMPACTED", details: { compactRevision: last.revision } });
      expect(await failure(client.get(`${at}a`, { revision }))).toMatchObject({ code: "COMPACTED" });
    });

    it("report the expiry of a lease", async () => {
      const { id } = await client.lease.grant(1);
      await client.put(`${at}a`, "1", { lease: id });
      const watch = client.watch(`${at}a`);
      await watch.opened();
      const { value } = await watch.next();
      expect(value?.events.map(({ type, expired }) => [type, expired])).toEqual([["delete", isOwn ? true : undefined]]);
      await watch.close();
    });
  });

  describe("concurrency primitives", () => {
    const session = (ttl = 30) => Session.open(client, { ttl });

    it("a lock has one holder at a time, with increasing fencing tokens", async () => {
      const tokens: number[] = [];
      let inside = 0;
      await Promise.all(
        Array.from({ length: 5 }, async () => {
          const mine = await session();
          const mutex = new Mutex(mine, `${at}lock`);
          await mutex.lock();
          expect(++inside).toBe(1);
          tokens.push(mutex.fencingToken!);
          await client
            .txn()
            .if(mutex.isOwner())
            .then(op.put(`${at}effect`, "1"))
            .commit();
          inside -= 1;
          expect(await mutex.unlock()).toBe(true);
          await mine.close();
        }),
      );
      expect(tokens).toEqual([...tokens].sort((a, b) => a - b));
      expect((await client.get(`${at}effect`)).kvs[0]?.version).toBe(5);
    });

    it("leadership passes to the next candidate, and observers are notified", async () => {
      const [one, two] = [await session(), await session()];
      const [first, second] = [new Election(one, `${at}boss`), new Election(two, `${at}boss`)];
      const leaders = observeElection(client, `${at}boss`)[Symbol.asyncIterator]();
      await first.campaign("one");
      expect((await leaders.next()).value?.kv.text()).toBe("one");
      const waiting = second.campaign("two");
      await first.resign();
      await waiting;
      expect((await leaders.next()).value?.kv.text()).toBe("two");
      await leaders.return?.(undefined);
      await Promise.all([one.close(), two.close()]);
    });

    it("STM counts each of many increments", async () => {
      await Promise.all(
        Array.from({ length: 10 }, () =>
          stm(client, async (txn) => {
            const count = Number((await txn.getText(`${at}n`)) ?? 0);
            txn.put(`${at}n`, String(count + 1));
          }),
        ),
      );
      expect((await client.get(`${at}n`)).kvs[0]?.text()).toBe("10");
    });

    it("an stm of 128 keys reads one revision, although its reads overlap with a write", async () => {
      const keys = Array.from({ length: 128 }, (_, i) => `${at}${i}`);
      const putAll = (value: string) =>
        client
          .txn()
          .then(...keys.map((key) => op.put(key, value)))
          .commit();
      await putAll("old");
      const versions: number[] = [];
      await stm(client, async (txn) => {
        const first = txn.getText(keys[0]!);
        const writing = versions.length === 0 ? putAll("new") : undefined;
        await new Promise(setImmediate);
        const values = await Promise.all([first, ...keys.slice(1).map((key) => txn.getText(key))]);
        await writing;
        versions.push(new Set(values).size);
        for (const [i, key] of keys.entries()) txn.put(key, `${values[i]}!`);
      });
      expect(new Set(versions)).toEqual(new Set([1]));
      expect(new Set((await client.get(at, { prefix: true })).kvs.map((kv) => kv.text()))).toEqual(new Set(["new!"]));
    });

    it("an ephemeral key is not rewritten while it is kept alive", async () => {
      const request = vi.spyOn(client, "request");
      await using _ = await putEphemeral(client, `${at}here`, "1", { ttl: 4 });
      const read = async () => (await client.get(`${at}here`)).kvs[0]?.modRevision;
      const first = await read();
      const confirmations = () => request.mock.calls.filter(([, , priority]) => priority === "urgent").length;
      await vi.waitFor(() => expect(confirmations()).toBeGreaterThan(1), 60_000);
      request.mockRestore();
      expect(await read()).toBe(first);
    });

    it("withShards runs each shard that a replica lists, and its last list stays", async () => {
      const [stop, owners] = [new AbortController(), new Map<string, string>()];
      const calls = ["a", "b"].map((value) => {
        const lists = Readable.from([["dropped"], ["both", value]]);
        return withShards(client, `${at}shards`, lists, (shard) => owners.set(shard, value), {
          value,
          signal: stop.signal,
        });
      });
      await expect.poll(() => Object.fromEntries(owners)).toMatchObject({ a: "a", b: "b", both: expect.any(String) });
      stop.abort();
      await Promise.all(calls);
      await expect.poll(async () => (await client.get(`${at}shards/`, { prefix: true })).count).toBe(0);
    });

    it("a lock has its caller's value", async () => {
      await using _ = await acquireLock(client, `${at}room`, { value: "[::1]:8080" });
      expect((await client.get(`${at}room/`, { prefix: true })).kvs[0]?.text()).toBe("[::1]:8080");
    });

    it("an ephemeral key is left to a live rival", async () => {
      await using old = await putEphemeral(client, `${at}rival`, "old");
      await using _ = await putEphemeral(client, `${at}rival`, "new");
      expect(await failure(old.set("older"))).toMatchObject({ code: "SESSION_LOST" });
      expect(await client.getText(`${at}rival`)).toBe("new");
    });

    it("a semaphore admits N holders, and rejects another N", async () => {
      const name = `${at}semaphore`;
      await using _first = await acquireSemaphore(client, name, 2);
      const second = await acquireSemaphore(client, name, 2);
      expect(await tryAcquireSemaphore(client, name, 2)).toBeUndefined();
      expect((await failure(acquireSemaphore(client, name, 3))).message).toContain("a semaphore with 2 permits");
      const third = acquireSemaphore(client, name, 2);
      while ((await client.get(`${name}/`, { prefix: true })).count < 3);
      expect(await second.release()).toBe(true);
      expect(await (await third).release()).toBe(true);
    });

    it("shared callers that only try join the holders, and a refused one writes no key", async () => {
      const name = `${at}tried`;
      const tries = await Promise.all(Array.from({ length: 5 }, () => tryAcquireSemaphore(client, name, 3)));
      const held = tries.filter((permit) => permit !== undefined);
      expect(await lockStatus(client, name)).toMatchObject({ holders: { length: 3 }, waiters: [], freePermits: 0 });
      const { header } = await client.get(name);
      expect(await tryAcquireLock(client, name)).toBeUndefined();
      expect((await client.get(name)).header.revision).toBe(header.revision);
      for (const permit of held) await permit.release();
    });

    it("a caller with several names yields to a holder that nests them", async () => {
      const [a, b] = [`${at}outer`, `${at}inner`];
      const outer = await acquireLock(client, a);
      const both = withLock(client, [a, b], ({ fencingToken }) => fencingToken);
      while ((await client.get(`${b}/`, { prefix: true })).count < 1);
      const inner = await withLock(client, b, ({ fencingToken }) => fencingToken);
      await outer.release();
      expect(await both).toBeGreaterThan(inner);
    });

    it("readers share a lock, and take turns with a writer that has several names", async () => {
      const [a, b] = [`${at}a`, `${at}b`];
      const reader = await acquireReadLock(client, b);
      expect(await withReadLock(client, b, () => tryAcquireLock(client, [a, b]))).toBeUndefined();
      const writer = withLock(client, [a, b], async ({ isOwner }) => {
        expect(reader.signal.aborted).toBe(true);
        await client
          .txn()
          .if(isOwner())
          .then(op.put(`${at}data`, "written"))
          .commit();
      });
      while ((await client.get(`${b}/`, { prefix: true })).count < 2);
      const read = withReadLock(client, a, () => client.getText(`${at}data`));
      await reader.release();
      await writer;
      expect(await read).toBe("written");
      expect((await client.get(at, { prefix: true })).count).toBe(1);
    });

    it("commitAndRelease writes only while the lock is held, and close() revokes its lease", async () => {
      const own = await store!.client();
      const app = own.namespace(at);
      const lost = await acquireLock(app, "lost");
      await client.delete(`${at}lost/`, { prefix: true });
      const late = lost.commitAndRelease(op.put("late", "", { ttl: 600 }));
      await expect(late).rejects.toMatchObject({ code: "SESSION_LOST", outcome: "rejected" });
      const held = await acquireLock(app, ["a", "b"], { ttl: 600 });
      const { results } = await held.commitAndRelease(op.put("data", "1", { ttl: 600 }), op.get("data"));
      expect([results.length, results[1].kvs[0]?.keyText()]).toEqual([2, "data"]);
      expect((await client.get(at, { prefix: true })).kvs.map((kv) => kv.keyText())).toEqual([`${at}data`]);
      await own.close();
      for (const { session } of [lost, held]) expect((await client.lease.timeToLive(session.lease)).ttl).toBe(-1);
    });

    it("a holder notices that its key is deleted", async () => {
      await using lock = await acquireLock(client, `${at}lock`, { ttl: 600 });
      const aborted = once(lock.signal, "abort");
      await client.delete(`${at}lock/`, { prefix: true });
      await aborted;
      expect(lock.signal.reason).toMatchObject({ code: "SESSION_LOST" });
    });

    it("a ConfigWatcher has the newest value, and initializeOnce runs once", async () => {
      const config = await ConfigWatcher.open(client, `${at}config`, (value) => value as { n: number });
      const updates = config.updates();
      expect((await updates.next()).value?.kind).toBe("absent");
      await client.put(`${at}config`, '{"n":1}');
      expect((await updates.next()).value).toMatchObject({ kind: "value", value: { n: 1 } });
      await config.close();
      let runs = 0;
      const all = Array.from({ length: 5 }, () =>
        initializeOnce(client, `${at}once`, async () => {
          runs += 1;
        }),
      );
      await Promise.all(all);
      expect(runs).toBe(1);
    });

    it("a namespace sees only its own keys", async () => {
      const view = client.namespace(at);
      const watch = view.watch("", { fromKey: true });
      await watch.opened();
      await view.put("a", "1");
      expect((await view.get("", { prefix: true })).kvs.map((kv) => kv.keyText())).toEqual(["a"]);
      expect((await client.get(`${at}a`)).count).toBe(1);
      expect(await nextEvents(watch, 1)).toEqual(["put a=1"]);
      await watch.close();
    });
  });

  describe("services", () => {
    it("list the members and report their status", async () => {
      const { members, header } = await client.members.list();
      expect(members.map(({ id, isLearner }) => [id, isLearner])).toEqual([[header.memberId, false]]);
      const endpoint = members[0]?.clientUrls[0] ?? "here";
      const status = await client.status(endpoint);
      expect(status).toMatchObject({ leader: header.memberId, isLearner: false, errors: [] });
      const { hash, hashRevision } = await client.hashKv(endpoint);
      expect([hash > 0, hashRevision]).toEqual([true, status.revision]);
      expect((await client.alarms.list()).alarms).toEqual([]);
    });
  });
});
