/**
 * The replica: the replicated log of one member. Callers propose commands, wait until a read is linearizable, and read
 * the state machine. The other components of the member observe the log (`ReplicaObserver`). They get each event in
 * the order in which they were passed to `start`.
 */

import { InvariantError } from "../base/assert.ts";
import { EMPTY } from "../base/bytes.ts";
import { deferred, type Waiter } from "../base/deferred.ts";
import { isError, messageOf, StoreError, tooLarge } from "../base/errors.ts";
import {
  type ClusterId,
  clusterId,
  formatId,
  type LeaseId,
  type LogIndex,
  logIndex,
  type MemberId,
  NO_CLUSTER,
  revision,
  type Term,
} from "../base/ids.ts";
import { Slab } from "../base/slab.ts";
import type { Clock } from "../platform/clock.ts";
import type { OperationId } from "../protocol/channel.ts";
import { SYSTEM_USER } from "../protocol/identity.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { Request } from "../protocol/requests.ts";
import type { MembersResult, Result, ResultOf } from "../protocol/responses.ts";
import type { Entry, EntryId } from "../raft/entry.ts";
import type { ConfChange, ConfState } from "../raft/membership-types.ts";
import { Raft, type RaftStatus } from "../raft/raft.ts";
import type { SoftState } from "../raft/ready.ts";
import type { Command, Envelope, MembershipCommand } from "../state-machine/command.ts";
import { encodeEnvelope, GROUP_BYTES_MAX, sealEnvelope } from "../state-machine/entry-codec.ts";
import { type Applied, type StateMachine, sealedError } from "../state-machine/state-machine.ts";
import type { DataDir } from "../storage/data-dir.ts";
import { installingSnapshot, type StateBackend, type StateSnapshot } from "../storage/state-backend.ts";
import { PeerMesh, type PeerMeshOptions } from "../transport/peers.ts";
import { Applier, type ApplierHost } from "./applier.ts";
import { DIVERGED_MARKER, divergedError, randomId, withRecoveryHint } from "./bootstrap.ts";
import { serveMemberList } from "./bootstrap-check.ts";
import { CatchUp } from "./catch-up.ts";
import type { LoadedCheckpoint } from "./checkpoint.ts";
import { Checkpointer } from "./checkpointer.ts";
import { CompactionRunner } from "./compaction-runner.ts";
import { bestTransferee, Driver, type DriverHost } from "./driver.ts";
import { Flusher } from "./flusher.ts";
import { decodeHello, encodeHello, isNewlySeen, requireSameLog } from "./hello.ts";
import { checkPeerUrls, Membership } from "./membership.ts";
import type { ReplicaMetrics, ReplicaObserver, Timings } from "./observer.ts";
import type { OpenedMember, OwnedWorld } from "./opening.ts";
import type { REPLICA_DEFAULTS, ReplicaOptions } from "./options.ts";
import { PEER_CALL, PeerCalls } from "./peer-rpc.ts";
import { PendingRevokes } from "./pending-revokes.ts";
import { Proposals } from "./proposals.ts";
import { Reads } from "./reads.ts";
import { SpaceReclaimer } from "./reclaimer.ts";
import { Removal } from "./removal.ts";
import { SecondClusterGuard } from "./second-cluster.ts";

/** Backpressure: etcd rejects new proposals above this many committed and unapplied entries (etcd-semantics 0.1). */
const APPLY_BACKLOG_MAX = 5_000;
/** The revoke of a lease with at most this many keys is batched with other commands. */
const QUICK_REVOKE_KEYS = 8;
/** Latency is sampled for one in this many commands, because reading the clock costs time. */
const LATENCY_SAMPLE_INTERVAL = 4;

export interface ProposeOptions {
  /** Builds the configuration change that carries the command as its context. */
  readonly change?: ((data: Uint8Array) => ConfChange) | undefined;
  /** Propose only if this member is the leader of this term. Otherwise reject with `NOT_LEADER`. */
  readonly onlyInTerm?: Term | undefined;
  readonly operation?: OperationId | undefined;
  /** The command as bytes, if a client has sent it in this form. */
  readonly encoded?: Uint8Array | undefined;
}

export interface SubmitOptions extends ProposeOptions {
  /** The user whose permissions apply: a user's number, `ANONYMOUS` or `SYSTEM_USER`. */
  readonly user: number;
}

type CheckedReplicaOptions = ReplicaOptions & typeof REPLICA_DEFAULTS;

/** Handles a request of another member, or rejects. */
type Serve = (request: Request, deadline: number, isAnonymous: boolean) => Promise<Result>;

export class Replica {
  readonly id: MemberId;
  /**
   * The id by which the members recognise each other. They need it before the log exists, so it is the same if the
   * cluster bootstraps again with the same settings.
   */
  readonly peerClusterId: ClusterId;
  readonly incarnation: number;
  /** Resolves when the member has stopped: with the error that stopped it, or `undefined` after `close`. */
  readonly stopped: Promise<StoreError | undefined>;

