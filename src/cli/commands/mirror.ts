/** `quorate mirror`: copies a cluster to another one, and then replicates each change until Ctrl-C. */
import { Option } from "commander";
import { decodeUtf8 } from "../../base/bytes.ts";
import { EXIT, SilentExit, textOf } from "../exit.ts";
import type { QuorateCommand } from "../globals.ts";
import { addClusterFlags, type TwoClusters, withClusters } from "../mirror/two-clusters.ts";

interface MirrorFlags extends TwoClusters {
  readonly replace?: boolean;
  readonly once?: boolean;
}

const NOT_EXTENDED = "So if --from has renewed the lease of a key, its copy in --to may expire earlier";

function markerWarning(key: string, prefix: string): string {
  const cause = `the user of --to may not read and write the key ${JSON.stringify(`quorate/mirror${prefix}`)}`;
  return `${cause}. So while the mirror runs, applications see the empty key ${JSON.stringify(key)} among their own`;
}

export function registerMirror(program: QuorateCommand): void {
  const command = program.subcommand(
    "mirror",
    "copy all keys of a cluster to another one, and then replicate each change; either may be a real etcd",
  );
  addClusterFlags(command)
    .option("--replace", "overwrite the keys in --to, and delete those that --from does not have")
    .addOption(
      new Option("--once", "copy once and end: delete nothing, and skip each key that has a lease in --to").conflicts(
        "replace",
      ),
    )
    .addHelpText(
      "after",
      `\nA key with a lease is copied with its remaining TTL.
The keys of locks and elections are left out.
Without --once, it stops rather than change a key that an application holds in
--to with a lease.
Without --once, it runs until Ctrl-C. To resume later, pass --replace.`,
    )
    .examples(
      "$ quorate mirror --from 127.0.0.1:7400 --to 10.0.0.1:2379",
      "$ quorate mirror --from 127.0.0.1:7500 --to 127.0.0.1:7400 --once",
    )
    .run(async (globals, flags: MirrorFlags) => {
      const { mirror } = await import("../mirror/mirror.ts");
      const mode = flags.once === true ? "once" : flags.replace === true ? "replace" : "empty";
      let lastError = "";
      let hasWarned = false;
      await withClusters(globals, flags, async (from, to, pairs, bar) => {
        try {
          await mirror(from, to, {
            ...pairs,
            mode,
            onCopied({ copied, deleted, skipped, leftOut }) {
              bar.end();
              const others = mode === "once" ? `skipped ${skipped} with a lease` : `deleted ${deleted}`;
              const next = mode === "once" ? "" : ". Now replicating each change, until Ctrl-C";
              process.stdout.write(
                `copied ${copied} keys, ${others}, left out ${leftOut} of locks and elections${next}\n`,
              );
            },
            onMarkerInside(key) {
              if (!hasWarned) process.stderr.write(`warning: ${markerWarning(decodeUtf8(key), flags.prefix ?? "")}\n`);
              hasWarned = true;
            },
            onRetry(why) {
              if (why !== lastError) process.stderr.write(`retrying: ${why}\n`);
              lastError = why;
            },
          });
        } catch (error) {
          if (mode === "once" || !pairs.call.signal.aborted) throw error;
          // After Ctrl-C, any other error would be reported as "interrupted".
          process.stderr.write(`Error: ${textOf(error)}. ${NOT_EXTENDED}\n`);
          throw new SilentExit(EXIT.error);
        }
      });
    });
}
