import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { RecordList, radixSort } from "../../../src/kv/record-list.ts";
import { type Budget, runSlice, type Slices } from "../../../src/kv/time-slicing.ts";
import type { RangeRequest, Request } from "../../../src/protocol/requests.ts";
import type { RangeResult } from "../../../src/protocol/responses.ts";
import { bytes, finishRead, Member, text } from "../../support/state.ts";

function finish<T>(start: (budget: Budget) => Slices<T>, steps: number): { result: T; slices: number } {
  const budget = { left: 0 };
  const work = start(budget);
  for (let slices = 1; ; slices++) {
    const result = runSlice(work, budget, steps);
    if (result !== undefined) return { result, slices };
  }
}

test("orders any revisions, in slices of any size", async () => {
  const main = fc.oneof(fc.nat(3), fc.nat(70_000), fc.maxSafeNat());
  const revisions = fc.array(fc.tuple(main, fc.oneof(fc.nat(3), fc.nat())), { maxLength: 600, size: "max" });
  await fc.assert(
    fc.property(revisions, fc.integer({ min: 1, max: 50 }), (all, steps) => {
      const list = new RecordList();
      for (const [main, sub] of all) list.add(main, sub, 1);
      const { result } = finish((budget) => list.storedOrder(budget), steps);
      expect(Array.from(result)).toEqual(
        [...all.keys()].sort((a, b) => all[a]![0] - all[b]![0] || all[a]![1] - all[b]![1]),
      );
    }),
  );
});

test("a long sort yields", () => {
  const list = new RecordList();
  for (let i = 0; i < 50_000; i++) list.add((i * 7_919) % 50_000, 0, 1);
  expect(finish((budget) => list.storedOrder(budget), 1_000).slices).toBeGreaterThan(2);
});

test("no slice of a sort passes over all its numbers", () => {
  const LENGTH = 20_000;
  let reads = 0;
  const numbers = new Proxy(
    Array.from({ length: LENGTH }, (_, i) => (i * 7_919) % LENGTH),
    {
      get(all, at) {
        reads += 1;
        return Reflect.get(all, at);
      },
    },
  );
  const budget = { left: 0 };
  const work = radixSort(LENGTH, [numbers], budget);
  for (let isDone = false; !isDone; reads = 0) {
    isDone = runSlice(work, budget, 10) !== undefined;
    expect(reads).toBeLessThan(LENGTH / 4);
  }
});

describe("keys that were written in scattered order", () => {
  const KEYS = 20;
  const ALL: RangeRequest = { kind: "range", key: bytes("a"), rangeEnd: bytes("z") };
  const nameOf = (i: number): string => `k${String(i).padStart(2, "0")}`;
  const NAMES = Array.from({ length: KEYS }, (_, i) => nameOf(i));

  function open(valueBytes: number = 0) {
    const member = new Member();
    for (let i = 0; i < KEYS; i++) {
      const name = nameOf((i * 7) % KEYS);
      member.apply({ kind: "put", key: bytes(name), value: bytes(name.padEnd(valueBytes)) });
    }
    return { member, reads: vi.spyOn(member.state, "readRevision").mock };
  }

  test.each<[string, Request, readonly string[]]>([
    ["a range", ALL, NAMES],
    ["a descending range", { ...ALL, sortOrder: "descend" }, [...NAMES].reverse()],
    ["a sort with a limit", { ...ALL, sortOrder: "descend", limit: KEYS }, [...NAMES].reverse()],
    ["a sort by value", { ...ALL, sortOrder: "ascend", sortTarget: "value" }, NAMES],
    ["a transaction", { kind: "txn", compare: [], success: [ALL], failure: [] }, NAMES],
    ["a delete", { ...ALL, kind: "deleteRange", prevKv: true }, NAMES],
  ])("%s reads them in stored order, and returns them in its own", (_, request, names) => {
    const { member, reads } = open();
    const outer = member.ask(request, 3);
    const result = outer.kind === "txn" ? outer.results[0]! : outer;
    const kvs = result.kind === "deleteRange" ? result.prevKvs : (result as RangeResult).kvs;
    expect(kvs.map(({ key, value }) => [text(key), text(value)])).toEqual(names.map((name) => [name, name]));
    expect(reads.calls.map(([main]) => main)).toEqual(NAMES.map((_, i) => 2 + i));
  });

  test.each([
    [100, true],
    [400_000, false],
  ])("values of %d bytes are cached: %s", (valueBytes, isCached) => {
    const { member, reads } = open(valueBytes);
    member.ask(ALL);
    expect(reads.calls.map((call: readonly unknown[]) => call[2])).toEqual(Array(KEYS).fill(isCached));
  });

  test.each([
    ["the last page of a list is cached", 1 << 20, true],
    ["other pages are not, because a second list would fill the cache", 20_000, false],
  ])("%s", (_, pageBytes, isCached) => {
    const { member, reads } = open(4_000);
    member.ask({ ...ALL, pageBytes });
    expect(new Set(reads.calls.map((call: readonly unknown[]) => call[2]))).toEqual(new Set([isCached]));
  });

  test("a range that is too large reads none of them", () => {
    const { member, reads } = open(1_000);
    const read = member.machine.startRange(ALL, 10_000);
    expect(() => finishRead(read)).toThrow(expect.objectContaining({ code: "RESPONSE_TOO_LARGE" }));
    expect(reads.calls).toEqual([]);
  });
});
