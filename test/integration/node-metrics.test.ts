/**
 * `node.metrics()`. test/e2e/deploy/replica-alerts.test.ts evaluates the alerts on its text.
 *
 * @module-tag slow
 */
import { spawnSync } from "node:child_process";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ProcessMetrics } from "../../src/embed/process-metrics.ts";
import { Node, type NodeOptions } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { EventLoopDelay } from "../../src/platform/node/event-loop-delay.ts";
import { temporaryDir } from "../support/directory.ts";
import { freeBlock } from "../support/ports.ts";
import { hasPromtool } from "../support/scrapes.ts";

async function open(options: NodeOptions): Promise<Node> {
  const node = await Node.open({ log: silent, ...options });
  onTestFinished(() => node.close({ transferLeadership: false }));
  return node;
}

const samplesOf = (text: string): string[] => text.split("\n").filter((line) => /^\w/.test(line));

describe.each([false, true])("with thread: %s", (thread) => {
  test("a member has its metrics with authentication and without a quorum, and a closed node has no leader", async () => {
    const port = await freeBlock(2);
    const peers = ["a", "b"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
    const [node, other] = await Promise.all([open({ name: "a", peers, thread }), open({ name: "b", peers })]);
    const client = node.client();
    await client.put("a", "1");
    await client.request({ kind: "userAdd", name: "root", password: "", noPassword: true });
    await client.request({ kind: "userGrantRole", name: "root", role: "root" });
    await client.request({ kind: "authEnable" });
    for (const text of await Promise.all([node.metrics(), node.metrics()])) {
      expect(samplesOf(text)).toContain("etcd_debugging_mvcc_keys_total 1");
      expect(text).toContain("etcd_disk_wal_fsync_duration_seconds_count");
      // All default metrics of prom-client have one of these prefixes.
      expect(text).not.toMatch(/^(# \w+ )?(process|nodejs)_/m);
    }

    await other.close({ transferLeadership: false });
    await vi.waitFor(() => expect(node.leader).toBeUndefined(), 60_000);
    expect(samplesOf(await node.metrics())).toEqual(
      expect.arrayContaining(["etcd_server_has_leader 0", "etcd_debugging_mvcc_keys_total 1"]),
    );
    await Promise.all([node.close({ transferLeadership: false }), node.metrics()]);
    expect(samplesOf(await node.metrics())).toEqual(["etcd_server_has_leader 0", "etcd_server_is_leader 0"]);
  });

  test("a spare says whether its cluster has a leader, with a member's help texts", async () => {
    const dir = temporaryDir();
    const holder = await open({ dir, autopilot: true, thread });
    await holder.ready();
    const spare = await open({ dir, autopilot: true, thread });
    await spare.ready();
    const text = await spare.metrics();
    expect(samplesOf(text)).toEqual(["etcd_server_has_leader 1", "etcd_server_is_leader 0"]);
    const comments = text.split("\n").filter((line) => line.startsWith("#"));
    expect((await holder.metrics()).split("\n")).toEqual(expect.arrayContaining(comments));
  });
});

test.skipIf(!hasPromtool)("the metrics of the process, the node and a client parse as one text", async () => {
  const node = await open({ autopilot: true });
  const client = node.client();
  await client.put("a", "1");
  const delay = new EventLoopDelay();
  const ofProcess = new ProcessMetrics(delay.reader());
  const text = `${ofProcess.text()}\n${await node.metrics()}${client.metrics()}`;
  ofProcess.close();
  delay.close();
  const errorsIn = (input: string) => spawnSync("promtool", ["check", "metrics"], { input, encoding: "utf8" }).stderr;
  // promtool also has remarks on the style of etcd's names. They are no errors.
  expect(errorsIn(text)).not.toContain("parsing error");
  expect(errorsIn(text + client.metrics())).toContain("parsing error");
});

test("only the client port has series for gRPC methods that nobody has called, and names without a series", async () => {
  const node = await open({ listenClientUrl: "ws://127.0.0.1:0" });
  const client = node.client();
  await client.put("a", "1");
  const url = node.clientUrl!.replace("ws://", "http://");
  const grpcIn = (text: string): string[] => samplesOf(text).filter((line) => line.startsWith("grpc_server_"));
  const unusedIn = (text: string): string[] =>
    [...text.matchAll(/^# TYPE (\w+)/gm)].flatMap(([, name]) => (text.includes(`\n${name}`) ? [] : [name!]));
  expect(grpcIn(await node.metrics())).toEqual([]);
  expect(unusedIn((await node.metrics()) + client.metrics())).toEqual([]);

  await (await fetch(`${url}/v3/kv/put`, { method: "POST", body: '{"key":"YQ=="}' })).text();
  const ofPort = await (await fetch(`${url}/metrics`)).text();
  const ofPut = grpcIn(ofPort).filter((line) => line.includes('grpc_method="Put"'));
  expect(ofPut).toContainEqual(expect.stringMatching(/grpc_code="Unavailable".* 0$/));
  expect(grpcIn(await node.metrics())).toEqual(ofPut);
  expect(grpcIn(ofPort)).toContainEqual(expect.stringMatching(/grpc_method="Txn".* 0$/));
  expect(unusedIn(ofPort)).toContain("etcd_network_peer_round_trip_time_seconds");
});

test("without a quota, the metric is -1 as in etcd, and the stat is 0", async () => {
  const node = await open({ quotaBackendBytes: -1 });
  expect(samplesOf(await node.metrics())).toContain("etcd_server_quota_backend_bytes -1");
  expect((await node.client().stats()).members).toMatchObject([{ now: { quotaBackendBytes: 0 } }]);
});
