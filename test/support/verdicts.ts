import type { Verdict } from "../../src/testing/index.ts";

/** The violated guarantees, each with the checker's message. */
export function violations(verdicts: Readonly<Record<string, Verdict>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(verdicts).flatMap(([guarantee, verdict]) =>
      verdict.verdict === "ok" ? [] : [[guarantee, verdict.message]],
    ),
  );
}
