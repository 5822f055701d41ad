/** Log replication: appends, rejection hints, flow control, commits and proposals (thesis 3.5; rules A, F, U, W, Q). */
import { describe, expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { term } from "../../../src/base/ids.ts";
import { entryBytes } from "../../../src/raft/log.ts";
import type { Outgoing } from "../../../src/raft/message.ts";
import type { Hold } from "../../../src/raft/ready.ts";
import {
  acknowledgeAll,
  append,
  at,
  beat,
  Core,
  type CoreOptions,
  conf,
  entry,
  heartbeat,
  leader,
  m,
  ok,
  only,
  refused,
  vote,
} from "./core.ts";
import { Group } from "./group.ts";

const put = (ref: number, size = 3): { ref: number; data: Uint8Array } => ({
  ref,
  data: new Uint8Array(size).fill(97),
});

function appends(said: readonly Outgoing[], to: number): { prev: number; entries: number[]; commit: number }[] {
  return only(said, "append")
    .filter((one) => one.to === to)
    .map(({ message: { prevIndex, entries, commit } }) => ({
      prev: prevIndex,
      entries: entries.map(({ index }) => index),
      commit,
    }));
}

describe("a follower's response to an append", () => {
  /** Log of terms 1 1 2 2 (indexes 1 to 4), committed up to 1; the leader's term is 4. */
  const CASES: readonly [string, ReturnType<typeof append>, string, readonly number[], number][] = [
    ["A3: the next entries", append(4, [4, 2], [4, 4]), "ok 6", [1, 1, 2, 2, 4, 4], 1],
    ["A4: what is there already cuts nothing", append(4, [1, 1], [1]), "ok 2", [1, 1, 2, 2], 1],
    [
      "A4, A5: an empty append acknowledges what it proves, not the local end",
      append(4, [2, 1], []),
      "ok 2",
      [1, 1, 2, 2],
      1,
    ],
    ["A3: cuts from the first entry of another term", append(4, [2, 1], [2, 4]), "ok 4", [1, 1, 2, 4], 1],
    ["A3: cuts everything behind it", append(4, [2, 1], [4]), "ok 3", [1, 1, 4], 1],
    ["A2: below the commit, without adding anything", append(4, [0, 0], [1, 3, 3]), "ok 1", [1, 1, 2, 2], 1],
    ["A6: commits what the message proves", append(4, [1, 1], [1], { commit: at(9) }), "ok 2", [1, 1, 2, 2], 2],
    ["A6: commits what the leader says", append(4, [4, 2], [4], { commit: at(3) }), "ok 5", [1, 1, 2, 2, 4], 3],
    ["A7: too far: hints at the end of its log", append(4, [9, 4], [4]), "refused 9 hint 4@2", [1, 1, 2, 2], 1],
    [
      "A7: another term: hints below the run that is too new",
      append(4, [4, 1], [4]),
      "refused 4 hint 2@1",
      [1, 1, 2, 2],
      1,
    ],
    [
      "A7: a later term there: hints at the entry itself",
      append(4, [3, 3], [4]),
      "refused 3 hint 3@2",
      [1, 1, 2, 2],
      1,
    ],
  ];
  test.each(CASES)("%s", (_, message, expected, terms, commit) => {
    const core = new Core({ log: [1, 1, 2, 2], commit: 1 }).step(2, message);
    const [{ message: response }] = only(core.sync(), "appendResponse") as [
      ReturnType<typeof only<"appendResponse">>[0],
    ];
    const what = response.rejected
      ? `refused ${response.index} hint ${response.hintIndex}@${response.hintTerm}`
      : `ok ${response.index}`;
    expect(what).toBe(expected);
    expect(response).toMatchObject({ term: 4, session: 1 });
    const status = core.raft.status();
    expect(Array.from({ length: status.lastIndex }, (_, i) => core.raft.termAt(at(i + 1)))).toEqual(terms);
    expect(status.commit).toBe(commit);
  });

  test("B20: a tail of a dead leader is not committed", () => {
    const core = new Core({ log: [1, 1, 2, 2], commit: 1 }).step(2, append(4, [2, 1], [], { commit: at(4) }));
    expect(core.raft.status()).toMatchObject({ lastIndex: 4, commit: 2 });
  });

  test("A18: a new commit index gets no response, but the same append does if it comes again", () => {
    const core = new Core({ log: [1, 1, 2, 2], commit: 1 });
    const update = append(4, [2, 1], [], { commit: at(4) });
    expect(only(core.step(2, update).sync(), "appendResponse")).toEqual([]);
    const [again] = only(core.step(2, update).sync(), "appendResponse");
    expect(again?.message).toMatchObject({ index: 2, rejected: false });
  });

  test.each([
    ["an entry before the message", append(4, [2, 1], [3])],
    ["an entry in the message", append(4, [1, 1], [1, 3])],
    ["the last committed entry", append(4, [3, 3], [3])],
  ])("a leader that lacks a committed entry stops the node: %s (A3)", (_, message) => {
    expect(() => new Core({ log: [1, 2, 2, 2], commit: 3 }).step(2, message)).toThrow("A3");
  });

  test("compacted entries are not a conflict (B22, A2)", () => {
    const core = new Core({ base: [5, 2], log: [2, 2], commit: 6 }).step(2, append(2, [3, 1], [2, 2, 2]));
    expect(only(core.sync(), "appendResponse")[0]!.message).toMatchObject({ rejected: false, index: 6 });
    expect(core.raft.status().lastIndex).toBe(7);
  });

  test("the log's base is a match point (K2)", () => {
    const core = new Core({ base: [5, 2] }).step(2, append(3, [5, 2], [3]));
    expect(only(core.sync(), "appendResponse")[0]!.message).toMatchObject({ rejected: false, index: 6 });
  });

  test("is sent only after the write that persists the entries (V10)", () => {
    const core = new Core().step(2, append(1, [0, 0], [1]));
    expect(only(core.take(), "appendResponse")).toEqual([]);
    const first = core.begin()!;
    core.step(2, append(1, [1, 1], [1]));
    expect(first.messagesAfter.map(({ message }) => message)).toEqual([ok(1, 1, 1)]);
    expect(core.begin()!.messagesAfter.map(({ message }) => message)).toEqual([ok(1, 2, 1)]);
  });

  test("a batch sends only its highest acknowledgement, and a rejection keeps its position (Q3)", () => {
    const core = new Core();
    core
      .step(2, append(1, [0, 0], [1]))
      .step(2, append(1, [1, 1], [1, 1]))
      .step(2, append(1, [9, 1], []));
    core.step(2, append(1, [3, 1], [1]));
    const said = only(core.sync(), "appendResponse").map(
      ({ message }) => `${message.rejected ? "no" : "ok"} ${message.index}`,
    );
    expect(said).toEqual(["ok 3", "no 9", "ok 4"]);
  });

  test("an acknowledgement is withdrawn if the same write truncates its entries (V10)", () => {
    const core = new Core({ log: [1], commit: 1 }).step(2, append(2, [1, 1], [2, 2, 2]));
    core.step(3, append(3, [1, 1], [3]));
    const batch = core.begin()!;
    expect(batch.messagesAfter.map(({ to, message }) => [to, message])).toEqual([[m(3), ok(3, 2, 1)]]);
    expect(batch.entries.map(({ term: t }) => t)).toEqual([3]);
  });

  test("a heartbeat commits acknowledged entries, and a commit beyond the log stops the node (A14, B44)", () => {
    const core = new Core({ log: [1, 1] }).step(2, heartbeat(2, 2, 7));
    expect(core.raft.status().commit).toBe(2);
    // The response does not wait for the disk, although the term is not persisted yet (Q8).
    expect(only(core.take(), "heartbeatResponse")).toEqual([{ to: 2, message: beat(2, 7) }]);
    expect(() => core.step(2, heartbeat(2, 3))).toThrow("A14");
  });
});

describe("a leader's probe", () => {
  /** The probes it takes to find the match. Both logs are given as terms, and the leader's term is 9. */
  function rounds(own: readonly number[], theirs: readonly number[]): { tried: number[]; match: number } {
    const core = new Core({ log: own, commit: 0, term: 8 });
    const follower = new Core({ id: 2, log: theirs, term: 8 });
    core.raft.campaign();
    let said = core.sync();
    const tried: number[] = [];
    for (let i = 0; i < 40; i++) {
      const to2 = said.filter(({ to }) => to === m(2));
      if (to2.length === 0) break;
      for (const { message } of to2) {
        if (message.kind === "append" && message.entries.length > 0) tried.push(message.prevIndex);
        follower.step(1, message);
        // Grant the vote regardless of the follower's log, since only the search is under test.
        if (message.kind === "requestPreVote" || message.kind === "requestVote") {
          follower.sync();
          const kind = message.kind === "requestVote" ? "voteResponse" : "preVoteResponse";
          const granted = { kind, term: message.term, granted: true, commit: at(0), commitTerm: term(0) } as const;
          core.step(2, granted).step(3, granted);
        }
      }
      for (const { message } of follower.sync()) if (message.kind === "appendResponse") core.step(2, message);
      said = core.sync();
    }
    return { tried, match: core.peer(2).match };
  }

  const CASES: readonly [string, readonly number[], readonly number[], readonly number[]][] = [
    ["equal logs: at once", [1, 1], [1, 1], [2]],
    ["a shorter log: its hint is the place", [1, 1, 1, 1, 1], [1, 1], [5, 2]],
    ["an empty log", [1, 1, 1], [], [3, 0]],
    ["a longer uncommitted tail", [1, 1], [1, 1, 1, 1], [2]],
    ["A9: the leader skips its own run", [1, 3, 3, 3, 3, 5, 5, 5, 5], [1, 1, 1, 1, 1, 1, 2, 2], [9, 1]],
    ["A7: the follower skips its own run", [1, 1, 1, 4, 4], [1, 1, 1, 2, 2, 2, 2, 2, 2], [5, 3]],
    ["both skip, one trip for each differing run", [1, 1, 4, 4, 6, 6], [1, 1, 3, 3, 5, 5], [6, 4, 2]],
  ];
  test.each(CASES)("%s (A7-A9)", (_, own, theirs, tried) => {
    const found = rounds(own, theirs);
    expect(found.tried).toEqual(tried);
    expect(found.match).toBe(own.length + 1);
  });

  test("ignores stale rejections (A8)", () => {
    const core = leader();
    acknowledgeAll(core, core.settle());
    core.raft.propose([put(1)]);
    acknowledgeAll(core, core.settle());
    const before = core.peer(2);
    core.step(2, refused(1, 1, core.session(2), [0, 0]));
    expect(core.peer(2)).toEqual(before);
    core.raft.unreachable(m(2));
    core.step(2, refused(1, 1, core.session(2), [0, 0]));
    expect(core.peer(2)).toMatchObject({ state: "probe", match: 2, next: 3 });
  });

  test("a rejection while streaming falls back to the match index and probes at once (A10)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.sync();
    core.step(2, refused(1, 2, core.session(2), [1, 1]));
    expect(core.peer(2)).toMatchObject({ state: "probe", match: 1, next: 2 });
    expect(appends(core.take(), 2)).toEqual([{ prev: 1, entries: [2], commit: 1 }]);
  });

  test("no hint moves `next` to or below the match index (V6)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.sync();
    core.step(2, refused(1, 2, core.session(2), [0, 0]));
    core.sync();
    core.step(2, refused(1, 1, core.session(2), [0, 0]));
    expect(core.peer(2)).toMatchObject({ match: 1, next: 2 });
  });

  test("a member that rejects acknowledged entries is probed once per heartbeat, not in a loop (G6)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.sync();
    core.step(2, refused(1, 2, core.session(2), [0, 0]));
    core.take();
    let asked = 0;
    for (let i = 0; i < 20; i++) {
      core.step(2, refused(1, 1, core.session(2), [0, 0]));
      asked += appends(core.take(), 2).length;
    }
    expect(asked).toBe(0);
    core.step(2, beat(1));
    expect(appends(core.take(), 2).length).toBe(1);
    expect(core.peer(2).match).toBe(1);
  });
});

