/**
 * Model checking of seals, foundings and recoveries. The decisions (generations.ts) are real code. The target, the disks
 * and Raft are modelled: a generation has one voter, and the other replica may hold a copy that lags. A replica keeps what
 * it has read from the target for any length of time, and may crash between any two steps of a founding.
 */

import { newestFirst, type Position } from "../../src/backup/names.ts";
import { clusterId } from "../../src/base/ids.ts";
import {
  type Founding,
  hasLaterBackup,
  isSuperseded,
  type Knowledge,
  peerIdOf,
  recoveryOf,
  type Source,
  successorOf,
} from "../../src/lifecycle/generations.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  /** With "stuck", only the revisions in the target and on the disks can keep the tokens from going back. */
  readonly clock?: "stuck";
  /** Whether the first generation exists at the start. */
  readonly isRunning: boolean;
  readonly budget: Budget;
}

type Budget = Partial<Record<"write" | "backup" | "copy" | "seal" | "crash" | "wipe" | "recover", number>>;

interface Target {
  /** Generation 1 comes first. */
  markers: { readonly peerId: number; readonly revision: number }[];
  backups: Position[];
}

interface Machine {
  founderId: number;
  /** On its disk: the generation that it belongs to, and its copy. */
  generation?: number | undefined;
  copy?: Position | undefined;
  isVoter?: boolean | undefined;
  /** In its process. */
  seen?: Target | undefined;
  founding?: (Omit<Founding, "id"> & { hasWon?: boolean }) | undefined;
}

interface State {
  machines: Machine[];
  target: Target;
  /** The last fencing token of a generation that no recovery had replaced. */
  token: number;
  /** The newest generation that has been installed, and the newest one that a recovery has won. */
  newest: number;
  recovered: number;
  /** In milliseconds. */
  clock: number;
  budget: Budget;
}

const ID = clusterId(1);
const NAMES = ["a", "b"];
const EMPTY = { isSealed: false, term: 1, index: 0, revision: 1, time: 0 };

export class GenerationsModel extends ActionModel<State> {
  readonly #o: Options;

  constructor(options: Options) {
    const machines: Machine[] = [{ founderId: 100 }, { founderId: 200 }];
    const target: Target = { markers: [], backups: [] };
    if (options.isRunning) {
      machines[0] = { founderId: 100, generation: 1, copy: { ...EMPTY, generation: 1 }, isVoter: true };
      target.markers.push({ peerId: 101, revision: 1 });
    }
    super({
      machines,
      target,
      token: 1,
      newest: target.markers.length,
      recovered: 0,
      clock: 0,
      budget: options.budget,
    });
    this.#o = options;
  }

