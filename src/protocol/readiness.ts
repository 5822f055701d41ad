/** If a committed entry waits longer than this to be applied, the member is not ready, and `quorate doctor` says so. */
export const APPLY_LAG_MS_MAX = 5_000;
