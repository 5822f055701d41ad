/**
 * The driver with a real Raft core and a real WAL: when messages are sent, and how it handles late, duplicate and
 * malformed messages and failed writes.
 */
import { describe, expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { logIndex, memberId, term } from "../../../src/base/ids.ts";
import { sleep } from "../../../src/platform/clock.ts";
import type { Entry } from "../../../src/raft/entry.ts";
import type { Append, Message } from "../../../src/raft/message.ts";
import { entry } from "../../support/storage.ts";
import { FLUSH_BYTES, OTHER, RaftHostFixture, THIRD } from "./raft-host-fixture.ts";

/** The first entries of term 1, from the leader. */
const append = (count: number, more: Partial<Append> = {}): Append => ({
  kind: "append",
  term: term(1),
  prevIndex: logIndex(0),
  prevTerm: term(0),
  commit: logIndex(0),
  session: 1,
  entries: Array.from({ length: count }, (_, i) => entry(i + 1, 1)),
  ...more,
});

test("acknowledges an append only when it is on disk, and batches later ones into one more write", async () => {
  const member = await RaftHostFixture.open(3);
  member.driver.start();
  member.disk.stall(true);
  for (const count of [1, 2, 3]) member.hear(append(count));
  await member.world.runFor(500);
  expect(member.sentOfKind("appendResponse")).toEqual([]);
  member.disk.stall(false);
  await member.world.runFor(50);
  const answered = member.sentOfKind("appendResponse");
  expect(answered.at(-1)).toMatchObject({ index: 3, rejected: false });
  expect(member.raft.status()).toMatchObject({ lastIndex: 3, persistedIndex: 3, leader: OTHER });
});

describe("if the core takes a write for durable that the WAL does not have, the member stops", () => {
  const heartbeat: Message = { kind: "heartbeat", term: term(1), commit: logIndex(0), readRound: 0 };
  const voteRequest: Message = {
    kind: "requestVote",
    term: term(1),
    lastIndex: logIndex(0),
    lastTerm: term(0),
    transfer: true,
    commit: logIndex(0),
    commitTerm: term(0),
  };

  /** The member has term 1 on disk. Then its core gets `lost`, whose write never reaches the WAL. */
  async function afterLostWrite(lost: Message): Promise<RaftHostFixture> {
    const member = await RaftHostFixture.open(3);
    member.driver.start();
    member.hear(heartbeat);
    await member.world.runFor(50);
    member.raft.forgetLeader();
    member.raft.step(OTHER, lost);
    member.raft.persisted(member.raft.takePersist()!.seq);
    return member;
  }

  test.each<[string, Message, string]>([
    ["an entry", append(1), "V10: acknowledges 1, the WAL ends at 0"],
    ["a term", append(0, { term: term(2) }), "V10: sends appendResponse in term 2, the WAL has term 1"],
    ["a vote", voteRequest, "V10: grants a vote in term 1 that the WAL does not have"],
  ])("before it vouches for %s", async (_, message, failure) => {
    const member = await afterLostWrite(message);
    member.hear(message);
    await member.world.runFor(50);
    expect(member.failures).toMatchObject([{ message: failure }]);
    expect([...member.sentOfKind("appendResponse"), ...member.sentOfKind("voteResponse")]).toEqual([]);
  });

  test("before it applies an entry", async () => {
    const member = await afterLostWrite(append(0, { entries: [{ ...entry(1, 1), data: EMPTY }] }));
    member.hear({ ...heartbeat, commit: logIndex(1) });
    await member.world.runFor(50);
    expect(member.failures).toMatchObject([{ message: "W10: applies 1, the WAL ends at 0" }]);
    expect(member.applier.machine.applied.index).toBe(0);
  });
});

test("a duplicate or late append has no further effect", async () => {
  const member = await RaftHostFixture.open(3);
  member.driver.start();
  member.hear(append(3));
  await member.world.runFor(50);
  member.hear(append(3));
  member.hear(append(1));
  await member.world.runFor(50);
  expect(member.sentOfKind("appendResponse").filter(({ rejected }) => rejected)).toEqual([]);
  expect(member.raft.status().lastIndex).toBe(3);
  expect(member.failures).toEqual([]);
});

test("drops a malformed message, and handles the next one", async () => {
  const member = await RaftHostFixture.open(3);
  member.driver.start();
  member.driver.onMessage(OTHER, Uint8Array.of(250, 1, 2));
  expect(member.warnings).toEqual(["dropped a malformed message"]);
  member.hear(append(1));
  await member.world.runFor(50);
  expect(member.sentOfKind("appendResponse")).toHaveLength(1);
  expect(member.failures).toEqual([]);
});

test("a failed write stops the member, acknowledges nothing, and fails all waiters", async () => {
  const member = await RaftHostFixture.open(3);
  member.driver.start();
  await member.world.runFor(50);
  member.disk.failNextWrite("DISK_FULL", "wal");
  member.hear(append(1));
  const noted = member.driver.recordSeenMember(memberId(9n));
  await expect(member.world.settle(noted)).rejects.toMatchObject({ code: "STOPPED" });
  expect(member.failures).toEqual([expect.objectContaining({ code: "DISK_FULL" })]);
  // It sends nothing more, whatever it receives.
  member.hear(append(2));
  await member.world.runFor(5_000);
  expect(member.sentOfKind("appendResponse")).toEqual([]);
  await expect(member.driver.written()).rejects.toBeInstanceOf(StoreError);
});

test("a proposal that times out before there is a leader never reaches the log", async () => {
  const member = await RaftHostFixture.open(1);
  member.driver.start();
  const late = member.put("late", 1, 200);
  const error: unknown = await member.world.settle(late.applied.catch((reason: unknown) => reason));
  expect(error).toMatchObject({ code: "DEADLINE_EXCEEDED", outcome: "rejected" });
  await member.lead();
  const { index } = await member.done("in time");
  // The leader's own first entry, and this one.
  expect(index).toBe(2);
});

test("a write that takes longer than an election timeout is counted once", async () => {
  const member = await RaftHostFixture.open(1);
  await member.lead();
  await member.done("a");
  member.disk.stall(true);
  const slow = member.put("b");
  await member.world.runFor(5_000);
  expect(member.driver.slowWrites).toBe(1);
  member.disk.stall(false);
  await member.world.settle(slow.applied);
  expect(member.driver.slowWrites).toBe(1);
});

test("a slow write is counted even if it ends before the driver wakes up again", async () => {
  const member = await RaftHostFixture.open(1);
  await member.lead();
  await member.done("a");
  member.disk.stall(true);
  const slow = member.put("b");
  await member.world.runFor(1_000);
  expect(member.driver.slowWrites).toBe(0);
  member.disk.stall(false);
  await member.world.settle(slow.applied);
  expect(member.driver.slowWrites).toBe(1);
});

describe("a blocked event loop", () => {
  test("is no slow write", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    await member.done("a");
    const put = member.put("b");
    await member.world.until(() => put.proposal.group !== undefined, 100);
    await member.block(1_500);
    await member.world.settle(put.applied);
    expect([member.driver.slowWrites, member.warnings]).toEqual([0, []]);
  });

  test("does not hide a write that is slow without it", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    member.disk.stall(true);
    member.put("a");
    await member.world.runFor(500);
    await member.block(1_500);
    await member.world.runFor(200);
    expect(member.driver.slowWrites).toBe(0);
    await member.world.runFor(600);
    expect(member.driver.slowWrites).toBe(1);
  });
});

