/**
 * Health checks on a simulated cluster: with injected faults that no alert can see or that only a process has, and with
 * no fault. The other faults are in test/e2e/deploy/alerts.test.ts.
 *
 * @module-tag slow
 */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { silent } from "../../../src/platform/log.ts";
import { Cluster } from "../../support/scrapes.ts";

test("detects each fault, and the leader logs when it starts and when it is resolved", async () => {
  const cluster = new Cluster();
  const { world } = cluster;
  const lines: string[] = [];
  const note = (fields: object, message: string): void => void ("check" in fields && lines.push(message));
  await cluster.open({
    server: { advertiseClientUrl: "ws://all:7400" },
    process: { openFds: 900, maxFds: 1_000, eventLoopDelayP99Us: 200_000 },
    log: { ...silent, info: note, warn: note },
  });
  const { leader } = cluster;
  const [one, other] = [...cluster.servers.keys()].filter((name) => name !== leader) as [string, string];
  const link = [
    [one, other],
    [other, one],
  ] as const;
  for (const [from, to] of link) world.network.cut(from, to);
  cluster.send({ kind: "memberAdd", peerUrls: ["ws://n4:7401"], isLearner: true });
  await world.runFor(130_000);
  const found = await world.settle(cluster.healthIssues(leader));
  expect([...new Set(found.map(({ id }) => id))].sort()).toEqual([
    ...["DuplicateClientUrl", "EventLoopLag", "FileDescriptorsLow", "MemberUnstarted", "PeerUnreachable"],
  ]);
  const apart = found.find(({ id }) => id === "PeerUnreachable")!;
  expect([one, other]).toContain(apart.member);
  for (const [from, to] of link) {
    const seen = await world.settle(cluster.healthIssues(from));
    const links = seen.filter(({ id }) => id === "PeerUnreachable" || id === "MemberDown");
    expect(links.map(({ text }) => text)).toEqual([`${from} has no connection to ${to}`]);
  }
  for (const { text } of found) expect(lines.filter((line) => line === text)).toHaveLength(1);

  for (const [from, to] of link) world.network.heal(from, to);
  await world.runFor(130_000);
  expect(lines.filter((line) => line.startsWith("resolved"))).toEqual([`resolved: ${apart.text}`]);
  for (const name of [...cluster.servers.keys()]) cluster.kill(name);
});

test("a healthy cluster under load raises nothing for ten minutes", { tags: ["nightly"] }, async () => {
  const cluster = new Cluster();
  const { world } = cluster;
  await cluster.open({});
  const found = new Set<string>();
  const lease = leaseId(7n);
  cluster.send({ kind: "leaseGrant", id: lease, ttl: 10 });
  for (let second = 0; second < 600; second++) {
    for (let i = 0; i < 5; i++) cluster.put(`k${(5 * second + i) % 500}`, i === 0 ? 20_000 : 100);
    if (second % 3 === 0) cluster.send({ kind: "leaseKeepAlive", id: lease });
    // Bulk changes: a range deletion and a compaction.
    if (second % 60 === 30) cluster.send({ kind: "deleteRange", key: encodeUtf8("k"), rangeEnd: encodeUtf8("l") });
    if (second % 120 === 90) cluster.send({ kind: "compact", revision: 4 * second });
    await world.runFor(1_000);
    if (second % 10 !== 0) continue;
    for (const name of cluster.servers.keys()) {
      for (const { text } of await world.settle(cluster.healthIssues(name))) found.add(text);
    }
  }
  expect([...found]).toEqual([]);
  for (const name of [...cluster.servers.keys()]) cluster.kill(name);
});
