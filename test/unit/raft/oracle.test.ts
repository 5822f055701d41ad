/** Tests the oracle itself, by feeding it each violation that it must detect. */
import { describe, expect, test } from "vitest";
import { conf, entry, m, ok, voted } from "./core.ts";
import { Group } from "./group.ts";

function group(): Group {
  const some = new Group({ voters: 3 });
  some.elect(1);
  some.propose(1, "a");
  some.settle();
  return some;
}

const last = (some: Group): number => some.node(1).raft.status().lastIndex;

describe("the oracle detects", () => {
  test("two leaders in one term, or one leader in two incarnations (O1)", () => {
    const some = group();
    some.oracle.restarted(some.node(1));
    some.node(1).incarnation += 1;
    expect(() => some.pump(some.node(1))).toThrow("O1");
  });

  test("two different entries with the same index and term (O2)", () => {
    const some = group();
    const other = { ...some.node(1), raft: some.node(1).raft };
    const batch = (text: string, prev: number) => ({
      seq: 1,
      hardState: some.node(1).disk.hardState,
      truncateFrom: undefined,
      entries: [entry(prev + 1, 2, text)],
      install: undefined,
      messagesAfter: [],
    });
    expect(() => some.oracle.batch(other, batch("a", last(some) - 1))).not.toThrow();
    expect(() => some.oracle.batch(other, batch("b", last(some) - 1))).toThrow("O2");
  });

  test("a leader that lacks an entry committed before its term (O3)", () => {
    const some = group();
    const other = new Group({ voters: 3 });
    other.elect(2);
    other.act(2, (raft) => raft.transferLeader(m(3)));
    other.settle();
    const { raft, disk } = other.node(3);
    expect(raft.status()).toMatchObject({ role: "leader", term: 3 });
    expect(() => some.oracle.observe(some, { ...some.node(3), raft, disk })).toThrow("O3");
  });

  test("a leader whose own vote is not on its disk (O6, E6)", () => {
    const some = new Group({ voters: 3 });
    some.elect(1);
    const { raft } = some.node(1);
    const fresh = new Group({ voters: 3 });
    expect(() => fresh.oracle.observe(fresh, { ...fresh.node(1), raft })).toThrow("O6");
  });

  test("an applied entry that differs from the committed one (O4)", () => {
    const some = group();
    expect(() => some.oracle.applied(some.node(2), entry(last(some), 1))).toThrow("O4");
  });

  test("a commit without a durable quorum (O5)", () => {
    const some = group();
    some.propose(1, "b");
    some.node(2).disk.entries.length = 0;
    some.node(3).disk.entries.length = 0;
    const session = some.network.find(({ message }) => message.kind === "append")!.message;
    some.lose();
    if (session.kind !== "append") throw new Error("no append");
    expect(() => some.act(1, (raft) => raft.step(m(2), ok(2, last(some), 2)))).toThrow("O5");
  });

  test("a vote or acknowledgement that is not persisted (O6)", () => {
    const some = group();
    expect(() => some.send(some.node(2), m(3), voted(9, true))).toThrow("O6");
    expect(() => some.send(some.node(2), m(1), ok(2, 99, 1))).toThrow("O6");
    expect(() => some.send(some.node(2), m(1), ok(9, 1, 1))).toThrow("O6");
  });

  test("a configuration that is more than one step away (O8)", () => {
    const some = group();
    const far = { ...some.node(1), raft: new Group({ voters: 5 }).node(1).raft, machine: some.node(1).machine };
    const change = { ...entry(last(some), 2, "a", "confChange") };
    expect(() => some.oracle.applied(far, change)).toThrow("O8");
    expect(conf([1]).voters).toEqual([m(1)]);
  });

  test("a stale read (O9)", () => {
    const some = group();
    some.oracle.readIssued(77, some);
    expect(() => some.oracle.readServed(77, last(some) - 1)).toThrow("O9");
  });

  test("two different states at one index (O13, O4)", () => {
    const some = group();
    const node = some.node(2);
    const known = entry(last(some), 2, "a");
    expect(() => some.oracle.applied({ ...node, machine: { ...node.machine, hash: 1 } }, known)).toThrow("O13");
  });

  test("an applied entry that is not on the member's own disk (W10)", () => {
    const some = group();
    expect(() => some.oracle.applied(some.node(2), entry(99, 2))).toThrow("W10");
  });
});
