/// <reference types="node" preserve="true" />
/**
 * Deterministic simulation with fault injection. Start with {@link simulate}, which tests your application.
 * quorate's own robustness tests build on it. Like `quorate`, it pulls in Node's types.
 * The exports that `simulate` does not need are marked as beta: any release may change or remove them.
 *
 * @module quorate/testing
 */

// --- Testing your application: docs/guide/testing.md ---

export type { Coverage } from "./simulate/coverage.ts";
export {
  type FastCheck,
  type Fault,
  type FaultScheduleOptions,
  faultSchedules,
  type Moment,
} from "./simulate/faults.ts";
export type { EntryFile, Machine, MachineOptions, Program, Simulation } from "./simulate/scenario.ts";
export {
  type Checks,
  type RunSummary,
  type SimulateOptions,
  SimulationFailure,
  simulate,
} from "./simulate/simulate.ts";

// --- Simulated clusters (unstable): docs/reference/simulation.md ---

export { type ClusterOptions, type LinkFaults, SimulatedCluster } from "./cluster.ts";
export { type CrashMode, SimulatedWorld, type WorldOptions } from "./world.ts";

// --- Histories (unstable): docs/reference/history-format.md ---

export {
  type FaultEvent,
  History,
  type HistoryCompare,
  type HistoryKeyValue,
  type HistoryOp,
  type HistoryOpResult,
  type HistoryRecord,
  type HistoryRequest,
  type HistoryResult,
  type HistoryTxn,
  type Operation,
} from "./history.ts";

// --- Checkers (unstable): docs/reference/simulation.md ---

export {
  type CommittedWrite,
  type Contention,
  checkFencing,
  type FencedWrite,
  type Pause,
  type Tenure,
} from "./checkers/fencing.ts";
export { checkLinearizability, type LinearizabilityOptions } from "./checkers/linearizability.ts";
export { checkLostWrites, type FinalState } from "./checkers/lost-writes.ts";
export type { Verdict } from "./checkers/verdict.ts";
