/** Each upload of a backup happens here. It counts only after it has been read back (docs/internals/decisions/0057). */
import type { Contents } from "../../backup/catalog.ts";
import { mergeable, without } from "../../backup/chain.ts";
import { encodeLogObject } from "../../backup/log-object.ts";
import { LogTail } from "../../backup/log-tail.ts";
import { type Backup, isSealedElsewhere, type Marker, nameOf, newestFirst } from "../../backup/names.ts";
import { fail } from "../../base/assert.ts";

import { StoreError } from "../../base/errors.ts";
import { VERSION } from "../../base/version.ts";
import { sleep } from "../../platform/clock.ts";
import { decodeConfChange } from "../../raft/codec.ts";
import type { Entry } from "../../raft/entry.ts";
import { entryAfter, type Origin } from "../../raft-host/data-dir/new-generation.ts";
import { snapshotHeadOf } from "../../raft-host/snapshot/head.ts";
import { decodeGeneration, FIRST_GENERATION, GENERATION_KEY, type Generation } from "../../state-machine/records.ts";
import { snapshotFile } from "../../storage/snapshot-file.ts";
import { type BackupContext, pacedUpload } from "./context.ts";
import type { LastLeader } from "./last-leader.ts";
import type { Retention } from "./retention.ts";
import { targetNotUsed } from "./target-guard.ts";
import type { Verification } from "./verification.ts";

/** Once this much log is waiting, it is uploaded before the interval is over. No object is much larger. */
const OBJECT_BYTES = 4 << 20;
const PINNED_POLL_MS = 100;

export class Shipping {
  readonly #context: BackupContext;
  readonly #verification: Verification;
  readonly #retention: Retention;
  readonly #lastLeader: LastLeader;
  #tail: LogTail;
  /** The state that the tail has begun with. */
  #tailStart: { readonly index: number; readonly stateHash: string } | undefined;
  /** The state that the next log object follows. Undefined in a new term, and if the tail no longer reaches back to it. */
  #shipped: Backup | undefined;
  /** `verifiedFrom` of the last log object. */
  #attested: string | undefined;
  #shipAt = 0;
  /** The entries up to these indexes are uploaded even if they change no key: at once, and when the interval is over. */
  readonly #wanted = { atOnce: 0, inTime: 0 };
  #currentAt = 0;
  /** Set while a snapshot that has begun before the seal is uploaded, or read back. */
  #hasEarlySnapshot = false;

