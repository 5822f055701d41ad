/**
 * Model checking of the autopilot's membership changes: swap, self-replacement, growth and shutdown. The leader's
 * decision, the member store and Raft's configuration changes are real code. The log is modelled: a change is applied
 * at any later time, if a quorum runs. Which member leads does not matter.
 */
import { type Decision, decide, type Observation, type Policy, releasesClosing } from "../../src/autopilot/decide.ts";
import { commandOf } from "../../src/autopilot/executor.ts";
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
  readonly spares: number;
  /** Machines that have not run yet. */
  readonly fresh?: number;
  /**
   * A rolling deploy: each old replica gets SIGTERM and loses its disk, one at a time. With "surge", its successor is
   * ready before that, and otherwise starts after it. The quorum must live throughout.
   */
  readonly deploy?: "surge" | "no surge";
  readonly budget: Budget;
}

/**
 * "start" starts a stopped machine, and "wipe" restarts one with an empty disk. "move" does that at a new address.
 * "cut" is a network partition of one machine. "park" is a step that times out, and may still be applied later.
 */
type Budget = Partial<Record<"crash" | "wipe" | "move" | "start" | "sigterm" | "cut" | "park", number>>;

interface Machine {
  run: "fresh" | "up" | "closing" | "released" | "down";
  isCut: boolean;
  id: number;
  port: number;
  data: "none" | "empty" | "complete";
}

interface Change {
  readonly command: string;
  readonly what: string;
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
  budget: Budget;
}

const TARGET = 3;
const LONG_MS = 30_000;
const POLICY: Policy = { voters: TARGET, listed: undefined, swapAfterMs: LONG_MS, stabilizationMs: LONG_MS };
const nameOf = (machine: number): string => "abcdefgh"[machine]!;
const urlOf = (machine: number, port: number): string => `ws://${nameOf(machine)}:${port}`;
const isRunning = ({ run }: Machine): boolean => run !== "down" && run !== "fresh";
const isReachable = (machine: Machine): boolean => isRunning(machine) && !machine.isCut;
const votersOf = ({ members }: State): number[] => members.flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
const isConnected = ({ machines }: State, id: number): boolean =>
  machines.some((machine) => machine.id === id && machine.data !== "none" && isReachable(machine));

function hasQuorum(state: State): boolean {
  const has = (ids: readonly number[]): boolean => 2 * ids.filter((id) => isConnected(state, id)).length > ids.length;
  return has(votersOf(state)) && (state.outgoing.length === 0 || has(state.outgoing));
}

/** With `isLate`, all timeouts have passed. */
function observe(state: State, isLate: boolean): Observation {
  const ms = isLate ? LONG_MS : 0;
  const members = state.members.map(({ id, machine: i, url, isLearner, hasClosed }) => {
    const machine = state.machines[i]!;
    const isAlive = machine.id === id && isReachable(machine);
    const isClosing = isAlive ? machine.run !== "up" : hasClosed;
    return {
      ...{ id: memberId(id), name: nameOf(i), peerUrls: [url], isLearner, isAlive, hasAutopilot: true },
      ...{ isConnected: isConnected(state, id), silentMs: isAlive ? 0 : ms, stalledMs: 0, ageMs: ms },
      shutdown: isClosing ? ("closing" as const) : ("no" as const),
      isCaughtUp: machine.id === id && machine.data === "complete",
    };
  });
  const spares = state.machines.flatMap(({ id, port, run, isCut, data }, i) => {
    const isKnown = state.removed.includes(id) || state.members.some((member) => member.id === id);
    if (run !== "up" || isCut || data !== "none" || isKnown) return [];
    return [{ id: memberId(id), name: nameOf(i), peerUrl: urlOf(i, port), ageMs: ms }];
  });
  return { members, spares, recentlyReplaced: [] };
}

