/**
 * Model checking of the Raft core. A member is a core in the plain host of test/unit/raft/group.ts: a disk, writes in
 * flight, and entries to apply.
 *
 * An event's effect depends only on the member's state, so each transition runs once and is memoized. A world is a list
 * of numbers: the used budget, the history so far, the partition, the members' states, and the messages in
 * flight.
 */
import type { MemberId } from "../../src/base/ids.ts";
import { majority } from "../../src/base/majority.ts";
import type { Entry } from "../../src/raft/entry.ts";
import { isVoter } from "../../src/raft/membership.ts";
import type { ConfChange, ConfState } from "../../src/raft/membership-types.ts";
import type { Message } from "../../src/raft/message.ts";
import type { PersistBatch } from "../../src/raft/ready.ts";
import { isRemovalDurable } from "../../src/raft-host/membership/removal.ts";
import { Group, type Packet, type SimNode } from "../unit/raft/group.ts";
import { Oracle } from "../unit/raft/oracle.ts";
import { printMessage } from "../unit/raft/print.ts";
import { type Model, Numbered, type World } from "./search.ts";

/** These events happen at most as often as the budget of the case says. */
const LIMITED = [
  /** The election timeout has passed everywhere, and one member starts a pre-vote. */
  "campaign",
  /** A tick of a leader's clock: heartbeats, and CheckQuorum on every second one. */
  "tick",
  "propose",
  "read",
  /** A member loses power, with some of its writes in flight, and restarts. */
  "crash",
  /** A message arrives, and will arrive again. */
  "duplicate",
  "transfer",
  /** A leader gets a report that a member is unreachable. */
  "unreachable",
  /** A leader proposes one of the case's changes of the configuration. */
  "change",
  /** A member flushes its state and compacts the log up to there. */
  "release",
  /** One member or the case's `minority` is partitioned, or the partition heals. */
  "cut",
  /** In a calm case: the next message is delayed arbitrarily, or a member's disk and state machine are slow. */
  "delay",
] as const;
/** What disks, state machines and the network do: always possible, and free. */
const FREE = ["write", "apply", "push", "receive"] as const;
/** "forget": a follower has not heard from its leader. A part of "campaign". */
const KINDS = [...LIMITED, ...FREE, "forget"] as const;
type Limited = (typeof LIMITED)[number];
type Kind = (typeof KINDS)[number];
/** The index of each kind in `KINDS`. The largest case asks a billion times, which is too often for `indexOf`. */
const KIND = Object.fromEntries(KINDS.map((kind, at) => [kind, at])) as Readonly<Record<Kind, number>>;
const eventOf = (kind: number, n: number, arg: number): number => kind + 16 * (n + 8 * arg);

export interface RaftCase {
  readonly voters: number;
  /** Their numbers follow those of the voters. */
  readonly learners?: number;
  /** A partition separates these members from the others. Default: any one member. */
  readonly minority?: readonly number[];
  /** Further members with empty disks. A change of the configuration may add them. */
  readonly newcomers?: number;
  readonly budget: Partial<Record<Limited, number>>;
  readonly changes?: readonly Pick<ConfChange, "steps" | "transition">[];
  /** The voter that the change removes. Once it may stop, the others must never need it again. */
  readonly removes?: number;
  /** Only these members campaign and crash. Default: all. */
  readonly restless?: readonly number[];
  /** Begins without a leader. Default: member 1 leads, and all is quiet. */
  readonly fresh?: boolean;
  /**
   * For long traces: work in flight completes in order before any other event except crashes, partitions and reads.
   * Only delays disturb that. Default: any order.
   */
  readonly calm?: boolean;
  /** Messages on one connection may be reordered. Default: they arrive in order, or are lost. */
  readonly anyOrder?: boolean;
  /** Members apply entries some time after they know of them. Default: at once. */
  readonly lateApply?: boolean;
  /** Leaders hold back appends as the driver does. */
  readonly holds?: boolean;
  /** The maximum writes in flight. Default: 1, as in the driver. */
  readonly writesMax?: number;
}

/**
 * The layout of a world. The members come from `FIRST` on, then the messages, and last the delayed messages, as
 * negative numbers.
 */
