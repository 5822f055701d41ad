/** The links between replicas. */
import { describe, expect, test, vi } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { Links, requestBootstrap } from "../../../src/replica/links.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { Handshake } from "../../../src/transport/peer/handshake.ts";

test("a replica accepts 2,048 links, and rejects one more", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const [voter, spare] = ["voter", "spare"].map(
    (instance) =>
      new Links({
        ...world.host(instance).boot(),
        instance,
        clusterToken: "",
        onChange() {},
        onBootstrap: async () => {},
        onRecover: () => Promise.reject(new Error("no recovery")),
      }),
  );
  await world.settle(voter!.listen("ws://voter:1", []));
  // Each spelling of the address is a link of its own.
  const urls = new Set(Array.from({ length: 2_048 }, (_, i) => `ws://voter:1/${i}`));
  spare!.setTargets(urls);
  await world.runFor(50);
  expect(spare!.dials.problem).toBeUndefined();
  spare!.setTargets(urls.add("ws://voter:1"));
  await world.runFor(50);
  expect(spare!.dials.problem).toContain("too many replicas");
});

test("the handshake of the command gives the right to bootstrap, and that of a replica does not", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const onBootstrap = vi.fn(async () => {});
  const links = new Links({
    ...world.host("waiting").boot(),
    instance: "waiting",
    clusterToken: "",
    onChange() {},
    onBootstrap,
    onRecover: () => Promise.reject(new Error("no recovery")),
  });
  const url = await world.settle(links.listen("ws://waiting:1", []));
  const other = world.host("other").boot();
  const limits = { maxFrameBytes: 1_000, timeoutMs: 1_000 };
  const connection = await world.settle(other.network.dial(url, limits));
  const self = { id: memberId(1), clusterId: clusterId(1), incarnation: 0 };
  const handlers = { hello: () => EMPTY, onHello: async () => {}, admit: () => undefined };
  const options = { ...other, ...limits, ...handlers, self, secret: undefined };
  await world.settle(
    new Promise((onDone, onFailed) => {
      new Handshake(connection, options, { onDone, onFailed }, { url, purpose: "autopilot" });
    }),
  );
  await world.runFor(100);
  connection.send(Uint8Array.of(2));
  await world.runFor(100);
  expect(onBootstrap).not.toHaveBeenCalled();
  await world.settle(requestBootstrap(other, url));
  expect(onBootstrap).toHaveBeenCalledOnce();
});

test("a report above 1 MiB is not accepted", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const [voter, spare] = ["voter", "spare"].map(
    (instance) =>
      new Links({
        ...world.host(instance).boot(),
        instance,
        clusterToken: "",
        onChange() {},
        onBootstrap: async () => {},
        onRecover: () => Promise.reject(new Error("no recovery")),
      }),
  );
  spare!.setTargets(new Set([await world.settle(voter!.listen("ws://voter:1", []))]));
  const unknown = { id: undefined, cluster: undefined, list: undefined, confirms: undefined, view: undefined };
  const report = {
    ...unknown,
    instance: "spare",
    peerUrl: "ws://spare:1",
    hasData: false,
    startedAt: 0,
    clusterToken: "",
    shutdown: "no",
    memberUrls: [],
  } as const;
  spare!.publish({ ...report, name: "x".repeat(1_000_000) });
  await world.runFor(500);
  expect(voter!.takeReports()).toHaveLength(1);
  spare!.publish({ ...report, name: "x".repeat(1 << 20) });
  await world.runFor(500);
  expect(voter!.takeReports()).toHaveLength(0);
});

test("the last report of a replica that has closed is returned once more", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const commands = { onBootstrap: async () => {}, onRecover: () => Promise.reject(new Error("no recovery")) };
  const [voter, spare] = ["voter", "spare"].map(
    (instance) => new Links({ ...world.host(instance).boot(), ...commands, instance, clusterToken: "", onChange() {} }),
  );
  spare!.setTargets(new Set([await world.settle(voter!.listen("ws://voter:1", []))]));
  await world.runFor(50);
  const own = { instance: "spare", name: "spare", peerUrl: "ws://spare:1", clusterToken: "", startedAt: 0 };
  spare!.publish({ ...own, hasData: false, shutdown: "closing", isDrained: true, memberUrls: [] });
  await world.settle(spare!.close());
  await world.runFor(50);
  expect([voter!.takeReports(), voter!.takeReports()]).toMatchObject([[{ shutdown: "closing" }], []]);
});

describe("traffic between the members of two replicas", () => {
  /** Only the voter sees the traffic. */
  async function linked() {
    const world = new SimulatedWorld({ seed: 1 });
    const member = { since: -1, silentFrom: Infinity };
    const traffic = {
      connectedSince: () => member.since,
      receivedBytes: () => Math.min(world.clock.now(), member.silentFrom),
    };
    const commands = { onBootstrap: async () => {}, onRecover: () => Promise.reject(new Error("no recovery")) };
    const changes = vi.fn();
    const [voter, other] = ["voter", "other"].map((instance, i) => {
      const own = { instance, clusterToken: "" };
      const options = { ...own, ...commands, onChange: changes, member: () => (i === 0 ? traffic : undefined) };
      const links = new Links({ ...world.host(instance).boot(), ...options });
      const report = { name: instance, id: memberId(i + 1), peerUrl: `ws://${instance}:1`, startedAt: 0 };
      links.publish({ ...own, ...report, hasData: true, shutdown: "no", memberUrls: [] });
      return links;
    });
    other!.setTargets(new Set([await world.settle(voter!.listen("ws://voter:1", []))]));
    await world.runFor(5_500);
    const silence = (): void => world.network.cut("other", "voter");
    const closesWithin = (ms: number) => world.until(() => voter!.takeReports().length === 0, ms);
    return { world, member, changes, silence, closesWithin };
  }

  test("does not close the link at a replica that cannot see it", async () => {
    const { world, changes } = await linked();
    changes.mockClear();
    await world.runFor(60_000);
    expect(changes).not.toHaveBeenCalled();
  });

  test("replaces heartbeats, but a broken link still closes", async () => {
    const { silence, closesWithin } = await linked();
    silence();
    expect([await closesWithin(4_000), await closesWithin(10_000)]).toEqual([false, true]);
  });

  test.each(["has ended", "comes from a newer process"])("does not keep a link open if it %s", async (what) => {
    const { world, member, silence, closesWithin } = await linked();
    silence();
    member[what === "has ended" ? "silentFrom" : "since"] = world.clock.now();
    expect(await closesWithin(4_000)).toBe(true);
  });
});
