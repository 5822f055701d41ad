/** Replicas with the autopilot in a simulated world. Each is what `Node.open({ autopilot })` starts. */

import { type AutopilotSettings, stopTimesOf } from "../../src/autopilot/options.ts";
import { positionOf } from "../../src/backup/names.ts";
import { onceAborted } from "../../src/base/abort.ts";
import { messageOf, StoreError } from "../../src/base/errors.ts";
import type { Client } from "../../src/client/client.ts";
import { Router } from "../../src/client/router.ts";
import type { BackupTarget } from "../../src/platform/backup-target.ts";
import { type Clock, sleep } from "../../src/platform/clock.ts";
import { type Logger, silent } from "../../src/platform/log.ts";
import type { StaticMember } from "../../src/raft-host/options.ts";
import { Lifecycle, type LifecycleOptions } from "../../src/replica/lifecycle.ts";
import {
  type CloseOptions,
  closeReplica,
  followReplica,
  handOver,
  type LocalReplica,
  throughStages,
} from "../../src/replica/local-replica.ts";
import type { CrashMode, SimulatedWorld } from "../../src/testing/world.ts";
import { peerClientDialer } from "../../src/transport/peer/peer-client.ts";

export interface SimulatedReplica {
  readonly autopilot: LocalReplica & Pick<Lifecycle, "member" | "kill">;
  readonly router: Router;
  /** Like `node.client()`. */
  readonly client: Client;
}

export type ReplicaOptions = Partial<LifecycleOptions>;

export const SECRET = "the cluster secret";
export const peerUrlOf = (host: string): string => `ws://${host}:7401`;
export const listOf = (names: readonly string[]): StaticMember[] =>
  names.map((name) => ({ name, peerUrl: peerUrlOf(name) }));

export class SimulatedReplicas {
  readonly world: SimulatedWorld;
  /** The running replicas, by host. */
  readonly running = new Map<string, SimulatedReplica>();
  /** Errors with which replicas have stopped by themselves. */
  readonly failures: string[] = [];
  /** The hosts that cannot reach the backup target. That is the world's, unless the option `backup` has one. */
  readonly withoutTarget = new Set<string>();
  /** Decides for each call of the world's target whether it fails. */
  failsCall: () => boolean = () => false;
  /** The hosts on which another process shares the directory, and still needs the cluster. */
  readonly wanted = new Set<string>();
  /** As in a Deployment: discovery returns the running replicas. Without `backup`, the first replica gets the bootstrap command. */
  readonly platform: AutopilotSettings = {
    discovery: async () => [...this.running.values()].map(({ autopilot }) => autopilot.state.peerUrl!),
  };
  /** How long the world's backup target takes for each chunk of a snapshot, or for each 256 KiB of a larger one. */
  snapshotChunkMs = 0;
  /** The next upload of a log object gets no response. */
  hangsNextLogUpload = false;
  /** How many uploads of snapshots have begun while that was above 0. */
  snapshotUploads = 0;
  /** How many have begun at all. */
  allSnapshotUploads = 0;
  /** Each upload of a snapshot first makes no progress for this long, as one large request does on a slow link. */
  snapshotDelayMs = 0;
  /** Whether the replicas that start from now on run on Kubernetes. */
  isInPod = false;
  /** The `backup.url` of the replicas that start from now on. It only tells targets apart. */
  backupUrl: string | undefined;
  #starts = 0;
  readonly #options: (replicas: SimulatedReplicas) => ReplicaOptions;
  readonly #log: (host: string) => Logger;

  /** `options` returns the options of every replica. */
  constructor(
    world: SimulatedWorld,
    options: (replicas: SimulatedReplicas) => ReplicaOptions = ({ platform }) => ({ autopilot: platform }),
    log: (host: string) => Logger = () => silent,
  ) {
    this.world = world;
    this.#options = options;
    this.#log = log;
  }

