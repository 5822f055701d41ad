/**
 * The closed-loop load generator: one loop per client, each with one operation in flight, and one line of results at
 * the end. quorate.ts supplies the store. etcd/main.go does the same in Go.
 */
import { availableParallelism } from "node:os";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import { cpuSeconds, writtenBytes } from "../../test/support/process-stats.ts";
import type { LoadKind } from "../compare/cluster.ts";
import type { LoadResult } from "../compare/load.ts";
import { directoryKeyOf, directoryOf, generator, keyOf } from "../support/keys.ts";

/** One connection. */
export interface Store {
  /** `ttl` is in seconds. */
  put(key: string, value: Uint8Array, ttl?: number): Promise<unknown>;
  get(key: string, serializable: boolean): Promise<unknown>;
  range(start: string, end: string): Promise<unknown>;
  /** Writes if the key is at this revision (0: absent). Returns its revision afterwards. */
  putIf(key: string, revision: number, value: Uint8Array): Promise<number>;
  grant?(ttl: number): Promise<bigint>;
  keepAlive?(lease: bigint): Promise<unknown>;
  count?(prefix: string): Promise<number>;
  /** Runs `held` with the lock's fencing token. */
  withLock?(name: string, held: (token: number) => unknown): Promise<unknown>;
  /** Puts a key under the lock, with a fence. */
  putWithLock?(name: string, key: string): Promise<unknown>;
  /** Opens a session. The returned operation locks and unlocks with it. */
  mutex?(name: string): Promise<() => Promise<unknown>>;
  /** Resolves once the watch is created. */
  watch?(key: string, onPut: () => void): Promise<unknown>;
  close(): Promise<void>;
}

/** A few sockets shared by all loops, as in one process of an application; each belongs to one member. */
const CONNECTIONS = 3;
const LEASE_TTL_SECONDS = 120;
/** The setup requests in flight at once. */
const PREPARING = 200;
const ERROR_PAUSE_MS = 10;
const FILL_ERRORS_MAX = 10_000;
const QUEUE_POLL_MS = 10;
const FAIL_OVER_PUT_MS = 20;

const { values } = parseArgs({
  options: {
    endpoints: { type: "string", default: "127.0.0.1:7400" },
    pids: { type: "string", default: "" },
    load: { type: "string", default: "put" },
    clients: { type: "string", default: "100" },
    connections: { type: "string", default: String(CONNECTIONS) },
    seconds: { type: "string", default: "10" },
    warmup: { type: "string", default: "1" },
    "value-bytes": { type: "string", default: "256" },
    keys: { type: "string", default: "10000" },
    watchers: { type: "string", default: "1000" },
    leases: { type: "string", default: "10000" },
    ttl: { type: "string" },
    /** The load "lock" uses a session and a `Mutex` for each client, instead of `withLock`. */
    mutex: { type: "boolean", default: false },
    /** In the load "lock", each holder makes a fenced write. */
    fenced: { type: "boolean", default: false },
    /** The URL of another build's `index.mjs`. */
    library: { type: "string", default: new URL("../../dist/index.mjs", import.meta.url).href },
    "every-ms": { type: "string", default: "0" },
    /** The directory that `quorate certs init` wrote. Enables TLS. */
    certs: { type: "string" },
  },
});
export const LIBRARY: string = values.library;
const kind = values.load as LoadKind;
const clients = Number(values.clients);
const valueBytes = Number(values["value-bytes"]);
const keys = Number(values.keys);
const ttl = values.ttl === undefined ? undefined : Number(values.ttl);
const everyMs = Number(values["every-ms"]);

let stopped = false;
let measuring = false;
let errors = 0;
const latencies: number[] = [];
/** The next key number. It starts from the time, so that runs use different keys. */
let fresh = Date.now() * 100;

/** The loads that a leader-aware client sends to the leader. Such a client gets all endpoints, its own first. */
const FOR_LEADER: ReadonlySet<LoadKind> = new Set<LoadKind>([
  "put",
  "overwrite",
  "get",
  "mixed",
  "cas",
  "range",
  "lease",
  "lock",
  "queue",
  "fill",
  "fill-directories",
]);

