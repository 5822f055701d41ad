/** The client side of a watch. Each watch has its own stream, so a slow reader does not block other watches. */

import { onceAborted } from "../base/abort.ts";
import { exponentialBackoff } from "../base/backoff.ts";
import { compareBytes, equalBytes, unshared } from "../base/bytes.ts";
import { forCaller, malformedRequest, StoreError, throwForCaller } from "../base/errors.ts";
import { type Revision, revision } from "../base/ids.ts";
import { count, type Fields, flag, object, type Schema, signal } from "../base/validate.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import { TimeSlice } from "../platform/time-slice.ts";
import { type Channel, CLOSED, WATCH_WINDOW_BYTES, type WatchStream } from "../protocol/channel.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import { ZERO } from "../protocol/range.ts";
import type { WatchCreate, WireEvent, WireWatchResponse } from "../protocol/watch.ts";
import { mayReconnect } from "./endpoints.ts";
import { warnOfIgnoredOptions } from "./ignored-options.ts";
import {
  CALL,
  type Mutable,
  type RangeSelection,
  type RequestOptions,
  SELECTION,
  StoredKeyValue,
  selection,
} from "./kv.ts";
import { prefixed, strippedEvent } from "./prefix.ts";
import { backoffMs, isWrongMember, shouldFailOver } from "./retry.ts";
import type { RetryQueue } from "./retry-queue.ts";
import type { UnreadAccount, UnreadEvents } from "./unread-events.ts";

/** Options of `client.watch()`. */
export interface WatchOptions extends RangeSelection {
  /**
   * The first revision to report. It may be in the past or in the future. Default: the first revision after the watch
   * is established.
   */
  readonly startRevision?: number | undefined;
  /** Includes the previous key-value in each event. If that key-value is compacted, the watch fails with `COMPACTED`. */
  readonly prevKv?: boolean | undefined;
  /** Filters out puts. */
  readonly noPut?: boolean | undefined;
  /** Filters out deletions. */
  readonly noDelete?: boolean | undefined;
  /**
   * Filters out events for keys that the user has no permission to read. Without it, the watch fails with
   * `PERMISSION_DENIED` if its range includes such keys. etcd does not support this option.
   */
  readonly onlyReadable?: boolean | undefined;
  /**
   * Enables periodic progress notifications: responses without events. Everything up to their revision has been
   * delivered.
   */
  readonly progressNotify?: boolean | undefined;
  /**
   * Default true: if the member has had no leader for some time, the watch fails over to another member. In etcd's
   * clients, the default is false.
   */
  readonly requireLeader?: boolean | undefined;
  /** Cancels the watch. Its reader gets `CANCELLED`. */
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
export const WATCH_OPTIONS: Schema<WatchOptions> = object(WATCH_FIELDS);

/** Options of `client.getAndWatch()`. */
export type GetAndWatchOptions = Omit<WatchOptions, "startRevision" | "onlyReadable"> &
  Pick<RequestOptions, "timeoutMs">;
const { startRevision: _, onlyReadable: __, ...UNSTARTED } = WATCH_FIELDS;
export const GET_AND_WATCH_OPTIONS: Schema<GetAndWatchOptions> = object({ ...UNSTARTED, timeoutMs: CALL.timeoutMs });

/** One change to one key. */
export interface WatchEvent {
  readonly type: "put" | "delete";
  /**
   * The key-value after the change. For a deletion, it has only the key, and the revision of the deletion in
   * `modRevision`.
   */
  readonly kv: StoredKeyValue;
  /** With `prevKv`: the key-value before the change. Absent if the key did not exist. */
  readonly prevKv?: StoredKeyValue;
  /** Set if the key was deleted because its lease expired. */
  readonly expired?: true;
}

/** All events of one or more revisions. A revision is never split across two responses. */
export interface WatchResponse {
  /**
   * Identifies the member that sent the response. `header.revision` is that member's current revision, and may be above
   * `revision`.
   */
  readonly header: ResponseHeader;
  /** Everything up to this revision has been delivered. To resume after this response, watch from `revision + 1`. */
  readonly revision: Revision;
  /** The events, in the order in which they happened. Empty in a progress notification. */
  readonly events: readonly WatchEvent[];
}

/** The parts of a client that a watch uses. */
export interface WatchHost {
  readonly clock: Clock;
  readonly random: Random;
  /** The number of endpoints. 0 if the client uses the embedded member. */
  readonly members: () => number;
  readonly channel: () => Promise<Channel>;
  readonly failed: (channel: Channel) => void;
  readonly findAnother: () => Promise<boolean>;
  readonly ended: () => void;
  /** Shared by the calls and watches of the client. */
  readonly retries: RetryQueue;
  readonly warnOnce?: (message: string, kind: string) => void;
  /** The namespace prefix: added to the keys of the request, and stripped from the keys of events. */
  readonly prefix?: Uint8Array | undefined;
  readonly unreadEvents?: UnreadEvents | undefined;
}

/**
 * A member ignores a progress request until the watch has caught up. So the watch retries the request with exponential
 * backoff.
 */
const PROGRESS_RETRY_MS = 1_000;
const PROGRESS_RETRY_MAX_MS = 30_000;

/** Each time that a watch drops its events, its window shrinks to a quarter, but not below this. */
const WINDOW_BYTES_MIN = 16 << 10;

interface Queued {
  readonly batch: WatchResponse;
  readonly bytes: number;
  /** The response to a `requestProgress()`. */
  readonly isRequested: boolean;
}

/**
 * A watch, created by `client.watch()`. Read it with one `for await` loop. If you call `next()` yourself, await its
 * result before you call it again. Leaving the loop, `close()` and `await using` cancel the watch.
 */
export class Watch implements AsyncIterableIterator<WatchResponse>, AsyncDisposable {
  readonly #host: WatchHost;
  readonly #request: WatchCreate;
  readonly #requireLeader: boolean;
  /** Removes the abort listener. */
  readonly #unsubscribe: () => void;
  readonly #opened: PromiseWithResolvers<ResponseHeader> = Promise.withResolvers();
  #queue: Queued[] = [];
  /** Undefined without a budget, and once the watch has ended. */
  #account: UnreadAccount | undefined;
  #windowBytes = WATCH_WINDOW_BYTES;
  #reading: PromiseWithResolvers<IteratorResult<WatchResponse, undefined>> | undefined;
  readonly #slice: TimeSlice;
  /** True while a `next()` waits for the next time slice. */
  #isYielding = false;
  #stream: WatchStream | undefined;
  /** The first revision that has not been received yet. 0 until a member has reported where the watch starts. */
  #next: number;
  /** The events received so far of a fragmented response. */
  #fragments: WatchEvent[] = [];
  /** Failed attempts since a member last accepted the watch. */
  #attempts = 0;
  /** The members that have rejected the watch since it was last accepted. */
  readonly #rejectedBy = new Set<Channel>();
  #mustReopen = false;
  readonly #start: number;
  /** How many times a member has accepted the watch. */
  #timesAccepted = 0;
  /**
   * Set if the next revision is compacted. The watch reopens with `resumed`, and continues if none of its keys has
   * changed since.
   */
  #isCompacted = false;
  #backoffTimer: Timer | undefined;
  /** The number of pending progress requests. */
  #pendingProgress = 0;
  #progressRetryTimer: Timer | undefined;
  readonly #wantsProgress: boolean;
  #end: { readonly error: StoreError | undefined } | undefined;