describe("the write of tail", () => {
  /** Stalls the disk once it begins to write `tail`. */
  function stallAtTail({ disk }: RaftHostFixture): void {
    disk.onStep = (_, path) => {
      if (path === "tail") disk.stall(true);
    };
  }

  test("delays a sole voter's response, because it has the only copy", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    const { index } = await member.done("a");
    await member.world.runFor(1_000);
    stallAtTail(member);
    const put = member.put("b");
    await member.world.runFor(50);
    expect([member.dir.wal.durableIndex, member.applier.machine.applied.index]).toEqual([index + 1, index]);
    member.disk.onStep = undefined;
    member.disk.stall(false);
    expect((await member.world.settle(put.applied)).index).toBe(index + 1);
  });

  test("does not delay an acknowledgement in a cluster", async () => {
    const member = await RaftHostFixture.open(3);
    member.driver.start();
    await member.world.runFor(50);
    stallAtTail(member);
    member.hear(append(1));
    await member.world.runFor(50);
    expect(member.sentOfKind("appendResponse")).toMatchObject([{ index: 1, rejected: false }]);
  });
});

describe("proposals that arrive while the leader writes", () => {
  /** The log positions of three puts, the first of which starts a write. */
  async function positionsOf(member: RaftHostFixture): Promise<(readonly [index: number, position: number])[]> {
    await member.lead();
    await member.done("before");
    const first = member.put("a");
    await member.world.until(() => member.proposals.count === 1 && first.proposal.group !== undefined, 100);
    const more = ["b", "c", "d"].map((key) => member.put(key));
    const applied = await member.world.settle(Promise.all([first, ...more].map((each) => each.applied)));
    expect(member.failures).toEqual([]);
    const from = applied[0]!.index;
    return applied.map(({ index, position }) => [index - from, position]);
  }

  test("share one entry", async () => {
    expect(await positionsOf(await RaftHostFixture.open(1))).toEqual([
      [0, 0],
      [1, 0],
      [1, 1],
      [1, 2],
    ]);
  });

  test("use no more memory than the flush limit allows, even if a small request writes a large value", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    await member.done("k", FLUSH_BYTES / 2);
    let most = 0;
    const puts = Array.from({ length: 100 }, () =>
      member.propose({ kind: "put", key: encodeUtf8("k"), value: new Uint8Array(0), ignoreValue: true }),
    );
    for (const { applied } of puts) {
      void applied.then(() => {
        most = Math.max(most, member.dir.state.unflushedBytes);
      });
    }
    await member.world.settle(Promise.all(puts.map((each) => each.applied)));
    expect(most).toBeGreaterThan(FLUSH_BYTES);
    expect(most).toBeLessThan(10 * FLUSH_BYTES);
  });
});

