/** Elections, pre-votes, terms, check-quorum (rules T, E, P, C). */
import { describe, expect, test } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { term } from "../../../src/base/ids.ts";
import { encodeConfChange } from "../../../src/raft/codec.ts";
import type { Message } from "../../../src/raft/message.ts";
import {
  append,
  at,
  beat,
  Core,
  conf,
  entry,
  heartbeat,
  install,
  leader,
  m,
  ok,
  only,
  preVote,
  refused,
  vote,
  voted,
} from "./core.ts";
import { Group } from "./group.ts";

/** Makes `core` a candidate: runs a pre-vote that every member grants. */
function candidate(core: Core): Core {
  core.raft.campaign();
  for (const { to, message } of only(core.take(), "requestPreVote"))
    core.step(to, voted(message.term, true, "preVoteResponse"));
  expect(core.role).toBe("candidate");
  return core;
}

describe("the election timer", () => {
  test("fires at the randomized timeout, with a pre-vote that changes no state (E1, P1)", () => {
    const core = new Core({ config: { electionTimeout: () => 13 } });
    expect(core.tick(12).take()).toEqual([]);
    const requests = only(core.tick().take(), "requestPreVote");
    expect(requests.map(({ to, message }) => [to, message.term])).toEqual([
      [2, 1],
      [3, 1],
    ]);
    expect(core.raft.status()).toMatchObject({ role: "preCandidate", term: 0, votedFor: undefined });
    expect(core.begin()).toBeUndefined();
  });

  test.each([
    ["an append", append(1, [0, 0], [])],
    ["a heartbeat", heartbeat(1)],
    ["a snapshot", install(1, [3, 1])],
  ])("is reset by the leader's %s (E1)", (_, message) => {
    const core = new Core({ term: 1 }).step(2, heartbeat(1)).tick(9).step(2, message).tick(9);
    expect(core.role).toBe("follower");
  });

  test("is reset by a granted vote, but not by a rejected vote or a pre-vote (E1)", () => {
    const granted = new Core()
      .tick(9)
      .step(2, vote(1, [0, 0]))
      .tick(9);
    expect(granted.role).toBe("follower");
    const behind = new Core({ log: [1] })
      .tick(9)
      .step(2, vote(2, [0, 0]))
      .tick();
    expect(behind.role).toBe("preCandidate");
    const requests = new Core()
      .tick(9)
      .step(2, preVote(1, [0, 0]))
      .tick();
    expect(requests.role).toBe("preCandidate");
  });

  test("never makes a learner or a non-member campaign (E3, M11)", () => {
    for (const of of [conf([2, 3], { learners: [1] }), conf([2, 3]), conf([])]) {
      const core = new Core({ conf: of }).tick(40);
      core.raft.campaign();
      expect([core.role, core.take()]).toEqual(["follower", []]);
    }
  });

  test("makes a learner forget a silent leader, until that leader's next message (M11)", () => {
    const core = new Core({ conf: conf([2, 3], { learners: [1] }) }).step(2, heartbeat(1));
    const leader = (): unknown => core.raft.status().leader;
    const known = leader();
    expect(known).toBeDefined();
    core.tick(40);
    expect(leader()).toBeUndefined();
    core.step(2, heartbeat(1));
    expect(leader()).toBe(known);
  });

  test("starts no campaign while a snapshot is being installed (E3, N12)", () => {
    const core = new Core().step(2, install(1, [5, 1]));
    core.tick(40);
    expect(core.role).toBe("follower");
    core.sync();
    core.tick(1);
    expect(core.role).toBe("preCandidate");
  });

  test("is reset by snapshot chunks, but only from the leader (N13)", () => {
    const core = new Core().step(2, heartbeat(1)).tick(9);
    core.raft.leaderContact(m(3));
    core.raft.leaderContact(m(2));
    expect(core.tick(9).role).toBe("follower");
    core.raft.leaderContact(m(3));
    expect(core.tick(1).role).toBe("preCandidate");
  });
});

