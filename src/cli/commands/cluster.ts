/** `quorate cluster`: runs a local cluster, with one process per member. */

import type { Command } from "commander";
import { addSettings, settingsOf } from "../cluster/settings.ts";
import type { QuorateCommand } from "../command.ts";
import { wholeNumber } from "../flags.ts";

export function registerCluster(program: QuorateCommand): void {
  const command = program
    .subcommand("cluster", "run a local cluster on this machine, until Ctrl-C")
    .setting("nodes", "<n>", "number of members (3)", wholeNumber(1, 9))
    .setting("dir", "<dir>", "data directory; each member uses a subdirectory (quorate-data)")
    .setting(
      "base-port",
      "<port>",
      "member i uses port+2(i-1) for clients and the next port for peers (7400); 0: free ports",
      wholeNumber(0, 65_000),
    )
    .switch("tls", "use TLS for clients and peers, with certificates generated in the data directory")
    .option("--restart", "restart a member when it exits")
    .option("--json", "print the ready line as one JSON object");
  addSettings(command)
    .examples(
      "$ quorate cluster --nodes 3 --dir ./quorate-data --base-port 7400",
      "$ quorate cluster --config cluster.config.json --restart",
    )
    .action(async (options: Record<string, unknown>, self: Command) => {
      (await import("../cluster/member-dir.ts")).checkClusterDir(self);
      const { runCluster } = await import("../cluster/launcher.ts");
      await runCluster({
        ...settingsOf(options),
        dir: options.dir as string | undefined,
        nodes: options.nodes as number | undefined,
        basePort: options.basePort as number | undefined,
        restart: options.restart === true,
        json: options.json === true,
        makeCertificates: options.tls === true,
      });
    });
}
