/**
 * The hazards of automatic membership, by number. The mutants "pilot-*" in test/mutation/mutants/ break the rule that
 * protects against each.
 */
import { describe, expect, test } from "vitest";
import { formatId } from "../../../src/base/ids.ts";
import { restartAdvice } from "../../../src/base/restart-advice.ts";
import { checkHealth } from "../../../src/health/checks.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import { isJoint } from "../../../src/raft/membership.ts";
import { type EmptyReplica, type Peer, startupStep } from "../../../src/replica/bootstrap-rules.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import { tapHellos } from "../../support/hellos.ts";
import {
  FIVE,
  FOUR,
  followersOf,
  listed,
  partition,
  type Rig,
  setUp,
  started as startedWith,
  statusOf,
  stepsOf,
  THREE,
  withSettings,
} from "../../support/replica-scenario.ts";
import { peerUrlOf } from "../../support/simulated-replicas.ts";

const SWAP_AFTER_MS = 3_000;
const impatient = withSettings({ standbys: 0, swapAfterMs: SWAP_AFTER_MS, stabilizationMs: 0 });
/** Without standbys, a swap includes its copy, and so has the most steps that can go wrong. */
const started: typeof startedWith = (seed, hosts, options = withSettings({ standbys: 0, swapAfterMs: 30_000 })) =>
  startedWith(seed, hosts, options);

const leaderState = ({ replicas, stateOf }: Rig) => stateOf(replicas.leader!);
const learnerOf = (rig: Rig): string | undefined => leaderState(rig).members.find(({ isLearner }) => isLearner)?.name;

describe("hazard 1: the founder of a grown cluster loses its disk", () => {
  test("it bootstraps nothing while it finds nobody, and then replaces itself", async () => {
    const rig = setUp(1, () => ({ autopilot: { discovery: THREE } }));
    const { world, replicas, start, stateOf, until, put, get, wipe, ready } = rig;
    await start(THREE);
    expect(replicas.withRole("waiting")).toEqual(THREE);
    await world.settle(replicas.get("a").autopilot.bootstrap());
    await until(() => replicas.voters.length === 3 && replicas.areReady, 3_000);
    await put("a", "1");
    wipe("a");
    const heal = partition(rig, ["a"], ["b", "c"]);
    await start(["a"]);
    await world.runFor(8_000);
    expect(stateOf("a").role).toBe("waiting");
    heal();
    await ready(5_000);
    expect(await get("a")).toBe("1");
  });
});

