/** gRPC message framing, and a few gRPC headers. */
import { concatBytes, copyBytes, EMPTY, encodeUtf8, get32, put32 } from "../../base/bytes.ts";
import { GRPC, GrpcError } from "./status.ts";

/** The prefix of each message: 1 byte for the compression flag, 4 bytes for the length. */
export const FRAME_PREFIX_BYTES = 5;

/** Fills in the message's prefix. The caller has reserved the first `FRAME_PREFIX_BYTES` for it. */
export function framed(message: Uint8Array): Uint8Array {
  message[0] = 0;
  put32(message, 1, message.length - FRAME_PREFIX_BYTES);
  return message;
}

/** Returns the prefix for a message of this length, which is then sent in chunks. */
export function framePrefix(length: number): Uint8Array {
  const front = new Uint8Array(FRAME_PREFIX_BYTES);
  put32(front, 1, length);
  return front;
}

/** Reads the prefix at `at`. Throws `GrpcError` if the message is compressed. */
export function messageLength(bytes: Uint8Array, at: number): number {
  if (bytes[at] !== 0) throw new GrpcError(GRPC.UNIMPLEMENTED, "grpc: compressed messages are not supported");
  return get32(bytes, at + 1);
}

/** Memory accounting for incomplete messages. A negative number releases bytes. */
export interface BufferAccount {
  buffer(bytes: number): void;
}

/** The memory overhead of one chunk (measured). */
const CHUNK_OVERHEAD = 112;
/** `push` joins the chunks only if there are more than this. */
const MIN_CHUNKS_TO_JOIN = 1_024;

/** The bytes of an incomplete message, which arrive in chunks of any size. */
export class PartialMessage {
  readonly #account: BufferAccount | undefined;
  #chunks: Uint8Array[] = [];
  #reserved: Uint8Array = EMPTY;
  length: number = 0;

  constructor(account?: BufferAccount) {
    this.#account = account;
  }

  /** Keeps a copy. Joins the earlier chunks if their overhead exceeds their bytes. */
  push(chunk: Uint8Array): void {
    const { length } = this.#chunks;
    if (this.length + chunk.length <= this.#reserved.length) {
      this.#reserved.set(chunk, this.length);
      this.#chunks = [this.#reserved.subarray(0, (this.length += chunk.length))];
      return;
    }
    if (length > MIN_CHUNKS_TO_JOIN && length * CHUNK_OVERHEAD > this.length) this.join();
    // Not `copyBytes`: each chunk could keep a whole slab in memory.
    this.#chunks.push(new Uint8Array(chunk));
    this.length += chunk.length;
    this.#account?.buffer(chunk.length + CHUNK_OVERHEAD);
  }

