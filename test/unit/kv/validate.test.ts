import { describe, expect, test } from "vitest";
import { type ErrorCode, StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { checkKey, checkPut, checkRange, checkTxn } from "../../../src/kv/validate.ts";
import { TXN_DEPTH_MAX } from "../../../src/protocol/msgpack.ts";
import type { Compare, PutRequest, RangeRequest, RequestOp, TxnRequest } from "../../../src/protocol/requests.ts";
import { bytes, del, txn } from "../../support/state.ts";

const NONE = new Uint8Array();
const range = (more: Partial<RangeRequest> = {}): RangeRequest => ({ kind: "range", key: bytes("k"), ...more });
const put = (key: string, more: Partial<PutRequest> = {}): PutRequest => ({
  kind: "put",
  key: bytes(key),
  value: NONE,
  ...more,
});
const version = (key: string): Compare => ({ key: bytes(key), result: "equal", target: "version", version: 0 });
const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));

/** Bypasses the types, as a JavaScript caller can. */
function wrong<T>(value: unknown): T {
  return value as T;
}

function codeOf(check: () => void): ErrorCode | "ok" {
  try {
    check();
    return "ok";
  } catch (error) {
    if (!StoreError.is(error)) throw error;
    expect(error.outcome).toBe("rejected");
    return error.code;
  }
}

describe("each rejection has etcd's status and message", () => {
  const long = times(129, (i) => put(`k${i}`));
  const cases: readonly (readonly [string, () => void, string, string])[] = [
    [
      "range without a key",
      () => checkRange(range({ key: NONE })),
      "INVALID_ARGUMENT",
      "etcdserver: key is not provided",
    ],
    [
      "range with an unknown order",
      () => checkRange(range({ sortOrder: wrong("sideways") })),
      "INVALID_ARGUMENT",
      "etcdserver: invalid sort option",
    ],
    [
      "range with an unknown target",
      () => checkRange(range({ sortTarget: wrong(7) })),
      "INVALID_ARGUMENT",
      "etcdserver: invalid sort option",
    ],
    [
      "a page of a range in another order",
      () => checkRange(range({ pageBytes: 1, sortTarget: "version" })),
      "INVALID_ARGUMENT",
      "quorate: the request is malformed: pagination requires ascending order by key",
    ],
    ["put without a key", () => checkPut(put("")), "INVALID_ARGUMENT", "etcdserver: key is not provided"],
    [
      "put with a value and ignoreValue",
      () => checkPut(put("k", { value: bytes("v"), ignoreValue: true })),
      "INVALID_ARGUMENT",
      "etcdserver: value is provided",
    ],
    [
      "put with a lease and ignoreLease",
      () => checkPut(put("k", { lease: leaseId(1), ignoreLease: true })),
      "INVALID_ARGUMENT",
      "etcdserver: lease is provided",
    ],
    ["delete without a key", () => checkKey(NONE), "INVALID_ARGUMENT", "etcdserver: key is not provided"],
    [
      "txn with 129 operations",
      () => checkTxn(txn(long), 128),
      "INVALID_ARGUMENT",
      "etcdserver: too many operations in txn request",
    ],
    [
      "txn that puts a key twice",
      () => checkTxn(txn([put("k"), put("k")]), 128),
      "INVALID_ARGUMENT",
      "etcdserver: duplicate key given in txn request",
    ],
  ];
  test.each(cases)("%s", (_name, check, status, message) => {
    let thrown: unknown;
    try {
      check();
    } catch (error) {
      thrown = error;
    }
    expect(thrown).toMatchObject({ name: "StoreError", status, message, outcome: "rejected" });
  });
});

describe("checkRange", () => {
  test("every option of etcd passes", () => {
    for (const sortOrder of [undefined, "none", "ascend", "descend"] as const) {
      for (const sortTarget of [undefined, "key", "version", "create", "mod", "value"] as const) {
        expect(codeOf(() => checkRange(range({ sortOrder, sortTarget, limit: -1, revision: -5 })))).toBe("ok");
      }
    }
  });
  test("checks the key before the sort options", () => {
    expect(codeOf(() => checkRange(range({ key: NONE, sortOrder: wrong(9) })))).toBe("EMPTY_KEY");
  });
});

describe("checkPut", () => {
  const all = { value: bytes("v"), ignoreValue: true, lease: leaseId(5), ignoreLease: true };
  test("key, then value, then lease", () => {
    expect(codeOf(() => checkPut(put("", all)))).toBe("EMPTY_KEY");
    expect(codeOf(() => checkPut(put("k", all)))).toBe("VALUE_PROVIDED");
    expect(codeOf(() => checkPut(put("k", { ...all, value: NONE })))).toBe("LEASE_PROVIDED");
  });
  test("lease 0 is no lease", () => {
    expect(codeOf(() => checkPut(put("k", { lease: leaseId(0), ignoreLease: true })))).toBe("ok");
  });
});

