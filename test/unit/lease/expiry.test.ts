import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { CHECKPOINT_INTERVAL_MS, type Checkpoints, Expiry } from "../../../src/lease/expiry.ts";
import type { Lease } from "../../../src/lease/lease.ts";
import type { Lessor } from "../../../src/lease/lessor.ts";
import { testSeed } from "../../support/seed.ts";
import { emptyLessor, NONE_DEDICATED } from "./records.ts";

const seed = testSeed();

/** The timers of a new leader, none of which has started. */
function elect(lessor: Lessor, now: number): Expiry {
  const expiry = new Expiry(lessor, now, NONE_DEDICATED);
  lessor.observer = { granted() {}, revoked: (lease) => expiry.revoked(lease) };
  return expiry;
}

function promote(lessor: Lessor, now: number): Expiry {
  const expiry = elect(lessor, now);
  expect(expiry.adopt(Infinity)).toBe(true);
  return expiry;
}

/** A leader from time 0 on, with an empty lessor. */
function leader(): { lessor: Lessor; expiry: Expiry; grant: (id: number, ttl: number, now: number) => Lease } {
  const lessor = emptyLessor();
  const expiry = promote(lessor, 0);
  return {
    lessor,
    expiry,
    grant: (id, ttl, now) => {
      const lease = lessor.grant(leaseId(id), ttl);
      expiry.granted(lease, now);
      return lease;
    },
  };
}

const idsOf = (leases: readonly Lease[]): number[] => leases.map(({ id }) => Number(id));

describe("deadlines", () => {
  test("a lease is due once its TTL has passed since the grant, and not before", () => {
    const { expiry, grant } = leader();
    grant(1, 10, 500);
    expect(expiry.due(10_499, 10)).toEqual([]);
    expect(idsOf(expiry.due(10_500, 10))).toEqual([1]);
  });

  test("a keep-alive moves the deadline to its arrival plus the TTL", () => {
    const { expiry, grant } = leader();
    const lease = grant(1, 10, 0);
    expect(expiry.renew(lease, 9_999)).toBe("renewed");
    expect(expiry.due(19_998, 10)).toEqual([]);
    expect(idsOf(expiry.due(19_999, 10))).toEqual([1]);
  });

  test("a keep-alive that arrived earlier but is handled later does not shorten the deadline", () => {
    const { expiry, grant } = leader();
    const lease = grant(1, 10, 0);
    expiry.renew(lease, 5_000);
    expiry.renew(lease, 4_000);
    expect(expiry.due(14_999, 10)).toEqual([]);
  });

  test("a keep-alive between the deadline and the revoke's proposal still counts", () => {
    const { expiry, grant } = leader();
    const lease = grant(1, 10, 0);
    expect(expiry.renew(lease, 12_000)).toBe("renewed");
    expect(expiry.due(21_999, 10)).toEqual([]);
  });

  test("returns due leases by deadline, then slot, up to the limit", () => {
    const { expiry, grant } = leader();
    for (const [id, ttl] of [
      [5, 3],
      [2, 1],
      [9, 2],
      [1, 2],
      [3, 9],
    ] as const) {
      grant(id, ttl, 0);
    }
    expect(idsOf(expiry.due(5_000, 3))).toEqual([2, 9, 1]);
    expect(idsOf(expiry.due(5_000, 3))).toEqual([5]);
    expect(idsOf(expiry.due(5_000, 3))).toEqual([]);
    expect(expiry.pendingRevokes).toBe(4);
    expect(expiry.nextDueAt).toBe(9_000);
  });

  test("a clock that went backwards expires nothing early", () => {
    const { expiry, grant } = leader();
    expiry.due(50_000, 10);
    grant(1, 10, 40_000);
    expect(expiry.due(59_999, 10)).toEqual([]);
    expect(idsOf(expiry.due(60_000, 10))).toEqual([1]);
  });

  test("a revoked lease is never due", () => {
    const { lessor, expiry, grant } = leader();
    const leases = [1, 2, 3, 4, 5].map((id) => grant(id, id, 0));
    for (const lease of [leases[0]!, leases[4]!, leases[2]!]) lessor.revoke(lease.id);
    expect(idsOf(expiry.due(99_000, 10))).toEqual([2, 4]);
  });
});

