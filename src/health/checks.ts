/**
 * Health checks, as a table. Each row has a threshold, a description, the action to take, and a command that helps.
 * `quorate doctor`, `quorate top`, the leader's log and the web UI use this table. The Prometheus alerts have the same
 * names and descriptions, and a test compares them with the table.
 */

import { lostName, urlOf } from "../backup/names.ts";
import { formatId } from "../base/ids.ts";
import { majority } from "../base/majority.ts";
import { restartAdvice, STATEFULSET_ADVICE } from "../base/restart-advice.ts";
import { shellWord } from "../base/shell-word.ts";
import { APPLY_LAG_MS_MAX } from "../protocol/readiness.ts";
import { isLoopback, isLoopbackUrl } from "../transport/address.ts";
import { autopilotOf } from "./autopilot.ts";
import { hasSameState, type MemberStats, type Stats } from "./stats.ts";

/** The Prometheus alert has this name with the prefix `Quorate`, such as `QuorateNoLeader`. */
export type HealthCheckId =
  | "ClusterDown"
  | "NoLeader"
  | "SecondCluster"
  | "StateHashMismatch"
  | "ApplyStalled"
  | "DatabaseQuotaLowSpace"
  | "IndexMemoryHigh"
  | "DiskFull"
  | "MemberDown"
  | "DuplicateName"
  | "NoFailureTolerance"
  | "NoZoneFailureTolerance"
  | "MemberUnstarted"
  | "LeaderChanges"
  | "HighFsyncDurations"
  | "SlowWrites"
  | "EventLoopLag"
  | "MemberBehind"
  | "LeaseRenewalsFail"
  | "FileDescriptorsLow"
  | "CertificateExpiring"
  | "BackupsFail"
  | "NoBackup"
  | "LostWrites"
  | "ClockSkew"
  | "DuplicateClientUrl"
  | "PeerUnreachable"
  | "PeerConnectionStalls"
  | "TwoVoters"
  | "VersionSkew";

export interface HealthIssue {
  readonly id: HealthCheckId;
  /** "critical": the cluster rejects writes or soon will, or returns wrong data. */
  readonly severity: "critical" | "warning";
  /** The name of the affected member. Absent if the whole cluster is affected. */
  readonly member?: string | undefined;
  /** One sentence without a full stop. */
  readonly text: string;
  readonly action: string;
  /** A command that helps. Some of its names and addresses are examples. */
  readonly command: string;
  /** Run the command on this member's machine. If absent, run it anywhere. */
  readonly on?: string | undefined;
}

/** A member that has responded. */
interface Responding extends MemberStats {
  readonly now: Stats;
}

interface Cluster {
  readonly all: readonly MemberStats[];
  readonly responding: readonly Responding[];
  /** The responding members, and those that only a partial partition hides. */
  readonly running: readonly MemberStats[];
  readonly revision: number;
}

interface Case {
  readonly member?: MemberStats | undefined;
  readonly command: string;
  /** The command must run on the member's machine. */
  readonly runOnMember?: boolean;
  /** Replaces the action of the check. */
  readonly action?: string | undefined;
  /** Values for other placeholders in the description, such as `{other}`. */
  readonly placeholders?: Readonly<Record<string, string>>;
}

export interface HealthCheck {
  readonly severity: HealthIssue["severity"];
  /** The threshold, in the unit of the Prometheus alert's expression. */
  readonly limit: number;
  /** `{member}` and `{cluster}` are replaced by names. */
  readonly text: string;
  readonly action: string;
  /** Replaces `action` if the cluster has the autopilot, with which nobody changes the members by hand. */
  readonly autopilotAction?: string;
  /** Replaces `action` on Kubernetes. */
  readonly podAction?: string;
  /** Precedes the action on Kubernetes. */
  readonly podNote?: string;
  /** Follows `action`, except in the alert. */
  readonly note?: string;
  /** The metrics do not show this issue, so it has no alert. */
  readonly hasNoAlert?: true;
  readonly find: (cluster: Cluster, limit: number) => readonly Case[];
}

const DAY_MS = 86_400_000;
const PID = "$(systemctl show -P MainPID quorate)";
const STATUS = "quorate status";
const START = "systemctl start quorate";
const RESTART = "systemctl restart quorate";

