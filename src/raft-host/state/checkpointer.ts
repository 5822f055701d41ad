/**
 * Decides when the index checkpoint of one state is written (checkpoint.ts). After a start from a checkpoint, it also runs the
 * scrub: it verifies in the background all that a start without a checkpoint verifies, and compares each revision with
 * the loaded index.
 */
import { messageOf, StoreError } from "../../base/errors.ts";
import { sleep, type Timer } from "../../platform/clock.ts";
import type { DiskFile } from "../../platform/disk.ts";
import { compareWithIndex } from "../../state-machine/index-checkpoint.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import { KEY_SPACE } from "../../state-machine/state-store.ts";
import {
  type CheckpointPart,
  checkpointDirectory,
  checkpointPath,
  writeCheckpoint,
} from "../../storage/checkpoint-file.ts";
import { CHUNK_BYTES } from "../../storage/snapshot-format.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import { type CheckpointWorld, checkpointOf, type LoadedCheckpoint, weightOf } from "./checkpoint.ts";
import { type PinnedSpace, tooMuchPinned } from "./pinned-space.ts";

const CHECK_INTERVAL_MS = 1_000;
/**
 * A new index checkpoint is due when the old one lacks this fraction of the revisions. The next start may wait for a stop. So
 * a stop writes one only if that takes less time than it saves the start.
 */
const DUE_FRACTION = { background: 1 / 8, stop: 1 / 2 } as const;
/**
 * How long an index checkpoint in the background waits after the last one or the start, for each revision. That limits
 * checkpoints to about 1 % of one CPU, and keeps them out of a bulk load.
 */
const INTERVAL_MS_PER_REVISION = 0.2;
/** It waits at least as long as for this multiple of `World.checkpointRevisions`: a minute, for a real disk. */
const INTERVAL_MIN_MULTIPLE = 30;
/** Background work pauses this long after each slice, which takes less than a millisecond. */
const PAUSE_MS = 1;
/**
 * An index checkpoint in the background is fsynced in pieces of this size, because a larger fsync delays those of the
 * WAL.
 */
const SYNC_BYTES = 128 << 10;
const SCRUB_SLICE_BYTES = 32 << 10;
const RETRY_MS = 60_000;
/**
 * An index checkpoint takes at most this fraction of the disk's free space. If it filled the disk, the member would
 * stop. The old file stays until the new one is complete, and a follower's snapshot grows by the size of one.
 */
const FREE_SPACE_FRACTION = 1 / 2;

export interface CheckpointerOptions {
  readonly world: CheckpointWorld;
  readonly state: StateBackend;
  readonly machine: StateMachine;
  /** The checkpoint from which the key index was loaded, if any. */
  readonly loaded: LoadedCheckpoint | undefined;
  readonly pinned: Pick<PinnedSpace, "isOverLimit" | "addScrub">;
  /**
   * A removed member never starts again, and a failed one releases its directory. Neither writes an index checkpoint.
   */
  readonly isOver: () => boolean;
  readonly onFailure: (error: unknown) => void;
}

export class Checkpointer {
  readonly #options: CheckpointerOptions;
  /** The index checkpoint on the disk. It is stale once `state.rewrites` differs. */
  #saved: { readonly weight: number; readonly rewrites: number } | undefined;
  #timer: Timer | undefined;
  #writing: Promise<void> | undefined;
  /** The interval before the next index checkpoint begins at this time. */
  #waitsSince = 0;
  #retryScrubAt = Infinity;
  #isStopped = false;
  /** Resolves when no scrub is running. */
  scrubbed: Promise<void> = Promise.resolve();

  constructor(options: CheckpointerOptions) {
    this.#options = options;
    const { loaded, state } = options;
    this.#saved = loaded && { weight: loaded.weight, rewrites: state.rewrites };
  }

