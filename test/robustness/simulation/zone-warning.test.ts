/** The leader warns if one zone keeps a quorum of the voters. */
import { expect, test } from "vitest";
import { setUp } from "../../support/replica-scenario.ts";

async function inZones(zones: readonly (string | undefined)[]) {
  const rig = setUp(1);
  const startIn = (host: string, zone: string | undefined) =>
    rig.start([host], { autopilot: { ...rig.replicas.platform, zone } });
  for (const [i, zone] of zones.entries()) await startIn(`host${i}`, zone);
  const warningsAfter = async (ms: number): Promise<readonly string[]> => {
    await rig.world.runFor(ms);
    return rig.warnings.filter((line) => line.includes("zone"));
  };
  return { ...rig, startIn, warningsAfter };
}

test("an idle leader warns once after five minutes, and again only if the votes were spread in between", async () => {
  const rig = await inZones(["east", "east", "west"]);
  expect(await rig.warningsAfter(295_000)).toEqual([]);
  expect(await rig.warningsAfter(20_000)).toEqual([
    expect.stringMatching(/east has the voters host\d, host\d.*three zones/),
  ]);
  expect(await rig.warningsAfter(310_000)).toHaveLength(1);
  await rig.startIn("new", "north");
  await rig.until(() => rig.replicas.voters.includes("new"), 20_000);
  await rig.close("new");
  expect(await rig.warningsAfter(295_000)).toHaveLength(1);
  expect(await rig.warningsAfter(20_000)).toHaveLength(2);
});

test.for([
  [undefined, undefined, undefined],
  ["east", "east", "east"],
  ["east", "west", "north"],
])("a cluster stays quiet with the zones %s, %s and %s", async (zones) => {
  expect(await (await inZones(zones)).warningsAfter(320_000)).toEqual([]);
});
