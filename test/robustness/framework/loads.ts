/**
 * Workloads with checks of their own, for simulated and for real clusters. `KvWorkload` is not here, because the
 * general checkers check its history.
 */
import { formatId } from "../../../src/base/ids.ts";
import { type RandomSource, randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { type Clock, sleep, type Timer } from "../../../src/platform/clock.ts";
import type { Credentials } from "../../../src/protocol/identity.ts";
import { checkFencing, type FencedWrite, unguardedOverlaps } from "../../../src/testing/checkers/fencing.ts";
import { OK, type Verdict, violation } from "../../../src/testing/checkers/verdict.ts";
import { checkExactlyOnce } from "./checkers/exactly-once.ts";
import { checkLeases } from "./checkers/leases.ts";
import { checkObservations } from "./checkers/observations.ts";
import { checkPermissions } from "./checkers/permissions.ts";
import type { RunRecord } from "./checkers/run-record.ts";
import { checkSharedLocks, mostHolders } from "./checkers/shared-locks.ts";
import { FASTEST_CLOCK } from "./nemesis.ts";
import { ConfigWorkload } from "./workloads/config.ts";
import { type ContenderOptions, ContenderWorkload, committedWrites } from "./workloads/contenders.ts";
import { ExactlyOnceWorkload, ONCE_PREFIX, onceEffect } from "./workloads/exactly-once.ts";
import { type CallRecord, LeaseWorkload } from "./workloads/leases.ts";
import { PermissionsWorkload, RBAC_USERS, ROOT_USER } from "./workloads/permissions.ts";
import { type SharedKind, SharedLockWorkload } from "./workloads/shared-locks.ts";
import { changesOf, type Workload } from "./workloads/workload.ts";

/** One verdict for each guarantee. */
export type Verdicts = Readonly<Record<string, Verdict>>;

/** The environment of a workload. */
export interface WorkloadContext {
  readonly clock: Clock;
  readonly random: (label: string) => RandomSource;
  readonly clients: readonly Client[];
  /**
   * Opens more clients. Each has its own machine: `NAME0`, `NAME1` and so on. With a `user`, the clients authenticate
   * as this user.
   */
  readonly open: (name: string, count: number, user?: Credentials) => Promise<readonly Client[]>;
  /** Pauses or resumes a client's machine. Absent if it cannot be paused. */
  readonly pause?: (machine: string, isPaused: boolean) => void;
  readonly note: (note: string, detail: string) => void;
  readonly onCall: (call: CallRecord) => void;
  /** The kinds of faults that may be injected. */
  readonly faults: () => readonly string[];
  /** How late the timers of a machine may fire, in milliseconds. 0 on virtual time. */
  readonly slackMs: number;
}

export interface Load {
  /** `stop` resolves once every call has completed. */
  readonly workload: Workload;
  /** Starts the faults on the client side, such as pauses. */
  start?(): void;
  /** Called after the faults, while the workload still runs. Checks that every client makes progress. */
  resume?(): Promise<Verdicts>;
  /** Called when the workload has stopped and the members agree. */
  check(): Promise<Verdicts>;
  metrics?(): Readonly<Record<string, number>>;
  /** What the workload adds to the history of the run. */
  records?(): readonly RunRecord[];
}

/** How long a lease may last if nobody renews it: the longest TTL, an election, and two seconds. */
const LEASES_MS = 6_000 + 1_000 + 2_000;
/** Without faults, a lease expires at most this long after its deadline. */
const LATE_MS = 1_250;
/** How long a contender may wait for the lock. It waits a whole TTL for each holder that crashed before it. */
const PROGRESS_MS = 90_000;
/** How long watchers may take to catch up after the faults. */
const CATCH_UP_MS = 30_000;

/** To add a workload, append a row. */
export const LOADS: Readonly<Record<string, (context: WorkloadContext) => Promise<Load>>> = {
  leases,
  "exactly-once": exactlyOnce,
  lock: (context) => contenders(context, "lock", false),
  election: (context) => contenders(context, "election", false),
  config,
  "lock-service": (context) => contenders(context, "lock", true),
  "election-service": (context) => contenders(context, "election", true),
  permissions,
  ttl: (context) => leases(context, true),
  semaphore: (context) => sharedLocks(context, "semaphore"),
  "read-write-lock": (context) => sharedLocks(context, "read-write-lock"),
  "multi-lock": (context) => sharedLocks(context, "multi-lock"),
};

/** The checks of these workloads read the store's whole history. So members must not compact it by themselves. */
export const NEEDS_FULL_HISTORY: ReadonlySet<string> = new Set([
  ...["watches", "exactly-once", "lock", "election", "lock-service", "election-service", "permissions"],
  ...["semaphore", "read-write-lock", "multi-lock"],
]);

/** Turns an error of a check into a violation, because members must serve the check's requests. */
export function errorsAsViolations(checking: Promise<Verdicts>): Promise<Verdicts> {
  return checking.catch((error: unknown) => ({ "checks complete": violation(String(error)) }));
}

/** Resolves with false after `limitMs`. */
export async function eventually(clock: Clock, holds: () => boolean, limitMs: number): Promise<boolean> {
  for (const end = clock.now() + limitMs; !holds(); await sleep(clock, 50)) if (clock.now() >= end) return false;
  return true;
}

async function leases(context: WorkloadContext, byPut = false): Promise<Load> {
  const { clock, clients, note, onCall } = context;
  const workload = new LeaseWorkload({ clock, random: context.random("leases"), clients, note, onCall, byPut });
  return {
    workload,
    check: async () => {
      const faults = context.faults();
      return {
        "no lease is left behind": await leftLeases(clock, clients[0]!),
        "no lease expires early": checkLeases(workload.lives, {
          ...(faults.length === 0 ? { mostLateMs: LATE_MS + context.slackMs } : {}),
          ...(faults.includes("fast clock") ? { fastestClock: FASTEST_CLOCK } : {}),
        }),
      };
    },
    records: () => workload.lives.map((life) => ({ type: "lease", time: clock.now(), life })),
  };
}

/** Nobody renews the leases any more, so after `LEASES_MS` they and their keys must be gone. */
async function leftLeases(clock: Clock, client: Client): Promise<Verdict> {
  await sleep(clock, LEASES_MS);
  const { kvs } = await client.get("lease/", { prefix: true });
  const { leases: ids } = await client.lease.list();
  const left = [...ids.map(formatId), ...kvs.filter(({ lease }) => lease !== 0n).map((kv) => kv.keyText())];
  return left.length === 0 ? OK : violation(`still present: ${left.join(", ")}`);
}

async function exactlyOnce(context: WorkloadContext): Promise<Load> {
  const { clock, clients, note } = context;
  const workload = new ExactlyOnceWorkload({ clock, random: context.random("once"), clients, note });
  let stopPauses = (): void => {};
  return {
    workload,
    start: () => {
      if (context.faults().length > 0) stopPauses = pauseClients(context);
    },
    resume: async () => {
      stopPauses();
      return {};
    },
    check: async () => {
      const writes = (await changesOf(clients[0]!, ONCE_PREFIX)).map(({ kv }) => onceEffect(kv));
      return { "exactly once": checkExactlyOnce(workload.operations, writes) };
    },
  };
}

/**
 * Pauses clients at random, so that responses and timeouts arrive while they are paused. Returns a function that stops
 * the pauses.
 */
function pauseClients({ clock, clients, pause, random }: WorkloadContext): () => void {
  if (pause === undefined) return () => {};
  const chance = random("client pauses");
  let timer: Timer;
  const next = (): void => {
    timer = clock.after(chance() * 6_000, () => {
      const machine = `client${randomInt(chance, 0, clients.length - 1)}`;
      pause(machine, true);
      clock.after(chance() < 0.5 ? chance() * 1_000 : chance() * 8_000, () => pause(machine, false));
      next();
    });
  };
  next();
  return () => timer.cancel();
}

async function contenders(context: WorkloadContext, kind: ContenderOptions["kind"], service: boolean): Promise<Load> {
  const { clock, note, pause, slackMs } = context;
  const random = context.random("recipes");
  const clients = await context.open("contender", randomInt(random, 3, 6));
  const observers = await context.open("observer", kind === "election" ? 3 : 0);
  const workload = new ContenderWorkload({
    kind,
    service,
    clock,
    random,
    clients,
    observers,
    note,
    pause: pause && ((contender, isPaused) => pause(`contender${contender}`, isPaused)),
  });
  return {
    workload,
    resume: async () => {
      workload.thaw();
      return await everyContenderAcquires(clock, workload.turns);
    },
    check: async () => {
      const { tenures, effects: writes, pauses, observed, proclaimed } = workload;
      const committed = await committedWrites(context.clients[0]!, kind);
      const { "one holder at a time": alone, ...guarded } = checkFencing({
        tenures,
        writes,
        committed,
        pauses,
        slackMs,
      });
      return {
        ...guarded,
        // If the leader's clock runs fast, a lease may expire early. Then there are two holders, and only fencing
        // protects their writes.
        ...(context.faults().includes("fast clock") || alone === undefined ? {} : { "one holder at a time": alone }),
        ...(observers.length === 0
          ? {}
          : { "observers see leaders in order": checkObservations(observed, proclaimed) }),
      };
    },
    metrics: () => {
      const { tenures, effects: writes, pauses } = workload;
      const count = (outcome: FencedWrite["outcome"]): number =>
        writes.filter((each) => each.outcome === outcome).length;
      return {
        acquisitions: tenures.length,
        lost: tenures.filter(({ lost }) => lost).length,
        pauses: pauses.length,
        committed: count("committed"),
        fenced: count("fenced"),
        unknown: count("unknown"),
        unguardedOverlaps: unguardedOverlaps(tenures),
      };
    },
  };
}

/** `counts` says how often each contender has acquired the lock, and keeps changing. */
async function everyContenderAcquires(clock: Clock, counts: readonly number[]): Promise<Verdicts> {
  const before = [...counts];
  const left = (): string[] => counts.flatMap((turns, i) => (turns === before[i] ? [`contender ${i}`] : []));
  return {
    "progress resumes": (await eventually(clock, () => left().length === 0, PROGRESS_MS))
      ? OK
      : violation(`nothing acquired within ${PROGRESS_MS} ms after the faults ended: ${left().join(", ")}`),
  };
}

async function sharedLocks(context: WorkloadContext, kind: SharedKind): Promise<Load> {
  const { clock, clients, note } = context;
  const workload = new SharedLockWorkload({ kind, clock, random: context.random(kind), clients, note });
  const { holds, writes } = workload;
  let stopPauses = (): void => {};
  return {
    workload,
    start: () => {
      stopPauses = pauseClients(context);
    },
    resume: () => {
      stopPauses();
      return everyContenderAcquires(clock, workload.turns);
    },
    check: async () => {
      const verdicts = checkSharedLocks({ holds, writes, committed: await committedWrites(clients[0]!, kind) });
      // If the leader's clock runs fast, a lease may expire early. Then only `isOwner()` protects the writes.
      const { "holders respect the permits, in FIFO order": _, ...guarded } = verdicts;
      return context.faults().includes("fast clock") ? guarded : verdicts;
    },
    metrics: () => ({
      acquisitions: holds.length,
      mostHolders: mostHolders(holds),
      fenced: writes.filter(({ outcome }) => outcome === "fenced").length,
    }),
  };
}

async function permissions(context: WorkloadContext): Promise<Load> {
  const { clock, clients, note } = context;
  const random = context.random("rights");
  const users = await Promise.all(
    RBAC_USERS.map(async (name) => ({ name, client: (await context.open(name, 1, { name, password: name }))[0]! })),
  );
  const [root] = await context.open("root", 1, ROOT_USER);
  const workload = new PermissionsWorkload({ clock, random, anonymous: clients[0]!, root: root!, users, note });
  return {
    workload,
    check: async () => ({
      "permissions are enforced": checkPermissions(workload.record(await workload.committedWrites())),
    }),
    metrics: () => workload.metrics,
  };
}

async function config(context: WorkloadContext): Promise<Load> {
  const writers = await context.open("writer", 2);
  const watchers = await context.open("watching", 6);
  const workload = new ConfigWorkload({ random: context.random("recipes"), writers, watchers });
  return {
    workload,
    check: async () => {
      await eventually(context.clock, () => workload.caughtUp, CATCH_UP_MS);
      const verdicts = workload.verdicts();
      await workload.close();
      return verdicts;
    },
    metrics: () => workload.metrics,
  };
}
