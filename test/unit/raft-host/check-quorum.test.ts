/** CheckQuorum clears `recentActive` of all followers. Until their next responses, they must not count as down. */
import { expect, test } from "vitest";
import { bestTransferee } from "../../../src/raft-host/driver.ts";
import { FLUSH_MS, OTHER, RaftHostFixture, THIRD, TRAILING } from "./raft-host-fixture.ts";

/** A leader right after the check. `OTHER` has its whole log, and `THIRD` lags. */
async function afterCheck(): Promise<RaftHostFixture> {
  const host = await RaftHostFixture.open(3);
  const { world, raft } = host;
  await host.leadOthers();
  await world.runFor(10);
  for (const follower of [OTHER, THIRD]) host.acknowledge(follower);
  for (let i = 0; i < 4 * TRAILING; i++) {
    host.put("key");
    await world.runFor(10);
    host.acknowledge();
  }
  const isCleared = () => raft.status().progress.some(({ id, recentActive }) => id === OTHER && !recentActive);
  expect(await world.until(isCleared, 1_000)).toBe(true);
  return host;
}

test("a leader finds a transferee, unless all followers are unreachable", async () => {
  const { raft } = await afterCheck();
  expect(bestTransferee(raft.status())).toBe(OTHER);
  for (const follower of [OTHER, THIRD]) raft.unreachable(follower);
  expect(bestTransferee(raft.status())).toBeUndefined();
});

test("a follower that has responded since is the better transferee", async () => {
  const host = await afterCheck();
  host.acknowledge(THIRD);
  expect(bestTransferee(host.raft.status())).toBe(THIRD);
});

test("a leader retains the log for a follower that lags, unless that is unreachable", async () => {
  const { world, raft, flusher } = await afterCheck();
  const { match } = raft.status().progress.find(({ id }) => id === THIRD)!;
  await world.settle(flusher.flush());
  expect(raft.status().base.index).toBe(match);
  raft.unreachable(THIRD);
  flusher.start();
  await world.runFor(2 * FLUSH_MS);
  expect(raft.status().base.index).toBeGreaterThan(match);
});
