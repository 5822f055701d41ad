/**
 * What `quorate mirror` does with leases, locks and transactions.
 *
 * @module-tag slow
 */
import * as fc from "fast-check";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { leaseId, NO_LEASE } from "../../src/base/ids.ts";
import { CommandError } from "../../src/cli/exit.ts";
import { compareClusters } from "../../src/cli/mirror/diff.ts";
import { Expiries } from "../../src/cli/mirror/expiries.ts";
import { type MirrorOptions, mirror, type SyncCounts } from "../../src/cli/mirror/mirror.ts";
import { MirrorWriter } from "../../src/cli/mirror/writer.ts";
import { Client } from "../../src/client/client.ts";
import { type Op, op } from "../../src/client/txn.ts";
import { initializeOnce } from "../../src/concurrency/initialize-once.ts";
import { type NodeOptions, Queue } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { NodeClock } from "../../src/platform/node/clock.ts";
import { NodeRandom } from "../../src/platform/node/random.ts";
import { hasTtlPut, ttlPutsOf } from "../../src/protocol/ttl-puts.ts";
import { connectChannel } from "../../src/transport/channel/client-channel.ts";
import { WebSocketNetwork } from "../../src/transport/node/websocket.ts";
import { budget } from "../support/budget.ts";
import { openNode } from "../support/node.ts";
import { oldAdd } from "../support/queues.ts";
import { testSeed } from "../support/seed.ts";
import { memberWithAnn } from "../support/users.ts";

const HOUR = 3_600;

/** The mirror's clock for the source. After a jump, the source's leases look as if they had been renewed. */
class JumpingClock extends NodeClock {
  aheadMs = 0;

  override now(): number {
    return super.now() + this.aheadMs;
  }
}

async function setUp(destination: NodeOptions = {}, origin: NodeOptions = {}) {
  const [one, two] = [await openNode(origin), await openNode(destination)];
  const [from, to] = [one.client(), two.client()];
  const clock = new JumpingClock();
  const network = new WebSocketNetwork();
  const source = await Client.open({
    clock,
    random: new NodeRandom(),
    endpoints: [one.clientUrl!],
    async dial(endpoint, timeoutMs) {
      const connection = await network.dial(endpoint, { maxFrameBytes: 1 << 24, timeoutMs });
      return connectChannel(connection, { clock: new NodeClock(), log: silent, timeoutMs });
    },
  });
  onTestFinished(() => source.close());

  /** Resolves after the first full sync. */
  async function start(mode: MirrorOptions["mode"], onProgress = (): void => {}, onRetry = (_why: string): void => {}) {
    const interrupt = new AbortController();
    const copied = Promise.withResolvers<SyncCounts>();
    const call = { signal: interrupt.signal, timeoutMs: 60_000 };
    const options = { prefix: encodeUtf8(""), call, mode, onProgress, onRetry, onCopied: copied.resolve };
    const running = mirror(source, to, options);
    const stop = (): Promise<void> => {
      interrupt.abort();
      return running;
    };
    // Only a held key may end the mirror, and the tests of that check the error.
    const ended = running.catch((error: unknown) => (error instanceof CommandError ? error : Promise.reject(error)));
    onTestFinished(async () => {
      interrupt.abort();
      await ended;
    });
    return { stop, ended, counts: await Promise.race([copied.promise, running]) };
  }

  /** Resolves when the destination has all earlier changes. */
  async function caughtUp(): Promise<void> {
    await using watch = to.watch("end");
    await watch.opened();
    await from.put("end", "");
    await watch.next();
  }

  const copyOf = async (key: string) => (await to.get(key)).kvs[0];
  const ttlOf = async (key: string) => (await to.lease.timeToLive((await copyOf(key))!.lease)).grantedTtl;
  return { from, to, source, clock, start, caughtUp, copyOf, ttlOf };
}

/** Puts the key of a lock, whose name ends with the id of its lease. */
async function hold(client: Client, name: string, id: bigint): Promise<string> {
  const { id: lease } = await client.lease.grant(HOUR, { id: leaseId(id) });
  const key = `${name}/${id.toString(16)}`;
  await client.put(key, "held", { lease });
  return key;
}

