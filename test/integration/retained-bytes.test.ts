/**
 * Short byte arrays share slabs (src/base/slab.ts). An object that lives long must not keep a whole slab alive.
 *
 * @module-tag nightly
 */
import { once } from "node:events";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  acquireLock,
  acquireReadLock,
  type Client,
  ConfigWatcher,
  connect,
  Election,
  initializeOnce,
  type LockHandle,
  Mutex,
  observeElection,
  putEphemeral,
  Session,
} from "../../src/index.ts";
import { openNode } from "../support/node.ts";
import { started } from "../support/replica-scenario.ts";

setFlagsFromString("--expose-gc");
const gc: () => void = runInNewContext("gc");
const COUNT = 60;

/** Each creates an object with the name `name`, and resolves when the member knows of it. */
const KINDS: Record<string, (client: Client, name: string, session: Session) => Promise<unknown>> = {
  "a watch": async (client, name) => {
    const watch = client.watch(name, { rangeEnd: `${name}z` });
    await watch.opened();
    return watch;
  },
  "a namespace": async (client, name) => client.namespace(name),
  "a ConfigWatcher": (client, name) => ConfigWatcher.open(client, name, (value) => value),
  "an ephemeral key": async (client, name) => {
    const key = await putEphemeral(client, name, "first");
    await key.set("second");
    return key;
  },
  "a lock": (client, name) => acquireLock(client, name),
  "a waiter": async (client, name) => [
    await acquireLock(client, name),
    acquireLock(client, name).catch(() => {}),
    acquireReadLock(client, name).catch(() => {}),
  ],
  "a waiter with several names": async (client, name) => [
    await acquireLock(client, name),
    acquireLock(client, [name, `${name}z`]).catch(() => {}),
  ],
  "a Mutex": async (_, name, session) => {
    const mutex = new Mutex(session, name);
    await mutex.lock();
    return mutex;
  },
  "a waiting Mutex": async (client, name, session) => [
    await acquireLock(client, name),
    new Mutex(session, name).lock().catch(() => {}),
  ],
  "a waiting candidate": async (client, name, session) => [
    await new Election(session, name).campaign("first"),
    new Election(await Session.open(client), name).campaign("second").catch(() => {}),
  ],
  "a waiting initialization": async (client, name) => [
    await acquireLock(client, `${name}/.lock`),
    initializeOnce(client, name, () => {}).catch(() => {}),
  ],
  "a run with skipIfRunning": (client, name) =>
    new Promise((resolve) => {
      const run = async ({ signal }: LockHandle): Promise<void> => {
        resolve(signal);
        await once(signal, "abort");
      };
      initializeOnce(client, name, run, { skipIfRunning: `locks/${name}` }).catch(() => {});
    }),
  "an observed election": async (client, name, session) => {
    const [election, leaders] = [new Election(session, name), observeElection(client, name)];
    await election.campaign("me");
    await leaders.next();
    return [election, leaders, leaders.next().catch(() => {})];
  },
};

/** On a busy machine, all periodic reads are due after a collection. Their slabs must not count, so `settle` lets them finish. */
async function bufferBytes(settle?: () => Promise<unknown>): Promise<number> {
  for (let i = 0; i < 2; i++) {
    gc();
    await new Promise(setImmediate);
    await settle?.();
  }
  gc();
  // Dead buffers are freed in the background, but before the next collection begins.
  gc();
  return process.memoryUsage().arrayBuffers;
}

const useUpSlab = (client: Client): Promise<unknown> =>
  Promise.all(Array.from({ length: 17 }, () => client.get("k", { rangeEnd: new Uint8Array(500) })));

describe.each(["in process", "over a socket"])("%s", (transport) => {
  test.each(Object.keys(KINDS))("%s pins no slab", async (kind) => {
    const node = await openNode();
    const client = transport === "in process" ? node.client() : await connect({ endpoints: node.clientUrl! });
    onTestFinished(() => client.close());
    const session = await Session.open(client);
    const kept: unknown[] = [];
    const grow = async (): Promise<number> => {
      for (let i = 0; i < COUNT; i++) {
        kept.push(await KINDS[kind]!(client, `name${kept.length}`, session));
        await useUpSlab(client);
      }
      return await bufferBytes(() => client.get("k").then(() => client.get("k")));
    };
    const before = await grow();
    const each = ((await grow()) - before) / COUNT;
    expect(each).toBeLessThan(4_096);
  });
});

// Holders read their keys three times per TTL of 10 s. A waiter with several names reads its queues each second.
describe("after its periodic reads, on virtual time", () => {
  test.each(Object.keys(KINDS))("%s pins no slab", async (kind) => {
    const { world, replicas } = await started(1, ["a"]);
    const { client } = replicas.get("a");
    const session = await world.settle(Session.open(client, { ttl: 10 }));
    // Each object reads at another time of the second, and so from another slab.
    const step = (): Promise<void> => world.settle(useUpSlab(client)).then(() => world.runFor(1_000 / COUNT));
    const kept: unknown[] = [];
    while (kept.length < COUNT) {
      kept.push(await world.settle(KINDS[kind]!(client, `name${kept.length}`, session)));
      await step();
    }
    const before = await bufferBytes();
    for (let i = 0; i < 4 * COUNT; i++) await step();
    const each = ((await bufferBytes()) - before) / kept.length;
    expect(each).toBeLessThan(4_096);
  });
});
