/**
 * Model checking of bootstrap with the autopilot: there are never two clusters. The decisions (startup.ts) are real
 * code. Directories, reports and the hook's row are modelled. A report stays with its receiver for any length of time,
 * so every delay and every network partition is covered.
 */
import { mayVote } from "../../src/autopilot/decide.ts";
import {
  type Authority,
  confirmedBy,
  type EmptyReplica,
  idToStore,
  type Peer,
  startupStep,
} from "../../src/autopilot/startup.ts";
import { clusterId } from "../../src/base/ids.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  readonly authority: "list" | "hook";
  readonly replicas: number;
  /** With a list, the first this many replicas are listed. Default: all. */
  readonly listed?: number;
  /** The replica that is the only voter of a cluster at the start. With a hook, this cluster's id is stored. */
  readonly voter?: number;
  readonly budget: Budget;
}

/** "move" swaps the only voter for a spare. "lose" is a call of the hook whose response is lost. */
type Budget = Partial<Record<"restart" | "wipe" | "move" | "lose", number>>;

/** Clusters are numbers here. */
interface Report {
  readonly instance: string;
  readonly hasData: boolean;
  readonly cluster?: number | undefined;
  readonly confirms?: string | undefined;
}

interface Machine {
  /** Counts its processes. */
  life: number;
  /** On its disk. */
  cluster?: number | undefined;
  hasData: boolean;
  /** In its process. */
  stored?: number | undefined;
  hookHasFailed?: boolean;
  heard: (Report | null)[];
}

interface State {
  machines: Machine[];
  row?: number | undefined;
  bootstraps: number;
  budget: Budget;
}

const NAMES = ["a", "b", "c"];
const FIRST_CLUSTER = 99;
const candidateOf = ({ machines }: State, i: number): number => 10 * (i + 1) + machines[i]!.life;

export class StartupModel extends ActionModel<State> {
  readonly #o: Options;
  readonly #listed: readonly string[] | undefined;

  constructor(options: Options) {
    const { replicas, voter, authority, budget } = options;
    const machines = Array.from({ length: replicas }, (_, i) => ({
      ...{ life: 0, hasData: i === voter, cluster: i === voter ? FIRST_CLUSTER : undefined },
      heard: NAMES.map(() => null),
    }));
    const row = voter !== undefined && authority === "hook" ? FIRST_CLUSTER : undefined;
    super({ machines, row, bootstraps: voter === undefined ? 0 : 1, budget });
    this.#o = options;
    this.#listed = authority === "list" ? NAMES.slice(0, options.listed ?? replicas) : undefined;
  }

