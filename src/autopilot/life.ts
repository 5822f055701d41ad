/**
 * The life of a replica with the autopilot, as a pure state machine (docs/internals/decisions/0047). The shell
 * (autopilot.ts) calls `update` after every change, and does what the result says.
 *
 *     waiting --finds a cluster--> spare --is added--> joining --catches up--> standby --is promoted--> voter
 *        |                           ^                    |                       |                     | ^
 *        |                           +--------------- is removed, and moves its data aside -------------+ |
 *        +-------------------------------------- bootstraps the cluster ----------------------------------+
 */
import { StoreError } from "../base/errors.ts";
import { type ClusterId, formatId, type MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import { isJoint, isMember, isVoter } from "../raft/membership.ts";
import type { ConfState } from "../raft/membership-types.ts";
import { isRemovalDurable } from "../replica/removal.ts";
import { type Configuration, lostQuorum } from "../server/services/quorum-loss.ts";
import { isSameAddress } from "../transport/address.ts";
import { mayVote, type Policy, type Shutdown } from "./decide.ts";
import type { CloseOptions, ReplicaState } from "./local-replica.ts";
import { type ClusterIdentity, type ClusterView, isSameCluster, type Plan, type Report } from "./report.ts";
import {
  type Authority,
  confirmedBy,
  type EmptyReplica,
  idToStore,
  objectionTo,
  type Peer,
  startupStep,
} from "./startup.ts";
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
  readonly policy: Policy;
  readonly closeTimeoutMs: number;
  readonly drawId: () => MemberId;
}

/** What a replica remembers. It is plain data, so that the replica can move to another thread. */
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

/** The last call of discovery or of the bootstrap hook. */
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
  isConnectedTo(id: MemberId): boolean;
  hasPersistedRemovalOf(id: MemberId): boolean;
}

/** What the shell sees now. */
export interface Input {
  readonly now: number;
  /** Those of all linked replicas. */
  readonly reports: readonly Report[];
  /** The instances among them that this replica has dialled. */
  readonly found: ReadonlySet<string>;
  /** The dialled addresses that have responded or failed once. */
  readonly tried: ReadonlySet<string>;
  /** Why there is no link to one of them, although it responds. */
  readonly problem: string | undefined;
  readonly discovery: LastCall<readonly string[]> | undefined;
  readonly hook: LastCall<ClusterId> | undefined;
  readonly member: RunningMember | undefined;
  /** The directory is empty, and the shell waits for a task. */
  readonly isIdle: boolean;
}

/** What the shell does with an empty directory. */
export type Task =
  | { readonly kind: "adopt"; readonly cluster: ClusterIdentity }
  | { readonly kind: "bootstrap"; readonly id: ClusterId }
  | { readonly kind: "join"; readonly id: MemberId; readonly clusterId: ClusterId; readonly members: readonly Member[] }
  | { readonly kind: "stop" };

export interface Output {
  readonly task: Task | undefined;
  /** Close the member. `isOverdue`: the cluster still needs it. */
  readonly closeMember: { readonly transferLeadership: boolean; readonly isOverdue: boolean } | undefined;
  /** Keep a link to each of these addresses. */
  readonly targets: ReadonlySet<string>;
  /** Call discovery, unless its last call has ended within this time. */
  readonly discoveryIntervalMs: number | undefined;
  /** The same for the bootstrap hook. */
  readonly hookCall: { readonly id: ClusterId; readonly intervalMs: number } | undefined;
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
}

