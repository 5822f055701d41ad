/** The platform of a churn run. It starts and stops replicas, and knows the truth about their disks and the quorum. */

import { GATHER_LAST_MS } from "../../../../src/autopilot/decide.ts";
import { messageOf, StoreError } from "../../../../src/base/errors.ts";
import { type ClusterId, formatId, type MemberId, NO_CLUSTER } from "../../../../src/base/ids.ts";
import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import { sleep } from "../../../../src/platform/clock.ts";
import type { Logger } from "../../../../src/platform/log.ts";
import { silent } from "../../../../src/platform/log.ts";
import { SYSTEM_USER } from "../../../../src/protocol/identity.ts";
import { isJoint, isMember } from "../../../../src/raft/membership.ts";
import type { ConfState } from "../../../../src/raft/membership-types.ts";
import type { CloseOptions } from "../../../../src/replica/local-replica.ts";
import { recoverThroughTarget } from "../../../../src/replica/recovery/requests.ts";
import type { RecoveryRequest } from "../../../../src/replica/status.ts";
import type { ServerOptions } from "../../../../src/server/options.ts";
import type { Server } from "../../../../src/server/server.ts";
import { FIRST_GENERATION, type Generation } from "../../../../src/state-machine/records.ts";
import type { LinkFaults } from "../../../../src/testing/cluster.ts";
import type { MemoryTarget } from "../../../../src/testing/memory-target.ts";
import type { CrashMode, SimulatedWorld } from "../../../../src/testing/world.ts";
import { listOf, peerUrlOf, type SimulatedReplica, SimulatedReplicas } from "../../../support/simulated-replicas.ts";
import { HashAgreement } from "../../framework/checkers/hash-agreement.ts";
import type { FaultControls } from "../../framework/nemesis.ts";

/**
 * With a list, names and addresses are fixed, as in a StatefulSet. With discovery, the backup target bootstraps the
 * cluster, or else an operator.
 */
export type Bootstrap = "list" | "discovery";

/** A replica with its disk. It outlives its processes. */
export interface Pod {
  /** The simulated host. No two pods have the same one. */
  readonly host: string;
  readonly name: string;
  readonly zone: string | undefined;
  url: string;
  /** Every member id that its processes have drawn or opened. */
  readonly ids: Set<MemberId>;
  /** The configuration that its member has applied last. */
  conf: ConfState | undefined;
  /** Its disk is lost, or will be when its process exits. */
  isDoomed: boolean;
  /** Its last process has closed a sealed member. Only such a directory may be copied. */
  isSealed: boolean;
  process: Process | undefined;
}

interface Process {
  readonly exited: PromiseWithResolvers<void>;
  application: Application | undefined;
  member: Server | undefined;
  /** When it got SIGTERM. */
  closingSince: number | undefined;
  /** Whether a quorum of the voters ran then, and had not got the signal long before. */
  hadQuorum?: boolean;
}

/** What runs in a process, beside quorate. */
export interface Application {
  /** Starts no more calls, and resolves when those in flight have ended. */
  drain(): Promise<void>;
  onPause(isPaused: boolean): void;
  onExit(): void;
}

interface FleetOptions {
  readonly bootstrap: Bootstrap;
  readonly hasBackup: boolean;
  readonly voters: number;
  readonly standbys: number;
  /** The pods take turns in this many zones. 0: they have none. */
  readonly zones: number;
  /** How many replicas start first. With a list, these are the listed ones. */
  readonly founders: number;
  readonly swapAfterMs: number;
  readonly stabilizationMs: number;
  readonly closeTimeoutMs: number | undefined;
  readonly server: Partial<ServerOptions>;
  readonly log: (host: string) => Logger;
  readonly note: (note: string, member: string, detail: string) => void;
  readonly launch: (host: string, replica: SimulatedReplica) => Application;
  readonly onClockRate: (host: string, rate: number) => void;
}

/** After SIGTERM, a platform waits this long before it kills the process. */
const GRACE_MS = 10_000;
/** After a fault, the replicas may need this long to reconnect and to elect a leader. */
const AFTERMATH_MS = 5_000;