  protected override actions({ machines, budget }: State): Action<State>[] {
    return machines.flatMap((machine, i) => {
      const { copy, isVoter, founding } = machine;
      const name = NAMES[i]!;
      const other = machines[1 - i]!;
      const serves = isVoter === true && !copy!.isSealed && !isSuperseded(knowledgeOf(machine, i));
      const mayCopy = isVoter && other.founding === undefined && (other.generation ?? 0) <= machine.generation!;
      const all: (readonly [enabled: unknown, ...Action<State>])[] = [
        [true, "reads the target", (s) => look(s, i)],
        [budget.write && serves, "grants a lock", (s) => write(spend(s, "write"), i)],
        [budget.seal && serves, "seals", (s) => append(spend(s, "seal"), i, { isSealed: true })],
        [isVoter && copy!.isSealed, "uploads its seal", (s) => upload(s, i)],
        [budget.backup && serves, "uploads a backup", (s) => upload(spend(s, "backup"), i)],
        [budget.copy && mayCopy, "sends its state to the other", (s) => replicate(spend(s, "copy"), i)],
        [!founding, "decides", (s) => decide(s, i)],
        [budget.recover && !founding, "recovers, alone", (s) => this.#recover(s, i, [i])],
        [budget.recover && !founding && other.copy, "recovers, with the other", (s) => this.#recover(s, i, [0, 1])],
        [founding && !founding.hasWon, "claims the marker", (s) => claim(s, i)],
        [founding?.hasWon, "installs its member", (s) => install(s, i)],
        [
          budget.crash,
          "crashes",
          (s) => Object.assign(spend(s, "crash").machines[i]!, { seen: undefined, founding: undefined }),
        ],
        [budget.wipe, "loses its disk", (s) => (spend(s, "wipe").machines[i] = { founderId: machine.founderId + 10 })],
      ];
      return all.flatMap(([enabled, what, change]) => (enabled ? [[`${name} ${what}`, change] as const] : []));
    });
  }

  /** The operator may be wrong: the voter may still run, behind a network partition. */
  #recover(state: State, i: number, reached: readonly number[]): void {
    const { machines } = state;
    const { contents } = knowledgeOf(machines[i]!, i);
    if (contents?.marker === undefined) return;
    const survivors = reached.flatMap((each) => knowledgeOf(machines[each]!, each).own ?? []);
    const generation = Math.max(0, ...reached.map((each) => machines[each]!.generation ?? 0));
    if (this.#o.clock !== "stuck") state.clock += 1;
    const wallNow = Date.UTC(2026, 0) + state.clock;
    const { id, ...founding } = recoveryOf({ id: ID, contents, survivors, generation, revision: 0 }, wallNow, 0);
    const { source } = founding;
    const rank = ({ generation, index }: Position): number => 1_000 * generation + index;
    const newest = Math.max(0, ...[...survivors.map(({ position }) => position), ...contents.backups].map(rank));
    if ((source ? rank(source.position) : 0) < newest) throw new Error("a recovery leaves a newer state out");
    const founder = machines[source?.replica === undefined ? i : NAMES.indexOf(source.replica.name)]!;
    spend(state, "recover");
    founder.founding ??= founding;
  }

  /** If the newest generation is sealed, and its state survives, the next one begins without an operator. */
  protected override checkProgress(state: State): void {
    const { machines, target, newest } = state;
    const isOpen = target.markers.length === newest;
    const isClaimant = ({ founderId }: Machine): boolean => target.markers[newest]?.peerId === founderId + newest + 1;
    const hasSeal = ({ copy }: Machine): boolean =>
      newest === 0 || [copy, ...target.backups].some((each) => each?.isSealed && each.generation === newest);
    const mayFound = (machine: Machine): boolean =>
      hasSeal(machine) && (isOpen || (target.markers.length === newest + 1 && isClaimant(machine)));
    if (!machines.some(mayFound) || machines.some(({ founding }) => founding?.recovery)) return;
    for (let round = 0; round < 2; round++) {
      machines.forEach((machine, i) => {
        look(state, i);
        if (machine.founding === undefined) decide(state, i);
        if (machine.founding !== undefined) claim(state, i);
        if (machine.founding !== undefined) install(state, i);
      });
    }
    if (state.newest === newest) throw new Error("a sealed state is never continued");
  }
}

function knowledgeOf({ founderId, generation, copy, seen }: Machine, i: number): Knowledge {
  const last = seen?.markers.at(-1);
  const marker = last && {
    id: ID,
    peerId: clusterId(last.peerId),
    generation: seen!.markers.length,
    revision: last.revision,
    time: 0,
  };
  const replica = { name: NAMES[i]!, instance: NAMES[i]!, peerUrl: "" };
  return {
    cluster: generation === undefined ? undefined : { id: ID, peerId: ID, generation, recoveryRevision: 0 },
    own: copy && ({ position: copy, replica } satisfies Source),
    founderId: BigInt(founderId),
    contents: seen && { marker, backups: seen.backups },
  };
}

function look(state: State, i: number): void {
  state.machines[i]!.seen = structuredClone(state.target);
}

function append({ machines }: State, i: number, change: Partial<Position>): void {
  const { copy } = machines[i]!;
  machines[i]!.copy = { ...copy!, index: copy!.index + 1, ...change };
}

function write(state: State, i: number): void {
  const { generation, revision } = state.machines[i]!.copy!;
  append(state, i, { revision: revision + 1 });
  // The old quorum may go on until it hears of the recovery.
  if (generation < state.recovered) return;
  if (generation < state.newest) throw new Error("two generations serve, without a recovery");
  if (revision + 1 <= state.token) throw new Error("a fencing token goes back");
  state.token = revision + 1;
}

function upload({ machines, target }: State, i: number): void {
  const { copy } = machines[i]!;
  if (target.backups.some((each) => newestFirst(each, copy!) === 0)) return;
  target.backups = [...target.backups, copy!].sort(newestFirst);
}

function replicate({ machines }: State, i: number): void {
  const { generation, copy } = machines[i]!;
  Object.assign(machines[1 - i]!, { generation, copy, isVoter: undefined });
}

function decide({ machines }: State, i: number): void {
  const machine = machines[i]!;
  const known = knowledgeOf(machine, i);
  if (hasLaterBackup(known)) Object.assign(machine, { copy: undefined, isVoter: undefined });
  const isFirst = machine.seen?.markers.length === 0 && machine.generation === undefined;
  const { id, ...founding } = isFirst
    ? { id: ID, generation: 1, source: undefined }
    : (successorOf(known) ?? { id: undefined });
  if (id !== undefined) machine.founding = founding as Omit<Founding, "id">;
}

function claim(state: State, i: number): void {
  const machine = state.machines[i]!;
  const { generation, recovery, source } = machine.founding!;
  const peerId = Number(peerIdOf(BigInt(machine.founderId), generation));
  const marker = (state.target.markers[generation - 1] ??= {
    peerId,
    revision: recovery?.revision ?? source?.position.revision ?? 1,
  });
  machine.founding = marker.peerId === peerId ? { ...machine.founding!, hasWon: true } : undefined;
  if (machine.founding !== undefined && recovery !== undefined) state.recovered = Math.max(state.recovered, generation);
}

function install(state: State, i: number): void {
  const machine = state.machines[i]!;
  const { generation, recovery, source } = machine.founding!;
  const { position = EMPTY } = source ?? {};
  if (generation <= (machine.generation ?? 0)) throw new Error("a generation is founded twice");
  if (recovery === undefined && generation >= state.recovered && position.revision < state.token) {
    throw new Error("an acknowledged write is lost, without a recovery");
  }
  const copy = { ...position, generation, isSealed: false, revision: recovery?.revision ?? position.revision };
  Object.assign(machine, { generation, copy, isVoter: true, founding: undefined });
  state.newest = Math.max(state.newest, generation);
}
