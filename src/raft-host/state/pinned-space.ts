/**
 * Pinned space: while a snapshot or the scrub reads the state, the disk frees nothing. The quotas do not see that,
 * because each compaction lowers their counts. This file keeps such readers from filling the volume (decision 65):
 *
 *     dead bytes above the limit                  clients' snapshots and the scrub end, and no new reader is admitted
 *     and with the records above twice the limit  a follower's snapshot or the backup goes on, but writes are rejected
 */
import { StoreError } from "../../base/errors.ts";
import type { StateBackend, StateSnapshot } from "../../storage/state-backend.ts";
import type { SpaceReclaimer } from "./reclaimer.ts";

/** The cluster needs these readers, so writes yield to them. */
export type EssentialReader = "follower" | "backup";

export interface PinnedSpaceOptions {
  readonly state: () => StateBackend;
  readonly space: Pick<SpaceReclaimer, "freePinned">;
  readonly limitBytes: number;
  /** Called again and again until the space is freed. */
  readonly onOverLimit: () => void;
}

/** How to raise the limit. */
export const MORE_SPACE = "use a larger volume (without a data directory: a higher memory limit)";

/** The error for a reader that is ended or not admitted. */
export function tooMuchPinned(): StoreError {
  return new StoreError("UNAVAILABLE", {
    message:
      "quorate: this member must free the space of compacted revisions, which it cannot do while its state is read: " +
      `retry later, read faster, or ${MORE_SPACE}`,
  });
}

export class PinnedSpace {
  readonly #options: PinnedSpaceOptions;
  readonly #essential = new Map<StateSnapshot, EssentialReader>();

  constructor(options: PinnedSpaceOptions) {
    this.#options = options;
  }

  /** The dead bytes that readers have kept on the disk. They count until they are freed. */
  get bytes(): number {
    return this.#options.state().pinnedBytes;
  }

  /** While this is true, open no reader. Readers that overlap would never let the member free the space. */
  get isOverLimit(): boolean {
    return this.bytes > this.#options.limitBytes;
  }

  /** By how much the records and the pinned bytes may grow together, without any write being rejected for a reader. */
  get roomBytes(): number {
    const { state, limitBytes } = this.#options;
    return 2 * limitBytes - state().recordBytes - this.bytes;
  }

  /** The reader because of which the state must not grow, if any. */
  get blocker(): EssentialReader | undefined {
    if (!this.isOverLimit || this.roomBytes >= 0) return undefined;
    return this.#essential.values().next().value;
  }

  /** A snapshot of the last flushed state. */
  open(reader: EssentialReader | undefined): StateSnapshot {
    const snapshot = this.#options.state().snapshot();
    if (reader !== undefined) this.#essential.set(snapshot, reader);
    return {
      ...snapshot,
      close: () => {
        this.#essential.delete(snapshot);
        return snapshot.close();
      },
    };
  }

  /** Call this after each flush, and regularly while there is none. */
  check(): void {
    if (this.isOverLimit) this.#options.onOverLimit();
    this.#options.space.freePinned();
  }
}
