/** `quorate mirror`: copies a cluster to another one, and then replicates each change until Ctrl-C. */
import { Option } from "commander";
import { decodeUtf8 } from "../../base/bytes.ts";
import type { QuorateCommand } from "../command.ts";
import { EXIT, fail, SilentExit, textOf } from "../exit.ts";
import type { MirrorOptions, SyncCounts } from "../mirror/mirror.ts";
import { addClusterFlags, type TwoClusters, withClusters } from "../mirror/two-clusters.ts";

interface MirrorFlags extends TwoClusters {
  readonly replace?: boolean;
  readonly once?: boolean;
  readonly overwrite?: boolean;
}

const INCOMPLETE = "The copy is incomplete until the mirror has caught up";
const INTERRUPTED = "The copy is incomplete, because the mirror has not yet copied all keys";
const UNCONFIRMED =
  "So the copy is incomplete if --from had later writes. And if --from has renewed the lease of a key, its copy in --to may expire earlier";

function modeOf({ once, overwrite, replace }: MirrorFlags): MirrorOptions["mode"] {
  if (overwrite === true) return "overwrite";
  if (once === true) return "once";
  return replace === true ? "replace" : "empty";
}

function summaryOf({ copied, deleted, kept, skipped, leftOut }: SyncCounts, mode: MirrorOptions["mode"]): string {
  const locks = `left out ${leftOut} of locks and elections`;
  if (mode === "overwrite") return `copied ${copied} keys, skipped ${skipped + kept} with a lease, ${locks}`;
  if (mode !== "once")
    return `copied ${copied} keys, deleted ${deleted}, ${locks}. Now replicating each change, until Ctrl-C`;
  const differing = kept === 0 ? "" : `\nkept ${kept} keys that differ. --overwrite replaces them`;
  return `copied ${copied} keys, skipped ${skipped} with a lease, ${locks}${differing}`;
}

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
    .addOption(new Option("--once", "create only the keys that --to lacks, and end").conflicts("replace"))
    .addOption(
      new Option(
        "--overwrite",
        "like --once, but also replace the keys that differ, unless they have a lease; deletes nothing",
      ).conflicts("replace"),
    )
    .addHelpText(
      "after",
      `\nA key with a lease is copied with its remaining TTL.
The keys of locks and elections are left out.
--once and --overwrite copy a job only if --to lacks its id. If both clusters
have jobs of groups in a queue, they leave that queue out, and exit with 1.
Without --once, it stops rather than change a key that an application holds in
--to with a lease.
Without --once, it runs until Ctrl-C. To resume later, pass --replace.`,
    )
    .examples(
      "$ quorate mirror --from 127.0.0.1:7400 --to 10.0.0.1:2379",
      "$ quorate mirror --from 127.0.0.1:7500 --to 127.0.0.1:7400 --once",
    )
    .run(async (globals, flags: MirrorFlags) => {
      const { isSingleCopy, mirror } = await import("../mirror/mirror.ts");
      const mode = modeOf(flags);
      // A shell passes an empty value for a variable that is not set.
      if (flags.prefix === "" && (mode === "replace" || mode === "overwrite"))
        fail("badArguments", `the prefix is empty, so --${mode} would apply to all keys. To do that, omit --prefix`);
      let lastError = "";
      let hasCopied = false;
      let hasWarned = false;
      await withClusters(globals, flags, async (from, to, pairs, bar) => {
        try {
          await mirror(from, to, {
            ...pairs,
            mode,
            onMissed() {
              hasCopied = false;
            },
            onCopied(counts) {
              bar.end();
              hasCopied = true;
              process.stdout.write(`${summaryOf(counts, mode)}\n`);
            },
            onMarkerInside(key) {
              if (!hasWarned) process.stderr.write(`warning: ${markerWarning(decodeUtf8(key), flags.prefix ?? "")}\n`);
              hasWarned = true;
            },
            onWarning(warning) {
              bar.end();
              process.stderr.write(`warning: ${warning}\n`);
            },
            onRetry(why) {
              if (why !== lastError) process.stderr.write(`retrying: ${why}. ${INCOMPLETE}\n`);
              lastError = why;
            },
          });
        } catch (error) {
          if (isSingleCopy(mode) || !pairs.call.signal.aborted) throw error;
          // After Ctrl-C, any other error would be reported as "interrupted".
          process.stderr.write(`Error: ${textOf(error)}. ${UNCONFIRMED}\n`);
          throw new SilentExit(EXIT.error);
        } finally {
          if (!hasCopied && pairs.call.signal.aborted) process.stderr.write(`${INTERRUPTED}\n`);
        }
        if (!hasCopied) throw new SilentExit(EXIT.interrupted);
      });
    });
}
