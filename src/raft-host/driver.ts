/**
 * The Raft driver, with group commit. Connects the Raft core to the disk, the network and the clock
 * (docs/internals/spec/member.md#loops). The message loop handles each `Ready` at once. The disk loop writes one
 * `PersistBatch` at a time. An example: n1 leads a cluster of three, a write to its disk takes 1.2 ms, and the last
 * entry is 3.
 *
 *     ms       0.0              0.3           0.6           1.2                            1.8          2.4
 *     callers  put A            put B, put C                A returns                                   B, C return
 *     network  entry 4 = A -->                <-- n2 has 4  entry 5 = B + C, commit 4 -->  <-- n2 has 5
 *     disk     [ write entry 4 ........................... ][ write entry 5 .......................... ]
 *
 * - n1 sends entry 4 before this entry is on its own disk. So all members write in parallel (thesis 10.2.1).
 * - B and C arrive during a write. They wait until it completes, and share one entry and one fsync (thesis 10.2.2).
 * - The commit index 4 is piggybacked on entry 5. That saves a message.
 *
 * adaptive-delay.ts decides how long a batch or a commit index waits for more.
 *
 * Durability rests on one order: the WAL's fsync completes, then the core learns of it, and only then are votes and
 * acknowledgements sent, and entries applied. `checkSend` and `checkApply` assert this against the WAL itself, because
 * the core knows only what the driver has told it.
 *
 * The driver sleeps until the core has something to do (docs/internals/design/replication.md#idle-members). It wakes
 * sooner to check the deadlines of callers, and at each tick while a leader waits for its disk.
 * Longer ticks would save wake-ups too, but would make the timeouts coarse.
 */
import { fail } from "../base/assert.ts";
import { measure } from "../base/binary.ts";
import { StoreError } from "../base/errors.ts";
import { formatId, type LeaseId, type MemberId, type Term } from "../base/ids.ts";
import { Slab } from "../base/slab.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";
import { decodeMessage, writeMessage } from "../raft/codec.ts";
import type { Entry } from "../raft/entry.ts";
import type { SnapshotMeta } from "../raft/membership-types.ts";
import type { Message, Outgoing } from "../raft/message.ts";
import type { PeerStatus, Raft } from "../raft/raft.ts";
import type { Hold, PersistBatch, Ready, SoftState } from "../raft/ready.ts";
import { canBatch, encodeEntry, GROUP_REQUESTS_MAX } from "../state-machine/entry-codec.ts";
import type { Wal } from "../storage/wal.ts";
import type { PeerMesh } from "../transport/peer/peers.ts";
import { BatchDelay, CommitUpdateDelay } from "./adaptive-delay.ts";
import type { Applier } from "./applier.ts";
import { type Limp, LimpDetector } from "./limp-detector.ts";
import type { Proposal, Proposals } from "./proposals.ts";
import type { Reads } from "./reads.ts";
import { SlowLeader } from "./slow-leader.ts";
import { UnplannedLeaderChanges } from "./unplanned-leader-changes.ts";

/**
 * When the connection to the leader closes, a member requests pre-votes this many times. After that, it waits for its
 * election timeout.
 */
const EARLY_CAMPAIGN_ATTEMPTS = 5;
/** How often deadlines are checked. */
const DEADLINE_CHECK_MS = 100;

export interface DriverOptions {
  readonly raft: Raft;
  readonly wal: Wal;
  readonly clock: Clock;
  readonly log: Logger;
  readonly applier: Applier;
  readonly proposals: Proposals;
  readonly reads: Reads;
  /** Absent if this member does not listen for other members. */
  readonly mesh: Pick<PeerMesh, "send" | "bulkCapacity" | "flush" | "trafficOf"> | undefined;
  readonly tickMs: number;
  readonly electionTicks: number;
  readonly electionTimeoutMs: number;
  /** The maximum size in bytes of an entry with several requests. */
  readonly groupBytes: number;
}

export interface DriverHost {
  onSoftState(soft: SoftState): void;
  onSnapshots(send: Ready["sendSnapshots"], abort: Ready["abortSnapshots"]): void;
  /** Returns the number of the received state. The WAL record of the switch to this state holds that number. */
  prepareInstall(meta: SnapshotMeta): Promise<number>;
  /** The WAL record of the switch is durable. Replace the state and the state machine before this returns. */
  installed(meta: SnapshotMeta): void;
  onFailure(error: unknown): void;
  /** Whether a revoke of this lease may be batched with other commands. */
  readonly isQuickRevoke: (lease: LeaseId) => boolean;
}

