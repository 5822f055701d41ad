/**
 * The errors that need faults or minutes to occur. They are provoked, and their advice is followed, in the
 * deterministic simulation.
 */
import { expect } from "vitest";
import { encodeUtf8, viewOf } from "../../src/base/bytes.ts";
import { crc32 } from "../../src/base/crc32.ts";
import { type ErrorCode, StoreError } from "../../src/base/errors.ts";
import type { MemberId } from "../../src/base/ids.ts";
import type { Client } from "../../src/client/client.ts";
import type { OperationId } from "../../src/protocol/channel.ts";
import { encodeServerHello } from "../../src/protocol/codec.ts";
import type { Request } from "../../src/protocol/requests.ts";
import type { ServerOptions } from "../../src/server/options.ts";
import { Server } from "../../src/server/server.ts";
import { SimulatedCluster, SimulatedWorld } from "../../src/testing/index.ts";
import type { ProcessWorld } from "../../src/testing/world.ts";
import { connectChannel } from "../../src/transport/channel/client-channel.ts";
import { FROM_SERVER, FrameWriter } from "../../src/transport/channel/client-wire.ts";
import { services } from "../support/queue-services.ts";
import { simulatedClient } from "../support/simulated-client.ts";

/** One error, and what docs/reference/errors.md says to do about it. */
export interface AdviceCase<At> {
  /** A phrase from the error's row. */
  readonly advice: string;
  readonly provoke: (at: At) => Promise<unknown>;
  readonly follow: (at: At, error: StoreError) => Promise<unknown>;
}

/** Retries while the attempt fails with one of `codes`. */
export async function until(
  codes: readonly ErrorCode[],
  attempt: () => Promise<unknown>,
  pause: () => Promise<void> = async () => {},
): Promise<void> {
  for (;;) {
    try {
      await attempt();
      return;
    } catch (error) {
      if (!StoreError.is(error) || !codes.includes(error.code)) throw error;
      await pause();
    }
  }
}

const ALONE = SimulatedCluster.clientUrl("alone");
const LARGE = encodeUtf8("x".repeat(20_000));

/** Three members, `n1` to `n3`, and any further members that a case starts. */
export class Stage {
  readonly world: SimulatedWorld = new SimulatedWorld({ seed: 15 });
  readonly cluster: SimulatedCluster = new SimulatedCluster(this.world, { nodes: 3 });
  readonly #others: Server[] = [];
  #clients = 0;

  async begin(): Promise<void> {
    for (const name of this.cluster.names) this.cluster.start(name);
    expect(await this.cluster.ready()).toBe(true);
    // Members hold their first requests until a leader has deleted the expired keys.
    await this.world.runFor(100);
  }

