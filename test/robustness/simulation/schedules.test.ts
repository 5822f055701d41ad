/** `schedule` in `simulate()`, under all its faults. */
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { beforeAll, expect, test } from "vitest";
import { parseCron } from "../../../src/concurrency/queue/schedule/cron.ts";
import { Node, op, Queue, runInBackground, schedule, withLeadership } from "../../../src/index.ts";
import { simulate } from "../../../src/testing/index.ts";
import { budget } from "../../support/budget.ts";
import { withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();
// From the sources, the library loads in real time, which a simulation does not wait for.
beforeAll(async () => void (await parseCron("* * * * *", "UTC", 0)));

const work = (queue: Queue, signal?: AbortSignal) =>
  queue.work(({ data, commit }) => commit([op.put(`runs/${data}`, "")]), { concurrency: 2, signal });

test("no tick is added twice, and with everyTick none is missing", async () => {
  await simulate(
    (sim) => {
      sim.machines("web", 3, ({ client, signal }) => {
        const queue = new Queue(client, "q");
        const scheduled = ["each", "latest"].map((name) =>
          schedule(queue, name, "*/2 * * * * *", (tick) => `${name}/${+tick}`, { everyTick: name === "each", signal }),
        );
        return Promise.all([...scheduled, work(queue, signal)]);
      });
      sim.finally(async (client) => {
        const ticksOf = async (name: string) => {
          const { kvs } = await client.namespace(`runs/${name}/`).get("", { prefix: true });
          assert.deepEqual(new Set(kvs.map(({ version }) => version)), new Set([1]));
          return kvs.map((kv) => Number(kv.keyText()));
        };
        const [each, latest] = [await ticksOf("each"), await ticksOf("latest")];
        assert.ok(each.length >= 10 && each.every((tick, i) => tick === each[0]! + 2_000 * i), `${each}`);
        assert.ok(latest.at(-1)! >= each.at(-1)! - 4_000);
      });
    },
    { seeds: budget(3, 60), durationMs: 30_000, quiet: true },
  );
});

test("a service without glue runs unchanged, and reaches its nightly tick", async () => {
  const [before, cleanUps] = [process.listenerCount("SIGTERM"), [] as string[]];
  await simulate(
    (sim) => {
      sim.machines("web", 3, async ({ name }) => {
        const node = await Node.open({ dir: "data", autopilot: true, env: { QUORATE_ZONE: name } });
        const [client, server] = [node.client(), createServer((_, response) => response.end()).listen(80)];
        const queue = new Queue(client, "q");
        void schedule(queue, "nightly", "0 3 * * *", (tick) => tick.toISOString());
        void work(queue);
        const lead = ({ signal }: { signal: AbortSignal }) =>
          new Promise((end) => signal.addEventListener("abort", end));
        void runInBackground(client, (signal) => withLeadership(client, "locks/report", lead, { signal }));
        node.exitOnSignals({ drain: server, cleanUp: () => cleanUps.push(name) });
      });
      sim.finally(async (client) =>
        sim.sometimes("the job runs", (await client.get("runs/", { prefix: true })).count > 0),
      );
    },
    { seeds: 1, durationMs: 20_000, kinds: ["pause"], quiet: true },
  );
  expect([cleanUps.includes("web1"), process.listenerCount("SIGTERM")]).toEqual([true, before]);
});
