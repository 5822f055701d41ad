/** Node.js implementations for `base/bytes.ts`, where they are faster or safer than plain JavaScript. */
import { markAsUntransferable } from "node:worker_threads";
import { EMPTY, encodeUtf8, setByteStringConverter } from "../../base/bytes.ts";
import { setSlabPinner } from "../../base/slab.ts";

/** The function behind `toString("latin1")`. Node's types omit it. */
type Latin1Slice = (this: Uint8Array, start: number, end: number) => string;
const { latin1Slice } = Buffer.prototype as Buffer & { readonly latin1Slice?: Latin1Slice };

/** Call this before the application receives any bytes. */
export function useNodeBytes(): void {
  // Many arrays share one buffer, a slab. If an application transferred one of them to another thread, all of them
  // would be detached.
  setSlabPinner(markAsUntransferable);
  // The current slab was allocated before this call, so mark it here.
  markAsUntransferable(encodeUtf8("-").buffer);
  // All empty arrays share this buffer.
  markAsUntransferable(EMPTY.buffer);
  if (latin1Slice !== undefined) setByteStringConverter((bytes) => latin1Slice.call(bytes, 0, bytes.length));
}
