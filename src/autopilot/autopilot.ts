/**
 * The life of a replica with the autopilot (docs/internals/decisions/0047). It holds the data directory and the peer
 * port, and runs a member only while the cluster needs one here:
 *
 *     waiting --finds a cluster--> spare --is added as a learner--> joining --is promoted--> voter
 *        |                           ^                                 |                      | ^
 *        |                           +------ is removed, and moves its data aside ------------+ |
 *        +-------------------------------- bootstraps the cluster ------------------------------+
 *
 * `#update` derives everything from the current reports, and runs after every change. `#run` does the slow work.
 */
import { toHex } from "../base/bytes.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { type ClusterId, clusterId, formatId, type MemberId, memberId, NO_CLUSTER } from "../base/ids.ts";
import { check } from "../base/validate.ts";
import type { RoutedMember } from "../client/router.ts";
import { OwnedClock } from "../platform/clock.ts";
import type { DiskLock } from "../platform/disk.ts";
import type { Logger } from "../platform/log.ts";
import type { Member } from "../protocol/key-value.ts";
import { isJoint, isMember, isVoter } from "../raft/membership.ts";
import { type InitialState, initialStateOf, joinState, randomId } from "../replica/bootstrap.ts";
import { hasPort } from "../replica/membership.ts";
import { createMember } from "../replica/opening.ts";
import { DEFAULT_CLUSTER_TOKEN, type ReplicaWorld, type StaticMember } from "../replica/options.ts";
import { isRemovalDurable } from "../replica/removal.ts";
import { checkedOptions } from "../server/checked-options.ts";
import type { ServerOptions } from "../server/options.ts";
import { Server } from "../server/server.ts";
import { type Configuration, lostQuorum } from "../server/services/quorum-loss.ts";
import { probeDataDir } from "../storage/data-dir.ts";
import { formatAddress, isSameAddress, parseAddress, parseListenAddress } from "../transport/address.ts";
import { mayVote, type Policy, type Shutdown } from "./decide.ts";
import { finishRetiring, readCluster, retireData, withoutLock, writeCluster } from "./directory.ts";
import { Executor } from "./executor.ts";
import { bootstrapHookOf, discoveryOf, type Polled, peerUrlOf } from "./hooks.ts";
import { Links } from "./links.ts";
import { AUTOPILOT_DEFAULTS, AUTOPILOT_OPTIONS, type AutopilotSettings, requireAlone } from "./options.ts";
import { type ClusterIdentity, type ClusterView, isSameCluster, type Report, type Verdict } from "./report.ts";
import { type Authority, confirmedBy, idToStore, type Newcomer, objectionTo, startupStep } from "./startup.ts";
import type { NodeStatus, Role } from "./status.ts";

/** Plain data, so that it can be sent to another thread. */
export interface ReplicaState extends NodeStatus {
  readonly name: string;
  /** The id of its member, or the id under which it would join. */
  readonly id: MemberId;
  readonly clusterId: ClusterId | undefined;
  readonly leader: MemberId | undefined;
  readonly members: readonly Member[];
  /** The peer addresses of the voters that clients should use. The leader comes first. */
  readonly voterUrls: readonly string[];
  readonly peerUrl: string | undefined;
  readonly clientUrl: string | undefined;
  /** See `ServerOptions.localSecret`. */
  readonly localUrl?: string | undefined;
}

export interface AutopilotReplicaOptions extends Omit<ServerOptions, "bootstrap"> {
  readonly peers?: readonly StaticMember[] | undefined;
  readonly clusterToken?: string | undefined;
  readonly autopilot: AutopilotSettings;
  /**
   * Set if members must run in another thread. Called before the first member opens. The replica then closes its peer
   * port, and continues through the returned function. It keeps the lock of the data directory.
   */
  readonly prepareSuccessor?: (() => Promise<TakeOver>) | undefined;
  /** Set in that thread. */
  readonly handover?: Handover | undefined;
}

/** What a replica takes along to another thread, as plain data (docs/internals/decisions/0049). */
export interface Handover {
  readonly state: ReplicaState;
  /** With the real port. */
  readonly listenPeerUrl: string | undefined;
  readonly cluster: ClusterIdentity | undefined;
  readonly addresses: ReadonlyMap<MemberId, string>;
  /** How this process has created the member. A disk in memory cannot move, so the member is created again there. */
  readonly created: Extract<Task, { readonly kind: "create" }> | undefined;
  readonly isForming: boolean;
  readonly hasSettled: boolean;
}

export type TakeOver = (handover: Handover) => Promise<Successor>;

/** The same replica, in another thread. */
export interface Successor {
  readonly state: ReplicaState;
  readonly server: RoutedMember | undefined;
  readonly stopped: Promise<StoreError | undefined>;
  onChange(listener: () => void): () => void;
  close(options: CloseOptions): Promise<void>;
}

export interface CloseOptions {
  readonly transferLeadership?: boolean | undefined;
  readonly leave?: boolean | undefined;
}

type Metrics = Parameters<typeof Server.open>[2];

