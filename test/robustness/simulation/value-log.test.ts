/** The value log: no large value is lost while members crash and the log is garbage collected. */
import { expect, test } from "vitest";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const KEYS = 15;
const SIZES = [10, 1_023, 1_024, 3_000, 9_000, 40_000];
const CRASH_MODES = ["process", "power loss", "torn write"] as const;

const textOf = (n: number): string => `${n}:`.padEnd(SIZES[n % SIZES.length]!, String.fromCharCode(97 + (n % 26)));

test.each([1, 2])("large values survive crashes, snapshots and compactions (seed %i)", async (seed) => {
  const server = { flushBytes: 60_000, trailingBytes: 30_000 };
  const { cluster, world } = await new ScriptedCluster(seed, { server }).ready();
  const random = prng(seed);
  const client = await cluster.client("client");
  /** The newest acknowledged revision of each key. */
  const acknowledged = new Map<string, number>();
  let puts = 0;
  const put = async (): Promise<void> => {
    const key = `k${randomInt(random, 1, KEYS)}`;
    const note = ({ revision }: { readonly revision: number }): void =>
      void acknowledged.set(key, Math.max(acknowledged.get(key) ?? 0, revision));
    await client.put(key, textOf(puts++), { timeoutMs: 20_000 }).then(note, () => {});
    // The log has no value for this one.
    if (puts % 10 === 0) await client.put(key, "", { ignoreValue: true }).then(note, () => {});
  };
  const check = async (serializable: boolean): Promise<void> => {
    for (const [key, revision] of acknowledged) {
      const [kv] = (await world.settle(client.get(key, { serializable, timeoutMs: 30_000 }))).kvs;
      expect(kv!.modRevision).toBeGreaterThanOrEqual(revision);
      expect(kv!.text() === textOf(Number.parseInt(kv!.text(), 10)), key).toBe(true);
    }
  };
  for (let round = 0; round < 10; round++) {
    const putting = Promise.all(Array.from({ length: 32 }, put));
    await world.runFor(randomInt(random, 5, 200));
    const power = CRASH_MODES[randomInt(random, 0, 2)]!;
    const victim = cluster.names[randomInt(random, 0, 2)]!;
    const victims = round % 5 === 4 ? cluster.names : [victim];
    for (const name of victims) cluster.kill(name, power);
    for (const name of victims) if (name !== victim) cluster.start(name);
    await world.settle(putting);
    cluster.compact();
    await world.settle(Promise.all(Array.from({ length: 30 }, put)));
    cluster.start(victim);
    expect(await cluster.ready(), cluster.failures.join("; ")).toBe(true);
    await check(false);
  }
  await world.runFor(10_000);
  await check(true);
  expect(new Set(cluster.names.map((name) => cluster.server(name)!.status().stateHash)).size).toBe(1);
  expect(cluster.failures).toEqual([]);
});
