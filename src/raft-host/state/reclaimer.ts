/**
 * Space reclamation (defragmentation): frees the disk space of dropped records. It runs after many bytes were dropped,
 * and when the database is much larger than its records.
 */
import type { Logger } from "../../platform/log.ts";
import { isWasteful } from "../../storage/reclaim.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import { SEGMENT_BYTES } from "../../storage/wal-segments.ts";

/** After this many dropped bytes, a run begins without a measurement of the database. */
export const RECLAIM_THRESHOLD_BYTES: number = 32 << 20;
/** Backoff: if a run did not help enough, the next measurements are ignored: at most this many, for some minutes. */
const IGNORED_MAX = 64;

export class SpaceReclaimer {
  readonly #state: () => StateBackend;
  readonly #log: Logger;
  readonly #thresholdBytes: number;
  #running: Promise<boolean> | undefined;
  #stopped = false;
  /** How many measurements will be ignored from now on. */
  #ignoring = 0;
  /** How many measurements will be ignored after the next run. */
  #ignoreNext = 0;

  constructor(state: () => StateBackend, log: Logger, segmentBytes: number = SEGMENT_BYTES) {
    // A small volume has small segments, and no room for as many dropped bytes.
    this.#thresholdBytes = (RECLAIM_THRESHOLD_BYTES * segmentBytes) / SEGMENT_BYTES;
    this.#state = state;
    this.#log = log;
  }

  stop(): void {
    this.#stopped = true;
  }

  flushed(): void {
    if (this.#state().droppedBytes >= this.#thresholdBytes) void this.#reclaim();
  }

  /** Frees the records that readers have pinned, once the last reader is gone. A few wait for the next ordinary run. */
  freePinned(): void {
    const state = this.#state();
    if (state.hasReaders) return;
    if (state.pinnedRecordBytes >= this.#thresholdBytes) void this.#run();
    else state.pinnedRecordBytes = 0;
  }

  /** Deletes the tables that only closed readers have kept. Never rejects. */
  async deleteObsolete(): Promise<void> {
    if (this.#stopped) return;
    await this.#state()
      .deleteObsolete()
      .catch((error: unknown) => this.#warn(error));
  }

  measured(diskBytes: number): void {
    if (!isWasteful(diskBytes, this.#state().keptBytes)) {
      this.#ignoring = 0;
      this.#ignoreNext = 0;
    } else if (this.#ignoring > 0) this.#ignoring -= 1;
    else void this.#reclaim();
  }

  /** A run in progress may have missed the records that were dropped last. So wait for it, and then run again. */
  async reclaim(): Promise<void> {
    await this.#running;
    await this.#run();
  }

  async #reclaim(): Promise<void> {
    if (this.#running !== undefined || !(await this.#run())) return;
    this.#ignoring = this.#ignoreNext;
    this.#ignoreNext = Math.min(IGNORED_MAX, 2 * this.#ignoreNext + 1);
  }

  /** Starts a run, or joins the one in progress. Resolves with false if it did not finish. */
  #run(): Promise<boolean> {
    this.#running ??= this.#attempt().finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  async #attempt(): Promise<boolean> {
    if (this.#stopped) return false;
    const state = this.#state();
    // A reader may come and go during the run, and pin records in ranges that the run has passed.
    const { pinnedRecordBytes: before } = state;
    try {
      const isDone = await state.reclaim();
      if (isDone) state.pinnedRecordBytes = Math.max(0, state.pinnedRecordBytes - before);
      return isDone;
    } catch (error) {
      // Otherwise no follower could get a snapshot while the runs fail.
      state.pinnedRecordBytes = 0;
      this.#warn(error);
      return false;
    }
  }

  /** The member continues. If the disk is broken, the next WAL write fails too, and stops it. */
  #warn(error: unknown): void {
    if (!this.#stopped) this.#log.warn({ error: String(error) }, "could not reclaim the space of compacted revisions");
  }
}
