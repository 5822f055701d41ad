/**
 * A member's identity comes from its data directory. The configured member list is used only for the first start, and
 * for addresses.
 *
 * @module-tag slow
 */
import { mkdtemp, rename, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Node, type NodeOptions, restoreSnapshot, StoreError, saveSnapshot } from "../../src/index.ts";
import { quorate } from "../support/cli.ts";
import { freeBlock } from "../support/ports.ts";

type Peers = NonNullable<NodeOptions["peers"]>;

const TIMEOUT_MS = 20_000;

class PlannedCluster {
  readonly root: string;
  readonly all: Peers;
  readonly #open = new Map<string, Node>();

  constructor(root: string, port: number, size: number) {
    this.root = root;
    this.all = Array.from({ length: size }, (_, i) => ({ name: `n${i + 1}`, peerUrl: `ws://127.0.0.1:${port + i}` }));
  }

  static async plan(size: number): Promise<PlannedCluster> {
    const cluster = new PlannedCluster(await mkdtemp(join(tmpdir(), "quorate-field-")), await freeBlock(size), size);
    onTestFinished(async () => {
      await cluster.stop();
      await rm(cluster.root, { recursive: true, force: true, maxRetries: 5 });
    });
    return cluster;
  }

  dir(name: string): string {
    return join(this.root, name);
  }

  /** Starts the member with this member list. */
  async start(name: string, peers: Peers, more: NodeOptions = {}): Promise<Node> {
    const listenPeerUrl = this.all.find((peer) => peer.name === name)!.peerUrl;
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const node = await Node.open({ name, peers, dir: this.dir(name), listenPeerUrl, signal, ...more });
    this.#open.set(name, node);
    return node;
  }

  async begin(size: number): Promise<readonly Node[]> {
    const peers = this.all.slice(0, size);
    const nodes = await Promise.all(peers.map(({ name }) => this.start(name, peers)));
    await nodes[0]!.client().put("a", "1", { timeoutMs: TIMEOUT_MS });
    return nodes;
  }

