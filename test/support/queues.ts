/** Processes that use queues and counters, on virtual time. */
import { expect } from "vitest";
import { onceAborted } from "../../src/base/abort.ts";
import { decodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import type { ClientOptions } from "../../src/client/client.ts";
import {
  type Client,
  compare,
  type FailedJob,
  type Job,
  type Op,
  op,
  Queue,
  type WorkOptions,
} from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import type { CallOptions, Channel } from "../../src/protocol/channel.ts";
import type { Request } from "../../src/protocol/requests.ts";
import type { Response } from "../../src/protocol/responses.ts";
import { SimulatedCluster, simulatedClient } from "../../src/testing/cluster.ts";
import { Stage } from "./lock-member.ts";

/** Stands between a client and the network. It may delay an attempt, or lose its response. */
type Fault = (request: Request, send: () => Promise<Response>) => Promise<Response> | undefined;

/** The counts of an empty queue. */
export const NONE = { ready: 0, delayed: 0, held: 0, running: 0, failed: 0, workers: expect.any(Number) };

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
export const lostResponse = (): StoreError => new StoreError("CONNECTION_LOST", { outcome: "unknown" });
export const untilAborted = ({ signal }: Job): Promise<void> => new Promise((resolve) => onceAborted(signal, resolve));

/** Whether the request is a transaction that puts or deletes a key with this prefix, in any branch. */
export function writes(request: Request, kind: "put" | "deleteRange", prefix: string): boolean {
  if (request.kind === "txn") return [...request.success, ...request.failure].some((op) => writes(op, kind, prefix));
  return request.kind === kind && decodeUtf8(request.key).startsWith(prefix);
}

let lastTick = 0;

/** The add of release 0.3.0, which allowed an id in a group. Its jobs must still run. */
export function oldAdd(client: Client, data: unknown, { id, group }: { id: string; group: string }, name = "q"): Op {
  lastTick += 1;
  const tick = Math.floor(client.host.clock.wallNow()) * 1_000 + lastTick;
  const [json, stored] = [JSON.stringify(data), (fields: object) => JSON.stringify({ version: 2, ...fields, group })];
  const [dataKey, nextKey] = [`${name}/data/${id}`, `${name}/next/${id}`];
  const inboxKey = `${name}/inbox/${encodeURIComponent(group)}/${String(tick).padStart(16, "0")}/${id}`;
  const index = [op.put(inboxKey, stored({ id })), op.put(`${name}/at/${id}`, stored({ tick }))];
  return op.txn(
    [compare.version(dataKey, "=", 0)],
    [op.put(dataKey, json), ...index, op.delete(nextKey)],
    [op.put(dataKey, json), op.put(nextKey, stored({ data: json }))],
  );
}

export async function commitOps(client: Client, ...ops: readonly Op[]): Promise<void> {
  await client
    .txn()
    .then(...ops)
    .commit();
}

export const addOld = (...args: Parameters<typeof oldAdd>): Promise<void> => commitOps(args[0], oldAdd(...args));

export async function failedOf(queue: Queue): Promise<FailedJob[]> {
  const jobs: FailedJob[] = [];
  for await (const job of queue.failed()) jobs.push(job);
  return jobs;
}

export type Queues = Awaited<ReturnType<typeof openQueues>>;

export async function openQueues(seed = 1) {
  const stage = await Stage.open(seed);
  const urls = stage.cluster.names.map(SimulatedCluster.clientUrl);
  const runs: { readonly id: string; readonly attempt: number; readonly on: string; readonly at: number }[] = [];
  const warnings: string[] = [];
  let count = 0;

  /** Without `exactlyOnce`, a lost response reaches the caller, as on etcd. */
  async function start(options: Partial<ClientOptions> = {}) {
    const name = `web${count++}`;
    const client: Client = await simulatedClient(stage.world, name, urls, () => ({ exactlyOnce: false, ...options }));
    const process = {
      name,
      client,
      host: stage.world.host(name),
      queue: new Queue(client, "q"),
      requests: [] as Request[],
      fault: undefined as Fault | undefined,
      sleep: (ms: number) => sleep(client.host.clock, ms),
      /** The next request that matches is applied, but its response is lost after `meanwhile`. */
      loseResponse(matches: (request: Request) => boolean, meanwhile?: () => Promise<unknown>) {
        process.fault = (request, send) => {
          if (!matches(request)) return undefined;
          process.fault = undefined;
          return send()
            .then(meanwhile)
            .then(() => Promise.reject(lostResponse()));
        };
      },
      disconnect() {
        for (const member of stage.cluster.names) {
          stage.cluster.partition(name, member);
          stage.cluster.partition(member, name);
        }
      },
      work(fn: (job: Job) => unknown = () => {}, workOptions: WorkOptions = {}, queue: Queue = new Queue(client, "q")) {
        const stop = new AbortController();
        const worker = { result: "running" as unknown, stop: () => stop.abort() };
        const run = (job: Job): unknown => {
          runs.push({ id: job.id, attempt: job.attempt, on: name, at: stage.now });
          return fn(job);
        };
        void queue.work(run, { ...workOptions, signal: stop.signal }).then(
          () => Object.assign(worker, { result: "resolved" }),
          (result: unknown) => Object.assign(worker, { result }),
        );
        return worker;
      },
    };
    Object.assign(client.host, { warn: (message: string) => warnings.push(message) });
    Object.assign(client, {
      attempt(channel: Channel, request: Request, call: CallOptions) {
        process.requests.push(request);
        const send = () => channel.call(request, call);
        return process.fault?.(request, send) ?? send();
      },
    });
    return process;
  }

  const { client, queue } = await start({ exactlyOnce: true });
  const get = async (prefix: string) => (await stage.settle(client.get(prefix, { prefix: true }))).kvs;
  return {
    stage,
    client,
    queue,
    runs,
    warnings,
    start,
    get,
    keys: async (prefix: string) => (await get(prefix)).map((kv) => kv.keyText()),
    runFor: (ms: number) => stage.world.runFor(ms),
    counts: () => stage.settle(queue.counts()),
    failed: () => stage.settle(failedOf(queue)),
    add: (...ids: readonly string[]) => stage.settle(Promise.all(ids.map((id) => queue.add(id, { id })))),
  };
}