const USED = 0;
const PAST = 1;
/** A bit for each member on one side of the partition. */
const PARTITIONED = 2;
/** A bit for each member whose disk and state machine are delayed. */
const SLOW = 3;
const FIRST = 4;
/** A budget is at most 3, two bits for each kind. */
const usedOf = (world: World, kind: number): number => (world[USED]! >> (2 * kind)) & 3;

const bitOf = (id: number): number => 1 << (id - 1);
const separates = (side: number, a: number, b: number): boolean => !(side & bitOf(a)) !== !(side & bitOf(b));

/** The number of a message, which may be delayed. */
const numberOf = (message: number): number => (message < 0 ? ~message : message);

/**
 * The part of a member that the invariants need. `log` and `disk` have one character for each entry from `base` and
 * `diskBase` on.
 */
interface View {
  readonly leads: boolean;
  readonly follows: boolean;
  readonly writes: number;
  readonly applies: boolean;
  readonly holds: boolean;
  readonly term: number;
  readonly commit: number;
  /** The vote of this term is on disk. */
  readonly voted: boolean;
  readonly conf: ConfState;
  readonly base: number;
  readonly log: string;
  readonly diskBase: number;
  readonly disk: string;
  readonly applied: number;
  /** The state machine and the configuration. */
  readonly state: string;
}

interface Member {
  readonly node: SimNode;
  readonly steps: Map<number, Step>;
}

interface Step {
  readonly next: number;
  readonly out: readonly number[];
  /** Reads that may be served now. */
  readonly reads: readonly { readonly ref: number; readonly index: number }[];
  /** Nothing that an invariant covers has changed. */
  readonly plain: boolean;
  readonly broken: string | undefined;
}

/** A message in flight. */
interface InFlightMessage {
  readonly from: number;
  readonly to: number;
  /** Messages with the same number share a connection. */
  readonly link: number;
  readonly packet: Packet;
  /** Instead of the message: the report to a snapshot's sender that it has arrived. */
  readonly ended: boolean;
}

interface Past {
  /** A bit for each term that had a leader. */
  readonly led: number;
  /** The committed entries from index 2 on, and the term in which each was committed. */
  readonly committed: string;
  readonly committedIn: string;
  /** The state at each index. */
  readonly states: readonly string[];
  /** For each read: the commit index when it was requested. */
  readonly readBounds: readonly number[];
}

/** Checks one member's local invariants, and records what it sends. The search checks those between members. */
class RecordingOracle extends Oracle {
  readonly sentNow: { readonly to: MemberId; readonly message: Message }[] = [];

  override sent(group: Group, node: SimNode, to: MemberId, message: Message): void {
    // A new one each time, because an oracle remembers the votes of one run, and a search goes through many.
    new Oracle().sent(group, node, to, message);
    this.sentNow.push({ to, message });
  }
  override observe(): void {}
  override applied(node: SimNode, { index }: Entry): void {
    if (index > node.disk.last) throw new Error(`W10: ${node.id} applies ${index}, has ${node.disk.last} on disk`);
  }
  override batch({ id, writing, disk }: SimNode, { hardState }: PersistBatch): void {
    const { term, votedFor } = writing.at(-2)?.hardState ?? disk.hardState;
    if (hardState.term === term && votedFor !== undefined && hardState.votedFor !== votedFor)
      throw new Error(`O6: ${id} takes back its vote for ${votedFor} in term ${term}`);
  }
  override written(): void {}
}

/** Entries and messages never change, so copies share them. */
function copy<T>(x: T): T {
  if (typeof x !== "object" || x === null || x instanceof Uint8Array || "kind" in x) return x;
  if (Array.isArray(x)) return x.map(copy) as T;
  if (x instanceof Map) return new Map(x) as T;
  if (x instanceof Set) return new Set(x) as T;
  const made = Object.create(Object.getPrototypeOf(x));
  for (const key in x) made[key] = key === "config" ? x[key] : copy(x[key]);
  return made;
}

const [OPEN, CLOSE, OTHER, SMALL] = [0, 1, 2, 3];
/** Numbers the values that are neither objects nor small numbers. */
const others = new Map<unknown, number>();
const codes: number[] = [];

/** A key that is equal for equal values. It is not readable: building a readable one takes a quarter of a search. */
function print(x: unknown): string {
  codes.length = 0;
  encode(x);
  return String.fromCharCode.apply(null, codes);
}

