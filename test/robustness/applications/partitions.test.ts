/** Property tests: the guarantees of locks, `stm` and watches hold under any schedule of partitions of a whole cluster. */
import { setTimeout as sleep } from "node:timers/promises";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { op, stm, withLock } from "../../../src/index.ts";
import { type Fault, faultSchedules, type Program, type Simulation, simulate } from "../../../src/testing/index.ts";
import { testSeed } from "../../support/seed.ts";

/** `QUORATE_RUNS` sets the number of schedules for each property. */
const RUNS = Number(process.env.QUORATE_RUNS || 2);
const APPS = ["app1", "app2", "app3"];

/** All machines count in two ways, and follow the count under the lock with a watch. */
function counters(sim: Simulation, member: boolean): void {
  const calls = { stm: { acknowledged: 0, unknown: 0 }, lock: { acknowledged: 0, unknown: 0 } };
  const progress = new Map<string, number>();
  const program: Program = async ({ client, name, signal }) => {
    const count = async (way: keyof typeof calls, write: () => Promise<boolean>): Promise<void> => {
      calls[way].unknown += 1;
      const isApplied = await write().catch((error) => (error.outcome === "rejected" ? false : undefined));
      if (isApplied !== undefined) calls[way].unknown -= 1;
      if (isApplied !== true) return;
      calls[way].acknowledged += 1;
      progress.set(name, Date.now());
    };
    const follow = async (): Promise<void> => {
      let last = 0;
      for await (const { events } of client.watch("lock", { startRevision: 1, requireLeader: false, signal }))
        for (const { kv } of events) expect(Number(kv.text())).toBe(++last);
    };
    const write = async (): Promise<void> => {
      for (; !signal.aborted; await sleep(2_000)) {
        await count("stm", () =>
          stm(client, async (tx) => tx.put("stm", `${Number((await tx.getText("stm")) ?? 0) + 1}`)).then(() => true),
        );
        await withLock(
          client,
          "locks/count",
          async ({ isOwner }) => {
            const next = op.put("lock", `${Number((await client.getText("lock")) ?? 0) + 1}`);
            await count("lock", async () => (await client.txn().if(isOwner()).then(next).commit()).succeeded);
          },
          { ttl: 3 },
        ).catch((error) => expect(error.name).toBe("StoreError"));
      }
    };
    await Promise.all([follow(), write()]);
  };
  sim.machines("app", APPS.length, program, { member });
  sim.finally(async (client) => {
    for (const [way, { acknowledged, unknown }] of Object.entries(calls)) {
      const stored = Number(await client.getText(way));
      expect(stored, way).toBeGreaterThanOrEqual(acknowledged);
      expect(stored, way).toBeLessThanOrEqual(acknowledged + unknown);
    }
    for (const name of APPS) expect(Date.now() - progress.get(name)!, `${name} has recovered`).toBeLessThan(10_000);
  });
}

test.each([
  ["with members of its own", false, [...APPS, "n1", "n2", "n3"]],
  ["with embedded members", true, APPS],
] as const)("no update is lost or repeated, and all recover, in a cluster %s", async (_, member, machines) => {
  const schedules: fc.Arbitrary<Fault[]> = faultSchedules(fc, {
    machines,
    kinds: ["partition"],
    maxAtMs: 8_000,
    maxDurationMs: 8_000,
  });
  await fc.assert(
    fc.property(schedules, fc.noShrink(fc.nat()), async (faults, seed) => {
      const [run] = await simulate((sim) => counters(sim, member), {
        faults,
        seeds: [seed],
        durationMs: 5_000,
        quiet: true,
        checks: { determinism: false },
      });
      expect(run!.faults).toHaveLength(faults.length);
    }),
    { seed: testSeed(), numRuns: RUNS, plugins: [fc.unbiased()] },
  );
});
