/** Applies faults to the machines of a run, and ends them. Faults may overlap. */
import type { SimulatedWorld } from "../world.ts";
import { DEFAULT_FAULT_MS, type Fault, isInstant, type Trigger } from "./faults.ts";
import { type Journal, type Strike, seconds } from "./journal.ts";

export interface Machines {
  readonly names: readonly string[];
  /** False while the machine is down, and after its program has finished. */
  isRunning(name: string): boolean;
  kill(name: string): void;
  start(name: string): void;
  /** Returns a function that compacts the history up to the revision of now. */
  prepareCompaction(): () => void;
}

const WHEN: Readonly<Record<Trigger, (key: string) => string>> = {
  "lock acquired": () => "right after it has acquired it",
  "after read": () => "right after this read",
  "before write": (key) => `right before it writes ${key}`,
  "after write": () => "right after this write",
  "watch event": () => "before it handles this event",
  timer: () => "while it waits for a timer",
  point: (key) => `at the point "${key}"`,
  "before request": (key) => `right before it sends ${key}`,
  request: (key) => `before it handles ${key}`,
  "before response": (key) => `right before it responds to ${key}`,
  "after response": (key) => `before it sees the response to ${key}`,
  "serializable read": (key) => `when it reads ${key}`,
};

/** What is slow, at each moment. */
function slowPart({ moment, key }: At): string {
  if (moment === "before write") return `its write of ${key}`;
  if (moment === "before request" || moment === "request") return `the request ${key}`;
  if (moment === "point") return `the point "${key}"`;
  if (moment === "watch event") return "this event";
  return moment.endsWith("response") ? `the response to ${key}` : "this response";
}

interface At {
  readonly moment: Trigger;
  readonly key: string;
}

export class Injector {
  readonly #world: SimulatedWorld;
  readonly #journal: Journal;
  readonly #machines: Machines;
  readonly #active = new Set<Strike>();
  /** When the last fault ends. */
  endsAtMs: number = -Infinity;

  constructor(world: SimulatedWorld, journal: Journal, machines: Machines) {
    this.#world = world;
    this.#journal = journal;
    this.#machines = machines;
  }

  /** Returns false if none of the targets is running. */
  strike(fault: Fault, targets: readonly string[], at?: At): boolean {
    const { kind, offsetMs = DEFAULT_FAULT_MS } = fault;
    const machines = targets.filter((name) => kind === "partition" || this.#machines.isRunning(name));
    if (machines.length === 0) return false;
    const ms = isInstant(kind) ? 0 : (fault.durationMs ?? DEFAULT_FAULT_MS);
    const [begins, ends] = {
      pause: [`pauses for ${seconds(ms)}`, "resumes"],
      partition: [`is partitioned from the others for ${seconds(ms)}`, "is connected again"],
      crash: ["crashes", "restarts"],
      unknown: ['gets an error with the outcome "unknown", although this write is applied'],
      slow: [`has ${at && slowPart(at)} delayed by ${seconds(ms)}`],
      reset: ["has its connection reset"],
      clock: [
        `has its clock set ${seconds(Math.abs(offsetMs))} ${offsetMs < 0 ? "back" : "ahead"}`,
        "has the right time again",
      ],
      compaction: [`is partitioned for ${seconds(ms)} while the history is compacted`, "is connected again"],
      stale: ["reaches a member that lags"],
    }[kind];
    const when = at === undefined || kind === "unknown" || kind === "slow" ? "" : `, ${WHEN[at.moment](at.key)}`;
    const who = machines.join("+");
    const began = this.#journal.add(who, "fault", `${begins}${when}`);
    const strike: Strike = { fault, machines, moment: at?.moment, began, endsAtMs: began.atMs + ms };
    this.#journal.strikes.push(strike);
    this.endsAtMs = Math.max(this.endsAtMs, strike.endsAtMs);
    if (ends === undefined) return true;
    const { clock } = this.#world;
    const jump = (byMs: number): void => {
      if (kind === "clock") for (const name of machines) this.#world.host(name).drift.jumpWall(byMs);
    };
    this.#active.add(strike);
    if (kind === "crash") for (const name of machines) this.#machines.kill(name);
    // The newest history stays, as with any retention. So the machines that are not away hardly notice.
    if (kind === "compaction") clock.after(0.75 * ms, () => clock.after(0.2 * ms, this.#machines.prepareCompaction()));
    jump(offsetMs);
    this.refresh();
    clock.after(ms, () => {
      this.#active.delete(strike);
      strike.ended = this.#journal.add(who, "process", ends);
      jump(-offsetMs);
      if (kind === "crash") for (const name of machines) this.#machines.start(name);
      this.refresh();
    });
    return true;
  }

  /** Whether a fault keeps one of these machines from its work now. */
  holdsUp(names: readonly string[]): boolean {
    return [...this.#active].some(
      ({ fault, machines }) => fault.kind !== "clock" && machines.some((name) => names.includes(name)),
    );
  }

  /** Derives the pauses and partitions from the active faults, so that the end of one does not end another. */
  refresh(): void {
    const { network } = this.#world;
    const { names } = this.#machines;
    const active = (kind: Fault["kind"]): (readonly string[])[] =>
      [...this.#active].filter(({ fault }) => fault.kind === kind).map(({ machines }) => machines);
    const [pauses, sides] = [active("pause"), [...active("partition"), ...active("compaction")]];
    for (const from of names) {
      const host = this.#world.host(from);
      if (pauses.some((paused) => paused.includes(from))) host.pause();
      else host.resume();
      for (const to of names) {
        if (sides.some((side) => side.includes(from) !== side.includes(to))) network.cut(from, to);
        else network.heal(from, to);
      }
    }
  }
}
