/**
 * Model checking of bootstrap: a member that has lost its data stays out, and a cluster bootstraps only once. Members
 * start with empty directories, query each other, are killed, lose their data, and are replaced. A new member's
 * decision and what members remember of each other are real code. The directories, the connections, and a log of
 * changes that needs a quorum are modelled.
 */
import { createHmac } from "node:crypto";
import { type ErrorCode, StoreError } from "../../src/base/errors.ts";
import { type ClusterId, type MemberId, memberId, NO_CLUSTER } from "../../src/base/ids.ts";
import type { Member } from "../../src/protocol/key-value.ts";
import { FirstStart, type FirstStartStep } from "../../src/raft-host/bootstrap/check-rules.ts";
import {
  decodeHello,
  encodeHello,
  type Hello,
  isNewlySeen,
  mayServeUnconfirmed,
} from "../../src/raft-host/bootstrap/hello.ts";
import {
  findSelfIn,
  type InitialState,
  initialStateOf,
  joinState,
} from "../../src/raft-host/bootstrap/initial-state.ts";
import { type Live, Part, print, whenKnown } from "./parts.ts";
import { type Model, Numbered, type World } from "./search.ts";

// -- a member without data ---------------------------------------------------------------------------------------------

type ToStart =
  | { readonly kind: "start"; readonly name: string; readonly initial: InitialState }
  | { readonly kind: "heard"; readonly peer: MemberId; readonly hello: Hello }
  | { readonly kind: "connected"; readonly peer: MemberId }
  | { readonly kind: "refused"; readonly url: string; readonly code: ErrorCode }
  | { readonly kind: "told"; readonly clusterId: ClusterId; readonly members: readonly Member[] }
  | { readonly kind: "onMemberListError" | "recheck" | "skipWait" };

interface FromStart {
  readonly step: FirstStartStep;
  readonly mayBegin: boolean;
}

const printed = new WeakMap<object, string>();

/** For values that never change. The search asks for the same few a million times. */
function printOnce(value: object): string {
  if (!printed.has(value)) printed.set(value, print(value));
  return printed.get(value)!;
}

function nameOf(input: ToStart): string {
  switch (input.kind) {
    case "heard":
      return `${input.peer} says ${printOnce(input.hello.seenMembers)}`;
    case "connected":
      return `${input.peer}`;
    case "refused":
      return input.code + input.url;
    case "told":
      return `${input.clusterId} ${printOnce(input.members)}`;
    default:
      return input.kind;
  }
}

class LiveStart implements Live<ToStart, FromStart> {
  #start!: FirstStart;

  take(input: ToStart): FromStart {
    const step = this.#take(input);
    return { step, mayBegin: this.#start.mayStart };
  }

  #take(input: ToStart): FirstStartStep {
    switch (input.kind) {
      case "start":
        this.#start = new FirstStart(input.name, urlOf(NAMES.indexOf(input.name)), input.initial);
        return { kind: "wait" };
      case "heard":
        this.#start.onHello(input.peer, input.hello);
        return { kind: "wait" };
      case "connected":
        return this.#start.connected(input.peer);
      case "refused":
        return this.#start.onRejected(input.url, new StoreError(input.code));
      case "told":
        return this.#start.onMemberList(input.clusterId, input.members);
      case "onMemberListError":
        return this.#start.onMemberListError(new StoreError("UNAVAILABLE"));
      case "recheck":
      case "skipWait":
        return this.#start[input.kind]();
    }
  }