describe("a vote", () => {
  test("is persisted before the response is sent (E5)", () => {
    const core = new Core().step(2, vote(1, [0, 0]));
    expect(core.take()).toEqual([]);
    const batch = core.begin()!;
    expect(batch.hardState).toMatchObject({ term: 1, votedFor: m(2) });
    expect(core.take()).toEqual([]);
    core.finish();
    expect(core.take()).toEqual([{ to: m(2), message: voted(1, true) }]);
  });

  test("is not sent before it is persisted, even for a duplicate request (E5)", () => {
    const core = new Core().step(2, vote(1, [0, 0]));
    core.take();
    core.begin();
    core.step(2, vote(1, [0, 0]));
    expect(core.take()).toEqual([]);
    expect(core.begin()).toBeUndefined();
    core.finish();
    expect(only(core.take(), "voteResponse").map(({ message }) => message.granted)).toEqual([true, true]);
  });

  test("is granted once per term (E5)", () => {
    const core = new Core().step(2, vote(1, [0, 0])).step(3, vote(1, [0, 0]));
    expect(only(core.sync(), "voteResponse").map(({ to, message }) => [to, message.granted])).toEqual([
      [2, true],
      [3, false],
    ]);
  });

  test("request with a higher term updates the term, even if it is rejected (T5)", () => {
    const core = new Core({ log: [1, 1], votedFor: 1 }).step(2, vote(4, [1, 1]));
    expect(only(core.sync(), "voteResponse")[0]!.message).toMatchObject({ granted: false, term: 4 });
    expect(core.raft.status()).toMatchObject({ term: 4, votedFor: undefined });
  });

  test("is granted by a learner, and by a member without a configuration (B26, E13)", () => {
    for (const of of [conf([2, 3], { learners: [1] }), conf([])]) {
      const core = new Core({ conf: of }).step(2, vote(1, [0, 0]));
      expect(only(core.sync(), "voteResponse")[0]!.message.granted).toBe(true);
    }
  });

  test("from a learner that missed its promotion keeps the group available (B26)", () => {
    const group = new Group({ voters: 2, learners: 1 });
    group.elect(1);
    const promoted = m(3);
    group.blocked.add("1>3");
    group.change(1, { steps: [{ action: "addVoter", id: promoted }] });
    group.until(() => group.node(2).raft.conf.voters.includes(promoted), "member 2 knows");
    expect(group.node(2).raft.conf.voters).toContain(promoted);
    expect(group.node(3).raft.conf.learners).toContain(promoted);
    group.crash(1);
    group.until(() => group.leader() !== undefined, "member 2 leads with the learner's vote");
    expect(group.leader()!.id).toBe(m(2));
  });

  test("is kept when stepping down within a term (E9, B14)", () => {
    const core = candidate(new Core());
    core.sync();
    core.step(3, append(1, [0, 0], [1]));
    expect(core.raft.status()).toMatchObject({ role: "follower", leader: m(3), votedFor: m(1) });
    core.raft.forgetLeader();
    core.step(2, vote(1, [5, 0]));
    expect(only(core.sync(), "voteResponse")[0]!.message.granted).toBe(false);
  });
});

