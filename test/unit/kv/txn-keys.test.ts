/** How a transaction's keys are counted. The rule is frozen: a later build must replay a log with the same results. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { leaseId } from "../../../src/base/ids.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { mayExceed } from "../../../src/kv/txn-keys.ts";
import { checkTxn } from "../../../src/kv/validate.ts";
import { first } from "../../../src/lock-queue/queue.ts";
import type { Compare, RangeRequest, TxnRequest } from "../../../src/protocol/requests.ts";
import { DEFAULTS } from "../../../src/server/options.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { program } from "../../support/requests.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, del, Member, PLAIN, put, resultOrCode, txn } from "../../support/state.ts";

const seed = testSeed();
const lease = leaseId(7);
const under = (prefix: string) => ({ key: bytes(`${prefix}/`), rangeEnd: bytes(`${prefix}0`) });
const get = (prefix: string, more: Partial<RangeRequest> = {}): RangeRequest => ({
  kind: "range",
  ...under(prefix),
  ...more,
});
const exist = (prefix: string): Compare => ({ ...under(prefix), result: "greater", target: "version", version: 0 });
const absent = (prefix: string): Compare => ({ ...exist(prefix), result: "equal" });

function outcomeOf(member: Member, command: Command): string {
  const { outcome } = member.apply(command, 3);
  return outcome.ok ? "ok" : outcome.error.code;
}

function isValid(request: TxnRequest): boolean {
  try {
    checkTxn(request, DEFAULTS.maxTxnOps);
    return true;
  } catch {
    return false;
  }
}

function filled(prefix: string, count: number): Member {
  const member = new Member();
  member.apply(txn(Array.from({ length: count }, (_, i) => put(`${prefix}/${i}`))));
  return member;
}

/** `a/` has 5 keys at revision 2, and 3 now. The keys of `b/` have 1,023, 1,024 and 2,048 bytes with their values. */
function example(): Member {
  const member = filled("a", 5);
  member.apply(del("a/3", "a0"));
  member.apply({ kind: "leaseGrant", id: lease, ttl: 60 });
  member.apply(put("b/0", "v".repeat(1_020), { lease }));
  member.apply(put("b/1", "v".repeat(1_021)));
  member.apply(put("b/2", "v".repeat(2_045), { lease }));
  return member;
}

test.each<readonly [string, number, TxnRequest]>([
  ["a range counts its live keys", 3, txn([get("a")])],
  ["overlapping ranges count each", 5, txn([get("a"), get("a", { key: bytes("a/1") })])],
  ["a limit makes no difference", 3, txn([get("a", { limit: 1 })])],
  ["nor does a filter", 3, txn([get("a", { minModRevision: 99 })])],
  ["nor does countOnly", 3, txn([get("a", { countOnly: true })])],
  ["a range with a revision counts the keys of that revision", 5, txn([get("a", { revision: 2 })])],
  ["a delete counts its keys", 3, txn([del("a/", "a0")])],
  ["keys that the transaction has deleted still count", 6, txn([del("a/", "a0"), get("a")])],
  ["keys that the transaction has created do not count", 3, txn([put("a/9"), get("a")])],
  ["a single key counts if it is live", 2, txn([put("a/0"), del("a/1"), put("a/3"), del("a/4")])],
  ["all compares count, although the first one fails at its first key", 6, txn([], [], [absent("a"), exist("b")])],
  ["only the branch that is taken counts", 6, txn([get("a")], [get("a"), get("b")], [exist("a")])],
  ["nested transactions count", 9, txn([txn([], [get("a")], [absent("b")]), get("b")], [txn([], [], [exist("a")])])],
  ["a plain range does not count bytes", 3, txn([get("b", { sortTarget: "create" })])],
  ["a sort by value counts each full KiB", 6, txn([get("b", { sortTarget: "value", limit: 1 })])],
  ["so does keysOnly", 6, txn([get("b", { keysOnly: true })])],
  [
    "so does a compare of values",
    6,
    txn([], [], [{ ...under("b"), result: "less", target: "value", value: bytes("") }]),
  ],
  ["a compare of leases does not", 3, txn([], [], [{ ...under("b"), result: "equal", target: "lease", lease }])],
  ["a put with ignoreValue counts each full KiB", 3, txn([put("b/2", "", { ignoreValue: true })])],
  ["a put with ignoreLease does not", 1, txn([put("b/1", "", { ignoreLease: true })])],
])("%s: %d", (_, count, request) => {
  for (const isRestarted of [false, true]) {
    const member = example();
    if (isRestarted) member.reload();
    expect(mayExceed(request, count - 1)).toBe(true);
    expect(outcomeOf(member, { ...request, maxKeys: count - 1 })).toBe("TOO_MANY_KEYS");
    expect(outcomeOf(member, { ...request, maxKeys: count })).toBe("ok");
  }
});

