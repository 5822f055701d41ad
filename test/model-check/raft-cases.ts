/** The model checking cases of the Raft core. */
import type { MemberId } from "../../src/base/ids.ts";
import type { ConfChange, ConfChangeStep } from "../../src/raft/membership-types.ts";
import type { Sources } from "../support/mutate.ts";
import type { Case } from "./cases.ts";
import { load, open } from "./open.ts";
import type { RaftCase } from "./raft.ts";
import type { Model } from "./search.ts";

const id = (n: number): MemberId => BigInt(n) as MemberId;
const change = (...steps: ConfChangeStep[]): Pick<ConfChange, "steps" | "transition"> => ({
  steps,
  transition: "auto",
});
const add = (n: number): ConfChangeStep => ({ action: "addVoter", id: id(n) });
const remove = (n: number): ConfChangeStep => ({ action: "remove", id: id(n) });

interface Row extends Omit<Case, "model"> {
  readonly options: RaftCase;
}

const ROWS: readonly Row[] = [
  {
    name: "raft/first-election",
    what: "three new members, an election and a crash",
    options: { voters: 3, fresh: true, budget: { campaign: 1, crash: 1 } },
    worlds: 7_137,
  },
  {
    name: "raft/elections",
    what: "two elections and two writes, while members are partitioned twice",
    options: { voters: 3, calm: true, budget: { campaign: 2, propose: 2, cut: 2 } },
    worlds: 82_981,
  },
  {
    name: "raft/restart",
    what: "two members, two elections, a write and a crash",
    options: { voters: 2, budget: { campaign: 2, propose: 1, crash: 1 } },
    worlds: 4_126,
  },
  {
    name: "raft/write",
    what: "an election and a write, in any order",
    options: { voters: 3, budget: { campaign: 1, propose: 1 } },
    worlds: 78_349,
  },
  {
    name: "raft/overtaking",
    what: "two members, an election and two writes, and messages are reordered",
    options: { voters: 2, anyOrder: true, budget: { campaign: 1, propose: 2 } },
    worlds: 3_648,
  },
  {
    name: "raft/late-apply",
    what: "two members apply entries late, with two writes to disk at a time, an election and two writes",
    options: { voters: 2, writesMax: 2, lateApply: true, budget: { campaign: 1, propose: 2 } },
    worlds: 1_513,
  },
  {
    name: "raft/held-back",
    what: "a leader holds back appends; an election and two writes",
    options: { voters: 2, holds: true, budget: { campaign: 1, propose: 2 } },
    worlds: 1_218,
  },
  {
    name: "raft/reads",
    what: "a read and two elections, while members are partitioned twice",
    options: { voters: 3, calm: true, budget: { campaign: 2, read: 1, cut: 2 } },
    worlds: 39_636,
  },
  {
    name: "raft/late-answer",
    what: "a read, and a late response to a heartbeat before it",
    options: { voters: 3, calm: true, budget: { campaign: 1, read: 1, tick: 1, delay: 1, cut: 1 } },
    worlds: 70_429,
  },
  {
    name: "raft/learner-read",
    what: "a read and an election, while the leader and a learner are partitioned from the other voters",
    options: {
      voters: 3,
      learners: 1,
      minority: [1, 4],
      calm: true,
      budget: { campaign: 1, read: 1, tick: 1, cut: 1 },
    },
    worlds: 4_048,
  },
  {
    name: "raft/two-of-five",
    what: "the same for the leader and one more of five voters",
    options: { voters: 5, minority: [1, 2], calm: true, budget: { campaign: 1, read: 1, tick: 1, cut: 1 } },
    worlds: 28_405,
  },
  {
    name: "raft/late-read",
    what: "two reads and an election; one message is late, and one member is partitioned",
    options: { voters: 3, calm: true, restless: [2], budget: { campaign: 1, read: 2, delay: 1, cut: 1 } },
    worlds: 58_004,
  },
  {
    name: "raft/duplicate-read",
    what: "two reads, an election, a crash and a partition; one message is late, and one arrives twice",
    options: {
      voters: 3,
      minority: [1],
      calm: true,
      restless: [2, 3],
      budget: { campaign: 1, read: 2, delay: 1, duplicate: 1, crash: 1, cut: 1 },
    },
    worlds: 2_297_470,
    long: true,
  },
  {
    name: "raft/removal",
    what: "a member is removed, perhaps the leader; a read, an election, and a member is partitioned",
    options: {
      voters: 3,
      calm: true,
      changes: [change(remove(1)), change(remove(3))],
      budget: { campaign: 1, change: 1, read: 1, cut: 1 },
    },
    worlds: 17_020,
  },
  {
    name: "raft/last-member",
    what: "one of two members is removed, in any order with an election and a write",
    options: { voters: 2, changes: [change(remove(1))], budget: { campaign: 1, change: 1, propose: 1 } },
    worlds: 5_667,
  },
  {
    name: "raft/replacement",
    what: "a new member replaces the only one, which loses power; two elections",
    options: {
      voters: 1,
      newcomers: 1,
      changes: [change(remove(1), add(2))],
      budget: { change: 1, campaign: 2, crash: 1, release: 1 },
    },
    worlds: 11_609,
  },
  {
    name: "raft/swapped-follower",
    what: "a follower is swapped for a new member, and stops as soon as it may; an election and two partitions",
    options: {
      voters: 3,
      newcomers: 1,
      calm: true,
      changes: [change(remove(3), add(4))],
      removes: 3,
      budget: { change: 1, campaign: 1, cut: 2 },
    },
    worlds: 14_346,
  },
  {
    name: "raft/swapped-leader",
    what: "the same for the leader",
    options: {
      voters: 3,
      newcomers: 1,
      calm: true,
      changes: [change(remove(1), add(4))],
      removes: 1,
      budget: { change: 1, campaign: 1, cut: 2 },
    },
    worlds: 19_158,
  },
  {
    name: "raft/four-to-three",
    what: "one of four voters is removed, and stops as soon as it may; an election and two partitions",
    options: {
      voters: 4,
      calm: true,
      changes: [change(remove(4))],
      removes: 4,
      budget: { change: 1, campaign: 1, cut: 2 },
    },
    worlds: 21_909,
  },
  {
    name: "raft/new-member",
    what: "a third member joins with a snapshot; two elections and a write, while members are partitioned twice",
    options: {
      voters: 2,
      newcomers: 1,
      calm: true,
      changes: [change(add(3))],
      budget: { change: 1, propose: 1, campaign: 2, release: 1, cut: 2 },
    },
    worlds: 87_247,
  },
  {
    name: "raft/old-entries",
    what: "three elections and a write, while members are partitioned three times (Figure 8 of the Raft paper)",
    options: { voters: 3, calm: true, budget: { campaign: 3, propose: 1, cut: 3 } },
    worlds: 284_260,
    long: true,
  },
  {
    name: "raft/heartbeats",
    what: "three elections, a write and a heartbeat, while members are partitioned twice",
    options: { voters: 3, calm: true, budget: { campaign: 3, propose: 1, cut: 2, tick: 1 } },
    worlds: 350_000,
    long: true,
  },
  {
    name: "raft/read-rounds",
    what: "two reads, and a late response to a heartbeat before them",
    options: { voters: 3, calm: true, budget: { campaign: 1, read: 2, tick: 1, delay: 1, cut: 1 } },
    worlds: 537_408,
    long: true,
  },
  {
    name: "raft/removals",
    what: "two members are removed one after the other, and members apply that late; a write and an election",
    options: {
      voters: 3,
      calm: true,
      lateApply: true,
      changes: [change(remove(2)), change(remove(3))],
      budget: { change: 2, campaign: 1, cut: 1, delay: 1, propose: 1 },
    },
    worlds: 600_000,
    long: true,
  },
  {
    name: "raft/late-vote",
    what: "a candidate loses power and campaigns again, and an old vote arrives late (E14)",
    options: { voters: 3, calm: true, restless: [3], budget: { campaign: 3, propose: 1, crash: 1, delay: 3 } },
    worlds: 10_847_449,
    long: true,
  },
  {
    name: "raft/late-apply-crash",
    what: "two members apply entries late; messages are reordered; an election, two writes and a crash",
    options: { voters: 2, lateApply: true, anyOrder: true, budget: { campaign: 1, propose: 2, crash: 1 } },
    worlds: undefined,
  },
  {
    name: "raft/slow-disks",
    what: "two slow disks, two writes, an election and a crash, while members are partitioned twice",
    options: { voters: 3, calm: true, budget: { campaign: 1, propose: 2, delay: 2, crash: 1, cut: 2 } },
    worlds: undefined,
  },
  {
    name: "raft/five",
    what: "the largest: five members, three elections, two writes, two crashes, and three delays",
    options: { voters: 5, calm: true, budget: { campaign: 3, propose: 2, crash: 2, delay: 3, cut: 1 } },
    worlds: undefined,
  },
];

/** `changed`: see `load`. */
export async function raftModel(name: string, changed?: Sources): Promise<Model> {
  type Module = typeof import("./raft.ts");
  const { RaftModel } = await (changed === undefined ? open<Module>("raft.ts") : load<Module>("raft.ts", changed));
  return new RaftModel(ROWS.find((row) => row.name === name)!.options);
}

export const RAFT_CASES: readonly Case[] = ROWS.map(({ options: _, ...row }) => ({
  ...row,
  model: () => raftModel(row.name),
}));
