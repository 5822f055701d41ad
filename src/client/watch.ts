/** A watch of the client. Each watch has its own stream, so a slow reader does not block other watches. */
import { onceAborted } from "../base/abort.ts";
import { compareBytes } from "../base/bytes.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { forCaller, malformedRequest, StoreError, throwForCaller } from "../base/errors.ts";
import { type Revision, revision } from "../base/ids.ts";
import { count, type Fields, flag, object, type Shape, signal } from "../base/validate.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import { TimeSlice } from "../platform/time-slice.ts";
import { type Channel, CLOSED, type WatchStream } from "../protocol/channel.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import { ZERO } from "../protocol/range.ts";
import type { WatchCreate, WatchResponse, WireEvent } from "../protocol/watch.ts";
import { mayReconnect } from "./endpoints.ts";
import { CALL, type RangeSelection, type RequestOptions, SELECTION, StoredKeyValue, selection } from "./kv.ts";
import { prefixed, strippedEvent } from "./prefix.ts";
import { isMemberTrouble, isRefusedHere, pauseMs } from "./retry.ts";

/** Options of `client.watch()`. */
export interface WatchOptions extends RangeSelection {
  /**
   * The first revision to report. It may be in the past or in the future. Default: the next one after the watch has
   * opened.
   */
  readonly startRevision?: number | undefined;
  /** Adds to each event the key-value as it was before. */
  readonly prevKv?: boolean | undefined;
  /** Leaves out puts. */
  readonly noPut?: boolean | undefined;
  /** Leaves out deletions. */
  readonly noDelete?: boolean | undefined;
  /**
   * Leaves out changes of keys that the user may not read. Without it, the watch ends with `PERMISSION_DENIED` if its
   * range has such keys. A real etcd does not know this option.
   */
  readonly onlyReadable?: boolean | undefined;
  /** Also reports progress: now and then a batch without events. Everything up to its revision was delivered. */
  readonly progressNotify?: boolean | undefined;
  /**
   * Default true: if the member has had no leader for some time, the watch moves to another member. In etcd's clients
   * the default is false.
   */
  readonly requireLeader?: boolean | undefined;
  /** Ends the watch. Its reader gets `CANCELLED`. */
  readonly signal?: AbortSignal | undefined;
}

const WATCH_FIELDS: Fields<WatchOptions> = {
  ...SELECTION,
  startRevision: count,
  prevKv: flag,
  noPut: flag,
  noDelete: flag,
  onlyReadable: flag,
  progressNotify: flag,
  requireLeader: flag,
  signal,
};
export const WATCH_OPTIONS: Shape<WatchOptions> = object(WATCH_FIELDS);

/** Options of `client.getAndWatch()`. */
export type GetAndWatchOptions = Omit<WatchOptions, "startRevision" | "onlyReadable"> &
  Pick<RequestOptions, "timeoutMs">;
const { startRevision: _, onlyReadable: __, ...UNSTARTED } = WATCH_FIELDS;
export const GET_AND_WATCH_OPTIONS: Shape<GetAndWatchOptions> = object({ ...UNSTARTED, timeoutMs: CALL.timeoutMs });

/** One change of one key. */
export interface WatchEvent {
  readonly type: "put" | "delete";
  /**
   * The key-value after the change. For a deletion it holds only the key, and in `modRevision` the revision that
   * deleted it.
   */
  readonly kv: StoredKeyValue;
  /**
   * With `prevKv`: the key-value before the change. Absent if the key did not exist, or if its earlier value is
   * compacted.
   */
  readonly prevKv?: StoredKeyValue;
  /** Set on a deletion that happened because the key's lease expired. */
  readonly expired?: true;
}

/** All changes of one or more revisions. A revision is never split between two batches. */
export interface WatchBatch {
  /**
   * Names the member that sent the batch. `header.revision` is the newest of that member, and may be above `revision`.
   */
  readonly header: ResponseHeader;
  /** Everything up to this revision was delivered. To go on after this batch, watch from `revision + 1`. */
  readonly revision: Revision;
  /** The changes, in the order in which they happened. Empty in a report of progress. */
  readonly events: readonly WatchEvent[];
}

/** The parts of a client that a watch uses. */
export interface WatchHost {
  readonly clock: Clock;
  readonly random: Random;
  /** 0 if the client uses the member in its own process. */
  readonly members: () => number;
  readonly channel: () => Promise<Channel>;
  readonly failed: (channel: Channel) => void;
  readonly findAnother: () => Promise<boolean>;
  readonly ended: () => void;
  /** The prefix of a namespace: added to the keys of the request, and removed from the keys of events. */
  readonly prefix?: Uint8Array | undefined;
}