export async function generateLoad(
  connect: (endpoints: readonly string[], certs?: string) => Promise<Store>,
): Promise<void> {
  const endpoints = values.endpoints.split(",");
  const from = (i: number): readonly string[] => {
    const own = i % endpoints.length;
    return FOR_LEADER.has(kind) ? [...endpoints.slice(own), ...endpoints.slice(0, own)] : [endpoints[own]!];
  };
  // Each loop uses one connection, but the failover load must reach every member.
  const wanted = kind === "fail-over" ? endpoints.length : Math.min(Number(values.connections), clients);
  const stores = await Promise.all(Array.from({ length: wanted }, (_, i) => connect(from(i), values.certs)));
  const of = (i: number): Store => stores[i % stores.length]!;
  try {
    if (kind === "fail-over") await failOver(of);
    else if (kind === "queue") say(await queue(of));
    else say(kind === "fill" || kind === "fill-directories" ? await fill(of) : await loop(await prepare(of)));
  } finally {
    await Promise.all(stores.map((store) => store.close()));
  }
}

type Operation = () => Promise<unknown>;

/** Prepares the operation of each loop. */
async function prepare(of: (i: number) => Store): Promise<(i: number) => Operation> {
  switch (kind) {
    case "put":
      return each(of, (store, _, value) => store.put(keyOf(fresh++), value(), ttl));
    case "overwrite":
      return each(of, (store, random, value) => store.put(keyOf(random(keys)), value(), ttl));
    case "get":
    case "get-serializable":
      return each(of, (store, random) => store.get(keyOf(random(keys)), kind === "get-serializable"));
    case "mixed":
      return each(of, (store, random, value) => {
        const key = keyOf(random(keys));
        return random(5) === 0 ? store.put(key, value()) : store.get(key, false);
      });
    case "range":
      return each(of, (store, random) => store.range(...directoryOf(random(keys))));
    case "cas":
      return (i) => {
        const [store, value] = [of(i), newValues(i)];
        let key = keyOf(fresh++);
        let revision = 0;
        return async () => {
          try {
            revision = await store.putIf(key, revision, value());
          } catch (error) {
            // The key's revision is now unknown.
            [key, revision] = [keyOf(fresh++), 0];
            throw error;
          }
        };
      };
    case "lease": {
      const leases = await many(Number(values.leases), (i) => of(i).grant!(LEASE_TTL_SECONDS));
      return each(of, (store, random) => store.keepAlive!(leases[random(leases.length)]!));
    }
    case "lock": {
      await warmUpLocks(of);
      const operations = await lockTasks(of, clients, keys);
      return (i) => operations[i]!;
    }
    case "watch-one":
      return watchOne(of);
    case "watch-many":
      return watchMany(of);
    default:
      throw new Error(`unknown load ${kind}`);
  }
}

function lockTasks(of: (i: number) => Store, tasks: number, locks: number): Promise<Operation[]> {
  const names = Array.from({ length: locks }, () => keyOf(fresh++));
  return many(tasks, async (i) => {
    const [store, name] = [of(i), names[i % locks]!];
    if (values.fenced) return () => store.putWithLock!(name, `${name}.data`);
    return values.mutex ? await store.mutex!(name) : () => store.withLock!(name, () => {});
  });
}

/**
 * One lock makes a few hundred calls a second. The JIT would need longer than a round to optimize the code. So first
 * many tasks lock at once, and some of them share a lock.
 */
async function warmUpLocks(of: (i: number) => Store): Promise<void> {
  const operations = await lockTasks(of, PREPARING, 0.75 * PREPARING);
  const until = performance.now() + 2 * Number(values.warmup) * 1_000;
  await many(PREPARING, async (i) => {
    while (performance.now() < until) await operations[i]!();
  });
}

type Draw = (below: number) => number;
type Call = (store: Store, random: Draw, value: () => Uint8Array) => Promise<unknown>;

function each(of: (i: number) => Store, call: Call): (i: number) => Operation {
  return (i) => {
    const [store, random, value] = [of(i), generator(Date.now() + i * 7_919), newValues(i)];
    return () => call(store, random, value);
  };
}