describe("hazard 2: a rollback starts the founders with empty disks", () => {
  test.each([
    ["the command", undefined],
    ["a target", withBackup()],
  ])("with %s, they wait for the cluster, even if they find only each other", async (_, options) => {
    const rig = await started(2, THREE, options);
    const { world, replicas, start, ready, close, wipe, get } = rig;
    const successors = ["x", "y", "z"];
    await start(successors);
    await ready();
    for (const host of THREE) await close(host);
    expect(replicas.voters).toEqual(successors);
    for (const host of THREE) wipe(host);
    const heal = partition(rig, THREE, successors);
    await start(THREE);
    await world.runFor(8_000);
    expect(replicas.withRole("waiting")).toEqual(THREE);
    heal();
    await ready(5_000);
    expect(await get("a")).toBe("1");
  });

  test("with a list, no other name gets a vote, so the cluster never leaves its founders", async () => {
    const { replicas, start, ready, close } = await started(3, THREE, listed(THREE));
    await start(["x"]);
    await ready();
    await close(replicas.voters.find((name) => name !== replicas.leader)!);
    expect(replicas.voters).toEqual(THREE);
  });

  test("founders without data wait for a listed replica that they cannot reach", async () => {
    const rig = await started(4, THREE, listed(THREE));
    for (const host of ["a", "b"]) rig.wipe(host);
    partition(rig, ["a", "b"], ["c"]);
    await rig.start(["a", "b"]);
    await rig.world.runFor(6_000);
    expect(rig.replicas.withRole("waiting")).toEqual(["a", "b"]);
  });

  test("a report that a founder was empty counts only if it confirms the processes that run now", () => {
    const authority = { kind: "list", names: ["a", "b"], list: "a b" } as const;
    const self: EmptyReplica = {
      instance: "a2",
      name: "a",
      authority,
      advice: { bootstrap: "", recover: "" },
    };
    const b: Peer = { instance: "b1", name: "b", hasData: false, list: "a b" };
    expect(startupStep(self, [{ ...b, confirms: "a1,b1" }]).kind).toBe("wait");
    expect(startupStep(self, [{ ...b, confirms: "a2,b1" }]).kind).toBe("bootstrap");
  });

  test("an empty replica advises no recovery while it sees a founder", () => {
    const advice = { bootstrap: "", recover: "recover" };
    const self: EmptyReplica = { instance: "a1", name: "a", authority: { kind: "target" }, advice, periodsSearched: 1 };
    const b: Peer = { instance: "b1", name: "b", hasData: true };
    const reason = "b has data: waiting for a member of that cluster";
    expect(startupStep(self, [{ ...b, isFounding: true }])).toEqual({ kind: "wait", reason });
    expect(startupStep(self, [b])).toEqual({
      kind: "wait",
      reason: `${reason}. ${restartAdvice()}. If its voters are lost, recover`,
    });
    expect(startupStep({ ...self, isInPod: true }, [b])).toMatchObject({
      reason: expect.stringMatching(/StatefulSet.*If its voters are lost, recover$/),
    });
  });

  test("the command bootstraps nothing beside a replica that knows a cluster", async () => {
    const { world, replicas, start, wipe, stateOf } = await started(5, FOUR);
    for (const host of replicas.voters) wipe(host);
    await start(["x"], { autopilot: { discovery: FOUR } });
    const bootstrapping = world.settle(replicas.get("x").autopilot.bootstrap(), 5_000);
    await expect(bootstrapping).rejects.toMatchObject({ code: "BAD_CONFIG" });
    await world.runFor(11_000);
    expect(stateOf("x").reason).toContain("quorate recover ws://x:7401");
  });
});

describe("hazard 3: the volume is mounted late", () => {
  test("the replica replaces itself, and its old directory is later moved aside, not deleted", async () => {
    const { world, replicas, start, ready, stateOf, until, get } = await started(6, THREE, listed(THREE));
    const ids = [stateOf("c").id];
    replicas.kill("c");
    await start(["unmounted"], { name: "c", listenPeerUrl: peerUrlOf("c") });
    await ready(3_000);
    ids.push(stateOf("unmounted").id);
    replicas.kill("unmounted");
    await start(["c"]);
    await until(() => stateOf("c").role === "spare", 3_000);
    await until(() => stateOf("c").role === "voter" && replicas.areReady, 5_000);
    expect(ids).not.toContain(stateOf("c").id);
    expect(await get("c")).toBe("1");
    expect(await world.settle(world.host("c").disk.list(""))).toContain("removed");
    expect(await world.settle(world.host("c").disk.list("removed"))).toContain("wal");
  });
});

