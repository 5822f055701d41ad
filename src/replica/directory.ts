/** What the autopilot keeps in a data directory (docs/internals/file-format.md). */

import { type ClusterIdentity, isSameCluster } from "../autopilot/report.ts";
import { StoreError } from "../base/errors.ts";
import { type ClusterId, clusterId, formatId, parseId } from "../base/ids.ts";
import { type Disk, withoutLock } from "../platform/disk.ts";
import { CLUSTER_MARKER, DIVERGED_MARKER } from "../raft-host/bootstrap/initial-state.ts";
import { TERM_HISTORY } from "../server/backup/term-history-file.ts";
import { isDataName } from "../storage/data-dir.ts";
import { DescriptorRetry } from "../storage/descriptor-retry.ts";
import { readTextFile, writeTextFile } from "../storage/text-file.ts";

/** The data of the last member that was removed. */
const REMOVED = "removed";
/** The files move here first. While it exists, the data directory has no member. */
const REMOVING = "removing";
/** The same for a member that never got any data. Its files are deleted, so that they do not replace `REMOVED`. */
const DISCARDING = "discarding";
/** The first member of a generation is prepared here. A crash discards it. */
const FOUNDING = "founding";
/** The same directory, once the generation is won. A crash no longer undoes that. */
const FOUNDED = "founded";
/** The same, once the old data is out of the way. */
const INSTALLING = "installing";
/** The file with the last claims of a marker, one in each line, until the founder's member is in place. */
const CLAIM = "claim";
/** Files that belong to one member id. */
const MEMBER_FILES: ReadonlySet<string> = new Set(["peer-urls", "second-cluster", DIVERGED_MARKER, TERM_HISTORY]);

/** The cluster that this directory belongs to, even without a member. Throws `DATA_DIR_MISMATCH`. */
export async function readCluster(disk: Disk): Promise<ClusterIdentity | undefined> {
  const text = await readTextFile(disk, CLUSTER_MARKER);
  if (text === undefined) return undefined;
  const lines = text.trim().split("\n");
  const [id, peerId] = lines.map(parseId);
  const [generation = 1, recoveryRevision = 0] = lines.slice(2).map(Number);
  if (id && peerId && [generation, recoveryRevision].every(Number.isSafeInteger)) {
    return { id: clusterId(id), peerId: clusterId(peerId), generation, recoveryRevision };
  }
  throw new StoreError("DATA_DIR_MISMATCH", {
    message: `quorate: the file "${CLUSTER_MARKER}" in the data directory is corrupt: use an empty directory`,
  });
}

export function writeCluster(disk: Disk, { id, peerId, generation, recoveryRevision }: ClusterIdentity): Promise<void> {
  return writeTextFile(
    disk,
    CLUSTER_MARKER,
    `${formatId(id)}\n${formatId(peerId)}\n${generation}\n${recoveryRevision}\n`,
  );
}

/** The random peer ids of the directory's last claims. With them, a founder that restarts recognises its marker. */
export async function readClaims(disk: Disk): Promise<readonly ClusterId[]> {
  const ids = ((await readTextFile(disk, CLAIM)) ?? "").split("\n").map(parseId);
  return ids.flatMap((id) => (id ? [clusterId(id)] : []));
}

export function writeClaims(disk: Disk, claims: readonly ClusterId[]): Promise<void> {
  return writeTextFile(disk, CLAIM, `${claims.map(formatId).join("\n")}\n`);
}

export function removeClaim(disk: Disk): Promise<void> {
  return disk.remove(CLAIM);
}

/** For a restart in place: the next member has the data of the last one, but another id. */
export async function forgetMember(disk: Disk): Promise<void> {
  for (const name of await disk.list("")) if (MEMBER_FILES.has(name)) await disk.remove(name);
}

