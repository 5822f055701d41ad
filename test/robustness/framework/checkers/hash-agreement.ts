import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

interface HashSample {
  readonly member: string;
  readonly time: number;
  readonly applied: number;
  readonly stateHash: string;
}

/** Members that have applied the same entry must have the same state hash. */
export class HashAgreement {
  readonly #first = new Map<number, HashSample>();
  #verdict: Verdict = OK;
  #compared = 0;

  add(sample: HashSample): void {
    const first = this.#first.get(sample.applied);
    if (first === undefined) {
      this.#first.set(sample.applied, sample);
      return;
    }
    if (first.member !== sample.member) this.#compared++;
    if (first.stateHash === sample.stateHash || this.#verdict.verdict !== "ok") return;
    this.#verdict = violation(
      `different states at applied index ${sample.applied}: ${first.member} has ${first.stateHash} (at ${first.time.toFixed(1)} ms), ` +
        `${sample.member} has ${sample.stateHash} (at ${sample.time.toFixed(1)} ms)`,
      [first, sample].map(
        (one) => `${one.time.toFixed(1)} ms: ${one.member} at index ${one.applied}: ${one.stateHash}`,
      ),
    );
  }

  /** How many comparisons were made between different members. Without any, a run proves nothing. */
  get compared(): number {
    return this.#compared;
  }

  /** The first difference, if there was one. */
  verdict(): Verdict {
    return this.#verdict;
  }
}
