/** What the autopilot keeps in a data directory (docs/internals/file-format.md). */
import { StoreError } from "../base/errors.ts";
import { clusterId, formatId, parseId } from "../base/ids.ts";
import type { Disk } from "../platform/disk.ts";
import { CLUSTER_MARKER, DIVERGED_MARKER } from "../replica/bootstrap.ts";
import { isDataName } from "../storage/data-dir.ts";
import { readTextFile, writeTextFile } from "../storage/text-file.ts";
import type { ClusterIdentity } from "./report.ts";

/** The data of the last member that was removed. */
const REMOVED = "removed";
/** The files move here first. While it exists, the data directory has no member. */
const REMOVING = "removing";
/** Files that belong to one member id. */
const MEMBER_FILES: ReadonlySet<string> = new Set(["peer-urls", "second-cluster", DIVERGED_MARKER]);

/** The cluster that this directory belongs to, even without a member. Throws `DATA_DIR_MISMATCH`. */
export async function readCluster(disk: Disk): Promise<ClusterIdentity | undefined> {
  const text = await readTextFile(disk, CLUSTER_MARKER);
  if (text === undefined) return undefined;
  const [id, peerId] = text.split("\n").map(parseId);
  if (id && peerId) return { id: clusterId(id), peerId: clusterId(peerId) };
  throw new StoreError("DATA_DIR_MISMATCH", {
    message: `quorate: the file "${CLUSTER_MARKER}" in the data directory is corrupt: use an empty directory`,
  });
}

export function writeCluster(disk: Disk, { id, peerId }: ClusterIdentity): Promise<void> {
  return writeTextFile(disk, CLUSTER_MARKER, `${formatId(id)}\n${formatId(peerId)}\n`);
}

/** Moves the data of a removed member aside. Only the data of the previous removed member is deleted. */
export async function retireData(disk: Disk, cluster: ClusterIdentity): Promise<void> {
  // An empty directory without the marker could bootstrap a second cluster.
  await writeCluster(disk, cluster);
  await disk.makeDirectory(REMOVING);
  await finishRetiring(disk);
}

/** Completes a `retireData` that a crash has interrupted, if there is one. */
export async function finishRetiring(disk: Disk): Promise<void> {
  const names = await disk.list("");
  if (!names.includes(REMOVING)) return;
  for (const name of names) {
    if (isDataName(name) || MEMBER_FILES.has(name)) await disk.rename(name, `${REMOVING}/${name}`);
  }
  await disk.remove(REMOVED);
  await disk.rename(REMOVING, REMOVED);
}

/** The disk for a member whose replica already holds the lock. */
export function withoutLock(disk: Disk): Disk {
  return {
    lock: async () => ({ close: async () => {} }),
    openDatabase: (path, options) => disk.openDatabase(path, options),
    openLog: (path) => disk.openLog(path),
    openFile: (path, options) => disk.openFile(path, options),
    exists: (path) => disk.exists(path),
    list: (path) => disk.list(path),
    makeDirectory: (path) => disk.makeDirectory(path),
    remove: (path) => disk.remove(path),
    rename: (from, to) => disk.rename(from, to),
  };
}
