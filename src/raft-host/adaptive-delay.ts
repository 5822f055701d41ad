/**
 * The leader's two adaptive delays (docs/internals/design/replication.md#batching). Each waits briefly for more work,
 * to save messages or fsyncs. They decide only when the driver proposes and sends. No guarantee rests on them.
 */
import type { Clock, Timer } from "../platform/clock.ts";

/** How long the leader delays a new commit index, so that it can be piggybacked on the next entries. */
const COMMIT_UPDATE_DELAY_MS = 1;
/** Group commit: after a commit, the leader delays the next batch by this long for each caller. */
const BATCH_DELAY_MS = 0.2;
/** The maximum batch delay. */
const BATCH_DELAY_MS_MAX = 10;
/** The batch delay is also at most this many times as long as the last WAL write. */
const BATCH_DELAY_WRITES_MAX = 3;
/** The batch delay ends once this fraction of the callers has sent a command. */
const BATCH_CALLER_FRACTION = 0.9;
/** The batch delay also ends once there are this many commands. */
const BATCH_COMMANDS_ENOUGH = 256;

/**
 * The leader delays a new commit index briefly, so that it can be piggybacked on the next entries. That saves a third
 * of the frames while one caller writes sequentially. But if the caller first waits for a watcher on a follower, no
 * next entry comes, and the delay only adds latency. So after a useless delay, the leader sends the next commit
 * indexes without one.
 */
export class CommitUpdateDelay {
  readonly #clock: Clock;
  readonly #onTimeout: () => void;
  readonly #delay = new AdaptiveDelay();
  /** Set while a commit index waits. */
  #timer: Timer | undefined;

  /** `onTimeout` must send the commit index. */
  constructor(clock: Clock, onTimeout: () => void) {
    this.#clock = clock;
    this.#onTimeout = onTimeout;
  }

  /** Starts or ends the delay. `isHeld` says whether the Raft core holds back a new commit index. */
  update(isHeld: boolean): void {
    if (isHeld) {
      this.#timer ??= this.#start();
    } else if (this.#timer !== undefined) {
      this.#timer.cancel();
      this.#timer = undefined;
      this.#delay.report(true);
    }
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #start(): Timer {
    const waits = this.#delay.isWorthIt();
    // Even without a delay, the index is sent after the responses to the callers.
    return this.#clock.after(waits ? COMMIT_UPDATE_DELAY_MS : 0, () => {
      this.#timer = undefined;
      if (waits) this.#delay.report(false);
      this.#onTimeout();
    });
  }
}

/**
 * Group commit: callers that just got a response will soon send their next command. So the leader delays the batch
 * briefly, and pays one fsync for all of them. Without the delay, the callers split into two halves that alternate.
 */
export class BatchDelay {
  readonly #clock: Clock;
  readonly #onTimeout: () => void;
  readonly #delay = new AdaptiveDelay();
  /** Set while a batch waits. */
  #timer: Timer | undefined;
  /** How many commands the last delay collected. 0 if it timed out. */
  #lastBatchSize = 0;
  /** How many callers were waiting when entries were last committed. 0 after a delay has timed out. */
  #callers = 0;
  /** How long the last WAL write took. */
  #writeMs = 0;

  /** `onTimeout` must ask `isReady` again. */
  constructor(clock: Clock, onTimeout: () => void) {
    this.#clock = clock;
    this.#onTimeout = onTimeout;
  }

  /** At most one caller is writing, so a command has no others to wait for. */
  get isAlone(): boolean {
    return this.#callers <= 1;
  }

  onCommitted(callers: number): void {
    this.#callers = callers;
  }

  onWritten(ms: number): void {
    this.#writeMs = ms;
  }

  /** Whether to propose the `waiting` commands now. If not, a delay is running. `isFull`: they fill an entry. */
  isReady(waiting: number, isFull: boolean): boolean {
    if (waiting === 0) return true;
    const isEnough = isFull || waiting >= Math.min(BATCH_CALLER_FRACTION * this.#callers, BATCH_COMMANDS_ENOUGH);
    if (this.#timer !== undefined) {
      if (!isEnough) return false;
      this.#timer.cancel();
      this.#timer = undefined;
      // If each delay collects more commands than the one before, commands arrive at a steady rate, and a delay gains
      // nothing. So such a delay does not count as useful.
      if (waiting <= this.#lastBatchSize) this.#delay.report(true);
      this.#lastBatchSize = waiting;
      return true;
    }
    if (isEnough || !this.#delay.isWorthIt()) return true;
    const ms = Math.min(BATCH_DELAY_MS * this.#callers, BATCH_DELAY_MS_MAX, BATCH_DELAY_WRITES_MAX * this.#writeMs);
    this.#timer = this.#clock.after(ms, () => {
      this.#timer = undefined;
      this.#delay.report(false);
      this.#lastBatchSize = 0;
      this.#callers = 0;
      this.#onTimeout();
    });
    return false;
  }

  stop(): void {
    this.#timer?.cancel();
  }
}

/**
 * An adaptive delay, with exponential backoff: decides whether a short delay for more work is worth it. After a useless
 * delay, the next 3 delays are skipped. If the delay after these is useless too, 15 are skipped, then 63, and at most
 * 255. Each useful delay halves that number.
 */
class AdaptiveDelay {
  #skipped = 0;
  #left = 0;

  isWorthIt(): boolean {
    if (this.#left === 0) return true;
    this.#left -= 1;
    return false;
  }

  report(wasWorthIt: boolean): void {
    if (wasWorthIt) {
      this.#skipped >>= 1;
      return;
    }
    this.#skipped = Math.min(4 * this.#skipped + 3, 255);
    this.#left = this.#skipped;
  }
}
