/**
 * Model checking of the autopilot's membership changes: swap, shrink, self-replacement, growth, standbys, limps and zones.
 * The leader's decision, the member store and Raft's configuration changes are real code. The log is modelled: a change is applied
 * at any later time, if a quorum runs. Which member leads does not matter.
 */
import { decide, type Observation, type Policy, releasesClosing } from "../../src/autopilot/decide.ts";
import { commandOf } from "../../src/autopilot/executor.ts";
import { AUTOPILOT_DEFAULTS } from "../../src/autopilot/options.ts";
import { EMPTY } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { memberId } from "../../src/base/ids.ts";
import { changeConf } from "../../src/raft/membership.ts";
import type { ConfChangeStep } from "../../src/raft/membership-types.ts";
import type { MembershipCommand } from "../../src/state-machine/command.ts";
import { MemberStore } from "../../src/state-machine/members.ts";
import { StateHash } from "../../src/state-machine/state-hash.ts";
import { type Action, ActionModel, spend } from "./actions.ts";

export interface Options {
  /** The target is three. */
  readonly voters: number;
  /** The target, and the number at the start. Default 0, except that a deploy has the default target. */
  readonly standbys?: number;
  readonly spares: number;
  /** Machines that have not run yet. */
  readonly fresh?: number;
  /** The replicas are a fixed list. */
  readonly isListed?: boolean;
  /** A standby may get the vote of a working voter at once. By default, it waits for as long as a silent voter may. */
  readonly skipsStabilization?: boolean;
  /** One letter for each machine. By default, each machine is a zone. */
  readonly zones?: string;
  /**
   * Kubernetes replaces each old replica by a fresh one. It runs up to `surge` more, keeps all but `unavailable` ready,
   * and does not wait for a closing replica. No copy of the data needs to end within the grace period. With `isInOrder`,
   * the oldest replica always goes next, so the voters go first.
   */
  readonly deploy?: { readonly surge: number; readonly unavailable: number; readonly isInOrder?: boolean };
  readonly budget: Budget;
}

/**
 * "start" starts a stopped machine, and "wipe" restarts one with an empty disk. "move" does that at a new address.
 * "cut" is a network partition of one machine. "park" is a step that times out, and may still be applied later. "hang"
 * stops a disk, and "loop" makes a replica one that keeps crashing. "limp" makes a member limp, and "heal" ends that.
 */
type Budget = Partial<
  Record<"crash" | "wipe" | "move" | "start" | "sigterm" | "cut" | "park" | "hang" | "loop" | "limp" | "heal", number>
>;

/** Later machines are newer. */
interface Machine {
  run: "fresh" | "up" | "closing" | "released" | "down";
  isCut: boolean;
  id: number;
  port: number;
  data: "none" | "empty" | "complete";
  isHung?: true;
  isLooping?: true;
  /** The leader remembers a past limp until the process restarts. */
  limp?: "now" | "past";
  /** Only a deploy reads this. */
  isReady?: boolean;
}

interface Change {
  readonly command: string;
  readonly what: string;
  /** When it was decided, the exits would have taken the quorum. */
  readonly mayShrink: boolean;
}

interface State {
  machines: Machine[];
  members: { id: number; machine: number; url: string; isLearner: boolean; hasClosed: boolean }[];
  /** The outgoing voters of a joint configuration. */
  outgoing: number[];
  removed: number[];
  pending: Change | null;
  parked: Change | null;
  /** How many voters there must be, except for one that replaces itself. */
  floor: number;
  /** All timeouts have passed since the last fault. */
  isLate: boolean;
  /** There was no fault but SIGTERM, and some replica has always stayed. So the quorum must live. */
  isProtected: boolean;
  budget: Budget;
}

