/**
 * The lost write checker. It is simpler than the linearizability checker, so both are unlikely to miss the same lost
 * write.
 */
import { describeOperation, type HistoryKeyValue, type HistoryOp, type Operation } from "../history.ts";
import { OK, type Verdict, violation } from "./verdict.ts";

/**
 * The whole store, as a linearizable read returned it after all operations.
 * @beta
 */
export interface FinalState {
  readonly revision: number;
  readonly kvs: readonly HistoryKeyValue[];
}

/**
 * Checks that no acknowledged write is lost: at the end, each key must have its last acknowledged value or a later one.
 *
 * @beta
 */
export function checkLostWrites(operations: readonly Operation[], final: FinalState): Verdict {
  interface LastWrite {
    readonly revision: number;
    /** Undefined for a deletion. */
    readonly value: string | undefined;
    readonly operation: Operation;
  }
  const lastWrites = new Map<string, LastWrite>();
  const mayDelete: { readonly key: string; readonly end: string | undefined }[] = [];

  for (const operation of operations) {
    if (operation.outcome === "fail") continue;
    for (const [op, deleted] of effects(operation)) {
      if (op.kind === "get") continue;
      if (operation.result === undefined) {
        if (op.kind === "delete") mayDelete.push({ key: op.key, end: op.end });
        continue;
      }
      const { revision } = operation.result;
      if (revision > final.revision) {
        return violation(`the store ended at revision ${final.revision}, before ${describeOperation(operation)}`);
      }
      if (op.kind === "put") record(op.key, { revision, value: op.value, operation });
      else if (deleted > 0) {
        // A range delete removes every key in the range.
        const touched = op.end === undefined ? [op.key] : [...lastWrites.keys()].filter((key) => within(key, op));
        for (const key of touched) record(key, { revision, value: undefined, operation });
      }
    }
  }
  function record(key: string, write: LastWrite): void {
    const known = lastWrites.get(key);
    // Writes with equal revisions are from one transaction, in its order.
    if (known === undefined || known.revision <= write.revision) lastWrites.set(key, write);
  }

  const finals = new Map(final.kvs.map((kv) => [kv.key, kv]));
  for (const [key, write] of lastWrites) {
    const kv = finals.get(key);
    if (write.value === undefined) {
      if (kv !== undefined && kv.mod <= write.revision) {
        return violation(`key ${key} came back as ${kv.value}@${kv.mod} after ${describeOperation(write.operation)}`);
      }
      continue;
    }
    if (kv === undefined) {
      if (mayDelete.some((range) => within(key, range))) continue;
      // A range delete that comes earlier in `operations` may have been applied later, and deleted this key.
      const gone = operations.some(
        (operation) =>
          operation.result !== undefined &&
          operation.result.revision > write.revision &&
          effects(operation).some(([op, deleted]) => op.kind === "delete" && deleted > 0 && within(key, op)),
      );
      if (!gone) return violation(`key ${key} is gone after ${describeOperation(write.operation)}`);
    } else if (kv.mod < write.revision) {
      return violation(`key ${key} ended as ${kv.value}@${kv.mod}, before ${describeOperation(write.operation)}`);
    } else if (kv.mod === write.revision && kv.value !== write.value) {
      return violation(`key ${key} ended as ${kv.value}@${kv.mod}, unlike ${describeOperation(write.operation)}`);
    }
  }
  return OK;
}

/** The parts of an operation that may have written, each with the number of keys that it deleted. */
function effects(operation: Operation): [HistoryOp, number][] {
  const { request, result } = operation;
  if (request.kind !== "txn") return [[request, result?.kind === "delete" ? result.deleted : 0]];
  if (result === undefined || result.kind !== "txn") {
    return [...request.success, ...request.failure].map((op) => [op, 0]);
  }
  return (result.succeeded ? request.success : request.failure).map((op, i) => {
    const opResult = result.results[i];
    return [op, opResult?.kind === "delete" ? opResult.deleted : 0];
  });
}

function within(key: string, range: { readonly key: string; readonly end?: string | undefined }): boolean {
  if (range.end === undefined) return key === range.key;
  return key >= range.key && (range.end === "\0" || key < range.end);
}
