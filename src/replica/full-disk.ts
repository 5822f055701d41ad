/** What a replica does when a copy of the data does not fit on its disk: it makes room, or else it backs off. */
import type { ClusterIdentity } from "../autopilot/report.ts";
import { exponentialBackoff } from "../base/backoff.ts";
import { messageOf } from "../base/errors.ts";
import type { World } from "../platform/world.ts";
import { deleteRemoved } from "./directory.ts";
import type { FailedCopy } from "./facts.ts";

/**
 * How long a replica waits for the next copy of the data, after the first one has not fit. The time doubles with each
 * failure, because each attempt fills a disk that the application may need too.
 */
const BACKOFF_MIN_MS = 10_000;
const BACKOFF_MAX_MS = 300_000;

export class FullDisk {
  /** Set when a copy of the data has not fit on the disk, until a copy succeeds. */
  failedCopy: FailedCopy | undefined;
  /**
   * Pending while the old data in `removed/` is being deleted. No other code may move those files meanwhile. Never
   * rejects.
   */
  working: Promise<void> | undefined;
  readonly #world: Pick<World, "clock" | "disk" | "log">;
  readonly #wake: () => void;
  #failures = 0;

  constructor(world: Pick<World, "clock" | "disk" | "log">, wake: () => void) {
    this.#world = world;
    this.#wake = wake;
  }

  /**
   * Call this when a snapshot from the leader of `cluster` has not fit on the disk. Deletes old data if it can, and
   * otherwise starts the backoff.
   */
  onCopyFailed(cluster: ClusterIdentity | undefined): void {
    this.working ??= this.makeRoom(cluster).then((removed) => {
      this.working = undefined;
      if (removed === "deleted") return;
      const backoffMs = exponentialBackoff(BACKOFF_MIN_MS, this.#failures++, BACKOFF_MAX_MS);
      this.failedCopy = { retryAt: this.#world.clock.now() + backoffMs, hasRemovedData: removed === "kept" };
      this.#wake();
    });
  }

  onCopyInstalled(): void {
    this.failedCopy = undefined;
    this.#failures = 0;
  }

  /**
   * Deletes the old data in `removed/` if it belongs to `cluster`. That cluster's data must exist elsewhere: on a
   * leader, or in this directory's member. Never rejects.
   */
  async makeRoom(cluster: ClusterIdentity | undefined): ReturnType<typeof deleteRemoved> {
    const { disk, log } = this.#world;
    try {
      const removed = await deleteRemoved(disk, cluster);
      if (removed === "deleted") log.warn({}, "the disk is full: deleted the old copy of the data in removed/");
      return removed;
    } catch (error) {
      log.warn({ error: messageOf(error) }, "could not delete the old copy of the data in removed/");
      return "kept";
    }
  }
}
