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
    add: `added ${name} as a learner`,
    promote: `promoted ${name} to a voter`,
    swap: `swapped ${replaces} for ${name}`,
    remove: `removed ${name}`,
  };
  return `${steps[action]}: ${reason}`;
}

/** Such as "target 3 voters, 2 spares, nothing to do". */
export function describeAutopilot({ voters, spares, pending = "nothing to do" }: AutopilotStatus): string {
  const counted = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? "" : "s"}`;
  return `target ${counted(voters, "voter")}, ${counted(spares.length, "spare")}, ${pending}`;
}
