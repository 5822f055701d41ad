/** What the autopilot makes of the results of discovery. */
import { expect, test } from "vitest";
import { sleep } from "../../../src/platform/clock.ts";
import { discoveryOf, type Polled, peerUrlOf } from "../../../src/replica/polled.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { given, WAITING } from "./examples.ts";

async function called<A, T>(make: (world: Parameters<typeof discoveryOf>[0]) => Polled<A, T>, argument: A) {
  const world = new SimulatedWorld({ seed: 1 });
  const polled = make({ ...world.host("a").boot(), onChange() {} });
  polled.refresh(argument, 0);
  await world.runFor(1);
  return polled;
}

test.for([
  ["web", "wss://web:7401"],
  ["web:1", "wss://web:1"],
  ["ws://web:1", "ws://web:1"],
  ["fd00::7", "wss://[fd00::7]:7401"],
  ["[fd00::7]", "wss://[fd00::7]:7401"],
  ["[fd00::7]:1", "wss://[fd00::7]:1"],
] as const)("the address %s means %s", ([address, url]) => {
  expect(peerUrlOf(address, "wss://self:7401")).toBe(url);
});

test("a replica dials 32 of the addresses that discovery returns, and all of them for `recover`", async () => {
  const found = Array.from({ length: 33 }, (_, i) => `web-${i}`);
  const { value } = await called((world) => discoveryOf(world, async () => found, "ws://self:1"), undefined);
  const discovery = { hasEnded: true, value, failure: undefined };
  const dialled = (isRecovering: boolean): number => given({ ...WAITING, discovery, isRecovering })[1].urls.size;
  expect([dialled(false), dialled(true)]).toEqual([32, 33]);
});

test("a result that comes after the timeout counts, unless a later call has returned", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const process = world.host("a").boot();
  const delays = [15_000, 30_000, 1];
  const find = async (ms = delays.shift()!): Promise<string[]> => sleep(process.clock, ms).then(() => [`after-${ms}`]);
  const discovery = discoveryOf({ ...process, onChange() {} }, () => find(), "ws://self:1");
  for (const expected of ["after-15000", "after-15000", "after-1"]) {
    discovery.refresh(undefined, 0);
    await world.runFor(16_000);
    expect(discovery.value).toEqual([`ws://${expected}:1`]);
  }
  expect(discovery.failure).toBeUndefined();
});
