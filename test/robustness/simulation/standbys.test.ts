/** Remote clients need not know the roles that the autopilot changes. The mutants "standby-*" break these rules. */
import { describe, expect, test } from "vitest";
import { BACKUPS } from "../../../src/backup/names.ts";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { NO_CLUSTER } from "../../../src/base/ids.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { GRPC } from "../../../src/protocol/etcd/status.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { outcome } from "../../support/failure.ts";
import { requestIn } from "../../support/memory-exchange.ts";
import { FIVE, followersOf, partition, type Rig, setUp, THREE } from "../../support/replica-scenario.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { listOf } from "../../support/simulated-replicas.ts";
import { enableUsers, grant, PASSWORD } from "../../support/users.ts";

/** The only response after which etcd's Go client retries a write, unless its own deadline has passed. */
const RETRY = { code: GRPC.UNAVAILABLE, message: "there is no connection available" };
const PUT = { key: btoa("k"), value: btoa("v") };
const NAME = encodeUtf8("name");

const startListening = (rig: Rig, hosts: readonly string[]) =>
  rig.world.settle(
    Promise.all(hosts.map((host) => rig.replicas.start(host, { listenClientUrl: `ws://${host}:7400` }))),
  );

async function started(seed: number, hosts: readonly string[], options?: Parameters<typeof setUp>[1]): Promise<Rig> {
  const rig = setUp(seed, options);
  await startListening(rig, hosts);
  await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 3_000);
  await rig.put("a", "1");
  return rig;
}

async function fiveReplicas(seed: number) {
  const rig = await started(seed, FIVE);
  await rig.until(() => rig.replicas.withRole("standby").length === 2, 5_000);
  return { ...rig, standby: rig.replicas.withRole("standby")[0]! };
}

/** With the scheme "ws", the client speaks quorate's protocol. With "http", it speaks gRPC. */
function clientOf({ world }: Rig, scheme: string, hosts: readonly string[], user?: string) {
  const endpoints = hosts.map((host) => `${scheme}://${host}:7400`);
  const credentials = user === undefined ? undefined : { name: user, password: PASSWORD };
  const name = `${user ?? "client"}-${hosts.join("")}`;
  return world.settle(simulatedClient(world, name, endpoints, undefined, scheme === "ws", false, credentials));
}

/**
 * Calls the JSON gateway. `lines` grows with the response, and `ended` resolves with its last line. A lost connection
 * counts as `UNAVAILABLE`, as it does in gRPC.
 */
function post({ world }: Rig, host: string, path: string, body: object, headers: Record<string, string> = {}) {
  const lines: Record<string, unknown>[] = [];
  const request = { method: "POST", path: `/v3/${path}`, headers };
  const ended = requestIn(world, "curl", `http://${host}:7400`, request).then(
    (call) =>
      new Promise<Record<string, unknown> | undefined>((resolve) => {
        call.onData = (bytes) => lines.push(JSON.parse(decodeUtf8(bytes)));
        call.onEnd = () => resolve(lines.at(-1));
        call.onAbort = (reason) => resolve({ code: GRPC.UNAVAILABLE, message: reason });
        call.write(encodeUtf8(JSON.stringify(body)));
        call.end();
      }),
  );
  return { lines, ended };
}

const call = (...args: Parameters<typeof post>) => args[0].world.settle(post(...args).ended);

async function readiness({ world }: Rig, host: string): Promise<number> {
  const request = { method: "GET", path: "/readyz", headers: {} };
  const call = await world.settle(requestIn(world, "probe", `http://${host}:7400`, request));
  return world.settle(
    new Promise((resolve) => {
      call.onHead = resolve;
      call.end();
    }),
  );
}

const memberOf = ({ replicas }: Rig, host: string) => replicas.get(host).autopilot.member;

