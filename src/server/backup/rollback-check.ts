/**
 * The rollback check. It stops a cluster whose backup target has entries that its log lacks, as after a restore of all
 * volumes (docs/internals/decisions/0070). A member compares once after its start, and as the leader after each listing.
 */
import type { Catalog, Contents } from "../../backup/catalog.ts";
import { type Committed, conflicts } from "../../backup/chain.ts";
import { type Backup, nameOf } from "../../backup/names.ts";
import { type TermHistory, uploadsIn, withEntries } from "../../backup/rollback.ts";
import { InvariantError } from "../../base/assert.ts";
import { exponentialBackoff } from "../../base/backoff.ts";
import { StoreError } from "../../base/errors.ts";
import { NO_CLUSTER } from "../../base/ids.ts";
import { majority } from "../../base/majority.ts";
import { sleep, type Timer } from "../../platform/clock.ts";
import type { World } from "../../platform/world.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { stateHashOfSnapshot } from "../../raft-host/snapshot/head.ts";
import { rolledBackAdvice, rolledBackError } from "../../state-machine/generation-errors.ts";
import { RetriedTask } from "./retried-task.ts";
import { TermHistoryFile } from "./term-history-file.ts";

/**
 * How long a restarted member makes its clients wait for the backup target. It is just under three seconds, so that the
 * clients are released within three.
 */
const HOLD_MS = 2_900;
const RAFT_TIMEOUT_MS = 5_000;
const BACKOFF_MIN_MS = 250;
const BACKOFF_MAX_MS = 4_000;
/**
 * How long a leader whose own rollback check is inconclusive waits before its first upload. A follower needs less than
 * this to notice that the target is back, and to report a proof of a rollback.
 */
const FOLLOWERS_WAIT_MS = 10_000;
/** After this many failed reads of a backup, the rollback check treats it as unreadable. */
const READ_ATTEMPTS = 3;

/**
 * How the member has got its data. Only a directory that existed before the process started may have been restored from
 * an old copy.
 */
export type MemberStart =
  | { readonly kind: "founder" | "joined" }
  /**
   * The directory existed before. The replica has waited for the backup target from `since` on, by `clock.now()`.
   * `listing` is what the target held, if it has responded.
   */
  | { readonly kind: "restarted"; readonly since: number; readonly listing: Contents | undefined };

export interface RollbackCheckOptions extends Pick<World, "clock" | "disk" | "checksum" | "log"> {
  readonly raftHost: RaftHost;
  readonly catalog: Catalog;
  readonly start: MemberStart;
  /** Whether the objects in the target are those of this member's cluster, and of no later generation. */
  readonly isOwn: (contents: Contents) => boolean;
  /** The member's state hash after the entry with this index. Undefined if the member no longer has that hash. */
  readonly stateHashAt: (index: number) => string | undefined;
  readonly onChange: () => void;
  /** Called once, when the member stops serving because of a rollback. */
  readonly onStop: (error: StoreError) => void;
}

/** The result of another voter's rollback check, from its report. */
interface VoterResult {
  readonly hasPassedRollbackCheck?: boolean | undefined;
  readonly rolledBackTo?: number | undefined;
}

/**
 * How a member knows that the disks were rolled back. If a backup proves it, `own` is the entry of the member's log
 * that was compared with the backup.
 */
type Proof =
  | {
      readonly kind: "later index" | "other term" | "other state hash" | "passed seal";
      readonly backup: Backup;
      readonly own: Committed;
    }
  | { readonly kind: "before the restart" | "from a follower" | "from the leader" };

export const INCONCLUSIVE = "the rollback check is inconclusive";

interface Pending {
  readonly kind: "pending";
  /** Clients wait for the check until this time, by `clock.now()`. */
  readonly holdUntil: number;
  listing: Contents | undefined;
  /**
   * The backups have entries that this member has not applied. Only a leader can tell whether the member merely lags.
   */
  isBehind: boolean;
  failedReads: number;
}