const TARGET = 3;
const LONG_MS = 30_000;
const policyOf = ({ standbys, deploy, isListed, skipsStabilization }: Options): Policy => ({
  voters: TARGET,
  standbys: standbys ?? (deploy ? AUTOPILOT_DEFAULTS.standbys : 0),
  listed: isListed ? [..."abcdefgh"] : undefined,
  swapAfterMs: LONG_MS,
  stabilizationMs: skipsStabilization ? 0 : LONG_MS,
});
const nameOf = (machine: number): string => "abcdefgh"[machine]!;
const urlOf = (machine: number, port: number): string => `ws://${nameOf(machine)}:${port}`;
const isRunning = ({ run }: Machine): boolean => run !== "down" && run !== "fresh";
const isReachable = (machine: Machine): boolean => isRunning(machine) && !machine.isCut;
const votersOf = ({ members }: State): number[] => members.flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
const isConnected = ({ machines }: State, id: number): boolean =>
  machines.some((machine) => machine.id === id && machine.data !== "none" && isReachable(machine));

const holderOf = ({ machines }: State, id: number): Machine | undefined => machines.find((each) => each.id === id);
const works = (state: State, id: number): boolean => isConnected(state, id) && !holderOf(state, id)!.isHung;

function hasQuorum(state: State): boolean {
  const has = (ids: readonly number[]): boolean => 2 * ids.filter((id) => works(state, id)).length > ids.length;
  return has(votersOf(state)) && (state.outgoing.length === 0 || has(state.outgoing));
}

/** The leader may decide at any later time. So its wait for more signals is left out. */
function observe(o: Options, state: State): Observation {
  const ms = state.isLate ? LONG_MS : 0;
  const traitsOf = (id: number, i: number) => ({
    id: memberId(id),
    name: nameOf(i),
    zone: o.zones?.[i] ?? nameOf(i),
    startedAt: i,
    ageMs: ms,
    crashes: state.machines[i]!.isLooping ? 2 : 0,
    hasLimped: state.machines[i]!.limp !== undefined,
  });
  const members = state.members.map(({ id, machine: i, url, isLearner, hasClosed }) => {
    const machine = state.machines[i]!;
    const isAlive = machine.id === id && isReachable(machine);
    const isClosing = isAlive ? machine.run !== "up" : hasClosed;
    const isCaughtUp = works(state, id) && machine.data === "complete";
    return {
      ...traitsOf(id, i),
      peerUrls: [url],
      isLearner,
      isAlive,
      isLeader: false,
      shutdownMs: LONG_MS,
      isConnected: isConnected(state, id),
      silentMs: isAlive ? 0 : ms,
      openingMs: 0,
      stalledMs: isAlive && !machine.isHung ? 0 : ms,
      laggingMs: isAlive && !machine.isHung ? 0 : ms,
      shutdown: isClosing ? ("closing" as const) : ("no" as const),
      isCaughtUp,
      limp: isCaughtUp && machine.limp === "now" ? { commitMs: 10, lagMs: 700 } : undefined,
      hasRecovered: isCaughtUp && machine.limp === "past" && state.isLate,
    };
  });
  const spares = state.machines.flatMap(({ id, port, run, isCut, data }, i) => {
    const isKnown = state.removed.includes(id) || state.members.some((member) => member.id === id);
    return run !== "up" || isCut || data !== "none" || isKnown ? [] : [{ ...traitsOf(id, i), peerUrl: urlOf(i, port) }];
  });
  const isAnyStaying = state.machines.some(({ run, isCut }) => run === "up" && !isCut);
  return { members, spares, isAnyStaying, recentlyReplaced: [] };
}

