import { badConfig, type ErrorCode, isError, StoreError } from "../base/errors.ts";
import { formatId, type MemberId, revision as toRevision } from "../base/ids.ts";
import { prng, type RandomSource, randomInt } from "../base/prng.ts";
import {
  check,
  func,
  isObject,
  listOf,
  object,
  positive,
  type Schema,
  schema,
  text,
  withMethods,
} from "../base/validate.ts";
import { Client, type ClientOptions } from "../client/client.ts";
import { SnapshotStream } from "../client/snapshot.ts";
import { sleep } from "../platform/clock.ts";
import { type Logger, silent } from "../platform/log.ts";
import { SYSTEM_USER } from "../protocol/identity.ts";
import type { Request } from "../protocol/requests.ts";
import type { Bootstrap } from "../raft-host/options.ts";
import type { ServerOptions } from "../server/options.ts";
import { Server } from "../server/server.ts";
import { connectChannel } from "../transport/channel/client-channel.ts";
import { type CrashMode, type Host, type ProcessWorld, SimulatedWorld } from "./world.ts";

/**
 * The probabilities that a message is lost, duplicated or reordered, and its delay.
 * @beta
 */
export interface LinkFaults {
  readonly loss: number;
  readonly duplicate: number;
  readonly reorder: number;
  readonly delayMs: number;
}

/**
 * Options of `SimulatedCluster`.
 * @beta
 */
export interface ClusterOptions {
  /** The number of members. Their names are n1, n2 and so on. */
  readonly nodes: number;
  /** Options for every member. They override the defaults. */
  readonly server?: Partial<ServerOptions>;
  /** Called when a member starts or stops. */
  readonly note?: (note: string, member: string, detail: string) => void;
  /** Receives the members' logs. Default: nothing is logged. */
  readonly log?: Logger;
  /**
   * How many milliseconds a member pauses after every 16 steps of applying entries. Default: no pauses, so that
   * applying takes no virtual time.
   */
  readonly applyMs?: (member: string) => number;
  /**
   * The source of the cluster's own random choices, such as which revision to compact. Default: derived from the
   * world's seed.
   * @internal
   */
  readonly random?: RandomSource;
  /**
   * The names of the members, instead of n1, n2 and so on.
   * @internal
   */
  readonly names?: readonly string[];
  /**
   * See `World.checkpointRevisions`.
   * @internal
   */
  readonly checkpointRevisions?: number | undefined;
  /**
   * Called when a member is running. An application that embeds the member shares its process.
   * @internal
   */
  readonly onStart?: (name: string, server: Server, process: ProcessWorld) => void;
}

const OPTIONS: Schema<ClusterOptions> = object(
  {
    nodes: positive,
    server: schema("an object", isObject),
    note: func(),
    log: withMethods<Logger>("a logger", "debug", "info", "warn", "error"),
    applyMs: func(),
    random: func(),
    names: listOf(text),
    checkpointRevisions: positive,
    onStart: func(),
  },
  "nodes",
);

/** The backoff between two attempts of a membership change. */
const ADMIN_BACKOFF_MS = 300;
const ADMIN_CALL_MS = 3_000;
const CANDIDATE_WAIT_MS = 3_000;
/** The WAL segments are small, so that even a short run fills and removes many of them. */
const SEGMENT_BYTES = 4_000;
/** With `applyMs`, a member pauses after this many steps. */
const APPLY_STEPS = 16;
/** A member with a corrupt disk may stop with these errors. */
const CORRUPTION_ERRORS: readonly ErrorCode[] = ["WAL_CORRUPT", "STATE_CORRUPT", "DISK_FAILED"];

/**
 * A whole cluster in a `SimulatedWorld`, for tests that go step by step. Its methods start, kill, pause and partition
 * members by name, and throw `BAD_CONFIG` for a name that does not exist. To test an application, use `simulate`.
 *
 * @beta
 */
