/**
 * The checkers of single workloads. Each gets a correct history, and histories with the violations that it must detect.
 */

import { describe, expect, test } from "vitest";
import type { HistoryOpResult, HistoryRequest, HistoryResult, Operation } from "../../../src/testing/history.ts";
import { checkAvailability } from "./checkers/availability.ts";
import { HashAgreement } from "./checkers/hash-agreement.ts";
import { checkBank, checkSet, checkUniqueIds } from "./checkers/invariants.ts";
import type { RunRecord } from "./checkers/run-record.ts";
import { checkAppend, parseList } from "./checkers/transactions.ts";

type Outcome = Operation["outcome"];

let ops = 0;
function operation(
  [invoked, returned]: readonly [number, number],
  request: HistoryRequest,
  result: HistoryResult | undefined,
  outcome: Outcome = "ok",
): Operation {
  return { op: ops++, process: 0, request, invoked, returned, outcome, result, error: undefined };
}

const kv = (key: string, value: string) => ({ key, value, create: 2, mod: 2, version: 1 });
const seen = (key: string, list: string): HistoryOpResult => ({ kind: "get", kvs: list === "" ? [] : [kv(key, list)] });

/** Reads lists, and appends to one of them if `append` says so. */
function txn(
  at: readonly [number, number],
  reads: Readonly<Record<string, string>>,
  append?: readonly [string, string],
  outcome: Outcome = "ok",
): Operation {
  const gets = Object.keys(reads).map((key) => ({ kind: "get", key }) as const);
  const put = append === undefined ? [] : [{ kind: "put", key: append[0], value: append[1] } as const];
  const results: HistoryOpResult[] = Object.entries(reads).map(([key, list]) => seen(key, list));
  if (append !== undefined) results.push({ kind: "put" });
  const request: HistoryRequest = { kind: "txn", compare: [], success: [...gets, ...put], failure: [] };
  const result = { member: "1", revision: 9, kind: "txn", succeeded: true, results } as const;
  return operation(at, request, outcome === "ok" ? result : undefined, outcome);
}

describe("checkAppend", () => {
  const good = [
    txn([0, 10], { x: "" }, ["x", "1"]),
    txn([20, 30], { x: "1", y: "" }, ["y", "1"]),
    txn([40, 50], { x: "1", y: "1" }, ["x", "1,2"]),
    txn([60, 70], { x: "1,2", y: "1" }),
  ];

  test("accepts a serializable history, whether or not unknown appends were applied", () => {
    const unknown = txn([15, Infinity], { x: "" }, ["x", "1,9"], "unknown");
    expect(checkAppend(good)).toEqual({ verdict: "ok" });
    expect(checkAppend([...good, unknown])).toEqual({ verdict: "ok" });
    expect(checkAppend([...good, unknown, txn([80, 90], { y: "1" })])).toEqual({ verdict: "ok" });
  });

  test.each([
    {
      name: "two orders of one list (an append was lost)",
      wrong: [txn([0, 10], { x: "" }, ["x", "1"]), txn([0, 11], { x: "" }, ["x", "2"]), txn([20, 30], { x: "1" })],
      says: "two orders of x",
    },
    {
      name: "an element that nobody appended",
      wrong: [...good, txn([80, 90], { x: "1,2,7" })],
      says: "nobody's append",
    },
    {
      name: "an element of an append that was rejected (G1a)",
      wrong: [txn([0, 10], { x: "" }, ["x", "1"], "fail"), txn([20, 30], { x: "1" })],
      says: "nobody's append",
    },
    {
      name: "an element twice (a retry that was applied again)",
      wrong: [txn([0, 10], { x: "" }, ["x", "1"]), txn([20, 30], { x: "1,1" })],
      says: "twice",
    },
    {
      name: "write skew: each missed what the other wrote (G2)",
      wrong: [
        txn([0, 100], { x: "", y: "" }, ["x", "1"]),
        txn([0, 100], { x: "", y: "" }, ["y", "1"]),
        txn([200, 210], { x: "1", y: "1" }),
      ],
      says: "no order of transactions",
    },
    {
      name: "a read that saw one half of what it should (G-single)",
      wrong: [
        txn([0, 10], { x: "" }, ["x", "1"]),
        txn([20, 30], { x: "1", y: "" }, ["y", "1"]),
        txn([15, 40], { x: "", y: "1" }),
        txn([50, 60], { x: "1", y: "1" }),
      ],
      says: "no order of transactions",
    },
    {
      name: "a stale read, which only real time forbids",
      wrong: [txn([0, 10], { x: "" }, ["x", "1"]), txn([20, 30], { x: "" }), txn([40, 50], { x: "1" })],
      says: "no order of transactions",
    },
  ])("finds $name", ({ wrong, says }) => {
    const verdict = checkAppend(wrong);
    expect(verdict).toMatchObject({ verdict: "violation" });
    expect(verdict.verdict === "violation" && verdict.message).toContain(says);
    expect(verdict.verdict === "violation" && (verdict.fragment?.length ?? 0)).toBeGreaterThan(0);
  });

  test("an empty list and an absent one are the same", () => {
    expect(parseList("")).toEqual([]);
    expect(parseList(undefined)).toEqual([]);
    expect(parseList("a,b")).toEqual(["a", "b"]);
  });
});