type State =
  | Pending
  /** The member could not compare the newest backup with its log. So it must not extend that backup's chain. */
  | { readonly kind: "inconclusive"; readonly since: number }
  /** The newest backup is from this member's log, or another voter says so. */
  | { readonly kind: "passed" }
  | { readonly kind: "rolled back" };

export class RollbackCheck implements RaftHostObserver {
  /**
   * Whether this member has itself compared a listing of the target with its log, and has found no proof of a rollback.
   */
  hasCompared = false;
  readonly #options: RollbackCheckOptions;
  readonly #file: TermHistoryFile;
  readonly #task: RetriedTask;
  #state: State;
  #history: TermHistory;
  #holdTimer: Timer | undefined;
  #failing: Promise<void> | undefined;

  constructor(options: RollbackCheckOptions) {
    const { clock, raftHost, start } = options;
    this.#options = options;
    this.#file = new TermHistoryFile(options, raftHost.peerClusterId);
    const { since = -Infinity, listing } = start.kind === "restarted" ? start : {};
    const pending = { kind: "pending", holdUntil: since + HOLD_MS, listing, isBehind: false, failedReads: 0 } as const;
    this.#state = start.kind === "founder" ? { kind: "passed" } : pending;
    const { revision, applied } = raftHost.machine;
    const history = { startTerm: raftHost.lastEntry.term, startRevision: revision, entries: [], hasProof: false };
    this.#history = withEntries(history, [applied]);
    this.#task = new RetriedTask({
      clock,
      dueAt: () => (this.#hasWork ? 0 : Infinity),
      run: () => this.#work(),
      backoffMs: (failures) => exponentialBackoff(BACKOFF_MIN_MS, failures - 1, BACKOFF_MAX_MS),
      onEnd: (failure) => {
        // Do not log a failure of the target here. The replica and the leader log those already.
        if (failure?.error instanceof InvariantError) raftHost.fail(failure.error);
        this.#task.update();
      },
    });
  }

  /**
   * Loads the term history, and any proof of a rollback, from before the restart. Call this before the member applies
   * an entry.
   */
  async load(): Promise<void> {
    const stored = await this.#file.read();
    if (stored === undefined) return;
    this.#history = withEntries(stored, this.#history.entries);
    if (stored.hasProof) this.#stopServing({ kind: "before the restart" });
  }

  get hasPassed(): boolean {
    return this.#state.kind === "passed";
  }

  /**
   * The revision to which the disks were rolled back, or 0 (`Generation.rolledBackTo`). It is set as soon as this
   * member has a proof, even before the cluster has committed that.
   */
  get rolledBackTo(): number {
    const committed = this.#options.raftHost.machine.generation.rolledBackTo;
    if (this.#history.hasProof) return Math.max(committed, this.#history.startRevision);
    return this.#state.kind === "rolled back" ? Math.max(committed, 1) : committed;
  }

  /**
   * Whether the member has had a leader since a start, without having passed the check. If its disk was restored, it
   * may then have writes that the backups' history lacks.
   */
  get mayHaveServed(): boolean {
    const { startTerm, entries } = this.#history;
    return !this.hasPassed && entries.some(({ term }) => term > startTerm);
  }

  /**
   * Whether clients must wait, because the member has just restarted and has not compared its log with the backup
   * target yet.
   */
  get awaitsTarget(): boolean {
    return this.#state.kind === "pending" && this.#options.clock.now() < this.#state.holdUntil;
  }

  /**
   * Whether the check waits for a linearizable read, which needs a leader. Requests that need a leader wait for the
   * check meanwhile, and lose no time by that.
   */
  get awaitsLeader(): boolean {
    return this.#state.kind === "pending" && this.#state.isBehind;
  }

  start(): void {
    const { clock, onChange } = this.#options;
    if (this.#state.kind === "pending" && this.awaitsTarget) {
      this.#holdTimer = clock.after(this.#state.holdUntil - clock.now(), onChange);
    }
    this.onMembersChanged();
  }

  onTermApplied(): void {
    const { applied, revision } = this.#options.raftHost.machine;
    const { startTerm, entries } = this.#history;
    const before = { index: applied.index - 1, term: entries.at(-1)!.term };
    if (before.term <= startTerm) this.#history = { ...this.#history, startRevision: revision };
    this.#history = withEntries(this.#history, [before, applied]);
    if (this.mayHaveServed) this.#file.write(this.#history);
  }

  /**
   * Resets the term history after a snapshot from the leader. The snapshot may be from another log than the member's
   * old one, so the old history proves nothing now.
   */
  onSnapshotInstalled(): void {
    const { applied } = this.#options.raftHost.machine;
    this.#history = withEntries({ ...this.#history, startTerm: 0, entries: [], hasProof: false }, [applied]);
    if (!this.hasPassed) this.#file.write(this.#history);
  }

  onRoleChange(): void {
    this.#task.update();
  }

  onMembersChanged(): void {
    const { clusterId, generation } = this.#options.raftHost.machine;
    // Ignore `rolledBackTo` while the member has no cluster id. A founder replays the old generation's log in that
    // time.
    if (generation.rolledBackTo > 0 && clusterId !== NO_CLUSTER) this.#stopServing({ kind: "from the leader" });
    this.#task.update();
  }

  stop(): void {
    this.#holdTimer?.cancel();
    this.#task.update();
  }

  close(): Promise<void> {
    return this.#file.settled;
  }

  /**
   * Marks the check as passed: the newest backup is from this member's log. Call this if the member has uploaded it, or
   * if a voter of the running cluster has passed the check.
   */
  pass(): void {
    if (this.#state.kind === "passed" || this.#state.kind === "rolled back") return;
    this.#file.remove();
    this.#forgetEarlierTerms();
    this.#enter({ kind: "passed" });
  }

  /**
   * Uses the check's results from the other linked voters. If one has passed, this member passes. A leader that cannot
   * decide by itself accepts a follower's proof of a rollback.
   */
  onVoterResults(voters: readonly VoterResult[]): void {
    const { raftHost } = this.#options;
    const passed = voters.filter(({ hasPassedRollbackCheck }) => hasPassedRollbackCheck).length;
    if (passed > 0) this.pass();
    const isLeader = raftHost.soft.role === "leader";
    const proved = Math.max(0, ...voters.map(({ rolledBackTo = 0 }) => rolledBackTo));
    if (isLeader && proved > 0 && this.#cannotDecide) {
      this.#history = { ...this.#history, startRevision: proved };
      this.#stopServing({ kind: "from a follower" });
    }
    // If a quorum has passed although this member has a proof, only this member's disk is old. Fail the member, because
    // as the leader it would stop a healthy cluster.
    const isStray = this.#history.hasProof && passed >= majority(raftHost.conf.voters.length);
    if (isStray && !isLeader && raftHost.isRunning) this.#failing ??= raftHost.failDiverged();
  }

  get #cannotDecide(): boolean {
    const state = this.#state;
    if (state.kind !== "pending") return state.kind === "inconclusive";
    return this.#task.failures > 0 && !state.isBehind && !this.awaitsTarget;
  }

  /**
   * Compares a listing of the cluster's own backup target with the member's log. Throws `STOPPED` if that proves a
   * rollback, and the errors of a linearizable read and of `Catalog`.
   */
  async compare(contents: Contents): Promise<void> {
    const { clock, raftHost } = this.#options;
    const uploads = this.#uploadsIn(contents);
    const [newest] = uploads;
    // A sealed member needs no comparison, because the leader has compared before it sealed. None would work either:
    // the members go on to different entries after the seal.
    if (raftHost.machine.generation.isSealed) {
      return this.#conclude(newest === undefined || newest.isSealed, "the target lacks the seal", newest);
    }
    // Backups that are ahead prove nothing yet, because a follower may lag, and a leader may be deposed. After a
    // linearizable read, the member has all entries that were committed before the listing.
    if (this.#needsRead(uploads)) await raftHost.linearizable(clock.now() + RAFT_TIMEOUT_MS);
    const conflict = this.#conflictIn(uploads);
    if (conflict !== undefined) throw this.#stopServing(conflict);
    const own = raftHost.machine.applied;
    if (this.#isAhead(newest)) throw this.#stopServing({ kind: "later index", backup: newest!, own });
    const state = this.#state;
    if (state.kind === "pending") {
      state.isBehind = false;
      const isNewTerm = newest !== undefined && newest.term > this.#history.startTerm;
      const isSame = isNewTerm ? await this.#hasSameHash(uploads, state) : true;
      if (isSame === false) throw this.#stopServing({ kind: "other state hash", backup: newest!, own });
      this.#conclude(isSame === true, "the entry is compacted, or the backup is unreadable", newest);
    }
    await this.#waitForFollowers();
    if (this.#state.kind === "rolled back") throw rolledBackError();
    this.hasCompared = true;
    if (this.hasPassed) this.#forgetEarlierTerms();
  }

  /**
   * Whether the names of the backups show only entries that this member has applied. False does not prove a rollback,
   * because a later leader may have uploaded more.
   */
  hasAppliedAllOf(contents: Contents): boolean {
    const uploads = this.#uploadsIn(contents);
    return this.rolledBackTo === 0 && !this.#isAhead(uploads[0]) && this.#conflictIn(uploads) === undefined;
  }

  /**
   * After an inconclusive check, gives the followers time to report a proof of a rollback. They may remember more of
   * the log, and the leader's first upload would end their checks.
   */
  async #waitForFollowers(): Promise<void> {
    const { clock, raftHost } = this.#options;
    if (this.#state.kind !== "inconclusive" || raftHost.conf.voters.length === 1) return;
    const leftMs = this.#state.since + FOLLOWERS_WAIT_MS - clock.now();
    if (leftMs > 0) await sleep(clock, leftMs);
  }

  #forgetEarlierTerms(): void {
    this.#history = { ...this.#history, entries: this.#history.entries.slice(-1) };
  }

  get #hasWork(): boolean {
    const { isRunning, machine, soft } = this.#options.raftHost;
    const { isSealed, rolledBackTo } = machine.generation;
    if (!isRunning || machine.clusterId === NO_CLUSTER || isSealed || rolledBackTo > 0) return false;
    const state = this.#state;
    if (state.kind === "pending") return !state.isBehind || soft.leader !== undefined;
    // Only a leader with a proof stops the cluster. A follower with a proof may be the only old disk in a healthy
    // cluster.
    return this.#history.hasProof && soft.role === "leader";
  }

  async #work(): Promise<void> {
    const { clock, raftHost, catalog, isOwn } = this.#options;
    const state = this.#state;
    if (state.kind !== "pending") {
      const command = { kind: "clusterRolledBack", revision: this.rolledBackTo } as const;
      await raftHost.propose(command, clock.now() + RAFT_TIMEOUT_MS, { onlyInTerm: raftHost.soft.term });
      return;
    }
    const contents = (state.listing ??= await catalog.contents());
    if (!isOwn(contents)) return this.#conclude(false, "the target is not this generation's");
    state.isBehind = this.#needsRead(this.#uploadsIn(contents));
    if (state.isBehind && raftHost.soft.leader === undefined) return;
    await this.compare(contents).catch((error: unknown) => {
      // Ignore the error if `compare` has found a proof, which changes the state. That is no failure, so the proposal
      // that stops the cluster must not wait for a backoff.
      if (this.#state === state) throw error;
    });
  }

  #uploadsIn(contents: Contents): readonly Backup[] {
    return uploadsIn(this.#options.raftHost.machine.generation.number, contents);
  }

  /**
   * Looks for a backup that contradicts the member's log, and returns it as a proof of a rollback. Not for a sealed
   * member. It compares committed entries, so a linearizable read could not change the result.
   */
  #conflictIn(uploads: readonly Backup[]): Proof | undefined {
    const { applied } = this.#options.raftHost.machine;
    const entries = [...this.#history.entries, applied];
    for (const backup of uploads) {
      const own = entries.find((entry) => conflicts(entry, backup));
      if (own !== undefined) return { kind: "other term", backup, own };
      if (backup.isSealed && applied.index >= backup.index) return { kind: "passed seal", backup, own: applied };
    }
    return undefined;
  }

  #isAhead(upload: Backup | undefined): boolean {
    return upload !== undefined && upload.index > this.#options.raftHost.machine.applied.index;
  }

  #needsRead(uploads: readonly Backup[]): boolean {
    return this.#isAhead(uploads[0]) && this.#conflictIn(uploads) === undefined;
  }

  /**
   * Whether the newest backup has the same state hash as the member had at that entry. Restored disks may elect a
   * leader of the same term again, and then only the hash tells the two logs apart. Undefined if the entry is
   * compacted, or the backup is unreadable.
   */
  async #hasSameHash(uploads: readonly Backup[], state: Pending): Promise<boolean | undefined> {
    const { catalog, checksum, stateHashAt } = this.#options;
    const { index } = uploads[0]!;
    const own = stateHashAt(index);
    const candidates = uploads.filter((each) => each.index === index && each.log?.after !== index);
    const object = candidates.find(({ log }) => log !== undefined) ?? candidates[0];
    if (own === undefined || object === undefined) return undefined;
    try {
      if (object.log === undefined) return own === (await stateHashOfSnapshot(catalog.read(object), checksum));
      return own === (await catalog.readLog(object)).entries.at(-1)!.stateHash;
    } catch (error) {
      // List the target again at the next attempt. The leader may have merged this object into a new one, and deleted
      // it.
      state.listing = undefined;
      const isTransient = StoreError.is(error, "UNAVAILABLE") && ++state.failedReads < READ_ATTEMPTS;
      if (isTransient || !StoreError.is(error) || error.code === "CANCELLED") throw error;
      return undefined;
    }
  }

  #conclude(hasPassed: boolean, whyNot: string, backup?: Backup): void {
    const { clock, log, raftHost } = this.#options;
    if (this.#state.kind !== "pending") return;
    if (hasPassed) {
      this.pass();
      return;
    }
    // Log this as info and not as a warning, because it also happens to a member that joins a healthy cluster.
    log.info({ reason: whyNot, ...(backup && positionsOf(backup, raftHost.machine.applied)) }, INCONCLUSIVE);
    this.#enter({ kind: "inconclusive", since: clock.now() });
  }

  /** Stops serving clients because of a rollback. Returns the error that their calls get. */
  #stopServing(proof: Proof): StoreError {
    const { log, onStop } = this.#options;
    const error = rolledBackError();
    if (this.#state.kind === "rolled back") return error;
    log.warn({ proof: proof.kind, ...("backup" in proof && positionsOf(proof.backup, proof.own)) }, rolledBackAdvice());
    const hasProof = proof.kind !== "from the leader";
    // Persist the proof, because the member may crash before the leader has committed the cluster's stop.
    this.#history = { ...this.#history, hasProof };
    if (hasProof) this.#file.write(this.#history);
    this.#enter({ kind: "rolled back" });
    onStop(error);
    return error;
  }

  #enter(state: State): void {
    this.#state = state;
    this.#holdTimer?.cancel();
    this.#task.hurry();
    this.#task.update();
    this.#options.onChange();
  }
}

/** The fields of a log line that show a backup beside the member's own entry. */
function positionsOf(backup: Backup, own: Committed): object {
  return {
    backup: nameOf(backup),
    backupTerm: backup.term,
    backupIndex: backup.index,
    term: own.term,
    index: own.index,
  };
}
