import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { memberId } from "../../../src/base/ids.ts";
import { PeerVersions } from "../../../src/replica/peer-versions.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";
import { outcome } from "../../support/failure.ts";

const [self, b, c] = [memberId(1n), memberId(2n), memberId(3n)];

function opened(linearizable: () => Promise<void> = async () => {}) {
  const world = new SimulatedWorld({ seed: 1 });
  const replica = { machine: { members: () => [self, b, c].map((id) => ({ id })) }, linearizable };
  const versions = new PeerVersions({ self, clock: world.clock, electionTimeoutMs: 1_000, replica });
  versions.record(b, 3);
  return { world, versions };
}

test("a newer format is not used while a member reports an older version", () => {
  const { versions } = opened();
  expect(versions.allSupport(3)).toBeUndefined();
  versions.record(c, 2);
  expect(versions.allSupport(3)).toBe(false);
  versions.record(c, 4);
  expect(versions.allSupport(3)).toBe(true);
});

test("an older member that connects soon after the start is waited for", async () => {
  const { world, versions } = opened();
  world.clock.after(900, () => versions.record(c, 2));
  await world.settle(versions.settle(3, 5_000));
  expect(versions.allSupport(3)).toBe(false);
});

test("a member that is down does not disable a newer format", async () => {
  const { world, versions } = opened();
  expect(await world.settle(outcome(versions.settle(3, 500)))).toBe("TIMEOUT");
  await world.settle(versions.settle(3, 5_000));
  expect(versions.allSupport(3)).toBe(true);
});

test("without a leader, the versions of the others stay unknown", async () => {
  const { world, versions } = opened(() => Promise.reject(new StoreError("TIMEOUT")));
  await world.runFor(10_000);
  expect(await world.settle(outcome(versions.settle(3, 15_000)))).toBe("TIMEOUT");
  expect(versions.allSupport(3)).toBeUndefined();
});
