/**
 * Model checking of seals, restarts in place and recoveries. The decisions are real code. The target, the disks and Raft are
 * modelled: a generation has one voter, and the other replica may hold a copy that lags. A replica keeps what it has read
 * from the target for any length of time, and may crash between any two steps of a founding. While a leader goes back in
 * time, the other replica does not hear of it.
 */

import { isEmpty } from "../../src/backup/catalog.ts";
import { type Marker, newestFirst, type Position } from "../../src/backup/names.ts";
import { type Ownership, ownershipOf } from "../../src/backup/ownership.ts";
import { clusterId, logIndex, memberId, term } from "../../src/base/ids.ts";
import { fitsOrigin, type Origin, originAfter } from "../../src/raft-host/data-dir/new-generation.ts";
import {
  type Founding,
  hasLaterBackup,
  isOvertaken,
  isRecovery,
  isSuperseded,
  type Knowledge,
  peerIdOf,
  type RecoveryPlan,
  recoveryOf,
  type Source,
  successorOf,
  withClaim,
} from "../../src/replica/generations/generations.ts";
import { foundCommand } from "../../src/replica/recovery/founder.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  /** The first generation does not exist yet, runs on a, or is sealed on the disks of a and b and in the target. */
  readonly start: "empty" | "running" | "sealed";
  /**
   * With "stuck", only the revisions in the target and on the disks can keep the tokens from going back. With "slow", the
   * clock is above the first revision, but one write overtakes it.
   */
  readonly clock?: "stuck" | "slow";
  /** Whether b has another cluster token. */
  readonly hasPreview?: boolean;
  readonly budget: Budget;
}

type Fault = "crash" | "wipe" | "timeout" | "clone" | "expire";
type Budget = Partial<Record<Fault | "write" | "backup" | "copy" | "seal" | "recover" | "back", number>>;

/** The data of a member, or a backup. */
interface Copy extends Position {
  /** One word for each command since the first generation. It also stands for the state hash. */
  readonly history: string;
  readonly markerTime: number;
}

/** The state is JSON, so ids are numbers. */
type StoredMarker = Omit<Marker, "id" | "peerId"> & { readonly peerId: number };

interface Target {
  /** The oldest comes first. */
  markers: StoredMarker[];
  backups: Copy[];
}

interface Directory {
  readonly cluster?: { readonly generation: number; readonly peerId: number } | undefined;
  readonly member?: { readonly id: number; readonly copy: Copy; readonly isVoter: boolean } | undefined;
  /** The sealed state with which the founder has begun the generation. */
  readonly predecessor?: Copy | undefined;
  readonly claims?: readonly number[] | undefined;
}

/** The part of a `Founding` that the model stores. */
interface Plan extends Pick<Founding, "kind" | "generation" | "source"> {
  readonly recovery?: RecoveryPlan["recovery"] | undefined;
}

interface Attempt extends Plan {
  readonly peerId: number;
  /** The last step that is done. */
  readonly step: "stored" | "won" | "replaced";
}

interface Process {
  seen?: Target | undefined;
  /** Its last claim. */
  last?: { readonly generation: number; readonly peerId: number } | undefined;
  attempt?: Attempt | undefined;
  /** It has copied an earlier state, and goes back to that after the seal. */
  plan?: Plan | undefined;
}

interface Machine {
  readonly name: string;
  readonly clusterToken: string;
  /** The last random id. Its hundreds say which disk has drawn it. */
  random: number;
  directory: Directory;
  process: Process;
}

interface State {
  machines: Machine[];
  target: Target;
  /** Claims that have timed out. They may still arrive. */
  requests: StoredMarker[];
  /** The log up to the last acknowledged write, and its fencing token. Generations that a recovery has replaced do not count. */
  acknowledged: string;
  token: number;
  /** The newest generation that has begun, and the newest one that a recovery has claimed. */
  newest: number;
  recovered: number;
  /** In milliseconds. */
  clock: number;
  budget: Budget;
}

const ID = clusterId(1);
const TOKEN = "production";
/** The clock of revisions is at `SLOW_STEP` then. */
const SLOW_CLOCK = Date.UTC(2026, 0) + 1;
const SLOW_STEP = 100;
const EMPTY: Copy = {
  generation: 0,
  isSealed: false,
  term: 1,
  index: 0,
  revision: 1,
  time: 0,
  history: "",
  markerTime: 0,
};

