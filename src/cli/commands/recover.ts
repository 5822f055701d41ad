/** `quorate recover`: makes the replicas found the next generation of their cluster, after a quorum loss or a mistake. */
import { messageOf, StoreError } from "../../base/errors.ts";
import { restartAdvice } from "../../base/restart-advice.ts";
import { isInPod } from "../../platform/node/pod.ts";
import { explainStop } from "../../replica/recovery/interruptions.ts";
import type { Recovery, RecoveryRequest } from "../../replica/status.ts";
import type { QuorateCommand } from "../command.ts";
import { EXIT, fail } from "../exit.ts";
import { parseDuration } from "../flags.ts";
import type { Globals } from "../globals.ts";
import { onShutdownSignal } from "../signals.ts";
import { replicaAt } from "./bootstrap.ts";

interface RecoverFlags {
  readonly secretFile?: string;
  readonly dataDir?: string;
  readonly to?: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
  readonly lockDelay?: number;
  readonly gone?: readonly string[];
}

type Recover = (request: RecoveryRequest, signal: AbortSignal) => Promise<Recovery>;

const USERS_GO_BACK = "Users, passwords and whether authentication is on go back too";
const AWAITS_UPLOAD = "If it has seen a new backup, it also waits until the next one is overdue";

export function registerRecover(program: QuorateCommand): void {
  program
    .subcommand("recover", "go on after a quorum loss, or go back in time after a mistake, with the autopilot")
    .argument("[url]", "the backup URL, or the peer address of any running replica")
    .setting("secret-file", "<file>", "file that holds the cluster secret (the value of QUORATE_SECRET)")
    .option(
      "--dir, --data-dir <dir>",
      "instead of a URL: the sealed directory of a stopped replica, to go on without its backup target",
    )
    .option(
      "--to <moment>",
      "undo all writes after this revision, or time such as 2026-12-28T09:30:00Z; the cluster may run",
    )
    .option("--yes", "with --to: do not ask for a confirmation")
    .option(
      "--gone <addresses>",
      "the peer addresses of replicas that will never run again with their data, separated by commas",
      (list: string, earlier: readonly string[] = []) => [...earlier, ...list.split(",").map((each) => each.trim())],
    )
    .option("--dry-run", "only say which state would be used, and what may be lost")
    .option("--lock-delay <duration>", "for how long no lock is granted afterwards (its TTL plus 5s)", parseDuration)
    .examples(
      "$ quorate recover s3://bucket/my-app",
      "$ quorate recover s3://bucket/my-app --gone 10.0.0.8:7401,10.0.0.9:7401",
      "$ quorate recover s3://bucket/my-app --to 2026-12-28T09:30:00Z",
      "$ quorate recover ws://10.0.0.7:7401 --secret-file secret --dry-run",
      "$ quorate recover --data-dir data",
    )
    .run(async ({ tls, format }, address: string | undefined, flags: RecoverFlags) => {
      const { dataDir, to, yes = false, dryRun = false, lockDelay, gone } = flags;
      if ((address === undefined) === (dataDir === undefined))
        fail("badArguments", "give a backup URL, a peer address, or --data-dir");
      if (gone?.includes("")) fail("badArguments", "--gone has an empty address");
      if (gone !== undefined && dataDir !== undefined)
        fail("badArguments", "--gone needs the backup URL or a peer address");
      const asks = to !== undefined && !yes && !dryRun;
      if (to !== undefined) {
        if (dataDir !== undefined) fail("badArguments", "--to needs the backup URL or a peer address");
        (await import("../../backup/moment.ts")).parseMoment(to);
        if (asks && !process.stdin.isTTY)
          fail("badArguments", "--to undoes all later writes: look with --dry-run, and confirm with --yes");
      }
      const recover = await recoverFor(address, flags, tls);
      const request = { to, gone, lockDelayMs: lockDelay && Math.ceil(lockDelay) };
      if (asks) await confirm(planOf(await untilInterrupted(recover, { ...request, dryRun: true }), true));
      const recovery = await untilInterrupted(recover, { ...request, dryRun });
      if (format === "json" && to !== undefined && !asks) process.stderr.write(`${USERS_GO_BACK}\n`);
      if (dryRun && to === undefined && recovery.mayLose !== undefined) {
        process.stderr.write(`${restartAdvice(isInPod())}. Recover only if their data is lost\n`);
      }
      const plan = asks ? [] : planOf(recovery, to !== undefined);
      const lines = [...plan, ...(dryRun ? ["Nothing was changed"] : resultOf(recovery))];
      process.stdout.write(`${format === "json" ? JSON.stringify(recovery) : lines.join("\n")}\n`);
    });
}

