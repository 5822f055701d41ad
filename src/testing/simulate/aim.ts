/**
 * Chooses faults while a run goes on. Bugs hide in short windows, such as between a read and a write, which a fault at
 * a random time rarely hits. So faults aim at *sites*: a moment, in one program, for one folder of keys. Each site gets
 * about the same number of faults, however often the programs pass it. Each lock also has pauses of its own.
 */
import { type RandomSource, randomInt } from "../../base/prng.ts";
import { canStrike, type Fault, isInstant, type Moment, type Trigger } from "./faults.ts";
import { HolderPauses, isStep } from "./holder-pauses.ts";
import { folderOf, type HeldLock, withoutIds } from "./journal.ts";

export interface AimOptions {
  readonly seed: number;
  readonly random: RandomSource;
  readonly kinds: readonly Fault["kind"][];
  /** How long the programs run. */
  readonly durationMs: number;
}

/** A moment that a program has reached. */
export interface Opportunity {
  readonly machine: string;
  /** The same for all machines that run the same program. */
  readonly group: string;
  readonly moment: Trigger;
  readonly key: string;
  readonly lock: HeldLock | undefined;
  readonly atMs: number;
  /** Whether a clock jump or a compaction could matter to the program. */
  readonly readsClock: boolean;
  readonly watches: boolean;
  /** Whether the machine embeds a member, and a fault is holding up another member. */
  readonly risksQuorum: boolean;
  /** Whether all faults so far have ended. */
  readonly isCalm: boolean;
  /** The timeout of the call, if the moment belongs to a call of the store. */
  readonly timeoutMs: number | undefined;
}

/** Faults begin only in this first part of the run, except for the pause of a lock. */
const FAULTY_SHARE = 2 / 3;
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
  ["slow", "before write"],
  ["slow", "after read"],
  ["crash", "watch event"],
  ["pause", "after write"],
  ["pause", "lock acquired"],
  ["pause", "watch event"],
  ["slow", "after write"],
  ["reset", "after write"],
  ["slow", "before write"],
  ["slow", "watch event"],
];
/** For a focus, these moments count as those of the store that are like them. */
const ALIKE: Partial<Record<Trigger, readonly Moment[]>> = {
  point: ["before write", "after write", "after read"],
  "before request": ["before write"],
  request: ["watch event"],
  "before response": ["after write"],
  "after response": ["after read", "after write"],
};
/** These kinds matter only to some programs. They take turns too, beside the focus, so they cost the others no seed. */
const SIDE_FOCUSES: readonly (Fault["kind"] | undefined)[] = [undefined, "stale", "clock", "compaction"];
const SIDE_FOCUSED_MAX = 2;
/** A slow message must hit a short window, so it needs many tries. It gets them in the seeds of the rarest side focuses. */
const SLOW_BESIDE: Partial<Record<Fault["kind"], readonly Trigger[]>> = {
  stale: ["after read", "after response"],
  compaction: ["before write", "before request"],
};
/** A write with a longer timeout is not delayed beyond it, because that would make the run long. */
const TIMEOUT_MAX_MS = 30_000;
const FOCUSED_MAX = 3;
const FOCUSED_VISITS = 4;
/**
 * Further faults can hide a bug, as a crash repairs a stale cache. So this many of each 20 seeds are *quiet*: once
 * their focus or their side focus has struck, the programs get no faults by chance.
 */
const QUIET_SEEDS = 12;
/** In a quiet run, other faults wait this long for the focus. */
const FOCUS_FIRST_MS = 3_000;

export class Aim {
  readonly #random: RandomSource;
  readonly #kinds: readonly Fault["kind"][];
  readonly #durationMs: number;
  readonly #untilMs: number;
  /** The expected number of aimed faults in the whole run, and at the first visits of sites. */
  readonly #steady: number;
  readonly #early: number;
  readonly #sites = new Map<string, { visits: number; lastMs: number; chances: number }>();
  readonly #focus: (typeof FOCUSES)[number] | undefined;
  readonly #isQuiet: boolean;
  readonly #allKinds: readonly Fault["kind"][];
  readonly #sides: readonly { readonly kind: Fault["kind"]; fromMs: number; left: number }[];
  readonly #slowAt: readonly Trigger[];
  readonly #locks = new Map<string, HolderPauses>();
  readonly #seed: number;
  #focused = 0;
  #faults = 0;

