/**
 * Automatic backups (docs/internals/decisions/0053 and 0057). The leader runs two tasks side by side, so that a slow
 * snapshot delays no write's backup:
 *
 * - Shipping uploads the new entries as a log object, and reads that back.
 * - The check lists the target. If the chain is broken or too long, it uploads a snapshot, and thins out the older ones.
 */
import { Catalog, type Contents, ignoreCorruption, isEmpty, uploadsOf } from "../../backup/catalog.ts";
import {
  CHAIN_OBJECTS_MAX,
  chainAt,
  chainTo,
  gaplessSince,
  isTooLong,
  logBytesOf,
  mergeable,
  newestObjectFirst,
  restorable,
  without,
} from "../../backup/chain.ts";
import { encodeLogObject } from "../../backup/log-object.ts";
import { LogTail } from "../../backup/log-tail.ts";
import { type Backup, isSealedElsewhere, type Marker, nameOf, newestFirst } from "../../backup/names.ts";
import { BACKUP_DEFAULTS, type BackupOptions } from "../../backup/options.ts";
import { bySuccessor, expired } from "../../backup/retention.ts";
import { copyBytes } from "../../base/bytes.ts";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import type { Term } from "../../base/ids.ts";
import { sleep } from "../../platform/clock.ts";
import { BACKUP_FAILED } from "../../platform/log.ts";
import type { World } from "../../platform/world.ts";
import { decodeConfChange } from "../../raft/codec.ts";
import type { Entry } from "../../raft/entry.ts";
import type { SoftState } from "../../raft/ready.ts";
import { entryAfter, type Origin } from "../../raft-host/founding.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { snapshotHeadOf } from "../../raft-host/snapshot-head.ts";
import { decodeGeneration, FIRST_GENERATION, GENERATION_KEY, type Generation } from "../../state-machine/records.ts";
import type { Applied } from "../../state-machine/state-machine.ts";
import { snapshotFile } from "../../storage/snapshot-file.ts";
import { RetriedTask } from "./retried-task.ts";
import { type TargetGuard, targetNotUsed } from "./target-guard.ts";

const SEAL_TIMEOUT_MS = 5_000;
const BACKOFF_MIN_MS = 1_000;
/** After a seal, the process exits soon, so there is no time for a longer backoff. */
const SEAL_BACKOFF_MS = 250;
/** A stop waits this long for retention, or as long as its own snapshot has taken. */
const SEAL_RETENTION_MS = 2_000;
/** The time between two checks, unless the interval is longer, or shorter than the default. */
const CHECK_MS = 60_000;
/** A listing takes one request for this many objects. */
const PAGE_OBJECTS = 1_000;
/** Once this much log is waiting, it is uploaded before the interval is over. No object is much larger. */
const OBJECT_BYTES = 4 << 20;
/** On average, the scrub reads this much of the chain for each check. */
const SCRUB_BYTES = 1 << 20;
const SCRUB_OBJECTS = 32;
/** The leader reads the marker again after this many deletions. */
const DELETE_BATCH = 32;
/** While clients write, a snapshot moves at most this many bytes per millisecond, so that it takes little of their CPU time. */
const BUSY_BYTES_PER_MS = 10_000;
const PACE_BYTES = 128 << 10;

interface BackupsOptions extends Pick<World, "clock" | "random" | "checksum" | "log"> {
  readonly raftHost: RaftHost;
  /** With a `target`. */
  readonly backup: BackupOptions;
  readonly guard: TargetGuard;
  /** See `OpenedMember`. */
  readonly origin: Origin | undefined;
}

export class Backups implements RaftHostObserver {
  readonly intervalMs: number;
  /** Whether this member is the last leader that it knows of. */
  hasLedLast = false;
  readonly #o: BackupsOptions;
  readonly #catalog: Catalog;
  readonly #checkMs: number;
  readonly #shipping: RetriedTask;
  readonly #checking: RetriedTask;
  #tail: LogTail;
  /** The state that the next log object follows. Undefined in a new term, and if the tail no longer reaches back to it. */
  #shipped: Backup | undefined;
  /** The objects that a leader has read back. Log objects may come before the snapshot that they need. */
  #verified: readonly Backup[] = [];
  /** The newest chain among them, oldest first. */
  #chain: readonly Backup[] = [];
  /** The names of the snapshots that this member has read back, for retention. */
  #intactSnapshots = new Set<string>();
  /** `verifiedFrom` of the last log object. */
  #attested: string | undefined;
  #shipAt = 0;
  #checkAt = 0;
  /** `changedAt` at the last check, and how many checks have found a change since the chain was last read. */
  #scrub: { readonly changedAt: number; readonly checks: number } | undefined;
  #currentAt = 0;
  /** As of the last listing. */
  #reach = { oldestAt: 0, gaplessSince: 0 };
  #logged: string | undefined;
  /** A member owns the seal once it has led a sealed cluster. It then completes the upload, even without a quorum. */
  #seal: "none" | "owned" | "checked" = "none";

