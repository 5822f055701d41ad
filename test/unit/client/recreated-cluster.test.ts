/**
 * A cluster is wiped and started again with the same settings: `docker compose down -v` and `up`. Clients that stay
 * connected still hold revisions of the old store.
 */
import { expect, it, onTestFinished, vi } from "vitest";
import {
  acquireLock,
  type Client,
  ConfigWatcher,
  Election,
  Mutex,
  observeElection,
  putEphemeral,
  Session,
} from "../../../src/index.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

class RecreatedCluster extends ScriptedCluster {
  async client(name: string): Promise<Client> {
    const client = await simulatedClient(this.world, name, this.cluster.names.map(SimulatedCluster.clientUrl));
    onTestFinished(() => this.settle(client.close()));
    return client;
  }

  /** Wipes all data, and starts these members. */
  async recreate(names: readonly string[] = this.cluster.names): Promise<void> {
    for (const name of this.cluster.names) this.cluster.kill(name, "process");
    for (const name of this.cluster.names) this.world.host(name).replaceDisk();
    for (const name of names) this.cluster.start(name);
    expect(await this.world.until(() => this.cluster.leader !== undefined, 60_000)).toBe(true);
  }
}

it("all followers of the old store get an error, and none receives changes of the new one", async () => {
  const story = await new RecreatedCluster(41).ready();
  const { world } = story;
  const old = await story.client("old");
  const { header } = await story.settle(old.put("config/limit", "1"));
  const session = await story.settle(Session.open(old));
  const lock = new Mutex(session, "lock");
  await story.settle(lock.lock());
  const leader = new Election(session, "boss");
  await story.settle(leader.campaign("old"));
  const waiting = await story.settle(Session.open(old));
  const presence = await story.settle(putEphemeral(old, "here", "1"));
  const config = await story.settle(ConfigWatcher.open(old, "config/limit", (value) => value));
  const updates = config.updates();
  const leaders = observeElection(old, "boss");
  const read = await story.settle(old.getAndWatch("config/", { prefix: true }));
  const watch = old.watch("config/", { prefix: true, startRevision: header.revision + 1 });
  await story.settle(Promise.all([watch.opened(), updates.next(), leaders.next()]));
  const ends = {
    watch: watch.next(),
    getAndWatch: read.watch.next(),
    ConfigWatcher: updates.next(),
    observeElection: leaders.next(),
    "waiting for a lock": new Mutex(waiting, "lock").lock(),
  };
  const codes = Promise.all(Object.entries(ends).map(async ([who, end]) => [who, (await failure(end)).code]));
  codes.catch(() => {}); // Without the fix no error arrives, and the simulation ends the test.

  await story.recreate();
  const young = await story.client("young");
  for (let i = 0; i < 2 * header.revision + 20; i++) await story.settle(young.put("config/limit", `${i}`));
  expect(Object.fromEntries(await world.settle(codes, 30_000))).toEqual({
    watch: "CLUSTER_MISMATCH",
    getAndWatch: "CLUSTER_MISMATCH",
    ConfigWatcher: "CLUSTER_MISMATCH",
    observeElection: "CLUSTER_MISMATCH",
    "waiting for a lock": expect.stringMatching(/^(CLUSTER_MISMATCH|SESSION_LOST)$/),
  });
  // Another client can take the lock at once. So the sessions must fail at their next renewal, not after a full TTL.
  const isOver = (): boolean => session.signal.aborted && presence.signal.aborted;
  expect(await world.until(isOver, (session.ttl * 1_000) / 3)).toBe(true);
  expect(presence.signal.reason).toMatchObject({ code: "CLUSTER_MISMATCH" });
  const page = old.get("config/", { prefix: true, revision: header.revision });
  expect(await story.settle(failure(page))).toMatchObject({ code: "CLUSTER_MISMATCH", outcome: "rejected" });
});

it("a client notices even if one of its endpoints never responds again", async () => {
  const story = await new RecreatedCluster(42).ready();
  const old = await story.client("old");
  await story.settle(old.put("a", "1"));
  const watch = old.watch("a");
  await story.settle(watch.opened());
  const end = failure(watch.next());
  await story.recreate();
  story.cluster.kill("n3", "process");
  expect(await story.world.settle(end, 30_000)).toMatchObject({ code: "CLUSTER_MISMATCH" });
});

it("a holder with a long TTL is notified as soon as its client finds the other cluster", async () => {
  const story = await new RecreatedCluster(43).ready();
  const lock = await story.settle(acquireLock(await story.client("old"), "lock", { ttl: 600 }));
  await story.world.runFor(500);
  await story.recreate();
  await story.world.runFor(2_000);
  expect(() => lock.assertHeld()).toThrow("session");
  expect(lock.signal.reason).toMatchObject({ code: "SESSION_LOST", cause: { code: "CLUSTER_MISMATCH" } });
});

it("a session without a watch ends with the first call that finds the other cluster", async () => {
  const story = await new RecreatedCluster(44).ready();
  const old = await story.client("old");
  const session = await story.settle(Session.open(old, { ttl: 600 }));
  await story.recreate();
  expect(await story.settle(failure(old.get("a")))).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect(session.signal.aborted).toBe(true);
});

it("a ConfigWatcher and an ephemeral key warn once that they have stopped", async () => {
  const story = await new RecreatedCluster(45).ready();
  const old = await story.client("old");
  const warn = vi.spyOn(old.host, "warn");
  const config = await story.settle(ConfigWatcher.open(old, "flag", (value) => value));
  await story.settle(putEphemeral(old, "here", "1"));
  await story.world.runFor(500);
  expect(config.error).toBeUndefined();
  await story.recreate();
  await story.world.runFor(25_000);
  expect(config.error).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect(warn.mock.calls.map(([message]) => message).sort()).toEqual([
    expect.stringMatching(/ConfigWatcher of "flag" .*another cluster/),
    expect.stringMatching(/ephemeral key "here" .*another cluster/),
  ]);
});
