/**
 * When a replica may found the next generation of its cluster, and from which state, as pure functions
 * (docs/internals/design/backups.md). Their input may be stale. So a founder must still win the generation's
 * marker in the backup target.
 */

import type { ClusterIdentity } from "../../autopilot/report.ts";
import { type Contents, newestUpload, uploadsOf } from "../../backup/catalog.ts";

import { isSealedElsewhere, type Marker, nameOf, newestFirst, type Position } from "../../backup/names.ts";
import { hasOtherToken, newestGeneration, type Ownership, ownershipOf } from "../../backup/ownership.ts";
import type { ClusterId } from "../../base/ids.ts";
import { revisionAbove } from "../../raft-host/data-dir/restore.ts";
import type { Recovery } from "../status.ts";

/** A copy of the data from which a generation can be founded. It is on a replica's disk, or in the backup target. */
export interface Source {
  readonly position: Position;
  /** The replica that has the copy. Undefined if the copy is a backup. */
  readonly replica?: { readonly name: string; readonly instance: string; readonly peerUrl: string } | undefined;
  /**
   * Set if the rollback check has stopped the replica, because the backups have writes that its disk has lost. See
   * `Generation.rolledBackTo`.
   */
  readonly rolledBackTo?: number | undefined;
}

/** The plan for a new generation. */
export type Founding = Bootstrap | Restart | QuorumRecovery | GoingBack;

interface NextGeneration {
  readonly id: ClusterId;
  readonly generation: number;
  /**
   * The data with which the generation begins. Undefined for an empty cluster. If the data is on a replica, that
   * replica is the founder.
   */
  readonly source: Source | undefined;
}

/** The plan for the first generation of a new, empty cluster. */
interface Bootstrap extends NextGeneration {
  readonly kind: "bootstrap";
  readonly source: undefined;
  /**
   * Set if this replica has already won the marker, and has then restarted or missed the response. It is the peer id in
   * that marker.
   */
  readonly won?: ClusterId | undefined;
}

/** The plan for a generation that goes on after a clean stop. It begins with the sealed state, which has all writes. */
interface Restart extends NextGeneration, Pick<Bootstrap, "won"> {
  readonly kind: "restart";
  /**
   * Invariant: the source is the sealed state of the previous generation. Any other state may lack writes, so only an
   * operator may choose it.
   */
  readonly source: Source;
}

/**
 * The plan for a generation that `recover` begins. Its source may lack acknowledged writes.
 *
 * Invariant: unless `chosen` or `rollback` is set, no survivor and no usable backup is newer than the source.
 */
export interface RecoveryPlan extends NextGeneration {
  /**
   * The generation begins at `revision`, and its term is at least as high.
   *
   * Invariant: no revision, fencing token or term falls. `revision` is above all known ones. It is above those of lost
   * writes only if the wall clocks are about right: see `revisionAbove`.
   */
  readonly recovery: { readonly revision: number; readonly lockDelayMs: number | undefined };
  /**
   * The newest upload, if it is newer than the source but cannot be restored, because an earlier object is missing or
   * corrupt.
   */
  readonly unreachable: Position | undefined;
  /** Set if the operator has chosen the source, with `recover --to`. */
  readonly chosen: ChosenBackup | undefined;
  /**
   * Set if the replicas' disks were restored from old copies, so that the backups have writes that the disks have lost.
   */
  readonly rollback: Rollback | undefined;
}

/**
 * Describes disks that were restored from old copies. Their revisions after `from`, and up to `to`, are a history of
 * their own, which the backups do not have.
 */
interface Rollback {
  readonly generation: number;
  readonly from: number;
  readonly to: number;
}

/** The plan for a recovery that replaces a cluster without a leader. */
interface QuorumRecovery extends RecoveryPlan {
  readonly kind: "recovery";
  /**
   * When `recover` concluded that the cluster is down, by the monotonic clock, and what the backup target held then.
   * Undefined without a target.
   */
  readonly down: { readonly at: number; readonly contents: Contents } | undefined;
}

/**
 * The plan of `recover --to` in a running cluster. The founder is that cluster's leader. It seals the cluster, and
 * uploads the seal, before it creates the next marker.
 */
interface GoingBack extends RecoveryPlan {
  readonly kind: "going back";
}

export function isRecovery(founding: Founding): founding is QuorumRecovery | GoingBack {
  return founding.kind === "recovery" || founding.kind === "going back";
}

/** The revision at which the generation begins. */
export function firstRevisionOf(founding: Founding): number {
  return isRecovery(founding) ? founding.recovery.revision : (founding.source?.position.revision ?? 1);
}

