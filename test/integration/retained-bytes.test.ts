/**
 * Short byte arrays share slabs (src/base/slab.ts). An object that lives long must not keep a whole slab alive.
 *
 * @module-tag nightly
 */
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
  Mutex,
  observeElection,
  putEphemeral,
  Session,
} from "../../src/index.ts";
import { openNode } from "../support/node.ts";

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
  "a Mutex": async (_, name, session) => {
    const mutex = new Mutex(session, name);
    await mutex.lock();
    return mutex;
  },
  "an observed election": async (client, name, session) => {
    const [election, leaders] = [new Election(session, name), observeElection(client, name)];
    await election.campaign("me");
    await leaders.next();
    return [election, leaders, leaders.next().catch(() => {})];
  },
};

async function bufferBytes(): Promise<number> {
  // Buffers are freed after the collection that finds them dead.
  for (let i = 0; i < 3; i++) {
    gc();
    await new Promise(setImmediate);
  }
  return process.memoryUsage().arrayBuffers;
}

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
        // Other calls use up the rest of the slab.
        await Promise.all(Array.from({ length: 17 }, () => client.get("k", { rangeEnd: new Uint8Array(500) })));
      }
      return await bufferBytes();
    };
    const before = await grow();
    const each = ((await grow()) - before) / COUNT;
    expect(each).toBeLessThan(4_096);
  });
});
