import { expect, test } from "vitest";
import { Observer } from "../../../src/autopilot/observer.ts";
import type { Report } from "../../../src/autopilot/report.ts";
import { type MemberId, memberId } from "../../../src/base/ids.ts";

const VOTER = { id: memberId(1), name: "a", peerUrls: ["ws://a:1"], clientUrls: [], isLearner: false };
const REPORT: Report = {
  id: VOTER.id,
  instance: "1",
  name: "a",
  peerUrl: "ws://a:1",
  clusterToken: "",
  startedAt: 1,
  hasData: true,
  shutdown: "no",
  memberUrls: [],
};
const SIGHT = {
  self: memberId(9),
  since: 0,
  commit: 0,
  removed: new Set<MemberId>(),
  isConnectedTo: () => true,
  sizeOn: () => ({ diskBytes: 0, memoryBytes: 0, heapBytes: 0 }),
  progressOf: () => ({ match: 0, snapshotChunks: 0 }),
};

test.for([
  { now: 599_000, startedAt: 1, hasLimped: true },
  { now: 600_000, startedAt: 1, hasLimped: false },
  { now: 1_000, startedAt: 2, hasLimped: false },
])("a limp counts for ten minutes, and only for its process: %o", ({ now, startedAt, hasLimped }) => {
  const observer = new Observer(1_000);
  observer.record({ ...SIGHT, now: 0, members: [VOTER], reports: [REPORT] });
  observer.recordStalled([VOTER], 0);
  const later = { ...SIGHT, now, members: [], reports: [{ ...REPORT, id: memberId(2), hasData: false, startedAt }] };
  observer.record(later);
  expect(observer.observe(later).spares).toMatchObject([{ hasLimped }]);
});

test("a recovery takes twice as long for each vote with a limp, until 20 minutes have passed without one", () => {
  const observer = new Observer(1_000);
  let now = 0;
  const secondsToRecover = (pauseMs: number, vote: number): number => {
    const voter = { ...VOTER, id: memberId(10 + vote) };
    const hasRecovered = (): boolean | undefined => {
      const sight = { ...SIGHT, now, members: [voter], reports: [{ ...REPORT, id: voter.id }] };
      observer.record(sight);
      return observer.observe(sight).members[0]!.hasRecovered;
    };
    now += pauseMs;
    hasRecovered();
    // Each plan names the voter again.
    for (let plan = 0; plan < 3; plan++) observer.recordStalled([voter], now);
    const limpedAt = now;
    while (!hasRecovered() && now < limpedAt + 600_000) now += 10_000;
    return (now - limpedAt) / 1_000;
  };
  expect([0, 0, 600_000, 1_200_000].map(secondsToRecover)).toEqual([30, 60, 120, 30]);
});
