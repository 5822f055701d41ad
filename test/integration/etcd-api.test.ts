/**
 * Requests that applications written for etcd send. Each response matches that of etcd 3.7.4, unless the test says
 * otherwise.
 *
 * @module-tag slow
 */

import { join } from "node:path";
import { Etcd3 } from "etcd3";
import { afterAll, describe, expect, test } from "vitest";
import type { Node } from "../../src/index.ts";
import { temporaryDir } from "../support/cli.ts";
import { GrpcClient, type Json } from "../support/grpc-client.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

const member = await openNode({}, afterAll);
const own = member.client();
const { host } = new URL(member.clientUrl!);
const grpc = new GrpcClient(host);
const npm = new Etcd3({ hosts: host });
afterAll(() => {
  npm.close();
  grpc[Symbol.dispose]();
});

const base64 = (text: string): string => Buffer.from(text).toString("base64");

/** Calls the JSON gateway. Returns the status, and the response without its header. */
async function post(path: string, body: Json = {}): Promise<readonly [number, Json]> {
  const url = `${member.clientUrl!.replace("ws:", "http:")}/v3/${path}`;
  const response = await fetch(url, { method: "POST", body: JSON.stringify(body) });
  const { header, ...answer } = (await response.json()) as Json;
  return [response.status, answer];
}

describe("users and roles, while there are none", () => {
  test("are listed, as npm's @keyv/etcd does at its start", async () => {
    expect(await npm.getRoles()).toEqual([]);
    expect(await npm.getUsers()).toEqual([]);
    expect(await post("auth/disable")).toEqual([200, {}]);
    expect(await post("auth/status")).toEqual([200, { authRevision: "1" }]);
  });

  test.each([
    ["auth/enable", "root user does not exist"],
    ["auth/user/get", "user name not found"],
    ["auth/user/delete", "user name not found"],
    ["auth/user/changepw", "user name not found"],
    ["auth/user/grant", "user name not found"],
    ["auth/user/revoke", "user name not found"],
    ["auth/role/get", "role name not found"],
    ["auth/role/delete", "role name not found"],
    ["auth/role/revoke", "role name not found"],
  ])("%s: %s", async (path, text) => {
    expect(await post(path, { name: "x" })).toMatchObject([400, { code: 9, message: `etcdserver: ${text}` }]);
  });

  test.each(["auth/user/add", "auth/role/add"])("%s needs a name", async (path) => {
    expect(await post(path)).toMatchObject([400, { code: 3, message: expect.stringMatching(/name is empty$/) }]);
  });
});

test("updating an unknown member fails before its URLs are validated", async () => {
  const unknown = { code: 5, message: "etcdserver: member not found" };
  expect(await post("cluster/member/update")).toMatchObject([404, unknown]);
  expect(await post("cluster/member/update", { ID: "7", peerURLs: ["x"] })).toMatchObject([404, unknown]);
});

describe("keys-only ranges", () => {
  /** etcd omits the lease since 3.7, but applications such as Vitess find their locks by it. */
  test("have the lease of each key, sorted, streamed, in transactions and at old revisions", async () => {
    const { id: ID } = await own.lease.grant(600);
    await own.put("locks/a", "1");
    const { header } = await own.put("locks/b", "2", { lease: ID });
    await own.put("locks/b", "3");
    await own.put("locks/c", "4", { lease: ID });
    const range = { key: base64("locks/"), range_end: base64("locks0"), keys_only: true };
    const leases = ({ kvs }: Json): unknown => (kvs as Json[]).map(({ value, lease }) => value ?? lease ?? "");
    const [now, before] = [
      ["", "", String(ID)],
      ["", String(ID)],
    ];
    const ask = async (more: Json): Promise<unknown> => leases((await post("kv/range", { ...range, ...more }))[1]);
    expect(await ask({})).toEqual(now);
    expect(await ask({ revision: String(header.revision) })).toEqual(before);
    expect(await ask({ sort_target: "MOD", sort_order: "DESCEND" })).toEqual([...now].reverse());
    expect(await ask({ key: base64("locks/c"), range_end: "" })).toEqual([String(ID)]);
    const [, txn] = await post("kv/txn", { success: [{ request_range: range }] });
    expect(leases((txn.responses as { response_range: Json }[])[0]!.response_range)).toEqual(now);

    const stream = grpc.stream("/etcdserverpb.KV/RangeStream", ["RangeRequest", "RangeStreamResponse"]);
    stream.write(range);
    stream.end();
    for await (const { range_response: part } of stream) expect(leases(part as Json)).toEqual(now);

    const { kvs } = await own.get("locks/", { prefix: true, keysOnly: true });
    expect(kvs.map(({ lease, value }) => [lease, value.length])).toEqual([
      [0n, 0],
      [0n, 0],
      [ID, 0],
    ]);
  });
});