  constructor(options: BackupsOptions) {
    const { clock, raftHost, origin } = options;
    this.#o = options;
    this.#catalog = options.guard.catalog;
    const intervalMs = (this.intervalMs = options.backup.intervalMs ?? BACKUP_DEFAULTS.intervalMs);
    this.#checkMs = Math.max(intervalMs, CHECK_MS * Math.min(1, intervalMs / BACKUP_DEFAULTS.intervalMs));
    const task = (dueAt: () => number, run: () => Promise<void>, backoffMaxMs: number): RetriedTask =>
      new RetriedTask({
        clock,
        dueAt: () => (this.#isResponsible ? dueAt() : Infinity),
        run,
        backoffMs: (failures) =>
          this.#seal === "none" ? Math.min(backoffMaxMs, BACKOFF_MIN_MS * 2 ** (failures - 1)) : SEAL_BACKOFF_MS,
        onEnd: (failure) => this.#onEnd(failure),
      });
    this.#shipping = task(
      () => this.#shippingDueAt,
      () => this.#ship(),
      intervalMs,
    );
    this.#checking = task(
      () => (this.#isWhole && this.#seal !== "owned" ? this.#checkAt : 0),
      () => this.#check(),
      this.#checkMs,
    );
    this.#tail = this.#emptyTail();
    // The first entry was applied while the directory was opened. A recovery does not continue the old chain.
    if (origin !== undefined && origin.command.recovery === undefined) {
      this.#tail = new LogTail(raftHost.machine.generation.number, origin.base.index, true);
      this.#record(entryAfter(origin.base, origin.command));
    }
  }

  onApplied({ isLast, envelope }: Applied, entry: Entry): void {
    if (!isLast) return;
    if (envelope?.command.kind === "clusterFound") this.#tail = this.#emptyTail();
    else this.#record(entry);
    this.#shipping.update();
  }

  onSnapshotInstalled(): void {
    this.#tail = this.#emptyTail();
  }

