/** The gRPC server: each etcd service on a real member, called by clients that know nothing of quorate. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { connect } from "node:http2";
import type { CallOptions } from "@grpc/grpc-js";
import { Etcd3 } from "etcd3";
import { afterAll, describe, expect, test } from "vitest";
import { nodeChecksum } from "../../../src/platform/node/checksum.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { inspectSnapshot } from "../../../src/storage/snapshot-file.ts";
import { GrpcClient, type Json, type Stream } from "../../support/grpc-client.ts";
import { openNode } from "../../support/node.ts";
import {
  expectHeadersWithCreated,
  expectTrailersOnlyError,
  grpcMessage,
  hasHeaders,
  openStream,
} from "../../support/stream-headers.ts";

const member = await openNode({}, afterAll);
const client = new GrpcClient(new URL(member.clientUrl!).host);
afterAll(() => client[Symbol.dispose]());

const bytes = (text: string): string => Buffer.from(text).toString("base64");

const KV = "/etcdserverpb.KV";
const range = (request: Json) => client.call(`${KV}/Range`, ["RangeRequest", "RangeResponse"], request);
const put = (request: Json) => client.call(`${KV}/Put`, ["PutRequest", "PutResponse"], request);

describe("keys", () => {
  test("are put and read", async () => {
    const written = await put({ key: bytes("a"), value: bytes("1") });
    const { revision } = written.header as Json;
    expect(await range({ key: bytes("a") })).toMatchObject({
      header: { revision, member_id: String(member.id) },
      kvs: [{ key: bytes("a"), value: bytes("1"), mod_revision: revision, version: "1" }],
      count: "1",
    });
  });

  test("are rejected with etcd's code and message", async () => {
    await expect(put({})).rejects.toMatchObject({ code: 3, details: "etcdserver: key is not provided" });
    await expect(range({ key: bytes("a"), revision: 1e9 })).rejects.toMatchObject({
      code: 11,
      details: "etcdserver: mvcc: required revision is a future revision",
    });
  });
});

/** The next `count` messages of an open stream. */
async function take(stream: Stream, count: number): Promise<Json[]> {
  const taken: Json[] = [];
  const messages = stream[Symbol.asyncIterator]();
  while (taken.length < count) {
    const { done, value } = await messages.next();
    if (done === true) throw new Error(`the stream ended after ${taken.length} messages`);
    taken.push(value);
  }
  return taken;
}

/** All messages of a stream, up to its end. Rejects with the stream's error. */
async function all(stream: Stream): Promise<Json[]> {
  const taken: Json[] = [];
  for await (const message of stream) taken.push(message);
  return taken;
}

test("a large range is one response", async () => {
  const value = bytes("x".repeat(3_000));
  const keys = Array.from({ length: 400 }, (_, i) => bytes(`large/${100 + i}`));
  for (let at = 0; at < keys.length; at += 100) {
    const success = keys.slice(at, at + 100).map((key) => ({ request_put: { key, value } }));
    await client.call(`${KV}/Txn`, ["TxnRequest", "TxnResponse"], { success });
  }
  const { kvs, count } = await range({ key: bytes("large/"), range_end: bytes("large0") });
  expect((kvs as Json[]).map(({ key }) => key)).toEqual(keys);
  expect((kvs as Json[]).every((kv) => kv.value === value)).toBe(true);
  expect(count).toBe("400");
});

describe("RangeStream", () => {
  const inChunks = async (request: Json): Promise<Json[]> => {
    const stream = client.stream(`${KV}/RangeStream`, ["RangeRequest", "RangeStreamResponse"]);
    stream.write(request);
    stream.end();
    return (await all(stream)).map(({ range_response }) => range_response as Json);
  };

  test("returns the same as Range", async () => {
    for (let i = 0; i < 35; i++) await put({ key: bytes(`part/${i}`), value: bytes("x") });
    for (const limit of [0, 5, 10, 25, 34, 35, 40]) {
      const request = { key: bytes("part/"), range_end: bytes("part0"), limit };
      const parts = await inChunks(request);
      const { header, kvs, more, count } = await range(request);
      expect(parts.flatMap((part) => part.kvs ?? [])).toEqual(kvs);
      expect(parts.at(-1)).toMatchObject({ header, count, ...(more === undefined ? {} : { more }) });
      expect(parts.slice(0, -1).every((part) => part.header === undefined && part.count === undefined)).toBe(true);
    }
  });

  test("returns every key once if sorted by a target without an order", async () => {
    for (let i = 0; i < 35; i++) await put({ key: bytes(`sorted/${i}`), value: bytes(String(99 - i)) });
    const request = { key: bytes("sorted/"), range_end: bytes("sorted0"), sort_target: 4 };
    const parts = await inChunks(request);
    expect(parts.flatMap((part) => part.kvs ?? [])).toEqual((await range(request)).kvs);
    expect(parts.at(-1)).toMatchObject({ count: "35" });
  });

  test("does not support a custom sort order", async () => {
    for (const order of [{ sort_order: 2 }, { sort_order: 1, sort_target: 4 }])
      await expect(inChunks({ key: bytes("a"), ...order })).rejects.toMatchObject({ code: 12 });
  });
});

