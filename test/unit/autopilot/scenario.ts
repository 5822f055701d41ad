/**
 * Scenarios for `decide()` and `nextAction()` as text. A blank line separates two of them:
 *
 *     # The title
 *     voter a b
 *     voter c: silent=5s
 *     learner d
 *     ----
 *     promote d, remove c (a guess): c has been silent for 5000 ms
 *
 * A line has `voter`, `learner` or `spare`, then names, and then their `TRAITS`. The first voter leads, and a later replica
 * is newer. A replica without traits is healthy, has run for a minute, and its zone is the first letter of its name.
 *
 * Other lines: `policy: voters=5 standbys=0 listed=a,b,c swapAfter=9s` changes the defaults. `replaced c` is a name that
 * was replaced in the last minute. `retiring d` stays, but still moves its old data aside.
 *
 * With a line such as `leader: target transfers`, the scenario asks for the executor's action instead. See `LEADER`.
 *
 * Write the expectation by hand, from the design pages. Nothing generates it, because that would also record a bug.
 */
import { type Action, isSealedOrDue, type LeaderState, nextAction } from "../../../src/autopilot/action.ts";
import {
  areAllClosing,
  type Decision,
  decide,
  dependsOnTime,
  hasVoteHandoverFailed,
  isTooSlow,
  type Observation,
  type ObservedMember,
  type Policy,
  releasesClosing,
} from "../../../src/autopilot/decide.ts";
import { AUTOPILOT_DEFAULTS } from "../../../src/autopilot/options.ts";
import { memberId } from "../../../src/base/ids.ts";

interface Scenario {
  readonly title: string;
  readonly input: readonly string[];
  readonly expected: string;
}

interface Input {
  readonly policy: Policy;
  readonly observation: Observation;
  readonly leader: LeaderState | undefined;
}

type Replica = ObservedMember & { readonly needsNoSnapshot?: boolean; readonly sendsNoReport?: boolean };
type Setters<T> = Readonly<Record<string, (value?: string) => Partial<T>>>;

const urlOf = (host?: string): string => `ws://${host}:7401`;
const lagging = (time?: string) => ({ isCaughtUp: false, laggingMs: msOf(time) });
const stalled = (time?: string) => ({ ...lagging(time), stalledMs: msOf(time) });

/** What the observer reports in each condition. The top of `decide.ts` defines the terms. */
const TRAITS: Setters<Replica> = {
  lagging,
  stalled,
  silent: (time) => ({ ...stalled(time), isConnected: false, isAlive: false, silentMs: msOf(time) }),
  opening: (time) => ({ ...stalled(time), isConnected: false, openingMs: msOf(time) }),
  copying: () => ({ isCaughtUp: false }),
  unresponsive: () => ({ isUnresponsive: true }),
  limping: () => ({ limp: { commitMs: 10, lagMs: 700 }, hasLimped: true }),
  limped: () => ({ hasLimped: true }),
  recovered: () => ({ hasRecovered: true }),
  closing: (time = "1s") => ({ shutdown: "closing", shutdownMs: msOf(time) }),
  leaving: (time = "1s") => ({ shutdown: "leaving", shutdownMs: msOf(time) }),
  late: () => ({ isLate: true }),
  diskFull: () => ({ isDiskFull: true }),
  sealed: () => ({ needsNoSnapshot: true }),
  unlinked: () => ({ sendsNoReport: true }),
  started: (time) => ({ startedAt: msOf(time) }),
  crashes: (count) => ({ crashes: Number(count) }),
  age: (time) => ({ ageMs: msOf(time) }),
  address: (host) => ({ peerUrls: [urlOf(host)] }),
};

const POLICY: Setters<Policy> = {
  voters: (count) => ({ voters: Number(count) }),
  standbys: (count) => ({ standbys: Number(count) }),
  listed: (names) => ({ listed: names?.split(",") }),
  swapAfter: (time) => ({ swapAfterMs: msOf(time) }),
};

const LEADER: Setters<LeaderState> = {
  busy: () => ({ hasActionInFlight: true }),
  sealed: () => ({ isSealed: true }),
  joint: () => ({ isJoint: true }),
  removed: () => ({ isRemoved: true }),
  target: () => ({ hasBackupTarget: true }),
  transfers: () => ({ wantsTransfer: true }),
};

const PLAIN_LEADER: LeaderState = {
  hasActionInFlight: false,
  isSealed: false,
  isJoint: false,
  isRemoved: false,
  hasBackupTarget: false,
  wantsTransfer: false,
};

export function parseScenarios(text: string): readonly Scenario[] {
  return text
    .trim()
    .split("\n\n")
    .map((block) => {
      const [, title, input, expected] = /^# ([^\n]+)\n(.+)\n----\n(.+)$/s.exec(block) ?? cannotParse(block);
      return { title: title!, input: input!.split("\n"), expected: expected! };
    });
}

