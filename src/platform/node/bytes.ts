/** Node.js implementations for `base/`, where they are faster or safer than plain JavaScript. */
import { markAsUntransferable } from "node:worker_threads";
import { EMPTY, encodeUtf8, setByteStringConverter } from "../../base/bytes.ts";
import { setSlabPinner } from "../../base/slab.ts";

const scratch = Buffer.alloc(1_024);

function latin1Of(bytes: Uint8Array): string {
  const { length } = bytes;
  if (length > scratch.length) return Buffer.from(bytes.buffer, bytes.byteOffset, length).toString("latin1");
  // A copy is cheaper than a view. To read `buffer` would also move a short array out of the heap.
  scratch.set(bytes);
  return scratch.toString("latin1", 0, length);
}

/** Call this before the application receives any bytes. */
export function useNodeBytes(): void {
  // Many arrays share one buffer, a slab. If an application transferred one of them to another thread, all of them
  // would be detached.
  setSlabPinner(markAsUntransferable);
  // The current slab was allocated before this call, so mark it here.
  markAsUntransferable(encodeUtf8("-").buffer);
  // All empty arrays share this buffer.
  markAsUntransferable(EMPTY.buffer);
  setByteStringConverter(latin1Of);
}
