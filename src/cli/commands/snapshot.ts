/**
 * `quorate snapshot`: backup and restore. Saves a member's state to a file, inspects the file, and restores data
 * directories from it.
 */
import type { Command } from "commander";
import { quoted } from "../../platform/node/own-command.ts";
import type { StaticMember } from "../../raft-host/options.ts";
import type { ResolvedCluster } from "../cluster/config.ts";
import type { QuorateCommand } from "../command.ts";
import { withClient } from "../connection.ts";
import { CommandError, fail, reasonOf, withRunnableCommands } from "../exit.ts";
import { parseMemberList, wholeNumber } from "../flags.ts";
import { globalsOf } from "../globals.ts";

interface RestoreFlags {
  readonly dataDir?: string;
  readonly name?: string;
  readonly initialCluster?: readonly StaticMember[];
  readonly initialClusterToken?: string;
  readonly initialAdvertisePeerUrls?: string;
  readonly config?: string;
  readonly to?: string;
  readonly bumpRevision?: number;
  readonly markCompacted?: boolean;
  readonly withoutUsers?: boolean;
}

const FILE_OR_URL = "a file, the URL of an automatic backup, or the URL of a target for its newest backup";

export function registerSnapshot(program: QuorateCommand): void {
  const snapshot = program
    .subcommand("snapshot", "back up and restore: save, inspect or restore a snapshot")
    .examples("$ quorate snapshot save backup.snap", "$ quorate snapshot status backup.snap -w table");

  snapshot
    .subcommand("save", "save a snapshot of one member to a file; pass at most one endpoint")
    .argument("<file>")
    .option("--dir, --data-dir <dir>", "read the data directory of a stopped member, instead of querying a running one")
    .examples(
      "$ quorate snapshot save backup.snap --endpoints 127.0.0.1:7400",
      "$ quorate snapshot save rescue.snap --data-dir quorate-data/n1",
    )
    .action(async (file: string, { dataDir }: { readonly dataDir?: string }, command: Command) => {
      if (dataDir === undefined) return save(file, command);
      const { saveStoppedSnapshot } = await import("../../embed/stopped-snapshot.ts");
      await saveStoppedSnapshot(dataDir, file);
      process.stdout.write(`Snapshot saved at ${file}\n`);
    });

  snapshot
    .subcommand("list", "list the automatic backups at a URL, newest first")
    .argument("<url>", "the s3:, gs:, az: or file: URL of the backup target")
    .examples("$ quorate snapshot list file:backups -w table")
    .run(async (globals, url: string) => {
      const [{ listBackups }, { formatBackups }] = await Promise.all([
        import("../../embed/snapshot.ts"),
        import("../output/responses.ts"),
      ]);
      const backups = await listBackups(url);
      process.stdout.write(formatBackups(backups, globals));
      if (backups.length === 0)
        process.stderr.write("There are no backups at this URL. Is it the replicas' backup URL?\n");
    });

  snapshot
    .subcommand("status", "verify a snapshot file and show its hash, revision, total keys, total size, version")
    .argument("<file>", FILE_OR_URL)
    .examples("$ quorate snapshot status backup.snap -w table")
    .run(async (globals, file: string) => {
      const [{ snapshotStatus }, { formatSnapshot }] = await Promise.all([
        import("../../embed/snapshot.ts"),
        import("../output/responses.ts"),
      ]);
      process.stdout.write(formatSnapshot(await snapshotStatus(file), globals));
    });

  snapshot
    .subcommand(
      "restore",
      "restore a snapshot into the data directory of one member of a new cluster, or with --config of all its members",
    )
    .argument("<file>", FILE_OR_URL)
    .option(
      "--dir, --data-dir <dir>",
      "the new directory (quorate-data/<name>); with --config but no --name, the directory of the whole cluster",
    )
    .option("--name <name>", 'the member\'s name ("default")')
    .option("--initial-cluster <list>", "all members, as name=peer-url,...", parseMemberList)
    .option("--initial-cluster-token <text>", "token of the new cluster; must differ from the token of the old one")
    .option("--initial-advertise-peer-urls <url>", "this member's address in --initial-cluster")
    .setting("config", "<file>", "cluster.config.json of the new cluster, instead of the flags")
    .option(
      "--to <moment>",
      "with the URL of a target: the state at this revision, or time such as 2026-12-28T09:30:00Z",
    )
    .option("--bump-revision <n>", "add this to the revision (default: from the clock); 0 keeps it", wholeNumber(0))
    .option("--mark-compacted", "mark all older revisions as compacted; --bump-revision always does this")
    .option("--without-users", "restore no users and roles, for example because the root password is lost")
    .examples(
      "$ quorate snapshot restore backup.snap --data-dir data/restored",
      "$ quorate snapshot restore backup.snap --config restored.config.json",
      "$ quorate snapshot restore s3://bucket/my-app --to 4200 --data-dir restored",
      "$ quorate snapshot restore backup.snap --name n1 --data-dir data/n1 \\",
      "    --initial-cluster n1=ws://n1:7401,n2=ws://n2:7401,n3=ws://n3:7401 \\",
      "    --initial-cluster-token second",
    )
    .action(restore);
}

