/** `quorate recover`, on replicas with worker threads. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { quorate } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

test("refuses with a quorum, shows its plan, and recovers from the survivor through an empty replica", async () => {
  const [root, port] = [temporaryDir(), await freeBlock(3)];
  const peers = ["a", "b", "c"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const open = (name: string, dir: string) =>
    openNode({ name, peers, dir: join(root, dir), thread: name === "a", autopilot: { closeTimeoutMs: 0 } });
  const [a, ...others] = await Promise.all(peers.map(({ name }) => open(name, name)));
  await a!.ready();
  await a!.client().put("key", "kept");
  const recover = (peer: number, ...flags: string[]) => quorate(["recover", `127.0.0.1:${port + peer}`, ...flags]);
  expect(await recover(0)).toMatchObject({ code: 128, stderr: expect.stringContaining("the cluster has a quorum") });

  await Promise.all(others.map((node) => node.close()));
  const { code, stderr } = await recover(2);
  expect([code, stderr]).toEqual([2, expect.stringMatching(/\(give the peer address of a running replica\)\n$/)]);
  const empty = await open("b", "empty");
  await expect.poll(() => a!.isReady, { timeout: 60_000 }).toBe(false);
  expect((await recover(1, "--dry-run")).stdout).toMatch(
    /^source: replica a, at revision 2, \d+ s old\nmay be lost: writes that had not reached a\nNothing was changed\n$/,
  );
  expect(a!.isReady).toBe(false);
  const result = JSON.parse((await recover(1, "--lock-delay", "1s", "-w", "json")).stdout);
  expect(result).toMatchObject({ source: { kind: "replica", name: "a" }, generation: 2 });
  await empty.ready();
  const { kvs, header } = await empty.client().get("key");
  expect([kvs[0]?.text(), header.revision]).toEqual(["kept", result.revision]);
});