export class SimulatedCluster {
  readonly world: SimulatedWorld;
  /**
   * The failures of members that stopped with an error that no injected fault explains. One is enough to fail the run.
   */
  readonly failures: string[] = [];
  /** The highest revision that `compact` may choose, because the checkers still need the later history. */
  compactLimit: () => number = () => Infinity;
  readonly #options: ClusterOptions;
  readonly #random: RandomSource;
  readonly #initialMembers: readonly string[];
  #names: readonly string[];
  /** For each member that was added later, by name: how it joins the cluster. */
  readonly #joins = new Map<string, Bootstrap>();
  /** For each member, the errors that an injected fault explains. */
  readonly #tolerated = new Map<string, Set<ErrorCode>>();
  /** The last membership change. The next change waits for it. */
  #changes: Promise<void> = Promise.resolve();
  #pendingChanges = 0;
  #additions = 1;
  readonly #servers = new Map<string, Server>();
  readonly #partitions: (readonly [from: string, to: string])[] = [];
  readonly #clientHosts = new Map<string, ProcessWorld>();
  readonly #ids = new Map<string, string>();
  readonly #memberIds = new Map<string, MemberId>();

  /** Creates the cluster without starting it. `start` starts the members. */
  constructor(world: SimulatedWorld, options: ClusterOptions) {
    check(OPTIONS, options, "", "BAD_CONFIG");
    this.world = world;
    this.#options = options;
    this.#random = options.random ?? prng(world.seed);
    this.#initialMembers = options.names ?? Array.from({ length: options.nodes }, (_, i) => `n${i + 1}`);
    this.#names = this.#initialMembers;
  }

  /** Creates a world from the seed, and starts a cluster in it. Default: three members. */
  static async open({
    seed,
    nodes = 3,
  }: {
    readonly seed: number;
    readonly nodes?: number;
  }): Promise<SimulatedCluster> {
    const cluster = new SimulatedCluster(new SimulatedWorld({ seed }), { nodes });
    for (const name of cluster.names) cluster.start(name);
    if (await cluster.ready()) return cluster;
    throw new Error(`simulation: the cluster does not start: ${cluster.failures.join("; ")}`);
  }

  /**
   * Opens a client of all members, on a simulated host with this name. `pause`, `kill` and `partition` accept that name.
   * A host may have several clients, at once or one after the other.
   */
  async client(name: string): Promise<Client> {
    if (this.#names.includes(name)) throw badConfig(`"${name}" is a member: give the client another name`);
    const host = this.world.host(name);
    if (!host.up) this.#clientHosts.set(name, host.boot());
    // Virtual time does not pass while a test awaits `close()`.
    const options = () => ({ awaitsCleanups: false });
    return clientIn(this.#clientHosts.get(name)!, name, this.names.map(SimulatedCluster.clientUrl), options);
  }

  /** The names of the members. A member that replaces n2 has a name such as n2-2. */
  get names(): readonly string[] {
    return this.#names;
  }

  /** The URL at which clients reach a member. A member that replaces n2 has the address of n2. */
  static clientUrl(name: string): string {
    return `ws://${name.split("-", 1)[0]}:7400`;
  }

  /** Starts a member. Does nothing if it is running or was removed. `ready()` waits until it is running. */
  start(name: string): void {
    const host = this.#host(name);
    if (host.up || !this.#names.includes(name)) return;
    const booted = host.boot(this.#options.log);
    const boot = host.boots;
    const { applyMs, checkpointRevisions } = this.#options;
    const applierPacing = applyMs === undefined ? undefined : { steps: APPLY_STEPS, pauseMs: () => applyMs(name) };
    const world = { ...booted, segmentBytes: SEGMENT_BYTES, applierPacing, checkpointRevisions };
    const isCurrentBoot = (): boolean => host.up && host.boots === boot;
    this.#note("boot", name, `${boot}`);
    const members = this.#initialMembers.map((each) => ({
      name: each,
      peerUrl: `ws://${each}:7401`,
      clientUrl: SimulatedCluster.clientUrl(each),
    }));
    Server.open(world, {
      ...this.#options.server,
      name,
      bootstrap: this.#joins.get(name) ?? { kind: "static", clusterToken: "simulation", members },
      listenPeerUrl: `ws://${name}:7401`,
      listenClientUrl: SimulatedCluster.clientUrl(name),
    }).then(
      (server) => {
        if (!isCurrentBoot()) return;
        this.#servers.set(name, server);
        this.#ids.set(name, formatId(server.id));
        this.#memberIds.set(name, server.id);
        this.#note("start", formatId(server.id), name);
        this.#options.onStart?.(name, server, booted);
        void server.stopped.then((error) => {
          if (isCurrentBoot() && error !== undefined) this.#onStopped(name, error, "stopped");
        });
      },
      (error) => {
        if (isCurrentBoot()) this.#onStopped(name, error, "did not open");
      },
    );
  }

  /** Called when a member has stopped by itself. That fails the run, unless an injected fault explains the error. */
  #onStopped(name: string, error: unknown, how: "stopped" | "did not open"): void {
    const code = StoreError.is(error) ? error.code : undefined;
    const isCorrupt = this.#tolerated.get(name)?.has("WAL_CORRUPT") === true;
    if (code === undefined || this.#tolerated.get(name)?.has(code) !== true) {
      this.failures.push(`${name} ${how}: ${code ?? ""} ${String(error)} ${describeCause(error)}`);
      return;
    }
    this.#note("stopped by a fault", name, `${how}: ${code}`);
    this.kill(name, "process");
    if (isCorrupt && CORRUPTION_ERRORS.includes(code)) void this.replace(name);
  }

