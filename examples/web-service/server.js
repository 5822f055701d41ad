/**
 * A web service whose replicas are their own cluster. It has feature flags, a leader's task, a cron job and a lock for each user.
 * `node examples/web-service/server.js` runs one replica. To run many with the Dockerfile and compose.yaml or kubernetes.yaml, save
 * this file as server.mjs in a project of your own.
 */
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import {
  ConfigWatcher,
  Node,
  op,
  Queue,
  runInBackground,
  StoreError,
  schedule,
  withLeadership,
  withLock,
} from "quorate";

const log = (event, fields) => console.log(JSON.stringify({ time: Date.now(), event, ...fields }));

// A deposit may wait ten seconds for the lock of a crashed replica, so a stop gives it more than the default five.
// The platform must then allow 30 seconds for a stop, as the compose file and the manifests do.
const autopilot = { graceMs: 13_000 };
const defaults = { dir: "data", autopilot, backup: { url: "file:backups" }, thread: true };
// Without the QUORATE_* variables, the replica is a cluster of one.
const node = await Node.open({ ...defaults, env: process.env });
const client = node.client();
node.onChange(({ role, isReady, reason }) => log("status", { role, isReady, reason }));

// Feature flags. With `serializable`, a voter that restarts without a quorum starts from the flags on its own disk.
function parseFlag(value) {
  if (typeof value !== "boolean") throw new Error("not a boolean");
  return value;
}
let flags;
void runInBackground(client, async function openFlags(signal) {
  const options = { prefix: true, serializable: true, signal, timeoutMs: 86_400_000 }; // waits for the other replicas
  flags = await ConfigWatcher.open(client, "flags/", parseFlag, options);
});

// A task that runs on one replica at a time. `withLeadership` waits out an outage, and a full store.
async function beat({ isOwner, signal, fencingToken }) {
  log("heartbeat started", { fencingToken });
  try {
    while (!signal.aborted) {
      // Fencing: the transaction writes nothing if another replica has taken over.
      await client.txn().if(isOwner()).then(op.put("heartbeat", node.name)).commit();
      await sleep(1_000, undefined, { signal }).catch(() => {});
    }
  } finally {
    log("heartbeat stopped", { fencingToken });
  }
}
void runInBackground(client, function heartbeat(signal) {
  return withLeadership(client, "locks/heartbeat", beat, { signal });
});

// A cron job. Each night adds one job, and any replica runs it.
const reports = new Queue(client, "queues/reports");
void reports.work(async ({ commit }) => {
  const { count } = await client.get("balances/", { prefix: true, countOnly: true });
  await commit([op.put("reports/accounts", String(count))]);
});
void schedule(reports, "nightly", "0 3 * * *", {});

class Conflict extends Error {}

// A lock for each user: one deposit at a time, whichever replica gets the request. A caller can safely repeat a deposit that has an
// `id`. Its receipt covers only this transaction, so a call to another system needs the name and the `id` too.
async function deposit({ user, id, amount }) {
  const key = `receipts/${user}/${id}`;
  const readReceipt = async () => {
    /** @type {{ amount: number, balance: number } | undefined} */
    const receipt = id ? await client.getJson(key) : undefined;
    if (receipt && receipt.amount !== amount) throw new Conflict(`${id} was used for another amount`);
    return receipt?.balance;
  };
  const book = async ({ commitAndRelease, fencingToken }) => {
    log("deposit started", { user, fencingToken });
    // "deposit stopped" comes before the commit, because the next holder may start before the commit returns.
    const read = client.getText(`balances/${user}`).finally(() => log("deposit stopped", { user, fencingToken }));
    const balance = Number((await read) ?? 0) + amount;
    const writes = [op.put(`balances/${user}`, String(balance))];
    if (id) writes.push(op.put(key, JSON.stringify({ amount, balance }), { ttl: 86_400 }));
    // Fencing: if another replica has taken over, this writes nothing, and throws.
    await commitAndRelease(...writes);
    return balance;
  };
  // The receipt is read before the lock, which a full store rejects, and under it, because the first try may still have been running.
  const bookOnce = async (lock) => (await readReceipt()) ?? book(lock);
  // `timeoutMs` exceeds the `ttl`, for which a crashed replica keeps its lock.
  return (await readReceipt()) ?? withLock(client, `locks/users/${user}`, bookOnce, { ttl: 10, timeoutMs: 20_000 });
}

/** @returns {Promise<[status: number, body: string | object]>} */
async function respond(request) {
  const [, resource, name, amount = 1] = /^\/(\w+)(?:\/([\w-]+))?(?:\?amount=(\d{1,9}))?$/.exec(request.url) ?? [];
  switch (`${request.method} /${resource}${name === undefined ? "" : "/:name"}`) {
    case "GET /healthz":
      return [200, {}];
    case "GET /readyz": {
      const { role, isReady, reason } = node.status;
      const status = { name: node.name, role, isLeader: node.leader === node.id, reason };
      return [isReady && flags !== undefined ? 200 : 503, status];
    }
    case "GET /metrics":
      return [200, `${await node.metrics()}${client.metrics()}`];
    case "GET /flags":
      return flags === undefined ? [503, {}] : [200, Object.fromEntries(flags.current)];
    case "PUT /flags/:name":
      await client.put(`flags/${name}`, JSON.stringify((await json(request)) === true));
      return [200, {}];
    case "GET /balances/:name":
      return [200, { balance: Number((await client.getText(`balances/${name}`)) ?? 0) }];
    case "POST /balances/:name": {
      const id = request.headers["idempotency-key"];
      return [200, { balance: await deposit({ user: name, id, amount: Number(amount) }) }];
    }
    default:
      return [404, {}];
  }
}

/** @returns {[status: number, body: object]} */
function respondWithError(error) {
  const body = { error: error.message, outcome: error.outcome };
  if (error instanceof Conflict) return [409, body];
  return [StoreError.is(error) ? 503 : 500, body];
}

const server = createServer(async (request, response) => {
  const [status, body] = await respond(request).catch(respondWithError);
  if (typeof body === "string") response.writeHead(status, { "content-type": "text/plain; version=0.0.4" }).end(body);
  else response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
});
server.listen(Number(process.env.PORT ?? 8080), process.env.HOST, () => {
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  log("listening", { port });
});
node.exitOnSignals({ drain: server });
