/**
 * The watch streams of this member. The hub finds the events. This file adds headers, limits the number of streams, and
 * closes streams when the member stops or has had no leader for long.
 */
import { StoreError } from "../../base/errors.ts";
import { revision } from "../../base/ids.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Random } from "../../platform/random.ts";
import type { ServedWatch, WatchSender, WatchStreamOptions } from "../../protocol/channel.ts";
import { type Identity, unauthenticated } from "../../protocol/identity.ts";
import { Header, type ResponseHeader } from "../../protocol/key-value.ts";
import type { ObserveRequest, WatchRequest } from "../../protocol/watch.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { isClientCompaction } from "../../state-machine/command.ts";
import type { Applied, StateMachine } from "../../state-machine/state-machine.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { Retention } from "../background/compactor.ts";
import { WatchHub } from "./hub.ts";
import { WatchPermissions } from "./permissions.ts";
import type { WatchSink } from "./server-watch-stream.ts";

/**
 * After this many checks without a leader, the member closes all streams that require one. The checks are one election
 * timeout apart. If streams closed sooner, thousands of clients would be rejected repeatedly during each election.
 */
const LEADERLESS_CHECKS_MAX = 3;
/** Unauthenticated callers get a sixteenth of the streams, and at most this many. They never get a watcher. */
const UNAUTHENTICATED_STREAMS_MAX = 256;

/**
 * The retention is divided into this many periods. A watcher that got nothing for a whole period gets a progress
 * notification at its end. So the revision at which a client would resume stays in the newer half of the history.
 */
const PERIODS_PER_RETENTION = 4;

export interface WatchesOptions {
  readonly raftHost: RaftHost;
  readonly clock: Clock;
  readonly random: Random;
  readonly electionTimeoutMs: number;
  readonly watchProgressIntervalMs?: number | undefined;
  /** The history that auto-compaction keeps. `undefined` if it is off. */
  readonly retention: Retention | undefined;
  /** As the user has set it. With any value, etcd's clients get each compaction as an error, as on etcd. */
  readonly autoCompactionRetention?: string | number | undefined;
  /** A larger message is split if the watcher requested fragments. */
  readonly maxMessageBytes: number;
  /** The maximum number of watchers, and of streams, over all connections. */
  readonly maxWatchers: number;
  /** Sends the leaders of an election to a stream. */
  readonly observe: (
    name: Uint8Array,
    sender: WatchSender,
    identity: Identity,
  ) => Pick<ServedWatch, "resume" | "close">;
  readonly authenticator: Authenticator;
  /** How long a new watcher may wait for a permission that this member has not applied yet. */
  readonly requestTimeoutMs: number;
}

interface OpenStream {
  readonly requireLeader: boolean;
  /** Checks the permissions of its watchers again. */
  check(): void;
  end(error: StoreError): void;
}

export class Watches implements RaftHostObserver {
  readonly #options: WatchesOptions;
  readonly #hub: WatchHub;
  readonly #open = new Set<OpenStream>();
  /** The open streams whose callers were unauthenticated when they opened them. */
  readonly #unauthenticated = new Set<OpenStream>();
  #timer: Timer | undefined;
  /** All watchers of a change get the same header. */
  #header: ResponseHeader | undefined;
  #leaderlessChecks = 0;
  /** When the current period started (`PERIODS_PER_RETENTION`). */
  #period = { atMs: 0, revision: 0 };
  /** The users' `permissions` when all watchers were last checked. Each change of users makes a new object. */
  #version: object;
  /**
   * The number of streams that were rejected or closed because there were too many streams, watchers or queued
   * requests.
   */
  rejected = 0;

