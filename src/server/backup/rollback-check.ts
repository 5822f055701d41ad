/**
 * The rollback check. It stops a cluster whose backup target has entries that its log lacks, as after a restore of all
 * volumes (docs/internals/decisions/0070). A member compares once after its start, and as the leader after each listing.
 */
import type { Catalog, Contents } from "../../backup/catalog.ts";
import { type Committed, conflicts } from "../../backup/chain.ts";
import { type Backup, nameOf } from "../../backup/names.ts";
import { type TermHistory, uploadsIn, withEntries } from "../../backup/rollback.ts";
import { InvariantError } from "../../base/assert.ts";
import { StoreError } from "../../base/errors.ts";
import { NO_CLUSTER } from "../../base/ids.ts";
import { sleep, type Timer } from "../../platform/clock.ts";
import type { World } from "../../platform/world.ts";
import { majority } from "../../raft/quorum.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { stateHashOfSnapshot } from "../../raft-host/snapshot/head.ts";
import { rolledBackAdvice, rolledBackError } from "../../state-machine/generation-errors.ts";
import { RetriedTask } from "./retried-task.ts";
import { TermHistoryFile } from "./term-history-file.ts";

/** Clients wait less than three seconds for the target, also with the time that it takes to release them. */
const HOLD_MS = 2_900;
const RAFT_TIMEOUT_MS = 5_000;
const BACKOFF_MIN_MS = 250;
const BACKOFF_MAX_MS = 4_000;
/** Longer than a follower needs to notice that the target is back, and to report its proof. */
const FOLLOWERS_WAIT_MS = 10_000;
/** After this many failed reads, an object counts as unreadable. */
const READ_ATTEMPTS = 3;

/** How the member has got its data. Only a directory that was there before the start may have been rolled back. */
export type MemberStart =
  | { readonly kind: "founder" | "joined" }
  /** The replica has waited for the target from `since` on, by `clock.now()`. `listing` is its result, if it has one. */
  | { readonly kind: "restarted"; readonly since: number; readonly listing: Contents | undefined };

export interface RollbackCheckOptions extends Pick<World, "clock" | "disk" | "checksum" | "log"> {
  readonly raftHost: RaftHost;
  readonly catalog: Catalog;
  readonly start: MemberStart;
  /** Whether the objects in the target are those of this member's cluster, and of no later generation. */
  readonly isOwn: (contents: Contents) => boolean;
  /** The member's state hash after this entry. Undefined if it no longer has that. */
  readonly stateHashAt: (index: number) => string | undefined;
  readonly onChange: () => void;
  /** The member no longer serves. Called once. */
  readonly onStop: (error: StoreError) => void;
}

/** What another voter reports of its own check. */
interface VoterResult {
  readonly hasPassedRollbackCheck?: boolean | undefined;
  readonly rolledBackTo?: number | undefined;
}

/** Why a member knows of a rollback. With a backup, `own` is the entry of the member's log that it has compared. */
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
  /** Clients wait until then, by `clock.now()`. */
  readonly holdUntil: number;
  listing: Contents | undefined;
  /** The listing is ahead of the applied entries. Only a leader can tell whether this member merely lags. */
  isBehind: boolean;
  failedReads: number;
}

type State =
  | Pending
  /** The member cannot compare the newest object with its log. So it must not extend that chain. */
  | { readonly kind: "inconclusive"; readonly since: number }
  /** The newest object is from this member's log, or another voter says so. */
  | { readonly kind: "passed" }
  | { readonly kind: "rolled back" };

