/** Lease expiry against a state machine. The test controls leadership, reads and proposals. */
import { describe, expect, onTestFinished, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { type LeaseId, leaseId, logIndex, memberId, NO_LEASE, term } from "../../../src/base/ids.ts";
import { NO_CHECKPOINT } from "../../../src/lease/lease.ts";
import type { LeaseGrantRequest } from "../../../src/protocol/requests.ts";
import { dedicatedLease, RECORD_PREFIX } from "../../../src/protocol/ttl-puts.ts";
import type { SoftState } from "../../../src/raft/ready.ts";
import { LeaseExpirer, type LeaseExpirerOptions } from "../../../src/server/background/lease-expiry.ts";
import { grantCommand } from "../../../src/server/services/lease.ts";
import { PrimaryLessorService, type PrimaryLessorServiceOptions } from "../../../src/server/services/primary-lessor.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import type { Applied } from "../../../src/state-machine/state-machine.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { failure } from "../../support/failure.ts";
import { envelopeOf, Member, put } from "../../support/state.ts";

const ELECTION_MS = 1_000;
const SELF = memberId(1n);
const ID = leaseId(7n);

interface Proposed {
  readonly command: Command;
  readonly settled: PromiseWithResolvers<Applied>;
}

class Rig {
  readonly world = new SimulatedWorld({ seed: 3 });
  readonly member = new Member();
  readonly proposed: Proposed[] = [];
  readonly reads: PromiseWithResolvers<void>[] = [];
  /** While set, reads complete at once. */
  readsAtOnce = true;
  soft: SoftState = { role: "leader", term: term(1), leader: SELF };
  readonly expirer: LeaseExpirer;
  readonly service: PrimaryLessorService;
  readonly sent: bigint[] = [];
  /** Milliseconds for which the process was paused. */
  stalledMs = 0;
  /** What a quorum has measured for the last timestamp. */
  age = Promise.resolve(0);

  constructor() {
    // The first entry of term 1.
    this.member.apply({ kind: "compact", revision: 1 });
    const rig = this;
    const { clock } = this.world;
    const now = (): number => clock.now() + this.stalledMs;
    const options: LeaseExpirerOptions & PrimaryLessorServiceOptions = {
      clock: {
        now,
        wallNow: now,
        after: (ms, callback) => clock.after(ms, callback),
        every: (ms, callback) => clock.every(ms, callback),
        defer: (callback) => clock.defer(callback),
      },
      heartbeatIntervalMs: 100,
      electionTimeoutMs: ELECTION_MS,
      timestampAge: { agreed: () => this.age },
      raftHost: {
        get soft() {
          return rig.soft;
        },
        get machine() {
          return rig.member.machine;
        },
        atBoundary: (callback) => callback(),
        callPeer: (to) => {
          this.sent.push(to);
          return Promise.reject(new StoreError("NO_LEADER"));
        },
        propose: (command, _deadline, { onlyInTerm } = {}) => {
          expect(onlyInTerm).toBe(this.soft.term);
          const settled = Promise.withResolvers<Applied>();
          this.proposed.push({ command, settled });
          return settled.promise;
        },
        linearizable: () => {
          const read = Promise.withResolvers<void>();
          this.reads.push(read);
          if (this.readsAtOnce) read.resolve();
          return read.promise;
        },
      },
    };
    this.expirer = new LeaseExpirer(options);
    this.service = new PrimaryLessorService(options, this.expirer);
    this.expirer.start();
    onTestFinished(() => this.expirer.stop());
  }

  grant(count: number, ttl = 5): void {
    for (let i = 0; i < count; i++) this.member.apply({ kind: "leaseGrant", id: leaseId(BigInt(100 + i)), ttl });
  }

  /** Applies a proposal to the state machine, and resolves it. */
  apply({ command, settled }: Proposed): void {
    settled.resolve(this.write(command));
  }

  /** Applies a command in the current term. */
  write(command: Command): Applied {
    const { machine } = this.member;
    const index = logIndex(machine.applied.index + 1);
    const data = encodeEnvelope(envelopeOf(command, index));
    machine.begin({ index, term: this.soft.term, data, isAwaited: () => true });
    return machine.step(Infinity)!;
  }

  run(ms: number): Promise<void> {
    return this.world.runFor(ms);
  }

  caught(promise: Promise<unknown>): Promise<StoreError> {
    return this.world.settle(failure(promise));
  }
}

describe("expiry", () => {
  test("starts a TTL after the leader has applied an entry of its term", async () => {
    const rig = new Rig();
    rig.soft = { role: "leader", term: term(2), leader: SELF };
    rig.grant(1);
    rig.expirer.onRoleChange();
    await rig.run(10_000);
    expect(rig.proposed).toEqual([]);
    rig.soft = { role: "leader", term: term(1), leader: SELF };
    rig.expirer.onRoleChange();
    await rig.run(4_900);
    expect(rig.proposed).toEqual([]);
    await rig.run(400);
    expect(rig.proposed.map(({ command }) => command)).toEqual([
      { kind: "leaseExpire", id: leaseId(100n), serial: 1, term: term(1) },
    ]);
  });

  test("retries a rejected revoke, but not one with an unknown outcome", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(2);
    await rig.run(5_300);
    expect(rig.proposed.length).toBe(2);
    rig.proposed[0]!.settled.reject(new StoreError("TOO_MANY_REQUESTS"));
    rig.proposed[1]!.settled.reject(new StoreError("LEADER_CHANGED", { outcome: "unknown" }));
    // No immediate retry, since it would be rejected again.
    await rig.run(1);
    expect(rig.proposed.length).toBe(2);
    await rig.run(1_000);
    expect(rig.proposed.slice(2).map(({ command }) => command)).toEqual([rig.proposed[0]!.command]);
  });

  test("bounds the revokes in flight, and continues as they complete", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(2_500);
    await rig.run(7_000);
    expect(rig.proposed.length).toBe(2_048);
    for (let i = 0; i < rig.proposed.length; i++) {
      rig.apply(rig.proposed[i]!);
      await rig.run(0);
    }
    expect(rig.proposed.length).toBe(2_500);
    expect(rig.member.machine.lessor.size).toBe(0);
  });

  test.for([
    { keys: 1, inFlight: 2_048 },
    { keys: 16, inFlight: 512 },
    { keys: 40, inFlight: 256 },
  ])("bounds the keys in flight: $inFlight revokes with $keys each", async ({ keys, inFlight }) => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(inFlight + 10);
    for (let i = 0; i < (inFlight + 10) * keys; i++)
      rig.member.apply(put(`key/${i}`, "", { lease: leaseId(100 + Math.floor(i / keys)) }));
    await rig.run(7_000);
    expect(rig.proposed.length).toBe(inFlight);
    // An applied revoke makes room for one more, and so does a rejected one.
    rig.apply(rig.proposed[0]!);
    await rig.run(0);
    expect(rig.proposed.length).toBe(inFlight + 1);
    rig.proposed[1]!.settled.reject(new StoreError("TOO_MANY_REQUESTS"));
    await rig.run(1_000);
    expect(rig.proposed.length).toBe(inFlight + 2);
  });

  test("after a pause, first confirms leadership and handles pending keep-alives", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1, 5);
    await rig.run(1_000);
    rig.readsAtOnce = false;
    rig.stalledMs = 60_000;
    // Until its timer fires.
    await rig.run(4_000);
    expect([rig.proposed.length, rig.reads.length]).toEqual([0, 1]);
    // The keep-alive that waited in the socket is handled first.
    const alive = rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(100n) }, 100_000);
    await rig.run(0);
    for (const read of rig.reads) read.resolve();
    rig.readsAtOnce = true;
    expect(await rig.world.settle(alive)).toMatchObject({ ttl: 5 });
    await rig.run(4_000);
    expect(rig.proposed).toEqual([]);
    await rig.run(1_500);
    expect(rig.proposed.length).toBe(1);
  });

  test("after a sleep, revokes nothing until its leadership is confirmed, although its timer is not late", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.readsAtOnce = false;
    rig.grant(1, 5);
    await rig.run(5_000);
    expect([rig.proposed.length, rig.reads.length]).toEqual([0, 1]);
    rig.reads[0]!.reject(new StoreError("TIMEOUT"));
    await rig.run(1_000);
    expect(rig.proposed).toEqual([]);
    rig.reads.at(-1)!.resolve();
    await rig.run(0);
    expect(rig.proposed.length).toBe(1);
  });

  test("wakes up earlier for a new lease with a shorter TTL", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1, 60);
    await rig.run(1_000);
    rig.member.apply({ kind: "leaseGrant", id: ID, ttl: 2 });
    await rig.run(2_001);
    expect(rig.proposed.map(({ command }) => command)).toEqual([
      { kind: "leaseExpire", id: ID, serial: 2, term: term(1) },
    ]);
  });

  test("an overdue lease has a TTL of 0 for as long as a keep-alive may renew it", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1, 5);
    rig.stalledMs = 60_000;
    const id = leaseId(100n);
    const ask = (kind: "leaseTimeToLive" | "leaseKeepAlive") =>
      rig.world.settle(rig.service.serve({ kind, id }, 100_000));
    expect(await ask("leaseTimeToLive")).toMatchObject({ ttl: 0, grantedTtl: 5 });
    expect(await ask("leaseKeepAlive")).toMatchObject({ ttl: 5 });
  });

  test("proposes nothing after losing leadership", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1);
    rig.soft = { role: "follower", term: term(2), leader: memberId(2n) };
    // Even before it is notified.
    await rig.run(10_000);
    rig.expirer.onRoleChange();
    await rig.run(10_000);
    expect(rig.proposed).toEqual([]);
  });
});