describe("winning", () => {
  test("a candidate votes for itself in a new term, and requests votes once from both halves (E4)", () => {
    const core = candidate(new Core({ conf: conf([1, 2, 4], { votersOutgoing: [1, 2, 3], learners: [5] }) }));
    expect(only(core.sync(), "requestVote").map(({ to }) => to)).toEqual([2, 4, 3]);
    expect(core.raft.status()).toMatchObject({ term: 1, votedFor: m(1), leader: undefined });
  });

  test("a candidate does not win before its own vote is durable (E6, B01)", () => {
    const core = candidate(new Core());
    core.take();
    core.begin();
    core.step(2, voted(1, true)).step(3, voted(1, true));
    expect(core.role).toBe("candidate");
    expect(only(core.take(), "append")).toEqual([]);
    core.finish();
    expect(core.role).toBe("leader");
  });

  test("a vote request waits until the log and the term are on disk (E14)", () => {
    const core = candidate(new Core({ log: [1], term: 1 }).step(2, append(1, [1, 1], [1])));
    expect(only(core.take(), "requestVote")).toEqual([]);
    core.begin();
    expect(only(core.take(), "requestVote")).toEqual([]);
    core.finish();
    expect(only(core.take(), "requestVote").map(({ message }) => message.lastIndex)).toEqual([2, 2]);
  });

  test("only a member's first response counts, and only of the requested kind (E7)", () => {
    const core = new Core({ conf: conf([1, 2, 3, 4, 5]) });
    core.raft.campaign();
    core.step(2, voted(1, true, "preVoteResponse")).step(2, voted(1, true, "preVoteResponse"));
    expect(core.role).toBe("preCandidate");
    core.step(3, voted(1, true, "preVoteResponse"));
    expect(core.role).toBe("candidate");
    core.sync();
    core.step(2, voted(1, true, "preVoteResponse")).step(3, voted(1, true, "preVoteResponse"));
    core.step(4, voted(1, false)).step(4, voted(1, true)).step(2, voted(1, true));
    expect(core.role).toBe("candidate");
    core.step(3, voted(1, true));
    expect(core.role).toBe("leader");
  });

  test("a rejected candidate becomes a follower in the same term, and keeps its vote (E8)", () => {
    const core = candidate(new Core());
    core.step(2, voted(1, false)).step(3, voted(1, false));
    expect(core.raft.status()).toMatchObject({ role: "follower", term: 1, votedFor: m(1), leader: undefined });
  });

  test("a response from a higher term is not a grant (B18)", () => {
    const core = candidate(new Core({ conf: conf([1, 2, 3, 4, 5]) }));
    core.sync();
    core.step(2, voted(9, true));
    expect(core.raft.status()).toMatchObject({ role: "follower", term: 9, votedFor: undefined });
    core.step(3, voted(1, true)).step(4, voted(1, true));
    expect(core.role).toBe("follower");
  });

  test("a sole voter becomes leader as soon as its own vote is durable (E10)", () => {
    const core = new Core({ conf: conf([1]) });
    core.raft.campaign();
    expect(core.role).toBe("candidate");
    core.begin();
    core.finish();
    expect(core.role).toBe("leader");
  });

  test("a new leader probes all members from its last index, and appends an empty entry (E12)", () => {
    const core = candidate(new Core({ log: [1, 1], commit: 2 }));
    core.sync();
    core.step(2, voted(2, true));
    const { progress, lastIndex } = core.raft.status();
    expect(lastIndex).toBe(3);
    expect(progress.map(({ match, next, state }) => [match, next, state])).toEqual([
      [2, 3, "probe"],
      [0, 3, "probe"],
      [0, 3, "probe"],
    ]);
    const [first] = only(core.take(), "append");
    expect(first!.message).toMatchObject({ prevIndex: 2, prevTerm: 1, entries: [{ index: 3, term: 2, data: EMPTY }] });
  });

  test("the first append is sent while the leader's own write is in flight (Q1)", () => {
    const core = candidate(new Core());
    core.sync();
    core.step(2, voted(1, true));
    expect(only(core.take(), "append").length).toBe(2);
    expect(core.raft.status().persistedIndex).toBe(0);
    expect(core.begin()!.entries.length).toBe(1);
  });
});

