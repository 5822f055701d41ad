/** The client of a learner, which calls the voters on their peer port, over real sockets. */
import { expect, onTestFinished, test, vi } from "vitest";
import { acquireLock, type NodeOptions } from "../../../src/index.ts";
import { CertificateFolder } from "../../support/certificates.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { enableUsers } from "../../support/users.ts";

async function voterAndLearner(scheme: "ws" | "wss", options: NodeOptions) {
  const voter = await openNode({ ...options, name: "voter", listenPeerUrl: `${scheme}://127.0.0.1:0` });
  const listenPeerUrl = `${scheme}://127.0.0.1:${await freeBlock(1)}`;
  await voter.client().members.add([listenPeerUrl], { isLearner: true });
  const learner = await openNode({ ...options, name: "learner", listenPeerUrl, join: { endpoints: voter.clientUrl! } });
  return { voter, learner };
}

test("a learner's client writes, locks and watches, and keeps its lock and its watch when it is promoted", async () => {
  const { voter, learner } = await voterAndLearner("ws", { secret: "the cluster secret" });
  const client = learner.client();
  const lock = await acquireLock(client, "lock");
  await using watch = client.watch("a");
  await watch.opened();
  expect((await client.put("a", "1")).header.memberId).toBe(voter.id);
  expect((await client.get("a", { serializable: true })).header.memberId).toBe(learner.id);
  expect((await watch.next()).value?.events[0]?.kv.text()).toBe("1");

  await vi.waitFor(() => client.members.promote(learner.id), 20_000);
  await vi.waitFor(async () => expect((await client.get("a")).header.memberId).toBe(learner.id), 20_000);
  await client.put("a", "2");
  expect((await watch.next()).value?.events[0]?.kv.text()).toBe("2");
  expect(lock.signal.aborted).toBe(false);
  await lock.release();
});

test("peer certificates are enough for all permissions, and closing a learner releases its locks", async () => {
  const folder = await CertificateFolder.make();
  onTestFinished(() => folder.remove());
  const { certFile: peerCertFile, keyFile: peerKeyFile, trustedCaFile: peerTrustedCaFile } = folder.member;
  const { voter, learner } = await voterAndLearner("wss", { tls: { peerCertFile, peerKeyFile, peerTrustedCaFile } });
  await enableUsers(voter.client(), { alice: "alice/" });
  const lock = await acquireLock(learner.client(), "lock");
  lock.signal.addEventListener("abort", () => void lock.release());
  await expect(learner.client({ user: "alice" }).put("a", "1")).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await learner.close();
  expect((await voter.client().get("lock/", { prefix: true })).kvs).toEqual([]);
});

test("a client on the peer port counts against the voter's memory budget for clients", async () => {
  const { voter, learner } = await voterAndLearner("ws", { maxClientMemoryBytes: 64 << 10 });
  await voter.client().put("large", new Uint8Array(65 << 10));
  const client = learner.client();
  await expect(client.get("large")).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS" });
  expect((await client.get("large", { keysOnly: true })).kvs).toHaveLength(1);
});
