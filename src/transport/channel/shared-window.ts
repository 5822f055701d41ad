/**
 * Flow control for all watch streams that go to the member's own process. Each stream has a window too (watch-flow.ts),
 * but one put may go to thousands of streams. While the shared window is full, the streams wait in a FIFO queue, and
 * their events stay in the member's history. Only events wait: calls and the requests of a stream do not.
 */
import type { Clock } from "../../platform/clock.ts";
import type { WatchStreamOptions } from "../../protocol/channel.ts";
import { type WireWatchResponse, weightOf } from "../../protocol/watch.ts";
import { WatchFlow, type WatchFlowHost } from "./watch-flow.ts";

export const SHARED_WINDOW_BYTES: number = 2 << 20;

/** A message counts as this many bytes plus the size of its events. */
const MESSAGE_BYTES = 64;

/** How many streams get their turn in one iteration of the event loop. */
const TURNS = 256;

export interface SharedWindowHost extends Pick<WatchFlowHost, "open" | "ended"> {
  /** The message occupies `bytes` of the stream's own window, and of the shared one until `release`. */
  deliver(response: WireWatchResponse, bytes: number): void;
}

interface Stream {
  readonly flow: WatchFlow;
  /** The stream has waited, and may send one batch of events before the streams that still wait. */
  hasTurn: boolean;
}

export class SharedWindow {
  readonly #clock: Clock;
  #left: number;
  readonly #waiting = new Set<Stream>();
  /**
   * The streams that have found the window full in their turn. They go before all others. Otherwise a replay would
   * starve, because the hub serves new events first.
   */
  readonly #overdue = new Set<Stream>();
  #isScheduled = false;
  /** Streams have just got their turn, and the hub has not served them yet. Until then, no other stream may go first. */
  #hasResumed = false;

  constructor(clock: Clock, bytes: number = SHARED_WINDOW_BYTES) {
    this.#clock = clock;
    this.#left = bytes;
  }

  open({ open, deliver, ended }: SharedWindowHost, options: WatchStreamOptions): WatchFlow {
    const host: WatchFlowHost = {
      open,
      ended,
      hasCapacity: () => true,
      admitsEvents: () => this.#admits(stream),
      deliver: (response) => {
        let bytes = MESSAGE_BYTES;
        for (const event of response.events) bytes += weightOf(event);
        if (response.events.length > 0) stream.hasTurn = false;
        this.#left -= bytes;
        deliver(response, bytes);
        return bytes;
      },
    };
    const stream: Stream = { flow: new WatchFlow(host, options), hasTurn: false };
    return stream.flow;
  }

  /** Call this when messages have arrived, also if their stream is closed by now. No reader needs to have read them. */
  release(bytes: number): void {
    this.#left += bytes;
    this.#schedule();
  }

  get #hasWaiting(): boolean {
    return this.#waiting.size > 0 || this.#overdue.size > 0 || this.#hasResumed;
  }

  #admits(stream: Stream): boolean {
    if (this.#left > 0 && (stream.hasTurn || !this.#hasWaiting)) return true;
    (stream.hasTurn ? this.#overdue : this.#waiting).add(stream);
    return false;
  }

  #schedule(): void {
    if (this.#isScheduled || !this.#hasWaiting) return;
    this.#isScheduled = true;
    this.#clock.defer(() => {
      this.#isScheduled = false;
      this.#hasResumed = false;
      if (this.#left <= 0) return;
      const streams = this.#takeNext();
      this.#hasResumed = streams.length > 0;
      for (const { flow } of streams) flow.resume();
      // These streams may have nothing to send, and then no `release` follows.
      this.#schedule();
    });
  }

  #takeNext(): readonly Stream[] {
    const streams = [...this.#overdue];
    this.#overdue.clear();
    if (streams.length > 0) return streams;
    for (const stream of this.#waiting) {
      this.#waiting.delete(stream);
      stream.hasTurn = true;
      if (streams.push(stream) === TURNS) break;
    }
    return streams;
  }
}
