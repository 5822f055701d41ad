/**
 * The shell around the life of a replica (life.ts). It holds the data directory and the peer port, and runs a member
 * only while the cluster needs one here. `#update` runs after every change, and `#run` does the slow work.
 */

import { isEmpty } from "../backup/catalog.ts";
import { nameOf } from "../backup/names.ts";
import { toHex } from "../base/bytes.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { clusterId, formatId, type MemberId, memberId, NO_CLUSTER } from "../base/ids.ts";
import { check } from "../base/validate.ts";
import { OwnedClock, sleep } from "../platform/clock.ts";
import type { DiskLock } from "../platform/disk.ts";
import type { Logger } from "../platform/log.ts";
import { initialStateOf, joinState, randomId } from "../replica/bootstrap.ts";
import { hasPort } from "../replica/membership.ts";
import { createMember } from "../replica/opening.ts";
import { DEFAULT_CLUSTER_TOKEN, type ReplicaWorld, type StaticMember } from "../replica/options.ts";
import { checkedOptions } from "../server/checked-options.ts";
import type { ServerOptions } from "../server/options.ts";
import { Server } from "../server/server.ts";
import { probeDataDir } from "../storage/data-dir.ts";
import { mayVote } from "./decide.ts";
import {
  finishFounding,
  finishRetiring,
  readCluster,
  readFounderId,
  retireData,
  withoutLock,
  writeCluster,
} from "./directory.ts";
import { Executor } from "./executor.ts";
import { Founder } from "./founder.ts";
import { describe, type Founding, recoveryOf } from "./generations.ts";
import { discoveryOf, type Polled, peerUrlOf } from "./hooks.ts";
import { firstMemory, type Input, Life, type LifeOptions, type Task } from "./life.ts";
import { Links, type RecoveryRequest } from "./links.ts";
import { type CloseOptions, Listeners, type ReplicaState, type Stage } from "./local-replica.ts";
import {
  AUTOPILOT_DEFAULTS,
  AUTOPILOT_OPTIONS,
  type AutopilotSettings,
  LOCK_DELAY_MS,
  RECOVER_OPTIONS,
  requireAlone,
} from "./options.ts";
import type { Recovery } from "./status.ts";

export interface AutopilotReplicaOptions extends Omit<ServerOptions, "bootstrap"> {
  readonly peers?: readonly StaticMember[] | undefined;
  readonly clusterToken?: string | undefined;
  readonly autopilot: AutopilotSettings;
}

type Metrics = Parameters<typeof Server.open>[2];

const TICK_MS = 250;
/** A reason is logged when the replica has not been ready for this long. */
const WARN_AFTER_MS = 5_000;
/** A member with data waits this long for the backup target, which may name a later generation. */
const TARGET_WAIT_MS = 2_000;
/** The backoff after a founding has failed doubles up to this. */
const FOUNDING_BACKOFF_MAX_MS = 16_000;
/** `recover` waits this long for a reason against it to go away. A leader and its links outlive a quorum by seconds. */
const RECOVER_WAIT_MS = 5_000;
/** A founder has this long for its first backup. Until then, `recover` does not take it for dead. */
const FIRST_BACKUP_MS = 10_000;
/** The message of the warning after `WARN_AFTER_MS`. */
export const NOT_READY = "this replica is not ready";
export const SECOND_CLUSTER =
  "found a second cluster: stop one of them (docs/operations/troubleshooting.md#split-brain)";

export class Autopilot implements Stage {
  readonly #stopped = deferred<StoreError | undefined>();
  readonly #listeners = new Listeners();
  readonly stopped: Stage["stopped"] = this.#stopped.promise;
  readonly onChange: Stage["onChange"] = this.#listeners.add;
  state!: ReplicaState;
  server: Server | undefined;

