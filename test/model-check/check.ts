import { expect, test } from "vitest";
import type { Case } from "./cases.ts";
import { search } from "./search.ts";

/** The largest case takes two minutes of processor time. The bound only ends a hang. */
const TIMEOUT_MS = 900_000;

/** One test for each case: every order of events keeps all promises, and no fewer worlds are seen than before. */
export function checkAll(cases: readonly Case[]): void {
  for (const { name, what, model, worlds } of cases) {
    test(
      `${name}: ${what}`,
      async () => {
        const built = await model();
        const found = await search(built);
        if (found.broken !== undefined) expect.fail([found.broken.promise, ...found.broken.story].join("\n  "));
        expect(found.complete).toBe(true);
        expect(found.worlds).toBeGreaterThanOrEqual(worlds!);
        await built.check?.(100);
      },
      TIMEOUT_MS,
    );
  }
}
