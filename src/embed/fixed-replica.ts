/** A replica without the autopilot: one member, for as long as the node is open. */

import { badConfig } from "../base/errors.ts";
import { ChangeEmitter, type LocalReplica, type ReplicaState } from "../replica/local-replica.ts";
import { AWAITS_EXPIRY } from "../replica/status.ts";
import type { LocalMember } from "./member.ts";

export function fixedReplica(member: LocalMember): LocalReplica {
  const changes = new ChangeEmitter();
  let stopReason: string | undefined;
  const notify = (): void => changes.notify();
  const stop = (reason = "closing"): void => {
    stopReason ??= reason;
    notify();
  };
  member.onLeader(notify);
  member.onMembers(notify);
  member.onExpiryEnded(notify);
  member.onFailure(({ message }) => stop(message));
  void member.stopped.then(() => stop());
  return {
    get state(): ReplicaState {
      const { id, name, peerUrl, clientUrl, clusterId } = member;
      const members = member.members();
      const leader = member.leader().member;
      const delay = member.awaitsExpiry ? AWAITS_EXPIRY : undefined;
      const reason = stopReason ?? (leader === undefined ? "there is no leader" : delay);
      const role = members.some((each) => each.id === id && each.isLearner) ? "joining" : "voter";
      const status = { role, isReady: reason === undefined, reason, autopilot: undefined } as const;
      return { ...status, id, name, peerUrl, clientUrl, clusterId, members, leader, voterUrls: [] };
    },
    server: member,
    stopped: member.stopped,
    failed: new Promise((resolve) => member.onFailure(resolve)),
    onChange: changes.add,
    bootstrap: () => Promise.reject(badConfig("bootstrap() needs the autopilot")),
    recover: () => Promise.reject(badConfig("recover() needs the autopilot")),
    memberMetrics: () => member.memberMetrics(),
    handover() {},
    setHasJobs() {},
    close({ transferLeadership = true }) {
      stop();
      return member.close({ transferLeadership });
    },
  };
}