/** Builds a `find` that returns one case for each responding member for which `is` returns true. */
function each(
  is: (now: Stats, limit: number) => boolean,
  command: string | ((member: Responding, cluster: Cluster) => string),
  runOnMember: boolean = true,
): HealthCheck["find"] {
  return (cluster, limit) =>
    cluster.responding
      .filter(({ now }) => is(now, limit))
      .map((member) => ({
        member,
        runOnMember,
        command: typeof command === "string" ? command : command(member, cluster),
      }));
}

/** One case for the whole cluster if `is` is true, otherwise none. */
function once(is: boolean, command: string, rest: Omit<Case, "command"> = {}): readonly Case[] {
  return is ? [{ command, ...rest }] : [];
}

/** A partial partition: some members are connected to this one, so it runs, but others are not. */
function isPartlyReachable({ member }: MemberStats, responding: readonly Responding[]): boolean {
  const links = responding.flatMap(({ peers }) => peers.filter(({ id }) => id === member.id));
  return links.some(({ isConnected }) => isConnected) && links.some(({ isConnected }) => !isConnected);
}

/** Ordered by severity, worst first. */
export const HEALTH_CHECKS: Readonly<Record<HealthCheckId, HealthCheck>> = {
  ClusterDown: {
    severity: "critical",
    limit: 0,
    text: "no member of {cluster} responds",
    action: "Start the members. If they are running, check the network and their certificates.",
    note: `An embedded member has a client port only with the option \`listenClientUrl\`. With the autopilot, a spare or a waiting replica has none. So try another replica, and read \`node.status.reason\`, which says why a replica waits. ${restartAdvice()}. If the disks of most of its voters are lost, \`quorate recover\` restores the store.`,
    podNote: `${STATEFULSET_ADVICE}.`,
    find: ({ responding }) => once(responding.length === 0, START),
  },
  NoLeader: {
    severity: "critical",
    limit: 0,
    text: "{cluster} has no leader, so writes are unavailable",
    action: `A quorum of members must be running and able to reach each other. ${restartAdvice(false, "the missing members")}. If the quorum is permanently lost, \`quorate recover\` restores a store that has the autopilot. Without it, see docs/operations/deployment.md#recover-from-quorum-loss`,
    autopilotAction: `A spare cannot replace a voter without a quorum. ${restartAdvice(false, "the missing voters")}. If their disks are lost, \`quorate recover\` restores the store: see docs/operations/backup-and-restore.md#recover-a-cluster`,
    podNote: `${STATEFULSET_ADVICE}.`,
    find: ({ all, responding, running }) => {
      // A leader that has lost its quorum steps down only after a moment, but it already cannot commit.
      const voters = all.filter(({ member }) => !member.isLearner);
      const isLost = voters.filter((voter) => running.includes(voter)).length < majority(voters.length);
      const [reason] = responding.flatMap(({ waitReason }) => waitReason ?? []);
      if (reason !== undefined) return [{ command: STATUS, action: `The replicas say: ${reason}.` }];
      return once(responding.length > 0 && (isLost || responding.every(({ now }) => now.isLeaderless === 1)), START);
    },
  },
  SecondCluster: {
    severity: "critical",
    limit: 0,
    text: "the autopilot of {cluster} has found another cluster with the same secret, so a lock may have two holders",
    action:
      "Stop the replicas of one of the two clusters, and move their data directories away. If both are intended, give each its own secret.",
    find: ({ all }, limit) => once((autopilotOf(all)?.otherClusters.length ?? 0) > limit, STATUS),
  },
  StateHashMismatch: {
    severity: "critical",
    limit: 0,
    text: "{member} has a different state hash from the other members, so its data may differ",
    action:
      "Stop the member, and keep a copy of its directory. Then replace the member, and start it with an empty directory.",
    autopilotAction: "Stop the replica, and keep a copy of its directory. Then start it with an empty directory.",
    find: ({ responding }) =>
      responding.flatMap((member) => {
        // As in Raft, learners have no vote.
        const voters = responding.filter((one) => !one.member.isLearner);
        const peers = voters.filter(({ now }) => hasSameState(now, member.now) !== undefined);
        const others = peers.filter(({ now }) => hasSameState(now, member.now) === false);
        // The majority's hash counts as correct. The leader breaks a tie.
        const isWrong = 2 * others.length - peers.length + (member.now.isLeader === 1 ? 0 : 0.5) > 0;
        return once(others.length > 0 && isWrong, `quorate member replace ${shellWord(nameOf(member))}`, { member });
      }),
  },
  ApplyStalled: {
    severity: "critical",
    limit: APPLY_LAG_MS_MAX / 1_000,
    text: "a committed write has waited more than 5 s to be applied on {member}, so other requests wait too",
    action:
      "Look for a client that deletes very many keys, or sends large transactions, and for a slow disk. A restart does not help, because the member replays the same log.",
    find: each((now, limit) => now.applyLagMs > limit * 1_000, "quorate top", false),
  },
  DatabaseQuotaLowSpace: {
    severity: "critical",
    limit: 0.8,
    text: "{member} has used more than 80 % of its quota",
    action:
      "Delete keys and compact, or raise quotaBackendBytes. A full store rejects writes. `quorate tree` shows which keys there are. If queues have filled the store, remove jobs with `quorate queue clear`, the held ones first.",
    find: each(
      (now, limit) => now.noSpaceAlarm === 1 || isAbove(now.dbSizeInUseBytes, now.quotaBackendBytes, limit),
      (_, { revision }) => `quorate compaction ${revision}`,
      false,
    ),
  },
  IndexMemoryHigh: {
    severity: "critical",
    limit: 0.8,
    text: "the data uses more than 80 % of its memory quota on {member}",
    action:
      "Delete keys and compact, or give the member more memory. At the limit it rejects writes. `quorate tree` shows which keys there are. If queues have filled the store, remove jobs with `quorate queue clear`, the held ones first.",
    find: each(
      (now, limit) => isAbove(now.indexBytes, now.indexQuotaBytes, limit),
      (_, { revision }) => `quorate compaction ${revision}`,
      false,
    ),
  },
  DiskFull: {
    severity: "critical",
    limit: 1e9,
    text: "less than 1 GB is left on the disk of {member}",
    action: "Remove other files, or move the member to a larger disk. Without space the member stops.",
    find: each((now, limit) => now.diskBytes > 0 && now.diskFreeBytes < limit, "journalctl --vacuum-size=100M"),
  },
  MemberDown: {
    severity: "warning",
    limit: 0,
    text: "{member} does not respond",
    action: "Start the member. If its data is lost, replace it. If it is no longer needed, remove it.",
    autopilotAction: "Start this replica or a new one. The autopilot swaps a silent voter for a standby.",
    find: ({ all, running }) =>
      all
        .filter((one) => !running.includes(one) && one.member.name !== "")
        .map((member) => ({ member, runOnMember: true, command: START })),
  },
  DuplicateName: {
    severity: "warning",
    limit: 0,
    text: "the replica at {address} has the same name as {member}, so it gets neither the data nor a vote",
    action:
      "Give that replica its own name, and restart it. The default name comes from the hostname, so change the hostname, or set the option `name`.",
    hasNoAlert: true,
    // If the member does not respond, the spare may be its successor.
    find: ({ all, responding }) =>
      (autopilotOf(all)?.spares ?? []).flatMap(({ name, peerUrl }) => {
        const member = responding.find((one) => one.member.name === name);
        // The status may be from just before this spare became that member.
        const isOther = member !== undefined && !member.member.peerUrls.includes(peerUrl);
        return once(isOther, STATUS, { member, placeholders: { address: peerUrl } });
      }),
  },
  NoFailureTolerance: {
    severity: "warning",
    limit: 0,
    text: "{cluster} tolerates no failure: it stops if one more voter fails",
    action: "The autopilot needs three running replicas, each with its own name. Start those that are missing.",
    find: ({ all, responding, running }, limit) => {
      const status = autopilotOf(all);
      const voters = running.filter(({ member }) => !member.isLearner);
      const isPartitioned = voters.length >= 3 && voters.some((voter) => isPartlyReachable(voter, responding));
      const action = isPartitioned ? "Some voters run, but cannot reach each other. Check the network." : undefined;
      // With `voters: 1`, the application has chosen this. Without a leader, the cluster has stopped already.
      const isServing = responding.some(({ now }) => now.isLeaderless !== 1);
      return once(isServing && (status?.voters ?? 0) > 1 && status!.failureTolerance <= limit, STATUS, { action });
    },
  },
  NoZoneFailureTolerance: {
    severity: "warning",
    limit: 0,
    text: "{cluster} stops if one of its zones fails",
    action: "Run replicas in at least three zones.",
    find: ({ all }, limit) => {
      const { failureTolerance = 0, zoneFailureTolerance = Infinity } = autopilotOf(all) ?? {};
      return once(failureTolerance > 0 && zoneFailureTolerance <= limit, STATUS);
    },
  },
  MemberUnstarted: {
    severity: "warning",
    limit: 0,
    text: "{member} was added but has never started",
    action: "Start it with `join`, or remove it. Until then it counts towards the quorum size.",
    hasNoAlert: true,
    find: ({ all }) =>
      all
        .filter(({ member }) => member.name === "")
        .map((member) => ({ member, command: `quorate member remove ${formatId(member.member.id)}` })),
  },
  LeaderChanges: {
    severity: "warning",
    limit: 2,
    text: "{cluster} had more than one unplanned leader change in the last hour",
    action:
      "Check for members that crash or are killed, slow disks, packet loss, and members that are short of CPU time.",
    find: ({ responding }, limit) =>
      once(
        responding.some(({ now }) => now.unplannedLeaderChanges1h >= limit),
        "quorate top",
      ),
  },
  HighFsyncDurations: {
    severity: "warning",
    limit: 0.1,
    text: "p99 WAL fsync latency is above 100 ms on {member}",
    action: "Give the member a faster disk, or a dedicated one.",
    // On a busy machine, the measured latency includes more than the disk: the I/O thread waits for a CPU, and then the
    // result waits for the event loop. So subtract both delays.
    find: each((now, limit) => now.medianFsyncP99Us - 2 * now.eventLoopLagUs > limit * 1e6, `ionice -c 1 -p ${PID}`),
  },
  SlowWrites: {
    severity: "warning",
    limit: 0.1,
    text: "p99 write latency is above 100 ms on {member}",
    action: "Check the WAL fsync latency (QuorateHighFsyncDurations) and the CPU usage of the members.",
    find: each((now, limit) => now.medianWriteP99Us > limit * 1e6, "quorate top", false),
  },
  EventLoopLag: {
    severity: "warning",
    limit: 0.1,
    text: "the event loop of {member} lags by more than 100 ms",
    action: "Give the member a dedicated CPU core. If it is embedded in your application, use the option `thread`.",
    find: ({ responding }, limit) =>
      responding.flatMap((member) =>
        once(member.now.eventLoopLagUs > limit * 1e6, `renice -n -10 -p ${PID}`, {
          member,
          runOnMember: true,
          action:
            member.now.isInThread === 1 ? "Give the member a dedicated CPU core, or raise its CPU limit." : undefined,
        }),
      ),
  },
  MemberBehind: {
    severity: "warning",
    limit: 5_000,
    text: "{member} is more than 5,000 revisions behind",
    action: "Check its disk, its CPU usage and its network.",
    // Members do not respond at the same instant, so a small delay can look like many revisions. Report a member only
    // if it is also behind the revision that another member had a minute ago.
    find: (cluster, limit) => {
      const minuteAgo = Math.max(0, ...cluster.responding.map(({ now }) => now.revisionMinuteAgo));
      const isBehind = ({ revision }: Stats): boolean => revision < minuteAgo && cluster.revision - revision > limit;
      return each(isBehind, RESTART)(cluster, limit);
    },
  },
  LeaseRenewalsFail: {
    severity: "warning",
    limit: 0.001,
    text: "more than 0.1 % of lease renewals fail in {cluster}",
    action: "Clients lose locks and sessions. Check the leader, and look for clients that renew too late.",
    find: ({ responding }, limit) => {
      const failed = responding.reduce((sum, { now }) => sum + now.leaseRenewalFailures5m, 0);
      const renewed = responding.reduce((sum, { now }) => sum + now.leaseRenewals5m, 0);
      return once(isAbove(failed, failed + renewed, limit), "quorate top");
    },
  },
  FileDescriptorsLow: {
    severity: "warning",
    limit: 0.8,
    text: "{member} has used more than 80 % of its file descriptors",
    action: "Raise the limit (ulimit -n, LimitNOFILE), or look for applications that open a client for each request.",
    find: each(
      (now, limit) => isAbove(now.openFds, now.maxFds, limit),
      `printf '[Service]\\nLimitNOFILE=65536\\n' | systemctl edit --stdin quorate && ${RESTART}`,
    ),
  },
  CertificateExpiring: {
    severity: "warning",
    limit: 14,
    text: "the certificate that {member} presents to {shown_to} expires within 14 days",
    action: "Run `quorate certs init` again and copy the directories. No restart is needed.",
    find: ({ all, responding }, limit) => {
      const command = `quorate certs init certs --hosts ${shellWord([...new Set(all.flatMap(hostsOf))].join(","))}`;
      return responding.flatMap((member) => {
        const { time, clientCertificateExpiresAt: clients, peerCertificateExpiresAt: peers } = member.now;
        return Object.entries({ clients, peers })
          .filter(([, expiresAt]) => expiresAt > 0 && expiresAt - time < limit * DAY_MS)
          .map(([audience]) => ({ member, command, placeholders: { shown_to: audience } }));
      });
    },
  },
  BackupsFail: {
    severity: "warning",
    limit: 3,
    text: "the automatic backups of {member} keep failing",
    action: "Its log says why. Check that the backup target is reachable, has space, and accepts the credentials.",
    find: each((now, limit) => now.backupFailures >= limit, STATUS, false),
  },
  NoBackup: {
    severity: "warning",
    limit: 86_400,
    text: "{cluster} has had no backup for a day",
    action:
      "Run `systemctl status quorate-backup` to see why. If authentication is enabled, the backup needs a user with the root role.",
    podAction:
      "The log of the job that saves the snapshots says why. If authentication is enabled, the backup needs a user with the root role.",
    // Members forget earlier backups when they restart, and some clusters need none. So report only that backups have
    // stopped.
    find: ({ responding }, limit) => {
      const last = Math.max(0, ...responding.map(({ now }) => now.lastBackupAt ?? 0));
      const isOld = responding.some(({ now }) => now.time - last > limit * 1_000);
      return once(last > 0 && isOld, "quorate snapshot save backup.snap");
    },
  },
  LostWrites: {
    severity: "warning",
    limit: 0,
    text: "a recovery of {cluster} lacks writes of the old cluster, which {object} in the backup target has",
    action:
      "Restore that snapshot beside the cluster, and copy the keys that you need. Then delete the object. See docs/operations/backup-and-restore.md#lost-writes",
    hasNoAlert: true,
    find: ({ responding }, limit) =>
      responding.flatMap(({ now, backupUrl = "URL" }) => {
        const object = lostName({ generation: now.lostGeneration, revision: now.lostRevision });
        const command = `quorate snapshot restore ${shellWord(urlOf(backupUrl, object))} --data-dir lost-keys`;
        return once(now.lostRevision > limit, command, { placeholders: { object } });
      }),
  },
  ClockSkew: {
    severity: "warning",
    limit: 1,
    text: "the clocks of {cluster} differ by more than a second",
    action:
      "Synchronize the clock of each machine with NTP. Locks do not depend on it, but certificates, logs, due jobs, rate limits and the age of a stop do.",
    find: ({ responding }, limit) => {
      const ahead = responding.map(({ clockAheadMs }) => clockAheadMs).sort((a, b) => a - b);
      const middle = ahead[ahead.length >> 1] ?? 0;
      const far = responding.filter(({ clockAheadMs }) => Math.abs(clockAheadMs - middle) > limit * 1_000);
      const [member] = far;
      return once(member !== undefined, "timedatectl set-ntp true", { member, runOnMember: true });
    },
  },
  DuplicateClientUrl: {
    severity: "warning",
    limit: 0,
    text: "{member} has the same client URL as {other}",
    action: "Give each member its own client URL (advertiseClientUrl), or clients reach only one of the two.",
    hasNoAlert: true,
    find: ({ all }) =>
      all.flatMap((member, i) => {
        // An application's replicas each have the same loopback port, for the commands in their own container.
        const urls = member.member.clientUrls.filter((url) => autopilotOf(all) === undefined || !isLoopbackUrl(url));
        const isSame = (other: MemberStats): boolean => other.member.clientUrls.some((url) => urls.includes(url));
        const other = all.slice(0, i).find(isSame);
        const command = `quorate server --name ${shellWord(member.member.name)} --advertise-client-urls https://$(hostname -f):7400`;
        return other === undefined
          ? []
          : [{ member, runOnMember: true, command, placeholders: { other: nameOf(other) } }];
      }),
  },
  PeerUnreachable: {
    severity: "warning",
    limit: 0,
    text: "{member} has no connection to {other}",
    action:
      "Check the network and the firewall between the two. If the third member fails, the cluster loses its quorum.",
    hasNoAlert: true,
    find: ({ responding, running }) =>
      responding.flatMap((member) =>
        member.peers.flatMap(({ id, isConnected }) => {
          const other = running.find((one) => one.member.id === id);
          if (isConnected || other === undefined) return [];
          // Both members lack this connection. Report it once.
          if (other.now !== undefined && member.member.id > id) return [];
          const { hostname, port } = addressOf(other.member.peerUrls[0]);
          return [
            {
              member,
              runOnMember: true,
              command: `nc -vz ${hostname} ${port}`,
              placeholders: { other: nameOf(other) },
            },
          ];
        }),
      ),
  },
  PeerConnectionStalls: {
    severity: "warning",
    limit: 0,
    text: "peer connections of {member} often stall soon after they open",
    action:
      "If only small values can be written, packets above a certain size are dropped, for example by a tunnel. Then lower the MTU of the network interface.",
    hasNoAlert: true,
    find: each((now, limit) => now.stalledPeers > limit, "ip link set dev eth0 mtu 1280"),
  },
  TwoVoters: {
    severity: "warning",
    limit: 0,
    text: "{cluster} has two voting members: if one fails, it loses its quorum",
    action: "Add a third member.",
    hasNoAlert: true,
    find: ({ all }) =>
      once(
        // With the autopilot, this is a case of NoFailureTolerance.
        autopilotOf(all) === undefined && all.filter(({ member }) => !member.isLearner).length === 2,
        "quorate member add n3 --peer-urls https://n3.example.org:7401",
      ),
  },
  VersionSkew: {
    severity: "warning",
    limit: 0,
    text: "{member} runs version {its}, and others run {newest}",
    action: "Finish the rolling upgrade, one member at a time.",
    hasNoAlert: true,
    find: ({ responding }) => {
      // If two builds have the same release, the member that started last has the newer one.
      const byBuild = (a: Responding, b: Responding): number =>
        byRelease(a.version, b.version) || a.now.startedAt - b.now.startedAt;
      const newest = [...responding].sort(byBuild).at(-1)?.version ?? "";
      return responding
        .filter(({ version }) => version !== newest)
        .map((member) => ({
          member,
          runOnMember: true,
          placeholders: { its: member.version, newest },
          command: `npm install -g quorate@${releaseOf(newest)} && ${RESTART}`,
        }));
    },
  },
};

