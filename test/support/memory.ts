import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
const gc = runInNewContext("gc") as () => void;

/** The live heap, and the buffers outside of it. */
function liveBytes(): number {
  gc();
  // Buffers are freed in the background. The next collection waits for that.
  gc();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

/** What `build` returns, and the memory that this keeps alive. */
export function retainedBy<T>(build: () => T): { readonly value: T; readonly bytes: number } {
  const before = liveBytes();
  const value = build();
  return { value, bytes: liveBytes() - before };
}

/** How many of the objects survive a garbage collection. */
export async function survivorsOf(references: readonly WeakRef<object>[]): Promise<number> {
  // A `WeakRef` keeps its object until the end of the task that has used it.
  await new Promise(setImmediate);
  gc();
  return references.filter((reference) => reference.deref() !== undefined).length;
}
