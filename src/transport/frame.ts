/**
 * Framing: batches many messages into one frame, because each frame has a fixed cost.
 *
 *   frame   := message*
 *   message := length (4 bytes, big endian) bytes
 */

import { ByteWriter, type PendingBytes } from "../base/binary.ts";
import { EMPTY, get32, isBytes } from "../base/bytes.ts";

/** The size of the length prefix of each message. */
export const MESSAGE_OVERHEAD = 4;

/** If the frame fits into `buffer`, it is written there. */
export function encodeFrame(messages: readonly (Uint8Array | PendingBytes)[], buffer: Uint8Array = EMPTY): Uint8Array {
  let length = 0;
  for (const message of messages) length += MESSAGE_OVERHEAD + message.length;
  const writer = new ByteWriter(length <= buffer.length ? buffer.subarray(0, length) : new Uint8Array(length));
  for (const message of messages) {
    if (isBytes(message)) writer.bytes(message);
    else {
      writer.u32(message.length);
      message.write(writer);
    }
  }
  return writer.finish();
}

/**
 * Calls `onMessage` for each message, with a view of the frame. If the frame is truncated, it first delivers the
 * complete messages, and then throws `RangeError`.
 */
export function decodeFrame(frame: Uint8Array, onMessage: (message: Uint8Array) => void): void {
  let at = 0;
  while (at < frame.length) {
    if (frame.length - at < MESSAGE_OVERHEAD) throw new RangeError("frame ends inside a length");
    const start = at + MESSAGE_OVERHEAD;
    const end = start + get32(frame, at);
    if (end > frame.length) throw new RangeError("frame ends inside a message");
    onMessage(frame.subarray(start, end));
    at = end;
  }
}
