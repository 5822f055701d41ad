import { OK, type Verdict, violation } from "./verdict.ts";

/**
 * The period in which a holder believes that it holds the lock or the leadership.
 * @beta
 */
export interface Tenure {
  readonly holder: string;
  readonly fencingToken: number;
  readonly from: number;
  /** When the holder released the lock, or learned that it had lost it. */
  until: number;
  /** The holder's lease lives at least until this time. */
  deadline: number;
  /** The holder lost its session. */
  lost: boolean;
  /**
   * True if the release failed, or got no response. The holder may then still hold the lock, and get the same token
   * again.
   */
  kept?: boolean;
}

/**
 * An attempted write, in a transaction that is guarded by the holder's fencing token.
 * @beta
 */
export interface FencedWrite {
  readonly id: string;
  readonly holder: string;
  readonly fencingToken: number;
  /** "fenced": the fencing token was stale. "rejected": another error, and nothing was written. */
  outcome: "committed" | "fenced" | "rejected" | "unknown";
}

/**
 * A fenced write that was committed to the store.
 * @beta
 */
export interface CommittedWrite {
  readonly revision: number;
  readonly fencingToken: number;
  readonly id: string;
}

/**
 * A period in which a holder's process was paused. `until` is Infinity while the pause lasts.
 * @beta
 */
export interface Pause {
  readonly holder: string;
  readonly from: number;
  until: number;
}

/**
 * The history of one lock or election.
 * @beta
 */
export interface Contention {
  readonly tenures: readonly Tenure[];
  readonly writes: readonly FencedWrite[];
  /** In revision order. */
  readonly committed: readonly CommittedWrite[];
  readonly pauses: readonly Pause[];
  /** How late a holder may notice that it has lost its session, in milliseconds. Default 0, for virtual time. */
  readonly slackMs?: number;
}

/**
 * Checks three guarantees of a lock or an election. Fenced writes take effect in the order of their fencing tokens.
 * There is one holder at a time (mutual exclusion). A holder learns in time that it has lost its session.
 *
 * @beta
 */
export function checkFencing(contention: Contention): Readonly<Record<string, Verdict>> {
  return {
    "no write with a stale fencing token commits": checkNoStaleWrites(contention),
    "writes match their responses": checkResponses(contention),
    "fencing tokens increase": checkTokensIncrease(contention),
    "one holder at a time": checkMutualExclusion(contention),
    "a lost session is detected in time": checkLossDetection(contention),
  };
}

function checkNoStaleWrites({ committed }: Contention): Verdict {
  let newest: CommittedWrite | undefined;
  for (const effect of committed) {
    if (newest !== undefined && effect.fencingToken < newest.fencingToken) {
      return violation(
        `write ${effect.id} with token ${effect.fencingToken} committed at revision ${effect.revision}, after ${newest.id} with token ${newest.fencingToken}`,
      );
    }
    newest = effect;
  }
  return OK;
}

function checkResponses({ writes, committed }: Contention): Verdict {
  const times = new Map<string, number>();
  for (const { id } of committed) times.set(id, (times.get(id) ?? 0) + 1);
  const known = new Map(writes.map((effect) => [effect.id, effect]));
  for (const { id, fencingToken, revision } of committed) {
    const effect = known.get(id);
    if (effect === undefined) return violation(`revision ${revision} holds write ${id}, which no client sent`);
    if (effect.fencingToken !== fencingToken)
      return violation(`write ${id} with token ${effect.fencingToken} committed with token ${fencingToken}`);
  }
  for (const { id, outcome } of writes) {
    const count = times.get(id) ?? 0;
    if (count > 1) return violation(`write ${id} committed ${count} times`);
    if (outcome === "committed" && count === 0) return violation(`write ${id} was acknowledged, but did not commit`);
    if ((outcome === "fenced" || outcome === "rejected") && count > 0)
      return violation(`write ${id} was ${outcome}, but committed`);
  }
  return OK;
}

function checkTokensIncrease({ tenures }: Contention): Verdict {
  let last: Tenure | undefined;
  for (const tenure of inOrder(tenures)) {
    const isAgain = last?.kept === true && tenure.holder === last.holder && tenure.fencingToken === last.fencingToken;
    if (last !== undefined && tenure.fencingToken <= last.fencingToken && !isAgain) {
      return violation(`${describe(tenure)} came after ${describe(last)}`);
    }
    last = tenure;
  }
  return OK;
}

/** Until a holder releases the lock or its deadline passes, no other process may hold it. */
function checkMutualExclusion({ tenures }: Contention): Verdict {
  const pair = overlaps(tenures, (tenure) => Math.min(tenure.until, tenure.deadline))[0];
  return pair === undefined ? OK : violation(`${describe(pair[1])} began while ${describe(pair[0])} held`);
}

function checkLossDetection({ tenures, pauses, slackMs = 0 }: Contention): Verdict {
  for (const tenure of tenures) {
    if (!tenure.lost) continue;
    let due = tenure.deadline;
    // A holder that is paused at its deadline notices the loss when it resumes.
    for (const { holder, from, until } of [...pauses].sort((a, b) => a.from - b.from)) {
      if (holder === tenure.holder && from <= due && until >= due) due = until;
    }
    if (tenure.until > due + slackMs) {
      return violation(
        `${describe(tenure)} should have detected its loss at ${due.toFixed(1)}, but did so at ${tenure.until.toFixed(1)}`,
      );
    }
  }
  return OK;
}

/**
 * Counts how often two holders believed at the same time that they held the lock. This happens when a holder is paused
 * past its deadline. No lock can prevent that, but fenced writes stay safe.
 */
export function unguardedOverlaps(tenures: readonly Tenure[]): number {
  return overlaps(tenures, ({ until }) => until).length;
}

function overlaps(tenures: readonly Tenure[], end: (tenure: Tenure) => number): (readonly [Tenure, Tenure])[] {
  const pairs: (readonly [Tenure, Tenure])[] = [];
  const before: Tenure[] = [];
  for (const tenure of inOrder(tenures)) {
    for (const other of before) if (end(other) > tenure.from) pairs.push([other, tenure]);
    before.push(tenure);
  }
  return pairs;
}

function inOrder(tenures: readonly Tenure[]): readonly Tenure[] {
  return [...tenures].sort((a, b) => a.from - b.from || a.fencingToken - b.fencingToken);
}

function describe({ holder, fencingToken, from, until }: Tenure): string {
  return `${holder} (token ${fencingToken}, ${from.toFixed(1)} to ${until.toFixed(1)} ms)`;
}
