/**
 * Runs unchanged in a browser, Deno and Bun. Start it several times: one visitor holds the lock, all watch the same
 * configuration, and each sees who is online. In a browser, add the page's origin to the member's `--allowed-origins`.
 */
import { acquireLock, ConfigWatcher, connect, putEphemeral } from "quorate/client";

const endpoints = globalThis.QUORATE_ENDPOINTS ?? "127.0.0.1:7400";
const name = globalThis.VISITOR ?? `visitor ${Math.floor(Math.random() * 1000)}`;
const client = await connect({ endpoints });

async function showPresence() {
  const { watch } = await client.getAndWatch("example/there/", { prefix: true });
  await putEphemeral(client, `example/there/${name}`, name);
  for await (const _ of watch) {
    const { kvs } = await client.get("example/there/", { prefix: true });
    console.log(`there: ${kvs.map((kv) => kv.text()).join(", ")}`);
  }
}

async function watchConfiguration() {
  const config = await ConfigWatcher.open(client, "example/greeting", String);
  for await (const update of config.updates()) {
    console.log(`configured: ${update.kind === "value" ? update.value : "nothing"}`);
  }
}

async function work() {
  const lock = await acquireLock(client, "locks/work");
  console.log(`${name} works`);
  lock.signal.onabort = work;
}

await Promise.all([showPresence(), watchConfiguration(), work()]);
