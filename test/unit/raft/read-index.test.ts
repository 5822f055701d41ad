/** Read index: linearizable reads that bypass the log (thesis 6.4; rules R). */
import { describe, expect, test } from "vitest";
import { term } from "../../../src/base/ids.ts";
import { ReadRounds } from "../../../src/raft/read-index.ts";
import { acknowledgeAll, at, beat, Core, conf, heartbeat, leader, m, ok, only, voted } from "./core.ts";
import { Group } from "./group.ts";

const read = (ref: number, index = 3) => ({ ref, from: undefined, index: at(index) });
const refs = (reads: readonly { readonly ref: number }[]): number[] => reads.map(({ ref }) => ref);

describe("ReadRounds", () => {
  test("a read that arrives during a round waits for the next (R5)", () => {
    const rounds = new ReadRounds();
    rounds.waiting.push(read(1));
    expect(rounds.begin()).toBe(1);
    rounds.waiting.push(read(2));
    expect(refs(rounds.confirm(1))).toEqual([1]);
    expect(rounds.begin()).toBe(2);
    expect(refs(rounds.confirm(1))).toEqual([]);
    expect(refs(rounds.confirm(2))).toEqual([2]);
  });

  test("parked reads get their index when they are released (R1)", () => {
    const rounds = new ReadRounds();
    rounds.parked.push(read(1, 3));
    rounds.unpark(at(8));
    rounds.begin();
    expect(rounds.confirm(1)).toEqual([read(1, 8)]);
  });

  test("returns all pending reads, so that they can be failed (R7)", () => {
    const rounds = new ReadRounds();
    rounds.waiting.push(read(1));
    rounds.begin();
    rounds.waiting.push(read(2));
    rounds.parked.push(read(3));
    expect(rounds.count).toBe(3);
    expect(refs(rounds.takeAll())).toEqual([1, 2, 3]);
    expect([rounds.count, rounds.takeAll()]).toEqual([0, []]);
  });

  test("a round does not begin before the previous one has finished (V11)", () => {
    const rounds = new ReadRounds();
    rounds.waiting.push(read(1));
    rounds.begin();
    expect(() => rounds.begin()).toThrow("V11");
  });
});

