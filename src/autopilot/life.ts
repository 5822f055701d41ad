/**
 * The life of a replica with the autopilot, as a pure state machine (docs/internals/decisions/0047). The shell
 * (autopilot.ts) calls `update` after every change, and does what the result says.
 *
 *     waiting --finds a cluster--> spare --is added--> joining --catches up--> standby --is promoted--> voter
 *        |                           ^                    |                       |                     | ^
 *        |                           +--------------- is removed, and moves its data aside -------------+ |
 *        +-------------------------------------- bootstraps the cluster ----------------------------------+
 *
 * When its generation is over, a replica in any role may found the next one (generations.ts), or becomes a spare of it.
 */

import { type Contents, isEmpty as isUnused } from "../backup/catalog.ts";
import { isSealedElsewhere, type Position } from "../backup/names.ts";
import type { StoreError } from "../base/errors.ts";
import { type ClusterId, formatId, type MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import { isJoint, isMember, isVoter } from "../raft/membership.ts";
import type { ConfState } from "../raft/membership-types.ts";
import { isRemovalDurable } from "../replica/removal.ts";
import { type Configuration, lostQuorum } from "../server/services/quorum-loss.ts";
import { isSameAddress } from "../transport/address.ts";
import { mayVote, type Policy, type Shutdown } from "./decide.ts";
import {
  type Founding,
  hasLaterBackup,
  isSuperseded,
  type Knowledge,
  type Remains,
  type Source,
  successorOf,
  supersedes,
} from "./generations.ts";
import type { CloseOptions, ReplicaState } from "./local-replica.ts";
import { type ClusterIdentity, type ClusterView, isSameCluster, type Plan, type Report } from "./report.ts";
import { type Authority, confirmedBy, type EmptyReplica, objectionTo, type Peer, startupStep } from "./startup.ts";
import type { Role } from "./status.ts";

/** What never changes in a process. */
export interface LifeOptions {
  readonly name: string;
  readonly clusterToken: string;
  readonly zone: string | undefined;
  /** Random for each start. */
  readonly instance: string;
  /** The id of the cluster that this replica would bootstrap. */
  readonly candidate: ClusterId;
  /** Undefined without a peer port. */
  readonly peerUrl: string | undefined;
  /** The addresses from the options. */
  readonly seeds: readonly string[];
  /** Set if the list of peers is what bootstraps the cluster. */
  readonly list: Extract<Authority, { readonly kind: "list" }> | undefined;
  /** The command that makes this replica bootstrap. */
  readonly command: string;
  /** How to recover its cluster, in words. */
  readonly recovery: string;
  /** Whether the backup target decides who bootstraps the cluster. */
  readonly bootstrapsByTarget: boolean;
  /** See `Knowledge`. */
  readonly founderId: bigint;
  readonly policy: Policy;
  readonly closeTimeoutMs: number;
  readonly drawId: () => MemberId;
}

/** What a replica remembers. */
export interface Memory {
  /**
   * Without data, this is the id under which the replica would join. Only this process knows it, and uses it for one
   * directory. So a member never starts without a vote that it has cast.
   */
  id: MemberId;
  /**
   * What the directory holds.
   * - "unopened": a member whose id is not known yet.
   * - "removed": a removed member, which the others may still need.
   * - "obsolete": a quorum has persisted that removal, so the cluster never needs the member again (M17).
   */
  data: "none" | "unopened" | "member" | "removed" | "obsolete";
  cluster: ClusterIdentity | undefined;
  /** The addresses that members have reported. They may be newer than the recorded ones. */
  addresses: ReadonlyMap<MemberId, string>;
  /** The other members whose last report said that they stay. */
  staying: ReadonlySet<MemberId>;
  /** Unix time in milliseconds. */
  readonly startedAt: number;
  /** When this process bootstrapped the cluster. Undefined once the cluster has grown. */
  formingSince: number | undefined;
  hasSettled: boolean;
  state: ReplicaState;
}

/** The last call of discovery, or of the backup target. */
interface LastCall<T> {
  readonly hasEnded: boolean;
  readonly value: T | undefined;
  readonly failure: string | undefined;
}

/** The member that runs in this replica. */
interface RunningMember extends Pick<ClusterView, "term" | "leader" | "members"> {
  readonly id: MemberId;
  /** Undefined until it has the state of the cluster. */
  readonly cluster: ClusterIdentity | undefined;
  readonly phase: "running" | "closing" | "stopped";
  readonly conf: ConfState;
  readonly clientUrl: string | undefined;
  readonly localUrl: string | undefined;
  /** Set while it leads. */
  readonly plan: Omit<Plan, "isForming"> | undefined;
  /** The end of its log. */
  readonly position: Omit<Position, "time">;
  /** See `Generation.markerTime`. */
  readonly markerTime: number;
  readonly isUploadingSeal: boolean;
  isConnectedTo(id: MemberId): boolean;
  hasPersistedRemovalOf(id: MemberId): boolean;
}

/** What the shell sees now. */
export interface Input {
  readonly now: number;
  /** Unix time in milliseconds. */
  readonly wallNow: number;
  /** Those of all linked replicas. */
  readonly reports: readonly Report[];
  /** The instances among them that this replica has dialled. */
  readonly found: ReadonlySet<string>;
  /** The dialled addresses that have responded or failed once. */
  readonly tried: ReadonlySet<string>;
  /** Why there is no link to one of them, although it responds. */
  readonly problem: string | undefined;
  readonly discovery: LastCall<readonly string[]> | undefined;
  readonly target: LastCall<Contents> | undefined;
  /** The founding in flight. */
  readonly founding: Founding | undefined;
  /** Why the last founding has failed, until it is time to try again. */
  readonly foundingFailure: string | undefined;
  readonly member: RunningMember | undefined;
  /** The directory is empty, and the shell waits for a task. */
  readonly isIdle: boolean;
}

/** What the shell does with an empty directory. */
export type Task =
  | { readonly kind: "adopt"; readonly cluster: ClusterIdentity }
  | { readonly kind: "bootstrap"; readonly id: ClusterId }
  | { readonly kind: "join"; readonly id: MemberId; readonly clusterId: ClusterId; readonly members: readonly Member[] }
  /** Move the member of `founded` into place. */
  | { readonly kind: "install" }
  | { readonly kind: "stop" };

export interface Output {
  readonly task: Task | undefined;
  /** Close the member. `isOverdue`: the cluster still needs it. */
  readonly closeMember: { readonly transferLeadership: boolean; readonly isOverdue: boolean } | undefined;
  /** Keep a link to each of these addresses. */
  readonly targets: ReadonlySet<string>;
  /** Call discovery, unless its last call has ended within this time. */
  readonly discoveryIntervalMs: number | undefined;
  /** The same for the backup target. `lists`: its backups are needed too. */
  readonly targetCall: { readonly lists: boolean; readonly intervalMs: number } | undefined;
  /** Found this generation. */
  readonly founding: Founding | undefined;
  /** Give the founding in flight up, for this reason. */
  readonly objectionToFounding: string | undefined;
  readonly report: Report;
  /** The newest plan of a leader. */
  readonly plan: Plan | undefined;
  /** The calls of this process should use its member. */
  readonly usesMember: boolean;
  /** A new cluster serves no clients yet. */
  readonly holdsClients: boolean;
}

/** The input, and the cluster as its reports show it. */
interface Situation extends Input {
  /** The other replicas of this cluster. */
  readonly peers: readonly Report[];
  readonly view: ClusterView | undefined;
  readonly plan: Plan | undefined;
  /** The views of the running members, including this one. */
  readonly views: readonly ClusterView[];
  /** The generation is sealed or superseded, so it serves nobody. */
  readonly isOver: boolean;
  /** The newest later generation that a linked replica belongs to. */
  readonly successor: ClusterIdentity | undefined;
}

/** For this long, a new cluster grows without stabilization. One from a list serves no clients until it has grown. */
const FORMING_MS = 10_000;
/** Milliseconds between two calls of discovery, while its result is needed. */
const SEARCH_INTERVAL_MS = 1_000;
/** The same for a leader that looks for a second cluster. */
const RECHECK_INTERVAL_MS = 10_000;
/** The same for a leader that looks for a later generation in the backup target. */
const GENERATION_INTERVAL_MS = 5_000;
/** A recovery replaces a cluster. So a replica suggests one only after it has searched for a leader for this long. */
const ADVISE_AFTER_MS = 10_000;

/** The state of a replica that knows no cluster. */
export function waitingState(name: string, id: MemberId, reason: string): ReplicaState {
  return {
    ...{ name, id, role: "waiting", isReady: false, reason, clusterId: undefined, leader: undefined },
    ...{ members: [], voterUrls: [], peerUrl: undefined, clientUrl: undefined, autopilot: undefined },
  };
}

export function firstMemory(
  name: string,
  hasData: boolean,
  known: Pick<Memory, "id" | "cluster" | "startedAt">,
): Memory {
  return {
    ...{ ...known, data: hasData ? "unopened" : "none", addresses: new Map(), staying: new Set() },
    ...{ formingSince: undefined, hasSettled: false, state: waitingState(name, known.id, "starting") },
  };
}

export class Life {
  readonly memory: Memory;
  /** The fatal error. The first one counts. */
  failure: StoreError | undefined;
  /** The generation that this replica has won, until its member is in place. */
  founded: ClusterIdentity | undefined;
  /** A later generation is known, so the member must not serve. */
  isSuperseded = false;
  readonly #o: LifeOptions;
  /** Set once the replica wants to give its vote away. With `stops`, it also stops then. */
  #exit:
    | (CloseOptions & { readonly stops: boolean; readonly timeoutMs: number; readonly deadline: number })
    | undefined;
  #targets: ReadonlySet<string> = new Set();
  #holdsClients = false;
  /** Why the replica has not joined or bootstrapped a cluster. */
  #waitReason = "starting";
  #earlierObjection: string | undefined;
  #leaderlessSince: number | undefined;
  /** When the member last had a leader, as Unix time in milliseconds. 0 if it has had none in this process. */
  #currentAt = 0;
  /** As of the last update. */
  #situation: Situation | undefined;

  constructor(options: LifeOptions, memory: Memory) {
    this.#o = options;
    this.memory = memory;
  }

  get hasData(): boolean {
    return this.memory.data !== "none";
  }

  get isClosing(): boolean {
    return this.#exit?.stops === true;
  }

  get #isRemoved(): boolean {
    return this.memory.data === "removed" || this.memory.data === "obsolete";
  }

  /** The arguments of `Executor.run`. */
  leadership(reports: readonly Report[]): [policy: Policy, replicas: readonly Report[], transfers: boolean] {
    const { policy } = this.#o;
    return [
      this.memory.formingSince === undefined ? policy : { ...policy, stabilizationMs: 0 },
      [this.#ownReport, ...this.#peersAmong(reports)],
      this.#exit !== undefined && this.#exit.transferLeadership !== false,
    ];
  }

  /**
   * The replica gives its vote away, and never takes one again. With `stops`, it stops when the cluster does not need it
   * any more. Returns for how many milliseconds it waits for that.
   */
  exit(options: CloseOptions, stops: boolean, now: number, givenMs?: number): number {
    // No replica has to take over from a member that was removed before.
    const timeoutMs = givenMs ?? this.#exit?.timeoutMs ?? (this.#isRemoved ? 0 : this.#o.closeTimeoutMs);
    this.#exit = { ...options, stops, timeoutMs, deadline: now + timeoutMs };
    return timeoutMs;
  }

  /** The replica is about to create the first member of a cluster. A cluster grows from it by ordinary steps. */
  bootstrap(id: ClusterId, now: number): Task {
    this.memory.data = "unopened";
    this.memory.formingSince = now;
    return { kind: "bootstrap", id };
  }

  /** For the bootstrap command: why the replica must not obey it. Undefined while the replica does not know yet. */
  objectionToCommand(input: Input): { readonly objection: string | undefined } | undefined {
    const { name, policy } = this.#o;
    const { reports, target, founding } = input;
    const known = objectionTo([this.#ownReport, ...reports]);
    if (known !== undefined) return { objection: known };
    if (founding !== undefined) return { objection: `${name} is bootstrapping one` };
    if (target?.hasEnded === false) return undefined;
    const byTarget = target && this.#objectionOfTarget(target);
    if (byTarget !== undefined) return { objection: byTarget };
    if (!this.#hasSearched(input)) return undefined;
    if (!mayVote(policy, name)) return { objection: `${name} is not in the list of peers` };
    return { objection: undefined };
  }

  /** Why no empty cluster may begin with this target. */
  #objectionOfTarget({ value, failure }: LastCall<Contents>, advises: boolean = true): string | undefined {
    if (failure !== undefined || value === undefined) return waitingForTarget(failure);
    if (isUnused(value)) return undefined;
    const text = "the backup target belongs to a cluster that has not stopped cleanly, or still runs";
    return advises ? `${text}. If its voters are lost, ${this.#o.recovery}` : text;
  }

  /** For `recover`: why the replica must not obey it, or else what is left of the cluster. Call it right after `update`. */
  remains(contents: Contents | undefined): Remains | string {
    const situation = this.#situation!;
    const { reports, discovery, founding, member } = situation;
    const { cluster } = this.memory;
    // Backups that were copied to a new target have no marker.
    const copied = contents?.backups.length ? this.#o.candidate : undefined;
    const id = cluster?.id ?? contents?.marker?.id ?? copied;
    if (founding !== undefined || this.founded !== undefined) return `${this.#o.name} is founding the next generation`;
    if (this.hasData && member === undefined) return `${this.#o.name} is opening its data`;
    if (discovery?.value === undefined && discovery?.failure !== undefined) return searchFailure(situation)!;
    if (!this.#hasSearched(situation)) return "not all replicas have been asked yet";
    if (id === undefined) return "no replica has data, and there is no backup";
    if ((contents?.marker?.id ?? id) !== id) return "the backup target belongs to another cluster";
    const related = reports.filter(
      (report) =>
        report.cluster === undefined ||
        (cluster === undefined
          ? report.cluster.id === id
          : isSameCluster(report.cluster, cluster) || supersedes(cluster, report.cluster)),
    );
    const busy = related.find(({ isFounding, hasData, id }) => isFounding || (hasData && id === undefined));
    if (busy !== undefined)
      return `${busy.name} is ${busy.isFounding ? "founding the next generation" : "opening its data"}`;
    const objection =
      objectionToRecovery(situation) ??
      (cluster === undefined ? objectionTo(related.filter(({ view }) => view)) : undefined);
    if (objection !== undefined) return objection;
    const clusters = [cluster, ...related.map((report) => report.cluster)].flatMap((each) => each ?? []);
    return {
      ...{
        id,
        contents,
        survivors: [this.#ownSource(situation), ...related.map(sourceOf)].flatMap((each) => each ?? []),
      },
      generation: Math.max(0, ...clusters.map((each) => each.generation)),
      revision: Math.max(0, ...clusters.map((each) => each.recoveryRevision)),
    };
  }

  /** The member of `founded` is in place. */
  installed(now: number): void {
    this.#enter(this.founded!);
    this.founded = undefined;
    this.memory.data = "unopened";
    this.memory.formingSince = now;
  }

  #enter(cluster: ClusterIdentity): void {
    const { memory } = this;
    const state = { ...memory.state, members: [], autopilot: undefined };
    Object.assign(memory, { cluster, state, hasSettled: false, formingSince: undefined });
    this.isSuperseded = false;
  }

  memberStopped(error: StoreError | undefined): void {
    const { memory } = this;
    if (memory.cluster !== undefined && error?.code === "MEMBER_REMOVED") memory.data = "obsolete";
    if (memory.data !== "obsolete") this.failure ??= error;
  }

  /** The obsolete data has been moved aside. */
  retired(): void {
    this.memory.id = this.#o.drawId();
    this.memory.data = "none";
  }

  update(input: Input): Output {
    const { memory } = this;
    const { member, reports } = input;
    if (member !== undefined) {
      if (member.leader !== undefined && !member.position.isSealed && !this.isSuperseded)
        this.#currentAt = input.wallNow;
      memory.id = member.id;
      if (memory.data === "unopened") memory.data = "member";
      memory.cluster = member.cluster ?? memory.cluster;
    }
    const peers = this.#peersAmong(reports);
    const successor = this.#noticeSuccessor(input);
    const own = this.#ownView(input, peers);
    const views = [own, ...peers.map((peer) => peer.view)].filter((each) => each !== undefined);
    const view = newestView(views);
    const plan = view?.plan;
    const isOver = this.isSuperseded || views.some(({ position }) => position?.isSealed);
    const situation = (this.#situation = { ...input, peers, view, plan, views, isOver, successor });
    this.#leaderlessSince = view?.leader === undefined || isOver ? (this.#leaderlessSince ?? input.now) : undefined;
    if (plan?.isForming === true || this.#isGathering) this.#holdsClients = true;
    else if (plan !== undefined || view?.leader === undefined) this.#holdsClients = false;

    const discoveryIntervalMs = this.#search(situation);
    if (member !== undefined) this.#noticeRemoval(peers);
    const closeMember = member && this.#closeMember(situation);
    const task = input.isIdle && input.founding === undefined ? this.#nextTask(situation) : undefined;
    const founding = task === undefined ? this.#nextFounding(situation) : undefined;
    const isEmpty = !this.hasData && memory.cluster === undefined && !this.isClosing;
    const report = {
      ...this.#ownReport,
      confirms: isEmpty ? confirmedBy(this.#asEmpty(input), reports) : undefined,
      memberUrls: peers.filter((peer) => peer.view !== undefined).map(({ peerUrl }) => peerUrl),
      view: own,
      isFounding: (founding ?? input.founding ?? this.founded) !== undefined,
    };
    const usesMember = this.#updateState({ ...situation, founding: founding ?? input.founding });
    const holdsClients = this.#holdsClients;
    return {
      task,
      closeMember,
      targets: this.#targets,
      discoveryIntervalMs,
      targetCall: this.#targetCall(situation),
      founding,
      objectionToFounding: input.founding && this.#objectionToFounding(situation),
      report,
      plan,
      usesMember,
      holdsClients,
    };
  }

  /** Returns the newest later generation among the linked replicas. */
  #noticeSuccessor({ reports, target, member, founding }: Input): ClusterIdentity | undefined {
    const { memory } = this;
    const later = reports.flatMap(({ cluster }) => (supersedes(cluster, memory.cluster) ? [cluster!] : []));
    const [successor] = later.sort((a, b) => b.generation - a.generation);
    const known = { cluster: memory.cluster, contents: target?.value };
    this.isSuperseded ||= successor !== undefined || this.founded !== undefined || isSuperseded(known);
    const isReplaced =
      this.founded !== undefined || (founding === undefined && (successor !== undefined || hasLaterBackup(known)));
    if (member !== undefined && isReplaced) memory.data = "obsolete";
    return successor;
  }

  #targetCall({ target, view, plan, isOver }: Situation): Output["targetCall"] {
    if (target === undefined) return undefined;
    if (plan === undefined || isOver) return { lists: true, intervalMs: SEARCH_INTERVAL_MS };
    // A superseded leader has no plan, so the others then look too.
    return view?.leader === this.memory.id ? { lists: false, intervalMs: GENERATION_INTERVAL_MS } : undefined;
  }

  #ownSource({ member, views, peers }: Situation): Source | undefined {
    const own = views.find((view) => !peers.some((peer) => peer.view === view));
    return member?.phase === "running" && this.memory.data !== "obsolete"
      ? sourceOf({ ...this.#ownReport, view: own })
      : undefined;
  }

  /** The generation that this replica should found now, without an operator. */
  #nextFounding(situation: Situation): Founding | undefined {
    const { memory } = this;
    const { name, policy, founderId, candidate } = this.#o;
    const { target, member, isIdle, founding, foundingFailure } = situation;
    if (target?.value === undefined || (target.failure ?? founding ?? foundingFailure ?? this.founded) !== undefined)
      return undefined;
    if (!(isIdle || (member?.phase === "running" && memory.data !== "obsolete")) || !mayVote(policy, name))
      return undefined;
    if (this.#exit !== undefined || this.#objectionToFounding(situation) !== undefined) return undefined;
    const known: Knowledge = {
      cluster: memory.cluster,
      own: this.#ownSource(situation),
      markerTime: member?.markerTime,
      founderId,
      contents: target.value,
    };
    if (memory.cluster !== undefined) return successorOf(known);
    if (this.hasData) return undefined;
    const linked = linkedPeers(situation);
    if (isUnused(target.value)) {
      const { kind } = startupStep(this.#asEmpty(situation), linked);
      return kind === "bootstrap" ? { id: candidate, generation: 1, source: undefined } : undefined;
    }
    const isForeign = ({ cluster }: Peer): boolean => cluster !== undefined && cluster.id !== target.value!.marker?.id;
    return this.#hasSearched(situation) && !linked.some(isForeign) ? successorOf(known) : undefined;
  }

  #objectionToFounding(situation: Situation): string | undefined {
    const { founding, reports, successor } = situation;
    if (this.isClosing || this.failure !== undefined) return `${this.#o.name} is closing`;
    const isFirst = ({ cluster }: Report): boolean =>
      cluster?.id === founding?.id && cluster?.generation === founding?.generation;
    if (successor !== undefined || (founding !== undefined && reports.some(isFirst)))
      return "another replica has founded the generation";
    return founding?.recovery === undefined ? undefined : objectionToRecovery(situation);
  }

  #peersAmong(reports: readonly Report[]): readonly Report[] {
    return reports.filter(({ cluster }) => isSameCluster(cluster, this.memory.cluster));
  }

  /** Whether a new cluster waits for its voters. With a list they are all there, so no write needs to have one copy. */
  get #isGathering(): boolean {
    const { list, policy } = this.#o;
    return this.memory.formingSince !== undefined && Math.min(policy.voters, list?.names.length ?? 0) >= 3;
  }

  /** Undefined until the member has the state of the cluster. */
  #ownView({ now, member, reports }: Input, peers: readonly Report[]): ClusterView | undefined {
    if (member?.cluster === undefined || member.phase === "stopped") return undefined;
    const { memory } = this;
    const { term, leader, members, conf, plan, position } = member;
    const hasStopped = leader === undefined || position.isSealed || this.isSuperseded;
    if (memory.formingSince !== undefined) {
      const most = Math.min(this.#o.policy.voters, this.#o.list?.names.length ?? Infinity);
      const hasGrown = !isJoint(conf) && conf.voters.length >= most - 1 + (most % 2);
      if (hasGrown || now - memory.formingSince >= FORMING_MS) memory.formingSince = undefined;
    }
    const otherClusters = reports.flatMap(({ view, cluster, name }) =>
      view === undefined || cluster === undefined || isSameCluster(cluster, memory.cluster)
        ? []
        : [{ name, clusterId: cluster.id }],
    );
    const isRemoved = (id: MemberId): boolean => member.hasPersistedRemovalOf(id) && !isMember(conf, id);
    return {
      ...{ term, leader, members },
      removed: peers.flatMap(({ id }) => id ?? []).filter(isRemoved),
      plan: plan && { ...plan, isForming: this.#isGathering, status: { ...plan.status, otherClusters } },
      votersOutgoing: isJoint(conf) ? conf.votersOutgoing : undefined,
      position: hasStopped ? { ...position, time: Math.round(this.#currentAt) } : undefined,
    };
  }

  /** The part of the report that depends on no other replica. */
  get #ownReport(): Report {
    const { instance, name, peerUrl = "", list, clusterToken, zone } = this.#o;
    const { id, data, cluster, startedAt } = this.memory;
    const shutdown: Shutdown = this.#exit === undefined ? "no" : this.#exit.leave ? "leaving" : "closing";
    return {
      ...{
        instance,
        name,
        peerUrl,
        clusterToken,
        zone,
        startedAt,
        shutdown,
        cluster,
        list: list?.list,
        memberUrls: [],
      },
      ...{ id: data === "unopened" ? undefined : id, hasData: this.hasData, isDrained: this.isClosing },
    };
  }

  #asEmpty(input: Input): EmptyReplica {
    const { instance, name, command, recovery, list, peerUrl, bootstrapsByTarget } = this.#o;
    const other: Authority = { kind: peerUrl === undefined ? "alone" : bootstrapsByTarget ? "target" : "manual" };
    const obstacle = searchFailure(input) ?? (this.#hasSearched(input) ? undefined : "looking for the other replicas");
    return {
      ...{ instance, name, command, recovery, authority: list ?? other, obstacle },
      ...{ earlierObjection: this.#earlierObjection, isSearchOver: this.#isSearchOver(input) },
    };
  }

  #isSearchOver(input: Input): boolean {
    const hasWaited = input.now - (this.#leaderlessSince ?? input.now) >= ADVISE_AFTER_MS;
    return hasWaited && this.#hasSearched(input) && searchFailure(input) === undefined;
  }

  /**
   * Keeps links to all members. Without a leader, and as the leader, also to all that discovery finds. Returns the
   * interval of discovery.
   */
  #search({ peers, view, member, reports, found, discovery, ...situation }: Situation): number | undefined {
    const { memory } = this;
    const plan = situation.isOver ? undefined : situation.plan;
    const { peerUrl: ownUrl, seeds } = this.#o;
    if (ownUrl === undefined) return undefined;
    const members = view?.members ?? member?.members ?? memory.state.members;
    memory.addresses = new Map(
      members.flatMap(({ id }) => {
        const url = peers.find((peer) => peer.id === id)?.peerUrl ?? memory.addresses.get(id);
        return url === undefined ? [] : [[id, url]];
      }),
    );
    const stays = (id: MemberId): boolean => {
      const report = peers.find((peer) => peer.id === id);
      return report === undefined ? memory.staying.has(id) : report.shutdown === "no";
    };
    memory.staying = new Set(members.map(({ id }) => id).filter(stays));
    const urls = members.flatMap((each) => (each.id === memory.id ? [] : this.#urlsOf(each)));
    const isLeader = member !== undefined && view?.leader === member.id && !situation.isOver;
    if (plan === undefined || isLeader) urls.push(...seeds, ...(discovery?.value ?? []));
    const informants = memory.cluster === undefined ? reports.filter(({ instance }) => found.has(instance)) : peers;
    if (plan === undefined) urls.push(...informants.flatMap(({ memberUrls }) => memberUrls));
    this.#targets = new Set(urls.filter((url) => !isSameAddress(url, ownUrl)));
    if (isLeader) return RECHECK_INTERVAL_MS;
    return plan === undefined ? SEARCH_INTERVAL_MS : undefined;
  }

  #urlsOf({ id, peerUrls }: Member): readonly string[] {
    const reported = this.memory.addresses.get(id);
    return reported === undefined ? peerUrls : [reported];
  }

  #hasSearched({ discovery, tried }: Input): boolean {
    const { peerUrl = "", seeds } = this.#o;
    // The targets may be older than the last result of discovery.
    const urls = [...this.#targets, ...seeds, ...(discovery?.value ?? [])];
    return discovery?.hasEnded !== false && urls.every((url) => tried.has(url) || isSameAddress(url, peerUrl));
  }

  #nextTask(situation: Situation): Task | undefined {
    const { memory } = this;
    const { peers, now, target, successor } = situation;
    if (this.founded !== undefined) return { kind: "install" };
    if (this.isClosing || this.failure !== undefined) return { kind: "stop" };
    if (successor !== undefined) {
      this.#enter(successor);
      return { kind: "adopt", cluster: successor };
    }
    if (memory.cluster === undefined) {
      const linked = linkedPeers(situation);
      this.#earlierObjection =
        objectionTo(linked.filter(({ cluster }) => cluster !== undefined)) ?? this.#earlierObjection;
      const step = startupStep(this.#asEmpty(situation), linked);
      if (step.kind === "adopt") {
        memory.cluster = step.cluster;
        return step;
      }
      // With a target, the first generation is founded like any other.
      if (step.kind === "bootstrap" && target === undefined) return this.bootstrap(this.#o.candidate, now);
      const byTarget = target && this.#objectionOfTarget(target, this.#isSearchOver(situation));
      this.#waitReason = byTarget ?? (step.kind === "wait" ? step.reason : "starting");
      return undefined;
    }
    if (situation.isOver) return undefined;
    if (peers.some(({ view }) => view?.removed.includes(memory.id))) memory.id = this.#o.drawId();
    const { members } = peers.find(({ view }) => view?.members.some(({ id }) => id === memory.id))?.view ?? {};
    if (members === undefined) return undefined;
    memory.data = "member";
    return { kind: "join", id: memory.id, clusterId: memory.cluster.peerId, members };
  }

  #noticeRemoval(peers: readonly Report[]): void {
    const { memory } = this;
    const reporters = peers.filter((peer) => peer.view?.removed.includes(memory.id));
    const ids = new Set(reporters.flatMap(({ id }) => id ?? []));
    if (reporters.length > 0 && memory.data === "member") memory.data = "removed";
    // The voters that the member knows may all have been replaced, so use those that the reporters know.
    if (reporters.some(({ view }) => isRemovalDurable(votersOf(view!), ids))) memory.data = "obsolete";
  }

  #closeMember(situation: Situation): Output["closeMember"] {
    if (this.failure !== undefined) return { transferLeadership: false, isOverdue: false };
    // A founding ends soon, and its claim may have won.
    if (this.#exit?.stops !== true || situation.founding !== undefined) return undefined;
    const { deadline, timeoutMs, transferLeadership = true } = this.#exit;
    const isFree = this.#isFree(situation);
    if (!isFree && situation.now < deadline) return undefined;
    // The executor has already tried to transfer the leadership, unless there was no time.
    return { transferLeadership: transferLeadership && timeoutMs === 0, isOverdue: !isFree && timeoutMs > 0 };
  }

  /** Whether a replica that wants to exit gains nothing by waiting. */
  #isFree(situation: Situation): boolean {
    const { id, data, staying } = this.memory;
    const { member, peers, view, plan } = situation;
    if (data === "none" || data === "obsolete") return true;
    if (member?.isUploadingSeal === true) return false;
    if (this.isSuperseded) return true;
    // A release after `handover()` was decided without knowing that this replica leaves.
    if (plan?.released.includes(id) && (!this.#exit?.leave || plan.leaving.includes(id))) return true;
    if (member === undefined || view?.leader !== undefined) return false;
    if (quorumLoss(view ?? member, situation) === undefined) return false;
    if (this.#o.list !== undefined || member.cluster === undefined) return true;
    // The quorum may come back, and need this vote to go on with the replicas that stay.
    return this.#hasSearched(situation) && staying.size === 0 && peers.every(({ shutdown }) => shutdown !== "no");
  }

  /** Returns whether the calls of this process should use its member. */
  #updateState(situation: Situation): boolean {
    const { memory } = this;
    const { id, state: before } = memory;
    const { peers, view, plan } = situation;
    const member = this.#isRemoved ? undefined : situation.member;
    const running = member?.phase === "running" ? member : undefined;
    const members = view?.members ?? before.members;
    const votes = member !== undefined && isVoter(member.conf, id);
    let role: Role = memory.cluster === undefined ? "waiting" : "spare";
    // A member that stops keeps its role, because it keeps its data.
    if (this.hasData && !this.#isRemoved) {
      if (votes || before.role === "voter") role = "voter";
      else role = before.role === "standby" || (member?.cluster && plan?.settled.includes(id)) ? "standby" : "joining";
    }
    const voters = members
      .filter((each) => !each.isLearner && each.id !== id)
      .sort((a, b) => Number(b.id === view?.leader) - Number(a.id === view?.leader));
    const staying = voters.filter(
      ({ id }) => peers.some((peer) => peer.id === id && peer.shutdown === "no") && !plan?.stalled.includes(id),
    );
    const usable = this.#holdsClients ? [] : staying.length > 0 ? staying : voters;

    memory.hasSettled ||= votes || plan?.settled.includes(id) === true;
    const reason = this.#whyNotReady(situation, votes ? member.leader : view?.leader);
    memory.state = {
      ...{ name: this.#o.name, id, role, isReady: reason === undefined, reason, members },
      ...{
        clusterId: memory.cluster?.id,
        leader: view?.leader,
        voterUrls: usable.flatMap((each) => this.#urlsOf(each)),
      },
      ...{ peerUrl: this.#o.peerUrl, clientUrl: running?.clientUrl, localUrl: running?.localUrl },
      autopilot: plan?.status ?? lastStatus(before.autopilot, situation),
      recoveryRevision: memory.cluster?.recoveryRevision,
      // Before a seal, there is nobody to hand over to. The application should drain its requests now.
      isHandedOver:
        this.#exit !== undefined &&
        (this.#isFree(situation) || plan?.isSealing === true || situation.now >= this.#exit.deadline),
      isBlocked: isBlocked(situation, this.hasData) && this.founded === undefined,
    };
    const prefersOthers = (this.#exit !== undefined || this.#isStalled(situation)) && staying.length > 0;
    return running?.cluster !== undefined && !this.#holdsClients && !prefersOthers && !situation.isOver;
  }

  #isStalled({ plan }: Situation): boolean {
    return plan?.stalled.includes(this.memory.id) === true;
  }

  #whyNotReady(situation: Situation, leader: MemberId | undefined): string | undefined {
    const { cluster, hasSettled } = this.memory;
    const { view, member, reports, discovery, founding, foundingFailure, target } = situation;
    if (this.isClosing) return "closing";
    const next = founding ?? this.founded;
    if (next !== undefined)
      return next.generation === 1 ? "bootstrapping the cluster" : `founding generation ${next.generation}`;
    const advice = this.#isSearchOver(situation) ? `. If their data is lost, ${this.#o.recovery}` : "";
    if (foundingFailure !== undefined && (leader === undefined || situation.isOver)) return foundingFailure;
    if (this.isSuperseded) return `a later generation has replaced this one, and none of its members responds${advice}`;
    if (situation.isOver) {
      if (target === undefined) return `the data is sealed: set the option backup again, or ${this.#o.recovery}`;
      const owner = target.value?.marker?.id;
      if (owner !== undefined && owner !== cluster?.id)
        return `the data is sealed, and the backup target belongs to cluster ${formatId(owner)}: give each cluster its own target`;
      if (target.value !== undefined && isSealedElsewhere(member?.markerTime ?? 0, target.value.marker))
        return `the data was sealed with another backup target. Give all replicas that one, or ${this.#o.recovery}`;
      return `the data is sealed: ${target.failure ? waitingForTarget(target.failure) : "waiting for the next generation"}`;
    }
    if (leader !== undefined) {
      if (this.#isStalled(situation)) return "this voter does not keep up with the log: its disk may hang";
      if (this.#holdsClients) return "the new cluster is adding its voters";
      return hasSettled ? undefined : "joining the cluster";
    }
    if (this.hasData && member === undefined) return "opening the data directory";
    const problem =
      searchFailure(situation) ?? (discovery?.value?.length === 0 ? "discovery returns no address" : undefined);
    const detail = problem === undefined ? "" : ` (${problem})`;
    if (cluster === undefined) {
      if (this.hasData) return `there is no leader${detail}`;
      return this.#waitReason === problem ? problem : this.#waitReason + detail;
    }
    if (view === undefined) {
      const other = reports.find((peer) => peer.view !== undefined)?.cluster;
      // The situation is older than the cluster that this replica has just adopted.
      if (isSameCluster(other, cluster)) return "joining the cluster";
      const text = `no member of cluster ${formatId(cluster.id)} responds${detail}`;
      if (other === undefined) return text + advice;
      return `${text}. To join cluster ${formatId(other.id)} instead, start this replica with an empty directory`;
    }
    const lost = quorumLoss(view, situation);
    return lost === undefined ? "there is no leader" : lost + detail + advice;
  }
}

/** The view of the highest term counts. Within a term, the leader's is the newest. */
function newestView(views: readonly ClusterView[]): ClusterView | undefined {
  const rank = ({ leader, plan }: ClusterView): number => (plan !== undefined ? 2 : Number(leader !== undefined));
  return views.toSorted((a, b) => b.term - a.term || rank(b) - rank(a))[0];
}

function votersOf({ members }: ClusterView): readonly MemberId[] {
  return members.flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
}

function quorumLoss(configuration: Configuration, { member, peers }: Situation): string | undefined {
  const isUp = (id: MemberId): boolean =>
    id === member?.id || member?.isConnectedTo(id) === true || peers.some((peer) => peer.id === id);
  return lostQuorum(configuration, isUp)?.text;
}

/** A leader counts even if this replica cannot reach its followers, because it steps down without a quorum. */
function objectionToRecovery(situation: Situation): string | undefined {
  const { views, isOver, successor } = situation;
  if (successor !== undefined) return `generation ${successor.generation} exists already`;
  const serves = (view: ClusterView): boolean => view.leader !== undefined || quorumLoss(view, situation) === undefined;
  return !isOver && views.some(serves) ? "the cluster has a quorum" : undefined;
}

function sourceOf({ name, instance, peerUrl, view }: Report): Source | undefined {
  return view?.position && { position: view.position, replica: { name, instance, peerUrl } };
}

function waitingForTarget(failure: string | undefined): string {
  return `waiting for the backup target${failure === undefined ? "" : ` (${failure.replace(/^quorate: /, "")})`}`;
}

function isBlocked({ target, founding, isOver, isIdle }: Situation, hasData: boolean): boolean {
  return target?.hasEnded === true && founding === undefined && (isOver || (isIdle && !hasData));
}

/** The reports, for a replica that knows no cluster. */
function linkedPeers({ reports, found }: Input): readonly Peer[] {
  return reports.map((report) => ({ ...report, hasOnlyDialledIn: !found.has(report.instance) }));
}

/** Without a quorum, no leader can report that the tolerance is gone. */
function lastStatus(status: ReplicaState["autopilot"], situation: Situation): ReplicaState["autopilot"] {
  const { view } = situation;
  if (status === undefined || (view !== undefined && quorumLoss(view, situation) === undefined)) return status;
  return { ...status, failureTolerance: 0, zoneFailureTolerance: status.zoneFailureTolerance && 0 };
}

function searchFailure({ problem, discovery }: Input): string | undefined {
  return problem ?? (discovery?.failure === undefined ? undefined : `discovery has failed: ${discovery.failure}`);
}