describe("streaming", () => {
  test("sends all proposals since the last take once, in one append (S2, F5)", () => {
    const core = leader();
    core.raft.propose([put(1), put(2)]);
    core.raft.propose([put(3)]);
    const said = core.take();
    expect(appends(said, 2)).toEqual([{ prev: 1, entries: [2, 3, 4], commit: 1 }]);
    core.raft.propose([put(4)]);
    expect(appends(core.take(), 2)).toEqual([{ prev: 4, entries: [5], commit: 1 }]);
  });

  test("splits messages at their size limit, and one entry always fits (F5)", () => {
    const size = entryBytes(entry(1, 1, "aaa"));
    const core = leader({ config: { maxMessageBytes: size * 2, inflightBytesMax: 10_000 } });
    core.raft.propose([put(1), put(2), put(3), put(4, 500)]);
    expect(appends(core.take(), 2).map(({ entries }) => entries)).toEqual([[2, 3], [4], [5]]);
  });

  test("limits the messages in flight (F1)", () => {
    const core = leader({ config: { inflightCountMax: 2 } });
    for (let i = 1; i <= 4; i++) {
      core.raft.propose([put(i)]);
      core.take();
    }
    expect(core.peer(2).next).toBe(4);
    core.step(2, ok(1, 2, core.session(2)));
    expect(appends(core.take(), 2)).toEqual([{ prev: 3, entries: [4, 5], commit: 1 }]);
  });

  test("limits the bytes in flight (F1)", () => {
    const core = leader({ config: { maxMessageBytes: 200, inflightBytesMax: 200 } });
    core.raft.propose([put(1, 150), put(2, 150), put(3, 10)]);
    expect(appends(core.take(), 2).map(({ entries }) => entries)).toEqual([[2], [3]]);
    core.step(2, ok(1, 3, core.session(2)));
    expect(appends(core.take(), 2)).toMatchObject([{ prev: 3, entries: [4] }]);
  });

  test("a heartbeat response drains a full window whose messages were all lost (B40, F2)", () => {
    const core = leader({ config: { inflightCountMax: 2 } });
    for (let i = 1; i <= 4; i++) {
      core.raft.propose([put(i)]);
      core.take();
    }
    core.step(2, beat(1));
    expect(appends(core.take(), 2)).toEqual([{ prev: 3, entries: [], commit: 1 }]);
    core.step(2, refused(1, 3, core.session(2), [1, 1]));
    expect(appends(core.take(), 2)).toEqual([{ prev: 1, entries: [2, 3, 4, 5], commit: 1 }]);
  });

  test("a caught-up member returns from probing to streaming while idle (B40, F3)", () => {
    const core = leader();
    core.raft.unreachable(m(2));
    expect(core.peer(2).state).toBe("probe");
    expect(core.sync()).toEqual([]);
    core.step(2, beat(1));
    expect(appends(core.take(), 2)).toEqual([{ prev: 1, entries: [], commit: 1 }]);
    core.step(2, ok(1, 1, core.session(2)));
    expect(core.peer(2).state).toBe("replicate");
  });

  test("resends lost trailing entries without a new proposal (B40)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.propose(1, "lost");
    group.lose();
    group.until(() => group.node(3).raft.status().commit === group.node(1).raft.status().lastIndex, "3 has it");
  });

  test("learns of a lost acknowledgement, although a new commit index gets no response (A18)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.blocked.add(`${m(3)}>${m(1)}`);
    group.propose(1, "a");
    group.settle();
    group.heal();
    const { raft } = group.node(1);
    const matchOfThird = () => raft.status().progress.find(({ id }) => id === m(3))?.match;
    expect([group.node(3).raft.status().commit, matchOfThird()]).toEqual([3, 2]);
    group.until(() => matchOfThird() === 3, "the leader knows that 3 has the entry");
  });

  test("sends only one probe until there is a response", () => {
    const core = leader();
    core.raft.unreachable(m(2));
    core.step(2, beat(1));
    core.raft.propose([put(1)]);
    expect(appends(core.take(), 2).length).toBe(1);
    core.raft.propose([put(2)]);
    expect(appends(core.take(), 2)).toEqual([]);
  });

  test("unreachable affects neither the match index nor a snapshot, and a follower ignores it (F4)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.sync();
    core.raft.unreachable(m(2));
    core.raft.unreachable(m(9));
    expect(core.peer(2)).toMatchObject({ state: "probe", match: 1, next: 2 });
    new Core().raft.unreachable(m(2));
  });

  test("ignores responses from an earlier session (B24, A12)", () => {
    const core = leader();
    const old = core.session(2);
    core.step(2, ok(1, 1, old - 100)).step(2, ok(1, 1, old + 100));
    const before = core.peer(2);
    core.raft.propose([put(1)]);
    core.sync();
    core
      .step(2, ok(1, 2, 0))
      .step(2, ok(1, 2, old + 100))
      .step(2, refused(1, 2, old + 100, [0, 0]));
    expect(core.peer(2)).toMatchObject({ match: before.match, state: "replicate" });
    core.step(2, ok(1, 2, old));
    expect(core.peer(2).match).toBe(2);
  });

  test("ignores an acknowledgement of entries that were never sent", () => {
    const core = leader().step(2, ok(1, 99, 1));
    expect(core.peer(2).match).toBe(1);
  });
});

