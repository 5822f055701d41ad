/** The life of replicas with the autopilot, on virtual time. */
import { describe, expect, test } from "vitest";
import { sleep } from "../../../src/platform/clock.ts";
import { Server } from "../../../src/server/server.ts";
import { FIVE, FOUR, listed, setUp, started, THREE, withSettings } from "../../support/replica-scenario.ts";
import { listOf, peerUrlOf, SECRET } from "../../support/simulated-replicas.ts";

const withoutStandbys = withSettings({ standbys: 0 });

describe("bootstrap", () => {
  test("a list waits for all its replicas, says for whom, and serves only with three voters", async () => {
    const { world, replicas, start, stateOf, warnings, until, put } = setUp(1, listed(FIVE));
    await start(["a", "b", "c", "d"]);
    await world.runFor(6_000);
    expect(replicas.withRole("waiting")).toHaveLength(4);
    expect(stateOf("a").reason).toContain("waiting for e");
    expect(warnings.filter((line) => line.startsWith("a: this replica is not ready"))).toHaveLength(1);
    await start(["e"]);
    await until(() => stateOf("a").role === "voter", 2_000);
    await put("a", "1");
    expect(replicas.voters).toHaveLength(3);
    await until(() => replicas.areReady, 500);
    expect(replicas.withRole("standby")).toHaveLength(2);
  });

  test("lists that differ bootstrap nothing", async () => {
    const { world, replicas, start, stateOf } = setUp(2, listed(THREE));
    await start(["a", "b"]);
    await start(["c"], { peers: listOf(FOUR) });
    await world.runFor(3_000);
    expect(replicas.withRole("waiting")).toEqual(THREE);
    expect(stateOf("a").reason).toContain("c (it has other peers)");
  });

  test("with a list, a replica that is not listed serves calls, and never votes", async () => {
    const { world, replicas, start, ready, close, get } = await started(3, THREE, listed(THREE));
    await start(["x"]);
    await ready();
    await close("c");
    await world.runFor(35_000);
    expect(replicas.voters).toEqual(THREE);
    expect(await get("x")).toBe("1");
  });

  test("without a list or a target, all name the command, which then works once", async () => {
    const { world, replicas, start, stateOf, ready } = setUp(5, () => ({ autopilot: { discovery: THREE } }));
    await start(THREE);
    await world.runFor(3_000);
    for (const host of THREE) expect(stateOf(host).reason).toContain(`quorate bootstrap ${peerUrlOf(host)}`);
    await world.settle(replicas.get("b").autopilot.bootstrap());
    await ready();
    expect(stateOf("c").clusterId).toBe(stateOf("b").clusterId);
    await expect(world.settle(replicas.get("c").autopilot.bootstrap())).rejects.toMatchObject({ code: "BAD_CONFIG" });
  });

  test("with discovery alone nobody bootstraps, and two clusters notice each other", async () => {
    let found: string[] = [];
    const { world, replicas, start, stateOf, warnings, until } = setUp(8, () => ({
      autopilot: { discovery: async () => found },
    }));
    await start(["a", "b"]);
    await world.runFor(3_000);
    expect(replicas.withRole("waiting")).toEqual(["a", "b"]);
    for (const host of ["a", "b"]) await world.settle(replicas.get(host).autopilot.bootstrap());
    found = ["a", "b"];
    await until(() => stateOf("a").autopilot?.otherClusters[0]?.name === "b", 11_000);
    expect(warnings.join()).toContain("a: found a second cluster");
  });
});