/**
 * A member does not answer a request for progress while the watch has not caught up. So the watch asks again, with
 * pauses that double.
 */
const ASK_AGAIN_MS = 1_000;
const ASK_AGAIN_MAX_MS = 30_000;

interface Queued {
  readonly batch: WatchBatch;
  readonly bytes: number;
}

/**
 * A watch, made by `client.watch()`. Read it with one `for await` loop. If you call `next()` yourself, wait for its
 * answer before you call it again. Leaving the loop, `close()` and `await using` end the watch.
 */
export class Watch implements AsyncIterableIterator<WatchBatch>, AsyncDisposable {
  readonly #host: WatchHost;
  readonly #request: WatchCreate;
  readonly #requireLeader: boolean;
  /** Removes the listener for the signal. */
  readonly #forget: () => void;
  readonly #opened: Deferred<ResponseHeader> = deferred();
  #queue: Queued[] = [];
  #reading: Deferred<IteratorResult<WatchBatch, undefined>> | undefined;
  readonly #slice: TimeSlice;
  /** A `next()` waits for the next time slice. */
  #isYielding = false;
  #stream: WatchStream | undefined;
  /** The first revision that was not received yet. 0 until a member has said where the watch begins. */
  #next: number;
  /** The parts of an unfinished message. */
  #parts: WireEvent[] = [];
  /** Failed attempts since a member last accepted the watch. */
  #attempts = 0;
  /** Members that have refused the watch since it was last accepted. */
  readonly #refusedBy = new Set<Channel>();
  #mustReopen = false;
  readonly #start: number;
  /** How often a member has accepted the watch. */
  #taken = 0;
  /**
   * The next revision is compacted. The watch reopens with `resumed`, and continues if none of its keys has changed
   * since.
   */
  #isCompacted = false;
  #pause: Timer | undefined;
  /** Requests for progress without an answer. */
  #requested = 0;
  #askAgain: Timer | undefined;
  readonly #wantsProgress: boolean;
  #end: { readonly error: StoreError | undefined } | undefined;

