/**
 * The WebSocket channel: the client's end of a connection to one member. Every call settles: with its response, at its
 * deadline, by its signal, or when the connection is lost. If a call fails, the error says whether the request may have
 * reached the server.
 */
import { onceAborted } from "../../base/abort.ts";
import { detachBuffer, encodeUtf8, get32 } from "../../base/bytes.ts";
import {
  bareMessageOf,
  malformedRequest,
  messageOf,
  outcomeWithoutResponse,
  StoreError,
  tooLarge,
} from "../../base/errors.ts";
import type { ClusterId, MemberId } from "../../base/ids.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import {
  type CallOptions,
  type LeaderChange,
  RETIRED,
  type RetirableChannel,
  WATCH_WINDOW_BYTES,
  type WatchReceiver,
  type WatchStream,
  type WatchStreamOptions,
} from "../../protocol/channel.ts";
import { WHOLE_BYTES_MAX } from "../../protocol/chunked-results.ts";
import {
  decodeError,
  decodeResponse,
  decodeServerHello,
  decodeWatchResponse,
  encodeClientHello,
  encodeRequest,
  encodeWatchRequest,
  PROTOCOL_VERSION,
  REQUEST_OVERHEAD,
  type ServerHello,
} from "../../protocol/codec.ts";
import { type Credentials, mustReauthenticate, type SecretSource } from "../../protocol/identity.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response, ResultOf } from "../../protocol/responses.ts";
import { decodeFrame, MESSAGE_OVERHEAD } from "../frame.ts";
import { type Connection, ReceiveProgress } from "../network.ts";
import { CHUNK_WINDOW_BYTES, ChunkDecoder } from "./chunk-decoder.ts";
import {
  CALL_HEADER,
  CANCELLABLE,
  CHUNK_HEADER,
  FOR_LOCK,
  FRAME_BYTES,
  FROM_CLIENT,
  FROM_SERVER,
  FrameWriter,
  LOGIN_BYTES_MAX,
  OPERATION_BYTES,
  RESPONSE_HEADER,
  readLeader,
  WINDOW_BYTES_MAX,
} from "./client-wire.ts";
import { currentCredentials, externalToken } from "./credentials.ts";
import { isSafeToRetry, type PendingCall, PendingCalls } from "./pending-calls.ts";

export interface ChannelOptions {
  readonly clock: Clock;
  readonly log: Logger;
  /** The timeout for the server's hello, in milliseconds. Each step of authentication gets the same timeout again. */
  readonly timeoutMs: number;
  /** Aborts when the client is closed. Closes the channel, or cancels the attempt to connect. See `#onAborted`. */
  readonly signal?: AbortSignal | undefined;
  /** The maximum request size in bytes. The server has a limit too. Default 2 MiB, like etcd's clients. */
  readonly maxSendBytes?: number | undefined;
  /** The maximum response size in bytes. A larger response fails only its own call. Default: what fits into a frame. */
  readonly maxReceiveBytes?: number | undefined;
  /** The maximum number of calls in flight. The server has a limit too. */
  readonly maxCalls?: number | undefined;
  /** The maximum bytes of all requests in flight. The server has a limit too. */
  readonly maxCallBytes?: number | undefined;
  /**
   * How long the server may be silent before the client pings it. An idle client waits longer. Default 1,000, at most
   * 10,000.
   */
  readonly keepAliveTimeMs?: number | undefined;
  /** How long the server may stay silent after a ping before the connection counts as lost. Default 3,000. */
  readonly keepAliveTimeoutMs?: number | undefined;
  /** For clusters with authentication. */
  readonly credentials?: Credentials | SecretSource | undefined;
}

export interface ClientChannel extends RetirableChannel {
  readonly clusterId: ClusterId;
  /** The revision at which the cluster's last recovery began. Absent or 0 if there was none. */
  readonly recoveryRevision?: number | undefined;
  readonly memberId: MemberId;
  /** The leader that the member reported last. `onLeader` is called for each report. */
  readonly leader: LeaderChange | undefined;
  onLeader: ((leader: LeaderChange) => void) | undefined;
  /** The server may be down: close the connection if it sends nothing within `keepAliveTimeoutMs` / 3. */
  suspect(): void;
}