describe("checkSet", () => {
  const add = (value: string, outcome: Outcome, succeeded = true): Operation =>
    operation(
      [0, 1],
      { kind: "txn", compare: [], success: [{ kind: "put", key: "set/0", value }], failure: [] },
      outcome === "ok" ? { member: "1", revision: 2, kind: "txn", succeeded, results: [] } : undefined,
      outcome,
    );
  const added = [add("e1", "ok"), add("e1,e2", "ok", false), add("e1,e3", "unknown"), add("e1,e4", "fail")];

  test("requires acknowledged elements, and allows unknown ones either way", () => {
    expect(checkSet(added, new Map([["set/0", "e1"]]))).toEqual({ verdict: "ok" });
    expect(checkSet(added, new Map([["set/0", "e1,e3"]]))).toEqual({ verdict: "ok" });
  });

  test("finds a lost element, and elements from a failed comparison or a rejected write", () => {
    expect(checkSet(added, new Map())).toMatchObject({ message: expect.stringContaining("e1 was added") });
    expect(checkSet(added, new Map([["set/0", "e1,e2"]]))).toMatchObject({
      message: expect.stringContaining("e2 was rejected"),
    });
    expect(checkSet(added, new Map([["set/0", "e1,e4"]]))).toMatchObject({
      message: expect.stringContaining("e4 was rejected"),
    });
  });
});

describe("checkUniqueIds", () => {
  const id = (at: readonly [number, number], revision: number): Operation =>
    operation(at, { kind: "put", key: "id0", value: "v" }, { member: "1", revision, kind: "put" });

  test("accepts ids that increase with time", () => {
    expect(checkUniqueIds([id([0, 9], 3), id([5, 20], 2), id([21, 30], 4)])).toEqual({ verdict: "ok" });
  });

  test("finds a duplicate id, and a decreasing one", () => {
    expect(checkUniqueIds([id([0, 9], 3), id([5, 20], 3)])).toMatchObject({
      message: "two writes were given the id 3",
    });
    expect(checkUniqueIds([id([0, 9], 3), id([10, 20], 2)])).toMatchObject({ message: "the id 2 was given after 3" });
  });
});

describe("checkBank", () => {
  const look = (...amounts: readonly number[]): Operation =>
    operation(
      [0, 1],
      { kind: "get", key: "bank/", end: "bank0" },
      { member: "1", revision: 2, kind: "get", kvs: amounts.map((amount, i) => kv(`bank/${i}`, `${amount}`)) },
    );

  test("accepts a constant total, and no accounts before they are opened", () => {
    expect(checkBank([look(), look(100, 100), look(150, 50)], 200, 2)).toEqual({ verdict: "ok" });
  });

  test.each([
    { name: "money from nowhere", read: look(150, 100) },
    { name: "an account that is missing", read: look(200) },
    { name: "debt", read: look(250, -50) },
  ])("finds $name", ({ read }) => {
    expect(checkBank([read], 200, 2)).toMatchObject({ verdict: "violation" });
  });
});

describe("checkAvailability", () => {
  const ok = (time: number): RunRecord => ({
    type: "ok",
    time,
    process: 0,
    op: 0,
    result: { member: "1", revision: 2, kind: "put" },
  });
  const health = (time: number, ...connected: string[]): RunRecord => ({
    type: "health",
    time,
    connected,
    quorum: 2,
  });
  const options = { windowMs: 1_000, from: 0, to: 10_000 };
  const often = (from: number, to: number): RunRecord[] => {
    const records: RunRecord[] = [];
    for (let time = from; time <= to; time += 200) records.push(ok(time));
    return records;
  };

  test("allows unavailability without a stable quorum", () => {
    const parted = [
      health(0, "a", "b"),
      health(2_000, "a"),
      health(8_000, "a", "b"),
      ...often(0, 2_000),
      ...often(8_200, 10_000),
    ];
    expect(checkAvailability(parted, options)).toEqual({ verdict: "ok" });
    const turning = Array.from({ length: 20 }, (_, i) => health(2_000 + i * 300, ...["ab", "bc", "ca"][i % 3]!));
    expect(
      checkAvailability(
        [health(0, "a", "b"), ...turning, health(8_000, "a", "b"), ...often(0, 2_000), ...often(8_200, 10_000)],
        options,
      ),
    ).toEqual({ verdict: "ok" });
  });

  test("unavailability with a stable quorum is a violation that names its members", () => {
    const silent = [health(0, "a", "b", "c"), health(3_000, "a", "b"), ...often(0, 4_000), ...often(6_000, 10_000)];
    expect(checkAvailability(silent, options)).toMatchObject({
      verdict: "violation",
      message: expect.stringContaining("a, b were connected"),
    });
  });

  test("unavailability until the end of the run is a violation", () => {
    expect(checkAvailability([health(0, "a", "b"), ...often(0, 8_000)], options)).toMatchObject({
      verdict: "violation",
    });
  });
});

describe("HashAgreement", () => {
  const verdict = (...samples: [member: string, applied: number, stateHash: string][]): string => {
    const agreement = new HashAgreement();
    for (const [member, applied, stateHash] of samples) agreement.add({ member, time: 0, applied, stateHash });
    return agreement.verdict().verdict;
  };
  test("accepts equal hashes at the same index, whatever the other indexes have", () => {
    expect(verdict(["1", 5, "x"], ["2", 5, "x"], ["2", 6, "y"])).toBe("ok");
  });
  test("different hashes at one index are a violation, also for one member across a restart", () => {
    expect(verdict(["1", 5, "x"], ["2", 5, "y"])).toBe("violation");
    expect(verdict(["1", 5, "x"], ["1", 5, "y"])).toBe("violation");
  });
});