/** See `Marker.kept`. What `recover --to` undoes stays in the backups, so it is not lost. */
export function keptBy(founding: Founding): Marker["kept"] {
  if (founding.kind !== "recovery") return undefined;
  const kept = founding.chosen === undefined ? founding.source?.position : founding.down?.contents.backups[0];
  const { generation = 0, term = 0, index = 0, revision = 1 } = kept ?? {};
  return { generation, term, index, revision };
}

/** What a replica knows of its cluster's generations. */
export interface Knowledge {
  readonly cluster: ClusterIdentity | undefined;
  readonly clusterToken: string;
  /** The replica's own data, if that data is sealed. */
  readonly own?: Source | undefined;
  /** The time of the marker that the leader saw when it sealed the replica's own data. See `Generation.markerTime`. */
  readonly markerTime?: number | undefined;
  /** Whether the cluster has used this backup target before. */
  readonly hasUsedTarget: boolean;
  /**
   * The random `peerId`s with which this directory has last tried to create a marker. With them, a founder that
   * restarts recognises the marker that it has won.
   */
  readonly claims?: readonly ClusterId[] | undefined;
  /** What the backup target holds, without the backups that are known to be corrupt. Undefined without a target. */
  readonly contents: Contents | undefined;
}

/**
 * Whether `a` is a later generation of the same cluster as `b`, so that `b` must stop. It must not have been recovered
 * at a lower revision. Recoveries without a backup target may fork a cluster, and a higher generation with lower
 * revisions would repeat fencing tokens.
 */
export function supersedes(a: ClusterIdentity | undefined, b: ClusterIdentity | undefined): boolean {
  return a !== undefined && a.id === b?.id && a.generation > b.generation && a.recoveryRevision >= b.recoveryRevision;
}

function ownershipIn({ cluster, clusterToken, hasUsedTarget, contents }: Knowledge): Ownership["kind"] | undefined {
  return cluster && contents && ownershipOf({ ...cluster, clusterToken, hasUsedTarget }, contents).kind;
}

/**
 * Whether the backup target names a later generation, or another founder of the replica's generation. That other
 * cluster may serve, so the replica's must not.
 */
export function isSuperseded(known: Knowledge): boolean {
  return ownershipIn(known) === "superseded";
}

/**
 * Whether the target has a backup of a later generation of this cluster, so that a member may give up its data. A
 * marker alone is not enough: its founder may have died with the only copy. A backup alone is not enough either,
 * because only a marker says which cluster it belongs to.
 */
export function hasLaterBackup({ cluster, contents }: Knowledge): boolean {
  if (cluster === undefined || contents?.marker?.id !== cluster.id) return false;
  return contents.backups.some((each) => each.generation > cluster.generation);
}

/**
 * The plan for the generation that this replica may found without an operator: one that follows a sealed generation, or
 * whose marker this replica has already won. Undefined if there is none.
 */
export function successorOf(known: Knowledge): Bootstrap | Restart | undefined {
  const { cluster, clusterToken, markerTime = 0, claims = [], contents } = known;
  if (contents === undefined || hasOtherToken(clusterToken, contents) || ownershipIn(known) === "foreign")
    return undefined;
  const { marker } = contents;
  const id = cluster?.id ?? marker?.id;
  if (id === undefined || hasLostMarkers(contents)) return undefined;
  const newest = Math.max(cluster?.generation ?? 0, newestGeneration(contents));
  const hasBegun = newest === cluster?.generation || uploadsOf(contents).some((each) => each.generation === newest);
  if (marker !== undefined && claims.includes(marker.peerId) && !hasBegun) return resumed(marker, known);

  if (newest === cluster?.generation && isSealedElsewhere(markerTime, marker)) return undefined;
  // A superseded replica must not use its own sealed data. Another founder has the marker, and this seal does not end
  // that founder's generation.
  const source = sealOf(newest, isSuperseded(known) ? undefined : known.own, contents);
  // Use a sealed backup only if the target has the marker of its generation. Nothing else shows which cluster the
  // backup belongs to.
  if (source === undefined || (source.replica === undefined && marker?.generation !== newest)) return undefined;
  return { kind: "restart", id, generation: newest + 1, source };
}

/**
 * The plan to go on with a marker that this replica has won before it restarted, or whose response it missed. Undefined
 * if only `recover` can go on.
 */
function resumed(
  { id, generation, peerId: won, revision }: Marker,
  { own, contents }: Knowledge,
): Bootstrap | Restart | undefined {
  if (generation === 1) return { kind: "bootstrap", id, generation, source: undefined, won };
  const source = sealOf(generation - 1, own, contents!);
  // A marker with a higher revision than the seal was created by a recovery. To go on from the seal instead would
  // repeat fencing tokens.
  if (source === undefined || revision > source.position.revision) return undefined;
  return { kind: "restart", id, generation, source, won };
}

