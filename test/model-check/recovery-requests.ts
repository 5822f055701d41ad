/**
 * Model checking of requests in the backup target. `stepFor` is real code. The sender and the target are modelled: each of
 * their requests is one step, and time passes in ticks. No process knows the time of another one.
 */
import {
  FRESH_MS,
  type RequestRole,
  SECOND_READ_MS,
  stepFor,
  type TargetRequest,
} from "../../src/replica/recovery/request-rules.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  /** The two replicas that read the target. The request names generation 2. */
  readonly replicas: readonly [Role, Role];
  readonly options: TargetRequest["options"];
  readonly budget: Budget;
}

type Role = keyof typeof STANDINGS;
type Budget = Partial<Record<"kill" | "timeout" | "crash" | "pause", number>>;

const STANDINGS = {
  leader: { kind: "leader", generation: 2 },
  "old leader": { kind: "leader", generation: 1 },
  survivor: { kind: "leaderless", hasData: true },
  empty: { kind: "leaderless", hasData: false },
} as const satisfies Record<string, RequestRole>;

const TICK_MS = 2_500;
/** A leader reads the target this often. Other replicas read it at any time, or never. */
const POLL_MS = 5_000;
/** Shorter than the real one, which only repeats these states. */
const EXPIRY_MS = 20_000;

interface Replica {
  readonly role: Role;
  /** The age in its last read, if that had the request. */
  seen?: number | undefined;
  sinceRead: number;
  /** What it does if it takes the request. */
  step?: "refuse" | "carry out" | undefined;
}

interface State {
  /** "sending": it must still write the request in this tick. "closing": it must still create the object `taken`. */
  sender: "sending" | "sleeping" | "closing" | "waiting" | "withdrawn" | "killed";
  ageMs: number;
  /** The age at which the sender withdraws its request. */
  readonly expiryMs: number;
  /** The age in the stored request, and the time since a put has last arrived. */
  stored?: number | undefined;
  sincePut: number;
  /** The age in a put that has timed out. It may still arrive. */
  late?: number | undefined;
  isTaken: boolean;
  answer?: "refuse" | "carry out" | undefined;
  replicas: Replica[];
  budget: Budget;
}

export class RequestsModel extends ActionModel<State> {
  readonly #options: Options;

  constructor(options: Options) {
    const replicas = options.replicas.map((role) => ({ role, sinceRead: 0 }));
    const expiryMs = EXPIRY_MS + (options.options?.to === undefined ? 0 : SECOND_READ_MS);
    super({ sender: "sending", ageMs: 0, expiryMs, sincePut: 0, isTaken: false, replicas, budget: options.budget });
    this.#options = options;
  }

