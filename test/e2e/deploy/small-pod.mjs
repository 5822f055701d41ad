// A replica of an application, for small-pods.test.ts and benchmarks. It runs the commands that the test sends, and closes at SIGTERM.
import { randomUUID } from "node:crypto";

const { module, memoryLimitBytes, options } = JSON.parse(process.argv[2]);
process.constrainedMemory = () => memoryLimitBytes;
const { Mutex, Node, op, Session, withLock, withSemaphore } = await import(module);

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

/** The calls of a burst. Each has its default timeout, so the locks wait without one. */
const BURSTS = {
  puts: (i) => client.put(`burst/${i}`, "v".repeat(100)),
  gets: (i) => client.get(`burst/${i}`),
  transactions: (i) =>
    client
      .txn()
      .then(op.put(`burst/${i}`, "v"), op.get("burst/0"))
      .commit(),
  locks: (i) => withLock(client, `locks/${i}`, () => {}),
  semaphores: (i) => withSemaphore(client, `semaphores/${i % 10}`, 10, () => {}),
  async mutexes(i) {
    const mutex = new Mutex(session, `mutexes/${i}`);
    await mutex.lock();
    await mutex.unlock();
  },
};
let session;
/** Resolves with the distinct outcomes of the last burst. */
let burst;

const COMMANDS = {
  async openSession() {
    session = await Session.open(client, { ttl: 600 });
  },
  /** Makes `count` calls, and awaits none of them. */
  startBurst(name, count) {
    burst = new Promise((resolve) => {
      const outcomes = new Set();
      let left = count;
      const onEnd = (outcome) => {
        outcomes.add(outcome);
        if (--left === 0) resolve([...outcomes]);
      };
      const [onSuccess, onError] = [() => onEnd("ok"), (error) => onEnd(error.code ?? String(error))];
      for (let i = 0; i < count; i++) BURSTS[name](i).then(onSuccess, onError);
    });
  },
  endBurst: () => burst,
  /** Without a quorum, it fails after the default timeout. It has a client of its own, whose queue is empty. */
  async probe() {
    const other = node.client();
    const put = other.put("probe", "").then(() => "ok");
    return await put.catch(() => "failed").finally(() => other.close());
  },
  bootstrap: () => node.bootstrap().then(() => {}),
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