  /** @internal */
  constructor(host: WatchHost, key: string | Uint8Array, options: WatchOptions) {
    this.#host = host;
    this.#slice = TimeSlice.of(host.clock);
    const request = watchRequest(key, options);
    // An empty key means the lowest key, but `prefixed` leaves an empty key as it is. So write the lowest key out.
    const lowest = request.key.length === 0 ? { ...request, key: ZERO } : request;
    this.#request = host.prefix === undefined ? request : prefixed(host.prefix, lowest);
    this.#wantsProgress = options.progressNotify === true;
    this.#requireLeader = options.requireLeader ?? true;
    this.#start = options.startRevision ?? 0;
    this.#next = this.#start;
    const { signal } = options;
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    this.#forget = onceAborted(signal, () =>
      this.#finish(new StoreError("CANCELLED", { cause: signal?.reason }), true),
    );
    this.#opened.promise.catch(() => {}); // Not every program calls `opened`.
    this.#open();
  }

  /**
   * Resolves once a member has accepted the watch. Without a `startRevision`, the watch reports every change after the
   * revision in this header. Rejects if the watch ended before that.
   */
  opened(): Promise<ResponseHeader> {
    return this.#opened.promise;
  }

  /** Asks for a report of progress: a batch without events. It comes once the watch has caught up. */
  requestProgress(): void {
    if (this.#end !== undefined) return;
    this.#requested += 1;
    this.#stream?.request({ kind: "progress" });
    if (this.#requested === 1) this.#askLater(ASK_AGAIN_MS);
  }

  #askLater(ms: number): void {
    this.#askAgain = this.#host.clock.after(ms, () => {
      // While there are batches to read, the reader does not wait for progress.
      if (this.#queue.length === 0) this.#stream?.request({ kind: "progress" });
      this.#askLater(Math.min(2 * ms, ASK_AGAIN_MAX_MS));
    });
  }

  /**
   * A message without events is a report of progress. Returns whether the reader has asked for it. If not, the watch
   * only remembers the revision.
   */
  #isAwaitedProgress({ watchId }: WatchResponse): boolean {
    if (watchId !== -1) return this.#wantsProgress;
    if (this.#requested === 0) return false;
    this.#requested -= 1;
    if (this.#requested === 0) this.#askAgain?.cancel();
    return true;
  }

  /**
   * Waits for the next batch. Rejects with `COMPACTED` if the changes that come next are compacted: read the keys again
   * and watch from there (`details.compactRevision` says how far the compaction went). Rejects with `CANCELLED` if the
   * signal or the client ended the watch.
   */
  next(): Promise<IteratorResult<WatchBatch, undefined>> {
    if (this.#reading !== undefined || this.#isYielding) {
      return Promise.reject(malformedRequest("a watch has one reader at a time"));
    }
    if (!this.#slice.isOver()) return this.#read();
    this.#isYielding = true;
    return this.#slice.next().then(() => {
      this.#isYielding = false;
      return this.#read();
    });
  }

  #read(): Promise<IteratorResult<WatchBatch, undefined>> {
    const first = this.#queue.shift();
    if (first !== undefined) {
      this.#stream?.consumed(first.bytes);
      if (this.#queue.length === 0 && this.#mustReopen) this.#reopen();
      return Promise.resolve({ done: false, value: first.batch });
    }
    if (this.#end !== undefined) return this.#result(this.#end.error);
    this.#reading = deferred();
    return this.#reading.promise.catch(throwForCaller);
  }

  /** Called when a `for await` loop is left. */
  async return(): Promise<IteratorResult<WatchBatch, undefined>> {
    this.#finish(undefined, true);
    return { done: true, value: undefined };
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Ends the watch. A `next()` that waits resolves with `done`. Safe to call twice. */
  async close(): Promise<void> {
    this.#finish(undefined, true);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#finish(undefined, true);
  }

  /** @internal The client is closed. */
  cancel(): void {
    this.#finish(new StoreError("CANCELLED", { message: CLOSED }), true);
  }

  #result(error: StoreError | undefined): Promise<IteratorResult<WatchBatch, undefined>> {
    return error === undefined ? Promise.resolve({ done: true, value: undefined }) : Promise.reject(forCaller(error));
  }

  #open(): void {
    this.#host.channel().then(
      (channel) => {
        if (this.#end === undefined) this.#openOn(channel);
      },
      (error) => {
        if (this.#end !== undefined) return;
        this.#attempts += 1;
        // `channel()` has already tried every member. So pause before the next attempt, as if there were only one.
        if (mayReconnect(error)) this.#openLater(1);
        else this.#finish(asStoreError(error), false);
      },
    );
  }

  #openOn(channel: Channel): void {
    let isOver = false;
    const stream = channel.watch(
      {
        receive: (response, bytes) => {
          if (!isOver && this.#end === undefined) this.#receive(stream, response, bytes);
        },
        ended: (error) => {
          if (isOver) return;
          isOver = true;
          if (this.#end === undefined) this.#streamEnded(channel, error);
        },
      },
      { requireLeader: this.#requireLeader },
    );
    this.#stream = stream;
    const resumed = this.#isCompacted;
    stream.request({ kind: "create", ...this.#request, startRevision: this.#next, resumed });
    for (let i = 0; i < this.#requested; i++) stream.request({ kind: "progress" });
  }

  #receive(stream: WatchStream, response: WatchResponse, bytes: number): void {
    const { header, compactRevision } = response;
    if (response.canceled) {
      stream.close();
      this.#canceled(canceledError(response));
      return;
    }
    if (response.created) {
      this.#taken += 1;
      this.#attempts = 0;
      this.#refusedBy.clear();
      if (this.#next === 0) this.#next = header.revision + 1;
      this.#opened.resolve(header);
      stream.consumed(bytes);
      return;
    }
    if (compactRevision !== 0) return;
    this.#isCompacted = false;
    if (response.fragment) {
      for (const event of response.events) this.#parts.push(event);
      // The reader gets only whole revisions, so this part waits here. Count it as consumed, or the member may never
      // send the next part.
      stream.consumed(bytes);
      return;
    }
    const events = this.#parts.length > 0 ? this.#parts.concat(response.events) : response.events;
    this.#parts = [];
    const last = events.at(-1);
    const at = last === undefined ? header.revision : last.kv.modRevision;
    this.#next = Math.max(this.#next, at + 1);
    if (last === undefined && !this.#isAwaitedProgress(response)) {
      stream.consumed(bytes);
      return;
    }
    const batch: WatchBatch = { header, revision: revision(at), events: events.map((event) => this.#event(event)) };
    const reading = this.#reading;
    if (reading === undefined) {
      this.#queue.push({ batch, bytes });
      return;
    }
    this.#reading = undefined;
    stream.consumed(bytes);
    reading.resolve({ done: false, value: batch });
  }

  #canceled(error: StoreError): void {
    // If the start revision that the caller gave is compacted, the watch ends, as in etcd. If a later one is compacted,
    // try to continue.
    const isResumed = this.#taken > 1 || this.#next !== this.#start;
    if (error.code !== "COMPACTED" || !isResumed || this.#isCompacted) {
      this.#finish(error, false);
      return;
    }
    this.#isCompacted = true;
    this.#stream = undefined;
    this.#parts = [];
    this.#openOnceRead();
  }

  #event(event: WireEvent): WatchEvent {
    const { prefix } = this.#host;
    return eventOf(prefix === undefined ? event : strippedEvent(prefix, event));
  }

  #streamEnded(channel: Channel, error: StoreError): void {
    this.#stream = undefined;
    // The next stream sends an unfinished message again from its beginning.
    this.#parts = [];
    const members = this.#host.members();
    this.#attempts += 1;
    if (isRefusedHere(error)) this.#refusedBy.add(channel);
    if (isMemberTrouble(error)) this.#host.failed(channel);
    if (mayResume(error, this.#refusedBy.size, members)) {
      this.#openLater(members);
      return;
    }
    if (!isRefusedHere(error)) {
      this.#finish(error, false);
      return;
    }
    // All members refused, but another one behind the same address may serve.
    this.#refusedBy.clear();
    this.#host.findAnother().then(
      (found) => {
        if (this.#end !== undefined) return;
        if (found) this.#openLater(members);
        else this.#finish(error, false);
      },
      (failure) => this.#finish(asStoreError(failure), false),
    );
  }

  #openLater(members: number): void {
    const { clock, random } = this.#host;
    this.#pause = clock.after(pauseMs(this.#attempts, members, random.next()), () => this.#openOnceRead());
  }

  /**
   * Opens the watch again once the reader has taken all received batches. So the batches in memory never exceed the
   * window of one stream.
   */
  #openOnceRead(): void {
    this.#mustReopen = true;
    if (this.#queue.length === 0) this.#reopen();
  }

  #reopen(): void {
    this.#mustReopen = false;
    this.#open();
  }

  /** `dropped`: the reader does not get the batches that were already received. */
  #finish(error: StoreError | undefined, dropped: boolean): void {
    if (dropped) this.#queue = [];
    if (this.#end !== undefined) return;
    this.#end = { error };
    this.#stream?.close();
    this.#stream = undefined;
    this.#parts = [];
    this.#pause?.cancel();
    this.#askAgain?.cancel();
    this.#forget();
    this.#opened.reject(error ?? new StoreError("CANCELLED"));
    this.#host.ended();
    const reading = this.#reading;
    this.#reading = undefined;
    if (error === undefined) reading?.resolve({ done: true, value: undefined });
    else reading?.reject(error);
  }
}

function watchRequest(key: string | Uint8Array, options: WatchOptions): WatchCreate {
  const { prevKv, noPut, noDelete, onlyReadable } = options;
  const range = selection(key, options);
  const { rangeEnd } = range;
  const isOpenEnded = rangeEnd?.length === 1 && rangeEnd[0] === 0;
  if (rangeEnd !== undefined && rangeEnd.length > 0 && !isOpenEnded && compareBytes(range.key, rangeEnd) >= 0) {
    throw malformedRequest("mvcc: watcher range is empty");
  }
  // Always ask for progress: even if its keys do not change, a watch must know from which revision to continue.
  return { ...range, prevKv, noPut, noDelete, onlyReadable, progressNotify: true, fragment: true };
}

function eventOf({ type, kv, prevKv, expired }: WireEvent): WatchEvent {
  return {
    type,
    kv: new StoredKeyValue(kv),
    ...(prevKv === undefined ? {} : { prevKv: new StoredKeyValue(prevKv) }),
    ...(expired === true ? { expired } : {}),
  };
}

/** The reason that a member gives if it does not permit the watch, as in etcd. */
const WITHOUT_RIGHT = /^rpc error: code = (\w+) desc = (.*)$/s;

function canceledError({ compactRevision, cancelReason, created }: WatchResponse): StoreError {
  if (compactRevision > 0) return new StoreError("COMPACTED", { details: { compactRevision } });
  const [, status, message] = WITHOUT_RIGHT.exec(cancelReason) ?? [];
  if (status !== undefined)
    return new StoreError(status === "PermissionDenied" ? "PERMISSION_DENIED" : "UNAUTHENTICATED", { message });
  if (created) return malformedRequest(cancelReason);
  return new StoreError("CANCELLED", cancelReason === "" ? {} : { message: cancelReason });
}

/** Whether the watch may continue on another member, or later. */
function mayResume(error: StoreError, refusals: number, members: number): boolean {
  if (error.code === "NO_LEADER") return true;
  // The client uses only the member in its own process, and that member has stopped or cannot serve the watch.
  if (members === 0) return false;
  if (isRefusedHere(error)) return refusals < members;
  return error.code === "LEADER_CHANGED" || isMemberTrouble(error);
}

function asStoreError(error: unknown): StoreError {
  return StoreError.is(error) ? error : new StoreError("INTERNAL", { outcome: "unknown", cause: error });
}
