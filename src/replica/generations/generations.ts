/**
 * When a replica may found the next generation of its cluster, and from which state, as pure functions
 * (docs/internals/decisions/0053 and 0056). They work on old news. So a founder must still win the generation's marker.
 */

import type { ClusterIdentity } from "../../autopilot/report.ts";
import { type Contents, newestUpload, uploadsOf } from "../../backup/catalog.ts";

import { isSealedElsewhere, type Marker, nameOf, newestFirst, type Position } from "../../backup/names.ts";
import { hasOtherToken, newestGeneration, type Ownership, ownershipOf } from "../../backup/ownership.ts";
import type { ClusterId } from "../../base/ids.ts";
import { revisionAbove } from "../../raft-host/data-dir/restore.ts";
import type { Recovery } from "../status.ts";

/** A copy of the data, on a replica's disk or in the target. */
export interface Source {
  readonly position: Position;
  /** Undefined for a backup. */
  readonly replica?: { readonly name: string; readonly instance: string; readonly peerUrl: string } | undefined;
  /** Set if the rollback check has stopped the replica. See `Generation.rolledBackTo`. */
  readonly rolledBackTo?: number | undefined;
}

/** The plan for a new generation. */
export type Founding = Bootstrap | Restart | QuorumRecovery | GoingBack;

interface NextGeneration {
  readonly id: ClusterId;
  readonly generation: number;
  /** Undefined for an empty cluster. A replica is always the founder itself. */
  readonly source: Source | undefined;
}

/** The first generation. */
interface Bootstrap extends NextGeneration {
  readonly kind: "bootstrap";
  readonly source: undefined;
  /** The claim with which the replica has won the marker already. It has restarted since, or missed the response. */
  readonly won?: ClusterId | undefined;
}

/** Goes on with a sealed state, which has all writes. */
interface Restart extends NextGeneration, Pick<Bootstrap, "won"> {
  readonly kind: "restart";
  /** Invariant: it is the sealed state of the previous generation. Any other state may lack writes, and needs an operator. */
  readonly source: Source;
}

/**
 * What `recover` has chosen. The source may lack writes.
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
  readonly recovery: { readonly revision: number; readonly lockDelayMs: number };
  /** The newest upload, if it is newer than the source, and no chain reaches it. */
  readonly unreachable: Position | undefined;
  /** Set if the operator has chosen the source, with a moment. */
  readonly chosen: ChosenBackup | undefined;
  /** Set if the replicas were rolled back. */
  readonly rollback: Rollback | undefined;
}

/** The replicas have a history of their own, with the revisions after `from`, and up to `to`. */
interface Rollback {
  readonly generation: number;
  readonly from: number;
  readonly to: number;
}

/** Replaces a cluster that has no leader. */
interface QuorumRecovery extends RecoveryPlan {
  readonly kind: "recovery";
  /** When `recover` concluded that the cluster is down, by the monotonic clock, and what the target had then. Undefined without a target. */
  readonly down: { readonly at: number; readonly contents: Contents } | undefined;
}

/** The founder leads a cluster that goes back in time. It seals that, and uploads the seal, before it claims the marker. */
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

/** What a replica knows of its cluster's generations. */
export interface Knowledge {
  readonly cluster: ClusterIdentity | undefined;
  readonly clusterToken: string;
  /** Its own data, if that is sealed. */
  readonly own?: Source | undefined;
  /** That of its own data. See `Generation.markerTime`. */
  readonly markerTime?: number | undefined;
  /** Whether the cluster has used this backup target before. */
  readonly hasUsedTarget: boolean;
  /** The random `peerId`s of the directory's last claims. With them, a founder that restarts recognises the marker that it has won. */
  readonly claims?: readonly ClusterId[] | undefined;
  /** Without the backups that are known to be corrupt. Undefined without a target. */
  readonly contents: Contents | undefined;
}

/** Recoveries without a target may fork a cluster. A higher generation with lower revisions would repeat fencing tokens. */
export function supersedes(a: ClusterIdentity | undefined, b: ClusterIdentity | undefined): boolean {
  return a !== undefined && a.id === b?.id && a.generation > b.generation && a.recoveryRevision >= b.recoveryRevision;
}

function ownershipIn({ cluster, clusterToken, hasUsedTarget, contents }: Knowledge): Ownership["kind"] | undefined {
  return cluster && contents && ownershipOf({ ...cluster, clusterToken, hasUsedTarget }, contents).kind;
}

/** Whether the target names a later generation, or another founder of this one. That may serve, so this one must not. */
export function isSuperseded(known: Knowledge): boolean {
  return ownershipIn(known) === "superseded";
}

/**
 * Whether a member may give up its data. A marker alone is not enough: its founder may have died, and taken its own copy
 * along. A backup alone is not enough either, because only a marker says whose it is.
 */
export function hasLaterBackup({ cluster, contents }: Knowledge): boolean {
  if (cluster === undefined || contents?.marker?.id !== cluster.id) return false;
  return contents.backups.some((each) => each.generation > cluster.generation);
}

