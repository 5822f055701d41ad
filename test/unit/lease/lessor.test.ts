import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { InvariantError } from "../../../src/base/assert.ts";
import { compareIds, type LeaseId, leaseId, NO_LEASE } from "../../../src/base/ids.ts";
import { type LeaseRecord, LeaseTable, NO_CHECKPOINT, NO_SERIAL } from "../../../src/lease/lease.ts";
import { Lessor, LessorLoader } from "../../../src/lease/lessor.ts";
import { effectiveTtl, minimumTtl } from "../../../src/lease/ttl.ts";
import { TTL_MAX } from "../../../src/protocol/requests.ts";
import { testSeed } from "../../support/seed.ts";
import { emptyLessor, MapRecords, SEED } from "./records.ts";

const seed = testSeed();
const A = leaseId(0xa);
const B = leaseId(-0xb);
/** Keys, by their numbers in the key index. */
const K = 1;
const L = 2;

function lessorOf(...grants: readonly (readonly [LeaseId, number])[]): { lessor: Lessor; records: MapRecords } {
  const records = new MapRecords();
  const lessor = emptyLessor(records);
  for (const [id, ttl] of grants) lessor.grant(id, ttl);
  return { lessor, records };
}

describe("effectiveTtl", () => {
  test.each([
    ["a plain one", 10, 1_000, 10],
    ["the minimum itself", 2, 1_000, 2],
    ["below the minimum", 1, 1_000, 2],
    ["zero", 0, 1_000, 2],
    ["a negative one", -5, 1_000, 2],
    ["below the minimum of slow elections", 5, 5_000, 8],
    ["the largest", TTL_MAX, 1_000, TTL_MAX],
  ])("%s", (_name, requested, electionTimeoutMs, expected) => {
    expect(effectiveTtl(requested, electionTimeoutMs)).toBe(expected);
  });

  test("rejects a TTL that is too large", () => {
    const rejection = expect.objectContaining({ code: "LEASE_TTL_TOO_LARGE", outcome: "rejected" });
    expect(() => effectiveTtl(TTL_MAX + 1, 1_000)).toThrow(rejection);
  });

  test("the minimum is one and a half election timeouts, in whole seconds", () => {
    expect([100, 500, 1_000, 1_334, 5_000].map(minimumTtl)).toEqual([1, 1, 2, 3, 8]);
  });
});

describe("Lessor.grant", () => {
  test("stores the lease and notifies the observer", () => {
    const { lessor, records } = lessorOf();
    const notifications: string[] = [];
    lessor.observer = {
      granted: ({ id }) => notifications.push(`granted ${id}`),
      revoked: ({ id }) => notifications.push(`revoked ${id}`),
    };
    const lease = lessor.grant(A, 10);
    expect(lease).toMatchObject({
      id: A,
      serial: 1,
      grantedTtl: 10,
      expiresAt: NO_CHECKPOINT,
      owner: 0,
      isRenewable: true,
    });
    expect(lessor.lookup(A)?.slot).toBe(lease.slot);
    expect([...records.byId.values()]).toEqual([
      { id: A, serial: 1, grantedTtl: 10, expiresAt: NO_CHECKPOINT, owner: 0, isRenewable: true },
    ]);
    lessor.revoke(A);
    expect(notifications).toEqual([`granted ${A}`, `revoked ${A}`]);
  });

  test.each([
    ["an id that is taken", A, 5, "LEASE_EXISTS", "etcdserver: lease already exists"],
    [
      "an id that is taken, with too large a TTL",
      A,
      TTL_MAX + 1,
      "LEASE_TTL_TOO_LARGE",
      "etcdserver: too large lease TTL",
    ],
    ["a TTL above the limit", B, TTL_MAX + 1, "LEASE_TTL_TOO_LARGE", "etcdserver: too large lease TTL"],
    ["the id that stands for none", NO_LEASE, 5, "LEASE_NOT_FOUND", "etcdserver: requested lease not found"],
  ])("%s is rejected and changes nothing", (_name, id, ttl, code, message) => {
    const { lessor, records } = lessorOf([A, 10]);
    expect(() => lessor.grant(id, ttl)).toThrow(expect.objectContaining({ code, message, outcome: "rejected" }));
    expect(lessor.list()).toEqual([A]);
    expect(records.writes).toBe(1);
    expect(lessor.lookup(A)?.grantedTtl).toBe(10);
  });

  test("raises a TTL to at least one second", () => {
    const { lessor } = lessorOf([A, 0], [B, -7]);
    expect([lessor.lookup(A)?.grantedTtl, lessor.lookup(B)?.grantedTtl]).toEqual([1, 1]);
  });

  test("an id may be granted again once it is revoked, and has no keys then", () => {
    const { lessor } = lessorOf([A, 10]);
    lessor.attach(K, A);
    lessor.revoke(A);
    lessor.grant(A, 20);
    expect(lessor.lookup(A)?.grantedTtl).toBe(20);
    expect(lessor.keys(A)).toEqual([]);
    expect(lessor.leaseOf(K)).toBe(NO_LEASE);
  });
});

