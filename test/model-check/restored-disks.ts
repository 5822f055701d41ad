/**
 * Model checking of restored disks and copies within one generation. The rules for an election are real code. The target,
 * the disks and Raft are modelled: a leader's entries reach all running voters of its site at once, and a replica keeps a
 * listing for any length of time. Time is modelled by two assumptions. A leader answers each question that it has seen from
 * its beginning. And a member that has its claim stands for election before another one can ask from beginning to end.
 * A question outlasts its process, and the creation of a claim may fail before or after its effect (start-check.ts).
 */
import type { Backup } from "../../src/backup/names.ts";
import { clusterId } from "../../src/base/ids.ts";
import { type Candidate, isRefusal, type Verdict, verdictOf } from "../../src/replica/election-rules.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  /** Three voters, or a single one. "copy" adds a copy of the single one's directory, which reaches only the target. */
  readonly voters: "three" | "one" | "copy";
  readonly hasTarget: boolean;
  readonly budget: Budget;
}

/** "restore" puts the first disks back. "timeout" ends the wait for a voter with a newer log. "failure" is one of a claim. */
type Budget = Partial<
  Record<"write" | "backup" | "restore" | "crash" | "reboot" | "outage" | "timeout" | "failure", number>
>;

/** The term of each entry, and the name of the leader that has made it. */
type Log = readonly (readonly [term: number, author: string])[];

interface Process extends Pick<Candidate, "isCurrent" | "hasWaited" | "answers" | "hasLostClaim" | "done"> {
  readonly isLeader: boolean;
  readonly isRefused: boolean;
  /** The newest backup in the last listing. */
  readonly seen?: Log | undefined;
  /** "seen": a member has led, or has had its claim, since the question began. Otherwise it may get no answer. */
  readonly question?: "seen" | "missed" | undefined;
  /** The claim that was free before the question, or whose creation has failed. */
  readonly freeClaim?: number | undefined;
}

interface Machine {
  readonly name: string;
  readonly site: "original" | "copy";
  log: Log;
  /** Rises at each reboot. */
  boot: number;
  /** The boot in which the directory has last had a leader. */
  storedBoot: number;
  /** The question that an earlier process of this boot has left in the target. */
  left?: Pick<Process, "question" | "freeClaim"> | undefined;
  process?: Process | undefined;
}

interface State {
  machines: Machine[];
  backup: Log;
  claims: Record<number, string>;
  isDown: boolean;
  budget: Budget;
}

const FIRST: Log = [[1, "a"]];
const STARTED: Process = {
  isCurrent: false,
  hasWaited: false,
  answers: 0,
  hasLostClaim: false,
  done: undefined,
  isLeader: false,
  isRefused: false,
};
const CLUSTER = { id: clusterId(1), peerId: clusterId(2), generation: 1, clusterToken: "", hasUsedTarget: true };

export class RestoredDisksModel extends ActionModel<State> {
  readonly #options: Options;

  constructor(options: Options) {
    super(startOf(options));
    this.#options = options;
  }