/** For this long, a new cluster grows without stabilization. One from a list serves no clients until it has grown. */
const FORMING_MS = 10_000;
/** Milliseconds between two calls of discovery or the hook, while their result is needed. */
const SEARCH_INTERVAL_MS = 1_000;
/** The same for a leader that looks for a second cluster, and for a hook that has stored another replica's id. */
const RECHECK_INTERVAL_MS = 10_000;
/** A restore replaces a cluster. So a replica suggests one only after it has searched for a leader for this long. */
const ADVISE_AFTER_MS = 10_000;
const LOST_QUORUM_HINT =
  ". If their data is lost, restore a backup (docs/operations/backup-and-restore.md). The autopilot never continues without a quorum";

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

  /** Each thread has its own clock, so the times in `memory` begin again at `now`. */
  constructor(options: LifeOptions, memory: Memory, now: number) {
    this.#o = options;
    this.memory = { ...memory, formingSince: memory.formingSince === undefined ? undefined : now };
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
    const { reports, hook } = input;
    const known = objectionTo([this.#ownReport, ...reports]);
    // Beside a replica that knows a cluster, the hook may never be called.
    if (known !== undefined) return { objection: known };
    if (!this.#hasSearched(input) || hook?.hasEnded === false) return undefined;
    if (!mayVote(policy, name)) return { objection: `${name} is not in the list of peers` };
    return { objection: hook && hook.value === undefined ? "the bootstrap hook has no result" : undefined };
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

  /** Throws `CLUSTER_MISMATCH`, which is fatal. */
  update(input: Input): Output {
    const { memory } = this;
    const { member, reports } = input;
    if (member !== undefined) {
      memory.id = member.id;
      if (memory.data === "unopened") memory.data = "member";
      memory.cluster = member.cluster ?? memory.cluster;
    }
    const peers = this.#peersAmong(reports);
    const own = this.#ownView(input, peers);
    const view = newestView([own, ...peers.map((peer) => peer.view)]);
    const plan = view?.plan;
    const situation = { ...input, peers, view, plan };
    this.#leaderlessSince = view?.leader === undefined ? (this.#leaderlessSince ?? input.now) : undefined;
    if (plan?.isForming === true || this.#isGathering) this.#holdsClients = true;
    else if (plan !== undefined || view?.leader === undefined) this.#holdsClients = false;

    const discoveryIntervalMs = this.#search(situation);
    const hookCall = this.#hookCall(situation);
    if (member !== undefined) this.#noticeRemoval(peers);
    const closeMember = member && this.#closeMember(situation);
    const task = input.isIdle ? this.#nextTask(situation) : undefined;
    const isEmpty = !this.hasData && memory.cluster === undefined && !this.isClosing;
    const report = {
      ...this.#ownReport,
      confirms: isEmpty ? confirmedBy(this.#asEmpty(input), reports) : undefined,
      memberUrls: peers.filter((peer) => peer.view !== undefined).map(({ peerUrl }) => peerUrl),
      view: own,
    };
    const usesMember = this.#updateState(situation);
    const holdsClients = this.#holdsClients;
    return {
      task,
      closeMember,
      targets: this.#targets,
      discoveryIntervalMs,
      hookCall,
      report,
      plan,
      usesMember,
      holdsClients,
    };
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
    const { term, leader, members, conf, plan } = member;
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
      ...{ id: data === "unopened" ? undefined : id, hasData: this.hasData },
    };
  }

  #asEmpty(input: Input): EmptyReplica {
    const { instance, name, candidate, command, list, peerUrl } = this.#o;
    const { hook } = input;
    const other: Authority =
      hook === undefined
        ? { kind: peerUrl === undefined ? "alone" : "manual" }
        : { kind: "hook", stored: hook.value, failure: hook.failure };
    const obstacle = searchFailure(input) ?? (this.#hasSearched(input) ? undefined : "looking for the other replicas");
    return {
      ...{ instance, name, candidate, command, authority: list ?? other, obstacle },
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
  #search({ peers, view, plan, member, reports, found, discovery }: Situation): number | undefined {
    const { memory } = this;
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
    const isLeader = member !== undefined && view?.leader === member.id;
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

  /** A replica of a cluster stores that cluster's id too, because the cluster may be older than the hook. */
  #hookCall(input: Input): Output["hookCall"] {
    const { hook, member } = input;
    const { cluster } = this.memory;
    if (hook === undefined || this.isClosing || this.failure !== undefined) return undefined;
    if (cluster === undefined) {
      const id = this.hasData ? undefined : idToStore(this.#asEmpty(input), linkedPeers(input));
      if (id === undefined || (id === this.#o.candidate && !this.#hasSearched(input))) return undefined;
      return { id, intervalMs: hook.value === undefined ? SEARCH_INTERVAL_MS : RECHECK_INTERVAL_MS };
    }
    // Until the member has its state, the id may be that of the directory before a restore.
    if (this.hasData && member?.cluster === undefined) return undefined;
    if (hook.value === undefined) return { id: cluster.id, intervalMs: SEARCH_INTERVAL_MS };
    if (hook.value !== cluster.id) {
      const message =
        `quorate: this replica belongs to cluster ${formatId(cluster.id)}, but the bootstrap hook has stored ` +
        `${formatId(hook.value)}. If that cluster is the right one, start this replica with an empty directory. ` +
        "If this one is, for example after a restore, stop the other cluster, and delete the stored id";
      throw new StoreError("CLUSTER_MISMATCH", { message });
    }
    return undefined;
  }

  #nextTask(situation: Situation): Task | undefined {
    const { memory } = this;
    const { peers, now } = situation;
    if (this.isClosing || this.failure !== undefined) return { kind: "stop" };
    if (memory.cluster === undefined) {
      const linked = linkedPeers(situation);
      this.#earlierObjection =
        objectionTo(linked.filter(({ cluster }) => cluster !== undefined)) ?? this.#earlierObjection;
      const step = startupStep(this.#asEmpty(situation), linked);
      if (step.kind === "bootstrap") return this.bootstrap(this.#o.candidate, now);
      if (step.kind === "wait") this.#waitReason = step.reason;
      else memory.cluster = step.cluster;
      return step.kind === "adopt" ? step : undefined;
    }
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
    if (this.#exit?.stops !== true) return undefined;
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
      isHandedOver: this.#exit !== undefined && (this.#isFree(situation) || situation.now >= this.#exit.deadline),
    };
    const prefersOthers = (this.#exit !== undefined || this.#isStalled(situation)) && staying.length > 0;
    return running?.cluster !== undefined && !this.#holdsClients && !prefersOthers;
  }

  #isStalled({ plan }: Situation): boolean {
    return plan?.stalled.includes(this.memory.id) === true;
  }

  #whyNotReady(situation: Situation, leader: MemberId | undefined): string | undefined {
    const { cluster, hasSettled } = this.memory;
    const { view, member, reports, discovery } = situation;
    if (this.isClosing) return "closing";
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
    const advice = this.#isSearchOver(situation) ? LOST_QUORUM_HINT : "";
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
function newestView(views: readonly (ClusterView | undefined)[]): ClusterView | undefined {
  const rank = ({ leader, plan }: ClusterView): number => (plan !== undefined ? 2 : Number(leader !== undefined));
  return views.filter((view) => view !== undefined).sort((a, b) => b.term - a.term || rank(b) - rank(a))[0];
}

function votersOf({ members }: ClusterView): readonly MemberId[] {
  return members.flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
}

function quorumLoss(configuration: Configuration, { member, peers }: Situation): string | undefined {
  const isUp = (id: MemberId): boolean =>
    id === member?.id || member?.isConnectedTo(id) === true || peers.some((peer) => peer.id === id);
  return lostQuorum(configuration, isUp)?.text;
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
