/** The alert rules on the text of `node.metrics()`, for replicas with the autopilot on virtual time. */
import { expect, test } from "vitest";
import { metricsWithoutMember } from "../../../src/lifecycle/local-replica.ts";
import { FIVE, type Rig, started } from "../../support/replica-scenario.ts";
import { hasPromtool, Scrapes } from "../../support/scrapes.ts";

const HOSTS = [...FIVE, "f"];

/** Scrapes the running replicas each minute. A pod that is gone is no target any more. */
async function scrape({ world, replicas }: Rig, minutes: number): Promise<Scrapes> {
  const scrapes = new Scrapes();
  for (let i = 0; i < minutes; i++) {
    const pages = new Map<string, string>();
    for (const [host, { autopilot }] of replicas.running) {
      pages.set(host, (await autopilot.memberMetrics()) ?? metricsWithoutMember(autopilot.state.leader !== undefined));
    }
    scrapes.add(pages);
    await world.runFor(60_000);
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

test.skipIf(!hasPromtool)("no alert fires for voters, standbys and spares", async () => {
  (await scrape(await withAllRoles(), 7)).check([], "");
});

test.skipIf(!hasPromtool).for([
  ["a voter, the standbys and a spare are", (voters: string[]) => voters.slice(1)],
  ["only a spare is", (voters: string[], standbys: string[]) => [...voters, ...standbys]],
] as const)("QuorateNoLeader fires if %s left", async ([, lost]) => {
  const rig = await withAllRoles();
  for (const host of lost(rig.withRole("voter"), rig.withRole("standby"))) rig.replicas.kill(host);
  (await scrape(rig, 3)).check(["QuorateNoLeader"], ',severity="critical"');
});
