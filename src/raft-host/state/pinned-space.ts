/**
 * Pinned space: while a snapshot or the scrub reads the state, the disk frees nothing. The quotas do not see that,
 * because each compaction lowers their counts. This file keeps such readers from filling the volume. It counts the dead
 * records (docs/internals/design/memory.md#pinned-space):
 *
 *     dead bytes above the limit                  clients' snapshots and the scrub end, and no new reader is admitted
 *     and with the records above twice the limit  a follower's snapshot or the backup goes on, but writes are rejected
 *
 * Each reader also keeps the tables that LevelDB has rewritten, with their live records. No count shows these. So it
 * watches the volume's free space too, and acts if the readers keep more than is free
 * (docs/internals/design/memory.md#pinned-space):
 *
 *     less than twice the headroom    of several readers, the scrub or else the oldest client's snapshot ends
 *     less than the headroom          if several are left, and none of them can be ended, writes are rejected
 *     less than a quarter of it       all clients' snapshots and the scrub end, even a single one
 *
 * These tables do not count against the limit of dead bytes. Near the quota, one reader's tables alone would reach it.
 */
import { messageOf, StoreError } from "../../base/errors.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Disk } from "../../platform/disk.ts";
import type { Limits } from "../../platform/limits.ts";
import type { Logger } from "../../platform/log.ts";
import type { StateBackend, StateSnapshot } from "../../storage/state-backend.ts";
import type { SpaceReclaimer } from "./reclaimer.ts";

/** A look after each flush would not do: LevelDB goes on rewriting tables while a flush waits for it. */
const WATCH_INTERVAL_MS = 100;
/** Near the quota of a small volume, a single snapshot can leave less than the headroom free, but not so little of it. */
const LAST_RESORT_SHARE = 1 / 4;

/** The cluster needs these readers, so writes yield to them. */
export type EssentialReader = "follower" | "backup";

export type Reader =
  | { readonly kind: EssentialReader }
  /** A client's snapshot, or the scrub. `end` is called again and again until the reader has closed. */
  | { readonly kind: "optional"; readonly end: () => void };

/** What the last look at the volume has found. "crowded" is "low" with several readers, of which none can be ended. */
type Volume = "enough" | "low" | "crowded";

export interface PinnedSpaceOptions {
  readonly clock: Clock;
  readonly disk: Pick<Disk, "freeBytes">;
  readonly log: Logger;
  readonly limits: Pick<Limits, "pinnedBytes" | "headroomBytes">;
  readonly state: () => StateBackend;
  readonly space: Pick<SpaceReclaimer, "freePinned" | "deleteObsolete">;
}

/** How to raise the limit. */
export const MORE_SPACE = "use a larger volume (without a data directory: a higher memory limit)";

/** The error for a reader that is ended or not admitted. */
export function tooMuchPinned(): StoreError {
  return new StoreError("UNAVAILABLE", {
    message:
      "quorate: this member must free the space of old records, which it cannot do while its state is read: " +
      `retry later, read faster, or ${MORE_SPACE}`,
  });
}

export class PinnedSpace {
  readonly #options: PinnedSpaceOptions;
  /** Oldest first. Each change makes a new array, so a look at the volume can tell that its result is stale. */
  #readers: readonly Reader[] = [];
  #volume: Volume = "enough";
  /** Runs while there are readers. */
  #timer: Timer | undefined;
  #isLooking = false;
  /** The readers that have closed on a volume that is low, and whose tables are not deleted yet. */
  #deleting = 0;

  constructor(options: PinnedSpaceOptions) {
    this.#options = options;
  }

  /** The dead bytes that readers have kept on the disk. They count until they are freed. */
  get bytes(): number {
    return this.#options.state().pinnedBytes;
  }

  /** While this is true, open no reader. Readers that overlap would never let the member free the space. */
  get isOverLimit(): boolean {
    return this.bytes > this.#options.limits.pinnedBytes || this.#volume === "crowded";
  }

  /** By how much the records and the pinned bytes may grow together, without any write being rejected for one reader. */
  get roomBytes(): number {
    const { state, limits } = this.#options;
    return 2 * limits.pinnedBytes - state().recordBytes - this.bytes;
  }