  protected override actions(state: State): Action<State>[] {
    const { machines, budget, isDown } = state;
    const hasTarget = this.#options.hasTarget && !isDown;
    const all: (readonly [enabled: unknown, ...Action<State>])[] = [
      [budget.outage && hasTarget, "the target goes down", (s) => (spend(s, "outage").isDown = true)],
      [isDown, "the target is back", (s) => (s.isDown = false)],
    ];
    for (const count of budget.restore ? new Set([Math.min(2, machines.length), machines.length]) : []) {
      all.push([true, `${count} disks are restored`, (s) => restore(spend(s, "restore"), count)]);
    }
    machines.forEach((machine, i) => {
      const { name, process } = machine;
      const add = (enabled: unknown, what: string, change: (s: State, self: Machine) => unknown) =>
        all.push([enabled, `${name} ${what}`, (s) => change(s, s.machines[i]!)]);
      add(process === undefined, "starts", start);
      if (process === undefined) return;
      const { isLeader, question } = process;
      const mayCampaign = question === undefined && winsPreVote(state, machine);
      add(budget.write && isLeader, "writes", (s, self) => append(spend(s, "write"), self, lastOf(self.log).term));
      add(budget.backup && isLeader && hasTarget, "uploads", (s, self) => (spend(s, "backup").backup = self.log));
      add(budget.crash, "crashes", (s, self) => stop(spend(s, "crash"), self));
      add(budget.reboot, "reboots", (s, self) => stop(spend(s, "reboot"), self, 1));
      add(hasTarget && leaderOf(state, machine) === undefined, "lists the target", list);
      add(mayCampaign, "wins a pre-vote", (s, self) => this.#campaign(s, self));
      add(budget.timeout && mayCampaign && this.#verdict(state, machine) === "newer voter", "gives up", (s, self) =>
        giveUp(spend(s, "timeout"), self),
      );
      const mayFail = budget.failure && hasTarget && mayCampaign && this.#verdict(state, machine) === "claim";
      add(mayFail, "fails to create its claim", (s, self) => claim(spend(s, "failure"), self, "before"));
      add(mayFail, "gets no response to its claim", (s, self) => claim(spend(s, "failure"), self, "after"));
      add(question && hasTarget && machines.some((each) => each.process?.isLeader), "gets an answer", (_, self) =>
        set(self, { question: undefined, answers: process.answers + 1 }),
      );
      add(question === "missed" && hasTarget && !machines.some(hasClaim), "gets no answer", endQuestion);
    });
    return all.flatMap(([enabled, what, change]) => (enabled ? [[what, change] as const] : []));
  }

  #verdict(state: State, self: Machine): Verdict {
    const process = self.process!;
    const backups = process.seen && [backupOf(process.seen)];
    const contents = backups && { marker: { ...CLUSTER, revision: 1, time: 0 }, backups };
    return verdictOf({
      ...process,
      last: lastOf(self.log),
      wasRefused: false,
      voters: othersOf(state, self).map(({ log, process }) => ({ ...process!, last: lastOf(log) })),
      target: this.#options.hasTarget ? { contents, isDown: state.isDown } : undefined,
      cluster: CLUSTER,
      isInPlace: self.storedBoot === self.boot,
    });
  }

