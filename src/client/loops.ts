/**
 * Helpers for an application's loops over the client. These loops must yield to the event loop, and must be
 * cancellable.
 */
import { onceAborted } from "../base/abort.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { Clock } from "../platform/clock.ts";
import { TimeSlice } from "../platform/time-slice.ts";

/**
 * Creates a public iterator from a source of batches. A plain async generator has two problems: `return()` queues
 * behind a pending `next()`, and a loop over a batch never yields to the event loop.
 *
 * The signal passed to `batches` aborts when `signal` aborts, or when the caller leaves the loop. In the first case,
 * the iteration rejects with `CANCELLED`. In the second case, a pending `next()` resolves with `done`.
 */
export function iterate<T>(
  clock: Clock,
  signal: AbortSignal | undefined,
  batches: (signal: AbortSignal) => AsyncIterable<Iterable<T>>,
): AsyncGenerator<T, void, undefined> {
  const slice = TimeSlice.of(clock);
  const stop = new AbortController();
  let hasReturned = false;
  async function* items(): AsyncGenerator<T, void, undefined> {
    const unsubscribe = onceAborted(signal, () => stop.abort(signal?.reason));
    try {
      for await (const batch of batches(stop.signal)) {
        for (const item of batch) {
          if (slice.isOver()) await slice.next();
          if (stop.signal.aborted) throw new StoreError("CANCELLED", { cause: stop.signal.reason });
          yield item;
        }
      }
    } catch (error) {
      // A stack has only 10 frames, and the generators below this one would push the caller out.
      if (!hasReturned) throw forCaller(error);
    } finally {
      unsubscribe();
    }
  }
  const generator = items();
  const end = generator.return.bind(generator);
  generator.return = (value) => {
    hasReturned = true;
    stop.abort();
    return end(value);
  };
  // `Readable.from` calls this instead of `return` if its stream is destroyed with an error.
  generator.throw = async (error) => {
    await generator.return();
    throw error;
  };
  return generator;
}

/**
 * Rejects a call on a closed client. An application may retry in a tight loop, which must not starve the rest of its
 * shutdown.
 */
export async function rejectYielding(clock: Clock, error: unknown): Promise<never> {
  const slice = TimeSlice.of(clock);
  if (slice.isOver()) await slice.next();
  throw forCaller(error);
}
