/**
 * Model checking of the bootstrap from a list: there are never two clusters. The decisions (bootstrap-rules.ts) are real
 * code. Directories and reports are modelled. A report stays with its receiver for any length of time,
 * so every delay and every network partition is covered.
 */
import { mayVote } from "../../src/autopilot/decide.ts";
import { clusterId } from "../../src/base/ids.ts";
import { confirmedBy, type EmptyReplica, type Peer, startupStep } from "../../src/replica/bootstrap-rules.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  readonly replicas: number;
  /** The first this many replicas are listed. Default: all. */
  readonly listed?: number;
  /** The replica that is the only voter of a cluster at the start. */
  readonly voter?: number;
  readonly budget: Budget;
}

/** "move" swaps the only voter for a spare. */
type Budget = Partial<Record<"restart" | "wipe" | "move", number>>;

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
  heard: (Report | null)[];
}

interface State {
  machines: Machine[];
  bootstraps: number;
  budget: Budget;
}

const NAMES = ["a", "b", "c"];
const FIRST_CLUSTER = 99;
const candidateOf = ({ machines }: State, i: number): number => 10 * (i + 1) + machines[i]!.life;

export class StartupModel extends ActionModel<State> {
  readonly #listed: readonly string[];

  constructor(options: Options) {
    const { replicas, voter, budget } = options;
    const machines = Array.from({ length: replicas }, (_, i) => ({
      life: 0,
      hasData: i === voter,
      cluster: i === voter ? FIRST_CLUSTER : undefined,
      heard: NAMES.map(() => null),
    }));
    super({ machines, bootstraps: voter === undefined ? 0 : 1, budget });
    this.#listed = NAMES.slice(0, options.listed ?? replicas);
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
    if (!isAlive && state.bootstraps > 0) return;
    const known = new Set(machines.flatMap(({ cluster }) => cluster ?? []));
    if (known.size > 1) return;
    for (let round = 0; round < 4; round++) {
      machines.forEach((machine, i) => {
        if (machine.cluster !== undefined) return;
        for (let j = 0; j < machines.length; j++) if (j !== i) this.#hear(state, i, j);
        this.#step(state, i);
      });
    }
    if (machines.some(({ cluster }) => cluster === undefined)) throw new Error("a replica waits for ever");
  }

  #asEmpty(state: State, i: number): EmptyReplica {
    const { life } = state.machines[i]!;
    const authority = { kind: "list", names: this.#listed, list: "list" } as const;
    const name = NAMES[i]!;
    return { instance: name + life, name, authority, advice: { bootstrap: "", recover: "" } };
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
    const instance = cluster === undefined ? sender.instance : "";
    // Only the first name reads what the others confirm.
    state.machines[i]!.heard[j] = { instance, hasData, cluster, confirms: i === 0 ? confirms : undefined };
  }

  #step(state: State, i: number): void {
    const step = startupStep(this.#asEmpty(state, i), this.#peers(state, i));
    if (step.kind === "wait") return;
    const { life } = state.machines[i]!;
    const cluster = step.kind === "adopt" ? Number(step.cluster.id) : candidateOf(state, i);
    if (step.kind === "bootstrap") {
      if (state.machines.some(({ hasData }) => hasData)) throw new Error("there are two clusters");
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
