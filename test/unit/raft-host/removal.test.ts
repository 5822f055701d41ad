import { expect, test } from "vitest";
import type { StoreError } from "../../../src/base/errors.ts";
import { type MemberId, memberId } from "../../../src/base/ids.ts";
import { silent } from "../../../src/platform/log.ts";
import type { ConfState } from "../../../src/raft/membership-types.ts";
import { Removal } from "../../../src/raft-host/membership/removal.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";

const [self, other, third, fourth] = [memberId(0xa1n), memberId(0xb2n), memberId(0xc3n), memberId(0xd4n)];
const conf = (voters: ConfState["voters"], votersOutgoing: ConfState["voters"] = []): ConfState => ({
  voters,
  votersOutgoing,
  learners: [],
  learnersNext: [],
  autoLeave: votersOutgoing.length > 0,
});

/** Without `reporter`, the member applies its removal. */
function removed(start: ConfState, reporter?: MemberId) {
  const clock = new VirtualClock();
  const warned: string[] = [];
  let ended: StoreError | undefined;
  const removal = new Removal({
    self,
    name: "n1",
    clock,
    electionTimeoutMs: 1_000,
    heartbeatIntervalMs: 100,
    log: { ...silent, warn: (_, message) => void warned.push(message) },
    conf: () => start,
    isRunning: () => true,
    onRejecting() {},
    stop: (error) => {
      ended = error;
    },
  });
  if (reporter === undefined) removal.removed();
  else removal.reported(reporter);
  const rejection = (): string | undefined => (removal.rejectsCallers ? removal.rejection().message : undefined);
  return { removal, warned, rejection, ended: () => ended?.message, runTo: (ms: number) => run(clock, ms) };
}

function run(clock: VirtualClock, ms: number): void {
  while ((clock.nextTime() ?? Infinity) <= ms) clock.runNext();
}

const GONE = "quorate: member n1 (a1) was removed from the cluster; its directory can be deleted";

test("a removed member serves for an election timeout, then stops if a quorum has reported the removal", () => {
  const one = removed(conf([other, third]));
  for (const id of [other, third]) one.removal.reported(id);
  one.runTo(999);
  expect([one.rejection(), one.ended()]).toEqual([undefined, undefined]);
  one.runTo(1_000);
  expect([one.ended(), one.warned]).toEqual([GONE, []]);
});

test.each([
  ["a voter", conf([self, other])],
  ["a learner without a log", conf([])],
])("%s that was down when it was removed serves no stale data", (_name, start) => {
  const one = removed(start, other);
  expect(one.rejection()).toBe(GONE);
  one.runTo(1_000);
  expect(one.ended()).toBe(GONE);
});

test.each([
  ["of two", conf([other]), undefined, "b2"],
  ["in a joint phase", conf([other, third], [self, other, third]), undefined, "b2, c3"],
  ["after it has applied the removal", conf([other, third, fourth]), undefined, "b2, c3, d4"],
  ["after one report", conf([other, third, fourth]), other, "b2, c3, d4"],
  ["after one report of a change that it has missed", conf([self, other, third]), other, "b2, c3"],
])("%s it keeps running, and warns each minute (M17)", (_name, start, reporter, voters) => {
  const why = `until a quorum of the other voters (${voters}) has persisted the removal`;
  const one = removed(start, reporter);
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

test("a waiting member counts each voter once, and stops at a quorum", () => {
  const one = removed(conf([other, third, fourth]), other);
  for (const id of [other, memberId(0xe5n)]) one.removal.reported(id);
  one.runTo(10_000);
  expect(one.ended()).toBeUndefined();
  one.removal.reported(fourth);
  one.runTo(10_100);
  expect(one.ended()).toBe(GONE);
});
