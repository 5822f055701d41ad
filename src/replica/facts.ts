/** What a replica knows at one moment. The shell collects the `Input`, and all decisions are pure functions of the result. */
import type { Capacity } from "../autopilot/capacity.ts";
import type { Policy } from "../autopilot/decide.ts";
import { type ClusterIdentity, type ClusterView, isSameCluster, type Plan, type Report } from "../autopilot/report.ts";
import type { Contents } from "../backup/catalog.ts";
import type { Position } from "../backup/names.ts";
import type { StoreError } from "../base/errors.ts";
import { type ClusterId, type MemberId, term } from "../base/ids.ts";
import { isJoint, isMember } from "../raft/membership.ts";
import type { ConfState } from "../raft/membership-types.ts";
import { type Configuration, lostQuorum } from "../server/services/quorum-loss.ts";
import type { Authority } from "./bootstrap-rules.ts";
import { isSuperseded, supersedes } from "./generations/generations.ts";
import type { Uploads } from "./generations/uploads.ts";
import { directoryOf, hasData, type State } from "./state.ts";

/** What never changes in a process. */
export interface Config {
  readonly name: string;
  readonly clusterToken: string;
  readonly zone: string | undefined;
  /** Random for each start. */
  readonly instance: string;
  /** Unix time in milliseconds. */
  readonly startedAt: number;
  /** The id of the cluster that this replica would bootstrap. */
  readonly candidate: ClusterId;
  /** Undefined without a peer port. */
  readonly peerUrl: string | undefined;
  /** The addresses from the options. */
  readonly seeds: readonly string[];
  readonly authority: Authority;
  readonly policy: Policy;
  /** Undefined if the replica never gets the data. */
  readonly capacity?: Capacity | undefined;
  readonly closeTimeoutMs: number;
  readonly hasBackup: boolean;
  readonly backupIntervalMs: number;
  /**
   * What an operator should do, in words: to bootstrap, after a quorum loss, after one with an empty target, and for sealed data
   * without its target.
   */
  readonly advice: Readonly<Record<"bootstrap" | "recover" | "recoverHere" | "unseal", string>> & {
    /** For a new cluster from this replica's data. Undefined if there is no such command. */
    readonly save: (clientUrl: string | undefined) => string | undefined;
    readonly restore: string;
  };
  /** Only the advice depends on it. */
  readonly isInPod?: boolean | undefined;
  readonly drawId: () => MemberId;
}

/** Set once the application has called `handover()` or `close()`. The replica then takes no vote from a replica that stays. */
export interface Exit {
  /** After "close", the replica stops as soon as the cluster does not need it. */
  readonly kind: "handover" | "close";
  readonly transferLeadership: boolean;
  readonly leave: boolean;
  /** 0 if the replica does not wait at all. */
  readonly timeoutMs: number;
  /** Until when the cluster goes on serving for this process's functions under locks. */
  readonly jobDeadline: number;
  /** Until when it waits for a successor. */
  readonly deadline: number;
  /** Until when it waits for the seal and its upload. */
  readonly uploadDeadline: number;
  /** The fatal error, if that is why it closes. */
  readonly error?: StoreError | undefined;
}

/** The last call of discovery, or of the backup target. */
export interface LastCall<T> {
  readonly hasEnded: boolean;
  readonly value: T | undefined;
  readonly failure: string | undefined;
}

/** The member that runs in this replica. */
export interface RunningMember extends Pick<ClusterView, "term" | "leader" | "members" | "origin"> {
  readonly id: MemberId;
  /** Undefined until it has the state of the cluster. */
  readonly cluster: ClusterIdentity | undefined;
  readonly phase: "running" | "closing" | "stopped";
  /** Set once it has failed, and has released its files. */
  readonly error: StoreError | undefined;
  readonly conf: ConfState;
  readonly clientUrl: string | undefined;
  readonly localUrl: string | undefined;
  /** The decision of the autopilot, while this member leads. */
  readonly plan: Omit<Plan, "isForming"> | undefined;
  /** The end of its log. */
  readonly position: Position;
  /** The member itself has seen another generation in the backup target. */
  readonly isSuperseded: boolean;
  /** Why it waits for the backup target. */
  readonly waitReason: string | undefined;
  /** See `Generation.rolledBackTo`. */
  readonly rolledBackTo: number;
  readonly hasPassedRollbackCheck: boolean;
  /** Its clients wait for the rollback check. */
  readonly isCheckingBackups: boolean;
  /** It has had a leader since a start, but has not passed the rollback check. */
  readonly mayHaveServedUnchecked: boolean;
  readonly isUploadingSeal: boolean;
  /** It has lost its quorum as the leader, and uploads its last writes. */
  readonly isUploadingLate: boolean;
  /** This member is the last leader that it knows of. So the uploads of the last term in its log are its own. */
  readonly hasLedLast: boolean;
  isConnectedTo(id: MemberId): boolean;
  hasPersistedRemovalOf(id: MemberId): boolean;
}

