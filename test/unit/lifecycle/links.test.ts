/** The links between replicas. */
import { expect, test, vi } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { Links, requestBootstrap } from "../../../src/lifecycle/links.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { Handshake } from "../../../src/transport/handshake.ts";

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
  expect(spare!.problem).toBeUndefined();
  spare!.setTargets(urls.add("ws://voter:1"));
  await world.runFor(50);
  expect(spare!.problem).toContain("too many replicas");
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