  onTermApplied(): void {
    // Another leader may have uploaded more.
    if (this.#seal === "none") this.#shipped = undefined;
    this.#update();
  }

  onRoleChange({ leader }: SoftState): void {
    if (leader !== undefined) this.hasLedLast = leader === this.#o.raftHost.id;
    this.#update();
  }

  stop(): void {
    this.#update();
  }

  /** How many attempts in a row have failed. */
  get failures(): number {
    return Math.max(this.#shipping.failures, this.#checking.failures);
  }

  /** The memory of the entries that it keeps for uploads. */
  get heldBytes(): number {
    return this.#tail.heldBytes;
  }

  /** When the target last had all that this member had applied, as Unix time in milliseconds. 0 if that is unknown. */
  currentAt(): number {
    if (this.#isResponsible && this.failures === 0 && this.#hasAllWrites) this.#currentAt = this.#o.clock.wallNow();
    return this.#currentAt;
  }

  /** See `Stats`. Only the leader knows these times. */
  get history():
    | { readonly lastUploadAt: number; readonly oldestAt: number; readonly gaplessSince: number }
    | undefined {
    return this.#isResponsible ? { ...this.#reach, lastUploadAt: this.#chain.at(-1)?.time ?? 0 } : undefined;
  }

  /** False if the target never takes a backup of this cluster. A target that is down may come back. */
  get hasTarget(): boolean {
    const kind = this.#o.guard.ownership?.kind;
    return kind !== "foreign" && kind !== "superseded";
  }

  /** Why applied writes are in no verified chain. Undefined if there are none. */
  get whyIncomplete(): string | undefined {
    const { ownership } = this.#o.guard;
    if (ownership?.kind === "foreign") return `the backup target ${ownership.why}`;
    if (this.#hasAllWrites) return undefined;
    return this.#logged?.replace(/^quorate: /, "") ?? "the upload has not ended in time";
  }

  /** Does not wait for the interval. Call it until it returns true: then a verified chain has the writes up to `changedAt`. */
  uploadUpTo(changedAt: number): boolean {
    if (this.#hasWritesUpTo(changedAt)) return true;
    this.#shipAt = 0;
    this.#update();
    return false;
  }

  get #hasAllWrites(): boolean {
    return this.#hasWritesUpTo(this.#o.raftHost.machine.changedAt);
  }

  #hasWritesUpTo(changedAt: number): boolean {
    const { generation } = this.#o.raftHost.machine;
    const last = this.#chain.at(-1);
    if (last?.generation === generation.number) return last.index >= changedAt;
    return last?.generation === generation.number - 1 && last.isSealed && changedAt === 0;
  }

  /** Whether the next log object extends a verified chain. */
  get #isWhole(): boolean {
    const last = this.#chain.at(-1);
    return last !== undefined && this.#shipped !== undefined && newestFirst(last, this.#shipped) <= 0;
  }

  get #isResponsible(): boolean {
    const { soft, machine, isRunning } = this.#o.raftHost;
    // Before its first entry, a leader's last applied entry does not show that its log is the newest.
    return isRunning && (this.#seal !== "none" || (soft.role === "leader" && machine.applied.term === soft.term));
  }

  /**
   * Commits the last entry of the generation, as the leader of this term. While the target fails, it throws instead: the
   * next start would have to wait for the target, even with the data on its disk.
   */
  async seal(term: Term, signal?: AbortSignal): Promise<void> {
    const { raftHost, clock, log } = this.#o;
    let marker: Marker;
    try {
      ({ marker } = await this.#o.guard.requireOwn(false));
      await this.#catalog.requireWritable();
    } catch (error) {
      this.#warn(error);
      throw error;
    }
    signal?.throwIfAborted();
    const command = { kind: "clusterSeal", markerTime: marker.time } as const;
    await raftHost.propose(command, clock.now() + SEAL_TIMEOUT_MS, { onlyInTerm: term });
    log.info({ generation: raftHost.machine.generation.number }, "sealed the data");
    this.uploadSeal();
  }

  /** Call this after the seal, until it returns true: then a verified chain reaches the seal. */
  uploadSeal(): boolean {
    if (this.#seal === "none") {
      this.#seal = "owned";
      this.#catalog.abort();
      this.#shipping.hurry();
      this.#checking.hurry();
      this.#update();
    }
    return this.#hasUploadedSeal;
  }

  get isUploadingSeal(): boolean {
    return this.#seal !== "none" && this.hasTarget && !this.#hasUploadedSeal;
  }

  get #hasUploadedSeal(): boolean {
    const last = this.#chain.at(-1);
    const reachesSeal = last?.isSealed === true && last.generation === this.#tail.generation;
    return reachesSeal && this.#seal === "checked" && this.#shippingDueAt === Infinity;
  }

  #update(): void {
    this.#shipping.update();
    this.#checking.update();
  }

  #onEnd(failure: { readonly error: unknown } | undefined): void {
    if (failure === undefined) this.currentAt();
    else if (this.#o.raftHost.isRunning && !StoreError.is(failure.error, "CANCELLED")) this.#warn(failure.error);
    if (this.failures === 0) this.#logged = undefined;
    this.#update();
  }

  #warn(cause: unknown): void {
    const error = messageOf(cause);
    if (error !== this.#logged) this.#o.log.warn({ error }, BACKUP_FAILED);
    this.#logged = error;
  }

  #emptyTail(): LogTail {
    const { generation, applied } = this.#o.raftHost.machine;
    return new LogTail(generation.number, applied.index, false);
  }

  /** Adds the entry that was just applied to the tail. */
  #record({ index, term, kind, data }: Entry): void {
    const { revision, stateHash, generation } = this.#o.raftHost.machine;
    const time = Math.ceil(this.#o.clock.wallNow());
    const command = kind === "confChange" ? decodeConfChange(data).context : data;
    // A view would keep the whole buffer of a socket alive.
    const entry = { index, term, revision, time, stateHash, data: copyBytes(command), isSealed: generation.isSealed };
    this.#tail.push(entry, this.#isResponsible ? this.#shippedIndex : Infinity);
  }

