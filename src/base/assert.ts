/**
 * An invariant violation. The member stops, because continuing could lose data (raft-notes J6). `rule` is the id of the
 * violated rule.
 */
export class InvariantError extends Error {
  override readonly name = "InvariantError";
  readonly rule: string;
  /** The message without the rule. */
  readonly what: string;

  constructor(rule: string, what: string) {
    super(`${rule}: ${what}`);
    this.rule = rule;
    this.what = what;
  }
}

export function fail(rule: string, message: string): never {
  throw new InvariantError(rule, message);
}
