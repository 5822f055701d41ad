/**
 * Membership changes. A change of one voter takes one step (thesis 4.1). A change of several voters takes two, with
 * joint consensus, so that the old and the new voters never decide without each other (thesis 4.3; M3). An example: the
 * voter n3 and the learner n4 swap roles.
 *
 *               voters     votersOutgoing   learners   learnersNext
 *     before    1, 2, 3    -                4          -
 *     joint     1, 2, 4    1, 2, 3          -          3
 *     after     1, 2, 4    -                3          -
 *
 * Learners get all entries, but do not count towards a quorum. In the joint configuration, n3 still votes among the old
 * voters. So it becomes a learner only at the end (M1).
 */
import type { MemberId } from "../base/ids.ts";
import { compareIds } from "../base/ids.ts";
import type { ConfChange, ConfState } from "./membership-types.ts";

type ConfProblem = "joint" | "notJoint" | "noVoters" | "emptyConfiguration";

export type ConfResult =
  { readonly ok: true; readonly conf: ConfState } | { readonly ok: false; readonly problem: ConfProblem };

export function isJoint(conf: ConfState): boolean {
  return conf.votersOutgoing.length > 0;
}

export function isVoter(conf: ConfState, id: MemberId): boolean {
  return conf.voters.includes(id) || conf.votersOutgoing.includes(id);
}

export function isMember(conf: ConfState, id: MemberId): boolean {
  return isVoter(conf, id) || conf.learners.includes(id) || conf.learnersNext.includes(id);
}

function sorted(ids: Iterable<MemberId>): MemberId[] {
  return [...ids].sort(compareIds);
}

/** Leaves a joint configuration. The voters in `learnersNext` become learners. */
function leaveJoint(conf: ConfState): ConfResult {
  if (!isJoint(conf)) return { ok: false, problem: "notJoint" };
  return {
    ok: true,
    conf: {
      voters: conf.voters,
      votersOutgoing: [],
      learners: sorted(new Set([...conf.learners, ...conf.learnersNext])),
      learnersNext: [],
      autoLeave: false,
    },
  };
}

/** `outgoing` is empty for a simple change. */
function withSteps(conf: ConfState, change: ConfChange, outgoing: readonly MemberId[]): ConfState {
  const voters = new Set(conf.voters);
  const learners = new Set(conf.learners);
  const learnersNext = new Set(conf.learnersNext);
  for (const { action, id } of change.steps) {
    if (action === "updateNode") continue;
    if (action === "addLearner" && !voters.has(id) && (learners.has(id) || learnersNext.has(id))) continue;
    voters.delete(id);
    learners.delete(id);
    learnersNext.delete(id);
    if (action === "addVoter") voters.add(id);
    // An outgoing voter keeps its vote until the cluster leaves the joint configuration (M1).
    else if (action === "addLearner") (outgoing.includes(id) ? learnersNext : learners).add(id);
  }
  return {
    voters: sorted(voters),
    votersOutgoing: outgoing,
    learners: sorted(learners),
    learnersNext: sorted(learnersNext),
    autoLeave: outgoing.length > 0,
  };
}

function votersChanged(before: ConfState, after: ConfState): number {
  let changed = 0;
  for (const id of before.voters) if (!after.voters.includes(id)) changed += 1;
  for (const id of after.voters) if (!before.voters.includes(id)) changed += 1;
  return changed;
}

export function changeConf(conf: ConfState, change: ConfChange): ConfResult {
  if (change.steps.length === 0) return leaveJoint(conf);
  if (isJoint(conf)) return { ok: false, problem: "joint" };
  const simple = withSteps(conf, change, []);
  if (simple.voters.length === 0) return { ok: false, problem: "noVoters" };
  if (change.transition === "auto" && votersChanged(conf, simple) <= 1) return { ok: true, conf: simple };
  if (conf.voters.length === 0) return { ok: false, problem: "emptyConfiguration" };
  return { ok: true, conf: withSteps(conf, change, conf.voters) };
}

/** Returns why a configuration is invalid, if it is (V9). */
export function validateConf(conf: ConfState): string | undefined {
  for (const ids of [conf.voters, conf.votersOutgoing, conf.learners, conf.learnersNext]) {
    for (let i = 1; i < ids.length; i++) if (ids[i - 1]! >= ids[i]!) return "ids are not strictly ascending";
  }
  for (const id of conf.learners) if (isVoter(conf, id)) return "a learner votes";
  for (const id of conf.learnersNext) {
    if (!conf.votersOutgoing.includes(id)) return "learnersNext is not a subset of the outgoing voters";
    if (conf.voters.includes(id)) return "a voter is also in learnersNext";
    if (conf.learners.includes(id)) return "a learner is also in learnersNext";
  }
  if (conf.voters.length === 0 && (isJoint(conf) || conf.learners.length > 0)) return "no voters";
  if (conf.autoLeave && !isJoint(conf)) return "autoLeave without a joint configuration";
  return undefined;
}