function encode(x: unknown): void {
  if (typeof x === "number" && (x & 127) === x) codes.push(SMALL + x);
  else if (typeof x !== "object" || x === null) {
    let number = others.get(x);
    if (number === undefined) {
      number = others.size;
      others.set(x, number);
    }
    codes.push(OTHER, number >> 8, number & 255);
  } else {
    codes.push(OPEN);
    if (Array.isArray(x)) for (let i = 0; i < x.length; i++) encode(x[i]);
    else if (x instanceof Map || x instanceof Set || x instanceof Uint8Array) for (const each of x) encode(each);
    else for (const key in x) if (key !== "config") encode((x as Record<string, unknown>)[key]);
    codes.push(CLOSE);
  }
}

function subsets<T>(items: readonly T[], size: number): T[][] {
  if (size === 0) return [[]];
  return items.flatMap((item, i) => subsets(items.slice(i + 1), size - 1).map((rest) => [item, ...rest]));
}

interface OpenInflights {
  _last_inflights: number[];
  _size_inflights: number[];
  _head_inflights: number;
  readonly count: number;
}

/** Private fields: see open.ts. */
interface OpenRaft {
  readonly _core_raft: {
    readonly writes: { _lastSeq_inflight_writes: number; readonly _inFlight_inflight_writes: { seq: number }[] };
    readonly peers: readonly { readonly inflights: OpenInflights }[];
    readonly log: { readonly _entries_log: readonly Entry[] };
  };
}

/** Renumbers pure identifiers, so that equivalent states compare equal. */
function canonicalize(node: SimNode): void {
  const { writes, peers } = (node.raft as unknown as OpenRaft)._core_raft;
  writes._lastSeq_inflight_writes = writes._inFlight_inflight_writes.length;
  writes._inFlight_inflight_writes.forEach((write, i) => {
    write.seq = i + 1;
  });
  node.writing = node.writing.map((batch, i) => ({ ...batch, seq: i + 1 }));
  for (const { inflights } of peers) {
    const { _last_inflights: last, _size_inflights: size, _head_inflights: head, count } = inflights;
    const places = Array.from({ length: count }, (_, i) => (head + i) % last.length);
    inflights._last_inflights = places.map((at) => last[at]!);
    inflights._size_inflights = places.map((at) => size[at]!);
    inflights._head_inflights = 0;
  }
  node.incarnation = 1;
}

export class RaftModel implements Model {
  readonly start: World;
  readonly #options: RaftCase;
  readonly #count: number;
  readonly #ear = new RecordingOracle();
  /** The engine for all members. Each step loads the one affected member into it. */
  readonly #group: Group;
  readonly #members = new Numbered<Member>();
  /** Many states of members have the same view. Sharing them keeps the search within the CPU's cache. */
  readonly #views = new Numbered<View>();
  /** By the number of a member's state. */
  readonly #viewOf: View[] = [];
  readonly #messages = new Numbered<InFlightMessage>();
  readonly #entries = new Numbered<Entry>();
  readonly #pasts = new Numbered<Past>();
  readonly #limits: readonly number[];
  /** The possible values of `PARTITIONED`. */
  readonly #partitions: readonly number[];
  /** The groups of member states that `#recovers` has accepted. */
  readonly #recovered = new Set<string>();