  constructor(options: WatchesOptions) {
    this.#options = options;
    this.#version = options.raftHost.machine.users.permissions;
    const { raftHost, clock, random, watchProgressIntervalMs, maxMessageBytes } = options;
    this.#hub = new WatchHub({
      source: raftHost.machine,
      clock,
      random,
      onFailure: (error) => raftHost.fail(error),
      progressIntervalMs: watchProgressIntervalMs,
      fragmentBytes: maxMessageBytes,
    });
  }

  get streams(): number {
    return this.#hub.streams;
  }

  get watchers(): number {
    return this.#hub.watchers;
  }

  get slowWatchers(): number {
    return this.#hub.slowWatchers;
  }

  start(): void {
    const { clock, electionTimeoutMs, raftHost } = this.#options;
    this.#period = { atMs: clock.now(), revision: raftHost.machine.revision };
    this.#timer = clock.every(electionTimeoutMs, () => {
      this.#checkLeader();
      this.#notifyIdleWatchers();
    });
  }

  onApplied({ envelope, outcome }: Applied): void {
    // If an automatic compaction came first, the client's is rejected. The client still expects its effect.
    if (envelope !== undefined && isClientCompaction(envelope.command)) {
      if (outcome.ok || outcome.error.code === "COMPACTED") this.#hub.raiseFloor(envelope.command.revision);
    }
    // Check the permissions first: a user who has lost one must not get the changes that follow.
    if (this.#options.raftHost.machine.users.permissions !== this.#version) this.#checkAll();
    this.#hub.published();
  }

  onSnapshotInstalled(machine: StateMachine): void {
    this.#hub.replace(machine);
    this.#checkAll();
  }

  #checkAll(): void {
    this.#version = this.#options.raftHost.machine.users.permissions;
    for (const open of [...this.#open]) open.check();
  }

  /** If the stream is rejected, `sender.ended` gets the reason in a later event loop iteration. */
  open(
    sender: WatchSender,
    { requireLeader = false, asEtcd = false, unrequestedProgress = false }: WatchStreamOptions,
    identity: Identity,
  ): ServedWatch {
    const isAuthenticated = this.#options.authenticator.isAuthenticated(identity);
    const rejection = this.#rejection(requireLeader, identity, isAuthenticated);
    if (rejection !== undefined) {
      this.#options.clock.defer(() => sender.ended(rejection));
      return { request() {}, resume() {}, close() {} };
    }
    const sink: WatchSink = {
      get writable() {
        return sender.writable;
      },
      separatesRevisions: asEtcd,
      // Copy field by field: a spread costs more than everything else here, and one change may go to thousands of
      // watchers.
      send: (update) =>
        sender.send({
          header: this.#headerOf(update.revision),
          watchId: update.watchId,
          created: update.created,
          canceled: update.canceled,
          compactRevision: update.compactRevision,
          cancelReason: update.cancelReason,
          fragment: update.fragment,
          events: update.events,
        }),
    };
    const stream = this.#hub.open(sink, {
      // Without automatic compaction, a watch lasts as long as on etcd, and needs no response that etcd does not send.
      unrequestedProgress: unrequestedProgress && this.#options.retention !== undefined,
      skipsAutomaticCompactions: asEtcd && this.#options.autoCompactionRetention === undefined,
    });
    const permissions = new WatchPermissions(this.#options, identity, stream, asEtcd);
    let observer: Pick<ServedWatch, "resume" | "close"> | undefined;
    const close = (): void => {
      this.#open.delete(open);
      this.#unauthenticated.delete(open);
      permissions.close();
      stream.close();
      observer?.close();
    };
    const open: OpenStream = {
      requireLeader,
      check: () => {
        const rejection = permissions.check();
        // A client with a password authenticates again, reopens the watch and misses nothing.
        if (rejection !== undefined) open.end(new StoreError("CONNECTION_LOST", { cause: rejection }));
      },
      end: (error) => {
        if (!this.#open.has(open)) return;
        close();
        sender.ended(error);
      },
    };
    this.#open.add(open);
    if (!isAuthenticated) this.#unauthenticated.add(open);
    const take = (request: WatchRequest | ObserveRequest): void => {
      if (request.kind === "cancel") stream.cancel(request.watchId);
      else if (request.kind === "progress") stream.progress(asEtcd);
      else if (request.kind === "create") {
        if (this.#hub.watchers < this.#options.maxWatchers) permissions.create(request);
        else open.end(this.#tooMany());
      } else if (request.kind === "observe" && observer === undefined) {
        observer = this.#observe(request.name, sender, identity, (error) => open.end(error));
      } else open.end(new StoreError("INVALID_REQUEST"));
    };
    return {
      request: (request) => {
        if (!permissions.inOrder(() => take(request))) open.end(this.#tooMany());
      },
      resume: () => {
        stream.resume();
        observer?.resume();
      },
      close,
    };
  }

  #rejection(requireLeader: boolean, identity: Identity, isAuthenticated: boolean): StoreError | undefined {
    const { maxWatchers } = this.#options;
    if (requireLeader && this.isWithoutLeader) return new StoreError("NO_LEADER");
    if (!isAuthenticated && this.#unauthenticated.size >= Math.min(UNAUTHENTICATED_STREAMS_MAX, maxWatchers >> 4)) {
      return unauthenticated(identity);
    }
    return this.#open.size >= maxWatchers ? this.#tooMany() : undefined;
  }

  #observe(
    name: Uint8Array,
    sender: WatchSender,
    identity: Identity,
    ended: (error: StoreError) => void,
  ): Pick<ServedWatch, "resume" | "close"> {
    const to: WatchSender = {
      get writable() {
        return sender.writable;
      },
      send: (response) => sender.send(response),
      ended,
    };
    return this.#options.observe(name, to, identity);
  }

  #headerOf(at: number): ResponseHeader {
    const { id, machine } = this.#options.raftHost;
    const { term } = machine.applied;
    const last = this.#header;
    if (last !== undefined && last.revision === at && last.raftTerm === term) return last;
    this.#header = new Header(machine.clusterId, id, revision(at), term);
    return this.#header;
  }

  onRemoved(): void {
    this.end(new StoreError("MEMBER_REMOVED"));
  }

  onFailure(cause: StoreError): void {
    this.end(new StoreError("STOPPED", { cause }));
  }

  /**
   * Graceful shutdown. Clients get the newest revision first, so that they can stay disconnected for as long as the
   * history is kept.
   */
  shutDown(): void {
    this.#hub.notifyBeforeStop();
    this.end(new StoreError("STOPPED"));
  }

  /** Fails all streams, because the member stops. */
  end(error: StoreError): void {
    this.#timer?.cancel();
    this.endStreams(error);
    this.#hub.stop();
  }

  /** Fails the streams that are open now. */
  endStreams(error: StoreError): void {
    for (const open of [...this.#open]) open.end(error);
  }

  /** Stops like a killed process, without notifying the clients. */
  stop(): void {
    this.#timer?.cancel();
    this.#open.clear();
    this.#hub.stop();
  }

  get #hasLeader(): boolean {
    return this.#options.raftHost.soft.leader !== undefined;
  }

  get isWithoutLeader(): boolean {
    return this.#leaderlessChecks >= LEADERLESS_CHECKS_MAX && !this.#hasLeader;
  }

  #tooMany(): StoreError {
    this.rejected += 1;
    return new StoreError("TOO_MANY_REQUESTS");
  }

  /** Sends the newest revision to the idle watchers, because an early compaction may remove the one that they have. */
  notifyAll(): void {
    this.#hub.notifyBelow(this.#options.raftHost.machine.revision);
  }

  #notifyIdleWatchers(): void {
    const { clock, raftHost, retention } = this.#options;
    if (retention === undefined) return;
    const [began, now] = [this.#period, { atMs: clock.now(), revision: raftHost.machine.revision }];
    const elapsed =
      retention.mode === "periodic"
        ? (now.atMs - began.atMs) / retention.ms
        : (now.revision - began.revision) / retention.revisions;
    if (elapsed < 1 / PERIODS_PER_RETENTION) return;
    this.#period = now;
    this.#hub.notifyBelow(began.revision);
  }

  #checkLeader(): void {
    this.#leaderlessChecks = this.#hasLeader ? 0 : this.#leaderlessChecks + 1;
    if (!this.isWithoutLeader) return;
    for (const open of [...this.#open]) if (open.requireLeader) open.end(new StoreError("NO_LEADER"));
  }
}