  protected override actions(state: State): Action<State>[] {
    const { machines, budget } = state;
    const actions: Action<State>[] = [];
    machines.forEach(({ cluster, hasData }, i) => {
      const name = NAMES[i]!;
      if (cluster === undefined) {
        machines.forEach((_, j) => {
          if (j !== i) actions.push([`${name} gets the report of ${NAMES[j]}`, (s) => this.#hear(s, i, j)]);
        });
        actions.push([`${name} decides`, (s) => this.#step(s, i)]);
        if (this.#listed === undefined) actions.push([`${name} calls the hook`, (s) => this.#callHook(s, i, true)]);
        if (budget.lose) {
          actions.push([`${name} calls the hook in vain`, (s) => this.#callHook(spend(s, "lose"), i, false)]);
        }
        if (budget.restart) actions.push([`${name} restarts`, (s) => restart(spend(s, "restart"), i, false)]);
      } else if (budget.wipe) actions.push([`${name} loses its disk`, (s) => restart(spend(s, "wipe"), i, true)]);
      machines.forEach((spare, j) => {
        if (!budget.move || !hasData || spare.hasData || spare.cluster !== cluster) return;
        if (!mayVote({ listed: this.#listed }, NAMES[j]!)) return;
        const move = (s: State): void => {
          spend(s, "move").machines[i]!.hasData = false;
          s.machines[j]!.hasData = true;
        };
        actions.push([`${name} is swapped for ${NAMES[j]}`, move]);
      });
    });
    return actions;
  }

  /** Without further faults, a first start gives a cluster, and every replica joins a cluster that still has its data. */
  protected override checkProgress(state: State): void {
    const { machines } = state;
    const isAlive = machines.some(({ hasData }) => hasData);
    const hasLiveWinner = machines.some((_, i) => state.row === undefined || state.row === candidateOf(state, i));
    if (!isAlive && (state.bootstraps > 0 || !hasLiveWinner)) return;
    const known = new Set(machines.flatMap(({ cluster }) => cluster ?? []));
    if (known.size > 1) return;
    for (let round = 0; round < 4; round++) {
      machines.forEach((machine, i) => {
        if (machine.cluster !== undefined) return;
        for (let j = 0; j < machines.length; j++) if (j !== i) this.#hear(state, i, j);
        if (this.#listed === undefined) this.#callHook(state, i, true);
        this.#step(state, i);
      });
    }
    if (machines.some(({ cluster }) => cluster === undefined)) throw new Error("a replica waits for ever");
  }

  #asEmpty(state: State, i: number): EmptyReplica {
    const { life, stored, hookHasFailed } = state.machines[i]!;
    const failure = hookHasFailed ? "no response" : undefined;
    const authority: Authority =
      this.#listed === undefined
        ? { kind: "hook", stored: stored === undefined ? undefined : clusterId(stored), failure }
        : { kind: "list", names: this.#listed, list: "list" };
    const name = NAMES[i]!;
    return {
      instance: name + life,
      name,
      candidate: clusterId(candidateOf(state, i)),
      authority,
      command: "",
      recovery: "",
    };
  }

  #peers(state: State, i: number): Peer[] {
    return state.machines[i]!.heard.flatMap((report, j) => {
      if (report === null) return [];
      const id = report.cluster === undefined ? undefined : clusterId(report.cluster);
      const cluster = id === undefined ? undefined : { id, peerId: id, generation: 1, recoveryRevision: 0 };
      return [{ ...report, name: NAMES[j]!, list: "list", cluster, view: report.hasData ? {} : undefined }];
    });
  }

  #hear(state: State, i: number, j: number): void {
    const { hasData, cluster } = state.machines[j]!;
    const sender = this.#asEmpty(state, j);
    const confirms = cluster === undefined ? confirmedBy(sender, this.#peers(state, j)) : undefined;
    // Only a list compares processes.
    const instance = this.#listed !== undefined && cluster === undefined ? sender.instance : "";
    // Only the first name reads what the others confirm.
    state.machines[i]!.heard[j] = { instance, hasData, cluster, confirms: i === 0 ? confirms : undefined };
  }

  #callHook(state: State, i: number, responds: boolean): void {
    const id = idToStore(this.#asEmpty(state, i), this.#peers(state, i));
    if (id === undefined) return;
    state.row ??= Number(id);
    const machine = state.machines[i]!;
    machine.hookHasFailed = !responds;
    if (responds) machine.stored = state.row;
  }

  #step(state: State, i: number): void {
    const step = startupStep(this.#asEmpty(state, i), this.#peers(state, i));
    if (step.kind === "wait") return;
    const { life } = state.machines[i]!;
    const cluster = step.kind === "adopt" ? Number(step.cluster.id) : candidateOf(state, i);
    if (step.kind === "bootstrap") {
      if (state.machines.some(({ hasData }) => hasData)) throw new Error("there are two clusters");
      if (this.#o.authority === "hook" && state.bootstraps > 0) throw new Error("the hook allowed two bootstraps");
      state.bootstraps += 1;
    }
    state.machines[i] = { life, hasData: step.kind === "bootstrap", cluster, heard: [] };
  }
}

function restart({ machines }: State, i: number, losesDisk: boolean): void {
  const { life, hasData, cluster } = machines[i]!;
  const disk = losesDisk ? { hasData: false, cluster: undefined } : { hasData, cluster };
  machines[i] = { life: life + 1, ...disk, heard: NAMES.map(() => null) };
}