test("a lease that gets the id of a revoked one gets no checkpoint from that one's renewal", async () => {
  const id = leaseId(100n);
  const rig = new Rig();
  rig.expirer.onRoleChange();
  rig.grant(1, 700);
  await rig.run(301_000);
  expect(rig.proposed.map(({ command }) => command.kind)).toEqual(["leaseCheckpoint"]);
  rig.apply(rig.proposed.shift()!);
  rig.service.serve({ kind: "leaseKeepAlive", id }, 400_000).catch(() => {});
  await rig.run(0);
  expect(rig.proposed).toHaveLength(1);
  rig.member.apply({ kind: "leaseRevoke", id });
  rig.grant(1, 86_400);
  rig.apply(rig.proposed.shift()!);
  expect(rig.member.machine.lessor.lookup(id)!.expiresAt).toBe(NO_CHECKPOINT);
});

test("retries a rejected entry with checkpoints in the next round", async () => {
  const rig = new Rig();
  rig.expirer.onRoleChange();
  rig.grant(1, 3_600);
  await rig.run(301_000);
  rig.proposed.shift()!.settled.reject(new StoreError("TOO_MANY_REQUESTS"));
  await rig.run(1_000);
  expect(rig.proposed).toMatchObject([
    { command: { checkpoints: [{ id: leaseId(100n) }, { id: NO_LEASE }, { id: NO_LEASE }] } },
  ]);
});

