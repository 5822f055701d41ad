/**
 * Snapshot catch-up with real sockets and disks: a member returns after log compaction while 100 writers are served.
 *
 * @module-tag slow
 */
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Node } from "../../src/embed/node.ts";
import { temporaryDir } from "../support/directory.ts";
import { openClient } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

async function metric(url: string, name: string): Promise<number> {
  const page = await (await fetch(`${url.replace("ws:", "http:")}/metrics`)).text();
  return Number(new RegExp(`^${name} (\\d+)`, "m").exec(page)?.[1] ?? Number.NaN);
}

/** Polls on each iteration of the event loop. */
async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await holds())) await new Promise((resolve) => setImmediate(resolve));
}

test("a member that returns after log compaction catches up under load, and has the same state as its peers", async () => {
  const root = temporaryDir();
  const port = await freeBlock(3);
  const peers = ["n1", "n2", "n3"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const open = (name: string): Promise<Node> =>
    Node.open({
      name,
      peers,
      dir: join(root, name),
      listenClientUrl: "ws://127.0.0.1:0",
      trailingEntries: 50,
      trailingBytes: 10_000,
      flushIntervalMs: 100,
    });
  const nodes = await Promise.all(peers.map(({ name }) => open(name)));
  const [one, two, three] = nodes as [Node, Node, Node];
  onTestFinished(async () => {
    for (const node of [one, two]) await node.close({ transferLeadership: false });
  });
  const client = await openClient({ endpoints: [one.clientUrl!, two.clientUrl!] });
  await client.put("before", "1", { timeoutMs: 20_000 });
  const { raftIndex } = await three.client().status(three.clientUrl!);
  await three.close();

  let acknowledged = 0;
  let stopped = false;
  const writers = Array.from({ length: 100 }, async (_, w) => {
    for (let n = 0; !stopped; n++) {
      await client.put(`writer${w}/${n % 20}`, `${n}`, { timeoutMs: 20_000 });
      acknowledged += 1;
    }
  });
  await until(() => acknowledged > 2_000);
  /** Poll rarely: a scrape per event loop iteration would starve the members. */
  const reaches = async (url: string, name: string, least: number): Promise<void> => {
    while (!((await metric(url, name)) >= least)) {
      const seen = acknowledged;
      await until(() => acknowledged >= seen + 100);
    }
  };
  // For about an election timeout, the leader retains the log for recently active followers. The third member may have
  // a few more entries than it reported. Many writes share an entry.
  for (const { clientUrl } of [one, two]) await reaches(clientUrl!, "quorate_log_first_index", raftIndex + 50);
  const again = await open("n3");
  onTestFinished(() => again.close({ transferLeadership: false }));
  const before = acknowledged;
  await reaches(again.clientUrl!, "quorate_snapshots_installed_total", 1);
  await until(() => acknowledged > before + 500);
  stopped = true;
  await Promise.all(writers);

  const { revision } = (await client.get("before")).header;
  const hashes = await Promise.all(
    [one, two, again].map(async (node) => {
      // Linearizable: this member has applied all of it.
      await node.client().get("before");
      return (await node.client().hashKv(node.clientUrl!, { revision })).hash;
    }),
  );
  expect(new Set(hashes).size).toBe(1);
  expect((await again.client().get("writer", { prefix: true, countOnly: true })).count).toBe(2_000);
}, 180_000);
