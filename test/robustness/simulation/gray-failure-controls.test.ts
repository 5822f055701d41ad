/**
 * Healthy clusters that resemble gray failures. The rules of docs/internals/design/replication.md#gray-failures must
 * leave them alone. `QUORATE_CONTROL_SEEDS=200` runs each with that many seeds.
 *
 * @module-tag nightly
 */
import { describe, expect, test } from "vitest";
import { type RandomSource, randomInt } from "../../../src/base/prng.ts";
import { budget } from "../../support/budget.ts";
import { keepBusy, keepWriting, moveAway, transfersOf } from "../../support/gray-failures.ts";
import { FOUR, followersOf, type Rig, started, stepsOf } from "../../support/replica-scenario.ts";

const SEEDS = Array.from({ length: Number(process.env.QUORATE_CONTROL_SEEDS ?? budget(1, 20)) }, (_, i) => i + 1);
/** A member that limps is found after 16 seconds. */
const CONTROL_MS = 25_000;

type Condition = (rig: Rig, random: RandomSource) => unknown;

const pick = <T>(items: readonly T[], random: RandomSource): T => items[randomInt(random, 0, items.length - 1)]!;

const unevenDisks: Condition = ({ world, replicas }, random) => {
  const first = randomInt(random, 0, 2);
  for (const [i, host] of replicas.voters.entries()) world.host(host).disk.syncMs = [1, 5, 20][(first + i) % 3];
};
const distantMember: Condition = (rig, random) => moveAway(rig, pick(rig.replicas.voters, random), 80);
/** Bursts of large values. `limp-detector.test.ts` has the rates that are too expensive to simulate. */
const bulkLoad: Condition = (rig) => {
  for (let caller = 0; caller < 4; caller++) keepWriting(rig, rig.replicas.leader!, 400, 100_000);
};

const CONTROLS: Readonly<Record<string, readonly Condition[]>> = {
  "all disks are equally slow": [
    ({ world }, random) => {
      const ms = pick([100, 300, 600, 900, 1_500], random);
      for (const host of FOUR) world.host(host).disk.syncMs = [0.8 * ms, 1.1 * ms];
    },
  ],
  "disks of 1, 5 and 20 ms": [unevenDisks],
  "one member is 80 ms away": [distantMember],
  "single stalls of half a second": [
    ({ world, replicas }, random) => {
      const { disk } = world.host(pick(replicas.voters, random));
      world.clock.every(randomInt(random, 1_500, 4_000), () => disk.stall(500));
    },
  ],
  "a bulk load": [bulkLoad],
  "a bulk load with uneven disks": [bulkLoad, unevenDisks],
  "a bulk load with a distant member": [bulkLoad, distantMember],
  "a busy event loop on whoever leads": [
    (rig, random) => keepBusy(rig, () => rig.replicas.leader, randomInt(random, 100, 700), pick([1, 3, 25], random)),
  ],
  "a busy event loop on a follower": [
    (rig, random) => {
      const [follower] = followersOf(rig);
      keepBusy(rig, () => follower, randomInt(random, 300, 700), pick([1, 3], random));
    },
  ],
};

/** Runs the cluster under a light load, and expects no swap, no transfer, and no change of readiness. */
async function expectUndisturbed(rig: Rig, random: RandomSource): Promise<void> {
  const { world, replicas } = rig;
  const summary = () => ({ leader: replicas.leader, steps: stepsOf(rig) });
  const before = summary();
  const reasons = new Set<string | undefined>([undefined]);
  for (const { autopilot } of replicas.running.values()) {
    if (autopilot.state.isReady) autopilot.onChange(() => reasons.add(autopilot.state.reason));
  }
  const calls = keepWriting(rig, replicas.withRole("standby")[0]!, randomInt(random, 100, 700));
  await world.runFor(CONTROL_MS);
  expect([...transfersOf(rig), ...rig.warnings.filter((line) => line.includes("limps"))]).toEqual([]);
  expect([summary(), [...reasons]]).toEqual([before, [undefined]]);
  expect(calls.some(({ result }) => result === "done")).toBe(true);
}

describe.for(SEEDS)("seed %i", (seed) => {
  test.for(Object.entries(CONTROLS))("%s", async ([, conditions]) => {
    const rig = await started(seed, FOUR);
    const random = rig.world.random("control");
    for (const condition of conditions) condition(rig, random);
    await expectUndisturbed(rig, random);
  });

  test("a catch-up by snapshot", async () => {
    const rig = await started(seed, FOUR, ({ platform }) => ({
      autopilot: platform,
      trailingEntries: 1,
      trailingBytes: 1,
    }));
    const { world, replicas } = rig;
    const random = world.random("control");
    const [leader, follower] = [replicas.leader!, pick(followersOf(rig), random)];
    replicas.kill(follower);
    for (let i = 0; i < 30; i++) await rig.put(leader, "x".repeat(100_000));
    // Until then, the leader retains the log for the follower.
    await world.runFor(2_000);
    await rig.put(leader, "small");
    await world.settle(replicas.get(leader).autopilot.member!.raftHost.flush());
    // The snapshot takes 20 seconds.
    world.network.throttle(leader, follower, 150_000);
    await rig.start([follower]);
    await rig.ready();
    await expectUndisturbed(rig, random);
    expect(rig.infos.findLast((line) => line.includes("installed a snapshot"))).toMatch(new RegExp(`^${follower}:`));
  });
});
