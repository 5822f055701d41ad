/** The reference model of the store: slow, and obviously correct. */
import type {
  HistoryCompare,
  HistoryKeyValue,
  HistoryOp,
  HistoryOpResult,
  HistoryRequest,
  HistoryResult,
} from "../history.ts";

/** A state is immutable: `step` returns a new one. */
export interface ModelState {
  readonly revision: number;
  readonly keys: ReadonlyMap<string, HistoryKeyValue>;
}

export const INITIAL: ModelState = { revision: 1, keys: new Map() };

export type ModelResult =
  HistoryOpResult | { readonly kind: "txn"; readonly succeeded: boolean; readonly results: readonly HistoryOpResult[] };

/** All changes of a transaction have the same revision (etcd-semantics 1.1). */
export function step(
  state: ModelState,
  request: HistoryRequest,
): { readonly state: ModelState; readonly result: ModelResult } {
  const draft: Draft = { next: state.revision + 1, keys: state.keys, changed: false };
  let result: ModelResult;
  if (request.kind === "txn") {
    const succeeded = request.compare.every((compare) => holds(state.keys, compare));
    const results = (succeeded ? request.success : request.failure).map((op) => apply(draft, op));
    result = { kind: "txn", succeeded, results };
  } else result = apply(draft, request);
  return { state: draft.changed ? { revision: draft.next, keys: draft.keys } : state, result };
}

/** Whether the request may write, depending on the state. */
export function canWrite(request: HistoryRequest): boolean {
  if (request.kind === "get") return false;
  return request.kind !== "txn" || [...request.success, ...request.failure].some((op) => op.kind !== "get");
}

/** Whether a response matches the model's. The caller compares the revisions. */
export function agrees(response: HistoryResult, model: ModelResult): boolean {
  if (response.kind === "txn") {
    return (
      model.kind === "txn" &&
      response.succeeded === model.succeeded &&
      response.results.length === model.results.length &&
      response.results.every((result, i) => sameResult(result, model.results[i]!))
    );
  }
  return model.kind !== "txn" && sameResult(response, model);
}

export function shown(response: HistoryResult): readonly HistoryKeyValue[] {
  const results = response.kind === "txn" ? response.results : [response];
  return results.flatMap((result) => (result.kind === "get" ? result.kvs : []));
}

export function stateText(state: ModelState): string {
  const keys = [...state.keys.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  return keys.map((kv) => `${kv.key}=${kv.value}@${kv.create},${kv.mod},${kv.version}`).join(";");
}

interface Draft {
  readonly next: number;
  keys: ReadonlyMap<string, HistoryKeyValue>;
  changed: boolean;
}

function matching(
  keys: ReadonlyMap<string, HistoryKeyValue>,
  op: { readonly key: string; readonly end?: string },
): HistoryKeyValue[] {
  if (op.end === undefined) {
    const one = keys.get(op.key);
    return one === undefined ? [] : [one];
  }
  const end = op.end;
  return [...keys.values()]
    .filter((kv) => kv.key >= op.key && (end === "\0" || kv.key < end))
    .sort((a, b) => (a.key < b.key ? -1 : 1));
}

function apply(draft: Draft, op: HistoryOp): HistoryOpResult {
  if (op.kind === "get") return { kind: "get", kvs: matching(draft.keys, op) };
  const keys = new Map(draft.keys);
  if (op.kind === "delete") {
    const gone = matching(draft.keys, op);
    for (const kv of gone) keys.delete(kv.key);
    if (gone.length > 0) {
      draft.keys = keys;
      draft.changed = true;
    }
    return { kind: "delete", deleted: gone.length };
  }
  const old = draft.keys.get(op.key);
  keys.set(op.key, {
    key: op.key,
    value: op.value,
    create: old?.create ?? draft.next,
    mod: draft.next,
    version: (old?.version ?? 0) + 1,
  });
  draft.keys = keys;
  draft.changed = true;
  return { kind: "put" };
}

function holds(keys: ReadonlyMap<string, HistoryKeyValue>, compare: HistoryCompare): boolean {
  const kv = keys.get(compare.key);
  // If the key is absent, a comparison of its value fails, and its other fields count as 0 (etcd-semantics 2.5).
  if (compare.target === "value") return kv !== undefined && kv.value === compare.is;
  return (kv?.[compare.target] ?? 0) === compare.is;
}

function sameResult(a: HistoryOpResult, b: HistoryOpResult): boolean {
  if (a.kind === "get")
    return b.kind === "get" && a.kvs.length === b.kvs.length && a.kvs.every((kv, i) => sameKeyValue(kv, b.kvs[i]!));
  if (a.kind === "delete") return b.kind === "delete" && a.deleted === b.deleted;
  return b.kind === "put";
}

export function sameKeyValue(a: HistoryKeyValue | undefined, b: HistoryKeyValue): boolean {
  return (
    a !== undefined &&
    a.key === b.key &&
    a.value === b.value &&
    a.create === b.create &&
    a.mod === b.mod &&
    a.version === b.version
  );
}
