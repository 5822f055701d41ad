/**
 * The nemesis: fault injection driven by the seed. Each run has only some kinds of faults (swarm testing), because some
 * bugs appear only when certain faults are absent.
 */
import { badConfig } from "../../../src/base/errors.ts";
import { type RandomSource, randomInt } from "../../../src/base/prng.ts";
import {
  aboveZero,
  check,
  func,
  isObject,
  listOf,
  object,
  recordOf,
  type Schema,
  schema,
  text,
  withMethods,
} from "../../../src/base/validate.ts";
import { type Clock, sleep } from "../../../src/platform/clock.ts";
import type { LinkFaults } from "../../../src/testing/cluster.ts";
import type { FaultEvent } from "../../../src/testing/history.ts";
import type { CrashMode } from "../../../src/testing/world.ts";

export const FAULT_KINDS = [
  "partition",
  "one-way partition",
  "partial partition",
  "loss",
  "duplication",
  "reordering",
  "slow links",
  "kill",
  "power loss",
  "power loss of all",
  "disk stall",
  "pause",
  "leadership transfer",
  "bridge",
  "flapping links",
  "kill of several",
  "torn write",
  "bit flip",
  "disk full",
  "fast clock",
  "slow clock",
  "clock jump",
  "member replacement",
  "membership change",
  "compaction",
  "candidate crash",
  "leader isolation",
] as const;
/**
 * "leader pause" is injected only if `kinds` names it. Adding it to `FAULT_KINDS` would change the runs of all
 * existing seeds.
 */
export type FaultKind = (typeof FAULT_KINDS)[number] | "leader pause";

/** The system that a `Nemesis` injects faults into: a `SimulatedCluster`, or your own. */
export interface FaultControls {
  readonly names: readonly string[];
  /** The leader, if it is known. */
  readonly leader: string | undefined;
  /** Creates a one-way network partition: drops all messages from one member to the other. */
  partition(from: string, to: string): void;
  /** Heals all network partitions. */
  heal(): void;
  /** Drops, duplicates, reorders or delays messages between all members. `undefined` removes these faults. */
  setLinkFaults(setLinkFaults: Partial<LinkFaults> | undefined): void;
  /** Kills a member. `mode` says how much of its unsynced data survives. */
  kill(name: string, mode: CrashMode): void;
  /** Starts a member. Does nothing if it is running. */
  start(name: string): void;
  /** Stalls a member's disk, or lets it continue. */
  stallDisk(name: string, stalled: boolean): void;
  /** Pauses a member, like SIGSTOP, or resumes it. */
  pause(name: string, paused: boolean): void;
  /** Asks the leader to transfer leadership to another member. The transfer may fail. */
  transferLeadership(): void;
  /** Fills a member's disk, so that writes soon fail, or frees the space again. */
  fillDisk(name: string, full: boolean): void;
  /**
   * Injects clock skew. With `rate` 2, the member's clock runs twice as fast as true time. `jumpMs` shifts its wall
   * clock.
   */
  setClock(name: string, rate: number, jumpMs: number): void;
  /** Compacts the history up to some revision. */
  compact(): void;
  /** Corrupts a member's disk, unless another disk is already corrupt. Returns a description for the history. */
  corruptDisk(name: string): string;
  /** Removes a member and its disk, and adds a new member in its place. */
  replace(name: string): Promise<void>;
  /** Adds a member, and removes it after `durationMs`. */
  addTemporaryMember(durationMs: number): Promise<void>;
  /** Crashes a candidate before its vote is persisted. Returns false if no member became a candidate. */
  crashCandidate(): Promise<boolean>;
}

/** The maximum time that a leader stays paused while the others elect a new one. */
const REELECTION_WAIT_MS = 8_000;

/** The maximum rate of a member's clock. 1 is true time. If the leader's clock is fast, leases expire early. */
export const FASTEST_CLOCK = 1.3;

/** Options of `Nemesis`. */
export interface NemesisOptions {
  /** The clock that schedules the faults, such as `world.clock`. */
  readonly clock: Clock;
  /** The source of all random choices. A seeded source makes the faults reproducible. */
  readonly random: RandomSource;
  /** The system to inject faults into. */
  readonly controls: FaultControls;
  /** Called when a fault starts, and when it ends. */
  readonly onFault: (fault: FaultEvent) => void;
  /** The names of the faults to inject. Default: about half of `FAULT_KINDS`, at least two. */
  readonly kinds?: readonly string[];
  /** Your own faults, by name. A fault is injected only if `kinds` names it. */
  readonly custom?: Readonly<Record<string, CustomFault>>;
  /** The mean interval between two faults, in milliseconds. Two sequences of faults run concurrently. Default 2,000. */
  readonly meanPauseMs?: number;
}

const OPTIONS: Schema<NemesisOptions> = object(
  {
    clock: withMethods("a clock", "now", "after"),
    random: func(),
    controls: schema("an object", isObject),
    onFault: func(),
    kinds: listOf(text),
    custom: recordOf<CustomFault>(func()),
    meanPauseMs: aboveZero,
  },
  ...(["clock", "random", "controls", "onFault"] as const),
);

