/**
 * Chooses faults while a run goes on. Bugs hide in short windows, such as between a read and a write, which a fault at
 * a random time rarely hits. So faults aim at *sites*: a moment, in one program, for one folder of keys. Each site gets
 * about the same number of faults, however often the programs pass it.
 */
import { type RandomSource, randomInt } from "../../base/prng.ts";
import type { Fault, Moment } from "./faults.ts";
import { folderOf } from "./journal.ts";

export interface AimOptions {
  readonly seed: number;
  readonly random: RandomSource;
  readonly kinds: readonly Fault["kind"][];
  /** No fault begins after this time. */
  readonly untilMs: number;
}

/** A moment that a program has reached. */
export interface Opportunity {
  readonly machine: string;
  /** The same for all machines that run the same program. */
  readonly group: string;
  readonly moment: Moment;
  readonly key: string;
  readonly holdsLock: boolean;
  readonly atMs: number;
}

const FAULTS_MAX = 16;

/**
 * Chance alone leaves gaps in 20 seeds. So the seeds take turns: each has one of these pairs as its *focus*, and
 * strikes with it at one of the first visits of a site.
 */
const FOCUSES: readonly (readonly [Fault["kind"], Moment])[] = [
  ["pause", "before write"],
  ["pause", "after read"],
  ["crash", "after write"],
  ["unknown", "after write"],
  ["partition", "lock acquired"],
  ["crash", "before write"],
  ["pause", "timer"],
  ["partition", "after read"],
  ["crash", "timer"],
  ["partition", "before write"],
  ["crash", "watch event"],
  ["pause", "after write"],
  ["pause", "lock acquired"],
  ["pause", "watch event"],
];
const FOCUSED_MAX = 3;
const FOCUSED_VISITS = 4;
/**
 * Further faults can hide a bug, as a crash repairs a stale cache. So this many of each 20 seeds are *quiet*: once
 * their focus has struck, the programs get no other faults.
 */
const QUIET_SEEDS = 10;
/** In a quiet run, other faults wait this long for the focus. */
const FOCUS_FIRST_MS = 3_000;

export class Aim {
  readonly #random: RandomSource;
  readonly #kinds: readonly Fault["kind"][];
  readonly #untilMs: number;
  /** The expected number of aimed faults in the whole run, and at the first visits of sites. */
  readonly #steady: number;
  readonly #early: number;
  readonly #sites = new Map<string, { visits: number; lastMs: number; wasFocused?: true }>();
  readonly #focus: (typeof FOCUSES)[number] | undefined;
  readonly #isQuiet: boolean;
  #focused = 0;
  #faults = 0;

  constructor({ seed, random, kinds, untilMs }: AimOptions) {
    this.#random = random;
    this.#untilMs = untilMs;
    this.#isQuiet = (seed - 1) % 20 < QUIET_SEEDS;
    const focuses = FOCUSES.filter(([kind]) => kinds.includes(kind));
    this.#focus = focuses.at((seed - 1) % focuses.length);
    // Swarm testing: some bugs appear only when certain faults are absent.
    const some = kinds.filter(() => random() < 0.6);
    this.#kinds = some.length > 0 ? some : kinds;
    this.#steady = this.#pick([3, 6, 10]);
    this.#early = this.#pick([0, 2, 4]);
  }

  /** Faults at fixed times. They also reach members, and programs that wait and pass no site. */
  timed(programs: readonly string[], members: readonly string[], ttlMs: number): Fault[] {
    const kinds = this.#kinds.filter((kind) => kind !== "unknown");
    if (kinds.length === 0) return [];
    return [...(this.#isQuiet ? [] : [programs, programs]), members, members]
      .filter((names) => names.length > 0 && this.#random() < 0.5)
      .map((names) => ({
        kind: this.#pick(kinds),
        machines: [this.#pick(names)],
        atMs: Math.floor(this.#random() * this.#untilMs),
        durationMs: this.#duration(ttlMs),
      }));
  }

  /** `ttlMs` is the longest TTL that the programs have used so far. */
  at({ machine, group, moment, key, holdsLock, atMs }: Opportunity, ttlMs: number): Fault | undefined {
    if (atMs > this.#untilMs || this.#faults >= FAULTS_MAX) return undefined;
    // Ids in keys would make each visit a new site.
    const folder = folderOf(key);
    const name = `${group} ${moment} ${folder.replace(/[\w-]*\d[\w-]*/g, "#")} ${holdsLock}`;
    const site = this.#sites.get(name) ?? { visits: 0, lastMs: atMs };
    this.#sites.set(name, site);
    site.visits += 1;
    const steady = (this.#steady * (atMs - site.lastMs)) / this.#untilMs;
    site.lastMs = atMs;
    // Code that runs only at the start, or only after an error, has few visits.
    const early = this.#early / (site.visits * Math.sqrt(site.visits));
    const chance = Math.min(0.5, (steady + early) / Math.max(4, this.#sites.size));
    const faultOf = (kind: Fault["kind"], isLong: boolean): Fault => {
      this.#faults += 1;
      const fault = {
        kind,
        machines: [machine],
        atMs: Math.floor(atMs),
        on: moment,
        ...(folder !== "" && { key: folder }),
      };
      if (kind === "unknown") return fault;
      return { ...fault, durationMs: kind === "crash" && this.#random() < 0.6 ? 1_000 : this.#duration(ttlMs, isLong) };
    };
    const isDue = this.#focused < FOCUSED_MAX && site.visits <= FOCUSED_VISITS && site.wasFocused !== true;
    if (moment === this.#focus?.[1] && isDue && this.#random() < 0.7) {
      site.wasFocused = true;
      this.#focused += 1;
      return faultOf(this.#focus[0], true);
    }
    if (this.#random() >= chance || (this.#isQuiet && (this.#focused > 0 || atMs < FOCUS_FIRST_MS))) return undefined;
    // "unknown" can strike only here, so it gets a larger share.
    const kinds = this.#kinds.flatMap((kind) =>
      kind !== "unknown" ? kind : moment === "after write" ? [kind, kind] : [],
    );
    return kinds.length === 0 ? undefined : faultOf(this.#pick(kinds), false);
  }

  /** Most faults outlast the TTL, and leave another machine the time to take over. */
  #duration(ttlMs: number, isLong = false): number {
    const random = this.#random;
    if (!isLong && random() < 0.25) return 100 * randomInt(random, 1, 30);
    return ttlMs + 1_000 * randomInt(random, 2, 10);
  }

  #pick<T>(list: readonly T[]): T {
    return list[randomInt(this.#random, 0, list.length - 1)]!;
  }
}
