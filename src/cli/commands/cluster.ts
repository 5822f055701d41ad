/** `quorate cluster`: runs a local cluster, with one process per member. */
import { type QuorateCommand, wholeNumber } from "../globals.ts";
import { addSettings, settingsOf } from "../settings.ts";

export function registerCluster(program: QuorateCommand): void {
  const command = program
    .subcommand("cluster", "start every member of a cluster on this machine; Ctrl-C stops them")
    .setting("nodes", "<n>", "number of members (3)", wholeNumber(1, 9))
    .setting("dir", "<dir>", "data directory; each member takes a folder in it (quorate-data)")
    .setting(
      "base-port",
      "<port>",
      "member i takes port+2(i-1) for clients and the next for peers (7400); 0: free ports",
      wholeNumber(0, 65_000),
    )
    .switch("tls", "encrypt everything, with certificates made in the data directory")
    .option("--restart", "start a member again when it dies")
    .option("--json", "print the ready line as one JSON object");
  addSettings(command)
    .examples(
      "$ quorate cluster --nodes 3 --dir ./quorate-data --base-port 7400",
      "$ quorate cluster --config cluster.config.json --restart",
    )
    .action(async (options: Record<string, unknown>) => {
      const { runCluster } = await import("../launcher.ts");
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
