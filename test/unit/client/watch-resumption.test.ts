/** Watches of quiet keys must survive a reconnection after other keys' changes were compacted. */
import { describe, expect, onTestFinished, test } from "vitest";
import type { Client, Watch } from "../../../src/index.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { openClient, openNode } from "../../support/node.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

/** One member on virtual time, a client that watches, and another that writes. */
class Scene extends ScriptedCluster {
  watcher!: Client;
  writer!: Client;

  static async open(nodes = 1): Promise<Scene> {
    const scene = await new Scene(15, { nodes }).ready();
    const urls = scene.cluster.names.map((name) => SimulatedCluster.clientUrl(name));
    scene.watcher = await simulatedClient(scene.world, "watcher", urls);
    scene.writer = await simulatedClient(scene.world, "writer", urls);
    onTestFinished(async () => {
      await scene.settle(Promise.all([scene.watcher.close(), scene.writer.close()]));
    });
    return scene;
  }

  async opened(watch: Watch): Promise<Watch> {
    await this.world.settle(watch.opened());
    return watch;
  }

  /** Writes other keys, and compacts those changes. */
  async writeAndCompact(): Promise<void> {
    const { world, writer } = this;
    for (let i = 0; i < 20; i++) await world.settle(writer.put("busy", String(i)));
    await world.settle(writer.delete("busy"));
    const { header } = await world.settle(writer.put("busy", "still"));
    await world.settle(writer.compact(header.revision));
    await world.runFor(1_000);
  }

  /** Partitions the watcher from all members and closes its connections while `meanwhile` runs. */
  async whileDisconnected(meanwhile: () => Promise<void>): Promise<void> {
    const { cluster, world } = this;
    for (const name of cluster.names) {
      world.network.cut("watcher", name);
      world.network.cut(name, "watcher");
    }
    world.network.crash("watcher");
    await meanwhile();
    for (const name of cluster.names) {
      world.network.heal("watcher", name);
      world.network.heal(name, "watcher");
    }
  }

  /** Changes the key, and returns what the watch reports. */
  async next(watch: Watch, key = "quiet"): Promise<string | undefined> {
    const { world, writer } = this;
    await world.settle(writer.put(key, "news"));
    const { value } = await world.settle(watch.next(), 120_000);
    return value?.events[0]?.kv.text();
  }
}

describe("a watch of a quiet key resumes after a reconnection, although the other keys' changes are compacted", () => {
  test("when the connection closes after the compaction", async () => {
    const scene = await Scene.open();
    const watch = await scene.opened(scene.watcher.watch("quiet"));
    await scene.writeAndCompact();
    scene.world.network.crash("watcher");
    expect(await scene.next(watch)).toBe("news");
  });

  test("when its member restarts", async () => {
    const scene = await Scene.open();
    const watch = await scene.opened(scene.watcher.watch("quiet"));
    await scene.writeAndCompact();
    const [name] = scene.cluster.names;
    scene.cluster.kill(name!, "process");
    scene.cluster.start(name!);
    expect(await scene.cluster.ready()).toBe(true);
    expect(await scene.next(watch)).toBe("news");
  });

  test("on another member, when its own one dies", async () => {
    const scene = await Scene.open(3);
    const watch = await scene.opened(scene.watcher.watch("quiet"));
    await scene.writeAndCompact();
    scene.cluster.kill(scene.cluster.leader!, "process");
    expect(await scene.world.until(() => scene.cluster.leader !== undefined, 60_000)).toBe(true);
    scene.world.network.crash("watcher");
    expect(await scene.next(watch)).toBe("news");
  });

  test("when it watches a range of a namespace from a given revision", async () => {
    const scene = await Scene.open();
    const { revision } = await scene.world.settle(scene.writer.put("app/quiet/1", "old"));
    const options = { prefix: true, startRevision: revision + 1, noDelete: true };
    const watch = await scene.opened(scene.watcher.namespace("app/").watch("quiet/", options));
    await scene.writeAndCompact();
    scene.world.network.crash("watcher");
    expect(await scene.next(watch, "app/quiet/2")).toBe("news");
  });

  test("twice, with no event in between", async () => {
    const scene = await Scene.open();
    const watch = await scene.opened(scene.watcher.watch("quiet"));
    for (let round = 0; round < 2; round++) {
      await scene.writeAndCompact();
      scene.world.network.crash("watcher");
      await scene.world.runFor(10_000);
    }
    expect(await scene.next(watch)).toBe("news");
  });
});