  state(): string {
    return print(this.#start);
  }
}

// -- a machine on which a member runs ------------------------------------------------------------------------------------

/** The data of a member. */
interface Directory {
  readonly id: MemberId;
  readonly clusterId: ClusterId;
  /** Counts the directories of this machine. */
  readonly life: number;
  /** How many log entries it has. -1 for a joining member, which does not even have the initial configuration. */
  readonly has: number;
  readonly members: readonly Member[];
  readonly seenMembers: readonly MemberId[];
  /** The directories of the members that it has been connected to. */
  readonly met: readonly string[];
}

interface Check {
  readonly initial: InitialState;
  /** The state of the `FirstStart`. */
  readonly state: number;
  /** The machine that is asked for the list of members. */
  readonly asks: number | undefined;
  /** A member with data has seen an earlier directory of this machine, and has been connected. */
  readonly isWarned: boolean;
}

interface Machine {
  /** "checks": queries its peers. "begins": may create its directory. */
  readonly phase: "off" | "checks" | "begins" | "runs";
  readonly lives: number;
  readonly directory: Directory | undefined;
  readonly check: Check | undefined;
}

/** A unique name for each machine state. The state of the `FirstStart` determines its initial state. */
function nameOfMachine({ phase, lives, directory, check }: Machine): string {
  const name = check === undefined ? "" : `${check.state} ${check.asks} ${check.isWarned}`;
  if (directory === undefined) return `${phase} ${lives} ${name}`;
  const { id, clusterId, life, has, members, seenMembers, met } = directory;
  return `${phase} ${lives} ${id} ${clusterId} ${life} ${has} ${seenMembers} ${met} ${has < 0 ? printOnce(members) : ""}`;
}

const OFF: Machine = { phase: "off", lives: 0, directory: undefined, check: undefined };

/** One entry of the log. */
interface Entry {
  readonly members: readonly Member[];
  readonly removed: readonly MemberId[];
}

// -- the search --------------------------------------------------------------------------------------------------------

export interface Options {
  /** The number of initial members. */
  readonly founders: number;
  /** Another machine can join the cluster. */
  readonly joins?: boolean;
  /** It has joined already. Either all members run, or only this one, and the founders have lost their data. */
  readonly isGrown?: "whole" | "alone";
  /**
   * Members that never had data need not wait for the others (`skipWaitForPeers`). That is safe only if the missing
   * ones are permanently lost: with three founders, the search finds a member that was just late, then loses its data,
   * and bootstraps again.
   */
  readonly skipsWait?: boolean;
  readonly budget: Budget;
}

/** How often each event may happen, on all machines together. */
export interface Budget {
  readonly kill?: number;
  /** A member is killed, and its directory is gone. */
  readonly lose?: number;
  /** A connection closes when only one side has completed the handshake. */
  readonly cut?: number;
  readonly write?: number;
  readonly remove?: number;
  readonly add?: number;
}

const KINDS = ["kill", "lose", "cut", "write", "remove", "add"] as const;
const [KILL, LOSE, CUT, WRITE, REMOVE, ADD] = KINDS.keys();
/** The events without a budget. */
const [START, CONNECT, RESPOND, CREATE, CATCH_UP, PUBLISH, REMIND, SKIP] = [6, 7, 8, 9, 10, 11, 12, 13] as const;

const NAMES = ["A", "B", "C", "D"];
const URLS = NAMES.map((name) => `ws://${name}:7401`);
const urlOf = (machine: number): string => URLS[machine]!;
const machineAt = (urls: readonly string[]): number => NAMES.findIndex((_, i) => urls.includes(urlOf(i)));

/** The initial state of a founder. `life` seeds its random numbers. */
function founding(founders: number, machine: number, life: number): InitialState {
  const members = NAMES.slice(0, founders).map((name, i) => ({ name, peerUrl: urlOf(i) }));
  const bootstrap = { kind: "static", clusterToken: "small", members } as const;
  const world = {
    hmac: (key: Uint8Array, data: Uint8Array) => new Uint8Array(createHmac("sha256", key).update(data).digest()),
    random: { next: () => 0, bytes: (length: number) => new Uint8Array(length).fill(life + 1) },
  };
  return initialStateOf(world, { name: NAMES[machine]!, bootstrap }, urlOf(machine));
}

const PAIRS = [
  [0, 1],
  [0, 2],
  [1, 2],
] as const;

/** The layout of a world. */
const [LOG, USED, LINKS, MACHINES] = [0, 1, 2, 3];

/** Three founders bootstrap, and D joins them. */
const GROWN: readonly (readonly [kind: number, machine: number, argument?: number])[] = [
  ...[0, 1, 2].map((i) => [START, i] as const),
  ...PAIRS.map(([i, j]) => [CONNECT, i, j * 4] as const),
  ...[0, 1, 2].map((i) => [CREATE, i] as const),
  ...PAIRS.map(([i, j]) => [CONNECT, i, j * 4] as const),
  ...[[ADD!, 0, 3] as const, [START, 3, 0] as const],
  ...[0, 1, 2].map((j) => [CONNECT, 3, j * 4] as const),
  [CREATE, 3],
  ...[0, 1, 2].map((j) => [CONNECT, 3, j * 4] as const),
  ...[[CATCH_UP, 3, 0] as const, [PUBLISH, 0, 3] as const],
];

export class FirstStartModel implements Model {
  start: World;
  readonly #options: Options;
  readonly #machines = new Numbered<Machine>();
  readonly #logs = new Numbered<readonly Entry[]>();
  /** By the members that the sender has seen, or `undefined` if it has no data. */
  readonly #hellos = new Map<string | undefined, Hello>();
  readonly #foundings = new Numbered<InitialState>();
  /** The log after a commit, by the log before it and the change. */
  readonly #commits = new Numbered<number>();
  readonly #starts = new Part(() => new LiveStart());

