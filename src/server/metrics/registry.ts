/**
 * The table of metrics. Each row says how to read one metric, and gives its name and help text in `/metrics`. Metrics
 * that etcd also has keep etcd's names, so that etcd's dashboards work.
 */

import { hasSeries, type Sample as Labelled, metric as metricText } from "../../base/exposition.ts";
import type { Histogram } from "../../base/histogram.ts";
import type { Sample, Stats, Trends } from "../../health/stats.ts";
import type { Clock } from "../../platform/clock.ts";
import type { Passwords } from "../../platform/passwords.ts";
import type { ListenerMetrics } from "../../protocol/etcd/call-metrics.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../../protocol/etcd/version.ts";
import type { AutopilotStatus } from "../../protocol/responses.ts";
import type { RaftHostMetrics } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { StateMachineMetrics } from "../../state-machine/state-machine.ts";
import type { PeerTraffic } from "../../transport/peer/peers.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { Backups } from "../backup/backups.ts";
import type { QuotaEnforcer } from "../quota/enforcer.ts";
import type { PrimaryLessorService } from "../services/primary-lessor.ts";
import type { SnapshotSessions } from "../services/snapshot-sessions.ts";
import type { MemberStatus } from "../services/status.ts";
import type { Watches } from "../watch/streams.ts";
import type { ProcessStats, RecentP99 } from "./histograms.ts";

/** The components of a member from which its metrics are read. */
export interface MetricSources {
  readonly clock: Clock;
  readonly raftHost: RaftHost;
  readonly counts: RaftHostMetrics & StateMachineMetrics;
  readonly status: MemberStatus;
  readonly leases: PrimaryLessorService;
  readonly quota: QuotaEnforcer;
  readonly watches: Watches;
  readonly authenticator: Authenticator;
  readonly passwords: Passwords;
  readonly snapshots: SnapshotSessions;
  readonly backups: Backups | undefined;
  readonly expiryDelay: { readonly failedWrites: number };
  readonly corruptionCheck: { readonly hasMismatch: boolean };
  /** The next two are from the last sample. */
  readonly process: ProcessStats;
  readonly recentP99: RecentP99;
  readonly isInThread?: boolean | undefined;
  /** Whether the member has had no leader for a few election timeouts. */
  readonly isLeaderless: () => boolean;
  readonly listeners: ListenerMetrics;
  readonly autopilot?: { status(): AutopilotStatus | undefined; waitReason(): string | undefined } | undefined;
}

/** A number, or a sample for each set of labels. */
type Value = number | readonly Labelled[];

export interface MetricDefinition<V extends Value = number> {
  read(member: MetricSources): V;
  /** Undefined if only `client.stats()` reports the value. */
  readonly metric?: readonly [type: "gauge" | "counter", name: string, help: string];
  /** The factor that converts the value to its unit in `/metrics`. Default: 1. */
  readonly unit?: number;
}

type Read<V> = (member: MetricSources) => V;
type Counts = MetricSources["counts"];
/** The name of a number in `MetricSources.counts`. */
type CountName = { [K in keyof Counts]: Counts[K] extends number ? K : never }[keyof Counts];
type Table<N extends string> = { readonly [K in N]: MetricDefinition };

const statOnly = (read: Read<number>): MetricDefinition => ({ read });
const reader = <V extends Value>(read: Read<V> | CountName): Read<V> =>
  typeof read === "string" ? ({ counts }) => counts[read] as Value as V : read;
const gauge = <V extends Value>(
  name: string,
  help: string,
  read: Read<V> | CountName,
  unit = 1,
): MetricDefinition<V> => ({
  read: reader(read),
  metric: ["gauge", name, help],
  unit,
});
const counter = <V extends Value>(name: string, help: string, read: Read<V> | CountName): MetricDefinition<V> => ({
  read: reader(read),
  metric: ["counter", name, help],
});

