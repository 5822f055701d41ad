/**
 * The commands that visit all members, if a member's client URL leads to another member or to none, as on separate hosts.
 * test/e2e/deploy/separate-hosts.test.ts has real network namespaces.
 *
 * @module-tag nightly
 */
import { hostname } from "node:os";
import { expect, test } from "vitest";
import { formatId } from "../../../src/base/ids.ts";
import { quorate } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

/** The commands reach only n1. n2 advertises n1's client URL, and n3 a port of `host` on which nothing listens. */
async function cluster(host: string) {
  const base = await freeBlock(5);
  const peers = ["n1", "n2", "n3"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${base + i}` }));
  const [shared, silent] = [`ws://127.0.0.1:${base + 3}`, `ws://${host}:${base + 4}`];
  const nodes = await Promise.all([
    openNode({ name: "n1", peers, listenClientUrl: shared }),
    openNode({ name: "n2", peers, advertiseClientUrl: shared }),
    openNode({ name: "n3", peers, advertiseClientUrl: silent }),
  ]);
  const client = nodes[0].client();
  const published = async () => (await client.members.list()).members.flatMap(({ clientUrls }) => clientUrls).sort();
  await expect.poll(published, { timeout: 60_000 }).toEqual([shared, shared, silent].sort());
  const run = (command: string) => quorate([...command.split(" "), "--endpoints", shared]);
  return { nodes, run, ids: nodes.map(({ id }) => formatId(id)) };
}

/** The column "ID" of `endpoint status`. */
const idsIn = (stdout: string): string[] => [...stdout.matchAll(/^\S+, (\w+),/gm)].map(([, id]) => id!).sort();

test("a healthy cluster passes, each member with its own row, but no hash is inferred", async () => {
  const { run, ids } = await cluster("127.0.0.1");
  const status = await run("status");
  expect(status).toMatchObject({ code: 0, stderr: "" });
  expect(status.stdout.match(/\w+$/gm)?.sort()).toEqual(["STATE", "follower", "follower", "leader"]);

  const statuses = await run("endpoint status --cluster");
  expect([statuses.code, idsIn(statuses.stdout)]).toEqual([0, ids.toSorted()]);
  const json = await run("endpoint status --cluster -w json");
  expect([JSON.parse(json.stdout).length, json.stdout.match(/hash/i)]).toEqual([3, null]);
  const health = await run("endpoint health --cluster");
  expect(health).toMatchObject({ code: 0, stderr: "" });
  expect(health.stdout.match(/(?<=is healthy: )\w+/g)?.sort()).toEqual(["n2", "n3", "successfully"]);

  const hashes = await run("endpoint hashkv --cluster -w json");
  expect([hashes.code, JSON.parse(hashes.stdout).length]).toEqual([1, 1]);
  expect(hashes.stderr.match(/(?<=does not lead to )\w+/g)?.sort()).toEqual(["n2", "n3"]);
});

test("a dead member fails, although another one responds at its client URL", async () => {
  const { nodes, run, ids } = await cluster("127.0.0.1");
  await nodes[1].close();
  await nodes[0].client().put("a", "1", { timeoutMs: 60_000 });
  const status = await run("status");
  expect(status).toMatchObject({ code: 1, stdout: expect.stringMatching(/^n2 +\S+ +unreachable$/m) });
  expect(status.stdout).toMatch(/^n3 +\S+ +(leader|follower)$/m);
  const failure = { code: 1, stderr: expect.stringContaining("n2 does not respond to its peers") };
  for (const check of ["health", "health --live"]) {
    expect(await run(`endpoint ${check} --cluster`), check).toMatchObject(failure);
  }
  const statuses = await run("endpoint status --cluster");
  expect(statuses).toMatchObject(failure);
  expect(idsIn(statuses.stdout)).toEqual([ids[0], ids[2]].sort());
});

test("a member without a client URL counts only while it is down", async () => {
  const base = await freeBlock(4);
  const peers = ["n1", "n2", "n3"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${base + i}` }));
  const listenClientUrl = `ws://127.0.0.1:${base + 3}`;
  const nodes = await Promise.all(
    peers.map(({ name }, i) => openNode({ name, peers, listenClientUrl: i === 0 ? listenClientUrl : undefined })),
  );
  const client = nodes[0]!.client();
  const published = async () => (await client.members.list()).members.flatMap(({ clientUrls }) => clientUrls);
  await expect.poll(published, { timeout: 60_000 }).toEqual([listenClientUrl]);
  const health = () => quorate(["endpoint", "health", "--cluster", "--endpoints", listenClientUrl]);
  expect(await health()).toMatchObject({ code: 0, stderr: "" });
  await nodes[1]!.close();
  expect(await health()).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("n2 does not respond to its peers"),
  });
});

test("a silent client URL that is not on loopback fails, although its member runs", async () => {
  const { run } = await cluster(hostname());
  expect(await run("status")).toMatchObject({ code: 1, stdout: expect.stringMatching(/^n3 +\S+ +unreachable$/m) });
  expect(await run("endpoint health --cluster")).toMatchObject({ code: 1 });
});