describe.each(["ws", "http"])("over %s, a standby", (scheme) => {
  test("serves writes, transactions, linearizable reads and watches", async () => {
    const rig = await fiveReplicas(1);
    const { world, standby } = rig;
    const client = await clientOf(rig, scheme, [standby]);
    const watch = client.watch("k");
    expect(await world.settle(outcome(watch.opened()))).toBe("done");
    const { header } = await world.settle(client.put("k", "1"));
    expect(header.memberId).toBe(rig.stateOf(standby).id);
    expect((await world.settle(watch.next())).value?.events[0]?.kv.text()).toBe("1");
    const key = encodeUtf8("k");
    const compare = [{ key, target: "mod", result: "equal", modRevision: header.revision }] as const;
    const txn = client.request({ kind: "txn", compare, success: [{ kind: "deleteRange", key }], failure: [] });
    expect((await world.settle(txn)).result.succeeded).toBe(true);
    await rig.put(rig.replicas.leader!, "2");
    expect(await world.settle(client.getText("key"))).toBe("2");
  });

  test("keeps a lease alive", async () => {
    const rig = await fiveReplicas(2);
    const { world } = rig;
    const client = await clientOf(rig, scheme, [rig.standby]);
    const { id } = await world.settle(client.lease.grant(3));
    await world.settle(client.put("k", "1", { lease: id }));
    const renewals = client.lease.keepAlive(id);
    await world.runFor(7_000);
    expect((await world.settle(client.lease.timeToLive(id, { keys: true }))).keys).toHaveLength(1);
    await world.settle(renewals.close());
    await world.settle(client.lease.revoke(id));
    expect(await world.settle(client.getText("k"))).toBeUndefined();
  });

  test("waits for a lock and for an election", async () => {
    const rig = await fiveReplicas(3);
    const { world } = rig;
    const holder = rig.replicas.get(rig.replicas.leader!).client;
    const client = await clientOf(rig, scheme, [rig.standby]);
    const value = encodeUtf8("value");
    for (const request of [{ kind: "lock", name: NAME } as const, { kind: "campaign", name: NAME, value } as const]) {
      const { result } = await world.settle(holder.request({ kind: "lock", name: NAME }));
      const waiting = outcome(client.request(request));
      expect(await Promise.race([waiting, world.runFor(1_000)])).toBeUndefined();
      await world.settle(holder.request({ kind: "unlock", key: result.key }));
      expect(await world.settle(waiting, 100)).toBe("done");
      const { kv } = (await world.settle(client.request({ kind: "leader", name: NAME }))).result;
      await world.settle(client.request({ kind: "unlock", key: kv.key }));
    }
  });

  test("manages users, and checks their permissions", async () => {
    const rig = await fiveReplicas(4);
    const { world, standby } = rig;
    await world.settle(enableUsers(await clientOf(rig, "ws", [standby]), { ann: "shop/" }));
    const root = await clientOf(rig, scheme, [standby], "root");
    const ann = await clientOf(rig, scheme, [standby], "ann");
    const calls = [ann.put("shop/a", "1"), ann.get("shop/a"), ann.put("b", "1"), ann.get("b"), grant(root, "ann", "c")];
    const outcomes = await world.settle(Promise.all(calls.map(outcome)));
    expect(outcomes).toEqual(["done", "done", "PERMISSION_DENIED", "PERMISSION_DENIED", "done"]);
  });
});

test("a standby serves the JSON gateway, and passes /readyz", async () => {
  const rig = await fiveReplicas(5);
  const { standby } = rig;
  expect(await readiness(rig, standby)).toBe(200);
  await rig.world.settle(enableUsers(rig.replicas.get(standby).client));
  const login = await call(rig, standby, "auth/authenticate", { name: "root", password: PASSWORD });
  const headers = { authorization: String(login!.token) };
  const { key } = PUT;
  expect(await call(rig, standby, "kv/put", PUT)).toMatchObject({ message: "etcdserver: user name is empty" });
  const watch = post(rig, standby, "watch", { create_request: { key, start_revision: 1 } }, headers);
  const name = btoa("name");
  for (const [path, body, response] of [
    ["lease/grant", { ID: 7, TTL: 60 }, { ID: "7" }],
    ["lease/keepalive", { ID: 7 }, { result: { TTL: "60" } }],
    ["kv/put", PUT, { header: { member_id: String(rig.stateOf(standby).id) } }],
    ["kv/range", { key }, { kvs: [PUT] }],
    ["kv/txn", { success: [{ request_delete_range: { key } }] }, { succeeded: true }],
    ["lock/lock", { name: btoa("lock"), lease: 7 }, { key: btoa("lock/7") }],
    ["election/campaign", { name, lease: 7, value: PUT.value }, { leader: { name } }],
    ["election/leader", { name }, { kv: { value: PUT.value } }],
    ["maintenance/status", {}, { isLearner: true }],
  ] as const) {
    expect(await call(rig, standby, path, body, headers)).toMatchObject(response);
  }
  expect(watch.lines[1]).toMatchObject({ result: { events: [{ kv: PUT }] } });
});

