/**
 * Bounds what unauthenticated callers can leave in the operating system's send buffers, by requesting responses that
 * they do not read. Node.js does not report these bytes, so all that was written to a socket counts as unread. A closed
 * socket keeps its buffer for minutes, unless it is reset.
 */
import type { Socket } from "node:net";
import type { Clock, Timer } from "../../platform/clock.ts";
import { descriptorLimit } from "../../platform/node/fd-limit.ts";
import { setImmediate } from "../../platform/node/real-time.ts";
import { AddressQueue, hostOf } from "../address-queue.ts";
import { HAS_CIPHERTEXT_STREAMS } from "./ciphertext.ts";
import { AUTOTUNING_BYTES } from "./read-throttle.ts";

const SEND_BUFFERS_BYTES_MAX = 64 << 20;
/** The largest send buffer of Linux and macOS, by default. */
const SOCKET_BYTES_MAX = 4 << 20;
/** A socket that has sent no more than this is never reset. That covers a TLS handshake and a rejection. */
const SMALL_BYTES = 16 << 10;
/** After a graceful close, the other side has this long to read the last response. */
const LINGER_MS = 30_000;
/** Each socket that lingers keeps its file descriptor. At most a sixteenth of the descriptors are used so. */
const LINGERING_MAX = 32;
const MEASURE_INTERVAL_MS = 20;

/** Node.js has no public way to keep the descriptor of a socket that a library destroys. */
interface Handle {
  readonly bytesWritten: number;
  close(done?: () => void): void;
  reset(done?: () => void): void;
  readStop(): void;
  unref(): void;
}

interface SendBuffer {
  readonly handle: Handle;
  readonly remote: string;
  readonly address: string;
  readonly isExempt: () => boolean;
  /** `bytesWritten` when the socket was added, and when it was last measured. */
  readonly first: number;
  last: number;
  linger: Timer | undefined;
}

const bytesOf = ({ handle, first }: SendBuffer): number => Math.min(handle.bytesWritten - first, SOCKET_BYTES_MAX);

function closeHandle(handle: Handle, done?: () => void): void {
  (Object.getPrototypeOf(handle) as Handle).close.call(handle, done);
}

export class SendBuffers {
  readonly #clock: Clock;
  readonly #mayLinger: (socket: Socket) => boolean;
  readonly #limitBytes: number;
  /** The socket that has been idle longest comes first. Its reader has most likely received everything. */
  readonly #buffers = new Map<Socket, SendBuffer>();
  readonly #lingering = new AddressQueue<Socket>();
  #measuredAt = -Infinity;

  /** `mayLinger`: whether a closed socket may keep its file descriptor. */
  constructor(clock: Clock, mayLinger: (socket: Socket) => boolean, limitBytes: number = SEND_BUFFERS_BYTES_MAX) {
    this.#clock = clock;
    // A socket that lingers is not read, so the caller could fill its receive buffer.
    this.#mayLinger = (socket) => socket.bytesRead <= AUTOTUNING_BYTES && mayLinger(socket);
    this.#limitBytes = limitBytes;
  }

  /** How many closed sockets still have their file descriptors. */
  get lingering(): number {
    return this.#lingering.size;
  }

  /** Counts what is written to a TCP socket from now on, until `isExempt` is true. Does nothing on Bun and Deno. */
  add(socket: Socket & { readonly _handle?: Handle | null }, remote: string, isExempt: () => boolean): void {
    const handle = socket._handle;
    if (!HAS_CIPHERTEXT_STREAMS || !handle || this.#buffers.has(socket) || isExempt()) return;
    const first = handle.bytesWritten;
    const address = hostOf(remote);
    this.#buffers.set(socket, { handle, remote, address, isExempt, first, last: first, linger: undefined });
    handle.close = (done) => this.#onClose(socket, handle, done);
  }

  /** Above the limit, resets sockets of the address that holds most. Call this for each request, and each second. */
  enforce(): void {
    if (this.#buffers.size === 0 || this.#clock.now() - this.#measuredAt < MEASURE_INTERVAL_MS) return;
    this.#measuredAt = this.#clock.now();
    for (const [socket, buffer] of [...this.#buffers]) {
      const { bytesWritten } = buffer.handle;
      if (bytesWritten === buffer.last) continue;
      buffer.last = bytesWritten;
      this.#buffers.delete(socket);
      if (buffer.linger !== undefined || !buffer.isExempt()) this.#buffers.set(socket, buffer);
    }
    const large = [...this.#buffers].filter(([, buffer]) => bytesOf(buffer) > SMALL_BYTES);
    let total = large.reduce((sum, [, buffer]) => sum + bytesOf(buffer), 0);
    while (total > this.#limitBytes) {
      const shares = new Map<string, number>();
      for (const [, each] of large) shares.set(each.address, (shares.get(each.address) ?? 0) + bytesOf(each));
      const most = Math.max(...shares.values());
      const at = large.findIndex(([, { address }]) => shares.get(address) === most);
      const [socket, buffer] = large.splice(at, 1)[0]!;
      total -= bytesOf(buffer);
      // It may have authenticated since its last write.
      if (buffer.linger === undefined && buffer.isExempt()) this.#buffers.delete(socket);
      else socket.destroy();
      this.#endLinger(socket);
    }
  }

  /** From now on, all sockets close as usual. */
  close(): void {
    for (const { handle, linger } of this.#buffers.values()) {
      linger?.cancel();
      if (linger !== undefined) closeHandle(handle);
    }
    this.#buffers.clear();
  }

  #onClose(socket: Socket, handle: Handle, done: (() => void) | undefined): void {
    const buffer = this.#buffers.get(socket);
    const isGraceful = socket.writableEnded && socket.writableLength === 0;
    if (buffer === undefined || bytesOf(buffer) <= SMALL_BYTES || buffer.isExempt()) {
      this.#buffers.delete(socket);
      closeHandle(handle, done);
    } else if (!isGraceful || (socket.writableFinished && !this.#mayLinger(socket))) {
      this.#buffers.delete(socket);
      handle.reset(done);
    } else {
      // A reset now would truncate the last response on a slow link.
      handle.readStop();
      handle.unref();
      buffer.linger = this.#clock.after(LINGER_MS, () => this.#endLinger(socket));
      this.#lingering.add(socket, buffer.remote);
      if (!this.#mayLinger(socket)) this.#endLinger(socket);
      if (this.lingering > Math.min(LINGERING_MAX, descriptorLimit() / 16)) this.#endLinger(this.#lingering.victim!);
      if (done !== undefined) setImmediate(done);
    }
  }

  #endLinger(socket: Socket): void {
    const buffer = this.#buffers.get(socket);
    if (buffer?.linger === undefined) return;
    buffer.linger.cancel();
    this.#buffers.delete(socket);
    this.#lingering.delete(socket);
    // libuv rejects a reset while the socket's shutdown is pending, which takes one whole iteration of the event loop.
    setImmediate(() => setImmediate(() => buffer.handle.reset()));
  }
}