describe("a handle", () => {
  test("notices the revoke of its lease, even if another lease has got its slot and its id", () => {
    const { lessor } = lessorOf();
    const old = lessor.grant(A, 10);
    const { slot } = old;
    lessor.revoke(A);
    const next = lessor.grant(A, 20);
    expect([next.slot, next.exists, old.exists, old.id]).toEqual([slot, true, false, A]);
    expect(() => old.grantedTtl).toThrow(InvariantError);
  });

  test("shows nothing of the slot's earlier lease", () => {
    const { lessor } = lessorOf();
    lessor.grant(A, TTL_MAX, 2 ** 40);
    lessor.attach(K, A);
    lessor.endRenewals(A);
    lessor.checkpoint(lessor.lookup(A)!, 3);
    expect(lessor.lookup(A)).toMatchObject({ grantedTtl: TTL_MAX, owner: 2 ** 40, isRenewable: false, keyCount: 1 });
    lessor.revoke(A);
    expect(lessor.grant(B, 5)).toMatchObject({
      grantedTtl: 5,
      expiresAt: NO_CHECKPOINT,
      owner: 0,
      isRenewable: true,
      keyCount: 0,
    });
  });
});

test("finds each of many leases, while others come and go", () => {
  const lessor = emptyLessor();
  // Each half of an id is 0 in some of them, and equal in many.
  const ids = Array.from({ length: 10_000 }, (_, i) =>
    leaseId((BigInt((i % 100) - 50) << 32n) + BigInt(Math.floor(i / 100))),
  );
  const granted = new Set<LeaseId>();
  for (const step of [1, 3, 2]) {
    for (const id of ids.filter((id, i) => id !== NO_LEASE && i % step === 0)) {
      if (granted.delete(id)) lessor.revoke(id);
      else granted.add(lessor.grant(id, 10).id);
    }
    expect(ids.filter((id) => (lessor.lookup(id) !== undefined) !== granted.has(id))).toEqual([]);
    expect(lessor.list()).toEqual([...granted].sort(compareIds));
  }
  expect(lessor.lastSlot).toBe(ids.length - 1);
});

describe("Lessor.list", () => {
  test("is ascending, negative ids first, whatever the order of grants", () => {
    const ids = [5, -1, 3, -9].map(leaseId);
    const { lessor } = lessorOf(...ids.map((id) => [id, 10] as const));
    expect(lessor.list()).toEqual([-9, -1, 3, 5].map(leaseId));
    expect(lessor.size).toBe(4);
  });
});

describe("Lessor.revoke", () => {
  test("removes the lease, its keys and its record", () => {
    const { lessor, records } = lessorOf([A, 10], [B, 10]);
    for (const key of [3, 1, 2]) lessor.attach(key, A);
    lessor.attach(4, B);
    lessor.revoke(A);
    expect(lessor.lookup(A)).toBeUndefined();
    expect(lessor.keys(A)).toEqual([]);
    expect([1, 2, 3, 4].map((key) => lessor.leaseOf(key))).toEqual([NO_LEASE, NO_LEASE, NO_LEASE, B]);
    expect(lessor.attached).toBe(1);
    expect([...records.byId.keys()]).toEqual([B]);
  });

  test("rejects an unknown lease", () => {
    const { lessor } = lessorOf([A, 10]);
    expect(() => lessor.revoke(B)).toThrow(
      expect.objectContaining({ code: "LEASE_NOT_FOUND", message: "etcdserver: requested lease not found" }),
    );
  });

  test("keys may be detached one by one first", () => {
    const { lessor } = lessorOf([A, 10]);
    for (const key of [1, 2, 3]) lessor.attach(key, A);
    for (const key of lessor.lookup(A)!.keys) lessor.detach(key);
    expect([lessor.lookup(A)!.keyCount, lessor.attached]).toEqual([0, 0]);
    lessor.revoke(A);
    expect(lessor.list()).toEqual([]);
  });
});

