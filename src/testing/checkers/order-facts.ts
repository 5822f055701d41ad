/**
 * Constraints on the order of writes that follow from the responses alone, computed before the search in
 * linearizability.ts. A gap is a revision that no acknowledged write has. This class knows which writes with an unknown
 * outcome may fill a gap, and where a key certainly was not written.
 */
import type { HistoryKeyValue, HistoryOp, HistoryRequest, Operation } from "../history.ts";
import { canWrite, shown } from "./model.ts";

export type Known = Operation & { readonly result: NonNullable<Operation["result"]> };

/** Interchangeable writes with an unknown outcome. The search uses them in invocation order. */
export interface Kind {
  readonly operations: readonly Operation[];
  /** If a read returned a value that only this write can have written: the revision of that value. */
  readonly pinnedRevision: number | undefined;
  /** How many of `operations` are in the order that the search is trying. */
  used: number;
}

export class OrderFacts {
  /** The revisions that no acknowledged write has. */
  readonly gaps: readonly number[];
  readonly last: number;
  readonly #kinds: readonly Kind[];
  readonly #unpinned: readonly Kind[];
  readonly #keys: readonly string[];
  readonly #seenAt = new Map<number, HistoryKeyValue[]>();
  /** The key-values that were read, by key and sorted by revision. */
  readonly #pins = new Map<string, HistoryKeyValue[]>();
  /** For each key, the revisions at which it certainly was absent. */
  readonly #absent = new Map<string, number[]>();
  /** For each key, the inclusive ranges of revisions in which it certainly was not written. */
  readonly #untouched = new Map<string, [number, number][]>();
  /** For each key, the revisions at which it certainly was put. */
  readonly #certain = new Map<string, readonly number[]>();
  /** For each key, the gaps at which it may have been written. */
  readonly #open = new Map<string, readonly number[]>();
  readonly #kindsAt = new Map<number, readonly Kind[]>();
  readonly #earliest: { readonly revisions: readonly number[]; readonly times: readonly number[] };
  readonly #footprints = new Map<HistoryRequest, readonly string[]>();

  constructor(
    operations: readonly Operation[],
    writes: ReadonlyMap<number, Known>,
    reads: ReadonlyMap<number, readonly Known[]>,
    withSerializable: boolean,
    first: number,
    last: number,
  ) {
    this.last = last;
    const gaps: number[] = [];
    for (let at = first + 1; at <= last; at++) if (!writes.has(at)) gaps.push(at);
    this.gaps = gaps;
    this.#keys = keysOf(operations);
    this.#earliest = earliestResponses(writes, reads);
    this.#collectReads(operations, writes, withSerializable);
    this.#kinds = kindsOf(operations, this.#seenAt);
    this.#unpinned = this.#kinds.filter(({ pinnedRevision }) => pinnedRevision === undefined);
    this.#countCertain(writes);
    this.#openGaps();
  }

  /**
   * The time of the first response that shows this revision or a later one. The write at this revision must have been
   * invoked before that time.
   */
  deadline(at: number): number {
    const { revisions, times } = this.#earliest;
    return times[lowerBound(revisions, at)]!;
  }

  /** Key-values with this `mod` that were read. */
  seenAt(at: number): readonly HistoryKeyValue[] {
    return this.#seenAt.get(at) ?? [];
  }

