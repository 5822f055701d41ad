/** Leases in the state machine: their keys, what a revoke deletes, and what an entry of another term may not do. */
import { describe, expect, test } from "vitest";
import { type LeaseId, leaseId, logIndex, term } from "../../../src/base/ids.ts";
import { NO_CHECKPOINT } from "../../../src/lease/lease.ts";
import type { PutRequest, RequestOp } from "../../../src/protocol/requests.ts";
import type { Command, LeaseCheckpointCommand } from "../../../src/state-machine/command.ts";
import { encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import { leaseKey } from "../../../src/state-machine/records.ts";
import { bytes, envelopeOf, Member, text } from "../../support/state.ts";

const ONE = leaseId(7);
const OTHER = leaseId(-8);

const put = (key: string, lease?: LeaseId, more: Partial<PutRequest> = {}): PutRequest => ({
  kind: "put",
  key: bytes(key),
  value: bytes(""),
  lease,
  ...more,
});
const grant = (id: LeaseId, ttl = 60): Command => ({ kind: "leaseGrant", id, ttl });
const revoke = (id: LeaseId): Command => ({ kind: "leaseRevoke", id });
const expire = (id: LeaseId, at: number, serial = 1): Command => ({ kind: "leaseExpire", term: term(at), id, serial });
const txn = (...success: RequestOp[]): Command => ({ kind: "txn", compare: [], success, failure: [] });

function resultOf(member: Member, command: Command, slice = 1_000): object {
  const { outcome } = member.apply(command, slice);
  return outcome.ok ? outcome.result : { error: outcome.error.code, details: outcome.error.details };
}

const keysOf = (member: Member, id: LeaseId): string[] => member.machine.leaseKeys(id).map(text).sort();
const live = (member: Member): string[] => {
  const result = member.ask({ kind: "range", key: bytes("\0"), rangeEnd: bytes("\0") });
  return result.kind === "range" ? result.kvs.map(({ key }) => text(key)) : [];
};

/** Runs `check`, and runs it again after a restart from the stored records. */
function everywhere(member: Member, check: () => void): void {
  check();
  member.reload();
  check();
}

describe("grant", () => {
  test("returns id and TTL, and creates no revision", () => {
    const member = new Member();
    expect(resultOf(member, grant(ONE))).toEqual({ kind: "leaseGrant", revision: 1, id: ONE, ttl: 60 });
    expect(member.machine.revision).toBe(1);
    everywhere(member, () => expect(member.machine.lessor.list()).toEqual([ONE]));
  });

  test.each([
    ["an id that is taken", grant(ONE), { error: "LEASE_EXISTS", details: { leaseId: ONE } }],
    ["a TTL too large", grant(OTHER, 9_000_000_001), { error: "LEASE_TTL_TOO_LARGE", details: {} }],
    ["no id", grant(leaseId(0)), { error: "LEASE_NOT_FOUND", details: { leaseId: 0n } }],
  ])("rejects %s and changes nothing", (_name, command, rejection) => {
    const member = new Member();
    resultOf(member, grant(ONE));
    const before = new Map(member.state.records);
    expect(resultOf(member, command)).toEqual(rejection);
    expect(member.machine.lessor.list()).toEqual([ONE]);
    expect(member.state.records.get(nameOf(ONE))).toEqual(before.get(nameOf(ONE)));
    expect(member.state.records.size).toBe(before.size);
  });
});

const nameOf = (id: LeaseId): string => Buffer.from(leaseKey(id)).toString("latin1");

describe("attachment follows the newest put", () => {
  const steps: readonly (readonly [string, Command, readonly string[], readonly string[]])[] = [
    ["a put takes hold", put("a", ONE), ["a"], []],
    ["another key too", put("b", ONE), ["a", "b"], []],
    ["the same again changes nothing", put("a", ONE), ["a", "b"], []],
    ["another lease takes over", put("a", OTHER), ["b"], ["a"]],
    ["ignoreLease keeps it", put("a", undefined, { ignoreLease: true }), ["b"], ["a"]],
    ["no lease lets go", put("b"), [], ["a"]],
    ["in a txn as well", txn(put("c", ONE), put("a", ONE)), ["a", "c"], []],
    ["a delete lets go", { kind: "deleteRange", key: bytes("a") }, ["c"], []],
    ["of a range too", { kind: "deleteRange", key: bytes("\0"), rangeEnd: bytes("\0") }, [], []],
  ];
  test("step by step, and after a restart at each", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    resultOf(member, grant(OTHER));
    for (const [name, command, one, other] of steps) {
      expect(resultOf(member, command), name).not.toHaveProperty("error");
      everywhere(member, () => expect([keysOf(member, ONE), keysOf(member, OTHER)], name).toEqual([one, other]));
    }
  });

  test("an unknown lease fails the put, and the whole txn", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    const { revision } = member.machine;
    expect(resultOf(member, put("a", OTHER))).toMatchObject({ error: "LEASE_NOT_FOUND" });
    expect(resultOf(member, txn(put("a", ONE), put("b", OTHER)))).toMatchObject({ error: "LEASE_NOT_FOUND" });
    expect([member.machine.revision, live(member), keysOf(member, ONE)]).toEqual([revision, [], []]);
  });
});

