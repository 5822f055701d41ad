/**
 * etcd's published alert rules work with quorate's metrics: each alert fires for its cause.
 * `etcdMembersDown` misses a partition, as on etcd (findings/etcd-alert-members-down-ignores-failed-messages.sh).
 *
 * @module-tag nightly
 */
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { writeEtcdRules } from "../../support/etcd-mixin.ts";
import { type Cluster, hasPromtool, type Scenario, Scrapes, watched } from "../../support/scrapes.ts";

const root = temporaryDir(afterAll);
const RULES = join(root, "etcd.yml");
const alerts = hasPromtool ? writeEtcdRules(RULES) : undefined;
if (alerts === undefined) console.warn("etcd's alerts are not tested: they need promtool, Go and its registry");

const KEY = "YQ==";

/** etcd API calls that should complete within milliseconds. */
function asEtcd(cluster: Cluster): void {
  cluster.sendAsEtcd("kv/put", { key: KEY, value: KEY });
  cluster.sendAsEtcd("kv/range", { key: KEY });
}

const WORLDS: readonly (readonly [what: string, alerts: readonly string[], scenario: Scenario])[] = [
  [
    "a very slow disk, and a store that fills up",
    [
      ...["etcdHighFsyncDurations warning", "etcdHighFsyncDurations critical", "etcdHighCommitDurations warning"],
      ...["etcdGRPCRequestsSlow critical", "etcdDatabaseQuotaLowSpace critical", "etcdExcessiveDatabaseGrowth warning"],
      ...["etcdHighNumberOfFailedGRPCRequests warning", "etcdHighNumberOfFailedGRPCRequests critical"],
    ],
    {
      minutes: 20,
      world: { syncMs: [1_200, 1_500] },
      server: { quotaBackendBytes: 1_000_000 },
      load(cluster, second) {
        asEtcd(cluster);
        cluster.put(`large${second}`, 20_000);
      },
    },
  ],
  [
    "a slow network and leaders that hang, then a member that dies, then another",
    [
      ...["etcdMemberCommunicationSlow warning", "etcdHighNumberOfLeaderChanges warning", "etcdMembersDown warning"],
      ...["etcdInsufficientMembers critical", "etcdNoLeader critical", "etcdHighNumberOfFailedProposals warning"],
    ],
    {
      minutes: 45,
      cause({ world }) {
        for (const [from, to] of [
          ["n1", "n2"],
          ["n2", "n1"],
        ] as const)
          world.network.delay(from, to, 100);
      },
      load(cluster, second) {
        const { leader, world } = cluster;
        if (second < 780 && second % 90 === 0 && leader !== "") {
          world.host(leader).pause();
          world.clock.after(20_000, () => world.host(leader).resume());
        }
        if (second === 840) cluster.kill("n3");
        if (second === 900) cluster.kill("n2");
        if (second > 900) for (let i = 0; i < 40; i++) cluster.put(`lost${i}`);
      },
    },
  ],
];

/** quorate reclaims space by itself, so `test/e2e/deploy/alerts.test.ts` tests this alert with synthetic metrics. */
const FRAGMENTED = "etcdDatabaseHighFragmentationRatio warning";

test.skipIf(alerts === undefined)("each of etcd's alerts fires for its cause", { timeout: 180_000 }, async () => {
  expect([...WORLDS.flatMap(([, firing]) => firing), FRAGMENTED].sort()).toEqual([...alerts!].sort());
  for (const [, firing, scenario] of WORLDS) {
    const scrapes = await watched(scenario, new Scrapes([RULES]));
    scrapes.check(firing, `,alertname=~"${firing.join("|")}"`);
  }
});
