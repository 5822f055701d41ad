/** Leadership transfer (thesis 3.10; rules X). */
import { describe, expect, test } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { term } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { append, at, beat, Core, conf, heartbeat, leader, m, ok, only } from "./core.ts";
import { Group } from "./group.ts";

const put = (ref: number) => ({ ref, data: Uint8Array.of(ref) });
const timeoutNow = (at_: number, last: readonly [number, number]): Message => ({
  kind: "timeoutNow",
  term: term(at_),
  lastIndex: at(last[0]),
  lastTerm: term(last[1]),
});

describe("transferLeader", () => {
  test("sends TimeoutNow at once to a caught-up target (X2)", () => {
    const core = leader();
    expect(core.raft.transferLeader(m(2))).toBe(true);
    expect(only(core.take(), "timeoutNow")).toEqual([{ to: 2, message: timeoutNow(1, [1, 1]) }]);
  });

  test("sends TimeoutNow to a lagging target once it has caught up (X2)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.sync();
    core.raft.transferLeader(m(2));
    expect(only(core.take(), "timeoutNow")).toEqual([]);
    core.step(2, ok(1, 2, core.session(2)));
    expect(only(core.take(), "timeoutNow")).toEqual([{ to: 2, message: timeoutNow(1, [2, 1]) }]);
  });

  test("works only at the leader, and only to another voter (X1)", () => {
    const core = leader({ conf: conf([1, 2, 3], { learners: [4] }) });
    expect([m(4), m(9), m(1)].map((id) => core.raft.transferLeader(id))).toEqual([false, false, false]);
    expect(core.raft.status().leadTransferee).toBeUndefined();
    expect(new Core().raft.transferLeader(m(2))).toBe(false);
  });

  test("rejects proposals and reads meanwhile, so none is lost with the old leader (X2, U3, B34)", () => {
    const core = leader();
    core.raft.transferLeader(m(2));
    core.raft.propose([put(1)]);
    core.raft.proposeConfChange(2, { steps: [{ action: "addVoter", id: m(4) }], transition: "auto", context: EMPTY });
    core.raft.readIndex(3);
    core.take();
    expect(core.dropped).toEqual([
      { ref: 1, reason: "transferring" },
      { ref: 2, reason: "transferring" },
    ]);
    expect(core.readsDropped).toEqual([{ ref: 3, reason: "transferring" }]);
    expect(core.raft.status().lastIndex).toBe(1);
  });

  test("resumes proposals after an election timeout, which a second request does not extend (X3, B34, X1)", () => {
    const core = leader();
    core.raft.transferLeader(m(2));
    core.step(3, beat(1)).tick(5);
    expect(core.raft.transferLeader(m(2))).toBe(true);
    core.step(3, beat(1)).tick(5);
    expect(core.raft.status()).toMatchObject({ role: "leader", leadTransferee: undefined });
    core.raft.propose([put(1)]);
    core.take();
    expect(core.placed.length).toBe(1);
  });

  test("a new target replaces the first, with its own deadline (X1)", () => {
    const core = leader();
    core.raft.transferLeader(m(2));
    core.step(3, beat(1)).tick(9);
    core.raft.transferLeader(m(3));
    core.tick(1);
    expect(core.raft.status().leadTransferee).toBe(m(3));
  });

  test("is cancelled by naming the leader itself (X3)", () => {
    const core = leader();
    core.raft.transferLeader(m(2));
    expect(core.raft.transferLeader(m(1))).toBe(true);
    expect(core.raft.status().leadTransferee).toBeUndefined();
  });

  test("is cleared when the leader steps down (X3)", () => {
    const core = leader();
    core.raft.transferLeader(m(2));
    core.step(2, heartbeat(2));
    expect(core.raft.status().leadTransferee).toBeUndefined();
  });

  test("is cancelled if the target is no longer a voter (X3, B34)", () => {
    const group = new Group({ voters: 3, manual: true });
    group.elect(1);
    group.settle();
    group.change(1, { steps: [{ action: "remove", id: m(3) }] });
    group.act(1, (raft) => raft.transferLeader(m(3)));
    group.isolate(3);
    group.settle();
    const { leadTransferee, role, conf: now } = group.node(1).raft.status();
    expect([role, leadTransferee, now.voters]).toEqual(["leader", undefined, [m(1), m(2)]]);
  });

  test("postpones leaving a joint configuration until the transfer ends (X6)", () => {
    const core = leader();
    const change = { steps: [{ action: "addVoter" as const, id: m(4) }], transition: "joint" as const, context: EMPTY };
    core.raft.proposeConfChange(1, change);
    core.sync();
    core.step(2, ok(1, 2, core.session(2))).step(3, ok(1, 2, core.session(3)));
    core.take();
    core.raft.transferLeader(m(2));
    core.raft.applyConfChange(at(2), change);
    core.raft.applied(at(2));
    expect(core.raft.status()).toMatchObject({ lastIndex: 2, conf: { autoLeave: true } });
    core.step(2, beat(1)).step(3, beat(1)).tick(10);
    expect(core.raft.status()).toMatchObject({ role: "leader", leadTransferee: undefined, lastIndex: 3 });
  });
});

