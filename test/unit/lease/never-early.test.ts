/**
 * A lease never expires early (docs/reference/guarantees.md), for any sequence of leaders. Each member has its own
 * lessor and clock. A deposed leader may not know that it is deposed. Uncommitted entries are lost with their leader,
 * or inherited by the next. A leader may prepare a handover at any time, and every third one is of version 0.1.0.
 */
import { describe, expect, test } from "vitest";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import { prng, type RandomSource, randomInt } from "../../../src/base/prng.ts";
import { type Checkpoints, Expiry, type ExpiryOptions } from "../../../src/lease/expiry.ts";
import type { Lease } from "../../../src/lease/lease.ts";
import { testSeed } from "../../support/seed.ts";
import { emptyLessor } from "./records.ts";

const seed = testSeed();
const MEMBERS = 3;
const OPTIONS: ExpiryOptions = { checkpointIntervalMs: 1_500, minimumTtl: 1, isDedicated: ({ id }) => id % 2n === 0n };
/** Version 0.1.0 treats no lease as dedicated. */
const OLDER_OPTIONS: ExpiryOptions = { ...OPTIONS, isDedicated: () => false };

type Entry = { readonly term: number; committedAt: number } & (
  | { readonly kind: "noop" }
  | { readonly kind: "grant"; readonly id: LeaseId; readonly ttl: number }
  | { readonly kind: "revoke"; readonly id: LeaseId }
  | ({ readonly kind: "checkpoint" } & Checkpoints)
  | { readonly kind: "handover"; readonly entry: Checkpoints }
  | { readonly kind: "clear"; readonly id: LeaseId }
);

interface KeepAlive {
  readonly id: LeaseId;
  readonly arrivedAt: number;
  readonly isCleared: boolean;
  /** The clearing checkpoint after which it must be renewed again. */
  readonly after: Entry | undefined;
}

class Member {
  readonly lessor = emptyLessor();
  expiry: Expiry | undefined;
  readonly clockOffset: number;
  applied = 0;
  /** The term in which this member believes it is the leader. */
  leadsIn: number | undefined;
  /** Uncommitted entries in its log. */
  unsettled: Entry[] = [];
  keepAlives: KeepAlive[] = [];
  readonly clears = new Map<LeaseId, Entry>();
  readonly done = new Set<Entry>();

  constructor(clockOffset: number) {
    this.clockOffset = clockOffset;
  }

  stepDown(): void {
    this.leadsIn = undefined;
    this.unsettled = [];
    this.keepAlives = [];
    this.clears.clear();
    this.expiry = undefined;
  }
}

class Cluster {
  readonly seen = {
    revokes: 0,
    acknowledged: 0,
    cleared: 0,
    inherited: 0,
    checkpoints: 0,
    clockOnly: 0,
    handedOver: 0,
  };
  readonly #random: RandomSource;
  readonly #members: Member[];
  readonly #log: Entry[] = [];
  readonly #promised = new Map<LeaseId, number>();
  #now = 0;
  #term = 0;
  #leader: Member;
  #lastId = 0;

