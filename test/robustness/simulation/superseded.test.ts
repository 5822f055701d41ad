/** An old quorum is alive after a recovery, and only some of its replicas know of that. On virtual time. */
import { describe, expect, test } from "vitest";
import { MARKERS } from "../../../src/backup/names.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { LeaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { FIVE, followersOf, partition, type Rig, setUp } from "../../support/replica-scenario.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const REPLACED = expect.stringContaining("the cluster has started again without this");
const LONG = { timeoutMs: 600_000 };
const clientUrlOf = (host: string): string => `ws://${host}:7400`;

/** Three voters, a standby and a spare. */
async function oldCluster(): Promise<Rig> {
  const rig = setUp(37, ({ platform }) => ({ autopilot: { ...platform, standbys: 1 }, backup: {} }));
  for (const host of FIVE) await rig.start([host], { listenClientUrl: clientUrlOf(host) });
  await rig.until(() => rig.replicas.areReady && rig.replicas.withRole("standby").length === 1, 30_000);
  await rig.put("a", "1");
  return rig;
}

/** Recovers the cluster on x, which no old replica reaches. None of them reads the target. Returns a function that heals the partition. */
async function recoverElsewhere(rig: Rig): Promise<() => void> {
  for (const host of FIVE) rig.replicas.withoutTarget.add(host);
  const heal = partition(rig, FIVE, ["x"]);
  await rig.start(["x"]);
  await rig.world.settle(rig.replicas.get("x").autopilot.recover({ lockDelayMs: 0, gone: FIVE }), 90_000);
  await rig.put("x", "new");
  return heal;
}

async function letKnow(rig: Rig, host: string): Promise<void> {
  rig.replicas.withoutTarget.delete(host);
  await rig.until(() => rig.stateOf(host).reason?.includes("started again without") === true, 30_000);
}

/** With only the marker in the target, a member keeps its data, and goes on in Raft. */
function removeNewBackups({ world, replicas }: Rig, before: ReadonlySet<string>): void {
  replicas.kill("x");
  const { objects } = world.backupTarget;
  for (const name of [...objects.keys()]) if (!before.has(name) && !name.startsWith(MARKERS)) objects.delete(name);
}

/** As etcd's clients do. This request has no sequence number, so a retired connection still waits for its response. */
const requestLock = (client: Client, lease: LeaseId): Promise<unknown> =>
  client.request({ kind: "lock", name: encodeUtf8("lock"), lease }, LONG);

const failureOf = ({ world }: Rig, call: Promise<unknown>): Promise<unknown> =>
  world.settle(
    call.then(
      () => "no failure",
      (error: unknown) => error,
    ),
    60_000,
  );