/** Runs `change` between the mirror's read of a key and its request for the TTL of that key's lease. */
function beforeEachLookup(source: Client, change: () => Promise<unknown>): void {
  vi.spyOn(source.lease, "timeToLive").mockRestore();
  const timeToLive = source.lease.timeToLive.bind(source.lease);
  let isFirst = true;
  vi.spyOn(source.lease, "timeToLive").mockImplementation(async (...args) => {
    // The first request looks for the marker's lease, before any key is read.
    if (isFirst) isFirst = false;
    else await change();
    return timeToLive(...args);
  });
}

const transfer = (client: Client, id: number, size: number, value = "") =>
  client
    .txn()
    .then(...Array.from({ length: size }, (_, i) => op.put(`t/${id}/${i}`, value)))
    .commit();

describe("a key with a lease", () => {
  test("is copied with its remaining TTL, by the sync and by the watch, and goes with its lease", async () => {
    const { from, to, start, caughtUp, copyOf, ttlOf } = await setUp();
    await from.put("before", "1", { ttl: HOUR });
    await from.put("permanent", "1");
    await to.put("before", "1");
    await to.put("permanent", "1", { ttl: HOUR });
    await start("replace");
    const { id: lease } = await from.lease.grant(2 * HOUR);
    await from.put("after", "1", { lease });
    await caughtUp();
    expect((await ttlOf("before")) / HOUR).toBeCloseTo(1, 1);
    expect((await ttlOf("after")) / HOUR).toBeCloseTo(2, 1);
    expect((await copyOf("permanent"))?.lease).toBe(0n);
    await from.lease.revoke(lease);
    await caughtUp();
    expect(await copyOf("after")).toBeUndefined();
  });

  test("gets the TTL of its next lease, if the source has replaced the lease before the mirror asks", async () => {
    const { from, to, source, start } = await setUp();
    await from.put("a", "old", { ttl: HOUR });
    let put: Promise<unknown> | undefined;
    beforeEachLookup(source, () => (put ??= from.put("a", "new", { ttl: 2 * HOUR })));
    const request = vi.spyOn(to, "request");
    await start("empty");
    const [first] = request.mock.calls.flatMap(([sent]) => (hasTtlPut(sent) ? ttlPutsOf(sent) : []));
    expect(first!.value).toEqual(encodeUtf8("old"));
    expect(first!.ttl / HOUR).toBeCloseTo(2, 1);
  });

  test("is extended before its copy expires, again and again", async () => {
    const { from, clock, start, copyOf, ttlOf } = await setUp();
    await from.put("a", "1", { ttl: HOUR });
    await start("empty");
    for (let i = 0; i < 2; i++) {
      const { lease } = (await copyOf("a"))!;
      clock.aheadMs += ((await ttlOf("a")) - 2) * 1_000;
      await vi.waitFor(async () => expect((await copyOf("a"))!.lease).not.toBe(lease), 30_000);
      expect((await copyOf("a"))!.text()).toBe("1");
    }
  });

  test("is extended in the middle of a large delete", async () => {
    const { from, to, clock, start, copyOf } = await setUp();
    await from.put("a", "1", { ttl: HOUR });
    for (let id = 0; id < 10; id++) await transfer(from, id, 100);
    await start("empty");
    await using deletes = to.watch("t/", { prefix: true });
    await deletes.opened();
    await from.delete("t/", { prefix: true });
    await deletes.next();
    clock.aheadMs += (HOUR + 2) * 1_000;
    for await (const { events } of deletes) if (events.some(({ kv }) => kv.keyText() === "t/9/99")) break;
    expect((await copyOf("a"))!.version).toBe(2);
  });

  test("is extended when the mirror stops, if the source has renewed it since the copy", async () => {
    const { from, clock, start, caughtUp, copyOf } = await setUp();
    await from.put("renewed", "1", { ttl: HOUR });
    const { stop } = await start("empty");
    clock.aheadMs += (HOUR / 2) * 1_000;
    await from.put("fresh", "1", { ttl: HOUR });
    await caughtUp();
    await stop();
    expect([(await copyOf("renewed"))!.version, (await copyOf("fresh"))!.version]).toEqual([2, 1]);
  });
});

