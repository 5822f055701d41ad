/** After quorum loss, errors must name the missing members, not just report a timeout. */
import { expect, onTestFinished, test } from "vitest";
import { revision, term } from "../../../src/base/ids.ts";
import { type Client, connect, Node, type NodeOptions, StoreError } from "../../../src/index.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { Header } from "../../../src/protocol/key-value.ts";
import { ClientListener } from "../../../src/server/listeners/websocket.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { quorate, start } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";
import { STAMP, serviceOf } from "../../support/service.ts";

const MISSING = "1 of 3 members responds (n2). There is no quorum until n1 or n3 runs";

async function three(options: readonly NodeOptions[] = []): Promise<readonly Node[]> {
  const names = ["n1", "n2", "n3"];
  const port = await freeBlock(names.length);
  const peers = names.map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  return Promise.all(
    peers.map(({ name, peerUrl }, i) =>
      Node.open({ name, peers, listenPeerUrl: peerUrl, listenClientUrl: "ws://127.0.0.1:0", ...options[i] }),
    ),
  );
}

test("without a quorum, calls and commands name the members that must be started", async () => {
  const [n1, n2, n3] = await three([
    // Another test's member could take the real port of a closed member, and would pass the health check.
    { advertiseClientUrl: "ws://127.0.0.1:1" },
    // By default a member responds at the caller's deadline, and on a busy machine the caller misses that response.
    // test/robustness/simulation/quorum-loss.test.ts covers the default.
    { requestTimeoutMs: 250 },
    { advertiseClientUrl: "ws://127.0.0.1:3" },
  ]);
  await using node = n2!;
  const endpoint = node.clientUrl!;
  await using remote = await connect({ endpoints: endpoint });
  const clients = [node.client(), remote];
  for (const client of clients) await client.put("a", "0");
  await Promise.all([n1!.close(), n3!.close()]);

  const call = { timeoutMs: 3_000 };
  const asks: readonly ((client: Client) => Promise<unknown>)[] = [
    (client) => client.put("a", "1", call),
    (client) => client.get("a", call),
    (client) => client.lease.grant(5, call),
    (client) => client.members.list(call),
  ];
  const errors = clients.flatMap((client) =>
    asks.map((ask) => ask(client).then(String, (error: Error) => error.message)),
  );
  for (const message of await Promise.all(errors)) expect(message).toContain(MISSING);
  const limits = ["--endpoints", endpoint, "--command-timeout", "2s"];
  const ended = [
    ["put", "a", "1"],
    ["get", "a"],
    ["lock", "a", "true"],
    ["endpoint", "health", "--cluster"],
    ["move-leader", "1"],
    ["member", "add", "n4", "--peer-urls", "ws://127.0.0.1:1"],
  ].map((words) => quorate([...words, ...limits]));
  for (const { code, stdout, stderr } of await Promise.all(ended)) {
    expect(code).not.toBe(0);
    expect(stdout).toBe("");
    expect(stderr).toContain(MISSING);
    expect(stderr).toContain("quorate server --name n1");
    // The machines may be gone for good.
    expect(stderr).toContain("docs/operations/deployment.md#recover-from-quorum-loss");
  }
  expect((await quorate(["endpoint", "status", ...limits])).stderr).toContain(MISSING);
  // These commands wait for the quorum, and report that.
  for (const words of [
    ["watch", "a"],
    ["elect", "--listen", "a"],
  ]) {
    const running = start([...words, ...limits]);
    await running.until(({ stderr }) => stderr.includes(MISSING));
    running.child.kill("SIGINT");
    await running.ended;
  }
  // Machine-readable output keeps etcd's text.
  const health = ["endpoint", "health", "-w", "json", "--endpoints", endpoint];
  const { stdout } = await quorate([...health, "--command-timeout", "2s"]);
  expect(JSON.parse(stdout)).toMatchObject([{ health: false, error: "etcdserver: request timed out" }]);
});

test("a command warns of the lost quorum although it misses the member's first response", async () => {
  let reads = 0;
  const service = serviceOf(new NodeClock(), {
    handle: async (request) => {
      if (request.kind === "memberList" && request.linearizable !== true) {
        const header = new Header(STAMP.clusterId, STAMP.memberId, revision(1), term(1));
        return { header, result: { kind: "members", members: [] } };
      }
      if (++reads === 1) return new Promise(() => {});
      throw new StoreError("TIMEOUT", { message: MISSING, details: { missingMembers: "n1, n3" } });
    },
  });
  const listener = new ClientListener(service, {
    network: new WebSocketNetwork(),
    url: "ws://127.0.0.1:0",
    allowedOrigins: [],
    maxFrameBytes: 2 << 20,
  });
  onTestFinished(() => listener.close());
  const watching = start(["watch", "a", "--endpoints", await listener.listen()]);
  await watching.until(({ stderr }) => stderr.includes(MISSING));
});

test("commands give advice for a full store and for a missing member", async () => {
  await using full = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", quotaBackendBytes: 20_000 });
  const [n1, n2, n3] = await three();
  await using one = n1!;
  await using _two = n2!;
  await n3!.close();
  const put = ["put", "a", "x".repeat(30_000), "--endpoints", full.clientUrl!];
  const add = ["member", "add", "n4", "--peer-urls", "ws://127.0.0.1:1", "--endpoints", one.clientUrl!];
  const [refused, unhealthy] = await Promise.all([quorate(put), quorate(add)]);
  expect(refused.stderr).toMatch(/space exceeded: .*`quorate compaction REVISION`/);
  expect(unhealthy.stderr).toMatch(/unhealthy cluster .*`quorate endpoint health --cluster`/);
});
