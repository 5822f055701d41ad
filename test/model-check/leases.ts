/**
 * Model checking of leases: a lease lives for its full TTL after each renewal, and expires without one. Two members run
 * the real `LeaseExpirer` and `PrimaryLessorService` on the real state machine. The log, the leader, time and the holder of one lease are
 * modelled. A second lease, which nobody renews, may keep the lease clock running. A client may
 * end the first lease, and grant its id again. A leader may prepare a handover, whether or not an election follows.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { StoreError } from "../../src/base/errors.ts";
import { type LeaseId, type LogIndex, leaseId, logIndex, memberId, type Term, term } from "../../src/base/ids.ts";
import { NO_SERIAL } from "../../src/lease/lease.ts";
import { type Clock, fixedRateTimer, type Timer } from "../../src/platform/clock.ts";
import { SYSTEM_USER } from "../../src/protocol/identity.ts";
import type { LeaseKeepAliveResult } from "../../src/protocol/responses.ts";
import { dedicatedLease, dedicatedPrefix } from "../../src/protocol/ttl-puts.ts";
import type { Entry as RaftEntry } from "../../src/raft/entry.ts";
import type { SoftState } from "../../src/raft/ready.ts";
import { PendingRevokes } from "../../src/raft-host/pending-revokes.ts";
import { Proposals } from "../../src/raft-host/proposals.ts";
import { Reads } from "../../src/raft-host/reads.ts";
import { LeaseExpirer, type LeaseExpirerOptions } from "../../src/server/background/lease-expiry.ts";
import { PrimaryLessorService, type PrimaryLessorServiceOptions } from "../../src/server/services/primary-lessor.ts";
import type { Command } from "../../src/state-machine/command.ts";
import { decodeEntry, encodeEnvelope, prepareEnvelope } from "../../src/state-machine/entry-codec.ts";
import type { Applied, StateMachine } from "../../src/state-machine/state-machine.ts";
import { bytes, envelopeOf, MemoryState, openMachine, put } from "../support/state.ts";
import { type Entry, Logs } from "./log.ts";
import { type Live, Part, print, whenKnown } from "./parts.ts";
import type { Model, World } from "./search.ts";

/** Time passes in steps of a second. */
const STEP_MS = 1_000;
/** The clocks of members begin here, so that no other number looks like a time. */
const EPOCH = 1_000_000_000;
/** The id of a key with a `ttl`, so a delete of the key ends the lease too. */
const LEASE = dedicatedLease(dedicatedPrefix(bytes("key")), 7);
const OTHER = leaseId(8n);

/** In seconds. */
export interface Times {
  readonly ttl: number;
  readonly checkpointInterval: number;
  /** The first lease is an ordinary one, and not that of a key with a `ttl`. So its renewals commit no timestamps. */
  readonly hasHolder?: boolean;
  /** The TTL of the second lease, if there is one. */
  readonly otherTtl?: number;
  /**
   * By member, the least time that it gives the first lease as a new leader. The default is the checkpoint interval.
   * Such a member prepares no handover either, so it behaves like one of version 0.1.0.
   */
  readonly minimumTtls?: { readonly [member: number]: number };
}

const firstEntries = ({ ttl, otherTtl, hasHolder }: Times): readonly Uint8Array[] => [
  new Uint8Array(),
  encodeEnvelope(envelopeOf(put(hasHolder === true ? "held" : "key", "", { lease: LEASE, ttl }))),
  ...(otherTtl === undefined ? [] : [encodeEnvelope(envelopeOf({ kind: "leaseGrant", id: OTHER, ttl: otherTtl }))]),
];

/** The ways in which a client ends the first lease. */
const ENDS: readonly Command[] = [
  { kind: "leaseRevoke", id: LEASE },
  { kind: "deleteRange", key: bytes("key") },
];

// -- a member ----------------------------------------------------------------------------------------------------------

/** A member's context when it gets an input. */
interface Moment {
  /** The time since the previous input. */
  readonly seconds: number;
  /** The index of its next entry, if it leads. */
  readonly next: number;
}

type Input =
  /** Its timers run. */
  | { readonly kind: "turn" }
  | { readonly kind: "soft"; readonly soft: SoftState }
  | { readonly kind: "apply"; readonly entry: Entry; readonly isNewTerm: boolean }
  /** The holder asks it to renew the lease. */
  | { readonly kind: "renew"; readonly number: number }
  /** A quorum confirms all its reads so far. The responses arrive now or later. */
  | { readonly kind: "answer"; readonly index: number; readonly committed: readonly Entry[] | undefined }
  | { readonly kind: "hear"; readonly committed: readonly Entry[] }
  | { readonly kind: "prepare" }
  | { readonly kind: "restart" };

