/** Snapshots and log compaction (thesis 5.1; rules N, K). */
import { describe, expect, test } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import {
  acknowledgeAll,
  append,
  at,
  beat,
  Core,
  conf,
  heartbeat,
  install,
  leader,
  m,
  ok,
  only,
  refused,
} from "./core.ts";
import { Group } from "./group.ts";

describe("a follower that receives a snapshot", () => {
  test("makes it the base of its log in one write, and responds afterwards (N9)", () => {
    const core = new Core({ log: [1, 1, 1] }).step(2, install(3, [9, 2], conf([1, 2]), 7));
    expect(core.take()).toEqual([]);
    expect(core.raft.installing).toEqual({ index: 9, term: 2, conf: conf([1, 2]) });
    const batch = core.begin()!;
    expect(batch).toMatchObject({
      install: { index: 9, term: 2 },
      truncateFrom: undefined,
      entries: [],
      hardState: { commit: 9 },
    });
    expect(core.raft.status().applied).toBe(0);
    core.finish();
    expect(core.take()).toEqual([{ to: m(2), message: ok(3, 9, 7) }]);
    expect(core.raft.status()).toMatchObject({
      commit: 9,
      applied: 9,
      base: { index: 9, term: 2 },
      conf: conf([1, 2]),
    });
    expect(core.raft.installing).toBeUndefined();
  });

  test("keeps its term and its vote (N9)", () => {
    const core = new Core({ term: 3, votedFor: 3 }).step(2, install(3, [9, 2]));
    core.sync();
    expect(core.raft.status()).toMatchObject({ term: 3, votedFor: m(3) });
  });

  test("discards a divergent log above it (B21, N10)", () => {
    const core = new Core({ log: [1, 1, 1, 1, 1, 1], commit: 1 }).step(2, install(5, [4, 4]));
    core.sync();
    expect(core.raft.status().lastIndex).toBe(4);
    core.step(2, append(5, [4, 4], [5]));
    expect(only(core.sync(), "appendResponse")[0]!.message).toMatchObject({ rejected: false, index: 5 });
  });

  test("responds with its commit index if the snapshot is at or below it (N6)", () => {
    const core = new Core({ log: [1, 1, 1], commit: 3, term: 1 }).step(2, install(1, [2, 1]));
    expect(core.sync()).toEqual([{ to: m(2), message: ok(1, 3, 1) }]);
  });

  test("only advances its commit index if it has the snapshot's last entry (N7)", () => {
    const core = new Core({ log: [1, 1, 1], commit: 1, term: 1 }).step(2, install(1, [2, 1]));
    expect(core.sync()).toEqual([{ to: m(2), message: ok(1, 2, 1) }]);
    expect(core.raft.status()).toMatchObject({ commit: 2, lastIndex: 3, base: { index: 0 } });
  });

  test("stops if the snapshot's term conflicts with a committed entry (N11)", () => {
    expect(() => new Core({ log: [1, 1], commit: 2 }).step(2, install(3, [2, 2]))).toThrow("N11");
  });

  test("ignores it unless it is a member there, including as outgoing or demoted voter (N8, B27)", () => {
    const outside = new Core({ id: 5 }).step(2, install(1, [9, 1]));
    expect(outside.raft.installing).toBeUndefined();
    for (const of of [
      conf([1, 2], { votersOutgoing: [1, 5] }),
      conf([1, 2], { learners: [5] }),
      conf([1, 2], { votersOutgoing: [1, 5], learnersNext: [5] }),
    ]) {
      const core = new Core({ id: 5 }).step(2, install(1, [9, 1], of));
      expect(core.raft.installing?.index).toBe(9);
    }
  });

  test("queues concurrent appends behind it (N12, W6)", () => {
    const core = new Core().step(2, install(1, [9, 1]));
    core.begin();
    core.step(2, append(1, [9, 1], [1], { commit: at(10) }));
    core.take();
    expect([core.committed, core.raft.status().persistedIndex]).toEqual([[], 0]);
    core.begin();
    core.finish();
    expect(core.raft.status().persistedIndex).toBe(9);
    core.finish();
    core.take();
    expect(core.committed.map(({ index }) => index)).toEqual([10]);
  });

  test("replaces it with a newer one, which the first one's completion does not clear (N12, B33)", () => {
    const core = new Core().step(2, install(1, [9, 1]));
    core.begin();
    core.step(2, install(1, [5, 1])).step(2, install(1, [20, 1]));
    core.begin();
    core.finish();
    expect(core.raft.installing?.index).toBe(20);
    expect(core.raft.status()).toMatchObject({ applied: 9, base: { index: 20 } });
    core.tick(40);
    expect(core.role).toBe("follower");
    core.finish();
    expect(core.raft.installing).toBeUndefined();
    expect(core.raft.status()).toMatchObject({ applied: 20, persistedIndex: 20 });
  });

  test("ignores applied indexes from before the install", () => {
    const core = new Core({ log: [1, 1], commit: 2 });
    core.take();
    core.step(2, install(2, [9, 2]));
    core.raft.applied(at(1));
    core.sync();
    core.raft.applied(at(2));
    expect(core.raft.status().applied).toBe(9);
    expect(core.raft.applyConfChange(at(2), undefined)).toEqual(conf([1, 2, 3]));
  });

  test("withdraws acknowledgements of the entries it discards (V10)", () => {
    const core = new Core().step(2, append(1, [0, 0], [1, 1])).step(3, install(4, [9, 3]));
    expect(core.begin()!.messagesAfter.map(({ message }) => message)).toEqual([ok(4, 9, 1)]);
  });
});