export class RollbackCheck implements RaftHostObserver {
  /** Whether this member has itself found no proof in a listing. */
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
      backoffMs: (failures) => Math.min(BACKOFF_MAX_MS, BACKOFF_MIN_MS * 2 ** (failures - 1)),
      onEnd: (failure) => {
        // The replica and the leader log the failures of the target.
        if (failure?.error instanceof InvariantError) raftHost.fail(failure.error);
        this.#task.update();
      },
    });
  }

  /** Call this before the member applies an entry. */
  async load(): Promise<void> {
    const stored = await this.#file.read();
    if (stored === undefined) return;
    this.#history = withEntries(stored, this.#history.entries);
    if (stored.hasProof) this.#stopServing({ kind: "before the restart" });
  }

  get hasPassed(): boolean {
    return this.#state.kind === "passed";
  }

  /** See `Generation.rolledBackTo`. It is set as soon as this member has a proof. */
  get rolledBackTo(): number {
    const committed = this.#options.raftHost.machine.generation.rolledBackTo;
    if (this.#history.hasProof) return Math.max(committed, this.#history.startRevision);
    return this.#state.kind === "rolled back" ? Math.max(committed, 1) : committed;
  }

  /** Whether the member has had a leader since a start, and has not passed the check. It may have writes of its own then. */
  get mayHaveServed(): boolean {
    const { startTerm, entries } = this.#history;
    return !this.hasPassed && entries.some(({ term }) => term > startTerm);
  }

  /** Whether clients wait for the target. */
  get awaitsTarget(): boolean {
    return this.#state.kind === "pending" && this.#options.clock.now() < this.#state.holdUntil;
  }

  /** Whether the check waits for a linearizable read. A request that needs a leader loses no time if it waits too. */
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

  /** The snapshot may be from another log than the one that this member has had. So what it knew proves nothing now. */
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
    // A founder replays the log of the old generation before it has a cluster id.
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

  /** The newest object is from this log: this member has uploaded it, or a voter of the running cluster has passed the check. */
  pass(): void {
    if (this.#state.kind === "passed" || this.#state.kind === "rolled back") return;
    this.#file.remove();
    this.#forgetEarlierTerms();
    this.#enter({ kind: "passed" });
  }

  /** Call this with the results of the other voters that are linked. */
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
    // A stray old disk in a healthy cluster. If it became the leader, it would stop that.
    const isStray = this.#history.hasProof && passed >= majority(raftHost.conf.voters.length);
    if (isStray && !isLeader && raftHost.isRunning) this.#failing ??= raftHost.failDiverged();
  }

  get #cannotDecide(): boolean {
    const state = this.#state;
    if (state.kind !== "pending") return state.kind === "inconclusive";
    return this.#task.failures > 0 && !state.isBehind && !this.awaitsTarget;
  }

  /**
   * Call this with a listing of the cluster's own target. Throws `STOPPED` if it proves a rollback, and the errors of a
   * linearizable read and of `Catalog`.
   */
  async compare(contents: Contents): Promise<void> {
    const { clock, raftHost } = this.#options;
    const uploads = this.#uploadsIn(contents);
    const [newest] = uploads;
    // The leader has compared before it sealed. The members go on to different entries after that.
    if (raftHost.machine.generation.isSealed) {
      return this.#conclude(newest === undefined || newest.isSealed, "the target lacks the seal", newest);
    }
    // A follower may lag, and a leader may be deposed. After the read, it has all that was committed before the listing.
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

  /** Whether the names show only entries that this member has applied. False proves nothing, because it may have a successor. */
  hasAppliedAllOf(contents: Contents): boolean {
    const uploads = this.#uploadsIn(contents);
    return this.rolledBackTo === 0 && !this.#isAhead(uploads[0]) && this.#conflictIn(uploads) === undefined;
  }

  /** A follower may remember more of the log. The leader's first upload would end its check. */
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
    // A follower may be a stray old disk in a healthy cluster.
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
      // A proof is no failure, so its proposal waits for no backoff.
      if (this.#state === state) throw error;
    });
  }

  #uploadsIn(contents: Contents): readonly Backup[] {
    return uploadsIn(this.#options.raftHost.machine.generation.number, contents);
  }

  /** For a member that is not sealed. It compares committed entries, so no read could change the result. */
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
   * Disks that went back may elect a leader of the same term again. Then only the state hash tells the two logs apart.
   * Undefined if the entry is compacted, or the object unreadable.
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
      // The leader may have merged the object into a new one.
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
    // No warning, because a member that joins a healthy cluster may get here too.
    log.info({ reason: whyNot, ...(backup && positionsOf(backup, raftHost.machine.applied)) }, INCONCLUSIVE);
    this.#enter({ kind: "inconclusive", since: clock.now() });
  }

  /** Returns the error for the callers. */
  #stopServing(proof: Proof): StoreError {
    const { log, onStop } = this.#options;
    const error = rolledBackError();
    if (this.#state.kind === "rolled back") return error;
    log.warn({ proof: proof.kind, ...("backup" in proof && positionsOf(proof.backup, proof.own)) }, rolledBackAdvice());
    const hasProof = proof.kind !== "from the leader";
    // The member may crash before the leader has committed the stop.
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

/** For the log. */
function positionsOf(backup: Backup, own: Committed): object {
  return {
    backup: nameOf(backup),
    backupTerm: backup.term,
    backupIndex: backup.index,
    term: own.term,
    index: own.index,
  };
}
