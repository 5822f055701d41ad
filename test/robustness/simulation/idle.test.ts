/** What an idle cluster does, and that it still notices what it must (decision 59). */
import { expect, onTestFinished, test, vi } from "vitest";
import { HostClock } from "../../../src/testing/virtual-clock.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import { FIVE, followersOf, partition, started, statusOf, THREE } from "../../support/replica-scenario.ts";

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
  { hosts: ["a"], timersMax: 900, eventsMax: 950 },
  { hosts: [...FIVE, "f"], timersMax: 3_700, eventsMax: 16_500 },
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
