/**
 * The alert rules on the text of `node.metrics()`, for replicas with the autopilot on virtual time.
 *
 * @module-tag nightly
 */
import { expect, test } from "vitest";
import { checkHealth } from "../../../src/health/checks.ts";
import { putEphemeral } from "../../../src/index.ts";
import { metricsWithoutMember } from "../../../src/replica/local-replica.ts";
import { FIVE, followersOf, listed, type Rig, started, THREE } from "../../support/replica-scenario.ts";
import { hasPromtool, PANELS, RULES, Scrapes } from "../../support/scrapes.ts";

const HOSTS = [...FIVE, "f"];

/**
 * Scrapes the running replicas each minute, and runs the health checks. A pod that is gone is no target any more. `act` is
 * called after each scrape.
 */
async function scrape(
  { world, replicas }: Rig,
  minutes: number,
  act: (minute: number) => Promise<void> = async () => {},
  scrapes: Scrapes = new Scrapes(),
): Promise<Scrapes> {
  for (let minute = 0; minute < minutes; minute++) {
    const nextAt = world.clock.now() + 60_000;
    const pages = new Map<string, string>();
    for (const [host, { autopilot }] of replicas.running) {
      pages.set(host, (await autopilot.memberMetrics()) ?? metricsWithoutMember(autopilot.state.leader !== undefined));
    }
    scrapes.add(pages);
    if (replicas.leader !== undefined) {
      const { members } = await world.settle(replicas.get(replicas.leader).client.stats());
      for (const { id } of checkHealth(members)) scrapes.found.add(id);
    }
    await act(minute);
    await world.runFor(nextAt - world.clock.now());
  }
  return scrapes;
}

async function withAllRoles(): Promise<Rig & { readonly withRole: (role: string) => string[] }> {
  const rig = await started(1, HOSTS);
  const withRole = (role: string): string[] => HOSTS.filter((host) => rig.stateOf(host).role === role);
  await rig.world.runFor(30_000);
  expect(["voter", "standby", "spare"].map((role) => withRole(role).length)).toEqual([3, 2, 1]);
  return { ...rig, withRole };
}

test.skipIf(!hasPromtool)(
  "no alert fires for voters, standbys and spares, and the dashboard counts no spare",
  async () => {
    const panel = PANELS.find(({ title }) => title === "Members up")!.exprs;
    const scrapes = await scrape(await withAllRoles(), 7, undefined, new Scrapes([RULES], panel.join()));
    scrapes.check([], "");
    scrapes.haveValues(panel.map((expr) => `(${expr}) == 5`));
  },
);

/** The next replica of a deploy. The worst order stops the leader each time. */
function nextOf({ replicas }: Rig, old: Set<string>): string {
  const host = old.has(replicas.leader!) ? replicas.leader! : [...old][0]!;
  old.delete(host);
  return host;
}

const DEPLOYS = {
  "replaces the replicas": {
    hosts: FIVE,
    options: undefined,
    async update(rig: Rig, host: string): Promise<void> {
      await rig.start([`new-${host}`]);
      await rig.ready(15_000);
      await rig.close(host);
    },
  },
  "restarts the replicas of a list": {
    hosts: THREE,
    options: listed(THREE),
    async update(rig: Rig, host: string): Promise<void> {
      await rig.close(host);
      await rig.start([host]);
      await rig.ready(15_000);
    },
  },
};

test.skipIf(!hasPromtool).for(Object.entries(DEPLOYS))(
  "no alert and no health check fires for a rolling deploy that %s",
  async ([, { hosts, options, update }]) => {
    const rig = await started(1, hosts, options);
    const old = new Set(hosts);
    // Lease renewals go on meanwhile.
    for (const host of hosts) await rig.world.settle(putEphemeral(rig.replicas.get(host).client, host, ""));
    const act = async (): Promise<void> => {
      if (old.size === 0) return;
      await update(rig, nextOf(rig, old));
      await rig.put(rig.replicas.leader!, "2");
    };
    const wouldFire = "increase(etcd_server_leader_changes_seen_total[1h]) >= 2";
    // The longest `for` of an alert is five minutes.
    const scrapes = await scrape(rig, hosts.length + 6, act, new Scrapes([RULES], wouldFire));
    scrapes.check([], "");
    expect([...scrapes.found]).toEqual([]);
    scrapes.haveValues([wouldFire]);
  },
);

const OUTAGES = {
  "the leader crashes": ({ replicas }: Rig) => [replicas.leader!],
  "both followers crash": followersOf,
};

test.skipIf(!hasPromtool).for(Object.entries(OUTAGES))(
  "QuorateLeaderChanges and its health check fire if %s twice, but not once",
  async ([, victimsOf]) => {
    const rig = await started(1, THREE, listed(THREE));
    await rig.world.runFor(15_000);
    const memberOf = (host: string) => rig.replicas.get(host).autopilot.member!;
    const first = rig.replicas.leader!;
    // Too short for the alerts on a missing leader or member.
    const outage = async (minute: number): Promise<void> => {
      if (minute !== 1) return;
      const victims = victimsOf(rig);
      for (const host of victims) rig.replicas.kill(host);
      await rig.world.runFor(5_000);
      await rig.start(victims);
      await rig.ready(15_000);
      // A restart resets the counter. So the same members must crash again, whichever has won the election.
      if (rig.replicas.leader === first) return;
      const move = { kind: "moveLeader", target: memberOf(first).id } as const;
      await rig.world.settle(memberOf(rig.replicas.leader!).handle(move, { timeoutMs: 5_000 }));
    };
    const scrapes = await scrape(rig, 3, outage);
    scrapes.check([], "");
    expect([...scrapes.found]).toEqual([]);
    await scrape(rig, 4, outage, scrapes);
    scrapes.check(["QuorateLeaderChanges"], "");
    expect([...scrapes.found]).toEqual(["LeaderChanges"]);
  },
);

test.skipIf(!hasPromtool).for([
  ["a voter, the standbys and a spare are", (voters: string[]) => voters.slice(1)],
  ["only a spare is", (voters: string[], standbys: string[]) => [...voters, ...standbys]],
] as const)("QuorateNoLeader fires if %s left", async ([, lost]) => {
  const rig = await withAllRoles();
  for (const host of lost(rig.withRole("voter"), rig.withRole("standby"))) rig.replicas.kill(host);
  (await scrape(rig, 3)).check(["QuorateNoLeader"], ',severity="critical"');
});
