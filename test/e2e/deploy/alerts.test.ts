/**
 * Tests the alert rules in `deploy/prometheus` and the dashboard panels against the members' metrics. The simulator
 * produces each alert's cause on virtual time, and `promtool` evaluates the rules on the scrapes.
 */

import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { afterAll, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { IS_NIGHTLY } from "../../support/budget.ts";
import { temporaryDir } from "../../support/directory.ts";
import { writeEtcdRules } from "../../support/etcd-mixin.ts";
import {
  accepts,
  type Cluster,
  hasPromtool,
  NAMES,
  PANELS,
  RULES,
  type Scenario,
  Scrapes,
  watched,
} from "../../support/scrapes.ts";

const alerts = [...readFileSync(RULES, "utf8").matchAll(/alert: (\w+)/g)].map(([, name]) => name!);
const panels = PANELS.flatMap(({ exprs }) => exprs);

const root = temporaryDir(afterAll);

const ETCD_RULES = join(root, "etcd.yml");
/** Only the nightly tests use them, because Go has to download them. */
const hasEtcdRules = IS_NIGHTLY && hasPromtool && writeEtcdRules(ETCD_RULES) !== undefined;

/** Alerts on process metrics, which the simulator does not have. */
const PROCESS = ["QuorateEventLoopLag", "QuorateFileDescriptorsLow"];

/** Two scenarios with several faults each, and the alerts that must fire. */
const FAULT_SCENARIOS: readonly (readonly [what: string, alerts: readonly string[], scenario: Scenario])[] = [
  [
    "a slow disk, a full store, a member that is cut off, leases that are gone and an old certificate",
    [
      ...["QuorateSlowWrites", "QuorateHighFsyncDurations", "QuorateDatabaseQuotaLowSpace"],
      ...["QuorateMemberBehind", "QuorateLeaseRenewalsFail", "QuorateCertificateExpiring", "QuorateIndexMemoryHigh"],
      ...["QuorateDiskFull", "QuorateClockSkew"],
    ],
    {
      process: { diskBytes: 1e11, diskFreeBytes: 5e8 },
      certificateDays: 13,
      world: { syncMs: [120, 200], memoryBytes: 100_000_000 },
      server: { quotaBackendBytes: 4_000_000 },
      cause: ({ world }) => {
        world.host("n2").drift.jumpWall(-3_000);
        for (const other of ["n1", "n2"]) {
          world.network.cut("n3", other);
          world.network.cut(other, "n3");
        }
      },
      load: (cluster, second) => {
        cluster.send({ kind: "leaseKeepAlive", id: leaseId(99n) });
        if (second >= 140 && second < 160) for (let i = 0; i < 1_500; i++) cluster.put(`many${i}`);
        // Long keys fill the disk quota and the memory quota alike.
        if (second >= 160 && second < 360) cluster.put(`large${second}`.padEnd(120_000, "k"));
      },
    },
  ],
  [
    "leaders that hang, then a member that dies, then another",
    ["QuorateLeaderChanges", "QuorateMemberDown", "QuorateNoLeader"],
    {
      load: (cluster, second) => {
        const { leader, world } = cluster;
        if (second < 360 && second % 60 === 0 && leader !== "") {
          world.host(leader).pause();
          world.clock.after(20_000, () => world.host(leader).resume());
        }
        if (second === 400) cluster.kill("n3");
        if (second === 600) cluster.kill("n2");
      },
    },
  ],
];

test.skipIf(!hasPromtool)(
  "no alert fires in an hour of normal load, and each panel has data",
  { tags: ["nightly"], timeout: 120_000 },
  async () => {
    // The load includes one leader change.
    const load = (cluster: Cluster, second: number): void => {
      for (let i = 0; i < 20; i++) cluster.put(`k${second % 100}/${i}`);
      if (second === 1_800) cluster.moveLeader();
    };
    const scrapes = await watched(
      { minutes: 60, load },
      new Scrapes(hasEtcdRules ? [RULES, ETCD_RULES] : [RULES], panels.join()),
    );
    scrapes.check([], "");
    expect([...scrapes.found]).toEqual([]);
    scrapes.haveValues(panels);
  },
);

test.skipIf(!hasPromtool).each(FAULT_SCENARIOS)("alerts and health checks report %s", async (_, firing, scenario) => {
  const scrapes = await watched(scenario);
  scrapes.check(firing, `,alertname=~"${firing.join("|")}"`);
  // Prometheus still reaches a partitioned member, but its peers do not.
  const found = firing.map((name) => name.replace(/^Quorate/, "").replace("MemberBehind", "MemberDown"));
  expect([...scrapes.found]).toEqual(expect.arrayContaining(found));
});

test.skipIf(!hasPromtool)(
  "QuorateClusterDown fires when no member responds, and when Prometheus has no targets left",
  () => {
    for (const pages of [NAMES.map((name) => [name, undefined] as const), []]) {
      const scrapes = new Scrapes();
      for (let i = 0; i < 10; i++) scrapes.add(new Map(NAMES.map((name) => [name, ""])));
      for (let i = 0; i < 10; i++) scrapes.add(new Map(pages));
      scrapes.check(["QuorateClusterDown"], ',severity="critical"');
    }
  },
);

test.skipIf(!hasPromtool)("QuorateBackupsFail fires at the third failure in a row", () => {
  for (const [failures, firing] of [
    [2, []],
    [3, ["QuorateBackupsFail"]],
  ] as const) {
    const scrapes = new Scrapes();
    for (let i = 0; i < 3; i++) scrapes.add(new Map([["n1", `quorate_backup_failures ${failures}\n`]]));
    scrapes.check(firing, ',alertname="QuorateBackupsFail"');
  }
});

test.skipIf(!hasPromtool)(
  "QuorateNoBackup fires a day after the last backup, or after the first day without one",
  { tags: ["nightly"] },
  () => {
    const page = (at: number): string => `quorate_last_backup_timestamp_seconds ${at}\n`;
    // Only this rule, because `promtool` would evaluate all the others too for each of 7,000 minutes.
    const rules = join(root, "backup.yml");
    const [head, ...all] = readFileSync(RULES, "utf8").split(/^(?= +- alert: )/m);
    writeFileSync(rules, head + all.filter((rule) => rule.includes("alert: QuorateNoBackup\n")).join(""));
    const after = (hours: number, pageAt: (minute: number) => string): Scrapes => {
      const scrapes = new Scrapes([rules]);
      for (let i = 0; i < hours * 60; i++) scrapes.add(new Map([["n1", pageAt(i)]]));
      return scrapes;
    };
    const none = ',alertname="QuorateNoBackup"';
    after(20, () => page(0)).check([], none);
    after(25, () => page(0)).check(["QuorateNoBackup"], none);
    // The member restarts an hour after its last backup.
    const restarted = (minute: number): string => page(minute > 660 ? 0 : 36_000);
    after(33, restarted).check([], none);
    after(35, restarted).check(["QuorateNoBackup"], none);
  },
);

test.skipIf(!hasPromtool)("QuorateStateHashMismatch fires when a member reports a state hash mismatch", () => {
  const scrapes = new Scrapes();
  for (let i = 0; i < 4; i++) scrapes.add(new Map([["n1", "quorate_state_hash_mismatch 1\n"]]));
  scrapes.check(["QuorateStateHashMismatch"], ',alertname="QuorateStateHashMismatch"');
});

test.skipIf(!hasPromtool)("QuorateApplyStalled fires while a large delete takes minutes to apply", async () => {
  let pauseMs = 0;
  const scrapes = await watched({
    minutes: 6,
    turns: { steps: 16, pauseMs: () => pauseMs },
    load: (cluster, second) => {
      if (second === 120) for (let i = 0; i < 200; i++) cluster.put(`many/${i}`);
      if (second !== 130) return;
      pauseMs = 30_000;
      cluster.send({ kind: "deleteRange", key: encodeUtf8("many/"), rangeEnd: encodeUtf8("many0") });
    },
  });
  scrapes.check(["QuorateApplyStalled"], ',alertname="QuorateApplyStalled"');
  expect([...scrapes.found]).toContain("ApplyStalled");
});

test.skipIf(!hasPromtool)("QuorateFileDescriptorsLow and QuorateEventLoopLag fire", () => {
  // A process that is low on file descriptors and blocks its event loop. Its metrics are replayed for ten minutes.
  const program = `
    import { openSync } from "node:fs";
    import { NodeMetrics } from ${JSON.stringify(resolve("src/embed/metrics.ts"))};
    import { renderMetrics } from ${JSON.stringify(resolve("src/server/metrics/registry.ts"))};
    for (let i = 0; i < 100; i++) openSync("/dev/null");
    const metrics = new NodeMetrics();
    // The system answers a moment later.
    while (metrics.process().openFds === 0) await new Promise((resolve) => setTimeout(resolve));
    for (let i = 0; i < 5; i++) {
      for (const until = performance.now() + 150; performance.now() < until; );
      await new Promise((resolve) => setTimeout(resolve));
    }
    // Of all other parts of a member, the page shows nothing.
    const known = { [Symbol.toPrimitive]: (hint) => (hint === "string" ? "" : 0), [Symbol.iterator]: () => [].values(), map: () => [], flatMap: () => [] };
    const nothing = new Proxy(() => nothing, { get: (_, name) => known[name] ?? nothing });
    const member = new Proxy({ process: metrics.process(), autopilot: { status() {} } }, { get: (of, name) => of[name] ?? nothing });
    process.stdout.write(await metrics.render(() => renderMetrics(member)), () => process.exit());`;
  const file = join(root, "open.ts");
  writeFileSync(file, program);
  const page = execFileSync("/bin/sh", ["-c", `ulimit -n 140; exec "$0" "$@"`, process.execPath, file], {
    encoding: "utf8",
  });
  const scrapes = new Scrapes();
  for (let i = 0; i < 20; i++) scrapes.add(new Map([["n1", page]]));
  scrapes.check(PROCESS, `,alertname=~"${PROCESS.join("|")}"`);
});

test.skipIf(!hasEtcdRules)(
  "etcd's fragmentation alert fires for a store that is mostly free space",
  { tags: ["nightly"] },
  () => {
    const scrapes = new Scrapes([ETCD_RULES]);
    const page = "etcd_mvcc_db_total_size_in_bytes 500000000\netcd_mvcc_db_total_size_in_use_in_bytes 200000000\n";
    for (let i = 0; i < 20; i++) scrapes.add(new Map([["n1", page]]));
    scrapes.check(["etcdDatabaseHighFragmentationRatio warning"], ',alertname=~".*Fragment.*"');
  },
);

test.skipIf(!hasPromtool)("an alert fires if the autopilot has found a second cluster", () => {
  const scrapes = new Scrapes();
  for (let i = 0; i < 20; i++) scrapes.add(new Map([["n1", "quorate_autopilot_other_cluster_members 1\n"]]));
  scrapes.check(["QuorateSecondCluster"], ',alertname="QuorateSecondCluster"');
});

test.skipIf(!hasPromtool).for([
  [0, "QuorateNoFailureTolerance"],
  [1, "QuorateNoZoneFailureTolerance"],
] as const)("one alert fires if the cluster tolerates the failure of %i voters, and of no zone", ([voters, alert]) => {
  const scrapes = new Scrapes();
  const values = { target_voters: 3, failure_tolerance: voters, zone_failure_tolerance: 0 };
  const page = Object.entries(values).map(([name, value]) => `quorate_autopilot_${name} ${value}\n`);
  for (let i = 0; i < 20; i++) scrapes.add(new Map([["n1", page.join("")]]));
  scrapes.check([alert], ',alertname=~".*Tolerance"');
});

test.skipIf(!hasPromtool)("promtool accepts the scrape settings", () => {
  const dir = join(root, "prometheus");
  cpSync("deploy/prometheus", dir, { recursive: true });
  mkdirSync(join(dir, "certs"));
  for (const file of ["ca.crt", "client.crt", "client.key"]) writeFileSync(join(dir, "certs", file), "");
  accepts("check", "config", join(dir, "prometheus.yml"));
});

test("every alert is triggered by a test here", () => {
  const firing = [
    ...FAULT_SCENARIOS.flatMap(([, names]) => names),
    ...PROCESS,
    "QuorateClusterDown",
    "QuorateNoBackup",
    "QuorateBackupsFail",
  ];
  firing.push("QuorateStateHashMismatch", "QuorateApplyStalled", "QuorateSecondCluster");
  firing.push("QuorateNoFailureTolerance", "QuorateNoZoneFailureTolerance");
  expect(firing.sort()).toEqual([...alerts].sort());
});
