import type { HistoryRecord } from "../../../../src/testing/history.ts";
import type { LeaseLife } from "./leases.ts";
import type { WatchedRecord } from "./watches.ts";

/** The role of a member. */
export type Role = "leader" | "follower" | "candidate" | "preCandidate" | "down" | "paused";

/** One line in the history of a robustness test (docs/reference/history-format.md). */
export type RunRecord =
  | HistoryRecord
  /** The role of a member from now on. */
  | {
      readonly type: "role";
      readonly time: number;
      readonly member: string;
      readonly role: Role;
      readonly term: number;
    }
  /** A finished call that is not recorded as an operation, such as the renewal of a lease. `time` is its end. */
  | {
      readonly type: "call";
      readonly time: number;
      readonly process: number;
      readonly name: string;
      readonly ms: number;
      readonly outcome: "ok" | "fail" | "unknown";
      readonly error?: string;
    }
  | { readonly type: "lease"; readonly time: number; readonly life: LeaseLife }
  | { readonly type: "watch"; readonly time: number; readonly watch: WatchedRecord }
  /** From now on, `connected` is the largest set of members that run, reach each other and have free disk space. */
  | { readonly type: "health"; readonly time: number; readonly connected: readonly string[]; readonly quorum: number };