describe("keys with a ttl", () => {
  /** A leader with such keys. Returns their leases. */
  function withKeys(count: number, ttl = 60) {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    for (let i = 0; i < count; i++) rig.write(put(`key/${i}`, "", { ttl }));
    const ids = Array.from(rig.member.machine.lessor.leases(), ({ id }) => id);
    return { rig, ids, id: ids[0]! };
  }

  /** Lets time pass, and applies all proposals. Returns how many leases each entry with checkpoints has named. */
  async function pass(rig: Rig, ms: number) {
    const sizes: number[] = [];
    for (let left = ms; left > 0; left -= 100) {
      await rig.run(100);
      for (const proposed of rig.proposed.splice(0)) {
        const { command } = proposed;
        if (command.kind === "leaseCheckpoint")
          sizes.push(command.checkpoints.filter(({ id }) => id !== NO_LEASE).length);
        rig.apply(proposed);
      }
    }
    return sizes;
  }

  /** Makes the member the leader of the next term. A quorum has measured `ageMs` for the last timestamp. */
  async function elect(rig: Rig, ageMs: number | Promise<number>) {
    rig.age = Promise.resolve(ageMs);
    rig.soft = { ...rig.soft, term: term(rig.soft.term + 1) };
    rig.proposed.length = 0;
    rig.write({ kind: "leaseCheckpoint", term: rig.soft.term, clock: 0, checkpoints: [] });
    rig.expirer.onTermApplied();
    await rig.run(0);
  }

  const left = (rig: Rig, id: LeaseId) =>
    rig.expirer.primary!.expiry.timeToLive(rig.member.machine.lessor.lookup(id), rig.world.clock.now()).ttl;
  const keepAlive = (rig: Rig, id: LeaseId) => rig.service.serve({ kind: "leaseKeepAlive", id }, Infinity);

  test("need one timestamp, and no checkpoints, also for a handover", async () => {
    const { rig } = withKeys(2_500);
    expect(await pass(rig, 20_000)).toEqual([0]);
    void rig.expirer.beforeLeadershipHandover();
    expect(await pass(rig, 100)).toEqual([0]);
  });

  test("an ordinary lease needs no timestamp", async () => {
    const { rig } = withKeys(0);
    rig.grant(1, 60);
    rig.write(put("locks/64", "", { lease: leaseId(100n) }));
    void rig.expirer.beforeLeadershipHandover();
    expect(await pass(rig, 20_000)).toEqual([]);
  });

  test("each gets what it has left from a new leader, and the rounding does not add up", async () => {
    const { rig, id } = withKeys(1, 100);
    await pass(rig, 20_000);
    rig.write(put("later", "", { ttl: 100 }));
    const later = rig.member.machine.lessor.at(2)!.id;
    await pass(rig, 1_000);
    await elect(rig, 9_000);
    expect([left(rig, id), left(rig, later)]).toEqual([72, 92]);
    for (let count = 0; count < 10; count++) {
      await pass(rig, 2_000);
      await elect(rig, 2_000);
    }
    expect([left(rig, id), left(rig, later)]).toEqual([52, 72]);
  });

  test("a key that is newer than the last timestamp loses no time, even if its timer starts after the next one", async () => {
    const { rig } = withKeys(1);
    await pass(rig, 100);
    rig.write(put("newer", "", { ttl: 60 }));
    const { id } = rig.member.machine.lessor.at(2)!;
    await elect(rig, 3_600_000);
    await pass(rig, 100);
    await elect(rig, 0);
    expect(left(rig, id)).toBe(60);
  });

  test("no timestamp is written, and no time to live is told, before the age is known", async () => {
    const { rig, id } = withKeys(1);
    await pass(rig, 100);
    const age = Promise.withResolvers<number>();
    await elect(rig, age.promise);
    const told = rig.service.serve({ kind: "leaseTimeToLive", id }, Infinity);
    expect(await pass(rig, 900)).toEqual([]);
    age.resolve(30_000);
    expect(await pass(rig, 100)).toEqual([0]);
    expect(await told).toMatchObject({ ttl: 31 });
  });

  test("concurrent keep-alives share an entry, which covers the next second of these leases only", async () => {
    const { rig, ids } = withKeys(1_201);
    await pass(rig, 30_000);
    const [other, ...renewed] = ids;
    for (const expected of [[1_000, 200], []]) {
      const all = Promise.all(renewed.map((id) => keepAlive(rig, id)));
      expect(await pass(rig, 100)).toEqual(expected);
      await all;
    }
    await elect(rig, 10_000);
    expect([left(rig, other!), left(rig, renewed[0]!)]).toEqual([22, 52]);
  });

  test("a key whose lease has a second key loses no time", async () => {
    const { rig, id } = withKeys(1);
    await pass(rig, 20_000);
    rig.write(put("second", "", { lease: id }));
    await elect(rig, 20_000);
    expect(left(rig, id)).toBe(60);
  });

  test.for([false, true])(
    "a key starts again when it is the only one again (its leader crashes: %s)",
    async (crashes) => {
      const { rig, id } = withKeys(1);
      rig.write(put("second", "", { lease: id }));
      await pass(rig, 20_000);
      await keepAlive(rig, id);
      rig.write({ kind: "deleteRange", key: new TextEncoder().encode("second") });
      if (crashes) await elect(rig, 20_000);
      expect(left(rig, id)).toBe(60);
      expect(await pass(rig, 100)).toContain(1);
      await elect(rig, 20_000);
      expect(left(rig, id)).toBe(42);
    },
  );

  test("only the time with a leader counts for a record of initializeOnce", async () => {
    const { rig } = withKeys(0);
    const lease = dedicatedLease(RECORD_PREFIX, 1);
    rig.write(put("once", "", { lease, ttl: 60 }));
    await pass(rig, 20_000);
    void rig.expirer.beforeLeadershipHandover();
    await pass(rig, 100);
    await elect(rig, 3_600_000);
    expect(left(rig, lease)).toBe(41);
  });

  test("a key with a checkpoint of version 0.2.0 keeps a stop over the next election", async () => {
    const { rig, id } = withKeys(1, 86_400);
    const checkpoints = [
      { id, serial: 1, remainingTtl: 10_000 },
      { id: NO_LEASE, serial: 1, remainingTtl: 1 },
    ];
    rig.write({ kind: "leaseCheckpoint", term: term(1), clock: 76_400, checkpoints });
    await elect(rig, 3_601_000);
    await pass(rig, 1_000);
    await elect(rig, 0);
    expect(left(rig, id)).toBe(6_400);
  });
});