  /** The reader because of which the state must not grow, if any. */
  get blocker(): EssentialReader | undefined {
    if (!this.isOverLimit || (this.roomBytes >= 0 && this.#volume !== "crowded")) return undefined;
    return this.essentialReader;
  }

  get essentialReader(): EssentialReader | undefined {
    return this.#readers.find((reader) => reader.kind !== "optional")?.kind;
  }

  /** A snapshot of the last flushed state. Only a snapshot that no write follows needs no `reader`. */
  open(reader: Reader | undefined): StateSnapshot {
    const snapshot = this.#options.state().snapshot();
    if (reader === undefined) return snapshot;
    const remove = this.#add(reader, "last");
    return { ...snapshot, close: () => snapshot.close().finally(remove) };
  }

  /**
   * The scrub counts as the oldest reader, also when it begins again. Otherwise its retry would end a client's only
   * snapshot. Call the result when it has released its tables.
   */
  addScrub(end: () => void): () => void {
    return this.#add({ kind: "optional", end }, "first");
  }

  /** Each call needs an object of its own. */
  #add(reader: Reader, place: "first" | "last"): () => void {
    const { clock, limits } = this.#options;
    this.#readers = place === "first" ? [reader, ...this.#readers] : [...this.#readers, reader];
    if (limits.headroomBytes > 0) this.#timer ??= clock.every(WATCH_INTERVAL_MS, () => void this.#look());
    return () => this.#remove(reader);
  }

  /** Call this after each flush, and regularly while there is none. */
  check(): void {
    if (this.isOverLimit) this.#endAll();
    this.#options.space.freePinned();
  }

  #remove(reader: Reader): void {
    if (!this.#readers.includes(reader)) return;
    this.#readers = this.#readers.filter((other) => other !== reader);
    if (this.#readers.length === 0) {
      this.#timer?.cancel();
      this.#timer = undefined;
    }
    if (this.#volume === "enough") return;
    this.#volume = this.#readers.length === 0 ? "enough" : "low";
    // LevelDB would delete the reader's tables only after its next compaction, which needs room first.
    this.#deleting += 1;
    void this.#options.space.deleteObsolete().finally(() => {
      this.#deleting -= 1;
    });
  }

  #endAll(): void {
    for (const reader of this.#readers) if (reader.kind === "optional") reader.end();
  }

  /** Never rejects. */
  async #look(): Promise<void> {
    if (this.#isLooking) return;
    this.#isLooking = true;
    const { limits, log } = this.#options;
    const readers = this.#readers;
    const wasDeleting = this.#deleting > 0;
    try {
      const freeBytes = await this.#freeBytesIfLow();
      if (freeBytes === undefined) {
        this.#volume = "enough";
        return;
      }
      if (this.#volume === "enough" && this.#readers.length > 0) this.#volume = "low";
      if (freeBytes < LAST_RESORT_SHARE * limits.headroomBytes) this.#endAll();
      // The tables of a reader that has closed may make enough room.
      if (!wasDeleting && readers === this.#readers) this.#endOldest();
    } catch (error) {
      // If the disk is broken, the next WAL write fails too, and stops the member.
      log.debug({ error: messageOf(error) }, "could not measure the free space");
    } finally {
      this.#isLooking = false;
    }
  }

  /** If other files have filled the volume, the end of a reader would not help. A snapshot is then needed most. */
  async #freeBytesIfLow(): Promise<number | undefined> {
    const { disk, limits, state } = this.#options;
    const freeBytes = await disk.freeBytes();
    // Readers end one at a time, and LevelDB can write the whole headroom before the tables of one are deleted.
    const canEndOne = this.#readers.length > 1 && this.#readers.some(({ kind }) => kind === "optional");
    if (freeBytes >= (canEndOne ? 2 : 1) * limits.headroomBytes) return undefined;
    const keptBytes = Math.max(await state().obsoleteBytes(), this.bytes);
    return keptBytes > freeBytes ? freeBytes : undefined;
  }

  #endOldest(): void {
    // The quota leaves room for one reader, which may need a part of the headroom.
    if (this.#readers.length < 2) return;
    const oldest = this.#readers.find((reader) => reader.kind === "optional");
    if (oldest === undefined) this.#volume = "crowded";
    else oldest.end();
  }
}