  readonly #world: OwnedWorld;
  readonly #options: CheckedReplicaOptions;
  readonly #timings: Timings;
  readonly #dir: DataDir;
  /** Members that this member has seen with data. */
  readonly #seenMembers: Set<MemberId>;
  readonly #raft: Raft;
  readonly #proposals: Proposals;
  readonly #reads: Reads;
  readonly #revokes = new PendingRevokes((index) => this.#raft.committedAt(index));
  readonly #applier: Applier;
  readonly #mesh: PeerMesh | undefined;
  readonly #driver: Driver;
  readonly #flusher: Flusher;
  readonly #catchUp: CatchUp;
  readonly #calls: PeerCalls;
  readonly #membership: Membership;
  readonly #removal: Removal;
  readonly #compaction: CompactionRunner;
  readonly #space: SpaceReclaimer;
  #checkpointer: Checkpointer;
  readonly #secondCluster: SecondClusterGuard;
  /** Memory for commands that are proposed and not applied yet. */
  readonly #slab = new Slab();
  #state: StateBackend;
  #lastAppliedTerm: Term;
  #observers: readonly ReplicaObserver[] = [];
  /** The few that have `onApplied`. Looking it up on a dozen classes for each write is slow. */
  #applyObservers: readonly ReplicaObserver[] = [];
  #serve!: Serve;
  #phase: "running" | "closing" | "ended" = "running";
  #resolveStopped!: (error: StoreError | undefined) => void;
  readonly #bootstrapped = deferred<void>();
  /** Where the other members reach this one. Undefined if it does not listen. */
  peerUrl: string | undefined;
  /** While this returns an error, all calls fail with it, because another cluster may have newer writes. Raft goes on. */
  fence: (() => StoreError | undefined) | undefined;