  protected override actions(state: State): Action<State>[] {
    const { sender, budget } = state;
    const isActive = sender === "sending" || sender === "sleeping" || sender === "closing";
    const all: (readonly [enabled: unknown, ...Action<State>])[] = [
      [sender === "sending", "the sender writes its request", send],
      [sender === "sending" && budget.timeout, "the sender's put times out", (s) => timeOut(spend(s, "timeout"))],
      [sender === "closing", "the sender withdraws the request, unless it is taken", close],
      [isActive && budget.kill, "the sender is killed", (s) => Object.assign(spend(s, "kill"), { sender: "killed" })],
      [(sender === "waiting" || sender === "withdrawn") && state.stored !== undefined, "the sender deletes it", remove],
      [state.late !== undefined, "a late put arrives", arrive],
      [mayTick(state), "time passes", tick],
      [
        mayTick(state) && sender === "sleeping" && budget.pause,
        "time passes, and the sender is paused",
        (s) => pass(spend(s, "pause")),
      ],
    ];
    state.replicas.forEach(({ role, step }, i) => {
      all.push(
        [step === undefined, `the ${role} reads the request`, (s) => this.#read(s, s.replicas[i]!)],
        [step !== undefined, `the ${role} tries to take it`, (s) => this.#take(s, s.replicas[i]!)],
        [budget.crash, `the ${role} restarts`, (s) => crash(spend(s, "crash"), i)],
      );
    });
    return all.flatMap(([enabled, what, change]) => (enabled ? [[what, change] as const] : []));
  }

  #read(state: State, replica: Replica): void {
    const { stored, sincePut } = state;
    const { role, seen, sinceRead } = replica;
    replica.sinceRead = 0;
    replica.seen = stored;
    if (stored === undefined) return;
    const request = { id: "", generation: 2, ageMs: stored, options: this.#options.options };
    const earlier = seen === undefined ? undefined : { id: "", ageMs: seen, at: -sinceRead };
    const step = stepFor(request, earlier, STANDINGS[role], 0);
    if (step === "carry out" && sincePut > FRESH_MS)
      throw new Error("a request strikes long after its sender has gone");
    if (step !== "wait") replica.step = step;
  }

  #take(state: State, replica: Replica): void {
    const { role, step } = replica;
    replica.step = undefined;
    if (state.isTaken) return;
    state.isTaken = true;
    state.answer = step;
    if (role === "old leader") throw new Error("a superseded leader answers");
    if (step !== "carry out") return;
    if (this.#options.options === undefined) throw new Error("a question for the leader recovers the cluster");
    const goesBack = role === "leader" && this.#options.options.to !== undefined;
    if (this.#options.replicas.includes("leader") && !goesBack) throw new Error("a live cluster is recovered");
  }

  /** A sender that still waits gets an answer in time, from a replica that reads the target in each tick. */
  protected override checkProgress(state: State): void {
    const isAnswerable = this.#options.options !== undefined || this.#options.replicas.includes("leader");
    const isOffering = (): boolean => state.sender === "sending" || state.sender === "sleeping";
    if (!isAnswerable || !isOffering() || state.ageMs > state.expiryMs - 3 * TICK_MS) return;
    for (; isOffering() && !state.isTaken; tick(state)) {
      if (state.sender === "sending") send(state);
      for (const replica of state.replicas) {
        if (replica.step === undefined) this.#read(state, replica);
        if (replica.step !== undefined) this.#take(state, replica);
      }
    }
    if (state.answer === undefined) throw new Error("a request is never answered");
  }
}

function send(state: State): void {
  if (state.isTaken || state.ageMs >= state.expiryMs) state.sender = "closing";
  else Object.assign(state, { sender: "sleeping", stored: state.ageMs, sincePut: 0 });
}

function timeOut(state: State): void {
  Object.assign(state, { sender: "closing", late: state.ageMs });
}

function arrive(state: State): void {
  Object.assign(state, { stored: state.late, late: undefined, sincePut: 0 });
}

function close(state: State): void {
  state.sender = state.isTaken ? "waiting" : "withdrawn";
  state.isTaken = true;
}

function remove(state: State): void {
  state.stored = undefined;
}

/** A leader's successor takes over at once, and begins with a read. */
function crash({ replicas }: State, i: number): void {
  replicas[i] = { role: replicas[i]!.role, sinceRead: POLL_MS };
}

/** The sender and a live leader keep their schedules. */
function mayTick({ sender, replicas }: State): boolean {
  const isDue = ({ role, sinceRead, step }: Replica): boolean =>
    role === "leader" && (sinceRead >= POLL_MS || step !== undefined);
  return sender !== "sending" && !replicas.some(isDue);
}

function tick(state: State): void {
  if (state.sender === "sleeping") Object.assign(state, { sender: "sending", ageMs: state.ageMs + TICK_MS });
  pass(state);
}

function pass(state: State): void {
  // All longer times are alike.
  const later = (ms: number): number => Math.min(ms + TICK_MS, FRESH_MS + 1);
  state.sincePut = later(state.sincePut);
  for (const replica of state.replicas) replica.sinceRead = later(replica.sinceRead);
}