/** What `#run` does next with an empty directory. */
type Task =
  | { readonly kind: "adopt"; readonly cluster: ClusterIdentity }
  | { readonly kind: "create"; readonly initial: InitialState; readonly id?: ClusterId }
  | { readonly kind: "stop" };

/** The cluster, as the reports show it now. */
interface Survey {
  /** The other replicas of this cluster. */
  readonly peers: readonly Report[];
  readonly view: ClusterView | undefined;
  readonly verdict: Verdict | undefined;
}

const TICK_MS = 250;
/** For this long, a new cluster grows without stabilization. One from a list serves no clients until it has grown. */
const FORMING_MS = 10_000;
/** Milliseconds between two calls of discovery or the hook, while their result is needed. */
const SEARCH_INTERVAL_MS = 1_000;
/** The same for a leader that looks for a second cluster, and for a hook that has stored another replica's id. */
const RECHECK_INTERVAL_MS = 10_000;
/** A reason is logged when the replica has not been ready for this long. */
const WARN_AFTER_MS = 5_000;
/** The message of that warning. */
export const NOT_READY = "this replica is not ready";
export const SECOND_CLUSTER =
  "found a second cluster: stop one of them (docs/operations/troubleshooting.md#split-brain)";
const LOST_QUORUM_HINT =
  "If their data is lost, restore a backup (docs/operations/backup-and-restore.md). The autopilot never continues without a quorum";

export class Autopilot {
  /** Resolves when the replica has stopped: with the fatal error, or with `undefined` after `close`. */
  readonly stopped: Promise<StoreError | undefined>;
  state: ReplicaState;
  /** The member that calls of this process should use. Undefined if they should use `state.voterUrls`. */
  server: RoutedMember | undefined;

  readonly #world: ReplicaWorld;
  readonly #clock: OwnedClock;
  readonly #options: Omit<ServerOptions, "bootstrap">;
  readonly #settings: AutopilotSettings;
  readonly #metrics: Metrics;
  readonly #policy: Policy;
  /** Set if the list of peers is what bootstraps the cluster. */
  readonly #list: Extract<Authority, { readonly kind: "list" }> | undefined;
  readonly #instance: string;
  readonly #candidate: ClusterId;
  readonly #links: Links;
  readonly #hook: Polled<ClusterId, ClusterId> | undefined;
  readonly #listeners = new Set<() => void>();
  readonly #stopped = deferred<StoreError | undefined>();
  #discovery: Polled<void, readonly string[]> | undefined;
  /** The addresses from the options. */
  #seeds: readonly string[];
  #peerUrl: string | undefined;
  #cluster: ClusterIdentity | undefined;
  /**
   * Without data, this is the id under which the replica would join. Only this process knows it, and uses it for one
   * directory. So a member never starts without a vote that it has cast.
   */
  #id: MemberId;
  #hasData = false;
  /** False until the data that the replica has found at its start is open. */
  #hasId = true;
  /** The data belongs to a removed member. */
  #isRemoved = false;
  /** A quorum has persisted that removal, so the cluster never needs the member again (M17). */
  #mayRetire = false;
  #member: { readonly server: Server; readonly executor: Executor } | undefined;
  #nextTask: Deferred<Task> | undefined;
  /** Why the replica is waiting. */
  #waitReason = "starting";
  /** When this process bootstrapped the cluster. Undefined once the cluster has grown. */
  #formingSince: number | undefined;
  /** Pending while the cluster serves no clients. */
  #formed: Deferred<void> | undefined;
  #hasSettled = false;
  #closing: (CloseOptions & { readonly deadline: number }) | undefined;
  #failure: StoreError | undefined;
  #isUpdateDue = false;
  #isOver = false;
  #readyAt: number;
  #warned: string | undefined;
  /** The addresses that members have reported. They may be newer than the recorded ones. */
  #addresses: ReadonlyMap<MemberId, string> = new Map();
  readonly #prepareSuccessor: AutopilotReplicaOptions["prepareSuccessor"];
  #listenPeerUrl: string | undefined;
  #created: Handover["created"];
  #isHandingOver = false;
  #successor: Successor | undefined;

  /**
   * Resolves as soon as the replica listens. Throws `BAD_CONFIG`, `DATA_DIR_IN_USE` or `ADDRESS_IN_USE`, and then
   * leaves nothing open. Later errors resolve `stopped`.
   */
  static async start(world: ReplicaWorld, options: AutopilotReplicaOptions, metrics?: Metrics): Promise<Autopilot> {
    const autopilot = new Autopilot(world, options, metrics);
    let lock: DiskLock | undefined;
    try {
      lock = await world.disk.lock();
      if (options.handover !== undefined) await autopilot.#takeOver(options.handover);
      await autopilot.#open();
    } catch (error) {
      await autopilot.#release(lock);
      throw error;
    }
    void autopilot.#runToEnd(lock);
    return autopilot;
  }