async function recoverFor(
  address: string | undefined,
  { dataDir, secretFile }: RecoverFlags,
  tls: Globals["tls"],
): Promise<Recover> {
  const [{ recoverAt, recoverStopped }, { isBackupUrl }] = await Promise.all([
    import("../../embed/replica-commands.ts"),
    import("../../platform/node/backup-url.ts"),
  ]);
  if (address === undefined) return (request) => recoverStopped(dataDir!, request);
  if (!isBackupUrl(address)) {
    return withNotice("Waiting for the replica", (await replicaAt(address, secretFile, tls)).recover);
  }
  const notice = "Waiting for a replica to answer in the backup target";
  return withNotice(notice, (request, signal) => recoverAt(address, request, signal));
}

function withNotice(notice: string, recover: Recover): Recover {
  return (request, signal) => {
    if (process.stderr.isTTY) process.stderr.write(`${notice}. ${AWAITS_UPLOAD}...\n`);
    return recover(request, signal);
  };
}

/** Ctrl-C withdraws the request, and waits for the outcome. A second one exits at once. */
async function untilInterrupted(recover: Recover, request: RecoveryRequest): Promise<Recovery> {
  const interrupt = new AbortController();
  const stopListening = onShutdownSignal(() => {
    if (interrupt.signal.aborted) process.exit(EXIT.interrupted);
    if (request.dryRun !== true) process.stderr.write("Withdrawing the request. It may be too late for that\n");
    interrupt.abort();
  });
  try {
    return await recover(request, interrupt.signal);
  } catch (error) {
    if (!interrupt.signal.aborted || !StoreError.is(error)) throw explainStop(error);
    if (error.outcome === "rejected" || request.dryRun === true)
      fail("interrupted", "interrupted: nothing was changed");
    const cause = error.code === "CANCELLED" ? "" : ` (${messageOf(error)})`;
    return fail(
      "interrupted",
      `interrupted: the recovery may still happen${cause}. The replicas' logs show whether it has`,
    );
  } finally {
    stopListening();
  }
}

/** Returns only if the user agrees. */
async function confirm(plan: readonly string[]): Promise<void> {
  const { createInterface } = await import("node:readline");
  process.stderr.write(`${plan.join("\n")}\n`);
  const lines = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await new Promise<string>((resolve) => {
    lines.once("close", () => resolve(""));
    lines.question(
      "Go back to this state? This undoes all later writes, and ends all sessions and locks. [y/N] ",
      resolve,
    );
  });
  lines.close();
  if (!/^y(es)?$/i.test(answer.trim())) fail("interrupted", "nothing was changed");
}

function planOf({ source, corrupt, mayLose }: Recovery, goesBack: boolean): readonly string[] {
  let when = "of unknown age";
  if (source?.time !== undefined) {
    const seconds = Math.max(0, Math.round((Date.now() - source.time) / 1_000));
    when = `${goesBack ? `from ${new Date(source.time).toISOString()}, ` : ""}${seconds} s old`;
  }
  return [
    ...corrupt.map((name) => `skipped: ${name} is corrupt`),
    `source: ${source ? `${source.kind} ${source.name}, at revision ${source.revision}, ${when}` : "none"}`,
    `may be lost: ${mayLose ?? "nothing"}`,
    ...(goesBack ? [USERS_GO_BACK] : []),
  ];
}

function resultOf({ generation, revision, undoRevision, earlierUndoRevision }: Recovery): readonly string[] {
  return [
    `Recovered: generation ${generation} begins at revision ${revision}`,
    ...(undoRevision === undefined ? [] : [`To undo this, run the command again with --to ${undoRevision}`]),
    ...(earlierUndoRevision === undefined
      ? []
      : [`The cluster has gone back to this state before. To undo that too, use --to ${earlierUndoRevision}`]),
  ];
}
