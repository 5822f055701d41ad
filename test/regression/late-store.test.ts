/**
 * An application starts before its store (docker compose, a booting machine), or the only member restarts. Calls have a
 * 20 s timeout, and the store is back after 12 s.
 */
import { expect, it, onTestFinished } from "vitest";
import { type Client, ConfigWatcher, initializeOnce, putEphemeral, Session, withLock } from "../../src/index.ts";
import { SimulatedCluster } from "../../src/testing/index.ts";
import { outcome } from "../support/failure.ts";
import { ScriptedCluster } from "../support/scripted-cluster.ts";
import { simulatedClient } from "../support/simulated-client.ts";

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