describe("hazard 4: two processes have one name", () => {
  test("the second never replaces the first while that is alive", async () => {
    const rig = await started(7, THREE, impatient);
    const before = stepsOf(rig);
    await rig.start(["twin"], { name: followersOf(rig)[0]! });
    await rig.world.runFor(2 * SWAP_AFTER_MS);
    expect(rig.stateOf("twin").role).toBe("spare");
    expect(stepsOf(rig)).toEqual(before);
  });

  test("if all have one name, the status, the health checks and the log say so, and their advice helps", async () => {
    const rig = setUp(7);
    const { world, replicas, warnings } = rig;
    await rig.start(THREE, { name: "clone" });
    await rig.ready(5_000);
    await world.runFor(61_000);
    const issues = async () => checkHealth((await world.settle(replicas.get("a").client.stats())).members);
    expect(statusOf(rig).pending).toBe("the cluster has 1 of 3 voters, and a spare has the same name as clone");
    expect((await issues()).map(({ id }) => id)).toEqual(["DuplicateName", "DuplicateName", "NoFailureTolerance"]);
    for (const host of ["b", "c"]) {
      const warning = new RegExp(`${peerUrlOf(host)} has the same name as clone.*change the hostname`);
      expect(warnings.filter((line) => warning.test(line))).toHaveLength(1);
      await rig.close(host);
      await rig.start([host]);
    }
    await rig.until(() => replicas.voters.length === 3, 15_000);
    await world.runFor(1_000);
    expect(await issues()).toEqual([]);
  });

  test("a voter that returns at another address with an empty disk is swapped in two steps", async () => {
    const rig = await started(24, THREE);
    const name = followersOf(rig)[0]!;
    const before = stepsOf(rig);
    rig.wipe(name);
    await rig.start([name], { listenPeerUrl: peerUrlOf("elsewhere") });
    await rig.until(() => stepsOf(rig).length >= before.length + 2, 2_000);
    expect(stepsOf(rig)).toEqual([...before, `add ${name}`, `swap ${name}`]);
  });

  test("if they crash in turn, only one replaces the other within a minute", async () => {
    const rig = await started(8, THREE);
    const { world, replicas, start, stateOf, until, ready } = rig;
    const name = followersOf(rig)[0]!;
    await start(["twin"], { name });
    await ready();
    replicas.kill(name);
    await until(() => stateOf("twin").role === "voter", 2_000);
    await start([name]);
    await until(() => stateOf(name).role === "spare" && replicas.areReady, 3_000);
    replicas.kill("twin");
    await world.runFor(5_000);
    expect(stateOf(name).role).toBe("spare");
  });
});

describe("hazard 5: all replicas get SIGTERM", () => {
  test("no voter leaves", async () => {
    const { world, replicas, start, ready, stateOf } = await started(9, FIVE);
    const { voters } = replicas;
    const { members } = stateOf(replicas.leader!);
    // One after the other, so that a voter that leaves would still have a quorum for that.
    const order = [...replicas.withRole("spare"), ...voters];
    await world.settle(
      Promise.all(order.map((host, i) => sleep(world.clock, 100 * i).then(() => replicas.close(host)))),
    );
    await start(voters);
    await ready(5_000);
    expect(stateOf(replicas.leader!).members).toEqual(members);
  });

  test("a closing spare is not added in place of a closing voter", async () => {
    const rig = await started(25, THREE);
    const { world, replicas } = rig;
    const before = stepsOf(rig);
    // The spare cannot exit while it saves the id of the cluster.
    await rig.start(["x"]);
    world.host("x").disk.stall(true);
    await rig.ready();
    void replicas.close("x");
    await world.runFor(50);
    await rig.close(followersOf(rig)[0]!);
    expect(stepsOf(rig)).toEqual(before);
  });

  test("a silent voter keeps its vote while there is no spare", async () => {
    const rig = await started(10, THREE, impatient);
    rig.replicas.kill(followersOf(rig)[0]!);
    await rig.world.runFor(3 * SWAP_AFTER_MS);
    expect(rig.replicas.voters).toEqual(THREE);
  });

  test("of two voters with empty disks, only one is removed before its successor votes", async () => {
    const rig = setUp(11, ({ platform }) => ({ autopilot: { ...platform, voters: 5, swapAfterMs: SWAP_AFTER_MS } }));
    const { world, replicas, start, until, wipe } = rig;
    await start(FIVE);
    await until(() => replicas.voters.length === 5 && replicas.areReady, 5_000);
    const [first, second] = followersOf(rig) as [string, string];
    for (const host of [first, second]) wipe(host);
    await start([first]);
    await until(() => replicas.voters.length === 4, 2_000);
    replicas.kill(first);
    await start([second]);
    await world.runFor(5_000);
    expect(replicas.voters).toHaveLength(4);
    await start([first]);
    await until(() => replicas.areReady && replicas.withRole("voter").length === 5, 5_000);
  });
});

