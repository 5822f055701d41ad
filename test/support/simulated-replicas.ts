/** Replicas with the autopilot in a simulated world. Each is what `Node.open({ autopilot })` starts. */
import { Autopilot, type AutopilotReplicaOptions, type Resume } from "../../src/autopilot/autopilot.ts";
import { withoutLock } from "../../src/autopilot/directory.ts";
import {
  type CloseOptions,
  closeReplica,
  followReplica,
  type LocalReplica,
  throughStages,
} from "../../src/autopilot/local-replica.ts";
import type { AutopilotSettings } from "../../src/autopilot/options.ts";
import type { Client } from "../../src/client/client.ts";
import { Router } from "../../src/client/router.ts";
import { sleep } from "../../src/platform/clock.ts";
import { type Logger, silent } from "../../src/platform/log.ts";
import type { StaticMember } from "../../src/replica/options.ts";
import type { CrashMode, SimulatedWorld } from "../../src/testing/world.ts";
import { peerClientDialer } from "../../src/transport/peer-client.ts";

export interface SimulatedReplica {
  readonly autopilot: LocalReplica & Pick<Autopilot, "member" | "kill">;
  readonly router: Router;
  /** Like `node.client()`. */
  readonly client: Client;
}

export interface ReplicaOptions extends Partial<AutopilotReplicaOptions> {
  /** As with `thread: true`, the replica moves before its first member opens. The port is closed for this long. */
  readonly threadStartMs?: number | undefined;
}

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
  /** The row of the bootstrap hook. */
  stored: string | undefined;
  /** Its rows for the later generations. */
  readonly #later: Record<number, string> = {};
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

  /** As in a Deployment: discovery returns the running replicas, and a hook decides who bootstraps. */
  get platform(): AutopilotSettings {
    return {
      discovery: async () => [...this.running.values()].map(({ autopilot }) => autopilot.state.peerUrl!),
      bootstrap: async (id, generation) => this.store(id, generation),
    };
  }

  store(id: string, generation: number): string {
    return generation === 1 ? (this.stored ??= id) : (this.#later[generation] ??= id);
  }

  /** Starts a replica on this host. Resolves when it listens, which takes virtual time. */
  async start(host: string, options: ReplicaOptions = {}): Promise<SimulatedReplica> {
    const process = this.world.host(host).boot(this.#log(host));
    const all = { name: host, listenPeerUrl: peerUrlOf(host), secret: SECRET, ...this.#options(this), ...options };
    const target =
      all.backup?.target ?? this.world.backupTarget.through(process.clock, () => this.withoutTarget.has(host));
    const { threadStartMs, ...own } = { autopilot: {}, ...all, backup: all.backup && { ...all.backup, target } };
    const resume: Resume = async (resumes) => {
      await sleep(process.clock, threadStartMs!);
      stages.push(await Autopilot.start({ ...process, disk: withoutLock(process.disk) }, { ...own, resumes }));
      return stages[1]!;
    };
    const startThread = threadStartMs === undefined ? undefined : async () => resume;
    const stages = [await Autopilot.start(process, { ...own, startThread })];
    const autopilot = Object.defineProperties(throughStages(stages[0]!), {
      member: { get: () => stages.at(-1)!.member },
      kill: { value: () => stages.map((stage) => stage.kill()) },
    }) as SimulatedReplica["autopilot"];
    const dial = peerClientDialer({ ...process, secret: all.secret });
    const router = new Router({ ...process, dial, outlivesMember: true, holder: host });
    followReplica(router, autopilot);
    const replica = { autopilot, router, client: router.client() };
    this.running.set(host, replica);
    void autopilot.stopped.then((error) => {
      if (error === undefined) return;
      this.failures.push(`${host}: ${error.code} ${error.message}`);
      this.kill(host);
    });
    return replica;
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
  withRole(role: Autopilot["state"]["role"]): string[] {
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
