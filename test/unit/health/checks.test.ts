/** The health checks against synthetic stats, and the Prometheus alerts, which must match them. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { checkHealth, HEALTH_CHECKS, type HealthCheckId } from "../../../src/health/checks.ts";
import {
  agreeingQuorum,
  type MemberStats,
  type Sample,
  type Stats,
  trendsOf,
  withNames,
} from "../../../src/health/stats.ts";

const DAY_MS = 86_400_000;
const NOW = 1_700_000_000_000;

const SAMPLE: Sample = {
  time: NOW,
  hasLeader: 1,
  isLeader: 0,
  unplannedLeaderChanges: 1,
  revision: 90_000,
  ranges: 5,
  keys: 10,
  leases: 1,
  watchers: 1,
  dbSizeBytes: 2e6,
  dbSizeInUseBytes: 1e6,
  indexBytes: 1e6,
  walSizeBytes: 1e6,
  proposalsPending: 0,
  writeP99Us: 4_000,
  fsyncP99Us: 2_000,
  eventLoopDelayP99Us: 3_000,
  cpuMs: 500,
  memoryBytes: 1e8,
  openFds: 40,
  leasesRenewed: 1_000,
  leaseRenewalsFailed: 0,
  peersConnected: 2,
  fsyncStalls: 0,
};
const HEALTHY: Stats = {
  ...SAMPLE,

  unplannedLeaderChanges1h: 1,
  revisionMinuteAgo: 89_000,
  medianWriteP99Us: 4_000,
  medianFsyncP99Us: 2_000,
  eventLoopLagUs: 3_000,

  leaseRenewals5m: 1_000,
  leaseRenewalFailures5m: 1,
  term: 2,
  lastIndex: 50,
  appliedIndex: 50,
  compactRevision: 1,
  stateHash: 7,
  checkpointIndex: 0,
  checkpointHash: 0,
  stalledPeers: 0,
  applyLagMs: 5_000,

  quotaBackendBytes: 2e9,
  indexQuotaBytes: 1e9,
  isLeaderless: 0,
  noSpaceAlarm: 0,
  maxFds: 1_024,
  diskFreeBytes: 5e9,
  diskBytes: 1e11,
  startedAt: NOW - DAY_MS,
  backupIntervalMs: 60_000,
  backupFailures: 2,
  lastUploadAt: 0,
  oldestBackupAt: 0,
  backupsGaplessSince: 0,
  lostGeneration: 0,
  lostRevision: 0,
  clientCertificateExpiresAt: NOW + 300 * DAY_MS,
  peerCertificateExpiresAt: NOW + 300 * DAY_MS,
  lastBackupAt: 0,
};

function member(i: number, more: Partial<MemberStats> = {}): MemberStats {
  const name = `n${i}`;
  return {
    member: {
      id: memberId(BigInt(i)),
      name,
      isLearner: false,
      peerUrls: [`wss://${name}:7401`],
      clientUrls: [`wss://${name}:7400`],
    },
    version: "1.2.0",
    leader: memberId(1n),
    clockAheadMs: 3,
    samples: [],
    now: { ...HEALTHY, isLeader: i === 1 ? 1 : 0 },
    peers: [1, 2, 3].filter((id) => id !== i).map((id) => ({ id: memberId(BigInt(id)), isConnected: true, index: 50 })),
    ...more,
  };
}

const silent = { now: undefined, error: "no connection", version: "", peers: [] };
const AUTOPILOT = { voters: 3, failureTolerance: 1, standbys: [], spares: [], steps: [], otherClusters: [] };
const withSpare = (name: string, peerUrl: string) => ({
  autopilot: { ...AUTOPILOT, spares: [{ name, peerUrl, mayVote: true }] },
});
const with3 = (now: Partial<Stats>) => [member(1), member(2), member(3, { now: { ...HEALTHY, ...now } })];
const all = (now: Partial<Stats>) => [1, 2, 3].map((i) => member(i, { now: { ...HEALTHY, ...now } }));

/** For each member: whether it has the state hash of a quorum. */
function verdicts(members: readonly MemberStats[]): (boolean | undefined)[] {
  const voters = members.filter(({ member }) => !member.isLearner).map(({ member }) => member.id);
  return members.map(({ member }) => agreeingQuorum(member.id, members, voters)?.isSame);
}