describe("hazard 6: a deploy ends the next voter before the newcomer has caught up", () => {
  test("the newcomer is not ready and has no vote until then, and the closing voter waits for it", async () => {
    const rig = await started(13, FOUR);
    const { world, replicas, stateOf, until } = rig;
    const spare = replicas.withRole("spare")[0]!;
    const { voters } = replicas;
    const outgoing = followersOf(rig)[0]!;
    const closing = replicas.close(outgoing);
    await until(() => replicas.get(spare).autopilot.member !== undefined, 1_000);
    world.host(spare).disk.stall(true);
    await world.runFor(2_000);
    expect([replicas.voters, stateOf(spare).role, replicas.running.has(outgoing)]).toEqual([voters, "joining", true]);
    world.host(spare).disk.stall(false);
    await world.settle(closing);
    expect(replicas.voters).toContain(spare);
  });

  test("a new replica is not ready before it has the vote that the cluster needs from it", async () => {
    const rig = await started(14, THREE);
    await rig.close(followersOf(rig)[0]!);
    await rig.start(["x"]);
    await rig.ready();
    expect(rig.stateOf("x").role).toBe("voter");
  });
});

describe("hazard 7: a membership change has an unknown outcome", () => {
  test.for([3, 10, 25, 45])("the leader dies %i ms into a swap, and the next completes it", async (ms) => {
    const rig = await started(15, FOUR);
    const { world, replicas, start, until, get } = rig;
    const [outgoing] = followersOf(rig);
    const spare = replicas.withRole("spare")[0]!;
    const leader = replicas.leader!;
    const closing = replicas.close(outgoing!);
    await world.runFor(ms);
    replicas.kill(leader, "power loss");
    await start([leader]);
    await world.settle(closing);
    await until(() => replicas.voters.includes(spare) && replicas.areReady, 5_000);
    expect(
      leaderState(rig)
        .members.map(({ name }) => name)
        .sort(),
    ).toEqual(FOUR.filter((name) => name !== outgoing));
    expect(await get(spare)).toBe("1");
  });

  /** Kills the leader and the outgoing voter in the joint configuration. Only the new voters still have a quorum. */
  async function interruptedSwap() {
    const rig = await started(15, FOUR);
    const { replicas, until } = rig;
    const [outgoing, staying] = followersOf(rig) as [string, string];
    const leader = replicas.leader!;
    const survivors = [staying, replicas.withRole("spare")[0]!];
    const memberOf = (host: string) => replicas.get(host).autopilot.member;
    const outgoingId = formatId(memberOf(outgoing)!.id);
    void replicas.close(outgoing);
    await until(() => survivors.every((host) => memberOf(host) && isJoint(memberOf(host)!.raftHost.conf)), 1_000);
    for (const host of [leader, outgoing]) replicas.kill(host);
    return { ...rig, leader, outgoing, outgoingId, survivors };
  }

  test("if the old voters lose their quorum during a swap, every replica and every call says so", async () => {
    const { world, replicas, start, stateOf, leader, outgoingId, survivors } = await interruptedSwap();
    await start(["e"]);
    await world.runFor(5_000);
    const text = `1 of 3 old voters responds (${survivors[0]}). There is no quorum until ${leader} or the removed member ${outgoingId} runs`;
    for (const host of [...survivors, "e"]) expect(stateOf(host).reason).toContain(text);
    const put = replicas.get(survivors[0]!).client.put("key", "2", { timeoutMs: 2_000 });
    await expect(world.settle(put)).rejects.toThrow(text);
  });

  test("the others still say that they have seen the outgoing voter with data, because its vote counts", async () => {
    const { world, replicas, start, outgoingId, survivors } = await interruptedSwap();
    const lastHello = tapHellos(world, survivors[0]!);
    for (const host of survivors) {
      await world.runFor(3_000);
      replicas.kill(host);
      await start([host]);
    }
    await world.runFor(3_000);
    expect(lastHello()!.seenMembers.map(formatId)).toContain(outgoingId);
  });

  test.for([
    { where: "its old address", restarts: false, moves: false },
    { where: "its old address, after all have restarted", restarts: true, moves: false },
    { where: "a new address", restarts: false, moves: true },
    { where: "a new address, after all have restarted", restarts: true, moves: true },
  ])("the outgoing voter completes that swap from $where", async ({ restarts, moves }) => {
    const { world, replicas, start, ready, get, outgoing, survivors } = await interruptedSwap();
    await world.runFor(3_000);
    for (const host of restarts ? survivors : []) replicas.kill(host);
    if (restarts) await start(survivors);
    await start([outgoing], moves ? { listenPeerUrl: peerUrlOf("elsewhere") } : {});
    await ready(10_000);
    expect(await get(outgoing)).toBe("1");
  });

  /** Only the leader has persisted the end of the swap, and has reported it. The other new voters are down. */
  async function barelyCommittedSwap() {
    const rig = await started(15, FOUR, impatient);
    const { world, replicas, until, stateOf } = rig;
    const [outgoing, staying] = followersOf(rig) as [string, string];
    const leader = replicas.leader!;
    const others = [staying, replicas.withRole("spare")[0]!];
    const confOf = (host: string) => replicas.get(host).autopilot.member?.raftHost.conf;
    const heal = partition(rig, [outgoing], [leader, ...others]);
    await until(() => isJoint(confOf(leader)!), 4 * SWAP_AFTER_MS);
    await until(() => !isJoint(confOf(leader)!), 1_000);
    for (const host of others) replicas.kill(host);
    heal();
    await until(() => stateOf(outgoing).role === "spare", 3_000);
    await world.runFor(3_000);
    return { ...rig, leader, outgoing, others, confOf };
  }

  test("the outgoing voter keeps its data until a quorum has persisted the end of the swap", async () => {
    const { replicas, start, until, ready, get, leader, outgoing, others, confOf } = await barelyCommittedSwap();
    replicas.kill(leader);
    await start(others);
    await until(() => others.every((host) => confOf(host) && isJoint(confOf(host)!)), 1_000);
    await ready(10_000);
    expect(await get(outgoing)).toBe("1");
  });

  test("that voter closes without waiting, and helps again after its restart", async () => {
    const { world, replicas, start, ready, leader, outgoing, others } = await barelyCommittedSwap();
    const begun = world.clock.now();
    await world.settle(replicas.close(outgoing));
    expect(world.clock.now() - begun).toBeLessThan(1_000);
    replicas.kill(leader);
    await start([outgoing, ...others]);
    await ready(10_000);
  });

  test("a step that was decided for other voters is rejected", async () => {
    const { world, replicas } = await started(16, THREE);
    const { raftHost } = replicas.get(replicas.leader!).autopilot.member!;
    const [remove, other] = raftHost.conf.voters.filter((id) => id !== raftHost.id);
    const command = { kind: "memberReconfigure", voters: [remove!, other!], promote: [], remove: [remove!] } as const;
    const deadline = world.clock.now() + 5_000;
    const change = raftHost.changeMembers(command, [{ action: "remove", id: remove! }], deadline, SYSTEM_USER);
    await expect(world.settle(change)).rejects.toMatchObject({ code: "MEMBER_NOT_FOUND" });
    expect(replicas.voters).toEqual(THREE);
  });
});