/**
 * Runs the health checks. Returns the issues, worst first, or an empty list if the cluster is healthy. `members` is the
 * result of `client.stats()`. If no member has responded, `members` is empty, and `triedHosts` lists the hosts that the
 * caller tried. With `endpoints`, each suggested command that calls the cluster passes them as `--endpoints`,
 * followed by `flags`. With `isInPod`, no command needs the machine's init system or its administrator.
 */
export function checkHealth(
  members: readonly MemberStats[],
  triedHosts: readonly string[] = [],
  endpoints: readonly string[] = [],
  flags: readonly string[] = [],
  isInPod: boolean = false,
): HealthIssue[] {
  const responding = members.filter((one): one is Responding => one.now !== undefined);
  const running = members.filter((one) => one.now !== undefined || isPartlyReachable(one, responding));
  const revision = Math.max(0, ...responding.map(({ now }) => now.revision));
  const hosts = members.length > 0 ? members.flatMap(hostsOf) : triedHosts;
  const isLocal = hosts.length > 0 && hosts.every(isLoopback);
  const hasAutopilot = autopilotOf(members) !== undefined;
  return (Object.entries(HEALTH_CHECKS) as [HealthCheckId, HealthCheck][]).flatMap(
    ([id, { severity, limit, text, action, autopilotAction, podAction, podNote, note, find }]) =>
      find({ all: members, responding, running, revision }, limit).map((found) => {
        const { member, placeholders = {} } = found;
        const isAutomatic = hasAutopilot && autopilotAction !== undefined && found.action === undefined;
        const usual: Case = isAutomatic ? { command: STATUS } : found;
        const { command, runOnMember } = isInPod && !isLocal ? inPod(usual) : usual;
        const ownAction = found.action ?? (isInPod ? podAction : undefined) ?? action;
        const name = member === undefined ? undefined : nameOf(member);
        const names: Readonly<Record<string, string>> = { cluster: "the cluster", member: name ?? "", ...placeholders };
        const bare = isLocal ? withoutSystemd(command, name, responding) : command;
        const complete = withConnection(bare, endpoints, flags, responding);
        return {
          id,
          severity,
          member: name,
          action: [isInPod ? podNote : undefined, isAutomatic ? autopilotAction : ownAction, note].join(" ").trim(),
          command: isLocal ? withOwnCommand(complete, responding) : complete,
          on: runOnMember === true && !isLocal ? name : undefined,
          text: text.replace(/\{(\w+)\}/g, (_, place: string) => names[place] ?? ""),
        };
      }),
  );
}

