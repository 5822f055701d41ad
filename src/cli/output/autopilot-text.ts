import { formatId } from "../../base/ids.ts";
import { autopilotOf, describeAutopilot, describeStep } from "../../health/autopilot.ts";
import { describeBackups } from "../../health/backup.ts";
import type { MemberStats } from "../../health/stats.ts";

/** The lines of `status` and `doctor` about the autopilot: where it stands, and its last steps, oldest first. */
export function autopilotText(members: readonly MemberStats[]): string {
  const status = autopilotOf(members);
  if (status === undefined) return "";
  const steps = status.steps.map((step) => {
    const time = new Date(step.time).toISOString().replace(/\.\d+/, "");
    return `  ${time}  ${describeStep(step)}\n`;
  });
  const others = status.otherClusters.map(
    ({ name, clusterId }) => `  ${name} belongs to another cluster, ${formatId(clusterId)}\n`,
  );
  return `\nautopilot: ${describeAutopilot(status, members)}\n${[...steps, ...others].join("")}`;
}

/** Their line about the automatic backups. */
export function backupText(members: readonly MemberStats[]): string {
  const text = describeBackups(members);
  return text === undefined ? "" : `\nbackups: ${text}\n`;
}