describe("hazard 8: a learner never catches up", () => {
  test.for(["dies", "hangs"])("if it %s, another spare gets the vote, and the learner is removed", async (fault) => {
    const rig = await started(17, FIVE, impatient);
    const { world, replicas, until } = rig;
    const spares = replicas.withRole("spare");
    replicas.kill(followersOf(rig)[0]!);
    await until(() => learnerOf(rig) !== undefined, 2 * SWAP_AFTER_MS);
    const learner = learnerOf(rig)!;
    if (fault === "dies") replicas.kill(learner);
    else world.host(learner).disk.stall(true);
    const other = spares.find((name) => name !== learner)!;
    await until(() => replicas.voters.includes(other), 3 * SWAP_AFTER_MS);
    await until(() => learnerOf(rig) === undefined, 500);
  });

  /** The leader has added x, whose disk stalls while it creates its data. */
  async function stalledWhileJoining(seed: number): Promise<Rig> {
    const rig = await started(seed, THREE, withSettings({}));
    await rig.start(["x"]);
    await rig.until(() => rig.stateOf("x").role === "joining", 500);
    rig.world.host("x").disk.stall(true);
    return rig;
  }

  test("but one that needs a minute to create its data joins at the first attempt", async () => {
    const rig = await stalledWhileJoining(40);
    const steps = stepsOf(rig);
    await rig.world.runFor(60_000);
    rig.world.host("x").disk.stall(false);
    await rig.ready(5_000);
    expect([rig.stateOf("x").role, stepsOf(rig)]).toEqual(["standby", steps]);
  });

  // Without the leader, another member decides, which has only been a follower during those 30 seconds.
  describe.for(["follower", "leader"])("if the voter is the %s", (role) => {
    const voterOf = (rig: Rig): string => (role === "leader" ? rig.replicas.leader! : followersOf(rig)[0]!);

    test("after 30 seconds, it does not keep a voter with an empty disk from replacing itself", async () => {
      const rig = await stalledWhileJoining(42);
      await rig.world.runFor(31_000);
      const voter = voterOf(rig);
      rig.wipe(voter);
      await rig.start([voter]);
      await rig.until(() => rig.stateOf(voter).role === "voter", 2_000);
      expect(learnerOf(rig)).toBe("x");
    });

    test.for([false, true])("after 30 seconds, a closing voter does not wait for it (leave: %s)", async (leave) => {
      const rig = await stalledWhileJoining(43);
      await rig.world.runFor(31_000);
      const voter = voterOf(rig);
      await rig.close(voter, { leave });
      expect(rig.replicas.voters.includes(voter)).toBe(!leave);
      expect(statusOf(rig).pending).toContain("x is still creating its data");
    });
  });

  test.for([
    ["hangs", 300_000],
    ["dies", 30_000],
  ] as const)("if it %s while it creates its data, it is removed after %d ms", async ([fault, limitMs]) => {
    const rig = await stalledWhileJoining(41);
    if (fault === "dies") rig.replicas.kill("x");
    await rig.world.runFor(limitMs - 1_000);
    expect(learnerOf(rig)).toBe("x");
    await rig.until(() => learnerOf(rig) === undefined, 3_000);
    expect(statusOf(rig).steps.at(-1)?.reason).toBe(`x has made no progress for ${limitMs} ms`);
  });
});

