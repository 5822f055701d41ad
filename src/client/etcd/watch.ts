/** Adapts a real etcd's watch stream to quorate's `WatchStream` interface. */
import { StoreError } from "../../base/errors.ts";
import {
  WATCH_WINDOW_BYTES,
  type WatchReceiver,
  type WatchStream,
  type WatchStreamOptions,
} from "../../protocol/channel.ts";
import { FRAME_PREFIX_BYTES, framed } from "../../protocol/etcd/framing.ts";
import { WATCH } from "../../protocol/etcd/messages.ts";
import { errorOf, GRPC, isTokenExpired } from "../../protocol/etcd/status.ts";
import type { ResponseHeader } from "../../protocol/key-value.ts";
import type { WatchRequest, WireWatchResponse } from "../../protocol/watch.ts";
import type { HttpCall } from "../../transport/http-client.ts";
import { errorOfCall, undecodableResponse } from "./status.ts";
import { WatchDeframer } from "./watch-deframer.ts";

export interface EtcdWatchHost {
  readonly version: string;
  /** False only if the server is certainly etcd. Never rejects. */
  readonly mayBeQuorate: () => Promise<boolean>;
  readonly request: (path: string) => HttpCall;
  readonly noteActivity: () => void;
  readonly observeHeader: (header: ResponseHeader) => void;
  /** Requests a header with the member's current revision. */
  readonly currentHeader: () => Promise<ResponseHeader>;
  readonly authenticate: () => Promise<void>;
  readonly ended: () => void;
}

const RESPONSE_DEFAULTS = {
  watchId: 0,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: "",
  fragment: false,
} as const;

/** True if etcd sends a progress notification only after the events that it covers: since 3.4.31, 3.5.13 and 3.6. */
function hasReliableProgress(version: string): boolean {
  const [major = 0, minor = 0, patch = 0] = version.split(/[.-]/).map(Number);
  if (major !== 3 || minor > 5) return true;
  return patch >= (minor === 5 ? 13 : 31);
}

type Create = Extract<WatchRequest, { readonly kind: "create" }>;

export class EtcdWatch implements WatchStream {
  readonly #receiver: WatchReceiver;
  readonly #host: EtcdWatchHost;
  readonly #windowBytes: number;
  readonly #responses = new WatchDeframer();
  #call: HttpCall | undefined;
  #queue: WatchRequest[] = [];
  /** True while the next request must wait for the response to the previous one. */
  #isBusy = false;
  /** etcd's current revision when the latest watcher was requested. Undefined if that request had a start revision. */
  #createdHeader: ResponseHeader | undefined;
  /** The highest start revision of a watcher on this stream. 0 once an event shows that the store has reached it. */
  #maxStartRevision = 0;
  #unreadBytes = 0;
  #isPaused = false;
  #isClosed = false;

  constructor(receiver: WatchReceiver, { windowBytes = WATCH_WINDOW_BYTES }: WatchStreamOptions, host: EtcdWatchHost) {
    this.#receiver = receiver;
    this.#host = host;
    this.#windowBytes = windowBytes;
  }