describe("an extra checkpoint", () => {
  async function proposed(count: number) {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    await rig.run(300);
    rig.grant(count, 60);
    await rig.run(20_200);
    const leases = [...rig.member.machine.lessor.leases()];
    return { rig, leases, propose: () => leases.forEach((lease) => void rig.expirer.checkpoint(lease)) };
  }

  test("has the time that the lease has left, rounded up", async () => {
    const { rig, propose } = await proposed(1);
    propose();
    expect(rig.proposed).toMatchObject([{ command: { clock: 20, checkpoints: [{ remainingTtl: 41 }, {}, {}] } }]);
  });

  test("does not give an overdue lease its whole TTL again", async () => {
    const { rig, propose } = await proposed(1);
    rig.stalledMs = 70_000;
    propose();
    expect(rig.proposed).toMatchObject([{ command: { checkpoints: [{ remainingTtl: 1 }, {}, {}] } }]);
  });

  test("lets a keep-alive pass a rejected entry, but not one with an unknown outcome", async () => {
    const { rig, leases, propose } = await proposed(2);
    propose();
    rig.proposed[0]!.settled.reject(new StoreError("TOO_MANY_REQUESTS"));
    rig.proposed[1]!.settled.reject(new StoreError("LEADER_CHANGED", { outcome: "unknown" }));
    await rig.run(0);
    const renewals = leases.map((lease) => rig.expirer.primary!.expiry.renew(lease, rig.world.clock.now()));
    expect(renewals).toEqual(["renewed", "checkpointed"]);
  });
});

