/** Decides when the faults of a run strike: those of its schedule, or else those that `Aim` chooses. */
import { outsideSandbox } from "../sandbox/sandbox.ts";
import type { SimulatedWorld } from "../world.ts";
import { Aim } from "./aim.ts";
import { canStrike, type Fault, momentOf, type Trigger } from "./faults.ts";
import type { Injector } from "./injector.ts";
import type { Journal } from "./journal.ts";
import type { Process } from "./process.ts";
import type { Declared } from "./scenario.ts";

/** What the faults need from their run. */
export interface ArmingOptions {
  readonly world: SimulatedWorld;
  readonly journal: Journal;
  readonly injector: Injector;
  readonly machines: readonly Declared[];
  /** The names of the members. */
  readonly members: readonly string[];
  readonly seed: number;
  readonly durationMs: number;
  /** Without a schedule, the faults are chosen from `kinds`. */
  readonly schedule: readonly Fault[] | undefined;
  readonly kinds: readonly Fault["kind"][];
  /** The longest TTL that the programs have used so far, in milliseconds. */
  ttlMs(): number;
}

/** If a fault strikes the leader of the members, leases last this much longer, because its successor renews them. */
const FAILOVER_MS = 3_000;

export class ArmedFaults {
  readonly #options: ArmingOptions;
  readonly #aim: Aim | undefined;
  /** The faults that wait for a moment. */
  readonly #waiting: Fault[];
  /** The last moment of each kind on each machine, in whole milliseconds. */
  readonly #lastReached = new Map<string, number>();
  #isArmed = true;

  /** The times of the faults count from now. */
  constructor(options: ArmingOptions) {
    const { world, injector, machines, members, seed, kinds, durationMs } = options;
    this.#options = options;
    let faults = options.schedule;
    if (faults === undefined) {
      const names = (isExposed: boolean): string[] =>
        machines.filter(({ faults = true }) => faults === isExposed).map(({ name }) => name);
      const exposedMembers = members.filter((name) => !names(false).includes(name));
      this.#aim = new Aim({ seed, random: world.random("faults"), kinds, durationMs });
      faults = this.#aim.timed(names(true), exposedMembers, options.ttlMs());
    }
    this.#waiting = faults.filter((fault) => momentOf(fault) !== undefined && canStrike(fault.kind, momentOf(fault)));
    for (const fault of faults) {
      if (momentOf(fault) !== undefined) continue;
      world.clock.after(fault.atMs, () => {
        if (this.#isArmed) injector.strike(fault, fault.machines);
      });
    }
  }

  /** No fault begins after this. */
  disarm(): void {
    this.#isArmed = false;
  }

  /** A program has reached a moment. Returns the fault that has struck. `timeoutMs` is that of the call. */
  reach(process: Process, moment: Trigger, key: string, timeoutMs?: number): Fault | undefined {
    const { world, injector } = this.#options;
    const { name } = process;
    const host = world.host(name);
    if (!this.#isArmed || !host.up || host.paused) return undefined;
    const fault =
      this.#aim === undefined
        ? this.#scheduled(name, moment, key)
        : this.#aimed(this.#aim, process, moment, key, timeoutMs);
    return fault && outsideSandbox(() => injector.strike(fault, [name], { moment, key })) ? fault : undefined;
  }

  #scheduled(machine: string, moment: Trigger, key: string): Fault | undefined {
    const atMs = this.#options.journal.now();
    const index = this.#waiting.findIndex(
      (fault) =>
        fault.atMs <= atMs &&
        momentOf(fault) === moment &&
        fault.machines.includes(machine) &&
        key.startsWith(fault.key ?? ""),
    );
    return index < 0 ? undefined : this.#waiting.splice(index, 1)[0];
  }

  #aimed(aim: Aim, process: Process, moment: Trigger, key: string, timeoutMs: number | undefined): Fault | undefined {
    const { journal, injector, members } = this.#options;
    const { name, group, isSpared } = process.identity;
    const atMs = journal.now();
    // A schedule has whole milliseconds. So it can name only the first such moment in a millisecond.
    const isFirst = this.#lastReached.get(`${name} ${moment}`) !== Math.floor(atMs);
    this.#lastReached.set(`${name} ${moment}`, Math.floor(atMs));
    if (isSpared || !isFirst) return undefined;
    const hasMember = members.includes(name);
    const opportunity = {
      machine: name,
      group,
      moment,
      key,
      atMs,
      timeoutMs,
      lock: process.heldLock,
      readsClock: process.readsClock,
      watches: process.watches,
      risksQuorum: hasMember && injector.holdsUp(members),
      isCalm: atMs >= injector.endsAtMs,
    };
    return aim.at(opportunity, this.#options.ttlMs() + (hasMember ? FAILOVER_MS : 0));
  }
}
