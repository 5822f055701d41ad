/** `quorate status`: a short, human-readable table of the members and their roles. */
import type { Client } from "../../client/client.ts";
import type { Member } from "../../protocol/key-value.ts";
import { EXIT, SilentExit } from "../exit.ts";
import { type CallLimits, type QuorateCommand, requireRunning, warnIfNoQuorum, withClient } from "../globals.ts";

const NO_RESPONSE = "unreachable";

export function registerStatus(program: QuorateCommand): void {
  program
    .subcommand("status", "list the members with their addresses and roles")
    .examples("$ quorate status")
    .addHelpText("after", "\nExits with code 1 if a member does not respond.")
    .run(async (globals) => {
      await withClient(globals, async (client, call) => {
        await requireRunning(client, globals.endpoints, call);
        // A serializable read, because this command is needed most when there is no quorum.
        const { members } = await client.members.list({ ...call, linearizable: false });
        const byName = members.toSorted((a, b) => (a.name < b.name ? -1 : 1));
        const rows = await Promise.all(byName.map((member) => rowOf(client, member, call)));
        process.stdout.write(aligned([["NAME", "ADDRESS", "STATE"], ...rows]));
        if (!rows.some(([, , state]) => state === NO_RESPONSE)) return;
        await warnIfNoQuorum(client, call);
        throw new SilentExit(EXIT.error);
      });
    });
}

async function rowOf(client: Client, member: Member, call: CallLimits): Promise<readonly string[]> {
  const [url] = member.clientUrls;
  if (url === undefined) return [member.name, member.peerUrls.join(","), "not started yet"];
  const status = await client.status(url, call).catch(() => undefined);
  const state = () => {
    if (status === undefined) return NO_RESPONSE;
    if (status.leader === undefined) return "no leader";
    if (status.isLearner) return "learner";
    return status.leader === member.id ? "leader" : "follower";
  };
  return [member.name, url.replace(/^(ws|http):\/\//, ""), state()];
}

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