describe("the key of a lock", () => {
  test("is neither copied nor deleted by the sync, which counts it", async () => {
    const { from, to, start, copyOf } = await setUp();
    const [theirs, ours] = [await hold(from, "locks/a", 1n), await hold(to, "locks/a", 2n)];
    await from.put("data", "1");
    await to.put("extra", "1", { ttl: HOUR });
    expect((await start("replace")).counts).toEqual({ copied: 1, deleted: 1, kept: 0, skipped: 0, leftOut: 2 });
    expect([await copyOf(theirs), await copyOf("extra")]).toEqual([undefined, undefined]);
    expect(await copyOf(ours)).toMatchObject({ lease: 2n, version: 1 });
  });

  // A cluster that was restored from a snapshot has the same lease ids as its original.
  test("is not touched by the events of a lock's key with the same name", async () => {
    const { from, to, start, caughtUp, copyOf } = await setUp();
    await start("empty");
    const key = await hold(to, "locks/a", 1n);
    await hold(from, "locks/a", 1n);
    await caughtUp();
    await from.delete(key);
    await caughtUp();
    expect(await copyOf(key)).toMatchObject({ lease: 1n, version: 1 });
  });

  test("is not touched by the events of a plain key with the same name", async () => {
    const { from, to, start, caughtUp, copyOf } = await setUp();
    const key = await hold(to, "locks/a", 1n);
    await from.put(key, "data");
    await start("replace");
    await from.put(key, "other data");
    await from.delete(key);
    await caughtUp();
    expect(await copyOf(key)).toMatchObject({ lease: 1n, version: 1 });
  });

  test("leaves no copy behind if it was a plain key before", async () => {
    const { from, start, caughtUp, copyOf } = await setUp();
    await from.put("locks/a/1", "data");
    await start("empty");
    await hold(from, "locks/a", 1n);
    await caughtUp();
    expect(await copyOf("locks/a/1")).toBeUndefined();
  });
});

describe("a key that an application holds in the destination", () => {
  const STOPS = { message: expect.stringContaining('the key "t/0/0" has a lease in --to') };

  async function held(client: Client): Promise<object> {
    const { id: lease } = await client.lease.grant(HOUR);
    const { header } = await client.put("t/0/0", "held", { lease });
    return { lease, modRevision: header.revision };
  }

  test.each([
    ["deletes", async () => {}],
    ["overwrites", (from: Client) => from.put("t/0/0", "1")],
    ["overwrites with a TTL", (from: Client) => from.put("t/0/0", "1", { ttl: HOUR })],
  ])("stops a sync that %s it", async (_, fill) => {
    const { from, to, start, copyOf } = await setUp();
    await fill(from);
    const lock = await held(to);
    await expect(start("replace")).rejects.toMatchObject(STOPS);
    expect(await copyOf("t/0/0")).toMatchObject(lock);
  });

  test.each([
    ["a put", (from: Client) => from.put("t/0/0", "2")],
    ["a delete", (from: Client) => from.delete("t/0/0")],
    ["a transaction with as many operations as the destination allows", (from: Client) => transfer(from, 0, 128)],
    ["a value that fits into no transaction", (from: Client) => from.put("t/0/0", "x".repeat(19_925))],
  ])("stops the mirror at %s, also if it appears during the run", async (_, change) => {
    const { from, to, start, caughtUp, copyOf } = await setUp({ maxRequestBytes: 20_000 });
    await from.put("t/0/0", "1");
    const { ended } = await start("empty");
    const lock = await held(to);
    await change(from);
    expect(await Promise.race([ended, caughtUp().then(() => ({}))])).toMatchObject(STOPS);
    expect(await copyOf("t/0/0")).toMatchObject(lock);
    expect(await copyOf("t/0/1")).toBeUndefined();
  });

  test("is left out if it has joined a queue during the run", async () => {
    const { from, to, start, caughtUp, copyOf } = await setUp();
    await start("empty");
    const key = await hold(to, "locks/a", 1n);
    await from.txn().then(op.put(key, "data"), op.put("other", "1")).commit();
    await caughtUp();
    expect(await copyOf(key)).toMatchObject({ lease: 1n, version: 1 });
    expect(await copyOf("other")).toBeDefined();
  });

  test("does not include a record of initializeOnce", async () => {
    const { from, to, start, copyOf } = await setUp();
    await initializeOnce(to, "t/0/0", () => {}, { expireAfter: HOUR });
    await from.put("t/0/0", "1");
    await start("replace");
    expect(await copyOf("t/0/0")).toMatchObject({ lease: 0n });
  });

  test("does not include a copy with a TTL, which a full transaction replaces", async () => {
    const { from, start, caughtUp, copyOf } = await setUp();
    await from.put("t/0/0", "1", { ttl: HOUR });
    await start("empty");
    await transfer(from, 0, 128);
    await caughtUp();
    expect(await copyOf("t/0/0")).toMatchObject({ lease: 0n, modRevision: (await copyOf("t/0/127"))!.modRevision });
  });
});