test("a cluster of five without the autopilot adopts it member by member, and sheds voters only then", async () => {
  const { world, replicas, start, ready, close, get, put } = setUp(9, listed(FIVE));
  const bootstrap = { kind: "static", clusterToken: "quorate-cluster", members: listOf(FIVE) } as const;
  const open = (name: string) =>
    Server.open(world.host(name).boot(), { name, bootstrap, listenPeerUrl: peerUrlOf(name), secret: SECRET });
  const servers = await world.settle(Promise.all(FIVE.map(open)));
  await world.until(() => servers.every(({ bootstrapped }) => bootstrapped === undefined), 5_000);
  for (const server of servers) {
    await world.settle(server.close());
    world.host(server.name).kill("process");
    await start([server.name]);
    await ready();
    await put("a", server.name);
    if (server.name !== "d") continue;
    // Only a leader with the autopilot can shed a voter, or release one that closes.
    await world.settle(servers.at(-1)!.raftHost.transferLeadership([servers[0]!.id]));
    await close("d");
    await start(["d"]);
    await ready();
    expect(replicas.get("a").autopilot.state.members).toHaveLength(5);
  }
  for (const host of ["e", "d", "c"]) await close(host);
  expect(replicas.voters).toEqual(THREE);
  expect(await get("b")).toBe("e");
});

describe("growth", () => {
  test("the second replica learns, and votes only with a stable third", async () => {
    const { world, replicas, start, ready, get, until } = await started(10, ["a"]);
    await world.runFor(10_000);
    await start(["b"]);
    await ready();
    expect(await get("b")).toBe("1");
    await world.runFor(11_000);
    await start(["c"]);
    await world.runFor(9_000);
    expect(replicas.voters).toEqual(["a"]);
    await until(() => replicas.voters.length === 3, 3_000);
  });

  test("3 -> 8 -> 2 -> 3 replicas need no command", async () => {
    const { replicas, start, ready, close, get, put, stateOf, until } = await started(11, THREE);
    await start(["d", "e", "f", "g", "h"]);
    await ready();
    expect(replicas.voters).toEqual(THREE);
    await until(() => stateOf("h").autopilot?.spares.length === 3, 100);
    for (const host of ["a", "b", "c", "d", "e", "f"]) await close(host);
    await put("g", "2");
    await start(["i"]);
    await ready();
    expect(replicas.voters).toEqual(["g", "h", "i"]);
    expect(await get("i")).toBe("2");
  });
});

