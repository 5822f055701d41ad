/** This many requests of one task are in flight at a time. More would delay the application's own. */
export const PARALLEL = 32;

/** After an error, it starts no more items. It throws only when all calls have ended. */
export async function inParallel<T>(items: readonly T[], fn: (item: T) => Promise<unknown>): Promise<void> {
  let next = 0;
  const lane = async (): Promise<void> => {
    try {
      while (next < items.length) await fn(items[next++]!);
    } finally {
      next = items.length;
    }
  };
  const lanes = await Promise.allSettled(items.slice(0, PARALLEL).map(lane));
  for (const one of lanes) if (one.status === "rejected") throw one.reason;
}