  #campaign(state: State, self: Machine): void {
    const verdict = this.#verdict(state, self);
    set(self, { isRefused: isRefusal(verdict) });
    if (verdict === "stand") this.#lead(state, self);
    else if (state.isDown) return;
    else if (verdict === "claim") claim(state, self);
    else if (verdict === "question") {
      const freeClaim = freeClaimOf(state, lastOf(self.log).term);
      const question = state.machines.some(willAnswer) ? "seen" : "missed";
      set(self, self.left?.freeClaim === freeClaim ? self.left : { question, freeClaim });
      self.left = undefined;
    }
  }

  #lead(state: State, self: Machine): void {
    const others = othersOf(state, self);
    if (this.#options.voters !== "copy" && !has(self.log, state.backup))
      throw new Error("a leader lacks a write of the backups");
    const isLonger = ({ log }: Machine): boolean => log.length > self.log.length && has(log, self.log);
    if (!self.process!.hasWaited && others.some(isLonger))
      throw new Error("a leader lacks a write that a running voter has");
    if (state.machines.some((each) => each.process?.isLeader)) throw new Error("a copy serves beside its original");
    append(state, self, lastOf(self.log).term + 1);
    set(self, { isLeader: true });
  }

  /** If one of its voters has all backups, the original gets a leader without an operator. */
  protected override checkProgress(state: State): void {
    const [original, copy] = state.machines;
    // The original is refused only if its copy has begun while it was down.
    if (copy?.site === "copy" && (state.machines.some(hasClaim) || copy.log.length > 1)) return;
    const machines = state.machines.filter(({ site }) => site === original!.site);
    if (!machines.some(({ log }) => has(log, state.backup))) return;
    // A cluster in which a voter has kept running needs no target.
    state.isDown &&= machines.some(({ process }) => process?.isCurrent);
    for (const machine of machines) if (machine.process === undefined) start(state, machine);
    for (let round = 0; round < 6; round++) {
      for (const machine of machines) {
        if (!state.isDown) list(state, machine);
        if (machine.process!.question !== undefined) endQuestion(state, machine);
        // A member without a leader applies the rules at each change, also without a pre-vote.
        if (!isRefusal(this.#verdict(state, machine))) set(machine, { isRefused: false });
        if (winsPreVote(state, machine)) this.#campaign(state, machine);
      }
    }
    if (leaderOf(state, original!) === undefined) throw new Error("a cluster with all its writes gets no leader");
  }
}

function startOf({ voters, budget }: Options): State {
  const machines = (voters === "three" ? ["a", "b", "c"] : ["a"]).map((name): Machine => {
    const process = { ...STARTED, isCurrent: true, isLeader: name === "a" };
    return { name, site: "original", log: FIRST, boot: 0, storedBoot: 0, process };
  });
  if (voters === "copy") machines.push({ name: "copy", site: "copy", log: FIRST, boot: 1, storedBoot: 0 });
  return { machines, backup: FIRST, claims: {}, isDown: false, budget };
}

const lastOf = (log: Log) => ({ index: log.length, term: log.at(-1)![0] });
const has = (log: Log, part: Log): boolean => String(log.slice(0, part.length)) === String(part);
const hasClaim = ({ process }: Machine): boolean => process?.done === "claim";
const willAnswer = (machine: Machine): boolean => machine.process?.isLeader === true || hasClaim(machine);
const backupOf = (log: Log): Backup => ({ ...lastOf(log), generation: 1, isSealed: false, revision: 1, time: 0 });

function set(machine: Machine, change: Partial<Process>): void {
  machine.process = { ...machine.process!, ...change };
}

/** The other running voters of the machine's site. */
function othersOf({ machines }: State, self: Machine): Machine[] {
  return machines.filter((each) => each !== self && each.site === self.site && each.process !== undefined);
}

function leaderOf({ machines }: State, { site }: Machine): Machine | undefined {
  return machines.find((each) => each.site === site && each.process?.isLeader);
}

function isQuorum({ machines }: State, { site }: Machine, others: readonly Machine[]): boolean {
  return 2 * (others.length + 1) > machines.filter((each) => each.site === site).length;
}

function winsPreVote(state: State, self: Machine): boolean {
  const own = lastOf(self.log);
  const grants = ({ log }: Machine): boolean => (lastOf(log).term - own.term || log.length - own.index) <= 0;
  return leaderOf(state, self) === undefined && isQuorum(state, self, othersOf(state, self).filter(grants));
}

function append(state: State, leader: Machine, term: number): void {
  const log: Log = [...leader.log, [term, leader.name]];
  for (const machine of [leader, ...othersOf(state, leader)]) follow(machine, log);
}

function follow(machine: Machine, log: Log): void {
  machine.log = log;
  machine.storedBoot = machine.boot;
  machine.left = undefined;
  machine.process = { ...STARTED, isCurrent: true, isLeader: machine.process!.isLeader };
}

function start(state: State, self: Machine): void {
  self.process = STARTED;
  const leader = leaderOf(state, self);
  if (leader !== undefined) follow(self, leader.log);
}

function stop(state: State, self: Machine, reboots = 0): void {
  const { question, freeClaim } = self.process ?? {};
  if (question !== undefined) self.left = { question, freeClaim };
  if (reboots > 0) self.left = undefined;
  self.process = undefined;
  self.boot += reboots;
  const leader = leaderOf(state, self);
  if (leader !== undefined && !isQuorum(state, leader, othersOf(state, leader))) set(leader, { isLeader: false });
  if (state.machines.some(willAnswer)) return;
  for (const machine of state.machines) {
    if (machine.process?.question) set(machine, { question: "missed" });
    machine.left &&= { ...machine.left, question: "missed" };
  }
}

/** The volumes keep their locations, so nothing on them shows the restore. A voter that keeps its disk keeps running. */
function restore(state: State, count: number): void {
  for (const machine of state.machines.slice(0, count)) {
    stop(state, machine);
    [machine.log, machine.left] = [FIRST, undefined];
  }
}

function list({ backup }: State, self: Machine): void {
  set(self, { seen: backup });
}

function giveUp(_: State, self: Machine): void {
  set(self, { hasWaited: true });
}

function endQuestion(_: State, self: Machine): void {
  set(self, { question: undefined, done: "question" });
}

function freeClaimOf({ claims }: State, from: number): number {
  let number = from;
  while (claims[number] !== undefined) number += 1;
  return number;
}

function claim(state: State, self: Machine, fails?: "before" | "after"): void {
  const own = `${self.name} ${self.boot}`;
  const from = self.process!.freeClaim ?? lastOf(self.log).term;
  const number = freeClaimOf(state, from);
  if (number > from && state.claims[number - 1] !== own) {
    set(self, { done: undefined, hasLostClaim: true });
    return;
  }
  if (fails !== "before") state.claims[number] = own;
  set(self, fails === undefined ? { done: "claim" } : { freeClaim: number });
}
