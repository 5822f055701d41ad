/**
 * The router of a node: it creates the node's clients, and knows where their calls can go. That is the member in this
 * process while it votes, and otherwise the peer ports of the voters. To a client, each change of role is a failover,
 * so its sessions, watches and retried writes continue (docs/internals/design/replicas.md#routing).
 */

import { StoreError } from "../base/errors.ts";
import { type ClusterId, formatId, type MemberId, NO_CLUSTER } from "../base/ids.ts";
import type { Clock } from "../platform/clock.ts";
import { type Limits, SMALL_READ_BYTES } from "../platform/limits.ts";
import type { Random } from "../platform/random.ts";
import type { LeaderChange, RetirableChannel } from "../protocol/channel.ts";
import type { Identity } from "../protocol/identity.ts";
import type { Member } from "../protocol/key-value.ts";
import type { ClientChannel } from "../transport/channel/client-channel.ts";
import type { PeerDial, PeerDialOptions } from "../transport/peer/peer-client.ts";
import { ADMISSION, Client } from "./client.ts";
import type { ClientObserver } from "./events.ts";
import { NodeRoute, type RouteHost, type Routing } from "./node-route.ts";
import { ABORT_MS, GRACE_MS, JOB_WAIT_MS } from "./open-sessions.ts";
import { SnapshotStream } from "./snapshot.ts";
import type { UnreadEvents } from "./unread-events.ts";
import type { WaitingLocks } from "./waiting-locks.ts";

/** What the router needs of the member in this process. */
export interface RoutedMember {
  readonly id: MemberId;
  /** `NO_CLUSTER` until the cluster is bootstrapped. */
  readonly clusterId: ClusterId;
  readonly stopped: Promise<unknown>;
  leader(): LeaderChange;
  members(): readonly Member[];
  onLeader(changed: () => void): void;
  /** Also reports the bootstrap of the cluster. */
  onMembers(changed: () => void): void;
  channel(identity?: Identity): RetirableChannel;
}

/** In milliseconds after the node's first `handover()` or `close()`. */
export interface StopTimes {
  /** The signals of jobs abort. */
  readonly graceMs: number;
  /** The wait for jobs and for functions under locks ends. */
  readonly jobWaitMs: number;
}

export interface RouterOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly dial: PeerDial;
  /**
   * True if the node continues without a member, as it does with the autopilot. Its owner then calls `setCluster`. If
   * false, the clients fail once the member has stopped, and only a learner's calls leave the process.
   */
  readonly outlivesMember: boolean;
  readonly listener?: ClientObserver | undefined;
  /** The value stored in the lock keys of the clients. */
  readonly holder?: string | undefined;
  /** With the autopilot, whose seal must follow in time. */
  readonly stopTimes?: StopTimes | undefined;
  /** True if the data ends with the node, and no other process can reach it. No second holder can then follow its `close()`. */
  readonly isPrivate?: boolean | undefined;
  /** Without them, each client has only its fixed limits. */
  readonly limits?:
    | Pick<Limits, "clientWriteBytes" | "clientReadBytes" | "clientQueueBytes" | "queueViewsBytes">
    | undefined;
  /** The budget for the lock calls of all clients. */
  readonly waitingLocks?: WaitingLocks | undefined;
  /** The budget for the watches of all clients. */
  readonly unreadEvents?: UnreadEvents | undefined;
}

export interface RouterClientOptions {
  readonly exactlyOnce?: boolean | undefined;
  readonly user?: string | undefined;
}

export interface Voters {
  /** If it is unknown, the first voter that responds determines the cluster. */
  readonly clusterId?: ClusterId | undefined;
  /** The revision at which the cluster's last recovery began. Absent or 0 if there was none. */
  readonly recoveryRevision?: number | undefined;
  /** The cluster has started again without these voters. They may not know that, and would then acknowledge writes. */
  readonly isSuperseded?: boolean | undefined;
  readonly peerUrls: readonly string[];
}

const CONFIRM_TIMEOUT_MS = 5_000;
const CONFIRM_BACKOFF_MS = 100;
/** This many open clients usually mean that a request handler creates one for each request. */
const MANY_CLIENTS = 100;

export class Router {
  readonly #options: RouterOptions;
  readonly #host: { -readonly [K in keyof RouteHost]: RouteHost[K] } & { member: RoutedMember | undefined };
  readonly #clients = new Map<Client, NodeRoute>();
  /** All calls go to this cluster. Never changes once it is known. */
  #clusterId: ClusterId | undefined;
  #recoveryRevision = 0;
  /** The linearizable read that shows whether the member has caught up with its leader. */
  #confirmation: { isDone: boolean } | undefined;
  /** Set from the node's first `handover()` or `close()`. */
  #exit: { readonly since: number; readonly onJobs: (hasJobs: boolean) => void; hasJobs: boolean } | undefined;
  #graceMs: number;
  #isStopping = false;
  /** Set if the stop ends the process: when the wait for jobs ends. */
  #drainDeadline: number | undefined;
  #isClosing = false;
  #hasWarnedOfClients = false;

