/** A client whose members or whose own process were away for a while. */
import { describe, expect, it, onTestFinished } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { memberId } from "../../../src/base/ids.ts";
import { type Client, ConfigWatcher, initializeOnce, putEphemeral, Session, withLock } from "../../../src/index.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import type { Connection } from "../../../src/transport/network.ts";
import { outcome } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { Member, responseOf, Script } from "./scripted.ts";

// An application starts before its store (docker compose, a booting machine), or the only member restarts. Calls have a
// 20 s timeout, and the store is back after 12 s.
describe("a store that starts late", () => {
  const call = { timeoutMs: 20_000 };

  it("calls wait for the store until their timeout", async () => {
    const story = await new ScriptedCluster(51, { nodes: 1 }).ready();
    const { world, cluster } = story;
    const open = async (name: string): Promise<Client> => {
      const client = await simulatedClient(world, name, cluster.names.map(SimulatedCluster.clientUrl));
      onTestFinished(() => story.settle(client.close()));
      return client;
    };
    const connected = await open("connected");
    await story.settle(connected.put("a", "1"));
    const early = await open("early");
    cluster.kill("n1", "process");
    await world.runFor(1_000);

    const calls = [connected, early].flatMap((client, i) => [
      client.put("a", "1", call),
      client.get("a", call),
      client.delete("b", call),
      client.txn(call).commit(),
      client.getAndWatch("a", call).then(({ watch }) => watch.close()),
      client.watch("a").opened(),
      client.lease.grant(10, call),
      client.members.list(call),
      client.list("a", call).next(),
      ConfigWatcher.open(client, "a", (value) => value, call),
      Session.open(client, call).then((session) => session.close()),
      withLock(client, `lock${i}`, () => {}, call),
      putEphemeral(client, `here${i}`, "1", call).then((presence) => presence[Symbol.asyncDispose]()),
      initializeOnce(client, `once${i}`, () => {}, call),
    ]);
    const ends = Promise.all(calls.map(outcome));
    await world.runFor(12_000);
    cluster.start("n1");
    expect(new Set(await story.settle(ends))).toEqual(new Set(["done"]));

    // The default timeout is 5 s, and the error says what the call waited for.
    cluster.kill("n1", "process");
    const begun = story.now;
    const error = await story.settle(early.get("a").catch((reason: unknown) => reason));
    expect(error).toMatchObject({ code: "UNAVAILABLE", outcome: "rejected" });
    expect(story.now - begun).toBeCloseTo(5_000, -2);
  });
});

// The client's process is paused, as in a frozen serverless function or a sleeping laptop. Meanwhile the network drops
// its connections silently.
describe("a paused client", () => {
  /** A connection that drops all traffic once `isDead` returns true. */
  function droppable(inner: Connection, isDead: () => boolean): Connection {
    const outer: Connection = {
      remote: inner.remote,
      get bufferedBytes() {
        return inner.bufferedBytes;
      },
      send: (frame) => void (isDead() || inner.send(frame)),
      close: (reason) => void (isDead() || inner.close(reason)),
      onFrame() {},
      onClose() {},
    };
    inner.onFrame = (frame) => void (isDead() || outer.onFrame(frame));
    inner.onClose = (reason) => void (isDead() || outer.onClose(reason));
    return outer;
  }

  describe.each([
    ["three members", 3],
    ["one address", 1],
  ])("%s", (_, nodes) => {
    it.each([true, false])("the first calls take less than a second (exactlyOnce: %s)", async (exactlyOnce) => {
      const story = await new ScriptedCluster(61, { nodes }).ready();
      const { world, cluster } = story;
      let thaws = 0;
      const drop = (connection: Connection): Connection => {
        const thawsBefore = thaws;
        return droppable(connection, () => thaws > thawsBefore);
      };
      const urls = cluster.names.map(SimulatedCluster.clientUrl);
      const client = await simulatedClient(world, "laptop", urls, drop, exactlyOnce);
      onTestFinished(() => story.settle(client.close()));
      await story.settle(client.put("a", "0"));
      const watch = client.watch("a");
      await story.settle(watch.opened());
      await story.settle(Promise.all(cluster.names.map((name) => client.status(SimulatedCluster.clientUrl(name)))));

      for (const call of [() => client.get("a"), () => client.put("a", "1")]) {
        world.host("laptop").pause();
        await world.runFor(10_000);
        thaws += 1;
        world.host("laptop").resume();
        const begun = story.now;
        await story.settle<unknown>(call());
        expect(story.now - begun).toBeLessThan(1_000);
      }
      expect((await story.settle(watch.next())).value?.events[0]?.kv.text()).toBe("1");
    });
  });
});

it("a client on another host falls back to the members' client URLs, but not to those on loopback", async () => {
  const members = ["127.0.0.1", "127.0.0.1", "10.0.0.3"].map((host, i) => ({
    ...{ id: memberId(i + 1), name: `n${i + 1}`, isLearner: false },
    ...{ clientUrls: [`ws://${host}:7400`], peerUrls: [`ws://10.0.0.${i + 1}:7401`] },
  }));
  const first = new Member(1);
  first.respond = async () => responseOf({ kind: "members", members });
  const dialed = new Set<string>();
  const script = await Script.open(1, {
    dial(endpoint) {
      dialed.add(endpoint);
      return endpoint === "m1" ? first.connect() : Promise.reject(new StoreError("UNAVAILABLE"));
    },
  });
  await script.settle(script.client.members.list());
  // The client refreshes the addresses once a minute.
  await script.world.runFor(61_000);
  first.dies();
  await script.failure(script.client.get("a"));
  expect([...dialed]).toEqual(["m1", "10.0.0.3:7400"]);
});
