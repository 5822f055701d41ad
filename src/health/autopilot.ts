/** The autopilot's status in words, for `quorate status`, `quorate doctor` and the web UI. */
import type { AutopilotStatus, AutopilotStep } from "../protocol/responses.ts";
import type { MemberStats } from "./stats.ts";

/** The leader's status, or else the copy that another member has. Undefined if the cluster runs without the autopilot. */
export function autopilotOf(members: readonly MemberStats[]): AutopilotStatus | undefined {
  const reporting = members.filter(({ autopilot }) => autopilot !== undefined);
  return (reporting.find(({ now }) => now?.isLeader === 1) ?? reporting[0])?.autopilot;
}

/** Such as "swapped web-2 for web-4: web-2 is shutting down". */
export function describeStep({ action, name, replaces, reason }: AutopilotStep): string {
  const steps = {
    add: `added ${name}`,
    promote: `promoted ${name} to a voter`,
    swap: `swapped ${replaces} for ${name}`,
    remove: `removed ${name}`,
    shrink: `removed ${replaces}, and left the votes to ${name}`,
  };
  return `${steps[action]}: ${reason}`;
}

/** Such as "target 3 voters, 2 standbys, 1 spare, tolerates the failure of 1 voter or 1 zone, nothing to do". */
export function describeAutopilot(status: AutopilotStatus, members: readonly MemberStats[]): string {
  const { voters, standbys, spares, failureTolerance, zoneFailureTolerance, pending = "nothing to do" } = status;
  const counted = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? "" : "s"}`;
  let zones = "";
  if (zoneFailureTolerance !== undefined) {
    zones = zoneFailureTolerance === 0 ? " but of no zone" : ` or ${counted(zoneFailureTolerance, "zone")}`;
  }
  const tolerated =
    failureTolerance === 0 ? "no failure" : `the failure of ${counted(failureTolerance, "voter")}${zones}`;
  const replicas = [counted(voters, "voter"), counted(standbys.length, "standby"), counted(spares.length, "spare")];
  const text = `target ${replicas.join(", ")}, tolerates ${tolerated}, ${pending}`;
  // A follower's copy may say that all is well long after the quorum was lost.
  return members.some(({ now }) => now?.isLeader === 1) ? text : `no leader responds. The last one reported: ${text}`;
}