  /** Call this before the first flush, so that the scrub reads the state that the start has loaded. */
  start(): void {
    const { world, state, loaded } = this.#options;
    if (this.#isStopped) return;
    if (loaded !== undefined) this.scrubbed = this.#scrub(state.totals);
    if (world.checkpointRevisions === undefined) return;
    this.#waitsSince = world.clock.now();
    this.#timer = world.clock.every(CHECK_INTERVAL_MS, () => this.check());
  }

  /** Starts the work that is due. Call this after each flush: under load, there is no other time between two flushes. */
  check(): void {
    const { world, state, machine, pinned } = this.#options;
    if (this.#timer === undefined || this.#isStopped || this.#writing !== undefined) return;
    const now = world.clock.now();
    if (now >= this.#retryScrubAt && !pinned.isOverLimit) this.scrubbed = this.#scrub(undefined);
    const revisions = Math.max(state.flushed.revisions, INTERVAL_MIN_MULTIPLE * world.checkpointRevisions!);
    const hasWaited = now >= this.#waitsSince + INTERVAL_MS_PER_REVISION * revisions;
    let work: Promise<void> | undefined;
    // The next start would load a stale index checkpoint in vain.
    if (this.#isStale) work = this.remove();
    else if (hasWaited && !machine.compactionPending && !state.wantsFlush) work = this.#write(true);
    this.#writing = work?.finally(() => {
      this.#writing = undefined;
    });
  }

  /** Ends the background work. Resolves when it no longer uses the disk. Idempotent. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    await Promise.all([this.#writing, this.scrubbed]);
  }

  /**
   * For a clean stop, after the last flush and after `stop`: writes an index checkpoint if one is due, without pauses.
   * That delays the stop by about a second for each million keys.
   */
  writeLast(): Promise<void> {
    this.#writing = this.#isStale ? this.remove().then(() => this.#write(false)) : this.#write(false);
    return this.#writing;
  }

  get #isStale(): boolean {
    return this.#saved !== undefined && this.#saved.rewrites !== this.#options.state.rewrites;
  }

  /** The file of the index checkpoint, for a follower that gets a snapshot. It ends early if there is none or a read fails. */
  async *stream(): AsyncGenerator<Uint8Array, void, undefined> {
    const { world, state } = this.#options;
    if (!this.#saved?.weight || this.#isStale) return;
    let file: DiskFile | undefined;
    try {
      file = await world.disk.openFile(checkpointPath(state.path), { create: false });
      for (let position = 0; ; position += CHUNK_BYTES) {
        const bytes = await file.read({ position, length: CHUNK_BYTES });
        if (bytes.length === 0) return;
        yield bytes;
      }
    } catch (error) {
      world.log.warn({ error: messageOf(error) }, "could not send the checkpoint");
    } finally {
      await file?.close();
    }
  }

  /** Never rejects. */
  async remove(): Promise<void> {
    const { world, state } = this.#options;
    if (world.checkpointRevisions === undefined) return;
    this.#saved = undefined;
    await world.disk.remove(checkpointDirectory(state.path)).catch((error: unknown) => {
      world.log.warn({ error: messageOf(error) }, "could not remove the checkpoint");
    });
  }

  /** Writes an index checkpoint if one is due. Never rejects, because the member needs none. */
  async #write(isBackground: boolean): Promise<void> {
    const { world, state, machine, isOver } = this.#options;
    const { disk, clock, checksum, log, checkpointRevisions = Infinity } = world;
    const { flushed, rewrites } = state;
    const weight = weightOf(flushed);
    const due = Math.max(checkpointRevisions, DUE_FRACTION[isBackground ? "background" : "stop"] * weight);
    if (weight - (this.#saved?.weight ?? 0) < due) return;
    const isObsolete = (): boolean => state.rewrites !== rewrites || isOver() || (isBackground && this.#isStopped);
    async function* paced(steps: Iterator<CheckpointPart | undefined>): AsyncGenerator<CheckpointPart> {
      for (;;) {
        if (isObsolete()) throw new StoreError("CANCELLED");
        const { done, value } = steps.next();
        if (done === true) return;
        if (value !== undefined) yield value;
        else if (isBackground) await sleep(clock, PAUSE_MS);
      }
    }
    try {
      const parts = isObsolete() ? undefined : checkpointOf(state, machine);
      if (parts === undefined) return;
      const startedAt = clock.now();
      this.#waitsSince = startedAt;
      if (machine.store.indexBytes > FREE_SPACE_FRACTION * (await disk.freeBytes())) {
        throw new Error("the disk has too little free space");
      }
      const syncBytes = isBackground ? SYNC_BYTES : Infinity;
      await writeCheckpoint(disk, checkpointPath(state.path), checksum, paced(parts[Symbol.iterator]()), syncBytes);
      this.#saved = { weight, rewrites };
      log.debug({ revisions: flushed.revisions, ms: Math.round(clock.now() - startedAt) }, "wrote a checkpoint");
    } catch (error) {
      if (isObsolete()) return;
      this.#waitsSince = clock.now() + RETRY_MS;
      log.warn({ error: messageOf(error) }, "could not write a checkpoint: the next start may be slower");
    }
  }

  /** `totals` are those of the flushed state, if they are known. Never rejects. */
  async #scrub(totals: string | undefined): Promise<void> {
    const { world, state, machine, pinned, onFailure } = this.#options;
    const { clock, log } = world;
    const { rewrites } = state;
    const startedAt = clock.now();
    this.#retryScrubAt = Infinity;
    let isDifferent = false;
    const visit = (key: Uint8Array, value: Uint8Array): void => {
      if (key[0] !== KEY_SPACE.revision) return;
      const found = compareWithIndex(machine.store, key, value);
      // A compaction may have removed the revision since.
      isDifferent ||=
        found === "different" || (found === "missing" && state.rewrites === rewrites && totals !== undefined);
    };
    let isEnded = false;
    const removeReader = pinned.addScrub(() => {
      isEnded = true;
    });
    let sliceBytes = 0;
    const pause = async (): Promise<void> => {
      sliceBytes = 0;
      await sleep(clock, PAUSE_MS);
      if (this.#isStopped) throw new StoreError("CANCELLED");
      if (isEnded) throw tooMuchPinned();
    };
    try {
      const found = await state.scrub(visit, (bytes) =>
        (sliceBytes += bytes) < SCRUB_SLICE_BYTES ? undefined : pause(),
      );
      if (this.#isStopped) return;
      if (isDifferent || (totals !== undefined && found !== totals)) {
        const message = "quorate: the checkpoint does not match the state. The data is intact: start the member again";
        throw new StoreError("INTERNAL", { message });
      }
      log.info({ ms: Math.round(clock.now() - startedAt) }, "the scrub has verified all records");
    } catch (error) {
      if (this.#isStopped) return;
      // Neither says anything about the data. For example, the process has too many open files for a while.
      if (!StoreError.is(error, "DISK_FAILED") && !StoreError.is(error, "UNAVAILABLE")) return onFailure(error);
      this.#retryScrubAt = clock.now() + RETRY_MS;
      log.warn({ error: messageOf(error) }, "could not complete the scrub: the member retries");
    } finally {
      removeReader();
    }
  }
}