  /** The writes that may fill a gap, in the order of their first invocation. */
  kindsAt(gap: number): readonly Kind[] {
    const known = this.#kindsAt.get(gap);
    if (known !== undefined) return known;
    const seen = this.seenAt(gap);
    if (seen.length === 0) return this.#unpinned;
    const kinds = this.#kinds.filter(
      ({ pinnedRevision, operations }) =>
        (pinnedRevision === undefined || pinnedRevision === gap) &&
        seen.every((kv) => writesValue(operations[0]!.request, kv)),
    );
    this.#kindsAt.set(gap, kinds);
    return kinds;
  }

  isUntouched(key: string, at: number): boolean {
    const spans = this.#untouched.get(key) ?? [];
    const span = spans[lowerBound(spans, at, ([, last]) => last)];
    return span !== undefined && span[0] <= at;
  }

  /**
   * The gaps that decide the state of a key at a revision. A read may show the key or its absence at an earlier
   * revision. Then only the gaps after that revision matter. Absence counts only at revisions below `readsBefore`.
   */
  gapsDeciding(key: string, at: number, readsBefore: number): readonly number[] {
    const open = this.#open.get(key) ?? [];
    const pins = this.#pins.get(key) ?? [];
    const absent = this.#absent.get(key) ?? [];
    const pin = pins[lowerBound(pins, at + 1, modOf) - 1]?.mod ?? 0;
    const gone = absent[lowerBound(absent, readsBefore) - 1] ?? 0;
    return open.slice(lowerBound(open, Math.max(pin, gone) + 1), lowerBound(open, at + 1));
  }

  /** Whether the writes after `at` can still turn the key into what the next read shows. */
  canBecome(key: string, kv: HistoryKeyValue | undefined, at: number): boolean {
    const pins = this.#pins.get(key);
    if (pins === undefined) return true;
    const next = pins[lowerBound(pins, at + 1, modOf)];
    // Yes: no later read shows the key, or the key may be deleted and created again.
    if (next === undefined || next.create > at) return true;
    if (kv === undefined || kv.create !== next.create) return false;
    const certain = this.#certain.get(key)!;
    const least = kv.version + lowerBound(certain, next.mod + 1) - lowerBound(certain, at + 1);
    const open = this.#open.get(key) ?? [];
    const most = least + lowerBound(open, next.mod + 1) - lowerBound(open, at + 1);
    return least <= next.version && next.version <= most;
  }

  /** Keys that a request may write. */
  written(request: HistoryRequest): readonly string[] {
    let keys = this.#footprints.get(request);
    if (keys === undefined) {
      const found = new Set<string>();
      for (const op of opsOf(request)) {
        if (op.kind === "put") found.add(op.key);
        else if (op.kind === "delete") for (const key of this.matching(op)) found.add(key);
      }
      keys = [...found];
      this.#footprints.set(request, keys);
    }
    return keys;
  }

  /** Keys of the history in a range. */
  matching({ key, end }: { readonly key: string; readonly end?: string }): readonly string[] {
    if (end === undefined) return [key];
    return this.#keys.filter((each) => each >= key && (end === "\0" || each < end));
  }

  #collectReads(operations: readonly Operation[], writes: ReadonlyMap<number, Known>, withSerializable: boolean): void {
    const once = new Set<string>();
    const spans = new Map<string, [number, number][]>();
    for (const operation of operations) {
      const { result, request } = operation;
      const mayBeStale = request.kind === "get" && request.serializable === true;
      if (result === undefined || (mayBeStale && !withSerializable)) continue;
      // A transaction may have read the state before its own writes.
      const until = writes.get(result.revision) === operation ? result.revision - 1 : result.revision;
      for (const kv of shown(result)) {
        const text = `${kv.mod}|${kv.key}|${kv.value}|${kv.create}|${kv.version}`;
        if (!once.has(text)) {
          once.add(text);
          push(this.#seenAt, kv.mod, kv);
          push(this.#pins, kv.key, kv);
        }
        if (until > kv.mod) push(spans, kv.key, [kv.mod + 1, until]);
      }
    }
    for (const operation of operations) {
      const { result, request } = operation;
      // A transaction may read before or after its own writes, so only plain reads count.
      if (result?.kind !== "get" || request.kind !== "get") continue;
      if (request.serializable === true && !withSerializable) continue;
      const there = new Set(result.kvs.map(({ key }) => key));
      for (const key of this.matching(request)) if (!there.has(key)) push(this.#absent, key, result.revision);
    }
    for (const absent of this.#absent.values()) absent.sort(ascending);
    for (const pins of this.#pins.values()) pins.sort((a, b) => a.mod - b.mod);
    for (const [key, all] of spans) this.#untouched.set(key, merged(all));
  }

  #countCertain(writes: ReadonlyMap<number, Known>): void {
    const certain = new Map<string, Set<number>>();
    const add = (key: string, at: number): void => {
      const all = certain.get(key);
      if (all === undefined) certain.set(key, new Set([at]));
      else all.add(at);
    };
    for (const [at, { request, result }] of writes) {
      const ops = request.kind !== "txn" ? [request] : branch(request, result);
      for (const op of ops) if (op.kind === "put") add(op.key, at);
    }
    for (const [key, pins] of this.#pins) for (const { mod } of pins) add(key, mod);
    for (const [key, all] of certain) this.#certain.set(key, Array.from(all).sort(ascending));
  }

  #openGaps(): void {
    const open = new Map<string, number[]>();
    const earliest = new Map<string, number>();
    for (const { operations } of this.#unpinned) {
      const { request, invoked } = operations[0]!;
      for (const key of this.written(request)) earliest.set(key, Math.min(earliest.get(key) ?? Infinity, invoked));
    }
    for (const gap of this.gaps) {
      const latest = this.deadline(gap);
      const keys = new Set<string>();
      if (this.seenAt(gap).length === 0) {
        for (const [key, invoked] of earliest) if (invoked <= latest) keys.add(key);
      } else {
        for (const { operations } of this.kindsAt(gap)) {
          if (operations[0]!.invoked <= latest) for (const key of this.written(operations[0]!.request)) keys.add(key);
        }
      }
      for (const key of keys) {
        const isCertain = this.seenAt(gap).some((kv) => kv.key === key);
        if (!isCertain && !this.isUntouched(key, gap)) push(open, key, gap);
      }
    }
    for (const [key, gaps] of open) this.#open.set(key, gaps);
  }
}

function opsOf(request: HistoryRequest): readonly HistoryOp[] {
  return request.kind === "txn" ? [...request.success, ...request.failure] : [request];
}

function branch(request: Extract<HistoryRequest, { kind: "txn" }>, result: Known["result"]): readonly HistoryOp[] {
  return result.kind === "txn" && result.succeeded ? request.success : request.failure;
}

function writesValue(request: HistoryRequest, kv: HistoryKeyValue): boolean {
  return opsOf(request).some((op) => op.kind === "put" && op.key === kv.key && op.value === kv.value);
}

function keysOf(operations: readonly Operation[]): readonly string[] {
  const keys = new Set<string>();
  for (const { request, result } of operations) {
    for (const op of opsOf(request)) if (op.kind !== "get" && op.kind !== "delete") keys.add(op.key);
    if (result !== undefined) for (const { key } of shown(result)) keys.add(key);
  }
  return [...keys].sort();
}

function kindsOf(
  operations: readonly Operation[],
  seenAt: ReadonlyMap<number, readonly HistoryKeyValue[]>,
): readonly Kind[] {
  const seen = new Map<string, number>();
  for (const [at, all] of seenAt) for (const kv of all) seen.set(`${kv.key}|${kv.value}`, at);
  const compared = new Set<string>();
  /** For each value, the operation that wrote it. Undefined if several operations did. */
  const writer = new Map<string, number | undefined>();
  for (const { op, request } of operations) {
    if (request.kind === "txn") {
      for (const { key, target, is } of request.compare) if (target === "value") compared.add(`${key}|${is}`);
    }
    for (const part of opsOf(request)) {
      if (part.kind !== "put") continue;
      const text = `${part.key}|${part.value}`;
      writer.set(text, writer.has(text) ? undefined : op);
    }
  }
  const kinds = new Map<string, { operations: Operation[]; pinnedRevision: number | undefined; used: number }>();
  const candidates = operations.filter(({ outcome, request }) => outcome === "unknown" && canWrite(request));
  for (const operation of candidates.sort((a, b) => a.invoked - b.invoked)) {
    let pinnedRevision: number | undefined;
    const plain = (op: HistoryOp): HistoryOp => {
      if (op.kind !== "put") return op;
      const text = `${op.key}|${op.value}`;
      if (seen.has(text) && writer.get(text) === operation.op) pinnedRevision = seen.get(text);
      // If no operation has read or compared a value, the exact value does not matter.
      return seen.has(text) || compared.has(text) ? op : { kind: "put", key: op.key, value: "" };
    };
    const { request } = operation;
    const text =
      request.kind === "txn"
        ? JSON.stringify([request.compare, request.success.map(plain), request.failure.map(plain)])
        : JSON.stringify(plain(request));
    // Writes that belong to different revisions are not interchangeable.
    const name = `${pinnedRevision ?? ""} ${text}`;
    const kind = kinds.get(name);
    if (kind === undefined) kinds.set(name, { operations: [operation], pinnedRevision, used: 0 });
    else kind.operations.push(operation);
  }
  return [...kinds.values()];
}

function earliestResponses(
  writes: ReadonlyMap<number, Known>,
  reads: ReadonlyMap<number, readonly Known[]>,
): { readonly revisions: readonly number[]; readonly times: readonly number[] } {
  const soonest = new Map<number, number>();
  for (const write of writes.values()) soonest.set(write.result.revision, write.returned);
  for (const [at, group] of reads) {
    for (const { request, returned } of group) {
      const mayBeStale = request.kind === "get" && request.serializable === true;
      if (!mayBeStale) soonest.set(at, Math.min(soonest.get(at) ?? Infinity, returned));
    }
  }
  const revisions = [...soonest.keys()].sort(ascending);
  const times = new Array<number>(revisions.length + 1).fill(Infinity);
  for (let i = revisions.length - 1; i >= 0; i--) times[i] = Math.min(times[i + 1]!, soonest.get(revisions[i]!)!);
  return { revisions, times };
}

const ascending = (a: number, b: number): number => a - b;
const modOf = (kv: HistoryKeyValue): number => kv.mod;
const itself = (value: number): number => value;

/** Binary search: the index of the first item that is not below `at`. */
function lowerBound(sorted: readonly number[], at: number): number;
function lowerBound<T>(sorted: readonly T[], at: number, of: (item: T) => number): number;
function lowerBound(sorted: readonly unknown[], at: number, of: (item: never) => number = itself as never): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (of(sorted[middle] as never) < at) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function push<K, V>(map: Map<K, V[]>, key: K, value: V): void {
  const all = map.get(key);
  if (all === undefined) map.set(key, [value]);
  else all.push(value);
}

function merged(spans: readonly [number, number][]): [number, number][] {
  const result: [number, number][] = [];
  for (const [from, to] of [...spans].sort((a, b) => a[0] - b[0])) {
    const before = result.at(-1);
    if (before !== undefined && from <= before[1] + 1) before[1] = Math.max(before[1], to);
    else result.push([from, to]);
  }
  return result;
}