describe("a voter that fails", () => {
  test("is swapped for a spare after swapAfterMs, and is a spare when it comes back", async () => {
    const { world, replicas, start, ready, until, get, stateOf } = await started(20, [...THREE, "d"], withoutStandbys);
    const [spare] = replicas.withRole("spare");
    const victim = replicas.leader!;
    replicas.kill(victim, "power loss");
    await world.runFor(4_500);
    expect(replicas.voters).toContain(victim);
    await until(() => replicas.voters.includes(spare!), 4_000);
    await start([victim]);
    await until(() => stateOf(victim).role === "spare", 2_000);
    await ready();
    await world.runFor(100);
    expect(await get(victim)).toBe("1");
    expect(await world.settle(world.host(victim).disk.list(""))).toEqual(["cluster", "removed"]);
    const { members } = await world.settle(replicas.get(victim).client.stats());
    expect(members[0]?.autopilot?.steps.at(-1)).toMatchObject({
      action: "swap",
      name: spare,
      replaces: victim,
      reason: `${victim} has been silent for 5000 ms`,
    });
  });

  test.for(THREE)("replaces itself at once if it comes back with an empty disk (%s)", async (host) => {
    const { replicas, start, ready, wipe, get, stateOf } = await started(21, THREE, listed(THREE));
    const { id } = stateOf(host);
    wipe(host);
    await start([host]);
    await ready(3_000);
    expect(replicas.withRole("voter")).toEqual(THREE);
    expect(stateOf(host).id).not.toBe(id);
    expect(await get(host)).toBe("1");
  });

  test("keeps its data and its vote at a new address, even if all voters move at once", async () => {
    const { world, replicas, start, ready, get, stateOf } = await started(22, THREE);
    const ids = THREE.map((host) => stateOf(host).id);
    for (const host of THREE) replicas.kill(host);
    for (const host of THREE) await start([host], { listenPeerUrl: `ws://${host}:8000` });
    await ready(5_000);
    expect(await get("a")).toBe("1");
    await world.runFor(1_000);
    expect(THREE.map((host) => stateOf(host).id)).toEqual(ids);
    expect(
      stateOf("a")
        .members.flatMap(({ peerUrls }) => peerUrls)
        .sort(),
    ).toEqual(THREE.map((host) => `ws://${host}:8000`));
  });

  test("records its new address even if it has exchanged addresses with another voter", async () => {
    const { world, replicas, start, ready, stateOf, wipe } = await started(24, THREE);
    for (const host of ["a", "b"]) replicas.kill(host);
    await start(["a"], { listenPeerUrl: peerUrlOf("b") });
    await start(["b"], { listenPeerUrl: peerUrlOf("a") });
    await ready(5_000);
    await world.runFor(2_000);
    const recorded = Object.fromEntries(stateOf("c").members.map(({ name, peerUrls }) => [name, peerUrls]));
    expect(recorded).toEqual({ a: [peerUrlOf("b")], b: [peerUrlOf("a")], c: [peerUrlOf("c")] });
    wipe("b");
    await start(["b"], { listenPeerUrl: peerUrlOf("a") });
    await ready(5_000);
    expect(replicas.withRole("voter")).toEqual(THREE);
  });

  test("writes nothing to the log while its new address belongs to a voter that is down", async () => {
    const { world, replicas, start, ready } = await started(25, THREE);
    for (const host of ["a", "b"]) replicas.kill(host);
    await start(["a"], { listenPeerUrl: peerUrlOf("b") });
    await ready(5_000);
    await world.runFor(1_000);
    const { member } = replicas.get("c").autopilot;
    const { applied } = member!.status();
    await world.runFor(2_000);
    expect(member!.status().applied).toBe(applied);
  });

  test("stops the cluster if a quorum has lost its disks, also once the last disk is lost", async () => {
    const { world, replicas, start, wipe, stateOf } = await started(23, THREE, listed(THREE));
    for (const host of ["a", "b"]) wipe(host);
    await start(["a", "b"]);
    await world.runFor(35_000);
    expect(replicas.leader).toBeUndefined();
    for (const host of THREE) expect(stateOf(host).reason).toMatch(/There is no quorum.*quorate recover/);
    wipe("c");
    await start(["c"]);
    await world.runFor(5_000);
    expect(replicas.withRole("voter")).toEqual([]);
  });
});

