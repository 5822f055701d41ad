/**
 * `Node.open({ autopilot })` with real sockets and directories. The simulator's tests have the other flows.
 *
 * @module-tag slow
 */
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Node, type NodeOptions, type Role, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { NodeDisk } from "../../src/platform/node/disk.ts";
import { dnsDiscovery } from "../../src/transport/node/discovery.ts";
import { temporaryDir } from "../support/directory.ts";
import { freeBlock } from "../support/ports.ts";

async function open(options: NodeOptions): Promise<Node> {
  const node = await Node.open({ log: silent, ...options });
  onTestFinished(() => node.close());
  return node;
}

test("without a peer address, a replica is a cluster of one, and keeps its data", async () => {
  const dir = temporaryDir();
  const first = await open({ dir, autopilot: true });
  await first.client().put("a", "1");
  await first.close();
  const second = await open({ dir, autopilot: true });
  expect(await second.client().getText("a")).toBe("1");
  await second.ready();
  expect(second.status).toMatchObject({ role: "voter", isReady: true, reason: undefined });
});

test("open does not wait for the listed peers, and an empty disk replaces itself", async () => {
  const port = await freeBlock(3);
  const peers = ["a", "b", "c"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const a = await open({ name: "a", peers, autopilot: true });
  expect([a.role, a.isReady]).toEqual(["waiting", false]);
  await expect(a.ready({ signal: AbortSignal.abort() })).rejects.toMatchObject({ code: "CANCELLED" });
  const [, c] = await Promise.all(["b", "c"].map((name) => open({ name, peers, autopilot: true })));
  await a.ready();
  await a.client().put("a", "1");
  await c!.close();
  await expect(c!.ready()).rejects.toMatchObject({ code: "STOPPED" });

  const again = await open({ name: "c", peers, autopilot: true });
  const roles = new Set<Role>();
  again.onChange(({ role }) => roles.add(role));
  await again.ready();
  expect(await again.client().getText("a")).toBe("1");
  expect([...roles].filter((role) => role !== "waiting")).toEqual(["spare", "joining", "voter"]);
});

test("a closing voter hands its vote to a replica that DNS has led to it, and never starts alone again", async () => {
  const dir = temporaryDir();
  const options = { listenPeerUrl: "ws://127.0.0.1:0", secret: "the cluster secret" };
  const first = await open({ ...options, dir, autopilot: { voters: 1 } });
  const discovery = `dns:localhost:${new URL(first.peerUrl!).port}`;
  const stranger = await open({ ...options, secret: "another", autopilot: { discovery } });
  const second = await open({ ...options, dir: temporaryDir(), autopilot: { voters: 1, discovery } });
  await first.bootstrap();
  await second.ready();
  const client = second.client();
  await client.put("a", "1");
  expect(second.role).toBe("standby");
  await vi.waitFor(() => expect(stranger.status.reason).toContain("wrong cluster secret"), 10_000);
  // To bootstrap would create a second cluster.
  expect(stranger.status.reason).not.toContain("bootstrap");

  await Promise.all([first.handover(), first.handover()]);
  expect(await first.client().getText("a")).toBe("1");
  await first.close();
  expect(await client.getText("a")).toBe("1");
  expect(second.members.map(({ name }) => name)).toEqual([second.name]);
  await expect(Node.open({ dir })).rejects.toMatchObject({ code: "DATA_DIR_MISMATCH" });
  await expect(Node.open({ dir, autopilot: true })).rejects.toMatchObject({ code: "BAD_CONFIG" });
});

test("a backup that is restored on one replica becomes the cluster of the empty ones", async () => {
  const backup = join(temporaryDir(), "backup");
  const old = await open({ autopilot: true });
  await old.client().put("a", "1");
  await saveSnapshot(old.client(), backup);
  const port = await freeBlock(2);
  const peers = ["a", "b"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const dir = temporaryDir();
  await restoreSnapshot({ file: backup, dir, name: "b" });
  const [a] = await Promise.all([
    open({ name: "a", peers, autopilot: true }),
    open({ name: "b", dir, peers, autopilot: true }),
  ]);
  await a.ready();
  expect(await a.client().getText("a")).toBe("1");
});

test("discovery accepts addresses with commas between them, as in an environment variable", async () => {
  const listenPeerUrl = "ws://127.0.0.1:0";
  const first = await open({ listenPeerUrl, autopilot: true });
  const empty = await open({ listenPeerUrl, autopilot: true });
  await first.bootstrap();
  const discovery = `${empty.peerUrl}, ${new URL(first.peerUrl!).host},`;
  const second = await open({ listenPeerUrl, autopilot: { discovery } });
  await second.ready();
  expect(second.leader).toBe(first.id);
});

test("a waiting replica suggests a bootstrap only after a search that has worked", async () => {
  const first = Promise.withResolvers<string[]>();
  let result = first.promise;
  const node = await open({ listenPeerUrl: "ws://127.0.0.1:0", secret: "s", autopilot: { discovery: () => result } });
  expect(node.status.reason).toBe("looking for the other replicas");
  first.reject(new Error("no DNS server"));
  await vi.waitFor(() => expect(node.status.reason).toBe("discovery has failed: no DNS server"), 10_000);
  result = Promise.resolve([]);
  const advice = /bootstrap ws:\S+ --secret-file FILE` \(discovery returns no address\)$/;
  await vi.waitFor(() => expect(node.status.reason).toMatch(advice), 10_000);
});

test.for([false, true])(
  "a logger that throws causes one warning, and stops nothing (autopilot: %s)",
  async (autopilot) => {
    const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
    onTestFinished(() => warn.mockRestore());
    const fail = (): void => {
      throw new Error("the stream has ended");
    };
    const node = await open({ autopilot, log: { debug: fail, info: fail, warn: fail, error: fail } });
    await node.client().put("a", "1");
    await node.close();
    expect(await node.closed).toBeUndefined();
    expect(warn.mock.calls).toEqual([[expect.stringContaining("the stream has ended")]]);
  },
);

test("a signal that aborts while another node has the directory cancels the opening", async () => {
  const dir = temporaryDir();
  await open({ dir, autopilot: true });
  const controller = new AbortController();
  const lock = NodeDisk.prototype.lock;
  const spy = vi.spyOn(NodeDisk.prototype, "lock").mockImplementation(function (this: NodeDisk) {
    controller.abort();
    return lock.call(this);
  });
  onTestFinished(() => spy.mockRestore());
  await expect(open({ dir, autopilot: true, signal: controller.signal })).rejects.toMatchObject({ code: "CANCELLED" });
});

test("without the autopilot, handover() resolves at once, and the node goes on serving", async () => {
  const node = await open({});
  await node.handover();
  expect(node.isReady).toBe(true);
  await node.client().put("a", "1");
});

test.for(["with", "without"])(
  "handover() resolves after close(), in a waiting process, and after its takeover, %s a thread",
  async (how) => {
    const options = { dir: temporaryDir(), autopilot: true, thread: how === "with" };
    const [holder, waiter] = [await open(options), await open(options)];
    await holder.ready();
    await Promise.all([holder.handover(), waiter.handover()]);
    await holder.client().put("a", "1");
    await holder.close();
    await holder.handover();
    expect(await waiter.client().getText("a", { timeoutMs: 60_000 })).toBe("1");
    let isOver = false;
    void waiter.handover().then(() => (isOver = true));
    await vi.waitFor(() => expect(isOver).toBe(true), { timeout: 30_000 });
  },
);

test.for([
  ["web.svc", "search ns.local local # pod\noptions timeout:1 ndots:5", ["web.svc.ns.local", "web.svc.local"]],
  ["web.svc", "domain other\nsearch local", ["web.svc", "web.svc.local"]],
  ["web.svc.local", "", ["web.svc.local"]],
  ["web.svc.local.", "search local\noptions ndots:5", ["web.svc.local."]],
] as const)("the SRV records of %s give hosts and ports, with the settings %j", async ([name, settings, expected]) => {
  const asked: string[] = [];
  const resolveSrv = async (each: string) => {
    asked.push(each);
    if (!each.startsWith("web.svc.local")) throw Object.assign(new Error(), { code: "ENOTFOUND" });
    return [{ name: "web-0", port: 7401, priority: 0, weight: 0 }];
  };
  const discover = dnsDiscovery(`srv:${name}`, { resolveSrv, settings: async () => settings });
  expect(await Promise.all([discover(), discover()])).toEqual([["web-0:7401"], ["web-0:7401"]]);
  expect(asked).toEqual(expected);
});

test.for<[NodeOptions, string]>([
  [{ autopilot: { voters: 2 } }, "autopilot.voters must be 1, 3, 5 or 7"],
  [{ autopilot: { standbys: 6 } }, "autopilot.standbys must be"],
  [{ autopilot: { bootstrap: (async () => "") as never } }, "use the option peers or backup"],
  [{ backup: { url: "s3://bucket", endpoint: "http://minio:9000" } as never }, "backup.endpoint"],
  [{ autopilot: { zone: "" } }, "autopilot.zone must be"],
  [{ autopilot: { discovery: "web.internal" } }, "autopilot.discovery must be"],
  [{ autopilot: { discovery: "dns:a,dns:b" } }, "autopilot.discovery must be"],
  [{ autopilot: { discovery: "dns:a:http" } }, "autopilot.discovery must be"],
  [{ autopilot: { discovery: "a:1,dns:b" } }, "autopilot.discovery must be"],
  [{ autopilot: { discovery: "" } }, "autopilot.discovery must be"],
  [{ autopilot: true, listenPeerUrl: "" }, "listenPeerUrl is empty"],
  [{ autopilot: true, thread: true, listenClientUrl: "" }, "listenClientUrl is empty"],
  [{ autopilot: true, listenPeerUrl: "web:7401" }, "listenPeerUrl: not an address: web:7401"],
  [{ advertiseClientUrl: "ws://ada:secret@web:1" }, "advertiseClientUrl: an address cannot have a user"],
  [{ name: "a", peers: [{ name: "a", peerUrl: "a" }] }, "peers[0].peerUrl: not an address"],
  [{ autopilot: { discovery: ["a"] } }, "needs a peer address"],
  [{ autopilot: { discovery: ["ws://0.0.0.0:1"] }, listenPeerUrl: "ws://127.0.0.1:0" }, "cannot advertise"],
  [{ autopilot: true, listenPeerUrl: "ws://127.0.0.1:0", advertisePeerUrl: "ws://web" }, "needs a port"],
  [{ autopilot: true, join: { endpoints: "a:1" } }, "instead of join"],
  [{ autopilot: true, peers: [], listenPeerUrl: "ws://127.0.0.1:0" }, "at least one replica"],
])("rejects %j", async ([options, message]) => {
  await expect(Node.open(options)).rejects.toMatchObject({
    code: "BAD_CONFIG",
    message: expect.stringContaining(message),
  });
});