  constructor(options: RaftCase) {
    this.#options = options;
    const { voters, learners = 0, newcomers = 0, minority, holds = false, writesMax = 1 } = options;
    this.#count = voters + learners + newcomers;
    this.#limits = LIMITED.map((kind) => options.budget[kind] ?? 0);
    const sides = minority === undefined ? Array.from({ length: this.#count }, (_, n) => [n + 1]) : [minority];
    this.#partitions = [0, ...sides.map((side) => side.reduce((bits, id) => bits | bitOf(id), 0))];
    const config = {
      electionTicks: 2,
      heartbeatTicks: 1,
      electionTimeout: () => 2,
      maxMessageBytes: 24,
      inflightCountMax: 4,
      applyBytesMax: 30,
    };
    const plain = { voters, learners, config, manual: true, holds, writesMax };
    const first = new Group(plain);
    if (options.fresh !== true) first.elect(1);
    for (let n = voters + learners + 1; n <= this.#count; n++) first.join(BigInt(n) as MemberId);
    this.#group = new Group({ ...plain, oracle: this.#ear });
    const nodes = [...first.nodes.values()].map((node) => this.#intern(node));
    const view = this.#viewOf[nodes[0]!]!;
    const led = options.fresh === true ? 0 : 1 << view.term;
    const committedIn = String.fromCharCode(view.term).repeat(view.log.length);
    const past = { led, committed: view.log, committedIn, states: [], readBounds: [] };
    this.start = [0, this.#past(past), 0, 0, ...nodes];
  }

  #past(past: Past): number {
    const { led, committed, committedIn, states, readBounds: floors } = past;
    return this.#pasts.of(`${led}|${committed}|${committedIn}|${states.join(";")}|${floors}`, () => past);
  }

  #intern(node: SimNode): number {
    canonicalize(node);
    return this.#members.of(print(node), () => {
      const view = this.#view(node);
      this.#viewOf.push(this.#views.get(print(view), () => view));
      return { node, steps: new Map() };
    });
  }

  #view({ raft, disk, writing, queue, machine }: SimNode): View {
    const { role, term, commit, leader, conf, base } = raft.status();
    const text = (entries: readonly Entry[]): string =>
      entries.map((entry) => String.fromCharCode(this.#entries.of(print(entry), () => entry))).join("");
    return {
      leads: role === "leader",
      follows: leader !== undefined,
      writes: writing.length,
      applies: queue.length > 0,
      holds: raft.holdsAppends,
      term,
      commit,
      voted: disk.hardState.term === term && disk.hardState.votedFor !== undefined,
      conf,
      base: base.index,
      log: text((raft as unknown as OpenRaft)._core_raft.log._entries_log),
      diskBase: disk.base.index,
      disk: text(disk.entries),
      applied: machine.applied,
      state: `${machine.hash} ${print(machine.conf)}`,
    };
  }

  #step(world: World, n: number, kind: number, arg: number): Step {
    const { steps } = this.#members.all[world[FIRST + n]!]!;
    const key = arg * KINDS.length + kind;
    let step = steps.get(key);
    if (step === undefined) {
      step = this.#run(world[FIRST + n]!, n, KINDS[kind]!, arg);
      steps.set(key, step);
    }
    return step;
  }

  #run(at: number, n: number, kind: Kind, arg: number): Step {
    const group = this.#group;
    const view = this.#viewOf[at]!;
    const node = copy(this.#members.all[at]!.node);
    const { id } = node;
    group.nodes.clear();
    group.nodes.set(id, node);
    group.network = [];
    for (const settled of [group.placed, group.dropped, group.reads]) settled.clear();
    this.#ear.sentNow.length = 0;
    const out: number[] = [];
    try {
      this.#happen(node, kind, arg);
      if (kind === "receive" || kind === "duplicate") {
        const { packet, from, ended } = this.#messages.all[arg]!;
        if (packet.data !== undefined && !ended) out.push(this.#letter(n + 1, from, packet, true));
      }
    } catch (error) {
      return { next: at, out, reads: [], plain: true, broken: (error as Error).message };
    }
    for (const { to, message } of this.#ear.sentNow) {
      if (Number(to) > this.#count) continue;
      const data = message.kind === "installSnapshot" ? node.disk.state : undefined;
      const packet = { from: id, to, toIncarnation: 1, fromIncarnation: 1, message, data };
      out.push(this.#letter(n + 1, Number(to), packet, false));
    }
    const next = this.#intern(node);
    const now = this.#viewOf[next]!;
    const reads = [...group.reads].flatMap(([ref, { index }]) => (index === undefined ? [] : [{ ref, index }]));
    const plain =
      reads.length === 0 &&
      (["leads", "term", "commit", "log", "disk", "applied", "state"] as const).every((key) => now[key] === view[key]);
    return { next, out, reads, plain, broken: undefined };
  }

  #letter(from: number, to: number, packet: Packet, ended: boolean): number {
    const all = this.#messages.all;
    return this.#messages.of(`${from}>${to}${ended}${print(packet.message)}${print(packet.data)}`, () => {
      return { from, to, link: this.#options.anyOrder === true ? 64 + all.length : from * 8 + to, packet, ended };
    });
  }

  #happen(node: SimNode, kind: Kind, arg: number): void {
    const group = this.#group;
    const { id } = node;
    const other = BigInt(arg) as MemberId;
    switch (kind) {
      case "campaign":
        group.act(id, (raft) => raft.campaign());
        break;
      case "forget":
        group.act(id, (raft) => raft.forgetLeader());
        break;
      case "tick":
        group.tick(id);
        break;
      case "propose":
        group.act(id, (raft) => raft.propose([{ ref: arg, data: Uint8Array.of(96 + arg) }]));
        break;
      case "read":
        group.act(id, (raft) => raft.readIndex(arg));
        break;
      case "crash":
        group.crash(id, arg);
        group.restart(id);
        break;
      case "transfer":
        group.act(id, (raft) => void raft.transferLeader(other));
        break;
      case "unreachable":
        group.act(id, (raft) => raft.unreachable(other));
        break;
      case "change":
        group.act(id, (raft) =>
          raft.proposeConfChange(90 + arg, { ...this.#options.changes![arg]!, context: new Uint8Array() }),
        );
        break;
      case "release":
        group.flush(node);
        group.release(node, 0);
        break;
      case "write":
        group.completeWrite(node);
        break;
      case "apply":
        group.apply(node, 1);
        break;
      case "push":
        group.push(node);
        break;
      case "receive":
      case "duplicate": {
        const { packet, ended } = this.#messages.all[arg]!;
        if (ended) {
          const { message } = packet;
          if (message.kind === "installSnapshot")
            group.act(id, (raft) => raft.snapshotSent(packet.to, message.session, "ok"));
          break;
        }
        group.network.push(packet);
        group.deliver(group.network.length - 1);
      }
    }
    if (this.#options.lateApply !== true) group.apply(node);
  }

  events(world: World): number[] {
    const events: number[] = [];
    const count = this.#count;
    const rest = FIRST + count;
    const views = this.#viewsOf(world);
    const { calm = false } = this.#options;
    const mayDelay = calm && this.#isLeft(world, KIND.delay);
    let busy = -1;
    for (let n = 0; n < count; n++) {
      const { writes, applies, holds } = views[n]!;
      const isSlow = ((world[SLOW]! >> n) & 1) === 1;
      if (calm && busy < 0 && (((writes > 0 || applies) && !isSlow) || holds)) busy = n;
      if (calm && n !== busy && !isSlow) continue;
      if (writes > 0) events.push(eventOf(KIND.write, n, 0));
      if (applies) events.push(eventOf(KIND.apply, n, 0));
      if (holds) events.push(eventOf(KIND.push, n, 0));
      if (mayDelay && !isSlow) events.push(eventOf(KIND.delay, n, 0));
    }
    for (let at = rest; at < world.length; at++) {
      const isLate = world[at]! < 0;
      if ((at > rest && world[at] === world[at - 1]) || (calm && !isLate && (busy >= 0 || at > rest))) continue;
      const { to, packet } = this.#letterAt(world, at);
      events.push(eventOf(KIND.receive, to - 1, at));
      if (mayDelay && !isLate) events.push(eventOf(KIND.delay, to - 1, at));
      if (this.#isLeft(world, KIND.duplicate) && packet.data === undefined)
        events.push(eventOf(KIND.duplicate, to - 1, at));
    }
    if (this.#isLeft(world, KIND.cut)) {
      for (const side of this.#partitions) if (side !== world[PARTITIONED]) events.push(eventOf(KIND.cut, 0, side));
    }
    if (this.#isLeft(world, KIND.crash)) {
      for (let n = 0; n < count; n++) {
        if (!this.#isRestless(n)) continue;
        for (let durable = 0; durable <= views[n]!.writes; durable++) events.push(eventOf(KIND.crash, n, durable));
      }
    }
    if (this.#isLeft(world, KIND.read)) {
      const ref = usedOf(world, KIND.read) + 1;
      for (let n = 0; n < count; n++) if (views[n]!.follows) events.push(eventOf(KIND.read, n, ref));
    }
    const isUnchanged = !calm || (busy < 0 && (world.length === rest || world[rest]! < 0));
    if (!isUnchanged) return events;
    for (let n = 0; n < count; n++) {
      const { leads, applied, base } = views[n]!;
      if (this.#isLeft(world, KIND.release) && applied > base) events.push(eventOf(KIND.release, n, 0));
      if (!leads) {
        if (this.#isLeft(world, KIND.campaign) && this.#isRestless(n)) events.push(eventOf(KIND.campaign, n, 0));
        continue;
      }
      if (this.#isLeft(world, KIND.tick)) events.push(eventOf(KIND.tick, n, 0));
      if (this.#isLeft(world, KIND.propose)) events.push(eventOf(KIND.propose, n, usedOf(world, KIND.propose) + 1));
      if (this.#isLeft(world, KIND.change)) {
        for (let i = 0; i < this.#options.changes!.length; i++) events.push(eventOf(KIND.change, n, i));
      }
      for (const kind of [KIND.transfer, KIND.unreachable]) {
        if (!this.#isLeft(world, kind)) continue;
        for (let id = 1; id <= count; id++) if (id !== n + 1) events.push(eventOf(kind, n, id));
      }
    }
    return events;
  }

  #isLeft(world: World, kind: number): boolean {
    return usedOf(world, kind) < this.#limits[kind]!;
  }

  #isRestless(n: number): boolean {
    return this.#options.restless?.includes(n + 1) ?? true;
  }

  #viewsOf(world: World): View[] {
    const views: View[] = [];
    for (let n = 0; n < this.#count; n++) views.push(this.#viewOf[world[FIRST + n]!]!);
    return views;
  }

  after(world: World, event: number): number[] | undefined {
    const kind = KINDS[event % 16]!;
    const n = (event >> 4) % 8;
    const arg = event >> 7;
    const rest = FIRST + this.#count;
    const next: number[] = [];
    for (let i = 0; i < rest; i++) next.push(world[i]!);
    if (event % 16 < LIMITED.length) next[USED]! += 1 << (2 * (event % 16));
    if (kind === "cut") {
      next[PARTITIONED] = arg;
      for (let i = rest; i < world.length; i++) {
        const { from, to } = this.#letterAt(world, i);
        if (world[i]! < 0 || !separates(arg, from, to)) next.push(world[i]!);
      }
      return next;
    }
    if (kind === "delay") {
      if (arg === 0) next[SLOW]! |= 1 << n;
      for (let i = rest; i < world.length; i++) if (i !== arg) next.push(world[i]!);
      if (arg > 0) this.#delay(next, world[arg]!);
      return next;
    }
    const arrives = kind === "receive" || kind === "duplicate";
    const step = this.#step(world, n, event % 16, arrives ? numberOf(world[arg]!) : arg);
    if (step.broken !== undefined) throw new Error(step.broken);
    const link = arrives && world[arg]! >= 0 ? this.#letterAt(world, arg).link : -1;
    for (let i = rest; i < world.length; i++) {
      const letter = this.#letterAt(world, i);
      // Messages in flight to a crashed process are lost. So are those overtaken on the same connection.
      if (kind === "crash" && letter.to === n + 1) continue;
      if (arrives && (i === arg ? kind === "receive" : i < arg && letter.link === link)) continue;
      next.push(world[i]!);
    }
    if (kind === "campaign") {
      for (let m = 0; m < this.#count; m++) if (m !== n) next[FIRST + m] = this.#step(world, m, KIND.forget, 0).next;
    }
    const isIdle = step.next === world[FIRST + n] && step.out.length === 0 && step.reads.length === 0;
    if (isIdle && !arrives && kind !== "read" && kind !== "crash") return undefined;
    this.#apply(world, next, n, step, kind, arg);
    return next;
  }

  #apply(world: World, next: number[], n: number, step: Step, kind: Kind, arg: number): void {
    if (step.broken !== undefined) throw new Error(step.broken);
    next[FIRST + n] = step.next;
    const { writes, applies } = this.#viewOf[step.next]!;
    if (writes === 0 && !applies) next[SLOW]! &= ~(1 << n);
    for (const letter of step.out) this.#send(next, letter);
    if (this.#options.removes !== undefined) this.#checkRemoval(next, this.#options.removes);
    if (step.plain && kind !== "read") return;
    const before = this.#viewOf[world[FIRST + n]!]!;
    next[PAST] = this.#checkInvariants(next, n, before, kind === "crash", kind === "read" ? arg : 0, step.reads);
  }

  /** If the removed member may stop, each quorum of the remaining voters must recover from a power loss without it. */
  #checkRemoval(world: World, removed: number): void {
    const states = Array.from({ length: this.#count }, (_, n) => world[FIRST + n]!);
    const nodes = states.map((state) => this.#members.all[state]!.node);
    const { id: self, machine } = nodes[removed - 1]!;
    const others = nodes.filter(({ id }) => id !== self);
    // As in src/raft-host/membership/membership.ts, a member reports the removal once it has applied and persisted it.
    const reporters = others.filter(
      ({ machine: { conf }, disk: { entries, hardState } }) =>
        conf.voters.length > 0 &&
        !isVoter(conf, self) &&
        entries.every(({ kind, index }) => kind !== "confChange" || index <= hardState.commit),
    );
    const known = machine.conf.voters.filter((id) => id !== self);
    if (!isRemovalDurable(known, new Set(reporters.map(({ id }) => id)))) return;
    for (const quorum of subsets(others, majority(others.length))) {
      const key = quorum.map((node) => states[nodes.indexOf(node)]).join();
      if (!this.#recovered.has(key) && !this.#recovers(nodes, quorum)) {
        throw new Error(`M17: n${self} may stop, but n${quorum.map(({ id }) => id).join(" and n")} need it`);
      }
      this.#recovered.add(key);
    }
  }

  /** Whether these members elect a leader after a power loss, while the others stay down. */
  #recovers(nodes: readonly SimNode[], quorum: readonly SimNode[]): boolean {
    const group = this.#group;
    group.network = [];
    for (const node of nodes) group.nodes.set(node.id, copy(node));
    for (const { id } of nodes) group.crash(id);
    for (const { id } of quorum) group.restart(id);
    // An election may do no more than spread a commit index, so each member gets a second one.
    for (const { id } of [...quorum, ...quorum]) {
      group.settle();
      if (group.leader() === undefined) group.act(id, (raft) => raft.campaign());
    }
    group.settle();
    return group.leader() !== undefined;
  }

  /** Adds a message behind those of its connection. Connections are sorted, so that equal worlds look equal. */
  #send(world: number[], number: number): void {
    const { from, to, link } = this.#messages.all[number]!;
    if (separates(world[PARTITIONED]!, from, to)) return;
    let at = world.length;
    for (; at > FIRST + this.#count; at--) {
      const before = world[at - 1]!;
      if (before >= 0 && this.#messages.all[before]!.link <= link) break;
      world[at] = before;
    }
    world[at] = number;
  }

  /** Adds a delayed message. These are sorted too. */
  #delay(world: number[], number: number): void {
    let at = world.length;
    for (; world[at - 1]! < 0 && world[at - 1]! > ~number; at--) world[at] = world[at - 1]!;
    world[at] = ~number;
  }

  #letterAt(world: World, at: number): InFlightMessage {
    return this.#messages.all[numberOf(world[at]!)]!;
  }

  #termOf(log: string, at: number): number {
    return this.#entries.all[log.charCodeAt(at)]!.term;
  }

  /** Checks the changed member against the others and the history. Returns the new history. */
  #checkInvariants(
    world: World,
    n: number,
    before: View,
    restarted: boolean,
    read: number,
    reads: Step["reads"],
  ): number {
    const views = this.#viewsOf(world);
    const now = views[n]!;
    const id = n + 1;
    let { led, committed, committedIn, states, readBounds: floors } = this.#pasts.all[world[PAST]!]!;
    /** The entries of a log from index 2 on. Those below its base are committed, and the state machine has them. */
    const whole = (base: number, log: string): string =>
      base === 0 ? "" : `${committed.slice(0, base - 1).padEnd(base - 1, "\0")}${log}`;
    const mine = whole(now.base, now.log);
    if (now.log !== before.log) {
      for (const other of views) {
        const theirs = whole(other.base, other.log);
        let i = Math.min(mine.length, theirs.length);
        while (i > 0 && this.#termOf(mine, i - 1) !== this.#termOf(theirs, i - 1)) i--;
        if (mine.slice(0, i) !== theirs.slice(0, i)) throw new Error(`O2: two logs agree at ${i + 1}, but not before`);
      }
    }
    if (now.leads && !(before.leads && before.term === now.term)) {
      if (led & (1 << now.term)) throw new Error(`O1: term ${now.term} gets a second leader`);
      if (!now.voted) throw new Error(`O6: n${id} leads term ${now.term} on a vote in memory`);
      led |= 1 << now.term;
      for (let i = 0; i < committed.length; i++) {
        if (committedIn.charCodeAt(i) < now.term && mine[i] !== committed[i])
          throw new Error(`O3: n${id} leads term ${now.term} without the committed entry ${i + 2}`);
      }
    }
    if (now.commit < before.commit && !restarted) throw new Error(`O7: n${id} takes back its commit index`);
    const known = mine.slice(0, Math.max(0, now.commit - 1));
    if (!committed.startsWith(known) && !known.startsWith(committed))
      throw new Error(`O4: n${id} commits another history up to ${now.commit}`);
    const kept = ({ diskBase, disk }: View): number => {
      const log = whole(diskBase, disk);
      let i = 0;
      while (i < committed.length && log[i] === committed[i]) i++;
      return i;
    };
    if (now.disk !== before.disk && kept(now) < kept(before))
      throw new Error(`O7: n${id} removes a committed entry from its disk`);
    if (known.length > committed.length) {
      committedIn += String.fromCharCode(now.term).repeat(known.length - committed.length);
      committed = known;
      // The configuration may have changed in the same step, before or after the entry was committed.
      const holds = (voter: MemberId): boolean => kept(views[Number(voter) - 1]!) === committed.length;
      const isDurable = ({ conf }: View): boolean =>
        [conf.voters, conf.votersOutgoing].every(
          (half) => half.length === 0 || half.filter(holds).length >= majority(half.length),
        );
      if (!isDurable(before) && !isDurable(now))
        throw new Error(`O5: entry ${now.commit} is committed, and no quorum has it on disk`);
    }
    if (now.applied > 1 && now.applied !== before.applied) {
      const state = states[now.applied];
      if (state === undefined) {
        const longer = [...states];
        longer[now.applied] = now.state;
        states = longer;
      } else if (state !== now.state) throw new Error(`O13: n${id} has another state at ${now.applied}`);
    }
    if (read > 0) floors = [...floors, Math.max(...views.map(({ commit }) => commit))];
    for (const { ref, index } of reads) {
      if (index < floors[ref - 1]!)
        throw new Error(`O9: a read is served at ${index}, and ${floors[ref - 1]} was committed before it`);
    }
    const past = this.#pasts.all[world[PAST]!]!;
    const isSame =
      led === past.led && committed === past.committed && states === past.states && floors === past.readBounds;
    return isSame ? world[PAST]! : this.#past({ led, committed, committedIn, states, readBounds: floors });
  }

  describe(world: World, event: number): string {
    const kind = KINDS[event % 16]!;
    const n = (event >> 4) % 8;
    const arg = event >> 7;
    if (kind === "cut") {
      const side = Array.from({ length: this.#count }, (_, i) => i + 1).filter((id) => arg & bitOf(id));
      return arg === 0 ? "the partition heals" : `a partition separates n${side.join(" and n")}`;
    }
    const arrives = kind === "receive" || kind === "duplicate";
    const letter = arrives || (kind === "delay" && arg > 0) ? this.#letterAt(world, arg) : undefined;
    if (kind === "delay") {
      const what = letter === undefined ? "its write" : `from n${letter.from}: ${printMessage(letter.packet.message)}`;
      return `n${n + 1} later ${what}`;
    }
    const what =
      letter === undefined
        ? `${kind}${arg === 0 ? "" : ` ${arg}`}`
        : `${kind}s from n${letter.from}: ${letter.ended ? "the snapshot has arrived" : printMessage(letter.packet.message)}`;
    const step = this.#step(world, n, event % 16, arrives ? numberOf(world[arg]!) : arg);
    if (step.broken !== undefined) return `n${n + 1} ${what} => ${step.broken}`;
    const { node } = this.#members.all[step.next]!;
    const view = this.#viewOf[step.next]!;
    const { role } = node.raft.status();
    const terms = [...view.log].map((_, i) => this.#termOf(view.log, i));
    return `n${n + 1} ${what} => ${role} of ${view.term}, log ${terms.join(" ")}, commit ${view.commit}${view.writes > 0 ? ", writing" : ""}`;
  }
}
