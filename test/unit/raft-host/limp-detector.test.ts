/** The detector on members with fixed latencies. `gray-failures.test.ts` has whole clusters. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { logIndex, type MemberId, memberId } from "../../../src/base/ids.ts";
import { LimpDetector } from "../../../src/raft-host/limp-detector.ts";
import { SlowLeader } from "../../../src/raft-host/slow-leader.ts";

const TICK_MS = 20;
const IDS = [1n, 2n, 3n].map(memberId);
const [LEADER, , FOLLOWER] = IDS as [MemberId, MemberId, MemberId];

interface Load {
  /** How long each member takes to persist an entry. */
  readonly latencies: readonly number[];
  readonly writeEveryMs?: number;
  readonly tickEveryMs?: number;
  readonly respondEveryMs?: number;
  readonly bytesPerMs?: number;
  readonly state?: "replicate" | "snapshot";
}

function setUp(electionTimeoutMs = 1_000) {
  const traffic = { sentBytes: 0, receivedBytes: 0 };
  const detector = new LimpDetector({ tickMs: TICK_MS, electionTimeoutMs, trafficOf: () => traffic, onChange() {} });
  const appendedAt: number[] = [];
  const matches = [0, 0, 0];
  let now = 0;
  /** Returns the members that limp afterwards. */
  const run = (ms: number, load: Load): MemberId[] => {
    const { latencies, writeEveryMs = 100, tickEveryMs = TICK_MS, respondEveryMs = 100, state = "replicate" } = load;
    for (const end = now + ms; now < end; now += TICK_MS) {
      if (now % writeEveryMs === 0) appendedAt.push(now);
      if (now % respondEveryMs === 0) traffic.receivedBytes += 1;
      traffic.sentBytes += TICK_MS * (load.bytesPerMs ?? 1);
      const progress = IDS.map((id, i) => {
        while ((appendedAt[matches[i]!] ?? Infinity) + latencies[i]! <= now) matches[i]!++;
        const match = logIndex(matches[i]!);
        return { id, match, next: match, state, recentActive: true, isLearner: false };
      });
      const [lastIndex, commit] = [logIndex(appendedAt.length), logIndex(matches.toSorted((a, b) => a - b)[1]!)];
      if (now % tickEveryMs === 0) detector.tick(now, { id: LEADER, lastIndex, commit, progress });
    }
    return IDS.filter((id) => detector.limpOf(id) !== undefined);
  };
  return { detector, run };
}

const SLOW_FOLLOWER: Load = { latencies: [1, 1, 2_000] };
const HEALTHY: Load = { latencies: [1, 1, 1] };

test("a member limps only after many seconds, and until it has been fast for a while", () => {
  const { run } = setUp();
  expect(run(14_000, SLOW_FOLLOWER)).toEqual([]);
  expect(run(60_000, SLOW_FOLLOWER)).toEqual([FOLLOWER]);
  expect(run(5_000, HEALTHY)).toEqual([FOLLOWER]);
  expect(run(5_000, HEALTHY)).toEqual([]);
});

test("rare writes are enough, but one slow write after a long pause is not", () => {
  expect(setUp().run(60_000, { ...SLOW_FOLLOWER, writeEveryMs: 8_000 })).toEqual([FOLLOWER]);
  expect(setUp().run(55_000, { ...SLOW_FOLLOWER, writeEveryMs: 50_000 })).toEqual([]);
});

test("one fast write after a long pause ends a limp", () => {
  const { run } = setUp();
  expect(run(20_000, SLOW_FOLLOWER)).toEqual([FOLLOWER]);
  expect(run(36_000, { ...HEALTHY, writeEveryMs: 55_000 })).toEqual([]);
});

test("a limp expires without writes", () => {
  const { run } = setUp();
  expect(run(20_000, SLOW_FOLLOWER)).toEqual([FOLLOWER]);
  expect(run(65_000, { ...SLOW_FOLLOWER, writeEveryMs: Infinity })).toEqual([]);
});

test.for<[string, Load]>([
  ["a member that is slow only in relation to the others", { latencies: [1, 1, 400] }],
  ["a slow quorum", { latencies: [1, 900, 2_000] }],
  ["a bulk load", { ...SLOW_FOLLOWER, bytesPerMs: 20_000 }],
  ["a snapshot", { ...SLOW_FOLLOWER, state: "snapshot" }],
  ["a busy follower", { ...SLOW_FOLLOWER, respondEveryMs: 700 }],
  ["a busy leader", { latencies: [900, 0, 0], tickEveryMs: 300 }],
])("nobody limps because of %s", ([, load]) => {
  expect(setUp().run(40_000, load)).toEqual([]);
});

test("a longer election timeout allows slower members", () => {
  expect(setUp(5_000).run(40_000, SLOW_FOLLOWER)).toEqual([]);
});

test("a member of the fastest quorum never limps", async () => {
  const latencies = fc.array(fc.nat(4_000), { minLength: 3, maxLength: 3 });
  const property = fc.property(latencies, fc.constantFrom(20, 100, 1_000), (latencies, writeEveryMs) => {
    const commitMs = latencies.toSorted((a, b) => a - b)[1]!;
    const limping = setUp().run(25_000, { latencies, writeEveryMs });
    return limping.every((id) => latencies[IDS.indexOf(id)]! > 2 * commitMs);
  });
  await fc.assert(property, { numRuns: 30 });
});

const MINUTE = 60_000;

/** The member has led since the time 0. */
function transferee(detector: LimpDetector, lastTransferAt: number = -Infinity): SlowLeader {
  const options = { id: LEADER, detector, electionTimeoutMs: 1_000, since: 0, predecessor: FOLLOWER };
  return new SlowLeader({ ...options, lastTransferAt });
}

test.for([
  { lastTransferAt: -Infinity, minutes: 1 },
  { lastTransferAt: -15 * MINUTE, minutes: 1 },
  { lastTransferAt: -15 * MINUTE + 1, minutes: 10 },
])("a probation ends in time, and a failed transfer has a backoff (%o)", ({ lastTransferAt, minutes }) => {
  const { detector, run } = setUp();
  expect(run(20_000, { latencies: [900, 1, 1] })).toEqual([LEADER]);
  const [leader, end] = [transferee(detector, lastTransferAt), minutes * MINUTE];
  expect([end - 1, end].map((now) => leader.shouldTransfer(now, 0))).toEqual([false, true]);
  leader.onAttempt(end);
  expect([end + 29_000, end + 30_000].map((now) => leader.shouldTransfer(now, 0))).toEqual([false, true]);
});

test("30 fast seconds end only a short probation", () => {
  const { detector, run } = setUp();
  const leaders = [transferee(detector), transferee(detector, -MINUTE)];
  for (const leader of leaders) leader.shouldTransfer(30_000, 0);
  run(20_000, { latencies: [900, 1, 1] });
  expect(leaders.map((leader) => leader.shouldTransfer(50_000, 0))).toEqual([true, false]);
});

test("a long probation allows a transfer after a write of 3 s, and once the predecessor is gone", () => {
  const { detector, run } = setUp();
  run(20_000, { latencies: [900, 1, 1] });
  const leader = transferee(detector, -MINUTE);
  expect([2_999, 3_000].map((writingMs) => leader.shouldTransfer(20_000, writingMs))).toEqual([false, true]);
  leader.onPeerDown(FOLLOWER);
  expect(leader.shouldTransfer(20_000, 0)).toBe(true);
});
