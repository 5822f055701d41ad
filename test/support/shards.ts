/** Replicas that call `withShards` on virtual time. */
import { EventEmitter, on } from "node:events";
import { expect } from "vitest";
import { onceAborted } from "../../src/base/abort.ts";
import { type Client, type LockHandle, withShards } from "../../src/index.ts";
import { SimulatedCluster, simulatedClient } from "../../src/testing/cluster.ts";
import { Stage } from "./lock-member.ts";

export type Work = (shard: string, leadership: LockHandle, client: Client) => unknown;

export const TTL_MS = 10_000;
export const named = (count: number): string[] => Array.from({ length: count }, (_, i) => `tenant${i}`);
export const untilAborted: Work = (_, { signal }) => new Promise<void>((resolve) => onceAborted(signal, resolve));

export async function openShards(seed = 1) {
  const stage = await Stage.open(seed);
  const { client: observer } = await stage.client();
  const runs: { readonly shard: string; readonly replica: string; readonly from: number; to?: number }[] = [];
  const warnings: string[] = [];
  const urls = stage.cluster.names.map(SimulatedCluster.clientUrl);
  let count = 0;

  async function start(first: readonly string[], work = untilAborted) {
    const name = `web${count++}`;
    const client = await simulatedClient(stage.world, name, urls);
    Object.assign(client.host, { warn: (message: string) => warnings.push(message) });
    const [stop, source, host] = [new AbortController(), new EventEmitter(), stage.world.host(name)];
    const fn = async (shard: string, leadership: LockHandle): Promise<void> => {
      const run: (typeof runs)[number] = { shard, replica: name, from: stage.now };
      runs.push(run);
      try {
        await work(shard, leadership, client);
      } finally {
        run.to = stage.now;
      }
    };
    const call = withShards(client, "locks/t", on(source, "list"), fn, { signal: stop.signal, value: name });
    const replica = {
      name,
      client,
      host,
      source,
      list: first,
      result: "running" as unknown,
      stop: () => stop.abort(),
      kill() {
        host.kill("process");
        for (const run of runs) if (run.replica === name) run.to ??= stage.now;
      },
      setList(list: readonly string[]) {
        replica.list = list;
        source.emit("list", ...list);
      },
    };
    void call
      .then(
        () => "resolved",
        (error: unknown) => error,
      )
      .then((result) => Object.assign(replica, { result }));
    replica.setList(first);
    return replica;
  }

  const running = () => runs.filter(({ to }) => to === undefined);
  const runningShards = () =>
    running()
      .map(({ shard }) => shard)
      .sort();
  const runFor = (ms: number) => stage.world.runFor(ms);
  async function startThree(shards: readonly string[]) {
    const replicas = [];
    for (let i = 0; i < 3; i++) {
      replicas.push(await start(shards));
      await runFor(1_000);
    }
    return replicas;
  }
  /** How many shards each of these replicas runs. */
  const loadsOf = (replicas: readonly { readonly name: string }[]): number[] =>
    replicas.map(({ name }) => running().filter(({ replica }) => replica === name).length);
  return { stage, observer, loadsOf, runs, warnings, start, startThree, running, runningShards, runFor };
}

/** For equal lists: no load exceeds the bound, and no replica idles if there are enough shards. */
export function expectEven(loads: readonly number[], shards: number): void {
  const bound = Math.max(Math.ceil(shards / loads.length), Math.floor((6 * shards) / (5 * loads.length)));
  expect(Math.max(...loads)).toBeLessThanOrEqual(bound);
  if (shards >= loads.length) expect(loads).not.toContain(0);
}

/** Runs all steps at once. */
export function resultOf<T>(steps: Generator<void, T>): T {
  for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value;
}