function lead(o: Options, state: State): void {
  const observation = observe(o, state);
  const decision = decide(policyOf(o), observation);
  for (const machine of state.machines) {
    if (releasesClosing(decision) && machine.run === "closing" && !machine.isCut) machine.run = "released";
    const isSettled = decision.kind === "idle" && decision.settled.includes(memberId(machine.id));
    if (o.deploy !== undefined && (isSettled || votersOf(state).includes(machine.id))) machine.isReady = true;
  }
  if (decision.kind === "idle" || decision.kind === "wait") return;
  const voters = observation.members.filter(({ isLearner }) => !isLearner);
  const healthy = voters.filter(({ isCaughtUp, shutdown }) => isCaughtUp && shutdown === "no");
  const removed = decision.kind === "change" ? decision.remove.map(({ id }) => id) : [];
  const displaced = healthy.filter(({ id, crashes }) => removed.includes(id) && crashes === 0);
  if (o.zones === undefined && displaced.some(({ limp }) => limp === undefined)) {
    throw new Error("a healthy voter is removed");
  }
  if (displaced.length > 0 && voters.some(({ isConnected }) => !isConnected)) {
    throw new Error("a vote moves while another voter is down");
  }
  if (displaced.length > 0 && decision.kind === "change" && decision.promote.some(({ limp }) => limp !== undefined)) {
    throw new Error("a vote moves to a standby that limps");
  }
  const command = JSON.stringify(commandOf(decision, observation.members), (_, value) =>
    typeof value === "bigint" ? { id: Number(value) } : value,
  );
  const isExiting = voters.some(({ isAlive, shutdown }) => isAlive && shutdown !== "no");
  const mayShrink = !o.isListed && isExiting && 2 * healthy.length <= voters.length;
  state.pending = { command, what: `${decision.kind}: ${decision.reason}`, mayShrink };
  const after: State = JSON.parse(JSON.stringify(state));
  apply(after, state.pending);
  if (!hasQuorum(after)) throw new Error(`a step loses the quorum: ${state.pending.what}`);
  const left = votersOf(after).filter((id) => holderOf(after, id)?.run !== "up");
  if (mayShrink && after.outgoing.length > 0 && left.length > 0) throw new Error("a closing voter needs a second step");
}

function apply(state: State, change: Change): void {
  const { command, steps }: { command: MembershipCommand; steps: ConfChangeStep[] } = JSON.parse(
    change.command,
    (_, value) => (typeof value?.id === "number" ? memberId(value.id) : value),
  );
  const store = new MemberStore({ write() {} }, new StateHash());
  for (const { id, machine, url, isLearner } of state.members) {
    const member = { id: memberId(id), name: nameOf(machine), peerUrls: [url], clientUrls: [], isLearner };
    store.load({ kind: "member", member });
  }
  for (const id of state.removed) store.load({ kind: "removed", id: memberId(id) });
  const voters = votersOf(state).map(memberId);
  const learners = state.members.flatMap(({ id, isLearner }) => (isLearner ? [memberId(id)] : []));
  const conf = { voters, learners, votersOutgoing: [], learnersNext: [], autoLeave: false };
  const result = changeConf(conf, { steps, transition: "auto", context: EMPTY });
  if (!result.ok) return;
  try {
    store.apply(command);
  } catch (error) {
    if (StoreError.is(error)) return;
    throw error;
  }
  const before = state.members;
  state.members = store.list().map(({ id, name, peerUrls, isLearner }) => {
    const hasClosed = before.find((member) => member.id === Number(id))?.hasClosed ?? false;
    return { id: Number(id), machine: "abcdefgh".indexOf(name), url: peerUrls[0]!, isLearner, hasClosed };
  });
  state.removed = [...store.removed].map(Number).sort((a, b) => a - b);
  state.outgoing = result.conf.votersOutgoing.map(Number);
  if (votersOf(state).join() !== result.conf.voters.join()) throw new Error("Raft and the member list disagree");
  const count = result.conf.voters.length;
  const lost = before.filter(
    ({ id, machine }) => store.removed.has(memberId(id)) && state.machines[machine]!.id !== id,
  );
  const isReplacing = lost.length > 0 && count === state.floor - 1 && count >= 2;
  // No replica has any other removed id again, and fewer ids make fewer worlds.
  state.removed = state.removed.filter((id) => holderOf(state, id) !== undefined);
  if (change.mayShrink) state.floor = Math.min(state.floor, count);
  if (count < voters.length && count < state.floor && !isReplacing) throw new Error(`only ${count} voters are left`);
  state.floor = Math.max(state.floor, Math.min(count, TARGET));
}

