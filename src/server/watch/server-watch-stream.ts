import { ERRORS } from "../../base/errors.ts";
import type { Timer } from "../../platform/clock.ts";
import { type Span, spanOf } from "../../protocol/range.ts";
import type { WatchCreate, WatchId, WatchUpdate, WireEvent } from "../../protocol/watch.ts";
import type { WatchSelection } from "./reader.ts";

/** etcd's WatchResponse without its header. The owner of the sink adds the header, with `revision`. */
export interface WatchMessage extends WatchUpdate {
  /** 0 if the watcher was canceled because of a compaction. */
  readonly revision: number;
}

/**
 * Receives the messages of a stream, and must accept them all. When it is not `writable`, the hub still sends up to one
 * batch from each lane. Call `resume` when it is writable again. Requests get their responses regardless, so forward
 * them only while the connection has room for those.
 */
export interface WatchSink {
  readonly writable: boolean;
  /**
   * A watcher that keeps up gets each revision in a message of its own, as in etcd. Applications rely on it: casbin's
   * watcher reads only the first event of a response.
   */
  readonly separatesRevisions?: boolean | undefined;
  send(message: WatchMessage): void;
}

/** For etcd's clients, which cannot ask for what they need to survive automatic compaction. Both default to false. */
export interface StreamOptions {
  /** Watchers without `progressNotify` get the progress notifications that they need to resume. */
  readonly unrequestedProgress?: boolean | undefined;
  /**
   * Watchers without `resumed` survive automatic compactions that dropped none of their changes
   * (docs/internals/design/memory.md#etcds-watches).
   */
  readonly skipsAutomaticCompactions?: boolean | undefined;
}

/** etcd's cancel reasons for a rejected create request. */
const REASON = {
  compacted: ERRORS.COMPACTED.message,
  emptyRange: "mvcc: watcher range is empty",
  duplicateId: "mvcc: duplicate watch ID provided on the WatchStream",
} as const;

const NO_EVENTS: readonly WireEvent[] = [];

/** A watcher, and how far it has read. */
export class Cursor {
  readonly stream: ServerWatchStream;
  readonly id: WatchId;
  readonly selection: WatchSelection;
  readonly start: number;
  readonly progressNotify: boolean;
  readonly fragment: boolean;
  /**
   * True if the client has seen everything before `next`. Such a watcher survives a compaction that dropped none of its
   * changes.
   */
  resumed: boolean;
  /** The first revision that is not fully delivered. It may be old if no later revision changed the watcher's keys. */
  next: number;
  /** The first change of that revision that was not delivered. */
  sub = 0;
  /** While a revision is delivered in fragments: the revision in the header of each fragment. */
  headerRevision: number | undefined;
  /** Everything is delivered. The next change wakes the watcher. */
  synced = false;
  /**
   * The watcher replays history, or its stream had no capacity, and it has not been synced since. It gets whole batches
   * from every sink, as etcd's unsynced watchers do.
   */
  catchingUp = false;
  /** The watcher was canceled because of a compaction. Its id stays taken until the client cancels it. */
  compacted = false;
  hadEvents = false;
  /** The client knows that it has seen everything up to this revision. */
  sentRevision: number;

  constructor(
    stream: ServerWatchStream,
    id: WatchId,
    span: Span,
    request: WatchCreate,
    next: number,
    mayRead: WatchSelection["mayRead"],
  ) {
    this.stream = stream;
    this.id = id;
    this.selection = {
      span,
      noPut: request.noPut === true,
      noDelete: request.noDelete === true,
      prevKv: request.prevKv === true,
      mayRead,
    };
    this.start = request.startRevision ?? 0;
    this.progressNotify = request.progressNotify === true;
    this.fragment = request.fragment === true;
    this.resumed = request.resumed === true;
    this.next = next;
    this.sentRevision = next - 1;
  }
}

/** The part of the hub that its streams use. */
interface StreamHost {
  create(request: WatchCreate, id: WatchId, mayRead: WatchSelection["mayRead"]): Cursor | undefined;
  remove(cursor: Cursor): void;
  enqueue(cursor: Cursor): void;
  progress(): number | undefined;
  revision(): number;
  closed(): void;
  every(callback: () => void): Timer;
}

/** The watchers of one client's stream. */
export class ServerWatchStream {
  /** @internal */
  readonly options: StreamOptions;
  readonly #sink: WatchSink;
  readonly #host: StreamHost;
  readonly #cursors = new Map<WatchId, Cursor>();
  /** Watchers with something to read that the sink does not accept now. */
  #waiting = new Set<Cursor>();
  /**
   * The watcher whose last message was a fragment. Other watchers wait for its last fragment, because etcd's Go client
   * drops messages that come in between.
   */
  #fragmenting: WatchId | undefined;
  /**
   * Messages held back in the meantime, because they cannot wait in a cursor: responses to requests, and batches that
   * were being read.
   */
  #deferred: WatchMessage[] = [];
  #nextId = 0;
  #timer: Timer | undefined;
  #closed = false;

  constructor(sink: WatchSink, options: StreamOptions, host: StreamHost) {
    this.options = options;
    this.#sink = sink;
    this.#host = host;
  }