/** The last copy of the data has not fit on the disk. */
export interface FailedCopy {
  readonly retryAt: number;
  /** The directory has old data that the replica must not delete. */
  readonly hasRemovedData: boolean;
}

/** What the replica itself is. */
export interface Self {
  readonly config: Config;
  readonly state: State;
  readonly exit: Exit | undefined;
  /** The replica is shutting down, but a function under a lock, or another process with its directory, still needs the cluster. */
  readonly isInUse?: boolean | undefined;
  /** The replica has called `close()`, and the rest of its time is reserved for the seal and the upload. */
  readonly isLate?: boolean | undefined;
  readonly failedCopy?: FailedCopy | undefined;
  /** The backoff after `failedCopy` is not over. */
  readonly isDiskFull?: boolean | undefined;
}

export interface Input extends Self {
  readonly now: number;
  /** Those of all linked replicas. */
  readonly reports: readonly Report[];
  /** The instances among them that this replica has dialled. */
  readonly found: ReadonlySet<string>;
  /** The dialled addresses that have responded or failed once. */
  readonly tried: ReadonlySet<string>;
  /** Why there is no link to one of them, although it responds. */
  readonly problem: string | undefined;
  /** The errors of the addresses at which nothing responds. */
  readonly dialErrors: readonly string[];
  readonly discovery: LastCall<readonly string[]> | undefined;
  /** Without the backups that are known to be corrupt. */
  readonly target: LastCall<Contents> | undefined;
  /** Undefined while the replica has a leader, or no target. */
  readonly uploads: Uploads | undefined;
  /** The random peer ids of the directory's last claims. With them, a founder that restarts recognises its marker. */
  readonly claims: readonly ClusterId[];
  /** Why the last claim has failed, until it is time to try again. */
  readonly claimFailure: string | undefined;
  /** Set exactly while `directoryOf(state)` is "running". */
  readonly member: RunningMember | undefined;
}

/** The input, and the cluster as its reports show it. */
export interface ReplicaFacts extends Input {
  readonly id: MemberId;
  readonly cluster: ClusterIdentity | undefined;
  /** The other replicas of this generation. */
  readonly peers: readonly Report[];
  /** This replica's own view. Undefined until it has the state of the cluster. */
  readonly ownView: ClusterView | undefined;
  /** Those of all replicas of this generation that have one. */
  readonly views: readonly ClusterView[];
  /** The newest of them. */
  readonly view: ClusterView | undefined;
  /** The newest plan of a leader. */
  readonly plan: Plan | undefined;
  /** The newest later generation that a linked replica belongs to. */
  readonly successor: ClusterIdentity | undefined;
  /**
   * Another generation may serve, so this one must not.
   *
   * Invariant: while it is set, the member serves no reads, writes or watches, and the replica's clients send none to the
   * other voters. Only a report of a later generation or a read of the target sets it, never a timeout. So an old quorum
   * that gets neither serves on. No replica passes it on, or one wrong backup URL would stop a healthy cluster.
   */
  readonly isSuperseded: boolean;
  /** The backups have writes that the disks of this generation have lost. */
  readonly isRolledBack: boolean;
  /** The generation is sealed, superseded or rolled back. */
  readonly isOver: boolean;
}

export function factsOf(input: Input): ReplicaFacts {
  const { config, reports, target, member } = input;
  const directory = directoryOf(input.state);
  const { id, cluster } = directory;
  const peers = reports.filter((report) => isSameCluster(report.cluster, cluster));
  // Sealed data may be the last copy. So only a replica that has the data of a later generation replaces it.
  const mayReplace = ({ view, isFounding }: Report): boolean =>
    directory.kind !== "sealed" || view !== undefined || isFounding === true;
  const later = reports.filter((each) => supersedes(each.cluster, cluster) && mayReplace(each));
  const [successor] = later.map((each) => each.cluster!).sort((a, b) => b.generation - a.generation);
  const hasUsedTarget = directory.kind !== "sealed" || directory.hasUsedTarget;
  const known = { cluster, clusterToken: config.clusterToken, hasUsedTarget, contents: target?.value };
  const superseded = successor !== undefined || member?.isSuperseded === true || isSuperseded(known);
  const ownView = ownViewOf(input, peers, superseded);
  const views = [ownView, ...peers.map((peer) => peer.view)].filter((each) => each !== undefined);
  const view = newestView(views);
  // The report of a stray old disk must not stop a healthy member.
  const isRolledBack = (ownView ?? view)?.rolledBackTo !== undefined;
  const isOver = superseded || isRolledBack || views.some(({ position }) => position?.isSealed);
  return {
    ...input,
    id,
    cluster,
    peers,
    ownView,
    views,
    view,
    plan: view?.plan,
    successor,
    isSuperseded: superseded,
    isRolledBack,
    isOver,
  };
}