/** `quorate cluster` runs all members on one machine, without systemd. */
function withoutSystemd(command: string, name: string | undefined, responding: readonly Responding[]): string {
  if (command === START) {
    // Never `quorate cluster`: beside a spare or a waiting replica, it would begin an empty store.
    const start = responding.flatMap(({ starts = [] }) => starts).find((each) => each.name === name);
    return start?.command ?? STATUS;
  }
  const [first = ""] = command.split(` && ${RESTART}`);
  return first.includes("systemctl") ? "quorate top" : first;
}

/** No command restarts a pod, because its data may end with it. */
function inPod(found: Case): Case {
  if (found.command === START) return { command: "kubectl get pods -o wide" };
  const needsMachine = /\b(systemctl|journalctl|timedatectl|ip link)\b/.test(found.command);
  return needsMachine ? { command: "quorate top" } : found;
}

function withConnection(
  command: string,
  endpoints: readonly string[],
  flags: readonly string[],
  responding: readonly Responding[],
): string {
  if (!/^quorate (status|top|compaction|member|snapshot save)\b/.test(command)) return command;
  if (endpoints.length === 0) return [command, ...flags].join(" ");
  // `snapshot save` takes only one endpoint.
  const urls = responding.flatMap(({ member }) => member.clientUrls);
  const one = endpoints.find((endpoint) => urls.some((url) => url.endsWith(endpoint))) ?? endpoints[0]!;
  return [command, "--endpoints", command.startsWith("quorate snapshot") ? one : endpoints.join(), ...flags].join(" ");
}