/** The events that happen by themselves. */
function ownActions(o: Options, state: State): Action<State>[] {
  const actions: Action<State>[] = [];
  const isLive = hasQuorum(state);
  const { pending, parked, outgoing } = state;
  if (isLive && outgoing.length > 0) actions.push(["the joint configuration ends", (s) => s.outgoing.splice(0)]);
  else if (isLive) {
    for (const [slot, change] of [
      ["parked", parked],
      ["pending", pending],
    ] as const) {
      if (change === null) continue;
      const commit = (s: State): void => {
        s[slot] = null;
        apply(s, change);
      };
      actions.push([`the ${slot} step is applied (${change.what})`, commit]);
    }
  }
  state.machines.forEach((machine, i) => {
    const on = (what: string, change: (own: Machine, s: State) => unknown): void =>
      void actions.push([`${nameOf(i)} ${what}`, (s) => change(s.machines[i]!, s)]);
    if (!isRunning(machine) || machine.isHung) return;
    const { id, data, run, isCut } = machine;
    const isMember = state.members.some((member) => member.id === id);
    const isRemoved = state.removed.includes(id) && !outgoing.includes(id);
    if (isCut) on("is connected again", (own) => Object.assign(own, { isCut: false }));
    else if (isRemoved) {
      on("learns of its removal", (own, s) => {
        Object.assign(own, { id: id + 1, data: "none" });
        s.removed = s.removed.filter((each) => each !== id);
      });
    } else if (isMember && data === "none" && run === "up") on("joins", (own) => Object.assign(own, { data: "empty" }));
    else if (isMember && data === "empty" && isLive)
      on("catches up", (own) => Object.assign(own, { data: "complete" }));
    if (run === "released" || (run === "closing" && (data === "none" || !isLive || isCut))) {
      on("exits", exit);
    }
  });
  if (isLive && outgoing.length === 0 && pending === null) actions.push(["the leader decides", (s) => lead(o, s)]);
  return actions;
}

function exit(machine: Machine, { members }: State): void {
  machine.run = "down";
  for (const member of members) if (member.id === machine.id) member.hasClosed = true;
}

function start(state: State, i: number, losesDisk: boolean): void {
  const machine = state.machines[i]!;
  if (losesDisk) machine.data = "none";
  // A process without data draws a new id.
  if (machine.data === "none") machine.id += 1;
  machine.run = "up";
  delete machine.limp;
  state.isLate = false;
  for (const member of state.members) if (member.id === machine.id) member.hasClosed = false;
}

export class MembershipModel extends ActionModel<State> {
  readonly #options: Options;
  /** The states whose progress is checked. Most paths soon lead to one of them. */
  readonly #checked = new Set<string>();

  constructor(options: Options) {
    const { voters, standbys = 0, spares, fresh = 0, deploy, isListed, budget } = options;
    const old = voters + standbys + spares;
    const machines = Array.from({ length: old + fresh }, (_, i): Machine => {
      const data = i < voters + standbys ? "complete" : "none";
      const machine = { run: i < old ? "up" : "fresh", isCut: false, id: 100 * (i + 1), port: 1, data } as const;
      return deploy === undefined ? machine : { ...machine, isReady: i < old };
    });
    const members = machines
      .slice(0, voters + standbys)
      .map(({ id }, i) => ({ id, machine: i, url: urlOf(i, 1), isLearner: i >= voters, hasClosed: false }));
    super({
      machines,
      members,
      outgoing: [],
      removed: [],
      pending: null,
      parked: null,
      floor: Math.min(voters, TARGET),
      isLate: false,
      isProtected: !isListed,
      budget,
    });
    this.#options = options;
  }

