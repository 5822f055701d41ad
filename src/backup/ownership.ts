/** Whose a backup target is. It is pure (docs/internals/design/backups.md#restart-in-place). */
import { type ClusterId, formatId } from "../base/ids.ts";
import { type Contents, newestUpload } from "./catalog.ts";

/** A generation of a cluster, which looks at a target. */
export interface Claimant {
  readonly id: ClusterId;
  readonly peerId: ClusterId;
  readonly generation: number;
  readonly clusterToken: string;
  /** Whether the cluster has used this target before. */
  readonly hasUsedTarget: boolean;
}

export type Ownership =
  /** The newest marker is that of this generation. */
  | { readonly kind: "own" }
  /** This generation may create its marker. */
  | { readonly kind: "unclaimed" }
  /** Another generation of the same cluster may serve, so this one must not. */
  | { readonly kind: "superseded" }
  /** It belongs to another cluster. `why` completes "the backup target ...". */
  | { readonly kind: "foreign"; readonly why: string; readonly hasOtherToken?: true };

export function ownershipOf(own: Claimant, contents: Contents): Ownership {
  const { marker } = contents;
  if (marker !== undefined && marker.id !== own.id) {
    return { kind: "foreign", why: `belongs to cluster ${formatId(marker.id)}` };
  }
  // Only a marker says whose the backups are.
  if (marker === undefined && newestUpload(contents) !== undefined && !own.hasUsedTarget) {
    return { kind: "foreign", why: "has the backups of another cluster" };
  }
  if (newestGeneration(contents) > own.generation) return { kind: "superseded" };
  const hasMarker = marker?.generation === own.generation;
  if (hasMarker && marker.peerId !== own.peerId) return { kind: "superseded" };
  if (hasOtherToken(own.clusterToken, contents)) return { kind: "foreign", why: OTHER_TOKEN, hasOtherToken: true };
  return { kind: hasMarker ? "own" : "unclaimed" };
}

/** A backup counts like the marker of its generation, which an expiry rule of the bucket may have deleted. 0 if there is neither. */
export function newestGeneration(contents: Contents): number {
  return Math.max(contents.marker?.generation ?? 0, newestUpload(contents)?.generation ?? 0);
}

export function hasOtherToken(clusterToken: string, { marker }: Contents): boolean {
  return marker !== undefined && marker.clusterToken !== clusterToken;
}

export const OTHER_TOKEN = "belongs to another clusterToken";
export const OWN_TARGET = "give each cluster a backup URL of its own";
