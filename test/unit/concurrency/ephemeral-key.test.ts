import { expect, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { putEphemeral } from "../../../src/concurrency/ephemeral-key.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";
import { processWarnings } from "../../support/warnings.ts";

test("the key exists as long as its owner, with the newest value", async () => {
  const { client } = await member();
  const here = await putEphemeral(client, "services/7", "a:1");
  expect((await client.get("services/7")).kvs[0]?.text()).toBe("a:1");
  await Promise.all(["a:2", "a:3"].map((value) => here.set(value)));
  expect((await client.get("services/7")).kvs[0]?.text()).toBe("a:3");
  await here[Symbol.asyncDispose]();
  expect((await client.get("services/7")).count).toBe(0);
  expect((await client.lease.list()).leases).toEqual([]);
  expect(here.signal.aborted).toBe(false);
});

test("the key of a process paused past its TTL disappears, and is registered again automatically", async () => {
  const stage = await Stage.open(451);
  const one = await stage.client();
  const two = await stage.client();
  const here = await stage.settle(putEphemeral(one.client, "services/7", "a:1", { ttl: 3 }));
  const read = async () => (await stage.settle(two.client.get("services/7"))).kvs[0]?.text();
  one.host.pause();
  await stage.world.runFor(10_000);
  expect(await read()).toBeUndefined();
  one.host.resume();
  await stage.world.runFor(2_000);
  expect(await read()).toBe("a:1");
  for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
  await stage.world.runFor(10_000);
  const changing = here.set("a:2");
  for (const name of stage.cluster.names) stage.cluster.start(name);
  await stage.settle(changing);
  await stage.world.runFor(10_000);
  expect(await read()).toBe("a:2");
  await stage.settle(here[Symbol.asyncDispose]());
});

test("without a quorum, the first registration fails soon after its timeout", async () => {
  const stage = await Stage.open(773);
  const { client } = await stage.client();
  const put = client.put.bind(client);
  vi.spyOn(client, "put").mockImplementation((...call) => {
    for (const name of stage.cluster.names.slice(1))
      if (stage.cluster.server(name)) stage.cluster.kill(name, "process");
    return put(...call);
  });
  const begun = stage.now;
  expect(await stage.failure(putEphemeral(client, "services/7", "a:1", { ttl: 60, timeoutMs: 3_000 }))).toMatchObject({
    code: "DEADLINE_EXCEEDED",
  });
  expect(stage.now - begun).toBeLessThan(6_000);
});

test("a revoked lease is replaced", async () => {
  const warnings = processWarnings();
  const { client } = await member();
  await using _ = await putEphemeral(client, "services/7", "a:1", { ttl: 1 });
  const before = (await client.get("services/7")).kvs[0]!;
  await client.lease.revoke(before.lease);
  const watch = client.watch("services/7", { startRevision: before.modRevision + 1, noDelete: true });
  for await (const { events } of watch) {
    expect(events[0]!.kv.lease).not.toBe(before.lease);
    break;
  }
  await expect.poll(() => warnings).toContainEqual(expect.stringContaining("The key is registered again"));
});

test("a key that can't be registered is an error", async () => {
  const { client } = await member();
  expect(await failure(putEphemeral(client, "", "a:1"))).toMatchObject({ code: "EMPTY_KEY" });
  expect((await client.lease.list()).leases).toEqual([]);
});

test("a rejected value leaves the key unchanged", async () => {
  const { client } = await member();
  await using here = await putEphemeral(client, "services/7", "a:1");
  const before = (await client.get("services/7")).kvs[0]!;
  expect(await failure(here.set(new Uint8Array(20 << 20)))).toMatchObject({ code: "REQUEST_TOO_LARGE" });
  expect((await client.get("services/7")).kvs[0]).toMatchObject({
    lease: before.lease,
    modRevision: before.modRevision,
  });
  await here.set("a:2");
  expect((await client.get("services/7")).kvs[0]).toMatchObject({ lease: before.lease, version: 2 });
  expect(here.signal.aborted).toBe(false);
});

test("concurrently rejected values do not reappear when the key is registered again", async () => {
  const stage = await Stage.open(453);
  const { client } = await stage.client();
  const here = await stage.settle(putEphemeral(client, "services/7", "a:1", { ttl: 3 }));
  const read = async () => (await stage.settle(client.get("services/7"))).kvs[0];
  const rejected = [1, 2].map(() => failure(here.set(new Uint8Array(20 << 20))));
  for (const error of await stage.settle(Promise.all(rejected))) {
    expect(error).toMatchObject({ code: "REQUEST_TOO_LARGE" });
  }
  await stage.settle(client.lease.revoke((await read())!.lease));
  await stage.world.runFor(3_000);
  expect((await read())?.text()).toBe("a:1");
  expect(here.signal.aborted).toBe(false);
});

test("a value that is set during an outage does not put the key on the lost lease", async () => {
  const stage = await Stage.open(452);
  const { client } = await stage.client();
  const here = await stage.settle(putEphemeral(client, "services/7", "a:1", { ttl: 3 }));
  const read = async () => (await stage.settle(client.get("services/7"))).kvs[0];
  const before = (await read())!.lease;
  const isBack = Promise.withResolvers<void>();
  const request = client.request.bind(client);
  vi.spyOn(client, "request").mockImplementation(async (sent, options) => {
    const put = sent.kind === "txn" ? sent.success[0] : undefined;
    if (put?.kind === "put" && put.lease === before) await isBack.promise;
    return request(sent, options);
  });
  const changing = here.set("a:2", { timeoutMs: 60_000 });
  for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
  await stage.world.runFor(4_000);
  for (const name of stage.cluster.names) stage.cluster.start(name);
  // A new leader gives each lease its full TTL again, so the lost lease still exists.
  for (let lease: unknown = before; lease === before;) {
    await stage.world.runFor(50);
    lease = (await read())?.lease;
  }
  isBack.resolve();
  await stage.settle(changing);
  await stage.world.runFor(20_000);
  expect((await read())?.text()).toBe("a:2");
  await stage.settle(here[Symbol.asyncDispose]());
});

test("a value that can't be registered any more is an error", async () => {
  const warnings = processWarnings();
  const { client } = await member();
  await using here = await putEphemeral(client, "services/7", "a:1", { ttl: 1 });
  const reject = () => {
    throw new StoreError("PERMISSION_DENIED");
  };
  const rejected = [
    vi.spyOn(client, "put").mockImplementation(reject),
    vi.spyOn(client, "txn").mockImplementation(reject),
  ];
  await client.lease.revoke((await client.get("services/7")).kvs[0]!.lease);
  await vi.waitFor(() => expect(here.signal.aborted).toBe(true), 20_000);
  for (const spy of rejected) spy.mockRestore();
  expect(await failure(here.set("a:2"))).toMatchObject({ code: "PERMISSION_DENIED" });
  await expect
    .poll(() => warnings)
    .toContainEqual(expect.stringContaining("no longer registered: etcdserver: permission denied"));
});

test("a resumed process leaves the key to the process that replaced it", async () => {
  const stage = await Stage.open(461);
  const [one, two] = [await stage.client(), await stage.client()];
  const old = await stage.settle(putEphemeral(one.client, "services/7", "old", { ttl: 3 }));
  one.host.pause();
  await stage.world.runFor(10_000);
  const now = await stage.settle(putEphemeral(two.client, "services/7", "new", { ttl: 3 }));
  one.host.resume();
  expect(await stage.world.until(() => old.signal.aborted, 10_000)).toBe(true);
  expect(old.signal.reason).toMatchObject({ code: "SESSION_LOST" });
  await stage.settle(old[Symbol.asyncDispose]());
  expect((await stage.settle(two.client.get("services/7"))).kvs[0]?.text()).toBe("new");
  expect(now.signal.aborted).toBe(false);
  await stage.settle(now[Symbol.asyncDispose]());
});

test("a new value does not overwrite the key of the process that replaced this one", async () => {
  const warnings = processWarnings();
  const { client } = await member();
  await using old = await putEphemeral(client, "services/7", "old");
  await using now = await putEphemeral(client, "services/7", "new");
  // The watch may report the loss while this write is in flight. Its outcome is then unknown.
  expect(await failure(old.set("older"))).toMatchObject({ code: "SESSION_LOST" });
  expect(old.signal.aborted).toBe(true);
  expect(await failure(old.set("oldest"))).toMatchObject({ code: "SESSION_LOST", outcome: "rejected" });
  expect((await client.get("services/7")).kvs[0]?.text()).toBe("new");
  await now.set("newer");
  expect((await client.get("services/7")).kvs[0]?.text()).toBe("newer");
  await expect.poll(() => warnings).toContainEqual(expect.stringContaining("another process has registered"));
});

test("a new value is registered, also if somebody has deleted the key", async () => {
  const warnings = processWarnings();
  const { client } = await member();
  await using here = await putEphemeral(client, "services/7", "a:1");
  await client.delete("services/7");
  await here.set("a:2");
  expect((await client.get("services/7")).kvs[0]?.text()).toBe("a:2");
  await expect.poll(() => warnings).toContainEqual(expect.stringContaining("The key is registered again"));
});

test("a key that somebody has put without a lease is not overwritten", async () => {
  const warnings = processWarnings();
  const { client } = await member();
  await using here = await putEphemeral(client, "services/7", "old");
  await client.put("services/7", "manual");
  expect(await failure(here.set("older"))).toMatchObject({ code: "SESSION_LOST" });
  expect(await client.getText("services/7")).toBe("manual");
  await expect.poll(() => warnings).toContainEqual(expect.stringContaining("another process has registered"));
});

test("the key is left to a rival whose lease this user may not renew", async () => {
  const warnings = processWarnings();
  const { node, client } = await member();
  for (const name of ["root", "web"]) {
    await client.request({ kind: "userAdd", name, password: "", options: { noPassword: true } });
    await client.request({ kind: "roleAdd", name });
    await client.request({ kind: "userGrantRole", name, role: name });
  }
  const permission = { type: "readwrite", key: encodeUtf8("services/7") } as const;
  await client.request({ kind: "roleGrantPermission", name: "web", permission });
  await client.request({ kind: "authEnable" });
  await using here = await putEphemeral(node.client({ user: "web" }), "services/7", "old");
  const { id: lease } = await client.lease.grant(60);
  for (const key of ["private", "services/7"]) await client.put(key, "new", { lease });
  expect(await failure(here.set("older"))).toMatchObject({ code: "SESSION_LOST" });
  expect(await client.getText("services/7")).toBe("new");
  await expect.poll(() => warnings).toContainEqual(expect.stringContaining("another process has registered"));
});

test.each(["grant", "put"])("a full store at the %s delays a later registration, until close()", async (step) => {
  const stage = await Stage.open(462);
  const { client } = await stage.client();
  const warn = vi.spyOn(client.host, "warn").mockImplementation(() => {});
  const register = (key: string) => stage.settle(putEphemeral(client, key, "a:1"));
  const [kept, closed] = [await register("services/7"), await register("services/8")];
  const deleteKeys = () => stage.settle(client.delete("services/", { prefix: true }));
  const isFull = Promise.withResolvers<void>();
  if (step === "put") {
    // The new leases are granted before the store fills.
    const get = client.get.bind(client);
    vi.spyOn(client, "get").mockImplementation((...call) => isFull.promise.then(() => get(...call)));
    await deleteKeys();
    await stage.world.runFor(1_000);
  }
  const free = await stage.fill(client);
  isFull.resolve();
  await deleteKeys();
  await stage.world.runFor(30_000);
  expect(await stage.failure(putEphemeral(client, "services/9", ""))).toMatchObject({ code: "NO_SPACE" });
  await stage.settle(closed.close());
  await free();
  await stage.world.runFor(1_100);
  const { kvs } = await stage.settle(client.get("services/", { prefix: true }));
  expect([kvs.map((kv) => kv.keyText()), kept.signal.aborted]).toEqual([["services/7"], false]);
  expect((await stage.settle(client.lease.list())).leases).toHaveLength(1);
  expect(warn.mock.calls.filter(([, kind]) => kind !== "registered again")).toEqual(
    [1, 2].map(() => [
      expect.stringContaining("waits until the store has space"),
      "no space",
      expect.stringContaining("the ephemeral key"),
    ]),
  );
});

test.each(["closes", "crashes"])("a displaced process registers again when the other one %s", async (end) => {
  const stage = await Stage.open(463);
  const [one, two] = [await stage.client(), await stage.client()];
  const warn = vi.spyOn(one.client.host, "warn").mockImplementation(() => {});
  const read = () => stage.settle(one.client.getText("services/7"));
  const first = await stage.settle(putEphemeral(one.client, "services/7", "first", { ttl: 3 }));
  const { signal } = first;
  const second = await stage.settle(putEphemeral(two.client, "services/7", "second", { ttl: 10 }));
  await stage.world.runFor(20_000);
  expect([await read(), first.signal.aborted]).toEqual(["second", true]);
  expect(await stage.failure(first.set("rejected"))).toMatchObject({ code: "SESSION_LOST", outcome: "rejected" });
  // The first process has a shorter TTL. If its wait renewed the other lease, that would never expire.
  if (end === "crashes") two.host.pause();
  else await stage.settle(second.close());
  await stage.world.runFor(end === "crashes" ? 11_000 : 200);
  expect([await read(), signal.aborted, first.signal.aborted]).toEqual(["first", true, false]);
  expect(warn).toHaveBeenCalledOnce();
  await stage.settle(first.set("again"));
  expect(await read()).toBe("again");
  two.host.resume();
});

test("a displaced process that has closed does not register again", async () => {
  const stage = await Stage.open(464);
  const { client } = await stage.client();
  const first = await stage.settle(putEphemeral(client, "services/7", "first"));
  const second = await stage.settle(putEphemeral(client, "services/7", "second"));
  await stage.world.runFor(1_000);
  await stage.settle(first.close().then(() => second.close()));
  await stage.world.runFor(20_000);
  expect(await stage.settle(client.getText("services/7"))).toBeUndefined();
  expect((await stage.settle(client.lease.list())).leases).toEqual([]);
});

test("in an outage, set() ends on time, and only the last value waits for the cluster", async () => {
  const stage = await Stage.open(465);
  const { client } = await stage.client();
  const here = await stage.settle(putEphemeral(client, "services/7", "up", { ttl: 600 }));
  for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
  const [startedAt, stop] = [stage.now, new AbortController()];
  const unknown = { code: "DEADLINE_EXCEEDED", outcome: "unknown" };
  expect(await stage.failure(here.set("in flight"))).toMatchObject(unknown);
  expect(stage.now - startedAt).toBeCloseTo(client.host.timeoutMs, -1);
  expect(await stage.failure(here.set("replaced later", { timeoutMs: 100 }))).toMatchObject(unknown);
  const [replaced, last] = [here.set("replaced", { timeoutMs: 100 }), here.set("last", { signal: stop.signal })];
  expect(await stage.failure(replaced)).toMatchObject(unknown);
  stop.abort();
  expect(await stage.failure(last)).toMatchObject({ code: "CANCELLED", outcome: "unknown" });
  expect(await stage.failure(here.set("never", { signal: stop.signal }))).toMatchObject({ outcome: "rejected" });
  for (const name of stage.cluster.names) stage.cluster.start(name);
  await stage.world.runFor(10_000);
  const [kv] = (await stage.settle(client.get("services/7"))).kvs;
  expect([kv?.text(), kv?.version]).toEqual(["last", 3]);
});

test("a value that is rejected after its caller has stopped waiting is logged", async () => {
  const stage = await Stage.open(466);
  const { client } = await stage.client();
  const warn = vi.spyOn(client.host, "warn").mockImplementation(() => {});
  const here = await stage.settle(putEphemeral(client, "services/7", "up"));
  await stage.fill(client);
  expect(await stage.failure(here.set("draining", { timeoutMs: 0.001 }))).toMatchObject({ outcome: "unknown" });
  await stage.world.runFor(1_000);
  expect(warn.mock.calls.map(([message]) => message)).toEqual([expect.stringContaining("did not get its new value")]);
});

test("a value that was written before another process took the key is not reported as rejected", async () => {
  const stage = await Stage.open(467);
  const [one, two] = [await stage.client(), await stage.client()];
  const first = await stage.settle(putEphemeral(one.client, "services/7", "up"));
  const request = one.client.request.bind(one.client);
  vi.spyOn(one.client, "request").mockImplementationOnce(async (sent, options) => {
    await request(sent, options);
    expect(await two.client.getText("services/7")).toBe("draining");
    await putEphemeral(two.client, "services/7", "second");
    // The response is lost.
    throw new StoreError("TIMEOUT", { outcome: "unknown" });
  });
  expect(await stage.failure(first.set("draining"))).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
});

test("warns that the key was lost in a pause, but not of a close", async () => {
  const stage = await Stage.open(451);
  const { client, host } = await stage.client();
  const warn = vi.spyOn(client.host, "warn");
  await stage.settle(putEphemeral(client, "services/7", "a:1", { ttl: 3 }));
  host.pause();
  await stage.world.runFor(10_000);
  host.resume();
  await stage.world.runFor(2_000);
  await stage.settle(client.close());
  expect(warn.mock.calls.map(([message]) => message)).toEqual([
    'the ephemeral key "services/7" or its session was lost. The key is registered again',
  ]);
});