  constructor(options: Options) {
    this.#options = options;
    const log = this.#log([{ members: founding(options.founders, 0, 0).members, removed: [] }]);
    const count = options.founders + (options.joins === true ? 1 : 0);
    this.start = [log, 0, 0, ...Array.from({ length: count }, () => this.#machine(OFF))];
  }

  async begin(): Promise<this> {
    const { isGrown } = this.#options;
    if (isGrown === undefined) return this;
    const losses = isGrown === "alone" ? [0, 1, 2].map((i) => [LOSE!, i] as const) : [];
    for (const [kind, machine, argument = 0] of [...GROWN, ...losses]) {
      const next = await this.after(this.start, eventOf(kind, machine, argument));
      if (next === undefined)
        throw new Error(`nothing happens: ${this.describe(this.start, eventOf(kind, machine, argument))}`);
      this.start = next;
    }
    this.start = this.start.with(USED, losses.length << (3 * LOSE!));
    return this;
  }

  #machine(machine: Machine): number {
    return this.#machines.of(nameOfMachine(machine), () => machine);
  }

  #log(entries: readonly Entry[]): number {
    return this.#logs.of(print(entries), () => entries);
  }

  #all(world: World): readonly Machine[] {
    return world.slice(MACHINES).map((number) => this.#machines.all[number]!);
  }

