/** Decisions in clusters that are too large for the simulations and the model check. */
import { expect, test } from "vitest";
import { decide, type ObservedMember } from "../../../src/autopilot/decide.ts";
import { memberId } from "../../../src/base/ids.ts";
import { LEARNERS_MAX } from "../../../src/state-machine/members.ts";

const POLICY = { voters: 3, standbys: 2, listed: undefined, swapAfterMs: 5_000, stabilizationMs: 10_000 };

/** The first three members vote. A later member has started later. */
function healthyMember(number: number): ObservedMember {
  return {
    id: memberId(BigInt(number)),
    name: `m${number}`,
    zone: `m${number}`,
    peerUrls: [`ws://m${number}:7401`],
    startedAt: number,
    ageMs: 60_000,
    crashes: 0,
    isLeader: number === 1,
    isLearner: number > 3,
    isConnected: true,
    isAlive: true,
    isCaughtUp: true,
    shutdown: "no",
    shutdownMs: 0,
    silentMs: 0,
    openingMs: 0,
    laggingMs: 0,
    stalledMs: 0,
  };
}

function hungLearner(number: number, ms: number): ObservedMember {
  return {
    ...healthyMember(number),
    isConnected: false,
    isCaughtUp: false,
    openingMs: ms,
    laggingMs: ms,
    stalledMs: ms,
  };
}

test("at the limit of learners, one whose disk hangs is removed before a standby", () => {
  const overdue = Array.from({ length: LEARNERS_MAX - 3 }, (_, at) => hungLearner(6 + at, 40_000));
  const newest = hungLearner(6 + overdue.length, 0);
  const members = [...[1, 2, 3, 4, 5].map(healthyMember), ...overdue, newest];
  const decision = decide(POLICY, { members, spares: [], isAnyStaying: true, recentlyReplaced: [] });
  expect(decision).toMatchObject({ kind: "change", promote: [], remove: [{ name: "m6" }] });
});