/** The generation that this replica may found without an operator: one whose predecessor is sealed. */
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
  // The seal of a rival founder's generation does not end the generation that the marker names.
  const source = sealOf(newest, isSuperseded(known) ? undefined : known.own, contents);
  // Without its marker, nothing shows whose the backup is.
  if (source === undefined || (source.replica === undefined && marker?.generation !== newest)) return undefined;
  return { kind: "restart", id, generation: newest + 1, source };
}

/** The founding of a marker that this replica has won, before it has restarted or missed the response. */
function resumed(
  { id, generation, peerId: won, revision }: Marker,
  { own, contents }: Knowledge,
): Bootstrap | Restart | undefined {
  if (generation === 1) return { kind: "bootstrap", id, generation, source: undefined, won };
  const source = sealOf(generation - 1, own, contents!);
  // Only a recovery raises the revision. To go on from the seal instead would repeat fencing tokens.
  if (source === undefined || revision > source.position.revision) return undefined;
  return { kind: "restart", id, generation, source, won };
}

/** The sealed state of this generation: on the replica's own disk, or else in the target. */
function sealOf(generation: number, own: Source | undefined, { backups }: Contents): Source | undefined {
  if (own?.position.generation === generation) return own;
  const position = backups.find((each) => each.isSealed && each.generation === generation);
  return position && { position };
}

/** An expiry rule of the bucket does that. A later generation that has no backup yet may then serve, unseen. */
export function hasLostMarkers(contents: Contents): boolean {
  return contents.marker === undefined && newestUpload(contents) !== undefined;
}

/** A peer id with which a process has claimed a generation. */
export interface Claim {
  readonly generation: number;
  readonly peerId: ClusterId;
}

/**
 * The peer id with which a founder claims its marker. A retry keeps the `last` claim of this process. A claim of an earlier
 * process counts only if it has won, because a copy of the directory may have it too.
 */
export function peerIdOf(founding: Founding, last: Claim | undefined, draw: () => ClusterId): ClusterId {
  if (!isRecovery(founding) && founding.won !== undefined) return founding.won;
  return last?.generation === founding.generation ? last.peerId : draw();
}

/** A request outlives its process by seconds, and so by only a few restarts. */
const CLAIMS_MAX = 16;

/** The claims to store before `peerId` is sent. The earlier ones stay, because their requests may still arrive and win. */
export function withClaim(claims: readonly ClusterId[], peerId: ClusterId): readonly ClusterId[] {
  return [...claims.filter((each) => each !== peerId), peerId].slice(-CLAIMS_MAX);
}

/** Everything from which a recovery chooses. */
export interface RecoverySources extends Pick<Knowledge, "contents"> {
  readonly id: ClusterId;
  /** The replicas that still have data. */
  readonly survivors: readonly Source[];
  /** The newest generation and the highest revision that anybody has heard of, besides those of the copies. */
  readonly generation: number;
  readonly revision: number;
}

/** The backup that the operator has chosen with a moment. */
export interface ChosenBackup {
  readonly position: Position;
  /** The moment is after this backup, the newest one, and no leader could upload the rest. */
  readonly mayLackWrites: boolean;
  /** See `History.other`. */
  readonly other?: Position | undefined;
  /** The generations that have gone back to the same revision before, newest first. */
  readonly earlierRuns: readonly EarlierRun[];
}

export interface EarlierRun {
  /** The revision at which its generation has begun. */
  readonly revision: number;
  /** The newest backup of the time before. */
  readonly undoRevision: number;
}

/** The plan of `recover`. All replicas that see the same survivors choose the same one. */
export function recoveryOf(
  sources: RecoverySources,
  wallNow: number,
  lockDelayMs: number,
  chosen?: ChosenBackup,
): RecoveryPlan {
  const { id, survivors, contents } = sources;
  const ordered = survivors.toSorted((a, b) => (a.replica!.instance < b.replica!.instance ? -1 : 1));
  const all = [...ordered, ...(contents?.backups ?? []).map((position) => ({ position }))];
  const rollback = rollbackOf(survivors);
  // Elections have raised the term of such replicas. They count only if no usable backup has even the data from before.
  const prefersBackup = rollback !== undefined && (contents?.backups[0]?.revision ?? 0) >= rollback.from;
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

/** One replica with a proof is enough, because the others may not have heard of it yet. */
function rollbackOf(survivors: readonly Source[]): Rollback | undefined {
  const generation = Math.max(...survivors.map(({ position }) => position.generation));
  const newest = survivors.filter(({ position }) => position.generation === generation);
  const known = newest.flatMap(({ rolledBackTo }) => rolledBackTo ?? []);
  if (known.length === 0) return undefined;
  return { generation, from: Math.max(...known), to: Math.max(...newest.map(({ position }) => position.revision)) };
}

/** A cluster that goes back serves until its seal. If it has reached the planned revision by then, fencing tokens would repeat. */
export function isOvertaken({ recovery }: RecoveryPlan, sealedRevision: number): boolean {
  return sealedRevision >= recovery.revision;
}

/**
 * The revisions that undo going back, given the newest one before it. An operator who has missed the result of the command
 * runs it again. That second run discards nothing, unless there were writes in between.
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

/** The plan, for the operator. */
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
  // A replica's log may have more than its revision says.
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
