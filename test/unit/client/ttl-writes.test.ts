/** Puts with a `ttl`, as a client sees them: in one command, and with separate grants on etcd. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { compare, op } from "../../../src/client/txn.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { stm } from "../../../src/concurrency/stm.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { DEDICATED_IDS, dedicatedLease, dedicatedPrefix } from "../../../src/protocol/ttl-puts.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

/** The requests that reach any member from now on, except client registrations. */
function recordRequests(): () => readonly Request["kind"][] {
  const spy = vi.spyOn(Server.prototype, "dispatch");
  onTestFinished(() => spy.mockRestore());
  return () => spy.mock.calls.map(([{ kind }]) => kind).filter((kind) => kind !== "register");
}

type Backend = "this release" | "etcd's API";

async function open(backend: Backend): Promise<{ readonly stage: Stage; readonly client: Client }> {
  const stage = await Stage.open(513);
  if (backend !== "etcd's API") return { stage, client: (await stage.client()).client };
  const url = SimulatedCluster.clientUrl(stage.cluster.leader!).replace("ws:", "http:");
  const client = await simulatedClient(stage.world, "grpc", [url]);
  onTestFinished(() => client.close());
  return { stage, client };
}

const leasesOf = async (client: Client) => (await client.lease.list()).leases;

describe.each<Backend>(["this release", "etcd's API"])("with %s", (backend) => {
  const scenario = (title: string, run: (client: Client, stage: Stage) => Promise<void>): void =>
    test(title, async () => {
      const { stage, client } = await open(backend);
      await stage.settle(run(client, stage));
    });

  scenario("only the branch that runs leaves leases, and each key expires by its own ttl", async (client, stage) => {
    const app = client.namespace("app/");
    const absent = compare.version("a", "=", 0);
    const nested = op.txn(
      [compare.version("a", ">", 0)],
      [op.put("c", "", { ttl: 50 })],
      [op.put("d", "", { ttl: 20 })],
    );
    await app
      .txn()
      .if(absent)
      .then(op.put("a", "1", { ttl: 10 }), nested)
      .else(op.put("a", "2", { ttl: 50 }), op.put("b", "", { ttl: 50 }))
      .commit();
    const { kvs } = await app.get("", { prefix: true });
    expect(kvs.map((kv) => kv.keyText())).toEqual(["a", "d"]);
    expect(new Set(await leasesOf(client))).toEqual(new Set(kvs.map(({ lease }) => lease)));
    const events: string[] = [];
    const startedAt = stage.world.clock.now();
    for await (const response of app.watch("", { prefix: true })) {
      const seconds = Math.round((stage.world.clock.now() - startedAt) / 1_000);
      for (const { type, kv } of response.events) events.push(`${type} ${kv.keyText()} after ${seconds} s`);
      if (events.length === 2) break;
    }
    expect(events).toEqual(["delete a after 10 s", "delete d after 20 s"]);
    expect(await leasesOf(client)).toEqual([]);
  });

  scenario("a rejected transaction leaves no lease", async (client) => {
    const txn = client.txn().then(op.put("a", "", { ttl: 10 }), op.put("b", "", { lease: leaseId(7n) }));
    expect(await failure(txn.commit())).toMatchObject({ code: "LEASE_NOT_FOUND", outcome: "rejected" });
    const long = client.txn().then(op.put("a", "", { ttl: 10 }), op.put("b", "", { ttl: 9_000_000_001 }));
    expect(await failure(long.commit())).toMatchObject({ code: "LEASE_TTL_TOO_LARGE", outcome: "rejected" });
    expect([await leasesOf(client), await client.getText("a")]).toEqual([[], undefined]);
  });

  scenario("an stm leaves only the leases of the run that commits", async (client) => {
    let runs = 0;
    await stm(client, async (tx) => {
      await tx.get("a");
      if (runs++ === 0) await client.put("a", "conflict");
      tx.put("a", "1", { ttl: 30 });
      tx.put("a", "2", { ignoreLease: true });
    });
    const [kv] = (await client.get("a")).kvs;
    expect([runs, kv!.text(), await leasesOf(client)]).toEqual([2, "2", [kv!.lease]]);
    expect((await client.lease.timeToLive(kv!.lease)).grantedTtl).toBe(30);
  });

  scenario("a put may choose the id of its lease, and learns the granted TTL", async (client) => {
    const lease = leaseId(7n);
    const put = (key: string) => ({ kind: "put", key: encodeUtf8(key), value: encodeUtf8(""), lease }) as const;
    const success = [{ ...put("a"), ttl: 1 }, put("b")];
    const { result } = await client.request({ kind: "txn", compare: [], success, failure: [] });
    // The minimum is 1.5 election timeouts.
    expect(result.results).toMatchObject([{ ttl: 2 }, { kind: "put" }]);
    expect(await failure(client.request({ ...put("c"), ttl: 5 }))).toMatchObject({ code: "LEASE_EXISTS" });
    expect(await client.lease.timeToLive(lease, { keys: true })).toMatchObject({ grantedTtl: 2, keys: { length: 2 } });
    expect((await client.request({ ...put("c"), lease: leaseId(8n), ttl: 5 })).result.ttl).toBe(5);
  });
});

