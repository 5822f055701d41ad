/** What signs auth tokens: the cluster secret, or else the token keys. Complete members, in the simulator. */
import { expect, onTestFinished, test } from "vitest";
import { concatBytes, encodeUtf8, toHex } from "../../../src/base/bytes.ts";
import { sleep } from "../../../src/platform/clock.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { readTokenKeys } from "../../../src/server/auth/token-keys.ts";
import { readToken } from "../../../src/server/auth/tokens.ts";
import { writeTextFile } from "../../../src/storage/text-file.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { budget } from "../../support/budget.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const ROOT = { name: "root", password: "right" };
const CALL = { timeoutMs: 5_000 };
const READ = { kind: "range", key: encodeUtf8("k") } as const;

/** A cluster with authentication, where nobody has logged in yet. `server` has the options for the next start of a member. */
async function withAuthentication(nodes: number, secret?: string, seed: number = testSeed()) {
  const server = { secret };
  const c = await new ScriptedCluster(seed, { nodes, server }).ready();
  const member = (name: string) => c.cluster.server(name)!;
  const send = <Q extends Request>(request: Q, name = c.cluster.leader!) =>
    c.settle(member(name).handle(request, CALL));
  await send({ kind: "userAdd", ...ROOT });
  await send({ kind: "roleAdd", name: "root" });
  await send({ kind: "userGrantRole", name: "root", role: "root" });
  await send({ kind: "authEnable" });
  await c.world.runFor(500);
  const login = async (name: string): Promise<string> => {
    const { result } = await send({ kind: "authenticate", ...ROOT }, name);
    return result.kind === "authenticate" ? result.token : expect.unreachable();
  };
  const read = (name: string, token: string) => c.settle(member(name).handle(READ, CALL, { token }));
  /** Without a request, which would make a member fetch the keys. */
  const acceptedBy = (token: string) => c.cluster.names.filter((name) => member(name).isAuthenticated({ token }));
  const restart = async (names: readonly string[]): Promise<void> => {
    for (const name of names) c.cluster.kill(name, "power loss");
    for (const name of names) c.cluster.start(name);
    await c.ready();
  };
  const keysOf = (name: string) => c.settle(readTokenKeys(c.world.host(name).disk));
  return { c, server, member, send, login, read, acceptedBy, restart, keysOf };
}

test.each([
  ["without", undefined],
  ["with", "the secret"],
])("no snapshot has what signs a token, %s a cluster secret", async (_, given) => {
  const { c, member, send, login, acceptedBy, keysOf } = await withAuthentication(3, given);
  const token = await login("n1");
  expect(acceptedBy(token)).toEqual(c.cluster.names);
  const keys = await keysOf("n1");
  expect(keys).toHaveLength(given === undefined ? 1 : 0);
  const secret = given ?? keys[0]!;
  const { users, clusterId } = member("n1").raftHost.machine;
  const stored = { hmac: c.world.host("reader").boot().hmac, signingKey: users.signingKey, clusterId };
  expect(readToken(token, { ...stored, secret })).toBeDefined();
  expect(readToken(token, { ...stored, secret: "" })).toBeUndefined();

  const parts: Uint8Array[] = [];
  for (let session: number | undefined, isLast = false; !isLast;) {
    const { result } = await send({ kind: "snapshot", session, part: parts.length }, "n1");
    if (result.kind !== "snapshot") expect.unreachable();
    parts.push(result.bytes);
    ({ session, isLast } = result);
  }
  const snapshot = toHex(concatBytes(parts));
  expect(snapshot).toContain(toHex(users.signingKey));
  for (const form of [secret, toHex(encodeUtf8(secret))]) expect(snapshot).not.toContain(form);
});

test("no client gets or adds a token key, not even root", async () => {
  const { c, member, login, keysOf } = await withAuthentication(1);
  const token = await login("n1");
  const before = await keysOf("n1");
  const call = member("n1").handle({ kind: "tokenKeys", keys: ["0".repeat(64)] }, CALL, { token });
  await expect(c.settle(call)).rejects.toMatchObject({ code: "INVALID_REQUEST" });
  await c.world.runFor(500);
  expect(await keysOf("n1")).toEqual(before);
});

test.each([1, 3])("a token outlasts a power loss of all %i members right after the first login", async (nodes) => {
  const { c, login, acceptedBy, restart } = await withAuthentication(nodes);
  const token = await login("n1");
  await restart(c.cluster.names);
  await c.world.runFor(500);
  expect(acceptedBy(token)).toEqual(c.cluster.names);
});

test("a token outlasts the replacement of each member", async () => {
  const { c, login, acceptedBy, keysOf } = await withAuthentication(3);
  const token = await login(c.cluster.leader!);
  for (const name of c.cluster.names) await c.settle(c.cluster.replace(name));
  await c.ready();
  expect(acceptedBy(token)).toEqual(["n1-2", "n2-3", "n3-4"]);
  await login("n3-4");
  expect(await keysOf("n3-4")).toHaveLength(1);
});

test("both sides of a partition log users in, and all their tokens are valid after it", async () => {
  const { c, login, acceptedBy } = await withAuthentication(3);
  c.isolate("n1");
  const tokens = [await login("n1"), await login("n2")];
  expect(tokens.map(acceptedBy)).toEqual([["n1"], ["n2", "n3"]]);
  c.cluster.heal();
  await c.world.runFor(10_000);
  expect(tokens.map(acceptedBy)).toEqual([c.cluster.names, c.cluster.names]);
});