test("a copy that outlasts the history is repeated, and the second time the mirror names the option", async () => {
  const { from, source, start, caughtUp } = await setUp();
  const get = source.get.bind(source);
  const reasons: string[] = [];
  // Each copy begins with a read that notes the revision.
  vi.spyOn(source, "get").mockImplementation(async (...args) => {
    const response = await get(...args);
    if (reasons.length >= 2) return response;
    await from.put("a", "1");
    await from.compact((await from.put("a", "2")).header.revision);
    return response;
  });
  await start("empty", undefined, (why) => void reasons.push(why));
  await vi.waitFor(() => expect(reasons).toHaveLength(2), 30_000);
  await caughtUp();
  expect(reasons.map((why) => why.includes("autoCompactionRetention"))).toEqual([false, true]);
});

test("a page that the source does not deliver is reported at once", async () => {
  const { from, source, start } = await setUp();
  await from.put("a", "1");
  const request = source.request.bind(source);
  const retries: string[] = [];
  vi.spyOn(source, "request").mockImplementation((sent, options) => {
    const isLost = sent.kind === "range" && (sent.limit ?? 0) > 0 && retries.length === 0;
    return isLost ? Promise.reject(new StoreError("UNAVAILABLE", { message: "gone" })) : request(sent, options);
  });
  const started = performance.now();
  expect((await start("empty", undefined, (why) => retries.push(why))).counts).toMatchObject({ copied: 1 });
  expect(retries).toEqual(["gone"]);
  // The reader itself gives up only after a minute.
  expect(performance.now() - started).toBeLessThan(60_000);
});

test("follows a source that is 85 % full, through its early compactions", async () => {
  const { from, to, start, caughtUp } = await setUp({}, { quotaBackendBytes: 2_000_000, log: silent });
  for (let i = 0; i < 170; i++) await from.put(`data/${i}`, "v".repeat(9_950));
  const writing = (async () => {
    for (let i = 0; i < 100; i++) await from.put("hot", `${i}`.padEnd(10_000));
  })();
  await Promise.all([start("empty"), writing]);
  await caughtUp();
  await expect(from.get("hot", { revision: 200 })).rejects.toMatchObject({ code: "COMPACTED" });
  expect((await to.get("data/", { prefix: true, countOnly: true })).count).toBe(170);
  await expect.poll(async () => (await to.getText("hot"))?.trim(), { timeout: 30_000 }).toBe("99");
});