/** At each tick, the channel checks for silence. There are at least this many ticks in `keepAliveTimeMs`. */
const TICKS = 2;
const TICK_MAX_MS = 2_500;
/**
 * A client that has nothing to send pings after this many times `keepAliveTimeMs`, so that the server does not drop it.
 */
const IDLE_PING_FACTOR = 5;
/** The longest wait before that ping, unless `keepAliveTimeMs` is longer. `KEEP_ALIVE_TIME_MAX_MS` limits `keepAliveTimeMs`. */
const IDLE_PING_MS = 5_000;
const KEEP_ALIVE_TIME_MAX_MS = 10_000;
/**
 * If the process was paused for this long (a frozen serverless function, a closed laptop), the server may have dropped
 * the connection silently. So it must then respond to a ping within `RESUME_PROBE_MS`.
 */
const PAUSED_MS = 2_000;
const RESUME_PROBE_MS = 300;
/** An idle channel skips its ticks for up to this long. That is well below `PAUSED_MS`, so it still notices each pause. */
const IDLE_SLEEP_MS = 1_000;

interface OpenWatch {
  readonly receiver: WatchReceiver;
  readonly windowBytes: number;
  /** Bytes that were read since the last "credit". */
  read: number;
}

interface QueuedMessage {
  readonly bytes: number;
  readonly write: (writer: FrameWriter, now: number) => void;
}

/**
 * Call this in the event loop iteration in which you got the connection. Rejects with `PROTOCOL_VERSION`, with
 * `UNAUTHENTICATED` if authentication fails, and with `UNAVAILABLE` if the server's hello does not arrive in time. The
 * connection is then closed.
 */
export function connectChannel(connection: Connection, options: ChannelOptions): Promise<ClientChannel> {
  const forget = onceAborted(options.signal, () => connection.close("the client is closed"));
  return new Promise<ClientChannel>((resolve, reject) => {
    const fail = (error: StoreError): void => {
      timer.cancel();
      connection.onFrame = () => {};
      connection.onClose = () => {};
      connection.close(error.message);
      reject(error);
    };
    const unavailable = (why: string, cause?: unknown): StoreError =>
      new StoreError("UNAVAILABLE", { message: `quorate: ${connection.remote} ${why}`, cause });
    const timer = pauseAwareTimeout(options.clock, options.timeoutMs, () =>
      fail(unavailable(`did not respond within ${options.timeoutMs} ms`)),
    );
    connection.onClose = (reason) => fail(unavailable(`closed the connection: ${reason}`));
    connection.onFrame = (frame) => {
      let hello: ServerHello | undefined;
      try {
        decodeFrame(frame, (message) => {
          if (hello !== undefined || message[0] !== FROM_SERVER.hello) throw new RangeError("unexpected message");
          hello = decodeServerHello(message, 1);
        });
        if (hello === undefined) throw new RangeError("an empty frame");
      } catch (error) {
        const why = messageOf(error);
        fail(StoreError.is(error) ? error : unavailable(`is not a quorate server: ${why}`, error));
        return;
      }
      timer.cancel();
      const channel = new SocketChannel(connection, hello, options);
      channel.authenticate(options.signal).then(
        () => resolve(channel),
        (error) => {
          channel.close();
          reject(error);
        },
      );
    };
    const writer = new FrameWriter(64);
    writer.plain(FROM_CLIENT.hello, encodeClientHello(PROTOCOL_VERSION, CHUNK_WINDOW_BYTES));
    connection.send(writer.finish());
  }).finally(forget);
}

class SocketChannel implements ClientChannel {
  readonly clusterId: ClusterId;
  readonly recoveryRevision: number | undefined;
  readonly memberId: MemberId;
  readonly closed: Promise<void>;
  leader: LeaderChange | undefined;
  onLeader: ((leader: LeaderChange) => void) | undefined;
  readonly #connection: Connection;
  readonly #arriving: ReceiveProgress;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #hello: ServerHello;
  readonly #maxSendBytes: number;
  readonly #maxReceiveBytes: number;
  readonly #maxCalls: number;
  /** Each call carries the maximum response size that its caller accepts. */
  readonly #pending: PendingCalls<number>;
  readonly #watching = new Map<number, OpenWatch>();
  readonly #chunks: ChunkDecoder;
  /** Messages for the next frame. */
  #outbox: QueuedMessage[] = [];
  #lastWatch = 1;
  #ticker: Timer;
  /** When the first tick was due that the idle channel skips. Undefined while it skips none. */
  #skipsFrom: number | undefined;
  readonly #pingTicks: number;
  readonly #lostTicks: number;
  readonly #tickMs: number;
  readonly #idlePingMs: number;
  #silentTicks = 0;
  #lastSentAt: number;
  /** The client has sent something after the server's last frame. */
  #hasSent = false;
  #frames = 0;
  readonly #credentials: Credentials | SecretSource | undefined;
  /** Authentication has succeeded. If the member rejects the token later, a new connection authenticates again. */
  #isAuthenticated = false;
  readonly #timeoutMs: number;
  readonly #suspectMs: number;
  #probeTimer: Timer | undefined;
  /** When this process last ran, by both clocks: one of them may stop while the machine sleeps. */
  #ranAt: readonly [now: number, wallNow: number];
  #isResuming = false;
  #removeAbortListener: () => void = () => {};
  #ended: StoreError | undefined;
  #end!: () => void;