describe("a watch resumes although its whole disconnection is compacted, if its keys did not change", () => {
  test.each([
    ["a key that exists", "quiet", {}],
    ["a key that does not exist", "none", {}],
    ["a prefix", "quiet", { prefix: true }],
    ["an empty range", "none/", { prefix: true }],
  ])("%s", async (_name, key, options) => {
    const scene = await Scene.open();
    await scene.world.settle(scene.writer.put("quiet", "old"));
    const watch = await scene.opened(scene.watcher.watch(key, options));
    for (let round = 0; round < 2; round++) await scene.whileDisconnected(() => scene.writeAndCompact());
    expect(await scene.next(watch, key)).toBe("news");
  });

  test("from a given revision, before any event was delivered", async () => {
    const scene = await Scene.open();
    const { revision } = await scene.world.settle(scene.writer.put("quiet", "old"));
    const watch = await scene.opened(scene.watcher.watch("quiet", { startRevision: revision + 1 }));
    await scene.whileDisconnected(() => scene.writeAndCompact());
    expect(await scene.next(watch)).toBe("news");
  });

  test("a key that exists, at a member that was restarted meanwhile", async () => {
    const scene = await Scene.open();
    await scene.world.settle(scene.writer.put("quiet", "old"));
    const watch = await scene.opened(scene.watcher.watch("quiet"));
    const [name] = scene.cluster.names;
    await scene.whileDisconnected(async () => {
      await scene.writeAndCompact();
      scene.cluster.kill(name!, "process");
      scene.cluster.start(name!);
      expect(await scene.cluster.ready()).toBe(true);
    });
    expect(await scene.next(watch)).toBe("news");
  });
});

describe("a progress request", () => {
  test("made before the watch is created gets its response afterwards", async () => {
    const node = await openNode();
    const client = await openClient({ endpoints: [node.clientUrl!] });
    const { revision } = await client.put("busy", "1");
    const signal = AbortSignal.timeout(10_000);
    await using watch = client.watch("quiet", { signal });
    watch.requestProgress();
    expect((await watch.next()).value).toMatchObject({ events: [], revision });
  });

  test("made without a connection gets its response after reconnecting", async () => {
    const scene = await Scene.open();
    const watch = await scene.opened(scene.watcher.watch("quiet"));
    const { revision } = await scene.world.settle(scene.writer.put("busy", "1"));
    scene.world.network.crash("watcher");
    await scene.world.runFor(1);
    watch.requestProgress();
    const { value } = await scene.world.settle(watch.next(), 60_000);
    expect(value).toMatchObject({ events: [], revision });
  });

  test("made during catch-up gets its response once the watch is synced", async () => {
    const scene = await Scene.open();
    // More than the flow control window of a reader that has not read yet.
    const value = "x".repeat(100_000);
    const first = await scene.world.settle(scene.writer.put("busy", value));
    for (let i = 1; i < 40; i++) await scene.world.settle(scene.writer.put("busy", value));
    const watch = await scene.opened(scene.watcher.watch("busy", { startRevision: first.revision }));
    watch.requestProgress();
    const reading = (async () => {
      for await (const { events, revision } of watch) if (events.length === 0) return revision;
      return undefined;
    })();
    expect(await scene.world.settle(reading, 60_000)).toBe(first.revision + 39);
  });
});