describe("pre-vote", () => {
  test("a quorum of grants starts the real campaign, and late grants are ignored (P2, P3)", () => {
    const core = candidate(new Core());
    expect(core.term).toBe(1);
    core.step(3, voted(1, true, "preVoteResponse"));
    expect([core.role, core.term]).toEqual(["candidate", 1]);
  });

  test("records nothing, so several may be granted (P2)", () => {
    const core = new Core().step(2, preVote(1, [0, 0])).step(3, preVote(1, [0, 0]));
    expect(only(core.take(), "preVoteResponse").map(({ message }) => [message.granted, message.term])).toEqual([
      [true, 1],
      [true, 1],
    ]);
    expect(core.raft.status()).toMatchObject({ term: 0, votedFor: undefined });
    expect(core.begin()).toBeUndefined();
  });

  test("the term of a pre-vote request or grant is not adopted (T3)", () => {
    const core = new Core().step(2, preVote(8, [0, 0])).step(2, voted(8, true, "preVoteResponse"));
    expect(core.term).toBe(0);
  });

  test("the term of a rejection is adopted (T4, B31)", () => {
    const core = new Core();
    core.raft.campaign();
    core.step(2, voted(8, false, "preVoteResponse"));
    expect(core.raft.status()).toMatchObject({ role: "follower", term: 8 });
  });

  test("a stale pre-vote is rejected with the voter's term (T7, B31)", () => {
    const core = new Core({ term: 8 }).step(2, preVote(3, [0, 0]));
    expect(only(core.sync(), "preVoteResponse")[0]!.message).toMatchObject({ granted: false, term: 8 });
  });

  test("elects a leader when the longest log has a low term and a short log a high term (B31)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.isolate(3);
    for (let i = 0; i < 5; i++) group.propose(1);
    group.settle();
    group.crash(1);
    // Member 3 is forced into higher terms behind its partition. Member 2 has the longer log.
    group.heal();
    for (let i = 0; i < 3; i++) {
      group.act(3, (raft) => raft.step(m(2), voted(10 + i, false, "preVoteResponse")));
    }
    expect(group.node(3).raft.status().term).toBe(12);
    group.until(() => group.leader()?.id === m(2), "member 2 leads");
  });

  test("one of two simultaneous pre-candidates yields, and the other wins without another timeout", () => {
    const group = new Group({ voters: 3 });
    group.elect(3);
    group.crash(3);
    const before = group.node(1).raft.status().term;
    for (const n of [1, 2]) group.act(n, (raft) => raft.forgetLeader());
    for (const n of [1, 2]) group.act(n, (raft) => raft.campaign());
    group.settle();
    expect(group.leader()?.raft.status()).toMatchObject({ id: m(1), term: before + 1 });
  });

  test.each([
    ["a lower id with the same log", 1, [1, 1], "follower"],
    ["a higher id with the same log", 3, [1, 1], "candidate"],
    ["a higher id with a longer log", 3, [2, 1], "follower"],
    ["a lower id with a shorter log", 1, [0, 0], "candidate"],
  ] as const)("a pre-candidate that gets a pre-vote request from %s", (_, rival, last, role) => {
    const core = new Core({ id: 2, log: [1] });
    core.raft.campaign();
    core.step(rival, preVote(2, last)).step(4 - rival, voted(2, true, "preVoteResponse"));
    expect(core.role).toBe(role);
  });

  test("a pre-candidate that yields retries on schedule, so an unelectable rival delays nothing (E1)", () => {
    const core = new Core({ id: 2 });
    core.raft.campaign();
    core.tick(9).step(1, preVote(1, [0, 0]));
    expect(core.role).toBe("follower");
    expect(core.tick().role).toBe("preCandidate");
  });

  test("a response to an earlier term's pre-vote does not count (E7)", () => {
    const core = new Core({ term: 4 });
    core.raft.campaign();
    core.step(2, voted(4, true, "preVoteResponse"));
    expect(core.role).toBe("preCandidate");
  });
});

describe("a healthy leader (E11)", () => {
  test("keeps its followers' votes and their terms (T2)", () => {
    const core = new Core({ term: 1 }).step(2, heartbeat(1)).tick(9);
    core.take();
    core.step(3, vote(5, [9, 4])).step(3, preVote(5, [9, 4]));
    expect([core.term, core.take()]).toEqual([1, []]);
    core.step(3, vote(5, [9, 4], { transfer: true }));
    expect(core.term).toBe(5);
  });

  test("is abandoned after an election timeout of silence", () => {
    const core = new Core({ term: 1, config: { electionTimeout: () => 19 } }).step(2, heartbeat(1)).tick(10);
    core.step(3, preVote(2, [9, 1]));
    expect(only(core.take(), "preVoteResponse")[0]!.message.granted).toBe(true);
  });

  test("is not deposed by a vote request that it receives itself", () => {
    const core = leader();
    core.step(3, vote(9, [9, 8]));
    expect([core.role, core.term]).toEqual(["leader", 1]);
  });

  test("forgetLeader lets a follower vote at once, until the leader's next message", () => {
    const core = new Core({ term: 1 }).step(2, heartbeat(1));
    core.raft.forgetLeader();
    core.step(3, preVote(2, [9, 1]));
    expect(only(core.take(), "preVoteResponse")[0]!.message.granted).toBe(true);
    core.step(2, heartbeat(1)).step(3, preVote(2, [9, 1]));
    expect(only(core.take(), "preVoteResponse")).toEqual([]);
  });
});

describe("check-quorum", () => {
  test("a leader without responses from a quorum steps down within two timeouts, and stops sending (C1, C4)", () => {
    const core = leader();
    core.tick(20);
    expect(core.raft.status()).toMatchObject({ role: "follower", term: 1, leader: undefined });
    core.take();
    expect(only(core.tick(5).take(), "heartbeat")).toEqual([]);
  });

  test("any response from one other voter of three keeps the leader (C2)", () => {
    const core = leader();
    for (let i = 0; i < 5; i++) core.step(2, beat(1)).tick(10);
    expect(core.role).toBe("leader");
  });

  test("responses from learners do not count (B30, C2)", () => {
    const core = leader({ conf: conf([1, 2, 3], { learners: [4, 5] }) });
    for (let i = 0; i < 5; i++) core.step(4, beat(1)).step(5, beat(1)).tick(4);
    expect(core.role).toBe("follower");
  });

  test("a sole voter stays leader without responses", () => {
    const core = leader({ conf: conf([1]) });
    expect(core.tick(100).role).toBe("leader");
  });
});

