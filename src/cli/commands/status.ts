/** `quorate status`: a short, human-readable table of the members and their roles. */
import { autopilotOf } from "../../health/autopilot.ts";
import { displayUrlOf } from "../../transport/member-addresses.ts";
import type { QuorateCommand } from "../command.ts";
import { requireRunning, warnIfNoQuorum, withClient } from "../connection.ts";
import { EXIT, fail, SilentExit } from "../exit.ts";
import { type MemberProbe, probeMembers } from "../member-probes.ts";
import { autopilotText, backupText } from "../output/autopilot-text.ts";

const NO_RESPONSE = "unreachable";

export function registerStatus(program: QuorateCommand): void {
  program
    .subcommand("status", "list the members and spares with their addresses and roles")
    .examples("$ quorate status")
    .addHelpText("after", "\nExits with code 1 if a member does not respond, or a start waits.")
    .run(async (globals) => {
      await withClient(globals, async (client, call) => {
        await requireRunning(client, globals.endpoints, call);
        const { probes, stats } = await probeMembers(client, call);
        const rows = probes
          .toSorted((a, b) => (a.member.name < b.member.name ? -1 : 1))
          .map((probe) => [
            probe.member.name,
            withoutScheme(displayUrlOf(probe.member)),
            stateOf(probe, stats.length > 0),
          ]);
        const autopilot = autopilotOf(stats);
        const spares = (autopilot?.spares ?? []).map(({ name, peerUrl, mayVote }) => [
          ...[name, withoutScheme(peerUrl)],
          mayVote ? "spare" : "spare, may not vote",
        ]);
        const named = rows.map((row) =>
          autopilot?.standbys.includes(row[0]!) && row[2] === "learner" ? row.with(2, "standby") : row,
        );
        const table = aligned([["NAME", "ADDRESS", "STATE"], ...named, ...spares]);
        process.stdout.write(table + backupText(stats) + autopilotText(stats));
        const [reason] = stats.flatMap(({ waitReason }) => waitReason ?? []);
        if (reason !== undefined) fail("error", reason);
        if (!rows.some(([, , state]) => state === NO_RESPONSE)) return;
        await warnIfNoQuorum(client, call);
        throw new SilentExit(EXIT.error);
      });
    });
}

function stateOf(probe: MemberProbe, hasStats: boolean): string {
  const { id, name, clientUrls } = probe.member;
  if (clientUrls.length === 0 && (name === "" || !hasStats)) return "not started yet";
  if (probe.kind === "failed" || probe.kind === "denied") return NO_RESPONSE;
  const { leader, isLearner } = probe.status;
  if (leader === undefined) return "no leader";
  if (isLearner) return "learner";
  return leader === id ? "leader" : "follower";
}

const withoutScheme = (url: string): string => url.replace(/^(ws|http):\/\//, "");

function aligned(rows: readonly (readonly string[])[]): string {
  const widths = rows[0]!.map((_, column) => Math.max(...rows.map((row) => row[column]!.length)));
  return rows
    .map(
      (row) =>
        `${row
          .map((cell, column) => cell.padEnd(widths[column]! + 2))
          .join("")
          .trimEnd()}\n`,
    )
    .join("");
}
