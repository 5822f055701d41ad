/**
 * The CPU time of `simulate` for one simulated minute of three programs that share a lock: `node bench/simulate.ts`.
 * Fails above one second. It also prints the traces, which must be the same on every release of Node.js.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { op, withLock } from "../src/index.ts";
import { type Simulation, simulate } from "../src/testing/index.ts";

const SEEDS = 10;
const LIMIT_S = 1;
let simulatedMs = 0;

function scenario(sim: Simulation): void {
  const startedAt = Date.now();
  sim.machines("web", 3, async ({ client, signal }) => {
    while (!signal.aborted) {
      await withLock(client, "lock", async ({ isOwner }) => {
        const count = Number((await client.getText("count")) ?? 0);
        await sleep(500 + 500 * Math.random());
        await client
          .txn()
          .if(isOwner())
          .then(op.put("count", `${count + 1}`))
          .commit();
      });
    }
  });
  sim.finally(() => {
    simulatedMs += Date.now() - startedAt;
  });
}

const before = process.cpuUsage();
const runs = await simulate(scenario, { seeds: SEEDS });
const { user, system } = process.cpuUsage(before);
const perMinute = (user + system) / 1e6 / (simulatedMs / 60_000);
console.log(`traces: ${runs.map(({ trace }) => trace.slice(0, 6)).join(" ")}`);
console.log(`Node.js ${process.version}: ${perMinute.toFixed(2)} s of CPU time for a simulated minute, with warm-up`);
if (perMinute > LIMIT_S) process.exitCode = 1;