describe("terms", () => {
  test.each([
    ["append", append(3, [0, 0], [3])],
    ["heartbeat", heartbeat(3)],
  ])("a stale %s is rejected with the current term, and has no other effect (T6)", (_, message) => {
    const core = new Core({ term: 8 }).step(2, message);
    expect(core.sync()).toEqual([{ to: m(2), message: refused(8, 0, 0, [0, 0]) }]);
    expect(core.raft.status()).toMatchObject({ term: 8, leader: undefined, lastIndex: 0 });
  });

  test("a rejection with a higher term makes a stale leader step down (T6)", () => {
    const core = leader();
    core.step(2, refused(8, 0, 0, [0, 0]));
    expect(core.raft.status()).toMatchObject({ role: "follower", term: 8, votedFor: undefined, leader: undefined });
  });

  test("only a leader's messages set the leader (T5)", () => {
    expect(new Core().step(2, heartbeat(3)).raft.status().leader).toBe(m(2));
    expect(new Core().step(2, ok(3, 0, 0)).raft.status()).toMatchObject({ term: 3, leader: undefined });
  });

  test.each([
    ["requestVote", vote(1, [9, 0])],
    ["voteResponse", voted(1, true)],
    ["appendResponse", ok(1, 1, 1)],
    ["heartbeatResponse", beat(1)],
    ["installSnapshot", install(1, [9, 1])],
    ["timeoutNow", { kind: "timeoutNow", term: term(1), lastIndex: at(0), lastTerm: term(0) } as const],
  ])("a stale %s is dropped", (_, message) => {
    const core = new Core({ term: 2 }).step(2, message);
    expect([core.sync(), core.raft.status().commit, core.role]).toEqual([[], 0, "follower"]);
  });

  test("two leaders in one term stop the node (T8, V6)", () => {
    expect(() => leader().step(2, heartbeat(1))).toThrow("T8");
    expect(() => new Core().step(2, heartbeat(1)).step(3, heartbeat(1))).toThrow("T8");
  });

  test("responses from non-members are dropped, but their vote requests are not (T10)", () => {
    const core = leader();
    core.take();
    core.step(9, ok(1, 1, 1)).step(9, beat(1));
    expect(core.take()).toEqual([]);
    const voter = new Core().step(9, vote(1, [0, 0]));
    expect(only(voter.sync(), "voteResponse")[0]!.to).toBe(9);
  });

  test("the same inputs give the same outputs (T9, O12)", () => {
    const all = (): unknown[] => {
      const core = leader({ log: [1, 1, 2] });
      core.raft.propose([{ ref: 1, data: EMPTY }]);
      return [core.settle(), core.tick(3).take(), core.raft.status()];
    };
    expect(all()).toEqual(all());
  });

  test("a message that no member can have sent changes nothing (J7)", () => {
    const core = new Core({ term: 1 });
    const before = core.raft.status();
    core.step(2, { ...append(5, [0, 0], []), entries: [entry(3, 5)] });
    core.step(2, vote(5, [1, 5])).step(2, install(5, [3, 1], conf([1], { learners: [1] })));
    core.step(1, heartbeat(9)); // from itself
    expect(core.raft.status()).toEqual(before);
    expect(core.take()).toEqual([]);
  });
});

describe("the commit index in vote messages (M13)", () => {
  test("is adopted if the log has that exact entry", () => {
    const core = new Core({ log: [1, 1, 2], commit: 1 });
    core.step(2, preVote(3, [3, 2], { commit: at(2), commitTerm: term(1) }));
    expect(core.raft.status().commit).toBe(2);
    core.step(2, voted(1, false, "voteResponse", [3, 1]));
    expect(core.raft.status().commit).toBe(2);
    core.step(2, voted(2, false, "voteResponse", [3, 2]));
    expect(core.raft.status().commit).toBe(3);
  });

  test("makes a candidate step down if it reveals an unapplied configuration change (B25)", () => {
    const change = encodeConfChange({ steps: [{ action: "addVoter", id: m(4) }], transition: "auto", context: EMPTY });
    const entries = [entry(1, 1), { index: at(2), term: term(1), kind: "confChange" as const, data: change }];
    const core = candidate(new Core({ entries, commit: 1, applied: 1 }));
    core.sync();
    core.step(2, voted(2, true, "voteResponse", [2, 1])).step(3, voted(2, true, "voteResponse", [2, 1]));
    expect(core.raft.status()).toMatchObject({ role: "follower", commit: 2 });
    core.tick(40);
    expect(core.role).toBe("follower");
    core.take();
    core.raft.applyConfChange(at(2), { steps: [{ action: "addVoter", id: m(4) }], transition: "auto", context: EMPTY });
    core.raft.applied(at(2));
    expect(core.tick(1).role).toBe("preCandidate");
  });
});