  /** @internal */
  constructor(host: WatchHost, key: string | Uint8Array, options: WatchOptions) {
    this.#host = host;
    this.#slice = TimeSlice.of(host.clock);
    const request = watchRequest(key, options);
    // An empty key means the lowest key, but `prefixed` leaves an empty key unchanged. So use the lowest key
    // explicitly.
    const lowest = request.key.length === 0 ? { ...request, key: ZERO } : request;
    this.#request = host.prefix === undefined ? request : prefixed(host.prefix, lowest);
    this.#wantsProgress = options.progressNotify === true;
    this.#requireLeader = options.requireLeader ?? true;
    this.#start = options.startRevision ?? 0;
    this.#next = this.#start;
    const { signal } = options;
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    this.#unsubscribe = onceAborted(signal, () =>
      this.#finish(new StoreError("CANCELLED", { cause: signal?.reason }), true),
    );
    this.#opened.promise.catch(() => {}); // Not every application calls `opened`.
    this.#account = host.unreadEvents?.open({ drop: () => this.#drop(), resume: () => this.#reopen() });
    this.#open();
  }

  /**
   * Resolves once a member has accepted the watch. Without a `startRevision`, the watch reports every change after the
   * revision in this header. Rejects if the watch is closed or fails first.
   */
  opened(): Promise<ResponseHeader>;
  opened(ignored?: unknown): Promise<ResponseHeader> {
    warnOfIgnoredOptions("watch.opened", ignored, this.#host.warnOnce);
    return this.#opened.promise;
  }

  /** Requests a progress notification: a response without events. It arrives once the watch has caught up. */
  requestProgress(): void {
    if (this.#end !== undefined) return;
    this.#pendingProgress += 1;
    this.#stream?.request({ kind: "progress" });
    if (this.#pendingProgress === 1) this.#retryProgressLater(PROGRESS_RETRY_MS);
  }

  #retryProgressLater(ms: number): void {
    this.#progressRetryTimer = this.#host.clock.after(ms, () => {
      // While responses are queued, the reader is not waiting for progress.
      if (this.#queue.length === 0) this.#stream?.request({ kind: "progress" });
      this.#retryProgressLater(exponentialBackoff(ms, 1, PROGRESS_RETRY_MAX_MS));
    });
  }

  /**
   * A response without events is a progress notification. Returns whether the reader requested it. If not, the watch
   * only records the revision.
   */
  #isAwaitedProgress({ watchId }: WireWatchResponse): boolean {
    if (watchId !== -1) return this.#wantsProgress;
    if (this.#pendingProgress === 0) return false;
    this.#pendingProgress -= 1;
    if (this.#pendingProgress === 0) this.#progressRetryTimer?.cancel();
    return true;
  }

  /**
   * Waits for the next response. Rejects with `COMPACTED` if the next events are compacted, or if one revision has too
   * many for the memory limit. In that case, read the keys again and watch from that revision (`details.compactRevision`
   * is the first revision that you can watch). Rejects with `CANCELLED` if the signal aborted or the client was closed.
   */
  next(): Promise<IteratorResult<WatchResponse, undefined>> {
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

  #read(): Promise<IteratorResult<WatchResponse, undefined>> {
    const first = this.#queue.shift();
    if (first !== undefined) {
      this.#account?.read(first.batch.events);
      this.#stream?.consumed(first.bytes);
      if (this.#queue.length === 0 && this.#mustReopen) this.#reopen();
      return Promise.resolve({ done: false, value: first.batch });
    }
    if (this.#end !== undefined) return this.#result(this.#end.error);
    if (this.#mustReopen) this.#reopen();
    if (this.#fragments.length > 0) this.#account?.awaited();
    this.#reading = Promise.withResolvers();
    return this.#reading.promise.catch(throwForCaller);
  }

  /** Called when a `for await` loop exits. */
  async return(): Promise<IteratorResult<WatchResponse, undefined>> {
    this.#finish(undefined, true);
    return { done: true, value: undefined };
  }

  /** Returns this object, for `for await`. */
  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Cancels the watch. A pending `next()` resolves with `done`. Safe to call twice. */
  async close(): Promise<void> {
    this.#finish(undefined, true);
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#finish(undefined, true);
  }

  /** @internal Called when the client closes. */
  cancel(): void {
    this.#finish(new StoreError("CANCELLED", { message: CLOSED }), true);
  }

  #result(error: StoreError | undefined): Promise<IteratorResult<WatchResponse, undefined>> {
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
        // `channel()` has already tried every member. So back off before the next attempt, as if there were only one.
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
      { requireLeader: this.#requireLeader, windowBytes: this.#windowBytes },
    );
    this.#stream = stream;
    const resumed = this.#isCompacted;
    stream.request({ kind: "create", ...this.#request, startRevision: this.#next, resumed });
    for (let i = 0; i < this.#pendingProgress; i++) stream.request({ kind: "progress" });
  }

  #receive(stream: WatchStream, response: WireWatchResponse, bytes: number): void {
    const { header, compactRevision } = response;
    if (response.created) this.#host.retries.release();
    if (response.canceled) {
      stream.close();
      this.#canceled(canceledError(response));
      return;
    }
    if (response.created) {
      this.#timesAccepted += 1;
      this.#attempts = 0;
      this.#rejectedBy.clear();
      if (this.#next === 0) this.#next = header.revision + 1;
      this.#opened.resolve(header);
      stream.consumed(bytes);
      return;
    }
    if (compactRevision !== 0) return;
    this.#isCompacted = false;
    const tooLarge = this.#account?.rejection(response.events);
    if (tooLarge !== undefined) {
      this.#failAt(response.events.at(-1)!.kv.modRevision, tooLarge, stream, response, bytes);
      return;
    }
    // Convert each fragment when it arrives. Otherwise a large revision would be in memory twice.
    const received = response.events.map((event) => this.#event(event));
    if (response.fragment) {
      for (const event of received) this.#fragments.push(event);
      // The reader gets only complete revisions, so this fragment is buffered. Count it as consumed, or flow control
      // may stop the member from sending the next fragment.
      stream.consumed(bytes);
      this.#account?.fragment(response.events, this.#reading !== undefined);
      return;
    }
    const events = this.#fragments.length > 0 ? this.#fragments.concat(received) : received;
    const incomplete = this.#request.prevKv === true ? firstLackingPrevKv(events) : undefined;
    if (incomplete === undefined) this.#deliver(stream, response, events, bytes);
    else this.#failAt(incomplete, prevKvCompacted(incomplete), stream, response, bytes);
  }

  /** Ends the watch at revision `at`, after the earlier revisions of the same response. */
  #failAt(at: number, error: StoreError, stream: WatchStream, response: WireWatchResponse, bytes: number): void {
    const isEarlier = ({ kv }: { readonly kv: { readonly modRevision: number } }): boolean => kv.modRevision < at;
    const earlier = this.#fragments
      .filter(isEarlier)
      .concat(response.events.filter(isEarlier).map((event) => this.#event(event)));
    // The budget must not drop these events, because this watch never fetches them again.
    this.#account?.close();
    this.#account = undefined;
    if (earlier.length > 0) this.#deliver(stream, response, earlier, bytes);
    this.#finish(error, false);
  }

  /** `events` are whole revisions, and include the buffered fragments. */
  #deliver(stream: WatchStream, response: WireWatchResponse, events: readonly WatchEvent[], bytes: number): void {
    const { header } = response;
    this.#clearFragments();
    const last = events.at(-1);
    const at = last === undefined ? header.revision : last.kv.modRevision;
    this.#next = Math.max(this.#next, at + 1);
    if (last === undefined && !this.#isAwaitedProgress(response)) {
      stream.consumed(bytes);
      return;
    }
    const batch: WatchResponse = { header, revision: revision(at), events };
    const reading = this.#reading;
    if (reading === undefined) {
      this.#queue.push({ batch, bytes, isRequested: response.watchId === -1 });
      this.#account?.queued(batch.events);
      return;
    }
    this.#reading = undefined;
    stream.consumed(bytes);
    reading.resolve({ done: false, value: batch });
  }

  #clearFragments(): void {
    if (this.#fragments.length === 0) return;
    this.#fragments = [];
    this.#account?.fragmentsCleared();
  }

  /** Frees the unread events, because their budget is exceeded. The member sends them again when the watch reopens. */
  #drop(): void {
    const queue = this.#queue;
    this.#queue = [];
    this.#fragments = [];
    const first = queue.find(({ batch }) => batch.events.length > 0);
    if (first !== undefined) this.#next = first.batch.events[0]!.kv.modRevision;
    // With the same window, slow readers would make each other drop most of what they get, again and again.
    this.#windowBytes = Math.max(WINDOW_BYTES_MIN, this.#windowBytes / 4);
    // Without a stream, the watch is already going to reopen.
    if (this.#stream !== undefined) this.#mustReopen = true;
    this.#stream?.close();
    this.#stream = undefined;
    for (const { isRequested } of queue) if (isRequested) this.requestProgress();
  }

  #canceled(error: StoreError): void {
    // If the caller's start revision is compacted, the watch fails, as in etcd. If a later revision is compacted, try
    // to resume.
    const isResumed = this.#timesAccepted > 1 || this.#next !== this.#start;
    if (error.code !== "COMPACTED" || !isResumed || this.#isCompacted) {
      this.#finish(error, false);
      return;
    }
    this.#isCompacted = true;
    this.#stream = undefined;
    this.#clearFragments();
    this.#reopenWhenDrained();
  }

  #event(event: WireEvent): WatchEvent {
    const { prefix } = this.#host;
    return eventOf(prefix === undefined ? event : strippedEvent(prefix, event));
  }

  #streamEnded(channel: Channel, error: StoreError): void {
    this.#stream = undefined;
    // The next stream resends a fragmented response from its start.
    this.#clearFragments();
    const members = this.#host.members();
    this.#attempts += 1;
    if (isWrongMember(error)) this.#rejectedBy.add(channel);
    if (shouldFailOver(error)) this.#host.failed(channel);
    if (mayResume(error, this.#rejectedBy.size, members)) {
      this.#openLater(members, error.code === "NO_LEADER");
      return;
    }
    if (!isWrongMember(error)) {
      this.#finish(error, false);
      return;
    }
    // All members rejected the watch, but another member behind the same address may serve it.
    this.#rejectedBy.clear();
    this.#host.findAnother().then(
      (found) => {
        if (this.#end !== undefined) return;
        if (found) this.#openLater(members);
        else this.#finish(error, false);
      },
      (failure) => this.#finish(asStoreError(failure), false),
    );
  }

  /**
   * With `lacksLeader`, the watch also waits for its turn among the retries of its client. A watch with unread responses
   * takes no turn: it would send nothing, and so never free the other retries.
   */
  #openLater(members: number, lacksLeader: boolean = false): void {
    const { clock, random, retries } = this.#host;
    const delayMs = backoffMs(this.#attempts, members, random.next());
    const reopen = (): void => this.#reopenWhenDrained();
    const needsTurn = lacksLeader && this.#queue.length === 0;
    this.#backoffTimer = needsTurn ? retries.add(delayMs, reopen) : clock.after(delayMs, reopen);
  }

  /**
   * Reopens the watch once the reader has drained the queue. So the buffered responses never exceed the flow control
   * window of one stream.
   */
  #reopenWhenDrained(): void {
    this.#mustReopen = true;
    if (this.#queue.length === 0) this.#reopen();
  }

  #reopen(): void {
    this.#mustReopen = false;
    this.#open();
  }

  /** With `dropped`, the queued responses are discarded instead of delivered. */
  #finish(error: StoreError | undefined, dropped: boolean): void {
    if (dropped) this.#queue = [];
    if (this.#end !== undefined) return;
    this.#end = { error };
    this.#stream?.close();
    this.#stream = undefined;
    this.#fragments = [];
    this.#account?.close();
    this.#account = undefined;
    this.#backoffTimer?.cancel();
    this.#progressRetryTimer?.cancel();
    this.#unsubscribe();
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
  // Always request progress notifications: even if its keys do not change, a watch must know the revision to resume
  // from.
  const kept = { key: unshared(range.key), rangeEnd: rangeEnd && unshared(rangeEnd) };
  return { ...kept, prevKv, noPut, noDelete, onlyReadable, progressNotify: true, fragment: true };
}

export function eventOf({ type, kv, prevKv, expired }: WireEvent): WatchEvent {
  const event: Mutable<WatchEvent> = { type, kv: new StoredKeyValue(kv) };
  if (prevKv !== undefined) event.prevKv = new StoredKeyValue(prevKv);
  if (expired === true) event.expired = true;
  return event;
}

/**
 * The first revision that has changed an existing key, and whose event has no `prevKv`. Members omit a compacted one without
 * an error, as etcd does. The change would then look like the creation of the key.
 */
function firstLackingPrevKv(events: readonly WatchEvent[]): number | undefined {
  return events.find(({ type, kv, prevKv }, index) => {
    if (prevKv !== undefined) return false;
    if (type === "put") return kv.createRevision < kv.modRevision;
    // A transaction may create a key, and delete it again.
    for (let i = index - 1; events[i]?.kv.modRevision === kv.modRevision; i--) {
      if (equalBytes(events[i]!.kv.key, kv.key)) return false;
    }
    return true;
  })?.kv.modRevision;
}

function prevKvCompacted(at: number): StoreError {
  return new StoreError("COMPACTED", {
    message: `quorate: the values from before revision ${at} are compacted, so its events would lack their prevKv`,
    details: { compactRevision: at + 1 },
  });
}

/** The cancel reason that a member sends if the watch is not authorized, in etcd's format. */
const AUTH_CANCEL_REASON = /^rpc error: code = (\w+) desc = (.*)$/s;

function canceledError({ compactRevision, cancelReason, created }: WireWatchResponse): StoreError {
  if (compactRevision > 0) return new StoreError("COMPACTED", { details: { compactRevision } });
  const [, status, message] = AUTH_CANCEL_REASON.exec(cancelReason) ?? [];
  if (status !== undefined)
    return new StoreError(status === "PermissionDenied" ? "PERMISSION_DENIED" : "UNAUTHENTICATED", { message });
  if (created) return malformedRequest(cancelReason);
  return new StoreError("CANCELLED", cancelReason === "" ? {} : { message: cancelReason });
}

/** Whether the watch may resume on another member, or later. */
function mayResume(error: StoreError, rejections: number, members: number): boolean {
  if (error.code === "NO_LEADER") return true;
  // The client uses only the embedded member, which has stopped or cannot serve the watch.
  if (members === 0) return false;
  if (isWrongMember(error)) return rejections < members;
  return error.code === "LEADER_CHANGED" || shouldFailOver(error);
}

function asStoreError(error: unknown): StoreError {
  return StoreError.is(error) ? error : new StoreError("INTERNAL", { outcome: "unknown", cause: error });
}
