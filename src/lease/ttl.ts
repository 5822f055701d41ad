/** The allowed TTLs of a lease, in seconds (etcd-semantics 5.2). */
import { StoreError } from "../base/errors.ts";
import { TTL_MAX } from "../protocol/requests.ts";

/** With a shorter TTL, a lease could expire during a leader election. */
export function minimumTtl(electionTimeoutMs: number): number {
  return Math.ceil((1.5 * electionTimeoutMs) / 1000);
}

/**
 * The TTL that a lease gets: at least the minimum, as in etcd. The server computes it before it proposes the grant,
 * because members may have different election timeouts. Throws `LEASE_TTL_TOO_LARGE`.
 */
export function effectiveTtl(requested: number, electionTimeoutMs: number): number {
  if (requested > TTL_MAX) throw new StoreError("LEASE_TTL_TOO_LARGE");
  return Math.max(requested, minimumTtl(electionTimeoutMs));
}