describe("a leader that has compacted entries a follower needs", () => {
  function compacted(): Core {
    const core = leader();
    core.raft.propose([1, 2, 3].map((ref) => ({ ref, data: EMPTY })));
    acknowledgeAll(core, core.settle(), [3]);
    core.raft.compact(at(4));
    core.step(3, beat(1));
    core.take();
    core.step(3, refused(1, 4, core.session(3), [1, 1]));
    core.take();
    return core;
  }
  const streams = (core: Core) => core.readys.flatMap(({ sendSnapshots }) => [...sendSnapshots]);
  const aborts = (core: Core) => core.readys.flatMap(({ abortSnapshots }) => [...abortSnapshots]);

  test("has the host stream a snapshot, and sends only heartbeats (N3)", () => {
    const core = compacted();
    expect(streams(core).map(({ to }) => to)).toEqual([m(3)]);
    core.raft.propose([{ ref: 9, data: EMPTY }]);
    core.step(3, beat(1));
    const said = core.tick().take();
    expect(only(said, "append").map(({ to }) => to)).toEqual([2]);
    expect(only(said, "heartbeat").map(({ to }) => to)).toEqual([2, 3]);
  });

  test("leaves the snapshot state on an acknowledgement within its log, whatever the stream reports (A11, N5)", () => {
    const core = compacted();
    const { session } = streams(core)[0]!;
    core.step(3, ok(1, 4, session)).take();
    expect(core.peer(3)).toMatchObject({ state: "replicate", match: 4 });
    expect(aborts(core)).toEqual([{ to: m(3), session }]);
    core.raft.snapshotSent(m(3), session, "ok");
    expect(core.peer(3).state).toBe("replicate");
  });

  test("probes from its base once the snapshot is sent and the follower responds", () => {
    const core = compacted();
    const { session } = streams(core)[0]!;
    core.raft.snapshotSent(m(3), session, "ok");
    expect(core.peer(3)).toMatchObject({ state: "probe", match: 1, next: 5 });
    expect(only(core.take(), "append")).toEqual([]);
    core.step(3, ok(1, 4, session));
    expect(core.peer(3)).toMatchObject({ state: "replicate", match: 4 });
  });

  test("retries a failed stream with a new session once the follower responds", () => {
    const core = compacted();
    const { session } = streams(core)[0]!;
    core.raft.snapshotSent(m(3), session + 1, "ok"); // The session of another attempt.
    expect(core.peer(3).state).toBe("snapshot");
    core.raft.snapshotSent(m(3), session, "failed");
    core.take();
    expect(streams(core).length).toBe(1);
    core.step(3, beat(1)).take();
    expect(streams(core).length).toBe(2);
    expect(streams(core)[1]!.session).toBeGreaterThan(session);
  });

  test("aborts the stream when it steps down (N5)", () => {
    const core = compacted();
    core.step(2, heartbeat(2)).take();
    expect(aborts(core)).toEqual(streams(core));
  });

  test("aborts the stream when the member is removed (N5)", () => {
    const core = compacted();
    const change = { steps: [{ action: "remove" as const, id: m(3) }], transition: "auto" as const, context: EMPTY };
    core.raft.proposeConfChange(1, change);
    core.sync();
    core.step(2, ok(1, 5, core.session(2))).take();
    core.raft.applyConfChange(at(5), change);
    core.take();
    expect(aborts(core)).toEqual(streams(core));
  });

  test("streams only to a member that was active since the last quorum check (F7)", () => {
    const core = compacted();
    core.raft.snapshotSent(m(3), streams(core)[0]!.session, "failed");
    core.tick(9).step(2, beat(1)).step(3, beat(1)).tick().take();
    expect(streams(core).length).toBe(1);
    core.step(3, beat(1)).take();
    expect(streams(core).length).toBe(2);
  });

  test("finds that a new follower needs a snapshot without any proposal (B39, K4)", () => {
    const group = new Group({ voters: 1 });
    group.elect(1);
    for (let i = 0; i < 5; i++) group.propose(1);
    group.settle();
    group.flush(group.node(1));
    group.release(group.node(1), 0);
    expect(group.node(1).raft.status().base.index).toBe(group.node(1).raft.status().lastIndex);
    group.change(1, { steps: [{ action: "addLearner", id: m(2) }] });
    group.settle();
    group.flush(group.node(1));
    group.release(group.node(1), 0);
    group.until(() => group.node(2).raft.status().commit === group.node(1).raft.status().lastIndex, "2 has it");
    expect(group.oracle.counts.installs).toBeGreaterThan(0);
  });
});

describe("log compaction", () => {
  test("never goes beyond the applied index (K1)", () => {
    const core = new Core({ log: [1, 1], commit: 1, applied: 1 });
    expect(() => core.raft.compact(at(2))).toThrow("K1");
    core.raft.compact(at(1));
    expect(core.raft.status().base).toEqual({ index: 1, term: 1 });
    core.raft.compact(at(1));
  });

  test("waits while a snapshot is being installed", () => {
    const core = new Core({ log: [1, 1], commit: 2, applied: 2 }).step(2, install(3, [9, 3]));
    core.raft.compact(at(1));
    expect(core.raft.status().base.index).toBe(9);
  });

  test("a slightly lagging follower is served from the trailing entries (N4)", () => {
    const group = new Group({ voters: 3 });
    group.elect(1);
    group.isolate(3);
    for (let i = 0; i < 10; i++) group.propose(1);
    group.settle();
    group.flush(group.node(1));
    group.release(group.node(1), 10);
    group.heal();
    group.until(() => group.node(3).raft.status().commit === group.node(1).raft.status().commit, "3 catches up");
    expect(group.oracle.counts.installs).toBe(0);
  });
});
