/** Whether a replica has room for the cluster's data (docs/internals/design/memory.md#small-replicas). It is pure. */

import { type Quotas, quotasOf } from "../platform/limits.ts";
import type { Resources } from "../platform/world.ts";

/** Returns how many bytes the cluster's data would count against each quota of this replica. */
export type SizeOn = (replica: Pick<Resources, "isDiskInMemory">) => Quotas;

/** The largest store that a replica's volume and memory allow. An absent size sets no limit. */
export type Capacity = { readonly [K in keyof Quotas]?: number | undefined } & Pick<Resources, "isDiskInMemory">;

/**
 * A replica counts as smaller than another only if its capacity is below this share of the other's. Equal volumes and
 * machines report slightly different sizes.
 */
const SMALLER_AT = 0.9;
/**
 * The leader compacts to make room for a spare only if the live data is at most this share of the spare's capacity.
 * With more, a few writes would undo each compaction.
 */
const COMPACT_BELOW = 0.9;

/**
 * Computes a replica's capacity from its memory limit and its volume. Where a quota is derived from these, the quota is
 * the limit, because a member above its quota would raise the alarm for the whole cluster. Where the user has set the
 * quota, or has turned it off, the limit is the whole size of the volume or memory.
 */
export function capacityOf(resources: Resources, quotaBackendBytes: number): Capacity {
  const [own, unlimited] = [quotasOf(resources, quotaBackendBytes), quotasOf({}, quotaBackendBytes)];
  const limitOf = (resource: keyof Quotas, whole: number | undefined): number | undefined => {
    const bytes = own[resource] < unlimited[resource] ? own[resource] : whole;
    // Some network disks report 8 EiB, which is too large for a number on the wire.
    return Number.isSafeInteger(bytes) ? bytes : undefined;
  };
  return {
    diskBytes: limitOf("diskBytes", resources.volumeBytes),
    memoryBytes: limitOf("memoryBytes", resources.memoryLimitBytes),
    heapBytes: limitOf("heapBytes", resources.heapLimitBytes),
    isDiskInMemory: resources.isDiskInMemory,
  };
}

/**
 * Whether a replica has too little of one resource for the data, so that it must get no copy. `holders` are the
 * capacities of the members that have the data. A full store exceeds their capacities too, so a replica that is as
 * large as one of them is never too small.
 */
export function isTooSmall(
  resource: keyof Quotas,
  sizeOn: SizeOn,
  capacity: Capacity | undefined,
  holders: readonly (Capacity | undefined)[],
): boolean {
  const loadOf = (each: Capacity = {}): number => sizeOn(each)[resource] / (each[resource] ?? Infinity);
  const load = loadOf(capacity);
  return load > 1 && holders.every((holder) => loadOf(holder) < SMALLER_AT * load);
}

/** Whether a replica would have room after a compaction. `liveSizeOn` leaves the history out. */
export function fitsWithoutHistory(liveSizeOn: SizeOn, capacity: Capacity = {}): boolean {
  const size = liveSizeOn(capacity);
  const resources = ["diskBytes", "memoryBytes", "heapBytes"] as const;
  return resources.every((resource) => size[resource] <= COMPACT_BELOW * (capacity[resource] ?? Infinity));
}
