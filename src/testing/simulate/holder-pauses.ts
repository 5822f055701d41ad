/**
 * Chooses when the holders of one lock pause between two steps, until another machine has taken over. Each lock has a
 * budget of its own, which no other code can use up. Steps count instead of sites, because all queries may look alike.
 */
import { type RandomSource, randomInt } from "../../base/prng.ts";
import type { Moment, Trigger } from "./faults.ts";
import type { HeldLock, Tenure } from "./journal.ts";

/** A pause at these moments comes after any check of the lock's signal, and before the step takes effect. */
export function isStep(moment: Trigger): moment is Moment {
  return moment === "before write" || moment === "before request" || moment === "point";
}

export interface Step {
  readonly lock: HeldLock;
  readonly moment: Moment;
  readonly atMs: number;
  /** False if other faults keep all other machines from taking over. */
  allowsTakeover(): boolean;
}

const PAUSES_MAX = 2;
/** Fewer steps than this pass before a pause. It is small, because a program may hold the lock only once. */
const STEPS_MAX = 5;

export class HolderPauses {
  readonly #random: RandomSource;
  #left = PAUSES_MAX;
  /** When the last pause ends. */
  #fromMs = 0;
  /** How many steps pass before the next pause is due. */
  #steps: number;
  /** From this time on, any step will do. Other faults may have made steps rare. */
  #waitsUntilMs: number | undefined;
  /** The tenure of the last step, and how many tenures have taken a step. */
  #tenure: Tenure | undefined;
  #tenures = 0;
  #hasSeveralSteps = false;

  /** The seeds take turns, so that each of the first steps gets a pause. */
  constructor(seed: number, random: RandomSource) {
    this.#random = random;
    this.#steps = seed % STEPS_MAX;
  }

  /** Returns for how many milliseconds the holder pauses before this step, if it does. */
  before({ lock, moment, atMs, allowsTakeover }: Step, ttlMs: number): number | undefined {
    const isFirstStep = lock.tenure !== this.#tenure;
    this.#tenure = lock.tenure;
    if (isFirstStep) this.#tenures += 1;
    else this.#hasSeveralSteps = true;
    // The first of several queries is mostly a read. After a pause before it, the holder would still read what is new.
    if (isFirstStep && this.#hasSeveralSteps && moment !== "before write") return undefined;
    if (this.#left === 0 || atMs < this.#fromMs || lock.tenure.lost !== undefined || !allowsTakeover())
      return undefined;
    this.#waitsUntilMs ??= atMs + ttlMs;
    // If all callers wait for the holder, nobody takes over. But the first tenure may be the only one.
    const isGoodStep = this.#steps-- <= 0 && (lock.isContended || this.#tenures === 1);
    if (!isGoodStep && (this.#tenures === 1 || atMs < this.#waitsUntilMs)) return undefined;
    // The next holders need time for several writes, or the stale one may undo nothing.
    const durationMs = ttlMs + 1_000 * randomInt(this.#random, 5, 8);
    this.#left -= 1;
    this.#fromMs = atMs + durationMs;
    this.#steps = randomInt(this.#random, 0, STEPS_MAX - 1);
    this.#waitsUntilMs = undefined;
    return durationMs;
  }
}