test("a rejected transaction changes nothing, and its retry gets the same error", () => {
  const member = example();
  const clientId = 9;
  member.apply({ kind: "clientRegister", id: clientId });
  const everything = (): object =>
    resultOrCode(() => member.ask({ kind: "range", key: bytes("\0"), rangeEnd: bytes("\0") }));
  const before = everything();
  for (const maxKeys of [5, 1_000]) {
    const request = { ...txn([put("new"), del("a/", "a0"), get("b")]), maxKeys };
    const { outcome } = member.apply(request, 3, () => {}, true, { clientId, sequence: 1, lowestUnacknowledged: 1 });
    expect(outcome).toMatchObject({ error: { code: "TOO_MANY_KEYS", outcome: "rejected", details: { limit: 5 } } });
    expect(everything()).toEqual(before);
  }
});

test("an entry without a limit is never rejected", () => {
  const member = filled("a", 1_000);
  const ranges = Array.from({ length: DEFAULTS.maxTxnKeys / 1_000 + 1 }, () => get("a", { countOnly: true }));
  const apply = (command: Command): boolean => member.apply(command).outcome.ok;
  expect(apply({ ...txn(ranges), maxKeys: DEFAULTS.maxTxnKeys })).toBe(false);
  expect(apply(txn(ranges))).toBe(true);
});

test("the default admits a lock with 10,000 waiters", () => {
  const member = filled("lock", 10_000);
  const look = first(bytes("lock/"));
  const enqueue = txn([put("lock/new"), look], [look], [exist("lock")]);
  expect(member.apply({ ...enqueue, maxKeys: DEFAULTS.maxTxnKeys }).outcome.ok).toBe(true);
});

test("many ranges walk past the same deleted keys only once", () => {
  const member = filled("a", 3_000);
  member.apply(del("a/", "a0"));
  const ops = Array.from({ length: 40 }, (_, i) => [get("a", { key: bytes(`a/0${i}`) }), del("a/", `a0${i}`)]).flat();
  const request = { ...txn([...ops, get("a", { revision: 1 })], [], [absent("a"), absent("a")]), maxKeys: 1 };
  let steps = 0;
  expect(member.apply(request, 100, () => (steps += 100)).outcome.ok).toBe(true);
  // A walk for each of them would take 250,000 steps.
  expect(steps).toBeLessThan(20_000);
});

test(`members agree, whatever they have compacted, and whether they restarted or built a result (seed ${seed})`, async () => {
  const seen = new Set<string>();
  await fc.assert(
    fc.property(program, fc.integer(), (requests, chance) => {
      const random = prng(chance);
      const [lazy, eager] = [new Member(), new Member()];
      for (const request of requests) {
        if (request.kind !== "txn" && request.kind !== "compact" && request.kind !== "deleteRange") continue;
        if (request.kind === "txn" && !isValid(request)) continue;
        const command = request.kind === "txn" ? { ...request, maxKeys: randomInt(random, 1, 4) } : request;
        seen.add(outcomeOf(lazy, command));
        eager.apply(command, 1, () => void eager.machine.compactStep(1), false, PLAIN);
        if (random() < 0.5) eager.dropAll();
        if (random() < 0.2) eager.reload();
        expect(eager.machine.stateHash).toBe(lazy.machine.stateHash);
      }
    }),
    { seed, numRuns: 100 },
  );
  expect([...seen]).toEqual(expect.arrayContaining(["ok", "TOO_MANY_KEYS"]));
});
