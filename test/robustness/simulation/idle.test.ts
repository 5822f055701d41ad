/**
 * What an idle cluster does, and that it still notices what it must
 * (docs/internals/design/replication.md#idle-members).
 */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { AUTOPILOT_DEFAULTS } from "../../../src/autopilot/options.ts";
import { MARKERS } from "../../../src/backup/names.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { HostClock } from "../../../src/testing/virtual-clock.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import {
  FIVE,
  FOUR,
  followersOf,
  partition,
  started,
  statusOf,
  stepsOf,
  THREE,
} from "../../support/replica-scenario.ts";

/** Counts the timers of all processes that fire. */
function countTimers(): { fired: number } {
  const count = { fired: 0 };
  const { after } = HostClock.prototype;
  const spy = vi.spyOn(HostClock.prototype, "after").mockImplementation(function (this: HostClock, ms, callback) {
    return after.call(this, ms, () => {
      count.fired += 1;
      callback();
    });
  });
  onTestFinished(() => spy.mockRestore());
  return count;
}

// A new loop of one second in each member adds 300 timers. If a change needs one, raise the limit on purpose.
test.each([
  { hosts: ["a"], timersMax: 650, eventsMax: 700 },
  { hosts: [...FIVE, "f"], timersMax: 3_200, eventsMax: 16_500 },
])(
  "$hosts.length replicas fire at most $timersMax timers in an idle minute",
  async ({ hosts, timersMax, eventsMax }) => {
    const timers = countTimers();
    const { world, replicas } = await started(1, hosts, withBackup({ intervalMs: undefined }));
    await world.runFor(30_000);
    const before = { timers: timers.fired, events: world.clock.events };
    await world.runFor(60_000);
    expect(replicas.areReady).toBe(true);
    expect.soft(timers.fired - before.timers).toBeLessThanOrEqual(timersMax);
    // The other events are mostly frames.
    expect(world.clock.events - before.events).toBeLessThanOrEqual(eventsMax);
  },
);

test("the leader notices within four seconds that an idle voter is cut off", async () => {
  const rig = await started(1, THREE);
  const [cutOff] = followersOf(rig);
  await rig.world.runFor(45_500);
  expect([statusOf(rig).failureTolerance, rig.warnings]).toEqual([1, []]);
  partition(
    rig,
    [cutOff!],
    THREE.filter((host) => host !== cutOff),
  );
  await rig.until(() => statusOf(rig).failureTolerance === 0, 4_100);
});

describe.each([0, 1_300, 2_600, 3_900])("a leader that has been idle for 30 s and %i ms", (ms) => {
  const { swapAfterMs } = AUTOPILOT_DEFAULTS;

  test.each(["is killed", "has a hanging disk"])("swaps a voter that %s neither early nor late", async (fault) => {
    const rig = await started(2, FOUR);
    const { world, replicas } = rig;
    await world.runFor(30_000 + ms);
    const [victim, other] = followersOf(rig) as [string, string];
    if (fault === "is killed") replicas.kill(victim);
    else {
      world.host(victim).disk.stall(true);
      await rig.put(other, "2");
    }
    // A member counts as caught up for an election timeout.
    const dueMs = swapAfterMs + (fault === "is killed" ? 0 : 1_000);
    const isSwapped = () => stepsOf(rig).some((step) => step.startsWith("swap"));
    expect(await world.until(isSwapped, dueMs - 300)).toBe(false);
    await rig.until(isSwapped, 700);
  });

  test("sees a later generation within about five seconds, although a write has woken it", async () => {
    const rig = await started(3, ["a"], withBackup({ intervalMs: 3_600_000 }));
    const { objects } = rig.world.backupTarget;
    await rig.world.runFor(30_000 + ms);
    const written = sleep(rig.world.clock, 1_000).then(() => rig.replicas.get("a").client.put("key", "2"));
    written.catch(() => {});
    objects.set(`${MARKERS}2`, objects.get(`${MARKERS}1`)!);
    await rig.until(() => !rig.stateOf("a").isReady, 5_500);
  });
});
