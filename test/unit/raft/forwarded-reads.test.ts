/**
 * A forwarded read is its sender's acknowledgement (R11, R12; docs/internals/spec/raft-notes.md#9-linearizable-reads).
 * The oracle fails a test at a stale read.
 */
import { describe, expect, test } from "vitest";
import type { Message } from "../../../src/raft/message.ts";
import { runWithout } from "./chaos.ts";
import { at, Core, conf, leader, m, ok, only, voted } from "./core.ts";
import { Group, type GroupOptions, type Packet } from "./group.ts";

const request: Message = { kind: "forwardRead", ref: 9 };
const response = (to: number, index: number | undefined) => ({ to, message: { kind: "readResponse", ref: 9, index } });

/** A group that n1 leads. */
function led(options: GroupOptions): Group {
  const group = new Group({ manual: true, ...options });
  group.elect(1);
  return group;
}

/** Delivers the messages that are in flight now. Returns their kinds. */
function deliverAll(group: Group): string[] {
  const kinds = group.network.map(({ message }) => message.kind);
  for (const _ of kinds) group.deliver(0);
  return kinds;
}

/** Delivers messages until none is in flight. Completes no disk write. Returns their kinds. */
function drain(group: Group): string[] {
  const kinds: string[] = [];
  while (group.network.length > 0) kinds.push(...deliverAll(group));
  return kinds;
}

/** Begins a read at member `n`, and takes its request off the network. */
function delayedRead(group: Group, n: number): Packet {
  group.read(n);
  expect(group.network.map(({ message }) => message.kind)).toEqual(["forwardRead"]);
  return group.network.pop()!;
}

/** The majority elects another leader, which commits an entry. `minority` hears nothing of that, and n1 still leads it. */
function depose(group: Group, minority: readonly number[]): void {
  const side = new Set(minority.map(m));
  for (const a of group.nodes.keys()) {
    for (const b of group.nodes.keys()) if (side.has(a) !== side.has(b)) group.blocked.add(`${a}>${b}`);
  }
  runWithout(group, side, 60);
  const [old, next] = [group.node(1), group.leader()!].map(({ raft }) => raft.status());
  expect(old!.role).toBe("leader");
  expect(next!.commit).toBeGreaterThan(old!.commit);
}

describe("a deposed leader confirms no forwarded read", () => {
  test.each([
    { name: "from a learner", voters: 3, learners: 1, minority: [1, 4] },
    { name: "from two learners", voters: 3, learners: 2, minority: [1, 4, 5] },
    { name: "with two of five voters", voters: 5, learners: 0, minority: [1, 2] },
    { name: "with two of five voters and a learner", voters: 5, learners: 1, minority: [1, 2, 6] },
    { name: "with three of seven voters", voters: 7, learners: 0, minority: [1, 2, 3] },
  ])("$name", ({ voters, learners, minority }) => {
    const group = led({ voters, learners });
    depose(group, minority);
    for (const n of minority) group.read(n);
    group.settle();
    expect([...group.reads]).toEqual([]);
  });
});

describe("the leader responds at once", () => {
  test.each([2, 3])("to a follower among %i voters: one round trip, and two messages", (voters) => {
    const group = led({ voters, learners: 1 });
    // The first read after a commit also gets the commit index (R12).
    group.read(2);
    expect(drain(group)).toEqual(["forwardRead", "readResponse", "append", "appendResponse"]);
    const ref = group.read(2);
    expect([deliverAll(group), deliverAll(group), group.network]).toEqual([["forwardRead"], ["readResponse"], []]);
    expect(group.reads.get(ref)).toEqual({ index: group.node(2).raft.status().commit });
  });

  test.each([
    ["a learner", conf([1, 2, 3], { learners: [4] })],
    ["a member that it does not know", conf([1, 2, 3])],
    ["one of four voters", conf([1, 2, 3, 4])],
    ["one of five voters", conf([1, 2, 3, 4, 5])],
    ["a voter of both halves of a joint configuration", conf([1, 2, 4], { votersOutgoing: [1, 3, 4] })],
  ])("but not to %s", (_, members) => {
    const sent = leader({ conf: members }).step(4, request).take();
    expect(only(sent, "readResponse")).toEqual([]);
    expect(only(sent, "heartbeat")).not.toEqual([]);
  });

  test("but not before a membership change is applied", () => {
    const group = led({ voters: 3 });
    group.change(1, { steps: [{ action: "addLearner", id: m(4) }] });
    const ref = group.read(2);
    deliverAll(group);
    expect(deliverAll(group)).not.toContain("readResponse");
    group.settle();
    expect(group.reads.get(ref)?.index).toBeDefined();
  });

  test("but not before it has committed an entry of its own term (R1)", () => {
    const core = new Core({ log: [1], commit: 1, applied: 1 });
    core.raft.campaign();
    for (const kind of ["preVoteResponse", "voteResponse"] as const) {
      core.sync();
      core.step(2, voted(2, true, kind));
    }
    core.sync();
    expect([core.role, core.step(2, request).take()]).toEqual(["leader", []]);
  });

  test("but rejects the read during a leadership transfer (R10)", () => {
    const core = leader();
    core.raft.transferLeader(m(3));
    expect(only(core.step(2, request).take(), "readResponse")).toEqual([response(2, undefined)]);
  });

  test("but rejects the read once it is removed (M8)", () => {
    const core = leader({ conf: conf([1, 2]) });
    const steps = [{ action: "remove" as const, id: m(1) }];
    const change = { steps, transition: "auto" as const, context: new Uint8Array() };
    core.raft.proposeConfChange(1, change);
    core.sync();
    core.step(2, ok(1, 2, core.session(2))).take();
    core.raft.applyConfChange(at(2), change);
    core.raft.applied(at(2));
    expect(core.role).toBe("leader");
    expect(only(core.step(2, request).take(), "readResponse")).toEqual([response(2, undefined)]);
  });
});