describe("checkTxn: the order of checks", () => {
  const cases: readonly (readonly [string, TxnRequest, ErrorCode | "ok"])[] = [
    [
      "the count comes before an empty compare key",
      txn(
        times(129, (i) => put(`${i}`)),
        [],
        [version("")],
      ),
      "TOO_MANY_OPS",
    ],
    ["compares come before operations", txn([txn(times(129, (i) => put(`${i}`)))], [], [version("")]), "EMPTY_KEY"],
    ["success comes before failure", txn([txn(times(129, (i) => put(`${i}`)))], [put("")]), "TOO_MANY_OPS"],
    ["failure is checked too", txn([], [put("")]), "EMPTY_KEY"],
    ["operations come before duplicates", txn([put("k"), put("k")], [put("")]), "EMPTY_KEY"],
    [
      "a nested transaction is checked in its place",
      txn([txn([put("")]), txn(times(129, (i) => put(`${i}`)))]),
      "EMPTY_KEY",
    ],
    ["nothing at all is fine", txn([]), "ok"],
  ];
  test.each(cases)("%s", (_name, request, expected) => {
    expect(codeOf(() => checkTxn(request, 128))).toBe(expected);
  });
});

describe("checkTxn: operation limits", () => {
  const puts = (count: number, prefix = ""): RequestOp[] => times(count, (i) => put(`${prefix}${i}`));
  const cases: readonly (readonly [string, TxnRequest, ErrorCode | "ok"])[] = [
    [
      "128 in each list",
      txn(
        puts(128),
        puts(128),
        times(128, () => version("k")),
      ),
      "ok",
    ],
    [
      "129 compares",
      txn(
        [],
        [],
        times(129, () => version("k")),
      ),
      "TOO_MANY_OPS",
    ],
    ["129 in failure", txn([], puts(129)), "TOO_MANY_OPS"],
    ["one in the parent leaves 127 for a nested one", txn([txn(puts(127))]), "ok"],
    ["and not 128", txn([txn(puts(128))]), "TOO_MANY_OPS"],
    [
      "the parent's longest list counts, compares too",
      txn(
        [txn(puts(100))],
        [],
        times(29, () => version("k")),
      ),
      "TOO_MANY_OPS",
    ],
    ["siblings have an allowance each", txn([txn(puts(126, "a")), txn(puts(126, "b"))]), "ok"],
    ["128 parents leave nothing", txn([txn([]), ...puts(127)]), "ok"],
    ["not even one", txn([txn(puts(1, "n")), ...puts(127)]), "TOO_MANY_OPS"],
  ];
  test.each(cases)("%s", (_name, request, expected) => {
    expect(codeOf(() => checkTxn(request, 128))).toBe(expected);
  });
  test("the total at all depths is at most eight times the limit", () => {
    const nested = (name: string): TxnRequest =>
      txn(
        puts(100, name),
        puts(100, name),
        times(55, () => version("k")),
      );
    const full = ["a", "b", "c", "d"].map(nested);
    expect(codeOf(() => checkTxn(txn(full.slice(0, 2), full.slice(2)), 128))).toBe("ok");
    expect(codeOf(() => checkTxn(txn(full, [], [version("k")]), 128))).toBe("TOO_MANY_OPS");
    expect(codeOf(() => checkTxn(txn(full, [], [version("k")]), 129))).toBe("ok");
  });
  test("a transaction that writes reads ranges at no more than eight revisions", () => {
    const reads = (count: number, rangeEnd?: Uint8Array): RequestOp[] =>
      times(count, (i) => ({ kind: "range", key: bytes("a"), rangeEnd, revision: i + 1 }));
    const end = bytes("b");
    expect(codeOf(() => checkTxn(txn([put("k"), ...reads(8, end)], [...reads(8, end), ...reads(20)]), 128))).toBe("ok");
    expect(codeOf(() => checkTxn(txn([put("k")], [txn(reads(9, end))]), 128))).toBe("TOO_MANY_OPS");
    expect(codeOf(() => checkTxn(txn(reads(9, end)), 128))).toBe("ok");
  });
  test("nesting is bounded whatever the limit of operations", () => {
    const nested = (depth: number): TxnRequest => (depth === 1 ? txn([]) : txn([nested(depth - 1)]));
    expect(codeOf(() => checkTxn(nested(TXN_DEPTH_MAX), 10_000))).toBe("ok");
    expect(codeOf(() => checkTxn(nested(TXN_DEPTH_MAX + 1), 10_000))).toBe("TOO_MANY_OPS");
  });
});