describe("the headers of a stream", () => {
  const session = connect(httpUrl(member.clientUrl!));
  afterAll(() => session.destroy());
  const KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive";

  test("come with the first response of a watch", () => expectHeadersWithCreated(session));

  test("have the error of a stream that fails before its first message", () => expectTrailersOnlyError(session));

  test.each([KEEP_ALIVE, `${KV}/RangeStream`, "/etcdserverpb.Maintenance/Snapshot", "/v3electionpb.Election/Observe"])(
    "do not come before the request: %s",
    async (path) => expect(await hasHeaders(session, openStream(session, path))).toBe(false),
  );

  test("have the status of a stream that ends without a message", async () => {
    const { stream, headers } = openStream(session, KEEP_ALIVE);
    stream.resume().end();
    expect(await headers).toMatchObject({ "grpc-status": "0" });
  });

  test("are followed by etcd's trailers, with their empty message", async () => {
    const { stream } = openStream(session, "/etcdserverpb.Lease/LeaseLeases");
    stream.resume().end(grpcMessage(new Uint8Array(0)));
    expect((await once(stream, "trailers"))[2]).toEqual(["grpc-status", "0", "grpc-message", ""]);
  });

  test("leave an error after the first message to the trailers", async () => {
    const { stream, headers } = openStream(session, KEEP_ALIVE);
    stream.resume().write(grpcMessage(new Uint8Array(0)));
    expect(await headers).not.toHaveProperty("grpc-status");
    // The field number 0 is malformed.
    stream.write(grpcMessage(Uint8Array.of(0, 0)));
    expect((await once(stream, "trailers"))[0]).toMatchObject({ "grpc-status": "3" });
  });
});

describe("watches", () => {
  const open = (headers = {}): Stream =>
    client.stream("/etcdserverpb.Watch/Watch", ["WatchRequest", "WatchResponse"], headers);

  test("share a stream, with ids chosen by the client or the server", async () => {
    const stream = open();
    stream.write({ create_request: { key: bytes("m/1"), watch_id: 7 } });
    stream.write({ create_request: { key: bytes("m/2"), filters: [0], prev_kv: true } });
    stream.write({ create_request: { key: bytes("m/3"), watch_id: 7 } });
    expect(await take(stream, 3)).toMatchObject([
      { watch_id: "7", created: true },
      { created: true },
      { watch_id: "-1", created: true, canceled: true, cancel_reason: expect.stringContaining("duplicate watch ID") },
    ]);
    await put({ key: bytes("m/2"), value: bytes("old") });
    await put({ key: bytes("m/1") });
    await client.call(`${KV}/DeleteRange`, ["DeleteRangeRequest", "DeleteRangeResponse"], { key: bytes("m/2") });
    const [first, second] = await take(stream, 2);
    expect(first).toMatchObject({ watch_id: "7", events: [{ kv: { key: bytes("m/1") } }] });
    expect(second).toMatchObject({ events: [{ type: "DELETE", prev_kv: { value: bytes("old") } }] });
    stream.write({ cancel_request: { watch_id: 7 } });
    expect(await take(stream, 1)).toMatchObject([{ watch_id: "7", canceled: true }]);
    stream.write({ progress_request: {} });
    expect(await take(stream, 1)).toMatchObject([{ watch_id: "-1" }]);
    stream.cancel();
  });

  test("may have any int64 as their id, such as the nanoseconds of etcd's C++ client", async () => {
    const ids = ["1799067600123456789", "1799067600123456790", "9223372036854775807", "-9223372036854775808"];
    const stream = open();
    for (const watch_id of ids) stream.write({ create_request: { key: bytes(watch_id), watch_id } });
    expect(await take(stream, ids.length)).toMatchObject(ids.map((watch_id) => ({ watch_id, created: true })));
    for (const watch_id of ids) {
      await put({ key: bytes(watch_id) });
      expect(await take(stream, 1)).toMatchObject([{ watch_id, events: [{ kv: { key: bytes(watch_id) } }] }]);
      stream.write({ cancel_request: { watch_id } });
      expect(await take(stream, 1)).toMatchObject([{ watch_id, canceled: true }]);
    }
    stream.cancel();
  });

  test("fragment a large revision if the client allows it", async () => {
    const value = bytes("x".repeat(30_000));
    const success = Array.from({ length: 20 }, (_, i) => ({ request_put: { key: bytes(`f/${i}`), value } }));
    const whole = open();
    const parts = open();
    const spans = { key: bytes("f/"), range_end: bytes("f0"), prev_kv: true };
    whole.write({ create_request: spans });
    parts.write({ create_request: { ...spans, fragment: true } });
    await Promise.all([take(whole, 1), take(parts, 1)]);
    const txn = { success };
    for (let i = 0; i < 2; i++) await client.call(`${KV}/Txn`, ["TxnRequest", "TxnResponse"], txn);
    expect((await take(whole, 2)).map(({ events }) => (events as Json[]).length)).toEqual([20, 20]);
    const numbers: number[] = [];
    for (let left = 40; left > 0;) {
      const [part] = await take(parts, 1);
      const { length } = part!.events as Json[];
      left -= length;
      numbers.push(length);
      expect(part!.fragment === true).toBe(left !== 20 && left !== 0);
    }
    expect(numbers.length).toBeGreaterThan(2);
    whole.cancel();
    parts.cancel();
  });
});

