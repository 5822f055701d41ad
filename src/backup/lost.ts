/**
 * The objects below `lost/`: snapshots of a superseded generation, with writes that a recovery lacks. Only an operator
 * deletes them. It is pure.
 */

import type { Marker } from "./names.ts";
import { type Lost, lostName } from "./names.ts";

/** The snapshots among these names, newest first. */
export function lostIn(names: readonly string[]): readonly Lost[] {
  const all = names.flatMap((name) => {
    const [generation = 0, revision = 0] = name.match(/\d+/g)?.map(Number) ?? [];
    return lostName({ generation, revision }) === name ? { generation, revision } : [];
  });
  return all.sort((a, b) => b.generation - a.generation || b.revision - a.revision);
}

/**
 * Whether a state has writes that the recovery of this marker lacks. `own.index` is that of the state's last change, and
 * `own.term` that of its last entry.
 */
export function lacksWritesOf({ kept }: Marker, own: NonNullable<Marker["kept"]>): boolean {
  if (kept === undefined || own.generation < kept.generation || own.revision <= kept.revision) return false;
  // A recovery also keeps the uncommitted end of a replica's log, which `kept.revision` does not count.
  return own.generation > kept.generation || own.term > kept.term || own.index > kept.index;
}