describe("keep-alive", () => {
  test("is not acknowledged if another leader confirmed the read index", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1);
    rig.readsAtOnce = false;
    const alive = rig.caught(rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(100n) }, 100_000));
    await rig.run(0);
    rig.soft = { role: "follower", term: term(2), leader: memberId(2n) };
    rig.expirer.onRoleChange();
    for (const read of rig.reads) read.resolve();
    expect(await alive).toMatchObject({ code: "NOT_LEADER" });
  });

  test("is not acknowledged if this member leads again in another term", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1);
    rig.readsAtOnce = false;
    const alive = rig.caught(rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(100n) }, 100_000));
    await rig.run(0);
    rig.soft = { role: "leader", term: term(3), leader: SELF };
    for (const read of rig.reads) read.resolve();
    expect(await alive).toMatchObject({ code: "NOT_LEADER" });
  });

  test("waits for a read index round that starts after its arrival", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1);
    rig.readsAtOnce = false;
    let answer: unknown;
    void rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(100n) }, 100_000).then((result) => {
      answer = result;
    });
    await rig.run(1_000);
    expect([rig.reads.length, answer]).toEqual([1, undefined]);
    rig.reads[0]!.resolve();
    await rig.run(0);
    expect(answer).toEqual({ kind: "leaseKeepAlive", id: leaseId(100n), ttl: 5 });
  });

  test("waits for a pending revoke, and renews the lease if the revoke is lost", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(2);
    await rig.run(5_300);
    const answers = [100n, 101n].map((id) =>
      rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(id) }, rig.world.clock.now() + 20_000),
    );
    await rig.run(3_000);
    rig.apply(rig.proposed[0]!);
    rig.proposed[1]!.settled.reject(new StoreError("TOO_MANY_REQUESTS"));
    const results = await rig.world.settle(Promise.all(answers));
    expect(results).toMatchObject([{ ttl: 0 }, { ttl: 5 }]);
  });

  test("does not report a lease as renewed that was revoked and granted again during its read", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1);
    rig.readsAtOnce = false;
    const alive = rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(100n) }, 100_000);
    await rig.run(0);
    rig.member.apply({ kind: "leaseRevoke", id: leaseId(100n) });
    rig.grant(1);
    rig.reads[0]!.resolve();
    expect(await rig.world.settle(alive)).toMatchObject({ ttl: 0 });
  });

  test("times out while it waits for a pending revoke", async () => {
    const rig = new Rig();
    rig.expirer.onRoleChange();
    rig.grant(1);
    await rig.run(5_300);
    const asked = rig.service.serve({ kind: "leaseKeepAlive", id: leaseId(100n) }, rig.world.clock.now() + 2_000);
    expect(await rig.caught(asked)).toMatchObject({ code: "TIMEOUT", outcome: "rejected" });
  });

  test("is retried until its deadline while there is no leader", async () => {
    const rig = new Rig();
    rig.soft = { role: "follower", term: term(2), leader: undefined };
    const begun = rig.world.clock.now();
    const error = await rig.caught(rig.service.handle({ kind: "leaseKeepAlive", id: ID }, begun + 1_000));
    expect(error).toMatchObject({ code: "NO_LEADER", outcome: "rejected" });
    expect(rig.world.clock.now() - begun).toBeGreaterThan(900);
    rig.soft = { role: "follower", term: term(2), leader: memberId(2n) };
    const later = rig.world.clock.now();
    await rig.caught(rig.service.handle({ kind: "leaseKeepAlive", id: ID }, later + 1_000));
    expect(rig.sent.length).toBeGreaterThan(10);
    expect(new Set(rig.sent)).toEqual(new Set([2n]));
  });

  test("fails when the member stops", async () => {
    const rig = new Rig();
    rig.soft = { role: "follower", term: term(2), leader: undefined };
    const waiting = rig.service.handle({ kind: "leaseKeepAlive", id: ID }, 100_000);
    await rig.run(100);
    const stoppedAt = rig.world.clock.now();
    rig.service.stop();
    expect(await rig.caught(waiting)).toMatchObject({ code: "STOPPED", outcome: "rejected" });
    expect(rig.world.clock.now()).toBe(stoppedAt);
  });
});