interface Output {
  /** What it adds to its log. */
  readonly proposed: readonly Uint8Array[];
  /** Completed renewals, and whether each reset the TTL. */
  readonly renewals: readonly { readonly number: number; readonly isDone: boolean }[];
  readonly view: View;
}

interface View {
  readonly applied: number;
  /** Of the first lease, or `NO_SERIAL` while no lease has its id. */
  readonly serial: number;
  readonly otherLives: boolean;
  readonly hasKey: boolean;
  /** A renewal is in flight. */
  readonly isAwaited: boolean;
  /** Some of its reads are not yet confirmed by a quorum. */
  readonly asks: boolean;
  /** Responses to its reads are in flight. */
  readonly hears: boolean;
  /** It waits for the checkpoints of a handover. */
  readonly prepares: boolean;
}

/** Timers run only when the model says so, and arbitrarily late. */
class TurnClock implements Clock {
  time = EPOCH;
  #timers: { readonly at: number; readonly callback: () => void }[] = [];
  #deferred: (() => void)[] = [];

  now(): number {
    return this.time;
  }

  wallNow(): number {
    return 1;
  }

  after(ms: number, callback: () => void): Timer {
    const timer = { at: this.time + ms, callback };
    if (ms < Infinity) this.#timers.push(timer);
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((each) => each !== timer);
      },
    };
  }

  every(ms: number, callback: () => void): Timer {
    return fixedRateTimer(this, ms, callback);
  }

  defer(callback: () => void): void {
    this.#deferred.push(callback);
  }

  turn(): void {
    const due = this.#timers.filter(({ at }) => at <= this.time);
    this.#timers = this.#timers.filter(({ at }) => at > this.time);
    for (const { callback } of due) callback();
  }

  async rest(): Promise<void> {
    do {
      for (const callback of this.#deferred.splice(0)) callback();
      await new Promise(setImmediate);
    } while (this.#deferred.length > 0);
  }

  toString(): string {
    return this.#timers.map(({ at }) => at).join();
  }
}

/** The renewal or the handover that a read or a proposal belongs to. The expirer's own have no name. */
const CALLER = new AsyncLocalStorage<string>();
const HANDOVER = "handover";

/** A member without its Raft core. It proposes, reads and applies in the order in which `Replica` does. */
class Member implements Live<Input & Moment, Output> {
  readonly #id: number;
  readonly #times: Times;
  readonly #state = new MemoryState();
  readonly #clock = new TurnClock();
  #machine: StateMachine = openMachine(this.#state);
  #soft: SoftState;
  #proposals = new Proposals(1);
  #reads = new Reads(1);
  #revokes = new PendingRevokes((index) => this.#committed[index]);
  /** By index. */
  #committed: RaftEntry[] = [];
  #expirer!: LeaseExpirer;
  #service!: PrimaryLessorService;
  /** The reads in flight, and the functions that wait for them. */
  #pendingReads: { readonly ref: number; readonly at: number; index: number | undefined }[] = [];
  readonly #readers = new Set<{ readonly name: string; readonly round: number }>();
  /** How many read rounds it has started. */
  #rounds = 0;
  /** The renewals in flight, each with its number and arrival time. */
  readonly #holders = new Set<string>();
  #preparations = 0;
  /** The indexes of a handover's entries in flight. Such an entry can look like one that has only a timestamp. */
  readonly #handoverEntries = new Set<number>();
  #crash: unknown;
  #moment: Moment = { seconds: 0, next: 0 };
  #proposed: Uint8Array[] = [];
  #renewals: { number: number; isDone: boolean }[] = [];

  private constructor(id: number, leader: number, times: Times) {
    this.#id = id;
    this.#times = times;
    this.#soft = softOf(id, 1, leader);
    this.#keep();
  }

  /** It has applied the first entries. */
  static async open(id: number, leader: number, times: Times): Promise<Member> {
    const member = new Member(id, leader, times);
    for (const [i, data] of firstEntries(times).entries()) {
      await member.take({ ...member.#moment, kind: "apply", entry: { term: 1, data }, isNewTerm: i === 0 });
    }
    return member;
  }

  async take(input: Input & Moment): Promise<Output> {
    this.#proposed = [];
    this.#renewals = [];
    this.#moment = input;
    this.#clock.time += STEP_MS * input.seconds;
    switch (input.kind) {
      case "turn":
        this.#expire();
        this.#clock.turn();
        break;
      case "soft":
        this.#soft = input.soft;
        this.#reads.leaderChanged();
        this.#pendingReads = [];
        this.#expirer.onRoleChange();
        break;
      case "apply":
        this.#apply(input.entry, input.isNewTerm);
        break;
      case "renew":
        void CALLER.run(`${input.number}`, () => this.#renew(input.number));
        break;
      case "answer":
        for (const read of this.#pendingReads) read.index ??= input.index;
        if (input.committed !== undefined) this.#hear(input.committed);
        break;
      case "hear":
        this.#hear(input.committed);
        break;
      case "prepare":
        void CALLER.run(HANDOVER, () => this.#prepare());
        break;
      case "restart":
        this.#restart();
    }
    await this.#clock.rest();
    this.#ask();
    if (this.#crash !== undefined) throw this.#crash;
    const { applied, lessor } = this.#machine;
    return {
      proposed: this.#proposed,
      renewals: this.#renewals.sort((a, b) => a.number - b.number),
      view: {
        applied: applied.index,
        serial: lessor.lookup(LEASE)?.serial ?? NO_SERIAL,
        otherLives: lessor.lookup(OTHER) !== undefined,
        hasKey: this.#machine.metrics.keys > 0,
        isAwaited: this.#holders.size > 0,
        asks: this.#pendingReads.some(({ index }) => index === undefined),
        hears: this.#pendingReads.some(({ index }) => index !== undefined),
        prepares: this.#preparations > 0,
      },
    };
  }

  state(): string {
    const parts = [
      this.#expirer,
      this.#service,
      this.#proposals,
      this.#reads,
      this.#revokes,
      this.#soft,
      this.#pendingReads,
      [...this.#readers].map(({ name, round }) => `${name} ${this.#rounds - round}`).sort(),
      this.#holders,
      this.#preparations,
      this.#handoverEntries,
      // The state hash does not cover these.
      this.#machine.timestamps.last,
      this.#machine.timestamps.inherited,
      this.#machine.timestamps.ttlClock,
      this.#machine.lessor.lastSlot,
    ];
    const text = `${this.#clock} ${print(parts, WITHOUT)}`;
    // Two states are the same if all their times are equally long ago.
    const relative = text.replace(/\b1\d{9}\b/g, (time) => `${Number(time) - this.#clock.time} ms`);
    return `${this.#machine.applied.index} ${this.#machine.stateHash} ${relative}`;
  }

  /** As the replica does every 100 ms. A read without a response by now is retried. */
  #expire(): void {
    const now = this.#clock.time;
    this.#reads.expire(now);
    this.#pendingReads = this.#pendingReads.filter(({ at }) => at === now);
  }

  #keep(): void {
    const member = this;
    const minimumTtl = this.#times.minimumTtls?.[this.#id] ?? this.#times.checkpointInterval;
    const options: LeaseExpirerOptions & PrimaryLessorServiceOptions = {
      clock: this.#clock,
      // A timer that is a step late is not late.
      heartbeatIntervalMs: STEP_MS / 3,
      electionTimeoutMs: Math.floor((STEP_MS * minimumTtl) / 1.5),
      leaseCheckpointIntervalMs: STEP_MS * this.#times.checkpointInterval,
      // Members share no time in this model. ttl-clocks.test.ts covers the time between two leaders.
      timestampAge: { agreed: async () => 0 },
      raftHost: {
        get soft() {
          return member.#soft;
        },
        get machine() {
          return member.#machine;
        },
        atBoundary: (callback) => callback(),
        callPeer: () => Promise.reject(new Error("the holder asks the leader itself")),
        propose: (command, _, { onlyInTerm } = {}) => this.#propose(command, onlyInTerm),
        linearizable: (deadline, lease) => {
          const name = `${CALLER.getStore()} ${lease} ${this.#soft.term} ${this.#machine.applied.term}`;
          const asker = { name, round: this.#rounds };
          this.#readers.add(asker);
          const mayRevoke = (one: LeaseId, index: LogIndex): boolean =>
            this.#revokes.mayRevoke(one, this.#machine.applied.index, index);
          const overtakes = lease === undefined ? undefined : (index: LogIndex) => !mayRevoke(lease, index);
          // Its timers run again after a second or more, which is later than any deadline.
          return this.#reads
            .wait(deadline < Infinity ? 0 : deadline, overtakes)
            .finally(() => this.#readers.delete(asker));
        },
      },
    };
    this.#expirer = new LeaseExpirer(options);
    this.#service = new PrimaryLessorService(options, this.#expirer);
    this.#expirer.start();
  }

  async #renew(number: number): Promise<void> {
    const holder = `${number} ${this.#clock.time}`;
    this.#holders.add(holder);
    try {
      const answer = await this.#service.serve({ kind: "leaseKeepAlive", id: LEASE }, Infinity);
      const { ttl } = answer as LeaseKeepAliveResult;
      this.#renewals.push({ number, isDone: ttl > 0 });
    } catch (error) {
      if (!StoreError.is(error)) this.#crash = error;
      this.#renewals.push({ number, isDone: false });
    } finally {
      this.#holders.delete(holder);
    }
  }

  async #prepare(): Promise<void> {
    this.#preparations += 1;
    await this.#expirer.beforeLeadershipHandover().catch((error: unknown) => (this.#crash = error));
    this.#preparations -= 1;
  }

  #propose(command: Command, onlyInTerm: Term | undefined): Promise<Applied> {
    const index = logIndex(this.#moment.next + this.#proposed.length);
    const applied = new Promise<Applied>((resolve, reject) => {
      const proposals = this.#proposals;
      const { role, term: now } = this.#soft;
      // The place in the log, so that equal logs have equal entries.
      const ref = 1_000 * now + index;
      const sealed = prepareEnvelope({ ...envelopeOf(command, ref), proposer: memberId(this.#id), user: SYSTEM_USER });
      const proposal = proposals.add(sealed, Infinity, { resolve, reject }, { onlyInTerm });
      if (role !== "leader" || (onlyInTerm ?? now) !== now) {
        proposals.rejectWrongTerm(proposal);
        return;
      }
      this.#proposed.push(sealed.data);
      proposals.appended(proposals.proposeBatch([proposal], undefined).ref, { index, term: now });
    });
    if (CALLER.getStore() !== HANDOVER) return applied;
    this.#handoverEntries.add(index);
    return applied.finally(() => this.#handoverEntries.delete(index));
  }

  #ask(): void {
    const ref = this.#reads.begin(this.#clock.time);
    if (ref === undefined) return;
    this.#rounds += 1;
    this.#pendingReads.push({ ref, at: this.#clock.time, index: undefined });
  }

  #hear(committed: readonly Entry[]): void {
    const { index: applied } = this.#machine.applied;
    for (const [i, entry] of committed.entries()) {
      const index = logIndex(applied + 1 + i);
      this.#committed[index] = { index, term: term(entry.term), kind: "normal", data: entry.data };
    }
    const answered = this.#pendingReads.filter(({ index }) => index !== undefined);
    this.#pendingReads = this.#pendingReads.filter(({ index }) => index === undefined);
    for (const { ref, index } of answered) this.#reads.confirmed(ref, logIndex(index!), applied);
  }

  #apply({ term: inTerm, data }: Entry, isNewTerm: boolean): void {
    const index = logIndex(this.#machine.applied.index + 1);
    this.#machine.begin({ index, term: term(inTerm), data, isAwaited: this.#proposals.isPending });
    let applied: Applied | undefined;
    while (applied === undefined) applied = this.#machine.step(1_000);
    this.#proposals.applied(applied);
    if (isNewTerm) {
      this.#proposals.newTermApplied(term(inTerm));
      this.#expirer.onTermApplied();
    }
    this.#reads.applied(index);
  }

  #restart(): void {
    const stopped = new StoreError("STOPPED");
    this.#service.stop();
    this.#expirer.stop();
    this.#proposals.failAll("STOPPED", stopped);
    this.#reads.failAll(stopped);
    this.#machine.save();
    this.#machine = openMachine(this.#state, this.#machine.applied.index);
    this.#proposals = new Proposals(2);
    this.#reads = new Reads(2);
    this.#pendingReads = [];
    this.#keep();
  }
}

/**
 * Fields that do not affect future behaviour: the expirer's options, what the state hash covers, counters, and request
 * ids, which follow from their log positions.
 */
const WITHOUT = [
  "_options_",
  "_lessor_",
  "requestedAt",
  "renew",
  "_failed",
  "ref",
  "data",
  "nextRef",
  "_next",
  "_records_",
  "_leases_",
];

const softOf = (member: number, inTerm: number, leader: number): SoftState => ({
  role: leader === member ? "leader" : "follower",
  term: term(inTerm),
  leader: memberId(leader),
});

// -- the cluster -------------------------------------------------------------------------------------------------------

/** How often each event may happen. Their consequences happen too, in any order. */
export interface Budget {
  readonly seconds: number;
  /**
   * This many seconds pass while something is in flight. In all others, everything that can happen does so within the
   * second.
   */
  readonly late?: number;
  /** A leader's clock loses this many seconds. */
  readonly slow?: number;
  /** The holder asks a leader to renew the lease. It may be a deposed leader that does not know it yet. */
  readonly renew?: number;
  /** A member becomes the leader of the next term. It has some of the entries that are not committed, and has applied some of the others. */
  readonly elect?: number;
  /** In this many elections, the new leader has just restarted. */
  readonly restart?: number;
  /** A client ends the lease in one of the `ENDS`, and grants its id again. */
  readonly grant?: number;
  /** A leader prepares a handover. Without an election, its transfer has failed. */
  readonly prepare?: number;
  /** Each election follows at once on a complete preparation. It may then add only the minimum TTL to the first lease. */
  readonly isPlanned?: boolean;
}

const KINDS = ["seconds", "late", "slow", "renew", "elect", "restart", "grant", "prepare"] as const;
type Kind = (typeof KINDS)[number];
const [SECOND, LATE, SLOW, RENEW, ELECT, RESTART, GRANT, PREPARE] = [0, 1, 2, 3, 4, 5, 6, 7] as const;
/** The events without a budget. */
const [TURN, COMMIT, APPLY, LEARN, CONFIRM_READS, HEAR, END] = [8, 9, 10, 11, 12, 13, 14] as const;
const MEMBERS = [1, 2] as const;

// The layout of a world. Times are in seconds. `ENDED` is 0 until the lease expires. The lease has not been renewed since
// `BEGUN`. These times are those of the newest grant, which has the number `SERIAL`. With `isPlanned`, `PREPARED` is 1 if the
// leader has begun to prepare a handover in this second.
const [USED, LOG, NOW, PROMISED, ENDED, BEGUN, SERIAL, PREPARED, OF_MEMBERS] = [0, 1, 2, 3, 4, 5, 6, 7, 8];
/** Each member has a state, the time when its timers last ran, the seconds that its clock has missed, and its clock's last time. */
const [STATE, TURNED, MISSED, CLOCK] = [0, 1, 2, 3];
/** When each renewal arrived. */
const RENEWALS = OF_MEMBERS + 4 * MEMBERS.length;

export class LeasesModel implements Model {
  readonly start: World;
  readonly #budget: Budget;
  readonly #times: Times;
  readonly #logs: Logs;
  readonly #members = MEMBERS.map((id) => new Part(() => Member.open(id, 1, this.#times)));
  readonly #views: View[][];

  constructor(budget: Budget, times: Times = { ttl: 3, checkpointInterval: 1 }) {
    const first = firstEntries(times);
    this.#budget = budget;
    this.#times = times;
    this.#logs = new Logs(MEMBERS.length, 1, first);
    const otherLives = times.otherTtl !== undefined;
    const view = {
      applied: first.length,
      serial: 1,
      otherLives,
      hasKey: true,
      isAwaited: false,
      asks: false,
      hears: false,
      prepares: false,
    };
    this.#views = MEMBERS.map(() => [view]);
    const start = new Array<number>(RENEWALS + (budget.renew ?? 0)).fill(0);
    start[LOG] = this.#logs.start;
    start[PROMISED] = times.ttl;
    start[SERIAL] = view.serial;
    this.start = start;
  }

  async check(most: number): Promise<void> {
    for (const part of this.#members) await part.check(most);
    // Otherwise every promise of this process stays slower, also in other test files.
    CALLER.disable();
  }

  events(world: World): readonly number[] {
    const events: number[] = [];
    const add = (kind: number, argument = 0): void => void events.push(kind + 16 * argument);
    const log = world[LOG]!;
    const logs = this.#logs;
    const leaders = MEMBERS.filter((member) => this.#leads(world, member));
    for (const member of MEMBERS) {
      const { applied, isAwaited, asks, hears } = this.#view(world, member);
      const isBehind = logs.isBehind(log, member);
      // Nothing depends on what other followers do.
      if (!leaders.includes(member) && !isAwaited) continue;
      if (logs.toApply(log, member, applied) !== undefined) add(APPLY, member);
      if (isBehind) add(LEARN, member);
      if (asks && !isBehind && logs.commitOf(log, member) >= logs.first(log)) add(CONFIRM_READS, member);
      if (hears) add(HEAR, member);
    }
    for (const leader of leaders) if (world[at(leader, TURNED)]! < world[NOW]!) add(TURN, leader);
    if (logs.open(log) > 0) add(COMMIT);
    const isUnchanged = events.length === 0;
    if (this.#has(world, "seconds")) {
      if (isUnchanged) add(SECOND);
      else if (this.#has(world, "late")) add(LATE);
      if (isUnchanged && this.#has(world, "slow")) for (const leader of leaders) add(SLOW, leader);
    } else if (isUnchanged) add(END);
    if (this.#has(world, "renew")) for (const leader of leaders) add(RENEW, leader);
    if (this.#has(world, "grant"))
      for (const leader of leaders) for (const i of ENDS.keys()) add(GRANT, leader + 4 * i);
    if (this.#has(world, "prepare"))
      for (const leader of leaders) if (this.#times.minimumTtls?.[leader] !== undefined) add(PREPARE, leader);
    const isPrepared = world[PREPARED] === 1 && !this.#view(world, logs.leader(log)).prepares;
    if (this.#has(world, "elect") && (isPrepared || this.#budget.isPlanned !== true))
      for (const member of MEMBERS) if (!logs.isBehind(log, member)) this.#elections(world, member, add);
    return events;
  }

  after(world: World, event: number): number[] | undefined | Promise<number[] | undefined> {
    return whenKnown(() => this.#after(world, event));
  }

  describe(world: World, event: number): string {
    return `after ${world[NOW]} s ${this.#tell(world, event % 16, event >>> 4)}`;
  }

  #after(before: World, event: number): number[] | undefined {
    const kind = event % 16;
    const argument = event >>> 4;
    const world = [...before];
    if (kind < KINDS.length) world[USED]! += 1 << (4 * kind);
    switch (kind) {
      case LATE:
      case SLOW:
        world[USED]! += 1 << (4 * SECOND);
        if (kind === SLOW) world[at(argument, MISSED)]! += 1;
        world[NOW]! += 1;
        break;
      case SECOND:
        world[NOW]! += 1;
        break;
      case RENEW:
        this.#renew(world, argument);
        break;
      case GRANT:
        for (const command of [ENDS[argument >>> 2]!, put("key", "", { lease: LEASE, ttl: this.#times.ttl })]) {
          world[LOG] = this.#logs.append(world[LOG]!, argument % 4, encodeEnvelope(envelopeOf(command)));
        }
        break;
      case PREPARE:
        if (this.#budget.isPlanned === true && argument === this.#logs.leader(world[LOG]!)) world[PREPARED] = 1;
        this.#take(world, argument, "prepare", () => ({ kind: "prepare" }));
        break;
      case RESTART:
        world[USED]! += 1 << (4 * ELECT);
        this.#elect(world, argument, true);
        break;
      case ELECT:
        this.#elect(world, argument, false);
        break;
      case TURN:
        this.#turn(world, argument);
        break;
      case COMMIT:
        world[LOG] = this.#logs.commit(world[LOG]!);
        break;
      case APPLY:
        this.#apply(world, argument);
        break;
      case LEARN:
        this.#learn(world, argument);
        break;
      case CONFIRM_READS:
        this.#confirmReads(world, argument);
        break;
      case HEAR: {
        const { name, committed } = this.#committed(world, argument);
        this.#take(world, argument, `hear ${name}`, () => ({ kind: "hear", committed: committed() }));
        break;
      }
      default:
        this.#end(world);
        return undefined;
    }
    if (world[NOW] !== before[NOW] || kind === ELECT || kind === RESTART) world[PREPARED] = 0;
    if (!this.#has(world, "elect")) {
      for (const member of MEMBERS) if (!this.#matters(world, member)) world.fill(0, at(member, 0), at(member, 4));
    }
    return world;
  }

  #tell(world: World, kind: number, argument: number): string {
    switch (kind) {
      case SECOND:
        return "a second passes";
      case LATE:
        return "a second passes before that";
      case SLOW:
        return `a second passes, which the clock of member ${argument} misses`;
      case RENEW:
        return `the holder asks member ${argument} to renew the lease`;
      case GRANT:
        return `a client sends ${ENDS[argument >>> 2]!.kind} to member ${argument % 4}, and grants the id again`;
      case PREPARE:
        return `member ${argument} prepares a handover`;
      case ELECT:
      case RESTART: {
        const { member, kept, count } = electionOf(argument);
        const again = kind === RESTART ? ", has restarted" : "";
        return `member ${member} has applied ${count} entries${again}, and becomes the leader with ${kept} of the entries that are not committed`;
      }
      case TURN:
        return `the timers of member ${argument} run`;
      case COMMIT:
        return "all entries are committed";
      case APPLY: {
        const { applied } = this.#view(world, argument);
        const entry = this.#logs.entry(this.#logs.toApply(world[LOG]!, argument, applied)!);
        return `member ${argument} applies ${kindOf(entry) ?? "the first entry of a leader"}`;
      }
      case LEARN:
        return `member ${argument} learns that another member leads`;
      case CONFIRM_READS:
        return `a quorum confirms the read of member ${argument}`;
      case HEAR:
        return `the responses reach member ${argument}`;
      default:
        return "nothing is left to do";
    }
  }

  #has(world: World, kind: Kind): boolean {
    return this.#used(world, kind) < (this.#budget[kind] ?? 0);
  }

  #used(world: World, kind: Kind): number {
    return (world[USED]! >> (4 * KINDS.indexOf(kind))) & 15;
  }

  #view(world: World, member: number): View {
    return this.#views[member - 1]![world[at(member, STATE)]!]!;
  }

  /** The member leads, or believes so. */
  #leads(world: World, member: number): boolean {
    return this.#logs.known(world[LOG]!, member).leader === member;
  }

  #elections(world: World, member: number, add: (kind: number, argument: number) => void): void {
    const open = this.#logs.open(world[LOG]!);
    const leads = this.#leads(world, member);
    const unapplied = leads ? 0 : this.#committed(world, member).count;
    for (let kept = leads ? open : 0; kept <= open; kept++) {
      for (let count = 0; count <= unapplied; count++) {
        add(ELECT, member + 4 * kept + 64 * count);
        if (this.#has(world, "restart")) add(RESTART, member + 4 * kept + 64 * count);
      }
    }
  }

  #elect(world: number[], argument: number, isRestarted: boolean): void {
    const { member, kept, count } = electionOf(argument);
    for (let i = 0; i < count; i++) this.#apply(world, member);
    if (isRestarted) this.#take(world, member, "restart", () => ({ kind: "restart" }));
    world[LOG] = this.#logs.elect(world[LOG]!, member, kept, firstEntryOf);
    this.#learn(world, member);
  }

  #renew(world: number[], member: number): void {
    const number = this.#used(world, "renew") - 1;
    world[RENEWALS + number] = world[NOW]!;
    world[BEGUN] = world[NOW]!;
    this.#take(world, member, `renew ${number}`, () => ({ kind: "renew", number }));
  }

  #turn(world: number[], member: number): void {
    world[at(member, TURNED)] = world[NOW]!;
    this.#take(world, member, "turn", () => ({ kind: "turn" }));
  }

  #learn(world: number[], member: number): void {
    world[LOG] = this.#logs.hear(world[LOG]!, member);
    const { term: known, leader } = this.#logs.known(world[LOG]!, member);
    // The timers of a new leader have run until now.
    if (leader === member) this.#turn(world, member);
    this.#take(world, member, `soft ${known} ${leader}`, () => ({ kind: "soft", soft: softOf(member, known, leader) }));
  }

  #confirmReads(world: number[], member: number): void {
    const index = this.#logs.commitOf(world[LOG]!, member);
    const { name, committed } = this.#committed(world, member);
    // If no other member can be elected meanwhile, the responses arrive at once.
    const isHeard = !this.#has(world, "elect");
    this.#take(world, member, `answer ${index} ${isHeard ? name : ""}`, () => ({
      kind: "answer",
      index,
      committed: isHeard ? committed() : undefined,
    }));
  }

  /** The committed entries that the member has not applied. */
  #committed(world: World, member: number): { readonly name: string; readonly count: number; committed(): Entry[] } {
    const numbers = this.#logs.committed(world[LOG]!, member, this.#view(world, member).applied);
    return {
      name: numbers.join(),
      count: numbers.length,
      committed: () => numbers.map((number) => this.#logs.entry(number)),
    };
  }

  #apply(world: number[], member: number): void {
    const log = world[LOG]!;
    const { applied, serial: before } = this.#view(world, member);
    const number = this.#logs.toApply(log, member, applied)!;
    const entry = this.#logs.entry(number);
    const isNewTerm = entry.term > this.#logs.termAt(log, applied);
    this.#take(world, member, `apply ${number} ${isNewTerm}`, () => ({ kind: "apply", entry, isNewTerm }));
    const { serial, otherLives, hasKey } = this.#view(world, member);
    const lives = serial !== NO_SERIAL;
    if (!otherLives && world[NOW]! < (this.#times.otherTtl ?? 0))
      throw new Error(`lease-early: the second lease expired after ${world[NOW]} s`);
    if (lives !== hasKey)
      throw new Error(`lease-keys: the lease ${lives ? "is alive" : "has expired"}, its key does not agree`);
    const hasExpired = before === world[SERIAL] && !lives && kindOf(entry) === "leaseExpire";
    if (hasExpired && world[ENDED] === 0) world[ENDED] = world[NOW]! + 1;
    if (serial > world[SERIAL]!) {
      world[SERIAL] = serial;
      world[ENDED] = 0;
      world[PROMISED] = world[NOW]! + this.#times.ttl;
    }
    if (serial > before) world[BEGUN] = world[NOW]!;
    else if (isNewTerm) {
      const { ttl, minimumTtls } = this.#times;
      const given = this.#budget.isPlanned === true ? minimumTtls![member]! : ttl;
      world[BEGUN] = Math.max(world[BEGUN]!, world[NOW]! + given - ttl);
    }
    this.#judge(world);
  }

  #take(world: number[], member: number, name: string, input: () => Input): void {
    // A follower does not read the clock.
    const leads = this.#leads(world, member);
    const clock = leads ? world[NOW]! - world[at(member, MISSED)]! : world[at(member, CLOCK)]!;
    const moment = {
      seconds: clock - world[at(member, CLOCK)]!,
      next: leads ? this.#logs.next(world[LOG]!, member) : 0,
    };
    world[at(member, CLOCK)] = clock;
    const part = this.#members[member - 1]!;
    const named = `${name} ${moment.seconds} ${moment.next}`;
    const { next, out } = part.step(world[at(member, STATE)]!, named, () => ({ ...input(), ...moment }));
    world[at(member, STATE)] = next;
    this.#views[member - 1]![next] = out.view;
    for (const data of out.proposed) world[LOG] = this.#logs.append(world[LOG]!, member, data);
    for (const { number, isDone } of out.renewals) {
      if (isDone) world[PROMISED] = Math.max(world[PROMISED]!, world[RENEWALS + number]! + this.#times.ttl);
      world[RENEWALS + number] = 0;
    }
    this.#judge(world);
  }

  #judge(world: World): void {
    const ended = world[ENDED]! - 1;
    if (ended >= 0 && ended < world[PROMISED]!)
      throw new Error(`lease-early: the lease expired after ${ended} s, but was guaranteed for ${world[PROMISED]} s`);
  }

  /** The liveness check, once nothing more can happen. */
  #end(world: World): void {
    const leader = this.#logs.leader(world[LOG]!);
    const seconds = world[NOW]! - world[BEGUN]! - world[at(leader, MISSED)]!;
    if (seconds > this.#times.ttl && this.#view(world, leader).serial !== NO_SERIAL)
      throw new Error(`lease-stays: the lease is still alive ${seconds} s after its last renewal`);
    // In its last two intervals, a lease may get all of them again.
    const { otherTtl = 0, checkpointInterval } = this.#times;
    const delays =
      2 * checkpointInterval * this.#used(world, "elect") + this.#used(world, "late") + this.#used(world, "slow");
    if (world[NOW]! > otherTtl + delays && this.#view(world, leader).otherLives)
      throw new Error(`lease-stays: the second lease is still alive after ${world[NOW]} s`);
  }

  /** The member leads, or believes so, or owes the holder a response. */
  #matters(world: World, member: number): boolean {
    return this.#leads(world, member) || this.#view(world, member).isAwaited;
  }
}

/** As in a real cluster. Without it, no timestamp would outlast the term. */
const firstEntryOf = (number: number): Uint8Array =>
  encodeEnvelope(envelopeOf({ kind: "leaseCheckpoint", term: term(number), clock: 0, checkpoints: [] }));
const kindOf = ({ data }: Entry) => (data.length === 0 ? undefined : decodeEntry(data)[0]!.command.kind);
const at = (member: number, what: number): number => OF_MEMBERS + 4 * (member - 1) + what;
/** How many entries the member has, and has applied. */
const electionOf = (argument: number): { readonly member: number; readonly kept: number; readonly count: number } => ({
  member: argument % 4,
  kept: (argument >>> 2) & 15,
  count: argument >>> 6,
});
