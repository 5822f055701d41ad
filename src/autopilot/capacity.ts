/** Whether a replica has room for the cluster's data (decision 65). It is pure. */

import { type Quotas, quotasOf } from "../platform/limits.ts";
import type { Resources } from "../platform/world.ts";

/** What the store would count against the quotas of a replica. */
export type SizeOn = (replica: Pick<Resources, "isDiskInMemory">) => Quotas;

/** The largest store that a replica's volume and memory allow. An absent size sets no limit. */
export type Capacity = { readonly [K in keyof Quotas]?: number | undefined } & Pick<Resources, "isDiskInMemory">;

/** Equal volumes and machines report slightly different sizes. A capacity counts as smaller below this share of another. */
const SMALLER_AT = 0.9;
/** With more live data than this share of a capacity, a few writes would undo each compaction. */
const COMPACT_BELOW = 0.9;

/**
 * A quota counts where it follows from the machine, because a member above it would raise the alarm for all. Where the user
 * has set it, or has turned it off, only the size of the machine counts.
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
 * Whether a replica must get no copy, because of one resource. `holders` are the members that have the data. A full store is
 * above their capacity too, so a replica that is as large as one of them always gets it.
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