  request(request: WatchRequest): void {
    if (this.#isClosed) return;
    this.#queue.push(request);
    this.#next();
  }

  consumed(bytes: number): void {
    this.#unreadBytes -= bytes;
    if (!this.#isPaused || this.#unreadBytes * 2 > this.#windowBytes) return;
    this.#isPaused = false;
    this.#call?.resume();
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#queue = [];
    this.#call?.cancel();
    this.#host.ended();
  }

  end(error: StoreError): void {
    if (this.#isClosed) return;
    this.close();
    this.#receiver.ended(error);
  }

  #next(): void {
    while (!this.#isBusy && !this.#isClosed) {
      const request = this.#queue.shift();
      if (request === undefined) return;
      if (request.kind === "create") void this.#create(request);
      else if (request.kind === "progress") this.#requestProgress();
      else this.#send(request);
    }
  }

  /**
   * etcd does not respond to a progress request while the watcher's start revision is higher than the store's current
   * revision. Such a watcher cannot have missed anything, so we synthesize the response.
   */
  #requestProgress(): void {
    const { version, currentHeader } = this.#host;
    if (!hasReliableProgress(version)) {
      const message = `quorate: etcd ${version} reports progress before it has delivered the events: use 3.5.13 or later`;
      this.end(new StoreError("NOT_SUPPORTED_BY_ETCD", { message }));
      return;
    }
    if (this.#maxStartRevision === 0) {
      this.#send({ kind: "progress" });
      return;
    }
    this.#isBusy = true;
    currentHeader().then(
      (header) => {
        this.#isBusy = false;
        if (this.#isClosed) return;
        if (header.revision < this.#maxStartRevision)
          this.#receiver.receive({ ...RESPONSE_DEFAULTS, watchId: -1, header, events: [] }, 0);
        else this.#send({ kind: "progress" });
        this.#next();
      },
      (error: unknown) => this.#failed(error),
    );
  }

  /**
   * If a watcher has no start revision, etcd does not report where it starts. The first response has only the store's
   * current revision, and etcd may not have sent the event of that revision yet. If the connection is then lost, and
   * the client resumes from the next revision, it misses the event. So the client first requests the current revision,
   * and starts the watcher right after it.
   *
   * All other requests wait until etcd has confirmed the watcher. One of them may be a progress request, and etcd would
   * respond to that too early, before it has sent the watcher's events.
   */
  async #create(create: Create): Promise<void> {
    this.#isBusy = true;
    this.#createdHeader = undefined;
    let { startRevision = 0 } = create;
    if (startRevision === 0) {
      try {
        this.#createdHeader = await this.#host.currentHeader();
      } catch (error) {
        this.#failed(error);
        return;
      }
      startRevision = this.#createdHeader.revision + 1;
    }
    this.#maxStartRevision = Math.max(this.#maxStartRevision, startRevision);
    // etcd is slow to make fragments, so `WatchDeframer` makes them. A quorate member needs them to stay within its
    // memory limit.
    const fragment = create.fragment === true && (await this.#host.mayBeQuorate());
    // etcd has no `resumed` option, so it reports the compaction again.
    if (!this.#isClosed) this.#send({ ...create, startRevision, fragment, resumed: undefined });
  }

  #failed(error: unknown): void {
    this.end(StoreError.is(error) ? error : new StoreError("INTERNAL", { cause: error }));
  }

  #send(request: WatchRequest): void {
    this.#call ??= this.#open();
    this.#call.write(framed(WATCH.request.encode(request, FRAME_PREFIX_BYTES)));
  }

  #open(): HttpCall {
    const call = this.#host.request(WATCH.path);
    call.onData = (part) => {
      this.#host.noteActivity();
      const take = (response: WireWatchResponse, bytes: number): void => {
        if (this.#isClosed) return;
        const received = this.#receive(response);
        if (received === undefined) return;
        this.#host.observeHeader(received.header);
        this.#unreadBytes += bytes;
        this.#receiver.receive(received, bytes);
        // The receiver may have closed the stream. A paused call would then never end.
        if (this.#isClosed || this.#isPaused || this.#unreadBytes < this.#windowBytes) return;
        this.#isPaused = true;
        call.pause();
      };
      try {
        this.#responses.push(part, take);
      } catch (error) {
        this.end(undecodableResponse(error, true));
      }
    };
    call.onEnd = (status, fields) => {
      const message = "quorate: the connection was lost: etcd closed the stream";
      this.end(errorOfCall(status, fields) ?? new StoreError("CONNECTION_LOST", { message }));
    };
    call.onAbort = (reason) =>
      this.end(new StoreError("CONNECTION_LOST", { message: `quorate: the connection was lost: ${reason}` }));
    return call;
  }

  #receive(response: WireWatchResponse): WireWatchResponse | undefined {
    if (response.events.length > 0 && response.header.revision >= this.#maxStartRevision) this.#maxStartRevision = 0;
    if (!response.created) return response;
    this.#isBusy = false;
    if (response.canceled) {
      const rejection = /^rpc error: code = \w+ desc = (.*)$/s.exec(response.cancelReason)?.[1];
      if (rejection === undefined) return response;
      this.#onCreateRejected(errorOf(GRPC.FAILED_PRECONDITION, rejection));
      return undefined;
    }
    void Promise.resolve().then(() => this.#next());
    return this.#createdHeader === undefined ? response : { ...response, header: this.#createdHeader };
  }

  /**
   * If the auth token has expired, authenticates again. Then it ends the stream with `CONNECTION_LOST`, so that the
   * client reopens the watch.
   */
  #onCreateRejected(error: StoreError): void {
    if (!isTokenExpired(error)) {
      this.end(error);
      return;
    }
    this.#host.authenticate().then(
      () => this.end(new StoreError("CONNECTION_LOST", { cause: error })),
      (failure: unknown) => this.#failed(failure),
    );
  }
}