describe("grant", () => {
  function commandOf(rig: Rig, request: LeaseGrantRequest): ReturnType<typeof grantCommand> {
    let drawn = 0;
    const random = {
      next: () => 0,
      bytes: (length: number) => new Uint8Array(length).fill(++drawn < 3 ? 0x80 : drawn),
    };
    return grantCommand(request, rig.member.machine.lessor, { random, electionTimeoutMs: ELECTION_MS });
  }

  test("chooses a positive id that is free, and raises the TTL to the minimum", () => {
    const rig = new Rig();
    // The first random draws have the top bit of each byte set. The highest byte is omitted, so that the id is
    // positive.
    const taken = leaseId(0x0080_8080_8080_8080n);
    rig.member.apply({ kind: "leaseGrant", id: taken, ttl: 5 });
    const { id, ttl } = commandOf(rig, { kind: "leaseGrant", ttl: -5 });
    expect(id).toBeGreaterThan(0n);
    expect(id).not.toBe(taken);
    expect(ttl).toBe(2);
    expect(commandOf(rig, { kind: "leaseGrant", ttl: 60, id: leaseId(-3n) })).toEqual({
      kind: "leaseGrant",
      id: -3n,
      ttl: 60,
    });
  });

  test.each([["a TTL too large", { ttl: 9_000_000_001 }, "LEASE_TTL_TOO_LARGE"]])(
    "rejects %s",
    (_name, request, code) => {
      const rig = new Rig();
      expect(() => commandOf(rig, { kind: "leaseGrant", ...request })).toThrow(
        expect.objectContaining({ code, outcome: "rejected" }),
      );
    },
  );
});