test("a write through a standby that may have been applied is not retried", async () => {
  const rig = await fiveReplicas(7);
  const { world, replicas, standby } = rig;
  for (const voter of replicas.voters) world.network.cut(voter, standby);
  const response = await call(rig, standby, "kv/put", PUT, { "grpc-timeout": "500m" });
  expect(response).toMatchObject({ code: GRPC.UNAVAILABLE, message: "etcdserver: request timed out" });
  expect(await call(rig, replicas.leader!, "kv/range", { key: PUT.key })).toMatchObject({ count: "1" });
});

describe("a linearizable read on a standby", () => {
  test("is not confirmed by the leader and both standbys, although they are most of the members", async () => {
    const rig = await fiveReplicas(6);
    const { replicas, standby } = rig;
    partition(rig, [replicas.leader!, ...replicas.withRole("standby")], followersOf(rig));
    const key = btoa("key");
    expect(await call(rig, standby, "kv/range", { key })).toMatchObject({ code: GRPC.UNAVAILABLE });
    expect(await call(rig, standby, "kv/range", { key, serializable: true })).toMatchObject({ count: "1" });
  });

  test.each(Array.from({ length: budget(2, 100) }, (_, i) => i + 1))(
    "sees every acknowledged write, while the standby lags or follows a deposed leader (seed %i)",
    async (seed) => {
      const rig = await fiveReplicas(seed);
      const { world, replicas, standby } = rig;
      const random = world.random("faults");
      const { clock } = world.host("load").boot();
      let [acknowledged, reads, isOver] = [0, 0, false];
      const stale: string[] = [];
      const write = async (host: string): Promise<void> => {
        const response = await post(rig, host, "kv/put", PUT, { "grpc-timeout": "200m" }).ended;
        acknowledged = Math.max(acknowledged, revisionOf(response));
      };
      const read = async (): Promise<void> => {
        const least = acknowledged;
        const seen = revisionOf(await post(rig, standby, "kv/range", { key: PUT.key }).ended);
        if (seen > 0) reads += 1;
        if (seen > 0 && seen < least) stale.push(`read revision ${seen} after ${least} was acknowledged`);
      };
      const load = (async () => {
        while (!isOver) {
          // A replica that the autopilot has removed meanwhile does not listen.
          void Promise.allSettled([read(), ...replicas.voters.map(write)]);
          await sleep(clock, 50);
        }
      })();
      for (let round = 0; round < 3; round++) {
        await rig.until(() => replicas.areReady && replicas.leader !== undefined, 20_000);
        const minority = [replicas.leader!, standby];
        world.network.delay(replicas.leader!, standby, 100 * random());
        await world.runFor(500);
        const majority = FIVE.filter((host) => !minority.includes(host));
        const heal = partition(rig, minority, majority);
        await world.runFor(1_000 + 2_000 * random());
        heal();
        await world.runFor(1_000);
      }
      isOver = true;
      await world.settle(load);
      expect(stale).toEqual([]);
      expect(Math.min(reads, acknowledged)).toBeGreaterThan(20);
    },
  );
});

/** 0 for an error. */
function revisionOf(response: Record<string, unknown> | undefined): number {
  return Number((response?.header as { revision: string } | undefined)?.revision ?? 0);
}