/** Sampled, and kept for an hour. */
const SAMPLED: Table<keyof Sample> = {
  time: gauge(
    "quorate_clock_seconds",
    "wall clock of this machine, as Unix time in seconds",
    ({ clock }) => clock.wallNow(),
    1e-3,
  ),
  hasLeader: gauge("etcd_server_has_leader", "1 if a leader is known", ({ raftHost }) =>
    Number(raftHost.soft.leader !== undefined),
  ),
  isLeader: gauge("etcd_server_is_leader", "1 if this member is the leader", ({ raftHost }) =>
    Number(raftHost.soft.role === "leader"),
  ),
  unplannedLeaderChanges: counter(
    "quorate_unplanned_leader_changes_total",
    "leaders elected after the last one was lost, as a voter sees them; without transfers and the first leader after a start",
    "unplannedLeaderChanges",
  ),
  revision: gauge(
    "etcd_debugging_mvcc_current_revision",
    "current revision",
    ({ raftHost }) => raftHost.machine.revision,
  ),
  ranges: counter("etcd_mvcc_range_total", "ranges served", "ranges"),
  keys: gauge("etcd_debugging_mvcc_keys_total", "live keys", "keys"),
  leases: gauge("quorate_leases", "active leases", "leases"),
  watchers: gauge("etcd_debugging_mvcc_watcher_total", "watchers", ({ watches }) => watches.watchers),
  dbSizeBytes: gauge("etcd_mvcc_db_total_size_in_bytes", "size of the state on disk", ({ status }) => status.diskBytes),
  dbSizeInUseBytes: gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "size of the state in use", "dbSizeInUseBytes"),
  indexBytes: gauge(
    "quorate_index_memory_bytes",
    "memory that grows with the data: the key index, the leases, and the values of a store without a directory",
    ({ quota }) => quota.memoryUsedBytes,
  ),
  walSizeBytes: gauge("quorate_wal_size_bytes", "size of the WAL on disk", ({ status }) => status.walBytes),
  proposalsPending: gauge("etcd_server_proposals_pending", "proposals waiting to be applied", "proposalsPending"),
  writeP99Us: statOnly(({ recentP99 }) => recentP99.write * 1e6),
  fsyncP99Us: statOnly(({ recentP99 }) => recentP99.fsync * 1e6),
  eventLoopDelayP99Us: gauge(
    "quorate_event_loop_delay_p99_seconds",
    "event loop delay in the last ten seconds, p99",
    ({ process }) => process.eventLoopDelayP99Us,
    1e-6,
  ),
  cpuMs: statOnly(({ process }) => process.cpuMs),
  memoryBytes: statOnly(({ process }) => process.memoryBytes),
  openFds: statOnly(({ process }) => process.openFds),
  leasesRenewed: counter(
    "etcd_debugging_lease_renewed_total",
    "lease keep-alives that this member handled as the leader",
    ({ leases }) => leases.renewed,
  ),
  leaseRenewalsFailed: counter(
    "quorate_lease_renewals_failed_total",
    "keep-alives that did not renew their lease",
    ({ leases }) => leases.renewalsFailed,
  ),
  peersConnected: gauge("quorate_peers_connected", "connected peers", "peersConnected"),
  fsyncStalls: counter("quorate_slow_disk_writes_total", "WAL fsyncs longer than the election timeout", "fsyncStalls"),
};

/** 52 bits of a hash, so that the number stays exact. */
const exact = (hash: string): number => Number.parseInt(hash.slice(0, 13), 16);

