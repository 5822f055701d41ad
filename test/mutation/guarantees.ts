/**
 * The guarantees of the Raft core's rules, by id (docs/internals/spec/raft-notes.md, sections 4 and 13), followed by
 * those of the model checking cases.
 */
const RULES: Readonly<Record<string, string>> = {
  O1: "one leader per term",
  O2: "logs agree",
  O3: "a leader has every committed entry",
  O4: "one history is applied",
  O5: "committed is durable on a quorum",
  O6: "votes and acknowledgements are durable before they are sent",
  O7: "what is committed stays",
  O8: "configurations follow from each other",
  O9: "reads see what was committed before",
  O11: "a healed group converges",
  O13: "equal index, equal state",
  U3: "a rejected proposal is never applied",
  U4: "every proposal gets a result",
  U5: "no proposal is applied twice",
  U6: "every read gets a result",
  W10: "nothing is applied before it is durable here",
  "once-applied": "a write is applied at most once",
  "once-ok": "a write that succeeded is applied",
  "once-rejected": "a write that was rejected is never applied",
  "lock-holder": "one client at a time holds the lock",
  "lock-token": "each holder of a lock has a higher token than all before",
  "lock-free": "nobody waits for a lock that nobody needs",
  "lock-place": "a waiter keeps its place while its key exists",
  "lock-outcome": "a call that changed nothing leaves no key behind",
  "start-forgot": "a member that has lost its data does not take part",
  "start-lost": "a cluster is bootstrapped only once",
  "start-rejected": "a member that never had data may take part",
  "once-equal": "members that applied the same entries are equal",
  "lease-early": "a lease lives for its whole TTL after a renewal",
  "lease-stays": "a lease that nobody renews expires",
  "lease-keys": "the keys of a lease live as long as the lease",
};

/** The rule that an error of the core's harness names, with its guarantee. `undefined` for any other error. */
export function guaranteeOf(error: unknown): { readonly guarantee: string; readonly message: string } | undefined {
  const message = error instanceof Error ? error.message : String(error);
  if (message.includes("the group never comes to rest")) return { guarantee: `O11: ${RULES.O11}`, message };
  const rule = /^([A-Z]{1,2}\d+|(?:kv|lease|lock|once|start)-[a-z]+)\b/.exec(
    message.replace(/^.*an invariant was violated: /s, ""),
  )?.[1];
  if (rule === undefined) return undefined;
  const name = RULES[rule];
  return { guarantee: name === undefined ? `invariant ${rule}` : `${rule}: ${name}`, message };
}
