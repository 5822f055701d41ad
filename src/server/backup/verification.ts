/**
 * Tracks which objects in the backup target are known to be intact. It only reads the target
 * (docs/internals/design/backups.md#log-shipping).
 */
import { type Contents, ignoreCorruption, uploadsOf } from "../../backup/catalog.ts";
import { chainAt, chainTo, logBytesOf, restorable, without } from "../../backup/chain.ts";
import type { LogObject } from "../../backup/log-object.ts";
import { type Backup, nameOf } from "../../backup/names.ts";
import { isOlder } from "../../backup/retention.ts";
import { fail } from "../../base/assert.ts";
import { serverVersionOf } from "../../storage/snapshot-file.ts";
import { type BackupContext, paced } from "./context.ts";

/**
 * A scrub reads the whole chain of backups again, to find corruption. Scrubs are spaced so that they read this many
 * bytes for each check of the target, on average.
 */
const SCRUB_BYTES = 1 << 20;
const SCRUB_OBJECTS = 32;

export class Verification {
  /**
   * The objects that this leader or an earlier one has read back. A log object may be listed before the snapshot that
   * it needs is verified.
   */
  objects: readonly Backup[] = [];
  /**
   * The newest chain of verified backups, oldest first: one snapshot, and the log objects after it. Empty if there is
   * none.
   */
  chain: readonly Backup[] = [];
  readonly #context: BackupContext;
  /**
   * Decides when the next scrub is due. `changedAt` is the index of the last write at the last check, and `checks`
   * counts the checks that have found new writes since the last scrub.
   */
  #scrub: { readonly changedAt: number; readonly checks: number } | undefined;
  /** The name of the chain's snapshot, and the version of quorate that has written it. */
  #writer: { readonly name: string; readonly version: string | undefined } | undefined;

  constructor(context: BackupContext) {
    this.#context = context;
  }

  /** Whether the verified chain has all writes up to the log index `changedAt` of the member's generation. */
  hasWritesUpTo(changedAt: number): boolean {
    const { generation } = this.#context.raftHost.machine;
    const last = this.chain.at(-1);
    if (last?.generation === generation.number) return last.index >= changedAt;
    return last?.generation === generation.number - 1 && last.isSealed && changedAt === 0;
  }

  /** Records that a log object has been read back. It replaces the objects that were merged into it. */
  addLog(object: Backup, merged: readonly Backup[]): void {
    for (const { generation, index, log } of merged) {
      const isCovered = generation === object.generation && index <= object.index && log!.after >= object.log!.after;
      if (!isCovered) fail("backup", `${nameOf(object)} lacks entries of an object that it replaces`);
    }
    this.#set([...without(this.objects, merged), object]);
  }

  /**
   * Records that a snapshot has been read back. It begins a new chain. `version` is the version of quorate that has
   * written it, if that is known.
   */
  addSnapshot(snapshot: Backup, version?: string): void {
    if (version !== undefined) this.#writer = { name: nameOf(snapshot), version };
    this.#set([snapshot, ...this.objects.filter((each) => isOlder(snapshot, each))]);
    this.#scrub = { changedAt: this.#context.raftHost.machine.changedAt, checks: 0 };
  }

  /**
   * What each log object tells the next leader about the chain: which snapshot was verified, and which version of
   * quorate has written it.
   */
  get attestation(): Pick<LogObject, "verifiedFrom" | "snapshotVersion"> {
    const verifiedFrom = nameOf(this.chain[0]!);
    const version = this.#writer?.name === verifiedFrom ? this.#writer.version : undefined;
    return { verifiedFrom, snapshotVersion: version ?? "" };
  }

  /**
   * The version of quorate that has written the snapshot. Reads the snapshot's header only if no earlier leader has
   * passed the version on.
   */
  async versionOf(snapshot: Backup): Promise<string | undefined> {
    const name = nameOf(snapshot);
    if (this.#writer?.name !== name) {
      this.#writer = { name, version: await serverVersionOf(this.#context.guard.catalog.read(snapshot)) };
    }
    return this.#writer.version;
  }

  forget(missing: readonly Backup[]): void {
    this.#set(without(this.objects, missing));
  }

  /**
   * Finds the chain that an earlier leader has left, and that ends with the newest backup. That leader has read back
   * all of it, except perhaps the last object, which this method reads. Undefined if there is no such chain, or if it ends
   * with another `stateHash`: a copy of the cluster may have had a leader of the same term.
   */
  async inheritedChain(contents: Contents, stateHash: string | undefined): Promise<readonly Backup[] | undefined> {
    const { catalog } = this.#context.guard;
    const last = contents.backups[0]!;
    let first: string | undefined;
    if (last.log !== undefined) {
      const object = await catalog.readLog(last).catch(ignoreCorruption);
      const theirs = object?.entries.at(-1)?.stateHash;
      if (stateHash !== undefined && theirs !== undefined && theirs !== stateHash) return undefined;
      first = object?.verifiedFrom;
      if (object !== undefined && object.snapshotVersion !== "") {
        this.#writer = { name: object.verifiedFrom, version: object.snapshotVersion };
      }
    } else if (await this.areIntact([last])) first = nameOf(last);
    const objects = this.withoutCorrupt(uploadsOf(contents));
    const chain = chainTo(
      objects.filter((each) => each.log !== undefined || nameOf(each) === first),
      last,
    );
    return chain?.at(-1) === last ? chain : undefined;
  }

  /** Makes a result of `inheritedChain` the verified chain, and forgets all other objects. */
  adopt(chain: readonly Backup[]): void {
    this.#set(chain);
    if (this.chain.length !== chain.length) fail("backup", `the chain to ${nameOf(chain.at(-1)!)} has a gap`);
  }

  /**
   * Reads the whole chain again if that is due, because a listing does not show a corrupt object. An idle cluster reads
   * nothing. After the seal, only a small chain is read.
   */
  async scrubIfDue(isAfterSeal: boolean): Promise<void> {
    const { raftHost, ownsSeal } = this.#context;
    const { changedAt } = raftHost.machine;
    const chain = this.chain;
    const hasChanged = this.#scrub !== undefined && this.#scrub.changedAt !== changedAt;
    const checks = (this.#scrub?.checks ?? 0) + Number(hasChanged);
    this.#scrub = { changedAt, checks };
    const cost = Math.max((raftHost.usedBytes + logBytesOf(chain)) / SCRUB_BYTES, chain.length / SCRUB_OBJECTS);
    if (isAfterSeal ? cost > 1 : checks < cost || ownsSeal()) return;
    try {
      if (await this.areIntact(chain)) this.#scrub = { changedAt, checks: 0 };
    } catch (error) {
      // Ignore the error if an object has left the chain meanwhile: a merge may have deleted it during the read.
      if (without(chain, this.objects).length === 0) throw error;
    }
    this.#set(this.withoutCorrupt(this.objects));
  }

  /** Reads the objects, and returns whether none is corrupt. If this throws, they may still be intact. */
  areIntact(objects: readonly Backup[]): Promise<boolean> {
    return this.#context.guard.catalog.areIntact(objects, (chunks) => paced(this.#context, chunks));
  }

  withoutCorrupt(objects: readonly Backup[]): readonly Backup[] {
    return objects.filter((each) => !this.#context.guard.catalog.corrupt.has(nameOf(each)));
  }

  #set(objects: readonly Backup[]): void {
    this.objects = objects;
    this.chain = chainAt(restorable(objects), 0);
  }
}