/** Produces unique values. One buffer per loop is enough, because the client copies its input. */
function newValues(i: number): () => Uint8Array {
  const random = generator(Date.now() + i * 104_729);
  const value = Buffer.alloc(valueBytes);
  for (let at = 0; at < valueBytes; at++) value[at] = random(256);
  let count = 0;
  return () => {
    if (valueBytes >= 8) {
      value.writeUInt32BE((count += 1), 0);
      value.writeUInt32BE(random(0x1_0000_0000), 4);
    }
    return value;
  };
}

/** All watchers watch one key. An operation completes when the last has the event. Only one writer makes sense. */
async function watchOne(of: (i: number) => Store): Promise<(i: number) => Operation> {
  const key = keyOf(fresh++);
  const count = Number(values.watchers);
  let notified = 0;
  let all: () => void = () => {};
  await many(count, (i) =>
    of(i).watch!(key, () => {
      notified += 1;
      if (notified % count === 0) all();
    }),
  );
  return (i) => {
    const [store, value] = [of(i), newValues(i)];
    return async () => {
      const known = new Promise<void>((resolve) => {
        all = resolve;
      });
      await store.put(key, value());
      await known;
    };
  };
}

async function watchMany(of: (i: number) => Store): Promise<(i: number) => Operation> {
  const count = Number(values.watchers);
  const first = fresh;
  fresh += count;
  const waiting: ((() => void) | undefined)[] = [];
  // The watcher uses another connection than the writer, so that the event crosses members.
  await many(count, (i) => of(i + 1).watch!(keyOf(first + i), () => waiting[i]?.()));
  return (i) => {
    const [store, value, random] = [of(i), newValues(i), generator(Date.now() + i)];
    return async () => {
      // Each loop has watchers of its own.
      const at = random(Math.floor(count / clients)) * clients + i;
      const known = new Promise<void>((resolve) => {
        waiting[at] = resolve;
      });
      await store.put(keyOf(first + at), value());
      await known;
    };
  };
}

async function many<T>(count: number, call: (i: number) => Promise<T>): Promise<T[]> {
  const results = new Array<T>(count);
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) {
      const i = next++;
      results[i] = await call(i);
    }
  };
  await Promise.all(Array.from({ length: Math.min(PREPARING, count) }, worker));
  return results;
}

async function repeat(operation: Operation): Promise<void> {
  while (!stopped) {
    // A task may wait for a lock for much of the window. Leaving out its first turn would penalize the slower store.
    const mayCount = measuring || kind === "lock";
    const begun = performance.now();
    try {
      await operation();
      // Only operations that start and complete inside the window count.
      if (mayCount && measuring && !stopped) latencies.push(performance.now() - begun);
    } catch {
      if (mayCount && measuring && !stopped) errors += 1;
      await delay(ERROR_PAUSE_MS);
    }
    if (everyMs > 0) await delay(Math.max(0, begun + everyMs - performance.now()));
  }
}

async function loop(operationOf: (i: number) => Operation): Promise<LoadResult> {
  const loops = Array.from({ length: clients }, (_, i) => repeat(operationOf(i)));
  await delay(Number(values.warmup) * 1_000);
  const window = new Window();
  measuring = true;
  await delay(Number(values.seconds) * 1_000);
  stopped = true;
  const result = window.end();
  // A stuck operation, such as one whose watcher was lost, must not delay the results.
  await Promise.race([Promise.all(loops), delay(5_000, undefined, { ref: false })]);
  return result;
}

async function fill(of: (i: number) => Store): Promise<LoadResult> {
  const window = new Window();
  const name = kind === "fill" ? keyOf : directoryKeyOf;
  const value = newValues(0);
  let next = 0;
  const worker = async (i: number): Promise<void> => {
    const store = of(i);
    while (next < keys) {
      const key = name(next++);
      const begun = performance.now();
      while (!(await succeeds(store.put(key, value(), ttl)))) await delay(ERROR_PAUSE_MS);
      latencies.push(performance.now() - begun);
    }
  };
  await Promise.all(Array.from({ length: clients }, (_, i) => worker(i)));
  return window.end();
}