describe("close", () => {
  test.for([
    { replicas: 3, surge: true },
    { replicas: 3, surge: false },
    { replicas: 1, surge: true },
  ])("a rolling deploy with new names and empty disks fails no call: %j", async ({ replicas: count, surge }) => {
    const old = FIVE.slice(0, count);
    const { world, replicas, start, ready, close, warnings } = await started(30 + count, old);
    let written = 0;
    let slowestMs = 0;
    const stops = new Map<string, () => Promise<void>>();
    const load = (host: string): void => {
      const { client } = replicas.get(host);
      let isRunning = true;
      const loop = (async () => {
        while (isRunning) {
          const startedAt = world.clock.now();
          await client.put("counter", host);
          written += 1;
          slowestMs = Math.max(slowestMs, world.clock.now() - startedAt);
          await sleep(world.clock, 10);
        }
      })();
      loop.catch(() => {});
      stops.set(host, () => {
        isRunning = false;
        return world.settle(loop);
      });
    };
    old.forEach(load);
    for (const host of old) {
      const leave = async (): Promise<void> => {
        await stops.get(host)!();
        const startedAt = world.clock.now();
        await close(host);
        expect(world.clock.now() - startedAt).toBeLessThan(1_000);
      };
      if (!surge) await leave();
      await start([`new-${host}`]);
      await ready();
      load(`new-${host}`);
      if (surge) await leave();
    }
    for (const stop of stops.values()) await stop();
    expect(replicas.voters.filter((name) => name.startsWith("new-"))).toHaveLength(Math.min(3, count));
    expect((await world.settle(replicas.get("new-a").client.get("counter"))).kvs[0]?.version).toBe(written);
    expect(slowestMs).toBeLessThan(500);
    expect([...replicas.failures, ...warnings]).toEqual([]);
  });

  test.for([40, 41])("all replicas at once leave three copies, and start again (seed %i)", async (seed) => {
    const { world, replicas, start, ready, get } = await started(seed, FIVE);
    const random = world.random("signals");
    const closing = FIVE.map((host) => sleep(world.clock, 150 * random()).then(() => replicas.close(host)));
    await world.settle(Promise.all(closing), 3_000);
    await start(FIVE);
    await ready(5_000);
    expect(replicas.withRole("voter")).toEqual(replicas.voters);
    expect(replicas.voters).toHaveLength(3);
    expect(await get("a")).toBe("1");
  });

  test.for([0, 1, 2])("all voters close at once, and the spares take over (voter %i leads)", async (position) => {
    const spares = ["x", "y", "z"];
    const { world, replicas, start, ready, until, stateOf, get } = await started(42, THREE);
    await start(spares);
    await ready();
    const { raftHost } = replicas.get(replicas.leader!).autopilot.member!;
    const leader = raftHost.conf.voters[position]!;
    raftHost.transferLeader(leader);
    await until(() => [...THREE, ...spares].every((host) => stateOf(host).leader === leader), 1_000);
    await world.settle(Promise.all(THREE.map((host) => replicas.close(host))));
    await until(() => replicas.voters.join() === spares.join(), 2_000);
    expect(await get("x")).toBe("1");
  });

  test("a voter without a spare keeps its vote, unless it leaves", async () => {
    const { replicas, start, ready, close, put, until } = await started(43, THREE);
    await close("c");
    expect(replicas.voters).toEqual(THREE);
    await start(["c"]);
    await ready();
    await close("c", { leave: true });
    await close("b", { leave: true });
    await until(() => replicas.voters.join() === "a", 500);
    await put("a", "2");
  });

  test("a learner that has no state yet does not wait for voters that are gone", async () => {
    const { world, replicas, close, stateOf, until } = await started(45, [...THREE, "d"], withoutStandbys);
    const [spare] = replicas.withRole("spare");
    const { voters } = replicas;
    void replicas.close(voters[0]!);
    await until(() => stateOf(spare!).role === "joining", 1_000);
    for (const voter of voters) replicas.kill(voter);
    const startedAt = world.clock.now();
    await close(spare!);
    expect(world.clock.now() - startedAt).toBeLessThan(1_000);
  });

  test("gives up on a spare that cannot catch up after closeTimeoutMs", async () => {
    const { world, replicas, close, warnings, put } = await started(44, [...THREE, "d"], ({ platform }) => ({
      autopilot: { ...platform, standbys: 0, closeTimeoutMs: 3_000 },
    }));
    world.host(replicas.withRole("spare")[0]!).disk.stall(true);
    const [voter, other] = replicas.voters;
    await close(voter!);
    expect(warnings.join()).toContain("closing before another replica has taken over");
    await put(other!, "2");
  });
});

test("a learner that is slow to open its data keeps its place, and takes over from a closing voter", async () => {
  const { world, replicas, start, ready } = await started(49, THREE, withoutStandbys);
  await start(["d", "e"]);
  await ready();
  await world.runFor(100);
  for (const { disk } of [world.host("d"), world.host("e")]) {
    disk.stall(true);
    world.clock.after(3_000, () => disk.stall(false));
  }
  await world.settle(replicas.close(THREE.find((host) => host !== replicas.leader)!), 30_000);
  const { steps } = replicas.get(replicas.leader!).autopilot.state.autopilot!;
  expect(steps.slice(-2).map(({ action }) => action)).toEqual(["add", "swap"]);
  expect(steps.filter(({ action }) => action === "remove")).toEqual([]);
});
