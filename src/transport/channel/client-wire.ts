/**
 * The wire protocol between clients and servers. A frame has many messages (transport/frame.ts). The first byte of a message is
 * its type (`FROM_CLIENT`, `FROM_SERVER`). These fields follow, each with its length in bytes:
 *
 *    client                                      server
 *    hello   version, [window for chunks]   ->
 *                                           <-   hello     version, ids, limits
 *    call    call: 4 | timeout in ms: 4 | flags: 1 | [operation: 24] | request ->
 *                                           <-   chunk     call: 4 | list: 4 | key-values
 *    chunkCredit  bytes: 4                  ->
 *                                           <-   response  call: 4 | response
 *                                           <-   error     call: 4 | error
 *    cancel  call: 4                        ->
 *    ping                                   ->
 *                                           <-   pong
 *    watch   stream: 4 | flags: 1 | window: 4 ->
 *    watchRequest  stream: 4 | request      ->
 *    credit  stream: 4 | bytes: 4           ->
 *    login   token                          ->
 *    user    name                           ->
 *                                           <-   events    stream: 4 | watch message
 *                                           <-   leader    term: 8 | member: 8
 *
 * - call: the client chooses a number that is unique among its calls in flight. A write that must be applied
 *   exactly once has an operation id: client id, sequence, lowest unacknowledged sequence.
 * - chunk: key-values of the response that follows, which then has none. `list` counts the ranges and deletes of a
 *   transaction. The client returns "chunkCredit" for the bytes of the key-values (result-window.ts).
 * - watch: streams are numbered like calls. The client closes one with "cancel", the server with "error".
 * - credit: flow control. The server may send as many bytes of events as the window allows. The client returns
 *   credit for what it has read.
 * - login: from now on, every request runs as the token's user.
 * - user: like "login", without a token. Only a connection with all permissions may send it (peer-client.ts).
 * - leader: sent after the hello and after each change, so that the client can connect to the leader. The
 *   member is 0 if no leader is known.
 */
import { ByteReader } from "../../base/binary.ts";
import { detachBuffer, EMPTY, put32, readCounter, viewOf, writeCounter } from "../../base/bytes.ts";
import { memberId } from "../../base/ids.ts";
import { Slab } from "../../base/slab.ts";
import type { LeaderChange, OperationId } from "../../protocol/channel.ts";
import { CHUNK_HEADROOM, type Chunk } from "../../protocol/chunks.ts";
import { MESSAGE_OVERHEAD } from "../frame.ts";

export const FROM_CLIENT = {
  hello: 1,
  call: 2,
  cancel: 3,
  ping: 4,
  watch: 5,
  watchRequest: 6,
  credit: 7,
  login: 8,
  user: 9,
  chunkCredit: 10,
} as const;
export const FROM_SERVER = { hello: 1, response: 2, error: 3, pong: 4, events: 5, leader: 6, chunk: 7 } as const;

/** The header size of a call in bytes, without its operation id. */
export const CALL_HEADER = 10;
/** The header size of a response in bytes. */
export const RESPONSE_HEADER = 5;
/** The header size of a chunk in bytes. */
export const CHUNK_HEADER: number = CHUNK_HEADROOM - MESSAGE_OVERHEAD;
export const CANCELLABLE = 1;
export const HAS_OPERATION = 2;
/** A lock depends on the call, so its result is sent whole, and not behind the chunks of others. */
export const FOR_LOCK = 4;
export const OPERATION_BYTES = 24;
/** The flag of a "watch" message. */
export const REQUIRE_LEADER = 1;
/** The largest window that a "watch" message may request. */
export const WINDOW_BYTES_MAX: number = 64 << 20;
const LEADER_BYTES = 17;
/** The maximum size of a login message. It is large because the tokens of some issuers list all groups of a user. */
export const LOGIN_BYTES_MAX = 16_384;

/** The target size of a frame: large enough to be cheap, small enough for the other side to start early. */
export const FRAME_BYTES: number = 256 << 10;

const MS_MAX = 0xffff_ffff;

/** Small frames share a slab: for a single caller, allocating a buffer would cost more than the rest of the frame. */
const frames = new Slab();