describe("a proposed revoke", () => {
  test("makes keep-alives wait until it is applied", () => {
    const { expiry, grant } = leader();
    const lease = grant(1, 10, 0);
    expiry.due(10_000, 1);
    expect(expiry.pendingRevokes).toBe(1);
    expect(expiry.renew(lease, 10_001)).toBe("revoking");
    expiry.revoked(lease);
    expect(expiry.pendingRevokes).toBe(0);
    expect(expiry.due(99_000, 10)).toEqual([]);
  });

  test("that is lost is proposed again, unless a keep-alive comes first", () => {
    const { expiry, grant } = leader();
    const [first, second] = [grant(1, 10, 0), grant(2, 10, 0)];
    expiry.due(10_000, 10);
    expiry.revokeRejected(first);
    expiry.revokeRejected(second);
    expiry.revokeRejected(second);
    expect(expiry.pendingRevokes).toBe(0);
    expect(expiry.renew(second, 10_100)).toBe("renewed");
    expect(idsOf(expiry.due(10_200, 10))).toEqual([1]);
    expect(idsOf(expiry.due(20_100, 10))).toEqual([2]);
  });

  test("that is lost after a client's revoke leaves the next lease in its slot alone", () => {
    const { lessor, expiry, grant } = leader();
    const old = grant(1, 10, 0);
    expiry.due(10_000, 10);
    lessor.revoke(old.id);
    const next = grant(1, 5, 10_000);
    expect(expiry.due(14_999, 10)).toEqual([]);
    expect(idsOf(expiry.due(15_000, 10))).toEqual([1]);
    expiry.revokeRejected(old);
    expect(expiry.renew(next, 15_001)).toBe("revoking");
  });
});

describe("a change of leader", () => {
  test.each([
    ["no checkpoint gets its TTL", 900, 0, 0, 900],
    ["a checkpoint gets what that has left", 900, 600, 0, 600],
    ["a checkpoint gets less once the lease clock has advanced", 900, 600, 200, 400],
    ["less than five minutes left gets five minutes", 900, 600, 5_000, 300],
    ["a TTL below five minutes gets only that", 10, 4, 0, 10],
  ])("a lease with %s", (_name, ttl, remainingTtl, clock, expected) => {
    const { lessor, grant } = leader();
    lessor.checkpoint(grant(1, ttl, 0), remainingTtl);
    lessor.advanceClock(clock);
    const expiry = promote(lessor, 100_000);
    expect(expiry.due(100_000 + 1_000 * expected - 1, 10)).toEqual([]);
    expect(idsOf(expiry.due(100_000 + 1_000 * expected, 10))).toEqual([1]);
  });

  test("a timer that starts after the lease clock has advanced is not charged twice", () => {
    const { lessor, grant } = leader();
    const lease = grant(1, 2_000, 0);
    lessor.checkpoint(lease, 1_700);
    const expiry = elect(lessor, 0);
    lessor.advanceClock(300);
    expect(expiry.timeToLive(lease, 300_000).ttl).toBe(1_400);
  });

  test("starts timers in batches, all from the time of the change, and on demand first", () => {
    const { lessor, grant } = leader();
    const leases = [1, 2, 3, 4, 5].map((id) => grant(id, 10, 0));
    const expiry = elect(lessor, 1_000);
    expect(expiry.nextDueAt).toBe(Infinity);
    expect(expiry.adopt(2)).toBe(false);
    expect(expiry.timeToLive(leases[4], 2_000)).toEqual({ ttl: 9, grantedTtl: 10 });
    expect(expiry.renew(leases[3]!, 4_000)).toBe("renewed");
    lessor.revoke(leases[4]!.id);
    expiry.granted(lessor.grant(leaseId(6), 10), 4_500);
    expect(expiry.due(10_999, 10)).toEqual([]);
    expect(idsOf(expiry.due(11_000, 10))).toEqual([1, 2]);
    expect(expiry.adopt(10)).toBe(true);
    expect(idsOf(expiry.due(11_000, 10))).toEqual([3]);
    expect(idsOf(expiry.due(14_000, 10))).toEqual([4]);
    expect(idsOf(expiry.due(14_500, 10))).toEqual([6]);
  });

  test("a lease that is revoked before its timer starts never gets one", () => {
    const { lessor, grant } = leader();
    const leases = [grant(1, 10, 0), grant(2, 10, 0)];
    const expiry = elect(lessor, 1_000);
    expiry.timeToLive(leases[1], 1_000);
    for (const lease of leases) lessor.revoke(lease.id);
    // Free slots count too, because there may be millions.
    expect([expiry.adopt(1), expiry.adopt(1)]).toEqual([false, true]);
    expect(expiry.nextDueAt).toBe(Infinity);
  });
});