describe("leases", () => {
  const lease = (method: string, request: Json, name: string = method): Promise<Json> =>
    client.call(`/etcdserverpb.Lease/${method}`, [`${name}Request`, `${name}Response`], request);
  const keepAlive = (): Stream =>
    client.stream("/etcdserverpb.Lease/LeaseKeepAlive", ["LeaseKeepAliveRequest", "LeaseKeepAliveResponse"], {
      hasleader: "true",
    });

  test("are renewed in order on a stream, which closes after the last response", async () => {
    await lease("LeaseGrant", { TTL: 20, ID: 101 });
    await lease("LeaseGrant", { TTL: 30, ID: 102 });
    const stream = keepAlive();
    for (const ID of [102, 999, 101, 102]) stream.write({ ID });
    stream.end();
    const answers = await all(stream);
    expect(answers.map(({ ID, TTL }) => [ID, TTL])).toEqual([
      ["102", "30"],
      ["999", undefined],
      ["101", "20"],
      ["102", "30"],
    ]);
  });

  test("report their TTL and their keys", async () => {
    const { ID } = await lease("LeaseGrant", { TTL: 60 });
    await put({ key: bytes("leased"), lease: ID });
    expect(await lease("LeaseTimeToLive", { ID, keys: true })).toMatchObject({
      grantedTTL: "60",
      keys: [bytes("leased")],
    });
    expect((await lease("LeaseLeases", {})).leases).toContainEqual({ ID });
    await lease("LeaseRevoke", { ID });
    expect(await lease("LeaseTimeToLive", { ID })).toMatchObject({ TTL: "-1" });
  });
});

describe("the cluster and its members", () => {
  const ask = (path: string, names: readonly [string, string], request: Json = {}): Promise<Json> =>
    client.call(`/etcdserverpb.${path}`, names, request);

  test("are listed with HTTP URLs that respond", async () => {
    const { members } = await ask("Cluster/MemberList", ["MemberListRequest", "MembersResponse"]);
    const [{ clientURLs: urls }] = members as [{ readonly clientURLs: readonly string[] }];
    expect(urls).toEqual([member.clientUrl!.replace("ws:", "http:")]);
    expect((await fetch(`${urls[0]}/health`)).status).toBe(200);
  });

  test("report a version that clients can parse", async () => {
    const status = await ask("Maintenance/Status", ["StatusRequest", "StatusResponse"]);
    expect(status).toMatchObject({ version: expect.stringMatching(/^3\.7\.\d+$/), leader: String(member.id) });
    expect(Number(status.dbSize)).toBeGreaterThan(0);
  });

  test("hash their data, and raise and disarm alarms", async () => {
    const { hash } = await ask("Maintenance/HashKV", ["HashKVRequest", "HashKVResponse"]);
    expect(await ask("Maintenance/Hash", ["Empty", "HashResponse"])).toMatchObject({ hash });
    const alarm = { memberID: "5", alarm: "NOSPACE" };
    await ask("Maintenance/Alarm", ["AlarmRequest", "AlarmResponse"], { action: 1, memberID: 5, alarm: 1 });
    expect(await ask("Maintenance/Alarm", ["AlarmRequest", "AlarmResponse"])).toMatchObject({ alarms: [alarm] });
    await expect(put({ key: bytes("full") })).rejects.toMatchObject({
      code: 8,
      details: "etcdserver: mvcc: database space exceeded",
    });
    await ask("Maintenance/Alarm", ["AlarmRequest", "AlarmResponse"], { action: 2, memberID: 5, alarm: 1 });
    expect((await ask("Maintenance/Alarm", ["AlarmRequest", "AlarmResponse"])).alarms).toBeUndefined();
  });

  test("reject unsupported calls", async () => {
    const names = ["Empty", "Empty"] as const;
    await expect(ask("Maintenance/Downgrade", names)).rejects.toMatchObject({ code: 12 });
    await expect(ask("Auth/Authenticate", ["AuthenticateRequest", "Empty"], { name: "root" })).rejects.toMatchObject({
      code: 9,
      details: "etcdserver: authentication is not enabled",
    });
    expect((await ask("Auth/AuthStatus", ["Empty", "AuthStatusResponse"])).enabled).toBeUndefined();
    await expect(ask("Nothing/AtAll", names)).rejects.toMatchObject({
      code: 12,
      details: "unknown service etcdserverpb.Nothing",
    });
  });

  test("send a snapshot that both etcdctl and quorate accept", async () => {
    const stream = client.stream("/etcdserverpb.Maintenance/Snapshot", ["Empty", "SnapshotResponse"]);
    stream.write({});
    stream.end();
    const parts = await all(stream);
    const file = Buffer.concat(parts.map(({ blob }) => Buffer.from(blob as string, "base64")));
    expect(file.length % 512).toBe(32);
    const digest = createHash("sha256").update(file.subarray(0, -32)).digest();
    expect(file.subarray(-32)).toEqual(digest);
    const pieces = (async function* () {
      yield file;
    })();
    expect((await inspectSnapshot(pieces, nodeChecksum)).memberId).toBe(member.id);
  });
});