describe("hazard 9: staging finds production", () => {
  test("a replica with another secret does not join, and says why", async () => {
    const rig = await started(18, THREE);
    await rig.start(["staging"], { secret: "another secret" });
    await rig.world.runFor(3_000);
    expect(rig.stateOf("staging")).toMatchObject({ role: "waiting", reason: expect.stringContaining("secret") });
    expect(leaderState(rig).autopilot?.spares).toEqual([]);
  });

  test("a replica that finds one with another protocol version says so, and does not blame the secret", async () => {
    const rig = await started(18, THREE);
    const listening = rig.world
      .host("old")
      .boot()
      .network.listen({
        url: peerUrlOf("old"),
        maxFrameBytes: 1_024,
        allowedOrigins: [],
        onConnection: (connection) => {
          connection.onFrame = () => connection.close("PROTOCOL_VERSION: this member uses protocol version 1, not 2");
        },
      });
    await rig.world.settle(listening);
    await rig.start(["new"], { autopilot: { discovery: ["old"] } });
    await rig.world.runFor(3_000);
    expect(rig.stateOf("new").reason).toMatch(/runs a version of quorate .* protocol version 1, not 2$/);
  });

  test("with the same secret, a replica with another cluster token does not join, and says why", async () => {
    const rig = await started(26, THREE);
    await rig.start(["staging"], { clusterToken: "staging" });
    await rig.world.runFor(1_000);
    expect(rig.stateOf("staging")).toMatchObject({ role: "waiting", reason: expect.stringContaining("cluster token") });
    expect(leaderState(rig).autopilot?.spares).toEqual([]);
  });

  test("a replica at the address of a dead voter does not join a cluster that only dials in", async () => {
    const rig = await started(27, THREE);
    const dead = followersOf(rig)[0]!;
    rig.replicas.kill(dead);
    await rig.start(["staging"], { listenPeerUrl: peerUrlOf(dead), autopilot: { discovery: ["other"] } });
    await rig.world.runFor(4_000);
    expect(rig.stateOf("staging")).toMatchObject({ role: "waiting", reason: expect.stringContaining("has connected") });
  });

  test("with the same secret, a spare stays with the cluster whose id it has saved", async () => {
    let found = ["staging", "spare"];
    const rig = setUp(19, () => ({ autopilot: { discovery: async () => found, voters: 1, standbys: 0 } }));
    const { world, replicas, start, stateOf, ready } = rig;
    await start(["staging", "spare"]);
    await world.settle(replicas.get("staging").autopilot.bootstrap());
    await ready();
    await world.runFor(100);
    const { clusterId } = stateOf("spare");
    for (const host of ["staging", "spare"]) replicas.kill(host);
    found = ["production"];
    await start(["production"]);
    await world.settle(replicas.get("production").autopilot.bootstrap());
    await start(["spare"]);
    await world.runFor(3_000);
    expect(stateOf("spare")).toMatchObject({ clusterId, isReady: false, voterUrls: [] });
    expect(stateOf("production").autopilot?.spares).toEqual([]);
  });
});

