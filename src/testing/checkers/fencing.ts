import { OK, type Verdict, violation } from "./verdict.ts";

/** The period in which a holder believes that it holds the lock or the leadership. */
export interface Tenure {
  readonly holder: string;
  readonly token: number;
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

/** An attempted write, in a transaction that is guarded by the holder's fencing token. */
export interface Effect {
  readonly id: string;
  readonly holder: string;
  readonly token: number;
  /** "refused": the fencing token was stale. "rejected": another error, and nothing was written. */
  outcome: "landed" | "refused" | "rejected" | "unknown";
}

/** A fenced write that was committed to the store. */
export interface LandedEffect {
  readonly revision: number;
  readonly token: number;
  readonly id: string;
}

/** A period in which a holder's process was paused. `until` is Infinity while the pause lasts. */
export interface Pause {
  readonly holder: string;
  readonly from: number;
  until: number;
}

/** The history of one lock or election. */
export interface Contention {
  readonly tenures: readonly Tenure[];
  readonly effects: readonly Effect[];
  /** In revision order. */
  readonly landed: readonly LandedEffect[];
  readonly pauses: readonly Pause[];
  /** How late a holder may notice that it has lost its session, in milliseconds. Default 0, for virtual time. */
  readonly slackMs?: number;
}

/**
 * Checks three guarantees of a lock or an election. Fenced writes take effect in the order of their fencing tokens.
 * There is one holder at a time (mutual exclusion). A holder learns in time that it has lost its session.
 */
export function checkFencing(contention: Contention): Readonly<Record<string, Verdict>> {
  return {
    "no effect of an older token lands late": late(contention),
    "effects match their answers": answered(contention),
    "tokens rise": rising(contention),
    "one holder at a time": alone(contention),
    "losses are learned in time": learned(contention),
  };
}

function late({ landed }: Contention): Verdict {
  let newest: LandedEffect | undefined;
  for (const effect of landed) {
    if (newest !== undefined && effect.token < newest.token) {
      return violation(
        `effect ${effect.id} of token ${effect.token} landed at revision ${effect.revision}, after ${newest.id} of token ${newest.token}`,
      );
    }
    newest = effect;
  }
  return OK;
}

function answered({ effects, landed }: Contention): Verdict {
  const times = new Map<string, number>();
  for (const { id } of landed) times.set(id, (times.get(id) ?? 0) + 1);
  const known = new Map(effects.map((effect) => [effect.id, effect]));
  for (const { id, token, revision } of landed) {
    const effect = known.get(id);
    if (effect === undefined) return violation(`revision ${revision} holds effect ${id}, which nobody asked for`);
    if (effect.token !== token) return violation(`effect ${id} of token ${effect.token} landed with token ${token}`);
  }
  for (const { id, outcome } of effects) {
    const count = times.get(id) ?? 0;
    if (count > 1) return violation(`effect ${id} landed ${count} times`);
    if (outcome === "landed" && count === 0) return violation(`effect ${id} was acknowledged, but did not land`);
    if ((outcome === "refused" || outcome === "rejected") && count > 0)
      return violation(`effect ${id} was ${outcome}, but landed`);
  }
  return OK;
}

function rising({ tenures }: Contention): Verdict {
  let last: Tenure | undefined;
  for (const tenure of inOrder(tenures)) {
    const isAgain = last?.kept === true && tenure.holder === last.holder && tenure.token === last.token;
    if (last !== undefined && tenure.token <= last.token && !isAgain) {
      return violation(`${describe(tenure)} came after ${describe(last)}`);
    }
    last = tenure;
  }
  return OK;
}

/** Until a holder releases the lock or its deadline passes, no other process may hold it. */
function alone({ tenures }: Contention): Verdict {
  const pair = overlaps(tenures, (tenure) => Math.min(tenure.until, tenure.deadline))[0];
  return pair === undefined ? OK : violation(`${describe(pair[1])} began while ${describe(pair[0])} held`);
}

function learned({ tenures, pauses, slackMs = 0 }: Contention): Verdict {
  for (const tenure of tenures) {
    if (!tenure.lost) continue;
    let due = tenure.deadline;
    // A holder that is paused at its deadline notices the loss when it resumes.
    for (const { holder, from, until } of [...pauses].sort((a, b) => a.from - b.from)) {
      if (holder === tenure.holder && from <= due && until >= due) due = until;
    }
    if (tenure.until > due + slackMs) {
      return violation(
        `${describe(tenure)} could know of its loss at ${due.toFixed(1)}, and knew at ${tenure.until.toFixed(1)}`,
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
  return [...tenures].sort((a, b) => a.from - b.from || a.token - b.token);
}

function describe({ holder, token, from, until }: Tenure): string {
  return `${holder} (token ${token}, ${from.toFixed(1)} to ${until.toFixed(1)} ms)`;
}
