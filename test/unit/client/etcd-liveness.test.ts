import { expect, test } from "vitest";
import { Liveness } from "../../../src/client/etcd/liveness.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";

/** A silent member. `answers` says whether it responds to pings. */
function watched(awaits: "responses" | "events" | "nothing", answers: boolean) {
  const world = new SimulatedWorld({ seed: 1 });
  const { clock } = world;
  const pings: number[] = [];
  let lostAt: number | undefined;
  const liveness = new Liveness({
    clock,
    ping: () => {
      pings.push(clock.now());
      return answers ? Promise.resolve() : new Promise(() => {});
    },
    awaits: () => awaits,
    lost: () => {
      lostAt ??= clock.now();
      liveness.stop();
    },
  });
  const begun = clock.now();
  liveness.noteCallStarted();
  return { world, liveness, pings, lostAfter: () => (lostAt === undefined ? undefined : lostAt - begun) };
}

test("a silent member with a pending response is considered lost within five seconds", async () => {
  const { world, lostAfter } = watched("responses", false);
  await world.runFor(20_000);
  expect(lostAfter()).toBeGreaterThan(3_000);
  expect(lostAfter()).toBeLessThan(5_000);
});

test("a member that responds to pings is kept, and never pinged more often than etcd allows", async () => {
  const { world, liveness, pings, lostAfter } = watched("responses", true);
  await world.runFor(60_000);
  liveness.stop();
  expect(lostAfter()).toBeUndefined();
  expect(pings.length).toBeGreaterThan(5);
  for (let i = 1; i < pings.length; i++) expect(pings[i]! - pings[i - 1]!).toBeGreaterThan(5_000);
});

test("pings after ten seconds of silence if only watches are open, and never if nothing is open", async () => {
  const news = watched("events", false);
  await news.world.runFor(20_000);
  expect(news.lostAfter()).toBeGreaterThan(10_000);
  expect(news.lostAfter()).toBeLessThan(14_500);
  const nothing = watched("nothing", false);
  await nothing.world.runFor(60_000);
  expect([nothing.pings, nothing.lostAfter()]).toEqual([[], undefined]);
});

test("successive leader changes cause no more pings than etcd allows", async () => {
  const { world, liveness, pings, lostAfter } = watched("responses", true);
  for (let i = 0; i < 20; i++) {
    liveness.suspect();
    await world.runFor(700);
  }
  liveness.stop();
  expect(lostAfter()).toBeUndefined();
  expect(pings.length).toBeGreaterThan(1);
  for (let i = 1; i < pings.length; i++) expect(pings[i]! - pings[i - 1]!).toBeGreaterThan(5_000);
});

test("after a long silence a request waits for a ping response, or until the member is considered lost", async () => {
  for (const answers of [true, false]) {
    const { world, liveness, pings, lostAfter } = watched("nothing", answers);
    expect(liveness.probeIfIdle()).toBeUndefined();
    await world.runFor(60_000);
    const proof = liveness.probeIfIdle();
    expect(liveness.probeIfIdle()).toBe(proof);
    const begun = world.clock.now();
    await world.settle(proof!);
    expect(pings).toEqual([begun]);
    expect(world.clock.now() - begun).toBeLessThan(answers ? 10 : 1_000);
    expect(lostAfter() === undefined).toBe(answers);
    expect(liveness.probeIfIdle()).toBeUndefined();
    liveness.stop();
  }
});

test("a request waiting for a ping response is released when the connection closes", async () => {
  const { world, liveness } = watched("nothing", false);
  await world.runFor(60_000);
  let isOver = false;
  void liveness.probeIfIdle()!.then(() => {
    isOver = true;
  });
  liveness.stop();
  await world.runFor(60_000);
  expect(isOver).toBe(true);
});