describe("the target", () => {
  const follower = (log: readonly number[], of = conf([1, 2, 3])): Core =>
    new Core({ log, conf: of, term: 1 }).step(2, heartbeat(1));

  test("campaigns at once without a pre-vote, and may disrupt a healthy leader (X5, P4, E11)", () => {
    const core = follower([1, 1]).step(2, timeoutNow(1, [2, 1]));
    expect(core.role).toBe("candidate");
    expect(only(core.sync(), "requestVote").map(({ message }) => message.transfer)).toEqual([true, true]);
  });

  test("has this privilege for only one campaign (X6)", () => {
    const core = follower([1, 1]).step(2, timeoutNow(1, [2, 1]));
    core.sync();
    core.tick(10);
    expect(only(core.take(), "requestPreVote").map(({ message }) => message.transfer)).toEqual([false, false]);
    expect(core.role).toBe("preCandidate");
  });

  test.each([
    ["lacks what the leader had", follower([1]), 2],
    ["hears it from somebody it does not follow", follower([1, 1]), 3],
    ["is a learner", follower([1, 1], conf([2, 3], { learners: [1] })), 2],
    ["was removed", follower([1, 1], conf([2, 3])), 2],
  ])("does nothing if it %s (X5, B34)", (_, core, from) => {
    core.take();
    core.step(from, timeoutNow(1, [2, 1]));
    expect([core.role, core.term, core.take()]).toEqual(["follower", 1, []]);
  });

  test("does nothing while it is already campaigning (X5)", () => {
    const core = follower([1, 1]).tick(10);
    core.take();
    core.step(2, timeoutNow(1, [2, 1]));
    expect(core.role).toBe("preCandidate");
  });

  test("wins in one round although followers have a leader, and the old leader's reads fail (X2, B06)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.propose(1);
    group.settle();
    const read = group.read(1);
    group.lose(({ message }) => message.kind === "heartbeat");
    group.act(1, (raft) => raft.transferLeader(m(3)));
    group.settle();
    expect(group.leader()!.id).toBe(m(3));
    expect(group.reads.get(read)).toEqual({ index: undefined });
    expect(group.oracle.counts.transfers).toBe(1);
  });

  test("still wins on a TimeoutNow after the deadline, and read rounds reject stale reads (B06)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.blocked.add("1>2");
    group.act(1, (raft) => raft.transferLeader(m(3)));
    const late = group.network.find(({ message }) => message.kind === "timeoutNow")!;
    group.lose();
    for (let i = 0; i < 10; i++) {
      group.tick(1);
      group.settle();
    }
    expect(group.leader()!.raft.status().leadTransferee).toBeUndefined();
    group.heal();
    group.network.push(late);
    group.deliver(group.network.length - 1);
    group.isolate(1);
    group.settle();
    expect(group.leader()!.id).toBe(m(3));
    group.propose(3);
    group.settle();
    const stale = group.read(1);
    group.until(() => group.reads.has(stale), "the old leader gives up");
    expect(group.reads.get(stale)).toEqual({ index: undefined });
  });
});

test("an append from the old leader's term is rejected with the new term", () => {
  const core = new Core({ log: [1], term: 2 }).step(2, append(1, [1, 1], [1]));
  expect(only(core.sync(), "appendResponse")[0]!.message).toMatchObject({ term: 2, rejected: true });
});
