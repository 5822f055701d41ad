/**
 * Authentication and RBAC: a user sees exactly what it may read, among other users' keys and leases.
 *
 * @module-tag slow
 */
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import type { ReadableStream } from "node:stream/web";
import { Etcd3 } from "etcd3";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../src/base/bytes.ts";
import { leaseId } from "../../src/base/ids.ts";
import { acquireLock, type Node, op, Queue, withShards } from "../../src/index.ts";
import { NodeClock } from "../../src/platform/node/clock.ts";
import { GrpcClient } from "../support/grpc-client.ts";
import { jwtKeyFile, signed } from "../support/jwt.ts";
import { openClient, openNode } from "../support/node.ts";
import { enableUsers, grant, memberWithAnn, PASSWORD } from "../support/users.ts";

test("a user sees its own leases, and those with a key that it may read", async () => {
  const { root, ann } = await memberWithAnn();
  await root.lease.grant(900, { id: leaseId(1) });
  for (const key of ["secret/1", "shop/1", "shop/2"]) await root.put(key, "", { lease: leaseId(1) });
  await ann.lease.grant(800, { id: leaseId(2) });
  await ann.lease.grant(700, { id: leaseId(3) });
  await ann.put("shop/3", "", { lease: leaseId(3) });
  // More than fit in one response, and all of them expire first.
  const foreign = Array.from({ length: 1_100 }, (_, i) => root.lease.grant(100, { id: leaseId(10 + i) }));
  await Promise.all(foreign);
  await root.put("secret/2", "", { lease: leaseId(10) });

  const { leases, more } = await ann.lease.details({ by: "expiry" });
  expect(leases.map(({ id, keys, key }) => [id, keys, key && decodeUtf8(key)])).toEqual([
    [3n, 1, "shop/3"],
    [2n, 0, undefined],
    [1n, 2, "shop/1"],
  ]);
  expect(more).toBe(false);
  const page = await ann.lease.details({ limit: 1, startAfter: leaseId(1) });
  expect([page.leases.map(({ id }) => id), page.more]).toEqual([[2n], true]);
  expect((await ann.lease.list()).leases).toEqual([1n, 2n, 3n]);
  expect((await root.lease.list()).leases).toHaveLength(1_103);
});

test("withShards throws if its user may not register, or may not lock a shard", async () => {
  const { root, ann } = await memberWithAnn();
  const share = () => withShards(ann, "locks/t", ["a"], () => {});
  await expect(share()).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await grant(root, "ann", "locks/t/@replicas/");
  await expect(share()).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await expect.poll(async () => (await root.get("locks/", { prefix: true })).count).toBe(0);
});

test("a user can watch everything that it may read", async () => {
  const { root, ann } = await memberWithAnn();
  await using watch = ann.watch("", { prefix: true, onlyReadable: true });
  await watch.opened();
  const next = async (): Promise<readonly string[]> => {
    const { value } = await watch.next();
    return value!.events.map(({ kv }) => decodeUtf8(kv.key));
  };
  await root
    .txn()
    .then(...["secret/1", "shop/1", "war/1"].map((key) => op.put(key, "")))
    .commit();
  expect(await next()).toEqual(["shop/1"]);
  // A new permission applies at once, and the watch continues.
  await root.put("war/2", "");
  await grant(root, "ann", "war/");
  await root.put("war/3", "");
  expect(await next()).toEqual(["war/3"]);
});

test.each(["quorate", "etcd"] as const)(
  "a running client picks up a new password, and keeps its lock and its watch (%s protocol)",
  async (protocol) => {
    const { node, root } = await memberWithAnn();
    let secret = PASSWORD;
    const client = await openClient({
      endpoints: new URL(node.clientUrl!).host,
      protocol,
      username: "ann",
      // As if it came from a file.
      password: () => `${secret}\n`,
    });
    const lock = await acquireLock(client, "shop/job", { ttl: 5 });
    const watch = client.watch("shop/1");
    await watch.opened();
    secret = "another";
    await root.request({ kind: "userChangePassword", name: "ann", password: secret });
    await client.put("shop/1", "news");
    expect((await watch.next()).value!.events[0]!.kv.text()).toBe("news");
    expect(await lock.release()).toBe(true);
  },
);

test("a token is valid although its issuer's clock is a second ahead", async () => {
  const { node } = await memberWithAnn({ jwtKeyFile: jwtKeyFile() });
  const now = Date.now() / 1_000;
  const token = signed({ username: "ann", nbf: now + 1, exp: now + 60 });
  const client = await openClient({ endpoints: new URL(node.clientUrl!).host, token });
  expect((await client.get("shop/1")).count).toBe(0);
});

test("a denial names the missing permission, and etcd clients get etcd's text", async () => {
  const { node, root, ann } = await memberWithAnn();
  const key = encodeUtf8("jobs/nightly");
  await root.request({ kind: "roleGrantPermission", name: "ann", permission: { type: "readwrite", key } });
  const needs = (lack: string): object => ({
    code: "PERMISSION_DENIED",
    message: `etcdserver: permission denied: the user ann needs ${lack}`,
  });
  const ownPlace = expect.stringMatching(/ needs permission to read all keys with the prefix "jobs\/nightly\/"$/);
  await expect(acquireLock(ann, "jobs/nightly")).rejects.toMatchObject({ message: ownPlace });
  const read = needs('permission to read all keys with the prefix "jobs/"');
  await expect(ann.get("jobs/", { prefix: true })).rejects.toMatchObject(read);
  await expect(ann.watch("jobs/", { prefix: true }).next()).rejects.toMatchObject(read);
  await expect(ann.put("jobs/other", "")).rejects.toMatchObject(needs('permission to write the key "jobs/other"'));
  await expect(ann.request({ kind: "userList" })).rejects.toMatchObject(needs("the root role"));
  const { host } = new URL(node.clientUrl!);
  const npm = new Etcd3({ hosts: host, auth: { username: "ann", password: PASSWORD } });
  onTestFinished(() => npm.close());
  await expect(npm.put("jobs/other").value("")).rejects.toThrow(/: etcdserver: permission denied$/);
});

