/**
 * Programs that call the concurrency API as applications do. A program is plain data, so that fast-check can shrink it,
 * with its faults and delays. Each step starts `afterMs` after the one before, and does not wait for it.
 */
import * as fc from "fast-check";
import type { Isolation } from "../../../../src/concurrency/stm.ts";

/** How the caller gives up. */
export type Limit = { readonly by: "timeout" | "abort"; readonly ms: number } | undefined;

export interface StmStep {
  readonly kind: "stm";
  readonly isolation: Isolation;
  /** These reads overlap. Each begins after its delay. */
  readonly reads: readonly { readonly key: number; readonly delayMs: number }[];
  readonly writes: readonly number[];
  readonly throws: boolean;
  readonly limit: Limit;
}

export interface HoldStep {
  readonly kind: "hold";
  readonly api: "withLock" | "acquireLock" | "lead" | "Mutex" | "Election";
  readonly holdMs: number;
  readonly throws: boolean;
  readonly limit: Limit;
}

export interface ShareStep {
  readonly kind: "share";
  readonly names: readonly string[];
  /** Infinity for a reader, and undefined for an exclusive holder. */
  readonly permits: number | undefined;
  /** Only for a semaphore. Default 1. */
  readonly weight?: number;
  readonly tries: boolean;
  readonly holdMs: number;
  readonly throws: boolean;
  readonly limit: Limit;
}

export interface OnceStep {
  readonly kind: "initializeOnce";
  readonly runMs: number;
  readonly throws: boolean;
  readonly limit: Limit;
}

export interface PresentStep {
  readonly kind: "present";
  /** Undefined: the key stays registered until the program ends. */
  readonly closeAfterMs: number | undefined;
  readonly setAfterMs: number | undefined;
  readonly limit: Limit;
}

export interface LeaveStep {
  readonly kind: "leave iterator";
  readonly source: "watch" | "list" | "observeElection" | "updates" | "keepAlive" | "snapshot";
  /** `return()` is called after this time, while a `next()` may be pending. */
  readonly ms: number;
}

/** A loop that computes in each round, and awaits nothing but the source. */
export interface BusyStep {
  readonly kind: "busy loop";
  readonly source: "list" | "watch" | "updates" | "embedded get" | "embedded status";
}

export interface FaultStep {
  readonly kind: "fault";
  readonly fault: "partition member" | "crash member" | "partition client" | "partition link" | "pause client";
  readonly member: number;
  readonly ms: number;
}

export type Action =
  | StmStep
  /** Reads and writes the documented number of keys. */
  | { readonly kind: "wide stm" }
  /** Another client writes all keys of the `stm` steps together, once in each round trip. */
  | { readonly kind: "write"; readonly times: number }
  | { readonly kind: "compact" }
  | HoldStep
  | ShareStep
  | OnceStep
  | PresentStep
  /** An operator deletes the oldest key below a prefix, or revokes its lease. */
  | { readonly kind: "delete"; readonly prefix: "lock/" | "once/" | "services/"; readonly revoke: boolean }
  | LeaveStep
  | BusyStep
  | FaultStep;

export type Step = Action & { readonly afterMs: number; readonly machine: number };

export const MACHINES = 3;
export const STM_KEYS = 3;

/** A round trip takes 1 to 4 ms. So short times hit each `await` of a call, and long ones hit TTLs and elections. */
const short = fc.nat(12);
const time = fc.oneof({ arbitrary: fc.nat(30), weight: 3 }, { arbitrary: fc.nat(4_000), weight: 2 });
const seldom = fc.nat(5).map((n) => n === 5);
const maybe = <T>(arbitrary: fc.Arbitrary<T>) => fc.option(arbitrary, { nil: undefined, freq: 2 });
const limit: fc.Arbitrary<Limit> = maybe(fc.record({ by: fc.constantFrom("timeout", "abort"), ms: time }));
const key = fc.nat(STM_KEYS - 1);
const kind = <const K extends string>(name: K) => fc.constant(name);