/** Returns an empty disk for the first member of a generation. */
export async function beginFounding(disk: Disk): Promise<Disk> {
  await abandonFounding(disk);
  await disk.makeDirectory(FOUNDING);
  return withoutLock(disk, FOUNDING);
}

export function abandonFounding(disk: Disk): Promise<void> {
  return disk.remove(FOUNDING);
}

/** The last write of the copy. `commitFounding` then needs no free space. */
export function prepareFounding(disk: Disk, cluster: ClusterIdentity): Promise<void> {
  return writeCluster(withoutLock(disk, FOUNDING), cluster);
}

export function commitFounding(disk: Disk): Promise<void> {
  return disk.rename(FOUNDING, FOUNDED);
}

/** Replaces the old member with the one of `commitFounding`, if there is one. Neither may be open. Safe to repeat. */
export async function finishFounding(disk: Disk): Promise<void> {
  const names = await disk.list("");
  if (names.includes(FOUNDING)) await abandonFounding(disk);
  if (names.includes(FOUNDED)) {
    if (names.some(isDataName)) await disk.makeDirectory(REMOVING);
    await finishRetiring(disk);
    await disk.rename(FOUNDED, INSTALLING);
  } else if (!names.includes(INSTALLING)) return;
  for (const name of await disk.list(INSTALLING)) await disk.rename(`${INSTALLING}/${name}`, name);
  await disk.remove(INSTALLING);
}

/**
 * Moves the data of a removed member aside. Only the data of the previous removed member is deleted. `dataOf` is the cluster
 * that the data belongs to, if that is known. It may be an earlier generation than `cluster`.
 */
export async function retireData(
  disk: Disk,
  cluster: ClusterIdentity,
  dataOf?: ClusterIdentity,
  retry: DescriptorRetry = new DescriptorRetry(),
): Promise<void> {
  await retry.run(async () => {
    // An empty directory without the marker could bootstrap a second cluster.
    await writeCluster(disk, cluster);
    await disk.makeDirectory(REMOVING);
    if (dataOf !== undefined) await writeCluster(withoutLock(disk, REMOVING), dataOf);
  });
  // A retry must not begin again: it would replace the data that is aside already.
  await retry.run(() => finishRetiring(disk));
}

/** Instead of `retireData`, for a learner that has got neither a snapshot nor an entry. */
export async function discardLearner(disk: Disk, cluster: ClusterIdentity): Promise<void> {
  await writeCluster(disk, cluster);
  await disk.makeDirectory(DISCARDING);
  await finishRetiring(disk);
}

/** Completes a `retireData` or `discardLearner` that a crash has interrupted, if there is one. */
export async function finishRetiring(disk: Disk): Promise<void> {
  const names = await disk.list("");
  const aside = [REMOVING, DISCARDING].find((name) => names.includes(name));
  if (aside === undefined) return;
  for (const name of names) {
    if (isDataName(name) || MEMBER_FILES.has(name)) await disk.rename(name, `${aside}/${name}`);
  }
  if (aside === DISCARDING) return disk.remove(DISCARDING);
  await disk.remove(REMOVED);
  await disk.rename(REMOVING, REMOVED);
}

/**
 * Makes room on a full disk: deletes the data of the last removed member, if this running cluster has all of it. The data of
 * another generation may have writes that a recovery has lost, so it is kept, like data of an unknown cluster.
 */
export async function deleteRemoved(
  disk: Disk,
  cluster: ClusterIdentity | undefined,
): Promise<"none" | "deleted" | "kept"> {
  const names = await disk.list(REMOVED);
  if (names.length === 0) return "none";
  const dataOf = await readCluster(withoutLock(disk, REMOVED)).catch(() => undefined);
  if (!isSameCluster(dataOf, cluster)) return "kept";
  // The marker goes last, so that the next call completes this one after a crash.
  for (const name of names) if (name !== CLUSTER_MARKER) await disk.remove(`${REMOVED}/${name}`);
  await disk.remove(REMOVED);
  return "deleted";
}
