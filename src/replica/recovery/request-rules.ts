/**
 * Which replica answers a request in the backup target, and when, as pure functions
 * (docs/internals/design/backups.md#recovery). No rule compares two clocks. The sender rewrites its request each second
 * with its age, so a request to recover that does not change has expired.
 */
import { mayVote } from "../../autopilot/decide.ts";
import { hasOtherToken } from "../../backup/ownership.ts";
import type { ReplicaFacts } from "../facts.ts";
import { isLeader, LEADER_POLL_MS, SEARCH_INTERVAL_MS } from "../search.ts";
import { hasData, isResting } from "../state.ts";
import type { RecoveryRequest } from "../status.ts";

/** How much later than its interval a replica's poll of the backup target may end. */
const POLL_DELAY_MS = 3 * SEARCH_INTERVAL_MS;
/**
 * How long replicas without a leader leave a request in the backup target unanswered, so that a live leader can answer
 * first. It is two of the leader's polls, which leaves time for retries.
 */
export const LEADER_WAIT_MS: number = 2 * LEADER_POLL_MS;
/** A leader may need this many calls of the target to find a request and to take it. So a slow target lengthens the wait. */
export const ANSWER_CALLS = 6;
/**
 * How long a replica without data leaves a request unanswered. It waits longer than a replica with data, which it may
 * not reach, and which should answer first.
 */
const EMPTY_WAIT_MS = LEADER_WAIT_MS + POLL_DELAY_MS;
/**
 * How much longer the other replicas leave a request with `--to` unanswered. A leader carries out such a request only
 * after it has read it twice.
 */
export const SECOND_READ_MS: number = LEADER_POLL_MS;
/**
 * If a request's age has grown between two reads, its sender still waits. That holds only if the reads are at most this
 * far apart.
 */
export const FRESH_MS: number = LEADER_POLL_MS + POLL_DELAY_MS;

/**
 * The pause before the next attempt of a call that has failed for this long. A leader may have only five seconds to
 * answer, so the first pauses are short. The later ones spare a target that is down.
 */
export function retryPauseMs(failedMs: number): number {
  return failedMs < LEADER_WAIT_MS ? 250 : 1_000;
}

export interface TargetRequest {
  /** Identifies the request. The sender draws it at random. */
  readonly id: string;
  /** The newest generation that the sender has seen in the target. */
  readonly generation: number;
  /**
   * For how long the sender has waited, and has kept rewriting the request. A pause of the sender's process does not
   * count.
   */
  readonly ageMs: number;
  /** The options of `recover`. Undefined if the sender only asks whether a leader is alive. */
  readonly options?: Pick<RecoveryRequest, "to" | "dryRun" | "lockDelayMs"> | undefined;
  /** The option `gone` of `recover`. Each release looks for it here, and not in `options`. */
  readonly gone?: RecoveryRequest["gone"];
}

/** What a replica saw when it last read the request in the backup target. */
export interface EarlierRead extends Pick<TargetRequest, "id" | "ageMs"> {
  /** When the read began, by the reader's monotonic clock. */
  readonly at: number;
}

/** The role in which a replica may answer a request in the backup target. A bystander never answers. */
export type RequestRole =
  | { readonly kind: "leader"; readonly generation: number }
  | { readonly kind: "leaderless"; readonly hasData: boolean }
  | { readonly kind: "bystander" };

export function requestRoleOf(facts: ReplicaFacts): RequestRole {
  const { config, state, exit, cluster, view, target, isOver } = facts;
  const contents = target?.value;
  if (contents === undefined || hasOtherToken(config.clusterToken, contents)) return { kind: "bystander" };
  if (cluster !== undefined && (contents.marker?.id ?? cluster.id) !== cluster.id) return { kind: "bystander" };
  if (cluster !== undefined && isLeader(facts)) return { kind: "leader", generation: cluster.generation };
  const hasLeader = view?.leader !== undefined && !isOver;
  if (hasLeader || exit !== undefined || !isResting(state) || !mayVote(config.policy, config.name)) {
    return { kind: "bystander" };
  }
  return { kind: "leaderless", hasData: hasData(state) };
}

/**
 * What a replica should do with a request in the backup target. Before it refuses the request or carries it out, it
 * must still take it, with a create-if-absent that only one replica can win.
 */
export function stepFor(
  request: TargetRequest,
  earlier: EarlierRead | undefined,
  role: RequestRole,
  now: number,
): "refuse" | "carry out" | "wait" {
  const { id, generation, ageMs, options } = request;
  if (role.kind === "bystander") return "wait";
  const isAwaited = earlier?.id === id && ageMs > earlier.ageMs && now - earlier.at <= FRESH_MS;
  const goesBack = options?.to !== undefined;
  if (role.kind === "leader") {
    // A leader of an earlier generation does not answer. It is about to find out that it is superseded.
    if (role.generation < generation) return "wait";
    if (!goesBack) return "refuse";
    return isAwaited || options.dryRun === true ? "carry out" : "wait";
  }
  const isDue = ageMs >= (role.hasData ? LEADER_WAIT_MS : EMPTY_WAIT_MS) + (goesBack ? SECOND_READ_MS : 0);
  return options !== undefined && isAwaited && isDue ? "carry out" : "wait";
}