describe("revoke", () => {
  const full = (): Member => {
    const member = new Member();
    resultOf(member, grant(ONE));
    for (const key of ["b", "a\xff", "\xff", "a", "a\0"]) resultOf(member, put(key, ONE));
    resultOf(member, put("stays"));
    return member;
  };

  test.each([1, 2, 1_000])("deletes its keys in one revision, in byte order (slices of %i)", (slice) => {
    const member = full();
    const { revision } = member.machine;
    expect(resultOf(member, revoke(ONE), slice)).toEqual({ kind: "leaseRevoke", revision: revision + 1 });
    const changes = [...member.machine.history.changesAt(revision + 1)!];
    expect(changes.map((kv) => [text(kv.key), kv.version, kv.expired])).toEqual(
      ["a", "a\0", "a\xff", "b", "\xff"].map((key) => [key, 0, undefined]),
    );
    everywhere(member, () => expect([live(member), member.machine.lessor.list()]).toEqual([["stays"], []]));
    expect(member.state.records.has(nameOf(ONE))).toBe(false);
  });

  test("creates no revision without keys, and is rejected for an unknown lease", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    expect(resultOf(member, revoke(ONE))).toEqual({ kind: "leaseRevoke", revision: 1 });
    expect(resultOf(member, revoke(ONE))).toEqual({ error: "LEASE_NOT_FOUND", details: { leaseId: ONE } });
  });

  test("by expiry skips a later lease with the same id, also after a restart", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    resultOf(member, revoke(ONE));
    // No record has the last serial number now.
    member.reload();
    resultOf(member, grant(ONE));
    everywhere(member, () => expect(resultOf(member, expire(ONE, 1, 1))).toMatchObject({ error: "LEASE_NOT_FOUND" }));
    expect(resultOf(member, expire(ONE, 1, 2))).toMatchObject({ kind: "leaseRevoke" });
    expect(member.machine.lessor.size).toBe(0);
  });

  test("by expiry is marked in the history and in the stored records", () => {
    const member = full();
    const at = member.machine.revision + 1;
    expect(resultOf(member, expire(ONE, 1))).toMatchObject({ revision: at });
    const changes = [...member.machine.history.changesAt(at)!];
    expect(changes.map(({ expired, lease }) => [expired, lease])).toEqual(Array(5).fill([true, 0n]));
    resultOf(member, { kind: "deleteRange", key: bytes("stays") });
    expect([...member.machine.history.changesAt(at + 1)!]).toEqual([expect.not.objectContaining({ expired: true })]);
  });

  test("by expiry changes nothing in an entry of another term (B49)", () => {
    const member = full();
    const { revision } = member.machine;
    const index = logIndex(member.machine.applied.index + 1);
    const data = encodeEnvelope(envelopeOf(expire(ONE, 2), 1));
    member.machine.begin({ index, term: term(3), data, isAwaited: () => true });
    const applied = member.machine.step(1_000);
    expect(applied?.outcome).toMatchObject({ ok: false, error: { code: "LEADER_CHANGED", outcome: "rejected" } });
    expect([member.machine.revision, keysOf(member, ONE).length]).toEqual([revision, 5]);
  });

  test("a new lease with the same id has none of the old one's keys", () => {
    const member = full();
    resultOf(member, revoke(ONE));
    resultOf(member, grant(ONE, 5));
    everywhere(member, () => expect(keysOf(member, ONE)).toEqual([]));
    resultOf(member, put("new", ONE));
    resultOf(member, revoke(ONE));
    expect(live(member)).toEqual(["stays"]);
  });
});