describe("group commit: closed-loop callers", () => {
  /**
   * Each of `callers` puts `times` times, and waits `thinkMs` after each response. Returns the number of entries used
   * and the mean latency.
   */
  async function closedLoop(
    member: RaftHostFixture,
    callers: number,
    times: number,
    thinkMs: number,
  ): Promise<[number, number]> {
    const { clock } = member.world;
    const before = (await member.done("before")).index;
    let waited = 0;
    const caller = async (id: number): Promise<void> => {
      // They start in two halves: the second arrives while the first is being written.
      await sleep(clock, id % 2);
      for (let i = 0; i < times; i++) {
        const from = clock.now();
        await member.put(`${id}`).applied;
        waited += clock.now() - from;
        await sleep(clock, thinkMs);
      }
    };
    await member.world.settle(Promise.all(Array.from({ length: callers }, (_, id) => caller(id))));
    return [member.raft.status().lastIndex - before, waited / (callers * times)];
  }

  test("share one entry", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    const [entries] = await closedLoop(member, 50, 20, 1);
    expect(entries).toBeLessThan(1.2 * 20);
  });

  test("wait no longer than a single caller if their think time is long", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    const [, alone] = await closedLoop(member, 1, 500, 7);
    const [, together] = await closedLoop(member, 3, 500, 7);
    expect(together).toBeLessThan(1.5 * alone);
  });

  test("are not slowed to the pace of a slower caller", async () => {
    const member = await RaftHostFixture.open(1);
    await member.lead();
    const [, alone] = await closedLoop(member, 1, 300, 0);
    const slower = closedLoop(member, 1, 200, 2.5);
    const [, beside] = await closedLoop(member, 1, 300, 0);
    await slower;
    expect(beside).toBeLessThan(2 * alone);
  });

  test("do not delay callers that arrive at a steady rate", async () => {
    const member = await RaftHostFixture.open(1);
    const { clock } = member.world;
    await member.lead();
    const [, alone] = await closedLoop(member, 1, 500, 7);
    let waited = 0;
    const puts: Promise<void>[] = [];
    for (let i = 0; i < 2_000; i++) {
      const from = clock.now();
      puts.push(member.put(`${i}`).applied.then(() => void (waited += clock.now() - from)));
      await member.world.runFor(0.5);
    }
    await member.world.settle(Promise.all(puts));
    // A put that arrives during a write also waits for that write to finish.
    expect(waited / puts.length).toBeLessThan(1.8 * alone);
  });
});