/**
 * A caller that waits for the next WAL write. With `id`, the write also records that this member has seen member `id`
 * with data (bootstrap/check.ts).
 */
interface WriteWaiter {
  readonly id: MemberId | undefined;
  done(): void;
  failed(error: unknown): void;
}

export class Driver {
  readonly #options: DriverOptions;
  readonly #host: DriverHost;
  soft: SoftState;
  #ticker: Timer | undefined;
  /** How many ticks after `#lastTickAt` the ticker fires. 0 while it is not set. */
  #sleepTicks = 0;
  /** Starts a campaign shortly after the connection to the leader closed. */
  #campaignTimer: Timer | undefined;
  #lastTickAt: number;
  /** If the ticker has not run by this time, the event loop is blocked, or the process is paused. */
  #tickerLateAt = Infinity;
  /** The sum of these pauses, up to when the ticker was set. */
  #pausedMs = 0;
  #scheduled = false;
  /** The message loop is running. It continues until the core has no more work. */
  #pumping = false;
  /** The disk loop is running. After a failed write this stays true, so that no other write follows. */
  #writing = false;
  #writeStartedAt = 0;
  #writeStartedAtWithoutPauses = 0;
  #slowWriteReported = false;
  #lastWriteMs = 0;
  /** The last leader that has transferred its leadership to this member, and its term. */
  #transfer: { readonly from: MemberId; readonly term: Term } | undefined;
  /** Set while this member leads. */
  #leading: { readonly detector: LimpDetector; readonly slowLeader: SlowLeader } | undefined;
  /** When this member last tried to transfer its leadership because of its disk. */
  #diskTransferAt = -Infinity;
  #stopped = false;
  readonly #commitUpdateDelay: CommitUpdateDelay;
  readonly #batchDelay: BatchDelay;
  /**
   * Entries were committed since the last proposal, so the event loop has had an iteration. Without this check, a
   * caller that retries a rejected command at once would starve the event loop, and the member would never read its
   * sockets again.
   */
  #hasCommitted = false;
  #deadlinesCheckedAt = 0;
  #outbox: Proposal[] = [];
  #writeWaiters: WriteWaiter[] = [];
  readonly #unreachable = new Set<MemberId>();
  /**
   * Entries that this member proposes share slabs of memory. The log is compacted in order, so whole slabs become free.
   */
  readonly #slab = new Slab();
  /** Writes that took longer than an election timeout. */
  slowWrites = 0;
  readonly unplannedLeaderChanges: UnplannedLeaderChanges = new UnplannedLeaderChanges();

  constructor(options: DriverOptions, host: DriverHost) {
    this.#options = options;
    this.#host = host;
    const { role, term, leader } = options.raft.status();
    this.soft = { role, term, leader };
    this.#lastTickAt = options.clock.now();
    this.#commitUpdateDelay = new CommitUpdateDelay(options.clock, () => this.pump("nothing"));
    this.#batchDelay = new BatchDelay(options.clock, () => this.pump());
  }

  /** Undefined unless this member leads. */
  get limpDetector(): LimpDetector | undefined {
    return this.#leading?.detector;
  }

  start(): void {
    this.#lastTickAt = this.#options.clock.now();
    this.#sleep(1);
    this.wake();
  }

