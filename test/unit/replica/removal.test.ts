import { expect, test } from "vitest";
import type { StoreError } from "../../../src/base/errors.ts";
import { memberId } from "../../../src/base/ids.ts";
import { silent } from "../../../src/platform/log.ts";
import type { ConfState } from "../../../src/raft/membership-types.ts";
import { Removal } from "../../../src/replica/removal.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";

const [self, other, third] = [memberId(0xa1n), memberId(0xb2n), memberId(0xc3n)];
const conf = (voters: ConfState["voters"], votersOutgoing: ConfState["voters"] = []): ConfState => ({
  ...{ voters, votersOutgoing, learners: [], learnersNext: [], autoLeave: votersOutgoing.length > 0 },
});

function removed(start: ConfState, leads = false, by: "applied" | "informed" = "applied") {
  const clock = new VirtualClock();
  const now = { conf: start, leads };
  const warned: string[] = [];
  let ended: StoreError | undefined;
  const departure = new Removal({
    ...{ self, name: "n1", clock, electionTimeoutMs: 1_000, heartbeatIntervalMs: 100 },
    log: { ...silent, warn: (_, message) => void warned.push(message) },
    conf: () => now.conf,
    isLeader: () => now.leads,
    isRunning: () => true,
    stop: (error) => {
      ended = error;
    },
  });
  departure.removed(by);
  const rejection = (): string | undefined => (departure.rejectsCallers ? departure.rejection().message : undefined);
  return { departure, now, warned, rejection, ended: () => ended?.message, runTo: (ms: number) => run(clock, ms) };
}

function run(clock: VirtualClock, ms: number): void {
  while ((clock.nextTime() ?? Infinity) <= ms) clock.runNext();
}

const GONE = "quorate: member n1 (a1) was removed from the cluster; its directory can be deleted";

test("a removed member serves for an election timeout, then stops if it is not needed", () => {
  const one = removed(conf([other, third]));
  one.runTo(999);
  expect([one.rejection(), one.ended()]).toEqual([undefined, undefined]);
  one.runTo(1_000);
  expect([one.ended(), one.warned]).toEqual([GONE, []]);
});

test("a member that was down when it was removed serves no stale data", () => {
  const one = removed(conf([self, other, third]), false, "informed");
  expect(one.rejection()).toBe(GONE);
  one.runTo(1_000);
  expect(one.ended()).toBe(GONE);
});

test.each([
  ["of two", conf([other]), false, "until member b2, the only voter left, knows of it"],
  ["in a joint phase", conf([other, third], [self, other, third]), false, "which needs its vote"],
  ["as the leader", conf([other, third]), true, "until a quorum of the others knows of it"],
])("%s it keeps running as long as needed, and warns each minute", (_name, start, leads, why) => {
  const one = removed(start, leads);
  one.runTo(1_000 + 3_600_000);
  expect(one.ended()).toBeUndefined();
  expect(one.warned.length).toBe(61);
  expect(new Set(one.warned).size).toBe(1);
  expect(one.warned[0]).toContain(why);
  // The member may be deleted only after it has stopped.
  expect(one.rejection()).toContain(why);
  expect(one.rejection()).toContain("leave it running");
  expect(one.rejection()).not.toContain("can be deleted");
});

test("stops once it is informed, or once it is no longer needed", () => {
  const informed = removed(conf([other]));
  informed.runTo(10_000);
  informed.departure.removed("informed");
  informed.runTo(10_100);
  expect(informed.ended()).toBe(GONE);

  const left = removed(conf([other, third], [self, other, third]));
  left.runTo(10_000);
  left.now.conf = conf([other, third]);
  left.runTo(10_100);
  expect(left.ended()).toBe(GONE);
});
