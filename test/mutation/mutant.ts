/** What a mutant is, and the builders and probes that several files of `mutants/` share. */
import type { FaultKind } from "../robustness/framework/nemesis.ts";
import type { ChurnOptions } from "../robustness/simulation/churn/run.ts";
import type { SimOptions } from "../robustness/simulation/simulate.ts";
import type { Edit, Mutation } from "../support/mutate.ts";
import type { PropertyName } from "../unit/concurrency/properties/run.ts";
import type { Probe } from "./probe.ts";

export interface Mutant extends Mutation {
  /** Ids of the catalogue of real bugs (docs/internals/spec/raft-notes.md, section 14) that this one is an instance of. */
  readonly catalogue?: readonly string[];
  readonly what: string;
  readonly probe: Probe;
}

export const property = (name: PropertyName, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "property", name },
});

export const CRASHES: readonly FaultKind[] = [
  "kill",
  "power loss",
  "power loss of all",
  "torn write",
  "kill of several",
];
export const PARTED: readonly FaultKind[] = ["partition", "one-way partition", "pause", "kill", "leadership transfer"];

export const sim = (seeds: number, options: Omit<SimOptions, "seed">): Probe => ({
  kind: "sim",
  seeds: Array.from({ length: seeds }, (_, i) => i + 1),
  options: { nodes: 3, ...options },
});

/** Breaks a rule for the remote clients of a replica with the autopilot. */
export const standby = (
  id: string,
  what: string,
  edit: Edit,
  name: string,
  folder = "robustness/simulation",
): Mutant => ({
  id: `standby-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/${folder}/standbys.test.ts`, name },
});

/** Breaks a rule of locks, elections or ephemeral keys. `file` names a unit test of these. */
export const concurrency = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `app-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/unit/concurrency/${file}.test.ts`, name },
});

/** Breaks a rule for the time without a quorum, or for the time after it. */
export const outage = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `outage-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/robustness/simulation/long-outage.test.ts", name },
});

/** Breaks a rule for the space that readers of the state pin. */
export const pinned = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `pinned-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/server/pinned-space.test.ts", name },
});

/** Breaks a rule for the tables that readers keep. */
export const pinnedTables = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `pinned-tables-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/raft-host/pinned-tables.test.ts", name },
});

export const SIMULATED_SHORTAGE = "test/unit/storage/descriptor-retry.test.ts";
export const REAL_SHORTAGE = "test/integration/file-descriptors.test.ts";
/** Breaks a rule for a descriptor shortage. */
export const descriptors = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `fd-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file, name },
});

