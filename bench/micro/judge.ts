/** The thresholds for a performance regression. */

export interface Cost {
  /** Bytes allocated per call. */
  readonly bytes: number;
  /** Time of a call, as a multiple of the reference's. */
  readonly ratio: number;
}
export type Costs = Record<string, Cost>;
export type Limits = Readonly<Costs>;

/** Allocations are deterministic, except across Node.js versions. */
const BYTES_FACTOR = 1.3;
const BYTES_SLACK = 64;
/** The reference and a path do not slow down alike on every machine. */
const RATIO_FACTOR = 2.5;

/** Returns one line for each path that exceeds its limit or has none. */
export function exceeded(costs: Readonly<Costs>, limits: Limits): string[] {
  return Object.entries(costs).flatMap(([name, { bytes, ratio }]) => {
    const limit = limits[name];
    if (limit === undefined) return [`${name}: has no limit yet (npm run bench:guard -- --record)`];
    const lines: string[] = [];
    if (bytes > limit.bytes * BYTES_FACTOR + BYTES_SLACK) {
      lines.push(`${name}: allocates ${Math.round(bytes)} bytes per call, up from ${limit.bytes}`);
    }
    if (ratio > limit.ratio * RATIO_FACTOR) {
      lines.push(`${name}: takes ${ratio.toPrecision(3)} times the reference, up from ${limit.ratio}`);
    }
    return lines;
  });
}