describe("a replica that cannot serve sends etcd's clients to another one", () => {
  async function expectRetries(rig: Rig, host: string): Promise<void> {
    const calls = [
      post(rig, host, "kv/put", PUT),
      post(rig, host, "kv/range", { key: btoa("key"), serializable: true }),
      post(rig, host, "lock/lock", { name: btoa("name") }),
      post(rig, host, "lease/keepalive", { ID: 7 }),
      post(rig, host, "watch", { create_request: { key: PUT.key } }, { "grpc-metadata-hasleader": "true" }),
    ];
    await rig.until(() => calls.every(({ lines }) => lines.length > 0), 100);
    for (const { lines } of calls) expect(lines).toMatchObject([RETRY]);
  }

  test("while it joins and has no state, also without a leader, and serves afterwards", async () => {
    const rig = await started(10, THREE);
    await startListening(rig, ["d"]);
    await rig.until(() => memberOf(rig, "d") !== undefined, 2_000);
    const heal = partition(rig, ["d"], THREE);
    await rig.until(() => memberOf(rig, "d")!.isWithoutLeader, 5_000);
    expect(memberOf(rig, "d")!.clusterId).toBe(NO_CLUSTER);
    await expectRetries(rig, "d");
    expect(await call(rig, "d", "maintenance/snapshot", {})).toMatchObject(RETRY);
    heal();
    await rig.until(() => rig.stateOf("d").role === "standby", 20_000);
    expect(await call(rig, "d", "kv/range", { key: PUT.key })).not.toHaveProperty("kvs");
    expect(await call(rig, "d", "kv/range", { key: btoa("key") })).toMatchObject({ count: "1" });
  });

  test("while its new cluster waits for its voters, so that no write has only one copy", async () => {
    const rig = setUp(11, () => ({ peers: listOf(THREE) }));
    await startListening(rig, THREE);
    await rig.until(() => THREE.some((host) => memberOf(rig, host) !== undefined), 2_000);
    const founder = THREE.find((host) => memberOf(rig, host) !== undefined)!;
    const heal = partition(rig, [founder], THREE);
    await expectRetries(rig, founder);
    expect(await readiness(rig, founder)).toBe(503);
    heal();
    await rig.ready(10_000);
    expect(await call(rig, founder, "kv/put", PUT)).toMatchObject({ header: { revision: "2" } });
  });

  test("while it is sealed, but still serves a snapshot", async () => {
    const rig = await started(12, THREE, withBackup());
    const { replicas } = rig;
    const leader = replicas.leader!;
    // The leader stays until it has uploaded the seal.
    replicas.withoutTarget.add(leader);
    for (const host of THREE) void replicas.close(host);
    await rig.until(() => memberOf(rig, leader)!.raftHost.machine.generation.isSealed, 5_000);
    await expectRetries(rig, leader);
    expect(await call(rig, leader, "maintenance/snapshot", {})).toHaveProperty("result.blob");
  });

  test("once it knows that a later generation has replaced it", async () => {
    const rig = await started(14, THREE, withBackup());
    const { world, replicas } = rig;
    rig.wipe("b");
    partition(rig, ["a"], ["c"]);
    replicas.withoutTarget.add("a");
    await world.settle(replicas.get("c").autopilot.recover({ gone: ["a"] }), 30_000);
    // "a" finds only the marker. With a backup of the new generation, it would stop its member at once.
    for (const name of world.backupTarget.objects.keys()) {
      if (name.startsWith(BACKUPS)) world.backupTarget.objects.delete(name);
    }
    replicas.kill("c");
    replicas.withoutTarget.delete("a");
    await rig.until(() => memberOf(rig, "a")?.raftHost.rejection !== undefined, 20_000);
    await expectRetries(rig, "a");
  });

  test("from the moment in which it has applied its removal", async () => {
    const rig = await fiveReplicas(13);
    const host = followersOf(rig)[0]!;
    const member = memberOf(rig, host)!;
    const head = { method: "POST", path: "/v3/kv/put", headers: {} };
    const begun = await rig.world.settle(requestIn(rig.world, "curl", `http://${host}:7400`, head));
    rig.replicas.get(host).autopilot.handover({});
    await rig.until(() => member.raftHost.machine.removedMembers.has(member.id), 2_000);
    // It must not hear that the others have persisted the removal, or it would stop.
    partition(rig, [host], FIVE);
    await expectRetries(rig, host);
    // The headers of this call came before the removal.
    let response = "";
    begun.onData = (bytes) => (response += decodeUtf8(bytes));
    begun.write(encodeUtf8(JSON.stringify(PUT)));
    begun.end();
    await rig.until(() => response !== "", 100);
    expect(JSON.parse(response)).toMatchObject(RETRY);
  });
});