test("starts the next write before it applies committed entries", async () => {
  const member = await RaftHostFixture.open(3);
  member.driver.start();
  const empty = (index: number): Entry => ({ ...entry(index, 1), data: EMPTY });
  member.hear(append(0, { entries: [empty(1)] }));
  await member.world.runFor(50);
  const { machine } = member.applier;
  const appliedAt: number[] = [];
  member.disk.onStep = (what, path) => {
    if (what === "begin batch" && path.startsWith("wal/")) appliedAt.push(machine.applied.index);
  };
  const second = { prevIndex: logIndex(1), prevTerm: term(1), entries: [empty(2)], commit: logIndex(1) };
  member.hear(append(0, second));
  await member.world.runFor(50);
  expect([appliedAt, machine.applied.index]).toEqual([[0], 1]);
});

describe("a commit update", () => {
  async function leader(): Promise<RaftHostFixture> {
    const member = await RaftHostFixture.open(3);
    await member.leadOthers();
    member.acknowledge();
    await member.world.runFor(50);
    return member;
  }

  /** Puts a key, which is sent to the others, acknowledged and applied. */
  async function put(member: RaftHostFixture): Promise<void> {
    member.sent.length = 0;
    const { applied } = member.put("k");
    await member.world.until(() => member.sentOfKind("append").length > 0, 100);
    member.acknowledge();
    await member.world.settle(applied);
  }

  const updates = (member: RaftHostFixture): readonly Append[] =>
    member.sentOfKind("append").filter(({ entries }) => entries.length === 0);

  test("is piggybacked on the next put, if that follows at once", async () => {
    const member = await leader();
    // The update for the leader's own first entry was delayed, but no put followed.
    await put(member);
    for (let i = 0; i < 20; i++) {
      await put(member);
      expect(updates(member)).toEqual([]);
    }
    await member.world.runFor(5);
    expect(updates(member)).toMatchObject([{ commit: member.raft.status().commit }]);
  });

  test("is delayed less and less often if no put follows", async () => {
    const member = await leader();
    const { world } = member;
    let waits = 0;
    for (let i = 0; i < 100; i++) {
      await put(member);
      const appliedAt = world.clock.now();
      expect(await world.until(() => updates(member).length > 0, 5)).toBe(true);
      if (world.clock.now() - appliedAt >= 1) waits += 1;
      await world.runFor(10);
    }
    expect(waits).toBeGreaterThan(0);
    expect(waits).toBeLessThan(10);
  });
});