/** The measured time includes the queueing. A fencing token that does not rise counts as an error. */
async function queue(of: (i: number) => Store): Promise<LoadResult> {
  const name = keyOf(fresh++);
  let turns = 0;
  let lastToken = 0;
  const held = (token: number): void => {
    if (token <= lastToken) errors += 1;
    lastToken = token;
  };
  const task = async (i: number): Promise<void> => {
    while (turns++ < keys) {
      const begun = performance.now();
      if (await succeeds(of(i).withLock!(name, held))) latencies.push(performance.now() - begun);
    }
  };
  const window = new Window();
  let tasks: Promise<void>[] = [];
  await of(0).withLock!(name, async () => {
    tasks = Array.from({ length: clients }, (_, i) => task(i));
    while ((await of(0).count!(`${name}/`)) + errors <= clients) await delay(QUEUE_POLL_MS);
  });
  await Promise.all(tasks);
  return window.end();
}

/** A fill must eventually write every key, or the run fails. */
function succeeds(call: Promise<unknown>): Promise<boolean> {
  return call.then(
    () => true,
    (error: Error) => {
      errors += 1;
      if (errors > FILL_ERRORS_MAX) throw error;
      return false;
    },
  );
}

/** The measurement window, and the CPU time used in it. */
class Window {
  readonly #pids = values.pids === "" ? [] : values.pids.split(",").map(Number);
  readonly #members = this.#membersCpu();
  readonly #written = this.#writtenBytes();
  readonly #own = process.cpuUsage();
  readonly #begun = performance.now();

  end(): LoadResult {
    const seconds = (performance.now() - this.#begun) / 1_000;
    const { user, system } = process.cpuUsage(this.#own);
    const own = (user + system) / 1e6;
    const members = this.#membersCpu() - this.#members;
    const sorted = Float64Array.from(latencies).sort();
    const ops = sorted.length;
    const quantile = (q: number): number => sorted[Math.max(0, Math.round(ops * q) - 1)] ?? 0;
    return {
      ops,
      seconds,
      opsPerSecond: ops / seconds,
      p50Ms: quantile(0.5),
      p99Ms: quantile(0.99),
      p999Ms: quantile(0.999),
      maxMs: sorted.at(-1) ?? 0,
      errors,
      cpuShare: own / seconds / availableParallelism(),
      cpuUsPerOp: (own * 1e6) / Math.max(1, ops),
      membersCpuUsPerOp: (members * 1e6) / Math.max(1, ops),
      ...(kind === "put" || kind === "overwrite"
        ? { writtenPerByte: (this.#writtenBytes() - this.#written) / this.#pids.length / Math.max(1, ops) / valueBytes }
        : {}),
      threads: 1,
    };
  }

  #writtenBytes(): number {
    return this.#pids.reduce((sum, pid) => sum + writtenBytes(pid), 0);
  }

  #membersCpu(): number {
    return this.#pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0);
  }
}

/**
 * Puts through every member in turn. For each line on stdin, prints the time until a put started after it is
 * acknowledged.
 */
async function failOver(of: (i: number) => Store): Promise<void> {
  let requestedAt: number | undefined;
  const lines = createInterface({ input: process.stdin });
  lines.on("line", () => {
    requestedAt = performance.now();
  });
  lines.once("close", () => {
    stopped = true;
  });
  const value = newValues(0);
  process.stdout.write('{"ready":true}\n');
  for (let i = 0; !stopped; i++) {
    const begun = performance.now();
    of(i)
      .put(keyOf(fresh++), value())
      .then(
        () => {
          if (requestedAt === undefined || begun < requestedAt) return;
          process.stdout.write(`${JSON.stringify({ ms: performance.now() - requestedAt })}\n`);
          requestedAt = undefined;
        },
        () => {},
      );
    await delay(FAIL_OVER_PUT_MS);
  }
}

function say(result: LoadResult): void {
  process.stdout.write(`${JSON.stringify(result)}\n`);
}
