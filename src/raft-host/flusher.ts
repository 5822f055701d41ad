/**
 * Flushes and log compaction. Decides when to flush the state to disk, and how far to compact the Raft log afterwards.
 * An entry is compacted only when the flushed state includes it (thesis 5.1; docs/internals/spec/member.md#storage,
 * raft-notes K1 to K3).
 */
import { fail } from "../base/assert.ts";
import { type LogIndex, logIndex, type MemberId, type Term } from "../base/ids.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Raft } from "../raft/raft.ts";
import type { StateBackend } from "../storage/state-backend.ts";
import type { Wal } from "../storage/wal.ts";
import type { Applier } from "./applier.ts";
import { mayBeUp } from "./driver.ts";

export interface FlusherOptions {
  readonly raft: Raft;
  readonly wal: Wal;
  readonly clock: Clock;
  readonly applier: Applier;
  readonly flushIntervalMs: number;
  readonly flushBytes: number;
  readonly trailingEntries: number;
  readonly trailingBytes: number;
  /** How many bytes of log are retained for an active follower that lags. */
  readonly followerRetainBytes: number;
  /** How many bytes of log are retained while a snapshot is in flight to a follower. */
  readonly snapshotRetainBytes: number;
  /** The lowest index of the snapshots in flight. Their followers need the log after it. */
  readonly snapshotIndex: () => LogIndex | undefined;
  readonly observe: (seconds: number) => void;
  /** Called after each flush. */
  readonly flushed: () => void;
  /** Called after each interval in which there was nothing to flush. */
  readonly idle?: () => void;
  /**
   * Makes the WAL write a record although nothing waits for one, so that segments with only compacted entries can be
   * removed.
   */
  readonly writeRecord: () => void;
  readonly onFailure: (error: unknown) => void;
}

/** How long the log is retained for a member that disconnected: enough for a restart. */
const DISCONNECTED_RETAIN_MS = 60_000;
/** How long the log is retained after the member reconnects. By then the member has the missing entries. */
const RECONNECTED_RETAIN_MS = 10_000;
/** The limit for changes that are buffered during a flush, as a multiple of `flushBytes`. */
const MAX_BUFFERED_FLUSHES = 4;
/** The limit for the log that is retained for disconnected members, as a multiple of the trailing window. */
const DISCONNECTED_RETAIN_WINDOWS = 4;

/** A member that disconnected, and where the log began at that time. */
interface DisconnectedPeer {
  readonly base: LogIndex;
  /** Nothing is retained for the member after this time. */
  until: number;
}

export class Flusher {
  readonly #options: FlusherOptions;
  #state: StateBackend;
  #timer: Timer | undefined;
  #running: Promise<void> | undefined;
  isPaused: boolean = false;
  #stopped = false;
  /** The log is longer than this member needs, because other members may still need the older entries. */
  #retainsForPeers = false;
  /**
   * For some indexes, how many requests and bytes were applied up to there. From this the flusher knows how much log
   * remains after a compaction.
   */
  #samples: ({ readonly index: number } & Amount)[] = [];
  #total: Amount = { requests: 0, bytes: 0 };
  readonly #disconnected = new Map<MemberId, DisconnectedPeer>();

  constructor(state: StateBackend, options: FlusherOptions) {
    this.#state = state;
    this.#options = options;
  }

