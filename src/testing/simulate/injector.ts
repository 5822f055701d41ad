/** Applies faults to the machines of a run, and ends them. Faults may overlap. */
import type { SimulatedWorld } from "../world.ts";
import { DEFAULT_FAULT_MS, type Fault, type Moment } from "./faults.ts";
import { type Journal, type Strike, seconds } from "./journal.ts";

export interface Machines {
  readonly names: readonly string[];
  /** False while the machine is down, and after its program has finished. */
  isRunning(name: string): boolean;
  kill(name: string): void;
  start(name: string): void;
}

const WHEN: Readonly<Record<Moment, (key: string) => string>> = {
  "lock acquired": () => "right after it has acquired it",
  "after read": () => "right after this read",
  "before write": (key) => `right before it writes ${key}`,
  "after write": () => "right after this write",
  "watch event": () => "before it handles this event",
  timer: () => "while it waits for a timer",
};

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

  strike(fault: Fault, targets: readonly string[], at?: { readonly moment: Moment; readonly key: string }): void {
    const { kind } = fault;
    const machines = targets.filter((name) => kind === "partition" || this.#machines.isRunning(name));
    if (machines.length === 0) return;
    const ms = kind === "unknown" ? 0 : (fault.durationMs ?? DEFAULT_FAULT_MS);
    const [begins, ends] = {
      pause: [`pauses for ${seconds(ms)}`, "resumes"],
      partition: [`is partitioned from the others for ${seconds(ms)}`, "is connected again"],
      crash: ["crashes", "restarts"],
      unknown: ['gets an error with the outcome "unknown", although this write is applied', ""],
    }[kind];
    const when = at === undefined || kind === "unknown" ? "" : `, ${WHEN[at.moment](at.key)}`;
    const who = machines.join("+");
    const began = this.#journal.add(who, "fault", `${begins}${when}`);
    const strike: Strike = { fault, machines, began, endsAtMs: began.atMs + ms };
    this.#journal.strikes.push(strike);
    this.endsAtMs = Math.max(this.endsAtMs, strike.endsAtMs);
    if (kind === "unknown") return;
    this.#active.add(strike);
    if (kind === "crash") for (const name of machines) this.#machines.kill(name);
    this.refresh();
    this.#world.clock.after(ms, () => {
      this.#active.delete(strike);
      strike.ended = this.#journal.add(who, "process", ends!);
      if (kind === "crash") for (const name of machines) this.#machines.start(name);
      this.refresh();
    });
  }

  /** Derives the pauses and partitions from the active faults, so that the end of one does not end another. */
  refresh(): void {
    const { network } = this.#world;
    const { names } = this.#machines;
    const active = (kind: Fault["kind"]): (readonly string[])[] =>
      [...this.#active].filter(({ fault }) => fault.kind === kind).map(({ machines }) => machines);
    const [pauses, sides] = [active("pause"), active("partition")];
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
