/** When the state is flushed, and how far the Raft log is compacted afterwards. */
import { expect, test } from "vitest";
import { FLUSH_BYTES, FLUSH_MS, OTHER, RaftHostFixture, TRAILING } from "./raft-host-fixture.ts";

async function leader(): Promise<RaftHostFixture> {
  const member = await RaftHostFixture.open(1);
  await member.lead();
  member.flusher.start();
  return member;
}

test("flushes the state once after the interval", async () => {
  const member = await leader();
  const { index } = await member.done("a");
  expect(member.dir.state.appliedIndex).toBeLessThan(index);
  await member.world.runFor(2 * FLUSH_MS);
  expect(member.dir.state.appliedIndex).toBe(index);
  const { flushes } = member;
  await member.world.runFor(10 * FLUSH_MS);
  expect(member.flushes).toBe(flushes);
});

test("flushes before the interval if there are many changes", async () => {
  const member = await leader();
  await member.world.runFor(2 * FLUSH_MS);
  const { flushes } = member;
  const from = member.world.clock.now();
  await member.done("a", FLUSH_BYTES);
  await member.world.until(() => member.flushes > flushes, 10 * FLUSH_MS);
  expect(member.world.clock.now() - from).toBeLessThan(FLUSH_MS / 2);
});

test("a slow flush pauses the applier, and resumes it afterwards", async () => {
  const member = await leader();
  await member.done("a");
  await member.flusher.pause();
  const puts = Array.from({ length: 20 }, (_, i) => member.put(`k${i}`, FLUSH_BYTES));
  await member.world.runFor(1_000);
  expect(member.flusher.isOverfull).toBe(true);
  // Memory holds four flushes' worth, plus the entry that reached this limit.
  expect(member.dir.state.unflushedBytes).toBeLessThan(6 * FLUSH_BYTES);
  expect(member.applier.backlog).toBeGreaterThan(5);
  member.flusher.resume(member.dir.state);
  await member.world.settle(Promise.all(puts.map((each) => each.applied)));
  expect(member.applier.backlog).toBe(0);
});

test("entries after a very large one do not wait until it is on disk", async () => {
  const member = await leader();
  const { state } = member.dir;
  member.put("a", 20 * FLUSH_BYTES);
  const isFlushing = (): boolean => state.unflushedBytes > 20 * FLUSH_BYTES && state.bufferedBytes < FLUSH_BYTES;
  expect(await member.world.until(isFlushing, 10 * FLUSH_MS)).toBe(true);
  expect(member.flusher.isOverfull).toBe(false);
});

test("compacts all flushed entries, except for the trailing window", async () => {
  const member = await leader();
  for (let i = 0; i < 30; i++) await member.done(`k${i}`);
  await member.world.runFor(3 * FLUSH_MS);
  const { base, lastIndex } = member.raft.status();
  expect(base.index).toBe(lastIndex - TRAILING);
});

test("the trailing window counts writes, however many of them share an entry", async () => {
  const member = await leader();
  for (let i = 0; i < 2 * TRAILING; i++) await member.done(`k${i}`);
  const puts = Array.from({ length: 2 * TRAILING }, (_, i) => member.put(`g${i}`));
  const places = await member.world.settle(Promise.all(puts.map((each) => each.applied)));
  const shared = new Set(places.map(({ index }) => index));
  expect(shared.size).toBeLessThan(TRAILING);
  await member.world.runFor(3 * FLUSH_MS);
  const { base, lastIndex } = member.raft.status();
  expect(base.index).toBeGreaterThanOrEqual(lastIndex - shared.size);
});

test("retains the log for an unreachable member, but not forever", async () => {
  const member = await leader();
  await member.done("a");
  await member.world.runFor(2 * FLUSH_MS);
  member.flusher.peerDown(OTHER);
  const { base } = member.raft.status();
  for (let i = 0; i < 8; i++) await member.done(`k${i}`);
  await member.world.runFor(30_000);
  expect(member.raft.status().base).toEqual(base);
  await member.world.runFor(40_000);
  expect(member.raft.status().base.index).toBeGreaterThan(base.index);
});

test("a failed flush stops the member, and compacts nothing", async () => {
  const member = await leader();
  for (let i = 0; i < 20; i++) await member.done(`k${i}`);
  const { base } = member.raft.status();
  member.disk.failNextWrite("DISK_FAILED", `state-${member.dir.state.stateNumber}`);
  await member.done("last", FLUSH_BYTES);
  await member.world.until(() => member.failures.length > 0, 10 * FLUSH_MS);
  expect(member.failures).toEqual([expect.objectContaining({ code: "DISK_FAILED" })]);
  expect(member.raft.status().base).toEqual(base);
});