  /** Up to this length, further chunks go straight to their place. No account is charged for that. */
  reserve(length: number): void {
    if (length <= this.#reserved.length) return;
    this.#reserved = new Uint8Array(length);
    this.#reserved.set(this.join());
  }

  /** All bytes so far, in one array. */
  join(): Uint8Array {
    if (this.#chunks.length !== 1) {
      this.#account?.buffer((1 - this.#chunks.length) * CHUNK_OVERHEAD);
      this.#chunks = [concatBytes(this.#chunks)];
    }
    return this.#chunks[0]!;
  }

  drop(): void {
    if (this.#chunks.length === 0) return;
    this.#account?.buffer(-this.length - this.#chunks.length * CHUNK_OVERHEAD);
    this.#chunks = [];
    this.#reserved = EMPTY;
    this.length = 0;
  }

  /** The first bytes: at least `FRAME_PREFIX_BYTES`, if that many have arrived. */
  get front(): Uint8Array {
    const [first = EMPTY] = this.#chunks;
    return first.length < FRAME_PREFIX_BYTES ? this.join() : first;
  }
}

/**
 * Splits chunks of any size into messages. Memory grows with the bytes that arrive, not with the length that the sender
 * declares.
 */
export class MessageDeframer {
  readonly #maxBytes: number;
  readonly #incoming: PartialMessage;

  readonly #checkLength: ((length: number) => void) | undefined;

  /** `maxBytes`: the limit for one message, in bytes. `checkLength` may throw to reject a message before it has arrived. */
  constructor(maxBytes: number, account?: BufferAccount, checkLength?: (length: number) => void) {
    this.#maxBytes = maxBytes;
    this.#incoming = new PartialMessage(account);
    this.#checkLength = checkLength;
  }

  /** How many bytes of an incomplete message have arrived. */
  get bufferedBytes(): number {
    return this.#incoming.length;
  }

  drop(): void {
    this.#incoming.drop();
  }

  /** For a client: allocates the incomplete message now, because joining many megabytes would block the event loop. */
  reserve(): void {
    if (this.bufferedBytes >= FRAME_PREFIX_BYTES) this.#incoming.reserve(this.#lengthAt(this.#incoming.front, 0));
  }

  /** Calls `onMessage` with a copy of each complete message. Throws `GrpcError` if one is compressed or too long. */
  push(chunk: Uint8Array, onMessage: (message: Uint8Array) => void): void {
    const incoming = this.#incoming;
    let bytes = chunk;
    if (incoming.length > 0) {
      incoming.push(chunk);
      if (incoming.length < FRAME_PREFIX_BYTES || incoming.length < this.#lengthAt(incoming.front, 0)) return;
      bytes = incoming.join();
    }
    let at = 0;
    while (bytes.length - at >= FRAME_PREFIX_BYTES) {
      const end = at + this.#lengthAt(bytes, at);
      if (end > bytes.length) break;
      // If the chunks were joined for this message alone, they are a copy already.
      const isCopy = bytes !== chunk && end - at === bytes.length;
      onMessage(isCopy ? bytes.subarray(FRAME_PREFIX_BYTES) : copyBytes(bytes, at + FRAME_PREFIX_BYTES, end));
      at = end;
    }
    incoming.drop();
    if (at < bytes.length) incoming.push(bytes.subarray(at));
  }

  #lengthAt(bytes: Uint8Array, at: number): number {
    const length = messageLength(bytes, at);
    if (length > this.#maxBytes) {
      const text = `grpc: received message larger than max (${length} vs. ${this.#maxBytes})`;
      throw new GrpcError(GRPC.RESOURCE_EXHAUSTED, text);
    }
    this.#checkLength?.(length);
    return FRAME_PREFIX_BYTES + length;
  }
}

/** Encodes the percent sign, and all bytes that are not printable ASCII. */
export function percentEncoded(text: string): string {
  if (/^[ -$&-~]*$/.test(text)) return text;
  // Not `+=`: until such a string is read, it keeps each of its parts in memory.
  return Array.from(encodeUtf8(text), (byte) => {
    const isPlain = byte >= 0x20 && byte <= 0x7e && byte !== 0x25;
    return isPlain ? String.fromCharCode(byte) : `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
  }).join("");
}

/** Returns malformed input unchanged. */
export function percentDecoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

const UNITS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 1e-3, n: 1e-6 };
/** A client usually cancels its own call at the timeout. If it does not, the member fails the call this much later. */
const GRACE_MS = 100;

/**
 * Parses the `grpc-timeout` header into milliseconds. There is no upper bound, because a `Campaign` may wait for months.
 * gRPC allows eight digits, but etcd's gateway accepts more. Throws `GrpcError`.
 */
export function timeoutOf(header: string | undefined): number {
  if (header === undefined) return Infinity;
  const found = /^(\d+)([HMSmun])$/.exec(header);
  if (found === null) throw new GrpcError(GRPC.INTERNAL, "malformed grpc-timeout");
  return Number(found[1]) * UNITS[found[2]!]! + GRACE_MS;
}