describe("a copy of some keys", () => {
  test("deletes nothing, and skips each key that has a lease in the destination", async () => {
    const { from, to, start, ttlOf } = await setUp();
    for (const key of ["deleted", "leased", "wrong"]) await from.put(key, "restored");
    await from.put("ttl", "restored", { ttl: HOUR });
    await hold(from, "locks/a", 1n);
    await hold(to, "locks/a", 2n);
    await to.put("leased", "live", { ttl: HOUR });
    for (const key of ["newer", "wrong"]) await to.put(key, "live");
    const { counts, stop } = await start("overwrite");
    await stop();
    expect(counts).toEqual({ copied: 3, deleted: 0, kept: 0, skipped: 1, leftOut: 2 });
    expect((await to.get("", { prefix: true })).kvs.map((kv) => `${kv.keyText()} ${kv.text()}`)).toEqual([
      ...["deleted restored", "leased live", "locks/a/2 held", "newer live", "ttl restored", "wrong restored"],
    ]);
    expect((await ttlOf("ttl")) / HOUR).toBeCloseTo(1, 1);
  });

  test("creates only the missing keys, and counts the others that differ", async () => {
    const { from, to, start } = await setUp();
    for (const key of ["deleted", "same", "changed"]) await from.put(key, "100");
    await to.put("same", "100");
    await to.put("changed", "250");
    expect((await start("once")).counts).toEqual({ copied: 1, deleted: 0, kept: 1, skipped: 0, leftOut: 0 });
    expect([await to.getText("deleted"), await to.getText("changed")]).toEqual(["100", "250"]);
  });

  test.for([
    { mode: "once", options: {} },
    { mode: "overwrite", options: { ttl: HOUR } },
  ] as const)("with $mode, keeps a key that is created after the mirror has read it", async ({ mode, options }) => {
    const { from, to, start } = await setUp();
    await from.put("a", "restored", options);
    let put: Promise<unknown> | undefined;
    // The mirror shares this client, so its write comes after this one.
    const { counts } = await start(mode, () => void (put ??= to.put("a", "live")));
    await put;
    expect(counts).toMatchObject({ copied: 0, kept: 1 });
    expect(await to.getText("a")).toBe("live");
  });

  test("writes a value that is too large for a transaction only if it may overwrite", async () => {
    const { from, to, start } = await setUp({ maxRequestBytes: 10_000 });
    let value = "x".repeat(10_000);
    while ((await to.put("a", value).catch(() => undefined)) === undefined) value = value.slice(1);
    await to.delete("a");
    await Promise.all([from.put("a", value), from.put("b", "small")]);
    await expect((await start("once")).ended).resolves.toMatchObject({
      message: expect.stringMatching(/not copied.*: "a"\. .*--overwrite/),
    });
    expect([await to.getText("a"), await to.getText("b")]).toEqual([undefined, "small"]);
    expect((await start("overwrite")).counts).toMatchObject({ copied: 1 });
    expect(await to.getText("a")).toBe(value);
  });

  test("gives each key the TTL of its value, while keys are overwritten, renewed and expire", async () => {
    const { from, to, source, start, copyOf, ttlOf } = await setUp();
    const keys = ["a", "b", "c", "d"];
    const kind = fc.constantFrom("ttl", "lease", "permanent", "renew", "expire");
    const step = fc.record({ key: fc.constantFrom(...keys), kind });
    const steps = fc.array(step, { maxLength: 4 });
    const property = fc.property(steps, fc.array(steps, { minLength: 1, maxLength: 8 }), async (first, rounds) => {
      for (const client of [from, to]) await client.delete("", { prefix: true });
      /** The hours that each value was put with. */
      const hoursOf = new Map<string, number>();
      const expired = new Set<string>();
      const run = async ({ key, kind }: (typeof first)[number]): Promise<void> => {
        const old = (await from.get(key)).kvs[0]?.lease ?? NO_LEASE;
        if (kind !== "renew" && kind !== "expire") {
          const [value, hours] = [`${hoursOf.size}`, kind === "permanent" ? 0 : hoursOf.size + 1];
          hoursOf.set(value, hours);
          if (kind === "lease") await from.put(key, value, { lease: (await from.lease.grant(hours * HOUR)).id });
          else await from.put(key, value, kind === "ttl" ? { ttl: hours * HOUR } : {});
        }
        if (old === NO_LEASE) return;
        if (kind === "renew") return void (await from.lease.keepAliveOnce(old));
        if (kind === "expire") expired.add(key);
        // To the mirror, a revoke looks like an expiry. A put has revoked a dedicated lease already.
        if ((await from.lease.timeToLive(old)).ttl >= 0) await from.lease.revoke(old);
      };
      for (const key of keys) await run({ key, kind: "ttl" });
      for (const each of first) await run(each);
      const left = [...rounds];
      let changing = Promise.resolve();
      beforeEachLookup(source, () => {
        changing = changing.then(async () => {
          for (const each of left.shift() ?? []) await run(each);
        });
        return changing;
      });
      const { counts, stop } = await start("once");
      await stop();
      expect(counts?.copied).toBe((await to.get("", { prefix: true })).count);
      for (const key of keys) {
        const copy = await copyOf(key);
        if (copy === undefined) expect([...expired]).toContain(key);
        else expect(copy.lease === NO_LEASE ? 0 : (await ttlOf(key)) / HOUR).toBeCloseTo(hoursOf.get(copy.text())!, 1);
      }
    });
    await fc.assert(property, { seed: testSeed(), numRuns: budget(25, 500) });
  });

  test("fails if a key has a new lease at each attempt", async () => {
    const { from, source, start, copyOf } = await setUp();
    await from.put("hot", "", { ttl: HOUR });
    beforeEachLookup(source, () => from.put("hot", "", { ttl: HOUR }));
    await expect(start("once")).rejects.toThrow(/the key "hot" .* the copy is incomplete/);
    expect(await copyOf("hot")).toBeUndefined();
  });

  test("copies a key whose lease is overdue, because a keep-alive may still renew it", async () => {
    const { from, source, start } = await setUp();
    await from.put("a", "1", { ttl: HOUR });
    const timeToLive = source.lease.timeToLive.bind(source.lease);
    vi.spyOn(source.lease, "timeToLive").mockImplementation(async (...args) => {
      const response = await timeToLive(...args);
      return { ...response, ttl: Math.min(response.ttl, 0) };
    });
    await expect(start("once")).resolves.toMatchObject({ counts: { copied: 1 } });
  });

  test("remembers no key, and reads from a source that allows few operations in a transaction", async () => {
    const { from, to, start } = await setUp({}, { maxTxnOps: 16 });
    await Promise.all(Array.from({ length: 150 }, (_, i) => from.put(`r/${i}`, "", { ttl: HOUR })));
    const record = vi.spyOn(Expiries.prototype, "record");
    onTestFinished(() => record.mockRestore());
    await start("once");
    expect((await to.get("r/", { prefix: true, countOnly: true })).count).toBe(150);
    expect(record).not.toHaveBeenCalled();
  });

  test("gives no existing key a TTL", async () => {
    const { from, to, start, copyOf } = await setUp();
    await from.put("plan", "trial", { ttl: HOUR });
    await to.put("plan", "paid");
    expect((await start("overwrite")).counts).toMatchObject({ copied: 0, skipped: 1 });
    expect((await copyOf("plan"))!.text()).toBe("paid");
  });

  test("skips a key that gets its lease after the mirror has read it", async () => {
    const { from, to, start, copyOf } = await setUp();
    await from.put("a", "restored");
    let put: Promise<unknown> | undefined;
    // The mirror shares this client, so its write comes after this one.
    await start("overwrite", () => void (put ??= to.put("a", "live", { ttl: HOUR })));
    await put;
    expect((await copyOf("a"))!.text()).toBe("live");
  });
});

