/** `quorate status`: a short, human-readable table of the members and their roles. */
import type { MemberId } from "../../base/ids.ts";
import type { Client, StatusResponse } from "../../client/client.ts";
import { autopilotOf } from "../../health/autopilot.ts";
import type { MemberStats } from "../../health/stats.ts";
import type { Member } from "../../protocol/key-value.ts";
import { EXIT, SilentExit } from "../exit.ts";
import { type CallLimits, type QuorateCommand, requireRunning, warnIfNoQuorum, withClient } from "../globals.ts";
import { autopilotText, backupText } from "../output/autopilot-text.ts";

const NO_RESPONSE = "unreachable";

export function registerStatus(program: QuorateCommand): void {
  program
    .subcommand("status", "list the members and spares with their addresses and roles")
    .examples("$ quorate status")
    .addHelpText("after", "\nExits with code 1 if a member does not respond.")
    .run(async (globals) => {
      await withClient(globals, async (client, call) => {
        await requireRunning(client, globals.endpoints, call);
        // A serializable read, because this command is needed most when there is no quorum.
        const { members } = await client.members.list({ ...call, linearizable: false });
        const byName = members.toSorted((a, b) => (a.name < b.name ? -1 : 1));
        // etcd has no stats, and a user may lack the permission.
        const stats = client.stats(call).then(
          (response) => response.members,
          () => [],
        );
        const rows = await Promise.all(byName.map((member) => rowOf(client, member, stats, call)));
        const autopilot = autopilotOf(await stats);
        const spares = (autopilot?.spares ?? []).map(({ name, peerUrl, mayVote }) => [
          ...[name, withoutScheme(peerUrl)],
          mayVote ? "spare" : "spare, may not vote",
        ]);
        const named = rows.map((row) =>
          autopilot?.standbys.includes(row[0]!) && row[2] === "learner" ? row.with(2, "standby") : row,
        );
        const table = aligned([["NAME", "ADDRESS", "STATE"], ...named, ...spares]);
        process.stdout.write(table + backupText(await stats) + autopilotText(autopilot));
        if (!rows.some(([, , state]) => state === NO_RESPONSE)) return;
        await warnIfNoQuorum(client, call);
        throw new SilentExit(EXIT.error);
      });
    });
}

async function rowOf(
  client: Client,
  member: Member,
  stats: Promise<readonly MemberStats[]>,
  call: CallLimits,
): Promise<readonly string[]> {
  const [url] = member.clientUrls;
  if (url !== undefined) {
    const status = await client.status(url, call).catch(() => undefined);
    return [member.name, withoutScheme(url), status === undefined ? NO_RESPONSE : stateOf(member.id, status)];
  }
  // An embedded member may have no client port. Then only its peers can reach it.
  const own = (await stats).find((each) => each.member.id === member.id);
  const row = [member.name, member.peerUrls.join(",")];
  if (own === undefined || member.name === "") return [...row, "not started yet"];
  return [...row, own.now === undefined ? NO_RESPONSE : stateOf(member.id, { ...member, leader: own.leader })];
}

function stateOf(id: MemberId, { leader, isLearner }: Pick<StatusResponse, "leader" | "isLearner">): string {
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