test("a user without read permission can write keys with a TTL", async () => {
  const { node, root } = await memberWithAnn();
  const [key, rangeEnd] = ["log/", "log0"].map(encodeUtf8) as [Uint8Array, Uint8Array];
  await root.request({ kind: "roleGrantPermission", name: "ann", permission: { type: "write", key, rangeEnd } });
  const ann = node.client({ user: "ann" });
  for (const value of ["1", "2"]) await ann.put("log/1", value, { ttl: 60 });
  const [kv] = (await root.get("log/1")).kvs;
  expect(kv!.text()).toBe("2");
  expect((await root.lease.timeToLive(kv!.lease)).ttl).toBeGreaterThan(0);
});

describe("etcd clients after their token has expired", () => {
  /** Longer than any test, so that a token expires only when `untilOver` says so. */
  const TTL_MS = 3_600_000;

  const post = (node: Node, path: string, body: object, token = "", signal?: AbortSignal): Promise<Response> =>
    fetch(`${node.clientUrl!.replace("ws:", "http:")}/v3/${path}`, {
      method: "POST",
      headers: token === "" ? {} : { authorization: token },
      body: JSON.stringify(body),
      signal: signal ?? null,
    });
  const logIn = async (node: Node): Promise<string> => {
    const answer = await post(node, "auth/authenticate", { name: "ann", password: PASSWORD });
    return ((await answer.json()) as { readonly token: string }).token;
  };
  /** Advances the member's wall clock, so that all tokens issued before this call have expired. */
  const untilOver = async (node: Node): Promise<void> => {
    const token = await logIn(node);
    const clock = vi.spyOn(NodeClock.prototype, "wallNow").mockImplementation(() => Date.now() + 2 * TTL_MS);
    onTestFinished(() => clock.mockRestore());
    expect((await post(node, "kv/range", { key: base64("shop/1") }, token)).status).toBe(401);
  };
  const base64 = (text: string): string => Buffer.from(text).toString("base64");

  test("npm's `etcd3` can open another watch while one is open", async () => {
    const { node, root } = await memberWithAnn({ authTokenTtlMs: TTL_MS });
    const { host } = new URL(node.clientUrl!);
    const npm = new Etcd3({ hosts: host, auth: { username: "ann", password: PASSWORD } });
    onTestFinished(() => npm.close());
    const seen: string[] = [];
    const watch = async (key: string): Promise<void> => {
      const watcher = await npm.watch().key(key).create();
      watcher.on("put", ({ key: changed }) => seen.push(changed.toString()));
    };
    await watch("shop/1");
    await untilOver(node);
    await watch("shop/2");
    for (const key of ["shop/1", "shop/2"]) await root.put(key, "");
    await expect.poll(() => seen).toEqual(["shop/1", "shop/2"]);
    // A change of other users does not cancel them either.
    await root.request({ kind: "userAdd", name: "bob", password: PASSWORD });
    await root.put("shop/1", "");
    await expect.poll(() => seen).toHaveLength(3);
  });

  test("a keep-alive stream continues, and a waiting call gets its lock", async () => {
    const { node, root } = await memberWithAnn({ authTokenTtlMs: TTL_MS });
    using grpc = new GrpcClient(new URL(node.clientUrl!).host);
    const { id: lease } = await root.lease.grant(60);
    const token = await logIn(node);
    const names = ["LeaseKeepAliveRequest", "LeaseKeepAliveResponse"] as const;
    const renewals = grpc.stream("/etcdserverpb.Lease/LeaseKeepAlive", names, { token });
    const responses = renewals[Symbol.asyncIterator]();
    renewals.write({ ID: String(lease) });
    expect((await responses.next()).value).toMatchObject({ TTL: "60" });

    const held = await acquireLock(root, "shop/job");
    const waiting = post(node, "lock/lock", { name: base64("shop/job") }, token);
    await expect.poll(async () => (await root.get("shop/job/", { prefix: true })).count).toBe(2);
    await untilOver(node);
    renewals.write({ ID: String(lease) });
    expect((await responses.next()).value).toMatchObject({ TTL: "60" });
    renewals.cancel();
    await held.release();
    expect((await waiting).status).toBe(200);
  });

  test("a JSON watch that is cancelled by enabling authentication reports the reason", async () => {
    const node = await openNode();
    const create = { create_request: { key: base64("shop/1") } };
    const lines = createInterface(Readable.fromWeb((await post(node, "watch", create)).body as ReadableStream));
    const responses = lines[Symbol.asyncIterator]();
    expect(JSON.parse((await responses.next()).value as string)).toMatchObject({ result: { created: true } });
    await enableUsers(node.client());
    const { error } = JSON.parse((await responses.next()).value as string) as { readonly error: object };
    expect(error).toMatchObject({ grpc_code: 3, http_code: 400, message: "etcdserver: user name is empty" });
  });
});

test("a queue needs only the keys below its name, and a worker throws without them", async () => {
  const { root, ann } = await memberWithAnn();
  await expect(new Queue(ann, "q").work(() => {})).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await grant(root, "ann", "q/");
  const [queue, stop] = [new Queue(ann, "q"), new AbortController()];
  await queue.add(0);
  await queue.work(() => stop.abort(), { signal: stop.signal });
  expect(await queue.counts()).toEqual({ ready: 0, delayed: 0, held: 0, running: 0, failed: 0, workers: 0 });
});