describe("hazard 10: a new leader thinks that everybody is silent", () => {
  test("it counts swapAfterMs from its own election", async () => {
    const rig = await started(20, FOUR, impatient);
    const { world, replicas, start, until } = rig;
    const { voters } = replicas;
    const [early, late] = followersOf(rig);
    for (const host of [early!, late!]) replicas.kill(host);
    await world.runFor(2 * SWAP_AFTER_MS);
    await start([early!]);
    await until(() => replicas.leader !== undefined, 5_000);
    await world.runFor(SWAP_AFTER_MS - 500);
    expect(replicas.voters).toEqual(voters);
    await until(() => !replicas.voters.includes(late!), 2_000);
  });
});

describe("hazard 11: several voters run on one machine", () => {
  test("a spare on another machine is preferred to a newer one beside a voter", async () => {
    const rig = await started(21, THREE);
    const { replicas, start, ready, close } = rig;
    await start(["apart"]);
    await ready();
    await start(["beside"], { listenPeerUrl: `ws://${replicas.leader}:7402` });
    await ready();
    await close(followersOf(rig)[0]!);
    expect(replicas.withRole("spare")).toEqual(["beside"]);
  });
});

describe("hazard 12: the application closes a voter while the cluster is short of one", () => {
  test("with a list, a voter does not leave if the others have no quorum without it", async () => {
    const rig = await started(12, THREE, listed(THREE));
    const [dead, leaving] = followersOf(rig);
    const leader = rig.replicas.leader!;
    rig.replicas.kill(dead!);
    await rig.world.runFor(100);
    void rig.replicas.close(leaving!, { leave: true });
    await rig.until(() => !rig.replicas.running.has(leaving!), 1_000);
    expect(rig.stateOf(leader).members).toHaveLength(3);
  });
});