/** For each health issue: members that have it, its text and its suggested command. */
const CASES: Readonly<Record<HealthCheckId, readonly [readonly MemberStats[], text: string, command: string]>> = {
  ClusterDown: [[], "no member of the cluster responds", "systemctl start quorate"],
  NoLeader: [
    all({ isLeaderless: 1 }),
    "the cluster has no leader, so writes are unavailable",
    "systemctl start quorate",
  ],
  SecondCluster: [
    [
      member(1, { autopilot: { ...AUTOPILOT, otherClusters: [{ name: "web-9", clusterId: clusterId(9n) }] } }),
      ...[member(2), member(3)],
    ],
    "the autopilot of the cluster has found another cluster with the same secret, so a lock may have two holders",
    "quorate status",
  ],
  DuplicateName: [
    [member(1, withSpare("n2", "wss://clone:7401")), member(2), member(3)],
    "the replica at wss://clone:7401 has the same name as n2, so it gets neither the data nor a vote",
    "quorate status",
  ],
  NoFailureTolerance: [
    [member(1, { autopilot: { ...AUTOPILOT, failureTolerance: 0, zoneFailureTolerance: 0 } }), member(2)],
    "the cluster tolerates no failure: it stops if one more voter fails",
    "quorate status",
  ],
  NoZoneFailureTolerance: [
    [member(1, { autopilot: { ...AUTOPILOT, zoneFailureTolerance: 0 } }), member(2), member(3)],
    "the cluster stops if one of its zones fails",
    "quorate status",
  ],
  StateHashMismatch: [
    with3({ stateHash: 8 }),
    "n3 has a different state hash from the other members, so its data may differ",
    "quorate member replace n3",
  ],
  ApplyStalled: [
    with3({ applyLagMs: 5_001 }),
    "a committed write has waited more than 5 s to be applied on n3, so other requests wait too",
    "quorate top",
  ],
  DatabaseQuotaLowSpace: [
    with3({ dbSizeInUseBytes: 1.7e9 }),
    "n3 has used more than 80 % of its quota",
    "quorate compaction 90000",
  ],
  IndexMemoryHigh: [
    with3({ indexBytes: 9e8 }),
    "the data uses more than 80 % of its memory quota on n3",
    "quorate compaction 90000",
  ],
  DiskFull: [
    with3({ diskFreeBytes: 9e8 }),
    "less than 1 GB is left on the disk of n3",
    "journalctl --vacuum-size=100M",
  ],
  MemberDown: [[member(1), member(2), member(3, silent)], "n3 does not respond", "systemctl start quorate"],
  MemberUnstarted: [
    [member(1), member(2), member(3, { ...silent, member: { ...member(3).member, name: "" } })],
    "wss://n3:7401 was added but has never started",
    "quorate member remove 3",
  ],
  LeaderChanges: [
    with3({ unplannedLeaderChanges1h: 2 }),
    "the cluster had more than one unplanned leader change in the last hour",
    "quorate top",
  ],
  HighFsyncDurations: [
    with3({ medianFsyncP99Us: 120_000 }),
    "p99 WAL fsync latency is above 100 ms on n3",
    "ionice -c 1 -p $(systemctl show -P MainPID quorate)",
  ],
  SlowWrites: [with3({ medianWriteP99Us: 120_000 }), "p99 write latency is above 100 ms on n3", "quorate top"],
  EventLoopLag: [
    with3({ eventLoopLagUs: 120_000 }),
    "the event loop of n3 lags by more than 100 ms",
    "renice -n -10 -p $(systemctl show -P MainPID quorate)",
  ],
  MemberBehind: [with3({ revision: 80_000 }), "n3 is more than 5,000 revisions behind", "systemctl restart quorate"],
  LeaseRenewalsFail: [
    all({ leaseRenewalFailures5m: 2 }),
    "more than 0.1 % of lease renewals fail in the cluster",
    "quorate top",
  ],
  FileDescriptorsLow: [
    with3({ openFds: 900 }),
    "n3 has used more than 80 % of its file descriptors",
    "printf '[Service]\\nLimitNOFILE=65536\\n' | systemctl edit --stdin quorate && systemctl restart quorate",
  ],
  CertificateExpiring: [
    with3({ clientCertificateExpiresAt: NOW + 13 * DAY_MS }),
    "the certificate that n3 presents to clients expires within 14 days",
    "quorate certs init certs --hosts n1,n2,n3",
  ],
  BackupsFail: [with3({ backupFailures: 3 }), "the automatic backups of n3 keep failing", "quorate status"],
  LostWrites: [
    [
      member(1, { now: { ...HEALTHY, lostGeneration: 1, lostRevision: 70 }, backupUrl: "s3://b/app?region=eu" }),
      member(2),
      member(3),
    ],
    "a recovery of the cluster lacks writes of the old cluster, which lost/g1-r70.snap in the backup target has",
    'quorate snapshot restore "s3://b/app/lost/g1-r70.snap?region=eu" --data-dir lost-keys',
  ],
  NoBackup: [
    with3({ lastBackupAt: NOW - 1.1 * DAY_MS }),
    "the cluster has had no backup for a day",
    "quorate snapshot save backup.snap",
  ],
  ClockSkew: [
    [member(1), member(2), member(3, { clockAheadMs: -1_500 })],
    "the clocks of the cluster differ by more than a second",
    "timedatectl set-ntp true",
  ],
  DuplicateClientUrl: [
    [member(1), member(2), member(3, { member: { ...member(3).member, clientUrls: ["wss://n1:7400"] } })],
    "n3 has the same client URL as n1",
    "quorate server --name n3 --advertise-client-urls https://$(hostname -f):7400",
  ],
  PeerUnreachable: [
    [
      member(1),
      member(2, {
        peers: [
          { id: memberId(1n), isConnected: true, index: 0 },
          { id: memberId(3n), isConnected: false, index: 0 },
        ],
      }),
      member(3),
    ],
    "n2 has no connection to n3",
    "nc -vz n3 7401",
  ],
  PeerConnectionStalls: [
    with3({ stalledPeers: 1 }),
    "peer connections of n3 often stall soon after they open",
    "ip link set dev eth0 mtu 1280",
  ],
  TwoVoters: [
    [member(1), member(2)],
    "the cluster has two voting members: if one fails, it loses its quorum",
    "quorate member add n3 --peer-urls https://n3.example.org:7401",
  ],
  VersionSkew: [
    [member(1, { version: "1.10.0" }), member(2, { version: "1.10.0" }), member(3)],
    "n3 runs version 1.2.0, and others run 1.10.0",
    "npm install -g quorate@1.10.0 && systemctl restart quorate",
  ],
};

