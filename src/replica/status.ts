/** The public types of a replica's status. They have a file of their own, so that the package's types need no internal ones. */
import { count, flag, listOf, object, type Schema, schema, text } from "../base/validate.ts";
import { TTL_MAX } from "../protocol/requests.ts";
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
  /**
   * What the autopilot knows, and what it did. Undefined without the autopilot, and until a leader has reported.
   * @beta
   */
  readonly autopilot: AutopilotStatus | undefined;
}

/** Options of `node.recover()`. */
export interface RecoverOptions {
  /**
   * Goes back to this moment, also while the cluster runs: a revision, or a time with its zone, as from `toISOString()`. It needs
   * the option `backup`. It undoes all later writes. Users, passwords and whether authentication is on go back too.
   * Default: the newest state.
   */
  readonly to?: number | string | undefined;
  /** Changes nothing, and only says what a recovery would do now. Default false. */
  readonly dryRun?: boolean | undefined;
  /**
   * Milliseconds for which the recovered cluster grants no lock and no leadership, rounded up to seconds. All old locks are
   * free after it. By default, old locks expire, and each new one waits for its own TTL and 5 seconds, but at least 15.
   */
  readonly lockDelayMs?: number | undefined;
  /**
   * The addresses of `peers` or `discovery` whose replicas will never run again with their data. A recovery refuses while no replica
   * responds at any other address. If a named replica still runs, two clusters may serve, and the old one's writes are lost. Default: none.
   */
  readonly gone?: readonly string[] | undefined;
}

/** A call of `recover` as plain data, so that it can be sent to the replica that carries it out. */
export interface RecoveryRequest extends RecoverOptions {
  /** The moment to go back to. See `parseMoment`. */
  readonly to?: string | undefined;
  /** Another replica has got the call first, and has forwarded it because the receiver has the newest state. */
  readonly isForwarded?: boolean | undefined;
  /**
   * The generation that the caller wants to replace. The call is void unless this is still the newest generation in the
   * backup target.
   */
  readonly generation?: number | undefined;
  /** The request has already waited in the backup target for long enough that a live leader would have responded. */
  readonly hasAskedLeader?: boolean | undefined;
}

/**
 * The schema of `lockDelayMs`. The delay is the TTL of a lease, so above the maximum TTL, the first entry of the
 * generation would fail.
 */
const LOCK_DELAY = schema<number>(
  `an integer from 0 to ${1_000 * TTL_MAX}`,
  (ms) => count.validate(ms) === undefined && Number(ms) <= 1_000 * TTL_MAX,
);

export const RECOVER_OPTIONS: Schema<RecoverOptions> = object<RecoverOptions>({
  to: schema("a revision, or a time as a string", (to) => typeof to === "string" || count.validate(to) === undefined),
  dryRun: flag,
  lockDelayMs: LOCK_DELAY,
  gone: listOf(text),
});

/** What a recovery has done, or would do. */
export interface Recovery {
  /** The state at `to`, or else the newest one that is left. Undefined if there is none, so that the cluster begins empty. */
  readonly source:
    | {
        readonly kind: "replica" | "backup";
        /** The name of the replica, or of the object in the target. */
        readonly name: string;
        readonly generation: number;
        /** The last revision that is known to be committed. A replica's log may add more. */
        readonly revision: number;
        /** When the state was last current, as Unix time in milliseconds. Undefined if the replica has restarted since. */
        readonly time: number | undefined;
      }
    | undefined;
  /** Which acknowledged writes may be lost, in words. Undefined if none can be. */
  readonly mayLose: string | undefined;
  /** The names of newer backups that cannot be used. */
  readonly corrupt: readonly string[];
  /** The number of the new generation. */
  readonly generation: number;
  /** Its first revision. */
  readonly revision: number;
  /** After a call with `to`: pass this revision as `to` to undo it. */
  readonly undoRevision?: number | undefined;
  /**
   * Set if earlier calls have gone back to the same state, and there were writes since. This revision has the state from before
   * the first call. Without such writes, `undoRevision` has it.
   */
  readonly earlierUndoRevision?: number | undefined;
}

/** The reason of a replica whose calls would wait, with or without the autopilot. */
export const AWAITS_EXPIRY = "waiting until the leader has deleted the keys that have expired";
