/**
 * Model checking of a recovery beside an old generation: the evidence that `recover` needs, a wrong `gone`, the seal of a
 * superseded member, and what it saves below `lost/`. The decisions are real code. A generation has one voter, which stands
 * for its quorum, and may move to another machine. No leader answers in the target, as in an outage of it.
 * `generations.ts` has the steps of a founding, which are atomic here.
 */
import type { Contents } from "../../src/backup/catalog.ts";
import { lacksWritesOf } from "../../src/backup/lost.ts";
import { type Marker, newestFirst, type Position, SUPERSEDED } from "../../src/backup/names.ts";
import { clusterId, term } from "../../src/base/ids.ts";
import { keptBy, recoveryOf, successorOf } from "../../src/replica/generations/generations.ts";
import { objectionOfSilence } from "../../src/replica/recovery/recovery-rules.ts";
import { CONFIG } from "../unit/replica/examples.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export type Budget = Partial<
  Record<"write" | "backup" | "copy" | "swap" | "seal" | "cut" | "wipe" | "stale" | "recover" | "lie", number>
>;

interface Copy extends Position {
  /** One letter for each write in the log. `revision` counts only those that are known to be committed. */
  readonly writes: string;
  readonly markerTime: number;
}

interface Machine {
  readonly name: string;
  copy?: Copy | undefined;
  isVoter: boolean;
  /** It reaches no other machine, or is down. */
  isCut: boolean;
}

interface State {
  machines: Machine[];
  /** The oldest comes first. */
  markers: Pick<Marker, "generation" | "revision" | "time" | "kept">[];
  backups: Copy[];
  /** The writes with which the newest generation has begun. */
  recovered: string;
  /** Discovery fails, and its last result has no other replica. */
  isStale: boolean;
  budget: Budget;
}

const ID = clusterId(1);
const urlOf = ({ name }: Machine): string => `ws://${name}:7401`;
const serves = ({ copy, isVoter }: Machine): boolean => isVoter && copy?.isSealed === false;
const newestOf = ({ markers }: State): number => markers.at(-1)!.generation;

export class SupersededModel extends ActionModel<State> {
  constructor(budget: Budget) {
    const copy = { generation: 1, isSealed: false, term: 1, index: 1, revision: 1, time: 0, writes: "", markerTime: 0 };
    super({
      machines: ["a", "b", "c"].map((name, i) => ({
        name,
        copy: i === 0 ? copy : undefined,
        isVoter: i === 0,
        isCut: false,
      })),
      markers: [{ generation: 1, revision: 1, time: 100 }],
      backups: [copy],
      recovered: "",
      isStale: false,
      budget,
    });
  }

  protected override actions(state: State): Action<State>[] {
    const { machines, budget } = state;
    const all: Action<State>[] = [];
    if (budget.stale) all.push(["discovery fails", (s) => (spend(s, "stale").isStale = true)]);
    machines.forEach((machine, i) => {
      const { name, copy, isCut } = machine;
      const isOld = copy !== undefined && copy.generation < newestOf(state);
      const add = (enabled: unknown, what: string, change: (s: State, self: Machine) => unknown) =>
        enabled && all.push([`${name} ${what}`, (s) => change(s, s.machines[i]!)]);
      add(budget.write && serves(machine), "acknowledges a write", (s, self) => write(spend(s, "write"), self));
      add(budget.backup && machine.isVoter && !isOld, "uploads a backup", (s, self) =>
        upload(spend(s, "backup"), self),
      );
      add(budget.seal && serves(machine) && !isOld, "stops cleanly", (s, self) =>
        seal(self, spend(s, "seal").markers.at(-1)!.time),
      );
      add(budget.cut && !isCut, "is cut off", (s, self) => (self.isCut = Boolean(spend(s, "cut"))));
      add(budget.wipe && copy, "loses its disk", (s, self) => wipe(spend(s, "wipe"), self));
      add(isOld, "learns that it is superseded", endGeneration);
      machines.forEach((other, j) => {
        if (i === j || !serves(machine) || isCut || other.isCut || other.copy !== undefined) return;
        add(budget.copy, `sends its log to ${other.name}, but not the last commit`, (s, self) =>
          replicate(spend(s, "copy"), self, s.machines[j]!),
        );
        add(budget.swap, `gives its vote to ${other.name}`, (s, self) => swap(spend(s, "swap"), self, s.machines[j]!));
      });
      add(budget.recover, "recovers, and names the lost disks", (s, self) => recover(s, self, false));
      add(budget.recover && budget.lie, "recovers, and names all others", (s, self) =>
        recover(spend(s, "lie"), self, true),
      );
    });
    return all;
  }

  /** If no quorum is left, `recover` goes on with a true `gone`. After a clean stop, it needs none. */
  protected override checkProgress(state: State): void {
    const [self] = state.machines as [Machine];
    const [backup] = state.backups as [Copy];
    const hasStopped = backup.isSealed && backup.generation === newestOf(state);
    const isDown = !state.isStale && state.machines.every((each) => each.copy === undefined);
    if (
      (hasStopped && objectionOf(state, self, []) !== undefined) ||
      (isDown && objectionOf(state, self, state.machines) !== undefined)
    )
      throw new Error("a recovery is refused, although no quorum can serve");
  }
}