/** Replaces `quorate` with the command by which it is invoked on the members' machine. */
function withOwnCommand(command: string, responding: readonly Responding[]): string {
  const own = responding.find(({ ownCommand }) => ownCommand !== undefined)?.ownCommand ?? "quorate";
  return command.replace(/^quorate\b/, own);
}

/** False if there is no limit (0). */
function isAbove(used: number, most: number, part: number): boolean {
  return most > 0 && used / most > part;
}

/** A member that was added but never started has no name. */
function nameOf({ member }: MemberStats): string {
  return member.name || (member.peerUrls[0] ?? formatId(member.id));
}

function addressOf(url: string = ""): { readonly hostname: string; readonly port: string } {
  const [, hostname = "", port = ""] = /^\w+:\/\/(.*):(\d+)$/.exec(url) ?? [];
  return { hostname, port };
}

export function hostsOf({ member }: Pick<MemberStats, "member">): readonly string[] {
  return [...member.clientUrls, ...member.peerUrls].map((url) => addressOf(url).hostname.replace(/^\[|\]$/g, ""));
}

/** A version is a release and its commit, such as 0.9.0+1a2b3c4. */
const releaseOf = (version: string): string => version.split("+", 1)[0]!;

/** Orders releases such as 0.9.0 and 0.10.0 by their numbers. A release candidate comes before its release. */
function byRelease(a: string, b: string): number {
  const [left, right] = [a, b].map((version) => releaseOf(version).split(/[.-]/).map(Number)) as [number[], number[]];
  const at = [0, 1, 2].find((i) => left[i] !== right[i]);
  return at === undefined ? right.length - left.length : left[at]! - right[at]!;
}
