/**
 * Deletes backups from the target. No other file does. `src/backup/retention.ts` decides which have expired
 * (docs/internals/design/backups.md#log-shipping).
 */
import { type Contents, uploadsOf } from "../../backup/catalog.ts";
import { without } from "../../backup/chain.ts";
import { type Backup, nameOf } from "../../backup/names.ts";
import {
  bySuccessor,
  expired,
  isOlder,
  lastOfEachGeneration,
  mayBeUndone,
  newestOwnSnapshot,
} from "../../backup/retention.ts";
import { fail } from "../../base/assert.ts";
import { messageOf, StoreError } from "../../base/errors.ts";
import type { BackupContext } from "./context.ts";
import type { Verification } from "./verification.ts";

/**
 * How many objects the leader deletes at once. Before each batch, it reads the marker to check that the target is still
 * its own.
 */
const DELETE_BATCH = 32;

export class Retention {
  readonly #context: BackupContext;
  readonly #verification: Verification;
  /** The names of the snapshots that this member has read back, and has found intact. */
  #intactSnapshots = new Set<string>();
  /**
   * The names of the snapshots that could not be read, and for which a warning was logged. Each check of the target
   * tries them again.
   */
  #unreadable = new Set<string>();
  /** The name of the last snapshot for which all older backups that have expired are deleted. */
  #doneBehind: string | undefined;

  constructor(context: BackupContext, verification: Verification) {
    this.#context = context;
    this.#verification = verification;
  }

  /**
   * Deletes the expired backups that are older than the newest snapshot in the target, without waiting for a new
   * snapshot. The options may have changed, or a stop may have interrupted `thinOut`. A full target takes no new
   * snapshot, so this is its only way to get room.
   */
  async catchUp(contents: Contents): Promise<void> {
    const { raftHost, backup } = this.#context;
    const objects = this.#verification.withoutCorrupt(uploadsOf(contents));
    const newest = newestOwnSnapshot(objects, raftHost.machine.generation.recoveryRevision);
    if (newest === undefined || nameOf(newest) === this.#doneBehind) return;
    if (expired(objects, newest, backup).length === 0) {
      this.#doneBehind = nameOf(newest);
      return;
    }
    if (!this.#intactSnapshots.has(nameOf(newest)) && !(await this.#verification.areIntact([newest]))) return;
    // The verified chain may begin at an older snapshot, if an earlier leader has uploaded `newest` and stopped before
    // it had read it back. Begin the chain at `newest` now.
    const [first] = this.#verification.chain;
    if (first !== undefined && isOlder(first, newest)) this.#verification.addSnapshot(newest);
    await this.thinOut(contents, newest);
  }

  /**
   * Deletes the expired backups that are older than `newest`, a snapshot that this member has just read back. A backup
   * is deleted only if the snapshot that replaces it is intact, because an earlier leader may have stopped before it
   * had read its own snapshot back.
   */
  async thinOut(contents: Contents, newest: Backup): Promise<void> {
    const uploads = uploadsOf(contents);
    const objects = this.#verification.withoutCorrupt(uploads);
    this.#intactSnapshots.add(nameOf(newest));
    const names = objects.map(nameOf);
    this.#intactSnapshots = new Set(names.filter((name) => this.#intactSnapshots.has(name)));
    this.#unreadable = new Set(names.filter((name) => this.#unreadable.has(name)));
    let isDone = true;
    for (const [successor, older] of bySuccessor(objects, await this.#expired(objects, newest))) {
      if (await this.#isIntact(successor)) await this.#deleteBehind(successor, older);
      else isDone = false;
    }
    const corrupt = without(uploads, this.#verification.withoutCorrupt(uploads));
    await this.#deleteBehind(
      newest,
      corrupt.filter((each) => isOlder(each, newest)),
    );
    if (isDone && this.#context.isResponsible()) this.#doneBehind = nameOf(newest);
  }

  /**
   * The backups that may be deleted. The last state before a `recover --to` is kept longer, so that an operator can
   * undo the command. Only the next generation's marker shows such a state, so this reads that marker before the state
   * would expire.
   */
  async #expired(objects: readonly Backup[], newest: Backup): Promise<readonly Backup[]> {
    const { guard, backup } = this.#context;
    const candidates = new Set(expired(objects, newest, backup));
    const undoStates: Backup[] = [];
    for (const state of lastOfEachGeneration(objects).filter((each) => candidates.has(each))) {
      if (mayBeUndone(await guard.catalog.markerOf(state.generation + 1), newest)) undoStates.push(state);
    }
    return expired(objects, newest, backup, undoStates);
  }

  /**
   * Deletes these objects in batches. Before each batch, it makes sure that no other leader or generation has taken
   * over, because the upload before may have taken minutes.
   */
  async delete(objects: readonly Backup[]): Promise<void> {
    const { guard, isResponsible } = this.#context;
    for (let at = 0; at < objects.length && isResponsible(); at += DELETE_BATCH) {
      await guard.requireOwn(false);
      if (!isResponsible()) return;
      await Promise.all(objects.slice(at, at + DELETE_BATCH).map((each) => guard.catalog.delete(each)));
    }
  }

  #deleteBehind(snapshot: Backup, objects: readonly Backup[]): Promise<void> {
    const chain = new Set(this.#verification.chain.map(nameOf));
    for (const object of objects) {
      if (!isOlder(object, snapshot)) fail("backup", `${nameOf(object)} is not older than ${nameOf(snapshot)}`);
      if (chain.has(nameOf(object))) fail("backup", `${nameOf(object)} has expired, but the newest chain needs it`);
    }
    return this.delete(objects);
  }

  /**
   * Whether the snapshot is intact. Returns false, and does not throw, if it cannot be read: a snapshot that the object
   * store has archived must not stop the deletion of all other backups.
   */
  async #isIntact(snapshot: Backup): Promise<boolean> {
    const backup = nameOf(snapshot);
    if (this.#intactSnapshots.has(backup)) return true;
    try {
      if (await this.#verification.areIntact([snapshot])) this.#intactSnapshots.add(backup);
    } catch (error) {
      if (StoreError.is(error, "CANCELLED")) throw error;
      if (!this.#unreadable.has(backup)) {
        this.#context.log.warn({ backup, error: messageOf(error) }, "cannot read a backup, so the ones before it stay");
      }
      this.#unreadable.add(backup);
    }
    return this.#intactSnapshots.has(backup);
  }
}
