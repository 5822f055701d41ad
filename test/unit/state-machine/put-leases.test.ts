/** Puts with a `ttl` in the state machine: which leases they grant and revoke. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { EVERY_MEMBER, type LeaseId, leaseId, memberId, NO_LEASE } from "../../../src/base/ids.ts";
import { addedBy } from "../../../src/protocol/request-table.ts";
import type { Compare, PutRequest, RequestOp, TxnRequest } from "../../../src/protocol/requests.ts";
import type { OpResult, RangeResult } from "../../../src/protocol/responses.ts";
import { dedicatedLease, dedicatedPrefix, replaceTtlPuts } from "../../../src/protocol/ttl-puts.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, del, Member, put, text } from "../../support/state.ts";

const txn = (success: RequestOp[], failure: RequestOp[] = [], compare: Compare[] = []): TxnRequest => ({
  kind: "txn",
  compare,
  success,
  failure,
});
const exists = (key: string): Compare => ({ key: bytes(key), result: "greater", target: "version", version: 0 });
const kvsOf = (member: Member) =>
  (member.ask({ kind: "range", key: bytes("\0"), rangeEnd: bytes("\0") }) as RangeResult).kvs;
const leaseOf = (member: Member, key: string): LeaseId =>
  kvsOf(member).find((kv) => text(kv.key) === key)?.lease ?? NO_LEASE;
const leasesOf = (member: Member) => member.machine.lessor.list();
const codeOf = (member: Member, command: Command) => {
  const { outcome } = member.apply(command);
  return outcome.ok ? "ok" : outcome.error.code;
};

test("the id of a dedicated lease is part of the log's meaning, so it never changes", () => {
  const member = new Member();
  member.apply(put("login", "", { ttl: 5 }));
  // The CRC-32 of the key, and the revision before the put.
  expect(leaseOf(member, "login")).toBe((0xaa08cb10n << 31n) | 1n);
});

test("a put revokes the key's old lease only if it was dedicated to this key and is empty", () => {
  const member = new Member();
  member.apply({ kind: "leaseGrant", id: leaseId(7n), ttl: 5 });
  member.apply(put("a", "", { lease: leaseId(7n) }));
  member.apply(put("a", "", { ttl: 5 }));
  const first = leaseOf(member, "a");
  expect(leasesOf(member)).toEqual([7n, first]);
  member.apply(put("a", "", { ttl: 5 }));
  const second = leaseOf(member, "a");
  expect(leasesOf(member)).toEqual([7n, second]);
  expect(second).not.toBe(first);
  // A later operation of the same transaction still finds the old lease.
  member.apply(txn([put("a", "", { ttl: 5 }), put("b", "", { lease: second })]));
  expect([leaseOf(member, "b"), leasesOf(member).length]).toEqual([second, 3]);
  member.apply(put("b", "", { ttl: 5 }));
  expect(leasesOf(member)).toContain(second);
  expect(member.machine.metrics).toMatchObject({ leasesGranted: 5, leasesRevoked: 1 });
});

test("a dedicated lease goes with its key, however the key leaves it", () => {
  const member = new Member();
  member.apply({ kind: "leaseGrant", id: leaseId(7n), ttl: 5 });
  const range = { kind: "deleteRange", key: bytes("a"), rangeEnd: bytes("b") } as const;
  for (const command of [del("a"), range, txn([del("a")]), put("a"), put("a", "", { lease: leaseId(7n) })]) {
    member.apply(put("a", "", { ttl: 5 }));
    member.apply(put("a", "", { ignoreLease: true }));
    expect(leasesOf(member)).toHaveLength(2);
    member.apply(command);
    expect(leasesOf(member)).toEqual([7n]);
  }
  member.apply(del("a"));
  expect(leasesOf(member)).toEqual([7n]);
});

test("a dedicated lease takes no id that exists, or that a later put has chosen", () => {
  const member = new Member();
  const next = () => dedicatedLease(dedicatedPrefix(bytes("a")), member.machine.revision);
  member.apply({ kind: "leaseGrant", id: next(), ttl: 5 });
  expect(codeOf(member, put("a", "", { ttl: 5 }))).toBe("ok");
  const chosen = next();
  expect(codeOf(member, txn([put("a", "", { ttl: 5 }), put("b", "", { ttl: 5, lease: chosen })]))).toBe("ok");
  expect(leaseOf(member, "b")).toBe(chosen);
  expect(leaseOf(member, "a")).not.toBe(chosen);
});

test("a rejected command grants nothing and writes nothing", () => {
  const member = new Member();
  const lease = leaseId(7n);
  const first = put("a", "", { ttl: 5, lease });
  expect(codeOf(member, txn([first, put("b", "", { ttl: 5, lease })]))).toBe("LEASE_EXISTS");
  expect(codeOf(member, txn([put("b", "", { lease }), first]))).toBe("LEASE_NOT_FOUND");
  expect(codeOf(member, txn([first, put("b", "", { ttl: 2 ** 40 })]))).toBe("LEASE_TTL_TOO_LARGE");
  expect(codeOf(member, put("a", "", { ttl: 5, ignoreValue: true }))).toBe("KEY_NOT_FOUND");
  member.apply({ kind: "alarm", action: "activate", member: memberId(1n), alarm: "nospace" });
  expect(codeOf(member, first)).toBe("NO_SPACE");
  expect([kvsOf(member), leasesOf(member)]).toEqual([[], []]);
  member.apply({ kind: "alarm", action: "deactivate", member: EVERY_MEMBER, alarm: "nospace" });
  expect(codeOf(member, first)).toBe("ok");
  const wide = txn([put("z", "", { ttl: 5 }), { kind: "range", key: bytes("a"), rangeEnd: bytes("b") }]);
  expect([codeOf(member, { ...wide, maxKeys: 0 }), leasesOf(member)]).toEqual(["TOO_MANY_KEYS", [lease]]);
});

test("the quota counts the lease too", () => {
  expect(addedBy(put("a", "", { ttl: 5 }))).toBe(addedBy(put("a")) + addedBy({ kind: "leaseGrant" }));
});

test("the lease belongs to the caller, and a retry grants no second one, even after a restart", () => {
  const member = new Member();
  member.apply({ kind: "clientRegister", id: 77 });
  const operation = { clientId: 77, sequence: 1, lowestUnacknowledged: 1, user: 3 };
  const send = () => member.apply(put("a", "", { ttl: 5, lease: leaseId(7n) }), 1_000, () => {}, true, operation);
  const { outcome } = send();
  expect(outcome).toMatchObject({ ok: true, result: { ttl: 5 } });
  member.reload();
  expect(send().outcome).toEqual(outcome);
  expect([...member.machine.lessor.leases()]).toMatchObject([{ id: 7n, owner: 3 }]);
});

/** The puts with a `ttl` that ran. */
function ranIn(op: RequestOp, result: OpResult): PutRequest[] {
  if (op.kind !== "txn" || result.kind !== "txn") return op.kind === "put" && op.ttl !== undefined ? [op] : [];
  return (result.succeeded ? op.success : op.failure).flatMap((each, i) => ranIn(each, result.results[i]!));
}

