/** An error in a timer stops its member or replica. The simulator's clock would throw an uncaught one into the test. */
import { expect, test } from "vitest";
import { type Clock, detach } from "../../../src/platform/clock.ts";
import { silent } from "../../../src/platform/log.ts";
import { Lifecycle } from "../../../src/replica/lifecycle.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { listOf, peerUrlOf } from "../../support/simulated-replicas.ts";

const cause = new Error("a defect");
const fail = (): never => {
  throw cause;
};

test.each<[string, (clock: Clock) => unknown]>([
  ["a timeout", (clock) => clock.after(1, fail)],
  ["an interval", (clock) => clock.every(1, fail)],
  ["a deferred call", (clock) => clock.defer(fail)],
  ["work that a timer has started", (clock) => detach(clock, Promise.reject(cause))],
])("an error in %s stops the member", async (_, start) => {
  const world = new SimulatedWorld({ seed: 1 });
  const server = await world.settle(Server.open(world.host("a").boot(), { name: "a", bootstrap: { kind: "alone" } }));
  start(server.clock);
  await expect(world.settle(server.stopped)).resolves.toMatchObject({ code: "INTERNAL", cause });
});

test("an error after the member has stopped is logged", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const errors: object[] = [];
  const process = world.host("a").boot({ ...silent, error: (fields) => errors.push(fields) });
  const server = await world.settle(Server.open(process, { name: "a", bootstrap: { kind: "alone" } }));
  await world.settle(server.close());
  server.clock.defer(fail);
  await world.runFor(1);
  expect(errors).toEqual([{ error: cause.message }]);
});

test("an error in a timer of a member that waits for its peers fails the opening", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const process = world.host("a").boot({ ...silent, warn: fail });
  const bootstrap = { kind: "static", clusterToken: "t", members: listOf(["a", "b"]) } as const;
  const opening = Server.open(process, { name: "a", listenPeerUrl: peerUrlOf("a"), bootstrap });
  await expect(world.settle(opening)).rejects.toMatchObject({ code: "INTERNAL", cause });
});

test("an error in a timer of a replica stops it, and frees its directory", async () => {
  const world = new SimulatedWorld({ seed: 1 });
  const process = world.host("a").boot();
  const options = { name: "a", listenPeerUrl: peerUrlOf("a"), peers: listOf(["a", "b"]), autopilot: {} };
  const replica = await world.settle(Lifecycle.start(process, options));
  await world.runFor(1_000);
  process.network.dial = fail;
  expect(await world.settle(replica.stopped)).toMatchObject({ code: "INTERNAL", cause });
  await world.settle(process.disk.lock());
});