describe("readIndex at the leader", () => {
  test("reads of one burst share one round of heartbeats (R2, R5)", () => {
    const core = leader();
    core.raft.readIndex(1);
    core.raft.readIndex(2);
    const recipients = only(core.take(), "heartbeat");
    expect(recipients.map(({ to, message }) => [to, message.readRound])).toEqual([[2, 1]]);
    core.raft.readIndex(3);
    expect(only(core.take(), "heartbeat")).toEqual([]);
    core.step(2, beat(1, 1));
    const next = only(core.take(), "heartbeat");
    expect(core.reads).toEqual([
      { ref: 1, index: 1 },
      { ref: 2, index: 1 },
    ]);
    expect(next[0]!.message.readRound).toBe(2);
  });

  test("a response to an earlier heartbeat confirms nothing (R4, B08)", () => {
    const core = leader();
    core.tick().take();
    core.raft.readIndex(1);
    core.take();
    core.step(2, beat(1, 0)).step(3, beat(1, 0));
    core.take();
    expect(core.reads).toEqual([]);
  });

  test("a duplicate response, or one for a round never issued, confirms nothing (R2)", () => {
    const core = leader({ conf: conf([1, 2, 3, 4, 5]) });
    core.raft.readIndex(1);
    core.take();
    core.step(2, beat(1, 1)).step(2, beat(1, 1)).step(3, beat(1, 99));
    core.take();
    expect(core.reads).toEqual([]);
    core.step(3, beat(1, 1)).take();
    expect(core.reads.length).toBe(1);
  });

  test("a learner's response confirms nothing (R2)", () => {
    const core = leader({ conf: conf([1, 2, 3], { learners: [4] }) });
    core.raft.readIndex(1);
    core.take();
    core.step(4, beat(1, 1)).take();
    expect(core.reads).toEqual([]);
  });

  /** The members that get the heartbeat of the next round. */
  const recipients = (core: Core, ref: number): number[] => {
    core.raft.readIndex(ref);
    return only(core.take(), "heartbeat").map(({ to }) => Number(to));
  };

  test("a round goes only to enough voters for a quorum, preferring the latest responders (R2)", () => {
    const core = leader({ conf: conf([1, 2, 3, 4, 5], { learners: [6] }), config: { heartbeatTicks: 5 } });
    expect(recipients(core, 1)).toEqual([2, 3]);
    core.tick().take();
    core.step(5, beat(1, 1)).step(3, beat(1, 1)).take();
    expect(core.reads.length).toBe(1);
    expect(recipients(core, 2).sort()).toEqual([3, 5]);
  });

  test("prefers the faster of two equally current voters (R2)", () => {
    const core = leader({ config: { heartbeatTicks: 1 } });
    expect(recipients(core, 1)).toEqual([2]);
    core.tick().take();
    core.step(3, beat(1, 1)).step(2, beat(1, 1)).take();
    expect(recipients(core, 2)).toEqual([3]);
  });

  test("a member that forwarded a read is sent the commit index of the response", () => {
    const core = leader({ conf: conf([1, 2, 3, 4, 5]) });
    core.step(5, { kind: "forwardRead", ref: 9 });
    expect(only(core.take(), "heartbeat").map(({ to }) => Number(to))).toEqual([2, 3, 5]);
  });

  test("a round without a response goes to all members from the next tick on (R2)", () => {
    const core = leader({ config: { heartbeatTicks: 5 } });
    expect(recipients(core, 1)).toEqual([2]);
    const again = only(core.tick().take(), "heartbeat");
    expect(again.map(({ to, message }) => [to, message.readRound])).toEqual([
      [2, 1],
      [3, 1],
    ]);
    core.step(3, beat(1, 1)).take();
    expect(core.reads.length).toBe(1);
    // No round is in flight, so the next heartbeat comes on schedule.
    expect(only(core.tick().take(), "heartbeat")).toEqual([]);
    expect(recipients(core, 2)).toEqual([3]);
  });

  test("in a joint configuration a round goes to all voters (M3)", () => {
    const core = leader({ conf: conf([1, 2, 3], { votersOutgoing: [1, 4, 5] }) });
    expect(recipients(core, 1)).toEqual([2, 3, 4, 5]);
  });

  test("a member that rounds never include still gets regular heartbeats", () => {
    const core = leader({ config: { heartbeatTicks: 3 } });
    const heard: number[] = [];
    for (let tick = 1; tick <= 9; tick++) {
      expect(recipients(core, tick)).toEqual([2]);
      core.step(2, beat(1, tick)).take();
      if (only(core.tick().take(), "heartbeat").some(({ to }) => to === 3)) heard.push(tick);
    }
    expect(heard).toEqual([3, 6, 9]);
  });

  test("a retried ref gets its own round (R3, B04)", () => {
    const core = leader();
    core.raft.readIndex(7);
    core.take();
    core.step(2, beat(1, 1)).take();
    core.raft.propose([{ ref: 1, data: Uint8Array.of(1) }]);
    acknowledgeAll(core, core.settle());
    core.raft.readIndex(7);
    core.take();
    // The other voter's response to the first attempt.
    core.step(3, beat(1, 1)).take();
    expect(core.reads).toEqual([{ ref: 7, index: 1 }]);
    core.step(3, beat(1, 2)).take();
    expect(core.reads).toEqual([
      { ref: 7, index: 1 },
      { ref: 7, index: 2 },
    ]);
  });

  test("parks a read until an entry of its own term is committed, then uses that commit index (R1, B47)", () => {
    const core = new Core({ log: [1, 1], commit: 1, term: 1 });
    core.raft.campaign();
    for (const kind of ["preVoteResponse", "voteResponse"] as const) {
      core.sync();
      core.step(2, voted(2, true, kind));
    }
    core.recordSessions(core.sync());
    core.raft.readIndex(1);
    expect(only(core.take(), "heartbeat")).toEqual([]);
    core.step(2, beat(2, 0)).step(3, beat(2, 0)).take();
    expect(core.reads).toEqual([]);
    core.step(2, ok(2, 3, core.session(2)));
    expect(only(core.take(), "heartbeat").length).toBe(1);
    core.step(2, beat(2, 1)).take();
    expect(core.reads).toEqual([{ ref: 1, index: 3 }]);
  });

  test("a sole voter responds alone, once an entry of its own term is committed (R6, B02)", () => {
    const core = new Core({ conf: conf([1]), log: [1, 1], commit: 1 });
    core.raft.campaign();
    core.take();
    core.begin();
    core.finish();
    core.raft.readIndex(1);
    core.take();
    expect([core.role, core.reads]).toEqual(["leader", []]);
    core.settle();
    expect(core.reads).toEqual([{ ref: 1, index: 3 }]);
    core.raft.readIndex(2);
    core.take();
    expect(core.reads.length).toBe(2);
  });

  test("a removed leader does not mistake itself for the sole voter (R6, B03)", () => {
    const group = new Group({ voters: 2, manual: true });
    group.elect(1);
    group.settle();
    group.change(1, { steps: [{ action: "remove", id: m(1) }] });
    // Its step-down waits for the host. It must not serve reads in the meantime.
    for (let i = 0; i < 20 && group.node(1).queue.length === 0; i++) {
      for (const node of group.up) group.completeWrite(node);
      while (group.network.length > 0) group.deliver(0);
    }
    const one = group.node(1);
    const change = one.queue.shift()!;
    one.raft.applyConfChange(change.index, {
      steps: [{ action: "remove", id: m(1) }],
      transition: "auto",
      context: new Uint8Array(),
    });
    expect([one.raft.status().role, one.raft.conf.voters]).toEqual(["leader", [m(2)]]);
    one.raft.readIndex(999);
    const ready = one.raft.takeReady()!;
    expect([ready.reads, ready.readsDropped]).toEqual([[], [{ ref: 999, reason: "transferring" }]]);
    expect(one.raft.status().role).toBe("leader");
  });

  test("a pending read completes when the configuration shrinks to the leader alone (M8, B07)", () => {
    const core = leader({ conf: conf([1, 2]) });
    const change = {
      steps: [{ action: "remove" as const, id: m(2) }],
      transition: "auto" as const,
      context: new Uint8Array(),
    };
    core.raft.proposeConfChange(1, change);
    core.sync();
    core.raft.readIndex(5);
    core.take();
    core.step(2, ok(1, 2, core.session(2))).take();
    expect(core.reads).toEqual([]);
    core.raft.applyConfChange(at(2), change);
    core.raft.applied(at(2));
    core.take();
    expect(core.reads.map(({ ref }) => ref)).toEqual([5]);
  });

  test("a pending read completes when the quorum shrinks to the voters that responded (M8, B07)", () => {
    const core = leader({ conf: conf([1, 2, 3, 4]) });
    const steps = [{ action: "remove" as const, id: m(4) }];
    const change = { steps, transition: "auto" as const, context: new Uint8Array() };
    core.raft.proposeConfChange(1, change);
    core.sync();
    core.step(2, ok(1, 2, core.session(2))).step(3, ok(1, 2, core.session(3)));
    core.raft.readIndex(5);
    core.take();
    core.step(2, beat(1, 1)).take();
    expect(core.reads).toEqual([]);
    core.raft.applyConfChange(at(2), change);
    core.take();
    expect(core.reads).toEqual([{ ref: 5, index: 2 }]);
  });

  test("stepping down fails all pending reads with a reason, including forwarded ones (R7, B48)", () => {
    const core = leader({ conf: conf([1, 2, 3, 4, 5]) });
    core.raft.readIndex(1);
    core.take();
    core.raft.readIndex(2);
    core.step(3, { kind: "forwardRead", ref: 30 });
    core.step(2, heartbeat(2));
    const responses = only(core.take(), "readResponse");
    expect(core.readsDropped).toEqual([
      { ref: 1, reason: "noLeader" },
      { ref: 2, reason: "noLeader" },
    ]);
    expect(responses).toEqual([{ to: 3, message: { kind: "readResponse", ref: 30, index: undefined } }]);
  });

  test("drops reads beyond the limit with a specific reason", () => {
    const core = leader({ config: { pendingReadsMax: 2 } });
    for (const ref of [1, 2, 3]) core.raft.readIndex(ref);
    core.step(2, { kind: "forwardRead", ref: 4 });
    const responses = only(core.take(), "readResponse");
    expect(core.readsDropped).toEqual([{ ref: 3, reason: "busy" }]);
    expect(responses.map(({ to, message }) => [to, message.ref, message.index])).toEqual([[2, 4, undefined]]);
  });

  test("a partitioned leader serves no stale read (B05, B06)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.isolate(1);
    const stale = group.read(1);
    group.until(() => group.leader()?.id !== m(1), "a new leader");
    group.propose(group.leader()!.id);
    group.settle();
    const later = group.read(1);
    group.until(() => group.reads.has(stale) && group.reads.has(later), "both are failed");
    expect([group.reads.get(stale)?.index, group.reads.get(later)?.index]).toEqual([undefined, undefined]);
  });
});