  constructor(random: RandomSource) {
    this.#random = random;
    this.#members = Array.from({ length: MEMBERS }, () => new Member(randomInt(random, 0, 1_000_000)));
    for (const member of this.#members) {
      member.lessor.observer = {
        granted: (lease) => member.expiry?.granted(lease, this.#clock(member)),
        revoked: (lease) => member.expiry?.revoked(lease),
      };
    }
    this.#leader = this.#members[0]!;
    this.#elect();
  }

  step(): void {
    const anyone = this.#members[randomInt(this.#random, 0, MEMBERS - 1)]!;
    // Half of all actions go to the real leader. Otherwise nothing would ever complete.
    const member = this.#random() < 0.5 ? this.#leader : anyone;
    const chance = this.#random();
    if (chance < 0.12) this.#now += randomInt(this.#random, 1, this.#random() < 0.5 ? 50 : 3_000);
    else if (chance < 0.15) this.#grant();
    else if (chance < 0.35) this.#keepAlive(member);
    else if (chance < 0.5) this.#turn(member);
    else if (chance < 0.65) this.#commit();
    else if (chance < 0.8) this.#apply(member);
    else if (chance < 0.82) member.expiry?.adopt(2);
    else if (chance < 0.84) this.#prepareLeadershipHandover(member);
    else if (chance < 0.97) this.#acknowledge();
    else if (chance < 0.985) this.#elect();
    else if (anyone !== this.#leader && anyone.leadsIn !== undefined) anyone.stepDown();
  }

  #clock = (member: Member): number => this.#now + member.clockOffset;

  /**
   * Appends to the leader's own log only: these proposals are never forwarded. A deposed leader's entries are lost
   * unless inherited.
   */
  #propose(member: Member, what: DistributiveOmit<Entry, "term" | "committedAt">): Entry | undefined {
    if (member.leadsIn === undefined) return undefined;
    const entry = { ...what, term: member.leadsIn, committedAt: -1 } as Entry;
    member.unsettled.push(entry);
    return entry;
  }

  #grant(): void {
    if (this.#leader.lessor.size >= 4) return;
    this.#propose(this.#leader, { kind: "grant", id: leaseId(++this.#lastId), ttl: randomInt(this.#random, 1, 15) });
  }

  #keepAlive(member: Member): void {
    const leases = [...member.lessor.leases()];
    const lease = leases[randomInt(this.#random, 0, 3)];
    if (lease !== undefined) this.#renew(member, lease, this.#now, false);
  }

  #renew(member: Member, lease: Lease, arrivedAt: number, isCleared: boolean): void {
    const { id } = lease;
    const renewal = member.expiry?.renew(lease, arrivedAt + member.clockOffset);
    if (renewal !== "renewed" && renewal !== "checkpointed") return;
    const after = renewal === "checkpointed" ? this.#clear(member, id) : undefined;
    member.keepAlives.push({ id, arrivedAt, isCleared, after });
  }

  /** Keep-alives share a proposal. */
  #clear(member: Member, id: LeaseId): Entry {
    const entry = member.clears.get(id) ?? this.#propose(member, { kind: "clear", id })!;
    member.clears.set(id, entry);
    return entry;
  }

