/**
 * How a stop of the cluster counts for keys with a `ttl` (docs/internals/design/locks.md#lease-clock). The leader
 * writes its wall clock into the log. The first leader after a stop compares its own wall clock with the last such
 * timestamp.
 */
import { NO_LEASE, type Term } from "../base/ids.ts";
import type { Checkpoint } from "./expiry.ts";
import type { Grant } from "./lease.ts";

/** A timestamp follows a put with a `ttl` within this time. It also covers the renewals of this long after it. */
export const TIMESTAMP_INTERVAL_MS = 1_000;
/**
 * Not counted as part of a stop. One interval is for renewals. The other is for a timestamp that a member of an earlier
 * release has skipped, and that has not moved the lease clock, which counts whole seconds.
 */
const MARGIN_MS = 2 * TIMESTAMP_INTERVAL_MS;

export interface Timestamp {
  /** The leader's Unix time in milliseconds. */
  readonly time: number;
  /** That of the newest grant at this time. */
  readonly serial: number;
  /** The lease clock at this time. */
  readonly leaseClock: number;
  /** Up to this term, each leader has covered its renewals with timestamps. */
  readonly term: Term;
}

/** A stop of the cluster, as the first leader after it sees it. */
export interface Downtime {
  readonly ms: number;
  /** Whether the lease is older than the timestamp. Otherwise it may be from any moment before the stop. */
  readonly covers: (lease: Pick<Grant, "serial">) => boolean;
}

/** The log has a timestamp as the checkpoint of no lease, because members of earlier releases skip that. */
export function asCheckpoint(wallNow: number, serial: number): Checkpoint {
  return { id: NO_LEASE, serial, remainingTtl: Math.ceil(wallNow) };
}

/** Undefined if no time has passed, or the clock has gone back. `lastSerial` is that of the newest grant now. */
export function downtimeSince({ time, serial }: Timestamp, wallNow: number, lastSerial: number): Downtime | undefined {
  const ms = wallNow - time - MARGIN_MS;
  // Serial numbers wrap, so compare how many grants ago they were given out.
  const ageOf = (number: number): number => (lastSerial - number) >>> 0;
  return ms > 0 ? { ms, covers: (lease) => ageOf(lease.serial) >= ageOf(serial) } : undefined;
}
