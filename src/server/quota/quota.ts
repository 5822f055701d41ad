/**
 * The three quotas of a member, and what counts against each. They use only the store's own counts
 * (docs/internals/design/memory.md#quotas).
 */
import type { Size } from "../../kv/usage.ts";
import { quotasOf } from "../../platform/limits.ts";
import type { Resources } from "../../platform/world.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";

/** What a disk in memory has on the heap for the record of a lease, or of its start, besides its bytes. */
const LEASE_OBJECTS_BYTES = 304;

/** What one byte of each kind counts against a quota. */
interface Weights {
  readonly index: number;
  readonly records: number;
  readonly leases: number;
  readonly leaseObjects: number;
}

type Source = Pick<RaftHost, "machine" | "otherRecordBytes">;

export class Quota {
  readonly name: "disk" | "memory" | "heap";
  /** `Infinity` if there is no quota. */
  readonly bytes: number;
  readonly #weights: Weights;
  readonly #source: Source;

  constructor(name: Quota["name"], bytes: number, weights: Weights, source: Source) {
    this.name = name;
    this.bytes = bytes;
    this.#weights = weights;
    this.#source = source;
  }

  /** What no compaction can free. */
  get liveBytes(): number {
    const { machine } = this.#source;
    return this.#weigh(machine.store.usage.live) + this.#otherBytes(machine);
  }

  /** All old revisions and tombstones. */
  get historyBytes(): number {
    const { usage } = this.#source.machine.store;
    return this.#weigh(usage) - this.#weigh(usage.live);
  }

  /** All history that this state machine has had, including what is compacted. It never falls. */
  get totalHistoryBytes(): number {
    return this.historyBytes + this.#weigh(this.#source.machine.store.usage.compacted);
  }

  /**
   * The live data and the history. A compaction keeps the tombstones at its own revision, and only a later write lets
   * the next one remove them. So they must not prevent this write.
   */
  get usedBytes(): number {
    const { machine } = this.#source;
    const { usage, revision, compactRevision } = machine.store;
    const isAllCompacted = compactRevision === revision && !machine.compactionPending;
    if (isAllCompacted) return this.liveBytes;
    const keptBytes = this.name === "disk" ? usage.keptTombstoneBytes : 0;
    return this.#weigh(usage) - keptBytes + this.#otherBytes(machine);
  }

  /** What a request counts that adds `recordBytes`. */
  costOf(recordBytes: number): number {
    return this.#weights.records * recordBytes;
  }

  fits(recordBytes: number): boolean {
    return this.bytes === Infinity || this.usedBytes + this.costOf(recordBytes) < this.bytes;
  }

  /** All but the keys. */
  #otherBytes({ lessor, timestamps }: Source["machine"]): number {
    const { records, leases, leaseObjects } = this.#weights;
    const objectBytes = LEASE_OBJECTS_BYTES * (lessor.size + timestamps.ttlClock.ownStarts);
    return records * this.#source.otherRecordBytes + leases * lessor.leaseBytes + leaseObjects * objectBytes;
  }

  #weigh({ indexBytes, recordBytes }: Size): number {
    return this.#weights.index * indexBytes + this.#weights.records * recordBytes;
  }
}

export type MemberQuotas = readonly [disk: Quota, memory: Quota, heap: Quota];

export function memberQuotas(resources: Resources, quotaBackendBytes: number, source: Source): MemberQuotas {
  const quotas = quotasOf(resources, quotaBackendBytes);
  // A disk in memory keeps up to one dead byte for each live one.
  const [records, leaseObjects] = resources.isDiskInMemory === true ? [2, 1] : [0, 0];
  return [
    new Quota("disk", quotas.diskBytes, { index: 0, records: 1, leases: 0, leaseObjects: 0 }, source),
    new Quota("memory", quotas.memoryBytes, { index: 1, records, leases: 1, leaseObjects }, source),
    new Quota("heap", quotas.heapBytes, { index: 0, records: 0, leases: 0, leaseObjects }, source),
  ];
}