describe("with separate grants", () => {
  test("a put grants its lease first, and that is no failed call", async () => {
    const { stage, client } = await open("etcd's API");
    const asked = recordRequests();
    for (let i = 0; i < 2; i++) await stage.settle(client.put("a", "", { ttl: 1_000 }));
    expect(asked().filter((kind) => kind === "leaseGrant" || kind === "put")).toEqual([
      "leaseGrant",
      "put",
      "leaseGrant",
      "put",
    ]);
    expect(client.metrics()).not.toContain("NOT_SUPPORTED");
  });

  test("a put whose lease grant gets no response reports that the key was not written", async () => {
    const { stage, client } = await open("etcd's API");
    const { client: operator } = await stage.client();
    // The client learns that it must grant first.
    await stage.settle(client.put("first", "", { ttl: 60 }));
    const leases = await stage.settle(leasesOf(operator));
    for (const name of stage.cluster.names) stage.world.network.cut(name, "grpc");
    const putting = client.put("code", "4711", { ttl: 86_400, timeoutMs: 500 });
    expect(await stage.failure(putting)).toMatchObject({ outcome: "rejected" });
    await stage.world.runFor(1_000);
    expect(await stage.settle(leasesOf(operator))).toEqual(leases);
  });

  test("of thousands of concurrent puts, the first finish before the last start", async () => {
    const { stage, client } = await open("etcd's API");
    await stage.settle(client.put("a", "", { ttl: 100 }));
    const asked = recordRequests();
    await stage.settle(Promise.all(Array.from({ length: 1_500 }, (_, i) => client.put(`a/${i}`, "", { ttl: 100 }))));
    expect(asked().indexOf("put")).toBeLessThan(asked().lastIndexOf("leaseGrant") - 900);
  });

  test("a put draws another id if an earlier lease of its key has the first one", async () => {
    const { stage, client } = await open("etcd's API");
    await stage.settle(client.put("first", "", { ttl: 100 }));
    const taken = dedicatedLease(dedicatedPrefix(encodeUtf8("a")), DEDICATED_IDS / 2);
    await stage.settle(client.lease.grant(100, { id: taken }));
    vi.spyOn(client.host.random, "next").mockReturnValueOnce(0.5);
    await stage.settle(client.put("a", "", { ttl: 100 }));
    expect((await stage.settle(client.get("a"))).kvs[0]?.lease).not.toBe(taken);
    expect(await stage.settle(leasesOf(client))).toHaveLength(3);
  });

  test("an abort at any moment leaves a lease only if the key may have been written", async () => {
    const { stage, client } = await open("etcd's API");
    await stage.settle(client.put("first", "", { ttl: 1 }));
    const outcomes: string[] = [];
    for (let ms = 0; ms < 20; ms++) {
      const abort = new AbortController();
      stage.world.clock.after(ms, () => abort.abort());
      const putting = client.put(`k${ms}`, "", { ttl: 86_400, signal: abort.signal });
      const outcome = await stage.settle(
        putting.then(
          () => "applied",
          (error) => error.outcome,
        ),
      );
      outcomes.push(outcome);
      await stage.world.runFor(100);
      const { count } = await stage.settle(client.get(`k${ms}`));
      if (outcome !== "unknown") expect(count).toBe(outcome === "rejected" ? 0 : 1);
    }
    expect(new Set(outcomes)).toEqual(new Set(["rejected", "unknown", "applied"]));
    await stage.world.runFor(3_000);
    const { kvs } = await stage.settle(client.get("k", { prefix: true }));
    const leases = await stage.settle(leasesOf(client));
    expect(leases).toEqual(expect.arrayContaining(kvs.map(({ lease }) => lease)));
    expect(leases).toHaveLength(outcomes.filter((outcome) => outcome !== "rejected").length);
  });
});

