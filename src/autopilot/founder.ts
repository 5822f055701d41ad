/**
 * Founds a generation: prepares its first member beside the old data, wins the generation, and commits the directory.
 * The slow work comes first, so that a founder rarely dies after it has won (docs/internals/decisions/0053).
 */
import { Catalog, type Contents } from "../backup/catalog.ts";
import { nameOf, type Position } from "../backup/names.ts";
import { unlessAborted } from "../base/abort.ts";
import { StoreError } from "../base/errors.ts";
import { type ClusterId, logIndex, term } from "../base/ids.ts";
import type { BackupTarget } from "../platform/backup-target.ts";
import { createFounder, type Predecessor } from "../replica/founding.ts";
import type { ReplicaWorld } from "../replica/options.ts";
import type { Replica } from "../replica/replica.ts";
import { snapshotHeadOf } from "../replica/snapshot-head.ts";
import { inspectSnapshot, snapshotFile } from "../storage/snapshot-file.ts";
import { abandonFounding, beginFounding, commitFounding, writeFounderId } from "./directory.ts";
import { type Founding, peerIdOf } from "./generations.ts";
import { Polled } from "./hooks.ts";
import type { ClusterIdentity } from "./report.ts";

export interface FounderOptions extends ReplicaWorld {
  readonly name: string;
  readonly peerUrl: string | undefined;
  readonly founderId: bigint;
  readonly target: BackupTarget | undefined;
  readonly onChange: () => void;
}

export class Founder {
  /** The last contents of the target. The argument says whether to list the backups too. */
  readonly target: Polled<boolean, Contents> | undefined;
  /** The names of the backups that have turned out to be corrupt. */
  readonly corrupt: Set<string> = new Set();
  /** Resolves when the founding in flight has ended, in any way. */
  busy: Promise<void> | undefined;
  readonly #o: FounderOptions;
  readonly #catalog: Catalog | undefined;
  /** Unset once the claim is sent: the winner of a generation must go on. */
  #preparing: AbortController | undefined;

  constructor(options: FounderOptions) {
    this.#o = options;
    const catalog = (this.#catalog = options.target && new Catalog(options, options.target));
    const poll = async (lists: boolean): Promise<Contents> =>
      lists ? catalog!.contents() : { marker: await catalog!.newestMarker(), backups: [] };
    this.target = catalog && new Polled(options, "reading the backup target", poll);
  }

  /** Reads the target now. Throws `UNAVAILABLE`. */
  async read(): Promise<Contents | undefined> {
    return this.#catalog?.contents();
  }

  withoutCorrupt(contents: Contents | undefined): Contents | undefined {
    return contents && { ...contents, backups: contents.backups.filter((each) => !this.corrupt.has(nameOf(each))) };
  }

  /** Reads the whole backup, and adds it to `corrupt` if it is. Throws `UNAVAILABLE` or `FORMAT_TOO_NEW`. */
  async verify(backup: Position): Promise<void> {
    await inspectSnapshot(this.#catalog!.read(backup), this.#o.checksum).catch((error: unknown) => {
      if (!this.#isCorrupt(backup, error)) throw error;
    });
  }

  #isCorrupt(backup: Position, error: unknown): boolean {
    if (!StoreError.is(error, "SNAPSHOT_CORRUPT")) return false;
    this.corrupt.add(nameOf(backup));
    this.#o.log.warn({ backup: nameOf(backup), error: error.message }, "a backup is corrupt");
    return true;
  }

  /** Gives the founding in flight up, unless it may have won. */
  cancel(reason: StoreError): void {
    this.#preparing?.abort(reason);
  }

  close(): void {
    this.#catalog?.abort();
    this.cancel(new StoreError("STOPPED"));
  }

  /**
   * Calls `onFounded` once the directory belongs to the new generation: `finishFounding` then moves its files into place.
   * `member` is the replica's own, if that is the source. Throws `BAD_CONFIG` if the target is unsafe, and
   * `CLUSTER_MISMATCH` if another founder has won.
   */
  found(founding: Founding, member: Replica | undefined, onFounded: (cluster: ClusterIdentity) => void): Promise<void> {
    const { disk, onChange } = this.#o;
    const work = this.#found(founding, member).then(onFounded, async (error: unknown) => {
      await abandonFounding(disk).catch(() => {});
      throw error;
    });
    const end = (): void => {
      this.busy = undefined;
      onChange();
    };
    this.busy = work.then(end, end);
    return work;
  }

  async #found({ id, generation, source, recovery }: Founding, member: Replica | undefined): Promise<ClusterIdentity> {
    const { disk, name, peerUrl, founderId } = this.#o;
    const { signal } = (this.#preparing = new AbortController());
    const peerId = peerIdOf(founderId, generation);
    const lockDelay = Math.ceil((recovery?.lockDelayMs ?? 0) / 1_000);
    const options = {
      name,
      peerUrl,
      peerId,
      id,
      generation,
      recovery: recovery && { revision: recovery.revision, lockDelay },
    };
    const world = { ...this.#o, disk: await beginFounding(disk) };
    const create = (from?: Predecessor): Promise<number> => createFounder(world, options, from);
    let recoveryRevision: number;
    if (source === undefined) recoveryRevision = await create();
    else if (source.replica === undefined) recoveryRevision = await this.#fromBackup(source.position, signal, create);
    else recoveryRevision = await fromMember(member!, signal, create);
    await writeFounderId(disk, founderId);
    signal.throwIfAborted();
    this.#preparing = undefined;
    const cluster = { id, peerId, generation, recoveryRevision };
    if ((await this.#claim(cluster, recovery?.revision ?? source?.position.revision ?? 1)) !== peerId) {
      const message = `quorate: another replica has founded generation ${generation}. If that one is lost too, try again`;
      throw new StoreError("CLUSTER_MISMATCH", { message });
    }
    await commitFounding(disk, cluster);
    return cluster;
  }

  async #fromBackup<T>(backup: Position, signal: AbortSignal, create: (from: Predecessor) => Promise<T>): Promise<T> {
    const base = { index: logIndex(backup.index), term: term(backup.term) };
    try {
      return await create({ base, file: until(signal, this.#catalog!.read(backup)), entries: [] });
    } catch (error) {
      this.#isCorrupt(backup, error);
      throw error;
    }
  }

  /** Returns the winner's `peerId`. Without a target, there is nothing to win. */
  async #claim({ id, peerId, generation }: ClusterIdentity, revision: number): Promise<ClusterId> {
    if (this.#catalog === undefined) return peerId;
    const time = Math.round(this.#o.clock.wallNow());
    return (await this.#catalog.claim({ id, peerId, generation, revision, time })).peerId;
  }
}

async function fromMember<T>(
  member: Replica,
  signal: AbortSignal,
  create: (from: Predecessor) => Promise<T>,
): Promise<T> {
  const state = await member.snapshot();
  try {
    const entries = member.entriesAfter(state.index);
    const head = await snapshotHeadOf(state, member);
    return await create({
      base: { index: head.index, term: head.term },
      file: until(signal, snapshotFile(head, state)),
      entries,
    });
  } finally {
    await state.close();
  }
}

/** Ends at once when the signal aborts, even if the source hangs. */
async function* until(
  signal: AbortSignal,
  chunks: AsyncGenerator<Uint8Array, void, undefined>,
): AsyncGenerator<Uint8Array> {
  try {
    for (;;) {
      const next = await unlessAborted(chunks.next(), signal, () => signal.reason);
      if (next.done === true) return;
      yield next.value;
    }
  } finally {
    chunks.return().catch(() => {});
  }
}