describe("commit", () => {
  test("needs a quorum, for an entry of the current term (A13)", () => {
    const core = leader({ conf: conf([1, 2, 3, 4, 5]) });
    core.raft.propose([put(1)]);
    core.settle();
    core.step(2, ok(1, 2, core.session(2)));
    expect(core.raft.status().commit).toBe(1);
    core.step(3, ok(1, 2, core.session(3)));
    expect(core.raft.status().commit).toBe(2);
  });

  test("covers older terms only through an entry of the current term (Raft paper 5.4.2; A13)", () => {
    const core = new Core({ log: [1, 2], term: 3 });
    core.raft.campaign();
    for (const kind of ["preVoteResponse", "voteResponse"] as const) {
      core.sync();
      core.step(2, { kind, term: term(4), granted: true, commit: at(0), commitTerm: term(0) });
    }
    core.recordSessions(core.sync());
    core.step(2, ok(4, 2, core.session(2)));
    expect(core.raft.status()).toMatchObject({ role: "leader", commit: 0 });
    core.step(2, ok(4, 3, core.session(2)));
    expect(core.raft.status().commit).toBe(3);
  });

  test("counts the leader's own copy only once it is durable (A15, B09)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.take();
    core.begin();
    core.step(2, ok(1, 2, core.session(2)));
    expect(core.raft.status().commit).toBe(1);
    core.finish();
    expect(core.raft.status().commit).toBe(2);
  });

  test("an entry committed by the others is applied once the leader's own write is done (Q1, W10)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.take();
    core.begin();
    core.step(2, ok(1, 2, core.session(2))).step(3, ok(1, 2, core.session(3)));
    core.take();
    expect([core.raft.status().commit, core.committed]).toEqual([2, []]);
    core.finish();
    core.take();
    expect(core.committed.map(({ index }) => index)).toEqual([2]);
  });

  test("a new commit index is sent once, piggybacked on entries if there are any (A16)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.settle();
    core.step(2, ok(1, 2, core.session(2)));
    expect(appends(core.take(), 2)).toEqual([{ prev: 2, entries: [], commit: 2 }]);
    expect(appends(core.take(), 2)).toEqual([]);
    core.raft.propose([put(2)]);
    core.step(2, ok(1, 2, core.session(2)));
    expect(appends(core.take(), 2)).toEqual([{ prev: 2, entries: [3], commit: 2 }]);
  });

  test("a heartbeat's commit index is capped at the follower's match index (A14)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.settle();
    core.step(2, ok(1, 2, core.session(2)));
    core.take();
    const told = only(core.tick().take(), "heartbeat").map(({ to, message }) => [to, message.commit]);
    expect(told).toEqual([
      [2, 2],
      [3, 1],
    ]);
  });
});

