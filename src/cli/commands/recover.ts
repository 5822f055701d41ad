/** `quorate recover`: makes the replicas that are left after a quorum loss found the next generation of their cluster. */
import type { Recovery } from "../../lifecycle/status.ts";
import { fail } from "../exit.ts";
import { parseDuration, type QuorateCommand } from "../globals.ts";
import { replicaAt } from "./bootstrap.ts";

interface RecoverFlags {
  readonly secretFile?: string;
  readonly dataDir?: string;
  readonly dryRun?: boolean;
  readonly lockDelay?: number;
}

export function registerRecover(program: QuorateCommand): void {
  program
    .subcommand("recover", "after a quorum loss: go on from the newest replica or backup, with the autopilot")
    .argument("[url]", "the backup URL, or the peer address of any running replica")
    .setting("secret-file", "<file>", "file that holds the cluster secret")
    .option(
      "--dir, --data-dir <dir>",
      "instead of a URL: the sealed directory of a stopped replica, to go on without its backup target",
    )
    .option("--dry-run", "only say which state would be used, and what may be lost")
    .option("--lock-delay <duration>", "for how long no lock is granted afterwards (15s)", parseDuration)
    .examples(
      "$ quorate recover s3://bucket/my-app",
      "$ quorate recover ws://10.0.0.7:7401 --secret-file secret --dry-run",
      "$ quorate recover --data-dir data",
    )
    .run(
      async (
        { tls, format },
        address: string | undefined,
        { secretFile, dataDir, dryRun, lockDelay }: RecoverFlags,
      ) => {
        if ((address === undefined) === (dataDir === undefined))
          fail("badArguments", "give a backup URL, a peer address, or --data-dir");
        const options = { dryRun, lockDelayMs: lockDelay && Math.ceil(lockDelay) };
        const [{ recoverAt, recoverStopped }, { isBackupUrl }] = await Promise.all([
          import("../../node/bootstrap.ts"),
          import("../../platform/node/backup-url.ts"),
        ]);
        let recovery: Recovery;
        if (address === undefined) recovery = await recoverStopped(dataDir!, options);
        else if (isBackupUrl(address)) recovery = await recoverAt(address, options);
        else recovery = await (await replicaAt(address, secretFile, tls)).recover(options);
        process.stdout.write(`${format === "json" ? JSON.stringify(recovery) : textOf(recovery, dryRun === true)}\n`);
      },
    );
}

function textOf({ source, corrupt, mayLose, generation, revision }: Recovery, isDryRun: boolean): string {
  const age =
    source?.time === undefined
      ? "of unknown age"
      : `${Math.max(0, Math.round((Date.now() - source.time) / 1_000))} s old`;
  return [
    ...corrupt.map((name) => `skipped: ${name} is corrupt`),
    `source: ${source ? `${source.kind} ${source.name}, at revision ${source.revision}, ${age}` : "none"}`,
    `may be lost: ${mayLose ?? "nothing"}`,
    isDryRun ? "Nothing was changed" : `Recovered: generation ${generation} begins at revision ${revision}`,
  ].join("\n");
}
