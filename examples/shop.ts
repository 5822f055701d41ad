/**
 * A shop with web servers and workers: `node examples/shop.ts web web1 8080` and `node examples/shop.ts worker worker1`.
 * Without arguments it runs its own test, a deterministic simulation with pauses, partitions and crashes.
 */
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type Client,
  ConfigWatcher,
  connect,
  type LockHandle,
  op,
  putEphemeral,
  Queue,
  rateLimit,
  runInBackground,
  withLeadership,
} from "quorate";
import { type Simulation, simulate } from "quorate/testing";
import * as v from "valibot";

const Limits = v.object({ ordersPerMinute: v.number() });
const Report = v.object({ by: v.string(), orders: v.number() });
const ordersOf = (client: Client) => new Queue(client, "queues/orders", v.object({ customer: v.string() }));

/** Accepts orders within a rate limit, and enqueues them. */
async function openWebServer(client: Client, name: string) {
  const limits = await ConfigWatcher.open(client, "config/limits", Limits);
  const flags = await ConfigWatcher.open(client, "flags/", v.boolean(), { prefix: true });
  await putEphemeral(client, `servers/${name}`, "ready");
  const orders = ordersOf(client);

  /** Returns the HTTP status code. */
  return async (customer: string): Promise<number> => {
    if (flags.current.get("closed")) return 503;
    const limit = limits.current?.ordersPerMinute ?? 1;
    if (!(await rateLimit(client, `rates/${customer}`, { limit, windowMs: 60_000 })).allowed) return 429;
    await orders.add({ customer });
    return 202;
  };
}

/** All workers process orders. The elected one also writes a report each second. If it dies, another one takes over. */
async function runWorker(client: Client, name: string): Promise<void> {
  const report = async ({ isOwner, signal }: LockHandle) => {
    for (; !signal.aborted; await sleep(1_000)) {
      const { count } = await client.get("done/", { prefix: true, countOnly: true });
      const write = op.put("report", JSON.stringify({ by: name, orders: count }));
      await client.txn().if(isOwner()).then(write).commit();
    }
  };
  await Promise.all([
    ordersOf(client).work(({ id, data, commit }) => commit([op.put(`done/${id}`, data.customer)])),
    runInBackground(client, (signal) => withLeadership(client, "locks/report", report, { signal })),
  ]);
}

/** The same functions, unchanged, on simulated machines. */
function scenario(sim: Simulation): void {
  const orders = { accepted: 0, failed: 0 };
  sim.setup((client) => client.put("config/limits", '{ "ordersPerMinute": 10 }'));
  sim.machines("web", 2, async ({ client, name }) => {
    const order = await openWebServer(client, name);
    for (let i = 0; i < 10; i++, await sleep(1_000)) {
      orders.failed += 1; // until there is a response, because the machine may crash
      const status = await order("ada");
      orders.failed -= 1;
      if (status === 202) orders.accepted += 1;
    }
  });
  sim.machines("worker", 2, ({ client, name }) => runWorker(client, name));
  sim.finally(async (client) => {
    const { kvs: done } = await client.get("done/", { prefix: true });
    // An order without a response may be done too.
    assert.ok(done.length >= orders.accepted && done.length <= orders.accepted + orders.failed);
    for (const { createRevision, modRevision } of done) assert.equal(modRevision, createRevision);
    assert.equal((await client.getJson("report", Report))?.orders, done.length);
  });
}

const [role, name = "", port] = process.argv.slice(2);
if (role === "web") {
  const client = await connect();
  const order = await openWebServer(client, name);
  const server = createServer(async ({ url = "/" }, response) => {
    response.writeHead(await order(url.slice(1)).catch(() => 500)).end();
  });
  server.listen(Number(port), "127.0.0.1", () => console.log(`${name} takes orders`));
  client.exitOnSignals({ drain: server });
} else if (role === "worker") {
  const client = await connect();
  client.exitOnSignals();
  await runWorker(client, name);
} else {
  await simulate(scenario, { seeds: 2, quiet: true });
  console.log("all orders are done, each once");
}