test("reports nothing on a healthy cluster, or on a single member without limits", () => {
  expect(checkHealth([member(1), member(2), member(3)])).toEqual([]);
  const none = { quotaBackendBytes: 0, indexQuotaBytes: 0, maxFds: 0, diskBytes: 0, diskFreeBytes: 0 };
  const alone = { ...HEALTHY, ...none, clientCertificateExpiresAt: 0, peerCertificateExpiresAt: 0 };
  expect(checkHealth([member(1, { now: alone, peers: [] })])).toEqual([]);
});

test.each(Object.entries(CASES))("%s is reported alone, with a command", (id, [members, text, command]) => {
  expect(checkHealth(members)).toMatchObject([{ id, text, command }]);
  expect(checkHealth(members)).toHaveLength(1);
});

test.each(["NoLeader", "StateHashMismatch", "MemberDown"] as const)(
  "with the autopilot, the advice for %s has no membership command",
  (id) => {
    const [issue] = checkHealth(CASES[id][0].map((each) => ({ ...each, autopilot: AUTOPILOT })));
    expect(issue).toMatchObject({ id, command: "quorate status", on: undefined });
    expect(issue!.action).toMatch(/replica|spare/);
  },
);

test("a spare has no duplicate name if it succeeds a dead member, or has just become that member", () => {
  const successor = checkHealth([member(1, withSpare("n3", "wss://new:7401")), member(2), member(3, silent)]);
  expect(successor.map(({ id }) => id)).toEqual(["MemberDown"]);
  expect(checkHealth([member(1, withSpare("n3", "wss://n3:7401")), member(2), member(3)])).toEqual([]);
});

test("a release candidate is older than its release", () => {
  const versions = ["1.0.0-rc.1", "1.0.0", "1.0.0"];
  const text = "n1 runs version 1.0.0-rc.1, and others run 1.0.0";
  expect(checkHealth(versions.map((version, i) => member(i + 1, { version })))).toMatchObject([{ text }]);
});