/** A custom fault. Call `begin` when you inject it, and `end` when it is over. */
export type CustomFault = (strike: {
  readonly random: RandomSource;
  /** A random duration for this fault, in milliseconds. Some are shorter than an election, others longer. */
  readonly durationMs: number;
  begin(detail: string): void;
  end(detail: string): void;
  wait(ms: number): Promise<void>;
}) => Promise<void>;

/**
 * Injects faults into any system that implements `FaultControls`. The seed decides which faults are injected, and when.
 */
export class Nemesis {
  readonly kinds: readonly string[];
  readonly counts: Map<string, number> = new Map();
  readonly #options: NemesisOptions;
  #stopping = false;
  #running: Promise<void>[] = [];
  #faults = 0;
  #bag: string[] = [];

  /** `start()` starts injecting faults. Throws `BAD_CONFIG` if an option is invalid. */
  constructor(options: NemesisOptions) {
    check(OPTIONS, options, "", "BAD_CONFIG");
    this.#options = options;
    const known: readonly string[] = [...FAULT_KINDS, "leader pause", ...Object.keys(options.custom ?? {})];
    const unknown = options.kinds?.find((kind) => !known.includes(kind));
    if (unknown !== undefined) {
      throw badConfig(`unknown fault "${unknown}"`);
    }
    this.kinds = options.kinds ?? drawKinds(options.random);
  }

  /** Starts two sequences of faults, so that two faults may overlap. */
  start(): void {
    this.#running = [this.#sequence(), this.#sequence()];
  }