function lead(state: State): Decision {
  const observation = observe(state, state.isLate);
  const decision = decide(POLICY, observation);
  if (releasesClosing(decision)) {
    for (const machine of state.machines) if (machine.run === "closing" && !machine.isCut) machine.run = "released";
  }
  if (decision.kind === "idle" || decision.kind === "wait") return decision;
  const { remove } = "remove" in decision ? decision : {};
  if (remove?.isLearner === false && remove.isAlive && remove.shutdown === "no") {
    throw new Error("a healthy voter is removed");
  }
  const command = JSON.stringify(commandOf(decision, observation.members), (_, value) =>
    typeof value === "bigint" ? { id: Number(value) } : value,
  );
  state.pending = { command, what: `${decision.kind}: ${decision.reason}` };
  const after: State = JSON.parse(JSON.stringify(state));
  apply(after, state.pending);
  if (!hasQuorum(after)) throw new Error(`a step loses the quorum: ${state.pending.what}`);
  return decision;
}

function apply(state: State, change: Change): void {
  const { command, steps }: { command: MembershipCommand; steps: ConfChangeStep[] } = JSON.parse(
    change.command,
    (_, value) => (typeof value?.id === "number" ? memberId(value.id) : value),
  );
  const store = new MemberStore({ write() {} }, new StateHash());
  for (const member of observe(state, false).members)
    store.load({ kind: "member", member: { ...member, clientUrls: [] } });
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
  const lost = before.filter(({ id, machine }) => state.removed.includes(id) && state.machines[machine]!.id !== id);
  const isReplacing = lost.length > 0 && count === state.floor - 1 && count >= 2;
  if (count < voters.length && count < state.floor && !isReplacing) throw new Error(`only ${count} voters are left`);
  state.floor = Math.max(state.floor, Math.min(count, TARGET));
}

/** The events that happen by themselves. */
function ownActions(state: State): Action<State>[] {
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
    if (!isRunning(machine)) return;
    const { id, data, run, isCut } = machine;
    const isMember = state.members.some((member) => member.id === id);
    const isRemoved = state.removed.includes(id) && !outgoing.includes(id);
    if (isCut) on("is connected again", (own) => Object.assign(own, { isCut: false }));
    else if (isRemoved) on("learns of its removal", (own) => Object.assign(own, { id: id + 1, data: "none" }));
    else if (isMember && data === "none" && run === "up") on("joins", (own) => Object.assign(own, { data: "empty" }));
    else if (isMember && data === "empty" && isLive)
      on("catches up", (own) => Object.assign(own, { data: "complete" }));
    if (run === "released" || (run === "closing" && (data === "none" || !isLive || isCut))) {
      on("exits", (own, s) => {
        own.run = "down";
        for (const member of s.members) if (member.id === id) member.hasClosed = true;
      });
    }
  });
  if (isLive && outgoing.length === 0 && pending === null) actions.push(["the leader decides", lead]);
  return actions;
}

function start(state: State, i: number, losesDisk: boolean): void {
  const machine = state.machines[i]!;
  if (losesDisk) machine.data = "none";
  // A process without data draws a new id.
  if (machine.data === "none") machine.id += 1;
  machine.run = "up";
  state.isLate = false;
  for (const member of state.members) if (member.id === machine.id) member.hasClosed = false;
}

export class MembershipModel extends ActionModel<State> {
  readonly #o: Options;

  constructor(options: Options) {
    const { voters, spares, fresh = 0, budget } = options;
    const machines = Array.from({ length: voters + spares + fresh }, (_, i): Machine => {
      const run = i < voters + spares ? "up" : "fresh";
      return { run, isCut: false, id: 100 * (i + 1), port: 1, data: i < voters ? "complete" : "none" };
    });
    const members = machines
      .slice(0, voters)
      .map(({ id }, i) => ({ id, machine: i, url: urlOf(i, 1), isLearner: false, hasClosed: false }));
    const floor = Math.min(voters, TARGET);
    super({ machines, members, outgoing: [], removed: [], pending: null, parked: null, floor, isLate: false, budget });
    this.#o = options;
  }

