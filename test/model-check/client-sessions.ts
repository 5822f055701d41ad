/**
 * Model checking of exactly-once writes (client sessions, thesis 6.3). A client writes through two members. The client,
 * the proposal table and the state machine are real code. The log, the leader and the messages between members are
 * modelled.
 */

import { createHash } from "node:crypto";
import { onceAborted } from "../../src/base/abort.ts";
import { StoreError } from "../../src/base/errors.ts";
import { clusterId, logIndex, memberId, revision, term } from "../../src/base/ids.ts";
import { Client } from "../../src/client/client.ts";
import type { CallOptions, OperationId } from "../../src/protocol/channel.ts";
import type { PutRequest, Request } from "../../src/protocol/requests.ts";
import type { Response, ResultOf } from "../../src/protocol/responses.ts";
import { type Proposal, Proposals } from "../../src/raft-host/proposals.ts";
import type { Command, Envelope } from "../../src/state-machine/command.ts";
import { decodeEntry, encodeEnvelope, prepareEnvelope } from "../../src/state-machine/entry-codec.ts";
import type { Applied, StateMachine } from "../../src/state-machine/state-machine.ts";
import { VirtualClock } from "../../src/testing/virtual-clock.ts";
import type { ClientChannel } from "../../src/transport/channel/client-channel.ts";
import { bytes, envelopeOf, MemoryState, openMachine, text } from "../support/state.ts";
import { type Entry, Logs } from "./log.ts";
import { type Live, Part, print, whenKnown } from "./parts.ts";
import { type Model, Numbered, type World } from "./search.ts";

type Reply = Applied | StoreError;

// -- the client ------------------------------------------------------------------------------------------------------

/** An attempt that the client has sent. `call` is the number of the write, or 0 for the registration. */
interface Attempt {
  readonly call: number;
  readonly member: number;
  readonly request: Request;
  readonly operation: OperationId | undefined;
}

type ToClient =
  | { readonly kind: "write"; readonly call: number }
  | { readonly kind: "giveUp"; readonly call: number }
  | { readonly kind: "answer"; readonly call: number; readonly reply: Reply };

type CallOutcome = "ok" | StoreError["outcome"];

interface FromClient {
  readonly sent: readonly Attempt[];
  readonly ended: readonly { readonly call: number; readonly told: CallOutcome }[];
}

/** The client's maximum backoff before a retry. */
const MAX_BACKOFF_MS = 1_000;

class LiveClient implements Live<ToClient, FromClient> {
  readonly #clock = new VirtualClock();
  #client!: Client;
  /** The state of the calls in flight is hidden in closures, so record their inputs. */
  #history: string[] = [];
  readonly #waiting = new Map<number, (reply: Reply) => void>();
  readonly #given = new Map<number, AbortController>();
  #sent: Attempt[] = [];
  #ended: { call: number; told: CallOutcome }[] = [];

  async open(): Promise<this> {
    this.#client = await Client.open({
      clock: this.#clock,
      random: { next: () => 0, bytes: (length) => new Uint8Array(length) },
      endpoints: ["1", "2"],
      dial: async (endpoint) => this.#channel(Number(endpoint)),
      timeoutMs: 1e9,
      preferLeader: false,
    });
    return this;
  }

  async take(input: ToClient): Promise<FromClient> {
    this.#sent = [];
    this.#ended = [];
    const { call } = input;
    if (input.kind === "write") void this.#write(call);
    else if (input.kind === "giveUp") this.#given.get(call)!.abort();
    else {
      const reply = this.#waiting.get(call)!;
      this.#waiting.delete(call);
      reply(input.reply);
    }
    do await new Promise(setImmediate);
    while ((this.#clock.nextTime() ?? Infinity) < this.#clock.now() + MAX_BACKOFF_MS && this.#clock.runNext());
    this.#history = this.#given.size === 0 ? [] : [...this.#history, nameOf(input)];
    return { sent: this.#sent, ended: this.#ended };
  }

  state(): string {
    return `${this.#history.join()} ${print(this.#client, ["_metrics", "_clock", "clock"])}`;
  }

  async #write(call: number): Promise<void> {
    const abort = new AbortController();
    this.#given.set(call, abort);
    const told = await this.#client.put(`w${call}`, "", { signal: abort.signal }).then(
      (): CallOutcome => "ok",
      (error): CallOutcome => (error as StoreError).outcome,
    );
    this.#given.delete(call);
    this.#ended.push({ call, told });
  }

  #channel(member: number): ClientChannel {
    return {
      clusterId: HEADER.clusterId,
      memberId: memberId(member),
      leader: { term: 1, member: memberId(1) },
      onLeader: undefined,
      suspect: () => {},
      retire: () => {},
      closed: new Promise(() => {}),
      close: () => {},
      watch: () => {
        throw new Error("nobody watches");
      },
      call: <Q extends Request>(request: Q, { operation, signal }: CallOptions) => {
        const call = request.kind === "put" ? Number(text(request.key).slice(1)) : 0;
        this.#sent.push({ call, member, request, operation: idOf(operation) });
        return new Promise<Response<ResultOf<Q>>>((resolve, reject) => {
          this.#waiting.set(call, (reply) => {
            if (reply instanceof StoreError) reject(reply);
            else if (!reply.outcome.ok) reject(reply.outcome.error);
            else resolve({ header: HEADER, result: reply.outcome.result } as Response<ResultOf<Q>>);
          });
          const gone = (): void => reject(new StoreError("CANCELLED", { outcome: "unknown" }));
          onceAborted(signal, gone);
        });
      },
    };
  }
}

