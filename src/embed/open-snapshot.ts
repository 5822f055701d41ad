/** Opens a snapshot file, or the state that a backup target has for some moment, for `snapshot status` and `snapshot restore`. */

import { Catalog, type Contents, contentsOf, newestUpload, uploadsOf } from "../backup/catalog.ts";
import { twoHistories } from "../backup/chain.ts";
import { type Moment, whyNotFound } from "../backup/moment.ts";
import { type Backup, LOST, nameOf, newestFirst, positionOf } from "../backup/names.ts";
import { badConfig, bareMessageOf, StoreError } from "../base/errors.ts";
import { printable } from "../base/printable.ts";
import { isBackupUrl, openBackupUrl } from "../platform/node/backup-url.ts";
import { nodeChecksum } from "../platform/node/checksum.ts";
import { refusingEtcdSnapshot } from "../platform/node/etcd-files.ts";
import { readFileChunks, temporaryDirectory } from "../platform/node/files.ts";
import { nodeWorld } from "../platform/node/world.ts";
import { replay } from "../raft-host/data-dir/replay.ts";
import { snapshotHeadOf } from "../raft-host/snapshot/head.ts";
import { inspectSnapshot, type SnapshotSummary, snapshotFile } from "../storage/snapshot-file.ts";

export async function catalogAt(url: string): Promise<Catalog> {
  return new Catalog(nodeWorld({ dir: "." }), await openBackupUrl(url));
}

const BACKUP_NAME = /\/((?:backups|lost)\/[^/?]+\.(?:snap|log))(?=\?|$)/;

/** The bytes of a snapshot file, which can be read several times. */
export interface OpenSnapshot {
  readonly read: () => AsyncIterable<Uint8Array>;
  /** The highest revision that its backup target knows. 0 for a file. */
  readonly knownRevision: number;
  /** When its state was current, as Unix time in milliseconds. Undefined for a file, and if that is unknown. */
  readonly time: number | undefined;
  /** The moment is after the newest backup. */
  readonly mayLackWrites?: boolean;
  /** The names of the corrupt objects that it has gone around. */
  readonly corrupt: readonly string[];
  readonly close: () => Promise<void>;
}

/**
 * Takes a file or a URL, as `snapshotStatus` does. A chain of backups is replayed in a temporary directory. If an object is
 * corrupt, it tries another chain to the same state. Throws the errors of `snapshotStatus`.
 */
export async function openSnapshot(file: string, to?: Moment): Promise<OpenSnapshot> {
  const name = BACKUP_NAME.exec(file)?.[1];
  if (to !== undefined && (!isBackupUrl(file) || name !== undefined)) {
    throw badConfig("to go back to a moment, give the URL of a backup target");
  }
  if (!isBackupUrl(file)) {
    return {
      read: () => refusingEtcdSnapshot(readFileChunks(file)),
      close: closeNothing,
      knownRevision: 0,
      time: undefined,
      corrupt: [],
    };
  }
  const catalog = await catalogAt(file.replace(BACKUP_NAME, ""));
  const contents = await catalog.contents();
  catalog.requireKnownFormat();
  const knownRevision = uploadsOf(contents).reduce(
    (highest, { revision }) => Math.max(highest, revision),
    contents.marker?.revision ?? 0,
  );
  if (name === undefined && newestUpload(contents) === undefined) throw badConfig(`there is no backup at ${file}`);
  if (name?.startsWith(LOST))
    return { read: () => catalog.read(name), close: closeNothing, knownRevision, time: undefined, corrupt: [] };
  const named = name === undefined ? undefined : positionOf(name);
  if (name !== undefined && named === undefined) throw badConfig(`${file} is not the URL of an automatic backup`);

  const open = async (): Promise<OpenSnapshot> => {
    const past = to && (await stateAt(catalog, to));
    const backup = named ?? past ?? newestIn(contentsOf(contents.marker, uploadsOf(contents), catalog.corrupt));
    if (named === undefined && past === undefined) await requireOneHistory(catalog, backup);
    const content = await openState(catalog, backup);
    const time = backup.time === 0 ? undefined : backup.time;
    const mayLackWrites = past?.mayLackWrites === true;
    return { ...content, knownRevision, time, mayLackWrites, corrupt: [...catalog.corrupt] };
  };
  return despiteCorruption(catalog, open);
}

