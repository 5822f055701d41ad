/**
 * One process of the benchmark: a replica with the autopilot and `thread: true`, or only a client. It runs the commands
 * of main.ts. It is JavaScript, so that no compiler counts as its memory.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

const { endpoints, library = "quorate", bootstraps, ...options } = JSON.parse(process.argv[2]);
const { connect, Node, op, withLeadership, withLock } = await import(library);
const node = endpoints === undefined ? await Node.open({ thread: true, ...options }) : undefined;
if (bootstraps) await node.bootstrap();
await node?.ready();
const client = node?.client() ?? (await connect({ endpoints }));
const value = "v".repeat(256);
/** A busy machine falls behind. Its backlog must not count as memory. */
const LOCKS_IN_FLIGHT_MAX = 50;

const fencedPut =
  (through, key) =>
  ({ isOwner }) =>
    through.txn().if(isOwner()).then(op.put(key, "1")).commit();

/** The leaderships of `lead`: how many there are, how many have made their fenced write, and how many were lost. */
const leaderships = { count: 0, working: 0, lost: 0 };

/** Returns the Unix time in ms at which the condition became true. */
async function when(condition) {
  while (!condition()) await sleep(5);
  return Date.now();
}

async function rateOf({ ms, callers }, call) {
  const start = performance.now();
  let calls = 0;
  const loop = async (_, caller) => {
    for (; performance.now() < start + ms; calls++) await call(calls, caller);
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return calls / ((performance.now() - start) / 1_000);
}

const commands = {
  status: () => ({
    role: node.role,
    isLeader: node.leader === node.id,
    clientUrl: node.clientUrl,
    peerUrl: node.peerUrl,
  }),
  async fill({ megabytes }) {
    for (let i = 0; i < 4 * megabytes; i++) await client.put(`bulk/${i}`, randomBytes(250_000), { timeoutMs: 30_000 });
  },
  /** Returns how many megabytes `fill` has written, or 0 if the cluster is down. */
  filled: () =>
    client.get("bulk/", { prefix: true, countOnly: true, timeoutMs: 10_000 }).then(
      ({ count }) => count / 4,
      () => 0,
    ),
  /** Computes for 100 ms, and is idle for 25 ms. */
  async busy({ ms }) {
    for (const end = performance.now() + ms; performance.now() < end;) {
      for (const until = performance.now() + 100; performance.now() < until;);
      await new Promise((resolve) => setTimeout(resolve, 25));
    }
  },
  /**
   * Starts a put every 10 ms, and returns the latencies. A loop that awaits each put would hide the stalls, because it
   * starts no puts during one (coordinated omission).
   */
  async latencies({ ms }) {
    const puts = [];
    for (const end = performance.now() + ms; performance.now() < end;) {
      const start = performance.now();
      puts.push(client.put(`key/${puts.length}`, value).then(() => performance.now() - start));
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
    return Promise.all(puts);
  },
  /** Puts and takes a lock, with pauses. Returns the latencies of the calls that began after `fromMs`, also of those that failed. */
  async putsAndLocks({ fromMs, ms }) {
    const calls = {
      put: () => client.put(`key/${process.pid}`, value),
      lock: () => withLock(client, `locks/${process.pid}`, async () => {}),
    };
    const latencies = { put: [], lock: [], failures: 0 };
    for (const from = performance.now() + fromMs; performance.now() < from + ms;) {
      for (const [name, call] of Object.entries(calls)) {
        const start = performance.now();
        await call().catch(() => (latencies.failures += Number(start >= from)));
        if (start >= from) latencies[name].push(performance.now() - start);
      }
      await new Promise((resolve) => setTimeout(resolve, 250));
    }
    return latencies;
  },
  /** Returns the puts per second. */
  write: (load) => rateOf(load, (puts) => client.put(`key/${puts % 1_000}`, value)),
  /** Returns the locks per second. Each caller has its own name. */
  lock: (load) => rateOf(load, (_, caller) => withLock(client, `locks/${caller}`, () => {})),
  /** Returns once this process has all these leaderships. It campaigns again for those that it loses. */
  lead({ count }) {
    const work = async (leadership, name) => {
      await fencedPut(client, `cursors/${name}`)(leadership);
      leaderships.working += 1;
      if (!leadership.signal.aborted) await once(leadership.signal, "abort");
      leaderships.working -= 1;
      leaderships.lost += 1;
    };
    // Each lost leadership would print a warning.
    process.removeAllListeners("warning");
    leaderships.count = count;
    for (let i = 0; i < count; i++) void withLeadership(client, `leaders/${i}`, (leadership) => work(leadership, i));
    return when(() => leaderships.working === count);
  },
  /** Returns the Unix times at which a put has succeeded, and then all leaders were working. */
  async recover() {
    while ((await client.put("key/0", value).catch(() => undefined)) === undefined) await sleep(50);
    const putAt = Date.now();
    const workAt = await when(() => leaderships.working === leaderships.count);
    return { putAt, workAt, lost: leaderships.lost };
  },
  elected: () => when(() => node.leader !== undefined),
  async puts({ count, callers }) {
    let puts = 0;
    const loop = async () => {
      while (puts < count) await client.put(`key/${puts++}`, value);
    };
    await Promise.all(Array.from({ length: callers }, loop));
    return puts;
  },
  /** One put after each pause. Returns their revisions, and when they were acknowledged. */
  async trickle({ ms, pauseMs }) {
    const writes = [];
    for (const end = performance.now() + ms; performance.now() < end;) {
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      const { revision } = (await client.put("key/0", value)).header;
      writes.push({ revision, time: performance.now() });
    }
    return writes;
  },
  /** Takes locks with new names at this rate, each with a fenced put. Returns the peak RSS in bytes, and the CPU time in ms. */
  async locks({ ms, perSecond }) {
    const [start, before] = [performance.now(), process.cpuUsage()];
    const inFlight = new Set();
    for (let count = 0; count < (perSecond * ms) / 1_000; count++) {
      const waitMs = start + (1_000 * count) / perSecond - performance.now();
      if (waitMs > 0) await new Promise((resolve) => setTimeout(resolve, waitMs));
      if (inFlight.size >= LOCKS_IN_FLIGHT_MAX) await Promise.race(inFlight);
      const put = fencedPut(client, `key/${count % 100}`);
      const job = withLock(client, `locks/${node.name}-${count}`, put).then(() => inFlight.delete(job));
      inFlight.add(job);
    }
    await Promise.all(inFlight);
    await new Promise((resolve) => setTimeout(resolve, Math.max(0, start + ms - performance.now())));
    const { user, system } = process.cpuUsage(before);
    return { peakBytes: 1_024 * process.resourceUsage().maxRSS, cpuMs: (user + system) / 1_000 };
  },
  /** Opens another directory this often, as a command-line tool would. Returns the CPU time of each start in ms. */
  async starts({ dir, count }) {
    const times = [];
    while (times.length < count) {
      const before = process.cpuUsage();
      const tool = await Node.open({ dir });
      const own = tool.client();
      await withLock(own, "locks/tool", fencedPut(own, "runs"));
      await tool.close();
      const { user, system } = process.cpuUsage(before);
      times.push((user + system) / 1_000);
    }
    return times;
  },
  revision: async () => (await client.get("key/0")).header.revision,
  /** Compacts, so that the data does not grow. Returns the resident bytes. */
  async sample() {
    await client.compact((await client.put("key/0", value)).header.revision);
    return process.memoryUsage.rss();
  },
  /** Returns the resident bytes after some work. */
  async memory() {
    for (let i = 0; i < 200; i++) await client.put(`key/${i}`, value).then(() => client.get(`key/${i}`));
    globalThis.gc();
    return process.memoryUsage.rss();
  },
};

process.on("message", async ({ command, ...given }) => process.send({ result: await commands[command](given) }));
process.once("SIGTERM", () => node.close().then(() => process.exit()));
process.on("disconnect", () => process.exit());
process.send({});
