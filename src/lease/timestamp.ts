/**
 * Timestamps: the leader's clocks in the log (docs/internals/design/locks.md#ttl-clock). They advance the TTL clock
 * (ttl-clock.ts). A new leader adds the age of the last one.
 */
import { NO_LEASE, type Term } from "../base/ids.ts";
import type { Checkpoint } from "./expiry.ts";

/** A timestamp follows a put with a `ttl` within this time. One that names a lease covers its renewals of this long. */
export const TIMESTAMP_INTERVAL_MS = 1_000;

export interface Timestamp {
  /** The leader's Unix time in milliseconds. Only a restored copy is measured by it. */
  readonly time: number;
  /** That of the newest grant at this time. */
  readonly serial: number;
  /** The lease clock at this time. */
  readonly leaseClock: number;
  /** Up to this term, each leader has covered its renewals with timestamps. */
  readonly term: Term;
}

/** What a leader writes. */
export interface LoggedTimestamp extends Pick<Timestamp, "time" | "serial"> {
  /**
   * The milliseconds since the last timestamp of earlier terms. Undefined from a leader of version 0.2.0, which does not
   * name each lease that it renews.
   */
  readonly offsetMs: number | undefined;
}

/** The log has a timestamp as checkpoints of no lease, because members of earlier releases skip these. */
export function asCheckpoints({ time, serial, offsetMs }: LoggedTimestamp): Checkpoint[] {
  const last = { id: NO_LEASE, serial, remainingTtl: Math.ceil(time) };
  return offsetMs === undefined ? [last] : [{ id: NO_LEASE, serial: offsetMs, remainingTtl: -1 }, last];
}

/** The timestamp at the end of an entry's checkpoints, if there is one. */
export function timestampIn(checkpoints: readonly Checkpoint[]): LoggedTimestamp | undefined {
  const [before, last] = [checkpoints.at(-2), checkpoints.at(-1)];
  if (last?.id !== NO_LEASE) return undefined;
  // A wall clock before 1970 is wrong, and its time cannot be stored. With the highest time, a copy has no age.
  const time = last.remainingTtl > 0 ? last.remainingTtl : Number.MAX_SAFE_INTEGER;
  return { time, serial: last.serial, offsetMs: before?.id === NO_LEASE ? before.serial : undefined };
}