export class Fleet implements FaultControls {
  readonly world: SimulatedWorld;
  readonly options: FleetOptions;
  readonly replicas: SimulatedReplicas;
  readonly founders: readonly string[];
  /** The pods whose disks exist, by host. */
  readonly pods = new Map<string, Pod>();
  /** By generation, because the log of a generation goes on after its seal. */
  readonly hashes = new Map<number, HashAgreement>();
  /** The newest generation that any member has had. */
  generation: Generation = FIRST_GENERATION;
  /** The id of each cluster that a member has ever had. */
  readonly clusters = new Set<ClusterId>();
  /** The peer ids that the members of each generation have had. */
  readonly peerIds = new Map<number, Set<ClusterId>>();
  /** The generations that have begun although their predecessor was not sealed, and nobody had called `recover`. */
  readonly usurpers: number[] = [];
  /** Generations that have begun below a term that clients may have seen. */
  readonly fallenTerms: string[] = [];
  /** Processes that had not exited when their grace period ended. */
  readonly overdue: string[] = [];
  /** The newest configuration that any member has applied. */
  conf: ConfState | undefined;
  /** The lowest number of voters since the cluster first had all of them. */
  fewestVoters: number = Infinity;
  /** Some process has got SIGTERM. Without that, no cluster may shrink. */
  hasTerminated = false;
  /** When a quorum of the voters last had a process. */
  quorumAt: number = -Infinity;
  /** Replaces the true result of discovery. */
  lie: ((truth: readonly string[]) => Promise<readonly string[]>) | undefined;
  /** Runs when a pod gets the command that begins the cluster. */
  onCommand: ((pod: Pod) => void) | undefined;
  readonly #random: RandomSource;
  readonly #lost = new Set<MemberId>();
  readonly #partitions: (readonly [string, string])[] = [];
  readonly #sealed = new Set<number>();
  /** The faults in effect that can keep a leader from sealing and uploading its data. */
  readonly #obstacles = new Set<string>();
  /** When there last was such a fault, or a crash. */
  #obstructedAt = -Infinity;
  /** The hosts whose disks have ever been full. */
  readonly #filled = new Set<string>();
  /** The failures with `BACKUP_INCOMPLETE` that a fault explains. */
  readonly #explained: string[] = [];
  #hasCalledRecover = false;
  #appliedIndex = -1;
  #highestTerm = 0;
  #created = 0;
  #addresses = 0;

  constructor(world: SimulatedWorld, options: FleetOptions) {
    this.world = world;
    this.options = options;
    this.#random = world.random("fleet");
    this.replicas = new SimulatedReplicas(world, () => options.server, options.log);
    this.founders = Array.from({ length: options.founders }, (_, i) => `r${i + 1}`);
  }

  /** Starts a replica with an empty disk. By default, it has a new name and a new address. */
  create(name = `r${this.#created + 1}`, url = this.founders.includes(name) ? peerUrlOf(name) : this.newUrl()): Pod {
    // Two faults may replace the same replica at once.
    const holder = this.kept.find((pod) => pod.url === url);
    if (holder !== undefined) return holder;
    const pod = this.#add(name, url);
    this.start(pod.host);
    return pod;
  }

  /** A pod with a copy of this one's directory, and a new address. It does not run yet. A listed name is tied to its directory. */
  copy(original: Pod): Pod {
    const pod = this.#add(this.options.bootstrap === "list" ? original.name : `r${this.#created + 1}`, this.newUrl());
    this.world.host(original.host).disk.checkpoint()(this.world.host(pod.host).disk);
    return pod;
  }

