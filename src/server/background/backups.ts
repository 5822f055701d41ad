/** Automatic backups: the leader uploads its state, reads the upload back, and thins out the older ones (decision 53). */
import { Catalog, isEmpty } from "../../backup/catalog.ts";
import { expired, isSealedElsewhere, type Marker, nameOf, type Position } from "../../backup/names.ts";
import { BACKUP_DEFAULTS, type BackupOptions } from "../../backup/options.ts";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import type { Term } from "../../base/ids.ts";
import { sleep, type Timer } from "../../platform/clock.ts";
import { BACKUP_FAILED } from "../../platform/log.ts";
import type { World } from "../../platform/world.ts";
import type { SoftState } from "../../raft/ready.ts";
import type { ReplicaObserver } from "../../replica/observer.ts";
import type { Replica } from "../../replica/replica.ts";
import { snapshotHeadOf } from "../../replica/snapshot-head.ts";
import { decodeGeneration, FIRST_STATE_NUMBER, GENERATION_KEY } from "../../state-machine/records.ts";
import { inspectSnapshot, snapshotFile } from "../../storage/snapshot-file.ts";
import { type TargetGuard, targetNotUsed } from "./target-guard.ts";

const TICK_MS = 1_000;
const SEAL_TIMEOUT_MS = 5_000;
/** While clients write, a backup moves at most this many bytes per millisecond, so that it takes little of their CPU time. */
const BUSY_BYTES_PER_MS = 10_000;
const PACE_BYTES = 128 << 10;

interface BackupsOptions extends Pick<World, "clock" | "random" | "checksum" | "log"> {
  readonly replica: Replica;
  /** With a `target`. */
  readonly backup: BackupOptions;
  readonly guard: TargetGuard;
}

export class Backups implements ReplicaObserver {
  readonly intervalMs: number;
  /** When the target last had all that this member had applied, as Unix time in milliseconds. 0 if that is unknown. */
  currentAt = 0;
  /** How many attempts in a row have failed. */
  failures = 0;
  /** Whether this member is the last leader that it knows of. */
  hasLedLast = false;
  readonly #o: BackupsOptions;
  readonly #catalog: Catalog;
  #timer: Timer | undefined;
  #running: Promise<void> | undefined;
  #dueAt = 0;
  /** The last backup that this member has uploaded and verified. */
  #verified: Position | undefined;
  #logged: string | undefined;
  /** Set once this member has led a sealed cluster. It then completes the upload, even without a quorum. */
  #ownsSeal = false;

  constructor(options: BackupsOptions) {
    this.#o = options;
    this.#catalog = options.guard.catalog;
    this.intervalMs = options.backup.intervalMs ?? BACKUP_DEFAULTS.intervalMs;
  }

  start(): void {
    this.#timer = this.#o.clock.every(Math.min(TICK_MS, this.intervalMs), () => this.#tick());
  }

  onTermApplied(): void {
    this.#tick();
  }

  onRoleChange({ leader }: SoftState): void {
    if (leader !== undefined) this.hasLedLast = leader === this.#o.replica.id;
  }

  /** False if the target never takes a backup of this cluster. A target that is down may come back. */
  get hasTarget(): boolean {
    const kind = this.#o.guard.ownership?.kind;
    return kind !== "foreign" && kind !== "superseded";
  }