/**
 * A candidate loses power, forgets its last entry and its term, and requests votes in the same term again. A vote for
 * its first request arrives late. Before E14, it won with this vote, and a committed entry was lost. Found by `npm run
 * test:model`.
 */
describe("a late vote cannot elect a leader that lacks a committed entry (E14, B54)", () => {
  /** Delivers the newest message of this kind. A member that follows E14 may not have sent it. */
  const pass = (group: Group, from: number, to: number, kind: Message["kind"]): void => {
    const at = group.network.findLastIndex(
      (packet) => packet.from === m(from) && packet.to === m(to) && packet.message.kind === kind,
    );
    if (at >= 0) group.deliver(at);
  };
  const ask = (group: Group, from: number, to: number): void => {
    pass(group, from, to, "requestPreVote");
    pass(group, to, from, "preVoteResponse");
  };
  const write = (group: Group, n: number): void => group.completeWrite(group.node(n));

  /**
   * Member 1 leads. Its entry is on the disk of member 2, but only in the memory of member 3. Then the leader goes
   * silent.
   */
  const setUp = (voters: number): Group => {
    const group = new Group({ voters, manual: true });
    group.elect(1);
    group.propose(1, "precious");
    pass(group, 1, 2, "append");
    pass(group, 1, 3, "append");
    write(group, 1);
    write(group, 2);
    pass(group, 2, 1, "appendResponse");
    for (let n = 2; n <= voters; n++) group.act(n, (raft) => raft.forgetLeader());
    return group;
  };

  test("among five members", () => {
    const group = setUp(5);
    // Member 3 requests votes, and member 2 starts to persist its vote.
    group.act(3, (raft) => raft.campaign());
    ask(group, 3, 2);
    ask(group, 3, 5);
    pass(group, 3, 2, "requestVote");
    group.crash(3);
    group.lose(({ from, to }) => from === m(3) || to === m(3));
    group.restart(3);
    group.act(3, (raft) => raft.campaign());
    ask(group, 3, 4);
    ask(group, 3, 5);
    // Only now does the entry reach a third disk, so it is committed.
    pass(group, 1, 4, "append");
    write(group, 4);
    pass(group, 4, 1, "appendResponse");
    expect(group.node(1).raft.status().commit).toBe(3);
    write(group, 3);
    pass(group, 3, 5, "requestVote");
    write(group, 5);
    pass(group, 5, 3, "voteResponse");
    // The vote for the first request.
    write(group, 2);
    pass(group, 2, 3, "voteResponse");
    // The oracle throws if a leader lacks a committed entry (O3).
    group.until(() => group.leader() !== undefined && group.network.length === 0, "the group goes on");
    expect(group.leader()!.machine.applied).toBeGreaterThanOrEqual(3);
  });

  test("among three members, with a response to an old pre-vote", () => {
    const group = setUp(3);
    expect(group.node(1).raft.status().commit).toBe(3);
    // Member 3 campaigns twice. One request is still in flight when member 3 loses power.
    group.act(3, (raft) => raft.campaign());
    group.act(3, (raft) => raft.campaign());
    ask(group, 3, 2);
    pass(group, 3, 2, "requestVote");
    group.crash(3);
    group.lose(({ to }) => to === m(3));
    group.restart(3);
    group.act(3, (raft) => raft.campaign());
    group.deliver(group.network.findIndex(({ to, message }) => to === m(2) && message.kind === "requestPreVote"));
    pass(group, 2, 3, "preVoteResponse");
    write(group, 3);
    // The vote for the request from before the crash.
    write(group, 2);
    pass(group, 2, 3, "voteResponse");
    group.until(() => group.leader() !== undefined && group.network.length === 0, "the group goes on");
    expect(group.leader()!.machine.applied).toBeGreaterThanOrEqual(3);
  });
});