describe("a transaction", () => {
  /** In how many revisions each transfer has arrived, and how many keys it has. */
  const arrivals = (client: Client, count: number) =>
    Promise.all(
      Array.from({ length: count }, async (_, id) => {
        const { kvs } = await client.get(`t/${id}/`, { prefix: true });
        return { revisions: new Set(kvs.map(({ modRevision }) => modRevision)).size, keys: kvs.length };
      }),
    );

  test.each<[string, NodeOptions, number, number]>([
    ["many wait", {}, 5, 0],
    ["it has as many operations as the destination allows", {}, 128, 0],
    ["the destination allows fewer operations than a batch has", { maxTxnOps: 16 }, 5, 0],
    ["the destination allows fewer bytes than a batch has", { maxRequestBytes: 10_000 }, 5, 1_000],
  ])("arrives whole if %s", async (_, limits, keys, bytes) => {
    const { from, to, start, caughtUp } = await setUp(limits);
    await start("empty");
    const count = Math.ceil(400 / keys);
    await Promise.all(Array.from({ length: count }, (_, id) => transfer(from, id, keys, "x".repeat(bytes))));
    await caughtUp();
    expect(await arrivals(to, count)).toEqual(Array(count).fill({ revisions: 1, keys }));
  });

  test("arrives in parts if it exceeds the destination's limits", async () => {
    const { from, to, start, caughtUp } = await setUp({ maxTxnOps: 16 });
    await start("empty");
    for (let id = 0; id < 3; id++) await transfer(from, id, 100);
    await caughtUp();
    expect((await to.get("t/", { prefix: true, countOnly: true })).count).toBe(300);
    await from.delete("t/", { prefix: true });
    await caughtUp();
    expect((await to.get("t/", { prefix: true, countOnly: true })).count).toBe(0);
  });
});

