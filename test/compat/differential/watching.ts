/** One store's watch stream during a program. Separates the responses to requests from each watcher's events. */
import { spanOf } from "../../../src/protocol/range.ts";
import type { TxnRequest } from "../../../src/protocol/requests.ts";
import type { WatchCreate, WatchId, WatchRequest } from "../../../src/protocol/watch.ts";
import { bytes } from "../../support/state.ts";
import type { WatchFeed, WatchMessage } from "./response.ts";

/**
 * A watcher that is created and cancelled after each request, to mark the end of that request's responses. No program
 * uses its id.
 */
const MARKER = 424_242;
const MARKER_REQUESTS: readonly WatchRequest[] = [
  { kind: "create", key: bytes("no program writes this key"), watchId: MARKER },
  { kind: "cancel", watchId: MARKER },
];

export class SideStream {
  readonly #feed: WatchFeed;
  /** Watchers that requested progress notifications. */
  readonly #notified = new Set<WatchId>();
  /** Each watcher's messages since the last look. */
  readonly #received = new Map<WatchId, WatchMessage[]>();

  constructor(feed: WatchFeed) {
    this.#feed = feed;
  }

  /** Returns the responses to the request: often one message, sometimes none. */
  async request(request: WatchRequest): Promise<WatchMessage[]> {
    for (const each of [request, ...MARKER_REQUESTS]) this.#feed.request(each);
    const responses: WatchMessage[] = [];
    for (;;) {
      const message = await this.#feed.next();
      const { watchId, created, canceled } = message;
      if (this.#routeNotification(message)) continue;
      if (watchId !== MARKER) responses.push(message);
      else if (canceled) return responses;
      // A rejection has the id -1, which a watcher may have too.
      if (created && canceled) continue;
      if (created) this.#received.set(watchId, []);
      if (created && request.kind === "create" && request.progressNotify === true) this.#notified.add(watchId);
      else if (canceled) {
        this.#received.delete(watchId);
        this.#notified.delete(watchId);
      }
    }
  }

  /** Waits for a message that satisfies `isLast`, and returns all of the watcher's messages since the last look. */
  async look(watchId: WatchId, isLast: (message: WatchMessage) => boolean): Promise<WatchMessage[]> {
    for (;;) {
      const received = this.#received.get(watchId)!;
      if (received.length > 0 && isLast(received.at(-1)!)) {
        this.#received.set(watchId, []);
        return received;
      }
      const message = await this.#feed.next();
      if (!this.#routeNotification(message)) throw new Error(`nobody asked for ${JSON.stringify(message)}`);
    }
  }

  /** Returns the watcher's messages without waiting. */
  take(watchId: WatchId): WatchMessage[] {
    const received = this.#received.get(watchId)!;
    this.#received.set(watchId, []);
    return received;
  }

  close(): void {
    this.#feed.close();
  }

  /** Sets aside the messages that respond to no request: events, and cancellations by compaction. */
  #routeNotification(message: WatchMessage): boolean {
    if (message.events.length === 0 && message.compactRevision === 0) {
      // Progress notifications can come at any time: etcd's after ten minutes, ours also before a compaction.
      return !message.created && !message.canceled && this.#notified.has(message.watchId);
    }
    const received = this.#received.get(message.watchId);
    if (received === undefined) throw new Error(`a response for an unknown watcher: ${JSON.stringify(message)}`);
    received.push(message);
    return true;
  }
}

/**
 * Produces a put and a delete event for every watcher, at one revision. A watcher that has received one of them has
 * received everything before.
 */
export function sentinel(watchers: readonly WatchCreate[]): TxnRequest {
  const keys = [...new Set(watchers.map(({ key, rangeEnd }) => spanOf(watchKey(key), rangeEnd).low))].map(bytes);
  return inTurn(
    keys.map((key) => ({ kind: "put", key, value: bytes("sentinel") })),
    keys.map((key) => ({ kind: "deleteRange", key })),
  );
}

/**
 * Runs the parts at one revision, even on the same keys: a later sibling may delete what an earlier one puts
 * (etcd-semantics 2.5).
 */
export function inTurn(...parts: readonly TxnRequest["success"][]): TxnRequest {
  const all = (success: TxnRequest["success"]): TxnRequest => ({ kind: "txn", compare: [], success, failure: [] });
  return all(parts.map(all));
}

/** An empty key means the lowest key (etcd-semantics 4.2). */
const watchKey = (key: Uint8Array): Uint8Array => (key.length === 0 ? Uint8Array.of(0) : key);
