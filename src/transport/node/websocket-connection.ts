/** A WebSocket of the library `ws` as a `Connection`, whichever side has dialled. */
import type { Socket } from "node:net";
import { type RawData, WebSocket } from "ws";
import { put32 } from "../../base/bytes.ts";
import { messageOf } from "../../base/errors.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { closeReason } from "../address.ts";
import { BufferGauge, type MemoryAccount, type MemoryBudget } from "../memory-budget.ts";
import type { Connection } from "../network.ts";
import { hasCertificate } from "./certificate-name.ts";

const clock = new NodeClock();
const ignore = (): void => {};

/** How long the other side may take to respond to a close frame. */
export const CLOSE_MS = 1_000;
/** The maximum number of WebSocket pings before the handshake is done. Each pong takes memory until it is read. */
const PINGS_MAX = 16;
/** A message may have this many fragments, or one for each 4 KiB of the largest frame. No budget counts them. */
const FRAGMENTS_MAX = 1_024;
/** The memory overhead of a received chunk that is buffered in the library. */
const CHUNK_OVERHEAD = 256;
/**
 * Frames up to this length bypass the library, which writes the head and the payload separately. That would slow a lone
 * put by a tenth. The library writes its own frames immediately too, so the order is preserved. Bun replaces the library
 * by one that does not use the socket.
 */
const SHORT_FRAME_BYTES = "bun" in process.versions ? -1 : 4_000;
const NORMAL = 1_000;
const UNSUPPORTED = 1_003;

/** The meaning of a close code that comes without a text. */
const CLOSE_TEXTS: Readonly<Record<number, string>> = {
  1000: "closed by the other side",
  1001: "the other side went away",
  1002: "the other side reported a protocol error",
  1003: "the other side accepts only binary frames",
  1005: "closed by the other side",
  1006: "connection lost",
  1009: "the other side received a frame that is too large",
};

/** The library's options for both sides. */
export function webSocketOptions(maxFrameBytes: number): {
  readonly perMessageDeflate: false;
  readonly maxPayload: number;
  readonly maxFragments: number;
  readonly closeTimeout: number;
} {
  const maxFragments = Math.max(FRAGMENTS_MAX, Math.ceil(maxFrameBytes / 4_096));
  return { perMessageDeflate: false, maxPayload: maxFrameBytes, maxFragments, closeTimeout: CLOSE_MS };
}

/** Limits what the other side may send until its handshake is done. The library would buffer a whole frame, and all pongs. */
export class HandshakeLimits {
  readonly #onExceeded: (reason: string) => void;
  #bytesLeft: number;
  #pingsLeft = PINGS_MAX;
  #stream: Socket | undefined;
  #socket: WebSocket | undefined;

  /** Without `bytes`, nothing is limited. */
  constructor(bytes: number | undefined, onExceeded: (reason: string) => void) {
    this.#bytesLeft = bytes ?? Infinity;
    this.#onExceeded = onExceeded;
  }