describe("locks and elections", () => {
  const lock = (name: string, options?: CallOptions): Promise<Json> =>
    client.call("/v3lockpb.Lock/Lock", ["LockRequest", "LockResponse"], { name: bytes(name) }, options);
  const unlock = ({ key }: Json): Promise<Json> =>
    client.call("/v3lockpb.Lock/Unlock", ["UnlockRequest", "HeaderResponse"], { key });

  test("are acquired in order", async () => {
    const first = await lock("l");
    const next = lock("l");
    await unlock(first);
    expect((await next).key).not.toEqual(first.key);
  });

  test("are not kept for callers that have given up", async () => {
    const first = await lock("given-up");
    await expect(lock("given-up", { deadline: Date.now() + 200 })).rejects.toMatchObject({ code: 4 });
    await unlock(first);
    // Otherwise the lease that the member granted would hold its queue position for a minute.
    await lock("given-up", { deadline: Date.now() + 30_000 });
  });

  test("are observed", async () => {
    const election = (method: string, names: readonly [string, string], request: Json): Promise<Json> =>
      client.call(`/v3electionpb.Election/${method}`, names, request);
    const observer = client.stream("/v3electionpb.Election/Observe", ["LeaderRequest", "LeaderResponse"]);
    observer.write({ name: bytes("e") });
    const campaign = { name: bytes("e"), value: bytes("one") };
    const { leader } = await election("Campaign", ["CampaignRequest", "CampaignResponse"], campaign);
    expect(await take(observer, 1)).toMatchObject([{ kv: { value: bytes("one") } }]);
    await election("Proclaim", ["ProclaimRequest", "HeaderResponse"], { leader, value: bytes("two") });
    expect(await take(observer, 1)).toMatchObject([{ kv: { value: bytes("two") } }]);
    await election("Resign", ["ResignRequest", "HeaderResponse"], { leader });
    await expect(election("Leader", ["LeaderRequest", "LeaderResponse"], { name: bytes("e") })).rejects.toMatchObject({
      details: "election: no leader",
    });
    observer.cancel();
  });
});

test("the gRPC health check reports SERVING", async () => {
  const names = ["HealthCheckRequest", "HealthCheckResponse"] as const;
  expect(await client.call("/grpc.health.v1.Health/Check", names)).toEqual({ status: "SERVING" });
  await expect(client.call("/grpc.health.v1.Health/Check", names, { service: "x" })).rejects.toMatchObject({ code: 5 });
  const watch = client.stream("/grpc.health.v1.Health/Watch", names);
  watch.write({});
  expect(await take(watch, 1)).toEqual([{ status: "SERVING" }]);
  watch.cancel();
});

test("works with npm etcd3", async () => {
  const etcd = new Etcd3({ hosts: new URL(member.clientUrl!).host });
  await etcd.put("b").value("2");
  expect(await etcd.get("b").string()).toBe("2");
  const watcher = await etcd.watch().prefix("w/").create();
  const seen = new Promise((resolve) => watcher.on("put", (kv) => resolve(kv.value.toString())));
  await etcd.put("w/1").value("x");
  expect(await seen).toBe("x");
  await watcher.cancel();
  const lease = etcd.lease(10);
  await lease.put("l").value("y");
  expect(await lease.keepaliveOnce()).toMatchObject({ TTL: "10" });
  await lease.revoke();
  expect(await etcd.get("l").string()).toBeNull();
  await etcd.lock("lock").do(async () => {});
  etcd.close();
});