  constructor({ seed, random, kinds, durationMs }: AimOptions) {
    const untilMs = durationMs * FAULTY_SHARE;
    this.#durationMs = durationMs;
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
    this.#allKinds = kinds;
    this.#seed = seed;
    // With few kinds, each seed has a side focus.
    const sides = SIDE_FOCUSES.filter((kind) => (kind === undefined ? focuses.length > 0 : kinds.includes(kind)));
    const fromMs = this.#pick([0, 0.25, 0.5]) * random() * untilMs;
    const side = sides.at((seed - 1) % sides.length);
    this.#slowAt = (side && SLOW_BESIDE[side]) ?? [];
    this.#sides = kinds
      .filter((kind) => kind === side || kind === "slow")
      .map((kind) => ({ kind, fromMs, left: SIDE_FOCUSED_MAX }));
  }

  /** Faults at fixed times. They also reach members, and programs that wait and pass no site. */
  timed(programs: readonly string[], members: readonly string[], ttlMs: number): Fault[] {
    const kinds = this.#kinds.filter((kind) => canStrike(kind) && !SIDE_FOCUSES.includes(kind));
    if (kinds.length === 0) return [];
    const standalone = members.filter((name) => !programs.includes(name));
    return (this.#isQuiet ? [standalone, standalone] : [programs, programs, members, members])
      .filter((names) => names.length > 0 && this.#random() < 0.5)
      .map((names) => ({
        kind: this.#pick(kinds),
        machines: [this.#pick(names)],
        atMs: Math.floor(this.#random() * this.#untilMs),
        durationMs: this.#duration(ttlMs),
      }));
  }

  /** `ttlMs` is the longest TTL that the programs have used so far. */
  at(opportunity: Opportunity, ttlMs: number): Fault | undefined {
    return this.#pauseOfHolder(opportunity, ttlMs) ?? this.#atSite(opportunity, ttlMs);
  }

  #pauseOfHolder(opportunity: Opportunity, ttlMs: number): Fault | undefined {
    const { machine, group, moment, key, lock, atMs } = opportunity;
    if (lock === undefined || !isStep(moment) || !this.#allKinds.includes("pause")) return undefined;
    const name = `${group} ${withoutIds(lock.tenure.name)} ${lock.isCause}`;
    const pauses = this.#locks.get(name) ?? new HolderPauses(this.#seed, this.#random);
    this.#locks.set(name, pauses);
    // Other faults would keep the other machines from taking over. If they have filled the time, a quiet run goes on.
    const untilMs = this.#isQuiet ? this.#durationMs : this.#untilMs;
    const allowsPause = opportunity.isCalm && atMs <= untilMs;
    const durationMs = pauses.before({ tenure: lock.tenure, moment, atMs, allowsPause }, ttlMs);
    if (durationMs === undefined) return undefined;
    const fault: Fault = { kind: "pause", machines: [machine], atMs: Math.floor(atMs), on: moment };
    // With the whole key, the fault still finds its step when shrinking has changed the timing.
    const prefix = withoutIds(key) === key ? key : folderOf(key);
    return { ...fault, ...(prefix !== "" && { key: prefix }), durationMs };
  }

  #atSite(opportunity: Opportunity, ttlMs: number): Fault | undefined {
    const { group, moment, key, lock, atMs } = opportunity;
    if (atMs > this.#untilMs || this.#faults >= FAULTS_MAX) return undefined;
    const name = `${group} ${moment} ${withoutIds(folderOf(key))} ${lock !== undefined}`;
    const site = this.#sites.get(name) ?? { visits: 0, lastMs: atMs, chances: FOCUSED_VISITS };
    this.#sites.set(name, site);
    site.visits += 1;
    const steady = (this.#steady * (atMs - site.lastMs)) / this.#untilMs;
    site.lastMs = atMs;
    // Code that runs only at the start, or only after an error, has few visits.
    const early = this.#early / (site.visits * Math.sqrt(site.visits));
    const chance = Math.min(0.5, (steady + early) / Math.max(4, this.#sites.size));
    const fits = (kind: Fault["kind"]): boolean =>
      canStrike(kind, moment) &&
      (kind !== "clock" || opportunity.readsClock) &&
      (kind !== "compaction" || opportunity.watches);
    // Without a quorum, no lease expires and no other machine gets ahead. So the focus waits.
    const isDue = this.#focused < FOCUSED_MAX && !opportunity.risksQuorum && site.chances-- > 0;
    const focus = isDue ? this.#focusAt(moment) : undefined;
    if (focus !== undefined && this.#random() < 0.7) {
      site.chances = 0;
      this.#focused += 1;
      return this.#faultOf(focus, true, opportunity, ttlMs);
    }
    const side = this.#sides.find(
      ({ kind, left, fromMs }) =>
        left > 0 && atMs >= fromMs && (kind === "slow" ? this.#slowAt.includes(moment) : fits(kind)),
    );
    if (side !== undefined && this.#random() < 0.5) {
      side.left -= 1;
      side.fromMs = atMs + (this.#random() * (this.#untilMs - atMs)) / 2;
      return this.#faultOf(side.kind, true, opportunity, ttlMs);
    }
    const hasStruck = this.#focused > 0 || this.#sides.some(({ left }) => left < SIDE_FOCUSED_MAX);
    if (this.#random() >= chance || (this.#isQuiet && (hasStruck || atMs < FOCUS_FIRST_MS))) return undefined;
    // Instant faults can strike at few moments, so they get a larger share there.
    const kinds = this.#kinds.filter(fits).flatMap((kind) => (isInstant(kind) ? [kind, kind] : kind));
    return kinds.length === 0 ? undefined : this.#faultOf(this.#pick(kinds), false, opportunity, ttlMs);
  }

  #focusAt(moment: Trigger): Fault["kind"] | undefined {
    if (this.#focus === undefined) return undefined;
    const [focus, on] = this.#focus;
    if (moment !== on && !ALIKE[moment]?.includes(on)) return undefined;
    // In HTTP, a reset is what makes an outcome unknown.
    const kind = focus === "unknown" && moment !== on ? "reset" : focus;
    return canStrike(kind, moment) && this.#allKinds.includes(kind) ? kind : undefined;
  }

  #faultOf(kind: Fault["kind"], isLong: boolean, opportunity: Opportunity, ttlMs: number): Fault {
    const { machine, moment, key, atMs, timeoutMs = Infinity } = opportunity;
    const random = this.#random;
    this.#faults += 1;
    const folder = folderOf(key);
    const fault = {
      kind,
      machines: [machine],
      atMs: Math.floor(atMs),
      ...(moment !== "serializable read" && { on: moment }),
      ...(folder !== "" && { key: folder }),
    };
    if (isInstant(kind)) return fault;
    if (kind === "crash" && random() < 0.6) return { ...fault, durationMs: 1_000 };
    if (kind === "slow" && timeoutMs <= TIMEOUT_MAX_MS) {
      // A write arrives soon after its call has failed, or the client's next write would overtake it. A response arrives
      // in time, or it would only be an error.
      const isLate = moment === "before write" && (isLong || random() < 0.5);
      const ms = isLate
        ? timeoutMs + this.#pick([50, 150, 500, 2_000])
        : timeoutMs * (isLong ? 0.9 : 0.2 + 0.7 * random());
      return { ...fault, durationMs: Math.ceil(ms) };
    }
    const durationMs = this.#duration(ttlMs, isLong);
    if (kind !== "clock") return { ...fault, durationMs };
    return { ...fault, durationMs, offsetMs: this.#pick([1, -1]) * this.#pick([3_000, ttlMs + 5_000, 90_000]) };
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
