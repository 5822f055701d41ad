/**
 * The result of a checker. "unknown" means that the checker gave up at a limit, which the message names. That also
 * fails a run.
 *
 * @beta
 */
export type Verdict =
  | { readonly verdict: "ok" }
  /** `fragment` is the smallest part of the history that shows the violation. */
  | { readonly verdict: "violation"; readonly message: string; readonly fragment?: readonly string[] }
  | { readonly verdict: "unknown"; readonly message: string };

export const OK: Verdict = { verdict: "ok" };

export function violation(message: string, fragment?: readonly string[]): Verdict {
  return fragment === undefined ? { verdict: "violation", message } : { verdict: "violation", message, fragment };
}