test("a streamed count-only range never sets `more`, whatever the limit", async () => {
  for (const name of ["x/1", "x/2"]) await own.put(name, "");
  const stream = grpc.stream("/etcdserverpb.KV/RangeStream", ["RangeRequest", "RangeStreamResponse"]);
  stream.write({ key: base64("x/"), range_end: base64("x0"), count_only: true, limit: 1 });
  stream.end();
  const parts: Json[] = [];
  for await (const { range_response: part } of stream) parts.push(part as Json);
  expect(parts).toEqual([{ header: expect.anything(), count: "2" }]);
});

describe("alarm calls without a member, as Python's aetcd and etcd3 send them", () => {
  const alarm = { alarm: "NOSPACE" };

  test("raise a cluster-wide alarm", async () => {
    expect(await post("maintenance/alarm", { action: "ACTIVATE", ...alarm })).toEqual([200, { alarms: [alarm] }]);
    expect(await post("maintenance/alarm")).toEqual([200, { alarms: [alarm] }]);
    expect((await own.alarms.list()).alarms).toEqual([{ member: 0n, alarm: "nospace" }]);
    expect((await own.status(member.clientUrl!)).errors).toEqual(["alarm:NOSPACE "]);
    await expect(own.put("a", "1")).rejects.toMatchObject({ code: "NO_SPACE" });
  });

  /** etcd disarms only the alarm without a member id. Its clients document that all are disarmed. */
  test("disarm the alarms of all members", async () => {
    const one = { memberID: "5", ...alarm };
    await post("maintenance/alarm", { action: "ACTIVATE", ...one });
    expect(await post("maintenance/alarm", { action: "DEACTIVATE", alarm: "CORRUPT" })).toEqual([200, {}]);
    expect(await post("maintenance/alarm", { action: "DEACTIVATE", ...alarm })).toEqual([
      200,
      { alarms: [alarm, one] },
    ]);
    expect(await post("maintenance/alarm")).toEqual([200, {}]);
    await own.put("a", "1");
  });
});

// Streams that require a leader, as the Go client's watches and leases do, on a member that has just started. The Go
// client closes a watch permanently on "no leader".
test("a member without a leader yet accepts the streams, and serves them once there is one", async () => {
  const dir = temporaryDir();
  const port = await freeBlock(2);
  const peers = ["n1", "n2"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const open = async (name: string, electionTimeoutMs: number): Promise<Node> => {
    const listenClientUrl = "ws://127.0.0.1:0";
    const node = await openNode({ name, peers, dir: join(dir, name), listenClientUrl, electionTimeoutMs });
    return node;
  };
  const before = await Promise.all(peers.map(({ name }) => open(name, 500)));
  const { id } = await before[0]!.client().lease.grant(600);
  for (const node of before) await node.close({ transferLeadership: false });

  // The streams fail after three election timeouts, and a busy machine may be slow to open the other member.
  const timeoutMs = 2_000;
  const alone = await open("n1", timeoutMs);
  const url = alone.clientUrl!.replace("ws:", "http:");
  using client = new GrpcClient(new URL(url).host);
  const hasleader = { hasleader: "true" };
  const watch = client.stream("/etcdserverpb.Watch/Watch", ["WatchRequest", "WatchResponse"], hasleader);
  watch.write({ create_request: { key: Buffer.from("a") } });
  const lease = ["LeaseKeepAliveRequest", "LeaseKeepAliveResponse"] as const;
  const renewals = client.stream("/etcdserverpb.Lease/LeaseKeepAlive", lease, hasleader);
  renewals.write({ ID: String(id) });
  const [news, renewed] = [watch, renewals].map((stream) => stream[Symbol.asyncIterator]());
  expect((await news!.next()).value).toMatchObject({ created: true });
  const headers = { "grpc-metadata-hasleader": "true" };
  const read = { method: "POST", headers, body: JSON.stringify({ key: "YQ==", serializable: true }) };
  expect((await fetch(`${url}/v3/kv/range`, read)).status).toBe(200);

  expect(alone.leader).toBeUndefined();
  expect(await (await fetch(`${url}/health`)).json()).toEqual({ health: "false", reason: "RAFT NO LEADER" });
  const other = await open("n2", timeoutMs);
  await other.client().put("a", "1");
  expect((await news!.next()).value).toMatchObject({ events: [{ kv: { value: "MQ==" } }] });
  expect((await renewed!.next()).value).toMatchObject({ ID: String(id), TTL: "600" });
});
