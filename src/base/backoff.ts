/** Exponential backoff: waits that double. It is pure, so the caller draws the random number for the jitter. */

/** Returns `firstMs`, doubled `doublings` times, but at most `maxMs`. */
export function exponentialBackoff(firstMs: number, doublings: number, maxMs: number = Infinity): number {
  return Math.min(maxMs, firstMs * 2 ** doublings);
}

/**
 * Shortens a wait by up to a half, so that callers that have failed together do not retry together. `random` is from 0
 * to 1.
 */
export function withJitter(ms: number, random: number): number {
  return ms * (0.5 + random / 2);
}
