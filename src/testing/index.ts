/// <reference types="node" preserve="true" />
/**
 * `quorate/testing`: clusters with simulated faults, and checks of what a program did there. quorate's own tests build on
 * them: test/robustness/framework. Like `quorate`, this brings Node's types along.
 */

// --- Simulated clusters: docs/guide/testing.md ---

export { type ClusterOptions, SimulatedCluster } from "./cluster.ts";
export type { VirtualClock } from "./virtual-clock.ts";
export { type Host, type Power, SimulatedWorld, type WorldOptions } from "./world.ts";

// --- Faults: docs/guide/testing.md ---

export {
  type CustomFault,
  FAULT_KINDS,
  type FaultControls,
  type FaultKind,
  type LinkTrouble,
  Nemesis,
  type NemesisOptions,
} from "./nemesis.ts";

// --- Histories: docs/reference/history-format.md ---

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

// --- Checkers: docs/guide/testing.md ---

export {
  type Contention,
  checkFencing,
  type Effect,
  type LandedEffect,
  type Pause,
  type Tenure,
} from "./checkers/fencing.ts";
export { checkLinearizability, type LinearizabilityOptions } from "./checkers/linearizability.ts";
export { checkLostWrites, type FinalState } from "./checkers/lost-writes.ts";
export type { Verdict } from "./checkers/verdict.ts";
