/**
 * Physical compaction: removes old revisions after a compaction, in small steps between other work (etcd-semantics
 * 3.2). It waits for flushes in between, because each removed record takes memory until the next flush.
 */
import { type Clock, sleep } from "../platform/clock.ts";
import type { Applier } from "./applier.ts";
import type { Flusher } from "./flusher.ts";

/** The number of records or keys in one step, as in etcd. */
const BATCH_LIMIT = 1_000;
/** The pause after each step, as in etcd. */
const PAUSE_MS = 10;
/** Not 0, because a run may have to wait for a read. */
const HURRIED_PAUSE_MS = 1;

export interface CompactionRunnerOptions {
  readonly applier: Applier;
  readonly flusher: Flusher;
  readonly clock: Clock;
  /** Once this is false, the run removes nothing more. */
  readonly isRunning: () => boolean;
  readonly onFailure: (error: unknown) => void;
}

export class CompactionRunner {
  readonly #options: CompactionRunnerOptions;
  #run: Promise<boolean> | undefined;
  #pauseMs = PAUSE_MS;

  constructor(options: CompactionRunnerOptions) {
    this.#options = options;
  }

  /**
   * Starts a run, or joins the one in progress. Resolves with true when all old revisions are gone from the disk too,
   * and with false if the member stops first.
   */
  run(): Promise<boolean> {
    this.#run ??= this.#compactAll();
    return this.#run;
  }

  /** Shortens the pauses of the run in progress. */
  hurry(): void {
    if (this.#run !== undefined) this.#pauseMs = HURRIED_PAUSE_MS;
  }

  async #compactAll(): Promise<boolean> {
    const { applier, flusher, clock, isRunning, onFailure } = this.#options;
    try {
      for (;;) {
        await new Promise<void>((resolve) => applier.atBoundary(resolve));
        if (!isRunning()) return false;
        const isDone = applier.machine.compactStep(BATCH_LIMIT);
        if (isDone || flusher.isFull) await flusher.flush();
        if (!isRunning()) return false;
        // A paused flusher has flushed nothing, because a snapshot is about to replace the state. Continue with the new
        // state.
        if (isDone && !flusher.isPaused && !applier.machine.compactionPending) return true;
        await sleep(clock, this.#pauseMs);
      }
    } catch (error) {
      onFailure(error);
      return false;
    } finally {
      // Clear the run synchronously with the last check of `compactionPending`. Otherwise the caller of a later
      // compaction could join a run that no longer checks for new ones.
      this.#run = undefined;
      this.#pauseMs = PAUSE_MS;
    }
  }
}
