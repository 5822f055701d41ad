import type { Verdict } from "../../src/testing/index.ts";

/** The violated guarantees, each with the checker's message. */
export function broken(verdicts: Readonly<Record<string, Verdict>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(verdicts).flatMap(([promise, verdict]) =>
      verdict.verdict === "ok" ? [] : [[promise, verdict.message]],
    ),
  );
}