/** Without the client's own fields, which change. */
function idOf(operation: OperationId | undefined): OperationId | undefined {
  if (operation === undefined) return undefined;
  const { clientId, sequence, lowestUnacknowledged } = operation;
  return { clientId, sequence, lowestUnacknowledged };
}

const LOST = new StoreError("CONNECTION_LOST", { outcome: "unknown" });
const HEADER = { clusterId: clusterId(1n), memberId: memberId(1), revision: revision(1), raftTerm: term(1) };

const nameOf = (input: ToClient): string =>
  input.kind === "answer" ? `${input.call}: ${textOf(input.reply)}` : `${input.kind} ${input.call}`;

/** The part of a response that matters to the client. */
function textOf(reply: Reply): string {
  if (reply instanceof StoreError) return `${reply.code} ${reply.outcome}`;
  if (!reply.outcome.ok) return textOf(reply.outcome.error);
  const { result } = reply.outcome;
  return result.kind === "register" ? `client ${result.clientId}` : "ok";
}

// -- the callers that wait at a member ---------------------------------------------------------------------------------

/** Where a proposal goes: into the member's own log, to the leader of a term, or nowhere yet. */
type Route = { readonly index: number; readonly term: number } | { readonly forwardedIn: number };

type ToProposals =
  | { readonly kind: "offer"; readonly attempt: Attempt; readonly way: Route }
  | { readonly kind: "refused"; readonly ref: number }
  | { readonly kind: "offerAgain"; readonly way: Route }
  | { readonly kind: "applied"; readonly applied: Applied; readonly isNewTerm: boolean }
  | { readonly kind: "late" }
  | { readonly kind: "replaced"; readonly index: number; readonly term: number }
  | { readonly kind: "restart" };

interface FromProposals {
  /** The caller's number, if the input is an offer. */
  readonly caller: number;
  readonly offered: readonly { readonly ref: number; readonly data: Uint8Array }[];
  readonly ended: readonly { readonly caller: number; readonly end: Reply }[];
}

class LiveProposals implements Live<ToProposals, FromProposals> {
  readonly #member: number;
  #incarnation = 1;
  #proposals = new Proposals(1);
  #offered: { ref: number; data: Uint8Array }[] = [];
  #ended: { caller: number; end: Reply }[] = [];

  constructor(member: number) {
    this.#member = member;
  }

