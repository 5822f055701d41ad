/**
 * What clients see after a recovery: their old leases, and the lock delay
 * (docs/internals/design/backups.md#after-a-recovery).
 */
import { describe, expect, test } from "vitest";
import { concatBytes, decodeUtf8, EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { type LeaseId, leaseId, revision } from "../../../src/base/ids.ts";
import { compare, op } from "../../../src/client/txn.ts";
import { type EphemeralKey, putEphemeral } from "../../../src/concurrency/ephemeral-key.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, tryAcquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { withReadLock, withSemaphore } from "../../../src/concurrency/locks/shared-lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { withShards } from "../../../src/concurrency/shards/shards.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { ANONYMOUS } from "../../../src/protocol/identity.ts";
import type { RecoveryRequest } from "../../../src/replica/status.ts";
import { isInLockDelay, LOCK_TIMER, lockDelayLease } from "../../../src/state-machine/lock-delay.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import { requestIn } from "../../support/memory-exchange.ts";
import { services } from "../../support/queue-services.ts";
import { followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

/** Longer than all timeouts of a member. */
const DELAY_MS = 30_000;
const FIXED = { lockDelayMs: DELAY_MS };
/** The default: each lock waits for its own TTL. */
const BY_TTL = {};
const URL = "http://db:7400";

/** The replica "a" has a client port. */
async function running(seed: number, hosts: readonly string[] = ["a"]): Promise<Rig> {
  let starts = 0;
  const rig = await started(seed, hosts, (replicas) => ({
    ...withBackup()(replicas),
    listenClientUrl: starts++ === 0 ? "ws://db:7400" : undefined,
  }));
  // The backups begin with the first snapshot.
  await rig.world.runFor(500);
  return rig;
}

/** Goes back to before `mistake`. */
async function goBack(rig: Rig, mistake: () => Promise<unknown> = async () => {}, delay: RecoveryRequest = FIXED) {
  const to = String((await rig.put("a", "good")).header.revision);
  await rig.world.settle(mistake());
  const { autopilot } = rig.replicas.get("a");
  const request: RecoveryRequest = { to, ...delay };
  const recovery = await rig.world.settle(autopilot.recover(request), 120_000);
  const startedAt = rig.world.clock.now();
  await rig.ready(15_000);
  return { ...recovery, elapsedMs: () => rig.world.clock.now() - startedAt };
}

const grant = async ({ world, replicas }: Rig, ttl = 600): Promise<LeaseId> =>
  (await world.settle(replicas.get("a").client.lease.grant(ttl))).id;
const keysOf = async ({ world, replicas }: Rig, prefix: string): Promise<string[]> =>
  (await world.settle(replicas.get("a").client.get(prefix, { prefix: true }))).kvs.map((kv) => kv.keyText());

/** A call of etcd's JSON gateway. It is sent once, as etcd's clients send a write. */
async function post({ world }: Rig, path: string, body: object, headers = {}) {
  const call = await requestIn(world, "remote", URL, { method: "POST", path: `/v3/${path}`, headers });
  const chunks: Uint8Array[] = [];
  call.onData = (bytes) => chunks.push(bytes);
  const response = new Promise<Record<string, unknown>>((resolve) => {
    call.onEnd = () => resolve(JSON.parse(decodeUtf8(concatBytes(chunks))));
    call.onAbort = (error) => resolve({ error });
  });
  call.write(encodeUtf8(JSON.stringify(body)));
  call.end();
  return { response, cancel: () => call.cancel() };
}
const responseTo = async (...call: Parameters<typeof post>) => (await post(...call)).response;

/** The transaction of Go's `Mutex`. With a `createRevision`, that of `Election.Proclaim`. */
function goTxn(name: string, lease: LeaseId, createRevision = 0): object {
  const key = btoa(`${name}/${lease.toString(16)}`);
  return {
    compare: [{ key, target: "CREATE", create_revision: createRevision }],
    success: [{ request_put: { key, lease: `${lease}` } }],
  };
}

/** The lock of npm's etcd3, of Python's clients and of Patroni. */
function oneKeyTxn(name: string, lease: LeaseId): object {
  const key = btoa(name);
  return {
    compare: [{ key, target: "CREATE", create_revision: 0 }],
    success: [{ request_put: { key, lease: `${lease}` } }],
  };
}

/** Sends keep-alives, and ignores their failures, as tooz does. */
function heartbeat({ world, replicas }: Rig, lease: LeaseId, host = "a") {
  return world.clock.every(
    3_000,
    () =>
      void replicas
        .get(host)
        .client.lease.keepAliveOnce(lease)
        .catch(() => {}),
  );
}

/** Loses the only replica with its disk, and recovers from the backups with the default delay. */
async function recoverLost(rig: Rig, request: RecoveryRequest = {}): Promise<void> {
  await rig.world.runFor(6_000);
  rig.replicas.kill("a", "power loss");
  rig.world.host("a").replaceDisk();
  await rig.start(["a"], { listenClientUrl: "ws://db:7400" });
  await rig.world.settle(rig.replicas.get("a").autopilot.recover(request), 120_000);
  await rig.ready(15_000);
}

describe("a lease from before a recovery", () => {
  test("cannot be renewed, and keeps its keys until it expires", async () => {
    const rig = await running(1);
    const { world } = rig;
    const { client } = rig.replicas.get("a");
    const lease = await grant(rig, 20);
    await world.settle(client.put("data/leased", "", { lease }));
    await world.settle(client.put("data/other", "", { lease }));
    await world.settle(client.put("data/ttl", "", { ttl: 20 }));
    await goBack(rig, () => services(client).lock("lock", { lease }));
    await world.runFor(15_000);
    await expect(world.settle(client.lease.keepAliveOnce(lease))).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
    await expect(world.settle(Session.open(client, { lease }))).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
    await world.settle(client.put("data/leased", "changed", { lease }));
    expect(await keysOf(rig, "data/")).toEqual(["data/leased", "data/other", "data/ttl"]);
    await world.runFor(6_000);
    expect(await keysOf(rig, "data/")).toEqual([]);
  });

  test("stays lost over a clean restart, and a new lease stays alive", async () => {
    const rig = await running(5);
    const lost = await grant(rig);
    await goBack(rig);
    const live = await grant(rig);
    await rig.close("a");
    await rig.start(["a"]);
    const { lease } = rig.replicas.get("a").client;
    await expect(rig.world.settle(lease.keepAliveOnce(lost))).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
    expect(await rig.world.settle(lease.keepAliveOnce(live))).toMatchObject({ ttl: 600 });
  });

  test("takes no lock", async () => {
    const rig = await running(2);
    const lease = await grant(rig);
    await goBack(rig);
    await rig.world.runFor(DELAY_MS + 1_000);
    const locking = services(rig.replicas.get("a").client).lock("lock", { lease });
    await expect(rig.world.settle(locking)).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
    expect(await rig.world.settle(responseTo(rig, "kv/txn", goTxn("lock", lease)))).toMatchObject({
      error: "etcdserver: requested lease not found",
    });
  });

  test.each(["ws:", "http:"])("does not keep a live process from registering again, over %s", async (scheme) => {
    const rig = await running(6);
    const { world } = rig;
    const client = await world.settle(simulatedClient(world, "remote", [URL.replace("http:", scheme)]));
    await world.settle(client.put("services/7", "earlier process", { lease: await grant(rig) }));
    let registration: EphemeralKey | undefined;
    await goBack(rig, async () => (registration = await putEphemeral(client, "services/7", "live process")));
    await world.runFor(10_000);
    expect(await world.settle(client.getText("services/7"))).toBe("live process");
    expect(registration!.signal.aborted).toBe(false);
  });

  test("loses its key to a live process whose registration is not in the backup", async () => {
    const rig = await running(6);
    const { world } = rig;
    const client = await world.settle(simulatedClient(world, "remote", [URL.replace("http:", "ws:")]));
    const { revision } = await world.settle(client.put("services/7", "earlier process", { lease: await grant(rig) }));
    const registration = await world.settle(putEphemeral(client, "services/7", "live process"));
    await recoverLost(rig, { to: String(revision) });
    await world.runFor(10_000);
    expect(await world.settle(client.getText("services/7"))).toBe("live process");
    expect(registration.signal.aborted).toBe(false);
  });

  test("does not keep the shards of a live process idle", async () => {
    const rig = await running(6);
    const client = await rig.world.settle(simulatedClient(rig.world, "remote", [URL.replace("http:", "ws:")]));
    const polled = new Set<string>();
    void withShards(client, "locks/t", ["a", "b"], (shard) => polled.add(shard));
    await rig.until(() => polled.size === 2, 2_000);
    await goBack(rig);
    await rig.world.runFor(DELAY_MS);
    polled.clear();
    await rig.until(() => polled.size === 2, 30_000);
  });

  test("frees its id for a new lease when it is revoked", async () => {
    const rig = await running(3);
    const { lease } = rig.replicas.get("a").client;
    const id = await grant(rig);
    await goBack(rig);
    await expect(rig.world.settle(lease.grant(60, { id }))).rejects.toMatchObject({ code: "LEASE_EXISTS" });
    await rig.world.settle(lease.revoke(id));
    await rig.world.settle(lease.grant(60, { id }));
    expect(await rig.world.settle(lease.keepAliveOnce(id))).toMatchObject({ ttl: 60 });
  });

  test("ends the session of our client on etcd's API, which is not told of the recovery", async () => {
    const rig = await running(4);
    const { world } = rig;
    const session = await world.settle(Session.open(await world.settle(simulatedClient(world, "remote", [URL]))));
    await goBack(rig, () => new Mutex(session, "lock").lock());
    expect(await world.until(() => session.signal.aborted, 25_000)).toBe(true);
    expect(session.signal.reason).toMatchObject({ cause: { code: "LEASE_NOT_FOUND" } });
  });
});

describe("during the lock delay", () => {
  test("all kinds of locks wait, and are then granted", async () => {
    const rig = await running(10);
    const { world } = rig;
    const { client } = rig.replicas.get("a");
    const { elapsedMs, revision: first } = await goBack(rig);
    const overEtcd = await world.settle(simulatedClient(world, "remote", [URL]));
    const session = await world.settle(Session.open(client));
    const { lease } = session;
    const granted = async (path: string, body: object) =>
      expect(await responseTo(rig, path, body)).not.toHaveProperty("error");
    const calls: Record<string, () => Promise<unknown>> = {
      withLock: () => withLock(client, "a", () => {}),
      "several names": () => withLock(client, ["b", "c"], () => {}),
      tryAcquireLock: async () => expect(await tryAcquireLock(client, "d", { timeoutMs: 2 * DELAY_MS })).toBeDefined(),
      withLeadership: () => withLeadership(client, "e", () => {}),
      withSemaphore: () => withSemaphore(client, "f", 2, () => {}),
      withReadLock: () => withReadLock(client, "g", () => {}),
      Mutex: () => new Mutex(session, "h").lock(),
      Election: () => new Election(session, "i").campaign("value"),
      "our client on etcd's API": () => acquireLock(overEtcd, "j"),
      "the lock service": () => services(client).lock("k"),
      "etcd's Lock": () => granted("lock/lock", { name: btoa("l") }),
      "etcd's Campaign": () => granted("election/campaign", { name: btoa("m"), lease: `${lease}` }),
      "Go's Mutex": () => granted("kv/txn", goTxn("n", lease)),
    };
    const waits = Object.entries(calls).map(async ([name, call]) => {
      await call();
      return elapsedMs() < DELAY_MS - 500 || elapsedMs() > DELAY_MS + 3_000 ? `${name}: ${elapsedMs()} ms` : [];
    });
    // Nobody can prolong the delay.
    const renewal = sleep(world.clock, 10_000).then(() => client.lease.keepAliveOnce(lockDelayLease(first)));
    renewal.catch(() => {});
    expect((await world.settle(Promise.all(waits), 2 * DELAY_MS)).flat()).toEqual([]);
  });

  test("a service registers as NAME/LEASE-ID at once, and a former leader learns at once that it is none", async () => {
    const rig = await running(11);
    const { client } = rig.replicas.get("a");
    const { elapsedMs } = await goBack(rig);
    const lease = await grant(rig);
    void (await rig.world.settle(post(rig, "kv/txn", goTxn("lock", lease))));
    await rig.world.settle(responseTo(rig, "kv/put", { key: btoa(`api/${lease}`), lease: `${lease}` }));
    await rig.world.settle(client.put(`api/${lease.toString(16)}`, "", { lease }));
    expect(await keysOf(rig, "api/")).toHaveLength(2);
    const proclaimed = await rig.world.settle(responseTo(rig, "kv/txn", goTxn("election", lease, 2)));
    expect(Object.keys(proclaimed)).toEqual(["header"]);
    const key = encodeUtf8(`election/${lease.toString(16)}`);
    const proclaiming = services(client).proclaim(
      { name: encodeUtf8("election"), key, revision: revision(2), lease },
      "",
    );
    await expect(rig.world.settle(proclaiming)).rejects.toMatchObject({ code: "ELECTION_NOT_LEADER" });
    expect(elapsedMs()).toBeLessThan(2_000);
  });

  test("the member's own timeout does not run", async () => {
    const rig = await running(16);
    await goBack(rig);
    const { response } = await rig.world.settle(post(rig, "kv/txn", goTxn("lock", await grant(rig))));
    const { machine } = rig.replicas.get("a").autopilot.member!.raftHost;
    await rig.until(() => !isInLockDelay(machine), 2 * DELAY_MS);
    const { disk } = rig.world.host("a");
    disk.stall(true);
    await rig.world.runFor(1_000);
    disk.stall(false);
    expect(await rig.world.settle(response)).toMatchObject({ succeeded: true });
  });

  test("a request is dropped when its caller cancels, or its own timeout passes", async () => {
    const rig = await running(12);
    await goBack(rig);
    const lease = await grant(rig);
    const calls = [post(rig, "kv/txn", goTxn("locks/a", lease)), post(rig, "lock/lock", { name: btoa("locks/b") })];
    const sent = await rig.world.settle(Promise.all(calls));
    const timed = responseTo(rig, "kv/txn", goTxn("locks/c", lease), { "grpc-timeout": "1S" });
    expect(await rig.world.settle(timed, 2_000)).toMatchObject({ error: "etcdserver: request timed out" });
    for (const call of sent) call.cancel();
    await rig.world.runFor(DELAY_MS + 1_000);
    expect(await keysOf(rig, "locks/")).toEqual([]);
  });

  test.each(["seals", "closes"])(
    "a request fails at once when its member %s, and Go's client may retry",
    async (how) => {
      const rig = await running(13);
      await goBack(rig);
      const { response } = await rig.world.settle(post(rig, "kv/txn", goTxn("lock", await grant(rig))));
      await rig.world.runFor(1_000);
      const member = rig.replicas.get("a").autopilot.member!;
      if (how === "closes") void member.close();
      else {
        void rig.replicas.close("a");
        await rig.until(() => member.raftHost.machine.generation.isSealed, 5_000);
        // The member runs on until it has uploaded the seal.
        rig.world.backupTarget.fault = "down";
      }
      const soon = Promise.race([response, sleep(rig.world.clock, 500)]);
      expect(await rig.world.settle(soon)).toMatchObject({ error: "there is no connection available" });
    },
  );

  test("a request fails when its member has lost the cluster", async () => {
    const rig = await running(14, THREE);
    await goBack(rig);
    await rig.until(() => followersOf(rig).length === 2, 10_000);
    const { response } = await rig.world.settle(post(rig, "kv/txn", goTxn("lock", await grant(rig))));
    partition(rig, ["a"], ["b", "c"]);
    expect(await rig.world.settle(response, 10_000)).toMatchObject({ error: "etcdserver: no leader" });
  });

  test("a member holds at most 16,384 requests, and serves others meanwhile", { tags: ["nightly"] }, async () => {
    const rig = await running(15);
    const { world } = rig;
    await goBack(rig);
    const lease = await grant(rig);
    const member = rig.replicas.get("a").autopilot.member!;
    const hold = (name: number, signal?: AbortSignal) => {
      const put = { kind: "put", key: encodeUtf8(`${name}/${lease}`), value: EMPTY, lease } as const;
      const txn = { kind: "txn", compare: [], success: [put], failure: [] } as const;
      return member.handle(txn, { timeoutMs: 2 * DELAY_MS, signal, asEtcd: true }, ANONYMOUS);
    };
    const first = new AbortController();
    const cancelled = hold(0, first.signal);
    const held = Array.from({ length: 16_383 }, (_, i) => hold(i));
    await expect(hold(0)).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS" });
    await world.settle(rig.replicas.get("a").client.put("key", ""), 100);
    first.abort();
    await expect(cancelled).rejects.toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    const revisions = (await world.settle(Promise.all([...held, hold(0)]), 2 * DELAY_MS)).map(
      ({ header }) => header.revision,
    );
    expect(revisions.every((each, i) => each === revisions[0]! + i)).toBe(true);
  });
});

describe("by default", () => {
  test("each lock waits for its own TTL and five seconds, and other writes do not wait", async () => {
    const rig = await running(20);
    const { world } = rig;
    const { client } = rig.replicas.get("a");
    const { elapsedMs } = await goBack(rig, undefined, BY_TTL);
    const overEtcd = await world.settle(simulatedClient(world, "remote", [URL]));
    const [of25, of40, of70] = [await grant(rig, 25), await grant(rig, 40), await grant(rig, 70)];
    for (const lease of [of25, of40, of70]) heartbeat(rig, lease);
    const txn = async (body: object) => expect(await responseTo(rig, "kv/txn", body)).not.toHaveProperty("error");
    const put = (key: string, lease: LeaseId) => ({ request_put: { key: btoa(key), lease: `${lease}` } });
    const onlyTtl = (key: string, by = client) =>
      by
        .txn()
        .if(compare.createRevision(key, "=", 0))
        .then(op.put(key, "", { ttl: 600 }))
        .commit();
    const exists = { key: btoa("i"), target: "CREATE", result: "GREATER", create_revision: 0 };
    // The longest wait comes first, so that it would hold up the others.
    const calls: Record<string, readonly [seconds: number, call: () => Promise<unknown>]> = {
      "Go's Mutex": [75, () => txn(goTxn("a", of70))],
      "etcd's Lock without a lease": [65, () => responseTo(rig, "lock/lock", { name: btoa("b") })],
      "etcd's Campaign": [45, () => responseTo(rig, "election/campaign", { name: btoa("c"), lease: `${of40}` })],
      "one key": [30, () => txn(oneKeyTxn("d", of25))],
      "one key, in the other branch": [30, () => txn({ compare: [exists], failure: [put("i", of25)] })],
      "two keys": [45, () => txn({ success: [put(`j/${of25}`, of25), put(`k/${of40}`, of40)] })],
      withLock: [15, () => withLock(client, "e", () => {})],
      "a short TTL": [15, () => withLock(client, "f", () => {}, { ttl: 3 })],
      "several names": [35, () => withLock(client, ["g", "h"], () => {}, { ttl: 30 })],
      "a put with a ttl": [0, () => onlyTtl("l")],
      "the same on etcd's API": [0, () => onlyTtl("m", overEtcd)],
      "initializeOnce, whose record is no lock": [
        15,
        () => initializeOnce(client, "p", () => {}, { expireAfter: 600 }),
      ],
      "its record on etcd's API": [15, () => initializeOnce(overEtcd, "q", () => {}, { expireAfter: 600 })],
      "an event of Kubernetes": [
        0,
        () => txn({ compare: [{ key: btoa("n"), target: "MOD" }], success: [put("n", of70)] }),
      ],
      "a lease that does not exist": [15, () => responseTo(rig, "kv/txn", oneKeyTxn("o", leaseId(5)))],
    };
    const waits = Object.entries(calls).map(async ([name, [seconds, call]]) => {
      await call();
      return elapsedMs() < 1_000 * seconds - 500 || elapsedMs() > 1_000 * seconds + 2_000
        ? `${name}: ${elapsedMs()} ms`
        : [];
    });
    expect((await world.settle(Promise.all(waits), 90_000)).flat()).toEqual([]);
  });

  test("a follower that lacks a new lease still waits for its TTL", async () => {
    const rig = await running(21, THREE);
    const { world } = rig;
    const { elapsedMs } = await goBack(rig, undefined, BY_TTL);
    await rig.until(() => followersOf(rig).length === 2, 10_000);
    await world.runFor(20_000);
    const [leader, follower] = [rig.replicas.leader!, followersOf(rig)[0]!];
    const { disk } = world.host(follower);
    disk.stall(true);
    const { id: lease } = await world.settle(rig.replicas.get(leader).client.lease.grant(100));
    heartbeat(rig, lease, leader);
    const member = rig.replicas.get(follower).autopilot.member!;
    expect(member.raftHost.machine.lessor.lookup(lease)).toBeUndefined();
    const locking = member.handle({ kind: "lock", name: encodeUtf8("lock"), lease }, { timeoutMs: 120_000 });
    disk.stall(false);
    await world.settle(locking, 120_000);
    expect(Math.round(elapsedMs() / 1_000)).toBe(105);
  });

  test.each(["crashes", "clean restarts"])("%s do not begin the delay again, and do not shorten it", async (how) => {
    const rig = await running(22);
    const { elapsedMs } = await goBack(rig, undefined, BY_TTL);
    let grantedAt: number | undefined;
    for (let run = 0; run < 5 && grantedAt === undefined; run++) {
      acquireLock(rig.replicas.get("a").client, "lock", { ttl: 60 }).then(
        () => (grantedAt = elapsedMs()),
        () => {},
      );
      if (await rig.world.until(() => grantedAt !== undefined, 20_000)) break;
      if (how === "crashes") rig.replicas.kill("a", "process");
      else await rig.close("a");
      await rig.start(["a"]);
      await rig.ready(15_000);
    }
    expect(grantedAt, "no run has got the lock").toBeDefined();
    expect(grantedAt).toBeGreaterThan(64_500);
  });

  test("an old lock expires, so a rival with a shorter TTL waits too", async () => {
    const rig = await running(23);
    const lease = await grant(rig, 60);
    await rig.world.settle(responseTo(rig, "kv/txn", goTxn("lock", lease)));
    await recoverLost(rig);
    const recoveredAt = rig.world.clock.now();
    heartbeat(rig, lease);
    // A lost write may have released the lock, so its former holder must not find it again.
    expect(await rig.world.settle(responseTo(rig, "kv/txn", goTxn("lock", lease)), 1_000)).toMatchObject({
      error: "etcdserver: requested lease not found",
    });
    await rig.world.settle(acquireLock(rig.replicas.get("a").client, "lock"), 62_000);
    expect(rig.world.clock.now() - recoveredAt).toBeGreaterThan(59_000);
  });

  test("a failed keep-alive extends a lease with one plain key", async () => {
    const rig = await running(24);
    const lease = await grant(rig, 20);
    await rig.world.settle(responseTo(rig, "kv/txn", oneKeyTxn("locks/one", lease)));
    await recoverLost(rig);
    const beating = heartbeat(rig, lease);
    await rig.world.runFor(60_000);
    const renewal = rig.replicas.get("a").client.lease.keepAliveOnce(lease);
    await expect(rig.world.settle(renewal)).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
    expect(await keysOf(rig, "locks/")).toEqual(["locks/one"]);
    beating.cancel();
    await rig.world.runFor(21_000);
    expect(await keysOf(rig, "locks/")).toEqual([]);
  });

  test("a second recovery begins the delay again, and a revoke of its timer ends it", async () => {
    const rig = await running(25);
    const { client } = rig.replicas.get("a");
    await goBack(rig, undefined, BY_TTL);
    await rig.world.runFor(100_000);
    await goBack(rig, undefined, BY_TTL);
    const locking = acquireLock(client, "lock", { ttl: 60 });
    expect(await rig.world.settle(Promise.race([locking, sleep(rig.world.clock, 30_000)]), 31_000)).toBeUndefined();
    await rig.world.settle(client.lease.revoke(LOCK_TIMER.id));
    await rig.world.settle(locking, 2_000);
  });
});

describe("when a running cluster goes back", () => {
  const textsOf = async ({ world, replicas }: Rig): Promise<string[]> =>
    (await world.settle(replicas.get("a").client.get("k/", { prefix: true }))).kvs.map(
      (kv) => `${kv.keyText()}=${kv.text()}`,
    );
  const isRenewed = ({ world, replicas }: Rig, lease: LeaseId): Promise<boolean> =>
    world.settle(
      replicas
        .get("a")
        .client.lease.keepAliveOnce(lease)
        .then(
          () => true,
          () => false,
        ),
    );

  test("a live lease of at most 300 seconds keeps its present keys, on all members", async () => {
    const rig = await running(30, THREE);
    const { client } = rig.replicas.get("a");
    const [old, long] = [await grant(rig, 300), await grant(rig, 301)];
    const young = leaseId(9);
    await rig.world.settle(client.put("k/changed", "old", { lease: old }));
    await rig.world.settle(client.put("k/released", "old", { lease: old }));
    await rig.world.settle(client.put("k/long", "old", { lease: long }));
    await rig.world.settle(client.put("k/ttl", "old", { ttl: 100 }));
    await goBack(rig, async () => {
      await client.put("k/changed", "new", { lease: old });
      await client.delete("k/released");
      await client.put("k/long", "new", { lease: long });
      await client.put("k/ttl", "new", { ttl: 100 });
      await initializeOnce(client, "k/once", () => {}, { expireAfter: 100 });
      await client.lease.grant(100, { id: young });
      await client.put("k/young", "new", { lease: young });
    });
    expect(await textsOf(rig)).toEqual(["k/changed=new", "k/long=old", "k/ttl=old", "k/young=new"]);
    expect([await isRenewed(rig, old), await isRenewed(rig, young), await isRenewed(rig, long)]).toEqual([
      true,
      true,
      false,
    ]);
    await rig.until(() => followersOf(rig).length === 2, 10_000);
    const hashes = () => THREE.map((host) => rig.replicas.get(host).autopilot.member?.raftHost.machine.stateHash);
    await rig.until(() => new Set(hashes()).size === 1, 5_000);
  });

  test("a lease that has lost its place in a queue cannot be renewed", async () => {
    const rig = await running(31);
    const { client } = rig.replicas.get("a");
    const lease = await grant(rig, 60);
    await goBack(rig, async () => {
      await client.put("k/plain", "new", { lease });
      await services(client).lock("k/lock", { lease });
    });
    expect(await textsOf(rig)).toEqual(["k/plain=new"]);
    expect(await isRenewed(rig, lease)).toBe(false);
  });

  test("leases with large values go on only up to 32 MiB, and small locks always do", async () => {
    const rig = await running(33);
    const { client } = rig.replicas.get("a");
    const [large, small] = [await grant(rig, 300), await grant(rig, 300)];
    await goBack(rig, async () => {
      for (let i = 0; i < 33; i++) await client.put(`large/${i}`, new Uint8Array(1 << 20), { lease: large });
      await client.put("k/lock", "new", { lease: small });
    });
    expect([await keysOf(rig, "large/"), await textsOf(rig)]).toEqual([[], ["k/lock=new"]]);
    expect([await isRenewed(rig, large), await isRenewed(rig, small)]).toEqual([false, true]);
  });

  test("with authentication, it keeps the lease of a user that the earlier state lacks", async () => {
    const rig = await running(32);
    const { client } = rig.replicas.get("a");
    const member = () => rig.replicas.get("a").autopilot.member!;
    const call = { timeoutMs: 5_000 };
    const addUser = async (name: string): Promise<void> => {
      await member().handle({ kind: "userAdd", name, password: "", options: { noPassword: true } }, call);
      await member().handle({ kind: "userGrantRole", name, role: "root" }, call);
    };
    await rig.world.settle(addUser("root").then(() => member().handle({ kind: "authEnable" }, call)));
    const lease = leaseId(9);
    await goBack(rig, async () => {
      await client.put("mistake", "");
      await addUser("late");
      await member().handle({ kind: "leaseGrant", id: lease, ttl: 60 }, call, { name: "late" });
      await client.put("k/lock", "new", { lease });
    });
    expect(await textsOf(rig)).toEqual(["k/lock=new"]);
    // The next new user gets the number of that one.
    expect(member().raftHost.machine.lessor.lookup(lease)!.owner).toBe(ANONYMOUS);
    expect(await isRenewed(rig, lease)).toBe(true);
  });
});
