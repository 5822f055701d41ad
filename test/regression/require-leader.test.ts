/**
 * Streams that require a leader, as the Go client's watches and leases do, on a member that has just started. The Go
 * client closes a watch permanently on "no leader".
 */
import { join } from "node:path";
import { expect, it } from "vitest";
import type { Node } from "../../src/index.ts";
import { temporaryDir } from "../support/cli.ts";
import { GrpcClient } from "../support/grpc-client.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

it("a member without a leader yet accepts the streams, and serves them once there is one", async () => {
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
