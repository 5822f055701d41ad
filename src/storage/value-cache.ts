/**
 * The value cache: values that were read or flushed recently. It consists of a few segments, and a lookup begins with
 * the newest. If the cache is too large, it evicts the oldest segment as a whole. A flush adds all its revisions as one
 * block, so values that are never read cost almost no work. It is small until readers miss values.
 */
import { AdaptiveBudget } from "../base/adaptive-budget.ts";
import { BitColumn } from "../base/column.ts";
import type { RevisionRecord } from "../base/large-record.ts";
import { type RecordName, type RevisionList, revisionName } from "./revision-list.ts";

/** Once the newest segment has more than this fraction of the largest size, a new one begins. */
const SEGMENT_FRACTION = 1 / 16;
/** The smallest size has two segments, so that a value that is read often moves on before its segment is evicted. */
const MIN_FRACTION = 2.5 * SEGMENT_FRACTION;
const OVERHEAD_BYTES = 100;
/** The memory of a `ReadRevision`. */
const READ_REVISION_BYTES = 56;
/** The filter of recent misses has 2 to the power of this many bits. That is 64 KiB, or 14 bits for a record of 300 bytes. */
const MISSED_BITS = 19;
/** Fibonacci hashing. */
const SPREAD = 0x9e37_79b1;
/** A sentinel for a value that is known to be missing. Every record is longer. */
export const ABSENT: Uint8Array = new Uint8Array(0);

interface CacheSegment {
  /** Values by the byte string of their key. */
  readonly values: Map<string, Uint8Array>;
  /** Revisions that were read. */
  readonly revisions: ReadRevision[];
  /** Revisions as they were flushed. */
  block: RevisionList | undefined;
  bytes: number;
}

interface ReadRevision {
  readonly name: RecordName;
  readonly record: RevisionRecord;
  readonly segment: CacheSegment;
}

export class ValueCache {
  readonly #budget: AdaptiveBudget;
  /** Oldest first. Never empty. */
  #segments: CacheSegment[] = [newSegment()];
  /** The `revisions` of all segments. A range may miss thousands, and a lookup in each segment would cost more than the disk. */
  readonly #revisions = new Map<RecordName, ReadRevision>();
  #bytes = 0;
  /** A Bloom filter of the revisions that readers have missed lately, and their size. */
  #missed = new BitColumn();
  #missedBytes = 0;

  constructor(maxBytes: number) {
    this.#budget = new AdaptiveBudget(MIN_FRACTION * maxBytes, maxBytes);
  }

  /** `name` is the key as a byte string. */
  get(name: string): Uint8Array | undefined {
    const newest = this.#segments.length - 1;
    for (let i = newest; i >= 0; i--) {
      const value = this.#segments[i]!.values.get(name);
      if (value === undefined) continue;
      if (2 * i < newest) this.#set(name, ownCopy(value));
      return value;
    }
    return undefined;
  }

  /** With `promotes`, an old value moves to the newest segment. */
  getRevision(main: number, sub: number, promotes: boolean = true): RevisionRecord | undefined {
    const newest = this.#segments.length - 1;
    const read = this.#revisions.size > 0 ? this.#revisions.get(revisionName(main, sub)) : undefined;
    for (let i = newest; i >= 0; i--) {
      const segment = this.#segments[i]!;
      const { block } = segment;
      let value = read?.segment === segment ? read.record : undefined;
      if (value === undefined && block !== undefined) {
        const place = block.find(main, sub);
        if (place >= 0) value = block.recordAt(place);
      }
      if (value === undefined) continue;
      if (promotes && 2 * i < newest) this.#setRevision(main, sub, ownCopy(value));
      return value;
    }
    return undefined;
  }

  /** Adds a value that a reader has missed. */
  set(name: string, value: Uint8Array): void {
    // No cache has a record that never existed, such as that of a new lease.
    if (value !== ABSENT) this.#budget.missed(weightOf(value));
    this.#set(name, value);
  }

  /**
   * Call this for a revision that a reader has missed. True if it is missed for the second time, soon enough that the cache
   * would still have it (the doorkeeper of TinyLFU). A scan thus evicts almost nothing, and does not pay for caching.
   */
  admits(main: number, sub: number, value: RevisionRecord): boolean {
    const bit = Math.imul(Math.imul(main, SPREAD) ^ sub, SPREAD) >>> (32 - MISSED_BITS);
    if (this.#missed.get(bit)) return true;
    this.#missedBytes += weightOf(value);
    if (this.#missedBytes > this.#budget.maxBytes) [this.#missed, this.#missedBytes] = [new BitColumn(), 0];
    this.#missed.set(bit, true);
    return false;
  }

  /** Adds a revision that the cache `admits`. */
  setRevision(main: number, sub: number, value: RevisionRecord): void {
    this.#budget.missed(weightOf(value));
    this.#setRevision(main, sub, value);
  }

  #set(name: string, value: Uint8Array): void {
    const segment = this.#activeSegment();
    const old = segment.values.get(name);
    segment.values.set(name, value);
    this.#grow(segment, weightOf(value) - (old === undefined ? 0 : weightOf(old)));
  }

  #setRevision(main: number, sub: number, value: RevisionRecord): void {
    const segment = this.#activeSegment();
    const read = { name: revisionName(main, sub), record: value, segment };
    segment.revisions.push(read);
    this.#revisions.set(read.name, read);
    this.#grow(segment, weightOf(value) + READ_REVISION_BYTES);
  }

  /** Adds the records of a flush, which replace older ones. May keep `block` itself, and append to it later. */
  addFlushed(values: ReadonlyMap<string, Uint8Array>, block: RevisionList): void {
    const bytes = block.bytes + OVERHEAD_BYTES * block.length;
    this.#budget.written(bytes);
    if (block.length > 0) {
      let segment = this.#activeSegment();
      if (segment.block !== undefined && bytes < SEGMENT_FRACTION * this.#budget.maxBytes) segment.block.append(block);
      else {
        if (segment.block !== undefined) this.#segments.push((segment = newSegment()));
        segment.block = block;
      }
      this.#grow(segment, bytes);
    }
    for (const [name, value] of values) this.#set(name, value);
  }

  /** Forgets all but the revisions. The bytes count until their segments are evicted. */
  clearValues(): void {
    for (const { values } of this.#segments) values.clear();
  }

  /** The segment for new values. */
  #activeSegment(): CacheSegment {
    let segment = this.#segments.at(-1)!;
    if (segment.bytes > SEGMENT_FRACTION * this.#budget.maxBytes) {
      segment = newSegment();
      this.#segments.push(segment);
    }
    return segment;
  }

  #grow(segment: CacheSegment, bytes: number): void {
    segment.bytes += bytes;
    this.#bytes += bytes;
    while (this.#bytes > this.#budget.bytes) {
      const { bytes, revisions } = this.#segments.shift()!;
      this.#bytes -= bytes;
      for (const read of revisions) if (this.#revisions.get(read.name) === read) this.#revisions.delete(read.name);
      if (this.#segments.length === 0) this.#segments.push(newSegment());
    }
  }
}

function newSegment(): CacheSegment {
  return { values: new Map(), revisions: [], block: undefined, bytes: 0 };
}

/** Copies a value that is promoted to the newest segment. As a view, it might keep a much larger buffer in memory. */
function ownCopy<V extends RevisionRecord>(value: V): V {
  return value === ABSENT ? value : (value.slice() as V);
}

function weightOf(value: RevisionRecord): number {
  return value.length + OVERHEAD_BYTES;
}
