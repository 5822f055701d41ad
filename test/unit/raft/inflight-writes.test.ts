/** Tracks which state is durable while several writes are in flight (W4-W6). */
import { describe, expect, test } from "vitest";
import { term } from "../../../src/base/ids.ts";
import { Writes } from "../../../src/raft/inflight-writes.ts";
import { at, conf, m } from "./core.ts";

function writes(last = 0): Writes {
  return new Writes({ term: term(1), votedFor: undefined, commit: at(0) }, last);
}

describe("Writes", () => {
  test("one completion covers every earlier write (W4)", () => {
    const some = writes(2);
    some.add(term(1), undefined, undefined, 4);
    const second = some.add(term(2), m(1), undefined, 5);
    some.persisted(second);
    expect(some.durableIndex).toBe(5);
    expect(some.idle).toBe(true);
    expect(some.voteDurable(term(2), m(1))).toBe(true);
  });

  test("a completion of a write that was never handed out stops the node (V13)", () => {
    expect(() => writes().persisted(1)).toThrow("V13");
  });

  test("a duplicate completion changes nothing", () => {
    const some = writes();
    const seq = some.add(term(1), undefined, undefined, 3);
    some.persisted(seq);
    some.persisted(seq);
    expect(some.durableIndex).toBe(3);
  });

  test("an old completion does not cover entries that replaced its own (W5, B17)", () => {
    const some = writes(1);
    const first = some.add(term(1), undefined, undefined, 5);
    some.truncateAfter(2); // A new leader's entries start at index 3.
    const second = some.add(term(2), undefined, undefined, 4);
    some.truncateAfter(2); // Then another leader's entries, which equal the first ones.
    some.persisted(first);
    expect(some.durableIndex).toBe(2);
    some.persisted(second);
    expect(some.durableIndex).toBe(2);
    some.persisted(some.add(term(3), undefined, undefined, 5));
    expect(some.durableIndex).toBe(5);
  });

  test("a truncation lowers the durable index at once, before it is written (W5)", () => {
    const some = writes(7);
    some.truncateAfter(4);
    expect(some.durableIndex).toBe(4);
  });

  test("a vote counts only once it is on disk, for that term and that member (E6)", () => {
    const some = writes();
    const seq = some.add(term(2), m(1), undefined, 0);
    expect(some.voteDurable(term(2), m(1))).toBe(false);
    expect([some.term, some.votedFor]).toEqual([term(2), m(1)]);
    some.persisted(seq);
    expect(some.voteDurable(term(2), m(1))).toBe(true);
    expect(some.voteDurable(term(2), m(2))).toBe(false);
    expect(some.voteDurable(term(3), m(1))).toBe(false);
  });

  test("each completion reports the snapshot it installed, the newest if two complete together (W6, B33)", () => {
    const of = (index: number) => ({ index: at(index), term: term(1), conf: conf([1, 2, 3]) });
    const some = writes();
    const first = some.add(term(1), undefined, of(5), 5);
    const second = some.add(term(1), undefined, of(9), 9);
    expect(some.persisted(first)?.index).toBe(5);
    expect(some.persisted(second)?.index).toBe(9);
    const third = some.add(term(1), undefined, of(12), 12);
    const fourth = some.add(term(1), undefined, of(15), 15);
    expect(third).toBeLessThan(fourth);
    expect(some.persisted(fourth)?.index).toBe(15);
  });
});