async function save(file: string, command: Command): Promise<void> {
  const globals = globalsOf(command);
  const named = command.getOptionValueSourceWithGlobals("endpoints") !== "default";
  const { endpoints } = globals;
  if (named && endpoints.length > 1) {
    fail("badArguments", `snapshot must be requested to one selected node, not multiple [${endpoints.join(" ")}]`);
  }
  const limited = command.getOptionValueSourceWithGlobals("commandTimeout") !== "default";
  const [{ saveSnapshot }, { ProgressBar }, { humanBytes }] = await Promise.all([
    import("../../embed/snapshot.ts"),
    import("../output/progress.ts"),
    import("../output/responses.ts"),
  ]);
  await withClient(globals, async (client, { signal, timeoutMs }) => {
    const bar = new ProgressBar(humanBytes);
    try {
      const saved = await saveSnapshot(client, file, {
        // Use only the endpoint that the user named. Even a removed member serves its snapshot, although it rejects all
        // other requests.
        endpoint: named ? endpoints[0] : undefined,
        signal: limited ? AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]) : signal,
        onProgress: (bytes, estimatedBytes) => bar.show(bytes, estimatedBytes),
      });
      // The total shown so far was an estimate.
      bar.show(saved.bytes, saved.bytes);
      bar.end();
      process.stdout.write(`Snapshot saved at ${file}\nServer version ${saved.serverVersion}\n`);
      if (!named) return;
      // A removed member rejects this request.
      const status = await client.status(endpoints[0]!, { signal, timeoutMs }).catch(() => undefined);
      if (status?.leader !== undefined) return;
      process.stderr.write("warning: this member has no leader, so the snapshot may be stale and lack newer writes\n");
    } catch (error) {
      bar.end();
      // etcdctl uses this exit code for any error of this command.
      throw new CommandError("interrupted", reasonOf(error));
    }
  });
}

