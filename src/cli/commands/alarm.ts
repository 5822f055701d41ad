/** `quorate alarm`: lists and disarms alarms. The output matches etcdctl's. */

import type { QuorateCommand } from "../command.ts";
import { print, requestAndPrint, withClient } from "../connection.ts";

export function registerAlarm(program: QuorateCommand): void {
  const alarm = program.subcommand("alarm", "list or disarm the cluster's alarms").examples("$ quorate alarm list");

  alarm
    .subcommand("list", "list the active alarms")
    .examples("$ quorate alarm list")
    .run((globals) => requestAndPrint(globals, { kind: "alarm", action: "get" }));

  alarm
    .subcommand("disarm", "disarm all alarms; a member that is still out of space raises its alarm again")
    .examples("$ quorate alarm disarm")
    .run(async (globals) => {
      await withClient(globals, async (client, call) => {
        const { header, alarms } = await client.alarms.disarm(undefined, call);
        await print(globals, { header, result: { kind: "alarm", alarms } });
      });
    });
}