/** Not sampled: only the current value is known. */
const CURRENT: Table<Exclude<keyof Stats, keyof Sample | keyof Trends>> = {
  term: statOnly(({ raftHost }) => raftHost.status().term),
  lastIndex: statOnly(({ raftHost }) => raftHost.status().lastIndex),
  appliedIndex: gauge(
    "etcd_server_proposals_applied_total",
    "last applied index",
    ({ raftHost }) => raftHost.machine.applied.index,
  ),
  applyLagMs: gauge(
    "quorate_apply_lag_seconds",
    "how long the oldest committed entry has waited to be applied",
    ({ raftHost }) => raftHost.applyLagMs,
    1e-3,
  ),
  stateHash: statOnly(({ raftHost }) => exact(raftHost.machine.stateHash)),
  checkpointIndex: statOnly(({ raftHost }) => raftHost.machine.hashCheckpoint?.index ?? 0),
  checkpointHash: statOnly(({ raftHost }) => exact(raftHost.machine.hashCheckpoint?.hash ?? "0")),
  compactRevision: gauge(
    "etcd_debugging_mvcc_compact_revision",
    "last compacted revision",
    ({ raftHost }) => raftHost.machine.compactRevision,
  ),
  quotaBackendBytes: statOnly(({ quota }) => quota.quotaBackendBytes),
  indexQuotaBytes: gauge(
    "quorate_index_memory_quota_bytes",
    "limit of quorate_index_memory_bytes, 0 if none",
    ({ quota }) => quota.memoryQuotaBytes,
  ),
  stalledPeers: statOnly(({ counts }) => counts.peers.filter(({ stalls }) => stalls > 2).length),
  isLeaderless: statOnly(({ isLeaderless }) => Number(isLeaderless())),
  noSpaceAlarm: statOnly(({ quota }) => Number(quota.isFull)),
  maxFds: statOnly(({ process }) => process.maxFds),
  isInThread: statOnly(({ isInThread }) => Number(isInThread === true)),
  diskFreeBytes: statOnly(({ process }) => process.diskFreeBytes),
  diskBytes: statOnly(({ process }) => process.diskBytes),
  startedAt: statOnly(({ process }) => process.startedAt),
  clientCertificateExpiresAt: statOnly(({ process }) => process.clientCertificateExpiresAt),
  peerCertificateExpiresAt: statOnly(({ process }) => process.peerCertificateExpiresAt),
  lastBackupAt: gauge(
    "quorate_last_backup_timestamp_seconds",
    "when a backup last had all data of this member, as Unix time in seconds; 0 if none has since the member started",
    ({ snapshots, backups }) => Math.max(snapshots.lastBackupAt, backups?.currentAt() ?? 0),
    1e-3,
  ),
  backupIntervalMs: statOnly(({ backups }) => backups?.intervalMs ?? 0),
  lastUploadAt: statOnly(({ backups }) => backups?.history?.lastUploadAt ?? 0),
  oldestBackupAt: statOnly(({ backups }) => backups?.history?.oldestAt ?? 0),
  backupsGaplessSince: statOnly(({ backups }) => backups?.history?.gaplessSince ?? 0),
  lostGeneration: statOnly(({ backups }) => backups?.history?.lost?.generation ?? 0),
  lostRevision: statOnly(({ backups }) => backups?.history?.lost?.revision ?? 0),
  backupFailures: gauge(
    "quorate_backup_failures",
    "how many automatic backups in a row have failed on this member, while it leads",
    ({ backups }) => backups?.failures ?? 0,
  ),
};

/** gRPC status codes by number, with their names in Go. */
const CODES = [
  ...["OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists"],
  ...["PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented"],
  ...["Internal", "Unavailable", "DataLoss", "Unauthenticated"],
];