describe.each(["leader", "follower", "standby"])("the autopilot removes a %s", (role) => {
  async function withTarget(seed: number) {
    const rig = await fiveReplicas(seed);
    const host = { leader: rig.replicas.leader!, follower: followersOf(rig)[0]!, standby: rig.standby }[role]!;
    const other = followersOf(rig)[1]!;
    const { id } = rig.stateOf(host);
    const remove = async (): Promise<void> => {
      rig.replicas.get(host).autopilot.handover({ leave: true });
      await rig.until(() => rig.stateOf(other).members.every((member) => member.id !== id), 5_000);
      await rig.until(() => memberOf(rig, host) === undefined, 5_000);
    };
    return { rig, host, other, remove };
  }

  test.each(["ws", "http"])("and watches and keep-alives over %s continue elsewhere", async (scheme) => {
    const { rig, host, other, remove } = await withTarget(20);
    const { world } = rig;
    const heal = partition(rig, [`client-${host}${other}`], [other]);
    const client = await clientOf(rig, scheme, [host, other]);
    await world.settle(client.get("key"));
    heal();
    // Until the client's first dial of the other endpoint has timed out.
    await world.runFor(5_000);
    const { id, header } = await world.settle(client.lease.grant(3));
    expect(header.memberId).toBe(rig.stateOf(host).id);
    client.lease.keepAlive(id);
    const watch = client.watch("key");
    await world.settle(watch.opened());
    await remove();
    await rig.put(other, "2");
    expect((await world.settle(watch.next())).value?.events[0]?.kv.text()).toBe("2");
    await world.runFor(7_000);
    expect((await world.settle(client.lease.timeToLive(id))).ttl).toBeGreaterThan(0);
  });

  test("and its streams and lock waiters end with UNAVAILABLE. A waiter that returns has kept its place", async () => {
    const { rig, host, other, remove } = await withTarget(21);
    const { world } = rig;
    const lock = (at: string, lease: number) => post(rig, at, "lock/lock", { name: btoa("name"), lease });
    for (const ID of [1, 2, 3]) await call(rig, other, "lease/grant", { ID, TTL: 60 });
    const held = await world.settle(lock(other, 1).ended);
    const waiter = lock(host, 2);
    const watch = post(rig, host, "watch", { create_request: { key: PUT.key } });
    const observer = post(rig, host, "election/observe", { name: btoa("name") });
    await world.runFor(100);
    lock(other, 3);
    await remove();
    for (const { ended } of [watch, observer]) {
      const last = await world.settle(ended);
      expect(last?.error ?? last).toMatchObject({ code: GRPC.UNAVAILABLE });
    }
    // The waiter's key was proposed, so the client must not retry by itself.
    const error = await world.settle(waiter.ended);
    expect(error).toMatchObject({ code: GRPC.UNAVAILABLE });
    expect(error).not.toMatchObject(RETRY);
    const again = lock(other, 2);
    await call(rig, other, "lock/unlock", { key: held!.key });
    expect(await world.settle(again.ended, 100)).toMatchObject({ key: btoa("name/2") });
  });

  test("and no write that a client is told to retry was applied", async () => {
    const { rig, host, other, remove } = await withTarget(22);
    const { world } = rig;
    const { clock } = world.host("load").boot();
    const writes: Promise<Record<string, unknown> | undefined>[] = [];
    const timer = clock.every(0.5, () => {
      const { ended } = post(rig, host, "kv/put", { key: btoa(`w/${writes.length}`) });
      writes.push(ended.catch(() => undefined));
    });
    await world.runFor(20);
    await remove();
    timer.cancel();
    const responses = await world.settle(Promise.all(writes));
    const { kvs } = await world.settle(rig.replicas.get(other).client.get("w/", { prefix: true }));
    const applied = kvs.map(({ key }) => responses[Number(decodeUtf8(key).slice(2))]);
    expect(applied.length).toBeGreaterThan(10);
    expect(applied.filter((response) => response?.message === RETRY.message)).toEqual([]);
    const codes = new Set(responses.flatMap((response) => response?.code ?? []));
    expect([...codes].filter((code) => code !== GRPC.UNAVAILABLE)).toEqual([]);
  });
});