describe("a driver that sleeps", () => {
  const heartbeat = { kind: "heartbeat", term: term(1), commit: logIndex(0), readRound: 0 } as const;

  test.each([130, 555, 970, 990, 2_345])(
    "campaigns one election timeout after a last heartbeat at %d ms",
    async (ms) => {
      const member = await RaftHostFixture.open(3);
      member.driver.start();
      for (const waitMs of [ms % 100, ...Array.from({ length: ms / 100 }, () => 100)]) {
        await member.world.runFor(waitMs);
        member.hear(heartbeat);
      }
      // The first tick is not a whole one.
      await member.world.runFor(979);
      expect(member.sentOfKind("requestPreVote")).toEqual([]);
      await member.world.runFor(22);
      expect(member.sentOfKind("requestPreVote")).toHaveLength(2);
    },
  );

  test("does not count a pause of its process as a whole election timeout", async () => {
    const member = await RaftHostFixture.open(3);
    member.driver.start();
    await member.world.runFor(300);
    member.hear(heartbeat);
    await member.world.runFor(10);
    member.world.host("n1").pause();
    await member.world.runFor(5_000);
    member.world.host("n1").resume();
    await member.world.runFor(1);
    expect(member.sentOfKind("requestPreVote")).toEqual([]);
  });

  test("sends a heartbeat every five ticks", async () => {
    const member = await RaftHostFixture.open(3);
    await member.leadOthers();
    await member.world.runFor(850);
    expect(member.sentOfKind("heartbeat")).toHaveLength(2 * 8);
  });

  test("does not wake up at each tick while a follower writes, and its caller waits", async () => {
    const member = await RaftHostFixture.open(3);
    member.driver.start();
    member.hear(heartbeat);
    await member.world.runFor(100);
    member.disk.stall(true);
    member.hear(append(1));
    member.put("a");
    await member.world.runFor(1);
    const before = member.world.clock.events;
    await member.world.runFor(500);
    expect(member.world.clock.events - before).toBeLessThanOrEqual(6);
  });

  test("retries a proposal at the next tick if a transfer has failed", async () => {
    const member = await RaftHostFixture.open(3);
    member.driver.start();
    member.hear(heartbeat);
    await member.world.runFor(101);
    member.put("a");
    await member.world.runFor(1);
    const refs = member.sentOfKind("forwardPropose")[0]!.proposals.map(({ ref }) => ref);
    member.hear({ kind: "proposeRejected", refs, reason: "transferring" });
    await member.world.runFor(20);
    expect(member.sentOfKind("forwardPropose")).toHaveLength(2);
  });

  describe("wakes up at each tick while the leader's write hangs", () => {
    /** The write has begun just after a heartbeat, so the core has nothing to do for five ticks. */
    async function leaderWithHungWrite(): Promise<RaftHostFixture> {
      const member = await RaftHostFixture.open(3);
      await member.leadOthers();
      for (const follower of [OTHER, THIRD]) member.acknowledge(follower);
      await member.world.until(() => member.sentOfKind("heartbeat").length === 4, 1_000);
      member.disk.stall(true);
      member.put("a");
      await member.world.runFor(1);
      return member;
    }

    test("to propose the next command", async () => {
      const member = await leaderWithHungWrite();
      const { proposal } = member.put("b");
      await member.world.runFor(20);
      expect(proposal.group?.appended).toBeDefined();
    });

    test("to send the commit index of the followers' quorum", async () => {
      const member = await leaderWithHungWrite();
      for (const follower of [OTHER, THIRD]) member.acknowledge(follower);
      await member.world.runFor(22);
      expect(member.sentOfKind("append").at(-1)?.commit).toBe(member.raft.status().lastIndex);
    });

    test("to measure the write", async () => {
      const member = await leaderWithHungWrite();
      for (const follower of [OTHER, THIRD]) member.acknowledge(follower);
      await member.world.runFor(260);
      expect(member.driver.limpDetector?.isSlow(member.raft.status().id)).toBe(true);
    });
  });

  test.each([3, 16])("checks the deadlines 100 ms after a timer that was late (pause of %d ms)", async (pauseMs) => {
    const member = await RaftHostFixture.open(3);
    const { clock } = member.world;
    member.driver.start();
    const deadline = clock.now() + 150;
    const read = member.reads.wait(deadline).catch(() => clock.now());
    await member.world.runFor(119);
    member.world.host("n1").pause();
    await member.world.runFor(pauseMs);
    member.world.host("n1").resume();
    expect(await member.world.settle(read)).toBeLessThanOrEqual(deadline + 100);
  });

  test("wakes up for the deadline of a read", async () => {
    const member = await RaftHostFixture.open(3);
    member.driver.start();
    await member.world.runFor(100);
    const { clock } = member.world;
    const deadline = clock.now() + 200;
    const read = member.reads.wait(deadline).catch(() => clock.now());
    member.driver.wake();
    expect(await member.world.settle(read)).toBeLessThanOrEqual(deadline + 100);
  });
});