/** Only in `/metrics`. */
const PROMETHEUS_ONLY: readonly MetricDefinition<Value>[] = [
  gauge("etcd_server_is_learner", "1 if this member is a learner", ({ raftHost }) => Number(raftHost.isLearner)),
  gauge(
    "quorate_autopilot_target_voters",
    "the number of voters that the autopilot maintains",
    ofAutopilot(({ voters }) => voters),
  ),
  gauge(
    "quorate_autopilot_failure_tolerance",
    "how many more voters may fail before the cluster loses its quorum",
    ofAutopilot(({ failureTolerance }) => failureTolerance),
  ),
  gauge(
    "quorate_autopilot_zone_failure_tolerance",
    "how many zones may fail before the cluster loses its quorum, if the replicas have zones",
    ofAutopilot(({ zoneFailureTolerance }) => zoneFailureTolerance ?? []),
  ),
  gauge(
    "quorate_autopilot_standbys",
    "learners that have the data, and can replace a voter at once",
    ofAutopilot(({ standbys }) => standbys.length),
  ),
  gauge(
    "quorate_autopilot_spares",
    "replicas without data that may replace a voter",
    ofAutopilot(({ spares }) => spares.filter(({ mayVote }) => mayVote).length),
  ),
  gauge(
    "quorate_autopilot_pending",
    "1 if the autopilot is changing the members, or waits for a replica",
    ofAutopilot(({ pending }) => Number(pending !== undefined)),
  ),
  gauge(
    "quorate_autopilot_other_cluster_members",
    "members of other clusters that the autopilot has found",
    ofAutopilot(({ otherClusters }) => otherClusters.length),
  ),
  gauge(
    "quorate_autopilot_last_step_seconds",
    "when the autopilot last took each action (add, promote, swap, remove, shrink), as Unix time in seconds",
    ofAutopilot(({ steps }) => [...new Map(steps.map(({ action, time }) => [`action="${action}"`, time / 1_000]))]),
  ),
  gauge("quorate_state_hash_mismatch", "1 if the state hash of this member differs from that of a quorum", (member) =>
    Number(member.corruptionCheck.hasMismatch),
  ),
  // etcd's alert divides by the quota, so with 0 it would always fire.
  gauge(
    "etcd_server_quota_backend_bytes",
    "quota of the state, -1 if there is none",
    ({ quota }) => quota.quotaBackendBytes || -1,
  ),
  gauge("etcd_server_proposals_committed_total", "last committed index", "proposalsCommitted"),
  gauge("quorate_state_unflushed_bytes", "changes of the state that are not flushed yet", "stateUnflushedBytes"),
  gauge("quorate_log_first_index", "first log entry that followers can get without a snapshot", "firstIndex"),
  gauge("etcd_debugging_mvcc_watch_stream_total", "watch streams", ({ watches }) => watches.streams),
  gauge(
    "etcd_debugging_mvcc_slow_watcher_total",
    "unsynced watchers, which are still catching up",
    ({ watches }) => watches.slowWatchers,
  ),
  gauge(
    "quorate_client_sessions",
    "client sessions, for exactly-once writes",
    ({ counts }) => counts.clientSessions.clients,
  ),
  gauge(
    "quorate_client_session_operations",
    "writes not yet acknowledged by their clients",
    ({ counts }) => counts.clientSessions.operations,
  ),
  gauge(
    "quorate_client_session_result_bytes",
    "results cached for retried writes",
    ({ counts }) => counts.clientSessions.resultBytes,
  ),
  gauge("quorate_password_hashes_pending", "pending password hashes", ({ passwords }) => passwords.pending),
  gauge("quorate_peers_known", "peers in the membership", "peersKnown"),
  gauge("etcd_debugging_server_alarms", "1 for each active alarm", ({ raftHost }) =>
    raftHost.machine.alarms.list.map(({ member, alarm }) => [
      `server_id="${member.toString(16)}",alarm_type="${alarm.toUpperCase()}"`,
      1,
    ]),
  ),
  gauge("etcd_server_version", "1 for the etcd version whose API is served", () => [
    [`server_version="${ETCD_VERSION}"`, 1],
  ]),
  gauge("etcd_cluster_version", "1 for the version of the cluster, as etcd's clients see it", () => [
    [`cluster_version="${ETCD_CLUSTER_VERSION.replace(/\.\d+$/, "")}"`, 1],
  ]),
  gauge("process_open_fds", "open file descriptors", ({ process }) => process.openFds || []),
  gauge("process_max_fds", "maximum number of open file descriptors", ({ process }) => process.maxFds || []),
  gauge(
    "quorate_event_loop_delay_max_seconds",
    "event loop delay in the last ten seconds, maximum",
    ({ process }) => process.eventLoopDelayMaxUs,
    1e-6,
  ),
  gauge("quorate_disk_free_bytes", "space left on the disk of the data directory", ({ process }) =>
    process.diskBytes === 0 ? [] : process.diskFreeBytes,
  ),
  gauge(
    "quorate_certificate_expiry_timestamp_seconds",
    "when the certificate for clients or peers expires, as Unix time in seconds",
    ({ process }) =>
      Object.entries({ clients: process.clientCertificateExpiresAt, peers: process.peerCertificateExpiresAt }).flatMap(
        ([audience, at]) => (at === 0 ? [] : [[`shown_to="${audience}"`, at / 1_000]]),
      ),
  ),

  counter(
    "etcd_server_leader_changes_seen_total",
    "leader changes seen, including transfers, and the same leader after a time without one",
    ({ status }) => status.leaderChanges,
  ),
  counter(
    "etcd_server_proposals_failed_total",
    "failed proposals",
    ({ counts, expiryDelay }) => counts.proposalsFailed + expiryDelay.failedWrites,
  ),
  counter("etcd_mvcc_put_total", "puts applied", "puts"),
  counter("etcd_mvcc_delete_total", "deletes applied", "deletes"),
  counter("etcd_mvcc_txn_total", "txns applied", "txns"),
  counter("etcd_debugging_lease_granted_total", "leases granted", "leasesGranted"),
  counter("etcd_debugging_lease_revoked_total", "leases revoked, including expired ones", "leasesRevoked"),
  counter("etcd_debugging_server_lease_expired_total", "leases expired", "leasesExpired"),
  counter(
    "quorate_client_sessions_registered_total",
    "client sessions registered",
    ({ counts }) => counts.clientSessions.registrations,
  ),
  counter(
    "quorate_deduplicated_writes_total",
    "retried writes that were deduplicated instead of applied again",
    ({ counts }) => counts.clientSessions.hits,
  ),
  counter(
    "quorate_watches_rejected_total",
    "watch streams rejected because of too many watchers",
    ({ watches }) => watches.rejected,
  ),
  counter(
    "quorate_auth_failures_total",
    "authentication failures: wrong user name or password",
    ({ authenticator }) => authenticator.failed,
  ),
  counter("quorate_snapshots_sent_total", "snapshots delivered to followers", "snapshotsSent"),
  counter("quorate_snapshots_installed_total", "snapshots installed", ({ status }) => status.snapshotsInstalled),
  counter("grpc_server_started_total", "etcd API requests started, over gRPC or JSON", ({ listeners }) =>
    listeners.calls.map(({ labels, started }) => [labels, started]),
  ),
  counter("grpc_server_handled_total", "etcd API requests completed", ({ listeners }) =>
    listeners.calls.flatMap(({ labels, handled }) =>
      handled.map((count, code) => [`grpc_code="${CODES[code]}",${labels}`, count] as const),
    ),
  ),
  counter("etcd_server_client_requests_total", "etcd API requests, by client API version", ({ listeners }) =>
    [...listeners.requests].flatMap(([version, { unary, stream }]) => [
      [`type="unary",client_api_version="${version}"`, unary] as const,
      [`type="stream",client_api_version="${version}"`, stream] as const,
    ]),
  ),
  counter(
    "etcd_network_client_grpc_received_bytes_total",
    "bytes received from gRPC clients",
    ({ listeners }) => listeners.receivedBytes,
  ),
  counter(
    "etcd_network_client_grpc_sent_bytes_total",
    "bytes sent to gRPC clients",
    ({ listeners }) => listeners.sentBytes,
  ),
  counter("etcd_server_health_success", "successful /health checks", ({ listeners }) => listeners.healthy),
  counter("etcd_server_health_failures", "failed /health checks", ({ listeners }) => listeners.unhealthy),
  counter("etcd_network_peer_sent_bytes_total", "bytes sent to a peer, excluding snapshots", byPeer("To", "sentBytes")),
  counter(
    "etcd_network_peer_received_bytes_total",
    "bytes received from a peer, excluding snapshots",
    byPeer("From", "receivedBytes"),
  ),
  counter(
    "etcd_network_peer_sent_failures_total",
    "messages that could not be sent to a peer",
    byPeer("To", "sendFailures"),
  ),
];

