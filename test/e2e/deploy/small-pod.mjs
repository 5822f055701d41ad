// A replica of an application, for small-pods.test.ts and bench/capacity.ts. It runs the commands that the test sends, and closes at SIGTERM.
import { randomUUID } from "node:crypto";

const { module, memoryLimitBytes, options } = JSON.parse(process.argv[2]);
process.constrainedMemory = () => memoryLimitBytes;
const { Node, op, withLock } = await import(module);

const node = await Node.open({ ...options, thread: true });
const client = node.client();
const patient = { timeoutMs: 120_000 };
const CALLERS = 100;
const LARGE = "x".repeat(20_000);

const LOADS = {
  heartbeats: (i) => client.put(`data/${i % 100}`, "1", { ttl: 3_600, ...patient }),
  plainKeys: () => client.put(`data/${randomUUID()}`, "1", patient),
  idempotencyKeys: () => client.put(`data/${randomUUID()}`, "1", { ttl: 86_400, ...patient }),
  locks: (i) => {
    const put = op.put(`data/${i % 100}`, "v".repeat(100));
    return withLock(client, `locks/${randomUUID()}`, ({ isOwner }) =>
      client.txn().if(isOwner()).then(put).commit(patient),
    );
  },
  overwrites: (i) => client.put(`data/${i % 100}`, LARGE, patient),
};

const COMMANDS = {
  ready: () => node.ready(),
  role: () => node.role,
  /** Makes `count` calls, or stops at the first error and returns its code. */
  async load(name, count) {
    let next = 0;
    let code;
    const caller = async () => {
      while (code === undefined && next < count) {
        await LOADS[name](next++).catch((error) => {
          code ??= error.code ?? String(error);
        });
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, caller));
    return code;
  },
  count: async () => (await client.get("data/", { prefix: true, countOnly: true, ...patient })).count,
  deleteAll: async () => (await client.delete("data/", { prefix: true, ...patient })).deleted,
  lock: () => withLock(client, "last", () => "held").catch((error) => error.code),
};

process.on("message", async ({ command, args }) => process.send({ result: await COMMANDS[command](...args) }));
process.on("SIGTERM", () => node.close().then(() => process.exit(0)));
// The test has died.
process.on("disconnect", () => process.kill(process.pid, "SIGKILL"));
process.send({});
