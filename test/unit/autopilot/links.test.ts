/** The links between replicas. */
import { expect, test } from "vitest";
import { Links } from "../../../src/autopilot/links.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";

test("a replica accepts 2,048 links, and rejects one more", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const [voter, spare] = ["voter", "spare"].map(
    (instance) => new Links({ ...world.host(instance).boot(), instance, onChange() {}, onBootstrap: async () => {} }),
  );
  await world.settle(voter!.listen("ws://voter:1", []));
  // Each spelling of the address is a link of its own.
  const urls = new Set(Array.from({ length: 2_048 }, (_, i) => `ws://voter:1/${i}`));
  spare!.setTargets(urls);
  await world.runFor(50);
  expect(spare!.rejection).toBeUndefined();
  spare!.setTargets(urls.add("ws://voter:1"));
  await world.runFor(50);
  expect(spare!.rejection).toContain("too many replicas");
});