async function restore(given: string, options: RestoreFlags): Promise<void> {
  const { markCompacted, withoutUsers } = options;
  const [{ requireNewDir, restoreFrom }, { openSnapshot, statusOf }, { formatId }, { revisionAbove }, { parseMoment }] =
    await Promise.all([
      import("../../embed/snapshot.ts"),
      import("../../embed/open-snapshot.ts"),
      import("../../base/ids.ts"),
      import("../../raft-host/data-dir/restore.ts"),
      import("../../backup/moment.ts"),
    ]);
  const to = options.to === undefined ? undefined : parseMoment(options.to);
  const { targets, cluster } = await planOf(options);
  // Check all directories first. Otherwise the command could stop half-way at one that is not empty.
  for (const { dir } of targets) await requireNewDir(dir);
  const source = await openSnapshot(given, to);
  await using _ = { [Symbol.asyncDispose]: source.close };
  for (const name of source.corrupt) process.stderr.write(`skipped: ${name} is corrupt\n`);
  const { isBackupUrl } = await import("../../platform/node/backup-url.ts");
  let { bumpRevision } = options;
  let warning = "";
  const { peers: all } = targets[0]!;
  if (bumpRevision === undefined && all !== undefined) {
    const { revision } = await statusOf(source);
    const bump = revisionAbove(Math.max(revision, source.knownRevision), Date.now()) - revision;
    if (targets.length === all.length) bumpRevision = bump;
    else {
      warning = `warning: if this cluster was restored before, its fencing tokens may go back. Then restore each member with --bump-revision ${bump}\n`;
    }
  }
  for (const { name, dir, peers, clusterToken } of targets) {
    const { memberId, revision, snapshot } = await restoreFrom(source, {
      dir,
      name,
      peers,
      clusterToken,
      bumpRevision,
      withoutUsers,
      ...(markCompacted === true ? { markCompacted } : {}),
    });
    if (source.time !== undefined && name === targets[0]!.name) {
      process.stderr.write(`source: revision ${snapshot.revision}, from ${new Date(source.time).toISOString()}\n`);
    }
    process.stderr.write(`restored member ${name} (${formatId(memberId)}) at revision ${revision} into ${dir}\n`);
  }
  if (source.mayLackWrites === true)
    warning += "warning: that moment is after the newest backup, so later writes may be missing\n";
  if (to !== undefined && withoutUsers !== true)
    warning += "Users, passwords and whether authentication is on are those of that moment\n";
  if (isBackupUrl(given)) warning += "This is a new cluster, so give it a new backup URL: it cannot use the old one\n";
  process.stderr.write(warning);
  if (cluster !== undefined) {
    const { writeRunConfig } = await import("../cluster/config.ts");
    process.stderr.write(
      `start it with: ${withRunnableCommands(`quorate cluster --config ${quoted(writeRunConfig(cluster))}`)}\n`,
    );
  }
}

interface RestoreTarget {
  readonly name: string;
  readonly dir: string;
  readonly peers: readonly StaticMember[] | undefined;
  readonly clusterToken: string | undefined;
}

interface Plan {
  readonly targets: readonly RestoreTarget[];
  /** A configuration to write to a new file. Only present if `--data-dir` moves the whole cluster of `--config`. */
  readonly cluster?: ResolvedCluster | undefined;
}

async function planOf(options: RestoreFlags): Promise<Plan> {
  const { resolve } = await import("node:path");
  const { config, initialCluster, initialClusterToken: token, dataDir, name } = options;
  if (config !== undefined && initialCluster !== undefined) {
    fail("badArguments", "--config and --initial-cluster are mutually exclusive");
  }
  if (config !== undefined) {
    const { advertisedMembers, readClusterConfig, resolveCluster } = await import("../cluster/config.ts");
    const whole = name === undefined ? dataDir : undefined;
    const cluster = resolveCluster({ config, clusterToken: token, dir: whole }, readClusterConfig(config));
    const peers = advertisedMembers(cluster.members);
    const chosen = cluster.members.filter((member) => name === undefined || member.name === name);
    if (chosen.length === 0) {
      fail("badArguments", `${config} has no member "${name}" (it has ${peers.map((peer) => peer.name).join(", ")})`);
    }
    const targets = chosen.map((member) => ({
      name: member.name,
      peers,
      clusterToken: cluster.clusterToken,
      dir: dataDir === undefined || whole !== undefined ? member.dir : resolve(dataDir),
    }));
    return { targets, cluster: whole === undefined ? undefined : cluster };
  }
  const own = name ?? "default";
  const dir = resolve(dataDir ?? `quorate-data/${own}`);
  if (initialCluster === undefined) return { targets: [{ name: own, dir, peers: undefined, clusterToken: undefined }] };
  const advertised = options.initialAdvertisePeerUrls;
  const listed = initialCluster.find((member) => member.name === own)?.peerUrl;
  if (listed === undefined) fail("badArguments", `--initial-cluster has no member "${own}"`);
  if (advertised !== undefined && advertised !== listed) {
    fail("badArguments", `--initial-cluster has ${own}=${listed} but should have ${own}=${advertised}`);
  }
  const { DEFAULT_CLUSTER_TOKEN } = await import("../../raft-host/options.ts");
  return { targets: [{ name: own, dir, peers: initialCluster, clusterToken: token ?? DEFAULT_CLUSTER_TOKEN }] };
}