test("a member that the key has not reached fetches it, and does not reject the token", async () => {
  const { c, login, read, acceptedBy } = await withAuthentication(3);
  const [leader, [follower]] = [c.cluster.leader!, c.followers as [string]];
  c.cluster.setLinkFaults({ loss: 1 });
  const first = c.cluster.server(leader)!.handle({ kind: "authenticate", ...ROOT }, CALL);
  await c.world.runFor(300);
  c.cluster.setLinkFaults(undefined);
  await c.settle(first);
  const token = await login(leader);
  expect(acceptedBy(token)).toEqual([leader]);
  expect((await read(follower, token)).result).toMatchObject({ kvs: [] });
});

test("the first login does not wait for a disk that hangs, and the key is saved later", async () => {
  const { c, login, acceptedBy, restart } = await withAuthentication(1);
  c.cluster.stallDisk("n1", true);
  const token = await login("n1");
  c.cluster.stallDisk("n1", false);
  await c.world.runFor(500);
  await restart(["n1"]);
  expect(acceptedBy(token)).toEqual(["n1"]);
});

test("the first login works on a full disk, and the key is saved once there is room", async () => {
  const { c, login, keysOf } = await withAuthentication(1);
  await c.world.runFor(5_000);
  c.world.host("n1").disk.fillUp(0);
  await login("n1");
  expect(await keysOf("n1")).toEqual([]);
  c.world.host("n1").disk.fillUp(undefined);
  await c.world.runFor(2_000);
  expect(await keysOf("n1")).toHaveLength(1);
});

test.each([
  ["is empty", ""],
  ["has only zeros", "\0".repeat(65)],
  ["is cut off", "abc"],
])("a file that %s gives no key", async (_, text) => {
  const { c, login, acceptedBy, restart, keysOf } = await withAuthentication(1);
  await c.settle(writeTextFile(c.world.host("n1").disk, "token-keys", text));
  await restart(["n1"]);
  expect(acceptedBy(await login("n1"))).toEqual(["n1"]);
  expect(await keysOf("n1")).toEqual([expect.stringMatching(/^[0-9a-f]{64}$/)]);
});

test("members with too many keys end up with the same ones", async () => {
  const { c, login, acceptedBy, restart, keysOf } = await withAuthentication(3);
  for (const [i, name] of c.cluster.names.entries()) {
    const keys = Array.from({ length: 10 }, (_, j) => `${j}${i}`.repeat(32));
    await c.settle(writeTextFile(c.world.host(name).disk, "token-keys", keys.join("\n")));
  }
  await restart(c.cluster.names);
  await c.world.runFor(500);
  const keys = await keysOf("n1");
  expect(keys).toHaveLength(16);
  for (const name of c.cluster.names) {
    expect(await keysOf(name)).toEqual(keys);
    expect(acceptedBy(await login(name))).toEqual(c.cluster.names);
  }
});

test("first logins on all members at once, under message faults and a crash, lose no token", async () => {
  for (let run = 0; run < budget(5, 200); run++) {
    const { c, member, acceptedBy } = await withAuthentication(3, undefined, testSeed() + run);
    c.cluster.setLinkFaults({ loss: 0.3, duplicate: 0.2, reorder: 0.3, delayMs: 50 });
    const logins = c.cluster.names.map(async (name, i) => {
      await sleep(c.world.clock, (i * run * 7) % 40);
      return member(name).handle({ kind: "authenticate", ...ROOT }, CALL);
    });
    const responses = await c.settle(Promise.all(logins));
    c.cluster.kill(c.cluster.names[run % 3]!, "power loss");
    c.cluster.start(c.cluster.names[run % 3]!);
    // Most runs elect a leader under the faults. But while a third of the messages is lost, no time is enough for all runs.
    await c.cluster.ready();
    c.cluster.setLinkFaults(undefined);
    await c.ready();
    await c.world.runFor(10_000);
    for (const { result } of responses)
      expect(result.kind === "authenticate" && acceptedBy(result.token), `run ${run}`).toEqual(c.cluster.names);
  }
});

test("enabling authentication again ends the tokens", async () => {
  const { c, send, login, acceptedBy } = await withAuthentication(1);
  const token = await login("n1");
  await send({ kind: "authDisable" });
  await send({ kind: "authEnable" });
  expect(acceptedBy(token)).toEqual([]);
  expect(acceptedBy(await login("n1"))).toEqual(c.cluster.names);
});

test.each([undefined, "the secret"])(
  "a new secret after %s ends the tokens, and a client with a password logs in again by itself",
  async (secret) => {
    const { c, server, login, read, restart } = await withAuthentication(1, secret);
    const token = await login("n1");
    const urls = [SimulatedCluster.clientUrl("n1")];
    const client = await simulatedClient(c.world, "client", urls, undefined, true, undefined, ROOT);
    onTestFinished(() => c.settle(client.close()));
    const watch = client.watch("k");
    await c.settle(watch.opened());
    server.secret = "another secret";
    await restart(["n1"]);
    await expect(read("n1", token)).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
    await c.settle(client.put("k", "v"));
    expect((await c.settle(watch.next())).value?.events[0]?.kv.text()).toBe("v");
  },
);