describe("attaching", () => {
  test.each<[string, (lessor: Lessor) => void, readonly number[], readonly number[]]>([
    ["a put with a lease attaches", (lessor) => lessor.attach(K, A), [K], []],
    [
      "a put with another lease moves the key",
      (lessor) => {
        lessor.attach(K, A);
        lessor.attach(K, B);
      },
      [],
      [K],
    ],
    [
      "a put with the same lease changes nothing",
      (lessor) => {
        lessor.attach(K, A);
        lessor.attach(K, A);
      },
      [K],
      [],
    ],
    [
      "a put without a lease, or a delete, detaches",
      (lessor) => {
        lessor.attach(K, A);
        lessor.attach(L, A);
        lessor.detach(K);
      },
      [L],
      [],
    ],
    ["detaching a key without a lease does nothing", (lessor) => lessor.detach(K), [], []],
    [
      "the end of its former lease leaves a moved key alone",
      (lessor) => {
        lessor.attach(K, A);
        lessor.attach(K, B);
        lessor.revoke(A);
      },
      [],
      [K],
    ],
  ])("%s", (_name, run, keysOfA, keysOfB) => {
    const { lessor } = lessorOf([A, 10], [B, 10]);
    run(lessor);
    expect(lessor.keys(A)).toEqual(keysOfA);
    expect(lessor.keys(B)).toEqual(keysOfB);
    expect(lessor.attached).toBe(keysOfA.length + keysOfB.length);
  });

  test("to a missing lease violates an invariant, since the put should have been rejected", () => {
    const { lessor } = lessorOf([A, 10]);
    expect(() => lessor.attach(K, B)).toThrow(InvariantError);
    expect(lessor.attached).toBe(0);
  });

  test("writes no record: attachments are derived", () => {
    const { lessor, records } = lessorOf([A, 10]);
    lessor.attach(K, A);
    lessor.detach(K);
    expect(records.writes).toBe(1);
  });
});

describe("Lessor.checkpoint", () => {
  test.each([
    ["less than the TTL is kept", 7, 7],
    ["the TTL itself clears", 10, NO_CHECKPOINT],
    ["more than the TTL clears", 11, NO_CHECKPOINT],
    ["0 clears, as in etcd", 0, NO_CHECKPOINT],
    ["a negative one never shortens", -1, NO_CHECKPOINT],
  ])("%s", (_name, remaining, expected) => {
    const { lessor, records } = lessorOf([A, 10]);
    lessor.checkpoint(lessor.lookup(A)!, 3);
    expect(lessor.checkpoint(lessor.lookup(A)!, remaining)).toBe(true);
    expect(lessor.lookup(A)?.expiresAt).toBe(expected);
    expect(records.byId.get(A)).toEqual({
      id: A,
      serial: 1,
      grantedTtl: 10,
      expiresAt: expected,
      owner: 0,
      isRenewable: true,
    });
  });

  test("counts from the lease clock, which never goes back", () => {
    const { lessor } = lessorOf([A, 10]);
    for (const clock of [100, 99]) lessor.advanceClock(clock);
    lessor.checkpoint(lessor.lookup(A)!, 7);
    expect([lessor.clock, lessor.lookup(A)?.expiresAt]).toEqual([100, 107]);
  });

  test("of a lease that no longer exists changes nothing", () => {
    const { lessor, records } = lessorOf([A, 10]);
    expect(lessor.checkpoint({ id: B, serial: 1 }, 5)).toBe(false);
    expect(lessor.checkpoint({ id: A, serial: 2 }, 5)).toBe(false);
    expect(records.writes).toBe(1);
  });

  test("with an unchanged value writes nothing", () => {
    const { lessor, records } = lessorOf([A, 10]);
    lessor.checkpoint(lessor.lookup(A)!, 10);
    expect(records.writes).toBe(1);
  });
});