describe("applying", () => {
  const handed = (core: Core): number[] => {
    core.take();
    const indexes = core.committed.map(({ index }) => index);
    core.committed = [];
    return indexes;
  };

  test("a small limit hands out entries in parts and skips none, also after a restart (B19, Q4)", () => {
    const options: CoreOptions = {
      conf: conf([1, 2]),
      log: [1, 1, 1, 1],
      commit: 4,
      applied: 1,
      config: { applyBytesMax: entryBytes(entry(1, 1)) * 2 },
    };
    const core = new Core(options);
    expect(handed(core)).toEqual([2, 3]);
    expect(handed(core)).toEqual([]);
    core.raft.applied(at(2));
    expect(handed(core)).toEqual([4]);
    core.raft.applied(at(4));
    expect(handed(core)).toEqual([]);
  });

  test("an entry above the limit is handed out alone (Q4)", () => {
    const core = new Core({ log: [1, 1], commit: 2, config: { applyBytesMax: 1 } });
    expect(handed(core)).toEqual([1]);
    core.raft.applied(at(1));
    expect(handed(core)).toEqual([2]);
  });

  test("cannot apply more than was handed out (V2)", () => {
    const core = new Core({ log: [1, 1], commit: 1 });
    core.take();
    expect(() => core.raft.applied(at(2))).toThrow("V2");
  });
});

