/** Realistic bugs, each in a short program with ordinary timers, and each with its correction. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import pRetry from "p-retry";
import { type Client, compare, op, StoreError, withLeadership, withLock } from "../../../src/index.ts";
import type { Program, Simulation, SimulationFailure } from "../../../src/testing/index.ts";

export interface Bug {
  readonly name: string;
  /** What reports the bug. */
  readonly check: SimulationFailure["check"];
  /** For the short form of the test, if 20 simulated seconds are too few. */
  readonly durationMs?: number;
  scenario(sim: Simulation, isFixed: boolean): void;
}

const numberAt = async (client: Client, key: string): Promise<number> => Number((await client.getText(key)) ?? 0);

/** A database with one row. A query with a fencing token is rejected if the row has another one, after a read has raised it. */
function serveRow(): void {
  const row = { balance: 0, token: 0 };
  createServer((request, response) => {
    const query = new URL(request.url!, "http://db").searchParams;
    const token = Number(query.get("token") ?? row.token);
    if (!query.has("balance")) row.token = Math.max(row.token, token);
    if (token !== row.token) return void response.writeHead(409).end();
    row.balance = Number(query.get("balance") ?? row.balance);
    response.end(`${row.balance}`);
  }).listen(80);
}

async function post(url: string): Promise<number> {
  const response = await fetch(url, { method: "POST" });
  const text = await response.text();
  if (!response.ok) throw new Error(`${url} responds with ${response.status}`);
  return Number(text);
}

