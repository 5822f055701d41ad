/**
 * Shrinks a history to the smallest part that still shows a violation. Each step only removes information: an
 * operation, or the response to a write. That cannot cause a violation, so a violation that remains is real.
 */
import type { Verdict } from "../../../src/testing/checkers/verdict.ts";
import { describeOperation, type Operation } from "../../../src/testing/history.ts";

type Check = (operations: readonly Operation[]) => Verdict;

/** The maximum calls of the checker, because each may be slow. */
const CHECKS_MAX = 300;
const LINES_MAX = 60;

/** Returns the operations that are needed for the violation. If `check` finds no violation, returns all operations. */
function shrink(operations: readonly Operation[], check: Check): readonly Operation[] {
  let left = CHECKS_MAX;
  const broken = (some: readonly Operation[]): boolean => left-- > 0 && check(some).verdict === "violation";
  if (!broken(operations)) return operations;

  // First find the shortest prefix that shows the violation. Operations that complete later get an unknown outcome.
  const ends = operations.map(({ returned }) => returned).filter((at) => at !== Infinity);
  ends.sort((a, b) => a - b);
  const until = (at: number): readonly Operation[] =>
    operations
      .filter(({ invoked }) => invoked <= at)
      .map((operation) => (operation.returned <= at ? operation : withoutResponse(operation)));
  let low = 0;
  let high = ends.length - 1;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (broken(until(ends[middle]!))) high = middle;
    else low = middle + 1;
  }
  let kept = ends.length === 0 ? operations : until(ends[high]!);
  if (!broken(kept)) kept = operations;

  // Then remove reads and rejected operations. Keep other writes without their responses, because they may have been
  // applied.
  const without = (operation: Operation): Operation | undefined => {
    const reads = operation.request.kind === "get";
    return operation.outcome === "fail" || reads ? undefined : withoutResponse(operation);
  };
  for (let size = Math.max(1, kept.length >> 1); size >= 1 && left > 0; size >>= 1) {
    for (let from = 0; from < kept.length && left > 0; from += size) {
      const less = kept.flatMap((operation, i) => {
        if (i < from || i >= from + size || operation.outcome === "unknown") return [operation];
        const weaker = without(operation);
        return weaker === undefined ? [] : [weaker];
      });
      const changed = less.length < kept.length || less.some((operation, i) => operation !== kept[i]);
      if (changed && broken(less)) {
        if (less.length < kept.length) from -= kept.length - less.length;
        kept = less;
        from = Math.max(-size, from);
      }
    }
  }
  return kept;
}

/** Adds to a violation the operations that show it, in the order of their calls. */
export function withFragment(verdict: Verdict, operations: readonly Operation[], check: Check): Verdict {
  if (verdict.verdict !== "violation" || verdict.fragment !== undefined) return verdict;
  const kept = shrink(operations, check);
  const completed = kept.filter(({ outcome }) => outcome !== "unknown");
  const lines = completed.slice(0, LINES_MAX).map(describeOperation);
  if (completed.length > LINES_MAX) lines.push(`and ${completed.length - LINES_MAX} more`);
  const hidden = kept.length - completed.length;
  if (hidden > 0) lines.push(`plus ${hidden} writes whose responses do not matter: each may have happened or not`);
  const again = check(kept);
  return { ...verdict, message: again.verdict === "violation" ? again.message : verdict.message, fragment: lines };
}

function withoutResponse(operation: Operation): Operation {
  return { ...operation, returned: Infinity, outcome: "unknown", result: undefined };
}
