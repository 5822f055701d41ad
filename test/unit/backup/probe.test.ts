/** Before its first claim, a process tests the create-if-absent of its target. */
import { expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { clusterId } from "../../../src/base/ids.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";

const MARKER = { id: clusterId(1n), peerId: clusterId(2n), clusterToken: "", generation: 1, revision: 1, time: 0 };

function setUp(change: (target: BackupTarget) => Partial<BackupTarget> = () => ({})) {
  const world = new SimulatedWorld({ seed: 1 });
  const host = world.host("a").boot();
  const store = world.backupTarget;
  const target = store.through(host.clock);
  /** As a new process does. */
  const claim = () => world.settle(new Catalog(host, { ...target, ...change(target) }).claim(MARKER));
  return { world, store, claim, names: () => [...store.objects.keys()] };
}

test("a claim takes six round trips with its probe, and leaves only the marker", async () => {
  const { world, store, claim, names } = setUp();
  const begun = world.clock.now();
  expect(await claim()).toEqual(MARKER);
  // The simulated target takes one more for the content of each of the two reads.
  expect(world.clock.now() - begun).toBeLessThanOrEqual((6 + 2) * 2 * store.latencyMs);
  expect(names()).toEqual(["generations/1"]);
});

test.each([
  ["careless", "BAD_CONFIG", "ignores create-if-absent"],
  ["racy", "BAD_CONFIG", "is not atomic"],
  ["down", "UNAVAILABLE", "connection refused"],
  ["lossy", "UNAVAILABLE", "connection reset"],
  ["full", "UNAVAILABLE", "no space left"],
  ["hanging", "UNAVAILABLE", "no response"],
] as const)("a %s target gives %s, and keeps nothing", async (fault, code, message) => {
  const { store, claim, names } = setUp();
  store.fault = fault;
  await expect(claim()).rejects.toMatchObject({ code, message: expect.stringContaining(message) });
  expect(names()).toEqual([]);
});

test.each([1, 2])("a target that rejects %i of the overlapping calls is used", async (conflicts) => {
  let calls = 0;
  const { claim } = setUp((target) => ({
    create: (...args) => (calls++ < conflicts ? Promise.reject(new Error("conflict")) : target.create(...args)),
  }));
  expect(await claim()).toEqual(MARKER);
});

test("the probe of a killed process is removed, but not while it may be in use", async () => {
  const { world, store, claim, names } = setUp();
  const left = `probes/${world.clock.wallNow()}-00`;
  store.objects.set(left, []);
  await claim();
  expect(names()).toContain(left);
  await world.runFor(3_601_000);
  await claim();
  expect(names()).toEqual(["generations/1"]);
});

test("a target is not called unsafe because another replica has deleted the probe", async () => {
  let calls = 0;
  const { store, claim, names } = setUp((target) => ({
    create: (...args) => {
      if (++calls === 3) store.objects.clear();
      return target.create(...args);
    },
  }));
  expect(await claim()).toEqual(MARKER);
  expect(names()).toEqual(["generations/1"]);
});