function contentsOf({ markers, backups }: State, generation = Infinity): Contents {
  const marker = markers.findLast((each) => each.generation <= generation)!;
  return {
    marker: { ...marker, id: ID, peerId: clusterId(marker.generation), clusterToken: "" },
    backups: backups.filter((each) => each.generation <= generation),
  };
}

const reachedBy = ({ machines }: State, self: Machine): Machine[] =>
  machines.filter((each) => each === self || !(each.isCut || self.isCut));

function objectionOf(state: State, self: Machine, gone: readonly Machine[]): string | undefined {
  const reached = reachedBy(state, self);
  const own = self.copy?.generation;
  const facts = {
    config: { ...CONFIG, peerUrl: urlOf(self) },
    discovery: state.isStale
      ? { hasEnded: true, value: [], failure: "no DNS" }
      : { hasEnded: true, value: state.machines.map(urlOf), failure: undefined },
    responding: new Set(reached.map(urlOf)),
    views: reached.flatMap(({ copy }) =>
      copy && copy.generation === own ? { term: term(copy.term), members: [], removed: [], position: copy } : [],
    ),
    isSuperseded: own !== undefined && own < newestOf(state),
  };
  return objectionOfSilence(facts, contentsOf(state), { gone: gone.map(urlOf) });
}

function recover(state: State, self: Machine, isWrong: boolean): void {
  const reached = reachedBy(state, self);
  const gone = state.machines.filter(({ copy }) => isWrong || copy === undefined);
  if (reached.some(serves) || objectionOf(state, self, gone) !== undefined) return;
  const newest = newestOf(state);
  if (!isWrong && state.machines.some((each) => serves(each) && each.copy!.generation === newest))
    throw new Error("a recovery leaves a second cluster, although `gone` was true");
  const contents = contentsOf(state);
  const survivors = reached.flatMap(({ name, copy }) =>
    copy ? { position: copy, replica: { name, instance: name, peerUrl: "" } } : [],
  );
  const plan = recoveryOf({ id: ID, contents, survivors, generation: newest, revision: 0 }, 0, 0);
  // Otherwise the call is forwarded, and the other replica decides again.
  if ((plan.source!.replica?.name ?? self.name) !== self.name) return;
  const { generation, recovery, source } = plan;
  const { writes, index } = source!.position as Copy;
  const kept = keptBy({ kind: "recovery", ...plan, down: { at: 0, contents } });
  spend(state, "recover").markers.push({ generation, revision: recovery.revision, time: 100 + generation, kept });
  state.recovered = writes;
  self.copy = {
    generation,
    isSealed: false,
    term: 1,
    index: index + 1,
    revision: recovery.revision,
    time: 0,
    writes,
    markerTime: 0,
  };
  self.isVoter = true;
}

function endGeneration(state: State, self: Machine): void {
  const { generation } = self.copy!;
  const isLast = generation + 1 === newestOf(state);
  if (serves(self)) {
    seal(self, SUPERSEDED);
    // A follower applies that seal, but has an old read of the target. Its claim would lose only if the next marker exists.
    const cluster = { id: ID, peerId: clusterId(generation), generation, recoveryRevision: 0 };
    const own = { position: self.copy!, replica: { name: "", instance: "", peerUrl: "" } };
    const known = { cluster, clusterToken: "", own, markerTime: self.copy!.markerTime, hasUsedTarget: true };
    if (successorOf({ ...known, contents: contentsOf(state, generation) }) !== undefined)
      throw new Error("the seal of a superseded member counts as a clean stop");
    return;
  }
  if (!isLast || !self.isVoter) return;
  const { writes, index, isSealed } = self.copy!;
  const isSaved = lacksWritesOf(contentsOf(state).marker!, { ...self.copy!, index: index - Number(isSealed) });
  // A generation that the recovery has left out as a whole is saved even if it has had no write.
  if (isSaved && state.markers.at(-1)!.kept!.generation === generation && state.recovered.startsWith(writes))
    throw new Error("a member saves writes that are not lost");
  if (!isSaved && !state.recovered.startsWith(writes)) throw new Error("an acknowledged write is not saved");
}

function write({ budget }: State, self: Machine): void {
  const { index, revision, writes } = self.copy!;
  self.copy = { ...self.copy!, index: index + 1, revision: revision + 1, writes: `${writes}${budget.write}` };
}

function seal(self: Machine, markerTime: number): void {
  self.copy = { ...self.copy!, index: self.copy!.index + 1, isSealed: true, markerTime };
}

function upload(state: State, { copy }: Machine): void {
  state.backups = [copy!, ...state.backups].sort(newestFirst);
}

function replicate(_: State, { copy }: Machine, peer: Machine): void {
  peer.copy = { ...copy!, revision: copy!.revision - Number(copy!.writes !== "") };
}

function swap(state: State, self: Machine, peer: Machine): void {
  Object.assign(peer, {
    copy: { ...self.copy!, term: self.copy!.term + 1, index: self.copy!.index + 1 },
    isVoter: true,
  });
  wipe(state, self);
}

function wipe(_: State, self: Machine): void {
  Object.assign(self, { copy: undefined, isVoter: false });
}