test("serial numbers wrap, and never mark a slot as free", () => {
  const lessor = new Lessor(new MapRecords(), new LeaseTable(SEED), { leaseClock: 0, lastSerial: 2 ** 32 - 2 });
  expect([A, B].map((id) => lessor.grant(id, 5).serial)).toEqual([2 ** 32 - 1, 1]);
  expect(lessor.list()).toHaveLength(2);
});

describe("LessorLoader", () => {
  const lease = { id: A, serial: 1, grantedTtl: 10, expiresAt: 4, owner: 0, isRenewable: true };

  test("gives the same result in any order of leases and keys (B50)", () => {
    const orders: ((loader: LessorLoader) => void)[] = [
      (loader) => {
        loader.lease(lease);
        loader.key(K, A);
        loader.key(L, A);
      },
      (loader) => {
        loader.key(K, A);
        loader.key(L, A);
        loader.lease(lease);
      },
      (loader) => {
        loader.key(K, A);
        loader.lease(lease);
        loader.key(L, A);
      },
    ];
    for (const order of orders) {
      const loader = new LessorLoader(SEED);
      order(loader);
      const records = new MapRecords();
      const lessor = loader.finish(records);
      expect(lessor.lookup(A)).toMatchObject(lease);
      expect(lessor.keys(A)).toEqual([K, L]);
      expect(records.writes).toBe(0);
      expect(lessor.attached).toBe(2);
    }
  });

  test("the newest record of a key decides", () => {
    const loader = new LessorLoader(SEED);
    for (const id of [A, B])
      loader.lease({ id, serial: 1, grantedTtl: 5, expiresAt: NO_CHECKPOINT, owner: 0, isRenewable: true });
    loader.key(K, A);
    loader.key(K, B);
    loader.key(L, A);
    loader.key(L, NO_LEASE);
    const lessor = loader.finish(new MapRecords());
    expect([lessor.keys(A), lessor.keys(B)]).toEqual([[], [K]]);
  });

  test("a key may name a lease that is gone, as long as a newer record does not", () => {
    const loader = new LessorLoader(SEED);
    loader.key(K, A);
    loader.key(K, NO_LEASE);
    expect(loader.finish(new MapRecords()).size).toBe(0);
  });

  test.each<[string, LeaseRecord]>([
    ["a TTL of 0", { id: A, serial: 1, grantedTtl: 0, expiresAt: 0, owner: 0, isRenewable: true }],
    ["no serial number", { ...lease, serial: NO_SERIAL }],
    [
      "the id of none",
      { id: NO_LEASE, serial: 1, grantedTtl: 5, expiresAt: NO_CHECKPOINT, owner: 0, isRenewable: true },
    ],
    [
      "a TTL above the limit",
      { id: A, serial: 1, grantedTtl: TTL_MAX + 1, expiresAt: NO_CHECKPOINT, owner: 0, isRenewable: true },
    ],
  ])("%s is corruption", (_name, record) => {
    expect(() => new LessorLoader(SEED).lease(record)).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
  });

  test("a duplicate lease is corruption, and so is a key whose lease is missing", () => {
    const twice = new LessorLoader(SEED);
    twice.lease(lease);
    twice.lease(lease);
    expect(() => twice.finish(new MapRecords())).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
    const dangling = new LessorLoader(SEED);
    dangling.lease(lease);
    dangling.key(K, B);
    expect(() => dangling.finish(new MapRecords())).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
  });
});

// --- against a naive model ---

type Step =
  | { readonly kind: "grant"; readonly id: LeaseId; readonly ttl: number }
  | { readonly kind: "revoke"; readonly id: LeaseId }
  | { readonly kind: "attach"; readonly key: number; readonly id: LeaseId }
  | { readonly kind: "detach"; readonly key: number }
  | { readonly kind: "checkpoint"; readonly id: LeaseId; readonly remaining: number }
  | { readonly kind: "reload"; readonly leasesFirst: boolean };

