/** The inputs for the tables of examples: replica a of a cluster with the voters a, b and c, which b leads. */
import type { ClusterView, Plan, Report } from "../../../src/autopilot/report.ts";
import { clusterId, memberId, term } from "../../../src/base/ids.ts";
import {
  type Config,
  type Exit,
  factsOf,
  type Input,
  type ReplicaFacts,
  type RunningMember,
} from "../../../src/replica/facts.ts";
import { NO_SEARCH, nextSearch, type Search } from "../../../src/replica/search.ts";
import { nextExit } from "../../../src/replica/shutdown.ts";
import type { Running, Spare, Waiting } from "../../../src/replica/state.ts";

export const A = memberId(1n);
export const B = memberId(2n);
export const C = memberId(3n);
const NAMES = ["a", "b", "c"];
const MEMBERS = [A, B, C].map((id, i) => ({
  id,
  name: NAMES[i]!,
  peerUrls: [`ws://${NAMES[i]}:7401`],
  clientUrls: [],
  isLearner: false,
}));

export const CLUSTER = { id: clusterId(7n), peerId: clusterId(7n), generation: 1, recoveryRevision: 0 };
export const NEXT_GENERATION = { ...CLUSTER, peerId: clusterId(8n), generation: 2 };
export const POSITION = { generation: 1, isSealed: false, term: 2, index: 50, revision: 40, time: 0 };

export const CONFIG: Config = {
  name: "a",
  clusterToken: "",
  zone: undefined,
  instance: "a",
  startedAt: 0,
  candidate: clusterId(9n),
  peerUrl: "ws://a:7401",
  seeds: [],
  authority: { kind: "manual" },
  policy: { voters: 3, standbys: 2, listed: undefined, swapAfterMs: 5_000, stabilizationMs: 1_000 },
  closeTimeoutMs: 20_000,
  sealWaitMs: 9_000,
  hasBackup: false,
  backupIntervalMs: 0,
  advice: {
    bootstrap: "bootstrap it",
    recover: "recover it",
    recoverWith: (words, isHere) => `recover it${isHere ? " here" : ""} with ${words.join(" ")}`,
    unseal: "unseal it",
    save: () => "save it",
    restore: "restore it",
  },
  drawId: () => memberId(99n),
};

export const RUNNING: Running = { kind: "running", id: A, cluster: CLUSTER, isRemoved: false, forming: undefined };
const EMPTY = { member: undefined, reports: [] };
/** Replica a has never found a cluster. */
export const WAITING = { ...EMPTY, state: { kind: "waiting", id: A, cluster: undefined } satisfies Waiting };
/** Replica a has the id `SPARE_ID`, which is not in the member list. */
export const SPARE_ID = memberId(4n);
export const SPARE = { member: undefined, state: { kind: "spare", id: SPARE_ID, cluster: CLUSTER } satisfies Spare };

/** The member of replica a. */
export function member(changes: Partial<RunningMember> = {}): RunningMember {
  return {
    id: A,
    cluster: CLUSTER,
    phase: "running",
    error: undefined,
    term: term(2),
    leader: B,
    members: MEMBERS,
    conf: { voters: [A, B, C], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false },
    clientUrl: undefined,
    localUrl: undefined,
    plan: undefined,
    position: POSITION,
    isSuperseded: false,
    waitReason: undefined,
    rolledBackTo: 0,
    hasPassedRollbackCheck: true,
    verdict: undefined,
    isHeld: false,
    wasRefused: false,
    isUploadingSeal: false,
    isUploadingLate: false,
    hasLedLast: false,
    awaitsExpiry: false,
    isConnectedTo: () => false,
    hasPersistedRemovalOf: () => false,
    ...changes,
  };
}

/** Replica a reaches neither b nor c. */
export const ALONE = { member: member({ leader: undefined }), reports: [] };

export function report(name: "b" | "c", changes: Partial<Report> = {}, view: Partial<ClusterView> = {}): Report {
  return {
    instance: name,
    name,
    peerUrl: `ws://${name}:7401`,
    clusterToken: "",
    startedAt: 0,
    id: name === "b" ? B : C,
    hasData: true,
    shutdown: "no",
    cluster: CLUSTER,
    memberUrls: [],
    view: { term: term(2), leader: B, members: MEMBERS, removed: [], ...view },
    ...changes,
  };
}

/** The reports of b and c, with this plan of the leader. */
export function planned(changes: Partial<Plan> = {}): { readonly reports: readonly Report[] } {
  const lists = { released: [], leaving: [], settled: [], stalled: [], suspects: [] };
  // These rules only pass the status on.
  const plan = { ...lists, backoff: 0, isForming: false, isSealing: false, status: {} as Plan["status"], ...changes };
  return { reports: [report("b", {}, { plan }), report("c")] };
}

/** The application has made this call at the time 0. */
export function called(kind: Exit["kind"], config: Config = CONFIG): Pick<Input, "config" | "exit"> {
  return { config, exit: nextExit({ config, state: RUNNING, exit: undefined }, kind, {}, 0) };
}

/** The arguments of a rule. Without `changes`, the cluster is healthy, and each address has been tried. */
export function given(changes: Partial<Input>): [ReplicaFacts, Search] {
  const facts = factsOf({
    config: CONFIG,
    state: RUNNING,
    exit: undefined,
    now: 0,
    ...planned(),
    found: new Set(NAMES),
    tried: new Set(MEMBERS.flatMap(({ peerUrls }) => peerUrls)),
    responding: new Set(),
    isRecovering: false,
    problem: undefined,
    dialErrors: [],
    discovery: undefined,
    target: undefined,
    uploads: undefined,
    claims: [],
    claimFailure: undefined,
    member: member(),
    ...changes,
  });
  return [facts, nextSearch(NO_SEARCH, facts)];
}
