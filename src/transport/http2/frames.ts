/** HTTP/2 frame encoding (RFC 9113, sections 4 and 6). */
import { put32 } from "../../base/bytes.ts";

export const PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
export const HEADER_BYTES = 9;
/** The protocol's default. Larger frames would only delay other streams. */
export const FRAME_BYTES_MAX: number = 16 << 10;

export const TYPE = {
  data: 0,
  headers: 1,
  priority: 2,
  reset: 3,
  settings: 4,
  push: 5,
  ping: 6,
  goAway: 7,
  window: 8,
  continuation: 9,
} as const;

export const FLAG = { ack: 1, endStream: 1, endHeaders: 4, padded: 8, priority: 32 } as const;

export const SETTING = {
  tableBytes: 1,
  push: 2,
  streams: 3,
  windowBytes: 4,
  frameBytes: 5,
  headerBytes: 6,
} as const;

export const CODE = {
  none: 0,
  protocol: 1,
  internal: 2,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refusedStream: 7,
  compression: 9,
  /** ENHANCE_YOUR_CALM: the other side causes excessive load. */
  calm: 11,
} as const;

export function header(bytes: Uint8Array, at: number, length: number, type: number, flags: number, id: number): void {
  bytes[at] = length >>> 16;
  bytes[at + 1] = length >>> 8;
  bytes[at + 2] = length;
  bytes[at + 3] = type;
  bytes[at + 4] = flags;
  put32(bytes, at + 5, id);
}

/** A frame of 32-bit numbers. */
export function frameOf(type: number, flags: number, id: number, ...numbers: readonly number[]): Uint8Array {
  const frame = new Uint8Array(HEADER_BYTES + 4 * numbers.length);
  header(frame, 0, 4 * numbers.length, type, flags, id);
  numbers.forEach((number, i) => {
    put32(frame, HEADER_BYTES + 4 * i, number);
  });
  return frame;
}

export function settingsFrame(settings: readonly (readonly [number, number])[]): Uint8Array {
  const frame = new Uint8Array(HEADER_BYTES + 6 * settings.length);
  header(frame, 0, 6 * settings.length, TYPE.settings, 0, 0);
  settings.forEach(([name, value], i) => {
    frame[HEADER_BYTES + 6 * i + 1] = name;
    put32(frame, HEADER_BYTES + 6 * i + 2, value);
  });
  return frame;
}

export function goAwayFrame(lastId: number, code: number, reason: string): Uint8Array {
  const frame = new Uint8Array(HEADER_BYTES + 8 + reason.length);
  header(frame, 0, 8 + reason.length, TYPE.goAway, 0, 0);
  put32(frame, HEADER_BYTES, lastId);
  put32(frame, HEADER_BYTES + 4, code);
  for (let i = 0; i < reason.length; i++) frame[HEADER_BYTES + 8 + i] = reason.charCodeAt(i);
  return frame;
}

export const SLAB_BYTES: number = 64 << 10;
/** Pieces up to this size are copied into one buffer, the slab. That is cheaper than sending them separately. */
const COPY_BYTES_MAX = 4 << 10;

/** Collects frames to send. */
export class Http2FrameWriter {
  #slab = new Uint8Array(SLAB_BYTES);
  #from = 0;
  #at = 0;
  #chunks: Uint8Array[] = [];
  /** The bytes collected since the last `take`. */
  length = 0;

  frame(length: number, type: number, flags: number, id: number): void {
    this.#reserve(HEADER_BYTES);
    header(this.#slab, this.#at, length, type, flags, id);
    this.#at += HEADER_BYTES;
    this.length += HEADER_BYTES;
  }

  /** Writes a block of headers in as many frames as it needs. */
  headers(id: number, block: Uint8Array, endStream: boolean): void {
    let type: number = TYPE.headers;
    let flags: number = endStream ? FLAG.endStream : 0;
    let at = 0;
    do {
      const part = block.length <= FRAME_BYTES_MAX ? block : block.subarray(at, at + FRAME_BYTES_MAX);
      at += part.length;
      if (at === block.length) flags |= FLAG.endHeaders;
      this.frame(part.length, type, flags, id);
      this.copy(part);
      type = TYPE.continuation;
      flags = 0;
    } while (at < block.length);
  }

  /** The bytes must not change afterwards. */
  bytes(bytes: Uint8Array): void {
    if (bytes.length <= COPY_BYTES_MAX) {
      this.copy(bytes);
      return;
    }
    this.#endChunk();
    this.#chunks.push(bytes);
    this.length += bytes.length;
  }

  copy(bytes: Uint8Array): void {
    this.#reserve(bytes.length);
    this.#slab.set(bytes, this.#at);
    this.#at += bytes.length;
    this.length += bytes.length;
  }

  take(): Uint8Array[] {
    this.#endChunk();
    const chunks = this.#chunks;
    this.#chunks = [];
    this.length = 0;
    return chunks;
  }

  #reserve(bytes: number): void {
    if (this.#at + bytes <= this.#slab.length) return;
    this.#endChunk();
    this.#slab = new Uint8Array(SLAB_BYTES);
    this.#from = this.#at = 0;
  }

  #endChunk(): void {
    if (this.#at > this.#from) this.#chunks.push(this.#slab.subarray(this.#from, this.#at));
    this.#from = this.#at;
  }
}
