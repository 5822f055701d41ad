import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Input } from "../../../src/replica/facts.ts";
import type { Resting, Sealed } from "../../../src/replica/state.ts";
import { nextState } from "../../../src/replica/transitions.ts";
import {
  A,
  CLUSTER,
  CONFIG,
  called,
  given,
  member,
  NEXT_GENERATION,
  POSITION,
  planned,
  report,
  SPARE,
  SPARE_ID,
  WAITING,
} from "./examples.ts";

const SEAL = { ...POSITION, isSealed: true };
const sealed: Sealed = {
  kind: "sealed",
  id: A,
  cluster: CLUSTER,
  position: SEAL,
  stateHash: "h",
  members: [],
  markerTime: 0,
  hasUsedTarget: true,
};
const learner = { id: SPARE_ID, name: "a", peerUrls: [], clientUrls: [], isLearner: true };
const EMPTY_TARGET = { hasEnded: true, value: { marker: undefined, backups: [] }, failure: undefined };
const withTarget = { ...WAITING, config: { ...CONFIG, hasBackup: true, authority: { kind: "target" } } } as const;
const removal = { removed: [A], members: member().members.slice(1) };

test.each<[string, Partial<Input>, object | "stays"]>([
  ["an empty replica waits for the command to bootstrap", WAITING, "stays"],
  [
    "an empty replica without a peer port bootstraps",
    { ...WAITING, config: { ...CONFIG, authority: { kind: "alone" } } },
    { kind: "opening", source: { kind: "bootstrap" } },
  ],
  [
    "an empty replica adopts the cluster that it finds",
    { ...WAITING, ...planned() },
    { kind: "adopting", cluster: CLUSTER },
  ],
  [
    "an empty replica claims an empty target",
    { ...withTarget, target: EMPTY_TARGET },
    { kind: "claiming", founding: { kind: "bootstrap" } },
  ],
  [
    "an empty replica claims nothing while the target is down",
    { ...withTarget, target: { ...EMPTY_TARGET, failure: "down" } },
    "stays",
  ],
  ["a spare waits for the leader", SPARE, "stays"],
  [
    "a spare joins when the leader has added it",
    { ...SPARE, reports: [report("b", {}, { members: [learner] })] },
    { kind: "opening", source: { kind: "join" } },
  ],
  [
    "a spare whose id was removed draws another",
    { ...SPARE, reports: [report("b", {}, { removed: [SPARE_ID] })] },
    { kind: "spare", id: CONFIG.drawId() },
  ],
  ["a spare stops at once", { ...SPARE, ...called("close") }, { kind: "stopping" }],
  ["a healthy member runs", {}, "stays"],
  [
    "a removed member runs while only one of two voters knows that",
    { reports: [report("b", {}, removal)] },
    { kind: "running", isRemoved: true },
  ],
  [
    "a removed member retires when a quorum knows that",
    { reports: [report("b", {}, removal), report("c", {}, removal)] },
    { kind: "retiring" },
  ],
  [
    "a member retires when it sees a later generation",
    { reports: [report("b", { cluster: NEXT_GENERATION })] },
    { kind: "retiring" },
  ],
  [
    "a failed member stops its replica",
    { member: member({ error: new StoreError("DISK_FULL") }) },
    { kind: "stopping", error: { code: "DISK_FULL" } },
  ],
  [
    "a member reopens its directory after a seal",
    { member: member({ position: SEAL }) },
    { kind: "opening", source: { kind: "disk" } },
  ],
  [
    "sealed data is not given up for a replica without data",
    { state: sealed, member: undefined, reports: [report("b", { cluster: NEXT_GENERATION, view: undefined })] },
    "stays",
  ],
  [
    "sealed data is given up for a leader with another origin",
    { state: sealed, member: undefined, reports: [{ ...planned().reports[0]!, cluster: NEXT_GENERATION }] },
    { kind: "retiring" },
  ],
])("%s", (_, changes, expected) => {
  const [facts, search] = given(changes);
  const next = nextState(facts.state as Resting, facts, search);
  if (expected === "stays") expect(next).toBe(facts.state);
  else expect(next).toMatchObject(expected);
});
