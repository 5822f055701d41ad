/**
 * A `node:cluster` worker that opens a node with the options in its argument. It holds a lock, and writes and watches a
 * key of its own. It responds to each message with a `WorkerReport`, and exits with an error if a call fails.
 */
import { setTimeout as delay } from "node:timers/promises";
import { acquireLock, Node, type NodeOptions, type Role } from "../../src/index.ts";

export interface WorkerReport {
  readonly role: Role;
  readonly peerUrl: string | undefined;
  /** Acknowledged writes of the key `counter/<pid>`. */
  readonly writes: number;
  /** The version of that key in the latest watch event. */
  readonly watched: number;
  readonly holdsLock: boolean;
}

// The machine of a test may be busy.
const CALL = { timeoutMs: 60_000 };

const node = await Node.open(JSON.parse(process.argv[2]!) as NodeOptions);
await node.ready();
const client = node.client();
const key = `counter/${process.pid}`;
const lock = await acquireLock(client, `lock/${process.pid}`, { ttl: 60 });
const watch = client.watch(key);
await watch.opened();
let writes = 0;
let watched = 0;
let isRunning = true;

const watching = (async () => {
  for await (const { events } of watch) {
    for (const { kv } of events) if (kv.version !== ++watched) throw new Error(`event ${watched} is ${kv.version}`);
  }
})();
process.once("SIGTERM", () => {
  isRunning = false;
});
process.on("message", () => {
  const { role, peerUrl } = node;
  process.send?.({ role, peerUrl, writes, watched, holdsLock: !lock.signal.aborted } satisfies WorkerReport);
});
process.send?.("started");

while (isRunning) {
  const { prevKv } = await client.put(key, "", { ...CALL, prevKv: true });
  if ((prevKv?.version ?? 0) !== writes++) throw new Error(`write ${writes} follows version ${prevKv?.version}`);
  await delay(20);
}
await Promise.all([watch.close(), watching, lock.release()]);
await node.close();
// The process must exit by itself.
process.disconnect!();
