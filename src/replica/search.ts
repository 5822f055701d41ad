/** How a replica looks for the others: which addresses it dials, and how often it asks discovery and the backup target. It is pure. */
import { type ClusterIdentity, isSameCluster, type Report } from "../autopilot/report.ts";
import type { MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import { isSameAddress } from "../transport/address.ts";
import { confirmedBy, type EmptyReplica, objectionTo, type Peer } from "./bootstrap-rules.ts";
import { ownReport, quorumLoss, type ReplicaFacts } from "./facts.ts";

/** Milliseconds between two calls of discovery, or two reads of the backup target, while the replica has no leader. */
export const SEARCH_INTERVAL_MS = 1_000;
/** A replica dials only this many discovered addresses, because any replica that it reaches tells it the members. */
export const DISCOVERED_MAX = 32;
/** Milliseconds between two calls of discovery on the leader, which looks for a second cluster. */
const RECHECK_INTERVAL_MS = 10_000;
/**
 * Milliseconds between two reads of the backup target on the leader, which looks for a later generation, and for a
 * request to recover.
 */
export const LEADER_POLL_MS = 5_000;
/**
 * The length of one search period. A replica waits this long for another replica to act. It also waits this long before
 * it suggests a recovery, because a recovery replaces the cluster.
 */
const SEARCH_PERIOD_MS = 10_000;
/**
 * If a quorum of the voters responds, but elects no leader for this long, `recover` no longer refuses because of that
 * quorum.
 */
const ELECTION_WAIT_MS = 60_000;

/** The state of a replica's search for the other replicas. It outlasts their reports. */
export interface Search {
  /** The cluster that `members` belongs to. `members` is its last known member list. */
  readonly cluster: ClusterIdentity | undefined;
  readonly members: readonly Member[];
  /** The peer address that each member has reported itself. It may be newer than the address in the member list. */
  readonly addresses: ReadonlyMap<MemberId, string>;
  /** The other members whose last report said that they are not shutting down. */
  readonly staying: ReadonlySet<MemberId>;
  /** The replica keeps a link to each of these addresses. */
  readonly urls: ReadonlySet<string>;
  /** Discovery and each address in `urls` have responded or failed at least once. */
  readonly isComplete: boolean;
  /** Why the search may have missed a replica: discovery has failed, or an address responds but cannot be linked. */
  readonly failure: string | undefined;
  /** When the search was first complete without an error, since the replica last had a leader. */
  readonly succeededAt: number | undefined;
  /** Since when a quorum of the voters responds, while no replica knows a leader. */
  readonly electingSince: number | undefined;
  /**
   * Says which replica was seen earlier with a cluster, which forbids a bootstrap. It still counts when that replica is
   * gone.
   */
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

/**
 * Updates the search from the newest facts. A replica dials all members. The leader, and a replica without a leader,
 * also dial all addresses that discovery finds.
 */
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
  // `recover` needs a response from each address.
  const discovered = discovery?.value?.slice(0, facts.isRecovering ? Infinity : DISCOVERED_MAX) ?? [];
  if (discoveryIntervalMs(facts) !== undefined) all.push(...config.seeds, ...discovered);
  if (!hasPlan(facts)) {
    const informants = cluster === undefined ? reports.filter(({ instance }) => found.has(instance)) : peers;
    all.push(...informants.flatMap(({ memberUrls }) => memberUrls));
  }
  const { peerUrl } = config;
  const urls = new Set(peerUrl === undefined ? [] : all.filter((url) => !isSameAddress(url, peerUrl)));

  const isComplete = discovery?.hasEnded !== false && [...urls].every((url) => tried.has(url));
  const failure =
    problem ?? (discovery?.failure === undefined ? undefined : `discovery has failed: ${discovery.failure}`);
  // An empty replica cannot bootstrap before it has read the backup target. So its search does not count as successful
  // until then.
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

/**
 * Whether a quorum of the voters has responded for a minute without electing a leader. Time without a quorum does not
 * count: after a long partition, the voters must first get their chance.
 */
export function failsToElect({ electingSince }: Search, { now }: ReplicaFacts): boolean {
  return electingSince !== undefined && now - electingSince >= ELECTION_WAIT_MS;
}

export function urlsOf({ id, peerUrls }: Member, addresses: Search["addresses"]): readonly string[] {
  const reported = addresses.get(id);
  return reported === undefined ? peerUrls : [reported];
}

/**
 * For how many whole periods of ten seconds the replica has searched without finding a leader. 0 while the search is
 * incomplete, or fails.
 */
export function periodsSearched({ isComplete, failure, succeededAt }: Search, { now }: ReplicaFacts): number {
  return isComplete && failure === undefined && succeededAt !== undefined
    ? Math.floor((now - succeededAt) / SEARCH_PERIOD_MS)
    : 0;
}

export const hasPlan = ({ plan, isOver }: ReplicaFacts): boolean => plan !== undefined && !isOver;
export const isLeader = ({ member, view, isOver }: ReplicaFacts): boolean =>
  member !== undefined && view?.leader === member.id && !isOver;

/**
 * The replica's cluster, if its data is known to exist: in the replica's own member, or on a leader. Undefined
 * otherwise.
 */
export const liveClusterOf = (facts: ReplicaFacts): ClusterIdentity | undefined =>
  facts.member?.cluster ?? (hasPlan(facts) ? facts.cluster : undefined);

/**
 * Milliseconds between two calls of discovery. Undefined if the replica needs no discovery now, because it follows a
 * leader.
 */
export function discoveryIntervalMs(facts: ReplicaFacts): number | undefined {
  if (isLeader(facts)) return RECHECK_INTERVAL_MS;
  return hasPlan(facts) ? undefined : SEARCH_INTERVAL_MS;
}

/**
 * How often to read the backup target, and whether to list its backups as well as its markers. Undefined if the replica
 * need not read the target.
 */
export function targetCall(facts: ReplicaFacts): { readonly lists: boolean; readonly intervalMs: number } | undefined {
  if (!hasPlan(facts)) return { lists: true, intervalMs: SEARCH_INTERVAL_MS };
  // Followers need not read the target. If the leader finds that it is superseded, it sends no more plans, and they
  // begin to read.
  if (!isLeader(facts)) return undefined;
  // A leader answers no request in the target until it has read the marker once.
  return { lists: false, intervalMs: facts.target?.value === undefined ? SEARCH_INTERVAL_MS : LEADER_POLL_MS };
}

/** The arguments of `startupStep`, for a replica that knows no cluster. */
export function startupOf(facts: ReplicaFacts, search: Search): [EmptyReplica, readonly Peer[]] {
  const { config, reports, found } = facts;
  const self: EmptyReplica = {
    ...config,
    obstacle: search.failure ?? (search.isComplete ? undefined : "looking for the other replicas"),
    earlierObjection: search.earlierObjection,
    periodsSearched: periodsSearched(search, facts),
  };
  return [self, reports.map((report) => ({ ...report, hasOnlyDialledIn: !found.has(report.instance) }))];
}

/** The report that this replica sends to the other replicas. */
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
    retriesReads: true,
  };
}