  async take(input: ToProposals): Promise<FromProposals> {
    this.#offered = [];
    this.#ended = [];
    const proposals = this.#proposals;
    let caller = 0;
    switch (input.kind) {
      case "offer":
        caller = this.#add(input.attempt, input.way);
        break;
      case "refused":
        proposals.dropped(input.ref, "noLeader");
        break;
      case "offerAgain":
        for (const [i, proposal] of proposals.takeParked().entries()) this.#handOver(proposal, input.way, i);
        break;
      case "applied":
        proposals.applied(input.applied);
        if (input.isNewTerm) proposals.newTermApplied(input.applied.term);
        break;
      case "late":
        proposals.expire(Infinity);
        break;
      case "replaced":
        proposals.replaced(logIndex(input.index), term(input.term));
        break;
      case "restart":
        this.#proposals = new Proposals(++this.#incarnation);
    }
    // Callers get their responses asynchronously.
    await new Promise(setImmediate);
    return { caller, offered: this.#offered, ended: this.#ended };
  }

  state(): string {
    return `${this.#incarnation} ${print(this.#proposals, ["failed"])}`;
  }

  #add({ request, operation }: Attempt, way: Route): number {
    const ref = this.#proposals.nextRef++;
    const command: Command =
      request.kind === "register" ? { kind: "clientRegister", id: ref * 10 + this.#member } : (request as Command);
    const sealed = prepareEnvelope({
      ...envelopeOf(command, ref),
      proposer: memberId(this.#member),
      incarnation: this.#incarnation,
      ...operation,
    });
    const reply = (end: Reply): void => void this.#ended.push({ caller: ref, end });
    this.#handOver(this.#proposals.add(sealed, 0, { resolve: reply, reject: reply as () => void }), way);
    return ref;
  }

  #handOver(proposal: Proposal, way: Route, after = 0): void {
    const { ref } = this.#proposals.proposeBatch([proposal], "index" in way ? undefined : term(way.forwardedIn));
    if ("index" in way) this.#proposals.appended(ref, { index: logIndex(way.index + after), term: term(way.term) });
    this.#offered.push({ ref, data: proposal.data });
  }
}

// -- the state of a member ---------------------------------------------------------------------------------------------

const FIRST: Entry = { term: 1, data: new Uint8Array() };

type ToMachine = Entry | "flush" | "restart";

/** The part of a state that the invariants need. */
interface View {
  readonly applied: number;
  /** The same on all members that have applied this entry. */
  readonly content: string;
  /** How often each write was applied. */
  readonly writes: readonly number[];
  readonly silent: readonly { readonly id: number; readonly lastSequence: number }[];
}

interface FromMachine {
  readonly applied: Applied | undefined;
  readonly view: View;
}

class LiveMachine implements Live<ToMachine, FromMachine> {
  #state = new MemoryState();
  #machine: StateMachine = openMachine(this.#state);
  /** What the last flush has saved. */
  #disk = { state: new MemoryState(), applied: 0 };
  readonly #writes: number;

  constructor(writes: number) {
    this.#writes = writes;
    this.take(FIRST);
    this.take("flush");
  }

