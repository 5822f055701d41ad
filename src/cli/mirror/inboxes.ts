/**
 * A new job of a group waits in the group's inbox until a worker numbers it (docs/internals/file-format.md). Only the mod
 * revisions order these jobs, and the keys within one revision. So the mirror must write them in that order.
 */
import { compareBytes, decodeUtf8, toByteString } from "../../base/bytes.ts";
import { isObject } from "../../base/validate.ts";
import { parsedOrUndefined } from "../../concurrency/json.ts";
import type { KeyValue } from "../../protocol/key-value.ts";

/** The prefix of the inbox, if this is one of its keys. An application's own key may have such a name, but not such a value. */
export function inboxOf(kv: KeyValue | undefined): string | undefined {
  if (kv === undefined || !toByteString(kv.key).includes("/inbox/")) return undefined;
  const fields = parsedOrUndefined(decodeUtf8(kv.value));
  if (!isObject(fields) || typeof fields.id !== "string" || typeof fields.group !== "string") return undefined;
  const key = decodeUtf8(kv.key);
  // The id may itself look like the key of an inbox.
  return key.endsWith(fields.id)
    ? /^.+\/inbox\/[^/]+(?=\/\d{16}\/$)/s.exec(key.slice(0, -fields.id.length))?.[0]
    : undefined;
}

export function compareJobs(a: KeyValue, b: KeyValue): number {
  return a.modRevision - b.modRevision || compareBytes(a.key, b.key);
}

interface Change {
  readonly source: KeyValue | undefined;
}

/** Moves the jobs of a transaction to its end, in their order, because the transaction may have to be split. */
export function withJobsLast<C extends Change>(transaction: readonly C[]): readonly C[] {
  const { jobs = [], others = [] } = Object.groupBy(transaction, ({ source }) =>
    inboxOf(source) === undefined ? "others" : "jobs",
  );
  return [...others, ...jobs.sort((a, b) => compareJobs(a.source!, b.source!))];
}

/** The jobs of a batch get one revision, so the keys of each inbox must ascend in it. */
export class BatchedJobs {
  /** The greatest key of each inbox. */
  readonly #lastKeys = new Map<string, Uint8Array>();

  /** Whether a job would overtake one of the batch. */
  wouldReorder(changes: readonly Change[]): boolean {
    return changes.some(({ source }) => {
      const last = this.#lastKeys.size === 0 ? undefined : this.#lastKeys.get(inboxOf(source) ?? "");
      return last !== undefined && compareBytes(source!.key, last) < 0;
    });
  }

  /** The jobs must be in their order. */
  add(changes: readonly Change[]): void {
    for (const { source } of changes) {
      const inbox = inboxOf(source);
      if (inbox !== undefined) this.#lastKeys.set(inbox, source!.key);
    }
  }

  clear(): void {
    this.#lastKeys.clear();
  }
}