/** The metric has no sample if the member runs without the autopilot. */
function ofAutopilot(read: (status: AutopilotStatus) => Value): Read<Value> {
  return ({ autopilot }) => {
    const status = autopilot?.status();
    return status === undefined ? [] : read(status);
  };
}

function byPeer(label: string, count: Exclude<keyof PeerTraffic, "id">): Read<readonly Labelled[]> {
  return ({ counts }) => counts.peers.map((peer) => [`${label}="${peer.id.toString(16)}"`, peer[count]]);
}

export const METRICS: readonly MetricDefinition<Value>[] = [
  ...Object.values(SAMPLED),
  ...Object.values(CURRENT),
  ...PROMETHEUS_ONLY,
];

/** Renders the metrics in the Prometheus text format. Like etcd, it has series for all gRPC methods from the start. */
export function renderMetrics(member: MetricSources): string {
  return METRICS.map((definition) => text(definition, member)).join("") + member.listeners.handling.text();
}

/**
 * The same for an application's endpoint, with the member's `histograms`. The application's library exports the metrics of
 * the process, and a scrape must have each name only once. Hosted Prometheus bills by series, so the gRPC methods that nobody
 * has called are left out. A method that was called has all its codes, because `rate` misses the first error of a new series.
 */
export function renderMemberMetrics(member: MetricSources, histograms: readonly Histogram[]): string {
  const { listeners } = member;
  const used = { ...member, listeners: { ...listeners, calls: listeners.calls.filter(({ started }) => started > 0) } };
  const definitions = METRICS.filter(({ metric }) => !metric?.[1].startsWith("process_"));
  const texts = [
    ...definitions.map((definition) => text(definition, used)),
    ...[listeners.handling, ...histograms].map((histogram) => histogram.text()),
  ];
  return texts.filter(hasSeries).join("");
}

function text({ metric, read, unit = 1 }: MetricDefinition<Value>, member: MetricSources): string {
  if (metric === undefined) return "";
  const value = read(member);
  return metricText(...metric, typeof value === "number" ? value * unit : value);
}

const valuesOf = <N extends string>(table: Table<N>, member: MetricSources): Readonly<Record<N, number>> =>
  Object.fromEntries(Object.entries<MetricDefinition>(table).map(([name, { read }]) => [name, read(member)])) as Record<
    N,
    number
  >;

export const sampleOf = (member: MetricSources): Sample => valuesOf(SAMPLED, member);
export const currentStatsOf = (member: MetricSources): Omit<Stats, keyof Trends> => ({
  ...sampleOf(member),
  ...valuesOf(CURRENT, member),
});