describe("checkpoint", () => {
  const checkpoint = (at: number, remainingTtl: number, ...ids: LeaseId[]): LeaseCheckpointCommand => ({
    kind: "leaseCheckpoint",
    term: term(at),
    clock: 0,
    checkpoints: ids.map((id) => ({ id, serial: 1, remainingTtl })),
  });

  test("skips a later lease with the same id, and keeps the others of its entry", () => {
    const member = new Member();
    for (const command of [grant(OTHER), grant(ONE), revoke(ONE), grant(ONE)]) resultOf(member, command);
    const checkpoints = [
      { id: ONE, serial: 2, remainingTtl: 20 },
      { id: OTHER, serial: 1, remainingTtl: 20 },
    ];
    resultOf(member, { ...checkpoint(1, 0), checkpoints });
    expect([ONE, OTHER].map((id) => member.machine.lessor.lookup(id)!.expiresAt)).toEqual([NO_CHECKPOINT, 20]);
  });

  test("survives a restart, skips missing leases, and is cleared by the full TTL", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    const expiresAt = (): number => member.machine.lessor.lookup(ONE)!.expiresAt;
    expect(resultOf(member, checkpoint(1, 20, OTHER, ONE))).toEqual({ kind: "leaseList", leases: [ONE] });
    everywhere(member, () => expect(expiresAt()).toBe(20));
    resultOf(member, checkpoint(1, 60, ONE));
    everywhere(member, () => expect(expiresAt()).toBe(NO_CHECKPOINT));
  });

  test("counts from the lease clock of its own entry, which survives a restart", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    const times = () => [member.machine.lessor.clock, member.machine.lessor.lookup(ONE)!.expiresAt];
    // The expiry equals the granted TTL, and is a checkpoint all the same.
    resultOf(member, { ...checkpoint(1, 20, ONE), clock: 40 });
    everywhere(member, () => expect(times()).toEqual([40, 60]));
    resultOf(member, { ...checkpoint(1, 0), clock: 50 });
    everywhere(member, () => expect(times()).toEqual([50, 60]));
    resultOf(member, checkpoint(1, 60, ONE));
    everywhere(member, () => expect(times()).toEqual([50, NO_CHECKPOINT]));
  });

  test("of a deposed leader changes nothing", () => {
    const member = new Member();
    resultOf(member, grant(ONE));
    expect(resultOf(member, { ...checkpoint(2, 20, ONE), clock: 40 })).toMatchObject({ error: "LEADER_CHANGED" });
    const { lessor } = member.machine;
    expect([lessor.clock, lessor.lookup(ONE)!.expiresAt]).toEqual([0, NO_CHECKPOINT]);
  });
});

test("the state hash distinguishes leases, their remaining TTLs, and how they ended", () => {
  const hashOf = (...commands: Command[]): string => {
    const member = new Member();
    for (const command of commands) resultOf(member, command);
    return member.machine.stateHash;
  };
  const left = (remainingTtl: number, clock = 0): Command => ({
    clock,
    kind: "leaseCheckpoint",
    term: term(1),
    checkpoints: [{ id: ONE, serial: 1, remainingTtl }],
  });
  const hashes = [
    hashOf(grant(ONE), put("a")),
    hashOf(grant(OTHER), put("a")),
    hashOf(grant(ONE, 61), put("a")),
    hashOf(grant(ONE), left(60)),
    hashOf(grant(ONE), left(59)),
    hashOf(grant(ONE), left(60, 1)),
    hashOf(grant(ONE), put("a", ONE)),
    hashOf(grant(ONE), revoke(ONE)),
    hashOf(grant(ONE), expire(ONE, 1)),
    hashOf(grant(ONE), put("a", ONE), revoke(ONE)),
    hashOf(grant(ONE), put("a", ONE), expire(ONE, 1)),
  ];
  // Revoking an empty lease gives the same hash with or without expiry, because the mark is on the keys.
  expect(hashes[7]).toBe(hashes[8]);
  expect(new Set(hashes).size).toBe(hashes.length - 1);
});

test("a key that refers to a missing lease is STATE_CORRUPT", () => {
  const member = new Member();
  resultOf(member, grant(ONE));
  resultOf(member, put("a", ONE));
  member.state.records.delete(nameOf(ONE));
  expect(() => member.reload()).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
});