/** The sealed state of this generation: on the replica's own disk, or else in the target. */
function sealOf(generation: number, own: Source | undefined, { backups }: Contents): Source | undefined {
  if (own?.position.generation === generation) return own;
  const position = backups.find((each) => each.isSealed && each.generation === generation);
  return position && { position };
}

/**
 * Whether the backup target has uploads, but no marker. An expiry rule of the bucket can cause that. A later generation
 * that has no backup yet may then serve without being visible in the target.
 */
export function hasLostMarkers(contents: Contents): boolean {
  return contents.marker === undefined && newestUpload(contents) !== undefined;
}

/** A process's attempt to create the marker of a generation. The random `peerId` in the marker shows who has won. */
export interface Claim {
  readonly generation: number;
  readonly peerId: ClusterId;
}

/**
 * The peer id that a founder writes into its marker. A retry keeps the `last` claim of this process. A claim of an
 * earlier process is used again only if it has won, because a copy of the directory may have the same claim.
 */
export function peerIdOf(founding: Founding, last: Claim | undefined, draw: () => ClusterId): ClusterId {
  if (!isRecovery(founding) && founding.won !== undefined) return founding.won;
  return last?.generation === founding.generation ? last.peerId : draw();
}

/**
 * How many claims a directory remembers. A request to create a marker outlives its process by seconds at most, and so
 * by only a few restarts.
 */
const CLAIMS_MAX = 16;

/**
 * The claims to store before the founder sends a marker with `peerId`. The earlier claims stay, because their requests
 * may still arrive and win.
 */
export function withClaim(claims: readonly ClusterId[], peerId: ClusterId): readonly ClusterId[] {
  return [...claims.filter((each) => each !== peerId), peerId].slice(-CLAIMS_MAX);
}

/** The copies of the data from which a recovery chooses: the surviving replicas, and the backups. */
export interface RecoverySources extends Pick<Knowledge, "contents"> {
  readonly id: ClusterId;
  /** The replicas that still have data. */
  readonly survivors: readonly Source[];
  /**
   * The newest generation and the highest revision that any replica has heard of. The survivors and backups may show
   * higher ones.
   */
  readonly generation: number;
  readonly revision: number;
}

/** The backup that the operator has chosen with `recover --to`. */
export interface ChosenBackup {
  readonly position: Position;
  /**
   * The chosen moment is after the newest backup, and no leader could upload the rest. So writes from before the moment
   * may be missing.
   */
  readonly mayLackWrites: boolean;
  /** Set if the backup target has a second history, which this recovery discards. See `History.other`. */
  readonly other?: Position | undefined;
  /** The earlier runs of `recover --to` that have gone back to the same revision, newest first. */
  readonly earlierRuns: readonly EarlierRun[];
}

export interface EarlierRun {
  /** The revision at which the generation of that run has begun. */
  readonly revision: number;
  /** The revision of the newest backup from before that run. Going back to it undoes the run. */
  readonly undoRevision: number;
}

/**
 * The plan of `recover`: which copy of the data it uses, and at which revision the new generation begins. All replicas
 * that see the same survivors choose the same copy.
 */
export function recoveryOf(
  sources: RecoverySources,
  wallNow: number,
  lockDelayMs: number | undefined,
  chosen?: ChosenBackup,
): RecoveryPlan {
  const { id, survivors, contents } = sources;
  const ordered = survivors.toSorted((a, b) => (a.replica!.instance < b.replica!.instance ? -1 : 1));
  const all = [...ordered, ...(contents?.backups ?? []).map((position) => ({ position }))];
  const rollback = rollbackOf(survivors);
  // Replicas with restored disks look newer than they are, because elections have raised their term. So prefer the
  // backups, unless no usable backup reaches even the revision to which the disks were restored.
  const [backup] = contents?.backups ?? [];
  // Disks that have elected nobody look as old as they are. A standby that has kept its disk may then be the newest.
  const looksNewer = ({ position, rolledBackTo }: Source): boolean =>
    rolledBackTo !== undefined && newestFirst(position, backup!) <= 0;
  const prefersBackup =
    rollback !== undefined && (backup?.revision ?? 0) >= rollback.from && survivors.some(looksNewer);
  const isOutranked = ({ replica, position }: Source): boolean =>
    prefersBackup && replica !== undefined && position.generation === rollback.generation && !position.isSealed;
  const [newest] = all.filter((each) => !isOutranked(each)).sort((a, b) => newestFirst(a.position, b.position));
  const source = chosen === undefined ? newest : { position: chosen.position };
  const unusable = contents?.unusable ?? [];
  const copies = [...all.map(({ position }) => position), ...unusable];
  const known = [sources, ...copies, ...(contents?.marker ? [contents.marker] : [])];
  const highest = (field: "generation" | "revision"): number => Math.max(...known.map((each) => each[field]));
  const recovery = { revision: revisionAbove(highest("revision"), wallNow), lockDelayMs };
  const unreachable =
    chosen === undefined ? source && unusable.find((each) => newestFirst(each, source.position) < 0) : undefined;
  return { id, generation: highest("generation") + 1, source, recovery, unreachable, chosen, rollback };
}

