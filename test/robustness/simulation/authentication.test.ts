/** A member checks one password at a time. So after a restart, the users of a busy member queue for authentication. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import type { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { ConfigWatcher } from "../../../src/concurrency/config-watcher.ts";
import { ANONYMOUS } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { PrimaryLessorService } from "../../../src/server/services/primary-lessor.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

type Protocol = "quorate" | "etcd";

class Scene extends ScriptedCluster {
  readonly #protocol: Protocol;

  constructor(nodes: number, protocol: Protocol) {
    super(5, { nodes });
    this.#protocol = protocol;
  }

  /** Each name is also the password. All users have all permissions. */
  async users(names: readonly string[]): Promise<void> {
    const ask = (request: Request): Promise<unknown> =>
      this.world.settle(this.cluster.server(this.cluster.leader!)!.handle(request, { timeoutMs: 5_000 }));
    for (const name of names) {
      await ask({ kind: "userAdd", name, password: name });
      await ask({ kind: "userGrantRole", name, role: "root" });
    }
    await ask({ kind: "authEnable" });
  }

  async client(name: string, password: string = name): Promise<Client> {
    const urls = this.cluster.names.map(SimulatedCluster.clientUrl);
    const at = this.#protocol === "etcd" ? urls.map(httpUrl) : urls;
    const isOurs = this.#protocol === "quorate";
    const client = await simulatedClient(this.world, name, at, undefined, isOurs, undefined, { name, password });
    onTestFinished(() => client.close());
    return client;
  }

  /** The error of a call, and how long the call took. */
  async failure(call: Promise<unknown>): Promise<{ readonly error: StoreError; readonly afterMs: number }> {
    const begunAt = this.world.clock.now();
    const error = await this.world.settle(failure(call));
    return { error, afterMs: this.world.clock.now() - begunAt };
  }
}

describe.each<Protocol>(["quorate", "etcd"])("over the %s protocol", (protocol) => {
  test("a hundred users authenticate at once after a restart, and calls, watches and leases continue", async () => {
    const scene = await new Scene(1, protocol).ready();
    const { world, cluster } = scene;
    const names = ["root", ...Array.from({ length: 99 }, (_, i) => `user${i}`)];
    await scene.users(names);
    const clients: Client[] = [];
    for (const name of names) {
      const client = await scene.client(name);
      await world.settle(client.get("a"));
      clients.push(client);
    }
    const [first, second] = clients as [Client, Client];
    const watch = first.watch("key", { prefix: true });
    await world.settle(watch.opened());
    const { id } = await world.settle(first.lease.grant(12));
    const renewals = first.lease.keepAlive(id);
    await world.settle(renewals.next());

    cluster.kill("n1", "process");
    await world.runFor(100);
    cluster.start("n1");
    const patient = { timeoutMs: 30_000 };
    const puts = clients.map((client, i) => client.put(`key${i}`, "1", patient));
    await world.settle(Promise.all(puts));
    let seen = 0;
    while (seen < clients.length) seen += (await world.settle(watch.next())).value!.events.length;
    for (const client of clients.slice(2)) await client.close();
    await world.runFor(13_000);
    expect((await world.settle(second.lease.timeToLive(id))).ttl).toBeGreaterThan(0);
  });

  test("a wrong password fails at once, although another member is down", async () => {
    const scene = await new Scene(3, protocol).ready();
    await scene.users(["root"]);
    const { cluster } = scene;
    cluster.kill(cluster.names.find((name) => name !== cluster.leader)!, "process");
    const { error, afterMs } = await scene.failure((await scene.client("root", "wrong")).get("a"));
    expect(error).toMatchObject({ code: "UNAUTHENTICATED", outcome: "rejected" });
    expect(afterMs).toBeLessThan(1_000);
  });
});

test("a client that cannot authenticate without a quorum reports the missing members", async () => {
  const scene = await new Scene(3, "quorate").ready();
  const { cluster } = scene;
  const client = await scene.client("ann");
  // Authentication is disabled. Only a quorum can confirm that this is still true.
  for (const name of ["n2", "n3"]) cluster.kill(name, "process");
  const { error, afterMs } = await scene.failure(client.put("a", "1", { timeoutMs: 8_000 }));
  expect(error).toMatchObject({ outcome: "rejected", details: { missingMembers: expect.stringContaining("n2") } });
  expect(error.message).toContain("1 of 3 members responds");
  expect(afterMs).toBeLessThan(8_100);
});

