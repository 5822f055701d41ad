/** A member's quotas and the sizes of its buffers, derived from its memory limit and its volume (decision 65). It is pure. */
import { badConfig } from "../base/errors.ts";
import type { Resources } from "../platform/world.ts";
import { SEGMENT_BYTES } from "../storage/wal-segments.ts";

const MIB = 1024 ** 2;
const GIB = 1024 ** 3;

/** etcd's default. */
const DISK_QUOTA_MAX = 2 * GIB;
/** No default quota is smaller. */
export const QUOTA_MIN: number = 4 * MIB;
/** What Node.js and a member without data need. */
const BASE_MEMORY = 96 * MIB;
/** The application and the garbage collector need the rest of the heap. */
const HEAP_SHARE = 1 / 3;

const LOG_MAX = 256 * MIB;
const LOG_MIN = 4 * MIB;
const LOG_MEMORY_SHARE = 1 / 8;
/** A segment is this share of the longest log. */
const SEGMENT_SHARE = SEGMENT_BYTES / LOG_MAX;
/** The WAL takes up to four segments more than the log. */
const WAL_PER_LOG = 1 + 4 * SEGMENT_SHARE;
/** The share of the memory limit for a segment, and for a client's writes in flight. Each costs several times its size. */
const BUFFER_MEMORY_SHARE = 1 / 64;
const FLUSH_MEMORY_SHARE = 1 / 256;
/** A response is in memory twice while it is sent. */
const READ_MEMORY_SHARE = 1 / 8;
/** A page of a `list` always fits. */
const READ_MIN = 16 * MIB;

/** Each is `Infinity` if there is no quota. */
export interface Quotas {
  /** For the records in the state. */
  readonly diskBytes: number;
  /** For the key index, the leases, and the records of a store without a data directory. */
  readonly memoryBytes: number;
  /** For the leases, which are on the JavaScript heap. */
  readonly heapBytes: number;
}

/** `quotaBackendBytes` is 0 for the defaults, and below 0 for no quotas. Throws `BAD_CONFIG`. */
export function quotasOf(resources: Resources, quotaBackendBytes: number): Quotas {
  if (!Number.isSafeInteger(quotaBackendBytes)) {
    throw badConfig(`quotaBackendBytes must be an integer, not ${quotaBackendBytes}`);
  }
  if (quotaBackendBytes < 0) return { diskBytes: Infinity, memoryBytes: Infinity, heapBytes: Infinity };
  const { memoryBytes = Infinity, heapBytes = Infinity, volumeBytes = Infinity } = resources;
  // The state may take three times its records: until compacted records are reclaimed, and while a snapshot replaces it.
  const disk = Math.min(DISK_QUOTA_MAX, (volumeBytes - walReserveOf(volumeBytes)) / 3);
  // A quarter leaves room for a second index, for deleting all keys, and for the application. A large process needs
  // less than three quarters for that.
  const memory = Math.max((memoryBytes - BASE_MEMORY) / 4, Math.min(memoryBytes / 2, memoryBytes - 2 * GIB));
  const atLeastMin = (bytes: number): number => Math.max(QUOTA_MIN, Math.floor(bytes));
  return {
    diskBytes: quotaBackendBytes > 0 ? quotaBackendBytes : atLeastMin(disk),
    memoryBytes: atLeastMin(memory),
    heapBytes: atLeastMin(heapBytes * HEAP_SHARE),
  };
}

/** The most bytes of log that a member retains. The log is both in memory and in the WAL. */
export function logBytesOf({ memoryBytes = Infinity, volumeBytes = Infinity }: Resources): number {
  return Math.max(
    LOG_MIN,
    Math.floor(Math.min(memoryBytes * LOG_MEMORY_SHARE, walReserveOf(volumeBytes) / WAL_PER_LOG)),
  );
}

/**
 * The size of a WAL segment. LevelDB has the current one in memory, and malloc keeps that memory for each thread that
 * has written one. Small segments make many directories, so they shrink less than the log does.
 */
export function segmentBytesOf(resources: Resources): number {
  return Math.min(diskSegmentBytesOf(resources), bufferBytesOf(resources));
}

/** The size of a segment for which the disk has room. */
export function diskSegmentBytesOf(resources: Resources): number {
  const { isDiskInMemory = false, volumeBytes } = resources;
  return Math.floor(SEGMENT_SHARE * logBytesOf(isDiskInMemory ? resources : { volumeBytes }));
}

/** The most bytes for a buffer on the way of a write. `Infinity` if the memory limit is unknown. */
export function bufferBytesOf({ memoryBytes = Infinity }: Resources): number {
  return Math.max(MIB, Math.floor(memoryBytes * BUFFER_MEMORY_SHARE));
}

/**
 * The most changes that wait for a flush. They take many times their size: several flushes may be buffered, each is copied
 * into LevelDB's batch and its write buffer, and malloc keeps that memory for each thread.
 */
export function flushBytesOf({ memoryBytes = Infinity }: Resources): number {
  return Math.max(MIB, Math.floor(memoryBytes * FLUSH_MEMORY_SHARE));
}

/** The most memory for the result of one read. `Infinity` if the memory limit is unknown. */
export function readBytesOf({ memoryBytes = Infinity }: Resources): number {
  return Math.max(READ_MIN, Math.floor(memoryBytes * READ_MEMORY_SHARE));
}

function walReserveOf(volumeBytes: number): number {
  return Math.min(WAL_PER_LOG * LOG_MAX, volumeBytes / 2);
}
