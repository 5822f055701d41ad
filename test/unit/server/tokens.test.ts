/** The key that signs auth tokens depends on the cluster secret. Complete members, in the simulator. */
import { expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { readToken } from "../../../src/server/auth/tokens.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const ROOT = { name: "root", password: "right" };

/** A cluster with authentication, and a token of root. `server` has the options for the next start of a member. */
async function loggedIn(nodes: number, secret: string | undefined) {
  const server = { secret };
  const c = await new ScriptedCluster(testSeed(), { nodes, server }).ready();
  const leader = c.cluster.server(c.cluster.leader!)!;
  const send = (request: Request) => c.settle(leader.handle(request, { timeoutMs: 5_000 }));
  await send({ kind: "userAdd", ...ROOT });
  await send({ kind: "roleAdd", name: "root" });
  await send({ kind: "userGrantRole", name: "root", role: "root" });
  await send({ kind: "authEnable" });
  const { result } = await send({ kind: "authenticate", ...ROOT });
  const token = result.kind === "authenticate" ? result.token : expect.unreachable();
  await c.world.runFor(500);
  const read = (name: string) =>
    c.settle(c.cluster.server(name)!.handle({ kind: "range", key: encodeUtf8("k") }, { timeoutMs: 5_000 }, { token }));
  return { c, server, token, read, machine: leader.raftHost.machine };
}

test.each([
  ["is enough without a cluster secret", undefined],
  ["is not enough with a cluster secret", "the secret"],
])("to sign a token, the stored key %s, and each member accepts the token", async (_, secret) => {
  const { c, token, read, machine } = await loggedIn(3, secret);
  const { hmac } = c.world.host("reader").boot();
  const stored = { hmac, signingKey: machine.users.signingKey, clusterId: machine.clusterId };
  expect(readToken(token, stored) !== undefined).toBe(secret === undefined);
  for (const name of c.cluster.names) expect((await read(name)).result).toMatchObject({ kvs: [] });
});

test("a new secret ends the tokens, and a client with a password logs in again by itself", async () => {
  const { c, server, read } = await loggedIn(1, "the secret");
  const [name] = c.cluster.names as [string];
  const urls = [SimulatedCluster.clientUrl(name)];
  const client = await simulatedClient(c.world, "client", urls, undefined, true, undefined, ROOT);
  onTestFinished(() => c.settle(client.close()));
  const watch = client.watch("k");
  await c.settle(watch.opened());
  c.cluster.kill(name, "process");
  server.secret = "another secret";
  c.cluster.start(name);
  await c.ready();
  await expect(read(name)).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  await c.settle(client.put("k", "v"));
  expect((await c.settle(watch.next())).value?.events[0]?.kv.text()).toBe("v");
});
