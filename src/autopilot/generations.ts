/**
 * When a replica may found the next generation of its cluster, and from which state, as pure functions
 * (docs/internals/decisions/0053). They work on old news. So a founder must still win the generation's marker.
 */
import type { Contents } from "../backup/catalog.ts";
import { isSealedElsewhere, type Marker, nameOf, newestFirst, type Position } from "../backup/names.ts";
import { type ClusterId, clusterId } from "../base/ids.ts";
import { revisionAbove } from "../replica/restore.ts";
import type { ClusterIdentity } from "./report.ts";
import type { Recovery } from "./status.ts";

/** A copy of the data, on a replica's disk or in the target. */
export interface Source {
  readonly position: Position;
  /** Undefined for a backup. */
  readonly replica?: { readonly name: string; readonly instance: string; readonly peerUrl: string } | undefined;
}

/** The plan for a new generation. */
export interface Founding {
  readonly id: ClusterId;
  readonly generation: number;
  /** Undefined for an empty cluster. A replica is always the founder itself. */
  readonly source: Source | undefined;
  /** Set unless the source is known to have all writes. The generation begins at `revision`. */
  readonly recovery?: { readonly revision: number; readonly lockDelayMs: number } | undefined;
}

/** What a replica knows of its cluster's generations. */
export interface Knowledge {
  readonly cluster: ClusterIdentity | undefined;
  /** Its own data, once the cluster has stopped. */
  readonly own: Source | undefined;
  /** That of its own data. See `Generation.markerTime`. */
  readonly markerTime?: number | undefined;
  /** Random for each data directory. */
  readonly founderId: bigint;
  /** Without the backups that are known to be corrupt. Undefined without a target. */
  readonly contents: Contents | undefined;
}

/** A founder that restarts with its disk gets the same id again, and so recognises the marker that it has won. */
export function peerIdOf(founderId: bigint, generation: number): ClusterId {
  return clusterId(BigInt.asUintN(64, founderId + BigInt(generation)) || 1n);
}

/** Recoveries without a target may fork a cluster. A higher generation with lower revisions would repeat fencing tokens. */
export function supersedes(a: ClusterIdentity | undefined, b: ClusterIdentity | undefined): boolean {
  return a !== undefined && a.id === b?.id && a.generation > b.generation && a.recoveryRevision >= b.recoveryRevision;
}

/** Whether the target names a later generation. It may serve already, so this one must not. */
export function isSuperseded({ cluster, contents }: Pick<Knowledge, "cluster" | "contents">): boolean {
  const marker = contents?.marker;
  return marker !== undefined && marker.id === cluster?.id && marker.generation > cluster.generation;
}

/** A marker alone is not enough to give up the data: its founder may have died, and taken its own copy along. */
export function hasLaterBackup(known: Pick<Knowledge, "cluster" | "contents">): boolean {
  return isSuperseded(known) && known.contents!.backups.some((each) => each.generation > known.cluster!.generation);
}

/** The generation that this replica may found without an operator: one whose predecessor is sealed. */
export function successorOf({ cluster, own, markerTime = 0, founderId, contents }: Knowledge): Founding | undefined {
  const marker = contents?.marker;
  const id = cluster?.id ?? marker?.id;
  if (contents === undefined || id === undefined || (marker !== undefined && marker.id !== id)) return undefined;
  const newest = Math.max(cluster?.generation ?? 0, marker?.generation ?? 0);
  // An old copy of a founder's disk has its id too. A backup shows that the generation has begun since.
  const hasBegun = newest === cluster?.generation || contents.backups.some((each) => each.generation >= newest);
  const isResumed = isOwnClaim(marker, founderId) && !hasBegun;
  const generation = isResumed ? newest : newest + 1;
  if (generation === 1) return contents.backups.length > 0 ? undefined : { id, generation, source: undefined };
  if (!isResumed && newest === cluster?.generation && isSealedElsewhere(markerTime, marker)) return undefined;
  const source = [...(own === undefined ? [] : [own]), ...contents.backups.map((position) => ({ position }))].find(
    ({ position }) => position.isSealed && position.generation === generation - 1,
  );
  return source && { id, generation, source };
}

function isOwnClaim(marker: Marker | undefined, founderId: bigint): boolean {
  return marker !== undefined && marker.peerId === peerIdOf(founderId, marker.generation);
}

/** Everything from which a recovery chooses. */
export interface Remains extends Pick<Knowledge, "contents"> {
  readonly id: ClusterId;
  /** The replicas that still have data. */
  readonly survivors: readonly Source[];
  /** The newest generation and the highest revision that anybody has heard of, besides those of the copies. */
  readonly generation: number;
  readonly revision: number;
}

/** The plan of `recover`. All replicas that see the same survivors choose the same one. */
export function recoveryOf(remains: Remains, wallNow: number, lockDelayMs: number): Founding {
  const { id, survivors, contents } = remains;
  const ordered = survivors.toSorted((a, b) => (a.replica!.instance < b.replica!.instance ? -1 : 1));
  const all = [...ordered, ...(contents?.backups ?? []).map((position) => ({ position }))];
  const [source] = all.toSorted((a, b) => newestFirst(a.position, b.position));
  const known = [remains, ...all.map(({ position }) => position), ...(contents?.marker ? [contents.marker] : [])];
  const highest = (field: "generation" | "revision"): number => Math.max(...known.map((each) => each[field]));
  const recovery = { revision: revisionAbove(highest("revision"), wallNow), lockDelayMs };
  return { id, generation: highest("generation") + 1, source, recovery };
}

/** The plan, for the operator. */
export function describe({ generation, source, recovery }: Founding): Omit<Recovery, "corrupt"> {
  const result = { generation, revision: recovery!.revision };
  if (source === undefined) return { ...result, source: undefined, mayLose: "everything: no copy of the data is left" };
  const { replica, position } = source;
  const time = position.time === 0 ? undefined : position.time;
  const losses = [];
  if (!position.isSealed)
    losses.push(replica ? `writes that had not reached ${replica.name}` : "all writes after the backup");
  if (position.generation < generation - 1) losses.push(`all writes after generation ${position.generation}`);
  return {
    ...result,
    source: {
      ...{ kind: replica ? "replica" : "backup", name: replica?.name ?? nameOf(position) },
      ...{ generation: position.generation, revision: position.revision, time },
    },
    mayLose: losses.join(", and ") || undefined,
  };
}
