/** Fault schedules as plain data, and a fast-check arbitrary for them. */
import { badConfig } from "../../base/errors.ts";
import {
  aboveZero,
  check,
  count,
  flag,
  integer,
  listOf,
  object,
  oneOf,
  type Schema,
  schema,
  text,
} from "../../base/validate.ts";

/**
 * A moment in the life of a program at which a fault can strike.
 *
 * - "lock acquired": the program has just acquired a lock or a leadership.
 * - "after read": a read has returned, and the program has not seen the response yet.
 * - "before write": the program has issued a write, which has not left the machine yet.
 * - "after write": a write is applied, and the program has not seen the response yet.
 * - "watch event": events have arrived, and the program has not seen them yet.
 * - "timer": a timer is due, and its callback has not run yet.
 * - "point": the program awaits `sim.point`.
 * - "before request": the program has issued an HTTP request, which has not left the machine yet.
 * - "request": an HTTP request has arrived, and the server has not seen it yet.
 * - "before response": the server has begun its response, which has not left the machine yet.
 * - "after response": an HTTP response has arrived, and the program has not seen it yet.
 */
export type Moment =
  | "lock acquired"
  | "after read"
  | "before write"
  | "after write"
  | "watch event"
  | "timer"
  | "point"
  | "before request"
  | "request"
  | "before response"
  | "after response";

/** A moment, or a serializable read of keys that have just changed. Only "stale" strikes there. */
export type Trigger = Moment | "serializable read";

/** One fault of a schedule. It is plain data, so you can store it as JSON. */
export interface Fault {
  /**
   * - "pause": the machines run nothing, as after SIGSTOP, in a long garbage collection or in a VM migration.
   * - "partition": the machines cannot reach any other machine. They can still reach each other.
   * - "crash": the machines lose power. After `durationMs`, their programs start again.
   * - "unknown": the next write is applied, but its call fails with `TIMEOUT` and the outcome "unknown".
   * - "slow": one request, response, watch event or point takes `durationMs` longer, while the machine runs on. A request
   *   still arrives if its call has timed out meanwhile.
   * - "reset": one HTTP connection is reset.
   * - "clock": the wall clock of the machines jumps by `offsetMs`, and back after `durationMs`.
   * - "compaction": a partition, during which the cluster compacts the history that the machines have missed.
   * - "stale": the next serializable read of keys that have just changed goes to a member that lacks this change.
   */
  readonly kind: "pause" | "partition" | "crash" | "unknown" | "slow" | "reset" | "clock" | "compaction" | "stale";
  /**
   * The names of your machines, or of the members n1, n2 and so on. The fault strikes all of them. If it waits for a
   * moment, it strikes only the first one that reaches the moment.
   */
  readonly machines: readonly string[];
  /** When the fault strikes, in milliseconds after the programs have started. With `on`: the earliest time. */
  readonly atMs: number;
  /** How long the fault lasts, in milliseconds. Default 15,000. It has no effect on "unknown", "reset" and "stale". */
  readonly durationMs?: number | undefined;
  /**
   * Waits for this moment. Default: none, but "before write" for "slow", and "before response" for "reset". It has no
   * effect on "unknown" and "stale".
   */
  readonly on?: Moment | undefined;
  /**
   * Waits for a moment whose key starts with this: a key of the store, the name of a lock or of a point, or an HTTP
   * request such as "POST /orders/". A timer has the key of the last request.
   */
  readonly key?: string | undefined;
  /** For "clock": how far the wall clock jumps ahead, in milliseconds. Negative values set it back. Default 15,000. */
  readonly offsetMs?: number | undefined;
  /** With true, it is no problem if the fault never strikes. `faultSchedules` sets this. Default false. */
  readonly optional?: boolean | undefined;
}

export const DEFAULT_FAULT_MS = 15_000;

const KINDS: Readonly<Record<Fault["kind"], true>> = {
  pause: true,
  partition: true,
  crash: true,
  unknown: true,
  slow: true,
  reset: true,
  clock: true,
  compaction: true,
  stale: true,
};
const MOMENTS: Readonly<Record<Moment, true>> = {
  "lock acquired": true,
  "after read": true,
  "before write": true,
  "after write": true,
  "watch event": true,
  timer: true,
  point: true,
  "before request": true,
  request: true,
  "before response": true,
  "after response": true,
};
const HTTP_MOMENTS = ["before response", "before request", "request", "after response"] as const;
/** These kinds strike one request, and only at these moments. The first one is the default. */
const ONLY_AT: Partial<Record<Fault["kind"], readonly Trigger[]>> = {
  unknown: ["after write"],
  stale: ["serializable read"],
  slow: ["before write", "after write", "after read", "watch event", "point", ...HTTP_MOMENTS],
  reset: HTTP_MOMENTS,
};

/** Without a trigger: whether the kind can strike at a fixed time. */
export function canStrike(kind: Fault["kind"], trigger?: Trigger): boolean {
  return ONLY_AT[kind]?.some((each) => each === trigger) ?? trigger !== "serializable read";
}

/** Whether the fault is over as soon as it has struck. */
export const isInstant = (kind: Fault["kind"]): boolean => kind === "unknown" || kind === "reset" || kind === "stale";

/** How long the fault holds up the request that it has struck. */
export const delayOf = (fault: Fault | undefined): number =>
  fault?.kind === "slow" ? (fault.durationMs ?? DEFAULT_FAULT_MS) : 0;