const stm: fc.Arbitrary<Action> = fc.record({
  kind: kind("stm"),
  isolation: fc.constantFrom("SerializableSnapshot", "Serializable", "RepeatableReads", "ReadCommitted"),
  reads: fc.array(fc.record({ key, delayMs: fc.nat(4) }), { maxLength: 4 }),
  writes: fc.uniqueArray(key),
  throws: seldom,
  limit,
});
const write: fc.Arbitrary<Action> = fc.record({ kind: kind("write"), times: fc.integer({ min: 1, max: 12 }) });
const wide: fc.Arbitrary<Action> = fc.record({ kind: kind("wide stm") });
const compact: fc.Arbitrary<Action> = fc.record({ kind: kind("compact") });
const hold: fc.Arbitrary<Action> = fc.record({
  kind: kind("hold"),
  api: fc.constantFrom("withLock", "acquireLock", "lead", "Mutex", "Election"),
  holdMs: fc.oneof(time, fc.constant(8_000)),
  throws: seldom,
  limit,
});
const share = (names: readonly string[], ...permits: ShareStep["permits"][]): fc.Arbitrary<Action> =>
  fc.record({
    kind: kind("share"),
    names: fc.shuffledSubarray([...names], { minLength: 1 }),
    permits: fc.constantFrom(...permits),
    tries: seldom,
    holdMs: time,
    throws: seldom,
    limit,
  });
/** Some callers disagree about the permits. */
const permit = share(["lock/a"], 2, 2, 2, 2, 2, 2, 3, undefined);
const weighted = fc
  .tuple(share(["lock/a"], 4), fc.constantFrom(1, 1, 2, 3, 4))
  .map(([step, weight]): Action => ({ ...(step as ShareStep), weight }));
const readOrWrite = share(["lock/a"], Infinity, Infinity, undefined);
const several = share(["lock/a", "lock/b", "lock/c"], undefined, undefined, undefined, Infinity);
const once: fc.Arbitrary<Action> = fc.record({ kind: kind("initializeOnce"), runMs: time, throws: seldom, limit });
const present: fc.Arbitrary<Action> = fc.record({
  kind: kind("present"),
  closeAfterMs: maybe(time),
  setAfterMs: maybe(time),
  limit,
});
const deletion = (...prefixes: ("lock/" | "once/" | "services/")[]): fc.Arbitrary<Action> =>
  fc.record({ kind: kind("delete"), prefix: fc.constantFrom(...prefixes), revoke: seldom });
const leave: fc.Arbitrary<Action> = fc.record({
  kind: kind("leave iterator"),
  source: fc.constantFrom("watch", "list", "observeElection", "updates", "keepAlive", "snapshot"),
  ms: time,
});
const busy: fc.Arbitrary<Action> = fc.record({
  kind: kind("busy loop"),
  source: fc.constantFrom("list", "watch", "updates", "embedded get", "embedded status"),
});
const fault: fc.Arbitrary<Action> = fc.record({
  kind: kind("fault"),
  fault: fc.constantFrom("partition member", "crash member", "partition client", "partition link", "pause client"),
  member: fc.nat(2),
  ms: fc.nat(6_000),
});

function programs(afterMs: fc.Arbitrary<number>, ...actions: fc.Arbitrary<Action>[]): fc.Arbitrary<Step[]> {
  const step = fc
    .tuple(fc.oneof(...actions), afterMs, fc.nat(MACHINES - 1))
    .map(([action, afterMs, machine]): Step => ({ ...action, afterMs, machine }));
  return fc.array(step, { maxLength: 10, size: "max" });
}

/** An action that is listed twice is twice as likely. */
export const PROGRAMS = {
  stm: programs(short, stm, stm, stm, stm, stm, stm, write, write, write, wide, compact, fault),
  locks: programs(time, hold, hold, hold, deletion("lock/"), compact, fault),
  "shared locks": fc.oneof(
    ...[permit, weighted, readOrWrite, several].map((one) =>
      programs(short, one, one, one, one, one, deletion("lock/"), compact, fault),
    ),
  ),
  initializeOnce: programs(time, once, once, once, once, deletion("once/"), fault),
  present: programs(time, present, present, deletion("services/"), compact, fault),
  iterators: programs(time, leave, leave, busy, busy, hold, fault),
  "all together": programs(
    time,
    ...[stm, write, compact, hold, once, present, deletion("lock/", "once/", "services/"), leave, busy, fault],
  ),
} as const;