async function requireOneHistory(catalog: Catalog, newest: Backup): Promise<void> {
  const { other } = await catalog.historyOf(newest);
  if (other === undefined) return;
  throw badConfig(`${twoHistories(newest, other)}. To choose one, add the name of its object to the URL`);
}

async function closeNothing(): Promise<void> {}

/** Calls `open` again while each call finds another corrupt object. The error then names these objects, and the first cause. */
async function despiteCorruption<T>(catalog: Catalog, open: () => Promise<T>): Promise<T> {
  let first: StoreError | undefined;
  for (;;) {
    const known = catalog.corrupt.size;
    try {
      return await open();
    } catch (error) {
      if (!StoreError.is(error, "SNAPSHOT_CORRUPT")) throw error;
      if (catalog.corrupt.size > known) {
        first ??= error;
        continue;
      }
      if (first === undefined) throw error;
      const last = error.message === first.message ? "" : `. Then: ${bareMessageOf(error)}`;
      const message = `${first.message}. Corrupt: ${[...catalog.corrupt].join(", ")}${last}`;
      throw new StoreError("SNAPSHOT_CORRUPT", { message, cause: first });
    }
  }
}

/** Reads all objects that this state needs, and adds a corrupt one to `catalog.corrupt`. */
async function openState(catalog: Catalog, backup: Backup): Promise<Pick<OpenSnapshot, "read" | "close">> {
  if (backup.log === undefined && backup.within === undefined) {
    if (!catalog.corrupt.has(nameOf(backup)) && (await catalog.areIntact([backup]))) {
      return { read: () => catalog.read(backup), close: closeNothing };
    }
    throw new StoreError("SNAPSHOT_CORRUPT", { message: "quorate: the snapshot cannot be used" });
  }
  const { dir, remove } = await temporaryDirectory("quorate-replay-");
  let close = remove;
  try {
    const { state, head } = await catalog.readChain(backup, (chain) => replay(nodeWorld({ dir }), chain));
    const replayed = state.snapshot();
    close = () =>
      replayed
        .close()
        .finally(() => state.close())
        .finally(remove);
    const own = await snapshotHeadOf(replayed, { id: head.memberId, peerClusterId: head.peerClusterId });
    return { read: () => snapshotFile(own, replayed), close };
  } catch (error) {
    await close();
    throw error;
  }
}

/** The newest state. An older one never stands in for it silently. */
function newestIn(contents: Contents): Backup {
  const [newest] = contents.backups;
  const isBetter = (each: Backup): boolean =>
    newest === undefined || (newestFirst(each, newest) < 0 && each.revision > newest.revision);
  const lost = contents.unusable?.find(isBetter);
  if (lost === undefined) return newest!;
  const advice =
    newest === undefined ? "" : `. The state before it has revision ${newest.revision}: choose that with --to`;
  const message = `quorate: no intact chain of backups reaches ${nameOf(lost)}${advice}`;
  throw new StoreError("SNAPSHOT_CORRUPT", { message });
}

/** The state at the moment, by the rules of `recover --to`. */
async function stateAt(catalog: Catalog, to: Moment): Promise<Backup & Pick<OpenSnapshot, "mayLackWrites">> {
  if ("time" in to && to.time > nodeWorld({ dir: "." }).clock.wallNow())
    throw badConfig("that moment is in the future");
  const lookup = await catalog.lookUp(to);
  if (lookup.kind === "gap" || lookup.kind === "contradiction")
    throw badConfig(whyNotFound(lookup, to, [...catalog.corrupt]));
  return { ...lookup.state, mayLackWrites: lookup.kind === "newest" };
}

export async function statusOf({ read }: OpenSnapshot): Promise<SnapshotSummary> {
  return printable(await inspectSnapshot(read(), nodeChecksum));
}