describe("the jobs of a group", () => {
  /** Adds jobs whose keys ascend within a transaction, but descend from one to the next, as with skewed clocks. */
  async function addAgainstKeyOrder(client: Client, numbers: readonly number[], perTxn: number): Promise<void> {
    const txns = Array.from({ length: numbers.length / perTxn }, (_, i) => numbers.slice(i * perTxn, (i + 1) * perTxn));
    const adds = (txn: readonly number[]) =>
      txn.map((n) => oldAdd(client, n, { group: "a/b", id: `x/inbox/${n}/0000000000000000/y` }));
    // A client's writes are applied in the order of the calls. Sent together, they reach a mirror together.
    const commit = (ops: readonly Op[]) =>
      client
        .txn()
        .then(...ops.toReversed())
        .commit();
    await Promise.all(txns.toReversed().map(adds).toReversed().map(commit));
  }

  async function runOrder(client: Client, count: number): Promise<readonly unknown[]> {
    const [order, stop] = [[] as unknown[], new AbortController()];
    await new Queue(client, "q").work(({ data }) => order.push(data) === count && stop.abort(), {
      signal: stop.signal,
    });
    return order;
  }

  const NUMBERS = Array.from({ length: 24 }, (_, i) => i);

  test.each(["empty", "once"] as const)("keep their order in a sync of the mode %s", async (mode) => {
    const { from, to, start } = await setUp();
    await addAgainstKeyOrder(from, NUMBERS, 2);
    await (await start(mode)).stop();
    expect(await runOrder(to, NUMBERS.length)).toEqual(NUMBERS);
  });

  test("get their order back if the mirror replaces equal copies", async () => {
    const { from, to, start } = await setUp();
    await addAgainstKeyOrder(from, NUMBERS, 2);
    for (const { key, value } of (await from.get("q/", { prefix: true })).kvs) await to.put(key, value);
    await (await start("replace")).stop();
    expect(await runOrder(to, NUMBERS.length)).toEqual(NUMBERS);
  });

  test.each<[string, NodeOptions, number]>([
    ["several adds share a write", {}, 1],
    ["a transaction is split", { maxTxnOps: 16 }, 12],
  ])("keep their order while the mirror follows, if %s", async (_, limits, perTxn) => {
    const { from, to, start, caughtUp } = await setUp(limits);
    const mirror = await start("empty");
    await addAgainstKeyOrder(from, NUMBERS, perTxn);
    await caughtUp();
    await mirror.stop();
    expect(await runOrder(to, NUMBERS.length)).toEqual(NUMBERS);
  });
});

