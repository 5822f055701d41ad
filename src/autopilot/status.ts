/** The public types of a replica's status. They have a file of their own, so that the package's types need no internal ones. */
import type { AutopilotStatus } from "../protocol/responses.ts";

/**
 * What a replica is to its cluster.
 * - "waiting": it has found no cluster yet.
 * - "spare": it has no data, and its clients use the voters.
 * - "joining": it is opening its data, or is a learner: it copies the data, and does not vote.
 * - "voter": it has the data, and votes.
 */
export type Role = "waiting" | "spare" | "joining" | "voter";

/** Where a replica stands. */
export interface NodeStatus {
  /** What the replica is to its cluster. */
  readonly role: Role;
  /**
   * Whether the replica can serve calls: it reaches a leader, and is not closing. A new replica is ready only once it
   * has its vote, or the cluster does not need one from it. So a rolling deploy that waits for this keeps its quorum.
   */
  readonly isReady: boolean;
  /** Why the replica is not ready, and what to do if that lasts. */
  readonly reason: string | undefined;
  /** What the autopilot knows, and what it did. Undefined without the autopilot, and until a leader has reported. */
  readonly autopilot: AutopilotStatus | undefined;
}