test("the build started last is the newer of two builds of one release", () => {
  const started = (i: number, version: string, startedAt: number): MemberStats =>
    member(i, { version, now: { ...HEALTHY, startedAt } });
  const found = checkHealth([started(1, "1.2.0+b", 1), started(2, "1.2.0+a", 2), started(3, "1.2.0+b", 0)]);
  expect(found.map(({ member: name }) => name)).toEqual(["n1", "n3"]);
  expect(found[0]).toMatchObject({
    text: "n1 runs version 1.2.0+b, and others run 1.2.0+a",
    command: "npm install -g quorate@1.2.0 && systemctl restart quorate",
  });
});

test("no command needs systemd on a single-machine cluster that systemd does not run", () => {
  const local = (one: MemberStats, i: number): MemberStats => ({
    ...one,
    member: { ...one.member, clientUrls: [`ws://127.0.0.1:${7400 + 2 * i}`], peerUrls: [`ws://[::1]:${7401 + 2 * i}`] },
  });
  const found = Object.values(CASES).flatMap(([members]) => checkHealth(members.map(local), ["127.0.0.1"]));
  const commands = found.map(({ command }) => command);
  expect(commands.filter((command) => /systemctl/.test(command))).toEqual([]);
  expect(commands).toContain("quorate status");
  expect(commands).toContain("npm install -g quorate@1.10.0");
  expect(commands).not.toContain("quorate cluster");
});

test("in a pod, no advice needs systemd or deletes a pod", () => {
  const found = Object.values(CASES).flatMap(([members]) => checkHealth(members, ["quorate-0"], [], [], true));
  const advice = found.flatMap(({ action, command }) => [action, command]);
  expect(advice.filter((text) => /systemctl|journalctl|timedatectl|delete pod/.test(text))).toEqual([]);
  expect(found.find(({ id }) => id === "MemberDown")).toMatchObject({
    command: "kubectl get pods -o wide",
    on: undefined,
  });
});

test.for(["ClusterDown", "NoLeader"] as const)("only in a pod, %s advises minReplicas before a recovery", (id) => {
  const actionOf = (isInPod: boolean) =>
    checkHealth(CASES[id][0], ["127.0.0.1"], [], [], isInPod).find((issue) => issue.id === id)!.action;
  expect(actionOf(true)).toMatch(/StatefulSet must run .*`minReplicas`.*recover/);
  expect(actionOf(false)).not.toContain("StatefulSet");
});

// After a restart without a quorum, no member has the autopilot's status.
test.for([AUTOPILOT, undefined])("without a quorum, the advice names `recover` (%#)", (autopilot) => {
  const lone = member(1, { autopilot, now: { ...HEALTHY, isLeaderless: 1 } });
  const [issue] = checkHealth([lone, member(2, silent), member(3, silent)]);
  expect(issue).toMatchObject({ id: "NoLeader", action: expect.stringContaining("`quorate recover`") });
});

test("the way that loses nothing comes before each advice to recover", () => {
  const actions = Object.values(HEALTH_CHECKS).flatMap(({ action, autopilotAction, note }) => [
    action,
    autopilotAction,
    note,
  ]);
  const advising = actions.filter((text) => /recover/.test(text ?? ""));
  expect(advising).toHaveLength(3);
  for (const text of advising)
    expect(text).toMatch(/again on their disks, with the last good release.*(recover|restore)/);
});

test("members that are never at the same index compare state hashes at an older one", () => {
  const busy = (i: number, checkpointHash: number) =>
    member(i, { now: { ...HEALTHY, appliedIndex: 9_000 + i, stateHash: i, checkpointIndex: 8_192, checkpointHash } });
  expect(checkHealth([busy(1, 5), busy(2, 5), busy(3, 5)])).toEqual([]);
  const members = [busy(1, 5), busy(2, 5), busy(3, 6)];
  expect(checkHealth(members).map(({ id, member }) => `${id} ${member}`)).toEqual(["StateHashMismatch n3"]);
  expect(verdicts(members)).toEqual([true, true, false]);
});

