/**
 * Limits how many sockets are read at a time during their TLS handshakes. Node.js reads these sockets itself, and one
 * message may cost a signature. If many clients send a message at once, all that work would fall into one turn of the
 * event loop. No socket is closed: the sockets take turns.
 */
import type { Clock, Timer } from "../../platform/clock.ts";

const HANDSHAKES_READ_MAX = 32;
/** Every `ROTATION_MS`, this many paused sockets get their turn. */
const ROTATED = 8;
const ROTATION_MS = 2;

/** `pause()` has no effect on a socket that TLS has taken over, so this uses its handle. Other runtimes may have none. */
interface PlainSocket {
  readonly destroyed: boolean;
  readonly _handle?: { readStart?(): unknown; readStop?(): unknown } | null;
}

export class HandshakeReads {
  readonly #clock: Clock;
  /** Both sets are in the order of entry. */
  readonly #reading = new Set<PlainSocket>();
  readonly #paused = new Set<PlainSocket>();
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The socket must be reading. If too many are, this pauses the one that has been reading for longest. */
  add(socket: PlainSocket): void {
    this.#reading.add(socket);
    for (const oldest of this.#reading) {
      if (this.#reading.size <= HANDSHAKES_READ_MAX) return;
      this.#reading.delete(oldest);
      this.#paused.add(oldest);
      if (!oldest.destroyed) oldest._handle?.readStop?.();
      this.#timer ??= this.#clock.after(ROTATION_MS, () => this.#rotate());
    }
  }

  /** The handshake has ended. A paused socket is read again. */
  delete(socket: PlainSocket): void {
    this.#reading.delete(socket);
    if (this.#paused.delete(socket) && !socket.destroyed) socket._handle?.readStart?.();
  }

  #rotate(): void {
    this.#timer = undefined;
    for (let left = Math.min(ROTATED, this.#paused.size); left > 0; left--) {
      const [socket] = this.#paused;
      this.delete(socket!);
      this.add(socket!);
    }
    if (this.#paused.size > 0) this.#timer ??= this.#clock.after(ROTATION_MS, () => this.#rotate());
  }
}