/** The decision, and then one line for each of its effects on the replicas. */
export function decisionText(input: readonly string[]): string {
  const { policy, observation, leader } = parseInput(input);
  if (leader !== undefined) {
    const action = actionText(nextAction(policy, observation, leader));
    return isSealedOrDue(policy, observation, leader) ? `${action}\nthe plan announces a seal` : action;
  }
  const { members, spares } = observation;
  const decision = decide(policy, observation);
  const settled = decision.kind === "idle" ? decision.settled : [];
  const ready = [...members, ...spares].filter(({ id }) => settled.includes(id));
  const closing = members.filter(({ isAlive, shutdown }) => isAlive && shutdown !== "no");
  const tooSlow = members.filter((member) => isTooSlow(policy, member));
  return [
    decision.reason === undefined ? stepText(decision) : `${stepText(decision)}: ${decision.reason}`,
    ...listOf("ready:", ready),
    ...listOf("may stop:", releasesClosing(decision) ? closing : []),
    ...listOf("too slow:", tooSlow),
    ...(hasVoteHandoverFailed(policy, observation) ? ["the handover has failed"] : []),
    ...(areAllClosing(observation) ? ["all replicas are closing"] : []),
    ...(decision.kind === "idle" && !dependsOnTime(policy, observation) ? ["the leader needs no tick"] : []),
  ].join("\n");
}

function actionText(action: Action): string {
  if (action.kind === "wait") return `wait: ${action.reason}`;
  if (action.kind === "transfer") return listOf("transfer to", action.successors).join();
  return action.kind === "seal" && action.isOutOfTime ? "seal at once" : action.kind;
}

function stepText(decision: Decision): string {
  if (decision.kind === "add") return `add ${decision.spare.name}`;
  if (decision.kind !== "change") return decision.kind;
  const action = [...listOf("promote", decision.promote), ...listOf("remove", decision.remove)].join(", ");
  return decision.isGuess ? `${action} (a guess)` : action;
}

function listOf(label: string, replicas: readonly { readonly name: string }[]): readonly string[] {
  return replicas.length === 0 ? [] : [[label, ...replicas.map(({ name }) => name)].join(" ")];
}

function parseInput(lines: readonly string[]): Input {
  let policy: Policy = { ...AUTOPILOT_DEFAULTS, listed: undefined };
  const members: Replica[] = [];
  const spares: Observation["spares"][number][] = [];
  const recentlyReplaced: string[] = [];
  let isAnyStaying = false;
  let leader: LeaderState | undefined;
  for (const line of lines) {
    const [head = "", settings] = line.split(": ");
    const [kind, ...names] = head.split(" ");
    if (kind === "policy") policy = withSettings(policy, POLICY, settings);
    else if (kind === "leader") leader = withSettings(PLAIN_LEADER, LEADER, settings);
    else if (kind === "replaced") recentlyReplaced.push(...names);
    else if (kind === "retiring") isAnyStaying = true;
    else if (kind === "voter" || kind === "learner" || kind === "spare") {
      for (const name of names) {
        const replica = withSettings(healthy(name, members.length + spares.length + 1), TRAITS, settings);
        if (kind === "spare") spares.push(spareOf(replica));
        else members.push({ ...replica, isLearner: kind === "learner" });
        isAnyStaying ||= replica.isAlive && !replica.sendsNoReport && replica.shutdown === "no";
      }
    } else cannotParse(line);
  }
  return { policy, leader, observation: { members, spares, isAnyStaying, recentlyReplaced } };
}

/** A spare has none of the fields of a member, so a decision that reads one by mistake gets `undefined` here too. */
function spareOf(replica: Replica): Observation["spares"][number] {
  const { id, name, zone, startedAt, ageMs, crashes, hasLimped, needsNoSnapshot, peerUrls } = replica;
  return { id, name, zone, startedAt, ageMs, crashes, hasLimped, needsNoSnapshot, peerUrl: peerUrls[0]! };
}

function withSettings<T>(defaults: T, setters: Setters<T>, settings: string | undefined): T {
  let result = defaults;
  for (const setting of settings?.split(" ") ?? []) {
    const [name = "", value] = setting.split("=");
    const setter = setters[name] ?? cannotParse(setting);
    result = { ...result, ...setter(value) };
  }
  return result;
}

function healthy(name: string, number: number): Replica {
  return {
    id: memberId(number),
    name,
    zone: name[0]!,
    peerUrls: [urlOf(name)],
    startedAt: number,
    ageMs: 60_000,
    crashes: 0,
    isLeader: number === 1,
    isLearner: false,
    isConnected: true,
    isAlive: true,
    isCaughtUp: true,
    shutdown: "no",
    shutdownMs: 0,
    silentMs: 0,
    openingMs: 0,
    laggingMs: 0,
    stalledMs: 0,
  };
}

function msOf(time = ""): number {
  const [, count, unit] = /^(\d+)(ms|s)$/.exec(time) ?? cannotParse(time);
  return Number(count) * (unit === "s" ? 1_000 : 1);
}

function cannotParse(text: string): never {
  throw new Error(`cannot parse "${text}"`);
}
