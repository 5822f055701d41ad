/** The clients of a node while its role changes, and the client protocol on the peer port. On virtual time. */
import { describe, expect, test } from "vitest";
import { clusterId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { Router } from "../../../src/client/router.ts";
import { acquireLock } from "../../../src/concurrency/locks/lock.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { silent } from "../../../src/platform/log.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import { connectChannel } from "../../../src/transport/channel/client-channel.ts";
import { FROM_CLIENT, FrameWriter } from "../../../src/transport/channel/client-wire.ts";
import { peerClientDialer } from "../../../src/transport/peer/peer-client.ts";
import { enableUsers } from "../../support/users.ts";

const SECRET = "the cluster secret";
const peerUrl = (name: string): string => `ws://${name}:7401`;

/** A cluster of three, and a router on the host "app" that knows the voters. */
async function started(
  seed: number,
  secrets: { cluster?: string; router?: string } = { cluster: SECRET, router: SECRET },
) {
  const world = new SimulatedWorld({ seed });
  const cluster = new SimulatedCluster(world, { nodes: 3, server: { secret: secrets.cluster } });
  for (const name of cluster.names) cluster.start(name);
  expect(await cluster.ready()).toBe(true);
  const app = world.host("app").boot();
  const dialed: string[] = [];
  const dial = peerClientDialer({ ...app, secret: secrets.router });
  const router = new Router({
    ...app,
    outlivesMember: true,
    dial: (url, options) => {
      dialed.push(url);
      return dial(url, options);
    },
  });
  router.setCluster({ peerUrls: cluster.names.map(peerUrl) });
  const leader = cluster.leader!;
  const follower = cluster.names.find((name) => name !== leader)!;
  const admin = await cluster.client("admin");
  return { world, cluster, app, router, dial, dialed, leader, follower, admin };
}

/** Holds a lock, writes in a loop and watches the writes. `finish` checks that nothing failed, and nothing was repeated. */
async function startLoad(world: SimulatedWorld, client: Client) {
  const lock = await world.settle(acquireLock(client, "lock"));
  const watch = client.watch("counter");
  await world.settle(watch.opened());
  const versions: number[] = [];
  const watching = (async () => {
    for await (const { events } of watch) for (const { kv } of events) versions.push(kv.version);
  })();
  let writes = 0;
  let slowestMs = 0;
  let isRunning = true;
  const writing = Promise.all(
    [1, 2, 3].map(async () => {
      while (isRunning) {
        const startedAt = world.clock.now();
        await client.put("counter", "");
        writes += 1;
        slowestMs = Math.max(slowestMs, world.clock.now() - startedAt);
        if (writes % 4 === 0) await sleep(world.clock, 100);
      }
    }),
  );
  writing.catch(() => {});
  return async (): Promise<{ slowestMs: number }> => {
    isRunning = false;
    await world.settle(writing);
    expect((await world.settle(client.get("counter"))).kvs[0]?.version).toBe(writes);
    expect(await world.until(() => versions.length >= writes, 5_000)).toBe(true);
    expect(versions).toEqual(Array.from({ length: writes }, (_, i) => i + 1));
    expect(lock.signal.aborted).toBe(false);
    await world.settle(Promise.all([lock.release(), watch.close(), watching]));
    return { slowestMs };
  };
}

const servedBy = async (world: SimulatedWorld, client: Client) => (await world.settle(client.get("a"))).header.memberId;

describe("the client of a node", () => {
  test("keeps its lock, its watch and its writes while the node gets a member and loses it again", async () => {
    const { world, cluster, router, leader, follower, admin } = await started(1);
    await world.runFor(5_000);
    const client = router.client();
    const finish = await startLoad(world, client);
    await world.runFor(300);
    expect(await servedBy(world, client)).toBe(cluster.server(leader)!.id);

    const member = cluster.server(follower)!;
    router.setMember(member);
    await world.runFor(300);
    expect(await servedBy(world, client)).toBe(member.id);
    const local = client.watch("after");
    await world.settle(local.opened());

    await world.settle(admin.members.remove(member.id));
    await world.runFor(300);
    await world.settle(client.put("after", "1"));
    expect((await world.settle(local.next())).value?.header.memberId).not.toBe(member.id);
    // The removed member stops after an election timeout. Neither the watch nor a call has waited for that.
    expect(member.isRunning).toBe(true);
    await world.runFor(2_000);
    expect((await finish()).slowestMs).toBeLessThan(500);
  });

  test("follows the voters while all of them are replaced, under link faults", async () => {
    const { world, cluster, router } = await started(2);
    const finish = await startLoad(world, router.client());
    for (const name of cluster.names) {
      for (const [from, to] of [
        ["app", name],
        [name, "app"],
      ] as const) {
        world.network.duplicate(from, to, 0.2);
        world.network.reorder(from, to, 0.2);
      }
    }
    for (const name of cluster.names) {
      await world.settle(cluster.replace(name));
      router.setCluster({ peerUrls: cluster.names.map(peerUrl) });
    }
    await finish();
    expect(cluster.failures).toEqual([]);
  });

  test("leaves a voter that is no longer listed, and keeps its voters if the list is empty", async () => {
    const { world, cluster, router, follower } = await started(5);
    const client = router.client();
    const finish = await startLoad(world, client);
    router.setCluster({ peerUrls: [peerUrl(follower)] });
    router.setCluster({ peerUrls: [] });
    expect(await servedBy(world, client)).toBe(cluster.server(follower)!.id);
    await finish();
  });

  describe("fails over at once from a remote voter that is removed", () => {
    async function onFollower() {
      const setup = await started(6);
      const { world, cluster, router, leader, follower } = setup;
      await world.runFor(5_000);
      router.setCluster({ peerUrls: [peerUrl(follower)] });
      const client = router.client();
      const finish = await startLoad(world, client);
      // The client stays with the follower, because it cannot reach the leader.
      world.network.cut("app", leader);
      router.setCluster({ peerUrls: cluster.names.map(peerUrl) });
      const removed = cluster.server(follower)!;
      const other = cluster.names.find((name) => name !== leader && name !== follower)!;
      const hasApplied = (name: string): boolean =>
        cluster
          .server(name)!
          .members()
          .every(({ id }) => id !== removed.id);
      /** A put whose outcome the follower never learns, so that only a failover completes it. */
      const strandedPut = () => client.put("stranded", "", { timeoutMs: 500 });
      const remove = () =>
        cluster.server(leader)!.handle({ kind: "memberRemove", id: removed.id }, { timeoutMs: 5_000 }, SYSTEM_USER);
      return { ...setup, finish, remove, other, hasApplied, strandedPut };
    }

    test("if the voter applies its removal first", async () => {
      const { world, cluster, leader, follower, finish, remove, other, hasApplied, strandedPut } = await onFollower();
      // The leader commits without its own disk, but applies nothing. The other voter cannot report the removal.
      cluster.stallDisk(leader, true);
      world.network.cut(other, follower);
      world.network.delay(leader, follower, 50);
      const removing = remove();
      expect(await world.until(() => hasApplied(other), 1_000)).toBe(true);
      world.network.cut(follower, leader);
      const putting = strandedPut();
      expect(await world.until(() => hasApplied(follower), 1_000)).toBe(true);
      expect(hasApplied(leader)).toBe(false);
      cluster.stallDisk(leader, false);
      await world.settle(Promise.all([removing, putting]));
      await world.runFor(2_000);
      expect((await finish()).slowestMs).toBeLessThan(500);
    });

    test("if the voter learns of it from a peer", async () => {
      const { world, leader, follower, finish, remove, hasApplied, strandedPut } = await onFollower();
      world.network.cut(leader, follower);
      const putting = strandedPut();
      await world.runFor(20);
      await world.settle(Promise.all([remove(), putting]));
      expect(hasApplied(follower)).toBe(false);
      await world.runFor(2_000);
      expect((await finish()).slowestMs).toBeLessThan(500);
    });
  });

  test("fails no call when the leader goes silent", async () => {
    const { world, cluster, router, leader } = await started(7);
    const finish = await startLoad(world, router.client());
    await world.runFor(300);
    cluster.pause(leader, true);
    await world.runFor(6_000);
    await finish();
  });

  test("uses another voter while its own cannot reach the leader, and then returns", async () => {
    const { world, cluster, router, leader, follower } = await started(8);
    const member = cluster.server(follower)!;
    router.setMember(member);
    const client = router.client();
    const finish = await startLoad(world, client);
    cluster.partition(leader, follower);
    cluster.partition(follower, leader);
    await world.runFor(8_000);
    expect(await servedBy(world, client)).not.toBe(member.id);
    cluster.heal();
    await world.runFor(3_000);
    expect(await servedBy(world, client)).toBe(member.id);
    await finish();
  });

  test("opens no connection while its own member votes", async () => {
    const { world, cluster, router, follower, dialed } = await started(9);
    router.setMember(cluster.server(follower));
    const finish = await startLoad(world, router.client());
    await world.runFor(1_000);
    await finish();
    expect(dialed).toEqual([]);
  });

  test("waits for its member, and reads the member's own copy without a quorum", async () => {
    const { world, cluster, router, follower, admin } = await started(10);
    await world.settle(admin.put("a", "1"));
    await world.runFor(1_500);
    for (const name of cluster.names) cluster.kill(name, "process");
    const reading = router.client().getText("a", { serializable: true });
    cluster.start(follower);
    await world.until(() => cluster.server(follower) !== undefined, 1_000);
    await world.runFor(500);
    router.setMember(cluster.server(follower));
    expect(await world.settle(reading)).toBe("1");
  });

  test("never calls a voter or a member of another cluster", async () => {
    const { world, cluster, router, follower } = await started(11);
    router.setCluster({ clusterId: clusterId(7n), peerUrls: [] });
    router.setMember(cluster.server(follower));
    await expect(world.settle(router.client().put("a", "1"))).rejects.toMatchObject({
      code: "UNAVAILABLE",
      outcome: "rejected",
      message: expect.stringContaining("belongs to cluster"),
    });
  });

  test("says that it knows no voter yet", async () => {
    const { world, app, dial } = await started(12);
    const client = new Router({ ...app, dial, outlivesMember: true }).client();
    await expect(world.settle(client.get("a"))).rejects.toThrow("this node knows no voter of its cluster yet");
  });

  test("releases its locks after a fatal error, and then fails each call and watch with STOPPED", async () => {
    const { world, router, admin } = await started(14);
    const client = router.client();
    const lock = await world.settle(acquireLock(client, "lock"));
    lock.signal.addEventListener("abort", () => void lock.release());
    await world.settle(router.stop());
    expect((await world.settle(admin.get("lock/", { prefix: true }))).kvs).toEqual([]);
    for (const stopped of [client, router.client()]) {
      for (const call of [() => stopped.get("a"), () => stopped.put("a", "1"), () => stopped.watch("a").opened()]) {
        await expect(world.settle<unknown>(call(), 100)).rejects.toMatchObject({
          code: "STOPPED",
          outcome: "rejected",
        });
      }
    }
    await world.settle(router.close());
    await expect(world.settle(client.get("a"))).rejects.toMatchObject({ code: "CANCELLED" });
  });

  test("releases its locks when the router closes", async () => {
    const { world, router, admin } = await started(13);
    const client = router.client();
    const lock = await world.settle(acquireLock(client, "lock"));
    lock.signal.addEventListener("abort", () => void lock.release());
    await world.settle(router.close());
    expect((await world.settle(admin.get("lock/", { prefix: true }))).kvs).toEqual([]);
    for (const closed of [client, router.client()]) {
      await expect(world.settle(closed.get("a"))).rejects.toMatchObject({ code: "CANCELLED" });
    }
  });
});

describe("the peer port", () => {
  test.for([
    [{ cluster: SECRET, router: "another" }, "wrong cluster secret"],
    [{ cluster: SECRET }, "requires a cluster secret"],
  ] as const)("serves no client without the secret: %o", async ([secrets, reason]) => {
    const { world, router } = await started(20, secrets);
    await expect(world.settle(router.client().get("a"))).rejects.toThrow(reason);
  });

  test("gives a client all permissions, or those of its user, also in a namespace", async () => {
    const { world, router, admin } = await started(21);
    await world.settle(enableUsers(admin, { alice: "alice/" }));
    await world.settle(router.client().put("bob/a", "1"));
    const alice = router.client({ user: "alice" });
    await world.settle(alice.namespace("alice/").put("a", "1"));
    await expect(world.settle(alice.get("bob/a"))).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
    await expect(world.settle(alice.watch("bob/a").opened())).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
    const unknown = router.client({ user: "nobody" });
    await expect(world.settle(unknown.get("bob/a"))).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  });

  test("without a secret gives no permissions once authentication is enabled", async () => {
    const { world, router, admin } = await started(22, {});
    const [early, root] = [router.client(), router.client({ user: "root" })];
    await world.settle(Promise.all([early.put("a", "1"), root.put("a", "1")]));
    await world.settle(enableUsers(admin));
    for (const client of [early, root]) {
      await expect(world.settle(client.get("a"))).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
    }
    await expect(world.settle(router.client().get("a"))).rejects.toThrow("the members need a cluster secret");
  });

  test("is the only port on which a client may name its user without a password", async () => {
    const { world, app, leader, admin } = await started(23);
    await world.settle(enableUsers(admin));
    const reading = (async () => {
      const options = { maxFrameBytes: 1 << 20, timeoutMs: 1_000 };
      const connection = await app.network.dial(SimulatedCluster.clientUrl(leader), options);
      const channel = await connectChannel(connection, { ...options, clock: app.clock, log: silent });
      const writer = new FrameWriter(64);
      writer.plain(FROM_CLIENT.user, new TextEncoder().encode("root"));
      connection.send(writer.finish());
      return channel.call({ kind: "range", key: Uint8Array.of(1) }, options);
    })();
    await expect(world.settle(reading)).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  });
});