  #add(name: string, url: string): Pod {
    const host = `${name}.${++this.#created}`;
    const zone = this.options.zones === 0 ? undefined : `zone${this.#created % this.options.zones}`;
    const pod = {
      host,
      name,
      zone,
      url,
      ids: new Set<MemberId>(),
      conf: undefined,
      isDoomed: false,
      isSealed: false,
      process: undefined,
    };
    this.pods.set(host, pod);
    return pod;
  }

  newUrl(): string {
    return peerUrlOf(`ip${++this.#addresses}`);
  }

  /** Does nothing if the pod runs, is doomed, or if another pod has its address. */
  start(host: string): void {
    const pod = this.pods.get(host);
    if (pod === undefined || pod.isDoomed || pod.process !== undefined) return;
    if (this.running.some(({ url }) => url === pod.url)) return;
    const { bootstrap, voters, standbys, swapAfterMs, stabilizationMs, closeTimeoutMs, note, launch } = this.options;
    const process: Process = {
      exited: Promise.withResolvers(),
      application: undefined,
      member: undefined,
      closingSince: undefined,
    };
    pod.process = process;
    pod.isSealed = false;
    note("boot", host, pod.url);
    const autopilot = { voters, standbys, zone: pod.zone, swapAfterMs, stabilizationMs, closeTimeoutMs };
    const discovery = () => this.#discover();
    const backup = this.options.hasBackup ? { intervalMs: 3_000 } : undefined;
    const own =
      bootstrap === "list" ? { peers: listOf(this.founders), autopilot } : { autopilot: { ...autopilot, discovery } };
    this.replicas.start(host, { name: pod.name, listenPeerUrl: pod.url, backup, ...own }).then(
      (replica) => {
        process.application = launch(host, replica);
        replica.autopilot.onChange(() => this.observe());
        void replica.autopilot.stopped.then((error) => {
          if (pod.process !== process) return;
          pod.isSealed = process.member?.raftHost.machine.generation.isSealed === true && error === undefined;
          if (error === undefined) return;
          if (error.code === "BACKUP_INCOMPLETE" && this.#couldNotSeal(process)) {
            this.#explained.push(`${host}: ${error.code} ${error.message}`);
          }
          this.kill(host, "process");
        });
      },
      (error) => {
        const code = StoreError.is(error) ? error.code : "no code";
        this.replicas.failures.push(`${host}: ${code} at the start: ${messageOf(error)}`);
        this.kill(host, "process");
      },
    );
  }

  /** Whether a fault has hit the shutdown of this process, or too few voters were left when it began. */
  #couldNotSeal({ closingSince, hadQuorum }: Process): boolean {
    if (closingSince === undefined) return false;
    return !hadQuorum || this.#obstacles.size > 0 || this.#obstructedAt >= closingSince - AFTERMATH_MS;
  }

  #obstruct(what: string, isOn: boolean): void {
    if (this.#obstacles.delete(what) || isOn) this.#obstructedAt = this.world.clock.now();
    if (isOn) this.#obstacles.add(what);
  }

  failTarget(fault: MemoryTarget["fault"] | "slow"): void {
    this.world.backupTarget.fault = fault === "slow" ? undefined : fault;
    this.world.backupTarget.latencyMs = fault === "slow" ? 500 * this.#random() : 5;
    this.#obstruct("target", fault !== undefined);
  }

  /** The operator's command, with the address of a pod, or else with the backup URL. */
  recover(pod: Pod | undefined, options: RecoveryRequest = {}): Promise<unknown> {
    this.#hasCalledRecover = true;
    // A listed replica may have moved to another address. The operator knows that nothing will run at the old one.
    const listed = this.options.bootstrap === "list" ? this.founders.map(peerUrlOf) : [];
    const request = { ...options, gone: listed.filter((url) => !this.kept.some((pod) => pod.url === url)) };
    if (pod !== undefined) return this.replicas.get(pod.host).autopilot.recover(request);
    const operator = this.world.host("operator");
    operator.kill("process");
    const process = operator.boot(silent);
    return recoverThroughTarget(process, this.world.backupTarget.through(process.clock), request);
  }

  async #discover(): Promise<readonly string[]> {
    await sleep(this.world.clock, 20 * this.#random());
    const truth = this.running.map(({ url }) => url);
    return this.lie === undefined ? truth : this.lie(truth);
  }

  kill(host: string, mode: CrashMode): void {
    const pod = this.pods.get(host);
    if (pod === undefined) return;
    this.observe();
    const { process } = pod;
    pod.process = undefined;
    const hasStopped = this.replicas.running.get(host) === undefined && process?.closingSince !== undefined;
    if (process !== undefined && !hasStopped) this.#obstructedAt = this.world.clock.now();
    process?.application?.onExit();
    this.replicas.kill(host, mode);
    if (process !== undefined) this.options.note("exit", host, pod.isDoomed ? "its disk is lost" : mode);
    if (pod.isDoomed) this.pods.delete(host);
    process?.exited.resolve();
  }

  /** SIGTERM. With `drains`, the application hands over, and completes its calls meanwhile. Resolves when the process has exited. */
  async terminate(pod: Pod, { drains, ...options }: CloseOptions & { readonly drains: boolean }): Promise<void> {
    const { host, process } = pod;
    if (process?.application === undefined) return this.kill(host, "process");
    if (process.closingSince !== undefined) return process.exited.promise;
    const now = this.world.clock.now();
    const stays = (id: MemberId): boolean =>
      this.running.some(
        ({ process }) => process!.member?.id === id && now - (process!.closingSince ?? now) < GATHER_LAST_MS / 2,
      );
    process.hadQuorum = this.conf !== undefined && isQuorum(this.conf, stays);
    process.closingSince = now;
    this.hasTerminated = true;
    if (drains && options.leave !== true) void this.replicas.handover(host);
    this.options.note("SIGTERM", host, options.leave === true ? "leave" : "");
    const grace = this.world.clock.after(GRACE_MS, () => {
      this.overdue.push(host);
      this.kill(host, "process");
    });
    const close = async (draining: Promise<void>): Promise<void> => {
      if (drains) await draining;
      if (pod.process === process) await this.replicas.close(host, options);
      if (pod.process === process) this.kill(host, "process");
    };
    await Promise.race([close(process.application.drain()), process.exited.promise]);
    grace.cancel();
  }

  /** From now on, the pod does not start again, and its disk goes with its process. */
  doom(pod: Pod): void {
    pod.isDoomed = true;
    this.observe();
    for (const id of pod.ids) this.#lost.add(id);
  }

  /** Kills the pod and takes its disk away. Returns a function that brings it back. */
  unmount(pod: Pod): () => void {
    this.doom(pod);
    this.kill(pod.host, "process");
    return () => {
      if (this.kept.some(({ url }) => url === pod.url)) return;
      for (const id of pod.ids) this.#lost.delete(id);
      pod.isDoomed = false;
      this.pods.set(pod.host, pod);
      this.start(pod.host);
    };
  }

  /** Starts replicas until enough of them may vote. */
  refill(): void {
    for (const name of this.missing) this.create(name);
    // Of two replicas with one name, only one may vote.
    while (new Set(this.kept.map(({ name }) => name)).size < this.options.voters) this.create();
  }

  /** The listed names without a pod. */
  get missing(): readonly string[] {
    if (this.options.bootstrap !== "list") return [];
    return this.founders.filter((name) => ![...this.pods.values()].some((pod) => pod.name === name));
  }

  get isReady(): boolean {
    return this.running.every((pod) => this.stateOf(pod)?.isReady === true);
  }

  /** Whether a quorum keeps its disks without this pod's, even if a membership change is in flight. */
  canLose(pod: Pod): boolean {
    this.observe();
    const { conf } = this;
    // Any pod may be about to found the next generation.
    if (conf === undefined || this.generation.isSealed) return false;
    // The cluster may be about to shrink to this pod.
    if (
      this.options.bootstrap === "discovery" &&
      this.running.some(({ process }) => process!.closingSince !== undefined)
    )
      return false;
    const voters = Math.min(conf.voters.length, isJoint(conf) ? conf.votersOutgoing.length : Infinity);
    // A member may still need the quorum of a configuration that the others have left.
    const confs = [conf, ...this.#confsOfVoters];
    const lost = [...new Set([...this.#lost, ...pod.ids])].filter((id) => confs.some((each) => isMember(each, id)));
    return voters >= 3 && lost.length <= (voters - 1) / 2;
  }

  /** Whether the disks of a quorum exist. */
  get hasQuorum(): boolean {
    this.observe();
    const exists = (id: MemberId): boolean => !this.#lost.has(id);
    return this.conf === undefined || [this.conf, ...this.#confsOfVoters].every((conf) => isQuorum(conf, exists));
  }

  get #confsOfVoters(): readonly ConfState[] {
    return this.kept.flatMap((pod) => (pod.conf !== undefined && this.votes(pod) ? [pod.conf] : []));
  }

  votes({ ids }: Pod): boolean {
    return [...(this.conf?.voters ?? []), ...(this.conf?.votersOutgoing ?? [])].some((id) => ids.has(id));
  }

  /** The pods that are not doomed. */
  get kept(): readonly Pod[] {
    return [...this.pods.values()].filter(({ isDoomed }) => !isDoomed);
  }

  get running(): readonly Pod[] {
    return [...this.pods.values()].filter(({ process }) => process !== undefined);
  }

  stateOf({ host }: Pod): SimulatedReplica["autopilot"]["state"] | undefined {
    return this.replicas.running.get(host)?.autopilot.state;
  }

  pick<T>(items: readonly T[]): T | undefined {
    return items[randomInt(this.#random, 0, Math.max(0, items.length - 1))];
  }

  /** Reads the ids and the configuration of each replica. */
  observe(): void {
    const up = new Set<MemberId>();
    for (const [host, { autopilot }] of this.replicas.running) {
      const pod = this.pods.get(host)!;
      const { member, state } = autopilot;
      pod.ids.add(state.id);
      if (pod.isDoomed) this.#lost.add(state.id);
      // A member may apply the seal, and close, between two calls.
      const last = pod.process!.member?.raftHost.machine.generation;
      if (last?.isSealed === true) this.#sealed.add(last.number);
      if (member === undefined) continue;
      up.add(member.id);
      if (pod.process!.member !== member) this.options.note("start", formatId(member.id), host);
      pod.process!.member = member;
      if (member.clusterId === NO_CLUSTER) continue;
      this.clusters.add(member.clusterId);
      const { conf, machine } = member.raftHost;
      pod.conf = conf;
      const { generation } = machine;
      this.#recordGeneration(generation, member.peerClusterId);
      if (generation.number > this.generation.number && machine.applied.term < this.#highestTerm) {
        this.fallenTerms.push(`generation ${generation.number}: ${machine.applied.term} after ${this.#highestTerm}`);
      }
      this.#highestTerm = Math.max(this.#highestTerm, machine.applied.term);
      if ((generation.number - this.generation.number || machine.applied.index - this.#appliedIndex) <= 0) continue;
      this.generation = generation;
      this.#appliedIndex = machine.applied.index;
      this.conf = conf;
      if (conf.voters.length >= this.options.voters || this.fewestVoters < Infinity) {
        this.fewestVoters = Math.min(this.fewestVoters, conf.voters.length);
      }
    }
    if (this.conf !== undefined && isQuorum(this.conf, (id) => up.has(id))) this.quorumAt = this.world.clock.now();
  }

  #recordGeneration({ number, isSealed }: Generation, peerId: ClusterId): void {
    if (isSealed) this.#sealed.add(number);
    if (!this.peerIds.has(number)) {
      if (number > 1 && !this.#sealed.has(number - 1) && !this.#hasCalledRecover) this.usurpers.push(number);
      this.#hasCalledRecover = false;
      this.peerIds.set(number, new Set());
    }
    this.peerIds.get(number)!.add(peerId);
  }

  /** Compares the states of the members. */
  sample(): void {
    this.observe();
    for (const [host, { autopilot }] of this.replicas.running) {
      if (autopilot.member === undefined || autopilot.member.clusterId === NO_CLUSTER) continue;
      const { applied, stateHash } = autopilot.member.status();
      const { number } = autopilot.member.raftHost.machine.generation;
      if (!this.hashes.has(number)) this.hashes.set(number, new HashAgreement());
      this.hashes.get(number)!.add({ member: host, time: this.world.clock.now(), applied, stateHash });
    }
  }

  get names(): readonly string[] {
    return [...this.pods.keys()];
  }

  get leader(): string | undefined {
    return this.replicas.leader;
  }

  partition(from: string, to: string): void {
    this.#partitions.push([from, to]);
    this.world.network.cut(from, to);
    this.#obstruct("partition", true);
  }

  heal(): void {
    for (const [from, to] of this.#partitions.splice(0)) this.world.network.heal(from, to);
    this.#obstruct("partition", false);
  }

  setLinkFaults({ loss = 0, duplicate = 0, reorder = 0, delayMs = 0 }: Partial<LinkFaults> = {}): void {
    const { names } = this;
    const { network } = this.world;
    this.#obstruct("links", loss + duplicate + reorder + delayMs > 0);
    for (const from of names) {
      for (const to of names.filter((name) => name !== from)) {
        network.loss(from, to, loss);
        network.duplicate(from, to, duplicate);
        network.reorder(from, to, reorder);
        network.delay(from, to, delayMs);
      }
    }
  }

  stallDisk(host: string, isStalled: boolean): void {
    this.world.host(host).disk.stall(isStalled);
    this.#obstruct(`stall of ${host}`, isStalled);
  }

  /** With undefined, the disk is healthy again. */
  slowDisk(host: string, syncMs: number | undefined): void {
    this.world.host(host).disk.syncMs = syncMs;
    this.#obstruct(`slow disk of ${host}`, syncMs !== undefined);
  }

  /** Limits the bandwidth to this host. */
  throttle(host: string, bytesPerSecond: number): void {
    for (const from of this.world.hostNames) this.world.network.throttle(from, host, bytesPerSecond);
    this.#obstruct(`throttled link of ${host}`, bytesPerSecond < Infinity);
  }

  pause(host: string, isPaused: boolean): void {
    const process = this.pods.get(host)?.process;
    this.#obstruct(`pause of ${host}`, isPaused);
    if (process === undefined) return;
    process.application?.onPause(isPaused);
    if (isPaused) this.world.host(host).pause();
    else this.world.host(host).resume();
  }

  transferLeadership(): void {
    const leader = this.replicas.running.get(this.leader ?? "")?.autopilot.member;
    const target = this.pick(this.conf?.voters ?? []);
    if (leader === undefined || target === undefined || this.world.host(this.leader!).paused) return;
    // A transfer may fail under faults.
    leader.handle({ kind: "moveLeader", target }, { timeoutMs: 5_000 }, SYSTEM_USER).catch(() => {});
  }

  setClock(host: string, rate: number, jumpMs: number): void {
    const { drift } = this.world.host(host);
    drift.rate = rate;
    drift.jumpWall(jumpMs);
    this.options.onClockRate(host, rate);
  }

  fillDisk(host: string, isFull: boolean): void {
    if (isFull) this.#filled.add(host);
    this.#obstruct(`full disk of ${host}`, isFull);
    this.world.host(host).disk.fillUp(isFull ? randomInt(this.#random, 0, 2_000) : undefined);
  }

  /** The errors with which replicas have stopped, unless a fault explains them. */
  get failures(): readonly string[] {
    const excuses = [...this.#filled].map((host) => `${host}: DISK_FULL `);
    const left = this.replicas.failures.filter((failure) => !excuses.some((excuse) => failure.startsWith(excuse)));
    for (const failure of this.#explained) left.splice(left.indexOf(failure), 1);
    return left;
  }

  readonly compact: () => never = unsupported;
  readonly corruptDisk: () => never = unsupported;
  readonly replace: () => never = unsupported;
  readonly addTemporaryMember: () => never = unsupported;
  readonly crashCandidate: () => never = unsupported;
}

function unsupported(): never {
  throw new Error("a churn run has no such fault");
}

function isQuorum({ voters, votersOutgoing }: ConfState, counts: (id: MemberId) => boolean): boolean {
  return [voters, votersOutgoing].every((ids) => ids.length === 0 || ids.filter(counts).length > ids.length / 2);
}
