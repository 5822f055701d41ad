import { expect, test } from "vitest";
import type { Input } from "../../../src/replica/facts.ts";
import {
  HAS_QUORUM,
  objectionToBootstrap,
  objectionToRecovery,
  recoverySourcesOf,
} from "../../../src/replica/recovery/recovery-rules.ts";
import { NO_SEARCH, nextSearch } from "../../../src/replica/search.ts";
import {
  ALONE,
  CLUSTER,
  CONFIG,
  given,
  NEXT_GENERATION,
  POSITION,
  planned,
  report,
  SPARE,
  WAITING,
} from "./examples.ts";

const leaderless = { leader: undefined, position: POSITION };
const failedDiscovery = { hasEnded: true, value: undefined, failure: "no such host" };

test.each<[string, Partial<Input>, string]>([
  ["the cluster has a leader", {}, HAS_QUORUM],
  ["a quorum runs, and is about to elect a leader", { ...ALONE, reports: [report("b", {}, leaderless)] }, HAS_QUORUM],
  ["only a leader is reachable", { ...SPARE, reports: [report("b")] }, HAS_QUORUM],
  ["a member has not been dialled", { ...ALONE, tried: new Set() }, "not all replicas have been asked yet"],
  ["discovery fails", { ...ALONE, discovery: failedDiscovery }, "discovery has failed: no such host"],
  [
    "another replica opens its data",
    { ...ALONE, reports: [report("b", { id: undefined, view: undefined })] },
    "b is opening its data",
  ],
  [
    "another replica has recovered",
    { ...ALONE, reports: [report("b", { cluster: NEXT_GENERATION })] },
    "generation 2 exists already",
  ],
  ["there is no data", WAITING, "no replica has data, and there is no backup"],
])("recover is refused if %s", (_, changes, why) => {
  expect(recoverySourcesOf(...given(changes), undefined, {})).toMatchObject({ why });
});

test.each<[string, Partial<Input>, string]>([
  ["the last voter recovers from its own data", ALONE, "a"],
  ["a spare recovers from the last voter's data", { ...SPARE, reports: [report("b", {}, leaderless)] }, "b"],
])("%s", (_, changes, name) => {
  const survivors = [{ position: POSITION, replica: { name } }];
  expect(recoverySourcesOf(...given(changes), undefined, {})).toMatchObject({
    id: CLUSTER.id,
    generation: 1,
    survivors,
  });
});

test("a leader begins the minute anew in which the voters may fail to elect one", () => {
  const electing = { ...ALONE, reports: [report("b", {}, leaderless)] };
  let search = NO_SEARCH;
  const isRefused = (now: number, changes: Partial<Input>): boolean => {
    const [facts] = given({ ...changes, now });
    search = nextSearch(search, facts);
    return objectionToRecovery(facts, search) !== undefined;
  };
  expect([0, 59_999, 60_000].map((now) => isRefused(now, electing))).toEqual([true, true, false]);
  expect(isRefused(61_000, { ...ALONE, reports: [report("b")] })).toBe(true);
  expect([62_000, 121_999, 122_000].map((now) => isRefused(now, electing))).toEqual([true, true, false]);
});

const listed = { ...CONFIG, policy: { ...CONFIG.policy, listed: ["b", "c", "d"] } };

test.each<[string, Partial<Input>, ReturnType<typeof objectionToBootstrap>]>([
  ["is obeyed if no replica knows a cluster", WAITING, { objection: undefined }],
  [
    "waits for discovery",
    { ...WAITING, discovery: { hasEnded: false, value: undefined, failure: undefined } },
    undefined,
  ],
  [
    "is refused beside a cluster",
    { ...WAITING, ...planned() },
    { objection: expect.stringMatching(/^b belongs to cluster/) },
  ],
  [
    "is refused by a replica that may not vote",
    { ...WAITING, config: listed },
    { objection: "a is not in the list of peers" },
  ],
])("bootstrap %s", (_, changes, expected) => {
  expect(objectionToBootstrap(...given(changes))).toEqual(expected);
});
