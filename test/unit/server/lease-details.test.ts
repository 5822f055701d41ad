import { afterAll, expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { type Client, Node } from "../../../src/index.ts";
import { type Identity, SYSTEM_USER } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { LeasesResult } from "../../../src/protocol/responses.ts";
import { openNode } from "../../support/node.ts";
import { Cluster } from "../../support/scrapes.ts";
import { enableUsers } from "../../support/users.ts";

const node = await openNode({}, afterAll);
const client = node.client();
for (const [id, ttl] of [
  [5n, 500],
  [3n, 900],
  [9n, 100],
] as const) {
  await client.lease.grant(ttl, { id: leaseId(id) });
}
for (const key of ["app/a", "b"]) await client.put(key, "", { lease: leaseId(3n) });

test("lists leases by id in pages, or by earliest expiry", async () => {
  const { leases, more } = await client.lease.details();
  expect(leases.map(({ id, grantedTtl, keys }) => [id, grantedTtl, keys])).toEqual([
    [3n, 900, 2],
    [5n, 500, 0],
    [9n, 100, 0],
  ]);
  expect(more).toBe(false);
  expect(leases[0]!.ttl).toBeGreaterThan(800);
  expect(["app/a", "b"]).toContain(decodeUtf8(leases[0]!.key!));
  const ids = async (options: Parameters<Client["lease"]["details"]>[0]) => {
    const page = await client.lease.details(options);
    return [...page.leases.map(({ id }) => id), page.more];
  };
  expect(await ids({ limit: 2 })).toEqual([3n, 5n, true]);
  expect(await ids({ limit: 2, startAfter: leaseId(5n) })).toEqual([9n, false]);
  expect(await ids({ limit: 2, by: "expiry" })).toEqual([9n, 5n, true]);
  await expect(ids({ by: "expiry", startAfter: leaseId(5n) })).rejects.toMatchObject({ code: "INVALID_REQUEST" });
});

test("a response stays small when keys are long, and the next page has the rest", async () => {
  const other = await Node.open();
  const long = other.client();
  const ids = [1n, 2n, 3n].map(leaseId);
  for (const id of ids) {
    await long.lease.grant(500, { id });
    await long.put(`${id}`.repeat(600_000), "", { lease: id });
  }
  const page = await long.lease.details();
  expect([page.leases.map(({ id }) => id), page.more]).toEqual([ids.slice(0, 2), true]);
  const rest = await long.lease.details({ startAfter: ids[1] });
  expect([rest.leases.map(({ id }) => id), rest.more]).toEqual([ids.slice(2), false]);
  await other.close();
});

test("a namespace sees no key outside it", async () => {
  const { leases } = await client.namespace("none/").lease.details();
  expect(leases[0]).toMatchObject({ keys: 2 });
  expect(leases[0]!.key).toBeUndefined();
});

test("the leader serves requests to any member, even with more leases than one iteration scans", async () => {
  const cluster = new Cluster();
  const { world } = cluster;
  await cluster.open({});
  const ask = (name: string, request: Request) =>
    world.settle(cluster.servers.get(name)!.handle(request, { timeoutMs: 60_000 }));
  const granted = Array.from({ length: 2_500 }, (_, i) =>
    ask("n1", { kind: "leaseGrant", ttl: 5_000 - i, id: leaseId(i + 1) }),
  );
  await Promise.all(granted);
  await ask("n1", { kind: "put", key: encodeUtf8("a"), value: encodeUtf8(""), lease: leaseId(2_500) });
  for (const name of cluster.servers.keys()) {
    const { result } = await ask(name, { kind: "leases", by: "expiry", limit: 2 });
    expect(result).toMatchObject({
      more: true,
      leases: [{ id: 2_500n, keys: 1, key: encodeUtf8("a") }, { id: 2_499n }],
    });
    const all = (await ask(name, { kind: "leases" })).result as LeasesResult;
    expect([all.leases.length, all.leases.at(-1)!.id]).toEqual([1_000, 1_000n]);
  }
  for (const name of [...cluster.servers.keys()]) cluster.kill(name);
});

test("a long list of leases lets writes in between, and has each id once", async () => {
  const cluster = new Cluster();
  const { world } = cluster;
  await cluster.open({});
  const server = cluster.servers.get("n1")!;
  const ask = (request: Request) => server.handle(request, { timeoutMs: 60_000 });
  const ids = Array.from({ length: 50 }, (_, i) => leaseId(50 - i));
  await world.settle(Promise.all(ids.map((id) => ask({ kind: "leaseGrant", ttl: 5_000, id }))));
  const put = (i: number) => ask({ kind: "put", key: encodeUtf8(`k${i}`), value: encodeUtf8(""), lease: ids[20] });
  await world.settle(Promise.all(Array.from({ length: 1_100 }, (_, i) => put(i))));
  const listing = ask({ kind: "leaseList", onlyReadable: true });
  // The first slice ends at the lease with the keys. The first id moves behind it.
  const { lessor } = server.raftHost.machine;
  lessor.revoke(ids[0]!);
  lessor.grant(leaseId(51), 5_000);
  lessor.grant(ids[0]!, 5_000);
  lessor.revoke(leaseId(1));
  expect((await world.settle(listing)).result).toEqual({ kind: "leaseList", leases: ids.slice(0, -1).reverse() });
  for (const name of [...cluster.servers.keys()]) cluster.kill(name);
});

test("a follower forwards the caller's real identity, whatever the request claims", async () => {
  const cluster = new Cluster();
  const { world } = cluster;
  await cluster.open({});
  const ask = async (name: string, request: Request, identity?: Identity) =>
    (await world.settle(cluster.servers.get(name)!.handle(request, { timeoutMs: 60_000 }, identity))).result;
  const root = { request: async (request: Request) => ask("n1", request) } as unknown as Client;
  await ask("n1", { kind: "leaseGrant", ttl: 5_000, id: leaseId(1) });
  await ask("n1", { kind: "leaseGrant", ttl: 5_000, id: leaseId(2) });
  await ask("n1", { kind: "put", key: encodeUtf8("shop/1"), value: encodeUtf8(""), lease: leaseId(2) });
  await enableUsers(root, { ann: "shop/" });
  for (const name of cluster.servers.keys()) {
    const forged = { kind: "leases", user: SYSTEM_USER } as const;
    expect(await ask(name, forged, { name: "ann" })).toMatchObject({ leases: [{ id: 2n, keys: 1 }], more: false });
    expect(await ask(name, { kind: "leases" })).toMatchObject({ leases: [{ id: 1n }, { id: 2n }] });
  }
  for (const name of [...cluster.servers.keys()]) cluster.kill(name);
});
