/**
 * Members that lose data, or get data that does not belong to them.
 *
 * @module-tag slow
 */
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Node, restoreSnapshot, saveSnapshot } from "../../src/index.ts";
import { quorate } from "../support/cli.ts";
import { temporaryDir } from "../support/directory.ts";
import { failure } from "../support/failure.ts";
import { freeBlock } from "../support/ports.ts";

const NAMES = ["n1", "n2", "n3"] as const;

/** Two backups of one cluster, with a write between them. */
async function twoBackups(root: string): Promise<readonly [string, string]> {
  await using node = await Node.open();
  const files = [join(root, "first.snap"), join(root, "second.snap")] as const;
  for (const [i, file] of files.entries()) {
    await node.client().put("a", `${i}`);
    await saveSnapshot(node.client(), file);
  }
  return files;
}

async function threePeers(): Promise<readonly { readonly name: string; readonly peerUrl: string }[]> {
  const port = await freeBlock(NAMES.length);
  return NAMES.map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
}

test("members restored from different backups reject each other", async () => {
  const root = temporaryDir();
  const [first, second] = await twoBackups(root);
  const peers = await threePeers();
  const restored = { peers, clusterToken: "second" };
  const nodes: Node[] = [];
  onTestFinished(async () => {
    for (const node of nodes) await node.close({ transferLeadership: false });
  });
  for (const name of NAMES) {
    const dir = join(root, name);
    await restoreSnapshot({ file: name === "n3" ? first : second, dir, name, ...restored });
    nodes.push(await Node.open({ dir, name, ...restored }));
  }
  const [n1, , n3] = nodes;
  expect((await n1!.client().get("a", { timeoutMs: 60_000 })).kvs[0]!.text()).toBe("1");
  expect(await failure(n3!.client().get("a", { timeoutMs: 1_000 }))).toMatchObject({ code: "TIMEOUT" });
});

test("a member that was restored alone does not start where three are configured", async () => {
  const root = temporaryDir();
  const [file] = await twoBackups(root);
  const dir = join(root, "n1");
  await restoreSnapshot({ file, dir, name: "n1" });
  const peers = await threePeers();
  for (let start = 0; start < 2; start++) {
    const error = await failure(Node.open({ dir, name: "n1", peers }));
    expect(error).toMatchObject({ code: "DATA_DIR_MISMATCH", message: expect.stringContaining("--initial-cluster") });
  }
  // The list of initial members may grow later.
  await (await Node.open({ dir, name: "n1" })).close();
  await (await Node.open({ dir, name: "n1", peers })).close();
});

test("a backup from a partitioned member prints a warning", async () => {
  const root = temporaryDir();
  const peers = (await threePeers()).slice(0, 2);
  const listenClientUrl = "ws://127.0.0.1:0";
  const [n1, n2] = await Promise.all(
    peers.map(({ name }) => Node.open({ dir: join(root, name), name, peers, listenClientUrl })),
  );
  onTestFinished(() => n1!.close({ transferLeadership: false }));
  const save = ["snapshot", "save", join(root, "a.snap"), "--endpoints", n1!.clientUrl!];
  await n1!.client().put("a", "1", { timeoutMs: 60_000 });
  expect(await quorate(save)).toMatchObject({ code: 0, stderr: expect.not.stringContaining("warning") });
  await n2!.close({ transferLeadership: false });
  await vi.waitFor(() => expect(n1!.leader).toBeUndefined(), { timeout: 60_000 });
  expect(await quorate(save)).toMatchObject({ code: 0, stderr: expect.stringContaining("this member has no leader") });
});

test("a new member does not join with a copy of another member's directory", async () => {
  const dir = temporaryDir();
  const listenPeerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await (await Node.open({ dir, name: "n1", listenPeerUrl })).close();
  const join = { endpoints: "ws://127.0.0.1:1" };
  const error = await failure(Node.open({ dir, name: "n4", listenPeerUrl, join }));
  expect(error).toMatchObject({ code: "DATA_DIR_MISMATCH", message: expect.stringContaining("which is n1, not n4") });
  await (await Node.open({ dir, name: "n1", listenPeerUrl, join })).close();
});