  /** With a clock whose timers end with the replica. */
  readonly #world: ReplicaWorld & { readonly clock: OwnedClock };
  /** The clock of the process. A member's timers end with the member. */
  readonly #processClock: ReplicaWorld["clock"];
  readonly #options: AutopilotReplicaOptions;
  readonly #metrics: Metrics;
  readonly #instance: string;
  readonly #links: Links;
  #discovery: Polled<void, readonly string[]> | undefined;
  #life!: Life;
  #founder!: Founder;
  #founding: Founding | undefined;
  /** The failures of foundings in a row. */
  #foundingFailure: { readonly text: string; readonly backoffMs: number; readonly until: number } | undefined;
  #member: { readonly server: Server; readonly executor: Executor } | undefined;
  #nextTask: Deferred<Task> | undefined;
  /** Pending while the cluster serves no clients. */
  #formed: Deferred<void> | undefined;
  /** Only a replica that is "running" reacts to changes. */
  #phase: "opening" | "running" | "ended" | "killed" = "opening";
  #isUpdateDue = false;
  /** Since when the replica is not ready, and the reason that it has logged. */
  #notReady: { readonly since: number; logged?: string | undefined } | undefined;

  /**
   * Resolves as soon as the replica listens. Throws `BAD_CONFIG`, `DATA_DIR_IN_USE` or `ADDRESS_IN_USE`, and then
   * leaves nothing open. Later errors resolve `stopped`.
   */
  static async start(world: ReplicaWorld, options: AutopilotReplicaOptions, metrics?: Metrics): Promise<Autopilot> {
    checkOptions(options);
    const instance = toHex(world.random.bytes(8));
    const autopilot = new Autopilot(world, options, instance, metrics);
    let lock: DiskLock | undefined;
    try {
      lock = await world.disk.lock();
      await autopilot.#open();
    } catch (error) {
      await autopilot.#release(lock);
      throw error;
    }
    void autopilot.#runToEnd(lock);
    return autopilot;
  }

