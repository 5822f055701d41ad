import { unlessAborted } from "../base/abort.ts";
import { forCaller, malformedRequest, StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import { createSha256 } from "../platform/sha256.ts";
import type { Channel } from "../protocol/channel.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { SnapshotRequest } from "../protocol/requests.ts";
import type { Response, SnapshotPartResult } from "../protocol/responses.ts";
import { warnOfIgnoredOptions } from "./ignored-options.ts";

/** Options of `client.snapshot()`. */
export interface SnapshotOptions {
  /** The member to read from. Default: the one that the client is connected to. */
  readonly endpoint?: string | undefined;
  /** Cancels the snapshot with `CANCELLED`. */
  readonly signal?: AbortSignal | undefined;
  /** The timeout for each chunk, not for the whole snapshot, in milliseconds. Default 30,000. */
  readonly timeoutMs?: number | undefined;
}

/** The metadata of a snapshot. */
export interface SnapshotInfo {
  /** Which member responded. */
  readonly header: ResponseHeader;
  /** The snapshot contains the store as of this revision. */
  readonly revision: Revision;
  /** The estimated size of the snapshot in bytes: the size of the member's database on disk. */
  readonly estimatedBytes: number;
  /** The version of quorate that the member runs. */
  readonly version: string;
}

type SnapshotPart = Response<SnapshotPartResult>;

/** The parts of a client that a snapshot uses. */
export interface SnapshotHost {
  /** Resolves with the channel to a member and the first chunk. */
  readonly open: () => Promise<readonly [Channel, SnapshotPart]>;
  readonly call: (channel: Channel, request: SnapshotRequest) => Promise<SnapshotPart>;
  readonly warnOnce: (message: string, kind: string) => void;
}

/**
 * The bytes of a snapshot file, as a stream of chunks. The stream prefetches the next chunk while you process one, so
 * at most two chunks are in memory. If you leave the loop, or read nothing for 30 seconds, the member releases the
 * snapshot.
 */
export class SnapshotStream implements AsyncIterableIterator<Uint8Array>, AsyncDisposable {
  readonly #host: SnapshotHost;
  readonly #opened = Promise.withResolvers<SnapshotInfo>();
  readonly #digest = createSha256();
  /** Aborts a pending `next()`. */
  readonly #closing = new AbortController();
  #channel: Channel | undefined;
  #session: number | undefined;
  #part = 0;
  #prefetch: Promise<SnapshotPart>;
  #reading = false;
  #ended = false;

  /** @internal */
  constructor(host: SnapshotHost) {
    this.#host = host;
    this.#prefetch = this.#open();
    this.#prefetch.catch(() => {}); // `next` reports the error.
    this.#opened.promise.catch(() => {}); // Not every application calls `opened`.
  }

  /** Resolves once a member has responded. Rejects if none did. */
  opened(): Promise<SnapshotInfo>;
  opened(ignored?: unknown): Promise<SnapshotInfo> {
    warnOfIgnoredOptions("snapshot.opened", ignored, this.#host.warnOnce);
    return this.#opened.promise;
  }

  /**
   * Reads the next chunk. Rejects with `TOO_MANY_REQUESTS` if other clients are taking snapshots of that member, with
   * `CONNECTION_LOST` or `STOPPED` if the member is lost midway, with `UNAVAILABLE` if it installs a snapshot from the
   * leader in the meantime or must free disk space, and with `STATE_CORRUPT` if it finds its own state corrupt. After
   * an error, the chunks read so far are not a valid snapshot.
   */
  async next(): Promise<IteratorResult<Uint8Array, undefined>> {
    if (this.#reading) throw malformedRequest("a snapshot has one reader at a time");
    if (this.#ended) return { done: true, value: undefined };
    this.#reading = true;
    try {
      const part = await unlessAborted(this.#prefetch, this.#closing.signal, () => undefined);
      if (this.#ended) return { done: true, value: undefined };
      const { result } = part;
      if (result.isLast) {
        this.#session = undefined;
        this.#ended = true;
        return { done: false, value: this.#digest.digest() };
      }
      this.#digest.update(result.bytes);
      this.#part += 1;
      this.#prefetch = this.#host.call(this.#channel!, { kind: "snapshot", session: result.session, part: this.#part });
      this.#prefetch.catch(() => {});
      return { done: false, value: result.bytes };
    } catch (error) {
      if (this.#ended) return { done: true, value: undefined };
      this.#close();
      throw forCaller(error);
    } finally {
      this.#reading = false;
    }
  }

  /** Called when a `for await` loop exits. Releases the snapshot. */
  async return(): Promise<IteratorResult<Uint8Array, undefined>> {
    this.#close();
    return { done: true, value: undefined };
  }

  /** Returns this object, for `for await`. */
  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Releases the snapshot on the member. Safe to call twice. */
  async close(): Promise<void> {
    this.#close();
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#close();
  }

  async #open(): Promise<SnapshotPart> {
    try {
      const [channel, part] = await this.#host.open();
      const { revision, estimatedBytes, version, session } = part.result;
      this.#channel = channel;
      this.#session = session;
      if (this.#ended) this.#release();
      this.#opened.resolve({ header: part.header, revision, estimatedBytes, version });
      return part;
    } catch (error) {
      this.#opened.reject(error);
      throw error;
    }
  }

  #close(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#closing.abort();
    this.#opened.reject(new StoreError("CANCELLED"));
    this.#release();
  }

  /** Requests that the member release the snapshot. */
  #release(): void {
    const session = this.#session;
    this.#session = undefined;
    if (session === undefined || this.#channel === undefined) return;
    this.#host.call(this.#channel, { kind: "snapshot", session, close: true }).catch(() => {});
  }
}
