/** `npm run test:nightly` sets this variable. */
export const IS_NIGHTLY: boolean = process.env.QUORATE_NIGHTLY === "1";

/** How much a test does, such as its number of runs or its seeds: `nightly` in `npm run test:nightly`, and otherwise `short`. */
export function budget<T>(short: T, nightly: T): T {
  return IS_NIGHTLY ? nightly : short;
}