function ownViewOf(input: Input, peers: readonly Report[], isSuperseded: boolean): ClusterView | undefined {
  const { member, reports } = input;
  const directory = directoryOf(input.state);
  if (directory.kind === "sealed") {
    const { position, members } = directory;
    return { term: term(position.term), members, removed: [], position };
  }
  if (member?.cluster === undefined || member.phase === "stopped") return undefined;
  const { leader, conf, plan, position, rolledBackTo } = member;
  const otherClusters = reports.flatMap(({ view, cluster, name }) => {
    // Sealed data serves nobody. An earlier generation stops as soon as it has this replica's report.
    const mayServe = view !== undefined && view.position?.isSealed !== true && !supersedes(member.cluster, cluster);
    return mayServe && cluster !== undefined && !isSameCluster(cluster, member.cluster)
      ? [{ name, clusterId: cluster.id }]
      : [];
  });
  const isRemoved = (id: MemberId): boolean => member.hasPersistedRemovalOf(id) && !isMember(conf, id);
  return {
    term: member.term,
    leader,
    members: member.members,
    removed: peers.flatMap(({ id }) => id ?? []).filter(isRemoved),
    plan: plan && { ...plan, isForming: isGathering(input), status: { ...plan.status, otherClusters } },
    votersOutgoing: isJoint(conf) ? conf.votersOutgoing : undefined,
    position: leader === undefined || position.isSealed || isSuperseded || rolledBackTo > 0 ? position : undefined,
    origin: member.origin,
    hasPassedRollbackCheck: member.hasPassedRollbackCheck,
    rolledBackTo: rolledBackTo > 0 ? rolledBackTo : undefined,
  };
}

/** The view of the highest term counts. Within a term, the leader's is the newest. */
function newestView(views: readonly ClusterView[]): ClusterView | undefined {
  const rank = ({ leader, plan }: ClusterView): number => (plan !== undefined ? 2 : Number(leader !== undefined));
  return views.toSorted((a, b) => b.term - a.term || rank(b) - rank(a))[0];
}

/** Whether this replica has founded the generation, and the cluster has not grown yet. */
export function isForming({ state }: Self): boolean {
  const directory = directoryOf(state);
  return directory.kind === "starting"
    ? directory.isFounder
    : directory.kind === "running" && directory.forming !== undefined;
}

/** Whether a new cluster serves no clients, because it waits for its voters. */
export function isGathering(input: Input): boolean {
  const directory = directoryOf(input.state);
  if (directory.kind === "running") return directory.forming?.holdsClients === true;
  // A replica that shuts down founds a generation only if no other replica stays.
  if (directory.kind !== "starting" || !directory.isFounder || input.exit !== undefined) return false;
  // A list names replicas that should be there. Otherwise only those count that need no snapshot, which may take long.
  const { voters, listed } = input.config.policy;
  const { generation = 1 } = directory.cluster ?? {};
  const others = input.reports.filter((each) => generation > 1 && mayRestartInPlace(each, generation));
  return Math.min(voters, listed?.length ?? 1 + others.length) >= 3;
}

/** Whether a replica has the sealed state with which this generation begins, or still opens its directory. */
export function mayRestartInPlace(report: Report, generation: number): boolean {
  const { hasData, id, view, shutdown, needsNoSnapshot } = report;
  if (shutdown !== "no") return false;
  const isSealed = view?.position?.isSealed === true && view.position.generation === generation - 1;
  return isSealed || needsNoSnapshot === true || (hasData && id === undefined);
}

/** Says which voters are missing. Undefined if this replica reaches a quorum. */
export function quorumLoss(configuration: Configuration, { member, peers }: ReplicaFacts): string | undefined {
  const isUp = (id: MemberId): boolean =>
    id === member?.id || member?.isConnectedTo(id) === true || peers.some((peer) => peer.id === id);
  return lostQuorum(configuration, isUp)?.text;
}

/** The part of this replica's report that depends on no other replica. */
export function ownReport({ config, state, exit, isInUse, isLate, isDiskFull }: Self): Report {
  const { instance, name, peerUrl = "", authority, clusterToken, zone, startedAt } = config;
  const directory = directoryOf(state);
  const knowsId = directory.kind !== "opening" || ["join", "in place"].includes(directory.source.kind);
  const shutdown = exit?.leave === true ? "leaving" : "closing";
  return {
    instance,
    name,
    peerUrl,
    clusterToken,
    zone,
    startedAt,
    id: knowsId ? directory.id : undefined,
    hasData: hasData(state),
    shutdown: exit === undefined ? "no" : shutdown,
    cluster: directory.cluster,
    list: authority.kind === "list" ? authority.list : undefined,
    memberUrls: [],
    isDrained: exit?.kind === "close",
    isInUse,
    isLate,
    capacity: config.capacity,
    isDiskFull,
    isFounding: state.kind === "claiming" || ("isFounder" in state && state.isFounder),
    needsNoSnapshot: directory.kind === "rejoining",
    isGoingBack: state.kind === "claiming" && state.founding.kind === "going back",
  };
}