  countBytes(stream: Socket): void {
    if (this.#bytesLeft !== Infinity) this.#stream = stream.on("data", this.#onData);
  }

  countPings(socket: WebSocket): void {
    if (this.#bytesLeft !== Infinity) this.#socket = socket.on("ping", this.#onPing);
  }

  lift(): void {
    this.#stream?.off("data", this.#onData);
    this.#socket?.off("ping", this.#onPing);
  }

  readonly #onData = ({ length }: Buffer): void => {
    this.#bytesLeft -= length;
    if (this.#bytesLeft < 0) this.#onExceeded("too many bytes received before authentication");
  };

  readonly #onPing = (): void => {
    if (this.#pingsLeft-- === 0) this.#onExceeded("too many pings");
  };
}

export class WebSocketConnection implements Connection {
  readonly remote: string;
  readonly path: string | undefined;
  certificateName: string | undefined;
  readonly hasCertificate: boolean;
  readonly #backlogBytes: number;
  /** Undefined once the socket has closed. A request that still waits keeps this object, and must not keep the buffers. */
  #open: { readonly socket: WebSocket; readonly stream: Socket } | undefined;
  #finalReceivedBytes = 0;
  account: MemoryAccount | undefined;
  #unsent: BufferGauge | undefined;
  #arriving: BufferGauge | undefined;
  #ticksAfterFin = 0;
  #ended = false;
  #error: Error | undefined;
  onFrame: (frame: Uint8Array) => void = ignore;
  onClose: (reason: string) => void = ignore;
  completeHandshake: () => void = ignore;
  useBudget: (budget: MemoryBudget) => void = ignore;

  constructor(
    socket: WebSocket,
    stream: Socket,
    remote: string,
    backlogBytes: number,
    path?: string,
    account?: MemoryAccount,
  ) {
    this.path = path;
    this.#open = { socket, stream };
    this.remote = remote;
    this.hasCertificate = hasCertificate(stream);
    this.#backlogBytes = backlogBytes;
    socket.on("message", (data, isBinary) => this.#receive(data, isBinary));
    socket.on("error", (error) => {
      this.#error ??= error;
    });
    socket.on("close", (code, reason) => {
      this.#finalReceivedBytes = stream.bytesRead;
      this.#open = undefined;
      this.completeHandshake = this.useBudget = ignore;
      if (this.#ended) return;
      this.#ended = true;
      this.onClose(this.#describe(code, reason));
    });
    if (account === undefined) return;
    this.setAccount(account);
    this.#charge(socket, stream);
  }

  setAccount(account: MemoryAccount): void {
    this.account = account;
    this.#unsent = new BufferGauge(account);
    this.#arriving = new BufferGauge(account);
  }

  /** Charges the message that is arriving, and the bytes queued for sending. Responds to pings. */
  #charge(socket: WebSocket, stream: Socket): void {
    let bytes = 0;
    let isComplete = false;
    let charged: ArrayBufferLike | undefined;
    socket.on("message", () => {
      isComplete = true;
    });
    // This runs after the library has handled the chunk.
    stream.on("data", (chunk: Buffer) => {
      if (isComplete) {
        bytes = 0;
        charged = undefined;
      } else {
        bytes += CHUNK_OVERHEAD;
        // A chunk retains its whole buffer, which the next chunks may share.
        if (charged !== chunk.buffer) bytes += chunk.buffer.byteLength;
        charged = chunk.buffer;
      }
      isComplete = false;
      this.#arriving?.set(bytes);
    });
    stream.on("drain", () => this.#unsent?.wrote(0, this.bufferedBytes));
    socket.on("ping", (data) => {
      if (this.#ended) return;
      const before = this.bufferedBytes;
      // A view would keep the whole received chunk in memory while the pong waits.
      socket.pong(new Uint8Array(data));
      this.#unsent?.wrote(before, this.bufferedBytes, this.#libraryOverhead);
    });
  }

  /** Call this every second. A socket reports no "drain" after short writes. */
  tick(): void {
    // After the other side's FIN, the library waits without a timeout until the queued bytes are sent.
    if (this.#open?.stream.readableEnded === true && ++this.#ticksAfterFin > 1) this.#open.socket.terminate();
    if (this.bufferedBytes === 0) this.#unsent?.set(0);
  }

  get bufferedBytes(): number {
    return this.#open?.socket.bufferedAmount ?? 0;
  }

  get receivedBytes(): number {
    return this.#open?.stream.bytesRead ?? this.#finalReceivedBytes;
  }

  send(frame: Uint8Array, onSent?: () => void): void {
    if (this.#ended || this.#open?.socket.readyState !== WebSocket.OPEN) return;
    const { socket, stream } = this.#open;
    const before = socket.bufferedAmount;
    if (before > this.#backlogBytes) {
      // Do not close with a close frame, which would have to wait behind these bytes.
      this.destroy(`more than ${this.#backlogBytes} bytes are queued for sending`);
      return;
    }
    const isShort = frame.length <= SHORT_FRAME_BYTES;
    if (isShort) stream.write(withHead(frame, this.path === undefined, before > 0));
    else socket.send(frame, onSent && ((error) => error ?? onSent()));
    this.#unsent?.wrote(before, socket.bufferedAmount, isShort ? undefined : this.#libraryOverhead);
  }

  /** The library takes the head of a frame from the pool of `Buffer`. An attacker can make each head retain a whole pool. */
  get #libraryOverhead(): number | undefined {
    return this.account?.isUnauthenticated ? Buffer.poolSize : undefined;
  }

  close(reason: string): void {
    this.#close(NORMAL, reason);
  }

  /** Closes immediately, and drops the queued bytes. */
  destroy(reason: string): void {
    this.close(reason);
    this.#open?.socket.terminate();
  }

  #close(code: number, reason: string): void {
    if (this.#ended) return;
    this.#ended = true;
    const text = closeReason(reason);
    this.#open?.socket.close(code, text);
    clock.defer(() => this.onClose(text));
  }

  #receive(data: RawData, isBinary: boolean): void {
    if (this.#ended) return;
    if (!isBinary || !Buffer.isBuffer(data)) {
      this.#close(UNSUPPORTED, "binary frames only");
      return;
    }
    try {
      // Not a `Buffer`, whose `slice` shares memory.
      this.onFrame(new Uint8Array(data.buffer, data.byteOffset, data.length));
    } catch (error) {
      this.close(`the receiver failed: ${messageOf(error)}`);
    }
  }

  #describe(code: number, reason: Buffer): string {
    if (this.#error !== undefined) return closeReason(`connection lost: ${messageOf(this.#error)}`);
    if (reason.length > 0) return closeReason(reason.toString("utf8"));
    return CLOSE_TEXTS[code] ?? `closed with code ${code}`;
  }
}

/**
 * A whole binary message of less than 64 KiB (RFC 6455, section 5.2). The side that has dialled must add a mask. A queued
 * message gets a buffer of its own, because it would retain the whole pool of `Buffer`.
 */
function withHead(frame: Uint8Array, hasMask: boolean, isQueued: boolean): Buffer {
  const { length } = frame;
  const maskAt = length < 126 ? 2 : 4;
  const frameAt = hasMask ? maskAt + 4 : maskAt;
  const bytes = isQueued ? Buffer.allocUnsafeSlow(frameAt + length) : Buffer.allocUnsafe(frameAt + length);
  bytes[0] = 0x82;
  bytes[1] = Math.min(length, 126) | (hasMask ? 0x80 : 0);
  if (maskAt === 4) bytes.writeUInt16BE(length, 2);
  if (hasMask) put32(bytes, maskAt, 0);
  bytes.set(frame, frameAt);
  return bytes;
}
