/** Holders of leases call a leader that is paused again and again. */
import { expect, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { simulate } from "./simulate.ts";

const SEEDS = [...new Set([94, 58, 123, ...Array.from({ length: budget(0, 150) }, (_, i) => i + 1)])];

test.each(SEEDS)("leases keep their guarantees while the leader is paused (seed %i)", async (seed) => {
  const load = { nodes: 3, seconds: 60, workload: "leases", clients: 10, fragments: false } as const;
  const { verdicts } = await simulate({ ...load, seed, faults: ["leader pause"], meanPauseMs: 1_000 });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
});