export const ALL_KINDS = Object.keys(KINDS) as readonly Fault["kind"][];
export const KIND: Schema<Fault["kind"]> = oneOf(KINDS);
export const milliseconds: Schema<number> = schema(
  "a finite number, at least 0",
  (ms) => Number.isFinite(ms) && Number(ms) >= 0,
);

export const FAULTS: Schema<readonly Fault[]> = listOf(
  object<Fault>(
    {
      kind: KIND,
      machines: listOf(text),
      atMs: milliseconds,
      durationMs: milliseconds,
      on: oneOf(MOMENTS),
      key: text,
      offsetMs: integer,
      optional: flag,
    },
    ...(["kind", "machines", "atMs"] as const),
  ),
);

/** The moment that the fault waits for. */
export function momentOf({ kind, on }: Fault): Trigger | undefined {
  const only = ONLY_AT[kind];
  return only?.length === 1 ? only[0] : (on ?? only?.[0]);
}

/** Throws `BAD_CONFIG` if a fault could never strike, because the test would then pass without testing anything. */
export function checkTargets(faults: readonly Fault[], programs: readonly string[], members: readonly string[]): void {
  const all = [...new Set([...programs, ...members])];
  for (const fault of faults) {
    if (fault.machines.length === 0) throw badConfig("a fault needs at least one machine");
    if (fault.key !== undefined && momentOf(fault) === undefined) throw badConfig("a fault with `key` also needs `on`");
    if (!fault.optional && !canStrike(fault.kind, momentOf(fault)))
      throw badConfig(`"${fault.kind}" strikes only on ${ONLY_AT[fault.kind]!.join(", ")}`);
    for (const name of fault.machines) {
      if (!all.includes(name)) throw badConfig(`there is no machine "${name}". The machines are ${all.join(", ")}`);
      if (momentOf(fault) !== undefined && !programs.includes(name))
        throw badConfig(`${name} runs no program, so it never reaches the moment "${momentOf(fault)}"`);
    }
  }
}

/** Options of `faultSchedules`. */
export interface FaultScheduleOptions {
  /** The names of the machines to strike. A fault strikes any subset of them. */
  readonly machines: readonly string[];
  /** Default: "pause", "partition" and "crash". Add "unknown", "slow", "reset" or "stale" only if all `machines` run programs. */
  readonly kinds?: readonly Fault["kind"][] | undefined;
  /** Lets faults wait for these moments. All `machines` must then run programs. Default: none. */
  readonly moments?: readonly Moment[] | undefined;
  /** The maximum number of faults in a schedule. Default 5. */
  readonly maxFaults?: number | undefined;
  /** The latest time of a fault, in milliseconds. Default 40,000. */
  readonly maxAtMs?: number | undefined;
  /** The maximum duration of a fault, in milliseconds. Default 25,000. */
  readonly maxDurationMs?: number | undefined;
}

/**
 * The functions of fast-check that `faultSchedules` calls. The library is a parameter and no dependency, because its types
 * differ between its ES module and its CommonJS build.
 */
export interface FastCheck {
  /** `fc.array`. */
  array(item: unknown, constraints: { maxLength: number }): unknown;
  /** `fc.record`. */
  record(model: object, constraints: object): unknown;
  /** `fc.constantFrom`. */
  constantFrom(...values: unknown[]): unknown;
  /** `fc.subarray`. */
  subarray(values: string[], constraints: { minLength: number }): unknown;
  /** `fc.nat`. */
  nat(constraints: { max: number }): unknown;
}

const SCHEDULE_OPTIONS: Schema<FaultScheduleOptions> = object(
  {
    machines: listOf(text),
    kinds: listOf(KIND),
    moments: listOf(oneOf(MOMENTS)),
    maxFaults: count,
    maxAtMs: count,
    maxDurationMs: aboveZero,
  },
  "machines",
);

/**
 * Returns a fast-check arbitrary of fault schedules, for the option `faults` of `simulate`. Pass your own copy of
 * fast-check: quorate does not depend on it. So in TypeScript, declare the result as `fc.Arbitrary<Fault[]>`.
 * Schedules shrink to fewer, earlier and shorter faults. Throws `BAD_CONFIG`.
 *
 * @example
 * const schedules: fc.Arbitrary<Fault[]> = faultSchedules(fc, { machines: ["web1", "web2", "n1", "n2", "n3"] });
 * await fc.assert(fc.asyncProperty(schedules, async (faults) => void (await simulate(scenario, { faults, seeds: 1 }))));
 */
export function faultSchedules<A>(fc: FastCheck, options: FaultScheduleOptions): A {
  check(SCHEDULE_OPTIONS, options, "", "BAD_CONFIG");
  const { machines, kinds = ["pause", "partition", "crash"], moments = [] } = options;
  if (machines.length === 0 || kinds.length === 0) throw badConfig("`machines` and `kinds` must not be empty");
  const required = {
    kind: fc.constantFrom(...kinds),
    machines: fc.subarray([...machines], { minLength: 1 }),
    atMs: fc.nat({ max: options.maxAtMs ?? 40_000 }),
    durationMs: fc.nat({ max: Math.ceil(options.maxDurationMs ?? 25_000) }),
    optional: fc.constantFrom(true),
  };
  const model = moments.length === 0 ? required : { ...required, on: fc.constantFrom(...moments) };
  const fault = fc.record(model, { requiredKeys: Object.keys(required), noNullPrototype: true });
  return fc.array(fault, { maxLength: options.maxFaults ?? 5 }) as A;
}
