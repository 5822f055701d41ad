/**
 * The exactly-once checker. Each operation writes its own id, so the store's history shows how often it was applied.
 */
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

/** An operation as its caller saw it. */
export interface OnceOperation {
  readonly id: string;
  /** "rejected" includes a transaction whose comparisons failed. */
  readonly end: "acknowledged" | "rejected" | "unknown";
  /** The revision in the response, if there was one. */
  readonly revision?: number | undefined;
  /** The previous value in the response, if the write requested it. "" if there was none. */
  readonly replaced?: string | undefined;
}

/** A change in the history of the store. */
export interface OnceEffect {
  readonly revision: number;
  readonly key: string;
  /** The operation that wrote it. */
  readonly id: string;
  /** The new value, if the key is a counter. */
  readonly count?: number | undefined;
}

/**
 * Checks that each acknowledged write was applied once, at the revision in its response. A rejected write must not have
 * been applied. A write with unknown outcome may have been applied once.
 */
export function checkExactlyOnce(operations: readonly OnceOperation[], effects: readonly OnceEffect[]): Verdict {
  const known = new Set(operations.map(({ id }) => id));
  /** A transaction may write several keys, but only at one revision. */
  const revisions = new Map<string, Set<number>>();
  const counts = new Map<string, number>();
  const last = new Map<string, string>();
  /** The value that an operation replaced, by `<id> <key>`. */
  const replaced = new Map<string, string>();
  let before = 0;
  for (const { revision, key, id, count } of effects) {
    if (revision < before) return violation(`the history goes back from revision ${before} to ${revision}`);
    before = revision;
    if (!known.has(id)) return violation(`"${id}" at revision ${revision} was not written by any operation`);
    let at = revisions.get(id);
    if (at === undefined) revisions.set(id, (at = new Set()));
    at.add(revision);
    if (at.size > 1) return violation(`"${id}" was applied ${at.size} times, at revisions ${[...at].join(" and ")}`);
    replaced.set(`${id} ${key}`, last.get(key) ?? "");
    last.set(key, id);
    if (count === undefined) continue;
    const expected = (counts.get(key) ?? 0) + 1;
    if (count !== expected) {
      return violation(`counter ${key} is ${count} at revision ${revision}, after ${expected - 1} increments`);
    }
    counts.set(key, count);
  }
  for (const operation of operations) {
    const { id, end, revision } = operation;
    const at = revisions.get(id);
    if (end === "rejected" && at !== undefined) {
      return violation(`"${id}" was rejected, and is in the history at revision ${[...at].join(", ")}`);
    }
    if (end !== "acknowledged") continue;
    if (at === undefined) return violation(`"${id}" was acknowledged, and is nowhere in the history`);
    if (revision !== undefined && !at.has(revision)) {
      return violation(`"${id}" was acknowledged at revision ${revision}, and is at ${[...at].join(", ")}`);
    }
    const previous = operation.replaced;
    if (previous === undefined) continue;
    const keys = [...replaced].filter(([name]) => name.startsWith(`${id} `));
    if (!keys.some(([, value]) => value === previous)) {
      return violation(
        `the response to "${id}" says that it replaced "${previous}", but the history has ${keys.map(([, value]) => `"${value}"`)}`,
      );
    }
  }
  return OK;
}
