/**
 * Chooses when the holders of one lock pause between two steps, until another machine has taken over. Each lock has a
 * budget of its own, which no other code can use up. Steps count instead of sites, because all queries may look alike.
 */
import { type RandomSource, randomInt } from "../../base/prng.ts";
import type { Moment, Trigger } from "./faults.ts";
import type { Tenure } from "./journal.ts";

/** A pause at these moments comes after any check of the lock's signal, and before the step takes effect. */
export function isStep(moment: Trigger): moment is Moment {
  return moment === "before write" || moment === "before request" || moment === "point";
}

export interface Step {
  readonly tenure: Tenure;
  readonly moment: Moment;
  readonly atMs: number;
  readonly allowsPause: boolean;
}

const PAUSES_MAX = 3;
/** A stale write may undo nothing unless other holders have taken this many steps during the pause. */
const TAKEOVER_STEPS = 4;
/** Fewer steps than this pass before a pause. It is small, because a program may hold the lock only once. */
const SKIPPED_STEPS = 5;

export class HolderPauses {
  readonly #random: RandomSource;
  #pauses = 0;
  /** When the last pause ends, and how many steps other holders have taken during it. */
  #last = { endsAtMs: 0, steps: 0 };
  /** How many steps pass before the next pause. */
  #skips: number;
  /** The tenure of the last step. */
  #tenure: Tenure | undefined;
  #hasSeveralSteps = false;

  /** The seeds take turns, so that each of the first steps gets a pause. */
  constructor(seed: number, random: RandomSource) {
    this.#random = random;
    this.#skips = seed % SKIPPED_STEPS;
  }

  /** Returns for how many milliseconds the holder pauses before this step, if it does. */
  before({ tenure, moment, atMs, allowsPause }: Step, ttlMs: number): number | undefined {
    const isFirstStep = tenure !== this.#tenure;
    this.#tenure = tenure;
    this.#hasSeveralSteps ||= !isFirstStep;
    if (atMs < this.#last.endsAtMs) this.#last.steps += 1;
    // One pause with a takeover is enough for a run.
    if (this.#last.steps >= TAKEOVER_STEPS || this.#pauses === PAUSES_MAX) return undefined;
    if (!allowsPause || tenure.lost !== undefined) return undefined;
    // The first of several queries is mostly a read. After a pause before it, the holder would still read what is new.
    if (isFirstStep && this.#hasSeveralSteps && moment !== "before write") return undefined;
    if (this.#skips-- > 0) return undefined;
    const durationMs = ttlMs + 1_000 * randomInt(this.#random, 5, 8);
    this.#pauses += 1;
    this.#last = { endsAtMs: atMs + durationMs, steps: 0 };
    this.#skips = randomInt(this.#random, 0, SKIPPED_STEPS - 1);
    return durationMs;
  }
}