  take(input: ToMachine): FromMachine {
    let applied: Applied | undefined;
    if (input === "flush") {
      this.#machine.save();
      this.#disk = { state: this.#state.copy(), applied: this.#machine.applied.index };
    } else if (input === "restart") {
      this.#state = this.#disk.state.copy();
      this.#machine = openMachine(this.#state, this.#disk.applied);
    } else {
      const index = logIndex(this.#machine.applied.index + 1);
      this.#machine.begin({ index, term: term(input.term), data: input.data, isAwaited: () => true });
      while (applied === undefined) applied = this.#machine.step(1_000);
    }
    const { clientSessions, stateHash } = this.#machine;
    const silent = clientSessions.idleSince(Infinity, 9);
    const content = `${stateHash} ${silent.map(({ id }) => print(clientSessions.record(id), ["client", "older", "newer"]))}`;
    return { applied, view: { applied: this.#machine.applied.index, content, writes: this.#count(), silent } };
  }

  state(): string {
    const sessions = print(this.#machine.clientSessions, COUNTS);
    return `${this.#machine.applied.index} ${this.#machine.stateHash} ${sessions} ${digest(this.#state)} ${this.#disk.applied} ${digest(this.#disk.state)}`;
  }

  #count(): number[] {
    return Array.from({ length: this.#writes }, (_, i) => {
      const found = this.#machine.rangeOne({ kind: "range", key: bytes(`w${i + 1}`) });
      return found?.kvs[0]?.version ?? 0;
    });
  }
}

/** Fields of the client sessions that do not affect future behaviour. */
const COUNTS = ["_store", "_hash", "_hits", "_registrations"];

function digest({ records }: MemoryState): string {
  const hash = createHash("sha1");
  for (const [key, value] of [...records].sort(([a], [b]) => (a < b ? -1 : 1))) hash.update(key).update(value);
  return hash.digest("base64");
}

// -- the cluster -------------------------------------------------------------------------------------------------------

/** How often each event may happen. Their consequences happen too, in any order. */
export interface Budget {
  /** The first leader. The client begins with member 1. */
  readonly leader: 1 | 2;
  /** The client begins its next write. */
  readonly writes: number;
  /** The client gives up a call. */
  readonly giveUp?: number;
  /** The client's process restarts. */
  readonly newClient?: number;
  /** An attempt loses its connection. */
  readonly cut?: number;
  /** A member's pending calls time out. */
  readonly late?: number;
  /** A member becomes the leader of the next term, with some of the entries that are not committed. */
  readonly elect?: number;
  /** The leader expires all client sessions. */
  readonly forget?: number;
  /** A member flushes its state. */
  readonly flush?: number;
  /** A follower restarts from its flushed state. */
  readonly restart?: number;
  /** A follower gets the leader's snapshot instead of the entries that it has not applied. */
  readonly snapshot?: number;
}

const KINDS = [
  "writes",
  "giveUp",
  "newClient",
  "cut",
  "late",
  "elect",
  "forget",
  "flush",
  "restart",
  "snapshot",
] as const;
type Kind = (typeof KINDS)[number];
const [WRITE, GIVE_UP, NEW_CLIENT, CUT, LATE, ELECT, FORGET, FLUSH, RESTART, SNAPSHOT] = [
  0, 1, 2, 3, 4, 5, 6, 7, 8, 9,
] as const;
/** The events without a budget. */
const [DELIVER, COMMIT, APPLY, LEARN] = [10, 11, 12, 13] as const;
const MEMBERS = [1, 2] as const;

/** A command in flight to a leader. */
interface Packet {
  readonly from: number;
  readonly to: number;
  readonly ref: number;
  readonly data: Uint8Array;
}

// The layout of a world. Each member has two numbers from `OF_MEMBERS` on. Then come the calls, and the packets.
const [USED, CLIENT, LOG, OUTCOMES, OF_MEMBERS] = [0, 1, 2, 3, 4];
const [MACHINE, CALLERS] = [0, 1];
const CALLS = OF_MEMBERS + 2 * MEMBERS.length;

const CALL_OUTCOMES: readonly CallOutcome[] = ["unknown", "ok", "rejected", "applied"];

export class ClientSessionsModel implements Model {
  readonly start: World;
  readonly #budget: Budget;
  readonly #packets: number;
  readonly #logs: Logs;
  readonly #client = new Part(() => new LiveClient().open());
  readonly #callers = MEMBERS.map((member) => new Part(() => new LiveProposals(member)));
  readonly #machine: Part<ToMachine, FromMachine>;
  readonly #views: View[];
  readonly #inFlight = new Numbered<Packet>();

  constructor(budget: Budget) {
    const { writes, leader } = budget;
    this.#budget = budget;
    this.#packets = CALLS + 1 + writes;
    this.#logs = new Logs(MEMBERS.length, leader, [FIRST.data]);
    this.#machine = new Part(() => new LiveMachine(writes));
    this.#views = [{ applied: 1, content: "", writes: new Array(writes).fill(0), silent: [] }];
    const start = new Array<number>(this.#packets).fill(0);
    start[LOG] = this.#logs.start;
    this.start = start;
  }

  async check(most: number): Promise<void> {
    for (const part of [this.#client, ...this.#callers, this.#machine]) await part.check(most);
  }

  events(world: World): readonly number[] {
    const events: number[] = [];
    const add = (kind: number, argument = 0): void => void events.push(kind + 16 * argument);
    const has = (kind: Kind): boolean => this.#has(world, kind);
    const log = world[LOG]!;
    const logs = this.#logs;
    const leader = logs.leader(log);
    const open = logs.open(log);
    const begun = used(world, WRITE);
    if (has("writes")) add(WRITE, begun + 1);
    for (let call = 1; call <= begun; call++) if (has("giveUp") && told(world, call) === 0) add(GIVE_UP, call);
    if (has("newClient") && world[CLIENT] !== 0) add(NEW_CLIENT);
    for (let call = 0; call <= begun; call++) if (has("cut") && world[CALLS + call] !== 0) add(CUT, call);
    for (const member of MEMBERS) {
      if (has("late")) add(LATE, member);
      if (has("elect"))
        for (let kept = member === leader ? open : 0; kept <= open; kept++) add(ELECT, 4 * kept + member);
      if (has("flush")) add(FLUSH, member);
      if (has("restart") && member !== leader) add(RESTART, member);
      if (has("snapshot") && this.#view(world, member).applied < this.#view(world, leader).applied)
        if (!logs.isBehind(log, member)) add(SNAPSHOT, member);
      if (logs.toApply(log, member, this.#view(world, member).applied) !== undefined) add(APPLY, member);
      if (logs.isBehind(log, member)) add(LEARN, member);
    }
    if (has("forget") && this.#view(world, leader).silent.length > 0) add(FORGET);
    if (open > 0) add(COMMIT);
    for (let i = this.#packets; i < world.length; i++)
      if (i === this.#packets || world[i] !== world[i - 1]) add(DELIVER, i - this.#packets);
    return events;
  }

  after(world: World, event: number): number[] | undefined | Promise<number[] | undefined> {
    return whenKnown(() => this.#after(world, event));
  }

  describe(world: World, event: number): string {
    const argument = event >>> 4;
    switch (event % 16) {
      case WRITE:
        return `the client starts write ${argument}`;
      case GIVE_UP:
        return `the client cancels write ${argument}`;
      case NEW_CLIENT:
        return "the client's process restarts";
      case CUT:
        return `the connection of ${argument === 0 ? "the registration" : `write ${argument}`} is lost`;
      case LATE:
        return `at member ${argument}, all calls time out`;
      case ELECT:
        return `member ${argument % 4} becomes the leader, and has ${argument >>> 2} of the entries that are not committed`;
      case FORGET:
        return "the leader finds all client sessions idle";
      case FLUSH:
        return `member ${argument} flushes its state`;
      case RESTART:
        return `member ${argument} restarts`;
      case SNAPSHOT:
        return `member ${argument} installs the leader's snapshot`;
      case DELIVER: {
        const { from, to } = this.#inFlight.all[world[this.#packets + argument]!]!;
        return `a command from member ${from} reaches member ${to}`;
      }
      case COMMIT:
        return "all entries are committed";
      case APPLY: {
        const number = this.#logs.toApply(world[LOG]!, argument, this.#view(world, argument).applied)!;
        return `member ${argument} applies ${show(this.#logs.entry(number))}`;
      }
      default:
        return `member ${argument} learns that another member leads`;
    }
  }

  #after(before: World, event: number): number[] | undefined {
    const kind = event % 16;
    const argument = event >>> 4;
    const world = [...before];
    if (kind < KINDS.length) world[USED]! += 1 << (3 * kind);
    switch (kind) {
      case WRITE:
        this.#toClient(world, { kind: "write", call: argument });
        break;
      case GIVE_UP:
        world[CALLS + argument] = 0;
        this.#toClient(world, { kind: "giveUp", call: argument });
        break;
      case NEW_CLIENT:
        world[CLIENT] = 0;
        world.fill(0, CALLS, this.#packets);
        for (let call = 1; call <= used(world, WRITE); call++)
          if (told(world, call) === 0) tell(world, call, "unknown");
        break;
      case CUT:
        this.#cut(world, argument);
        break;
      case LATE:
        this.#answer(world, argument, this.#toCallers(world, argument, "late", { kind: "late" }));
        break;
      case ELECT:
        world[LOG] = this.#logs.elect(world[LOG]!, argument % 4, argument >>> 2);
        this.#offerAgain(world, argument % 4);
        break;
      case FORGET:
        this.#forget(world);
        break;
      case FLUSH:
        this.#toMachine(world, argument, "flush", "flush");
        break;
      case RESTART:
        this.#restart(world, argument);
        break;
      case SNAPSHOT:
        this.#replace(world, argument);
        break;
      case DELIVER:
        this.#deliver(world, this.#packets + argument);
        break;
      case COMMIT:
        world[LOG] = this.#logs.commit(world[LOG]!);
        break;
      case APPLY:
        this.#apply(world, argument);
        break;
      case LEARN:
        world[LOG] = this.#logs.hear(world[LOG]!, argument);
        this.#offerAgain(world, argument);
    }
    // What is committed matters only to the next leader.
    if (!this.#has(world, "elect")) world[LOG] = this.#logs.commit(world[LOG]!);
    world.push(...world.splice(this.#packets).sort((a, b) => a - b));
    // An event that changes nothing would only use up budget.
    const isSame = world.length === before.length && world.every((part, i) => i === USED || part === before[i]);
    return isSame ? undefined : world;
  }

  /** Whether the event has budget left. */
  #has(world: World, kind: Kind): boolean {
    return used(world, KINDS.indexOf(kind)) < (this.#budget[kind] ?? 0);
  }

  #view(world: World, member: number): View {
    return this.#views[world[at(member, MACHINE)]!]!;
  }

  #cut(world: number[], call: number): void {
    world[CALLS + call] = 0;
    this.#toClient(world, { kind: "answer", call, reply: LOST });
  }

  #offerAgain(world: number[], member: number): void {
    const way = this.#route(world, member);
    this.#offered(
      world,
      member,
      this.#toCallers(world, member, `again ${Object.values(way)}`, { kind: "offerAgain", way }),
    );
  }

  #forget(world: number[]): void {
    const log = world[LOG]!;
    const leader = this.#logs.leader(log);
    const clients = this.#view(world, leader).silent;
    const command: Command = { kind: "clientExpire", term: term(this.#logs.term(log)), clients };
    world[LOG] = this.#logs.append(log, leader, encodeEnvelope(envelopeOf(command)));
  }

  #restart(world: number[], member: number): void {
    this.#toMachine(world, member, "restart", "restart");
    this.#toCallers(world, member, "restart", { kind: "restart" });
    world[LOG] = this.#logs.hear(world[LOG]!, member);
    for (let call = 0; call <= this.#budget.writes; call++)
      if (world[CALLS + call]! % 4 === member) this.#cut(world, call);
  }

  #replace(world: number[], member: number): void {
    // The leader flushes its state, and the member opens that state.
    world[at(member, MACHINE)] = world[at(this.#logs.leader(world[LOG]!), MACHINE)]!;
    this.#toMachine(world, member, "flush", "flush");
    const { applied: index } = this.#toMachine(world, member, "restart", "restart").view;
    this.#checkInvariants(world, member);
    const inTerm = this.#logs.termAt(world[LOG]!, index);
    const input = { kind: "replaced", index, term: inTerm } as const;
    this.#answer(world, member, this.#toCallers(world, member, `replaced ${index} ${inTerm}`, input));
  }

  #deliver(world: number[], place: number): void {
    const { from, to, ref, data } = this.#inFlight.all[world[place]!]!;
    world.splice(place, 1);
    if (this.#leader(world, to) === to) {
      world[LOG] = this.#logs.append(world[LOG]!, to, data);
      return;
    }
    this.#toCallers(world, from, `refused ${ref}`, { kind: "refused", ref });
    if (this.#leader(world, from) !== to) this.#offerAgain(world, from);
  }

  /** The leader as the member knows it. */
  #leader(world: World, member: number): number {
    return this.#logs.known(world[LOG]!, member).leader;
  }

  #apply(world: number[], member: number): void {
    const before = this.#view(world, member).applied;
    const number = this.#logs.toApply(world[LOG]!, member, before)!;
    const entry = this.#logs.entry(number);
    const isNewTerm = entry.term > this.#logs.termAt(world[LOG]!, before);
    const { applied } = this.#toMachine(world, member, `apply ${number}`, entry);
    this.#checkInvariants(world, member);
    const name = `apply ${before + 1} ${number} ${textOf(applied!)}`;
    const input = { kind: "applied", applied: applied!, isNewTerm } as const;
    this.#answer(world, member, this.#toCallers(world, member, name, input));
  }

  /** Checks the invariants after a member has applied something. */
  #checkInvariants(world: World, member: number): void {
    const { applied, writes, content } = this.#view(world, member);
    writes.forEach((count, i) => {
      if (count > 1) throw new Error(`once-applied: write ${i + 1} is applied ${count} times`);
      if (count === 1 && told(world, i + 1) === 3)
        throw new Error(`once-rejected: write ${i + 1} is applied after all`);
    });
    for (const other of MEMBERS) {
      const { applied: index, content: others } = this.#view(world, other);
      if (index === applied && others !== "" && others !== content)
        throw new Error(`once-equal: two members differ after entry ${index}`);
    }
  }

  #toMachine(world: number[], member: number, name: string, input: ToMachine): FromMachine {
    const { next, out } = this.#machine.step(world[at(member, MACHINE)]!, name, () => input);
    world[at(member, MACHINE)] = next;
    this.#views[next] = out.view;
    return out;
  }

  #toCallers(world: number[], member: number, name: string, input: ToProposals): FromProposals {
    const { next, out } = this.#callers[member - 1]!.step(world[at(member, CALLERS)]!, name, () => input);
    world[at(member, CALLERS)] = next;
    return out;
  }

  #toClient(world: number[], input: ToClient): void {
    const { next, out } = this.#client.step(world[CLIENT]!, nameOf(input), () => input);
    world[CLIENT] = next;
    for (const { call, told: how } of out.ended) {
      tell(world, call, how);
      const counts = MEMBERS.map((member) => this.#view(world, member).writes[call - 1]!);
      if ((how === "ok" || how === "applied") && !counts.includes(1))
        throw new Error(`once-ok: write ${call} has succeeded, and is not applied`);
      if (how === "rejected" && counts.includes(1))
        throw new Error(`once-rejected: write ${call} was rejected, and is applied`);
    }
    for (const attempt of out.sent) {
      const { call, member, request, operation } = attempt;
      const way = this.#route(world, member);
      const name = `offer ${request.kind} ${call} ${Object.values(operation ?? {})} ${Object.values(way)}`;
      const step = this.#toCallers(world, member, name, { kind: "offer", attempt, way });
      world[CALLS + call] = codeOf(member, step.caller);
      this.#offered(world, member, step);
    }
  }

  /** Where a member sends the next command. */
  #route(world: World, member: number): Route {
    const { term: inTerm, leader } = this.#logs.known(world[LOG]!, member);
    if (leader !== member) return { forwardedIn: inTerm };
    return { index: this.#logs.next(world[LOG]!, member), term: inTerm };
  }

  #offered(world: number[], member: number, { offered }: FromProposals): void {
    const to = this.#leader(world, member);
    for (const { ref, data } of offered) {
      const name = `${member} ${to} ${ref} ${data.join()}`;
      if (to === member) world[LOG] = this.#logs.append(world[LOG]!, member, data);
      else world.push(this.#inFlight.of(name, () => ({ from: member, to, ref, data })));
    }
  }

  #answer(world: number[], member: number, { ended }: FromProposals): void {
    for (const { caller, end } of ended) {
      const call = world.indexOf(codeOf(member, caller), CALLS) - CALLS;
      if (call < 0 || call > this.#budget.writes) continue;
      world[CALLS + call] = 0;
      this.#toClient(world, { kind: "answer", call, reply: end });
    }
  }
}

const at = (member: number, what: number): number => OF_MEMBERS + 2 * (member - 1) + what;
const used = (world: World, kind: number): number => (world[USED]! >> (3 * kind)) & 7;
const tell = (world: number[], call: number, how: CallOutcome): void =>
  void (world[OUTCOMES]! |= (1 + CALL_OUTCOMES.indexOf(how)) << (3 * call));
const told = (world: World, call: number): number => (world[OUTCOMES]! >> (3 * call)) & 7;
/**
 * Identifies a caller that waits at a member. Each start of a member has its own 2^32 numbers, and fails the callers of
 * the previous start.
 */
const codeOf = (member: number, caller: number): number => member + 4 * (caller % 2 ** 32);

function show({ data }: Entry): string {
  if (data.length === 0) return "the first entry of a leader";
  const [{ clientId, sequence, command }] = decodeEntry(data) as [Envelope];
  if (command.kind === "clientRegister") return `the registration of client ${command.id}`;
  if (command.kind === "clientExpire") return `the expiry of clients ${command.clients.map(({ id }) => id)}`;
  return `${text((command as PutRequest).key)}, which is write ${sequence} of client ${clientId}`;
}