test("a ConfigWatcher continues after its user is deleted and recreated", async () => {
  const scene = await new Scene(1, "quorate").ready();
  const { world } = scene;
  await scene.users(["root", "ann"]);
  const [root, ann] = [await scene.client("root"), await scene.client("ann")];
  await world.settle(root.put("limit", "1"));
  const config = await world.settle(ConfigWatcher.open(ann, "limit", Number));
  const updates = config.updates();
  await world.settle(updates.next());
  await world.settle(root.request({ kind: "userDelete", name: "ann" }));
  expect((await scene.failure(updates.next())).error).toMatchObject({ code: "UNAUTHENTICATED" });
  await world.settle(root.request({ kind: "userAdd", name: "ann", password: "ann" }));
  await world.settle(root.request({ kind: "userGrantRole", name: "ann", role: "root" }));
  await world.settle(root.put("limit", "2"));
  expect(await world.until(() => config.current === 2, 15_000)).toBe(true);
  const { value } = await world.settle(config.updates().next());
  expect(value).toMatchObject({ kind: "value", value: 2 });
});

test("a follower that does not know the users yet forwards no promotion without a login", async () => {
  const scene = await new Scene(3, "quorate").ready();
  const { world, cluster } = scene;
  await scene.users(["root"]);
  const follower = cluster.server(cluster.names.find((name) => name !== cluster.leader)!)!;
  expect(follower.isAuthenticated(ANONYMOUS)).toBe(true);
  const promoting = follower.handle({ kind: "memberPromote", id: follower.id }, { timeoutMs: 5_000 }, ANONYMOUS);
  expect((await world.settle(failure(promoting))).code).toBe("UNAUTHENTICATED");
});

describe("a member that does not know the users yet", () => {
  const id = leaseId(7n);
  const CALL = { timeoutMs: 5_000 };

  async function outdated() {
    const scene = await new Scene(3, "quorate").ready();
    const { world, cluster } = scene;
    const leader = cluster.server(cluster.leader!)!;
    await world.settle(leader.handle({ kind: "leaseGrant", id, ttl: 60 }, CALL));
    await scene.users(["root"]);
    const follower = cluster.server(scene.followers[0]!)!;
    expect(follower.isAuthenticated(ANONYMOUS)).toBe(true);
    return { world, cluster, leader, follower };
  }

  test.for<Request>([{ kind: "leaseKeepAlive", id }, { kind: "leaseTimeToLive", id, keys: true }, { kind: "leases" }])(
    "gets no lease from the leader for an anonymous caller: $kind",
    async (request) => {
      const { world, follower } = await outdated();
      const calling = failure(follower.handle(request, CALL, ANONYMOUS));
      // The follower may learn the users in the meantime, and then reject the response itself.
      const served = vi.spyOn(PrimaryLessorService.prototype, "serve");
      onTestFinished(() => served.mockRestore());
      expect((await world.settle(calling)).code).toBe("UNAUTHENTICATED");
      expect(served.mock.settledResults).toMatchObject([{ type: "rejected" }]);
    },
  );

  test("gets no stats from the leader for an anonymous caller", async () => {
    const { world, leader, follower } = await outdated();
    const called = vi.spyOn(follower.raftHost, "callPeer");
    await world.settle(follower.handle({ kind: "stats" }, CALL, ANONYMOUS).catch(() => {}));
    const at = called.mock.calls.findIndex(([member]) => member === leader.id);
    expect(called.mock.settledResults[at]).toMatchObject({ value: { code: "UNAUTHENTICATED" } });
  });

  test("moves no leadership for an anonymous caller, right after its election", async () => {
    const { world, cluster, leader } = await outdated();
    cluster.kill(cluster.nameOf(leader.id)!, "process");
    const find = () => [...cluster.servers.values()].find(({ raftHost }) => raftHost.soft.role === "leader");
    await world.until(() => find() !== undefined, 30_000);
    const elected = find()!;
    expect(elected.isAuthenticated(ANONYMOUS)).toBe(true);
    const { id: target } = [...cluster.servers.values()].find((server) => server !== elected)!;
    const moving = elected.handle({ kind: "moveLeader", target }, CALL, ANONYMOUS);
    expect((await world.settle(failure(moving))).code).toBe("UNAUTHENTICATED");
  });
});