  protected override actions(state: State): Action<State>[] {
    const { budget } = state;
    const actions = [...ownActions(this.#options, state), ...this.#deployActions(state)];
    if (!state.isLate) actions.push(["all timeouts pass", (s) => Object.assign(s, { isLate: true })]);
    if (budget.park && state.pending !== null && state.parked === null) {
      const park = (s: State): unknown => Object.assign(spend(s, "park"), { parked: s.pending, pending: null });
      actions.push(["the step times out", park]);
    }
    state.machines.forEach((machine, i) => {
      const on = (event: keyof Budget, what: string, change: (own: Machine, s: State) => unknown): void => {
        const fault = (s: State): void => {
          change(Object.assign(spend(s, event), { isLate: false }).machines[i]!, s);
          s.isProtected &&= (event === "sigterm" || event === "start") && s.machines.some(({ run }) => run === "up");
        };
        if (budget[event]) actions.push([`${nameOf(i)} ${what}`, fault]);
      };
      if (!isRunning(machine)) on("start", "starts", (_, s) => start(s, i, false));
      if (machine.data !== "none") on("wipe", "restarts with an empty disk", (_, s) => start(s, i, true));
      if (machine.data !== "none") {
        on("move", "restarts with an empty disk at a new address", (own, s) => {
          own.port += 1;
          start(s, i, true);
        });
      }
      if (machine.run !== "up") return;
      on("crash", "crashes", (own) => Object.assign(own, { run: "down", isCut: false }));
      on("sigterm", "gets SIGTERM", (own) => Object.assign(own, { run: "closing" }));
      if (machine.data !== "none") on("hang", "has a disk that hangs", (own) => Object.assign(own, { isHung: true }));
      on("loop", "keeps crashing", (own) => Object.assign(own, { isLooping: true }));
      if (machine.data === "complete") on("limp", "limps", (own) => Object.assign(own, { limp: "now" }));
      if (machine.limp === "now") on("heal", "stops limping", (own) => Object.assign(own, { limp: "past" }));
      if (!machine.isCut) on("cut", "is cut off", (own) => Object.assign(own, { isCut: true }));
    });
    return actions;
  }

  #deployActions(state: State): Action<State>[] {
    const o = this.#options;
    if (o.deploy === undefined) return [];
    const { machines } = state;
    const old = machines.length - o.fresh!;
    const up = machines.filter(({ run }) => run === "up");
    const next = machines.findIndex(({ run }) => run === "fresh");
    const actions: Action<State>[] = [];
    if (next >= 0 && up.length < old + o.deploy.surge)
      actions.push([`${nameOf(next)} starts`, (s) => start(s, next, false)]);
    const mayStop = up.filter(({ isReady }) => isReady).length > old - o.deploy.unavailable;
    const isWaiting = (): boolean =>
      state.pending === null && state.outgoing.length === 0 && decide(policyOf(o), observe(o, state)).kind === "wait";
    machines.slice(0, old).forEach(({ run }, i) => {
      const sigterm = (s: State): unknown => Object.assign(s.machines[i]!, { run: "closing" });
      const isNext = !o.deploy!.isInOrder || machines[i] === up[0];
      if (run === "up" && mayStop && isNext) actions.push([`${nameOf(i)} gets SIGTERM`, sigterm]);
      if (run !== "closing" || !isWaiting()) return;
      actions.push([`${nameOf(i)} is killed while it waits for a copy`, (s) => exit(s.machines[i]!, s)]);
    });
    return actions;
  }

  protected override checkState(state: State): void {
    if (state.isProtected && !hasQuorum(state)) throw new Error("graceful exits take the quorum");
    for (const id of votersOf(state)) {
      const machine = state.machines.find((each) => each.id === id);
      if (machine !== undefined && machine.data !== "complete") throw new Error("a voter does not have the data");
    }
  }

  /**
   * The autopilot comes to rest, no closing replica waits for ever, and the running replicas vote. If no disk was lost,
   * that also holds after all replicas have started again.
   */
  protected override checkProgress(state: State): void {
    const { deploy, budget } = this.#options;
    const keepsDisks = !deploy && (["wipe", "move", "hang"] as const).every((key) => budget[key] === state.budget[key]);
    if (!this.#settle(state) || !keepsDisks || hasQuorum(state)) return;
    state.machines.forEach(({ run }, i) => {
      if (run === "down") start(state, i, false);
    });
    if (this.#settle(state) && !hasQuorum(state))
      throw new Error("there is no quorum, although all replicas run with their disks");
  }

  /** Returns false if the rest of the path was checked before. */
  #settle(state: State): boolean {
    const path: string[] = [];
    const isNew = this.#runToRest(state, path);
    for (const text of path) this.#checked.add(text);
    return isNew;
  }

  #runToRest(state: State, path: string[]): boolean {
    for (let steps = 0, before = ""; ; steps++) {
      if (steps > 200) throw new Error("the autopilot never comes to rest");
      const now = JSON.stringify(state);
      if (this.#checked.has(now)) return false;
      path.push(now);
      if (now === before && state.isLate) break;
      // Time passes last, because the autopilot must also come to rest before its timeouts.
      if (now === before) state.isLate = true;
      before = JSON.stringify(state);
      ownActions(this.#options, state)[0]?.[1](state);
    }
    if (state.machines.some(({ run, isHung }) => run === "closing" && !isHung)) {
      throw new Error("a closing replica waits for ever");
    }
    if (hasQuorum(state)) this.#checkRest(state);
    return true;
  }

  #checkRest(state: State): void {
    const policy = policyOf(this.#options);
    const observation = observe(this.#options, state);
    const running = state.machines.filter((machine) => isRunning(machine) && !machine.isHung);
    const withData = observation.members.filter(({ isCaughtUp }) => isCaughtUp);
    const voting = withData.filter(({ isLearner }) => !isLearner);
    const expected = votersOf(state).length === 1 && running.length < TARGET ? 1 : Math.min(running.length, TARGET);
    if (voting.length < expected)
      throw new Error(`${running.length} replicas run, but only ${voting.length} of them vote`);
    const usable = running.filter(({ isLooping, limp }) => !isLooping && limp !== "now");
    const sound = usable.filter(({ limp }) => limp === undefined).map((machine) => state.machines.indexOf(machine));
    if (sound.length >= TARGET && voting.some(({ limp }) => limp !== undefined)) throw new Error("a voter limps");
    if (sound.length >= TARGET && voting.some(({ crashes }) => crashes > 0)) throw new Error("a voter keeps crashing");
    const copies = Math.min(running.length, Math.max(TARGET, voting.length) + policy.standbys);
    if (withData.length < copies || (withData.length > copies && this.#options.zones === undefined)) {
      throw new Error(`${withData.length} replicas have the data, not ${copies}`);
    }
    const newest = nameOf(sound.at(-1) ?? 0);
    if (policy.standbys > 0 && sound.length > 0 && !withData.some(({ name }) => name === newest)) {
      throw new Error("the newest replica does not have the data");
    }
    const zones = new Set(
      usable.map((machine) => state.machines.indexOf(machine)).map((i) => this.#options.zones?.[i] ?? i),
    ).size;
    if (zones >= TARGET && new Set(voting.map(({ zone }) => zone)).size < TARGET) {
      throw new Error("the loss of one zone would stop the cluster");
    }
    const decision = decide(policy, observation);
    const ready = [...voting.map(({ id }) => id), ...(decision.kind === "idle" ? decision.settled : [])];
    if (running.some(({ id }) => !ready.includes(memberId(id)))) throw new Error("a replica is never ready");
  }
}