/** Breaks a rule of the quotas, or of the early compaction. */
export const quota = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `quota-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/server/early-compaction.test.ts", name },
});

/** Breaks a rule by which a watch of an etcd client skips automatic compactions. */
export const skip = (
  id: string,
  what: string,
  edit: Edit,
  name: string,
  file = "unit/server/etcd-watch-skip",
): Mutant => ({
  id: `skip-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/${file}.test.ts`, name },
});

/** Breaks a rule of the budget of reads. `file` is below `test/unit`. */
export const reads = (
  id: string,
  what: string,
  edit: Edit,
  name: string,
  file: string = "server/read-budget",
): Mutant => ({
  id: `reads-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/unit/${file}.test.ts`, name },
});

/** Breaks a safety rule of the autopilot. `name` is a test of a hazard, unless `file` says otherwise. */
export const pilot = (id: string, what: string, edit: Edit, name: string, file = "autopilot-hazards"): Mutant => ({
  id: `pilot-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/robustness/simulation/${file}.test.ts`, name },
});

/** Breaks a rule of replicas. The probe is a test of what platforms do. */
export const platform = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "autopilot-platform");

/** Breaks a rule of replicas. The probe is a test of a replica without room for the data. */
export const room = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(`room-${id}`, what, edit, name, "shortage");

/** Breaks a rule of replicas. The probe is a test of seals and recoveries, or one of backups. */
export const generation = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "generations");
/** Breaks a rule of replicas. The probe is a test of what clients see after a recovery, or the simulation of all its forms. */
export const recovered = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "after-recovery");
export const recoveries = (id: string, what: string, edit: Edit, name = "over all forms of recovery"): Mutant =>
  pilot(id, what, edit, name, "recoveries");
export const backup = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "backups");

/** Breaks a rule of replicas. The probe is a test of a stop while a function runs under a lock. */
export const job = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "running-locks");

/** Breaks a rule of replicas. The probe is a test of restarts, of the owner of a target, and of the end of a shutdown. */
export const restart = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "restart");

/** Breaks a rule of replicas. The probe is a test of the rollback check. */
export const rollback = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(`rollback-${id}`, what, edit, name, "restored-volumes");

/** Breaks a rule of replicas. The probe is a test of a start while calls of the target fail. */
export const flaky = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(`flaky-${id}`, what, edit, name, "flaky-target");

/** Breaks a rule of replicas. The probe is a unit test of backup targets. */
export const target = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `pilot-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/unit/backup/${file}.test.ts`, name },
});

/** Breaks a rule of replicas. The probe is a model checking case of the autopilot. */
export const modelled = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `pilot-${id}`,
  what,
  edits: [edit],
  probe: { kind: "small", cases: [`autopilot/${name}`] },
});

/** Breaks a rule for gray failures. */
export const gray = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `gray-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/robustness/simulation/gray-failures.test.ts", name },
});

/** These show that the checks of a churn run can fail. */
export const churn = (id: string, what: string, edit: Edit, options: Omit<ChurnOptions, "seed">): Mutant => ({
  id: `churn-${id}`,
  what,
  edits: [edit],
  probe: {
    kind: "churn",
    seeds: [1, 2],
    options: { nodes: 3, seconds: 8, bootstrap: "discovery", workload: "kv", ...options },
  },
});

export const ROUTER = "test/robustness/simulation/router.test.ts";
export const DIALLED_ADDRESS = "test/unit/transport/dialled-address.test.ts";

// Deduplication would mask these mutants, so their clients write without sequence numbers.
export const PLAIN = { seconds: 20, exactlyOnce: false } as const;
export const KV_CRASH = sim(10, { seconds: 20, faults: CRASHES, server: { flushIntervalMs: 50, trailingEntries: 20 } });
export const LEASES_QUIET = sim(3, { seconds: 15, workload: "leases", faults: [] });
export const WATCHES_QUIET = sim(3, {
  seconds: 15,
  workload: "watches",
  faults: ["compaction"],
  server: { watchProgressIntervalMs: 300 },
});
export const LOCKS: Probe = {
  kind: "small",
  cases: [
    "lock-queue/give-up",
    "lock-queue/cut-off",
    "lock-queue/shared-lease",
    "lock-queue/try",
    "lock-queue/two-members",
    "lock-queue/etcd",
  ],
};
export const shared = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "small", cases: [`shared-locks/${name}`] },
});
export const sharedTest = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "rule", file: "test/unit/concurrency/shared-lock.test.ts", name },
});
export const nested = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "rule", file: "test/unit/concurrency/nested-locks.test.ts", name },
});
export const lockCase = (name: string): Probe => ({ kind: "small", cases: [`lock-queue/${name}`] });
export const handover = (name: string): Probe => ({
  kind: "rule",
  file: "test/unit/concurrency/handover.test.ts",
  name,
});
export const ONCE: Probe = {
  kind: "small",
  cases: ["repeat", "forget", "elect", "restart", "snapshot"].map((name) => `client-sessions/${name}`),
};
export const LEASE: Probe = {
  kind: "small",
  cases: ["leases/renew", "leases/elect-holder", "leases/elect", "leases/restart"],
};
export const PERMISSIONS = sim(3, { seconds: 12, workload: "permissions", faults: [] });