  private constructor(world: ReplicaWorld, given: AutopilotReplicaOptions, metrics: Metrics) {
    const { peers, clusterToken = DEFAULT_CLUSTER_TOKEN, autopilot: settings, ...more } = given;
    const { prepareSuccessor, handover, ...options } = more;
    check(AUTOPILOT_OPTIONS, settings, "autopilot", "BAD_CONFIG");
    checkedOptions({ ...options, bootstrap: { kind: "alone" } });
    if (options.secret === "") throw badConfig("the cluster secret is empty");
    if (options.listenPeerUrl === undefined) requireAlone(settings, peers !== undefined);
    const names = peers?.map(({ name }) => name).sort();
    if (names !== undefined && (names.length === 0 || new Set(names).size < names.length)) {
      throw badConfig(`peers must list at least one replica, and each name once: ${names.join(", ")}`);
    }
    const { random } = world;
    const clock = new OwnedClock(world.clock);
    this.#world = world;
    this.#clock = clock;
    this.#options = options;
    this.#settings = settings;
    this.#metrics = metrics;
    this.#prepareSuccessor = prepareSuccessor;
    this.#listenPeerUrl = handover?.listenPeerUrl ?? options.listenPeerUrl;
    this.stopped = this.#stopped.promise;
    this.#list =
      names === undefined || settings.bootstrap !== undefined
        ? undefined
        : { kind: "list", names, list: JSON.stringify([clusterToken, names]) };
    this.#policy = {
      voters: settings.voters ?? AUTOPILOT_DEFAULTS.voters,
      listed: this.#list?.names,
      swapAfterMs: settings.swapAfterMs ?? AUTOPILOT_DEFAULTS.swapAfterMs,
      stabilizationMs: settings.stabilizationMs ?? AUTOPILOT_DEFAULTS.stabilizationMs,
    };
    this.#seeds = peers?.map(({ peerUrl }) => peerUrl) ?? [];
    this.#instance = toHex(random.bytes(8));
    this.#candidate = clusterId(randomId(random));
    this.#id = memberId(randomId(random));
    this.#readyAt = clock.now();
    const own = { ...world, clock, onChange: this.#wake };
    const { bootstrap } = settings;
    this.#hook = typeof bootstrap === "function" ? bootstrapHookOf(own, bootstrap) : undefined;
    const onBootstrap = (): Promise<void> => this.bootstrap();
    this.#links = new Links({ ...own, secret: options.secret, instance: this.#instance, onBootstrap });
    this.state = {
      ...{ name: options.name, id: this.#id, role: "waiting", isReady: false, reason: this.#waitReason },
      ...{ clusterId: undefined, leader: undefined, members: [], voterUrls: [], autopilot: undefined },
      ...{ peerUrl: undefined, clientUrl: undefined },
    };
  }

  /** Calls `listener` after each change of `state` or `server`. Returns a function that removes it. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /**
   * The running member, in any state.
   * @internal
   */
  get member(): Server | undefined {
    return this.#member?.server;
  }

  /**
   * Bootstraps a cluster on this replica. The caller vouches that no cluster exists. Throws `BAD_CONFIG` if the replica
   * knows otherwise, and `STOPPED`.
   */
  async bootstrap(): Promise<void> {
    const { name } = this.#options;
    const known = (): string | undefined => objectionTo([this.#report(undefined), ...this.#links.reports]);
    // Beside a replica that knows a cluster, the hook may never be called.
    await this.#until(() => known() !== undefined || (this.#hasSearched && this.#hasAsked));
    const stored = this.#hook?.value;
    const objection =
      known() ??
      (mayVote(this.#policy, name) ? undefined : `${name} is not in the list of peers`) ??
      (this.#hook !== undefined && stored === undefined ? "the bootstrap hook has no result" : undefined);
    if (objection !== undefined) throw badConfig(`cannot bootstrap a cluster: ${objection}`);
    if (this.#nextTask === undefined || this.#closing !== undefined) throw new StoreError("STOPPED");
    this.#found(stored ?? this.#candidate);
    await this.#until(() => this.#member !== undefined || this.#isHandingOver, "unknown");
  }

  /** A voter first waits until a spare has taken over, for at most `closeTimeoutMs`. Idempotent. */
  async close(options: CloseOptions = {}): Promise<void> {
    if (this.#closing === undefined) {
      // No spare has to take over from a member that is removed already.
      const closeTimeoutMs = this.#isRemoved ? 0 : (this.#settings.closeTimeoutMs ?? AUTOPILOT_DEFAULTS.closeTimeoutMs);
      this.#closing = { ...options, deadline: this.#clock.now() + closeTimeoutMs };
      this.#clock.after(closeTimeoutMs, this.#wake);
      this.#update();
      void this.#successor?.close(options);
    }
    await this.stopped;
  }

  /** Stops without waiting for a spare: because the process exits, or with a fatal error. */
  stopNow(error?: StoreError): void {
    this.#closing = { transferLeadership: false, deadline: this.#clock.now() };
    if (error !== undefined && this.#member !== undefined) this.#member.server.fail(error);
    else if (error !== undefined) this.#fail(error);
    this.#update();
  }

  /** For the simulator: stops like a killed process. */
  kill(): void {
    this.#isOver = true;
    this.#clock.end();
    this.#member?.server.kill();
    this.#stopped.resolve(undefined);
  }

  async #open(): Promise<void> {
    const { disk } = this.#world;
    const { advertisePeerUrl, allowedOrigins = [] } = this.#options;
    const listenPeerUrl = this.#listenPeerUrl;
    await finishRetiring(disk);
    this.#cluster ??= await readCluster(disk);
    this.#hasData = (await probeDataDir(disk)) === "present";
    this.#hasId = !this.#hasData || this.#created !== undefined;
    if (listenPeerUrl === undefined) {
      if (this.#hasData || this.#cluster === undefined) return;
      throw badConfig("the data directory belongs to a spare of a cluster, which needs a peer address (listenPeerUrl)");
    }
    const listening = await this.#links.listen(listenPeerUrl, allowedOrigins, advertisePeerUrl);
    const { host, secure } = parseListenAddress(listenPeerUrl);
    this.#listenPeerUrl = formatAddress(host, parseAddress(listening).port, secure);
    const peerUrl = (this.#peerUrl = advertisePeerUrl ?? listening);
    // The leader could never add this replica, and would keep trying instead of adding another one.
    if (!hasPort(peerUrl)) throw badConfig(`the peer address ${peerUrl} needs a port`);
    const { discovery = [] } = this.#settings;
    if (typeof discovery === "function") {
      this.#discovery = discoveryOf({ ...this.#world, clock: this.#clock, onChange: this.#wake }, discovery, peerUrl);
    } else this.#seeds = [...this.#seeds, ...discovery.map((address) => peerUrlOf(address, peerUrl))];
  }

  async #runToEnd(lock: DiskLock): Promise<void> {
    this.#clock.every(TICK_MS, () => this.#update());
    try {
      await this.#run();
    } catch (cause) {
      this.#fail(asStoreError(cause));
    }
    // It was killed.
    if (this.#isOver && !this.#isHandingOver) return;
    await this.#release(lock);
    this.server = undefined;
    this.#setState(
      { ...this.state, isReady: false, reason: this.#failure?.message ?? "closed", leader: undefined },
      true,
    );
    this.#stopped.resolve(this.#failure);
  }

  async #release(lock: DiskLock | undefined): Promise<void> {
    this.#isOver = true;
    await this.#links.close();
    this.#clock.end();
    // Last, because a process that waits for the directory needs the port too.
    await lock?.close().catch((error) => this.#world.log.warn({ error: String(error) }, "close failed"));
  }

  async #run(): Promise<void> {
    const { disk, log } = this.#world;
    while (this.#failure === undefined) {
      if (!this.#hasData) {
        const next = (this.#nextTask = deferred<Task>());
        this.#update();
        const task = await next.promise;
        if (task.kind === "stop") return;
        if (task.kind === "adopt") await writeCluster(disk, task.cluster);
        else await createMember(this.#world, task.initial, task.id);
        if (task.kind === "adopt") continue;
        this.#created = task;
      }
      if (this.#prepareSuccessor !== undefined) return await this.#handOver(this.#prepareSuccessor);
      await this.#runMember();
      if (!this.#mayRetire || this.#isOver) return;
      log.info({ id: formatId(this.#id) }, "this member was removed: moving its data aside");
      await retireData(disk, this.#cluster!);
      this.#id = memberId(randomId(this.#world.random));
      this.#hasData = false;
      this.#isRemoved = false;
      this.#mayRetire = false;
    }
  }

  /** Resolves when the successor has stopped. Until then, this object only reports the successor's state. */
  async #handOver(prepare: () => Promise<TakeOver>): Promise<void> {
    this.#isHandingOver = true;
    this.#update();
    // The links stay open while the thread loads its code, so the leader sees that this replica is alive.
    const takeOver = await prepare();
    this.#isOver = true;
    await this.#links.close();
    const successor = await takeOver({
      ...{ state: this.state, listenPeerUrl: this.#listenPeerUrl, cluster: this.#cluster, addresses: this.#addresses },
      ...{ created: this.#created, isForming: this.#formingSince !== undefined, hasSettled: this.#hasSettled },
    });
    this.#successor = successor;
    const follow = (): void => {
      this.state = successor.state;
      this.server = successor.server;
      for (const listener of [...this.#listeners]) listener();
    };
    successor.onChange(follow);
    follow();
    if (this.#closing !== undefined) void successor.close(this.#closing);
    this.#failure = await successor.stopped;
  }

  async #takeOver({ state, cluster, addresses, created, isForming, hasSettled }: Handover): Promise<void> {
    this.state = state;
    this.#id = state.id;
    this.#cluster = cluster;
    this.#addresses = addresses;
    this.#created = created;
    this.#formingSince = isForming ? this.#clock.now() : undefined;
    this.#hasSettled = hasSettled;
    if (created === undefined || (await probeDataDir(this.#world.disk)) === "present") return;
    await createMember(this.#world, created.initial, created.id);
  }

  /** Resolves when the member has stopped. */
  async #runMember(): Promise<void> {
    const { disk, log } = this.#world;
    this.#update();
    const wake = this.#wake;
    const world = {
      ...this.#world,
      log: withoutRemovalError(log),
      disk: withoutLock(disk),
      network: this.#links.memberNetwork,
      addressOf: (id: MemberId) => this.#addresses.get(id),
      autopilot: {
        observer: { onRoleChange: wake, onMembersChanged: wake, onPeersChanged: wake },
        status: () => this.state.autopilot,
        formed: () => this.#formed?.promise,
      },
    };
    // The directory exists, so this option bootstraps nothing. Only a listed name is tied to its directory.
    const bootstrap = { kind: "alone", hasJoined: this.#list !== undefined } as const;
    const options = { ...this.#options, advertisePeerUrl: this.#peerUrl, bootstrap };
    const server = await Server.open(world, options, this.#metrics);
    const { electionTimeoutMs } = checkedOptions(options);
    const executor = new Executor({ replica: server.replica, clock: this.#clock, log, electionTimeoutMs, wake });
    this.#member = { server, executor };
    this.#id = server.id;
    this.#hasId = true;
    this.#update();
    const error = await server.stopped;
    this.#member = undefined;
    this.#mayRetire ||= this.#cluster !== undefined && error?.code === "MEMBER_REMOVED";
    this.#isRemoved ||= this.#mayRetire;
    // The member has logged its error.
    if (!this.#mayRetire) this.#failure ??= error;
    this.#update();
  }

  #fail(error: StoreError): void {
    if (this.#failure !== undefined) return;
    this.#failure = error;
    this.#world.log.error({ code: error.code, error: error.message }, "the member is stopping");
  }

  readonly #wake = (): void => {
    if (this.#isUpdateDue) return;
    this.#isUpdateDue = true;
    this.#clock.defer(() => {
      this.#isUpdateDue = false;
      this.#update();
    });
  };

  /** An error here stops the replica, never the embedding process. */
  #update(): void {
    if (this.#isOver) return;
    try {
      this.#derive();
    } catch (cause) {
      this.#fail(asStoreError(cause));
      this.#start({ kind: "stop" });
      void this.#member?.server.close({ transferLeadership: false });
    }
  }

  #derive(): void {
    const reports = this.#links.reports;
    const machine = this.#member?.server.replica.machine;
    if (machine !== undefined && machine.clusterId !== NO_CLUSTER) {
      this.#cluster = { id: machine.clusterId, peerId: this.#member!.server.peerClusterId };
    }
    const peers = reports.filter(({ cluster }) => isSameCluster(cluster, this.#cluster));
    const own = this.#ownView(peers, reports);
    const survey = surveyOf(own, peers);
    if (survey.verdict?.isForming === true || (this.#formingSince !== undefined && this.#gatesClients)) {
      this.#formed ??= deferred();
    } else if (survey.verdict !== undefined || survey.view?.leader === undefined) {
      this.#formed?.resolve();
      this.#formed = undefined;
    }
    this.#search(survey);
    this.#askHook(reports);
    if (this.#member !== undefined) this.#steerMember(survey);
    else if (this.#nextTask !== undefined) this.#steerEmpty(survey, reports);
    if (this.#peerUrl !== undefined) this.#links.publish(this.#report(own, peers, reports));
    this.#publishState(survey);
  }

  /** Whether a new cluster waits for its voters. With a list they are all there, so no write needs to have one copy. */
  get #gatesClients(): boolean {
    return this.#list !== undefined && Math.min(this.#policy.voters, this.#list.names.length) >= 3;
  }

  /** Runs the executor too. Undefined until the member has the state of the cluster. */
  #ownView(peers: readonly Report[], reports: readonly Report[]): ClusterView | undefined {
    if (this.#member === undefined) return undefined;
    const { server, executor } = this.#member;
    const { replica } = server;
    const { machine, soft, conf } = replica;
    if (machine.clusterId === NO_CLUSTER || replica.isStopped) return undefined;
    if (this.#formingSince !== undefined) {
      const most = Math.min(this.#policy.voters, this.#list?.names.length ?? Infinity);
      const hasGrown = !isJoint(conf) && conf.voters.length >= most - 1 + (most % 2);
      if (hasGrown || this.#clock.now() - this.#formingSince >= FORMING_MS) this.#formingSince = undefined;
    }
    const isNew = this.#formingSince !== undefined;
    const policy = isNew ? { ...this.#policy, stabilizationMs: 0 } : this.#policy;
    const transfers = this.#closing !== undefined && this.#closing.transferLeadership !== false;
    const result = executor.run(policy, [this.#report(undefined), ...peers], transfers);
    const others = reports.flatMap(({ view, cluster, name }) =>
      view === undefined || cluster === undefined || isSameCluster(cluster, this.#cluster)
        ? []
        : [{ name, clusterId: cluster.id }],
    );
    return {
      term: soft.term,
      leader: soft.leader,
      members: machine.members(),
      removed: peers.flatMap(({ id }) => (id !== undefined && replica.rejects(id) && !isMember(conf, id) ? [id] : [])),
      verdict: result && {
        ...result,
        isForming: isNew && this.#gatesClients,
        status: { ...result.status, otherClusters: others },
      },
      votersOutgoing: isJoint(conf) ? conf.votersOutgoing : undefined,
    };
  }

  #report(view: ClusterView | undefined, peers: readonly Report[] = [], reports: readonly Report[] = []): Report {
    const shutdown: Shutdown = this.#closing === undefined ? "no" : this.#closing.leave ? "leaving" : "closing";
    const isEmpty = !this.#hasData && this.#cluster === undefined && shutdown === "no";
    return {
      instance: this.#instance,
      name: this.#options.name,
      peerUrl: this.#peerUrl ?? "",
      id: this.#hasId ? this.#id : undefined,
      hasData: this.#hasData,
      shutdown,
      cluster: this.#cluster,
      list: this.#list?.list,
      confirms: isEmpty ? confirmedBy(this.#newcomer, reports) : undefined,
      memberUrls: peers.filter((peer) => peer.view !== undefined).map(({ peerUrl }) => peerUrl),
      view,
    };
  }

  get #newcomer(): Newcomer {
    const hook = this.#hook;
    const other: Authority =
      hook === undefined
        ? { kind: this.#peerUrl === undefined ? "alone" : "manual" }
        : { kind: "hook", stored: hook.value, failure: hook.failure };
    const secretFlag = this.#options.secret === undefined ? "" : " --secret-file FILE";
    return {
      instance: this.#instance,
      name: this.#options.name,
      candidate: this.#candidate,
      authority: this.#list ?? other,
      command: `${this.#world.ownCommand ?? "quorate"} bootstrap ${this.#peerUrl}${secretFlag}`,
      obstacle: this.#searchFailure ?? (this.#hasSearched ? undefined : "looking for the other replicas"),
    };
  }

  get #searchFailure(): string | undefined {
    const { rejection } = this.#links;
    if (rejection !== undefined) return `${rejection}. All replicas need the same secret, or certificates of one CA`;
    const failure = this.#discovery?.failure;
    return failure === undefined ? undefined : `discovery has failed: ${failure}`;
  }

  /** Keeps links to all members. Without a leader, and as the leader, also to all that discovery finds. */
  #search({ peers, view, verdict }: Survey): void {
    const ownUrl = this.#peerUrl;
    if (ownUrl === undefined) return;
    const server = this.#member?.server;
    const members = view?.members ?? server?.members() ?? this.state.members;
    const before = this.#addresses;
    this.#addresses = new Map(
      members.flatMap(({ id }) => {
        const url = peers.find((peer) => peer.id === id)?.peerUrl ?? before.get(id);
        return url === undefined ? [] : [[id, url]];
      }),
    );
    if ([...this.#addresses].some(([id, url]) => before.get(id) !== url)) server?.replica.updatePeers();
    const urls = members.flatMap((member) => (member.id === this.#id ? [] : this.#urlsOf(member)));
    const isLeader = server !== undefined && view?.leader === server.id;
    if (verdict === undefined || isLeader) {
      this.#discovery?.refresh(undefined, isLeader ? RECHECK_INTERVAL_MS : SEARCH_INTERVAL_MS);
      urls.push(...this.#seeds, ...(this.#discovery?.value ?? []));
    }
    const informants = this.#cluster === undefined ? this.#links.reports : peers;
    if (verdict === undefined) urls.push(...informants.flatMap(({ memberUrls }) => memberUrls));
    this.#links.setTargets(new Set(urls.filter((url) => !isSameAddress(url, ownUrl))));
  }

  #urlsOf({ id, peerUrls }: Member): readonly string[] {
    const reported = this.#addresses.get(id);
    return reported === undefined ? peerUrls : [reported];
  }

  get #hasSearched(): boolean {
    return this.#discovery?.hasEnded !== false && this.#links.hasTriedAll;
  }

  get #hasAsked(): boolean {
    return this.#hook?.hasEnded !== false;
  }

  /** A replica of a cluster stores that cluster's id too, because the cluster may be older than the hook. */
  #askHook(reports: readonly Report[]): void {
    const hook = this.#hook;
    const cluster = this.#cluster;
    if (hook === undefined || this.#closing !== undefined) return;
    if (cluster === undefined) {
      const id = this.#hasData ? undefined : idToStore(this.#newcomer, reports);
      if (id === undefined || (id === this.#candidate && !this.#hasSearched)) return;
      hook.refresh(id, hook.value === undefined ? SEARCH_INTERVAL_MS : RECHECK_INTERVAL_MS);
      return;
    }
    // Until the member has its state, the id may be that of the directory before a restore.
    if (this.#hasData && (this.#member?.server.clusterId ?? NO_CLUSTER) === NO_CLUSTER) return;
    if (hook.value === undefined) hook.refresh(cluster.id, SEARCH_INTERVAL_MS);
    else if (hook.value !== cluster.id) {
      const message =
        `quorate: this replica belongs to cluster ${formatId(cluster.id)}, but the bootstrap hook has stored ` +
        `${formatId(hook.value)}. If that cluster is the right one, start this replica with an empty directory. ` +
        "If this one is, for example after a restore, stop the other cluster, and delete the stored id";
      this.#fail(new StoreError("CLUSTER_MISMATCH", { message }));
    }
  }

  #steerEmpty({ peers }: Survey, reports: readonly Report[]): void {
    if (this.#closing !== undefined || this.#failure !== undefined) {
      this.#start({ kind: "stop" });
    } else if (this.#cluster === undefined) {
      const step = startupStep(this.#newcomer, reports);
      if (step.kind === "wait") this.#waitReason = step.reason;
      else if (step.kind === "bootstrap") this.#found(this.#candidate);
      else {
        this.#cluster = step.cluster;
        this.#start(step);
      }
    } else if (peers.some(({ view }) => view?.removed.includes(this.#id))) {
      this.#id = memberId(randomId(this.#world.random));
    } else {
      const { members } = peers.find(({ view }) => view?.members.some(({ id }) => id === this.#id))?.view ?? {};
      if (members === undefined) return;
      this.#start({ kind: "create", initial: joinState({ id: this.#id, clusterId: this.#cluster.peerId, members }) });
    }
  }

  /** A cluster always begins with one member, and grows by ordinary steps. */
  #found(id: ClusterId): void {
    const { name } = this.#options;
    const initial = initialStateOf(this.#world, { name, bootstrap: { kind: "alone" } }, this.#peerUrl);
    this.#world.log.info({ cluster: formatId(id) }, "bootstrapping a new cluster");
    this.#id = initial.memberId;
    this.#formingSince = this.#clock.now();
    this.#start({ kind: "create", initial, id });
  }

  #start(task: Task): void {
    if (task.kind === "create") this.#hasData = true;
    this.#nextTask?.resolve(task);
    this.#nextTask = undefined;
  }

  #steerMember({ peers, view, verdict }: Survey): void {
    const { server, executor } = this.#member!;
    if (view?.leader !== server.id && verdict !== undefined) executor.steps = verdict.status.steps;
    const reporters = peers.filter((peer) => peer.view?.removed.includes(server.id));
    const ids = new Set(reporters.flatMap(({ id }) => id ?? []));
    this.#isRemoved ||= reporters.length > 0;
    // The voters that the member knows may all have been replaced, so use those that the reporters know.
    this.#mayRetire ||= reporters.some(({ view }) => isRemovalDurable(votersOf(view!), ids));
    if (this.#mayRetire || this.#failure !== undefined) {
      void server.close({ transferLeadership: false });
      return;
    }
    if (this.#closing === undefined) return;
    const { deadline, transferLeadership = true } = this.#closing;
    const isOverdue = this.#clock.now() >= deadline;
    const isHopeless =
      view?.leader === undefined && this.#lostQuorum(view ?? { members: server.members() }, peers) !== undefined;
    if (!isOverdue && !isHopeless && verdict?.released.includes(server.id) !== true) return;
    if (isOverdue && server.isRunning && !this.#isRemoved && this.#settings.closeTimeoutMs !== 0) {
      this.#world.log.warn({ pending: verdict?.status.pending }, "closing before a spare has taken over");
    }
    // The executor has already tried to transfer the leadership, unless there was no time.
    void server.close({ transferLeadership: transferLeadership && this.#settings.closeTimeoutMs === 0 });
  }

  #lostQuorum(configuration: Configuration, peers: readonly Report[]): string | undefined {
    const replica = this.#member?.server.replica;
    const isUp = (id: MemberId): boolean =>
      id === replica?.id || replica?.connectedSince(id) !== undefined || peers.some((peer) => peer.id === id);
    return lostQuorum(configuration, isUp)?.text;
  }

  #publishState(survey: Survey): void {
    const { peers, view, verdict } = survey;
    const member = this.#isRemoved ? undefined : this.#member?.server;
    const running = member?.isRunning === true ? member : undefined;
    const members = view?.members ?? this.state.members;
    const votes = member !== undefined && isVoter(member.replica.conf, member.id);
    let role: Role = this.#cluster === undefined ? "waiting" : "spare";
    if (this.#hasData && !this.#isRemoved) {
      // A member that stops keeps its role, because it keeps its data.
      const hasVoted = member === undefined && this.state.role === "voter";
      role = votes || hasVoted ? "voter" : "joining";
    }

    const voters = members
      .filter(({ id, isLearner }) => !isLearner && id !== this.#id)
      .sort((a, b) => Number(b.id === view?.leader) - Number(a.id === view?.leader));
    const shutdownOf = ({ id }: Member): Shutdown | undefined => peers.find((peer) => peer.id === id)?.shutdown;
    const staying = voters.filter((voter) => shutdownOf(voter) === "no");
    const isForming = this.#formed !== undefined;
    const usable = isForming ? [] : staying.length > 0 ? staying : voters;
    const hasState = running !== undefined && running.clusterId !== NO_CLUSTER;
    const server = !hasState || isForming || (this.#closing !== undefined && staying.length > 0) ? undefined : running;

    this.#hasSettled ||= votes || verdict?.settled.includes(this.#id) === true;
    const reason = this.#whyNotReady(survey, votes ? member.leader().member : view?.leader);
    const hasNewServer = server !== this.server;
    this.server = server;
    this.#setState(
      {
        ...{ name: this.#options.name, id: this.#id, role, isReady: reason === undefined, reason, members },
        clusterId: this.#cluster?.id,
        leader: view?.leader,
        voterUrls: usable.flatMap((voter) => this.#urlsOf(voter)),
        peerUrl: this.#peerUrl,
        clientUrl: running?.clientUrl,
        localUrl: running?.localUrl,
        autopilot: verdict?.status ?? this.state.autopilot,
      },
      hasNewServer,
    );
  }

  #whyNotReady({ peers, view }: Survey, leader: MemberId | undefined): string | undefined {
    if (this.#closing !== undefined) return "closing";
    if (leader !== undefined) {
      if (this.#formed !== undefined) return "the new cluster is adding its voters";
      return this.#hasSettled ? undefined : "joining the cluster";
    }
    if (this.#hasData && this.#member === undefined) return "opening the data directory";
    const problem =
      this.#searchFailure ?? (this.#discovery?.value?.length === 0 ? "discovery returns no address" : undefined);
    const detail = problem === undefined ? "" : ` (${problem})`;
    if (this.#cluster === undefined) {
      if (this.#hasData) return `there is no leader${detail}`;
      return this.#waitReason === problem ? problem : this.#waitReason + detail;
    }
    if (view === undefined) {
      const other = this.#links.reports.find((peer) => peer.view !== undefined)?.cluster;
      // The survey is older than the cluster that this replica has just adopted.
      if (other !== undefined && isSameCluster(other, this.#cluster)) return "joining the cluster";
      const text = `no member of cluster ${formatId(this.#cluster.id)} responds${detail}`;
      if (other === undefined) return `${text}. ${LOST_QUORUM_HINT}`;
      return `${text}. To join cluster ${formatId(other.id)} instead, start this replica with an empty directory`;
    }
    const lost = this.#lostQuorum(view, peers);
    return lost === undefined ? "there is no leader" : `${lost}${detail}. ${LOST_QUORUM_HINT}`;
  }

  #setState(state: ReplicaState, isForced: boolean): void {
    const { log } = this.#world;
    const before = this.state;
    const now = this.#clock.now();
    if (state.isReady || this.#closing !== undefined || this.#isOver) {
      this.#readyAt = now;
      this.#warned = undefined;
    } else if (now - this.#readyAt >= WARN_AFTER_MS && state.reason !== this.#warned) {
      this.#warned = state.reason;
      log.warn({ reason: state.reason }, NOT_READY);
    }
    if (!isForced && textOf(state) === textOf(before)) return;
    if (state.role !== before.role) log.info({ role: state.role }, "the replica has a new role");
    const other = state.autopilot?.otherClusters[0];
    if (other !== undefined && other.clusterId !== before.autopilot?.otherClusters[0]?.clusterId) {
      log.error({ replica: other.name, cluster: formatId(other.clusterId) }, SECOND_CLUSTER);
    }
    this.state = state;
    for (const listener of [...this.#listeners]) listener();
  }

  /** Rejects with `STOPPED` if the replica stops first. */
  #until(holds: () => boolean, outcome: "rejected" | "unknown" = "rejected"): Promise<void> {
    return new Promise((resolve, reject) => {
      if (holds()) return resolve();
      const timer = this.#clock.every(10, () => {
        if (!holds()) return;
        timer.cancel();
        resolve();
      });
      void this.stopped.then((cause) => reject(new StoreError("STOPPED", { outcome, cause })));
    });
  }
}

/** The view of the highest term counts. Within a term, the leader's is the newest. */
function surveyOf(own: ClusterView | undefined, peers: readonly Report[]): Survey {
  const rank = ({ leader, verdict }: ClusterView): number => (verdict !== undefined ? 2 : Number(leader !== undefined));
  const [view] = [own, ...peers.map((peer) => peer.view)]
    .filter((each) => each !== undefined)
    .sort((a, b) => b.term - a.term || rank(b) - rank(a));
  return { peers, view, verdict: view?.verdict };
}

function votersOf({ members }: ClusterView): readonly MemberId[] {
  return members.flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
}

function asStoreError(cause: unknown): StoreError {
  if (StoreError.is(cause)) return cause;
  return new StoreError("INTERNAL", { outcome: "unknown", cause, message: `quorate: ${messageOf(cause)}` });
}

function textOf(state: ReplicaState): string {
  return JSON.stringify(state, (_, value) => (typeof value === "bigint" ? String(value) : value));
}

/** With the autopilot, a removal is routine. */
function withoutRemovalError(log: Logger): Logger {
  const at =
    (level: keyof Logger): Logger["warn"] =>
    (fields, message) =>
      log["code" in fields && fields.code === "MEMBER_REMOVED" ? "info" : level](fields, message);
  return {
    debug: (fields, message) => log.debug(fields, message),
    info: at("info"),
    warn: at("warn"),
    error: at("error"),
  };
}