describe("proposals", () => {
  test("each is reported once, as appended or dropped (U6)", () => {
    const core = leader();
    core.raft.propose([put(1), put(2)]);
    new Core().raft.propose([put(3)]);
    core.take();
    expect(core.placed).toEqual([
      { ref: 1, index: 2 },
      { ref: 2, index: 3 },
    ]);
    const lonely = new Core();
    lonely.raft.propose([put(3)]);
    lonely.take();
    expect(lonely.dropped).toEqual([{ ref: 3, reason: "noLeader" }]);
  });

  test("are rejected above the limit, except for a single oversized one and empty ones (U1)", () => {
    const core = leader({ config: { uncommittedBytesMax: 100 } });
    core.raft.propose([put(1, 500), put(2, 1), { ref: 3, data: EMPTY }]);
    core.take();
    expect(core.placed.map(({ ref }) => ref)).toEqual([1, 3]);
    expect(core.dropped).toEqual([{ ref: 2, reason: "busy" }]);
  });

  test("applied entries stop counting towards the limit, down to zero (U2, B41)", () => {
    const core = leader({ config: { uncommittedBytesMax: 100 } });
    for (let i = 1; i <= 50; i++) {
      core.raft.propose([put(i, 60), put(100 + i, 40)]);
      acknowledgeAll(core, core.settle());
      expect(core.raft.status().uncommittedBytes).toBe(0);
    }
    expect(core.dropped).toEqual([]);
  });

  test("neither lost leadership nor entries from before an election leak quota (U2, B41)", () => {
    const core = leader({ config: { uncommittedBytesMax: 100 } });
    core.raft.propose([put(1, 90)]);
    core.settle();
    core.step(2, heartbeat(2));
    expect(core.raft.status().uncommittedBytes).toBe(0);
    const again = leader({ log: [1, 1, 1], commit: 0 });
    expect(again.raft.status()).toMatchObject({ uncommittedBytes: 0, applied: 4 });
  });

  test("stepping down leaves the outcome of appended proposals open (B42)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    core.settle();
    core.step(2, heartbeat(2));
    core.settle();
    expect([core.placed.length, core.dropped]).toEqual([1, []]);
  });

  test("a follower forwards them in messages of limited size, and reports each response", () => {
    const core = new Core({ term: 1, config: { maxMessageBytes: 100, inflightBytesMax: 100 } }).step(2, heartbeat(1));
    core.raft.propose([put(1, 60), put(2, 60), put(3, 10)]);
    const sent = only(core.take(), "forwardPropose");
    expect(sent.map(({ to, message }) => [to, message.proposals.map(({ ref }) => ref)])).toEqual([
      [2, [1]],
      [2, [2]],
      [2, [3]],
    ]);
    core.step(2, { kind: "proposeRejected", refs: [1, 3], reason: "busy" });
    core.take();
    expect(core.dropped).toEqual([
      { ref: 1, reason: "busy" },
      { ref: 3, reason: "busy" },
    ]);
  });

  test("the leader accepts forwarded ones or gives a reason; a non-leader does not forward them again (U3, U5)", () => {
    const core = leader({ config: { uncommittedBytesMax: 10 } });
    const proposals = [1, 2].map((ref) => ({ ref, kind: "normal" as const, data: encodeUtf8("123456789") }));
    core.step(2, { kind: "forwardPropose", proposals });
    core.step(2, { kind: "forwardPropose", proposals: [{ ref: 3, kind: "confChange", data: EMPTY }] });
    const said = core.take();
    expect(core.raft.status().lastIndex).toBe(2);
    expect(core.placed).toEqual([]);
    expect(only(said, "proposeRejected").map(({ message }) => message)).toEqual([
      { kind: "proposeRejected", refs: [2], reason: "busy" },
      { kind: "proposeRejected", refs: [3], reason: "invalid" },
    ]);
    const follower = new Core({ term: 1 }).step(2, heartbeat(1)).step(3, { kind: "forwardPropose", proposals });
    const answers = only(follower.take(), "proposeRejected");
    expect(answers.map(({ to, message }) => [to, message.refs, message.reason])).toEqual([[3, [1, 2], "noLeader"]]);
  });
});

