/**
 * A shop with web servers and workers: `npx tsx examples/shop.ts web web1 8080` and `npx tsx examples/shop.ts worker worker1`.
 * Without arguments it runs its own test, a deterministic simulation in which three machines crash.
 */
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type Client,
  ConfigWatcher,
  connect,
  type LeaseGrantResponse,
  op,
  putEphemeral,
  withLeadership,
} from "quorate";
import { SimulatedCluster } from "quorate/testing";
import * as v from "valibot";

/** Injected, so that the test can use the simulated clock. */
interface Time {
  now(): number;
  sleep(ms: number): Promise<void>;
}

const Limits = v.object({ ordersPerMinute: v.number() });
const Report = v.object({ by: v.string(), orders: v.number() });

/** Accepts orders within a rate limit, and enqueues them. */
async function openWebServer(client: Client, name: string, time: Time) {
  const limits = await ConfigWatcher.open(client, "config/limits", Limits);
  const flags = await ConfigWatcher.open(client, "flags/", v.boolean(), { prefix: true });
  await putEphemeral(client, `servers/${name}`, "ready");
  let minute = -1;
  let lease!: Promise<LeaseGrantResponse>;

  /** Returns the HTTP status code. */
  return async (customer: string): Promise<number> => {
    if (flags.current.get("closed")) return 503;
    // All keys of a minute share a lease. With the option `ttl`, each put would grant its own lease.
    const now = Math.floor(time.now() / 60_000);
    if (now !== minute) {
      [minute, lease] = [now, client.lease.grant(120)];
      lease.catch(() => (minute = -1)); // the next order retries
    }
    // Each put increments the version of a key, so the version counts the orders.
    const options = { lease: (await lease).id, prevKv: true };
    const { prevKv, revision } = await client.put(`rate/${customer}/${now}`, "", options);
    if ((prevKv?.version ?? 0) >= (limits.current?.ordersPerMinute ?? 1)) return 429;
    // Revisions are unique and increase, so the keys of the queue sort in FIFO order.
    await client.put(`queue/${String(revision).padStart(16, "0")}`, customer);
    return 202;
  };
}

/** The elected worker processes the orders, and writes a report each second. If it dies, another one takes over. */
async function runWorker(client: Client, name: string, time: Time): Promise<void> {
  await withLeadership(client, "worker", async ({ isOwner, signal }) => {
    for (; !signal.aborted; await time.sleep(1_000)) {
      for await (const order of client.list("queue/")) {
        const done = op.put(order.keyText().replace("queue", "done"), name);
        await client.txn().if(isOwner()).then(op.delete(order.key), done).commit();
      }
      const { count } = await client.get("done/", { prefix: true, countOnly: true });
      const report = op.put("report", JSON.stringify({ by: name, orders: count }));
      await client.txn().if(isOwner()).then(report).commit();
    }
  });
}

async function test(): Promise<void> {
  // Everything here runs on simulated machines, in virtual time.
  const cluster = await SimulatedCluster.open({ seed: 7 });
  const { world } = cluster;
  const time: Time = {
    now: () => world.clock.now(),
    sleep: (ms) => new Promise((resolve) => world.clock.after(ms, resolve)),
  };
  await world.settle(crashMachines(cluster, time));
  console.log("all orders are done, each once");
  process.exit(0);
}

async function crashMachines(cluster: SimulatedCluster, time: Time): Promise<void> {
  const admin = await cluster.client("admin");
  await admin.put("config/limits", '{ "ordersPerMinute": 3 }');
  const order1 = await openWebServer(await cluster.client("web1"), "web1", time);
  const order2 = await openWebServer(await cluster.client("web2"), "web2", time);
  for (const name of ["worker1", "worker2"]) void runWorker(await cluster.client(name), name, time);

  // Both servers share the rate limit.
  const statuses = [await order1("ada"), await order2("ada"), await order1("ada"), await order2("ada")];
  assert.deepEqual(statuses, [202, 202, 202, 429]);
  await time.sleep(5_000);
  const before = await admin.getJson("report", Report);
  assert.equal(before?.orders, 3);

  // Three machines crash: the elected worker, a web server, and the Raft leader.
  for (const name of [before.by, "web2"]) cluster.world.host(name).kill("process");
  cluster.kill(cluster.leader!, "process");
  assert.equal(await order1("bob"), 202);
  await time.sleep(20_000);
  const after = await admin.getJson("report", Report);
  assert.equal(after?.orders, 4);
  assert.notEqual(after.by, before.by);
  for await (const { version } of admin.list("done/")) assert.equal(version, 1);
  const { kvs: servers } = await admin.get("servers/", { prefix: true });
  assert.deepEqual(
    servers.map((kv) => kv.keyText()),
    ["servers/web1"],
  );

  await admin.put("flags/closed", "true");
  await time.sleep(100);
  assert.equal(await order1("eve"), 503);
}

const [role, name = "", port] = process.argv.slice(2);
const time: Time = { now: () => Date.now(), sleep };
if (role === "web") {
  const order = await openWebServer(await connect(), name, time);
  const server = createServer(async ({ url = "/" }, response) => {
    response.writeHead(await order(url.slice(1)).catch(() => 500)).end();
  });
  server.listen(Number(port), "127.0.0.1", () => console.log(`${name} takes orders`));
} else if (role === "worker") {
  await runWorker(await connect(), name, time);
} else {
  await test();
}