describe("readIndex at a follower or learner", () => {
  test("is forwarded to the leader, whose response is valid only for that attempt (R8)", () => {
    const core = new Core({ term: 1 }).step(2, heartbeat(1));
    core.raft.readIndex(5);
    expect(only(core.take(), "forwardRead")).toEqual([{ to: 2, message: { kind: "forwardRead", ref: 5 } }]);
    core.step(2, { kind: "readResponse", ref: 5, index: at(9) });
    core.step(2, { kind: "readResponse", ref: 5, index: at(3) });
    core.step(2, { kind: "readResponse", ref: 6, index: at(3) });
    core.take();
    expect(core.reads).toEqual([{ ref: 5, index: 9 }]);
  });

  test("a learner forwards too, and the leader confirms before it responds (R8, M11)", () => {
    const group = new Group({ voters: 3, learners: 1 });
    group.elect(1);
    const ref = group.read(4);
    expect(group.reads.has(ref)).toBe(false);
    group.settle();
    expect(group.reads.get(ref)?.index).toBe(group.node(1).raft.status().commit);
  });

  test("is dropped with a reason if there is no leader, the leader rejects it, or the leader is lost (R8, B48)", () => {
    const core = new Core({ term: 1 });
    core.raft.readIndex(1);
    core.step(2, heartbeat(1));
    core.raft.readIndex(2);
    core.step(2, { kind: "readResponse", ref: 2, index: undefined });
    core.raft.readIndex(3);
    core.step(3, heartbeat(2));
    core.raft.readIndex(4);
    core.raft.forgetLeader();
    core.take();
    expect(core.readsDropped).toEqual([1, 2, 3, 4].map((ref) => ({ ref, reason: "noLeader" })));
  });

  test("a non-leader rejects a forwarded read (R8)", () => {
    const core = new Core({ term: 1 }).step(2, heartbeat(1)).step(3, { kind: "forwardRead", ref: 8 });
    expect(only(core.take(), "readResponse")).toEqual([
      { to: 3, message: { kind: "readResponse", ref: 8, index: undefined } },
    ]);
  });

  test("at the limit the oldest forwarded read is evicted, so lost responses do not block all reads (R8, U6)", () => {
    const core = new Core({ term: 1, config: { pendingReadsMax: 1 } }).step(2, heartbeat(1));
    core.raft.readIndex(1);
    core.raft.readIndex(2);
    core.take();
    expect(core.readsDropped).toEqual([{ ref: 1, reason: "busy" }]);
    core.step(2, { kind: "readResponse", ref: 1, index: at(7) });
    core.step(2, { kind: "readResponse", ref: 2, index: at(8) }).take();
    expect(core.reads).toEqual([{ ref: 2, index: 8 }]);
    expect(term(1)).toBe(core.term);
  });
});
