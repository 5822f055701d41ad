/** `quorate move-leader`: transfers leadership to another member. */
import { formatId, type MemberId } from "../../base/ids.ts";
import type { QuorateCommand } from "../command.ts";
import { withClient } from "../connection.ts";
import { fail } from "../exit.ts";
import { ID, parseMemberId } from "./member.ts";

export function registerMoveLeader(program: QuorateCommand): void {
  program
    .subcommand("move-leader", "transfer leadership to another member")
    .argument("<member-id>", ID, parseMemberId)
    .examples("$ quorate move-leader c89feb932daef420")
    .run(async (globals, target: MemberId) => {
      await withClient(globals, async (client, call) => {
        // As etcdctl does, look for the leader among the given endpoints.
        for (const endpoint of globals.endpoints) {
          const status = await client.status(endpoint, call).catch(() => undefined);
          if (status === undefined || status.leader !== status.header.memberId) continue;
          await client.request({ kind: "moveLeader", target }, call);
          process.stdout.write(
            `Leadership transferred from ${formatId(status.header.memberId)} to ${formatId(target)}\n`,
          );
          return;
        }
        // Without a quorum, this request fails with an error that names the missing members.
        await client.members.list(call);
        fail("badArguments", `no leader endpoint given at [${globals.endpoints.join(" ")}]`);
      });
    });
}