  /** 0 if no entry of this generation is known to be uploaded. */
  get #shippedIndex(): number {
    return this.#shipped?.generation === this.#tail.generation ? this.#shipped.index : 0;
  }

  #setVerified(objects: readonly Backup[]): void {
    this.#verified = objects;
    this.#chain = chainAt(restorable(objects), 0);
  }

  get #shippingDueAt(): number {
    if (this.#shipped === undefined) return Infinity;
    const after = this.#shippedIndex;
    // Even an empty log object tells the next leader that the snapshot was read back.
    if (after > 0 && this.#isWhole && this.#attested !== nameOf(this.#chain[0]!)) return 0;
    const bytes = this.#tail.bytesAfter(after);
    if (bytes === 0 && this.#tail.reaches(after)) return Infinity;
    if (this.#seal !== "none") return after > 0 && this.#shipped.isSealed ? Infinity : 0;
    if (bytes >= OBJECT_BYTES) return 0;
    return this.#o.raftHost.machine.changedAt > after ? this.#shipAt : Infinity;
  }

  async #ship(): Promise<void> {
    const { clock, checksum, guard, raftHost } = this.#o;
    const startedAt = clock.now();
    const { marker } = await guard.requireOwn(false);
    requireSealedHere(raftHost.machine.generation, marker);
    const [from, tail] = [this.#shipped, this.#tail];
    if (from === undefined || !tail.continues(from)) {
      this.#shipped = undefined;
      return;
    }
    // As a follower, this member may have applied the entries much later. Its times must not replace their leader's.
    const isAtHand = ({ generation, term, log }: Backup): boolean =>
      generation === tail.generation && term === raftHost.soft.term && tail.reaches(log!.after);
    const merged = this.#seal === "none" && this.#chain.at(-1) === from ? mergeable(this.#chain, isAtHand) : [];
    const after = Math.min(this.#shippedIndex, ...merged.map(({ log }) => log!.after));
    const entries = tail.entriesAfter(after, OBJECT_BYTES);
    const { term, index, revision, isSealed } = entries.at(-1) ?? from;
    const time = entries.length === 0 ? from.time : Math.ceil(clock.wallNow());
    const position = { generation: tail.generation, isSealed, term, index, revision, time };
    const verifiedFrom = this.#isWhole ? nameOf(this.#chain[0]!) : "";
    const bytes = encodeLogObject(position, { verifiedFrom, entries }, checksum);
    const backup = { ...position, log: { after, bytes: bytes.length } };
    const isAll = tail.bytesAfter(index) === 0;
    await this.#catalog.upload(backup, [bytes]);
    await this.#readBack(backup);
    this.#setVerified([...without(this.#verified, merged), backup]);
    this.#attested = verifiedFrom;
    if (this.#shipped === from) this.#shipped = backup;
    if (isAll) this.#shipAt = startedAt + this.intervalMs;
    if (isAll && this.#isWhole) this.#currentAt = Math.max(this.#currentAt, time);
    await this.#delete(without(merged, [backup]));
  }

  async #check(): Promise<void> {
    const { clock, raftHost } = this.#o;
    const isAfterSeal = this.#seal !== "none";
    const startedAt = clock.now();
    const contents = await this.#list();
    if (this.#shipped === undefined) await this.#continueChain(contents);
    if (this.#isWhole) await this.#scrubIfDue(isAfterSeal);
    // A stop has little time. But processes that never live long enough for a snapshot must not extend a chain for ever.
    const isLong = isAfterSeal
      ? this.#chain.length > 2 * CHAIN_OBJECTS_MAX
      : isTooLong(this.#chain, raftHost.usedBytes);
    if (this.#isResponsible && isAfterSeal === (this.#seal !== "none") && (!this.#isWhole || isLong)) {
      await this.#beginChain(contents.marker);
    }
    // An idle cluster must not pay for the length of the listing.
    this.#checkAt = startedAt + this.#checkMs * Math.max(1, Math.ceil(uploadsOf(contents).length / PAGE_OBJECTS));
    if (isAfterSeal) this.#seal = "checked";
  }

  /** Reads the target, and forgets the objects that are gone. */
  async #list(): Promise<Contents & { readonly marker: Marker }> {
    // An object that is uploaded meanwhile need not be in the listing.
    const expected = this.#verified;
    const contents = await this.#o.guard.requireOwn();
    const backups = restorable(this.#withoutCorrupt(contents));
    this.#reach = { oldestAt: backups.at(-1)?.time ?? 0, gaplessSince: gaplessSince(backups)?.time ?? 0 };
    const wasWhole = this.#isWhole;
    const missing = without(expected, uploadsOf(contents));
    this.#setVerified(without(this.#verified, missing));
    if (wasWhole && !this.#isWhole) this.#o.log.warn({ backup: nameOf(missing[0]!) }, "a backup is missing");
    return contents;
  }

  /** Goes on where the last leader has stopped. That has read back all of its chain, except perhaps for the last object. */
  async #continueChain(contents: Contents): Promise<void> {
    const { clock } = this.#o;
    const [last] = contents.backups;
    if (last === undefined || !this.#tail.continues(last)) return;
    let first: string | undefined;
    if (last.log !== undefined) first = (await this.#catalog.readLog(last).catch(ignoreCorruption))?.verifiedFrom;
    else if (await this.#areIntact([last])) first = nameOf(last);
    const objects = this.#withoutCorrupt(contents).filter((each) => each.log !== undefined || nameOf(each) === first);
    const chain = chainTo(objects, last);
    if (chain?.at(-1) !== last) return;
    this.#setVerified(chain);
    this.#shipped = last;
    this.#attested = last.log && first;
    // A new leader continues the schedule of the old one.
    this.#shipAt = clock.now() + this.intervalMs - Math.max(0, clock.wallNow() - last.time);
    this.#update();
  }

  /** Reads the chain again, because a listing does not show a corrupt object. An idle cluster reads nothing. */
  async #scrubIfDue(isAfterSeal: boolean): Promise<void> {
    const { machine, usedBytes } = this.#o.raftHost;
    const { changedAt } = machine;
    const chain = this.#chain;
    const hasChanged = this.#scrub !== undefined && this.#scrub.changedAt !== changedAt;
    const checks = (this.#scrub?.checks ?? 0) + Number(hasChanged);
    this.#scrub = { changedAt, checks };
    const cost = Math.max((usedBytes + logBytesOf(chain)) / SCRUB_BYTES, chain.length / SCRUB_OBJECTS);
    if (isAfterSeal ? cost > 1 : checks < cost || this.#seal !== "none") return;
    try {
      if (await this.#areIntact(chain)) this.#scrub = { changedAt, checks: 0 };
    } catch (error) {
      // A merge may have deleted an object meanwhile.
      if (without(chain, this.#verified).length === 0) throw error;
    }
    this.#setVerified(this.#verified.filter((each) => !this.#catalog.corrupt.has(nameOf(each))));
  }

  /** Uploads a snapshot, reads it back, and only then deletes older backups. */
  async #beginChain(marker: Marker): Promise<void> {
    const { clock } = this.#o;
    const startedAt = clock.now();
    const snapshot = await this.#uploadSnapshot(marker);
    await this.#readBack(snapshot);
    this.#setVerified([snapshot, ...this.#verified.filter((each) => newestObjectFirst(each, snapshot) < 0)]);
    this.#scrub = { changedAt: this.#o.raftHost.machine.changedAt, checks: 0 };
    this.#currentAt = Math.max(this.#currentAt, snapshot.time);
    this.#update();
    const contents = await this.#list();
    if (!this.#verified.includes(snapshot)) return;
    this.#intactSnapshots.add(nameOf(snapshot));
    if (!snapshot.isSealed || this.#seal === "none") return this.#thinOut(contents, snapshot);
    // The seal is safe, and the stop waits. But short-lived processes have no other time for retention.
    const timer = clock.after(Math.max(SEAL_RETENTION_MS, clock.now() - startedAt), () => {
      this.#seal = "checked";
    });
    await this.#thinOut(contents, snapshot).finally(() => timer.cancel());
  }

  /** An earlier leader may have stopped before it had read its snapshot back. Such a snapshot must not replace a good one. */
  async #thinOut(contents: Contents, newest: Backup): Promise<void> {
    const objects = this.#withoutCorrupt(contents);
    this.#intactSnapshots = new Set(objects.map(nameOf).filter((name) => this.#intactSnapshots.has(name)));
    for (const [successor, older] of bySuccessor(objects, expired(objects, newest, this.#o.backup))) {
      if (await this.#isIntact(successor)) await this.#delete(older);
    }
    const corrupt = without(uploadsOf(contents), this.#withoutCorrupt(contents));
    await this.#delete(corrupt.filter((each) => newestObjectFirst(newest, each) < 0));
  }

  /** Also false if the snapshot cannot be read. One that the store has archived must not stop all retention. */
  async #isIntact(snapshot: Backup): Promise<boolean> {
    const backup = nameOf(snapshot);
    try {
      if (!this.#intactSnapshots.has(backup) && (await this.#areIntact([snapshot]))) this.#intactSnapshots.add(backup);
    } catch (error) {
      if (StoreError.is(error, "CANCELLED")) throw error;
      this.#o.log.warn({ backup, error: messageOf(error) }, "cannot read a backup, so the ones before it stay");
    }
    return this.#intactSnapshots.has(backup);
  }

  #withoutCorrupt(contents: Contents): readonly Backup[] {
    return uploadsOf(contents).filter((each) => !this.#catalog.corrupt.has(nameOf(each)));
  }

  async #uploadSnapshot(marker: Marker): Promise<Backup> {
    const { clock, raftHost } = this.#o;
    const state = await raftHost.snapshot();
    // Not earlier, because the state must have no write from after its time.
    const time = Math.ceil(clock.wallNow());
    try {
      const head = await snapshotHeadOf(state, raftHost);
      const record = await state.read(GENERATION_KEY);
      const stored = record === undefined ? FIRST_GENERATION : decodeGeneration(record);
      requireSealedHere(stored, marker);
      const { term, index, revision } = head;
      const backup = { generation: marker.generation, isSealed: stored.isSealed, term, index, revision, time };
      // The log goes on from here while the snapshot is on its way.
      if (this.#shipped === undefined) {
        this.#shipped = backup;
        this.#shipAt = clock.now() + this.intervalMs;
        this.#update();
      }
      const file = snapshotFile(head, state);
      // A target that hangs leaves the file open.
      await this.#catalog.upload(backup, this.#paced(file)).finally(() => file.return());
      return backup;
    } finally {
      await state.close();
    }
  }

  #areIntact(objects: readonly Backup[]): Promise<boolean> {
    return this.#catalog.areIntact(objects, (chunks) => this.#paced(chunks));
  }

  /** Throws `SNAPSHOT_CORRUPT`. After any other error, the object may be good. */
  async #readBack(backup: Backup): Promise<void> {
    if (await this.#areIntact([backup])) return;
    await this.#delete([backup]);
    this.#catalog.corrupt.delete(nameOf(backup));
    throw new StoreError("SNAPSHOT_CORRUPT", { message: "quorate: an upload was corrupt when it was read back" });
  }

  /** An upload may take minutes. So this first makes sure that no other leader or generation has taken over. */
  async #delete(objects: readonly Backup[]): Promise<void> {
    for (let at = 0; at < objects.length; at += DELETE_BATCH) {
      await this.#o.guard.requireOwn(false);
      if (!this.#isResponsible) return;
      await Promise.all(objects.slice(at, at + DELETE_BATCH).map((each) => this.#catalog.delete(each)));
    }
  }

  async *#paced(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    const { clock, raftHost } = this.#o;
    let { index } = raftHost.machine.applied;
    let bytes = 0;
    for await (const chunk of chunks) {
      yield chunk;
      bytes += chunk.length;
      if (bytes < PACE_BYTES) continue;
      const before = index;
      index = raftHost.machine.applied.index;
      if (index > before) await sleep(clock, bytes / BUSY_BYTES_PER_MS);
      else await new Promise<void>((resolve) => clock.defer(resolve));
      bytes = 0;
    }
  }
}

function requireSealedHere({ markerTime }: Generation, marker: Marker): void {
  if (isSealedElsewhere(markerTime, marker)) throw targetNotUsed("the data was sealed with another one");
}

/** Why a new, empty cluster must not begin with this target: its retention would thin out the real backups. */
export async function objectionToEmptyCluster(
  world: Pick<World, "clock" | "random" | "checksum">,
  { target }: BackupOptions,
): Promise<unknown> {
  const advice =
    "Start with the autopilot, which goes on with them, or run `quorate snapshot restore`. For an empty cluster, use a new target (docs/operations/backup-and-restore.md)";
  return new Catalog(world, target!).contents().then(
    (contents) =>
      isEmpty(contents) ? undefined : badConfig(`the backup target has the backups of a cluster. ${advice}`),
    (error) => error,
  );
}