const seed = testSeed();

test(`one command has the effect of separate grants and a write (seed ${seed})`, async () => {
  const KEYS = ["a", "b", "c", "d"];
  const key = fc.constantFrom(...KEYS);
  // "share" puts the key on the current lease of `other`.
  const step = fc.record({
    how: fc.constantFrom("ttl", "ttl", "plain", "share", "delete"),
    other: key,
    ttl: fc.nat(9),
  });
  const branch = fc.tuple(fc.shuffledSubarray(KEYS), fc.array(step, { minLength: 4, maxLength: 4 }), fc.boolean());
  const round = fc.record({ test: key, success: branch, failure: branch, isAlone: fc.boolean(), reload: fc.boolean() });
  const property = fc.property(fc.array(round, { maxLength: 25, size: "max" }), (rounds) => {
    const [one, restarting, separate] = [new Member(), new Member(), new Member()];
    const madeFor = new Map<LeaseId, string>();
    for (const { test, success, failure, isAlone, reload } of rounds) {
      const opsOf = ([keys, steps, isNested]: typeof success): RequestOp[] => {
        const ops = keys.map((name, i): RequestOp => {
          const { how, other, ttl } = steps[i]!;
          if (how === "delete") return del(name);
          const lease = how === "share" ? leaseOf(one, other) : undefined;
          return put(name, test, { prevKv: true, lease, ttl: how === "ttl" ? ttl + 1 : undefined });
        });
        return isNested ? [...ops.slice(0, 1), txn(ops.slice(1), [], [exists("a")])] : ops;
      };
      const whole = txn(opsOf(success), opsOf(failure), [exists(test)]);
      const [first] = whole.success;
      const command = isAlone && first?.kind === "put" ? first : whole;
      const before = new Map(KEYS.map((name) => [name, leaseOf(one, name)]));
      const result = one.ask(command, 1) as OpResult;
      restarting.ask(command);
      if (reload) restarting.reload();
      expect(restarting.machine.stateHash).toBe(one.machine.stateHash);

      const ran = ranIn(command, result);
      const granted = (each: PutRequest) => (ran.includes(each) ? leaseOf(one, text(each.key)) : undefined);
      for (const each of ran) {
        expect(madeFor.has(granted(each)!)).toBe(false);
        madeFor.set(granted(each)!, text(each.key));
        separate.apply({ kind: "leaseGrant", id: granted(each)!, ttl: each.ttl! });
      }
      const plain = replaceTtlPuts(command, (each) => ({ ...each, ttl: undefined, lease: granted(each) }));
      expect(separate.ask(plain)).toEqual(result);
      for (const [name, id] of before) {
        const wasAlone = KEYS.every((other) => other === name || before.get(other) !== id);
        const isEmpty = KEYS.every((other) => leaseOf(one, other) !== id);
        if (madeFor.get(id) === name && wasAlone) expect(leasesOf(one).includes(id)).toBe(!isEmpty);
      }
      for (const { lease } of kvsOf(one)) if (lease !== NO_LEASE) expect(leasesOf(one)).toContain(lease);
      const ttlsOf = (member: Member) =>
        leasesOf(member).map((id) => [id, member.machine.lessor.lookup(id)!.grantedTtl]);
      expect([kvsOf(one), ttlsOf(one)]).toEqual([kvsOf(separate), ttlsOf(separate)]);
    }
  });
  await fc.assert(property, { seed, numRuns: 40 });
});