test("a missing hash is no evidence of a mismatch", () => {
  const without = (i: number, name: string, now: Partial<Stats> = {}): MemberStats => {
    const kept = Object.entries({ ...HEALTHY, ...now }).filter(([each]) => each !== name);
    return member(i, {
      now: withNames(
        kept.map(([each]) => each),
        kept.map(([, value]) => value),
      ),
    });
  };
  const marked = { appliedIndex: 9_000, checkpointIndex: 8_192, checkpointHash: 5 };
  for (const members of [
    [without(1, "stateHash"), without(2, "stateHash"), member(3)],
    [without(1, "appliedIndex"), without(2, "appliedIndex"), without(3, "appliedIndex", { stateHash: 8 })],
    [without(1, "", marked), without(2, "", marked), without(3, "checkpointHash", { checkpointIndex: 8_192 })],
  ]) {
    expect(checkHealth(members)).toEqual([]);
    expect(verdicts(members)).not.toContain(false);
  }
});

test("a learner's hash does not count against a voter, but a quorum's counts against a learner", () => {
  const learner = (now: Partial<Stats>): MemberStats =>
    member(4, { member: { ...member(4).member, isLearner: true }, now: { ...HEALTHY, ...now } });
  const [, , odd] = with3({ stateHash: 8 });
  expect(verdicts([member(1), odd!, learner({})])).toEqual([undefined, undefined, undefined]);
  expect(verdicts([member(1), member(2), member(3), learner({ stateHash: 8 })])).toEqual([true, true, true, false]);
  const differs = checkHealth([member(1), odd!, learner({ stateHash: 8 })]).filter(
    ({ id }) => id === "StateHashMismatch",
  );
  expect(differs.map(({ member }) => member)).not.toContain("n1");
});

test("a member with fast writes is not reported as lagging because it responded earlier", () => {
  expect(checkHealth(with3({ revision: 90_000 - 6_000 + 5_000 }))).toEqual([]);
  const [first, second] = [member(1), member(2)];
  const fast = { ...HEALTHY, revision: 200_000, revisionMinuteAgo: 100_000 };
  const moments = { ...fast, revision: 190_000 };
  expect(checkHealth([{ ...first, now: fast }, { ...second, now: moments }, member(3, { now: fast })])).toEqual([]);
});

test.each([0, 1])("`thread` is advised only to a member without it (isInThread: %i)", (isInThread) => {
  const [issue] = checkHealth(with3({ eventLoopLagUs: 120_000, isInThread }));
  expect(issue!.action.includes("`thread`")).toBe(isInThread === 0);
});

/** Member `i` of five, which has no connection to the members `apart`. */
function ofFive(i: number, apart: readonly number[]): MemberStats {
  const others = [1, 2, 3, 4, 5].filter((id) => id !== i);
  return member(i, {
    peers: others.map((id) => ({ id: memberId(BigInt(id)), isConnected: !apart.includes(id), index: 0 })),
  });
}

test("in a partial partition, only a member that nobody reaches is down", () => {
  const view = [ofFive(1, [5]), member(2, silent), ofFive(3, [2, 4, 5]), member(4, silent), member(5, silent)];
  expect(checkHealth(view).map(({ text }) => text)).toEqual([
    "n5 does not respond",
    "n3 has no connection to n2",
    "n3 has no connection to n4",
  ]);
});

test.each([
  [[], "Check the network"],
  [[3], "Start those that are missing"],
])("without failure tolerance, the advice depends on who reaches the silent voter (%j)", (apart, advice) => {
  const leader = { ...ofFive(1, [3]), autopilot: { ...AUTOPILOT, failureTolerance: 0 } };
  const issues = checkHealth([leader, ofFive(2, apart), member(3, silent)]);
  expect(issues.find(({ id }) => id === "NoFailureTolerance")!.action).toContain(advice);
});

test("a cluster that has stopped is not said to stop at the next failure", () => {
  const survivor = member(1, { autopilot: { ...AUTOPILOT, failureTolerance: 0 } });
  const leaderless = { ...survivor, now: { ...survivor.now!, isLeader: 0, isLeaderless: 1 } };
  const found = checkHealth([leaderless, member(2, silent), member(3, silent)]).map(({ id }) => id);
  expect(found).toContain("NoLeader");
  expect(found).not.toContain("NoFailureTolerance");
});

test("event loop lag is not blamed on the disk", () => {
  const found = checkHealth(with3({ eventLoopLagUs: 120_000, medianFsyncP99Us: 230_000 }));
  expect(found.map(({ id }) => id)).toEqual(["EventLoopLag"]);
});