  events(world: World): number[] {
    const all = this.#all(world);
    const log = this.#logs.all[world[LOG]!]!;
    const events: number[] = [];
    const add = (kind: number, i: number, argument = 0): void => {
      if (kind >= KINDS.length || this.#has(world, kind)) events.push(eventOf(kind, i, argument));
    };
    for (const [i, { phase, lives, directory, check }] of all.entries()) {
      if (phase === "off") {
        if (directory !== undefined || i < this.#options.founders) add(START, i);
        // A joining member asks any running member for its place.
        else for (const [j, other] of all.entries()) if (other.phase === "runs") add(START, i, j);
        if (directory !== undefined) add(LOSE!, i);
        continue;
      }
      add(KILL!, i);
      if (directory !== undefined) add(LOSE!, i);
      if (phase === "begins") add(CREATE, i);
      if (phase === "checks") {
        add(REMIND, i);
        if (this.#options.skipsWait === true && lives === 0) add(SKIP, i);
        if (check!.asks !== undefined) for (const isConfirmed of [0, 1]) add(RESPOND, i, isConfirmed);
      }
      for (const [j, other] of all.entries()) {
        if (j === i || other.phase === "off" || isLinked(world, i, j)) continue;
        for (let how = 0; how < 3; how++) if (how === 0 || this.#has(world, CUT!)) add(CONNECT, i, j * 4 + how);
      }
      if (phase !== "runs") continue;
      for (const [j, other] of all.entries())
        if (isLinked(world, i, j) && other.directory!.has > directory!.has) add(CATCH_UP, i, j);
      if (!this.#leads(world, all, i)) continue;
      add(WRITE!, i);
      const { members } = log[directory!.has]!;
      for (const member of members) {
        if (member.name === "" && all[machineAt(member.peerUrls)]?.directory?.id === member.id)
          add(PUBLISH, i, machineAt(member.peerUrls));
        if (members.length > 1) add(REMOVE!, i, machineAt(member.peerUrls));
      }
      for (const j of all.keys()) if (members.every(({ peerUrls }) => machineAt(peerUrls) !== j)) add(ADD!, i, j);
    }
    return events;
  }

  after(world: World, event: number): number[] | undefined | Promise<number[] | undefined> {
    return whenKnown(() => this.#after(world, event));
  }

  #after(before: World, event: number): number[] | undefined {
    const kind = event % 16;
    const i = (event >> 4) % 4;
    const argument = event >> 6;
    const world = [...before];
    const known = this.#all(world);
    const all = [...known];
    const machine = all[i]!;
    if (kind < KINDS.length) world[USED]! += 1 << (3 * kind);
    const { directory, check, lives } = machine;
    const name = NAMES[i]!;
    switch (kind) {
      case KILL:
      case LOSE:
        this.#unlink(world, i);
        all[i] = { phase: "off", lives, directory: kind === KILL ? directory : undefined, check: undefined };
        break;
      case START:
        if (directory !== undefined) all[i] = { ...machine, phase: "runs" };
        else this.#begin(world, all, i, argument);
        break;
      case CONNECT:
        this.#connect(world, all, i, argument >> 2, argument % 4);
        break;
      case REMIND:
        this.#toStart(world, all, i, { kind: "recheck" });
        break;
      case SKIP:
        this.#toStart(world, all, i, { kind: "skipWait" });
        break;
      case RESPOND:
        this.#answer(world, all, i, argument === 1);
        break;
      case CREATE: {
        if (check!.isWarned)
          throw new Error(`start-forgot: ${name} has lost its data, knows that, and starts without it`);
        const { memberId: id, clusterId, base, members } = check!.initial;
        const created = {
          id,
          clusterId,
          life: lives + 1,
          has: base.index === 0 ? -1 : 0,
          members,
          seenMembers: [],
          met: [],
        };
        all[i] = { phase: "runs", lives: lives + 1, directory: created, check: undefined };
        break;
      }
      case CATCH_UP:
        all[i] = { ...machine, directory: { ...directory!, has: all[argument]!.directory!.has } };
        break;
      default:
        this.#commit(world, all, i, kind, argument);
    }
    this.#stopRemoved(world, all);
    all.forEach((each, j) => {
      if (each !== known[j]) world[MACHINES + j] = this.#machine(each);
    });
    this.#judge(world, all);
    return world.every((part, at) => at === USED || part === before[at]) ? undefined : world;
  }

  /** Whether the event has budget left. */
  #has(world: World, kind: number): boolean {
    return this.#used(world, kind) < (this.#options.budget[KINDS[kind]!] ?? 0);
  }

  #used(world: World, kind: number): number {
    return (world[USED]! >> (3 * kind)) & 7;
  }

  #unlink(world: number[], i: number): void {
    for (let j = 0; j < 4; j++) world[LINKS]! &= ~linkOf(i, j);
  }

  #entry(world: World, { has }: Directory): Entry | undefined {
    return this.#logs.all[world[LOG]!]![has];
  }

  #membersOf(world: World, directory: Directory): readonly Member[] {
    return this.#entry(world, directory)?.members ?? directory.members;
  }

  // -- first starts --------------------------------------------------------------------------------------------------

