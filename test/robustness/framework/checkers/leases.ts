/**
 * The lease checker, based on what holders observed. The deadline counts from when the last renewal was sent. A lease
 * counts as expired when its holder observes that. Both times are conservative, so there are no false alarms.
 */
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

export interface LeaseLife {
  readonly id: string;
  readonly key: string;
  /** Acknowledged grants and renewals. */
  readonly renewals: { readonly sentAt: number; readonly ttlMs: number }[];
  /** When the put of the key with this lease was acknowledged. */
  attachedAt: number | undefined;
  /** The holder has revoked the lease. */
  revoked: boolean;
  /** The results of linearizable reads after the grant, in order. */
  readonly seen: LeaseObservation[];
}

export type LeaseObservation =
  | { readonly kind: "key"; readonly at: number; readonly present: boolean }
  /** `keys` are the attached keys. */
  | { readonly kind: "lease"; readonly at: number; readonly lives: boolean; readonly keys: readonly string[] };

/** Options of `checkLeases()`. */
interface LeaseCheckOptions {
  /** How long after its deadline a lease may expire. Leave this out if faults can delay the expiry. */
  readonly mostLateMs?: number;
  /** The highest rate of a member's clock. With 2, it may run twice as fast as true time. Default 1. */
  readonly fastestClock?: number;
}

/** Checks that no lease expires early, that keys are deleted with their lease, and that no lease is leaked. */
export function checkLeases(lives: readonly LeaseLife[], options: LeaseCheckOptions = {}): Verdict {
  for (const life of lives) {
    const fault = validate(life, options.mostLateMs, options.fastestClock ?? 1);
    if (fault !== undefined) return violation(`lease ${life.id} of ${life.key}: ${fault}`, timeline(life));
  }
  return OK;
}

function timeline(life: LeaseLife): readonly string[] {
  const lines = [
    ...life.renewals.map(({ sentAt, ttlMs }) => [sentAt, `granted or renewed for ${ttlMs} ms (sent)`] as const),
    ...life.seen.map((observation) =>
      observation.kind === "key"
        ? ([observation.at, `its key ${observation.present ? "is there" : "is gone"}`] as const)
        : ([
            observation.at,
            observation.lives ? `it is alive, with ${observation.keys.join(", ") || "no key"}` : "it is gone",
          ] as const),
    ),
  ];
  if (life.attachedAt !== undefined) lines.push([life.attachedAt, `its key ${life.key} was put`]);
  if (life.revoked) lines.push([Infinity, "its holder revoked it"]);
  return lines
    .sort((a, b) => a[0] - b[0])
    .slice(-12)
    .map(([at, what]) => `${at === Infinity ? "at some time" : `${at.toFixed(1)} ms`}: ${what}`);
}

function validate(life: LeaseLife, mostLateMs: number | undefined, fastestClock: number): string | undefined {
  // If the leader's clock runs fast, the lease may expire this much earlier.
  const deadline = Math.max(...life.renewals.map(({ sentAt, ttlMs }) => sentAt + ttlMs / fastestClock));
  let endedAt: number | undefined;
  for (const observation of life.seen) {
    const ended =
      observation.kind === "lease"
        ? !observation.lives
        : !observation.present && life.attachedAt !== undefined && observation.at >= life.attachedAt;
    const at = observation.at.toFixed(1);
    if (ended) {
      if (!life.revoked && observation.at < deadline) {
        return `the ${observation.kind} was gone at ${at} ms, before its deadline at ${deadline.toFixed(1)} ms`;
      }
      endedAt ??= observation.at;
      continue;
    }
    if (endedAt !== undefined) {
      // The key has outlived its lease, or the lease has come back.
      const alive = observation.kind === "lease" || observation.present;
      if (alive)
        return `the ${observation.kind} was there at ${at} ms, though it was seen gone at ${endedAt.toFixed(1)} ms`;
    }
    if (observation.kind === "lease" && life.attachedAt !== undefined && !observation.keys.includes(life.key)) {
      return `it was alive at ${at} ms without its key`;
    }
    if (mostLateMs !== undefined && observation.at > deadline + mostLateMs) {
      return `the ${observation.kind} was still there at ${at} ms, ${(observation.at - deadline).toFixed(1)} ms after its deadline`;
    }
  }
  return undefined;
}
