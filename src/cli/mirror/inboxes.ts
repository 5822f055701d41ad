/**
 * A new job of a group waits in the group's inbox until a worker numbers it (docs/internals/file-format.md). Only the mod
 * revisions order these jobs, and the keys within one revision. So the mirror must write them in that order.
 */
import { compareBytes } from "../../base/bytes.ts";
import { compareJobs, inboxOf } from "../../concurrency/queue/copy.ts";
import type { KeyValue } from "../../protocol/key-value.ts";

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