  #turn(member: Member): void {
    const { expiry } = member;
    if (expiry === undefined) return;
    for (const { id } of expiry.due(this.#clock(member), 2)) this.#propose(member, { kind: "revoke", id });
    const due = expiry.checkpointsDue(this.#clock(member), 2);
    if (due !== undefined) this.#propose(member, { kind: "checkpoint", ...due });
  }

  #prepareLeadershipHandover(member: Member): void {
    const { expiry, lessor, leadsIn } = member;
    if (expiry === undefined) return;
    const leases = [...lessor.leases()].filter(optionsOf(leadsIn!).isDedicated);
    for (let first = 0; first < leases.length; first += 2) {
      const entry = expiry.extraEntry(leases.slice(first, first + 2), this.#clock(member));
      this.#propose(member, { kind: "handover", entry });
    }
  }

  #commit(): void {
    const count = randomInt(this.#random, 0, this.#leader.unsettled.length);
    for (const entry of this.#leader.unsettled.splice(0, count)) this.#settle(entry);
  }

  #settle(entry: Entry): void {
    entry.committedAt = this.#now;
    this.#log.push(entry);
    if (entry.kind === "grant") this.#promised.set(entry.id, this.#now + entry.ttl * 1_000);
    if (entry.kind !== "revoke") return;
    const promised = this.#promised.get(entry.id)!;
    this.seen.revokes += 1;
    if (this.#now < promised) {
      expect.fail(`lease ${entry.id} was revoked at ${this.#now} in term ${entry.term}, promised until ${promised}`);
    }
  }

  #apply(member: Member): void {
    const end = Math.min(this.#log.length, member.applied + randomInt(this.#random, 1, 8));
    while (member.applied < end) this.#applyOne(member, this.#log[member.applied]!);
  }

  #applyOne(member: Member, entry: Entry): void {
    if (member.leadsIn !== undefined && entry.term > member.leadsIn) member.stepDown();
    member.applied += 1;
    member.done.add(entry);
    const { lessor, expiry } = member;
    switch (entry.kind) {
      case "noop":
        if (entry.term === member.leadsIn)
          member.expiry = new Expiry(lessor, this.#clock(member), optionsOf(entry.term));
        break;
      case "grant":
        lessor.grant(entry.id, entry.ttl);
        break;
      case "revoke":
        // Two leaders may each have committed a revoke.
        if (lessor.lookup(entry.id) !== undefined) lessor.revoke(entry.id);
        break;
      case "checkpoint":
        lessor.advanceClock(entry.clock);
        if (entry.checkpoints.length === 0) this.seen.clockOnly += 1;
        for (const checkpoint of entry.checkpoints) lessor.checkpoint(checkpoint, checkpoint.remainingTtl);
        this.seen.checkpoints += entry.checkpoints.length;
        expiry?.checkpointsSettled("applied");
        break;
      case "handover":
        lessor.advanceClock(entry.entry.clock);
        for (const checkpoint of entry.entry.checkpoints) lessor.checkpoint(checkpoint, checkpoint.remainingTtl);
        this.seen.handedOver += entry.entry.checkpoints.length;
        expiry?.extraEntrySettled(entry.entry);
        break;
      case "clear":
        if (lessor.lookup(entry.id) !== undefined) lessor.checkpoint(lessor.lookup(entry.id)!, 0);
        member.clears.delete(entry.id);
    }
  }

  /** Completes a read index round. Only the current leader can. */
  #acknowledge(): void {
    const { lessor, done, applied, keepAlives } = this.#leader;
    if (applied < this.#log.length) return;
    this.#leader.keepAlives = [];
    for (const keepAlive of keepAlives) {
      const { id, arrivedAt, isCleared, after } = keepAlive;
      const lease = lessor.lookup(id);
      if (lease === undefined) continue;
      if (after === undefined) {
        this.seen.acknowledged += 1;
        if (isCleared) this.seen.cleared += 1;
        this.#promised.set(id, Math.max(this.#promised.get(id)!, arrivedAt + lease.grantedTtl * 1_000));
      } else if (done.has(after)) this.#renew(this.#leader, lease, arrivedAt, true);
      else this.#leader.keepAlives.push(keepAlive);
    }
  }

  /** A member with all committed entries becomes leader, and inherits some of the old leader's in-flight entries. */
  #elect(): void {
    const before = this.#leader;
    const count = randomInt(this.#random, 0, before.unsettled.length);
    for (const entry of before.unsettled.slice(0, count)) {
      this.#settle(entry);
      this.seen.inherited += 1;
    }
    const next = this.#members[randomInt(this.#random, 0, MEMBERS - 1)]!;
    next.stepDown();
    this.#leader = next;
    next.leadsIn = ++this.#term;
    this.#propose(next, { kind: "noop" });
  }
}

const optionsOf = (term: number): ExpiryOptions => (term % 3 === 0 ? OLDER_OPTIONS : OPTIONS);

type DistributiveOmit<T, K extends PropertyKey> = T extends unknown ? Omit<T, K> : never;

describe("a lease never expires early", () => {
  test(`across leader changes, lost entries and delayed messages (seed ${seed})`, () => {
    const total = {
      revokes: 0,
      acknowledged: 0,
      cleared: 0,
      inherited: 0,
      checkpoints: 0,
      clockOnly: 0,
      handedOver: 0,
    };
    for (let run = 0; run < 150; run++) {
      const cluster = new Cluster(prng(seed + run));
      for (let step = 0; step < 1_500; step++) cluster.step();
      for (const what of Object.keys(total) as (keyof typeof total)[]) total[what] += cluster.seen[what];
    }
    // A run in which none of these events occurred would prove nothing.
    for (const [what, count] of Object.entries(total)) expect(count, what).toBeGreaterThan(500);
  });
});