/**
 * Describes the rollback, if a survivor of the newest generation has found that the disks were restored from old
 * copies. One such survivor is enough, because the others may not have heard of it yet.
 */
function rollbackOf(survivors: readonly Source[]): Rollback | undefined {
  const generation = Math.max(...survivors.map(({ position }) => position.generation));
  const newest = survivors.filter(({ position }) => position.generation === generation);
  const known = newest.flatMap(({ rolledBackTo }) => rolledBackTo ?? []);
  if (known.length === 0) return undefined;
  return { generation, from: Math.max(...known), to: Math.max(...newest.map(({ position }) => position.revision)) };
}

/**
 * Whether the old cluster has reached the revision at which the new generation was planned to begin. Fencing tokens
 * would then repeat. That can happen with `recover --to`, because the old cluster serves until its seal.
 */
export function isOvertaken({ recovery }: RecoveryPlan, sealedRevision: number): boolean {
  return sealedRevision >= recovery.revision;
}

/**
 * The revisions that an operator can pass to `recover --to` to undo this run. `newestRevision` is the cluster's
 * revision before the run. An operator who has missed the result of the command runs it again. That second run discards
 * nothing, unless there were writes in between, so its result names the revision from before the first run.
 */
export function undoOf(
  { earlierRuns }: ChosenBackup,
  newestRevision: number,
): Pick<Recovery, "undoRevision" | "earlierUndoRevision"> {
  const hasWrites = (revision: number): boolean => earlierRuns.every((run) => run.revision !== revision);
  const [undoRevision = newestRevision, ...earlier] = [
    newestRevision,
    ...earlierRuns.map((run) => run.undoRevision),
  ].filter(hasWrites);
  return earlier.length === 0 ? { undoRevision } : { undoRevision, earlierUndoRevision: earlier.at(-1) };
}

/** The result of `recover` for the operator: the plan's source and first revision, and which writes may be lost. */
export function describe(plan: RecoveryPlan): Omit<Recovery, "corrupt"> {
  const { generation, source, recovery, unreachable, chosen, rollback } = plan;
  const result = { generation, revision: recovery.revision };
  if (source === undefined) return { ...result, source: undefined, mayLose: "everything: no copy of the data is left" };
  const { replica, position } = source;
  const time = position.time === 0 ? undefined : position.time;
  const losses = [];
  if (chosen !== undefined) {
    losses.push(`all writes after revision ${position.revision}`);
    if (chosen.other !== undefined)
      losses.push(`the other of the target's two histories, with its revision ${chosen.other.revision}`);
    if (chosen.mayLackWrites)
      losses.push("writes from before the moment may be missing, because it is after the newest backup");
  } else {
    if (!position.isSealed)
      losses.push(replica ? `writes that had not reached ${replica.name}` : "all writes after the backup");
    if (position.generation < generation - 1) losses.push(`all writes after generation ${position.generation}`);
  }
  if (rollback !== undefined && replica !== undefined) losses.push("the writes that only the unusable backups have");
  else if (rollback !== undefined && rollback.to > rollback.from) {
    losses.push(
      `the writes that only the data directories have, among their revisions ${rollback.from + 1} to ${rollback.to}`,
    );
  }
  // The loss is certain only if the source is a backup. A replica's log may have more writes than its revision says.
  if (replica === undefined && unreachable !== undefined && unreachable.revision > position.revision) {
    const revisions = `${position.revision + 1} to ${unreachable.revision}`;
    losses.push(`certainly the revisions ${revisions}, because an object in the target is missing or corrupt`);
  }
  return {
    ...result,
    source: {
      kind: replica ? "replica" : "backup",
      name: replica?.name ?? nameOf(position),
      generation: position.generation,
      revision: position.revision,
      time,
    },
    mayLose: losses.join(", and ") || undefined,
  };
}