describe("the client of a replica that knows that it is superseded", () => {
  test.each(["voter", "standby", "spare"] as const)("gets nothing from the old followers (%s)", async (role) => {
    const rig = await oldCluster();
    const { world, replicas } = rig;
    const leader = replicas.leader!;
    const host = role === "voter" ? leader : replicas.withRole(role)[0]!;
    const [follower] = followersOf(rig) as [string];
    const { client } = replicas.get(host);
    const lease = await world.settle(client.lease.grant(600));
    const watch = client.watch("key");
    await world.settle(watch.opened());
    const next = watch.next();
    next.catch(() => {});
    const heal = await recoverElsewhere(rig);
    // Only a replica without a leader's plan reads the target. And a member that reaches its quorum would seal the cluster.
    const reconnect = partition(rig, [host], FIVE);
    await letKnow(rig, host);
    await rig.until(() => rig.stateOf(host).role === "spare", 30_000);
    reconnect();
    await world.runFor(10_000);

    // Its report stops no other replica.
    await rig.put(follower, "old");
    for (const call of [
      () => client.put("key", "lost"),
      () => client.get("key"),
      () => client.get("key", { serializable: true }),
      () => client.lease.keepAliveOnce(lease.id),
    ]) {
      expect(await failureOf(rig, call())).toMatchObject({
        code: "UNAVAILABLE",
        outcome: "rejected",
        message: REPLACED,
      });
    }
    expect(await rig.get(follower)).toBe("old");

    expect((await world.settle(client.status(""))).header.revision).toBeGreaterThan(1);
    expect((await world.settle(client.stats())).members.length).toBeGreaterThan(2);
    const bytesOfSnapshot = async (): Promise<number> => {
      let bytes = 0;
      for await (const chunk of client.snapshot()) bytes += chunk.length;
      return bytes;
    };
    expect(await world.settle(bytesOfSnapshot())).toBeGreaterThan(0);
    // The connection of those calls serves no others.
    expect(await failureOf(rig, client.put("key", "lost"))).toMatchObject({ message: REPLACED });

    const waiting = client.getText("key", LONG);
    heal();
    expect(await world.settle(waiting, 60_000)).toBe("new");
    expect(await failureOf(rig, next)).toMatchObject({ code: "COMPACTED" });
    expect(replicas.failures).toEqual([]);
  });

  test("ends its calls in flight at the old voters, with the outcome unknown", async () => {
    const rig = await oldCluster();
    const { world, replicas } = rig;
    const [leader, [spare]] = [replicas.leader!, replicas.withRole("spare") as [string]];
    const holder = replicas.get(leader).client;
    const { client } = replicas.get(spare);
    const [held, own] = await world.settle(Promise.all([holder.lease.grant(600), client.lease.grant(600)]));
    await world.settle(requestLock(holder, held.id));
    const waiting = requestLock(client, own.id);
    waiting.catch(() => {});
    await recoverElsewhere(rig);
    // The spare learns it from a report, so it joins at once.
    world.network.heal("x", spare);
    world.network.heal(spare, "x");
    expect(await failureOf(rig, waiting)).toMatchObject({
      code: "CONNECTION_LOST",
      outcome: "unknown",
      message: REPLACED,
    });
  });
});

test("a member that learns that it is superseded ends its watches, its waiting locks and its writes in flight", async () => {
  const rig = await oldCluster();
  const { world, replicas } = rig;
  const leader = replicas.leader!;
  const followers = followersOf(rig);
  // Without the leader's seal, the followers go on. So the cluster records another target, as during a deploy to a new URL.
  const recordOtherTarget = () =>
    replicas
      .get(leader)
      .autopilot.member!.raftHost.propose({ kind: "clusterTarget", targetId: 7 }, world.clock.now() + 1_000);
  const remote = await world.settle(simulatedClient(world, "remote", [clientUrlOf(leader)], undefined, false));
  const [held, own] = await world.settle(Promise.all([remote.lease.grant(600), remote.lease.grant(600)]));
  await world.settle(requestLock(remote, held.id));
  const lock = requestLock(remote, own.id).catch((error: unknown) => error);
  const watch = remote.watch("key");
  await world.settle(watch.opened());
  const events: unknown[] = [];
  watch.next().then(
    (response) => events.push(response),
    () => {},
  );
  const before = new Set(world.backupTarget.objects.keys());
  await recoverElsewhere(rig);
  removeNewBackups(rig, before);
  await world.settle(recordOtherTarget());

  // So one write is always in flight.
  const writer = replicas.get(leader).router.client({ exactlyOnce: false });
  const writeOn = async (): Promise<never> => {
    for (;;) await writer.put("other", "");
  };
  const writing = writeOn().catch((error: unknown) => error);
  await letKnow(rig, leader);
  expect(await world.settle(writing)).toMatchObject({ code: "STOPPED", outcome: "unknown", message: REPLACED });
  expect(await world.settle(lock)).toMatchObject({ code: "STOPPED", message: REPLACED });
  const { header } = await rig.put(followers[0]!, "old");
  await world.runFor(1_000);
  expect(replicas.get(leader).autopilot.member!.raftHost.machine.revision).toBeGreaterThanOrEqual(header.revision);
  expect(events).toEqual([]);
});
