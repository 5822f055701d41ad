/**
 * Watches with a tiny budget for unread events, and a tiny window on the port. Readers stall at random, while members
 * crash and the history is compacted. Each reader gets each event once and in order, or `COMPACTED`.
 */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { op } from "../../../src/client/txn.ts";
import type { Watch } from "../../../src/client/watch.ts";
import { budget } from "../../support/budget.ts";
import { budgetedClients, CHANNELS } from "../../support/budgeted-watches.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";

const WRITES = 60;
const LAST_KEY = "k/last";
/** Three such values make a revision that arrives in fragments. */
const LARGE = 270_000;

const seeds = Array.from({ length: budget(6, 100) }, (_, i) => testSeed() + i);

test.each(seeds)("no watch has a gap or a duplicate, and each reaches the end: seed %i", async (seed) => {
  const random = prng(seed);
  const pick = <T>(values: readonly T[]): T => values[Math.floor(random() * values.length)]!;
  const story = await new ScriptedCluster(seed).ready();
  const { world, cluster } = story;
  const maxBytes = pick([1, 5_000, 50_000, 1_000_000]);
  const { unreadEvents, clients } = await budgetedClients(story, maxBytes, pick([1, 2_000, 500_000]));
  const writer = await cluster.client("writer");
  const compacts = seed % 3 === 0;
  const call = { timeoutMs: 60_000 };
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => world.clock.after(ms, resolve));
  const startRevision = (await story.settle(writer.put("start", "", call))).revision + 1;

  const written: string[] = [];
  const write = async (): Promise<void> => {
    for (let i = 0; i <= WRITES; i++) {
      const isLarge = i < WRITES && random() < 0.04;
      const count = isLarge ? 3 : pick([1, 1, 2, 5]);
      const keys = i === WRITES ? [LAST_KEY] : Array.from({ length: count }, (_, k) => `k/${k}`);
      const value = new Uint8Array(isLarge ? LARGE : pick([0, 100, 5_000]));
      const { header } = await writer
        .txn(call)
        .then(...keys.map((key) => op.put(key, value)))
        .commit();
      written.push(...keys.map((key) => `${header.revision} ${key}`));
      if (compacts && i % 25 === 24) await writer.compact(header.revision - 5, call).catch(ignoreCompacted);
      await sleep(pick([0, 0, 10, 200]));
    }
  };
  const read = async (watch: Watch, pausesMs: readonly number[]): Promise<{ seen: string[]; isWhole: boolean }> => {
    const seen: string[] = [];
    try {
      for await (const { events } of watch) {
        seen.push(...events.map(({ kv }) => `${kv.modRevision} ${kv.keyText()}`));
        if (events.at(-1)?.kv.keyText() === LAST_KEY) return { seen, isWhole: true };
        if (random() < 0.05) watch.requestProgress();
        const ms = pick(pausesMs);
        if (ms > 0) await sleep(ms);
      }
    } catch (error) {
      ignoreCompacted(error);
    }
    return { seen, isWhole: false };
  };
  const injectFaults = async (): Promise<void> => {
    for (let i = 0; i < 3; i++) {
      await sleep(randomInt(random, 100, 1_500));
      // The embedded clients have no other member than n1.
      const name = pick(["app", "n2", "n3"]);
      if (name === "app") world.network.crash(name);
      else {
        cluster.kill(name, "process");
        cluster.start(name);
      }
    }
  };

  const readers = CHANNELS.flatMap((channel) =>
    [[0], [0, 1, 30], [0, 0, 300, 3_000]].map((pausesMs) =>
      read(clients[channel].watch("k/", { prefix: true, startRevision }), pausesMs),
    ),
  );
  let peak = 0;
  let isDone = false;
  const all = Promise.all([Promise.all(readers), write(), injectFaults()]).finally(() => {
    isDone = true;
  });
  all.catch(() => {}); // It is awaited below.
  const hasEnded = await world.until(() => {
    peak = Math.max(peak, unreadEvents.bytes);
    return isDone;
  }, 300_000);
  expect(hasEnded, "a deadlock").toBe(true);
  const [results] = await all;
  for (const { seen, isWhole } of results) {
    expect(seen).toEqual(isWhole || !compacts ? written : written.slice(0, seen.length));
  }
  // The fragments of one revision are outside the budget. The first may begin with earlier revisions.
  expect(peak).toBeLessThanOrEqual(maxBytes + 4 * LARGE);
  expect(unreadEvents.bytes).toBe(0);
  await story.settle(writer.close());
});

function ignoreCompacted(error: unknown): void {
  if (!StoreError.is(error, "COMPACTED")) throw error;
}