  /** Responds with `created` before any event. A rejected watch also gets `canceled` (etcd-semantics 4.2). */
  create(request: WatchCreate, mayRead?: WatchSelection["mayRead"]): void {
    if (this.#closed) return;
    const { key, rangeEnd, startRevision = 0, watchId = 0 } = request;
    const span = spanOf(key.length === 0 ? Uint8Array.of(0) : key, rangeEnd);
    let cancelReason: string | undefined;
    if (startRevision < 0) cancelReason = REASON.compacted;
    else if (!span.single && span.low >= span.high) cancelReason = REASON.emptyRange;
    else if (watchId !== 0 && this.#cursors.has(watchId)) cancelReason = REASON.duplicateId;
    if (cancelReason !== undefined) {
      this.reject(cancelReason);
      return;
    }
    let id = watchId;
    if (id === 0) {
      while (this.#cursors.has(this.#nextId)) this.#nextId += 1;
      id = this.#nextId++;
    }
    this.send(id, this.#host.revision(), { created: true });
    // The sink may have closed the stream.
    const cursor = this.#closed ? undefined : this.#host.create(request, id, mayRead);
    if (cursor === undefined) return;
    this.#cursors.set(id, cursor);
    if (cursor.progressNotify) this.#timer ??= this.#host.every(() => this.#notifyIdleWatchers());
  }

  reject(cancelReason: string): void {
    this.send(-1, this.#host.revision(), { created: true, canceled: true, cancelReason });
  }

  /** Cancels each watcher for which `reasonToCancel` returns a reason. Watchers that get only readable keys stay. */
  cancelWhere(reasonToCancel: (span: Span) => string | undefined): void {
    for (const { id, selection } of [...this.#cursors.values()]) {
      const reason = selection.mayRead === undefined ? reasonToCancel(selection.span) : undefined;
      if (reason !== undefined) this.cancel(id, reason);
    }
  }

  /** An unknown id gets no response, as in etcd. */
  cancel(id: WatchId, cancelReason: string = ""): void {
    const cursor = this.#cursors.get(id);
    if (cursor === undefined) return;
    this.#cursors.delete(id);
    this.#waiting.delete(cursor);
    this.#host.remove(cursor);
    this.send(id, this.#host.revision(), { canceled: true, cancelReason });
  }

  /**
   * Responds only if every watcher of the stream is synced. Otherwise the client retries (etcd-semantics 4.7). With
   * `asEtcd`, there is also no response while a watcher starts at a future revision.
   */
  progress(asEtcd = false): void {
    const revision = this.#host.progress();
    if (revision === undefined || this.#cursors.size === 0) return;
    for (const cursor of this.#cursors.values()) if (!cursor.synced || (asEtcd && cursor.start > revision)) return;
    this.send(-1, revision, {});
  }

  /** The sink accepts events again. */
  resume(): void {
    const waiting = this.#waiting;
    this.#waiting = new Set();
    for (const cursor of waiting) this.#host.enqueue(cursor);
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#timer?.cancel();
    for (const cursor of this.#cursors.values()) this.#host.remove(cursor);
    this.#cursors.clear();
    this.#waiting.clear();
    this.#deferred = [];
    this.#host.closed();
  }

  /** @internal */
  get writable(): boolean {
    return !this.#closed && this.#sink.writable;
  }

  /** @internal */
  accepts({ id }: Cursor): boolean {
    return this.writable && (this.#fragmenting ?? id) === id;
  }

  /** @internal */
  get separatesRevisions(): boolean {
    return this.#sink.separatesRevisions === true;
  }

  /** @internal */
  cursors(): IterableIterator<Cursor> {
    return this.#cursors.values();
  }

  /** @internal */
  has(cursor: Cursor): boolean {
    return this.#cursors.get(cursor.id) === cursor;
  }

  /** @internal */
  wait(cursor: Cursor): void {
    cursor.catchingUp = true;
    this.#waiting.add(cursor);
  }

  /** @internal */
  send(watchId: WatchId, revision: number, rest: Partial<WatchMessage>): void {
    this.#send({
      watchId,
      revision,
      created: rest.created ?? false,
      canceled: rest.canceled ?? false,
      compactRevision: rest.compactRevision ?? 0,
      cancelReason: rest.cancelReason ?? "",
      fragment: rest.fragment ?? false,
      events: rest.events ?? NO_EVENTS,
    });
  }

  #send(message: WatchMessage): void {
    if (this.#closed) return;
    const fragmenting = this.#fragmenting;
    // A rejected create request has the id -1, which the fragmenting watcher may have too.
    if (fragmenting !== undefined && (fragmenting !== message.watchId || message.created)) {
      this.#deferred.push(message);
      return;
    }
    if (message.fragment) this.#fragmenting = message.watchId;
    this.#sink.send(message);
    if (fragmenting === undefined || message.fragment) return;
    this.#fragmenting = undefined;
    for (const deferred of this.#deferred.splice(0)) this.#send(deferred);
    this.resume();
  }

  #notifyIdleWatchers(): void {
    const revision = this.#host.progress();
    for (const cursor of this.#cursors.values()) {
      if (!cursor.progressNotify) continue;
      const isIdle = !cursor.hadEvents;
      cursor.hadEvents = false;
      if (!isIdle || revision === undefined || !cursor.synced || cursor.start > revision || !this.writable) continue;
      cursor.sentRevision = revision;
      this.send(cursor.id, revision, {});
    }
  }
}
