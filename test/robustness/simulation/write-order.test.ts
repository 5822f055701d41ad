/** While nothing fails, the members apply a client's puts, deletes and transactions in the order of their calls. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ADMISSION, type Client, type ClientOptions } from "../../../src/client/client.ts";
import { compare, op } from "../../../src/client/txn.ts";
import type { ResponseHeader } from "../../../src/protocol/key-value.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { simulatedClient } from "../../../src/testing/cluster.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { budget } from "../../support/budget.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";

const MIB = 1 << 20;
const TIMEOUT_MS = 600_000;

type Write = (client: Client, key: string, value: Uint8Array) => Promise<{ readonly header: ResponseHeader }>;

const put: Write = (client, key, value) => client.put(key, value);
const WRITES: Readonly<Record<string, Write>> = {
  put,
  "put with a ttl": (client, key, value) => client.put(key, value, { ttl: 3_600 }),
  "put in a namespace": (client, key, value) => client.namespace("app/").put(key, value),
  "put with a signal": (client, key, value) => client.put(key, value, { signal: new AbortController().signal }),
  delete: (client, key) => client.delete(key),
  txn: (client, key, value) => client.txn().then(op.put(key, value)).commit(),
  "txn that only reads after its compare": (client, key) =>
    client
      .txn()
      .if(compare.version("missing", ">", 0))
      .then(op.delete(key))
      .else(op.get("missing"))
      .commit(),
};

/** A follower is the first endpoint of each client. */
const ROUTES = ["switches to the leader", "stays with a follower", "embedded in a follower"] as const;

class Scene extends ScriptedCluster {
  /** The revision of each write, in the order of the calls. */
  readonly #revisions: Promise<number>[] = [];

  async client(route: (typeof ROUTES)[number], options: Partial<ClientOptions> = {}): Promise<Client> {
    const names = [...this.followers, this.cluster.leader!];
    const common = { timeoutMs: TIMEOUT_MS, ...options };
    if (route === "embedded in a follower") {
      const { clock, random } = this.world.host("app").boot();
      return inProcessClient({ clock, random, channel: this.cluster.server(names[0]!)!.channel(), ...common });
    }
    return simulatedClient(this.world, "app", names.map(SimulatedCluster.clientUrl), ({ random }) => ({
      random: { next: () => 0, bytes: (length) => random.bytes(length) },
      preferLeader: route === "switches to the leader",
      ...common,
    }));
  }

  write(client: Client, write: Write, bytes: number = 1): Promise<number> {
    const key = `k${this.#revisions.length % 5}`;
    const revision = write(client, key, new Uint8Array(bytes)).then(({ header }) => header.revision);
    this.#revisions.push(revision);
    return revision;
  }

  /** Each write must succeed. One that changes nothing has the revision of the write before it. */
  async expectOrder(): Promise<void> {
    let revisions: number[] = [];
    while (revisions.length < this.#revisions.length) {
      revisions = await this.world.settle(Promise.all(this.#revisions), TIMEOUT_MS);
    }
    expect(revisions.length).toBeGreaterThan(1);
    expect(revisions.findIndex((revision, i) => revision < (revisions[i - 1] ?? 0))).toBe(-1);
  }
}

interface Pressure {
  readonly server?: Partial<ServerOptions>;
  readonly client?: Partial<ClientOptions>;
  /** The most writes in one burst, and the size of their values. */
  readonly burst: number;
  readonly bytes?: number;
  /** Runs before the writes. Resolves with a check that the pressure was there. */
  begin?(scene: Scene, client: Client): Promise<() => Promise<void> | void>;
}

const PRESSURES: Readonly<Record<string, Pressure>> = {
  "on a new client": { burst: 20 },
  "with more writes than a registration takes": { burst: 700 },
  "while the client queues writes": { burst: 30, client: { writeLimits: { ...ADMISSION, calls: 4 } } },
  "while a follower's connection to the leader is full": {
    burst: 8,
    bytes: MIB / 2,
    async begin({ world, cluster, followers }) {
      world.network.throttle(followers[0]!, cluster.leader!, 50 * MIB);
      return () => {};
    },
  },
  "while writes wait for early compactions": {
    burst: 30,
    bytes: 4_000,
    server: { quotaBackendBytes: 200_000 },
    async begin(scene, client) {
      for (let i = 0; i < 40; i++) await scene.settle(scene.write(client, put, 4_000));
      return () => expect(scene.cluster.server("n1")!.raftHost.machine.compactRevision).toBeGreaterThan(1);
    },
  },
  "behind large responses": {
    burst: 10,
    async begin({ world, cluster }, client) {
      await world.settle(client.put("large", new Uint8Array(MIB)));
      for (const name of cluster.names) world.network.throttle(name, "app", 200 * MIB);
      const reads = Promise.all(Array.from({ length: 24 }, () => client.get("large")));
      return async () => expect(await world.settle(reads)).toHaveLength(24);
    },
  },
};

const seed = testSeed();

test.each(Object.entries(PRESSURES))(`writes keep their order %s (seed ${seed})`, async (_, pressure) => {
  const burst = fc.record({
    kinds: fc.array(fc.constantFrom(...Object.keys(WRITES)), { minLength: 1, maxLength: 4 }),
    count: fc.integer({ min: Math.ceil(pressure.burst / 2), max: pressure.burst }),
    /** Each response to this burst starts another write, so calls also arrive between those that a queue releases. */
    continues: fc.boolean(),
    pauseMs: fc.constantFrom(0, 1, 2, 5, 20),
  });
  const bursts = fc.array(burst, { minLength: 6, maxLength: 8 });
  for (const route of ROUTES) {
    const property = fc.asyncProperty(fc.nat(), fc.boolean(), bursts, async (worldSeed, exactlyOnce, plan) => {
      const scene = await new Scene(worldSeed, { server: pressure.server ?? {} }).ready();
      const client = await scene.client(route, { exactlyOnce, ...pressure.client });
      const check = await pressure.begin?.(scene, client);
      for (const { kinds, count, continues, pauseMs } of plan) {
        for (let i = 0; i < count; i++) {
          const write = WRITES[i % 2 === 0 ? "put" : kinds[(i >> 1) % kinds.length]!]!;
          const written = scene.write(client, write, pressure.bytes);
          if (continues) void written.then(() => scene.write(client, put));
        }
        await scene.world.runFor(pauseMs);
      }
      await scene.expectOrder();
      await check?.();
      await scene.settle(client.close());
      for (const name of scene.cluster.names) scene.cluster.kill(name, "process");
    });
    await fc.assert(property, { seed, numRuns: budget(1, 30), endOnFailure: true });
  }
});

test("writes keep their order if only one of two client sessions has expired", async () => {
  const scene = await new Scene(seed, { nodes: 1 }).ready();
  const client = await scene.client("switches to the leader");
  const burst = (): Promise<void> => {
    for (let i = 0; i < 3_000; i++) void scene.write(client, put);
    return scene.expectOrder();
  };
  await burst();
  for (let minute = 0; minute < 12; minute++) {
    void scene.write(client, put);
    await scene.world.runFor(60_000);
  }
  expect(scene.cluster.server("n1")!.metricSources().counts.clientSessions.clients).toBe(1);
  await burst();
  await scene.settle(client.close());
});
