/**
 * The client's process is paused, as in a frozen serverless function or a sleeping laptop. Meanwhile the network drops
 * its connections silently.
 */
import { describe, expect, onTestFinished, test } from "vitest";
import { SimulatedCluster } from "../../src/testing/index.ts";
import type { Connection } from "../../src/transport/network.ts";
import { ScriptedCluster } from "../support/scripted-cluster.ts";
import { simulatedClient } from "../support/simulated-client.ts";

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
  test.each([true, false])("the first calls take less than a second (exactlyOnce: %s)", async (exactlyOnce) => {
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