export const BUGS: readonly Bug[] = [
  {
    name: "an unfenced write under a lock",
    check: "unfencedWrite",
    scenario(sim, isFixed) {
      sim.machines("web", 3, async ({ client, signal }) => {
        const credit = (): Promise<void> =>
          withLock(client, "locks/ada", async ({ isOwner }) => {
            const balance = await numberAt(client, "balance/ada");
            await sleep(500 + 500 * Math.random());
            if (isFixed)
              await client
                .txn()
                .if(isOwner())
                .then(op.put("balance/ada", `${balance + 1}`))
                .commit();
            else await client.put("balance/ada", `${balance + 1}`);
          });
        while (!signal.aborted) await pRetry(credit, { retries: 3 });
      });
    },
  },
  {
    name: "a stale write to a database, in a service that runs queries at its start",
    check: "finally",
    durationMs: 40_000,
    scenario(sim, isFixed) {
      const confirmed: number[] = [];
      sim.machine("db", serveRow, { faults: false });
      sim.machines("web", 3, async ({ client }) => {
        for (const step of ["create-table", "create-index"]) await post(`http://db/query?${step}`);
        const deposit = (): Promise<number> =>
          withLock(client, "locks/ada", async ({ fencingToken }) => {
            const query = `http://db/query?${isFixed ? `token=${fencingToken}` : ""}`;
            return post(`${query}&balance=${(await post(query)) + 1}`);
          });
        createServer((_, response) =>
          deposit().then(
            (balance) => response.end(`${balance}`),
            () => response.writeHead(503).end(),
          ),
        ).listen(80);
      });
      const user: Program = async ({ signal }) => {
        for (; !signal.aborted; await sleep(1_000))
          await post("http://web").then(
            (balance) => confirmed.push(balance),
            () => {},
          );
      };
      sim.machines("user", 2, user, { faults: false });
      sim.finally(() => assert.equal(new Set(confirmed).size, confirmed.length, "a deposit is lost"));
    },
  },
  {
    name: "a leader that ignores its signal",
    check: "twoLeaders",
    scenario(sim, isFixed) {
      sim.machines("mailer", 3, async ({ client, signal: stop }) => {
        const sendMails = async ({ signal }: { readonly signal: AbortSignal }): Promise<void> => {
          while (!(isFixed ? signal : stop).aborted) {
            await pRetry(() => sleep(50), { randomize: true });
            await new Promise((resolve) => setTimeout(resolve, 1_000));
          }
        };
        await withLeadership(client, "mailer", sendMails, { signal: stop });
      });
    },
  },
  {
    name: "read-modify-write without a compare",
    check: "finally",
    scenario(sim, isFixed) {
      const confirmed: string[] = [];
      sim.machines("web", 3, async ({ client, signal }) => {
        const add = async (item: string): Promise<void> => {
          const [kv] = (await client.get("cart")).kvs;
          const items = `${kv?.text() ?? ""} ${item}`;
          if (!isFixed) return void (await client.put("cart", items));
          const isUnchanged = compare.modRevision("cart", "=", kv?.modRevision ?? 0);
          if (!(await client.txn().if(isUnchanged).then(op.put("cart", items)).commit()).succeeded) await add(item);
        };
        while (!signal.aborted) {
          await sleep(10_000 * Math.random());
          const item = randomUUID().slice(0, 8);
          await pRetry(() => add(item));
          confirmed.push(item);
        }
      });
      sim.finally(async (client) => {
        const cart = (await client.getText("cart")) ?? "";
        assert.deepEqual(
          confirmed.filter((item) => !cart.includes(item)),
          [],
        );
      });
    },
  },
  {
    name: "a retry of a non-idempotent step after an unknown outcome",
    check: "finally",
    scenario(sim, isFixed) {
      sim.machines("shop", 2, async ({ client, signal }) => {
        while (!signal.aborted) {
          const order = randomUUID();
          await pRetry(() => client.put(`charges/${isFixed ? order : randomUUID()}`, order));
          await sleep(1_000);
        }
      });
      sim.finally(async (client) => {
        const orders = (await client.get("charges/", { prefix: true })).kvs.map((kv) => kv.text());
        assert.equal(orders.length, new Set(orders).size, "an order is charged twice");
      });
    },
  },
  {
    name: "a get followed by a watch that misses changes in between",
    check: "finally",
    scenario(sim, isFixed) {
      const caches = new Map<string, Set<string>>();
      const addRoutes = async ({ client }: { readonly client: Client }): Promise<void> => {
        for (let i = 0; i < 15; i++) {
          await sleep(1_000);
          await pRetry(() => client.put(`routes/${i}`, "up"));
        }
      };
      sim.machine("admin", addRoutes, { faults: false });
      sim.machines("proxy", 2, async ({ name, client, signal }) => {
        const { kvs, header } = await pRetry(() => client.get("routes/", { prefix: true }));
        const cache = new Set(kvs.map((kv) => kv.keyText()));
        caches.set(name, cache);
        const from = isFixed ? { startRevision: header.revision + 1 } : {};
        for await (const { events } of client.watch("routes/", { prefix: true, signal, ...from }))
          for (const { kv } of events) cache.add(kv.keyText());
      });
      sim.finally(() => {
        for (const [name, cache] of caches) assert.equal(cache.size, 15, `${name} has missed a route`);
      });
    },
  },
  {
    name: "a job that is deleted before it is done",
    check: "finally",
    scenario(sim, isFixed) {
      const done = new Set<string>();
      sim.setup(async (client) => {
        for (let i = 0; i < 30; i++) await client.put(`jobs/${i}`, "mail");
      });
      sim.machines("worker", 3, async ({ client, signal }) => {
        while (!signal.aborted) {
          const { kvs } = await pRetry(() => client.get("jobs/", { prefix: true }));
          const job = kvs[Math.floor(Math.random() * kvs.length)]?.keyText();
          if (job === undefined) return;
          if (!isFixed) await pRetry(() => client.delete(job));
          await sleep(1_000);
          done.add(job);
          if (isFixed) await pRetry(() => client.delete(job));
        }
      });
      sim.finally(async (client) => {
        const { count } = await client.get("jobs/", { prefix: true, countOnly: true });
        assert.ok(done.size + count >= 30, "a job is lost");
      });
    },
  },
  {
    name: "a watch that starts again after a compaction, without a new read",
    check: "finally",
    scenario(sim, isFixed) {
      let known = new Set<string>();
      const addNodes = async ({ client }: { readonly client: Client }): Promise<void> => {
        for (let i = 0; i < 15; i++) await sleep(1_000).then(() => client.put(`nodes/${i}`, "up"));
      };
      sim.machine("admin", addNodes, { faults: false });
      sim.machine("agent", async ({ client, signal }) => {
        known = new Set();
        for (let isFirst = true; !signal.aborted; isFirst = false) {
          const { kvs, watch } = await client.getAndWatch("nodes/", { prefix: true, signal });
          if (isFirst || isFixed) for (const kv of kvs) known.add(kv.keyText());
          try {
            for await (const { events } of watch) for (const { kv } of events) known.add(kv.keyText());
          } catch (error) {
            if (!StoreError.is(error, "COMPACTED")) throw error;
          }
        }
      });
      sim.finally(() => assert.equal(known.size, 15));
    },
  },
  {
    name: "a read that decides whether a failed write has happened",
    check: "finally",
    scenario(sim, isFixed) {
      const refunded: string[] = [];
      sim.machine("shop", async ({ client, signal }) => {
        for (; !signal.aborted; await sleep(300)) {
          const key = `orders/${randomUUID()}`;
          await client.put(key, "paid", { timeoutMs: 2_000 }).catch(async () => {
            if (isFixed) await client.delete(key);
            if ((await client.getText(key)) === undefined) refunded.push(key);
          });
        }
      });
      sim.finally(async (client) => {
        for (const key of refunded) assert.equal(await client.getText(key), undefined);
      });
    },
  },
  {
    name: "a cache that is filled by a response which its invalidation has overtaken",
    check: "finally",
    scenario(sim, isFixed) {
      const cache = new Map<string, string | undefined>();
      const update = async ({ client }: { readonly client: Client }): Promise<void> => {
        for (let i = 0; i < 5; i++) await sleep(4_000).then(() => client.put(`config/${i}`, "new"));
      };
      sim.machine("admin", update, { faults: false });
      sim.machine("web", async ({ client }) => {
        cache.clear();
        const changed = new Set<string>();
        const watch = client.watch("config/", { prefix: true });
        await watch.opened();
        void (async () => {
          for await (const { events } of watch) {
            for (const { kv } of events) changed.add(kv.keyText());
            for (const { kv } of events) cache.delete(kv.keyText());
          }
        })();
        for (let i = 0; i < 5; i++, await sleep(4_000)) {
          const value = await client.getText(`config/${i}`);
          if (!isFixed || !changed.has(`config/${i}`)) cache.set(`config/${i}`, value);
        }
      });
      sim.finally(() => assert.ok([...cache.values()].every((value) => value === "new")));
    },
  },
  {
    name: "a lock that expires by the wall clock",
    check: "program",
    scenario(sim, isFixed) {
      let lastAt = -Infinity;
      sim.machines("web", 2, async ({ client, signal }) => {
        for (; !signal.aborted; await sleep(1_000)) {
          const askedAt = performance.now();
          const [row] = (await client.get("lock")).kvs;
          if (isFixed ? row !== undefined : Number(row?.text() ?? 0) >= Date.now()) continue;
          const put = isFixed ? op.put("lock", "", { ttl: 5 }) : op.put("lock", `${Date.now() + 5_000}`);
          const isUnchanged = compare.modRevision("lock", "=", row?.modRevision ?? 0);
          const { succeeded } = await client.txn().if(isUnchanged).then(put).commit();
          if (!succeeded || performance.now() - askedAt > 1_000) continue;
          assert.ok(performance.now() - lastAt >= 4_900, "the lock was taken before it had expired");
          lastAt = askedAt;
        }
      });
    },
  },
];
