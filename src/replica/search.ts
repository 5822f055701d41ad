/** How a replica looks for the others: which addresses it dials, and how often it asks discovery and the backup target. It is pure. */
import { type ClusterIdentity, isSameCluster, type Report } from "../autopilot/report.ts";
import type { MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import { isSameAddress } from "../transport/address.ts";
import { confirmedBy, type EmptyReplica, objectionTo, type Peer } from "./bootstrap-rules.ts";
import { ownReport, quorumLoss, type ReplicaFacts } from "./facts.ts";

/** Milliseconds between two calls of discovery or the target, while their result is needed. */
export const SEARCH_INTERVAL_MS = 1_000;
/** The same for a leader that looks for a second cluster. */
const RECHECK_INTERVAL_MS = 10_000;
/** The same for a leader that looks in the backup target for a later generation, and for a request to recover. */
export const LEADER_POLL_MS = 5_000;
/** A replica waits this long for another one to act, and before it suggests a recovery, which replaces a cluster. */
const SEARCH_PERIOD_MS = 10_000;
/** Voters that respond, but elect no leader for this long, no longer count as a quorum. */
const ELECTION_WAIT_MS = 60_000;

/** What a replica remembers of the others. */
export interface Search {
  /** The last member list of this cluster. */
  readonly cluster: ClusterIdentity | undefined;
  readonly members: readonly Member[];
  /** The addresses that members have reported. They may be newer than the recorded ones. */
  readonly addresses: ReadonlyMap<MemberId, string>;
  /** The other members whose last report said that they stay. */
  readonly staying: ReadonlySet<MemberId>;
  /** The replica keeps a link to each of these addresses. */
  readonly urls: ReadonlySet<string>;
  /** Discovery and each of `urls` have responded or failed once. */
  readonly isComplete: boolean;
  /** Why the search may have missed a replica. */
  readonly failure: string | undefined;
  /** When a search first succeeded, since the replica has last had a leader. */
  readonly succeededAt: number | undefined;
  /** Since when a quorum of the voters responds, while no replica knows a leader. */
  readonly electingSince: number | undefined;
  /** Why replicas that were seen earlier forbid a bootstrap. It still counts when they are gone. */
  readonly earlierObjection: string | undefined;
}

export const NO_SEARCH: Search = {
  cluster: undefined,
  members: [],
  addresses: new Map(),
  staying: new Set(),
  urls: new Set(),
  isComplete: false,
  failure: undefined,
  succeededAt: undefined,
  electingSince: undefined,
  earlierObjection: undefined,
};

/** Keeps links to all members. Without a leader, and as the leader, also to all that discovery finds. */
export function nextSearch(last: Search, facts: ReplicaFacts): Search {
  const { config, cluster, peers, view, member, reports, found, tried, discovery, target, problem } = facts;
  const members = view?.members ?? member?.members ?? (isSameCluster(cluster, last.cluster) ? last.members : []);
  const addresses = new Map<MemberId, string>();
  const staying = new Set<MemberId>();
  for (const { id } of members) {
    const report = peers.find((peer) => peer.id === id);
    const url = report?.peerUrl ?? last.addresses.get(id);
    if (url !== undefined) addresses.set(id, url);
    if (report === undefined ? last.staying.has(id) : report.shutdown === "no") staying.add(id);
  }

  const all = members.flatMap((each) => (each.id === facts.id ? [] : urlsOf(each, addresses)));
  if (discoveryIntervalMs(facts) !== undefined) all.push(...config.seeds, ...(discovery?.value ?? []));
  if (!hasPlan(facts)) {
    const informants = cluster === undefined ? reports.filter(({ instance }) => found.has(instance)) : peers;
    all.push(...informants.flatMap(({ memberUrls }) => memberUrls));
  }
  const { peerUrl } = config;
  const urls = new Set(peerUrl === undefined ? [] : all.filter((url) => !isSameAddress(url, peerUrl)));

  const isComplete = discovery?.hasEnded !== false && [...urls].every((url) => tried.has(url));
  const failure =
    problem ?? (discovery?.failure === undefined ? undefined : `discovery has failed: ${discovery.failure}`);
  // An empty replica cannot bootstrap while the target is down, so that time does not count either.
  const needsTarget = cluster === undefined && target !== undefined && target.value === undefined;
  let { succeededAt, earlierObjection } = last;
  if (view?.leader !== undefined && !facts.isOver) succeededAt = undefined;
  else if (isComplete && failure === undefined && !needsTarget) succeededAt ??= facts.now;
  if (cluster === undefined) {
    earlierObjection = objectionTo(reports.filter((report) => report.cluster !== undefined)) ?? earlierObjection;
  }
  const electingSince = isElecting(facts) ? (last.electingSince ?? facts.now) : undefined;
  return {
    cluster,
    members,
    addresses,
    staying,
    urls,
    isComplete,
    failure,
    succeededAt,
    electingSince,
    earlierObjection,
  };
}

function isElecting(facts: ReplicaFacts): boolean {
  const { views, isOver } = facts;
  if (isOver || views.some(({ leader }) => leader !== undefined)) return false;
  return views.some((view) => quorumLoss(view, facts) === undefined);
}

/** Only the time with a quorum counts: after a long partition, the voters must first get their chance. */
export function failsToElect({ electingSince }: Search, { now }: ReplicaFacts): boolean {
  return electingSince !== undefined && now - electingSince >= ELECTION_WAIT_MS;
}

export function urlsOf({ id, peerUrls }: Member, addresses: Search["addresses"]): readonly string[] {
  const reported = addresses.get(id);
  return reported === undefined ? peerUrls : [reported];
}

/** How many times the replica has searched for `SEARCH_PERIOD_MS` in vain. 0 while the search fails. */
export function periodsSearched({ isComplete, failure, succeededAt }: Search, { now }: ReplicaFacts): number {
  return isComplete && failure === undefined && succeededAt !== undefined
    ? Math.floor((now - succeededAt) / SEARCH_PERIOD_MS)
    : 0;
}

export const hasPlan = ({ plan, isOver }: ReplicaFacts): boolean => plan !== undefined && !isOver;
export const isLeader = ({ member, view, isOver }: ReplicaFacts): boolean =>
  member !== undefined && view?.leader === member.id && !isOver;

/** The replica's cluster, if its data is known to exist: in the replica's own member, or with a leader. */
export const liveClusterOf = (facts: ReplicaFacts): ClusterIdentity | undefined =>
  facts.member?.cluster ?? (hasPlan(facts) ? facts.cluster : undefined);

/** Undefined if the replica needs no discovery now. */
export function discoveryIntervalMs(facts: ReplicaFacts): number | undefined {
  if (isLeader(facts)) return RECHECK_INTERVAL_MS;
  return hasPlan(facts) ? undefined : SEARCH_INTERVAL_MS;
}

/** How often to read the backup target, and whether its backups are needed too. Undefined if the replica need not read it. */
export function targetCall(facts: ReplicaFacts): { readonly lists: boolean; readonly intervalMs: number } | undefined {
  if (!hasPlan(facts)) return { lists: true, intervalMs: SEARCH_INTERVAL_MS };
  // A superseded leader has no plan, so the others then look too.
  return isLeader(facts) ? { lists: false, intervalMs: LEADER_POLL_MS } : undefined;
}

/** The arguments of `startupStep`, for a replica that knows no cluster. */
export function startupOf(facts: ReplicaFacts, search: Search): [EmptyReplica, readonly Peer[]] {
  const { config, reports, found } = facts;
  const self: EmptyReplica = {
    instance: config.instance,
    name: config.name,
    authority: config.authority,
    advice: config.advice,
    isInPod: config.isInPod,
    obstacle: search.failure ?? (search.isComplete ? undefined : "looking for the other replicas"),
    earlierObjection: search.earlierObjection,
    periodsSearched: periodsSearched(search, facts),
  };
  return [self, reports.map((report) => ({ ...report, hasOnlyDialledIn: !found.has(report.instance) }))];
}

/** What this replica tells the others. */
export function reportOf(facts: ReplicaFacts, search: Search): Report {
  const { state, exit, peers, ownView } = facts;
  const isEmpty =
    (state.kind === "waiting" || (state.kind === "claiming" && state.from.kind === "waiting")) &&
    exit?.kind !== "close";
  return {
    ...ownReport(facts),
    confirms: isEmpty ? confirmedBy(...startupOf(facts, search)) : undefined,
    memberUrls: peers.filter((peer) => peer.view !== undefined).map(({ peerUrl }) => peerUrl),
    view: ownView,
  };
}
