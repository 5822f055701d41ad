/** `quorate elect`: campaigns in a leader election, or observes one. */

import type { QuorateCommand } from "../command.ts";
import { fail } from "../exit.ts";

export function registerElect(program: QuorateCommand): void {
  program
    .subcommand("elect", "campaign in a leader election and lead until Ctrl-C, or observe the leader")
    .usage("[options] <name> [proposal]")
    .argument("<name>", "name of the election")
    .argument("[proposal]", "the value to proclaim as leader")
    .option("-l, --listen", "print each leader's key and value")
    .examples("$ quorate elect locks/scheduler node-1", "$ quorate elect --listen locks/scheduler")
    .run(async (globals, name: string, proposal: string | undefined, options: { readonly listen?: boolean }) => {
      const listen = options.listen === true;
      // etcdctl's error messages.
      if (proposal === undefined && !listen) fail("badArguments", "no proposal argument but -l not set");
      if (proposal !== undefined && listen) fail("badArguments", "proposal given but -l is set");
      const { campaign, observeLeader } = await import("../hold-lock.ts");
      if (proposal === undefined) await observeLeader(globals, name);
      else await campaign(globals, name, proposal);
    });
}