  private constructor(world: ReplicaWorld, options: AutopilotReplicaOptions, instance: string, metrics: Metrics) {
    this.#world = { ...world, clock: new OwnedClock(world.clock) };
    this.#processClock = world.clock;
    this.#options = options;
    this.#metrics = metrics;
    this.#instance = instance;
    const own = { ...this.#world, onChange: this.#wake };
    const { secret, clusterToken = DEFAULT_CLUSTER_TOKEN } = options;
    const commands = {
      onBootstrap: () => this.bootstrap(),
      onRecover: (request: RecoveryRequest) => this.recover(request),
    };
    this.#links = new Links({ ...own, secret, clusterToken, instance, ...commands });
  }

  /**
   * The running member, in any state.
   * @internal
   */
  get member(): Server | undefined {
    return this.#member?.server;
  }

  async bootstrap(): Promise<void> {
    const life = this.#life;
    const { objection } = await this.#until(() => life.objectionToCommand(this.#input()));
    if (objection !== undefined) throw badConfig(`cannot bootstrap a cluster: ${objection}`);
    if (this.#nextTask === undefined || life.isClosing) throw new StoreError("STOPPED");
    const { clock, random } = this.#world;
    const id = clusterId(randomId(random));
    if (this.#founder.target === undefined) this.#start(life.bootstrap(id, clock.now()));
    else await this.#found({ id, generation: 1, source: undefined });
    await this.#untilInPlace();
  }

  async #untilInPlace(): Promise<void> {
    await this.#until(() => (this.#life.founded === undefined && this.#member) || undefined, "unknown");
  }

  async recover({ isForwarded, ...options }: RecoveryRequest): Promise<Recovery> {
    check(RECOVER_OPTIONS, options);
    const { clock } = this.#world;
    const { dryRun = false, lockDelayMs = LOCK_DELAY_MS } = options;
    const founder = this.#founder;
    const refusal = (why: string): StoreError => badConfig(`cannot recover the cluster: ${why}`);
    const pause = (ms: number): Promise<unknown> => Promise.race([sleep(clock, ms), this.stopped]);
    // Read only once, so that two calls at the same time claim the same generation.
    const contents = await founder.read();
    const { marker } = contents ?? {};
    if (marker !== undefined && contents!.backups[0]?.generation !== marker.generation) {
      await pause(Math.min(FIRST_BACKUP_MS, Math.max(0, marker.time + FIRST_BACKUP_MS - clock.wallNow())));
      const [newest] = (await founder.read())!.backups;
      if ((newest?.generation ?? 0) >= marker.generation)
        throw refusal(`generation ${newest!.generation} has just begun`);
    }
    const verified = new Set<string>();
    for (const deadline = clock.now() + RECOVER_WAIT_MS; ; ) {
      if (this.#phase !== "running" || this.#life.isClosing) throw new StoreError("STOPPED");
      this.#update();
      const remains = this.#life.remains(founder.withoutCorrupt(contents));
      if (typeof remains === "string") {
        if (clock.now() >= deadline) throw refusal(remains);
        await pause(TICK_MS);
        continue;
      }
      const founding = recoveryOf(remains, clock.wallNow(), lockDelayMs);
      const { position, replica } = founding.source ?? {};
      if (position === undefined && (contents === undefined || isEmpty(contents))) {
        throw refusal("no replica has data, and there is no backup");
      }
      if (position === undefined && contents!.backups.length > 0)
        throw refusal("no replica has data, and all backups are corrupt");
      if (replica !== undefined && replica.instance !== this.#instance) {
        if (isForwarded === true) throw refusal(`${replica.name} has newer data: recover there`);
        return this.#links.forward(replica.peerUrl, options);
      }
      if (!mayVote(rulesOf(this.#options).policy, this.state.name))
        throw refusal(`${this.state.name} is not in the list of peers`);
      if (position !== undefined && replica === undefined && !verified.has(nameOf(position))) {
        await founder.verify(position);
        verified.add(nameOf(position));
        continue;
      }
      if (!dryRun) {
        await this.#found(founding);
        await this.#untilInPlace();
      }
      return { ...describe(founding), corrupt: [...founder.corrupt] };
    }
  }

  async #found(founding: Founding): Promise<void> {
    const { generation, recovery } = founding;
    // Another call may have begun one since the caller has looked. Both would write to the same directory.
    if (this.#founding !== undefined) throw badConfig(`${this.state.name} is founding a generation already`);
    this.#founding = founding;
    try {
      await this.#founder.found(founding, this.member?.replica, (cluster) => {
        this.#life.founded = cluster;
        this.#foundingFailure = undefined;
        const fields = { cluster: formatId(cluster.id), generation, ...(recovery && describe(founding)) };
        this.#world.log.info(fields, recovery ? "recovered the cluster" : "founded a generation of the cluster");
      });
    } finally {
      this.#founding = undefined;
    }
  }

  /** Only a target that ignores create-if-absent is fatal. */
  #onFoundingFailed(error: unknown): void {
    const { clock } = this.#world;
    if (StoreError.is(error, "BAD_CONFIG")) this.#fail(error);
    const backoffMs = Math.min(FOUNDING_BACKOFF_MAX_MS, 2 * (this.#foundingFailure?.backoffMs ?? 500));
    const isLost = StoreError.is(error, "CANCELLED") || StoreError.is(error, "CLUSTER_MISMATCH");
    const text = isLost
      ? "waiting for the next generation"
      : `cannot found a generation: ${messageOf(error).replace(/^quorate: /, "")}`;
    this.#foundingFailure = isLost
      ? { text, backoffMs: 500, until: clock.now() + 2_000 }
      : { text, backoffMs, until: clock.now() + backoffMs };
  }

  handover(options: CloseOptions): void {
    if (!this.#life.isClosing) this.#exit(options, false);
  }

  async close(options: CloseOptions = {}): Promise<void> {
    if (!this.#life.isClosing) this.#exit(options, true);
    await this.stopped;
  }

  #exit(options: CloseOptions, stops: boolean): void {
    const { clock } = this.#world;
    clock.after(this.#life.exit(options, stops, clock.now()), this.#wake);
    this.#update();
  }

  stopNow(error?: StoreError): void {
    this.#life.exit({ transferLeadership: false }, true, this.#world.clock.now(), 0);
    if (error !== undefined && this.#member !== undefined) this.#member.server.fail(error);
    else if (error !== undefined) this.#fail(error);
    this.#update();
  }

  /** For the simulator: stops like a killed process. */
  kill(): void {
    this.#phase = "killed";
    this.#world.clock.end();
    this.#member?.server.kill();
    this.#stopped.resolve(undefined);
  }

  async #open(): Promise<void> {
    const instance = this.#instance;
    const world = this.#world;
    const { disk, random, clock } = world;
    const {
      name,
      listenPeerUrl,
      peers = [],
      advertisePeerUrl,
      allowedOrigins = [],
      autopilot,
      secret,
      backup,
    } = this.#options;
    const drawId = (): MemberId => memberId(randomId(random));
    await finishRetiring(disk);
    await finishFounding(disk);
    const hasData = (await probeDataDir(disk)) === "present";
    const known = { id: drawId(), cluster: await readCluster(disk), startedAt: Math.round(clock.wallNow()) };
    const memory = firstMemory(name, hasData, known);
    const seeds = peers.map((peer) => peer.peerUrl);
    let peerUrl: string | undefined;
    if (listenPeerUrl !== undefined) {
      const listening = await this.#links.listen(listenPeerUrl, allowedOrigins, advertisePeerUrl);
      const url = (peerUrl = advertisePeerUrl ?? listening);
      // The leader could never add this replica, and would keep trying instead of adding another one.
      if (!hasPort(url)) throw badConfig(`the peer address ${url} needs a port`);
      const { discovery = [] } = autopilot;
      if (typeof discovery !== "function") seeds.push(...discovery.map((address) => peerUrlOf(address, url)));
      else this.#discovery = discoveryOf({ ...world, onChange: this.#wake }, discovery, url);
    } else if (memory.data === "none" && memory.cluster !== undefined && backup === undefined) {
      throw badConfig("the data directory belongs to a spare of a cluster, which needs a peer address (listenPeerUrl)");
    }
    const commandOf = (verb: string): string =>
      `${world.ownCommand ?? "quorate"} ${verb} ${peerUrl}${secret ? " --secret-file FILE" : ""}`;
    const how = peerUrl === undefined ? "call `node.recover()`" : `run \`${commandOf("recover")}\``;
    const candidate = clusterId(randomId(random));
    const founderId = (await readFounderId(disk)) ?? candidate;
    this.#founder = new Founder({
      ...world,
      name,
      peerUrl,
      founderId,
      target: backup?.target,
      onChange: this.#wake,
    });
    const own = {
      ...{ name, instance, peerUrl, seeds, drawId, candidate, founderId, command: commandOf("bootstrap") },
      recovery: `${how} (docs/operations/backup-and-restore.md#recover-a-cluster)`,
      bootstrapsByTarget: backup !== undefined && autopilot.bootstrap === undefined,
    };
    this.#life = new Life({ ...own, ...rulesOf(this.#options) }, memory);
    this.state = memory.state;
  }

  async #runToEnd(lock: DiskLock): Promise<void> {
    this.#phase = "running";
    this.#world.clock.every(TICK_MS, () => this.#update());
    await this.#run().catch((cause) => this.#fail(cause));
    if (this.#isKilled) return;
    await this.#release(lock);
    const { failure } = this.#life;
    this.#publish(
      { ...this.state, isReady: false, reason: failure?.message ?? "closed", leader: undefined },
      undefined,
    );
    this.#stopped.resolve(failure);
  }

  get #isKilled(): boolean {
    return this.#phase === "killed";
  }

  async #release(lock: DiskLock | undefined): Promise<void> {
    this.#phase = "ended";
    this.#founder?.close();
    await this.#founder?.busy;
    await this.#links.close();
    this.#world.clock.end();
    // Last, because a process that waits for the directory needs the port too.
    await lock?.close().catch((error) => this.#world.log.warn({ error: String(error) }, "close failed"));
  }

  async #run(): Promise<void> {
    const { disk, log, clock } = this.#world;
    const life = this.#life;
    while (life.failure === undefined) {
      if (life.founded !== undefined) {
        await finishFounding(disk);
        life.installed(clock.now());
      } else if (!life.hasData) {
        const next = (this.#nextTask = deferred<Task>());
        this.#update();
        const task = await next.promise;
        if (task.kind === "stop") return;
        if (task.kind === "adopt") await writeCluster(disk, task.cluster);
        if (task.kind === "adopt" || task.kind === "install") continue;
        await this.#createMember(task);
      }
      this.#update();
      if (life.memory.data === "unopened") await this.#askTarget();
      await this.#runMember();
      if (this.#isKilled) return;
      if (this.#founding !== undefined) await this.#founder.busy;
      if (life.founded !== undefined) continue;
      if (life.memory.data !== "obsolete") return;
      const why = life.isSuperseded ? "a later generation has replaced this member" : "this member was removed";
      log.info({ id: formatId(life.memory.id) }, `${why}: moving its data aside`);
      await retireData(disk, life.memory.cluster!);
      life.retired();
    }
  }

  /** Old disks may return after a recovery, with a quorum. They should not serve again, not even for a moment. */
  async #askTarget(): Promise<void> {
    const { clock } = this.#world;
    const { target } = this.#founder;
    const deadline = clock.now() + TARGET_WAIT_MS;
    while (target?.hasEnded === false && clock.now() < deadline) await sleep(clock, 5);
    if (target !== undefined) this.#update();
  }

  async #createMember(task: Extract<Task, { readonly id: unknown }>): Promise<void> {
    const world = this.#world;
    if (task.kind === "join") return createMember(world, joinState(task), undefined);
    world.log.info({ cluster: formatId(task.id) }, "bootstrapping a new cluster");
    const { name, peerUrl } = this.state;
    await createMember(world, initialStateOf(world, { name, bootstrap: { kind: "alone" } }, peerUrl), task.id);
  }

  /** Resolves when the member has stopped. */
  async #runMember(): Promise<void> {
    const { disk, log, clock } = this.#world;
    const { peers: _, clusterToken, autopilot, ...given } = this.#options;
    const wake = this.#wake;
    const world = {
      ...this.#world,
      clock: this.#processClock,
      log: withoutRemovalError(log),
      disk: withoutLock(disk),
      network: this.#links.memberNetwork,
      isSuperseded: () => this.#life.isSuperseded,
      addressOf: (id: MemberId) => this.#life.memory.addresses.get(id),
      autopilot: {
        observer: { onRoleChange: wake, onMembersChanged: wake, onPeersChanged: wake },
        status: () => this.state.autopilot,
        formed: () => this.#formed?.promise,
      },
    };
    // The directory exists, so this option bootstraps nothing. Only a listed name is tied to its directory.
    const bootstrap = { kind: "alone", hasJoined: rulesOf(this.#options).list !== undefined } as const;
    const options = { ...given, advertisePeerUrl: this.state.peerUrl, bootstrap };
    const server = await Server.open(world, options, this.#metrics);
    const { electionTimeoutMs } = checkedOptions(options);
    const { replica, backups } = server;
    const drainMs = rulesOf(this.#options).closeTimeoutMs / 4;
    this.#member = {
      server,
      executor: new Executor({ replica, backups, drainMs, clock, log, electionTimeoutMs, wake }),
    };
    this.#update();
    const error = await server.stopped;
    this.#member = undefined;
    // The member has logged its error.
    this.#life.memberStopped(error);
    this.#update();
  }

  #fail(cause: unknown): void {
    if (this.#life.failure !== undefined) return;
    const message = `quorate: ${messageOf(cause)}`;
    const error = StoreError.is(cause) ? cause : new StoreError("INTERNAL", { outcome: "unknown", cause, message });
    this.#life.failure = error;
    this.#world.log.error({ code: error.code, error: error.message }, "the member is stopping");
  }

  readonly #wake = (): void => {
    if (this.#isUpdateDue) return;
    this.#isUpdateDue = true;
    this.#world.clock.defer(() => {
      this.#isUpdateDue = false;
      this.#update();
    });
  };

  /** An error here stops the replica, never the embedding process. */
  #update(): void {
    if (this.#phase !== "running") return;
    try {
      this.#step();
    } catch (cause) {
      this.#fail(cause);
      this.#start({ kind: "stop" });
      void this.member?.close({ transferLeadership: false });
    }
  }

  #step(): void {
    const life = this.#life;
    const { addresses } = life.memory;
    const { server, executor } = this.#member ?? {};
    const output = life.update(this.#input());
    const { task, closeMember, discoveryIntervalMs, targetCall, founding, objectionToFounding, plan } = output;
    if (output.holdsClients) this.#formed ??= deferred();
    else {
      this.#formed?.resolve();
      this.#formed = undefined;
    }
    if ([...life.memory.addresses].some(([id, url]) => addresses.get(id) !== url)) server?.replica.updatePeers();
    if (discoveryIntervalMs !== undefined) this.#discovery?.refresh(undefined, discoveryIntervalMs);
    if (targetCall !== undefined) this.#founder.target?.refresh(targetCall.lists, targetCall.intervalMs);
    if (founding !== undefined) this.#found(founding).catch((error) => this.#onFoundingFailed(error));
    if (objectionToFounding !== undefined) {
      this.#founder.cancel(
        new StoreError("CANCELLED", { message: `quorate: nothing was changed, because ${objectionToFounding}` }),
      );
    }
    this.#links.setTargets(output.targets);
    if (task !== undefined) this.#start(task);
    if (plan !== undefined) executor?.follow(plan);
    if (closeMember?.isOverdue === true && server?.isRunning === true) {
      this.#world.log.warn({ pending: plan?.status.pending }, "closing before another replica has taken over");
    }
    // A graceful close would wait for the calls in flight, which get no response after a removal.
    if (life.memory.data === "obsolete") server?.fail(new StoreError("MEMBER_REMOVED"));
    else if (closeMember !== undefined) void server?.close(closeMember);
    if (output.report.peerUrl !== "") this.#links.publish(output.report);
    this.#publish(life.memory.state, output.usesMember ? server : undefined);
  }

  /** Runs the executor too. */
  #input(): Input {
    const { reports, found, tried, problem } = this.#links;
    const { clock } = this.#world;
    const { target } = this.#founder;
    const [now, failure] = [clock.now(), this.#foundingFailure];
    const input = {
      ...{ now, wallNow: clock.wallNow(), reports, found, tried, problem, isIdle: this.#nextTask !== undefined },
      ...{ discovery: this.#discovery, founding: this.#founding },
      target: target && {
        hasEnded: target.hasEnded,
        failure: target.failure,
        value: this.#founder.withoutCorrupt(target.value),
      },
      foundingFailure: failure !== undefined && now < failure.until ? failure.text : undefined,
    };
    if (this.#member === undefined) return { ...input, member: undefined };
    const { server, executor } = this.#member;
    const { id, replica, clientUrl, localUrl } = server;
    const { number: generation, isSealed, markerTime, recoveryRevision } = replica.machine.generation;
    const identity = { id: server.clusterId, peerId: server.peerClusterId, generation, recoveryRevision };
    const cluster = server.clusterId === NO_CLUSTER ? undefined : identity;
    return {
      ...input,
      member: {
        ...{ ...replica.soft, id, cluster, clientUrl, localUrl, conf: replica.conf, members: server.members() },
        phase: replica.isRunning ? "running" : replica.isStopped ? "stopped" : "closing",
        plan:
          cluster === undefined || this.#life.isSuperseded
            ? undefined
            : executor.run(...this.#life.leadership(reports)),
        position: { ...replica.lastEntry, generation, isSealed, revision: replica.machine.revision },
        markerTime,
        isUploadingSeal: server.backups?.isUploadingSeal === true,
        isConnectedTo: (other) => replica.connectedSince(other) !== undefined,
        hasPersistedRemovalOf: (other) => replica.rejects(other),
      },
    };
  }

  #start(task: Task): void {
    this.#nextTask?.resolve(task);
    this.#nextTask = undefined;
  }

  #publish(state: ReplicaState, server: Server | undefined): void {
    const { log, clock } = this.#world;
    const before = this.state;
    if (state.isReady || this.#life.isClosing || this.#phase !== "running") this.#notReady = undefined;
    else this.#notReady ??= { since: clock.now() };
    const notReady = this.#notReady;
    if (notReady !== undefined && clock.now() - notReady.since >= WARN_AFTER_MS && state.reason !== notReady.logged) {
      notReady.logged = state.reason;
      log.warn({ reason: state.reason }, NOT_READY);
    }
    if (server === this.server && textOf(state) === textOf(before)) return;
    if (state.role !== before.role) log.info({ role: state.role }, "the replica has a new role");
    const other = state.autopilot?.otherClusters[0];
    if (other !== undefined && other.clusterId !== before.autopilot?.otherClusters[0]?.clusterId) {
      log.error({ replica: other.name, cluster: formatId(other.clusterId) }, SECOND_CLUSTER);
    }
    this.state = state;
    this.server = server;
    this.#listeners.notify();
  }

  /** Resolves with the first result that is defined. Rejects with `STOPPED` if the replica stops first. */
  #until<T>(read: () => T | undefined, outcome: "rejected" | "unknown" = "rejected"): Promise<T> {
    return new Promise((resolve, reject) => {
      const poll = (): void => {
        const result = read();
        if (result === undefined) this.#world.clock.after(10, poll);
        else resolve(result);
      };
      poll();
      void this.stopped.then((cause) => reject(new StoreError("STOPPED", { outcome, cause })));
    });
  }
}

/** Throws `BAD_CONFIG`. */
function checkOptions({ peers, clusterToken, autopilot, ...options }: AutopilotReplicaOptions): void {
  check(AUTOPILOT_OPTIONS, autopilot, "autopilot", "BAD_CONFIG");
  checkedOptions({ ...options, bootstrap: { kind: "alone" } });
  if (options.secret === "") throw badConfig("the cluster secret is empty");
  if (options.listenPeerUrl === undefined) requireAlone(autopilot, peers !== undefined);
  const names = peers?.map(({ name }) => name).sort();
  if (names !== undefined && (names.length === 0 || new Set(names).size < names.length)) {
    throw badConfig(`peers must list at least one replica, and each name once: ${names.join(", ")}`);
  }
}

function rulesOf(
  options: AutopilotReplicaOptions,
): Pick<LifeOptions, "list" | "policy" | "closeTimeoutMs" | "clusterToken" | "zone"> {
  const { peers, clusterToken = DEFAULT_CLUSTER_TOKEN, autopilot } = options;
  const names = autopilot.bootstrap === undefined ? peers?.map(({ name }) => name).sort() : undefined;
  return {
    list: names && { kind: "list", names, list: JSON.stringify(names) },
    policy: {
      listed: names,
      voters: autopilot.voters ?? AUTOPILOT_DEFAULTS.voters,
      standbys: autopilot.standbys ?? AUTOPILOT_DEFAULTS.standbys,
      swapAfterMs: autopilot.swapAfterMs ?? AUTOPILOT_DEFAULTS.swapAfterMs,
      stabilizationMs: autopilot.stabilizationMs ?? AUTOPILOT_DEFAULTS.stabilizationMs,
    },
    clusterToken,
    zone: autopilot.zone,
    closeTimeoutMs: autopilot.closeTimeoutMs ?? AUTOPILOT_DEFAULTS.closeTimeoutMs,
  };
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