describe("a write to disk", () => {
  test("has term, vote, truncation and entries in one batch (W1-W3)", () => {
    const core = new Core({ log: [1, 1, 1], commit: 1 }).step(2, append(3, [1, 1], [3, 3], { commit: at(2) }));
    const batch = core.begin()!;
    expect(batch).toMatchObject({ seq: 1, hardState: { term: 3, votedFor: undefined, commit: 2 }, truncateFrom: 2 });
    expect(batch.entries.map(({ index, term: t }) => [index, t])).toEqual([
      [2, 3],
      [3, 3],
    ]);
  });

  test("is not started for a commit index alone, which goes with the next write (W8)", () => {
    const core = new Core({ log: [1, 1], term: 1 }).step(2, heartbeat(1, 2));
    expect(core.begin()).toBeUndefined();
    core.step(2, append(1, [2, 1], [1]));
    expect(core.begin()!.hardState.commit).toBe(2);
  });

  test("entries restored after two leader changes are durable only with their own write (B17, W5)", () => {
    const core = new Core({ log: [1], commit: 1 });
    core.step(2, append(2, [1, 1], [2])).take();
    core.begin();
    core.step(3, append(3, [1, 1], [3])).take();
    core.begin();
    core.step(2, append(4, [1, 1], [2])).take();
    core.begin();
    core.finish();
    expect(core.raft.status().persistedIndex).toBe(1);
    core.finish();
    expect(core.raft.status().persistedIndex).toBe(1);
    core.finish();
    expect(core.raft.status().persistedIndex).toBe(2);
  });

  test("a returned Ready never changes afterwards (J3)", () => {
    const core = leader();
    core.raft.propose([put(1)]);
    const first = core.raft.takeReady()!;
    const kept = structuredClone({ ...first, messages: first.messages.length });
    core.raft.readIndex(5);
    core.raft.propose([put(2)]);
    core.tick(2);
    core.step(2, heartbeat(9));
    core.raft.readIndex(6);
    core.raft.takeReady();
    expect({ ...first, messages: first.messages.length }).toEqual(kept);
  });

  test("there is nothing to take if nothing is new (S3)", () => {
    const core = leader();
    acknowledgeAll(core, core.settle());
    expect([core.raft.takeReady(), core.raft.takePersist()]).toEqual([undefined, undefined]);
    new Core().step(2, vote(1, [0, 0])).sync();
  });
});