describe("in one command", () => {
  const ROUND_TRIP_MS = 200;
  const indexOf = async (stage: Stage, client: Client): Promise<number> =>
    (await stage.settle(client.status(SimulatedCluster.clientUrl(stage.cluster.leader!)))).raftIndex;

  test("takes one request, one commit and one round trip between the members", async () => {
    const stage = await Stage.open(515);
    const client = await simulatedClient(stage.world, "near", [SimulatedCluster.clientUrl(stage.cluster.leader!)]);
    onTestFinished(() => client.close());
    await stage.settle(client.put("a", "", { ttl: 100 }));
    stage.cluster.setLinkFaults({ delayMs: ROUND_TRIP_MS / 2 });
    const asked = recordRequests();
    const inTxn = client.txn().then(op.put("a", "", { ttl: 100 }), op.put("b", "", { ttl: 100 }));
    for (const write of [() => client.put("a", "", { ttl: 100 }), () => inTxn.commit()]) {
      const [index, requests] = [await indexOf(stage, client), asked().length];
      const startedAt = stage.world.clock.now();
      const endedAt = await stage.settle(write().then((): number => stage.world.clock.now()));
      expect([asked().length - requests, Math.round((endedAt - startedAt) / ROUND_TRIP_MS)]).toEqual([1, 1]);
      expect(await indexOf(stage, client)).toBe(index + 1);
    }
  });

  test("the revokes of leases that expire together share entries", async () => {
    const { stage, client } = await open("this release");
    await stage.settle(Promise.all(Array.from({ length: 100 }, (_, i) => client.put(`a/${i}`, "", { ttl: 3 }))));
    const index = await indexOf(stage, client);
    await stage.world.runFor(4_000);
    expect(await stage.settle(leasesOf(client))).toEqual([]);
    expect((await indexOf(stage, client)) - index).toBeLessThan(5);
  });

  test("the revoke of a lease with many keys has an entry of its own", async () => {
    const { stage, client } = await open("this release");
    const grant = async (): Promise<void> => {
      const { id } = await client.lease.grant(3);
      await Promise.all(Array.from({ length: 9 }, (_, i) => client.put(`${id}/${i}`, "", { lease: id })));
    };
    await stage.settle(Promise.all(Array.from({ length: 10 }, grant)));
    const index = await indexOf(stage, client);
    await stage.world.runFor(4_000);
    expect(await indexOf(stage, client)).toBe(index + 10);
  });

  test("lets the key expire after its last put, and leaves no lease behind", async () => {
    const stage = await Stage.open(511);
    const { client } = await stage.client();
    const other = await stage.client();
    const put = (value: string, by = client) => stage.settle(by.put("login", value, { ttl: 10 }));
    const read = () => stage.settle(client.getText("login"));
    const leases = async () => (await stage.settle(client.lease.list())).leases.length;
    await put("0");
    // Another client takes over, as another web server would.
    for (const value of ["1", "2", "3"]) {
      await stage.world.runFor(8_000);
      await put(value, other.client);
      expect([await read(), await leases()]).toEqual([value, 1]);
    }
    await stage.world.runFor(9_000);
    expect(await read()).toBe("3");
    await stage.world.runFor(4_000);
    expect([await read(), await leases()]).toEqual([undefined, 0]);
  });

  test("expires and leaks no lease across leader changes, with several writers", async () => {
    const stage = await Stage.open(512);
    const clients = await Promise.all(Array.from({ length: 3 }, async () => (await stage.client()).client));
    let isOver = false;
    let puts = 0;
    const putting = clients.map(async (client) => {
      while (!isOver) {
        if (await client.put("k", "v", { ttl: 5 }).catch(() => undefined)) puts += 1;
        await new Promise<void>((resolve) => stage.world.clock.after(500, resolve));
      }
    });
    for (let i = 0; i < 3; i++) {
      await stage.world.runFor(2_000);
      const leader = stage.cluster.leader!;
      stage.cluster.kill(leader, "process");
      await stage.world.runFor(4_000);
      expect((await stage.settle(clients[0]!.get("k"))).count).toBe(1);
      stage.cluster.start(leader);
    }
    isOver = true;
    await stage.settle(Promise.all(putting));
    expect(puts).toBeGreaterThan(50);
    expect((await stage.settle(clients[0]!.lease.list())).leases).toHaveLength(1);
    await stage.world.runFor(15_000);
    expect((await stage.settle(clients[0]!.get("k"))).count).toBe(0);
    expect((await stage.settle(clients[0]!.lease.list())).leases).toEqual([]);
  });

  test("changes nothing if it fails", async () => {
    const { client } = await member();
    await client.put("a", "1", { ttl: 100 });
    const before = await client.get("a");
    const leases = (await client.lease.list()).leases;
    expect(await failure(client.put("a", new Uint8Array(20 << 20), { ttl: 5 }))).toMatchObject({
      code: "REQUEST_TOO_LARGE",
    });
    expect((await client.get("a")).kvs).toEqual(before.kvs);
    expect((await client.lease.list()).leases).toEqual(leases);
    expect(await failure(client.put("a", "2", { ttl: 5, lease: leases[0]! }))).toMatchObject({
      code: "INVALID_REQUEST",
    });
    expect(await failure(client.put("a", "2", { ttl: 0.5 }))).toMatchObject({ code: "INVALID_REQUEST" });
    expect(await failure(client.put("a", 2 as never, { ttl: 5 }))).toMatchObject({ code: "INVALID_REQUEST" });
    expect((await client.get("a")).kvs).toEqual(before.kvs);
  });

  test("deletes no other key that somebody has put on the lease", async () => {
    const { client } = await member();
    const app = client.namespace("app/");
    await app.put("login", "1", { ttl: 100 });
    const { lease } = (await app.get("login")).kvs[0]!;
    await client.put("cart", "x", { lease });
    await app.put("login", "2", { ttl: 100 });
    expect(await client.getText("cart")).toBe("x");
  });

  test("does not revoke other leases, and returns a put response", async () => {
    const { client } = await member();
    await using session = await Session.open(client);
    await client.put("a", "1", { lease: session.lease });
    const { prevKv, revision } = await client.put("a", "2", { ttl: 100, prevKv: true });
    expect(prevKv?.text()).toBe("1");
    expect((await client.get("a")).kvs[0]?.modRevision).toBe(revision);
    expect((await client.lease.list()).leases).toContain(session.lease);
    // Without a ttl the key stays.
    await client.put("a", "3");
    expect((await client.get("a")).kvs[0]?.lease).toBe(0n);
  });
});

test("restarts do not keep a key with a ttl alive", async () => {
  const stage = await Stage.open(1);
  const { client } = await stage.client();
  await stage.settle(client.put("code", "4711", { ttl: 60 }));
  for (let i = 0; i < 5; i++) {
    await stage.world.runFor(10_000);
    for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
    for (const name of stage.cluster.names) stage.cluster.start(name);
    await stage.ready();
  }
  expect(await stage.settle(client.getText("code"))).toBe("4711");
  await stage.world.runFor(30_000);
  expect(await stage.settle(client.getText("code"))).toBeUndefined();
});