  /** Waits until the current faults are over, then heals everything and starts all members. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#running);
    const { controls } = this.#options;
    controls.heal();
    controls.setLinkFaults(undefined);
    for (const name of controls.names) {
      controls.stallDisk(name, false);
      controls.pause(name, false);
      controls.fillDisk(name, false);
      controls.setClock(name, 1, 0);
      controls.start(name);
    }
  }

  async #sequence(): Promise<void> {
    const { random } = this.#options;
    while (!this.#stopping) {
      await this.#wait(random() * 2 * (this.#options.meanPauseMs ?? 2_000));
      if (this.#stopping) return;
      // Each kind is injected once before any kind is injected again.
      if (this.#bag.length === 0) this.#bag = [...this.kinds];
      const [kind] = this.#bag.splice(randomInt(random, 0, this.#bag.length - 1), 1) as [string];
      this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1);
      await this.#fault(kind);
    }
  }

  async #fault(drawn: string): Promise<void> {
    const { random, controls, onFault } = this.#options;
    const id = ++this.#faults;
    const pick = (): string => controls.names[randomInt(random, 0, controls.names.length - 1)]!;
    // Short faults race with elections, long ones outlast them.
    const durationMs = random() < 0.5 ? 100 + random() * 900 : 1_000 + random() * 5_000;
    const name = pick();
    const begin = (detail: string): void => onFault({ fault: drawn, id, phase: "begin", detail });
    const end = (detail: string): void => onFault({ fault: drawn, id, phase: "end", detail });
    const custom = this.#options.custom?.[drawn];
    if (custom !== undefined) {
      await custom({ random, durationMs, begin, end, wait: (ms) => this.#wait(ms) });
      return;
    }
    const kind = drawn as FaultKind;
    const strike = async (
      detail: string,
      hit: () => void,
      heal: () => void,
      { ended = detail, ms = durationMs } = {},
    ): Promise<void> => {
      begin(detail);
      hit();
      await this.#wait(ms);
      heal();
      end(ended);
    };
    /** Switches a fault on for one member, and off again after a while. */
    const turn = (set: (isEnabled: boolean) => void): Promise<void> =>
      strike(
        name,
        () => set(true),
        () => set(false),
      );
    /** A fault that ends by itself. */
    const once = async (detail: string, work: () => Promise<void> | void): Promise<void> => {
      begin(detail);
      await work();
      end(detail);
    };
    const others = (of: string): readonly string[] => controls.names.filter((each) => each !== of);
    const partitionBetween = (some: Iterable<string>, rest: readonly string[], bothWays = true): void => {
      for (const from of some) {
        for (const to of rest) {
          if (from !== to) controls.partition(from, to);
          if (from !== to && bothWays) controls.partition(to, from);
        }
      }
    };
    const heal = (): void => controls.heal();
    switch (kind) {
      case "partition":
      case "one-way partition": {
        const side = new Set(controls.names.filter(() => random() < 0.5));
        if (side.size === 0) side.add(name);
        else if (side.size === controls.names.length) side.delete(name);
        const rest = controls.names.filter((each) => !side.has(each));
        return strike([...side].join(" "), () => partitionBetween(side, rest, kind === "partition"), heal, {
          ended: "",
        });
      }
      case "partial partition": {
        const other = pick();
        return strike(`${name} ${other}`, () => partitionBetween([name], [other]), heal, { ended: "" });
      }
      case "loss":
      case "duplication":
      case "reordering":
      case "slow links": {
        const intensity = random();
        const faults = {
          loss: { loss: intensity * 0.3 },
          duplication: { duplicate: intensity * 0.3 },
          reordering: { reorder: intensity * 0.5 },
          "slow links": { delayMs: intensity * 800 },
        }[kind];
        const heal = (): void => controls.setLinkFaults(undefined);
        return strike(intensity.toFixed(3), () => controls.setLinkFaults(faults), heal, { ended: "" });
      }
      case "kill":
      case "power loss":
      case "torn write": {
        const mode = kind === "kill" ? "process" : kind;
        const ms = kind === "torn write" ? durationMs / 4 : durationMs;
        return strike(
          name,
          () => controls.kill(name, mode),
          () => controls.start(name),
          { ms },
        );
      }
      case "power loss of all": {
        begin("");
        for (const each of controls.names) controls.kill(each, "power loss");
        for (const each of controls.names) {
          await this.#wait(random() * 500);
          controls.start(each);
        }
        end("");
        return;
      }
      case "disk stall":
        return turn((isEnabled) => controls.stallDisk(name, isEnabled));
      case "pause":
        return turn((isEnabled) => controls.pause(name, isEnabled));
      case "leadership transfer":
        return once("", () => controls.transferLeadership());
      case "leader isolation": {
        // For a while, clients still write to the isolated leader. When it rejoins, it must truncate these entries from
        // its log.
        const leader = controls.leader ?? name;
        return strike(leader, () => partitionBetween([leader], others(leader)), heal, { ms: 1_500 + durationMs / 2 });
      }
      case "leader pause": {
        // The leader is paused while the others replace it. It resumes while still partitioned, and believes that it is
        // the leader. It must not serve the reads that it received before, because they would be stale.
        const leader = controls.leader ?? name;
        begin(leader);
        partitionBetween([leader], others(leader));
        controls.pause(leader, true);
        for (let waited = 0; waited < REELECTION_WAIT_MS && controls.leader === leader; waited += 100)
          await this.#wait(100);
        await this.#wait(random() * 1_500);
        controls.pause(leader, false);
        await this.#wait(200 + random() * 800);
        controls.heal();
        end(leader);
        return;
      }
      case "bridge": {
        // The other members form two halves that cannot reach each other. `name` reaches both (B32).
        const left = others(name).filter((_, i) => i % 2 === 0);
        const right = others(name).filter((_, i) => i % 2 === 1);
        return strike(name, () => partitionBetween(left, right), heal);
      }
      case "flapping links": {
        begin(name);
        for (let left = durationMs; left > 0 && !this.#stopping;) {
          const away = 20 + random() * 300;
          partitionBetween([name], others(name));
          await this.#wait(away);
          controls.heal();
          const well = 20 + random() * 300;
          await this.#wait(well);
          left -= away + well;
        }
        end(name);
        return;
      }
      case "kill of several": {
        const victims = controls.names.filter(() => random() < 0.6);
        begin(victims.join(" "));
        for (const victim of victims) controls.kill(victim, random() < 0.5 ? "process" : "power loss");
        await this.#wait(durationMs / 2);
        for (const victim of victims) {
          controls.start(victim);
          await this.#wait(random() * 300);
        }
        end("");
        return;
      }
      case "bit flip":
        begin(`${name}: ${controls.corruptDisk(name)}`);
        end(name);
        return;
      case "disk full":
        return strike(
          name,
          () => controls.fillDisk(name, true),
          () => {
            controls.fillDisk(name, false);
            // The member has probably stopped because its disk was full, so restart it.
            controls.kill(name, "process");
            controls.start(name);
          },
        );
      case "fast clock":
      case "slow clock": {
        const rate = kind === "fast clock" ? 1 + random() * (FASTEST_CLOCK - 1) : 1 - random() * 0.3;
        const heal = (): void => controls.setClock(name, 1, 0);
        return strike(`${name} at ${rate.toFixed(3)}`, () => controls.setClock(name, rate, 0), heal, { ended: name });
      }
      case "clock jump": {
        const jump = (random() - 0.5) * 7_200_000;
        const turn = (ms: number) => (): void => controls.setClock(name, 1, ms);
        return strike(`${name} by ${(jump / 1_000).toFixed(0)} s`, turn(jump), turn(-jump), { ended: name });
      }
      case "member replacement":
        return once(name, () => controls.replace(name));
      case "membership change":
        return once("", () => controls.addTemporaryMember(durationMs));
      case "compaction":
        return once("", () => controls.compact());
      case "candidate crash":
        begin("");
        end((await controls.crashCandidate()) ? "" : "none campaigned");
        return;
    }
  }

  #wait(ms: number): Promise<void> {
    return sleep(this.#options.clock, ms);
  }
}

function drawKinds(random: RandomSource): FaultKind[] {
  for (;;) {
    const kinds = FAULT_KINDS.filter(() => random() < 0.5);
    if (kinds.length >= 2) return kinds;
  }
}