  protected override actions(state: State): Action<State>[] {
    const { budget } = state;
    const actions = [...ownActions(state), ...this.#deployActions(state)];
    if (!state.isLate) actions.push(["all timeouts pass", (s) => Object.assign(s, { isLate: true })]);
    if (budget.park && state.pending !== null && state.parked === null) {
      const park = (s: State): unknown => Object.assign(spend(s, "park"), { parked: s.pending, pending: null });
      actions.push(["the step times out", park]);
    }
    state.machines.forEach((machine, i) => {
      const on = (event: keyof Budget, what: string, change: (own: Machine, s: State) => unknown): void => {
        const fault = (s: State): unknown => change(Object.assign(spend(s, event), { isLate: false }).machines[i]!, s);
        if (budget[event]) actions.push([`${nameOf(i)} ${what}`, fault]);
      };
      if (machine.run === "down") on("start", "starts", (_, s) => start(s, i, false));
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
      if (!machine.isCut) on("cut", "is cut off", (own) => Object.assign(own, { isCut: true }));
    });
    return actions;
  }

  #deployActions(state: State): Action<State>[] {
    const { deploy, voters, spares } = this.#o;
    const { machines } = state;
    if (deploy === undefined || machines.some(({ run }) => run === "closing" || run === "released")) return [];
    const old = voters + spares;
    const running = machines.filter(isRunning).length;
    const next = machines.findIndex(({ run }) => run === "fresh");
    if (running < old + (deploy === "surge" ? 1 : 0)) {
      return next < 0 ? [] : [[`${nameOf(next)} starts`, (s) => start(s, next, false)]];
    }
    // The model does not wait for readiness with a surge. Without one, the platform must wait, or it stops two voters.
    const isSettled = state.pending === null && decide(POLICY, observe(state, false)).kind === "idle";
    if (deploy === "no surge" && !(isSettled && state.outgoing.length === 0)) return [];
    return machines.slice(0, old).flatMap(({ run }, i): Action<State>[] => {
      const sigterm = (s: State): unknown => Object.assign(s.machines[i]!, { run: "closing" });
      return run === "up" ? [[`${nameOf(i)} gets SIGTERM`, sigterm]] : [];
    });
  }

  protected override checkState(state: State): void {
    if (this.#o.deploy !== undefined && !hasQuorum(state)) throw new Error("a rolling deploy loses the quorum");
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
    const keepsDisks =
      this.#o.deploy === undefined &&
      this.#o.budget.wipe === state.budget.wipe &&
      this.#o.budget.move === state.budget.move;
    this.#settle(state);
    if (!keepsDisks || hasQuorum(state)) return;
    state.machines.forEach(({ run }, i) => {
      if (run === "down") start(state, i, false);
    });
    this.#settle(state);
    if (!hasQuorum(state)) throw new Error("there is no quorum, although all replicas run with their disks");
  }

  #settle(state: State): void {
    for (let steps = 0, before = ""; ; steps++) {
      if (steps > 200) throw new Error("the autopilot never comes to rest");
      const now = JSON.stringify(state);
      if (now === before && state.isLate) break;
      // Time passes last, because the autopilot must also come to rest before its timeouts.
      if (now === before) state.isLate = true;
      before = JSON.stringify(state);
      ownActions(state)[0]?.[1](state);
    }
    if (state.machines.some(({ run }) => run === "closing")) throw new Error("a closing replica waits for ever");
    if (!hasQuorum(state)) return;
    const running = state.machines.filter(isRunning).length;
    const voting = votersOf(state).filter((id) => isConnected(state, id)).length;
    const expected = votersOf(state).length === 1 && running < TARGET ? 1 : Math.min(running, TARGET);
    if (voting < expected) throw new Error(`${running} replicas run, but only ${voting} of them vote`);
  }
}