/** Writes messages into one frame. Each message is copied only once, unless the frame has to grow. */
export class FrameWriter {
  readonly #capacity: number;
  /** Allocated for the first message, which may be longer than the capacity. */
  #bytes: Uint8Array = EMPTY;
  #isReserved = false;
  length: number = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  call(call: number, timeoutMs: number, flags: number, operation: OperationId | undefined, request: Uint8Array): void {
    const operationBytes = operation === undefined ? 0 : OPERATION_BYTES;
    const at = this.#numbered(FROM_CLIENT.call, call, CALL_HEADER + operationBytes + request.length);
    put32(this.#bytes, at + 4, Math.min(MS_MAX, Math.max(0, Math.ceil(timeoutMs))));
    this.#bytes[at + 8] = flags | (operation === undefined ? 0 : HAS_OPERATION);
    if (operation !== undefined) {
      writeCounter(this.#bytes, at + 9, operation.clientId);
      writeCounter(this.#bytes, at + 17, operation.sequence);
      writeCounter(this.#bytes, at + 25, operation.lowestUnacknowledged);
    }
    this.#bytes.set(request, at + 9 + operationBytes);
  }

  /** Returns the place for the body of this frame's only response. Encode it there, and then pass it to `response`. */
  reserve(maxBytes: number): Uint8Array {
    this.#isReserved = true;
    this.#grow(MESSAGE_OVERHEAD + RESPONSE_HEADER + maxBytes);
    return this.#bytes.subarray(MESSAGE_OVERHEAD + RESPONSE_HEADER);
  }

  /** Writes the number of a call or stream, then a body in one or two parts. */
  response(type: number, call: number, body: Uint8Array, rest: Uint8Array = EMPTY): void {
    const at = this.#numbered(type, call, RESPONSE_HEADER + body.length + rest.length);
    if (!this.#isReserved) this.#bytes.set(body, at + 4);
    if (rest.length > 0) this.#bytes.set(rest, at + 4 + body.length);
  }

  cancel(call: number): void {
    this.#numbered(FROM_CLIENT.cancel, call, 5);
  }

  watch(stream: number, requireLeader: boolean, windowBytes: number): void {
    const at = this.#numbered(FROM_CLIENT.watch, stream, 10);
    this.#bytes[at + 4] = requireLeader ? REQUIRE_LEADER : 0;
    put32(this.#bytes, at + 5, windowBytes);
  }

  credit(stream: number, bytes: number): void {
    const at = this.#numbered(FROM_CLIENT.credit, stream, 9);
    put32(this.#bytes, at + 4, bytes);
  }

  chunkCredit(bytes: number): void {
    this.#numbered(FROM_CLIENT.chunkCredit, bytes, 5);
  }

  /** Writes a message without a number: a hello, a login, a ping, a pong or the leader. */
  plain(type: number, body?: Uint8Array): void {
    const at = this.#message(type, 1 + (body?.length ?? 0));
    if (body !== undefined) this.#bytes.set(body, at);
  }

  finish(): Uint8Array {
    return this.#bytes.subarray(0, this.length);
  }

  /** Frees a long frame after it was sent. */
  free(): void {
    detachBuffer(this.#bytes);
  }

  /** Begins a message with the number of a call or stream. Returns the offset of that number. */
  #numbered(type: number, number: number, length: number): number {
    const at = this.#message(type, length);
    put32(this.#bytes, at, number);
    return at;
  }

  /** Returns the offset after the length and the type. */
  #message(type: number, length: number): number {
    const needed = this.length + MESSAGE_OVERHEAD + length;
    if (needed > this.#bytes.length) this.#grow(needed);
    put32(this.#bytes, this.length, length);
    this.#bytes[this.length + MESSAGE_OVERHEAD] = type;
    const body = this.length + MESSAGE_OVERHEAD + 1;
    this.length = needed;
    return body;
  }

  #grow(needed: number): void {
    const bytes = frames.allocate(Math.max(needed, this.#capacity, 2 * this.#bytes.length));
    if (this.length > 0) bytes.set(this.finish());
    this.#bytes = bytes;
  }
}

/** A frame with only this chunk, in the chunk's own memory. */
export function chunkFrame(call: number, list: number, { bytes, end }: Chunk): Uint8Array {
  put32(bytes, 0, end - MESSAGE_OVERHEAD);
  bytes[MESSAGE_OVERHEAD] = FROM_SERVER.chunk;
  put32(bytes, MESSAGE_OVERHEAD + 1, call);
  put32(bytes, MESSAGE_OVERHEAD + RESPONSE_HEADER, list);
  return bytes.subarray(0, end);
}

export function writeLeader(writer: FrameWriter, { term, member }: LeaderChange): void {
  const body = new Uint8Array(LEADER_BYTES - 1);
  writeCounter(body, 0, term);
  viewOf(body).setBigUint64(8, member ?? 0n);
  writer.plain(FROM_SERVER.leader, body);
}

/** Throws `RangeError` if the message is malformed. */
export function readLeader(message: Uint8Array): LeaderChange {
  if (message.length !== LEADER_BYTES) throw new RangeError("a malformed leader");
  const view = viewOf(message);
  const member = view.getBigUint64(9);
  return { term: readCounter(view, 1), member: member === 0n ? undefined : memberId(member) };
}

/** Throws `RangeError` if the message is too short or a number too large. */
export function readOperation(message: Uint8Array): OperationId {
  const reader = new ByteReader(message, CALL_HEADER);
  return { clientId: reader.counter(), sequence: reader.counter(), lowestUnacknowledged: reader.counter() };
}