const anId = fc.constantFrom(...[1, 2, 3, -4].map(leaseId));
const aKey = fc.integer({ min: 1, max: 5 });
const aStep: fc.Arbitrary<Step> = fc.oneof(
  fc.record({ kind: fc.constant("grant" as const), id: anId, ttl: fc.integer({ min: 1, max: 20 }) }),
  fc.record({ kind: fc.constant("revoke" as const), id: anId }),
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("attach" as const), key: aKey, id: anId }) },
  fc.record({ kind: fc.constant("detach" as const), key: aKey }),
  fc.record({ kind: fc.constant("checkpoint" as const), id: anId, remaining: fc.integer({ min: -1, max: 22 }) }),
  fc.record({ kind: fc.constant("reload" as const), leasesFirst: fc.boolean() }),
);

/** Every lease and every key in plain lists. */
class Model {
  grants = 0;
  leases: { id: LeaseId; serial: number; grantedTtl: number; expiresAt: number; owner: 0; isRenewable: true }[] = [];
  keys: { key: number; id: LeaseId }[] = [];

  has = (id: LeaseId): boolean => this.leases.some((lease) => lease.id === id);
  keysOf = (id: LeaseId): number[] =>
    this.keys
      .filter((one) => one.id === id)
      .map(({ key }) => key)
      .sort();
  without = (key: number) => this.keys.filter((one) => one.key !== key);
}

describe("Lessor", () => {
  test(`behaves like a list of leases and keys, across restarts (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(aStep, { maxLength: 60 }), (steps) => {
        const model = new Model();
        let records = new MapRecords();
        let lessor = emptyLessor(records);
        for (const step of steps) {
          switch (step.kind) {
            case "grant":
              if (model.has(step.id)) expect(() => lessor.grant(step.id, step.ttl)).toThrow("already exists");
              else {
                lessor.grant(step.id, step.ttl);
                model.leases.push({
                  id: step.id,
                  serial: ++model.grants,
                  grantedTtl: step.ttl,
                  expiresAt: NO_CHECKPOINT,
                  owner: 0,
                  isRenewable: true,
                });
              }
              break;
            case "revoke":
              if (!model.has(step.id)) expect(() => lessor.revoke(step.id)).toThrow("not found");
              else {
                lessor.revoke(step.id);
                model.leases = model.leases.filter(({ id }) => id !== step.id);
                model.keys = model.keys.filter(({ id }) => id !== step.id);
              }
              break;
            case "attach":
              if (!model.has(step.id)) break;
              lessor.attach(step.key, step.id);
              model.keys = [...model.without(step.key), { key: step.key, id: step.id }];
              break;
            case "detach":
              lessor.detach(step.key);
              model.keys = model.without(step.key);
              break;
            case "checkpoint": {
              const lease = model.leases.find(({ id }) => id === step.id);
              expect(lessor.checkpoint(lessor.lookup(step.id) ?? { id: step.id, serial: 1 }, step.remaining)).toBe(
                lease !== undefined,
              );
              if (lease !== undefined) {
                lease.expiresAt =
                  step.remaining >= 1 && step.remaining < lease.grantedTtl ? step.remaining : NO_CHECKPOINT;
              }
              break;
            }
            case "reload": {
              const loader = new LessorLoader(SEED);
              const stored = [...records.byId.values()];
              if (step.leasesFirst) for (const record of stored) loader.lease(record);
              for (const { key, id } of model.keys) loader.key(key, id);
              if (!step.leasesFirst) for (const record of stored) loader.lease(record);
              const next = new MapRecords();
              for (const record of stored) next.byId.set(record.id, record);
              records = next;
              lessor = loader.finish(records, lessor.counters);
            }
          }
          const byId = (a: { id: LeaseId }, b: { id: LeaseId }) => (a.id < b.id ? -1 : 1);
          const facts = [...model.leases].sort(byId);
          expect(lessor.list()).toEqual(facts.map(({ id }) => id));
          expect([...records.byId.values()].sort(byId)).toEqual(facts);
          for (const { id, grantedTtl, expiresAt } of facts) {
            expect(lessor.lookup(id)).toMatchObject({ grantedTtl, expiresAt, keyCount: model.keysOf(id).length });
            expect(lessor.keys(id).sort()).toEqual(model.keysOf(id));
          }
          for (const { key, id } of model.keys) expect(lessor.leaseOf(key)).toBe(id);
          expect(lessor.attached).toBe(model.keys.length);
        }
      }),
      { seed, numRuns: 200 },
    );
  });
});