describe("hazard 13: a scale-in kills two voters at once", () => {
  test("the spares do not take over: the cluster stops, says so, and continues when a voter returns", async () => {
    const rig = await started(23, FIVE, impatient);
    const { world, replicas, start, ready, stateOf, get } = rig;
    const spares = replicas.withRole("spare");
    const victims = followersOf(rig);
    for (const host of victims) replicas.kill(host);
    await world.runFor(3 * SWAP_AFTER_MS);
    expect(replicas.withRole("spare")).toEqual(spares);
    for (const host of replicas.running.keys()) expect(stateOf(host).reason).toContain("There is no quorum");
    const put = replicas.get(spares[0]!).client.put("key", "2", { timeoutMs: 2_000 });
    await expect(world.settle(put)).rejects.toMatchObject({ outcome: "rejected" });
    await start([victims[0]!]);
    await ready(5_000);
    expect(await get(spares[0]!)).toBe("1");
  });
});

describe("hazard 14: an operator follows the advice of a replica", () => {
  test("a replica that cannot reach an advertised address does not suggest a bootstrap", async () => {
    const { world, replicas, start, stateOf } = setUp(28, () => ({ autopilot: { discovery: ["a"] } }));
    await start(["a"], { advertisePeerUrl: peerUrlOf("unreachable") });
    await world.settle(replicas.get("a").autopilot.bootstrap());
    await start(["b"]);
    await world.runFor(4_000);
    const reason = `a replica responds at ${peerUrlOf("a")}, but its advertised address ${peerUrlOf("unreachable")} cannot be reached (advertisePeerUrl)`;
    expect(stateOf("b").reason).toBe(reason);
  });

  test("nor does one that has seen a spare of a cluster", async () => {
    const rig = await started(29, FOUR);
    const [spare] = rig.replicas.withRole("spare") as [string];
    for (const host of rig.replicas.voters) rig.replicas.kill(host);
    await rig.start(["x"], { autopilot: { discovery: [spare] } });
    await rig.world.runFor(500);
    rig.replicas.kill(spare);
    await rig.world.runFor(3_000);
    expect(rig.stateOf("x").reason).toMatch(/: \w belongs to cluster \w+: waiting for a member of that cluster$/);
  });

  test("nor does one to which a cluster has only connected", async () => {
    const rig = await started(31, THREE);
    const dead = followersOf(rig)[0]!;
    rig.replicas.kill(dead);
    await rig.start(["x"], { listenPeerUrl: peerUrlOf(dead), autopilot: {} });
    await rig.until(() => rig.stateOf("x").reason?.includes("has connected") === true, 3_000);
    for (const host of THREE) rig.replicas.kill(host);
    await rig.world.runFor(1_000);
    expect(rig.stateOf("x").reason).not.toContain("bootstrap");
  });

  test("but all do if the first replica has died before its cluster began", async () => {
    const { world, replicas, start, stateOf, until, wipe } = setUp(32);
    await start(["a"]);
    await until(() => stateOf("a").role === "joining", 1_000);
    world.host("a").disk.stall(true);
    await start(["b"]);
    await until(() => stateOf("b").reason?.includes("a has data") === true, 1_000);
    wipe("a");
    await until(() => stateOf("b").reason?.includes("quorate bootstrap") === true, 12_000);
    expect(replicas.leader).toBeUndefined();
  });

  test("no replica suggests a restore while it waits for slow discovery, or for a voter that restarts", async () => {
    const rig = await started(30, THREE);
    const { world, replicas, start, ready } = rig;
    const discovery = () => sleep(world.clock, 1_000).then(() => THREE);
    await start(["x"], { autopilot: { discovery } });
    const { autopilot } = replicas.get("x");
    const reasons = new Set([autopilot.state.reason]);
    autopilot.onChange(() => reasons.add(autopilot.state.reason));
    await ready(3_000);
    for (const host of ["a", "b"]) replicas.kill(host);
    await world.runFor(3_000);
    await start(["a"]);
    await ready(5_000);
    expect([...reasons].join()).toMatch(/looking for the other replicas.*There is no quorum/);
    expect([...reasons].join()).not.toContain("restore");
  });
});