describe("a late or duplicated request", () => {
  test("confirms no newer read at the deposed leader, or at a learner", () => {
    const group = led({ voters: 3, learners: 1 });
    const late = delayedRead(group, 2);
    depose(group, [1, 4]);
    const newer = [group.read(1), group.read(4)];
    group.settle();
    group.blocked.delete("2>1");
    group.network.push(late, late);
    group.settle();
    newer.push(group.read(1));
    group.settle();
    expect(newer.filter((ref) => group.reads.has(ref))).toEqual([]);
  });

  test.each([false, true])("confirms no newer read of its sender (after a restart: %s)", (restarts) => {
    const group = led({ voters: 3 });
    const late = delayedRead(group, 2);
    if (restarts) {
      group.crash(2);
      group.restart(2);
    }
    depose(group, [1]);
    // The sender must follow the new leader, so that its next read waits for a response.
    if (group.leader()!.id === m(2)) group.act(2, (raft) => raft.transferLeader(m(3)));
    group.settle();
    const newer = delayedRead(group, 2);
    const completed = group.reads.size;
    group.heal();
    group.network.push(late, late);
    expect([deliverAll(group), deliverAll(group)][1]).toEqual(["readResponse", "append", "readResponse"]);
    expect(group.reads.size).toBe(completed);
    group.network.push(newer);
    group.settle();
    expect([...group.reads.values()].at(-1)).toEqual({ index: group.node(3).raft.status().commit });
  });

  test("gets the current commit index if the leader has been elected again", () => {
    const group = led({ voters: 3 });
    const late = delayedRead(group, 2);
    group.isolate(2);
    for (const [from, to] of [
      [1, 3],
      [3, 1],
    ] as const) {
      group.act(from, (raft) => raft.transferLeader(m(to)));
      group.settle();
    }
    group.heal();
    group.network.push(late);
    group.settle();
    expect([...group.reads.values()]).toEqual([{ index: 4 }]);
  });
});

describe("the sender learns the commit index with the response (R12)", () => {
  test.each([
    ["after it has acknowledged the entry", 2],
    ["before it has acknowledged the entry", 3],
  ])("while the leader holds back the commit index, %s", (_, acknowledger) => {
    const group = led({ voters: 3, holds: true });
    group.push(group.node(1));
    group.settle();
    group.propose(1);
    deliverAll(group);
    for (const n of [1, acknowledger]) group.completeWrite(group.node(n));
    deliverAll(group);
    const [{ commit }, follower] = [group.node(1).raft.status(), group.node(2).raft];
    expect(follower.status().commit).toBe(commit - 1);
    const ref = group.read(2);
    deliverAll(group);
    deliverAll(group);
    expect([group.reads.get(ref)?.index, follower.status().commit]).toEqual([commit, commit]);
  });

  test("after the message with the commit index was lost, and only with the first read", () => {
    const group = led({ voters: 3 });
    group.propose(1);
    deliverAll(group);
    for (const node of group.up) group.completeWrite(node);
    deliverAll(group);
    group.lose();
    const follower = group.node(2).raft;
    expect(follower.status().commit).toBe(2);
    const ref = group.read(2);
    drain(group);
    expect([group.reads.get(ref)?.index, follower.status().commit]).toEqual([3, 3]);
    group.read(2);
    expect(drain(group)).toEqual(["forwardRead", "readResponse"]);
  });

  test("after a lost connection: the heartbeat that names the leader has carried it", () => {
    const group = led({ voters: 3, config: { heartbeatTicks: 1 } });
    group.propose(1);
    deliverAll(group);
    for (const node of group.up) group.completeWrite(node);
    deliverAll(group);
    group.lose();
    group.act(1, (raft) => raft.unreachable(m(2)));
    group.act(2, (raft) => raft.forgetLeader());
    group.tick(1);
    deliverAll(group);
    const ref = group.read(2);
    deliverAll(group);
    deliverAll(group);
    expect([group.reads.get(ref)?.index, group.node(2).raft.status().commit]).toEqual([3, 3]);
  });
});

test("the reads of a sender that the leader is probing do not repeat the probe, which may be large (R12)", () => {
  const group = led({ voters: 3, config: { heartbeatTicks: 1 } });
  group.isolate(2);
  group.propose(1);
  group.settle();
  group.heal();
  group.act(1, (raft) => raft.unreachable(m(2)));
  group.tick(1);
  expect(drain(group)).toContain("append");
  const refs = Array.from({ length: 10 }, () => group.read(2));
  expect(drain(group).filter((kind) => kind === "append")).toEqual([]);
  expect(refs.map((ref) => group.reads.get(ref)?.index)).toEqual(Array(10).fill(3));
  expect(group.node(2).raft.status().commit).toBe(3);
});
