/**
 * Differential testing: runs random programs on two stores until enough operations have been compared.
 *
 * Both stores start empty and get the same requests, so their revisions are equal and responses compare directly.
 * Starting an etcd costs as much as hundreds of operations, so most programs reuse a pair. The pair is cleared
 * (everything deleted and compacted), and revisions are counted from there. A program thus sees the same state wherever
 * it runs, so a failing one can be shrunk, and replayed alone by seed and path. After a difference the stores may have
 * diverged, so the next program gets a new pair.
 */
import * as fc from "fast-check";
import { isReadOnlyTxn } from "../../../src/protocol/request-table.ts";
import { runDetailsOf } from "../../support/run-details.ts";
import type { Normaliser } from "./normalisers.ts";
import { Difference, Pair, type PairOptions } from "./pair.ts";
import { type Program, programOf } from "./program.ts";
import type { Side, Step, StepResponse, WatchMessages } from "./response.ts";

export interface ComparisonOptions {
  /** Opens new stores. */
  readonly open: () => Promise<{
    readonly etcd: Side;
    readonly quorate: Side;
    readonly normalisers: readonly Normaliser[];
  }>;
  readonly seed: number;
  /**
   * The minimum number to compare. A request counts as one, however many operations it holds. So does a comparison of
   * watch events.
   */
  readonly operations: number;
  /** The fast-check path from the report of an earlier failure. Only that program is run. */
  readonly path?: string | undefined;
  /** The maximum steps of a program. Default 60. */
  readonly maxLength?: number;
  /** Pairs of stores that run programs concurrently, because a call mostly waits. Default 1. */
  readonly lanes?: number;
  /** Called after each round with the number of operations compared so far. */
  readonly onRound?: (operations: number) => void;
}

export interface Comparison {
  readonly programs: number;
  readonly operations: number;
  /** How often each kind of step succeeded and each error occurred. */
  readonly responses: ReadonlyMap<string, number>;
}

/** Programs per round: a round is what fast-check runs with one seed. */
const PROGRAMS_PER_ROUND = 25;
const STEPS_MAX = 60;

/** Throws an `Error` that shows the smallest program found, and how to run it again. */
export async function compareStores(options: ComparisonOptions): Promise<Comparison> {
  const comparing = new Comparing(options);
  const lanes = options.path === undefined ? (options.lanes ?? 1) : 1;
  const ended = await Promise.allSettled(Array.from({ length: lanes }, () => comparing.lane()));
  const failed = ended.find((each) => each.status === "rejected");
  if (failed !== undefined) throw failed.reason;
  return comparing;
}

class Comparing implements Comparison {
  readonly responses = new Map<string, number>();
  programs = 0;
  operations = 0;
  readonly #options: ComparisonOptions;
  readonly #programs: fc.Arbitrary<Program>;
  #rounds = 0;
  /** The lane that found a difference and is shrinking it. The other lanes can stop. */
  #failed: Lane | undefined;

  constructor(options: ComparisonOptions) {
    this.#options = options;
    this.#programs = programOf(options.maxLength ?? STEPS_MAX);
  }

  /**
   * Runs whole rounds of programs, one after the other, on its own pair. A round is the same in whichever lane it runs.
   */
  async lane(): Promise<void> {
    const lane = new Lane({ open: this.#options.open, onAnswer: (step, response) => this.#count(step, response) });
    try {
      while (!this.#isDone(lane)) {
        await this.#round(lane, (this.#options.seed + this.#rounds++) | 0);
        if (this.#options.path !== undefined) break;
        this.#options.onRound?.(this.operations);
      }
    } finally {
      await lane.drop();
    }
  }

  async #round(lane: Lane, seed: number): Promise<void> {
    const run = async (program: Program): Promise<void> => {
      if (this.#isDone(lane)) return;
      try {
        await lane.run(program);
        this.programs += 1;
      } catch (error) {
        this.#failed ??= lane;
        throw error;
      }
    };
    const details = await runDetailsOf(fc.property(this.#programs, run), {
      seed,
      numRuns: PROGRAMS_PER_ROUND,
      ...(this.#options.path === undefined ? {} : { path: this.#options.path }),
    });
    if (!details.failed || this.#failed !== lane) return;
    const { errorInstance, counterexamplePath } = details;
    throw new Error(
      "etcd and quorate differ. The smallest program found, with revisions as on a new store:\n" +
        `${errorInstance instanceof Error ? errorInstance.message : String(errorInstance)}\n` +
        `Again: npm run test:etcd -- --seed ${seed} --path ${counterexamplePath}`,
      // The underlying error, if there was more than a difference.
      errorInstance instanceof Difference ? { cause: errorInstance.cause } : { cause: errorInstance },
    );
  }

  #isDone(lane: Lane): boolean {
    return this.#failed === undefined ? this.operations >= this.#options.operations : this.#failed !== lane;
  }

  #count(step: Step, response: StepResponse): void {
    const name = nameOf(step, response);
    this.responses.set(name, (this.responses.get(name) ?? 0) + 1);
    this.operations += 1;
  }
}

type LaneOptions = Pick<ComparisonOptions, "open"> & Pick<PairOptions, "onAnswer">;

/** A pair of stores, which is replaced when a program needs a new one. */
class Lane {
  readonly #options: LaneOptions;
  #pair: Pair | undefined;

  constructor(options: LaneOptions) {
    this.#options = options;
  }

  async run({ fresh, operations }: Program): Promise<void> {
    if (fresh) await this.drop();
    try {
      if (this.#pair === undefined) {
        this.#pair = new Pair({ ...(await this.#options.open()), onAnswer: this.#options.onAnswer });
        if (!fresh) await this.#pair.clear();
      } else {
        await this.#pair.clear();
      }
      for (const operation of operations) await operation.run(this.#pair);
      await this.#pair.compareAll();
    } catch (error) {
      await this.drop();
      throw error;
    }
  }

  async drop(): Promise<void> {
    const used = this.#pair;
    this.#pair = undefined;
    await used?.[Symbol.asyncDispose]();
  }
}

function nameOf(step: Step, response: StepResponse): string {
  switch (response.kind) {
    case "refused":
      return response.message;
    case "granted":
      return step.kind === "txn" && isReadOnlyTxn(step) ? "read-only txn" : step.kind;
    case "told":
      return nameOfTold(step, response);
  }
}

function nameOfTold(step: Step, { messages }: WatchMessages): string {
  if (step.kind !== "watch") {
    if (messages.some(({ compactRevision }) => compactRevision !== 0)) return "look, compacted";
    return messages.length > 0 ? "look, events" : "look";
  }
  const [message] = messages;
  const name = `watch ${step.request.kind}`;
  if (message === undefined) return `${name}, no response`;
  return message.cancelReason === "" ? name : `${name}: ${message.cancelReason}`;
}