describe("checkTxn: duplicate keys", () => {
  const no = "DUPLICATE_KEY";
  const cases: readonly (readonly [string, RequestOp[], ErrorCode | "ok"])[] = [
    ["two puts of different keys", [put("a"), put("b")], "ok"],
    ["two puts of one key", [put("a"), put("a")], no],
    ["a put, then a delete that covers it", [put("b"), del("a", "c")], no],
    ["a delete, then a put that it covers", [del("a", "c"), put("b")], no],
    ["a delete of the very key", [del("a"), put("a")], no],
    ["a delete of one key and a put of the next", [del("a"), put("a\0")], "ok"],
    ["a delete up to the key", [del("a", "b"), put("b")], "ok"],
    ["a delete that ends before it begins", [del("c", "a"), put("b"), put("c")], "ok"],
    ["a delete that ends where it begins", [del("b", "b"), put("b")], "ok"],
    ["two deletes that overlap", [del("a", "c"), del("b", "d")], "ok"],
    ["reads of what is put", [put("a"), range({ key: bytes("a") })], "ok"],
    ["hole: delete to the end, then put", [del("a", "\0"), put("b")], "ok"],
    ["hole: put, then delete to the end", [put("b"), del("a", "\0")], "ok"],
    ["hole: delete everything, then put", [del("\0", "\0"), put("b")], "ok"],
    ["hole: a nested put, a later sibling's delete", [txn([put("a")]), txn([del("a")])], "ok"],
    ["a nested delete, a later sibling's put", [txn([del("a")]), txn([put("a")])], no],
    ["a nested put and a put beside it", [txn([put("a")]), put("a")], no],
    ["the same, the other way round", [put("a"), txn([put("a")])], no],
    ["a nested put and a delete beside it", [txn([put("a")]), del("a")], no],
    ["a nested delete and a put beside it", [put("a"), txn([del("a")])], no],
    ["a nested put in each branch", [txn([put("a")], [put("a")])], "ok"],
    ["and again in a sibling", [txn([put("a")], [put("a")]), txn([put("a")])], no],
    ["a sibling's other branch", [txn([put("a")]), txn([], [put("a")])], no],
    ["a nested put, a delete in its other branch", [txn([put("a")], [del("a")])], "ok"],
    ["a put beside it would meet that delete", [txn([], [del("a")]), put("a")], no],
    ["three floors down", [txn([txn([txn([put("a")])])]), put("a")], no],
    ["in two branches, three floors down", [txn([txn([put("a")])], [txn([put("a")])])], "ok"],
    ["intervals that touch are still two", [del("a", "b"), del("b", "c"), put("c")], "ok"],
    ["a gap between intervals", [del("a", "b"), del("c", "d"), put("b")], "ok"],
    ["one interval within another", [del("a", "z"), del("b", "c"), put("d")], no],
    ["one interval over many", [del("b", "c"), del("d", "e"), del("f", "g"), del("a", "h"), put("c")], no],
  ];
  test.each(cases)("%s", (_name, ops, expected) => {
    expect(codeOf(() => checkTxn(txn(ops), 128))).toBe(expected);
    expect(codeOf(() => checkTxn(txn([], ops), 128))).toBe(expected);
  });
  test("the two branches do not conflict", () => {
    expect(codeOf(() => checkTxn(txn([put("a")], [put("a"), del("b")]), 128))).toBe("ok");
  });
  test("a wide and deep transaction is checked in little time", () => {
    // 36 levels, each with its own deletes, above 16,384 puts. This fits into a request of 1.5 MiB.
    let leaf = 0;
    const tree = (levels: number): RequestOp[] =>
      levels === 0
        ? times(4, () => put(`k${String(leaf++).padStart(6, "0")}`))
        : [txn(tree(levels - 1), tree(levels - 1))];
    let ops = tree(12);
    for (let i = 0; i < 36; i++) ops = [txn(ops), del(`d${i}`), del(`e${i}`, `e${i}z`)];
    const before = process.cpuUsage();
    expect(codeOf(() => checkTxn(txn(ops), 4_096))).toBe("ok");
    const { user, system } = process.cpuUsage(before);
    expect(leaf).toBe(16_384);
    // Quadratic work would take minutes; this bound holds on a busy machine.
    expect((user + system) / 1_000).toBeLessThan(5_000);
  });
});