  /** Kills a member. Its disk keeps all ("process"), none ("power loss") or a part ("torn write") of the unsynced data. */
  kill(name: string, mode: CrashMode): void {
    const host = this.#host(name);
    if (!host.up) return;
    const server = this.#servers.get(name);
    this.#servers.delete(name);
    host.kill(mode);
    server?.kill();
    // Record the id, because `checkSerializable` compares it with the ids in the responses.
    this.#note("stop", this.#ids.get(name) ?? "", `${name}, crash mode: ${mode}`);
  }

  /**
   * Undefined while the member is down or still opening.
   * @internal
   */
  server(name: string): Server | undefined {
    return this.#servers.get(name);
  }

  /**
   * The running members, by name.
   * @internal
   */
  get servers(): ReadonlyMap<string, Server> {
    return this.#servers;
  }

  /** The leader with the highest term. A stale leader may not know yet that another was elected. */
  get leader(): string | undefined {
    let best: { readonly name: string; readonly term: number } | undefined;
    for (const [name, server] of this.#servers) {
      const { role, term } = server.status();
      if (role === "leader" && term > (best?.term ?? 0)) best = { name, term };
    }
    return best?.name;
  }

  /** Returns the name of the running member with this id. */
  nameOf(id: MemberId): string | undefined {
    return [...this.#servers].find(([, server]) => server.id === id)?.[0];
  }

  /** Whether all members are running, follow one leader in one term, and have applied every committed entry. */
  get converged(): boolean {
    const all = this.names.map((name) => this.#servers.get(name)?.status());
    const first = all[0];
    if (first === undefined) return false;
    return (
      all.filter((status) => status?.role === "leader").length === 1 &&
      all.every(
        (status) =>
          status !== undefined &&
          status.term === first.term &&
          status.leader !== undefined &&
          status.leader === first.leader &&
          status.applied === first.applied &&
          status.applied === status.commit,
      )
    );
  }

  /**
   * Waits until all members are running and one is the leader. Returns false if that takes longer than `limitMs` of
   * virtual time.
   */
  async ready(limitMs: number = 30_000): Promise<boolean> {
    const serves = (server: Server | undefined): boolean => server !== undefined && server.bootstrapped === undefined;
    return this.world.until(
      () => this.names.every((name) => serves(this.#servers.get(name))) && this.leader !== undefined,
      limitMs,
    );
  }

  /** Creates a one-way network partition: drops all messages from one member or client to another. */
  partition(from: string, to: string): void {
    this.#partitions.push([this.#host(from).name, this.#host(to).name]);
    this.world.network.cut(from, to);
  }

  /** Heals all network partitions. */
  heal(): void {
    for (const from of this.names) for (const to of this.names) if (from !== to) this.world.network.heal(from, to);
    for (const [from, to] of this.#partitions.splice(0)) this.world.network.heal(from, to);
  }

  /** Drops, duplicates, reorders or delays messages between all members. `undefined` removes all these link faults. */
  setLinkFaults(faults: Partial<LinkFaults> | undefined): void {
    const { network } = this.world;
    for (const from of this.names) {
      for (const to of this.names) {
        if (from === to) continue;
        network.loss(from, to, faults?.loss ?? 0);
        network.duplicate(from, to, faults?.duplicate ?? 0);
        network.reorder(from, to, faults?.reorder ?? 0);
        network.delay(from, to, faults?.delayMs ?? 0);
      }
    }
  }

  /** Stalls a member's disk, or lets it continue. */
  stallDisk(name: string, stalled: boolean): void {
    this.#host(name).disk.stall(stalled);
  }

  /** Pauses a member or a client, like SIGSTOP, or resumes it. */
  pause(name: string, paused: boolean): void {
    const host = this.#host(name);
    if (paused) host.pause();
    else host.resume();
  }

  /** Asks the leader to transfer leadership to another member. The transfer may fail. */
  transferLeadership(): void {
    const leader = this.leader;
    const target = this.names.find((name) => name !== leader && this.#servers.has(name));
    if (leader === undefined || target === undefined) return;
    this.#servers
      .get(leader)!
      .handle({ kind: "moveLeader", target: this.#servers.get(target)!.id }, { timeoutMs: 5_000 }, SYSTEM_USER)
      .catch(() => {}); // A transfer may fail under faults.
  }

  /** Fills a member's disk, so that writes soon fail, or frees the space again. */
  fillDisk(name: string, full: boolean): void {
    this.#tolerate(name, ["DISK_FULL"]);
    this.#host(name).disk.fillUp(full ? randomInt(this.#random, 0, 2_000) : undefined);
  }

  /**
   * Injects clock skew. With `rate` 2, the member's clock runs twice as fast as true time. `jumpMs` shifts its wall
   * clock.
   */
  setClock(name: string, rate: number, jumpMs: number): void {
    const { drift } = this.#host(name);
    drift.rate = rate;
    drift.jumpWall(jumpMs);
  }

  /** Compacts the history up to a revision drawn from the seed. */
  compact(): void {
    const server = this.#anyServer();
    if (server === undefined) return;
    const { revision, compactRevision } = server.metricSources().raftHost.machine;
    const most = Math.min(revision, this.compactLimit());
    if (most <= compactRevision) return;
    const at = randomInt(this.#random, compactRevision + 1, most);
    server
      .handle({ kind: "compact", revision: toRevision(at) }, { timeoutMs: ADMIN_CALL_MS }, SYSTEM_USER)
      .catch(() => {});
  }

  /** Corrupts a member's disk by flipping a few bits. If the member detects the corruption, it is replaced. */
  corruptDisk(name: string): string {
    if (!this.#names.includes(name)) return "gone";
    // If two disks were corrupt, or one while a new voter has not started yet, the quorum could be lost permanently.
    if (this.#corruptMember !== undefined || this.#pendingChanges > 0) return "not while another is replaced";
    this.#tolerate(name, CORRUPTION_ERRORS);
    this.kill(name, "process");
    // Flip several bits, because a single flip often hits data that is never read again.
    const { disk } = this.#host(name);
    const flips = Array.from({ length: randomInt(this.#random, 1, 16) }, () => disk.flipBit());
    const what = flips.find((flip) => flip !== undefined) ?? "nothing there";
    this.start(name);
    return what;
  }

  /**
   * Removes a member, and adds a new one with an empty disk in its place. If another member has a corrupt disk,
   * replaces that member instead. Resolves when the new member is running and is a voter.
   */
  replace(name: string): Promise<void> {
    return this.#change(this.#corruptMember ?? name, async (name) => {
      this.#tolerate(name, ["MEMBER_REMOVED"]);
      this.kill(name, "power loss");
      await this.#remove(name);
      this.#additions += 1;
      await this.#add(`${name.split("-", 1)[0]}-${this.#additions}`, this.#random() < 0.5);
    });
  }

  /** Adds a learner, promotes it, and removes it after `durationMs`. Does nothing while a member has a corrupt disk. */
  async addTemporaryMember(durationMs: number): Promise<void> {
    if (this.#corruptMember !== undefined) return;
    await this.#change(undefined, async () => {
      this.#additions += 1;
      const name = `guest-${this.#additions}`;
      await this.#add(name, true);
      await sleep(this.world.clock, durationMs);
      this.#tolerate(name, ["MEMBER_REMOVED"]);
      await this.#remove(name);
      this.kill(name, "process");
    });
  }

  /**
   * Stalls the disk of a follower and kills the leader. If the follower becomes a candidate, cuts its power before its
   * vote is persisted. Returns whether that happened.
   */
  async crashCandidate(): Promise<boolean> {
    const leader = this.leader;
    const voters = leader === undefined ? [] : (this.#servers.get(leader)?.status().conf.voters ?? []);
    const victim = voters.map((id) => this.nameOf(id)).find((name) => name !== undefined && name !== leader);
    if (leader === undefined || victim === undefined) return false;
    this.stallDisk(victim, true);
    this.kill(leader, "process");
    let crashed = false;
    for (let waited = 0; waited < CANDIDATE_WAIT_MS && !crashed; waited += 2) {
      await sleep(this.world.clock, 2);
      const status = this.#servers.get(victim)?.status();
      if (status === undefined || status.role === "leader") break;
      if (status.role !== "candidate" || status.voteDurable) continue;
      await sleep(this.world.clock, randomInt(this.#random, 0, 20));
      this.kill(victim, "power loss");
      crashed = true;
    }
    this.stallDisk(victim, false);
    await sleep(this.world.clock, randomInt(this.#random, 0, 500));
    this.start(victim);
    this.start(leader);
    return crashed;
  }

  /** Serializes membership changes. Skips a change if its member was removed while the change was queued. */
  #change(of: string | undefined, work: (name: string) => Promise<void>): Promise<void> {
    this.#pendingChanges += 1;
    const done = this.#changes
      .then(() => (of === undefined || this.#names.includes(of) ? work(of ?? "") : undefined))
      .finally(() => {
        this.#pendingChanges -= 1;
      });
    this.#changes = done;
    return done;
  }

  /** The member with a corrupt disk. It may detect the corruption at any time. */
  get #corruptMember(): string | undefined {
    return this.#names.find((name) => this.#tolerated.get(name)?.has("WAL_CORRUPT") === true);
  }

  async #remove(name: string): Promise<void> {
    const id = this.#memberIds.get(name);
    this.#names = this.#names.filter((each) => each !== name);
    this.#tolerate(name, ["MEMBER_REMOVED"]);
    if (id === undefined) return;
    await this.#admin(
      (leader) => !leader.members().some((member) => member.id === id),
      () => ({ kind: "memberRemove", id }),
    );
  }

  async #add(name: string, asLearner: boolean): Promise<void> {
    const peerUrl = `ws://${name}:7401`;
    const find = (server: Server) => server.members().find(({ peerUrls }) => peerUrls.includes(peerUrl));
    const leader = await this.#admin(
      (server) => find(server) !== undefined,
      () => ({ kind: "memberAdd", peerUrls: [peerUrl], isLearner: asLearner }),
    );
    const { id } = find(leader)!;
    this.#memberIds.set(name, id);
    this.#joins.set(name, { kind: "join", id, clusterId: leader.peerClusterId, members: leader.members() });
    this.#names = [...this.#names, name];
    this.start(name);
    if (!asLearner) {
      // Wait until the new voter is running. Otherwise the next change might find no quorum.
      while (this.#names.includes(name) && this.#servers.get(name) === undefined)
        await sleep(this.world.clock, ADMIN_BACKOFF_MS);
      return;
    }
    await this.#admin(
      (server) => server.members().some((member) => member.id === id && !member.isLearner),
      () => ({ kind: "memberPromote", id }),
    );
  }

  /** Retries the request until the leader shows that the change is `done`. */
  async #admin(done: (leader: Server) => boolean, request: () => Request): Promise<Server> {
    for (;;) {
      const server = this.leader === undefined ? undefined : this.#servers.get(this.leader);
      if (server !== undefined) {
        // After a linearizable read, `done` sees all committed changes.
        const read = { kind: "range", key: Uint8Array.of(0), limit: 1, keysOnly: true } as const;
        const current = await this.#succeeds(server, read);
        if (current && done(server)) return server;
        if (current) await this.#succeeds(server, request());
      }
      await sleep(this.world.clock, ADMIN_BACKOFF_MS);
    }
  }

  /**
   * Whether the member executed the request. If the member is killed in the meantime, its own promise never settles.
   */
  async #succeeds(server: Server, request: Request): Promise<boolean> {
    const succeeded = server.handle(request, { timeoutMs: ADMIN_CALL_MS }, SYSTEM_USER).then(
      () => true,
      () => false,
    );
    return Promise.race([succeeded, sleep(this.world.clock, 2 * ADMIN_CALL_MS).then(() => false)]);
  }

  /** A mistyped name must not be ignored, because the test would then inject no fault. */
  #host(name: string): Host {
    if (this.#names.includes(name) || this.world.hostNames.includes(name)) return this.world.host(name);
    const known = [...new Set([...this.#names, ...this.world.hostNames])];
    throw badConfig(`there is no machine "${name}". The machines are ${known.join(", ")}`);
  }

  #anyServer(): Server | undefined {
    const running = [...this.#servers.values()];
    return running.length === 0 ? undefined : running[randomInt(this.#random, 0, running.length - 1)];
  }

  #tolerate(name: string, codes: readonly ErrorCode[]): void {
    const known = this.#tolerated.get(name) ?? new Set();
    for (const code of codes) known.add(code);
    this.#tolerated.set(name, known);
  }

  #note(note: string, member: string, detail: string): void {
    this.#options.note?.(note, member, detail);
  }
}

function describeCause(error: unknown): string {
  const cause = isError(error) ? error.cause : undefined;
  return isError(cause) ? `(${cause.stack ?? cause.message})` : "";
}

/** @internal */
export const MAX_FRAME_BYTES: number = 64 << 20;

/**
 * Opens a client on its own host. By default, `preferLeader` is random, so that half of the clients also send requests
 * to followers.
 * @internal
 */
export function simulatedClient(
  world: SimulatedWorld,
  name: string,
  endpoints: readonly string[],
  options: (process: ProcessWorld) => Partial<ClientOptions> = () => ({}),
): Promise<Client> {
  return clientIn(world.host(name).boot(), name, endpoints, options);
}

/**
 * Opens a client in a running process.
 * @internal
 */
export function clientIn(
  process: ProcessWorld,
  name: string,
  endpoints: readonly string[],
  options: (process: ProcessWorld) => Partial<ClientOptions>,
): Promise<Client> {
  const { clock, random, network } = process;
  return Client.open({
    SnapshotStream,
    clock,
    random,
    endpoints,
    exactlyOnce: true,
    holder: name,
    preferLeader: random.next() < 0.5,
    dial: async (endpoint, timeoutMs) => {
      const connection = await network.dial(endpoint, { maxFrameBytes: MAX_FRAME_BYTES, timeoutMs });
      return connectChannel(connection, { clock, log: silent, timeoutMs });
    },
    ...options(process),
  });
}