  constructor(
    context: BackupContext,
    verification: Verification,
    retention: Retention,
    lastLeader: LastLeader,
    origin: Origin | undefined,
  ) {
    this.#context = context;
    this.#verification = verification;
    this.#retention = retention;
    this.#lastLeader = lastLeader;
    this.#tail = this.#emptyTail();
    // The first entry was applied while the directory was opened. A recovery does not continue the old chain.
    if (origin !== undefined && origin.command.recovery === undefined) {
      this.#tail = new LogTail(
        context.raftHost.machine.generation.number,
        origin.base.index,
        true,
        context.limits.backupTailBytes,
      );
      this.record(entryAfter(origin.base, origin.command));
    }
  }

  get heldBytes(): number {
    return this.#tail.heldBytes;
  }

  /** The time of the last upload that had all applied entries, as Unix time in milliseconds. 0 if there was none. */
  get currentAt(): number {
    return this.#currentAt;
  }

  /** Whether the next log object extends a verified chain. */
  get isWhole(): boolean {
    const last = this.#verification.chain.at(-1);
    return last !== undefined && this.#shipped !== undefined && newestFirst(last, this.#shipped) <= 0;
  }

  /** Whether it knows which state the next log object follows. */
  get hasPosition(): boolean {
    return this.#shipped !== undefined;
  }

  /** Whether this member no longer leads, and must still upload writes. */
  get hasLateWrites(): boolean {
    return this.#lastLeader.isLate && this.#context.raftHost.machine.changedAt > this.#shippedIndex;
  }

  /** When `shipLog` is due, by `clock.now()`. */
  get dueAt(): number {
    if (this.#shipped === undefined) return Infinity;
    const { raftHost, isResponsible, ownsSeal } = this.#context;
    if (!isResponsible()) return this.#lateDueAt;
    const after = this.#shippedIndex;
    // Even an empty log object tells the next leader that the snapshot was read back.
    if (after > 0 && this.isWhole && this.#attested !== nameOf(this.#verification.chain[0]!)) return 0;
    const bytes = this.#tail.bytesAfter(after);
    if (bytes === 0 && this.#tail.reaches(after)) return Infinity;
    if (ownsSeal()) return after > 0 && this.#shipped.isSealed ? Infinity : 0;
    if (bytes >= OBJECT_BYTES || this.#wanted.atOnce > after) return 0;
    return Math.max(raftHost.machine.changedAt, this.#wanted.inTime) > after ? this.#shipAt : Infinity;
  }

  get #lateDueAt(): number {
    const after = this.#shippedIndex;
    // The tail gets an entry only after its last command is applied.
    if (!this.hasLateWrites || (this.#tail.bytesAfter(after) === 0 && this.#tail.reaches(after))) return Infinity;
    // Without a quorum, no more writes come, and the process may soon be replaced. After a handover, the successor uploads.
    return this.#lastLeader.hasLostQuorum ? 0 : this.#shipAt;
  }

  /** Whether a snapshot from before the seal is in flight, and the log can follow it. */
  get canFinishSnapshot(): boolean {
    return this.#hasEarlySnapshot && this.#shipped !== undefined && this.#tail.continues(this.#shipped);
  }

  /**
   * Another member's tail may begin only here. As a leader, it could not extend a chain that ends earlier. A follower
   * remembers this too, because it may be elected first.
   */
  wantLogSoFar(when: "atOnce" | "inTime"): void {
    // The other member may have applied more than this one.
    this.#wanted[when] = this.#context.raftHost.lastEntry.index;
  }

  /** Undefined if the tail no longer has this entry. */
  stateHashAt(index: number): string | undefined {
    if (index === this.#tailStart?.index) return this.#tailStart.stateHash;
    const [entry] = this.#tail.entriesAfter(index - 1, 1);
    return entry?.index === index ? entry.stateHash : undefined;
  }

  /** Adds the entry that was just applied to the tail. */
  record({ index, term, kind, data }: Entry): void {
    const { clock, raftHost, isResponsible } = this.#context;
    const { revision, stateHash, generation } = raftHost.machine;
    if (generation.number !== this.#tail.generation) fail("backup", `entry ${index} is of another generation`);
    // An entry from the WAL may have been committed long before this start.
    const time = index <= raftHost.lastIndexAtStart ? 0 : Math.ceil(clock.wallNow());
    const command = kind === "confChange" ? decodeConfChange(data).context : data;
    const entry = { index, term, revision, time, stateHash, data: command, isSealed: generation.isSealed };
    // The last uploaded entry stays too, because the next object names its state hash.
    this.#tail.push(entry, isResponsible() || this.#lastLeader.isLate ? this.#shippedIndex - 1 : Infinity);
  }

  /** The state no longer follows from the recorded entries. */
  dropTail(): void {
    this.#tail = this.#emptyTail();
  }

  forgetPosition(): void {
    this.#shipped = undefined;
  }

  /** The next log object does not wait for the interval. */
  skipInterval(): void {
    this.#shipAt = 0;
  }

  /** Goes on where the last leader has stopped, if that is in this member's log, and the tail reaches back to there. */
  async continueChain(contents: Contents): Promise<void> {
    const { clock, guard, intervalMs, onChange } = this.#context;
    const [last] = contents.backups;
    if (last === undefined || !guard.rollbackCheck.hasPassed || !this.#tail.continues(last)) return;
    const chain = await this.#verification.inheritedChain(contents);
    if (chain === undefined) return;
    if (this.#shipped !== undefined) fail("backup", "the log goes on from two positions");
    this.#verification.adopt(chain);
    this.#shipped = last;
    this.#attested = last.log && nameOf(chain[0]!);
    // A new leader continues the schedule of the old one.
    this.#shipAt = clock.now() + intervalMs - Math.max(0, clock.wallNow() - last.time);
    onChange();
  }

  /** Uploads the new entries as a log object. `shipSnapshot` may run at the same time. */
  async shipLog(): Promise<void> {
    const { clock, checksum, guard, raftHost, intervalMs, isResponsible } = this.#context;
    const startedAt = clock.now();
    const contents = await (isResponsible() ? guard.requireOwn(false) : this.#lastLeader.list());
    if (contents === undefined) return;
    requireSealedHere(raftHost.machine.generation, contents.marker);
    const [from, tail] = [this.#shipped, this.#tail];
    if (from === undefined || !tail.continues(from)) {
      this.#shipped = undefined;
      return;
    }
    const merged = this.#mergeable();
    const after = Math.min(this.#shippedIndex, ...merged.map(({ log }) => log!.after));
    if (!tail.reaches(after)) fail("backup", `a log object would lack the entries after ${after}`);
    const entries = tail.entriesAfter(after, OBJECT_BYTES);
    const { term, index, revision, isSealed } = entries.at(-1) ?? from;
    // A late object is only known to be current as of its last entry. A retry then has the same name, and leaves no litter.
    const appliedAt = entries.at(-1)?.time ?? 0;
    const currentAt = isResponsible() || appliedAt === 0 ? Math.ceil(clock.wallNow()) : appliedAt;
    // No entry is later than its object, even if the clock was set back. So a reader knows which objects to open.
    const uploadTime = entries.reduce((latest, entry) => Math.max(latest, entry.time), currentAt);
    const time = entries.length === 0 ? from.time : uploadTime;
    const position = { generation: tail.generation, isSealed, term, index, revision, time };
    const attestation = this.isWhole ? this.#verification.attestation : { verifiedFrom: "", snapshotVersion: "" };
    const previousHash = this.stateHashAt(after) ?? "";
    const bytes = encodeLogObject(position, { ...attestation, previousHash, entries }, checksum);
    const backup = { ...position, log: { after, bytes: bytes.length } };
    const isAll = tail.bytesAfter(index) === 0;
    await guard.catalog.upload(backup, [bytes]);
    await this.#readBack(backup);
    this.#verification.addLog(backup, merged);
    this.#attested = attestation.verifiedFrom;
    if (this.#shipped === from) this.#shipped = backup;
    if (isAll) this.#shipAt = startedAt + intervalMs;
    if (isAll && this.isWhole) this.#currentAt = Math.max(this.#currentAt, time);
    await this.#retention.delete(without(merged, [backup]));
  }

  /** Uploads a snapshot, which begins a new chain. */
  async shipSnapshot(marker: Marker): Promise<Backup> {
    let snapshot: Backup;
    this.#hasEarlySnapshot = !this.#context.ownsSeal();
    try {
      snapshot = await this.#uploadSnapshot(marker);
      await this.#readBack(snapshot);
    } finally {
      this.#hasEarlySnapshot = false;
    }
    this.#verification.addSnapshot(snapshot, VERSION);
    this.#context.guard.rollbackCheck.pass();
    this.#currentAt = Math.max(this.#currentAt, snapshot.time);
    this.#context.onChange();
    return snapshot;
  }

  async #uploadSnapshot(marker: Marker): Promise<Backup> {
    const { clock, guard, raftHost, intervalMs, ownsSeal, isResponsible, onChange } = this.#context;
    const isAfterSeal = ownsSeal();
    // No write follows a seal, and a stop has no time to wait.
    while (raftHost.pinned.isOverLimit && !ownsSeal()) {
      await sleep(clock, PINNED_POLL_MS);
      if (!isResponsible()) throw new StoreError("CANCELLED");
    }
    const state = await raftHost.snapshot({ kind: "backup" });
    // Not earlier, because the state must have no write from after its time.
    const time = Math.ceil(clock.wallNow());
    try {
      const head = await snapshotHeadOf(state, raftHost);
      const record = await state.read(GENERATION_KEY);
      const stored = record === undefined ? FIRST_GENERATION : decodeGeneration(record);
      requireSealedHere(stored, marker);
      // A stop may not need this snapshot. The seal ends only the calls in flight, and this one was not in flight yet.
      if (ownsSeal() !== isAfterSeal) throw new StoreError("CANCELLED");
      const { term, index, revision } = head;
      const backup = { generation: marker.generation, isSealed: stored.isSealed, term, index, revision, time };
      // The log goes on from here while the snapshot is on its way.
      if (this.#shipped === undefined) {
        this.#shipped = backup;
        this.#shipAt = clock.now() + intervalMs;
        onChange();
      }
      const file = snapshotFile(head, state);
      // A target that hangs leaves the file open.
      await guard.catalog.upload(backup, pacedUpload(this.#context, file)).finally(() => file.return());
      return backup;
    } finally {
      await state.close();
    }
  }

  /** Throws `SNAPSHOT_CORRUPT`. After any other error, the object may be good. */
  async #readBack(backup: Backup): Promise<void> {
    if (await this.#verification.areIntact([backup])) return;
    await this.#retention.delete([backup]);
    this.#context.guard.catalog.corrupt.delete(nameOf(backup));
    throw new StoreError("SNAPSHOT_CORRUPT", { message: "quorate: an upload was corrupt when it was read back" });
  }

  /** The objects that the next log object replaces. */
  #mergeable(): readonly Backup[] {
    const { raftHost, isResponsible, ownsSeal } = this.#context;
    const { chain } = this.#verification;
    if (!isResponsible() || ownsSeal() || chain.at(-1) !== this.#shipped) return [];
    // As a follower, this member may have applied the entries much later. Its times must not replace their leader's.
    const isAtHand = ({ generation, term, log }: Backup): boolean =>
      generation === this.#tail.generation && term === raftHost.soft.term && this.#tail.reaches(log!.after);
    return mergeable(chain, isAtHand);
  }

  /** 0 if no entry of this generation is known to be uploaded. */
  get #shippedIndex(): number {
    return this.#shipped?.generation === this.#tail.generation ? this.#shipped.index : 0;
  }

  #emptyTail(): LogTail {
    const { generation, applied, stateHash } = this.#context.raftHost.machine;
    this.#tailStart = { index: applied.index, stateHash };
    return new LogTail(generation.number, applied.index, false, this.#context.limits.backupTailBytes);
  }
}

function requireSealedHere({ markerTime }: Generation, marker: Marker): void {
  if (isSealedElsewhere(markerTime, marker)) throw targetNotUsed("the cluster has stopped with another one");
}
