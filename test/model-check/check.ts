import { expect, test } from "vitest";
import type { Case } from "./cases.ts";
import { search } from "./search.ts";

/** The largest case takes seven minutes of CPU time. The timeout only catches hangs. */
const TIMEOUT_MS = 2_700_000;

/**
 * One test per case: every interleaving preserves all invariants, and the search visits no fewer worlds than before.
 */
export function checkAll(cases: readonly Case[]): void {
  for (const { name, what, model, worlds } of cases) {
    test(
      `${name}: ${what}`,
      async () => {
        const built = await model();
        const found = await search(built);
        if (found.violation !== undefined)
          expect.fail([found.violation.invariant, ...found.violation.trace].join("\n  "));
        expect(found.complete).toBe(true);
        expect(found.worlds).toBeGreaterThanOrEqual(worlds!);
        await built.check?.(100);
      },
      TIMEOUT_MS,
    );
  }
}