  /** Sends and writes nothing from now on. Does not wait for a write in flight. */
  stop(): void {
    this.#stopped = true;
    this.#ticker?.cancel();
    this.#campaignTimer?.cancel();
    this.#commitUpdateDelay.stop();
    this.#batchDelay.stop();
    for (const waiter of this.#writeWaiters) waiter.failed(new StoreError("STOPPED"));
    this.#writeWaiters = [];
  }

  /**
   * Call this after any input to the Raft core. The driver takes the core's work at the end of this event loop
   * iteration, so that events of other connections are batched with it. With `isAlone`, no such event is likely, and
   * the driver runs in a microtask.
   */
  wake(isAlone: boolean = false): void {
    if (this.#scheduled || this.#pumping || this.#stopped) return;
    this.#scheduled = true;
    if (isAlone) void Promise.resolve().then(this.#onWake);
    else this.#options.clock.defer(this.#onWake);
  }

  readonly #onWake = (): void => {
    this.#scheduled = false;
    this.pump();
  };

  /**
   * Gives the core the ticks that have passed while the driver slept. Call this before an input that may reset or read a
   * timer of the core. The tick that is due stays with the ticker, which first reads the sockets if it is late.
   */
  advanceTicks(): void {
    if (this.#sleepTicks <= 1 || this.#stopped) return;
    const { clock, tickMs, raft } = this.#options;
    const ticks = Math.min(Math.floor((clock.now() - this.#lastTickAt) / tickMs), this.#sleepTicks - 1);
    if (ticks <= 0) return;
    this.#lastTickAt += ticks * tickMs;
    this.#sleepTicks -= ticks;
    for (let i = 0; i < ticks; i++) raft.tick();
  }

  propose(proposal: Proposal): void {
    this.#outbox.push(proposal);
    this.wake(this.#batchDelay.isAlone && this.#hasCommitted);
    this.#hasCommitted = false;
  }

  onMessage(from: MemberId, bytes: Uint8Array): void {
    if (this.#stopped) return;
    let message: Message;
    try {
      message = decodeMessage(bytes);
    } catch (error) {
      // The Raft core has not seen the message, so dropping it is safe. An error within the core would stop the member.
      this.#options.log.warn({ from, error: String(error) }, "dropped a malformed message");
      return;
    }
    try {
      this.advanceTicks();
      this.#options.raft.step(from, message);
      this.unplannedLeaderChanges.onMessage(message);
      if (message.kind === "timeoutNow") this.#transfer = { from, term: message.term };
      const isIdleHeartbeat = message.kind === "heartbeat" && this.#sleepTicks > 1 && !this.#isBusy;
      const isAppend = message.kind === "append" || message.kind === "appendResponse";
      this.wake(isIdleHeartbeat || (this.#batchDelay.isAlone && isAppend));
    } catch (error) {
      this.#host.onFailure(error);
    }
  }

  /**
   * If the peer was the leader, this member forgets it and campaigns after a few ticks, because the leader may be gone.
   * The delay depends on the member's id, so that members do not campaign at the same time. If the leader is healthy,
   * pre-vote keeps this harmless (thesis 9.6; docs/internals/spec/member.md#loops).
   */
  peerDown(peer: MemberId): void {
    if (this.#stopped) return;
    const { raft, tickMs } = this.#options;
    raft.unreachable(peer);
    if (peer === this.#transfer?.from) this.#transfer = undefined;
    this.#leading?.slowLeader.onPeerDown(peer);
    const { role, leader, term } = this.soft;
    if (role === "follower" && leader === peer) {
      const { id, conf, votedFor } = raft.status();
      const rank = conf.voters.filter((voter) => voter !== peer).indexOf(id);
      raft.forgetLeader();
      if (rank >= 0) this.#campaignAfter((1 + rank) * tickMs, EARLY_CAMPAIGN_ATTEMPTS, term, votedFor);
    }
    this.wake();
  }

  /**
   * Requests pre-votes, and retries until an election begins. Other members may not have noticed yet that the leader is
   * gone.
   */
  #campaignAfter(ms: number, attempts: number, term: Term, votedFor: MemberId | undefined): void {
    const { raft, clock, tickMs } = this.#options;
    this.#campaignTimer?.cancel();
    this.#campaignTimer = clock.after(ms, () => {
      const now = raft.status();
      // A higher term, a vote or a leader shows that an election has begun.
      if (this.#stopped || (now.role !== "follower" && now.role !== "preCandidate")) return;
      if (now.term !== term || now.votedFor !== votedFor || now.leader !== undefined) return;
      raft.campaign();
      this.wake();
      if (attempts > 1) this.#campaignAfter(2 * now.conf.voters.length * tickMs, attempts - 1, term, votedFor);
    });
  }

  /** Persists that this member has seen member `id` with data. Resolves once that is durable. */
  recordSeenMember(id: MemberId): Promise<void> {
    return this.#awaitWrite(id);
  }

  /** Resolves when everything that the core has now is durable. */
  written(): Promise<void> {
    return this.#awaitWrite(undefined);
  }

  #awaitWrite(id: MemberId | undefined): Promise<void> {
    if (this.#stopped) return Promise.reject(new StoreError("STOPPED"));
    return new Promise((done, failed) => {
      this.#writeWaiters.push({ id, done, failed });
      this.wake();
    });
  }

  /**
   * The message loop. While a write is in flight, a leader holds back proposals and appends until the write completes,
   * or for a tick at most. It could not write its own copy sooner anyway, and one large entry costs less than many
   * small ones.
   */
  pump(hold: Hold = this.#writing ? "appends" : "updates"): void {
    if (this.#stopped) return;
    const { raft, reads, clock, mesh } = this.#options;
    this.#pumping = true;
    try {
      this.advanceTicks();
      for (;;) {
        if (this.soft.role !== "leader" || (hold !== "appends" && this.#isBatchReady())) this.#proposeBatch();
        const ref = reads.queued.length > 0 ? reads.begin(clock.now()) : undefined;
        if (ref !== undefined) raft.readIndex(ref);
        const ready = raft.takeReady(hold);
        // The other members and the disk work while this member applies entries.
        if (ready !== undefined) this.#send(ready.messages);
        mesh?.flush();
        if (!this.#writing) {
          const batch = raft.takePersist();
          if (batch !== undefined || this.#writeWaiters.length > 0) void this.#persist(batch);
        }
        if (ready === undefined) break;
        this.#handleReady(ready);
        if (this.#stopped) return;
      }
      if (hold === "updates") this.#commitUpdateDelay.update(raft.holdsAppends);
      // A later deadline leaves the ticker alone. To set it again after each heartbeat would cost more than its call.
      if (this.#sleepTicks > 1 && this.#ticksUntilDue < this.#sleepTicks) this.#sleep(this.#ticksUntilDue);
    } catch (error) {
      this.#host.onFailure(error);
    } finally {
      this.#pumping = false;
    }
  }

  #isBatchReady(): boolean {
    const { proposals, groupBytes } = this.#options;
    return this.#batchDelay.isReady(this.#outbox.length, proposals.bytes >= groupBytes);
  }

  #proposeBatch(): void {
    if (this.#outbox.length === 0) return;
    const { raft, proposals, mesh } = this.#options;
    const outbox = this.#outbox;
    this.#outbox = [];
    const isLeader = this.soft.role === "leader";
    // Check with the core itself: it may have stepped down since it last reported its role.
    const own = outbox.some(({ onlyInTerm }) => onlyInTerm !== undefined) ? raft.status() : undefined;
    const forwardedIn = isLeader ? undefined : this.soft.term;
    const entries: { readonly ref: number; readonly data: Uint8Array }[] = [];
    let group: Proposal[] = [];
    let bytes = 0;
    const close = (): void => {
      if (group.length === 0) return;
      const { ref } = proposals.proposeBatch(group, forwardedIn);
      const data = encodeEntry(
        group.map((proposal) => proposal.data),
        this.#slab,
      );
      entries.push({ ref, data });
      group = [];
      bytes = 0;
    };
    // Backpressure: a follower forwards only what its connection takes. Later proposals would overtake a rejected message.
    const { leader } = this.soft;
    let capacity = isLeader || leader === undefined ? Infinity : (mesh?.bulkCapacity(leader) ?? Infinity);
    for (let i = 0; i < outbox.length; i++) {
      const proposal = outbox[i]!;
      // The deadline of this command has passed. Its caller got the outcome "rejected", so do not propose it.
      if (!proposals.isPending(proposal.envelope)) continue;
      if (capacity <= 0) {
        this.#outbox = outbox.slice(i);
        break;
      }
      const { change, data, envelope, onlyInTerm } = proposal;
      capacity -= data.length;
      if (onlyInTerm !== undefined && (own?.role !== "leader" || own.term !== onlyInTerm)) {
        proposals.rejectWrongTerm(proposal);
        continue;
      }
      if (change !== undefined) {
        raft.proposeConfChange(proposals.proposeBatch([proposal], forwardedIn).ref, change);
        continue;
      }
      const needsOwnEntry = !canBatch(envelope.command, data.length, this.#host.isQuickRevoke);
      if (needsOwnEntry || group.length === GROUP_REQUESTS_MAX || bytes + data.length > this.#options.groupBytes)
        close();
      group.push(proposal);
      bytes += data.length;
      if (needsOwnEntry) close();
    }
    close();
    if (entries.length > 0) raft.propose(entries);
  }

  #handleReady(ready: Ready): void {
    const { proposals, reads, applier, clock, wal } = this.#options;
    if (ready.soft !== undefined) {
      const before = this.soft;
      this.soft = ready.soft;
      if (ready.soft.leader !== undefined && ready.soft.leader !== before.leader) {
        reads.leaderChanged();
        this.#retryParked();
      }
      if (ready.soft.role === "leader") this.#beginLeading();
      else this.#leading = undefined;
      this.unplannedLeaderChanges.onSoftState(ready.soft);
      this.#host.onSoftState(ready.soft);
    }
    for (const { ref, id } of ready.appended) proposals.appended(ref, id);
    for (const { ref, reason } of ready.dropped) proposals.dropped(ref, reason);
    for (const { ref } of ready.readsDropped) reads.dropped(ref, clock.now());
    for (const { ref, index } of ready.reads) reads.confirmed(ref, index, applier.machine.applied.index);
    if (ready.committed.length > 0) {
      checkApply(wal, ready.committed);
      this.#batchDelay.onCommitted(proposals.count);
      this.#hasCommitted = true;
      applier.push(ready.committed);
    }
    if (ready.sendSnapshots.length > 0 || ready.abortSnapshots.length > 0) {
      this.#host.onSnapshots(ready.sendSnapshots, ready.abortSnapshots);
    }
  }

  #send(messages: readonly Outgoing[]): void {
    const { mesh, wal } = this.#options;
    for (const { to, message } of messages) {
      checkSend(wal, to, message);
      this.unplannedLeaderChanges.onMessage(message);
      const bulk = message.kind === "append" || message.kind === "forwardPropose";
      const sent = mesh?.send(to, measure(writeMessage, message), !bulk) ?? false;
      if (sent) continue;
      // These commands were certainly not sent, so they are safe to retry.
      if (message.kind === "forwardPropose") {
        for (const { ref } of message.proposals) this.#options.proposals.dropped(ref, "noLeader");
      }
      if (message.kind === "append") this.#unreachable.add(to);
    }
    if (this.#unreachable.size === 0) return;
    for (const peer of this.#unreachable) this.#options.raft.unreachable(peer);
    this.#unreachable.clear();
  }

  /** The disk loop: one write at a time. */
  async #persist(batch: PersistBatch | undefined): Promise<void> {
    const { raft, wal, log, clock } = this.#options;
    let waiters = this.#writeWaiters;
    this.#writeWaiters = [];
    try {
      if (this.#writing) fail("W4", "a write began before the one before it ended");
      this.#writing = true;
      const seenMembers = waiters.flatMap(({ id }) => (id === undefined ? [] : [id]));
      if (batch?.truncateFrom !== undefined)
        log.info({ from: batch.truncateFrom }, "truncated conflicting log entries");
      this.#writeStartedAt = clock.now();
      this.#writeStartedAtWithoutPauses = this.#withoutPauses(this.#writeStartedAt);
      const stateNumber = batch?.install === undefined ? undefined : await this.#host.prepareInstall(batch.install);
      const hardState = wal.durableHardState;
      const record = batch ?? { hardState, truncateFrom: undefined, entries: [], install: undefined };
      await wal.append(record, { stateNumber, seenMembers });
      // No other member needs to have these entries. So their loss must stop the next start, and not pass unnoticed.
      if (raft.conf.voters.length === 1) await wal.tailWritten;
      if (this.#stopped) return;
      const now = clock.now();
      this.#lastWriteMs = now - this.#writeStartedAt;
      this.#reportIfSlow(now);
      this.#slowWriteReported = false;
      this.#batchDelay.onWritten(this.#lastWriteMs);
      for (const waiter of waiters) waiter.done();
      waiters = [];
      if (batch !== undefined) {
        if (batch.install !== undefined) this.#host.installed(batch.install);
        raft.persisted(batch.seq);
        this.#send(batch.messagesAfter);
      }
      this.#writing = false;
      this.pump();
    } catch (error) {
      // The member stops.
      this.#host.onFailure(error);
    } finally {
      for (const waiter of waiters) waiter.failed(new StoreError("STOPPED"));
    }
  }

  /** A sleep is shorter than an election timeout, because `#tick` takes a longer time for a pause of this process. */
  get #ticksUntilDue(): number {
    const { raft, proposals, tickMs, electionTicks } = this.#options;
    if (proposals.parkedCount > 0 || this.#isLeaderWaitingForDisk) return 1;
    const checkTicks = this.#isBusy ? Math.ceil(DEADLINE_CHECK_MS / tickMs) : Infinity;
    return Math.min(raft.ticksUntilDue, checkTicks, electionTicks - 1);
  }

  /** Whether a write is in flight, or a caller waits. */
  get #isBusy(): boolean {
    const { proposals, reads } = this.#options;
    return this.#writing || proposals.count > 0 || reads.count > 0;
  }

  /**
   * Whether the leader's write in flight is slow, or holds back other work. Then each tick is needed: it ends the hold, and
   * the limp detector measures the write in ticks.
   */
  get #isLeaderWaitingForDisk(): boolean {
    if (!this.#writing || this.#leading === undefined) return false;
    const { raft, clock, tickMs } = this.#options;
    const isSlow = Math.max(this.#lastWriteMs, clock.now() - this.#writeStartedAt) >= tickMs;
    return isSlow || this.#outbox.length > 0 || raft.holdsAppends;
  }

  #sleep(ticks: number): void {
    const { clock, tickMs } = this.#options;
    this.#ticker?.cancel();
    this.#sleepTicks = ticks;
    const now = clock.now();
    const dueAt = this.#lastTickAt + ticks * tickMs;
    this.#pausedMs = now - this.#withoutPauses(now);
    this.#tickerLateAt = Math.max(now, dueAt) + tickMs;
    this.#ticker = clock.after(dueAt - now, () => this.#onTimer());
  }

  /** A time that does not advance while the ticker is late. */
  #withoutPauses(now: number): number {
    return Math.min(now, this.#tickerLateAt) - this.#pausedMs;
  }

  #onTimer(): void {
    if (this.#stopped) return;
    // Nothing else may set the ticker, or advance the ticks, until `#tick` has run.
    const due = this.#sleepTicks;
    this.#sleepTicks = 0;
    const missed = Math.floor((this.#options.clock.now() - this.#lastTickAt) / this.#options.tickMs) - due;
    // After a pause of this process, messages in the sockets may show that the leader is healthy. Read them first.
    if (missed >= 2) this.#options.clock.defer(() => this.#tick(due));
    else this.#tick(due);
  }

  #tick(due: number): void {
    if (this.#stopped) return;
    const { clock, tickMs, electionTicks, raft, proposals, reads } = this.#options;
    const now = clock.now();
    // Rounding must not lose the tick that is due.
    const elapsed = Math.max(due, Math.floor((now - this.#lastTickAt) / tickMs));
    this.#lastTickAt += elapsed * tickMs;
    try {
      for (let i = Math.min(elapsed, electionTicks - 1); i > 0; i--) raft.tick();
    } catch (error) {
      this.#host.onFailure(error);
      return;
    }
    this.#checkSlowDisk(now);
    // Deadlines are seconds away, so it is enough to check them at some of the ticks. Allow half a tick, because the last
    // check may have run late.
    if (now - this.#deadlinesCheckedAt >= DEADLINE_CHECK_MS - tickMs / 2) {
      this.#deadlinesCheckedAt = now;
      proposals.expire(now);
      reads.expire(now);
    }
    if (proposals.parkedCount > 0 && this.soft.leader !== undefined) this.#retryParked();
    this.pump("updates");
    // If this tick has skipped the check, a whole interval of sleep would make the next one late.
    const checkInMs = this.#isBusy ? this.#deadlinesCheckedAt + DEADLINE_CHECK_MS - now : Infinity;
    if (!this.#stopped) this.#sleep(Math.min(this.#ticksUntilDue, Math.ceil(checkInMs / tickMs)));
  }

  #retryParked(): void {
    this.#outbox = [...this.#options.proposals.takeParked(), ...this.#outbox];
    if (this.#outbox.length > 0) this.wake();
  }

  #beginLeading(): void {
    const { raft, mesh, clock, log, tickMs, electionTimeoutMs } = this.#options;
    const onChange = (id: MemberId, limp: Limp | undefined): void => {
      const member = formatId(id);
      if (limp === undefined) log.info({ member }, "a member no longer limps");
      else log.warn({ member, ...limp }, "a member limps: its disk or its link is much slower than a quorum");
    };
    const detector = new LimpDetector({ tickMs, electionTimeoutMs, trafficOf: (id) => mesh?.trafficOf(id), onChange });
    const status = raft.status();
    const since = clock.now();
    detector.tick(since, status);
    // The last write was this member's vote for itself.
    const wasFast = this.#lastWriteMs < detector.leaderSlowMs;
    const predecessor = wasFast && this.#transfer?.term === status.term - 1 ? this.#transfer.from : undefined;
    const slowLeader = new SlowLeader({
      id: status.id,
      detector,
      electionTimeoutMs,
      since,
      predecessor,
      lastTransferAt: this.#diskTransferAt,
    });
    this.#leading = { detector, slowLeader };
  }

  /**
   * Reports each slow write once: while it is in flight, or else when it completes. A pause does not count, because the
   * disk may have completed the write long before its end.
   */
  #reportIfSlow(now: number): void {
    const { electionTimeoutMs, log } = this.#options;
    const writeMs = this.#withoutPauses(now) - this.#writeStartedAtWithoutPauses;
    if (writeMs < electionTimeoutMs || this.#slowWriteReported) return;
    this.#slowWriteReported = true;
    this.slowWrites += 1;
    log.warn({ ms: writeMs }, "slow WAL fsync: longer than the election timeout");
  }

  /**
   * Reports a write that stalls. A leader whose disk hangs or limps transfers its leadership
   * (docs/internals/spec/member.md#loops).
   */
  #checkSlowDisk(now: number): void {
    const { raft, log } = this.#options;
    if (this.#writing) this.#reportIfSlow(now);
    // Pauses count here, so that a busy event loop hides no hung disk. The detector tells the two apart.
    const writingMs = this.#writing ? now - this.#writeStartedAt : 0;
    if (this.#leading === undefined) return;
    const { detector, slowLeader } = this.#leading;
    const status = raft.status();
    detector.tick(now, status);
    if (!slowLeader.shouldTransfer(now, writingMs) || status.leadTransferee !== undefined) return;
    const best = bestTransferee(status, detector);
    if (best === undefined || !raft.transferLeader(best)) return;
    slowLeader.onAttempt(now);
    this.#diskTransferAt = now;
    const fsyncMs = Math.round(Math.max(writingMs, this.#lastWriteMs));
    const fields = { to: formatId(best), fsyncMs, commitMs: detector.limpOf(status.id)?.commitMs };
    log.warn(fields, "transferring the leadership, because this member's disk is much slower than a quorum");
  }
}

/** A vote, a vote request or an acknowledgement may be sent only if what it says survives a power loss (ready.ts). */
function checkSend(wal: Wal, to: MemberId, message: Message): void {
  const { kind } = message;
  if (kind !== "appendResponse" && kind !== "voteResponse" && kind !== "requestVote") return;
  const { term, votedFor } = wal.durableHardState;
  if (message.term > term) fail("V10", `sends ${kind} in term ${message.term}, the WAL has term ${term}`);
  // With a later term on disk, this member can never vote in the message's term again.
  if (kind === "voteResponse" && message.granted && message.term === term && votedFor !== to) {
    fail("V10", `grants a vote in term ${term} that the WAL does not have`);
  }
  if (kind === "appendResponse" && !message.rejected && message.index > wal.durableIndex) {
    fail("V10", `acknowledges ${message.index}, the WAL ends at ${wal.durableIndex}`);
  }
}

/** Callers get their responses when their entry is applied. And a flush must never take the state beyond the log. */
function checkApply(wal: Wal, entries: readonly Entry[]): void {
  const { index } = entries[entries.length - 1]!;
  if (index > wal.durableIndex) fail("W10", `applies ${index}, the WAL ends at ${wal.durableIndex}`);
}

/**
 * The best transferee: the voter with the longest matching log. Recently active members come first, and among them those
 * in state `replicate`: the others may have lost their connection. Then come those that have not been slow lately.
 */
export function bestTransferee(status: ReturnType<Raft["status"]>, detector?: LimpDetector): MemberId | undefined {
  const rank = ({ id, recentActive, state }: PeerStatus): number =>
    4 * Number(recentActive) + 2 * Number(state === "replicate") + Number(detector?.isSuspect(id) !== true);
  const voters = status.progress.filter((peer) => peer.id !== status.id && !peer.isLearner && mayBeUp(peer));
  return voters.sort((a, b) => rank(b) - rank(a) || b.match - a.match)[0]?.id;
}

/** CheckQuorum clears `recentActive` once per election timeout, so a healthy follower lacks it until its next response. */
export function mayBeUp({ recentActive, state }: PeerStatus): boolean {
  return recentActive || state === "replicate";
}
