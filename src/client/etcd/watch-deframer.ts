/**
 * Splits the large responses of a watch into fragments while they arrive. etcd can do that too, but it measures the whole
 * fragment again for each event that it adds. That takes seconds when a watch catches up on many small events.
 */
import { FRAME_PREFIX_BYTES, messageLength, PartialMessage } from "../../protocol/etcd/framing.ts";
import { WATCH } from "../../protocol/etcd/messages.ts";
import { LENGTH, ProtobufReader } from "../../protocol/etcd/protobuf.ts";
import type { WireWatchResponse } from "../../protocol/watch.ts";

/** A fragment ends with the first event that reaches this size. */
export const FRAGMENT_BYTES: number = 256 << 10;
/** The most bytes of a tag with a length or a number. */
const FIELD_HEAD_BYTES = 15;

export class WatchDeframer {
  readonly #incoming = new PartialMessage();
  /** Nothing can be decoded until this many bytes are buffered. */
  #needed = FRAME_PREFIX_BYTES;
  /** The bytes of the current response that are not decoded yet. Undefined between two responses. */
  #left: number | undefined;
  /** The current response without its events. They have the highest field number, so they come last. */
  #head: WireWatchResponse | undefined;

  /** Calls `receive` with each response or fragment, and its size. Throws if a response is malformed or compressed. */
  push(chunk: Uint8Array, receive: (response: WireWatchResponse, bytes: number) => void): void {
    const incoming = this.#incoming;
    incoming.push(chunk);
    if (incoming.length < this.#needed) return;
    let bytes = incoming.join();
    incoming.drop();
    for (;;) {
      const left = this.#left;
      const length = left === undefined ? FRAME_PREFIX_BYTES : fragmentLength(bytes, left);
      this.#needed = length;
      if (bytes.length < length) break;
      if (left === undefined) this.#left = messageLength(bytes, 0);
      else receive(this.#decode(bytes.subarray(0, length), left - length), length);
      bytes = bytes.subarray(length);
    }
    if (bytes.length > 0) incoming.push(bytes);
  }

  #decode(bytes: Uint8Array, left: number): WireWatchResponse {
    const decoded = WATCH.response.decode(bytes);
    const response = this.#head === undefined ? decoded : { ...this.#head, events: decoded.events };
    const isLast = left === 0;
    this.#left = isLast ? undefined : left;
    this.#head = isLast ? undefined : { ...response, events: [] };
    return isLast ? response : { ...response, fragment: true };
  }
}

/**
 * The length of the fragment at the start of `bytes`. The response has `left` more bytes. If too few of them have arrived,
 * returns how many to wait for.
 */
function fragmentLength(bytes: Uint8Array, left: number): number {
  if (left <= FRAGMENT_BYTES + FIELD_HEAD_BYTES) return left;
  if (bytes.length < FRAGMENT_BYTES + FIELD_HEAD_BYTES) return FRAGMENT_BYTES + FIELD_HEAD_BYTES;
  const from = new ProtobufReader(bytes);
  while (from.pos < FRAGMENT_BYTES) {
    const tag = from.tag();
    if ((tag & 7) !== LENGTH) from.skipField(tag);
    else from.pos = from.uint32() + from.pos;
  }
  return Math.min(left, from.pos);
}