  constructor(options: RouterOptions) {
    this.#options = options;
    this.#graceMs = options.stopTimes?.graceMs ?? GRACE_MS;
    const { clock, random, listener, outlivesMember } = options;
    this.#host = {
      clock,
      random,
      listener,
      outlivesMember,
      routing: "remote",
      member: undefined,
      hasStopped: false,
      hasFailed: false,
      isSuperseded: false,
      peerUrls: [],
      dial: (url, dialing) => this.#dial(url, dialing),
    };
  }

  client({ exactlyOnce, user }: RouterClientOptions = {}): Client {
    const { clock, random, listener, holder, limits, waitingLocks, unreadEvents } = this.#options;
    const route = new NodeRoute(this.#host, user);
    const onClosed = (): void => void this.#clients.delete(client);
    const readCalls = Math.floor((limits?.clientReadBytes ?? Infinity) / SMALL_READ_BYTES);
    const client: Client = new Client(route, {
      clock,
      random,
      listener,
      holder,
      exactlyOnce,
      onClosed,
      SnapshotStream,
      limits,
      waitingLocks,
      unreadEvents,
      writeLimits: { ...ADMISSION, bytes: Math.min(ADMISSION.bytes, limits?.clientWriteBytes ?? Infinity) },
      readLimits: { ...ADMISSION, calls: Math.min(ADMISSION.calls, readCalls) },
      jobWaitMs: () => this.#jobWaitMs(),
    });
    client.host.sessions.onJobs = () => this.#reportJobs();
    client.host.sessions.graceMs = this.#graceMs;
    if (this.#isStopping) void client.host.sessions.stop();
    this.#clients.set(client, route);
    if (this.#clients.size === MANY_CLIENTS && !this.#hasWarnedOfClients) {
      this.#hasWarnedOfClients = true;
      client.host.warn(
        `this node has ${MANY_CLIENTS} open clients. Each call of node.client() creates one, which takes memory until it is closed: call it once, and keep the client in a variable`,
      );
    }
    // A session that opened now would never be revoked.
    if (this.#isClosing) void client.host.sessions.close({ revokes: true, waitMs: 0 });
    return client;
  }

  /** Call this when a member has opened in this process. With `undefined`, calls move to the voters at once. */
  setMember(member: RoutedMember | undefined): void {
    const host = this.#host;
    if (member === host.member) return;
    host.member = member;
    this.#confirmation = undefined;
    const update = (): void => {
      if (host.member === member) this.#update();
    };
    member?.onLeader(update);
    member?.onMembers(update);
    void member?.stopped.then(() => {
      if (host.member !== member) return;
      if (this.#options.outlivesMember) host.member = undefined;
      else host.hasStopped = true;
      this.#update();
    });
    this.#update();
  }

  /**
   * Call this with each new list of the voters' peer URLs. Clients leave a voter that is no longer listed. An empty
   * list changes nothing, because the old addresses are better than none, unless they are superseded.
   */
  setCluster({ clusterId = NO_CLUSTER, recoveryRevision, isSuperseded = false, peerUrls }: Voters): void {
    if (isSuperseded !== this.#host.isSuperseded) {
      this.#host.isSuperseded = isSuperseded;
      this.#host.peerUrls = [];
      this.#leaveVoters();
    }
    if (clusterId !== NO_CLUSTER) this.#clusterId ??= clusterId;
    if (clusterId === this.#clusterId) this.#followRecovery(recoveryRevision);
    if (peerUrls.length === 0 || peerUrls.join() === this.#host.peerUrls.join()) return;
    this.#host.peerUrls = peerUrls;
    this.#update();
  }

  /** Returns false for a cluster that a recovery has replaced. */
  #followRecovery(recoveryRevision = 0): boolean {
    if (recoveryRevision > this.#recoveryRevision) {
      this.#recoveryRevision = recoveryRevision;
      for (const { host } of [...this.#clients.keys()]) host.sessions.endAfterRecovery();
      this.#leaveVoters();
    }
    return recoveryRevision === this.#recoveryRevision;
  }

  #leaveVoters(): void {
    for (const route of [...this.#clients.values()]) route.leaveVoters();
  }

  /**
   * Starts the time that functions under locks have. From now on, `onJobs` hears whether any of them runs. Only the first
   * call has an effect.
   */
  beginExit(onJobs: (hasJobs: boolean) => void): void {
    this.#exit ??= { since: this.#options.clock.now(), onJobs, hasJobs: false };
    this.#reportJobs();
  }

  get clock(): Clock {
    return this.#options.clock;
  }

  setGrace(graceMs: number = this.#graceMs): number {
    for (const { host } of this.#clients.keys()) host.sessions.graceMs = graceMs;
    return (this.#graceMs = graceMs);
  }

  /** Stops the workers, schedules and background tasks of all clients. Resolves when they have ended. */
  stopTasks(): Promise<unknown> {
    this.#isStopping = true;
    return Promise.all([...this.#clients.keys()].map(({ host }) => host.sessions.stop()));
  }

  /** Keeps the cluster serving until `revokeSessions`, as a function under a lock does. */
  beginDrain(): void {
    this.#drainDeadline = this.clock.now() + this.#graceMs + ABORT_MS;
    this.#reportJobs();
  }

  #reportJobs(): void {
    const exit = this.#exit;
    if (exit === undefined) return;
    const isDraining = this.#drainDeadline !== undefined && !this.#isClosing;
    const hasJobs = isDraining || [...this.#clients.keys()].some(({ host }) => host.sessions.hasJobs);
    if (hasJobs === exit.hasJobs) return;
    exit.hasJobs = hasJobs;
    exit.onJobs(hasJobs);
  }

  #jobWaitMs(): number {
    const { clock, stopTimes } = this.#options;
    if (stopTimes === undefined && this.#drainDeadline !== undefined) return this.#drainDeadline - clock.now();
    const jobWaitMs = stopTimes?.jobWaitMs ?? JOB_WAIT_MS;
    return this.#exit === undefined ? jobWaitMs : this.#exit.since + jobWaitMs - clock.now();
  }

  /**
   * Revokes the sessions of all clients, and allows no new ones. Waits for the functions under their locks. Returns
   * undefined if there is nothing to wait for.
   */
  revokeSessions(): Promise<unknown> | undefined {
    this.#isClosing = true;
    this.#reportJobs();
    const options = { revokes: true, waitMs: this.#options.isPrivate === true ? 0 : this.#jobWaitMs() };
    const revoking = [...this.#clients.keys()].flatMap(({ host }) => host.sessions.close(options) ?? []);
    return revoking.length === 0 ? undefined : Promise.all(revoking);
  }

  /** Call this after a fatal error. Revokes the sessions through the voters. Later calls fail with `STOPPED`. */
  async stop(): Promise<void> {
    const revoking = this.revokeSessions();
    if (revoking !== undefined) await revoking;
    this.#host.hasStopped = true;
    this.#host.hasFailed = true;
    this.#update();
  }

  /** Closes all clients. The calls of a client that is created later fail. */
  async close(): Promise<void> {
    await this.revokeSessions();
    for (const client of [...this.#clients.keys()]) await client.close();
    this.#host.hasStopped = true;
    this.#update();
  }

  #update(): void {
    this.#host.routing = this.#routing();
    if (this.#host.routing === "remote") this.#confirmation = undefined;
    for (const route of this.#clients.values()) route.update();
  }

  #routing(): Routing {
    const { member, hasStopped, hasFailed } = this.#host;
    if (hasFailed) return "local";
    if (member === undefined) return "remote";
    if (hasStopped) return "local";
    const { clusterId } = member;
    if (clusterId !== NO_CLUSTER) this.#clusterId ??= clusterId;
    // Leases, revisions and sequence numbers of one cluster mean something else in another.
    if (clusterId !== NO_CLUSTER && clusterId !== this.#clusterId) return "remote";
    const members = member.members();
    const self = members.find(({ id }) => id === member.id);
    if (!this.#options.outlivesMember) {
      this.#host.peerUrls = members.flatMap(({ isLearner, peerUrls }) => (isLearner ? [] : peerUrls));
      return self?.isLearner === true ? "local reads" : "local";
    }
    if (self === undefined || self.isLearner) return "remote";
    if (clusterId === NO_CLUSTER && this.#clusterId !== undefined) return "remote";
    if (member.leader().member === undefined) this.#confirmation = undefined;
    else if (this.#confirmation === undefined) void this.#confirm(member);
    return this.#confirmation?.isDone === true ? "local" : "local if no other";
  }

  /** After a restart or a network partition, a voter knows its leader long before it can serve a call. */
  async #confirm(member: RoutedMember): Promise<void> {
    const confirmation = { isDone: false };
    this.#confirmation = confirmation;
    // The member reports its changes in the middle of its own work.
    await Promise.resolve();
    const channel = member.channel();
    try {
      await channel.call({ kind: "memberList", linearizable: true }, { timeoutMs: CONFIRM_TIMEOUT_MS });
      confirmation.isDone = true;
      if (this.#confirmation === confirmation) this.#update();
    } catch {
      if (this.#confirmation !== confirmation) return;
      this.#options.clock.after(CONFIRM_BACKOFF_MS, () => {
        if (this.#confirmation !== confirmation) return;
        this.#confirmation = undefined;
        this.#update();
      });
    } finally {
      channel.close();
    }
  }

  async #dial(url: string, options: PeerDialOptions): Promise<ClientChannel> {
    const channel = await this.#options.dial(url, options);
    this.#clusterId ??= channel.clusterId;
    const { clusterId, recoveryRevision } = channel;
    const isOwn = clusterId === this.#clusterId;
    if (isOwn && this.#followRecovery(recoveryRevision)) return channel;
    channel.close();
    const other = `belongs to cluster ${formatId(clusterId)}, not ${formatId(this.#clusterId)}`;
    throw new StoreError("UNAVAILABLE", { message: `quorate: ${url} ${isOwn ? "was replaced by a recovery" : other}` });
  }
}
