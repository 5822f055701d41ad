/** `quorate mirror`: copies a cluster to another one, and then replicates each change until Ctrl-C. */
import type { QuorateCommand } from "../globals.ts";
import { addClusterFlags, type TwoClusters, withClusters } from "../two-clusters.ts";

interface MirrorFlags extends TwoClusters {
  readonly replace?: boolean;
}

export function registerMirror(program: QuorateCommand): void {
  const command = program.subcommand(
    "mirror",
    "copy all keys of a cluster to another one, and then replicate each change; either may be a real etcd",
  );
  addClusterFlags(command)
    .option("--replace", "overwrite the keys in --to, and delete those that --from does not have")
    .addHelpText(
      "after",
      `\nKeys attached to leases are skipped: they belong to sessions and locks.
Runs until Ctrl-C. To resume later, pass --replace.`,
    )
    .examples("$ quorate mirror --from 127.0.0.1:7400 --to 10.0.0.1:2379")
    .run(async (globals, flags: MirrorFlags) => {
      const { mirror } = await import("../mirror.ts");
      let lastError = "";
      await withClusters(globals, flags, (from, to, pairs, bar) =>
        mirror(from, to, {
          ...pairs,
          replace: flags.replace === true,
          onCopied(keys) {
            bar.end();
            process.stdout.write(`copied ${keys} keys. Now replicating each change, until Ctrl-C\n`);
          },
          onRetry(why) {
            if (why !== lastError) process.stderr.write(`retrying: ${why}\n`);
            lastError = why;
          },
        }),
      );
    });
}