test("one slow write is not a trend, and neither is one slow minute", () => {
  const samples = (count: number, more: Partial<Sample>): Sample[] =>
    Array.from({ length: count }, () => ({ ...SAMPLE, ...more }));
  const slow = { fsyncP99Us: 300_000 };
  expect(trendsOf(undefined, samples(5, slow)).medianFsyncP99Us).toBe(0);
  expect(trendsOf(undefined, [...samples(6, {}), ...samples(5, slow)]).medianFsyncP99Us).toBe(2_000);
  expect(trendsOf(undefined, [...samples(6, {}), ...samples(9, slow)]).medianFsyncP99Us).toBe(300_000);
  const failing = (...counts: number[]) =>
    trendsOf(
      undefined,
      counts.map((leaseRenewalsFailed) => ({ ...SAMPLE, leaseRenewalsFailed })),
    ).leaseRenewalFailures5m;
  expect([failing(0, 0, 3, 3, 3), failing(0, 3, 3, 3, 3), failing(0, 1, 1, 3, 3)]).toEqual([0, 0, 3]);
  expect(
    trendsOf({ ...SAMPLE, unplannedLeaderChanges: 0 }, samples(1, { unplannedLeaderChanges: 3 }))
      .unplannedLeaderChanges1h,
  ).toBe(3);
});

test("reports NoLeader if a quorum does not respond, although the last leader still leads", () => {
  const found = checkHealth([member(1), member(2, silent), member(3, silent)]);
  expect(found.map(({ id }) => id)).toEqual(["NoLeader", "MemberDown", "MemberDown"]);
  const learner = { ...member(4), member: { ...member(4).member, isLearner: true } };
  expect(checkHealth([member(1), member(2), member(3, silent), learner]).map(({ id }) => id)).toEqual(["MemberDown"]);
});

test("each health check that Prometheus can see has an alert with the same threshold, text and advice", () => {
  const rules = readFileSync("deploy/prometheus/alerts.yml", "utf8").split("- alert: Quorate").slice(1);
  const alerts = rules.map((rule) => {
    const field = (name: string): string => new RegExp(`^ *${name}: (.*)$`, "m").exec(rule)?.[1] ?? "";
    const places = { instance: "member", job: "cluster", shown_to: "shown_to" };
    const text = field("summary")
      .replace(/^"|"$/g, "")
      .replace(/\{\{ \$labels\.(\w+) \}\}/g, (_, label) => `{${places[label as keyof typeof places]}}`);
    const severity = /severity: (\w+)/.exec(rule)?.[1];
    return [/^\w+/.exec(rule)![0], { severity, text, action: field("action") }] as const;
  });
  const rows = (Object.entries(HEALTH_CHECKS) as [HealthCheckId, (typeof HEALTH_CHECKS)[HealthCheckId]][]).filter(
    ([, { hasNoAlert }]) => hasNoAlert !== true,
  );
  expect(Object.fromEntries(alerts)).toEqual(
    Object.fromEntries(rows.map(([id, { severity, text, action }]) => [id, { severity, text, action }])),
  );
  for (const [id, { limit }] of rows) {
    const rule = rules.find((one) => one.startsWith(`${id}\n`))!;
    const expr = rule.slice(rule.indexOf("expr:"), rule.indexOf("labels:"));
    expect(expr.match(/[\d.]+(e\d+)?/g)!.map(Number), id).toContain(limit);
  }
});

test("a command that calls the cluster gets the endpoints and the flags, and a snapshot gets one endpoint", () => {
  const commandOf = (id: HealthCheckId): string | undefined =>
    checkHealth(CASES[id][0], [], ["a:1", "b:2"], ["--user", "ada"]).find((issue) => issue.id === id)?.command;
  expect(commandOf("LeaderChanges")).toBe("quorate top --endpoints a:1,b:2 --user ada");
  expect(commandOf("NoBackup")).toBe("quorate snapshot save backup.snap --endpoints a:1 --user ada");
  expect(commandOf("CertificateExpiring")).not.toContain("--user");
});

test("members may have the same client URL on loopback only with the autopilot", () => {
  const members = [1, 2, 3].map((n) =>
    member(n, { member: { ...member(n).member, clientUrls: ["ws://127.0.0.1:7400"] } }),
  );
  expect(checkHealth(members).map(({ id }) => id)).toContain("DuplicateClientUrl");
  expect(checkHealth(members.map((each) => ({ ...each, autopilot: AUTOPILOT })))).toEqual([]);
});
