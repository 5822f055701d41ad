/**
 * The maximum apply lag. If a committed entry waits longer than this to be applied, the member is not ready, and
 * `quorate doctor` reports it.
 */
export const APPLY_LAG_MS_MAX = 5_000;