  /** The member takes no part in consensus before `start`. */
  constructor(
    world: OwnedWorld,
    options: CheckedReplicaOptions,
    timings: Timings,
    { dir, machine, checkpoint, listed, publishedUrls }: OpenedMember,
  ) {
    const { memberId, clusterId, incarnation } = dir.identity;
    const { tickMs, electionTimeoutMs, listenPeerUrl } = options;
    this.id = memberId;
    this.peerClusterId = clusterId;
    this.incarnation = incarnation;
    this.stopped = new Promise((resolve) => {
      this.#resolveStopped = resolve;
    });
    this.#world = world;
    this.#options = options;
    this.#timings = timings;
    this.#dir = dir;
    this.#state = dir.state;
    this.#seenMembers = new Set(dir.recovered.seenMembers);
    this.#lastAppliedTerm = machine.applied.term;
    dir.wal.onFsync = timings.walFsync;

    const onFailure = (error: unknown): void => this.fail(error);
    const electionTicks = Math.max(2, Math.round(electionTimeoutMs / tickMs));
    // Most objects below get all of these options. The type of each object says which ones it uses.
    const common = { ...world, ...options, self: memberId, incarnation, isRunning: () => this.isRunning, onFailure };
    this.#proposals = new Proposals(incarnation);
    this.#reads = new Reads(incarnation);
    this.#membership = new Membership(dir.state, {
      ...common,
      listed,
      raft: () => this.#raft,
      machine: () => this.machine,
      mesh: () => this.#mesh,
      written: () => this.#driver.written(),
      onPeersChanged: () => this.#notifyPeersChanged(),
      onRemoved: () => this.#removal.removed(),
    });
    this.#raft = this.#makeRaft(electionTicks, machine.applied.index);
    this.#applier = new Applier(machine, world.clock, this.#applierHost(), world.applierPacing);
    this.#mesh =
      listenPeerUrl === undefined ? undefined : new PeerMesh(this.#meshOptions(listenPeerUrl, publishedUrls));
    const core = { ...common, raft: this.#raft, wal: dir.wal, applier: this.#applier, mesh: this.#mesh };
    this.#driver = new Driver(
      {
        ...core,
        hardState: dir.recovered.hardState,
        proposals: this.#proposals,
        reads: this.#reads,
        electionTicks,
        // The applier finishes each entry, even if too many changes wait for a flush. So limit the size of an entry.
        groupBytes: Math.min(GROUP_BYTES_MAX, options.flushBytes),
      },
      this.#driverHost(),
    );
    this.#flusher = this.#makeFlusher();
    this.#catchUp = new CatchUp({
      ...core,
      world,
      driver: this.#driver,
      stallTimeoutMs: 10 * electionTimeoutMs,
      state: () => this.#state,
      checkpoint: () => this.#checkpointer.stream(),
      applied: () => this.machine.applied.index,
      isOver: () => this.isStopped,
    });
    this.#calls = this.#makeCalls();
    this.#compaction = new CompactionRunner({ ...core, flusher: this.#flusher });
    this.#space = new SpaceReclaimer(() => this.#state, world.log);
    this.#checkpointer = this.#makeCheckpointer(checkpoint);
    this.#secondCluster = new SecondClusterGuard({ ...common, replica: this });
    this.#removal = new Removal({
      ...common,
      conf: () => this.conf,
      onRejecting: () => {
        for (const observer of this.#observers) observer.onRemoved?.();
      },
      stop: onFailure,
    });
  }

  /** A snapshot replaces this object, so do not keep it across iterations of the event loop. */
  get machine(): StateMachine {
    return this.#applier.machine;
  }

  /** Resolves when this member knows that the cluster is bootstrapped. Undefined if it already knows. */
  get bootstrapped(): Promise<void> | undefined {
    return this.machine.clusterId === NO_CLUSTER ? this.#bootstrapped.promise : undefined;
  }

  get soft(): SoftState {
    return this.#driver.soft;
  }

  get conf(): ConfState {
    return this.#membership.conf;
  }

  get isLearner(): boolean {
    const { learners, learnersNext } = this.#membership.conf;
    return learners.includes(this.id) || learnersNext.includes(this.id);
  }

  /** False as soon as the member begins to close. */
  get isRunning(): boolean {
    return this.#phase === "running";
  }

  /** The member has failed, was killed, or is closed. */
  get isStopped(): boolean {
    return this.#phase === "ended";
  }

  /** How many milliseconds the oldest committed entry has waited to be applied. */
  get applyLagMs(): number {
    return this.#applier.lagMs;
  }

  /** Bytes of all records in the state. */
  get usedBytes(): number {
    return this.#state.recordBytes;
  }

  status(): RaftStatus {
    return this.#raft.status();
  }

  metrics(): ReplicaMetrics {
    const { commit, base } = this.#raft.status();
    const others = this.machine.members().filter(({ id }) => id !== this.id);
    return {
      proposalsCommitted: commit,
      proposalsPending: this.#proposals.count,
      proposalsFailed: this.#proposals.failed,
      dbSizeInUseBytes: this.#state.recordBytes,
      stateUnflushedBytes: this.#state.unflushedBytes,
      firstIndex: base.index + 1,
      fsyncStalls: this.#driver.slowWrites,
      snapshotsSent: this.#catchUp.sent,
      peersConnected: others.filter(({ id }) => this.#mesh?.connected(id) === true).length,
      peersKnown: others.length,
      peers: this.#mesh?.traffic ?? [],
    };
  }

  /** Bytes of the state on disk. */
  stateBytes(): Promise<number> {
    return this.#state.sizeBytes();
  }

  /** Bytes of the state and the WAL on disk. If the state takes far too many, this also starts to reclaim space. */
  async measure(): Promise<{ readonly state: number; readonly wal: number }> {
    const [state, wal] = await Promise.all([this.stateBytes(), this.#dir.wal.sizeBytes()]);
    this.#space.measured(state);
    return { state, wal };
  }

  /**
   * The error for new calls: `STOPPED` once the member closes or its generation is over, and `MEMBER_REMOVED` if the member was removed and keeps
   * running only because the others may need it.
   */
  get rejection(): StoreError | undefined {
    if (this.#phase !== "running") return new StoreError("STOPPED");
    return this.#removal.rejectsCallers ? this.#removal.rejection() : this.#endOfGeneration;
  }

  /** The next generation may have newer writes, so even reads must fail. */
  get #endOfGeneration(): StoreError | undefined {
    if (this.machine.generation.isSealed) return sealedError();
    return this.fence?.();
  }

  /** The last entry of the log. It need not be committed. */
  get lastEntry(): EntryId {
    return this.#raft.lastEntry;
  }

  /** The log after a `snapshot`. Throws `UNAVAILABLE` if it has been compacted since. */
  entriesAfter(index: number): readonly Entry[] {
    const entries = this.#raft.entriesAfter(index);
    if (entries === undefined) throw installingSnapshot();
    return entries;
  }

  /** Throws `rejection`. `evenIfRemoved` allows the request on a removed member. */
  requireRunning(evenIfRemoved: boolean = false): void {
    const { rejection } = this;
    if (rejection !== undefined && !(evenIfRemoved && this.isRunning)) throw rejection;
  }

  /**
   * Proposes a command, as the system user unless `user` is given. Resolves when this member has applied it, even if
   * the state machine rejected it. Rejects at the deadline, or when the command is lost: `outcome` says whether it may
   * still be applied.
   */
  propose(command: Command, deadline: number, options: ProposeOptions & Partial<SubmitOptions> = {}): Promise<Applied> {
    const own = { user: SYSTEM_USER, ...options };
    return new Promise((resolve, reject) => this.submit(command, deadline, { resolve, reject }, own));
  }

  /** Like `propose`, for a caller that needs no promise. Throws if the command is rejected at once. */
  submit(
    command: Command,
    deadline: number,
    caller: Waiter<Applied>,
    { operation, change, onlyInTerm, encoded, user }: SubmitOptions,
  ): void {
    const { maxRequestBytes, maxPendingProposals, maxPendingBytes } = this.#options;
    // etcd's order: check the backlog before the size.
    if (this.#applier.backlog > APPLY_BACKLOG_MAX) throw new StoreError("TOO_MANY_REQUESTS");
    const envelope: Envelope = {
      proposer: this.id,
      incarnation: this.incarnation,
      ref: this.#proposals.nextRef++,
      clientId: operation === undefined ? 0 : operation.clientId,
      sequence: operation === undefined ? 0 : operation.sequence,
      lowestUnacknowledged: operation === undefined ? 0 : operation.lowestUnacknowledged,
      user,
      command,
    };
    const sealed = sealEnvelope(envelope, this.#slab, encoded);
    const { data } = sealed;
    if (data.length > maxRequestBytes) throw tooLarge(data.length, maxRequestBytes);
    if (this.#proposals.count >= maxPendingProposals || this.#proposals.bytes + data.length > maxPendingBytes) {
      throw new StoreError("TOO_MANY_REQUESTS");
    }
    const isMeasured = envelope.ref % LATENCY_SAMPLE_INTERVAL === 0;
    const waiter = isMeasured ? new TimedWaiter(caller, this.#world.clock, this.#timings) : caller;
    this.#driver.propose(this.#proposals.add(sealed, deadline, waiter, { change: change?.(data), onlyInTerm }));
  }

  /** Proposes a membership change. Unlike `propose`, this also rejects if the state machine rejects the change. */
  async changeMembers(
    command: MembershipCommand,
    steps: ConfChange["steps"],
    deadline: number,
    user: number,
    onlyInTerm?: Term,
  ): Promise<MembersResult> {
    // No request has an empty list. Only a member that gives up its old address proposes one.
    if ("peerUrls" in command && command.peerUrls.length > 0) checkPeerUrls(command.peerUrls);
    const { membershipTransition: transition } = this.#options;
    const { outcome } = await this.propose(command, deadline, {
      change: (context) => ({ steps, transition, context }),
      user,
      onlyInTerm,
    });
    if (!outcome.ok) throw outcome.error;
    if (outcome.result.kind !== "members") throw new StoreError("INTERNAL", { outcome: "applied" });
    return outcome.result;
  }

  /**
   * Resolves when a read of the state machine is linearizable. Rejects with `TIMEOUT` at the deadline. With `lease`,
   * the caller may only read whether this lease exists. The read then does not wait for entries that cannot revoke the
   * lease.
   */
  linearizable(deadline: number, lease?: LeaseId): Promise<void> {
    const end = this.#endOfGeneration;
    if (end !== undefined) return Promise.reject(end);
    const mayRevoke = (one: LeaseId, index: LogIndex): boolean =>
      this.#revokes.mayRevoke(one, this.machine.applied.index, index);
    const waiting = this.#reads.wait(deadline, lease === undefined ? undefined : (index) => !mayRevoke(lease, index));
    this.#driver.wake();
    return waiting;
  }

  /**
   * Calls back between two entries. In the middle of an entry, the state machine would show only some of its changes.
   */
  atBoundary(callback: () => void): void {
    this.#applier.atBoundary(callback);
  }

  /** Sends a request to another member. See `PeerCalls.call` for the errors. */
  callPeer<Q extends Request>(
    member: MemberId,
    request: Q,
    deadline: number,
    isAnonymous?: boolean,
  ): Promise<ResultOf<Q>> {
    return this.#calls.call(member, request, deadline, isAnonymous);
  }

  /** Undefined if there is no connection. */
  connectedSince(member: MemberId): number | undefined {
    return this.#mesh?.connectedSince(member);
  }

  /** Grows while a snapshot for that member makes progress. 0 if there is none. */
  snapshotChunksOf(member: MemberId): number {
    return this.#catchUp.chunksOf(member);
  }

  /** Whether this member has persisted the removal of that one. */
  rejects(member: MemberId): boolean {
    return this.#membership.rejects(member);
  }

  /** Call this when `addressOf` has a new address. */
  updatePeers(): void {
    this.#membership.updatePeers();
  }

  /** Starts a leadership transfer. Returns false if this member is not the leader, or if `to` is not a voter. */
  transferLeader(to: MemberId): boolean {
    const isStarted = this.#raft.transferLeader(to);
    if (isStarted) this.#driver.wake();
    return isStarted;
  }

  /** Removes compacted revisions. Resolves with false if the member stops before all are gone. */
  compacted(): Promise<boolean> {
    return this.#compaction.run();
  }

  /** Prefetches many revisions into memory, beginning with this one. Returns how many. */
  readAhead(main: number, sub: number): Promise<number> {
    return this.#state.readAhead(main, sub).catch(() => 0);
  }

  /** A point-in-time copy of the state, with everything that this member has applied by now. */
  async snapshot(): Promise<StateSnapshot> {
    // If an entry is half applied, callers may already have responses to its first requests. The snapshot must include
    // these requests, so wait for the end of the entry.
    await new Promise<void>((resolve) => this.atBoundary(resolve));
    const { index } = this.machine.applied;
    await this.flush();
    if (this.#state.appliedIndex < index) throw installingSnapshot();
    return this.#state.snapshot();
  }

  /** Reclaims the disk space of compacted revisions. Throws `UNAVAILABLE` while the member installs a snapshot. */
  async reclaim(): Promise<void> {
    // Each flush empties only one segment of the value log, so loop.
    do {
      await this.flush();
      // A paused flusher returns at once. The loop would never yield, and the installation could never finish.
      if (this.#flusher.isPaused) throw installingSnapshot();
    } while (this.#state.wantsFlush);
    // No space is freed while the scrub reads the state.
    await this.#checkpointer.scrubbed;
    await this.#space.reclaim();
    if (!this.isRunning) throw new StoreError("STOPPED");
  }

  /** Writes the applied state to disk now. */
  async flush(): Promise<void> {
    try {
      await this.#flusher.flush();
    } catch (error) {
      // It is unknown what has reached the disk, so the member must stop.
      this.fail(error);
      throw error;
    }
    if (!this.isRunning) throw new StoreError("STOPPED");
  }

  /** `serve` handles the requests of other members. */
  async start(observers: readonly ReplicaObserver[], serve: Serve): Promise<void> {
    this.#observers = observers;
    this.#applyObservers = observers.filter((observer) => "onApplied" in observer);
    this.#serve = serve;
    this.#checkpointer.start();
    if (this.#mesh !== undefined) {
      const listening = await this.#mesh.listen();
      this.peerUrl = this.#options.advertisePeerUrl ?? listening;
    }
    this.#driver.start();
    this.#flusher.start();
    for (const observer of observers) observer.start?.();
    this.#membership.updatePeers();
    const { voters } = this.conf;
    if (voters.length === 1 && voters[0] === this.id) {
      this.#raft.campaign();
      this.#driver.wake();
      // Wait, so that the first caller already gets the cluster id. A single member bootstraps in milliseconds.
      await Promise.race([this.bootstrapped, this.stopped]);
      if (this.#mesh !== undefined && this.isRunning) await this.#secondCluster.listenIfStoppedBefore();
    }
    if (this.machine.compactionPending) void this.#compaction.run();
  }

  /**
   * Transfers the leadership to another voter, or to one of `candidates` (thesis 3.10). Resolves when this member is no
   * longer the leader, or after two election timeouts.
   */
  async transferLeadership(candidates?: readonly MemberId[]): Promise<void> {
    if (this.soft.role !== "leader") return;
    const status = this.#raft.status();
    const progress = status.progress.filter(({ id }) => candidates?.includes(id) ?? true);
    const best = bestTransferee({ ...status, progress });
    if (best === undefined || !this.transferLeader(best)) return;
    await this.#waitUntil(() => this.soft.role !== "leader", 2 * this.#options.electionTimeoutMs);
  }

  /** Accepts no new requests. Resolves when all requests in flight have a response, or after an election timeout. */
  async drain(): Promise<void> {
    this.#phase = "closing";
    const isIdle = (): boolean => this.#proposals.count === 0 && this.#reads.count === 0;
    await this.#waitUntil(isIdle, this.#options.electionTimeoutMs);
  }

  /** Rejects the callers that still wait, flushes, and closes. */
  async close(): Promise<void> {
    const stopped = new StoreError("STOPPED");
    this.#proposals.failAll("STOPPED", stopped);
    this.#reads.failAll(stopped);
    await this.#flusher.flush().catch((error) => this.#world.log.warn({ error: String(error) }, "last flush failed"));
    if (this.isStopped) return;
    this.#halt();
    await this.#closeResources(() => this.#checkpointer.writeLast());
    if (this.isStopped) return;
    this.#phase = "ended";
    this.#resolveStopped(undefined);
  }

  /** For the simulator: stops at once, like a killed process. */
  kill(): void {
    if (this.isStopped) return;
    this.#phase = "ended";
    this.#halt();
    this.#world.clock.end();
    this.#resolveStopped(undefined);
  }

  /**
   * Stops the member because its keys have diverged from those of a quorum. It does not start again with this data
   * directory.
   */
  async failDiverged(): Promise<void> {
    await this.#world.disk.makeDirectory(DIVERGED_MARKER).catch(() => {});
    this.fail(divergedError());
  }

  /** A failed write or a violated invariant stops the member, never the embedding process. */
  fail(reason: unknown): void {
    if (this.isStopped) return;
    this.#phase = "ended";
    const cause = withRecoveryHint(reason, this.#options.name, this.machine.members());
    const error = toStoreError(cause);
    this.#world.log.error(
      { code: error.code, error: error.message, stack: isError(cause) ? cause.stack : undefined },
      "the member is stopping",
    );
    for (const observer of this.#observers) observer.onFailure?.(error);
    this.#halt();
    this.#proposals.failAll(error.code, error);
    this.#reads.failAll(error);
    // Without the checkpoint, the next start verifies every record, and trusts nothing that was in this member's memory.
    const isSuspect = error.code === "STATE_CORRUPT" || error.code === "INTERNAL";
    void this.#closeResources(() => (isSuspect ? this.#checkpointer.remove() : undefined)).then(() =>
      this.#resolveStopped(error),
    );
  }

  #halt(): void {
    this.#driver.stop();
    for (const observer of this.#observers) observer.stop?.();
    this.#calls.failAll();
    this.#flusher.stop();
    this.#space.stop();
    void this.#checkpointer.stop();
    this.#applier.stop();
    void this.#catchUp.close();
  }

  /**
   * Continues even if closing one component fails. `last` runs when the connections are closed, so that no client or
   * peer waits for it, and while the state is still open.
   */
  async #closeResources(last: () => Promise<void> | undefined): Promise<void> {
    // `#dir` closes the state that it was opened with. If a snapshot has replaced that state, the new one must be
    // closed here.
    const states = [this.#state, this.#catchUp.incoming?.state].filter((state) => state !== this.#dir.state);
    const observers = this.#observers.map((observer) => observer.close?.());
    const results = [
      ...(await Promise.allSettled([...observers, this.#mesh?.close(), this.#catchUp.close()])),
      ...(await Promise.allSettled([this.#checkpointer.stop().then(last)])),
      ...(await Promise.allSettled(states.map((state) => state?.close()))),
      // Releases the lock on the data directory, so it comes last.
      ...(await Promise.allSettled([this.#dir.close()])),
    ];
    for (const result of results) {
      if (result.status === "rejected") this.#world.log.warn({ error: String(result.reason) }, "close failed");
    }
    this.#world.clock.end();
  }

  async #waitUntil(done: () => boolean, timeoutMs: number): Promise<void> {
    const { clock } = this.#world;
    const deadline = clock.now() + timeoutMs;
    await new Promise<void>((resolve) => {
      const timer = clock.every(5, () => {
        if (!done() && clock.now() < deadline) return;
        timer.cancel();
        resolve();
      });
    });
  }

  #onRoleChange(soft: SoftState): void {
    const { role, term, leader } = soft;
    this.#world.log.info({ role, term, leader: leader === undefined ? undefined : formatId(leader) }, "role");
    for (const observer of this.#observers) observer.onRoleChange?.(soft);
    // Calls to the old leader fail now, and their callers retry. So the observers had to learn of the new leader first.
    this.#calls.leaderChanged(leader);
  }

  /** The WAL record of a received snapshot is durable. Switches to the snapshot's state at once. */
  #onSnapshotInstalled(index: LogIndex): void {
    const { state, machine, checkpoint } = this.#catchUp.take();
    const { disk, log } = this.#world;
    const old = this.#state;
    this.#state = state;
    state.replaces(old);
    this.#membership.replaced(state);
    this.#applier.replace(machine);
    // Notify the observers of the new state before the waiting callers get their responses, because these callers may
    // read at once.
    for (const observer of this.#observers) observer.onSnapshotInstalled?.(machine);
    this.#flusher.resume(state);
    this.#proposals.replaced(index, machine.applied.term);
    this.#releaseReads(machine.applied.index);
    this.#lastAppliedTerm = machine.applied.term;
    if (this.bootstrapped === undefined) this.#bootstrapped.resolve();
    this.#membership.updatePeers();
    this.#notifyMembersChanged();
    // The member that sent the state may have been in the middle of a compaction.
    if (machine.compactionPending) void this.#compaction.run();
    log.info({ index }, "installed a snapshot");
    const stopped = this.#checkpointer.stop();
    this.#checkpointer = this.#makeCheckpointer(checkpoint);
    this.#checkpointer.start();
    Promise.all([old.close(), stopped])
      .then(() => disk.remove(old.path))
      .catch((error) => log.warn({ error: String(error) }, "could not remove the old state"));
  }

  #releaseReads(applied: LogIndex): void {
    if (this.machine.generation.isSealed) this.#reads.failAll(sealedError());
    this.#reads.applied(applied);
  }

  #notifyPeersChanged(): void {
    for (const observer of this.#observers) observer.onPeersChanged?.();
  }

  #notifyMembersChanged(): void {
    for (const observer of this.#observers) observer.onMembersChanged?.();
  }

  #header(): ResponseHeader {
    const { id: memberId, peerClusterId: clusterId } = this;
    return { clusterId, memberId, revision: revision(0), raftTerm: this.machine.applied.term };
  }

  #makeRaft(electionTicks: number, applied: LogIndex): Raft {
    const { heartbeatIntervalMs, tickMs } = this.#options;
    const { hardState, base, entries } = this.#dir.recovered;
    const { random } = this.#world;
    return new Raft(
      {
        id: this.id,
        electionTicks,
        heartbeatTicks: Math.max(1, Math.round(heartbeatIntervalMs / tickMs)),
        maxMessageBytes: 1 << 20,
        inflightCountMax: 256,
        // The mesh accepts more than this (`BULK_BYTES_MAX`), so that it never rejects a message of Raft's in-flight
        // window.
        inflightBytesMax: 4 << 20,
        uncommittedBytesMax: 64 << 20,
        applyBytesMax: 16 << 20,
        pendingReadsMax: 10_000,
        electionTimeout: () => electionTicks + Math.floor(random.next() * electionTicks),
        firstEntryData: () => (this.machine.clusterId === NO_CLUSTER ? this.#bootstrapEntryData() : EMPTY),
      },
      {
        // The WAL may not have recorded the last commit index yet, but everything that was applied is committed (W8).
        hardState: { ...hardState, commit: logIndex(Math.max(hardState.commit, applied)) },
        base,
        entries,
        applied,
        conf: this.conf,
      },
    );
  }

  /**
   * The data of the log's first entry, which bootstraps the cluster. Another leader may have written one too: the first
   * that is committed wins.
   */
  #bootstrapEntryData(): Uint8Array {
    const initialMembers = this.machine.members();
    // A single founder has no other list to agree with.
    const members = initialMembers.length > 1 ? initialMembers : undefined;
    return encodeEnvelope({
      ...{ proposer: this.id, incarnation: this.incarnation, ref: 0 },
      ...{ clientId: 0, sequence: 0, lowestUnacknowledged: 0, user: SYSTEM_USER },
      command: { kind: "clusterBootstrap", id: clusterId(randomId(this.#world.random)), members },
    });
  }

  #applierHost(): ApplierHost {
    return {
      decoded: this.#proposals.decoded,
      isAwaited: this.#proposals.isPending,
      isFull: () => this.#flusher.isOverfull,
      // The order matters.
      onApplied: (applied, entry, change) => {
        // First the Raft core: from here on, it must count votes by the new configuration.
        if (entry.kind === "confChange") this.#membership.applied(entry, change);
        else if (applied.envelope?.command.kind === "clusterBootstrap") this.#membership.updatePeers();
        // Then the caller that waits for this request.
        this.#proposals.applied(applied);
        // Then the callers whose entries a newer term has overwritten.
        const isNewTerm = applied.isLast && entry.term > this.#lastAppliedTerm;
        if (isNewTerm) {
          if (this.bootstrapped === undefined) this.#bootstrapped.resolve();
          this.#lastAppliedTerm = entry.term;
          this.#proposals.newTermApplied(entry.term);
        }
        // The observers may react with new proposals, so they come after all waiting callers.
        if (isNewTerm) for (const observer of this.#observers) observer.onTermApplied?.();
        for (const observer of this.#applyObservers) observer.onApplied?.(applied);
        const kind = applied.envelope?.command.kind;
        if (
          isNewTerm ||
          entry.kind === "confChange" ||
          kind === "clusterSeal" ||
          kind === "clusterTarget" ||
          kind === "clusterFound"
        ) {
          this.#notifyMembersChanged();
        }
        // Only now may a flush begin, because it must include the observers' writes.
        if (applied.isLast) this.#flusher.entryApplied(entry.index, applied.position + 1, entry.data.length + 24);
        // No caller waits for this, so it comes last.
        if (kind === "compact" && applied.outcome.ok) void this.#compaction.run();
      },
      onIterationEnd: (index) => {
        this.#raft.applied(index);
        this.#releaseReads(index);
        this.#driver.wake();
      },
      onFailure: (error) => this.fail(error),
    };
  }

  #driverHost(): DriverHost {
    return {
      onSoftState: (soft) => this.#onRoleChange(soft),
      onSnapshots: (send, abort) => this.#catchUp.send(send, abort),
      prepareInstall: async () => {
        await this.#flusher.pause();
        return this.#catchUp.incoming!.state.generation;
      },
      installed: ({ index }) => this.#onSnapshotInstalled(index),
      onFailure: (error) => this.fail(error),
      isQuickRevoke: (id) => {
        const lease = this.machine.lessor.lookup(id);
        return lease !== undefined && (lease.keys?.size ?? 0) <= QUICK_REVOKE_KEYS;
      },
    };
  }

  #makeCalls(): PeerCalls {
    return new PeerCalls({
      clock: this.#world.clock,
      incarnation: this.incarnation,
      header: () => this.#header(),
      send: (to, message) => {
        const sent = this.#mesh?.send(to, message, true) ?? false;
        this.#mesh?.flush();
        return sent;
      },
      serve: async (request, deadline, isAnonymous) => {
        if (!this.isRunning) throw new StoreError("STOPPED");
        return this.#serve(request, deadline, isAnonymous);
      },
    });
  }

  #makeCheckpointer(loaded: LoadedCheckpoint | undefined): Checkpointer {
    return new Checkpointer({
      world: this.#world,
      state: this.#state,
      machine: this.machine,
      loaded,
      isOver: () => this.#removal.isRemoved || this.isStopped,
      onFailure: (error) => this.fail(error),
    });
  }

  #makeFlusher(): Flusher {
    return new Flusher(this.#state, {
      ...this.#options,
      raft: this.#raft,
      wal: this.#dir.wal,
      clock: this.#world.clock,
      applier: this.#applier,
      followerRetainBytes: 64 << 20,
      snapshotRetainBytes: 256 << 20,
      snapshotIndex: () => this.#catchUp.lowestIndex,
      observe: this.#timings.stateFlush,
      flushed: () => {
        this.#space.flushed();
        this.#checkpointer.check();
      },
      writeRecord: () => void this.#driver.written().catch(() => {}), // The member stops.
      onFailure: (error) => this.fail(error),
    });
  }

  #meshOptions(listenUrl: string, publishedUrls: readonly string[]): PeerMeshOptions {
    const { clock, log } = this.#world;
    const { secret, allowedOrigins = [] } = this.#options;
    const { id, peerClusterId: clusterId, incarnation } = this;
    const linearizable = (deadline: number): Promise<void> => this.linearizable(deadline);
    return {
      ...this.#world,
      self: { id, clusterId, incarnation },
      listenUrl,
      advertiseUrl: this.#options.advertisePeerUrl,
      // An operator may have recorded another address (`member update`). One that this member has published itself does
      // not count, because it may have moved since. With the autopilot, the others know the advertised address anyway.
      otherUrls: () => {
        if (this.#world.addressOf !== undefined) return [];
        const recorded = this.machine.members().find((member) => member.id === id)?.peerUrls ?? [];
        return recorded.filter((url) => !publishedUrls.includes(url));
      },
      allowedOrigins,
      secret,
      maxFrameBytes: 64 << 20,
      hello: () =>
        encodeHello({ holdsData: true, seenMembers: [...this.#seenMembers], clusterId: this.machine.clusterId }),
      onHello: async (peer, bytes) => {
        const hello = decodeHello(bytes);
        requireSameLog(this.machine.clusterId, hello.clusterId);
        if (!isNewlySeen(this.#seenMembers, peer, hello)) return;
        await this.#driver.recordSeenMember(peer);
        this.#seenMembers.add(peer);
      },
      onMessage: (from, message) => {
        if (message[0] === PEER_CALL) this.#calls.onMessage(from, message.slice());
        else this.#driver.onMessage(from, message);
      },
      onUp: (peer) => {
        log.info({ peer: formatId(peer) }, "peer connected");
        this.#flusher.peerUp(peer);
        this.#notifyPeersChanged();
      },
      onDown: (peer, reason) => {
        log.info({ peer: formatId(peer), reason }, "peer disconnected");
        this.#calls.peerDown(peer);
        this.#flusher.peerDown(peer);
        if (this.isRunning) this.#driver.peerDown(peer);
        this.#notifyPeersChanged();
      },
      onRoundTrip: (peer, ms) => this.#timings.peerRoundTrip(peer, ms / 1000),
      onStream: (from, connection) => this.#catchUp.accept(from, connection),
      onQuery: (connection) =>
        void serveMemberList(connection, {
          clock,
          linearizable,
          header: () => this.#header(),
          members: () => this.machine.members(),
        }),
      onClient: (connection) => {
        for (const observer of this.#observers) observer.onPeerClient?.(connection);
      },
      otherCluster: {
        isWanted: () => this.#secondCluster.isAlone,
        onProven: (peer) => this.#secondCluster.dialled(peer),
      },
      onUnknown: (peer) => this.#secondCluster.dialled(peer),
      admitsUnknown: (peer) => this.soft.leader === undefined && this.#membership.mayHaveMissed(peer),
      isRemoved: (peer) => this.#membership.rejects(peer),
      onRemoved: (by) => this.#removal.reported(by),
    };
  }
}

/** Measures how long the caller of a command waits. */
class TimedWaiter implements Waiter<Applied> {
  readonly #caller: Waiter<Applied>;
  readonly #clock: Clock;
  readonly #timings: Timings;
  readonly #startedAt: number;

  constructor(caller: Waiter<Applied>, clock: Clock, timings: Timings) {
    this.#caller = caller;
    this.#clock = clock;
    this.#timings = timings;
    this.#startedAt = clock.now();
  }

  resolve(applied: Applied): void {
    this.#observe();
    this.#caller.resolve(applied);
  }

  reject(error: unknown): void {
    this.#observe();
    this.#caller.reject(error);
  }

  #observe(): void {
    this.#timings.write((this.#clock.now() - this.#startedAt) / 1_000);
  }
}

/** Converts a failure into the error that the member's owner sees. */
function toStoreError(cause: unknown): StoreError {
  if (StoreError.is(cause)) return cause;
  const why = messageOf(cause);
  const message = `quorate: ${cause instanceof InvariantError ? "an invariant was violated: " : ""}${why}`;
  return new StoreError("INTERNAL", { outcome: "unknown", cause, message });
}