describe("timeToLive", () => {
  test.each([
    ["right after the grant", 0, 10],
    ["a moment later: truncated", 1, 9],
    ["on a whole second", 3_000, 7],
    ["in the last second", 9_001, 0],
    ["at the deadline", 10_000, 0],
    ["just overdue", 10_500, 0],
    ["a second overdue", 11_000, 0],
    ["long overdue", 15_700, 0],
  ])("%s", (_name, now, ttl) => {
    const { expiry, grant } = leader();
    const lease = grant(1, 10, 0);
    expect(expiry.timeToLive(lease, now)).toEqual({ ttl, grantedTtl: 10 });
  });

  test("is -1 for a missing lease, not an error", () => {
    expect(leader().expiry.timeToLive(undefined, 0)).toEqual({ ttl: -1, grantedTtl: 0 });
  });
});

describe("checkpoints", () => {
  const INTERVAL = CHECKPOINT_INTERVAL_MS;
  const entry = (clock: number, ...checkpoints: (readonly [id: number, remainingTtl: number])[]): Checkpoints => ({
    clock,
    checkpoints: checkpoints.map(([id, remainingTtl]) => ({ id: leaseId(id), serial: id, remainingTtl })),
  });

  function apply(lessor: Lessor, { clock, checkpoints }: Checkpoints): void {
    lessor.advanceClock(clock);
    for (const checkpoint of checkpoints) lessor.checkpoint(checkpoint, checkpoint.remainingTtl);
  }

  /** Applies the entry that is due, if there is one. */
  function take(
    { lessor, expiry }: { lessor: Lessor; expiry: Expiry },
    now: number,
    limit = 10,
  ): Checkpoints | undefined {
    const due = expiry.checkpointsDue(now, limit);
    if (due === undefined) return undefined;
    apply(lessor, due);
    expiry.checkpointsSettled("applied");
    return due;
  }

  test("are taken once, and then the lease clock advances each interval while more than the interval is left", () => {
    const one = leader();
    one.grant(1, 1_500, 0);
    one.grant(2, 600, 0);
    expect(take(one, INTERVAL - 1)).toBeUndefined();
    expect(take(one, INTERVAL)).toEqual(entry(300, [1, 1_200]));
    expect(take(one, 2 * INTERVAL - 1)).toBeUndefined();
    expect([2, 3, 4].map((count) => take(one, count * INTERVAL))).toEqual([entry(600), entry(900), undefined]);
  });

  test("round the lease clock down, and the expiry up", () => {
    const one = leader();
    const lease = one.grant(1, 900, 100);
    expect(take(one, INTERVAL + 900)).toEqual(entry(300, [1, 601]));
    expect(lease.expiresAt).toBe(901);
  });

  test("do not charge a lease for the time before its checkpoint", () => {
    const one = leader();
    one.grant(1, 3_600, 0);
    const later = one.grant(2, 3_600, 200_000);
    expect([300_000, 500_000, 799_999, 800_000].map((now) => take(one, now))).toEqual([
      entry(300, [1, 3_300]),
      entry(500, [2, 3_300]),
      undefined,
      entry(800),
    ]);
    expect(promote(one.lessor, 0).timeToLive(later, 0).ttl).toBe(3_000);
  });

  test("charge a long pause in one entry", () => {
    const one = leader();
    one.grant(1, 86_400, 0);
    take(one, INTERVAL);
    expect([take(one, 10 * INTERVAL), take(one, 10 * INTERVAL)]).toEqual([entry(3_000), undefined]);
  });

  test("of a new leader go on from the lease clock that it finds", () => {
    const { lessor, grant } = leader();
    const lease = grant(1, 86_400, 0);
    apply(lessor, entry(1_000, [1, 5_000]));
    const next = { lessor, expiry: promote(lessor, 7_000_000) };
    expect(next.expiry.nextDueAt).toBe(7_000_000 + INTERVAL);
    expect(take(next, 7_000_000 + INTERVAL)).toEqual(entry(1_300));
    expect(promote(lessor, 0).timeToLive(lease, 0).ttl).toBe(4_700);
  });

  test("skip a lease that is kept alive", () => {
    const one = leader();
    one.expiry.renew(one.grant(1, 900, 0), INTERVAL - 1_000);
    expect(take(one, INTERVAL)).toBeUndefined();
    expect(take(one, 2 * INTERVAL - 1_000)).toEqual(entry(599, [1, 600]));
  });

  test("are limited per call, least recently renewed first", () => {
    const one = leader();
    for (let id = 1; id <= 5; id++) one.grant(id, 900, id);
    const ids = () => take(one, INTERVAL + 5, 2)?.checkpoints.map(({ id }) => Number(id));
    expect([ids(), ids(), ids(), ids()]).toEqual([[1, 2], [3, 4], [5], undefined]);
  });

  test("stop when the lease is revoked", () => {
    const one = leader();
    one.lessor.revoke(one.grant(1, 900, 0).id);
    expect(take(one, INTERVAL)).toBeUndefined();
  });

  test("leave the store idle once the only lease with a checkpoint is renewed", () => {
    const one = leader();
    const lease = one.grant(1, 86_400, 0);
    take(one, INTERVAL);
    one.expiry.renew(lease, INTERVAL + 1_000);
    one.lessor.checkpoint(lease, 0);
    expect(take(one, 2 * INTERVAL)).toBeUndefined();
    one.lessor.revoke(lease.id);
    expect(one.expiry.nextDueAt).toBe(Infinity);
  });

  test("search a large store in several calls for a lease that needs the lease clock", () => {
    const lessor = emptyLessor();
    for (let id = 1; id <= 50_001; id++) lessor.grant(leaseId(id), 86_400);
    lessor.checkpoint(lessor.lookup(leaseId(50_001))!, 5_000);
    const one = { lessor, expiry: elect(lessor, 0) };
    one.expiry.deadlineOf(lessor.lookup(leaseId(50_001))!);
    expect([take(one, INTERVAL), take(one, INTERVAL)]).toEqual([undefined, entry(300)]);
  });

  test("that are rejected are proposed again at once", () => {
    const one = leader();
    one.grant(1, 3_600, 0);
    one.expiry.checkpointsDue(INTERVAL, 10);
    one.expiry.checkpointsSettled("rejected");
    expect(take(one, INTERVAL + 1_000)).toEqual(entry(301, [1, 3_299]));
    expect(one.expiry.checkpointsDue(2 * INTERVAL + 1_000, 10)).toEqual(entry(601));
    one.expiry.checkpointsSettled("rejected");
    expect(take(one, 2 * INTERVAL + 2_000)).toEqual(entry(602));
  });

  test("must be cleared before the next keep-alive, whether applied or in flight", () => {
    const { lessor, expiry, grant } = leader();
    const lease = grant(1, 900, 0);
    const due = expiry.checkpointsDue(INTERVAL, 10)!;
    expect(expiry.renew(lease, INTERVAL + 1)).toBe("checkpointed");
    apply(lessor, due);
    expiry.checkpointsSettled("applied");
    expect(expiry.renew(lease, INTERVAL + 2)).toBe("checkpointed");
    lessor.checkpoint(lease, 900);
    expect(expiry.renew(lease, INTERVAL + 3)).toBe("renewed");
  });

  test("are not cleared by a clearing checkpoint that was proposed earlier", () => {
    const one = leader();
    const lease = one.grant(1, 2_000, 0);
    take(one, INTERVAL);
    expect(one.expiry.renew(lease, INTERVAL)).toBe("checkpointed");
    expect(one.expiry.checkpointsDue(2 * INTERVAL, 10)).toEqual(entry(600, [1, 1_700]));
    one.lessor.checkpoint(lease, 2_000);
    expect(one.expiry.renew(lease, 2 * INTERVAL + 2)).toBe("checkpointed");
  });

  test("wait for the entry in flight, so that a pause queues none up", () => {
    const { expiry, grant } = leader();
    const [first] = [1, 2].map((id) => grant(id, 86_400, 0));
    expect(expiry.checkpointsDue(INTERVAL, 1)).toEqual(entry(300, [1, 86_100]));
    expect(expiry.checkpointsDue(5 * INTERVAL, 1)).toBeUndefined();
    expect(expiry.renew(first!, 5 * INTERVAL)).toBe("checkpointed");
  });

  test("from an earlier leader must be cleared before a keep-alive", () => {
    const { lessor, grant } = leader();
    const lease = grant(1, 900, 0);
    lessor.checkpoint(lease, 600);
    const expiry = promote(lessor, 1_000);
    expect(expiry.renew(lease, 2_000)).toBe("checkpointed");
    lessor.checkpoint(lease, 900);
    expect(expiry.renew(lease, 2_001)).toBe("renewed");
  });

  test("limit successive leaders to extending a lease by its remaining TTL (B50)", () => {
    const one = leader();
    one.grant(1, 900, 0);
    take(one, INTERVAL);
    promote(one.lessor, INTERVAL + 1_000);
    expect(idsOf(promote(one.lessor, INTERVAL + 2_000).due(INTERVAL + 2_000 + 600_000, 10))).toEqual([1]);
  });
});