  #begin(world: World, all: Machine[], i: number, asks: number): void {
    if (i < this.#options.founders) {
      const { lives } = all[i]!;
      this.#check(
        all,
        i,
        this.#foundings.get(`${i} ${lives}`, () => founding(this.#options.founders, i, lives)),
      );
      return;
    }
    const asked = all[asks]!.directory!;
    const { clusterId } = asked;
    const members = this.#membersOf(world, asked);
    try {
      const { id } = findSelfIn(NAMES[i]!, urlOf(i), members);
      this.#check(all, i, joinState({ id, clusterId, members }));
    } catch (error) {
      if (!StoreError.is(error)) throw error;
    }
  }

  #check(all: Machine[], i: number, initial: InitialState): void {
    const { lives } = all[i]!;
    const name = `${i} ${printOnce(initial)}`;
    const { next: state } = this.#starts.step(0, name, () => ({ kind: "start", name: NAMES[i]!, initial }));
    const phase = initial.peersToCheck.length === 0 ? "begins" : "checks";
    all[i] = { phase, lives, directory: undefined, check: { initial, state, asks: undefined, isWarned: false } };
  }

  #toStart(world: World, all: Machine[], i: number, input: ToStart): void {
    const machine = all[i]!;
    const { phase, check, lives } = machine;
    if (check === undefined) return;
    const { next: state, out } = this.#starts.step(check.state, nameOf(input), () => input);
    const { step, mayBegin } = out;
    let asks = input.kind === "told" || input.kind === "onMemberListError" ? undefined : check.asks;
    if (step.kind === "query") asks = machineAt([step.url]);
    const hasDecided = mayBegin && (phase === "begins" || step.kind === "begin");
    const next = hasDecided ? "begins" : "checks";
    // Most inputs change nothing, and a new object would have to be interned.
    if (next !== phase || state !== check.state || asks !== check.asks)
      all[i] = { ...machine, phase: next, check: { ...check, state, asks } };
    if (step.kind === "checkAgain" && !hasDecided) this.#check(all, i, step.initial);
    if (step.kind !== "fail") return;
    const { removed } = this.#logs.all[world[LOG]!]!.at(-1)!;
    if (lives === 0 && !removed.includes(check.initial.memberId))
      throw new Error(`start-rejected: ${NAMES[i]} has never had data, but fails with: ${step.error.message}`);
    all[i] = { ...OFF, lives };
  }

  #answer(world: World, all: Machine[], i: number, isConfirmed: boolean): void {
    const asked = all[all[i]!.check!.asks!];
    let members: readonly Member[] | undefined;
    if (asked?.phase === "runs") {
      const latest = this.#logs.all[world[LOG]!]!.at(-1)!.members;
      const j = all.indexOf(asked);
      const hasLeader = all.some((_, l) => (l === j || isLinked(world, l, j)) && this.#leads(world, all, l));
      const own = this.#membersOf(world, asked.directory!);
      if (isConfirmed && hasLeader) members = latest;
      else if (!isConfirmed && mayServeUnconfirmed(own)) members = own;
    }
    const clusterId = asked?.directory?.clusterId;
    if (members === undefined) this.#toStart(world, all, i, { kind: "onMemberListError" });
    else this.#toStart(world, all, i, { kind: "told", clusterId: clusterId!, members });
  }

  // -- connections ---------------------------------------------------------------------------------------------------

  /** Member i dials member j. `how`: 0 both complete the handshake, 1 only i does, 2 only j does. */
  #connect(world: number[], all: Machine[], i: number, j: number, how: number): void {
    const [from, to] = [this.#identityOf(all[i]!), this.#identityOf(all[j]!)];
    const target = this.#peersOf(world, all[i]!).find(({ urls }) => urls.includes(urlOf(j)));
    if (target === undefined) return;
    const code = this.#rejectionOf(world, all, i, j, target.id);
    if (code !== undefined) {
      this.#toStart(world, all, i, { kind: "refused", url: urlOf(j), code });
      return;
    }
    const hellos = [this.#helloOf(all[i]!), this.#helloOf(all[j]!)] as const;
    this.#hear(world, all, i, to.id, j, hellos[1]);
    this.#hear(world, all, j, from.id, i, hellos[0]);
    if (how !== 2) this.#connected(world, all, i, to.id, all[j]!.directory);
    if (how !== 1) this.#connected(world, all, j, from.id, all[i]!.directory);
    if (how !== 0 || all[i]!.directory === undefined || all[j]!.directory === undefined) return;
    for (const [here, there] of [
      [i, j],
      [j, i],
    ] as const) {
      const mine = all[here]!.directory!;
      const { id, life } = all[there]!.directory!;
      const met = `${id} ${life}`;
      if (mine.met.some((each) => each !== met && each.startsWith(`${id} `)))
        throw new Error(
          `start-forgot: ${NAMES[there]} has lost its data, and ${NAMES[here]} takes it for the same member`,
        );
      if (!mine.met.includes(met))
        all[here] = { ...all[here]!, directory: { ...mine, met: [...mine.met, met].sort() } };
    }
    world[LINKS]! |= linkOf(i, j);
  }

  /** The error with which member j rejects member i, which expects to reach `target`. */
  #rejectionOf(world: World, all: Machine[], i: number, j: number, target: MemberId): ErrorCode | undefined {
    const [from, to] = [this.#identityOf(all[i]!), this.#identityOf(all[j]!)];
    if (from.clusterId !== to.clusterId) return "CLUSTER_MISMATCH";
    if (target !== to.id) return "MEMBER_MISMATCH";
    if (this.#peersOf(world, all[j]!).some(({ id }) => id === from.id)) return undefined;
    const { directory } = all[j]!;
    // A member without data accepts every member that has data (`onUnknown` in BootstrapCheck).
    if (directory === undefined) return all[i]!.directory === undefined ? "MEMBER_NOT_FOUND" : undefined;
    if (this.#entry(world, directory)?.removed.includes(from.id) !== true) return "MEMBER_NOT_FOUND";
    // A removed member receives the hello, and then learns that it was removed.
    this.#hear(world, all, i, to.id, j);
    if (all[i]!.phase === "runs") all[i] = { ...all[i]!, phase: "off" };
    return "MEMBER_REMOVED";
  }

  #connected(world: World, all: Machine[], i: number, peer: MemberId, its: Directory | undefined): void {
    this.#toStart(world, all, i, { kind: "connected", peer });
    const { check } = all[i]!;
    if (check !== undefined && its?.met.some((met) => met.startsWith(`${check.initial.memberId} `)) === true)
      all[i] = { ...all[i]!, check: { ...check, isWarned: true } };
  }

  #identityOf({ directory, check }: Machine): { readonly id: MemberId; readonly clusterId: ClusterId } {
    return directory ?? { id: check!.initial.memberId, clusterId: check!.initial.clusterId };
  }

  #peersOf(world: World, { directory, check }: Machine): InitialState["peersToCheck"] {
    if (directory === undefined) return check!.initial.peersToCheck;
    return this.#membersOf(world, directory).map(({ id, peerUrls: urls }) => ({ id, urls }));
  }

  /** The member's hello, as its peer decodes it. */
  #helloOf({ directory }: Machine): Hello {
    const key = directory && printOnce(directory.seenMembers);
    let hello = this.#hellos.get(key);
    if (hello === undefined) {
      const seenMembers = directory?.seenMembers ?? [];
      hello = decodeHello(encodeHello({ holdsData: directory !== undefined, seenMembers, clusterId: NO_CLUSTER }));
      this.#hellos.set(key, hello);
    }
    return hello;
  }

  /** Member i receives what member j remembers. */
  #hear(
    world: World,
    all: Machine[],
    i: number,
    peer: MemberId,
    j: number,
    hello: Hello = this.#helloOf(all[j]!),
  ): void {
    const { directory } = all[i]!;
    if (directory === undefined) this.#toStart(world, all, i, { kind: "heard", peer, hello });
    else if (isNewlySeen(new Set(directory.seenMembers), peer, hello)) {
      const seenMembers = [...directory.seenMembers, peer].sort();
      all[i] = { ...all[i]!, directory: { ...directory, seenMembers } };
    }
  }

  // -- the log -------------------------------------------------------------------------------------------------------

  /** Whether the member has a quorum whose logs are no longer than its own. */
  #leads(world: World, all: readonly Machine[], i: number): boolean {
    return this.#quorum(world, all, i) !== undefined;
  }

  #quorum(world: World, all: readonly Machine[], i: number): readonly number[] | undefined {
    const { phase, directory } = all[i]!;
    if (phase !== "runs" || directory!.has < 0) return undefined;
    const voters = this.#entry(world, directory!)!.members;
    const votes: number[] = [];
    for (let j = 0; j < all.length; j++) {
      const { phase: its, directory: other } = all[j]!;
      if (its !== "runs" || other!.has > directory!.has || (j !== i && !isLinked(world, i, j))) continue;
      if (voters.some(({ id }) => id === other!.id)) votes.push(j);
    }
    return votes.includes(i) && 2 * votes.length > voters.length ? votes : undefined;
  }

  #commit(world: number[], all: Machine[], leader: number, kind: number, about: number): void {
    const log = this.#logs.all[world[LOG]!]!;
    for (const j of this.#quorum(world, all, leader)!)
      all[j] = { ...all[j]!, directory: { ...all[j]!.directory!, has: log.length } };
    world[LOG] = this.#commits.get(`${world[LOG]} ${kind} ${about}`, () => this.#append(log, kind, about));
  }

  #append(log: readonly Entry[], kind: number, about: number): number {
    let { members, removed } = log.at(-1)!;
    const isAbout = ({ peerUrls }: Member): boolean => machineAt(peerUrls) === about;
    if (kind === PUBLISH) members = members.map((each) => (isAbout(each) ? { ...each, name: NAMES[about]! } : each));
    else if (kind === REMOVE) {
      removed = [...removed, members.find(isAbout)!.id];
      members = members.filter((each) => !isAbout(each));
    } else if (kind === ADD) {
      const id = memberId(100 + log.length);
      members = [...members, { id, name: "", peerUrls: [urlOf(about)], clientUrls: [], isLearner: false }];
    }
    return this.#log([...log, { members, removed }]);
  }

  /** A removed member stops once it learns of its removal. */
  #stopRemoved(world: number[], all: Machine[]): void {
    for (const [i, { phase, directory }] of all.entries()) {
      if (phase !== "runs" || this.#entry(world, directory!)?.removed.includes(directory!.id) !== true) continue;
      this.#unlink(world, i);
      all[i] = { ...all[i]!, phase: "off" };
    }
  }

  #judge(world: World, all: readonly Machine[]): void {
    // If a quorum has lost its data, committed entries may be gone.
    if (2 * this.#used(world, LOSE!) >= all.length) return;
    const last = this.#logs.all[world[LOG]!]!.length - 1;
    for (const [i, { directory }] of all.entries()) {
      if (directory === undefined || directory.has === last || !this.#leads(world, all, i)) continue;
      throw new Error(`start-lost: ${NAMES[i]} leads a quorum that lacks what was committed`);
    }
  }

  describe(world: World, event: number): string {
    const kind = event % 16;
    const name = NAMES[(event >> 4) % 4]!;
    const argument = event >> 6;
    const { directory, check } = this.#all(world)[(event >> 4) % 4]!;
    switch (kind) {
      case KILL:
        return `${name} is killed`;
      case LOSE:
        return `${name} loses its data`;
      case START:
        return `${name} starts ${directory === undefined ? "without data" : "again"}`;
      case CONNECT: {
        const how = ["", ", and only the first one notices", ", and only the second one notices"][argument % 4];
        return `${name} connects to ${NAMES[argument >> 2]}${how}`;
      }
      case RESPOND:
        return `${NAMES[check!.asks!]} responds to ${name} ${argument === 1 ? "after a read" : "without a quorum"}`;
      case CREATE:
        return `${name} creates its directory`;
      case CATCH_UP:
        return `${name} gets the log of ${NAMES[argument]}`;
      case REMIND:
        return `${name} still waits`;
      case SKIP:
        return `${name} waits no longer`;
      case PUBLISH:
        return `${name} leads, and ${NAMES[argument]} publishes its name`;
      case WRITE:
        return `${name} leads, and commits a write`;
      default:
        return `${name} leads, and ${NAMES[argument]} is ${kind === ADD ? "added" : "removed"}`;
    }
  }
}

const eventOf = (kind: number, machine: number, argument: number): number => argument * 64 + machine * 16 + kind;
const linkOf = (i: number, j: number): number => 1 << (Math.min(i, j) * 4 + Math.max(i, j));
const isLinked = (world: World, i: number, j: number): boolean => (world[LINKS]! & linkOf(i, j)) !== 0;
