/** Node.js implementations for `base/bytes.ts`, where they are faster or safer than plain JavaScript. */
import { markAsUntransferable } from "node:worker_threads";
import { EMPTY, encodeUtf8, setByteStringConverter } from "../../base/bytes.ts";
import { setSlabPinner } from "../../base/slab.ts";

/** Call this before the application receives any bytes. */
export function useNodeBytes(): void {
  // Many arrays share one buffer, a slab. If an application transferred one of them to another thread, all of them
  // would be detached.
  setSlabPinner(markAsUntransferable);
  // The current slab was allocated before this call, so mark it here.
  markAsUntransferable(encodeUtf8("-").buffer);
  // All empty arrays share this buffer.
  markAsUntransferable(EMPTY.buffer);
  setByteStringConverter((bytes) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1"));
}
