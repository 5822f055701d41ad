/** The public types of a replica's status. They have a file of their own, so that the package's types need no internal ones. */
import type { AutopilotStatus } from "../protocol/responses.ts";

/**
 * What a replica is to its cluster.
 * - "waiting": it has found no cluster yet.
 * - "spare": it has no data, and its clients use the voters.
 * - "joining": it is opening its data, or is a learner that copies the data.
 * - "standby": it is a learner with the data, so it can take over a vote at once. Its clients use the voters.
 * - "voter": it has the data, and votes.
 */
export type Role = "waiting" | "spare" | "joining" | "standby" | "voter";

/** Where a replica stands. */
export interface NodeStatus {
  /** What the replica is to its cluster. */
  readonly role: Role;
  /**
   * Whether the replica can serve calls: it reaches a leader, and is not closing. A new replica is ready only once the
   * replicas that are to be voters or standbys have the data. So a deploy that waits for this keeps its quorum.
   */
  readonly isReady: boolean;
  /** Why the replica is not ready, and what to do if that lasts. */
  readonly reason: string | undefined;
  /** What the autopilot knows, and what it did. Undefined without the autopilot, and until a leader has reported. */
  readonly autopilot: AutopilotStatus | undefined;
}