  /** Starts a replica on this host. Resolves when it listens, which takes virtual time. */
  async start(host: string, options: ReplicaOptions = {}): Promise<SimulatedReplica> {
    const process = {
      ...this.world.host(host).boot(this.#log(host)),
      isInPod: this.isInPod,
      backupUrl: this.backupUrl,
    };
    const all = { name: host, listenPeerUrl: peerUrlOf(host), secret: SECRET, ...this.#options(this), ...options };
    const target = all.backup?.target ?? this.#targetOf(host, process.clock);
    const own = { autopilot: {}, ...all, backup: all.backup && { ...all.backup, target } };
    const isFirst = this.#starts++ === 0;
    const started = await Lifecycle.start(process, own, undefined, () => this.wanted.has(host));
    const autopilot = Object.defineProperties(throughStages(started), {
      member: { get: () => started.member },
      kill: { value: () => started.kill() },
    }) as LocalReplica as SimulatedReplica["autopilot"];
    const dial = peerClientDialer({ ...process, secret: all.secret });
    const router = new Router({
      ...process,
      dial,
      outlivesMember: true,
      holder: host,
      stopTimes: stopTimesOf(own.autopilot ?? {}),
    });
    followReplica(router, autopilot);
    const replica = { autopilot, router, client: router.client() };
    this.running.set(host, replica);
    void autopilot.stopped.then((error) => {
      if (error === undefined) return;
      this.failures.push(`${host}: ${error.code} ${error.message}`);
      this.kill(host);
    });
    if (isFirst && own.autopilot.discovery === this.platform.discovery && own.backup === undefined) {
      autopilot.bootstrap().catch((error) => {
        if (!StoreError.is(error, "STOPPED")) this.failures.push(`${host}: bootstrap: ${messageOf(error)}`);
      });
    }
    return replica;
  }

  #targetOf(host: string, clock: Clock): BackupTarget {
    const target = this.world.backupTarget.through(clock, () => this.withoutTarget.has(host) || this.failsCall());
    return {
      ...target,
      put: (name, source, signal) => {
        const { snapshotChunkMs } = this;
        const backup = positionOf(name);
        if (backup?.log !== undefined && this.hangsNextLogUpload) {
          this.hangsNextLogUpload = false;
          return new Promise((_, reject) => onceAborted(signal, () => reject(signal.reason)));
        }
        if (backup === undefined || backup.log !== undefined) return target.put(name, source, signal);
        this.allSnapshotUploads += 1;
        if (this.snapshotDelayMs > 0)
          return sleep(clock, this.snapshotDelayMs).then(() => target.put(name, source, signal));
        if (snapshotChunkMs === 0) return target.put(name, source, signal);
        this.snapshotUploads += 1;
        async function* slowly(): AsyncGenerator<Uint8Array, void, undefined> {
          for await (const chunk of source) {
            yield chunk;
            await sleep(clock, snapshotChunkMs * Math.max(1, Math.floor(chunk.length / (256 << 10))));
          }
        }
        return target.put(name, slowly(), signal);
      },
    };
  }

  /** As `node.handover()`. */
  handover(host: string): Promise<void> {
    const { router, autopilot } = this.get(host);
    return handOver(router, autopilot);
  }

  /** SIGTERM: closes the replica as `node.close()` does, and then ends its process. */
  async close(host: string, options: CloseOptions = {}): Promise<void> {
    const replica = this.get(host);
    await closeReplica(replica.router, replica.autopilot, options);
    // The process may have been killed meanwhile, and another one started.
    if (this.running.get(host) === replica) this.kill(host);
  }

  kill(host: string, mode: CrashMode = "process"): void {
    const replica = this.running.get(host);
    this.running.delete(host);
    this.world.host(host).kill(mode);
    replica?.autopilot.kill();
  }

  get(host: string): SimulatedReplica {
    const replica = this.running.get(host);
    if (replica === undefined) throw new Error(`${host} is not running`);
    return replica;
  }

  /** The hosts of the running replicas with this role, sorted. */
  withRole(role: Lifecycle["state"]["role"]): string[] {
    return [...this.running].flatMap(([host, { autopilot }]) => (autopilot.state.role === role ? [host] : [])).sort();
  }

  /** The host of the leader with the highest term. */
  get leader(): string | undefined {
    const leaders = [...this.running].flatMap(([host, { autopilot }]) => {
      const status = autopilot.member?.status();
      return status?.role === "leader" ? [{ host, term: status.term }] : [];
    });
    return leaders.sort((a, b) => b.term - a.term)[0]?.host;
  }

  /** The names of the voters, as the leader knows them, sorted. */
  get voters(): string[] {
    const members = this.leader === undefined ? [] : this.get(this.leader).autopilot.state.members;
    return members.flatMap(({ name, isLearner }) => (isLearner ? [] : [name])).sort();
  }

  get areReady(): boolean {
    return [...this.running.values()].every(({ autopilot }) => autopilot.state.isReady);
  }
}
