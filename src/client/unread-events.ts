/**
 * The memory budget for the unread events of all watches of a process (docs/internals/design/memory.md#watch-events).
 * The member's history has the same events. So a watch can drop them, close its stream, and resume at its first unread
 * revision. Browsers have no budget. Dividing the budget into a window for each watch would not do: a window admits a
 * whole batch, and thousands of batches do not fit.
 */
import { StoreError } from "../base/errors.ts";
import { LinkedList } from "../base/linked-list.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import { type WireEvent, weightOf } from "../protocol/watch.ts";

/** The memory of a response, and of a key-value in addition to its weight (measured). */
const RESPONSE_BYTES = 256;
const KEY_VALUE_BYTES = 640;

/** While no revision is being reassembled, one postponed watch resumes in each such interval. */
const RESUME_INTERVAL_MS = 5;

/** What the budget needs of a watch. */
export interface DroppableWatch {
  /** Drops all unread events, and closes the stream. The next call of the reader resumes the watch. */
  drop(): void;
  /** Resumes a dropped watch whose reader was already waiting. */
  resume(): void;
}

/** The unread events of one watch. Each call that adds events may drop any watch, also this one. */
export interface UnreadAccount {
  /** The error that must end the watch, if these events and the buffered fragments are too large for one response. */
  rejection(events: readonly WireEvent[]): StoreError | undefined;
  /** A response was queued. */
  queued(events: readonly WireEvent[]): void;
  /** The reader has taken a queued response. */
  read(events: readonly WireEvent[]): void;
  /** A fragment of a revision was buffered. `isAwaited`: the reader waits for this revision. */
  fragment(events: readonly WireEvent[], isAwaited: boolean): void;
  /** The reader now waits for the revision whose fragments are buffered. */
  awaited(): void;
  fragmentsCleared(): void;
  /** The watch has ended. Its queue no longer grows, and the application may never read it. */
  close(): void;
}

interface Entry {
  readonly watch: DroppableWatch;
  queuedBytes: number;
  fragmentBytes: number;
  /** Set while the watch is in `#unread`. */
  unlink: (() => void) | undefined;
}

export class UnreadEvents {
  readonly #clock: Clock;
  readonly #maxBytes: number;
  readonly #maxRevisionBytes: number;
  #bytes = 0;
  /** The watches that have events, but no waiting reader. The one that is unread for longest comes first. */
  readonly #unread = new LinkedList<Entry>();
  /**
   * The watches whose readers wait for the other fragments of a revision, oldest first. The first one is outside the
   * budget, so that each revision up to `#maxRevisionBytes` arrives.
   */
  readonly #reassembling = new Set<Entry>();
  /** The watches that were dropped while reassembling. They resume one at a time. */
  readonly #postponed = new Set<Entry>();
  #timer: Timer | undefined;

  constructor(clock: Clock, maxBytes: number, maxRevisionBytes: number) {
    this.#clock = clock;
    this.#maxBytes = maxBytes;
    this.#maxRevisionBytes = maxRevisionBytes;
  }

  /** The estimated memory of the unread events. */
  get bytes(): number {
    return this.#bytes;
  }

  open(watch: DroppableWatch): UnreadAccount {
    const entry: Entry = { watch, queuedBytes: 0, fragmentBytes: 0, unlink: undefined };
    return {
      rejection: (events) => {
        const last = events.at(-1);
        if (last === undefined || entry.fragmentBytes + costOf(events) <= this.#maxRevisionBytes) return undefined;
        return revisionTooLarge(last.kv.modRevision, this.#maxRevisionBytes);
      },
      queued: (events) => {
        this.#charge(entry, costOf(events), 0);
        this.#markUnread(entry);
        this.#enforce(entry);
      },
      read: (events) => {
        this.#charge(entry, -costOf(events), 0);
        this.#unlist(entry);
        if (entry.queuedBytes + entry.fragmentBytes > 0) this.#markUnread(entry);
      },
      fragment: (events, isAwaited) => {
        this.#charge(entry, 0, costOf(events));
        if (isAwaited) this.#reassembling.add(entry);
        else this.#markUnread(entry);
        this.#enforce(entry);
      },
      awaited: () => {
        this.#unlist(entry);
        this.#reassembling.add(entry);
      },
      fragmentsCleared: () => {
        this.#charge(entry, 0, -entry.fragmentBytes);
        if (this.#reassembling.delete(entry)) this.#resumeOne();
        if (entry.queuedBytes === 0) this.#unlist(entry);
      },
      close: () => {
        this.#release(entry);
        this.#postponed.delete(entry);
      },
    };
  }

  #charge(entry: Entry, queuedBytes: number, fragmentBytes: number): void {
    entry.queuedBytes += queuedBytes;
    entry.fragmentBytes += fragmentBytes;
    this.#bytes += queuedBytes + fragmentBytes;
  }

  #markUnread(entry: Entry): void {
    entry.unlink ??= this.#unread.add(entry);
  }

  #unlist(entry: Entry): void {
    entry.unlink?.();
    entry.unlink = undefined;
  }

  #release(entry: Entry): void {
    this.#charge(entry, -entry.queuedBytes, -entry.fragmentBytes);
    this.#unlist(entry);
    this.#reassembling.delete(entry);
  }

  #isExceeded(): boolean {
    if (this.#bytes <= this.#maxBytes) return false;
    const [first] = this.#reassembling;
    return this.#bytes - (first?.fragmentBytes ?? 0) > this.#maxBytes;
  }

  /** `grown` has just got more events. */
  #enforce(grown: Entry): void {
    while (this.#isExceeded()) {
      const [oldest] = this.#unread;
      if (oldest === undefined) {
        if (this.#reassembling.has(grown)) this.#postpone(grown);
        return;
      }
      this.#drop(oldest);
    }
  }

  #drop(entry: Entry): void {
    this.#release(entry);
    entry.watch.drop();
  }

  #postpone(entry: Entry): void {
    this.#drop(entry);
    this.#postponed.add(entry);
    // Each reassembled revision resumes one watch. That is not enough, because a resumed watch may fail.
    this.#timer ??= this.#clock.every(RESUME_INTERVAL_MS, () => {
      if (this.#reassembling.size === 0) this.#resumeOne();
      if (this.#postponed.size > 0) return;
      this.#timer?.cancel();
      this.#timer = undefined;
    });
  }

  #resumeOne(): void {
    const [first] = this.#postponed;
    if (first === undefined) return;
    this.#postponed.delete(first);
    first.watch.resume();
  }
}

/** Callers handle `COMPACTED` already: they read their keys again, and watch from a later revision. */
function revisionTooLarge(revision: number, maxBytes: number): StoreError {
  const limit = `the ${Math.floor(maxBytes / 2 ** 20)} MiB of memory that this process allows`;
  const cause = `the response with revision ${revision} needs more than ${limit}, so the watch treats it as compacted`;
  const message = `quorate: ${cause}. Read the keys again, and watch from there`;
  return new StoreError("COMPACTED", { message, details: { compactRevision: revision + 1, maxBytes } });
}

function costOf(events: readonly WireEvent[]): number {
  let bytes = RESPONSE_BYTES;
  for (const event of events) bytes += weightOf(event) + (event.prevKv === undefined ? 1 : 2) * KEY_VALUE_BYTES;
  return bytes;
}