export class GenerationsModel extends ActionModel<State> {
  readonly #options: Options;

  constructor(options: Options) {
    super(startOf(options));
    this.#options = options;
  }

  protected override actions(state: State): Action<State>[] {
    const { machines, target, requests, budget } = state;
    const all: (readonly [enabled: unknown, ...Action<State>])[] = [
      [requests.length > 0, "a late claim arrives", (s) => create(s, s.requests.shift()!)],
      [budget.expire && mayExpire(state), "the oldest marker expires", (s) => expire(spend(s, "expire"))],
    ];
    machines.forEach((machine, i) => {
      const { name, directory, process } = machine;
      const { member } = directory;
      const step = process.attempt?.step;
      const other = machines[1 - i]!;
      const isSealed = member?.copy.isSealed === true;
      const serves = isServing(machine);
      const ownership = member?.isVoter && step === undefined ? ownershipIn(machine) : undefined;
      const mayUpload = ownership === "own";
      const reachesOther = other.clusterToken === machine.clusterToken && other.process.attempt === undefined;
      const leadsOther = member?.isVoter && step === undefined && reachesOther;
      const lead = (member?.copy.generation ?? 0) - (other.directory.cluster?.generation ?? 0);
      const mayJoin = leadsOther && lead > 0 && other.directory.member?.copy.isSealed && directory.predecessor;
      const add = (enabled: unknown, what: string, change: (s: State, self: Machine, peer: Machine) => unknown) =>
        all.push([enabled, `${name} ${what}`, (s) => change(s, s.machines[i]!, s.machines[1 - i]!)]);

      add(true, "reads the target", look);
      add(budget.write && serves, "grants a lock", (s, self) =>
        write(spend(s, "write"), self, this.#options.clock === "slow" ? SLOW_STEP : 1),
      );
      add(budget.seal && serves && mayUpload, "seals", (s, self) => seal(spend(s, "seal"), self));
      add(isSealed && mayUpload, "uploads its seal", upload);
      add(budget.backup && serves && mayUpload, "uploads a backup", (s, self) => upload(spend(s, "backup"), self));
      add(serves && ownership === "unclaimed", "creates its marker again", claimAgain);
      add(budget.copy && leadsOther && lead >= 0, "sends its state to the other", (s, self, peer) =>
        replicate(spend(s, "copy"), self, peer),
      );
      add(mayJoin, "adds the other, which is sealed", (_, self, peer) => rejoin(self, peer));
      const { plan, seen } = process;
      for (const { revision, index } of budget.back && serves && mayUpload && !plan ? seen!.backups : []) {
        add(true, `copies the backup at index ${index}, to go back`, (s, self) =>
          this.#planGoingBack(s, self, revision),
        );
      }
      add(plan && serves && mayUpload, "seals, to go back", seal);
      add(plan && isSealed && hasBackupOf(target, member.copy), "stores its claim, to go back", (_, self) =>
        goBack(self),
      );
      add(plan, "gives up going back", (_, self) => giveUp(self));
      add(step === undefined && !plan, "decides, and stores its claim if it has one", (_, self) => decide(self));
      add(budget.recover && step === undefined, "recovers, alone", (s, self) => this.#recover(s, self, [self]));
      add(budget.recover && step === undefined && other.directory.member, "recovers, with the other", (s, self) =>
        this.#recover(s, self, s.machines),
      );
      if (step !== undefined) add(true, ...STEPS[step]);
      add(budget.timeout && step === "stored", "sends its claim, and gets no response", (s, self) =>
        timeOut(spend(s, "timeout"), self),
      );
      add(budget.crash, "crashes", (s, self) => crash(spend(s, "crash"), self));
      add(budget.wipe, "loses its disk", (s, self) => replaceDisk(spend(s, "wipe"), self, {}));
      add(
        budget.clone && isSealed && !mayHaveWon(machine, target, requests),
        "is copied to the other",
        (s, self, peer) => replaceDisk(spend(s, "clone"), peer, self.directory),
      );
    });
    return all.flatMap(([enabled, what, change]) => (enabled ? [[what, change] as const] : []));
  }

  /** The operator may be wrong: the voter may still run, behind a network partition. */
  #recover(state: State, self: Machine, reached: readonly Machine[]): void {
    const { contents } = knowledgeOf(self);
    if (contents?.marker === undefined) return;
    const survivors = reached.flatMap((each) => sourceOf(each) ?? []);
    const generation = Math.max(0, ...reached.map(({ directory }) => directory.cluster?.generation ?? 0));
    if (this.#options.clock !== "stuck") state.clock += 1;
    const founding = recoveryOf({ id: ID, contents, survivors, generation, revision: 0 }, state.clock, 0);
    const { source } = founding;
    const rank = ({ generation, index }: Position): number => 1_000_000 * generation + index;
    const newest = Math.max(0, ...[...survivors.map(({ position }) => position), ...contents.backups].map(rank));
    if ((source ? rank(source.position) : 0) < newest) throw new Error("a recovery leaves a newer state out");
    spend(state, "recover");
    // Otherwise the call is forwarded, and the other replica decides again.
    if (source?.replica === undefined || source.replica.name === self.name)
      storeClaim(self, { kind: "recovery", ...founding, down: undefined });
  }

  #planGoingBack(state: State, self: Machine, revision: number): void {
    const { contents } = knowledgeOf(self);
    const { copy } = self.directory.member!;
    const remains = { id: ID, contents, survivors: [], generation: copy.generation, revision: copy.revision };
    const position = contents!.backups.find((each) => each.revision === revision)!;
    const past = { position, mayLackWrites: false, earlierRuns: [] };
    const { generation, source, recovery } = recoveryOf(
      remains,
      this.#options.clock === "slow" ? SLOW_CLOCK : 0,
      0,
      past,
    );
    if (source!.position.revision > revision) throw new Error("a cluster goes back to a state after the moment");
    spend(state, "back");
    self.process.plan = { kind: "going back", generation, source, recovery };
  }

  protected override checkState({ machines, target, recovered }: State): void {
    const [a, b] = machines.map(({ directory }) => directory) as [Directory, Directory];
    if (target.markers.some(({ clusterToken }) => clusterToken !== TOKEN))
      throw new Error("another cluster token takes the target");
    for (const machine of machines.filter(isServing)) {
      const { generation } = machine.directory.cluster!;
      const { markers = [], backups = [] } = machine.process.seen ?? {};
      if ([...markers, ...backups].some((each) => each.generation > generation))
        throw new Error("a generation serves, although it has seen a later one");
    }
    if (a.member === undefined || b.member === undefined) return;
    // The old quorum may go on until it hears of the recovery.
    if (machines.every(isServing) && Math.min(a.member.copy.generation, b.member.copy.generation) >= recovered)
      throw new Error("two clusters serve, without a recovery");
    const [x, y] = [a.member.copy, b.member.copy];
    if (a.cluster!.peerId === b.cluster!.peerId && !x.history.startsWith(y.history) && !y.history.startsWith(x.history))
      throw new Error("two different logs have one peer id");
    // A sealed member never runs again.
    if (a.member.id === b.member.id && !(x.isSealed && y.isSealed)) throw new Error("a member id is used twice");
  }

  /** If the newest generation is sealed, and its state and its marker survive, the next one begins without an operator. */
  protected override checkProgress(state: State): void {
    const { machines, target, newest, recovered } = state;
    const marker = target.markers.at(-1);
    const isSeal = (copy: Copy | undefined): boolean => copy?.isSealed === true && copy.generation === newest;
    const mayFound = ({ clusterToken, random, directory }: Machine): boolean => {
      const seal = [directory.member?.copy, ...target.backups].find(isSeal);
      if (clusterToken !== TOKEN || (newest > 0 && seal === undefined)) return false;
      // The founder of a marker with a raised revision has given up. So the operator must repeat the command.
      if (marker?.generation === newest + 1 && marker.revision > (seal?.revision ?? 1)) return false;
      if (marker?.generation === newest + 1) return diskOf(marker.peerId) === diskOf(random);
      return newest === 0 ? marker === undefined : marker?.generation === newest && marker.time === seal!.markerTime;
    };
    const isRecovering = recovered > newest || machines.some(({ process }) => process.attempt?.recovery);
    if (!machines.some(mayFound) || isRecovering) return;
    for (let round = 0; round < 2; round++) {
      for (const machine of machines) {
        const { process } = machine;
        giveUp(machine);
        look(state, machine);
        if (process.attempt === undefined) decide(machine);
        while (process.attempt !== undefined) STEPS[process.attempt.step][1](state, machine);
      }
    }
    if (state.newest === newest) throw new Error("a sealed state is never continued");
  }
}

function startOf({ start, hasPreview, budget }: Options): State {
  const a: Machine = { name: "a", clusterToken: TOKEN, random: 100, directory: {}, process: {} };
  const b: Machine = {
    name: "b",
    clusterToken: hasPreview ? "preview" : TOKEN,
    random: 200,
    directory: {},
    process: {},
  };
  const state: State = {
    machines: [a, b],
    target: { markers: [], backups: [] },
    requests: [],
    acknowledged: "",
    token: 1,
    newest: 0,
    recovered: 0,
    clock: 0,
    budget,
  };
  if (start === "empty") return state;
  look(state, a);
  decide(a);
  while (a.process.attempt !== undefined) STEPS[a.process.attempt.step][1](state, a);
  look(state, a);
  if (start === "running") return state;
  write(state, a);
  seal(state, a);
  upload(state, a);
  replicate(state, a, b);
  crash(state, a);
  return state;
}

// --- what a replica knows ---

function sourceOf({ name, directory }: Machine): Source | undefined {
  return directory.member && { position: directory.member.copy, replica: { name, instance: name, peerUrl: "" } };
}

function knowledgeOf(machine: Machine): Knowledge {
  const { cluster, member, claims } = machine.directory;
  const { seen } = machine.process;
  const marker = seen?.markers.at(-1);
  return {
    cluster: cluster && { ...cluster, id: ID, peerId: clusterId(cluster.peerId), recoveryRevision: 0 },
    clusterToken: machine.clusterToken,
    own: member?.copy.isSealed ? sourceOf(machine) : undefined,
    markerTime: member?.copy.markerTime,
    hasUsedTarget: true,
    claims: claims?.map((each) => clusterId(each)),
    contents: seen && {
      marker: marker && { ...marker, id: ID, peerId: clusterId(marker.peerId) },
      backups: seen.backups,
    },
  };
}

function ownershipIn(machine: Machine): Ownership["kind"] | undefined {
  const { cluster, clusterToken, hasUsedTarget, contents } = knowledgeOf(machine);
  return contents && ownershipOf({ ...cluster!, clusterToken, hasUsedTarget }, contents).kind;
}

function isServing(machine: Machine): boolean {
  const { member } = machine.directory;
  const hasStarted = machine.process.attempt?.step !== "replaced";
  return member?.isVoter === true && !member.copy.isSealed && hasStarted && !isSuperseded(knowledgeOf(machine));
}

function look({ target }: State, { process }: Machine): void {
  process.seen = structuredClone(target);
}

const draw = (machine: Machine): number => ++machine.random;
const diskOf = (id: number): number => Math.floor(id / 100);

// --- a running generation ---

function append(machine: Machine, word: string, change: Partial<Copy>): Copy {
  const member = machine.directory.member!;
  const copy = { ...member.copy, ...change, index: member.copy.index + 1, history: `${member.copy.history}${word} ` };
  machine.directory = { ...machine.directory, member: { ...member, copy } };
  return copy;
}

function write(state: State, self: Machine, revisions = 1): void {
  const { generation, revision, history } = append(self, self.name, {
    revision: self.directory.member!.copy.revision + revisions,
  });
  if (generation < state.recovered) return;
  if (generation < state.newest) throw new Error("two generations serve, without a recovery");
  if (revision <= state.token) throw new Error("a fencing token goes back");
  state.token = revision;
  state.acknowledged = history;
}

/** The cluster has several members, so its seal names the marker. That of a lone member does not. */
function seal(_: State, self: Machine): void {
  append(self, "seal", { isSealed: true, markerTime: self.process.seen!.markers.at(-1)!.time });
}

function hasBackupOf({ backups }: Target, copy: Copy): boolean {
  return backups.some((each) => newestFirst(each, copy) === 0);
}

function upload({ target }: State, { directory }: Machine): void {
  const { copy } = directory.member!;
  if (hasBackupOf(target, copy)) return;
  target.backups = [...target.backups, copy].sort(newestFirst);
}

function claimAgain(state: State, self: Machine): void {
  const { cluster, member } = self.directory;
  const { clusterToken } = self;
  create(state, { ...cluster!, clusterToken, revision: member!.copy.revision, time: cluster!.peerId + 1_000 });
  look(state, self);
}

/** A member of the generation catches up. Any other replica joins with a snapshot, and keeps its claims, as after a crash. */
function replicate(_: State, { directory }: Machine, peer: Machine): void {
  const { cluster, member, claims } = peer.directory;
  const id = member !== undefined && cluster!.peerId === directory.cluster!.peerId ? member.id : draw(peer);
  const joined = { id, copy: directory.member!.copy, isVoter: false };
  peer.directory = { cluster: directory.cluster, member: joined, claims };
}

/** The first entry of a generation, after this data. */
function begin(from: Copy, origin: Origin): Copy {
  const { generation, member, recovery } = origin.command;
  const revision = recovery?.revision ?? from.revision;
  return {
    ...EMPTY,
    generation,
    index: origin.base.index + 1,
    revision,
    history: `${from.history}found-${member.id} `,
  };
}

function foundingOf({ kind, generation, source, recovery }: Plan): Founding {
  return { kind, id: ID, generation, source, recovery } as Founding;
}

function originOf(from: Copy, plan: Plan, founder: number): Origin {
  const applied = { index: logIndex(from.index), term: term(from.term) };
  return originAfter({ applied, stateHash: from.history }, foundCommand(foundingOf(plan), memberId(founder), "", []));
}

/** The sealed replica joins in place if it can, and otherwise moves its data aside. */
function rejoin({ directory }: Machine, peer: Machine): void {
  const { cluster, member, predecessor } = directory;
  const origin = originOf(
    predecessor!,
    { kind: "restart", generation: cluster!.generation, source: undefined },
    member!.id,
  );
  const sealed = peer.directory.member!.copy;
  const fits = fitsOrigin(origin, { index: sealed.index, stateHash: sealed.history });
  peer.directory =
    fits && !member!.copy.isSealed
      ? { cluster, member: { id: draw(peer), copy: begin(sealed, origin), isVoter: false } }
      : { cluster, claims: peer.directory.claims };
}

// --- a founding ---

function decide(self: Machine): void {
  const known = knowledgeOf(self);
  const { cluster, member, claims } = self.directory;
  if (member?.copy.isSealed === false && hasLaterBackup(known)) self.directory = { cluster, claims };
  const isFirst = cluster === undefined && known.contents !== undefined && isEmpty(known.contents);
  const founding = isFirst ? foundingOf({ kind: "bootstrap", generation: 1, source: undefined }) : successorOf(known);
  if (founding !== undefined) storeClaim(self, founding);
}

function goBack(self: Machine): void {
  const founding = foundingOf(self.process.plan!);
  giveUp(self);
  if (isRecovery(founding) && !isOvertaken(founding, self.directory.member!.copy.revision)) storeClaim(self, founding);
}

function giveUp({ process }: Machine): void {
  process.plan = undefined;
}

function storeClaim(self: Machine, founding: Founding): void {
  const { process } = self;
  const { kind, generation, source } = founding;
  const recovery = isRecovery(founding) ? founding.recovery : undefined;
  const last = process.last && { ...process.last, peerId: clusterId(process.last.peerId) };
  const peerId = peerIdOf(founding, last, () => clusterId(draw(self)));
  self.directory = { ...self.directory, claims: withClaim(knowledgeOf(self).claims ?? [], peerId).map(Number) };
  process.last = { generation, peerId: Number(peerId) };
  process.attempt = { ...process.last, kind, source, recovery, step: "stored" };
}

/** What a founder does after each step. */
const STEPS: Record<Attempt["step"], readonly [what: string, change: (state: State, self: Machine) => void]> = {
  stored: ["claims the marker", claim],
  won: ["replaces its log", replaceLog],
  replaced: ["removes its claim, and starts", removeClaim],
};

function markerOf({ clusterToken, process }: Machine): StoredMarker {
  const { generation, peerId, recovery, source } = process.attempt!;
  const revision = recovery?.revision ?? source?.position.revision ?? 1;
  return { generation, peerId, clusterToken, revision, time: peerId };
}

/** Create-if-absent. Returns the stored marker. */
function create({ target }: State, marker: StoredMarker): StoredMarker {
  const stored = target.markers.find(({ generation }) => generation === marker.generation);
  if (stored === undefined) target.markers = [...target.markers, marker].sort((a, b) => a.generation - b.generation);
  return stored ?? marker;
}

function claim(state: State, self: Machine): void {
  const attempt = self.process.attempt!;
  const hasWon = create(state, markerOf(self)).peerId === attempt.peerId;
  self.process.attempt = hasWon ? { ...attempt, step: "won" } : undefined;
  // After a seal, nothing excuses a second cluster or a repeated token.
  if (hasWon && attempt.kind === "recovery") state.recovered = Math.max(state.recovered, attempt.generation);
}

function replaceLog(state: State, self: Machine): void {
  const attempt = self.process.attempt!;
  const { generation, peerId, recovery, source } = attempt;
  const from = (source?.position as Copy | undefined) ?? EMPTY;
  if (generation <= (self.directory.cluster?.generation ?? 0)) throw new Error("a generation is founded twice");
  if (generation >= state.recovered) {
    if (
      attempt.kind === "going back" &&
      !state.target.backups.some(({ history }) => history.startsWith(state.acknowledged))
    )
      throw new Error("going back cannot be undone");
    if (recovery !== undefined) state.acknowledged = from.history;
    if (!from.history.startsWith(state.acknowledged))
      throw new Error("an acknowledged write is lost, without a recovery");
  }
  const id = draw(self);
  self.directory = {
    cluster: { generation, peerId },
    member: { id, copy: begin(from, originOf(from, attempt, id)), isVoter: true },
    predecessor: from.isSealed && recovery === undefined ? from : undefined,
    claims: self.directory.claims,
  };
  self.process.last = undefined;
  self.process.attempt = { ...attempt, step: "replaced" };
  state.newest = Math.max(state.newest, generation);
}

function removeClaim(_: State, self: Machine): void {
  self.directory = { ...self.directory, claims: undefined };
  self.process.attempt = undefined;
}

// --- faults ---

function timeOut({ requests }: State, self: Machine): void {
  requests.push(markerOf(self));
  self.process.attempt = undefined;
}

function crash(_: State, self: Machine): void {
  const { member } = self.directory;
  self.process = {};
  if (member?.copy.isSealed) self.directory = { ...self.directory, member: { ...member, isVoter: false } };
}

function replaceDisk(state: State, self: Machine, directory: Directory): void {
  self.random = 100 * (diskOf(self.random) + 2);
  self.directory = directory;
  crash(state, self);
}

/** Whether a stored claim has won the next generation, or still can. No rule can tell copies of such a directory apart. */
function mayHaveWon({ directory, process }: Machine, { markers }: Target, requests: readonly StoredMarker[]): boolean {
  const { cluster, claims = [] } = directory;
  const isOwn = ({ generation, peerId }: StoredMarker): boolean =>
    generation > cluster!.generation && claims.includes(peerId);
  return process.last !== undefined || [...markers, ...requests].some(isOwn);
}

/** A marker expires after days. A founding takes seconds, and the rule of the bucket must keep the newest backup. */
function mayExpire({ machines, target, requests }: State): boolean {
  const [oldest] = target.markers;
  if (oldest === undefined || target.backups.length === 0) return false;
  const claims = [...requests, ...machines.flatMap(({ process }) => process.attempt ?? [])];
  return claims.every(({ generation }) => generation > oldest.generation);
}

function expire({ machines, target }: State): void {
  const { generation } = target.markers.shift()!;
  // A process has read the target since it had this marker.
  for (const { process } of machines) {
    if (!process.seen?.markers.some((each) => each.generation === generation)) process.seen = undefined;
  }
}