  constructor(connection: Connection, hello: ServerHello, options: ChannelOptions) {
    this.#connection = connection;
    this.#arriving = new ReceiveProgress(connection);
    this.#clock = options.clock;
    this.#chunks = new ChunkDecoder(options.clock, (bytes) => this.#enqueue((writer) => writer.chunkCredit(bytes)));
    this.#log = options.log;
    this.#hello = hello;
    this.clusterId = hello.clusterId;
    this.recoveryRevision = hello.recoveryRevision;
    this.memberId = hello.memberId;
    const frameCapacity = hello.maxMessageBytes - MESSAGE_OVERHEAD - CALL_HEADER - OPERATION_BYTES;
    this.#maxSendBytes = Math.min(options.maxSendBytes ?? 2 << 20, frameCapacity);
    this.#maxReceiveBytes = options.maxReceiveBytes ?? Infinity;
    this.#credentials = options.credentials;
    this.#timeoutMs = options.timeoutMs;
    this.#maxCalls = Math.min(options.maxCalls ?? 1 << 16, hello.maxCalls);
    this.#pending = new PendingCalls({
      clock: options.clock,
      maxCalls: this.#maxCalls,
      maxBytes: Math.min(options.maxCallBytes ?? 64 << 20, hello.maxCallBytes),
      givenUp: ({ number, isSent }) => {
        this.#chunks.forget(number);
        if (isSent) this.#enqueue((writer) => writer.cancel(number));
      },
    });
    this.closed = new Promise((resolve) => {
      this.#end = resolve;
    });
    const pingAfterMs = Math.min(options.keepAliveTimeMs ?? 1_000, KEEP_ALIVE_TIME_MAX_MS);
    const tickMs = Math.min(pingAfterMs / TICKS, TICK_MAX_MS);
    const silentMs = options.keepAliveTimeoutMs ?? 3_000;
    // A tick may come slightly early. Without this half tick, the ping would then wait for the next tick.
    this.#idlePingMs = Math.min(IDLE_PING_FACTOR * pingAfterMs, Math.max(pingAfterMs, IDLE_PING_MS)) - tickMs / 2;
    this.#lastSentAt = this.#clock.now();
    this.#tickMs = tickMs;
    this.#ranAt = [this.#lastSentAt, this.#clock.wallNow()];
    this.#pingTicks = Math.ceil(pingAfterMs / tickMs);
    // After a late tick, the next one may come immediately. So wait for at least two ticks, to give the server time to
    // respond.
    this.#lostTicks = this.#pingTicks + Math.max(TICKS, Math.ceil(silentMs / tickMs));
    this.#suspectMs = silentMs / 3;
    this.#ticker = this.#clock.every(tickMs, () => this.#onTick());
    connection.onFrame = this.#onFrame;
    connection.onClose = (reason) => this.#finish("CONNECTION_LOST", `the connection was lost: ${reason}`);
    this.#removeAbortListener = onceAborted(options.signal, () => this.#onAborted(options.signal?.reason));
  }

  /** After a `CONNECTION_LOST`, the client goes on with other connections, so its calls may be retried. */
  #onAborted(reason: unknown): void {
    if (!StoreError.is(reason, "CONNECTION_LOST")) this.close();
    else this.#finish("CONNECTION_LOST", bareMessageOf(reason));
  }

  /** Does nothing without credentials. Also succeeds if the cluster has authentication disabled. */
  async authenticate(signal: AbortSignal | undefined): Promise<void> {
    const credentials = this.#credentials;
    const options = { timeoutMs: this.#timeoutMs };
    if (credentials === undefined) return;
    const waiting = { clock: this.#clock, timeoutMs: this.#timeoutMs, signal };
    if (typeof credentials === "function") {
      this.#useToken(await externalToken(credentials, waiting));
      // This request succeeds only if the member accepts the token.
      await this.call({ kind: "memberList" }, options).catch((error: unknown) => {
        if (!StoreError.is(error, "NOT_SUPPORTED_FOR_LEARNER")) throw error;
        // A learner serves only requests about itself.
        return this.call({ kind: "status" }, options);
      });
    } else {
      try {
        const login = await currentCredentials(credentials, waiting);
        this.#useToken((await this.call({ kind: "authenticate", ...login }, options)).result.token);
      } catch (error) {
        if (!StoreError.is(error, "AUTH_NOT_ENABLED")) throw error;
      }
    }
    this.#isAuthenticated = true;
  }

  #useToken(token: string): void {
    const bytes = encodeUtf8(token);
    if (bytes.length >= LOGIN_BYTES_MAX) {
      throw new StoreError("UNAUTHENTICATED", {
        message: `quorate: the token has ${bytes.length} bytes, and a member accepts less than ${LOGIN_BYTES_MAX}`,
      });
    }
    const writer = new FrameWriter(128);
    writer.plain(FROM_CLIENT.login, bytes);
    this.#send(writer);
  }

  /** Returns an error after which the client retries the call on a new connection, and authenticates there. */
  #reauthenticate(): StoreError {
    this.#clock.defer(() => this.retire());
    return new StoreError("CONNECTION_LOST", { message: "quorate: the auth token is no longer valid" });
  }

  /** Reports the member's limit, which may be lower than that of this channel. */
  #tooLargeError({ length }: Uint8Array): StoreError {
    return tooLarge(length, Math.min(this.#maxSendBytes, this.#hello.maxMessageBytes - REQUEST_OVERHEAD));
  }

  call<Q extends Request>(request: Q, options: CallOptions): Promise<Response<ResultOf<Q>>> {
    return new Promise<Response>((resolve, reject) => {
      if (this.#ended !== undefined) throw this.#ended;
      const body = encodeRequest(request);
      if (body.length > this.#maxSendBytes) throw this.#tooLargeError(body);
      // The member chooses the size of a snapshot's parts.
      const maxBytes = request.kind === "snapshot" ? Infinity : this.#maxReceiveBytes;
      const call = this.#pending.add(request, options, body.length, maxBytes, resolve, reject);
      this.#enqueue((writer, now) => {
        // The call may have failed before its request was sent, and its caller was told that it was not sent.
        if (this.#pending.get(call.number) !== call) return;
        const flags =
          (options.signal ? CANCELLABLE : 0) | (options.isForLock && this.#hello.sendsChunks ? FOR_LOCK : 0);
        writer.call(call.number, options.timeoutMs, flags, options.operation, body);
        this.#pending.sent(call, now);
      }, OPERATION_BYTES + body.length);
    }) as Promise<Response<ResultOf<Q>>>;
  }

  watch(receiver: WatchReceiver, options: WatchStreamOptions = {}): WatchStream {
    const { requireLeader = false, windowBytes = WATCH_WINDOW_BYTES } = options;
    let rejection = this.#ended;
    if (this.#watching.size >= this.#maxCalls) rejection ??= new StoreError("TOO_MANY_REQUESTS");
    if (!Number.isInteger(windowBytes) || windowBytes < 1 || windowBytes > WINDOW_BYTES_MAX) {
      rejection ??= malformedRequest(`a watch's window must be 1 to ${WINDOW_BYTES_MAX} bytes`);
    }
    if (rejection !== undefined) {
      const error = rejection;
      this.#clock.defer(() => receiver.ended(error));
      return { request() {}, consumed() {}, close() {} };
    }
    do this.#lastWatch = (this.#lastWatch + 2) >>> 0;
    while (this.#watching.has(this.#lastWatch));
    const stream = this.#lastWatch;
    const watching: OpenWatch = { receiver, windowBytes, read: 0 };
    this.#watching.set(stream, watching);
    this.#enqueue((writer) => writer.watch(stream, requireLeader, windowBytes));
    const isOpen = (): boolean => this.#watching.get(stream) === watching;
    const close = (): void => {
      if (!isOpen()) return;
      this.#watching.delete(stream);
      this.#enqueue((writer) => writer.cancel(stream));
    };
    return {
      request: (request) => {
        if (!isOpen()) return;
        // Copy it, because the encoder reuses its buffer.
        const body = encodeWatchRequest(request).slice();
        if (body.length > this.#maxSendBytes) {
          // The server closes the connection if a frame is too large, which would fail every other call too. So reject
          // the request here.
          const error = this.#tooLargeError(body);
          close();
          this.#clock.defer(() => receiver.ended(error));
          return;
        }
        this.#enqueue((writer) => writer.response(FROM_CLIENT.watchRequest, stream, body), body.length);
      },
      consumed: (bytes) => {
        if (!isOpen()) return;
        watching.read += bytes;
        // Return credit for a quarter of the window at a time. That takes few messages, and happens before the window
        // is exhausted.
        if (watching.read * 4 < windowBytes) return;
        const credit = watching.read;
        watching.read = 0;
        this.#enqueue((writer) => writer.credit(stream, credit));
      },
      close,
    };
  }

  #enqueue(write: QueuedMessage["write"], bodyBytes = 0): void {
    // The messages of one event loop iteration share a frame.
    if (this.#outbox.length === 0) this.#clock.defer(() => this.#flush());
    this.#outbox.push({ bytes: MESSAGE_OVERHEAD + CALL_HEADER + bodyBytes, write });
  }

  suspect(): void {
    this.#probe(this.#suspectMs, () => this.#lost());
  }

  /** Pings the server, and calls `silent` if nothing arrives within `ms`. */
  #probe(ms: number, silent: () => void): void {
    if (this.#probeTimer !== undefined || this.#ended !== undefined) return;
    this.#ping();
    const frames = this.#frames;
    const arriving = new ReceiveProgress(this.#connection);
    this.#probeTimer = pauseAwareTimeout(this.#clock, ms, () => {
      this.#probeTimer = undefined;
      if (this.#frames === frames && !arriving.hasNewBytes) silent();
      if (this.#isResuming) this.#resumed();
    });
  }

  #resumed(): void {
    this.#isResuming = false;
    this.#flush();
  }

  retire(): void {
    if (this.#ended !== undefined) return;
    const why = { message: `quorate: ${RETIRED}` };
    this.#endWatches(new StoreError("CONNECTION_LOST", why));
    // A write that was sent, and that is not safe to retry, may still get its response here.
    this.#pending.giveUpAll("CONNECTION_LOST", why, isSafeToRetry);
    // Resolve `closed` now, so that the client reconnects. A lock request may keep this connection open for hours.
    this.#end();
    const end = (): void => {
      if (this.#pending.size === 0) this.#finish("CONNECTION_LOST", RETIRED);
    };
    // The frame with the last response is still being read, so the channel must stay open in this iteration.
    this.#pending.onEmpty = () => this.#clock.defer(end);
    end();
  }

  /** Calls in flight fail with `CANCELLED`. If a write was already sent, its outcome is unknown. */
  close(): void {
    this.#finish("CANCELLED", "the client is closed");
  }

  #flush(): void {
    if (this.#ended !== undefined) return;
    const wallNow = this.#clock.wallNow();
    const [ranAt, ranWallAt] = this.#ranAt;
    const now = this.#clock.now();
    this.#ranAt = [now, wallNow];
    // After a pause of this process, requests wait until the server has responded to a ping.
    if (Math.max(now - ranAt, wallNow - ranWallAt) >= this.#tickMs + PAUSED_MS) {
      this.#isResuming = true;
      this.#probe(RESUME_PROBE_MS, () => this.retire());
    }
    if (this.#isResuming) return;
    const outbox = this.#outbox;
    this.#outbox = [];
    const frameBytes = Math.min(FRAME_BYTES, this.#hello.maxMessageBytes);
    for (let from = 0, end = 0; from < outbox.length; from = end) {
      // Measure the frame first, so that its buffer never has to grow.
      let bytes = outbox[end++]!.bytes;
      while (end < outbox.length && bytes + outbox[end]!.bytes <= frameBytes) bytes += outbox[end++]!.bytes;
      const writer = new FrameWriter(bytes);
      for (let i = from; i < end; i++) outbox[i]!.write(writer, now);
      if (writer.length > 0) this.#send(writer);
    }
  }

  readonly #onFrame = (frame: Uint8Array): void => {
    this.#silentTicks = 0;
    this.#hasSent = false;
    this.#frames += 1;
    this.#wake();
    if (this.#isResuming) this.#resumed();
    try {
      decodeFrame(frame, (message) => this.#onMessage(message));
      // A chunk has a frame of its own. V8 would run a major GC after every few megabytes of them.
      if (frame[MESSAGE_OVERHEAD] === FROM_SERVER.chunk) this.#chunks.after(() => detachBuffer(frame));
    } catch (error) {
      this.#onMalformed(error);
    }
  };

  /** Closes the connection, and returns the reason. */
  #onMalformed(error: unknown): string {
    this.#log.warn({ remote: this.#connection.remote, error: messageOf(error) }, "malformed response");
    const why = `the server sent a malformed response: ${messageOf(error)}`;
    this.#finish("CONNECTION_LOST", why);
    return why;
  }

  #onMessage(message: Uint8Array): void {
    const type = message[0];
    if (type === FROM_SERVER.pong) return;
    if (type === FROM_SERVER.leader) {
      this.leader = readLeader(message);
      this.onLeader?.(this.leader);
      return;
    }
    if (type === FROM_SERVER.chunk && message.length > CHUNK_HEADER) {
      const [call, list] = [get32(message, 1), get32(message, RESPONSE_HEADER)];
      const pending = this.#pending.get(call);
      this.#chunks.add(call, list, message.subarray(CHUNK_HEADER), pending?.more, pending?.options.inPlace);
      return;
    }
    const isEvents = type === FROM_SERVER.events;
    if (
      (type !== FROM_SERVER.response && type !== FROM_SERVER.error && !isEvents) ||
      message.length < RESPONSE_HEADER
    ) {
      throw new RangeError("unknown message");
    }
    const call = get32(message, 1);
    const watching = this.#watching.get(call);
    if (watching !== undefined || isEvents) {
      if (watching !== undefined) this.#onEvents(call, watching, message);
      return;
    }
    const pending = this.#pending.get(call);
    // The call has already failed on this side.
    if (pending === undefined) return;
    const bytes = message.length - RESPONSE_HEADER + this.#chunks.bytesOf(call);
    let error: StoreError;
    if (type === FROM_SERVER.error) error = decodeError(message, RESPONSE_HEADER);
    else if (bytes <= pending.more) {
      this.#onResponse(pending, message);
      return;
    } else {
      // The server responded without an error, so a write was applied.
      error = new StoreError("RESPONSE_TOO_LARGE", {
        outcome: outcomeWithoutResponse(pending.changesNothing, "responded"),
        details: { bytes, maxReceiveBytes: pending.more },
      });
    }
    this.#chunks.forget(call);
    this.#pending.end(pending);
    const isOver = this.#isAuthenticated && error.code === "UNAUTHENTICATED" && mustReauthenticate(error.message);
    pending.reject(isOver ? this.#reauthenticate() : error);
  }

  /** The response has arrived, so neither the deadline nor the end of the connection fails the call any more. */
  #onResponse(pending: PendingCall<number>, message: Uint8Array): void {
    // A lock's result has no chunks, and must not wait until those of others are decoded.
    const mustCut = message.length > WHOLE_BYTES_MAX && pending.options.isForLock === true;
    const chunks = mustCut ? new ChunkDecoder(this.#clock, () => {}) : this.#chunks;
    const response = mustCut
      ? chunks.cut(pending.number, message, RESPONSE_HEADER, this.#hello)
      : decodeResponse(message, this.#hello, RESPONSE_HEADER, "short key-values");
    const decoding = chunks.complete(pending.number, response);
    this.#pending.end(pending);
    if (decoding === undefined) pending.resolve(response);
    else {
      decoding.then(pending.resolve, (error: unknown) => {
        const message = `quorate: ${this.#onMalformed(error)}`;
        const outcome = outcomeWithoutResponse(pending.changesNothing, "sent");
        pending.reject(new StoreError("CONNECTION_LOST", { message, outcome }));
      });
    }
  }

  #onEvents(stream: number, watching: OpenWatch, message: Uint8Array): void {
    switch (message[0]) {
      case FROM_SERVER.events: {
        const response = decodeWatchResponse(message, this.#hello, RESPONSE_HEADER, "short key-values");
        if (!this.#isAuthenticated || !response.canceled || !mustReauthenticate(response.cancelReason)) {
          watching.receiver.receive(response, message.length - RESPONSE_HEADER);
          return;
        }
        this.#watching.delete(stream);
        watching.receiver.ended(this.#reauthenticate());
        return;
      }
      case FROM_SERVER.error: {
        const error = decodeError(message, RESPONSE_HEADER);
        this.#watching.delete(stream);
        watching.receiver.ended(error);
        return;
      }
      default:
        throw new RangeError("a call response on a watch stream");
    }
  }

  /**
   * Counts ticks instead of time. After a pause of this process, time has passed, but the server's frames are still
   * unread.
   *
   * An idle client pings only occasionally, to show that it is alive. Otherwise thousands of idle clients would keep
   * the server busy.
   */
  #onTick(): void {
    // An idle client must detect a pause of its process too.
    this.#flush();
    const mustPing = this.#clock.now() - this.#lastSentAt >= this.#idlePingMs;
    if (this.#silentTicks === this.#pingTicks - 1 && !mustPing && !this.#hasSent && this.#isIdle) {
      this.#skipTicks();
      return;
    }
    this.#silentTicks = Math.max(this.#silentTicks + 1, mustPing ? this.#pingTicks : 0);
    // `hasNewBytes` says whether bytes have arrived since it was last read. So read it only from the first ping on.
    const isComing = this.#silentTicks >= this.#pingTicks && this.#arriving.hasNewBytes;
    if (this.#silentTicks > this.#pingTicks && isComing) this.#silentTicks = this.#pingTicks;
    if (this.#silentTicks >= this.#lostTicks) this.#lost();
    else if (this.#silentTicks >= this.#pingTicks) this.#ping();
  }

  get #isIdle(): boolean {
    return this.#pending.size === 0 && this.#watching.size === 0;
  }

  #skipTicks(): void {
    const now = this.#clock.now();
    const untilPing = Math.ceil((this.#lastSentAt + this.#idlePingMs - now) / this.#tickMs);
    const ticks = Math.min(untilPing, Math.floor(IDLE_SLEEP_MS / this.#tickMs));
    if (ticks <= 1) return;
    this.#tickAfter(ticks * this.#tickMs);
    this.#skipsFrom = now + this.#tickMs;
  }

  /** The next tick comes when it would have come without the sleep. */
  #wake(): void {
    if (this.#skipsFrom === undefined) return;
    const skippedMs = this.#clock.now() - this.#skipsFrom;
    this.#tickAfter(skippedMs < 0 ? -skippedMs : this.#tickMs - (skippedMs % this.#tickMs));
  }

  #tickAfter(ms: number): void {
    if (this.#ended !== undefined) return;
    this.#ticker.cancel();
    this.#skipsFrom = undefined;
    this.#ticker = this.#clock.after(ms, () => {
      this.#skipsFrom = undefined;
      this.#ticker = this.#clock.every(this.#tickMs, () => this.#onTick());
      this.#onTick();
    });
  }

  #ping(): void {
    const writer = new FrameWriter(16);
    writer.plain(FROM_CLIENT.ping);
    this.#send(writer);
  }

  #send(writer: FrameWriter): void {
    this.#lastSentAt = this.#clock.now();
    this.#hasSent = true;
    this.#wake();
    this.#connection.send(writer.finish());
  }

  #lost(): void {
    this.#finish("CONNECTION_LOST", "the connection was lost: keep-alive timed out");
  }

  #finish(code: "CONNECTION_LOST" | "CANCELLED", why: string): void {
    if (this.#ended !== undefined) return;
    const message = `quorate: ${why}`;
    this.#ended = new StoreError(code, { message });
    this.#removeAbortListener();
    this.#ticker.cancel();
    this.#probeTimer?.cancel();
    this.#pending.stop();
    this.#connection.onFrame = () => {};
    this.#pending.giveUpAll(code, { message });
    this.#outbox = [];
    this.#endWatches(this.#ended);
    this.#end();
    this.#connection.close(why);
  }

  #endWatches(error: StoreError): void {
    const watching = [...this.#watching.values()];
    this.#watching.clear();
    for (const { receiver } of watching) receiver.ended(error);
  }
}