  /** Why applied writes are in no backup. Undefined if there are none. */
  get whyIncomplete(): string | undefined {
    const backups = [...(this.#o.guard.contents?.backups ?? []), ...(this.#verified ? [this.#verified] : [])];
    const { ownership } = this.#o.guard;
    if (ownership?.kind === "foreign") return `the backup target ${ownership.why}`;
    if (backups.some((backup) => this.#hasAllWrites(backup))) return undefined;
    return this.#logged?.replace(/^quorate: /, "") ?? "the upload has not ended in time";
  }

  #hasAllWrites(backup: Position): boolean {
    const { generation, changedAt } = this.#o.replica.machine;
    return backup.generation === generation.number
      ? backup.index >= changedAt
      : changedAt === 0 && this.#isLastSeal(backup);
  }

  #isLastSeal({ generation, isSealed }: Position): boolean {
    return isSealed && generation === this.#o.replica.machine.generation.number - 1;
  }

  /**
   * Commits the last entry of the generation, as the leader of this term. While the target fails, it throws instead: the
   * next start would have to wait for the target, even with the data on its disk.
   */
  async seal(term: Term): Promise<void> {
    const { replica, clock, log } = this.#o;
    let marker: Marker;
    try {
      ({ marker } = await this.#o.guard.requireOwn());
      await this.#catalog.requireWritable();
    } catch (error) {
      this.#warn(error);
      throw error;
    }
    const command = { kind: "clusterSeal", markerTime: marker.time } as const;
    await replica.propose(command, clock.now() + SEAL_TIMEOUT_MS, { onlyInTerm: term });
    log.info({ generation: replica.machine.generation.number }, "all replicas are closing: sealed the data");
    this.uploadSeal();
  }

  /** Call this after the seal, until it returns true: then the sealed state is in the target, and verified. */
  uploadSeal(): boolean {
    if (!this.#ownsSeal) {
      this.#ownsSeal = true;
      this.#catalog.abort();
      void Promise.resolve(this.#running).then(() => {
        this.#dueAt = 0;
        this.#tick();
      });
    }
    return this.#verified?.isSealed === true;
  }

  get isUploadingSeal(): boolean {
    return this.#ownsSeal && this.hasTarget && this.#verified?.isSealed !== true;
  }

  #warn(cause: unknown): void {
    const error = messageOf(cause);
    if (error !== this.#logged) this.#o.log.warn({ error }, BACKUP_FAILED);
    this.#logged = error;
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #tick(): void {
    const { clock, replica } = this.#o;
    const { role, term } = replica.soft;
    // Before its first entry, a leader's last applied entry does not show that its log is the newest.
    const isResponsible = this.#ownsSeal || (role === "leader" && replica.machine.applied.term === term);
    if (!isResponsible) this.failures = 0;
    // The timer may fire a little early.
    if (!isResponsible || this.#running !== undefined || !replica.isRunning || clock.now() + 10 < this.#dueAt) return;
    this.#dueAt = clock.now() + this.intervalMs;
    const succeeded = (): void => {
      this.failures = 0;
      this.#logged = undefined;
    };
    const failed = (cause: unknown): void => {
      if (!replica.isRunning || StoreError.is(cause, "CANCELLED")) return;
      // After a seal, the process exits soon, so there is no time for a backoff.
      this.#dueAt = clock.now() + (this.#ownsSeal ? 0 : Math.min(this.intervalMs, TICK_MS * 2 ** this.failures));
      this.failures += 1;
      this.#warn(cause);
    };
    this.#running = this.#backUp()
      .then(succeeded, failed)
      .finally(() => {
        this.#running = undefined;
      });
  }

  async #backUp(): Promise<void> {
    const { clock, replica, guard, backup: options } = this.#o;
    const { marker, backups } = await guard.requireOwn();
    const now = clock.wallNow();
    if (backups.some((backup) => this.#isCurrent(backup))) {
      this.currentAt = now;
      return;
    }
    // A new leader continues the schedule of the old one.
    const [newest] = backups;
    const mayWait = this.failures === 0 && !replica.machine.generation.isSealed;
    if (mayWait && newest?.generation === marker.generation && newest.time > this.currentAt && newest.time <= now) {
      this.currentAt = newest.time;
      this.#dueAt = clock.now() + newest.time + this.intervalMs - now;
      return;
    }
    const backup = await this.#upload(marker);
    await this.#verify(backup);
    this.#verified = backup;
    this.currentAt = backup.time;
    for (const each of expired(backups, backup, options)) await this.#catalog.delete(each);
  }

  /** Whether no upload is needed. The leader that has uploaded the last seal has verified it, so a restart moves no data. */
  #isCurrent(backup: Position): boolean {
    const isVerified = this.#verified !== undefined && nameOf(backup) === nameOf(this.#verified);
    if (this.#o.replica.machine.generation.isSealed) return isVerified && backup.isSealed;
    return (isVerified || this.#isLastSeal(backup)) && this.#hasAllWrites(backup);
  }

  async #upload(marker: Marker): Promise<Position> {
    const { clock, replica } = this.#o;
    const time = Math.round(clock.wallNow());
    const state = await replica.snapshot();
    try {
      const head = await snapshotHeadOf(state, replica);
      const record = await state.read(GENERATION_KEY);
      const { isSealed, markerTime } = record === undefined ? FIRST_STATE_NUMBER : decodeGeneration(record);
      if (isSealedElsewhere(markerTime, marker)) throw targetNotUsed("the data was sealed with another one");
      const { generation } = marker;
      const backup = { generation, isSealed, term: head.term, index: head.index, revision: head.revision, time };
      const file = snapshotFile(head, state);
      // A target that hangs leaves the file open.
      await this.#catalog.upload(backup, this.#paced(file)).finally(() => file.return());
      return backup;
    } finally {
      await state.close();
    }
  }

  async #verify(backup: Position): Promise<void> {
    try {
      await inspectSnapshot(this.#paced(this.#catalog.read(backup)), this.#o.checksum);
    } catch (error) {
      // After any other error, the backup may be good.
      if (StoreError.is(error, "SNAPSHOT_CORRUPT")) await this.#catalog.delete(backup);
      throw error;
    }
  }

  async *#paced(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    const { clock, replica } = this.#o;
    let { index } = replica.machine.applied;
    let bytes = 0;
    for await (const chunk of chunks) {
      yield chunk;
      bytes += chunk.length;
      if (bytes < PACE_BYTES) continue;
      const before = index;
      index = replica.machine.applied.index;
      if (index > before) await sleep(clock, bytes / BUSY_BYTES_PER_MS);
      else await new Promise<void>((resolve) => clock.defer(resolve));
      bytes = 0;
    }
  }
}

/** Why a new, empty cluster must not begin with this target: its retention would thin out the real backups. */
export async function objectionToEmptyCluster(
  world: Pick<World, "clock" | "random">,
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