describe("the marker", () => {
  /** Starts a mirror of `shop/`. `copied` resolves after its first full sync, and `waits` when it meets another mirror. */
  function run(from: Client, to: Client, more: Partial<MirrorOptions> = {}) {
    const interrupt = new AbortController();
    const [copied, waits] = [Promise.withResolvers<SyncCounts>(), Promise.withResolvers<void>()];
    const running = mirror(from, to, {
      prefix: encodeUtf8("shop/"),
      mode: "replace",
      call: { signal: interrupt.signal, timeoutMs: 60_000 },
      onProgress() {},
      onCopied: copied.resolve,
      onRetry: (why) => why.startsWith("another mirror") && waits.resolve(),
      ...more,
    });
    const stop = async (): Promise<void> => {
      interrupt.abort();
      // A test that expects an error gets it from `copied`.
      await running.catch(() => {});
    };
    onTestFinished(stop);
    return { copied: Promise.race([copied.promise, running]), waits: waits.promise, stop };
  }

  const keysOf = async (client: Client) => (await client.get("", { prefix: true })).kvs.map((kv) => kv.keyText());
  const until = <T>(read: () => Promise<T>) => expect.poll(read, { timeout: 60_000 });

  test("is outside the prefix, so a watcher of the prefix sees only data", async () => {
    const { from, to } = await setUp();
    await from.put("shop/1", "1");
    await using watch = to.watch("shop/", { prefix: true });
    await watch.opened();
    const { copied, stop } = run(from, to);
    await copied;
    expect((await watch.next()).value?.events.map(({ kv }) => kv.keyText())).toEqual(["shop/1"]);
    expect(await keysOf(to)).toEqual(["quorate/mirrorshop/", "shop/1"]);
    await stop();
    expect(await keysOf(to)).toEqual(["shop/1"]);
  });

  test.for([
    ["root", "root"],
    ["ann", "ann"],
    ["ann", "root"],
  ] as const)("of %s makes a second mirror of %s wait", async ([firstUser, secondUser]) => {
    const [from, to] = [(await openNode()).client(), await memberWithAnn()];
    const first = run(from, to[firstUser]);
    await first.copied;
    const second = run(from, to[secondUser]);
    expect(await Promise.race([second.copied, second.waits])).toBeUndefined();
    await first.stop();
    await second.copied;
  });

  test("inside the prefix stops the writes of a mirror that ran first, until it is gone", async () => {
    const [one, two, to] = [(await openNode()).client(), (await openNode()).client(), await memberWithAnn()];
    const first = run(one, to.root);
    await first.copied;
    await two.put("shop/second", "");
    const second = run(two, to.ann);
    await second.copied;
    await using writes = to.root.watch("shop/first");
    await writes.opened();
    await one.put("shop/first", "");
    expect(await Promise.race([writes.next(), first.waits])).toBeUndefined();
    await second.stop();
    await until(() => keysOf(to.root)).toEqual(["quorate/mirrorshop/", "shop/first"]);
  });

  test("inside the prefix fails the write of a batch that was collected earlier", async () => {
    const [from, to] = [(await openNode()).client(), (await openNode()).client()];
    const call = { signal: new AbortController().signal, timeoutMs: 60_000 };
    const options = { prefix: encodeUtf8("shop/"), call, onProgress() {}, onRetry() {}, skipsLeased: false };
    await using writer = await MirrorWriter.open(to, new Expiries(from), options);
    await writer.add([{ key: encodeUtf8("shop/1"), source: undefined }]);
    await Promise.all([to.put("shop/1", "second"), to.put("shop/quorate/mirror", "")]);
    await expect(writer.flush()).rejects.toMatchObject({ code: "SESSION_LOST" });
    expect(await to.getText("shop/1")).toBe("second");
  });

  test("inside the prefix makes an idle mirror compare all keys again", async () => {
    const [one, two, to] = [(await openNode()).client(), (await openNode()).client(), await memberWithAnn()];
    await Promise.all([one.put("shop/1", "first"), two.put("shop/1", "second")]);
    await run(one, to.root).copied;
    expect(await run(two, to.ann, { mode: "overwrite" }).copied).toMatchObject({ copied: 1 });
    await until(() => to.root.getText("shop/1")).toBe("first");
  });

  test("of another prefix is not copied, compared or deleted, unlike data with such a name", async () => {
    const { from, to, start, caughtUp } = await setUp();
    const mark = async (client: Client, ...keys: string[]) => {
      const { id: lease } = await client.lease.grant(HOUR);
      for (const key of keys) await client.put(key, "", { lease });
    };
    await mark(from, "quorate/mirrora/", "a/quorate/mirror");
    await mark(to, "quorate/mirrorb/", "b/quorate/mirror");
    await from.put("docs/quorate/mirror", "");
    await from.put("quorate/mirrors", "1", { ttl: HOUR });
    expect((await start("empty")).counts).toEqual({ copied: 2, deleted: 0, kept: 0, skipped: 0, leftOut: 0 });
    await mark(from, "quorate/mirrorc/");
    await from.put("b/quorate/mirror", "data");
    await from.delete("b/quorate/mirror");
    await caughtUp();
    expect(await keysOf(to)).toEqual([
      ...["b/quorate/mirror", "docs/quorate/mirror", "end"],
      ...["quorate/mirror", "quorate/mirrorb/", "quorate/mirrors"],
    ]);
    const call = { signal: new AbortController().signal, timeoutMs: 60_000 };
    const compared = await compareClusters(from, to, { prefix: encodeUtf8(""), call, onProgress() {}, settleMs: 0 });
    expect(compared).toMatchObject({ found: [], from: { keys: 3 }, to: { keys: 3 } });
  });

  test("shows that both clusters are the same, even if the source's user cannot read it", async () => {
    const { ann, root } = await memberWithAnn();
    await expect(run(ann, root).copied).rejects.toThrow("the same cluster");
  });
});
