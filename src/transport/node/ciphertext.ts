/**
 * Stands between a TCP socket and TLS, so that a `ReadThrottle` can limit what is decrypted. Otherwise Node.js reads the
 * socket itself, and decrypts all that has arrived on all sockets in one turn of the event loop
 * (docs/internals/decisions/0040-tls-read-throttling.md).
 */
import type { Socket } from "node:net";
import { Duplex } from "node:stream";

/** Bun and Deno have their own TLS, which gets the socket itself. */
export const HAS_CIPHERTEXT_STREAMS: boolean = !("bun" in process.versions || "deno" in process.versions);

export class CiphertextStream extends Duplex {
  readonly plain: Socket;
  /** Sees the next bytes right before TLS, and returns how many of them TLS gets at once. It may destroy `plain` instead. */
  admit: ((bytes: Buffer) => number) | undefined;
  #isInputFull = false;
  /** A write waits, because the other side does not read. */
  #isOutputFull = false;

  constructor(plain: Socket) {
    super({ readableHighWaterMark: 1 });
    this.plain = plain;
    plain.on("data", (chunk: Buffer) => {
      // An earlier listener may have rejected this chunk.
      if (plain.destroyed || this.push(chunk)) return;
      this.#isInputFull = true;
      plain.pause();
    });
    plain.on("end", () => this.push(null));
    plain.on("close", () => this.destroy());
  }

  /**
   * A throttle must not read `plain` until that emits "readable" again. TLS responds to some records itself, and Node.js
   * queues these responses without a limit. So TLS gets no input while its output waits.
   */
  get isFull(): boolean {
    return this.#isInputFull || this.#isOutputFull;
  }

  /**
   * A TLS socket over a stream has no addresses and no TCP options. This gives it those of `plain`. It also drops its
   * empty writes, and its input after `end()`.
   */
  lendTo(secure: Socket): void {
    const { plain } = this;
    Object.defineProperties(secure, {
      remoteAddress: { get: () => plain.remoteAddress, configurable: true },
      remotePort: { get: () => plain.remotePort, configurable: true },
      localAddress: { get: () => plain.localAddress, configurable: true },
    });
    secure.setKeepAlive = (isEnabled?: boolean, delayMs?: number): Socket => {
      plain.setKeepAlive(isEnabled, delayMs);
      return secure;
    };
    // Over a stream, Node.js allows one write at a time, but its TLS does not count an empty one. HTTP makes such writes.
    const { _write, _writev } = secure;
    secure._write = (chunk, encoding, done) =>
      chunk.length === 0 ? done() : _write.call(secure, chunk, encoding, done);
    secure._writev = (chunks, done) =>
      chunks.every(({ chunk }) => chunk.length === 0) ? done() : _writev?.call(secure, chunks, done);
    // Nor does Node.js allow a write during the shutdown of a stream, and TLS responds to some input itself.
    const { _final } = secure;
    secure._final = (done) => {
      this.removeAllListeners("data").on("data", () => {});
      _final.call(secure, done);
    };
  }

  override emit(event: string | symbol, ...values: unknown[]): boolean {
    if (this.admit === undefined || event !== "data") return super.emit(event, ...values);
    for (let rest = values[0] as Buffer; rest.length > 0; ) {
      const length = this.admit?.(rest) ?? rest.length;
      if (this.plain.destroyed) break;
      super.emit(event, rest.subarray(0, length));
      rest = rest.subarray(length);
    }
    return true;
  }

  override _read(): void {
    if (!this.#isInputFull) return;
    this.#isInputFull = false;
    this.plain.resume().emit("readable");
  }

  /** A failed write closes `plain`, and so this stream. */
  override _write(chunk: Buffer, _: BufferEncoding, done: () => void): void {
    this.plain.write(chunk, () => this.#onWritten(done));
    this.#isOutputFull = this.plain.writableLength > 0;
  }

  override _writev(chunks: { chunk: Buffer }[], done: () => void): void {
    this.plain.cork();
    for (const [i, { chunk }] of chunks.entries())
      this.plain.write(chunk, i === chunks.length - 1 ? () => this.#onWritten(done) : undefined);
    this.plain.uncork();
    this.#isOutputFull = this.plain.writableLength > 0;
  }

  #onWritten(done: () => void): void {
    if (this.#isOutputFull) {
      this.#isOutputFull = false;
      this.plain.emit("readable");
    }
    done();
  }

  override _final(done: () => void): void {
    this.plain.end(() => done());
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.plain.destroy();
    done(error);
  }
}