test("held appends are sent as one with the next take that holds nothing, and heartbeats continue meanwhile", () => {
  const core = leader();
  acknowledgeAll(core, core.settle());
  core.take();
  const said: Outgoing[] = [];
  for (const ref of [1, 2, 3]) {
    core.raft.propose([put(ref)]);
    said.push(...(core.raft.takeReady("appends")?.messages ?? []));
  }
  core.tick();
  said.push(...(core.raft.takeReady("appends")?.messages ?? []));
  expect(new Set(said.map(({ message }) => message.kind))).toEqual(new Set(["heartbeat"]));
  const { lastIndex } = core.raft.status();
  const sent = appends(core.take(), 2);
  expect(sent.map(({ entries }) => entries)).toEqual([[lastIndex - 2, lastIndex - 1, lastIndex]]);
});

describe("a held commit update", () => {
  /** A leader whose last entry is committed, and whose followers do not know that yet. */
  function withUpdate(): { core: Core; last: number; held: (hold: Hold) => ReturnType<typeof appends> } {
    const core = leader();
    acknowledgeAll(core, core.settle());
    core.raft.propose([put(1)]);
    const said = core.settle();
    const last = core.raft.status().lastIndex;
    for (const to of [2, 3]) core.step(to, ok(core.term, last, only(said, "append")[0]!.message.session));
    return { core, last, held: (hold) => appends(core.raft.takeReady(hold)?.messages ?? [], 2) };
  }

  test("is sent with the next entries", () => {
    const { core, last, held } = withUpdate();
    expect(held("updates")).toEqual([]);
    expect(core.raft.holdsAppends).toBe(true);
    core.raft.propose([put(2)]);
    expect(held("updates")).toEqual([{ prev: last, entries: [last + 1], commit: last }]);
    expect(core.raft.holdsAppends).toBe(false);
  });

  test("is sent alone, once, with the next take that holds nothing", () => {
    const { core, last, held } = withUpdate();
    expect(held("updates")).toEqual([]);
    expect(held("nothing")).toEqual([{ prev: last, entries: [], commit: last }]);
    expect(core.raft.holdsAppends).toBe(false);
    expect(held("nothing")).toEqual([]);
  });

  test("is not held for the member that proposed the entry", () => {
    const core = leader();
    acknowledgeAll(core, core.settle());
    core.step(2, { kind: "forwardPropose", proposals: [{ kind: "normal", ...put(1) }] });
    const said = core.settle();
    const last = core.raft.status().lastIndex;
    for (const to of [2, 3]) core.step(to, ok(core.term, last, only(said, "append")[0]!.message.session));
    const updates = core.raft.takeReady("updates")!.messages;
    expect([appends(updates, 2), appends(updates, 3)]).toEqual([[{ prev: last, entries: [], commit: last }], []]);
    expect(core.raft.holdsAppends).toBe(true);
  });

  test("does not delay the append that a heartbeat response triggers (F2)", () => {
    const { core, last, held } = withUpdate();
    core.raft.propose([put(2)]);
    held("nothing");
    core.step(2, beat(core.term));
    expect(held("updates")).toEqual([{ prev: last + 1, entries: [], commit: last }]);
  });
});