  end(): void {
    for (const name of this.cluster.names) this.cluster.kill(name, "process");
    for (const server of this.#others) server.kill();
  }

  pass(ms: number): Promise<void> {
    return new Promise((resolve) => this.world.clock.after(ms, resolve));
  }

  async reached(holds: () => boolean): Promise<void> {
    while (!holds()) await this.pass(50);
  }

  get leader(): string {
    return this.cluster.leader!;
  }

  get followers(): readonly string[] {
    return this.cluster.names.filter((name) => name !== this.leader);
  }

  idOf(name: string): MemberId {
    return this.cluster.server(name)!.id;
  }

  /** A client that does not retry unknown outcomes, so that the caller gets those errors. */
  client(...names: readonly string[]): Promise<Client> {
    const urls = (names.length === 0 ? this.cluster.names : names).map((name) => SimulatedCluster.clientUrl(name));
    return simulatedClient(this.world, `client${this.#clients++}`, urls, undefined, false);
  }

  /** Partitions a member from its peers. Clients still reach it. */
  isolate(name: string): void {
    for (const other of this.cluster.names) {
      if (other === name) continue;
      this.cluster.partition(name, other);
      this.cluster.partition(other, name);
    }
  }

  call(request: Request, operation?: OperationId): ReturnType<Server["handle"]> {
    return this.cluster.server(this.leader)!.handle(request, { timeoutMs: 5_000, operation });
  }

  /** Opens a member outside the cluster. */
  async open(
    name: string,
    options: Partial<ServerOptions> = {},
    change: (world: ProcessWorld) => ProcessWorld = (world) => world,
  ): Promise<Server> {
    const host = this.world.host(name);
    if (host.up) host.kill("process");
    const server = await Server.open(change(host.boot()), {
      name,
      bootstrap: { kind: "alone" },
      listenPeerUrl: `ws://${name}:7401`,
      ...options,
      listenClientUrl: `ws://${name}:7400`,
    });
    this.#others.push(server);
    return server;
  }
}

/** After `rejected`, send the request again. After `unknown`, read the data first. */
async function putAgain(client: Client, error: StoreError): Promise<void> {
  const wasApplied = error.outcome === "unknown" && (await client.get("a")).kvs.length > 0;
  if (!wasApplied) await client.put("a", "1");
  expect((await client.get("a")).kvs.map((kv) => [kv.text(), kv.version])).toEqual([["1", 1]]);
}

const OUTCOME = "After `rejected`, retry. After `unknown`, read the data first";
const KEY = encodeUtf8("a");
const put = (value: Uint8Array = encodeUtf8("1")): Request => ({ kind: "put", key: KEY, value, prevKv: true });
const learner = (name: string): Request => ({ kind: "memberAdd", peerUrls: [`ws://${name}:7401`], isLearner: true });
const voter = (name: string): Request => ({ kind: "memberAdd", peerUrls: [`ws://${name}:7401`] });

async function registered(at: Stage): Promise<number> {
  const { result } = await at.call({ kind: "register" });
  return result.kind === "register" ? result.clientId : expect.fail(result.kind);
}

function nth(clientId: number, sequence: number, lowestUnacknowledged: number): OperationId {
  return { clientId, sequence, lowestUnacknowledged };
}

/** Makes the random source return the same ids while `isStuck()`. */
function withStuckRandom(world: ProcessWorld, isStuck: () => boolean): ProcessWorld {
  const { random } = world;
  let last = random.bytes(8);
  const bytes = (length: number): Uint8Array => {
    if (length !== 8) return random.bytes(length);
    if (!isStuck()) last = random.bytes(8);
    return last.slice();
  };
  return { ...world, random: { next: () => random.next(), bytes } };
}

const pair = (names: readonly string[]): ServerOptions["bootstrap"] => ({
  kind: "static",
  clusterToken: "pair",
  members: names.map((name) => ({ name, peerUrl: `ws://${name}:7401`, clientUrl: `ws://${name}:7400` })),
});

/** State that `provoke` leaves for `follow`. */
let isStuck = false;
let later: Client;
let alone: Server;

const otherFormat = (age: string, version: number): AdviceCase<Stage> => ({
  advice: `Start the ${age} version again`,
  provoke: async (at) => {
    await (await at.open("alone")).handle(put(), { timeoutMs: 5_000 });
    const host = at.world.host("alone");
    host.kill("process");
    const file = await host.disk.openFile("tail", { create: false });
    const bytes = (await file.read()).slice();
    // Both slots as that version writes them.
    for (const slot of [bytes.slice(0, 20), bytes.slice(4096, 4116)].entries()) {
      slot[1][4] = version;
      viewOf(slot[1]).setUint32(0, crc32(slot[1].subarray(4)));
      await file.write(4096 * slot[0], slot[1]);
    }
    await file.sync();
    await file.close();
    return at.open("alone").finally(async () => {
      // Simulate that version by restoring the file. Everything else must be untouched.
      const again = await host.disk.openFile("tail", { create: false });
      await again.write(0, bytes);
      await again.close();
    });
  },
  follow: async (at) => {
    const { result } = await (await at.open("alone")).handle({ kind: "range", key: KEY }, { timeoutMs: 5_000 });
    expect(result).toMatchObject({ count: 1 });
  },
});

export const SIMULATED: Partial<Record<ErrorCode, AdviceCase<Stage>>> = {
  UNHEALTHY: {
    advice: "Start the members that are down",
    provoke: (at) => {
      at.cluster.kill(at.followers[0]!, "process");
      return at.call(learner("n4"));
    },
    follow: async (at) => {
      for (const name of at.cluster.names) at.cluster.start(name);
      await until(
        ["UNHEALTHY"],
        () => at.call(learner("n4")),
        () => at.pass(1_000),
      );
    },
  },
  MEMBER_NOT_ENOUGH_STARTED: {
    advice: "Start the members that you have added already, then retry",
    provoke: async (at) => {
      alone = await at.open("alone");
      await alone.handle(voter("second"), { timeoutMs: 5_000 });
      return alone.handle(voter("third"), { timeoutMs: 5_000 });
    },
    follow: async (at) => {
      const { id } = alone.members().find(({ name }) => name === "")!;
      const { peerClusterId: clusterId } = alone;
      await at.open("second", { bootstrap: { kind: "join", id, clusterId, members: alone.members() } });
      await until(
        ["UNHEALTHY", "MEMBER_NOT_ENOUGH_STARTED"],
        () => alone.handle(voter("third"), { timeoutMs: 5_000 }),
        () => at.pass(1_000),
      );
    },
  },
  MEMBER_EXISTS: {
    advice: "Retry: each new member gets a random id",
    provoke: async (at) => {
      isStuck = false;
      alone = await at.open("alone", {}, (world) => withStuckRandom(world, () => isStuck));
      await alone.handle(learner("second"), { timeoutMs: 5_000 });
      isStuck = true;
      return alone.handle(voter("third"), { timeoutMs: 5_000 });
    },
    follow: () => {
      isStuck = false;
      return alone.handle(voter("third"), { timeoutMs: 5_000 });
    },
  },
  NO_LEADER: {
    advice: "Start the members that are down",
    provoke: async (at) => {
      const all = await at.client();
      const { id } = await all.lease.grant(600);
      const [one, ...others] = at.cluster.names;
      later = await at.client(one!);
      for (const name of others) at.cluster.kill(name, "process");
      await at.pass(5_000);
      return later.lease.keepAliveOnce(id, { timeoutMs: 2_000 });
    },
    follow: async (at) => {
      for (const name of at.cluster.names) at.cluster.start(name);
      const { leases } = await later.lease.list({ timeoutMs: 30_000 });
      await later.lease.keepAliveOnce(leases[0]!, { timeoutMs: 30_000 });
    },
  },
  LEADER_CHANGED: {
    advice: OUTCOME,
    provoke: async (at) => {
      const old = at.leader;
      at.isolate(old);
      // Call the member directly, because the client would retry a rejected request.
      const call = at.cluster.server(old)!.handle(put(), { timeoutMs: 60_000 });
      call.catch(() => {});
      await at.reached(() => at.cluster.leader !== undefined && at.cluster.leader !== old);
      at.cluster.heal();
      return call;
    },
    follow: async (at, error) => putAgain(await at.client(), error),
  },
  STOPPED: {
    advice: "Ask another member, or start this member again",
    provoke: async (at) => {
      const old = at.leader;
      at.isolate(old);
      const call = at.cluster.server(old)!.handle(put(), { timeoutMs: 60_000 });
      call.catch(() => {});
      await at.cluster.server(old)!.close();
      return call;
    },
    follow: async (at, error) => putAgain(await at.client(), error),
  },
  TIMEOUT: {
    advice: OUTCOME,
    provoke: async (at) => {
      const client = await at.client(at.leader);
      await client.get("a");
      at.isolate(at.leader);
      return client.put("a", "1", { timeoutMs: 1_000 });
    },
    follow: async (at, error) => {
      at.cluster.heal();
      await putAgain(await at.client(), error);
    },
  },
  // Simulated, because a busy member responds too late, and the caller then gets `TIMEOUT`.
  DEADLINE_EXCEEDED: {
    advice: "read the data first",
    provoke: async (at) => {
      const client = (later = await at.client());
      await services(client).lock("held");
      return services(client).lock("held", { lease: (await client.lease.grant(60)).id, timeoutMs: 100 });
    },
    follow: async () => {
      const { kvs } = await later.get("held/", { prefix: true });
      expect(kvs).toHaveLength(1);
      await services(later).unlock(kvs[0]!.key);
      await services(later).lock("held");
    },
  },
  CONNECTION_LOST: {
    advice: OUTCOME,
    provoke: async (at) => {
      const client = await at.client(at.leader);
      await client.get("a");
      const call = client.put("a", "1");
      call.catch(() => {});
      await at.pass(1);
      at.cluster.kill(at.leader, "process");
      return call;
    },
    follow: async (at, error) => putAgain(await at.client(), error),
  },
  LEADER_TRANSFER_TIMEOUT: {
    advice: "Check which member leads (`quorate status`), then retry",
    provoke: async (at) => {
      const [target] = at.followers;
      at.cluster.pause(target!, true);
      return (await at.client()).moveLeader(at.idOf(target!), { timeoutMs: 500 });
    },
    follow: async (at) => {
      for (const name of at.cluster.names) at.cluster.pause(name, false);
      const client = await at.client();
      const status = async () => client.status(SimulatedCluster.clientUrl(at.cluster.names[0]!));
      const { leader } = await status();
      const target = at.cluster.names.map((name) => at.idOf(name)).find((id) => id !== leader)!;
      await client.moveLeader(target);
      await until([], async () => expect((await status()).leader).toBe(target));
    },
  },
  TOO_MANY_REQUESTS: {
    advice: "wait for responses before you send more",
    provoke: async (at) => {
      const { clock, log, network } = at.world.host("eager").boot();
      const connection = await network.dial(SimulatedCluster.clientUrl("n1"), {
        maxFrameBytes: 1 << 20,
        timeoutMs: 1_000,
      });
      const channel = await connectChannel(connection, { clock, log, timeoutMs: 1_000, maxCalls: 2 });
      const calls = [1, 2, 3].map(() => channel.call(put(), { timeoutMs: 5_000 }));
      const ends = await Promise.allSettled(calls);
      await channel.call(put(), { timeoutMs: 5_000 });
      return Promise.all(ends.map((end) => (end.status === "rejected" ? Promise.reject(end.reason) : end.value)));
    },
    follow: async () => {}, // the call after the responses, above
  },
  CLUSTER_MISMATCH: {
    advice: "Give addresses of one cluster only",
    provoke: async (at) => {
      await at.open("alone");
      const client = await at.client("n1", "alone");
      await client.status(SimulatedCluster.clientUrl("n1"));
      return client.status(ALONE);
    },
    follow: async (at) => {
      await (await at.client("alone")).put("a", "1");
      await (await at.client()).put("a", "1");
    },
  },
  PROTOCOL_VERSION: {
    advice: "Run versions that work together",
    provoke: async (at) => {
      const { network } = at.world.host("alone").boot();
      const writer = new FrameWriter(64);
      const limits = { maxMessageBytes: 1, maxCalls: 1, maxCallBytes: 1 };
      const { clusterId, id: memberId } = at.cluster.server("n1")!;
      writer.plain(FROM_SERVER.hello, encodeServerHello({ clusterId, memberId, ...limits }, 9));
      const greeting = writer.finish();
      await network.listen({
        url: ALONE,
        maxFrameBytes: 1 << 20,
        allowedOrigins: [],
        onConnection: (connection) => connection.send(greeting),
      });
      return (await at.client("alone")).put("a", "1");
    },
    follow: async (at) => {
      await at.open("alone");
      await (await at.client("alone")).put("a", "1");
    },
  },
  UNAUTHENTICATED: {
    advice: "give the secret that the others have",
    provoke: async (at) => {
      const bootstrap = pair(["one", "two"]);
      // The member that dials gets the error.
      const [one, two] = [
        at.open("one", { bootstrap, secret: "right" }),
        at.open("two", { bootstrap, secret: "wrong" }),
      ];
      return Promise.all([one, two]);
    },
    follow: async (at) => {
      const open = (name: string) => at.open(name, { bootstrap: pair(["one", "two"]), secret: "right" });
      const [one] = await Promise.all([open("one"), open("two")]);
      await one.handle(put(), { timeoutMs: 5_000 });
    },
  },
  STATE_CORRUPT: {
    advice: "run the commands in the message",
    provoke: async (at) => {
      const { names } = at.cluster;
      await at.pass(1_000);
      at.cluster.kill("n3", "process");
      await at.world.host("n3").disk.remove("state-1");
      return at.open("n3", { bootstrap: pair(names) });
    },
    follow: async (at, error) => {
      expect(error.message).toMatch(/run `quorate member replace n3.*`. If that succeeds, delete its data directory/);
      // The same steps as the command, which test/e2e/cli/recovery.test.ts runs for a corrupt WAL.
      at.world.host("n3").kill("process");
      await at.cluster.replace("n3");
      await at.reached(() => at.cluster.converged);
    },
  },
  FORMAT_TOO_NEW: otherFormat("newer", 9),
  FORMAT_TOO_OLD: otherFormat("older", 2),
  DISK_FAILED: {
    advice: "The member exits. Check its disk, then start it again",
    provoke: async (at) => {
      const server = await at.open("alone");
      at.world.host("alone").disk.failNextWrite("DISK_FAILED", "wal");
      server.handle(put(), { timeoutMs: 5_000 }).catch(() => {});
      throw await server.stopped;
    },
    follow: async (at, error) => {
      await at.open("alone");
      await putAgain(await at.client("alone"), error);
    },
  },
  DISK_FULL: {
    advice: "The member exits. Free space on its disk, then start it again",
    provoke: async (at) => {
      const server = await at.open("alone");
      at.world.host("alone").disk.fillUp(0);
      server.handle(put(), { timeoutMs: 5_000 }).catch(() => {});
      throw await server.stopped;
    },
    follow: async (at, error) => {
      at.world.host("alone").disk.fillUp(undefined);
      await at.open("alone");
      await putAgain(await at.client("alone"), error);
    },
  },
  CLIENT_SESSION_EXPIRED: {
    advice: "registers again by itself",
    provoke: async (at) => at.call(put(), nth(12_345, 1, 1)),
    follow: async (at) => at.call(put(), nth(await registered(at), 1, 1)),
  },
  DUPLICATE_SEQUENCE: {
    advice: "Give a new write a higher number than all acknowledged writes have",
    provoke: async (at) => {
      const clientId = await registered(at);
      await at.call(put(), nth(clientId, 2, 2));
      return at.call(put(), nth(clientId, 1, 1));
    },
    follow: async (at) => at.call(put(), nth(await registered(at), 3, 2)),
  },
  TOO_MANY_INFLIGHT_WRITES: {
    advice: "Wait for the response to the oldest write, or register again",
    provoke: async (at) => at.call(put(), nth(await registered(at), 5_000, 1)),
    follow: async (at) => {
      await at.call(put(), nth(await registered(at), 5_000, 5_000));
      await at.call(put(), nth(await registered(at), 1, 1));
    },
  },
  RESULT_EVICTED: {
    advice: "If you need its result, read the keys at `details.revision`",
    provoke: async (at) => {
      const clientId = await registered(at);
      await at.call(put(LARGE));
      // Its response contains the previous value.
      await at.call(put(), nth(clientId, 1, 1));
      return at.call(put(), nth(clientId, 1, 1));
    },
    follow: async (at, { details }) => {
      const client = await at.client();
      expect((await client.get("a", { revision: Number(details.revision) })).kvs[0]?.text()).toBe("1");
      expect((await client.get("a", { revision: Number(details.revision) - 1 })).kvs[0]?.value).toHaveLength(20_000);
    },
  },
};