// --- against a naive model ---

type Step =
  | { readonly kind: "grant" | "renew" | "revoke" | "lost"; readonly id: number; readonly ttl: number }
  | { readonly kind: "due"; readonly limit: number }
  | { readonly kind: "advance"; readonly ms: number }
  | { readonly kind: "promote" };

const aStep: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constantFrom("grant" as const, "grant" as const, "renew" as const, "revoke" as const, "lost" as const),
      id: fc.integer({ min: 1, max: 12 }),
      ttl: fc.integer({ min: 1, max: 9 }),
    }),
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("due" as const), limit: fc.integer({ min: 0, max: 4 }) }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant("advance" as const), ms: fc.integer({ min: 0, max: 4_000 }) }),
  },
  fc.record({ kind: fc.constant("promote" as const) }),
);

interface ModelLease {
  readonly ttl: number;
  deadline: number;
  revoking: boolean;
}

describe("Expiry", () => {
  test(`behaves like a list of deadlines (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(aStep, { maxLength: 80 }), (steps) => {
        const lessor = emptyLessor();
        let expiry = promote(lessor, 0);
        const slotOf = (id: number): number => lessor.lookup(leaseId(id))!.slot;
        const model = new Map<number, ModelLease>();
        let now = 0;
        for (const step of steps) {
          const id = "id" in step ? leaseId(step.id) : leaseId(0);
          const lease = lessor.lookup(id);
          const known = "id" in step ? model.get(step.id) : undefined;
          switch (step.kind) {
            case "grant":
              if (lease !== undefined) break;
              expiry.granted(lessor.grant(id, step.ttl), now);
              model.set(step.id, { ttl: step.ttl, deadline: now + step.ttl * 1_000, revoking: false });
              break;
            case "renew":
              if (lease === undefined || known === undefined) break;
              expect(expiry.renew(lease, now)).toBe(known.revoking ? "revoking" : "renewed");
              if (!known.revoking) known.deadline = Math.max(known.deadline, now + known.ttl * 1_000);
              break;
            case "revoke":
              if (lease === undefined) break;
              lessor.revoke(id);
              model.delete(Number(id));
              break;
            case "lost":
              if (lease === undefined || known === undefined) break;
              expiry.revokeRejected(lease);
              known.revoking = false;
              break;
            case "due": {
              const expected = [...model]
                .filter(([, { deadline, revoking }]) => !revoking && deadline <= now)
                .sort(([a, x], [b, y]) => x.deadline - y.deadline || slotOf(a) - slotOf(b))
                .slice(0, step.limit);
              expect(idsOf(expiry.due(now, step.limit))).toEqual(expected.map(([one]) => one));
              for (const [, one] of expected) one.revoking = true;
              break;
            }
            case "advance":
              now += step.ms;
              break;
            case "promote":
              expiry = promote(lessor, now);
              for (const one of model.values()) {
                one.deadline = now + one.ttl * 1_000;
                one.revoking = false;
              }
          }
          const revoking = [...model.values()].filter((one) => one.revoking).length;
          expect(expiry.pendingRevokes).toBe(revoking);
          const waiting = [...model.values()].filter((one) => !one.revoking);
          expect(expiry.nextDueAt).toBe(Math.min(...waiting.map(({ deadline }) => deadline)));
          for (const [one, { deadline, ttl }] of model) {
            const expected = { ttl: Math.max(0, Math.floor((deadline - now) / 1_000)), grantedTtl: ttl };
            expect(expiry.timeToLive(lessor.lookup(leaseId(one)), now)).toEqual(expected);
          }
        }
      }),
      { seed, numRuns: 300 },
    );
  });

  test("a hundred thousand leases, renewed and revoked at random, expire in order and leak nothing", () => {
    const random = prng(seed);
    const { lessor, expiry, grant } = leader();
    const deadlines = new Map<LeaseId, number>();
    for (let id = 1; id <= 100_000; id++) {
      const ttl = randomInt(random, 2, 60);
      deadlines.set(grant(id, ttl, 0).id, ttl * 1_000);
    }
    for (const lease of lessor.leases()) {
      const chance = random();
      if (chance < 0.1) {
        lessor.revoke(lease.id);
        deadlines.delete(lease.id);
      } else if (chance < 0.6) {
        const arrival = randomInt(random, 1, 1_000);
        expiry.renew(lease, arrival);
        deadlines.set(lease.id, arrival + lease.grantedTtl * 1_000);
      }
    }
    let previous = 0;
    let ended = 0;
    for (let now = 1_000; now <= 62_000; now += 250) {
      for (let turn = expiry.due(now, 500); turn.length > 0; turn = expiry.due(now, 500)) {
        for (const lease of turn) {
          const deadline = deadlines.get(lease.id)!;
          if (deadline > now || deadline <= now - 250 || deadline < previous) {
            expect.fail(`lease ${lease.id} with deadline ${deadline} was due at ${now}, after one of ${previous}`);
          }
          previous = deadline;
          ended += 1;
          lessor.revoke(lease.id);
        }
      }
    }
    expect(ended).toBe(deadlines.size);
    expect([expiry.nextDueAt, expiry.pendingRevokes]).toEqual([Infinity, 0]);
  });
});
