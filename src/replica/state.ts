/**
 * The states of a replica with the autopilot. docs/internals/replica-lifecycle.md has the diagram, and `TRANSITIONS`
 * below has its arrows.
 *
 * A replica *rests* in a state until `nextState` (transitions.ts) sees a reason to leave it. In each other state, the
 * shell (lifecycle.ts) does one piece of slow work, and its result is the next state.
 */
import type { ClusterIdentity } from "../autopilot/report.ts";
import type { Position } from "../backup/names.ts";
import { fail } from "../base/assert.ts";
import type { StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import type { Origin } from "../raft-host/data-dir/new-generation.ts";
import type { Preloaded } from "../raft-host/state/loading.ts";
import type { Founding } from "./generations/generations.ts";

interface Identity {
  /**
   * The id of its member. Without one, the id under which it would join. Only this process knows that id, and uses it for
   * one member. So a member never starts without a vote that it has cast.
   */
  readonly id: MemberId;
  readonly cluster: ClusterIdentity | undefined;
}

/** The directory is empty, and has never belonged to a cluster. */
export interface Waiting extends Identity {
  readonly kind: "waiting";
  readonly cluster: undefined;
}

/** The directory is empty. The replica waits until the leader adds its id. */
export interface Spare extends Identity {
  readonly kind: "spare";
  readonly cluster: ClusterIdentity;
}

/** A member runs: a learner or a voter. `cluster` is undefined only for a member that was not created by a replica. */
export interface Running extends Identity {
  readonly kind: "running";
  /** It was removed, but the others may need it until a quorum has persisted that (M17). */
  readonly isRemoved: boolean;
  /** Set for a founder, until the cluster has grown. */
  readonly forming: Forming | undefined;
}

/** The first seconds of a generation, in which its founder adds the other voters without a stabilization time. */
interface Forming {
  readonly since: number;
  /** The other voters are at hand. So clients wait for them, and no write has only one copy. */
  readonly holdsClients: boolean;
}

/** The directory has the sealed state of `cluster`. It is open and verified, but no member runs. */
export interface Sealed extends Identity {
  readonly kind: "sealed";
  readonly cluster: ClusterIdentity;
  readonly position: Position;
  readonly stateHash: string;
  /** The members at the seal. */
  readonly members: readonly Member[];
  /** The `time` of the marker that the leader saw at the seal. Only the target with that marker may choose the next founder. 0 if any may. */
  readonly markerTime: number;
  readonly hasUsedTarget: boolean;
}

/** Another replica has founded `cluster` from the same sealed state. This one is a spare of it that needs no snapshot. */
export interface Rejoining extends Identity {
  readonly kind: "rejoining";
  readonly cluster: ClusterIdentity;
  readonly origin: Origin;
  readonly sealed: Sealed;
}

export type Resting = Waiting | Spare | Running | Sealed | Rejoining;

/** Records the cluster in the empty directory, so that it never bootstraps another one. */
interface Adopting extends Identity {
  readonly kind: "adopting";
  readonly cluster: ClusterIdentity;
}

/** Prepares the first member of a generation, and claims its marker. If that fails, the replica returns to `from`. */
export interface Claiming {
  readonly kind: "claiming";
  readonly founding: Founding;
  readonly from: Waiting | Spare | Running | Sealed;
}

/** Puts a member into the directory, and loads its state. */
export interface Opening extends Identity {
  readonly kind: "opening";
  /** This replica has just bootstrapped or founded `cluster`. */
  readonly isFounder: boolean;
  readonly source: /** The member is there already. If it runs, it is closed first. */
    | { readonly kind: "disk" }
    /** The only member of a cluster without a backup target. */
    | { readonly kind: "bootstrap" }
    /** An empty learner with the id `id`, which gets a snapshot. */
    | { readonly kind: "join"; readonly members: readonly Member[] }
    /** The copy that the founder has prepared replaces what the directory has. */
    | { readonly kind: "copy"; readonly preloaded?: Preloaded | undefined }
    /** The sealed state becomes that of the member `id`. */
    | { readonly kind: "in place"; readonly origin: Origin };
}

/** Asks the backup target for a later generation, and starts the loaded member. */
export interface Starting extends Identity {
  readonly kind: "starting";
  readonly isFounder: boolean;
  /** The member was in the directory before this process started. */
  readonly isRestart: boolean;
}

/** Stops a member that the cluster never needs again, and moves its data aside. */
export interface Retiring extends Identity {
  readonly kind: "retiring";
  readonly cluster: ClusterIdentity;
  readonly why: string;
}

/** Closes the member and the directory. */
export interface Stopping {
  readonly kind: "stopping";
  readonly from: State;
  readonly error: StoreError | undefined;
  readonly transferLeadership: boolean;
  /** The time is up, although the cluster still needs the member. */
  readonly isOverdue: boolean;
  /** No replica goes on with the data. So writes that are in no backup are an error. */
  readonly isLast: boolean;
}

interface Stopped {
  readonly kind: "stopped";
  readonly from: State;
}

export type Working = Adopting | Claiming | Opening | Starting | Retiring | Stopping;
export type State = Resting | Working | Stopped;

/** Besides these, a replica may stop in each state. */
const TRANSITIONS: Readonly<Record<State["kind"], readonly State["kind"][]>> = {
  waiting: ["adopting", "claiming", "opening"],
  adopting: ["spare"],
  spare: ["spare", "adopting", "claiming", "opening"],
  claiming: ["opening", "waiting", "spare", "running", "sealed"],
  opening: ["starting", "sealed"],
  starting: ["running"],
  running: ["running", "claiming", "opening", "retiring"],
  sealed: ["claiming", "rejoining", "retiring"],
  rejoining: ["rejoining", "opening", "sealed", "retiring"],
  retiring: ["spare"],
  stopping: ["stopped"],
  stopped: [],
};

export function isResting(state: State): state is Resting {
  return ["waiting", "spare", "running", "sealed", "rejoining"].includes(state.kind);
}

/** Whether the replica joins a cluster, or leaves one. It then has no data that the cluster needs. */
export function isChangingRole(state: State): boolean {
  return state.kind === "opening" ? state.source.kind === "join" : ["adopting", "retiring"].includes(state.kind);
}

/** The state that says what the directory holds. A claim and a stop do not change that. */
export function directoryOf(state: State): Exclude<State, { readonly from: unknown }> {
  return "from" in state ? directoryOf(state.from) : state;
}

/** Whether the directory has a member of the replica's cluster, or is about to. */
export function hasData(state: State): boolean {
  return ["opening", "starting", "running", "sealed", "retiring"].includes(directoryOf(state).kind);
}

/** Throws `InvariantError` unless a replica may go from one state to the other. */
export function assertTransition(from: State, to: State): void {
  const check = (holds: boolean, what: string): void => {
    if (!holds) fail("lifecycle", `from ${from.kind} to ${to.kind}: ${what}`);
  };
  const mayStop = from.kind !== "stopping" && from.kind !== "stopped";
  check(TRANSITIONS[from.kind].includes(to.kind) || (mayStop && to.kind === "stopping"), "there is no such transition");
  if (from.kind === "claiming" && isResting(to)) check(to === from.from, "a lost claim has changed the replica");
  if (to.kind === "claiming") check(to.from === from, "the claim is of another state");
  const [before, after] = [directoryOf(from), directoryOf(to)];
  // Until the state is loaded, the cluster is only that of the file in the directory.
  if (before.cluster !== undefined && before.kind !== "opening") {
    check(after.cluster?.id === before.cluster.id, "the replica has changed its cluster");
    const goesBack = after.cluster!.generation < before.cluster.generation;
    check(!goesBack || (before.kind === "rejoining" && after === before.sealed), "the generation has decreased");
  }
  if (to.kind === "running") check(after.id === before.id, "the member has another id");
  if (from.kind === "retiring" && to.kind === "spare") check(to.id !== from.id, "a member id is used again");
}
