import {
  checkLinearizability,
  isSerializable,
  type LinearizabilityOptions,
} from "../../../../src/testing/checkers/linearizability.ts";
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";
import { describeOperation, operationsOf } from "../../../../src/testing/history.ts";
import type { RunRecord } from "./run-record.ts";

/**
 * A serializable read may be stale, but it must show exactly the state at its revision. The reads of one member must
 * never go back to an older revision, except after a restart.
 */
export function checkSerializable(records: readonly RunRecord[], options: LinearizabilityOptions = {}): Verdict {
  const operations = operationsOf(records);
  const starts = new Map<string, number[]>();
  for (const record of records) {
    if (record.type !== "note" || (record.note !== "start" && record.note !== "stop")) continue;
    starts.set(record.member, [...(starts.get(record.member) ?? []), record.time]);
  }

  // Compare each read with the earlier responses of the same member. Its revision must not be lower than theirs.
  const reads = operations.filter((operation) => operation.outcome === "ok" && isSerializable(operation));
  const members = new Set(reads.map((read) => read.result!.member));
  for (const member of members) {
    const mine = reads.filter((read) => read.result!.member === member);
    const answered = [...mine].sort((a, b) => a.returned - b.returned);
    const called = [...mine].sort((a, b) => a.invoked - b.invoked);
    const runs = starts.get(member) ?? [];
    let newest = answered[0]!;
    let taken = 0;
    for (const read of called) {
      for (; taken < answered.length && answered[taken]!.returned < read.invoked; taken++) {
        const earlier = answered[taken]!;
        const restarted = runs.some((time) => time >= newest.invoked && time <= earlier.returned);
        if (taken === 0 || restarted || earlier.result!.revision > newest.result!.revision) newest = earlier;
      }
      if (taken === 0 || newest.result!.revision <= read.result!.revision) continue;
      if (runs.some((time) => time >= newest.invoked && time <= read.returned)) continue;
      return violation(
        `member ${member} went back in time: ${describeOperation(newest)}, and later ${describeOperation(read)}`,
      );
    }
  }

  const both = checkLinearizability(operations, { ...options, withSerializable: true });
  if (both.verdict === "ok") return OK;
  // If no order explains the linearizable operations alone, the serializable reads are not to blame.
  const order = checkLinearizability(operations, options);
  if (order.verdict !== "ok")
    return { verdict: "unknown", message: `no order of writes to compare with: ${order.message}` };
  return both.verdict === "violation" ? violation(`serializable: ${both.message}`) : both;
}