  async stop(...names: readonly string[]): Promise<void> {
    const going = names.length > 0 ? names : [...this.#open.keys()];
    await Promise.all(going.map((name) => this.#open.get(name)?.close({ transferLeadership: false })));
    for (const name of going) this.#open.delete(name);
  }

  async add(at: Node, name: string): Promise<void> {
    const { peerUrl } = this.all.find((peer) => peer.name === name)!;
    await vi.waitFor(() => at.client().members.add([peerUrl]), { timeout: TIMEOUT_MS, interval: 200 });
  }
}

const valueAt = async (node: Node): Promise<string | undefined> =>
  (await node.client().get("a", { timeoutMs: TIMEOUT_MS })).kvs[0]?.text();

async function rejection(opening: Promise<Node>): Promise<string> {
  const error = await opening.then(
    () => undefined,
    (reason: unknown) => reason,
  );
  return StoreError.is(error) ? `${error.code} ${error.message}` : String(error);
}

test("a member list updated after `member add` starts the old members and the new one, also after restarts", {
  tags: ["nightly"],
}, async () => {
  const cluster = await PlannedCluster.plan(3);
  const [first] = await cluster.begin(2);
  await cluster.add(first!, "n3");
  await cluster.stop();
  for (let round = 0; round < 2; round++) {
    const nodes = await Promise.all(cluster.all.map(({ name }) => cluster.start(name, cluster.all)));
    expect(await Promise.all(nodes.map(valueAt))).toEqual(["1", "1", "1"]);
    await cluster.stop();
  }
});

test("a healthy member also starts with a shorter list, or with an unknown member in it", async () => {
  const cluster = await PlannedCluster.plan(4);
  await cluster.begin(3);
  await cluster.stop();
  const two = await Promise.all(["n1", "n2"].map((name) => cluster.start(name, cluster.all.slice(0, 2))));
  expect(await Promise.all(two.map(valueAt))).toEqual(["1", "1"]);
  expect(await valueAt(await cluster.start("n3", cluster.all))).toBe("1");
  // The unknown member gets an error that says how to join, whether or not the list includes it.
  expect(await rejection(cluster.start("n4", cluster.all.slice(0, 3)))).toMatch(
    /BAD_CONFIG .*`quorate member add n4` .* this list$/,
  );
  expect(await rejection(cluster.start("n4", cluster.all))).toMatch(
    /BAD_CONFIG .*`quorate member add n4 --peer-urls ws:/,
  );
});

test("a member that was removed and added again under its name starts as before, also after a move of all addresses", async () => {
  const cluster = await PlannedCluster.plan(3);
  const [first] = await cluster.begin(3);
  await cluster.stop("n3");
  await rm(cluster.dir("n3"), { recursive: true });
  expect(await rejection(cluster.start("n3", cluster.all))).toMatch(
    /^MEMBER_DATA_LOST .*`client.members.replace\("n3"\)`/,
  );

  const { members } = await first!.client().members.list();
  await first!.client().members.remove(members.find(({ name }) => name === "n3")!.id);
  expect(await rejection(cluster.start("n3", cluster.all))).toMatch(/^MEMBER_REMOVED .*`quorate member add n3/);
  await cluster.add(first!, "n3");
  expect(await valueAt(await cluster.start("n3", cluster.all))).toBe("1");
  await cluster.stop();

  const port = await freeBlock(3);
  const moved = cluster.all.map(({ name }, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const open = (name: string, i: number) => cluster.start(name, moved, { listenPeerUrl: moved[i]!.peerUrl });
  // Without the first member, the others must find each other by themselves.
  const two = await Promise.all([open("n2", 1), open("n3", 2)]);
  expect(await Promise.all(two.map(valueAt))).toEqual(["1", "1"]);
});

test("another member's directory is rejected with a specific error", async () => {
  const cluster = await PlannedCluster.plan(3);
  const [first] = await cluster.begin(2);
  await cluster.add(first!, "n3");
  const third = await cluster.start("n3", cluster.all);
  const names = (): readonly string[] => third.members.map(({ name }) => name).sort();
  await vi.waitFor(() => expect(names()).toEqual(["n1", "n2", "n3"]), TIMEOUT_MS);
  await cluster.stop();
  await rename(cluster.dir("n3"), cluster.dir("other"));
  await rename(cluster.dir("n1"), cluster.dir("n3"));
  await rename(cluster.dir("other"), cluster.dir("n1"));
  expect(await rejection(cluster.start("n1", cluster.all))).toMatch(/^DATA_DIR_MISMATCH .*n3/);
  expect(await rejection(cluster.start("n3", cluster.all))).toMatch(/^DATA_DIR_MISMATCH .*n1/);
});

test("a member that was not restored with its cluster does not serve an empty store", async () => {
  const cluster = await PlannedCluster.plan(3);
  const file = join(cluster.root, "a.snap");
  const old = await Node.open();
  await old.client().put("a", "1");
  await saveSnapshot(old.client(), file);
  await old.close();
  const clusterToken = "restored";
  for (const name of ["n1", "n2"])
    await restoreSnapshot({ file, name, peers: cluster.all, clusterToken, dir: cluster.dir(name) });
  const two = await Promise.all(["n1", "n2"].map((name) => cluster.start(name, cluster.all, { clusterToken })));
  expect(await rejection(cluster.start("n3", cluster.all, { clusterToken }))).toMatch(/^MEMBER_DATA_LOST /);
  expect(await Promise.all(two.map(valueAt))).toEqual(["1", "1"]);
});

test("a member without a peer URL rejects adding a second member, which could never reach it", async () => {
  await using node = await Node.open();
  const client = node.client();
  const added = client.members.add(["ws://127.0.0.1:1"]);
  await expect(added).rejects.toThrow("restart it with --listen-peer-urls");
  await client.put("a", "1");
});

test("the steps in docs/operations/troubleshooting.md fix a second member that was added with a wrong address", async () => {
  const cluster = await PlannedCluster.plan(3);
  const [first, second, wrong] = cluster.all.map(({ peerUrl }) => peerUrl);
  const open = (name: string, listenPeerUrl: string, more: NodeOptions = {}): Promise<Node> =>
    cluster.start(name, cluster.all.slice(0, 1), { listenPeerUrl, listenClientUrl: "ws://127.0.0.1:0", ...more });
  const { member } = await (await open("n1", first!)).client().members.add([wrong!]);
  await cluster.stop();
  const again = await open("n1", first!, { reroute: { [wrong!]: second! } });
  const join = { endpoints: again.clientUrl! };
  const added = await open("n2", second!, { peers: undefined, join, advertisePeerUrl: wrong! });
  await added.client().members.update(member!.id, [second!], { timeoutMs: TIMEOUT_MS });
  await cluster.stop();
  const both = await Promise.all([open("n1", first!), open("n2", second!, { peers: undefined, join })]);
  await both[0]!.client().put("a", "1", { timeoutMs: TIMEOUT_MS });
  expect(await valueAt(both[1]!)).toBe("1");
});

test("after a host is renamed, the error says how its member can keep its data", async () => {
  const cluster = await PlannedCluster.plan(2);
  await cluster.begin(2);
  await cluster.stop();
  const renamed = cluster.all.map(({ peerUrl }, i) => ({ name: `web${i + 1}`, peerUrl }));
  const dir = cluster.dir("n1");
  const opening = cluster.start("n1", renamed, { name: "web1", dir });
  expect(await rejection(opening)).toMatch(/^DATA_DIR_MISMATCH .*To keep using its data, start it as n1/);
});

test("repeating an interrupted `member add` gives an error that says how to continue", async () => {
  const cluster = await PlannedCluster.plan(2);
  const node = await cluster.start("n1", cluster.all.slice(0, 1), { listenClientUrl: "ws://127.0.0.1:0" });
  const [, { peerUrl }] = cluster.all as [Peers[0], Peers[0]];
  const learner = ["--learner", "--endpoints", node.clientUrl!];
  const add = ["member", "add", "n2", "--peer-urls", peerUrl, ...learner];
  expect(await quorate(add)).toMatchObject({ code: 0 });
  expect((await quorate(add)).stderr).toContain("if it is unstarted, it only has to be started");
  const replace = await quorate(["member", "replace", "n2", "--endpoints", node.clientUrl!]);
  expect(replace.stderr).toContain(`${peerUrl} (never started)`);
});