  start(): void {
    this.#timer = this.#options.clock.every(this.#options.flushIntervalMs, () => {
      this.#state.blockCache.age(this.#options.flushIntervalMs);
      this.#maybeFlush();
    });
    const { voters, votersOutgoing, learners } = this.#options.raft.conf;
    // The trailing window is for followers. Without any, each later start would only read it again.
    if (voters.length + votersOutgoing.length + learners.length === 1) this.#compactUpTo(this.#state.appliedIndex);
  }

  stop(): void {
    this.#stopped = true;
    this.#timer?.cancel();
  }

  /** `requests` is the number of requests in the entry. */
  entryApplied(index: LogIndex, requests: number, bytes: number): void {
    const total = { requests: this.#total.requests + requests, bytes: this.#total.bytes + bytes };
    this.#total = total;
    const last = this.#samples.at(-1);
    // One sample for each sixteenth of the window is exact enough.
    const { trailingEntries, trailingBytes } = this.#options;
    if (last === undefined || isBehind(last, total, { requests: trailingEntries / 16, bytes: trailingBytes / 16 })) {
      this.#samples.push({ index, ...total });
    }
    if (this.isFull) this.#maybeFlush();
  }

  /** Enough is buffered for a flush. */
  get isFull(): boolean {
    return this.#state.bufferedBytes >= this.#options.flushBytes;
  }

  /**
   * Backpressure: changes arrive faster than they are flushed. The applier must wait, or they would exhaust the memory.
   * Changes that are being flushed do not count, because a single large entry may have made more than the limit.
   */
  get isOverfull(): boolean {
    return this.#state.bufferedBytes >= MAX_BUFFERED_FLUSHES * this.#options.flushBytes;
  }

  /**
   * A voter that restarts needs the entries that it has missed. Every member retains them, because any member may
   * become the leader. Without them the voter would need a whole snapshot, and until it has arrived, there may be no
   * quorum.
   */
  peerDown(peer: MemberId): void {
    const until = this.#options.clock.now() + DISCONNECTED_RETAIN_MS;
    const absence = this.#disconnected.get(peer);
    if (absence === undefined) this.#disconnected.set(peer, { base: this.#options.raft.status().base.index, until });
    else absence.until = until;
  }

  /** A removed member never comes back. If one left each minute, the log would otherwise always be retained. */
  peerGone(peer: MemberId): void {
    this.#disconnected.delete(peer);
  }

  peerUp(peer: MemberId): void {
    const absence = this.#disconnected.get(peer);
    if (absence !== undefined) absence.until = this.#options.clock.now() + RECONNECTED_RETAIN_MS;
  }

  /** Resolves when everything that is applied now is durable, or when the flusher is stopped or paused. */
  flush(): Promise<void> {
    // The flush in flight may have begun before the last entries were applied, so another flush must follow.
    if (this.#running !== undefined) return this.#running.then(() => this.#running ?? this.flush());
    if (this.#stopped) return Promise.resolve();
    const running = this.#flush().finally(() => {
      this.#running = undefined;
    });
    this.#running = running;
    // Usually the next applied entry triggers a flush. But the applier may be waiting for this flush, so check here
    // too.
    running.then(
      () => {
        if (this.isFull) this.#maybeFlush();
      },
      () => {}, // The caller of `flush` gets the error.
    );
    return running;
  }

  /** No flush begins until `resume`. Resolves when none is in flight. */
  async pause(): Promise<void> {
    this.isPaused = true;
    await this.#running;
  }

  resume(state: StateBackend): void {
    this.#state = state;
    this.#samples = [];
    this.isPaused = false;
  }

  #maybeFlush(): void {
    if (this.#running !== undefined || this.isPaused || this.#stopped) return;
    if (this.#isDue) {
      this.flush().catch((error) => this.#options.onFailure(error));
      return;
    }
    if (this.#retainsForPeers) this.#compactLog();
    // Since the last flush, log compaction may have released segments with large values. Remove those that are no
    // longer in use.
    void this.#state.sweep();
    this.#options.idle?.();
  }

  /** Entries were applied since the last flush, a compaction has removed records, or large values must be relocated. */
  get #isDue(): boolean {
    const { appliedIndex, bufferedBytes, wantsFlush } = this.#state;
    return this.#options.applier.machine.applied.index > appliedIndex || bufferedBytes > 0 || wantsFlush;
  }

  async #flush(): Promise<void> {
    const { applier, clock } = this.#options;
    await new Promise<void>((resolve) => applier.atBoundary(resolve));
    if (this.#stopped || this.isPaused) return;
    // Await nothing between here and the flush: the buffered changes must end exactly at this entry.
    const at: { index: LogIndex; term: Term } = applier.machine.applied;
    if (!this.#isDue) return;
    applier.machine.save();
    const startedAt = clock.now();
    await this.#state.flush({ index: at.index, term: at.term });
    applier.resume();
    if (this.#stopped) return;
    this.#options.observe((clock.now() - startedAt) / 1000);
    await this.#options.wal.syncTail();
    if (this.#stopped) return;
    this.#compactLog();
    this.#options.flushed();
  }

  /** The highest index after which at least this many bytes or requests of applied log remain. */
  #indexBefore(bytes: number, requests: number = Number.POSITIVE_INFINITY): number {
    let found = 0;
    for (const sample of this.#samples) {
      if (!isBehind(sample, this.#total, { requests, bytes })) break;
      found = sample.index;
    }
    return found;
  }

  #compactLog(): void {
    const { raft, trailingEntries, trailingBytes, followerRetainBytes, snapshotRetainBytes } = this.#options;
    const status = raft.status();
    const flushed = this.#state.appliedIndex;
    const before = this.#indexBefore(trailingBytes, trailingEntries);
    // There are no samples for entries from before the start of this member. Each of these entries counts as one
    // request.
    const own = Math.max(flushed - trailingEntries, Math.min(flushed, before));
    let upTo = own;
    const retainFor = (index: number, maxBytes: number): void => {
      upTo = Math.min(upTo, Math.max(index, Math.min(flushed, this.#indexBefore(maxBytes))));
    };
    const snapshot = this.#options.snapshotIndex();
    if (snapshot !== undefined) retainFor(snapshot, snapshotRetainBytes);
    for (const peer of status.progress) {
      if (mayBeUp(peer) && peer.id !== status.id && peer.match > 0) retainFor(peer.match, followerRetainBytes);
    }
    for (const [peer, { base, until }] of this.#disconnected) {
      if (until <= this.#options.clock.now()) this.#disconnected.delete(peer);
      else retainFor(base, DISCONNECTED_RETAIN_WINDOWS * trailingBytes);
    }
    this.#retainsForPeers = upTo < own;
    this.#compactUpTo(upTo);
  }

  #compactUpTo(upTo: number): void {
    const { raft, wal } = this.#options;
    if (upTo <= raft.status().base.index) return;
    if (upTo > this.#state.appliedIndex) fail("K1", `compaction at ${upTo}, flushed ${this.#state.appliedIndex}`);
    const index = logIndex(upTo);
    const term = raft.termAt(index);
    if (term === undefined) return;
    raft.compact(index);
    wal.compact({ index, term });
    if (wal.wantsRecord) this.#options.writeRecord();
    const keep = this.#samples.findIndex((sample) => sample.index > upTo);
    this.#samples = keep === -1 ? [] : this.#samples.slice(keep);
  }
}

interface Amount {
  readonly requests: number;
  readonly bytes: number;
}

function isBehind(sample: Amount, total: Amount, by: Amount): boolean {
  return total.requests - sample.requests >= by.requests || total.bytes - sample.bytes >= by.bytes;
}
