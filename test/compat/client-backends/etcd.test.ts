/** The client against a real etcd cluster: unsupported features, authentication and leader failover. */
import { readFileSync } from "node:fs";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import type { Client } from "../../../src/client/client.ts";
import { compare, op } from "../../../src/client/txn.ts";
import { type ConnectOptions, connect } from "../../../src/embed/connect.ts";
import { quorate } from "../../support/cli.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { EtcdUsers } from "../../support/etcd-users.ts";
import { failure } from "../../support/failure.ts";
import { jwtKeyFile, signed } from "../../support/jwt.ts";
import { realEtcd } from "../../support/real-etcd.ts";

let cluster: EtcdCluster | undefined;

// With QUORATE_BUILD_ETCD, Go builds an etcd first.
beforeAll(async () => {
  const binary = realEtcd();
  if (binary !== undefined) cluster = await EtcdCluster.start(binary, 3, { flags: ["--auth-token-ttl=1"] });
}, 900_000);
afterAll(() => cluster?.[Symbol.asyncDispose]());

const it = (name: string, run: (cluster: EtcdCluster) => Promise<void>, tags: string[] = []): void =>
  test(name, { tags }, async ({ skip }) => {
    if (cluster === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
    await run(cluster);
  });

async function client(options: ConnectOptions): Promise<Client> {
  const made = await connect(options);
  onTestFinished(() => made.close());
  return made;
}

it("features that etcd lacks fail with NOT_SUPPORTED_BY_ETCD, and the suggested alternative works", async ({
  endpoints,
}) => {
  const refused = { code: "NOT_SUPPORTED_BY_ETCD", outcome: "rejected" };
  expect(await failure(connect({ endpoints, protocol: "etcd", exactlyOnce: true }))).toMatchObject(refused);
  // The client detects etcd only at its first call.
  expect(await failure((await client({ endpoints, exactlyOnce: true })).put("a", "1"))).toMatchObject(refused);
  const plain = await client({ endpoints });
  expect(await failure(plain.snapshot().next())).toMatchObject(refused);
  const guarded = () =>
    plain
      .txn()
      .if(compare.version("once", "=", 0))
      .then(op.put("once", "1"))
      .commit();
  expect([(await guarded()).succeeded, (await guarded()).succeeded]).toEqual([true, false]);
});

it("putting a key with a ttl again deletes no other key", async ({ endpoints }) => {
  const plain = await client({ endpoints });
  await plain.put("login", "1", { ttl: 100 });
  const { lease } = (await plain.get("login")).kvs[0]!;
  await plain.put("cart", "x", { lease });
  await plain.put("login", "2", { ttl: 100 });
  expect(await plain.getText("cart")).toBe("x");
});

it("a transaction with a ttl in each branch leaves only the lease of the branch that ran", async ({ endpoints }) => {
  const plain = await client({ endpoints });
  const { leases: before } = await plain.lease.list();
  await plain
    .txn()
    .if(compare.version("code", ">", 0))
    .then(op.put("code", "again", { ttl: 100 }))
    .else(op.put("code", "first", { ttl: 200 }))
    .commit();
  const { lease } = (await plain.get("code")).kvs[0]!;
  expect((await plain.lease.timeToLive(lease)).grantedTtl).toBe(200);
  await expect
    .poll(async () => (await plain.lease.list()).leases.filter((id) => !before.includes(id)))
    .toEqual([lease]);
});

it("options that contradict each other are BAD_CONFIG", async ({ endpoints: [endpoint = ""] }) => {
  const foreign = connect({ endpoints: [`ws://${endpoint}`], protocol: "etcd" });
  expect(await failure(foreign)).toMatchObject({ code: "BAD_CONFIG" });
  // etcd does not speak quorate's native protocol.
  const own = await client({ endpoints: [`ws://${endpoint}`], dialTimeoutMs: 100 });
  expect(await failure(own.get("a"))).toMatchObject({ code: "UNAVAILABLE" });
});

it("users stay authenticated across changes of password and permissions, and across leader failures", async (members) => {
  const { endpoints } = members;
  const users = new EtcdUsers(`http://${endpoints[0]}`);
  // A colon in the password must not be taken for the separator after the name.
  for (const name of ["root", "app"]) await users.add(name, `${name}:s`);
  await users.grant("app", "app/", "app0");
  await users.enable("root:s");

  const login = { endpoints, username: "app", timeoutMs: 30_000, dialTimeoutMs: 30_000 };
  const wrong = await client({ ...login, password: "wrong" });
  expect(await failure(wrong.get("app/a"))).toMatchObject({ code: "UNAUTHENTICATED", outcome: "rejected" });
  expect(await failure((await client({ endpoints })).put("app/a", "1"))).toMatchObject({ code: "UNAUTHENTICATED" });

  const app = await client({ ...login, password: "app:s" });
  const watch = app.watch("app/", { prefix: true });
  await watch.opened();
  await app.put("app/a", "1");
  const denied = { code: "PERMISSION_DENIED", outcome: "rejected" };
  expect(await failure(app.put("jobs/a", "1"))).toMatchObject(denied);
  expect(await failure(app.watch("jobs/a").next())).toMatchObject(denied);
  // A new permission applies to the existing connection. Every change of users invalidates etcd's tokens.
  await users.grant("app", "jobs/", "jobs0");
  await app.put("jobs/a", "1");

  // No call is made until the lease has expired, and etcd's tokens expire meanwhile.
  const ends = app.watch("jobs/ends", { noPut: true });
  await ends.opened();
  await users.logIn("root:s");
  const { id: lease } = await app.lease.grant(4);
  await app.put("jobs/ends", "", { lease });
  await ends.next();
  expect(await users.isLoggedIn()).toBe(false);
  await app.put("jobs/ends", "");
  await app.delete("jobs/ends");
  await ends.next();

  // etcd checks passwords slowly.
  const patient = ["--dial-timeout", "30s", "--command-timeout", "30s"];
  const get = (...flags: string[]) => quorate(["get", "app/a", "--endpoints", endpoints.join(), ...patient, ...flags]);
  const found = { code: 0, stdout: "app/a\n1\n", stderr: "" };
  expect(await get("--user", "app:app:s")).toEqual(found);
  expect(await get("--user", "app", "--password", "app:s")).toEqual(found);
  const refused = expect.stringMatching(/^Error: etcdserver: authentication failed, invalid user ID or password/);
  expect(await get("--user", "app:wrong")).toEqual({ code: 1, stdout: "", stderr: refused });

  const { leader } = await app.status(endpoints[0]!);
  const leads = await Promise.all(endpoints.map(async (at) => (await app.status(at)).header.memberId === leader));
  await members.end(leads.indexOf(true), "SIGKILL");
  await app.put("app/b", "2", { timeoutMs: 20_000 }).catch(async (error: unknown) => {
    // The outcome is unknown, so the application reads the key to find out.
    expect(error).toMatchObject({ outcome: "unknown" });
    if ((await app.get("app/b", { timeoutMs: 20_000 })).count === 0) await app.put("app/b", "2", { timeoutMs: 20_000 });
  });
  const told: string[] = [];
  while (told.length < 2) for (const { kv } of (await watch.next()).value?.events ?? []) told.push(kv.keyText());
  expect(told).toEqual(["app/a", "app/b"]);
});

// Fails on etcd 3.5.1, which CI has. The nightly suite builds a recent etcd.
it("the client fetches a new token from the application when a change of users invalidates the old one", async () => {
  const key = jwtKeyFile();
  const flags = [`--auth-token=jwt,priv-key=${key},sign-method=HS256,ttl=5m`];
  await using closed = await EtcdCluster.start(realEtcd()!, 1, { flags });
  const users = new EtcdUsers(`http://${closed.endpoints[0]}`);
  await users.add("root", "root");
  await users.enable("root");
  let tokens = 0;
  const token = async (): Promise<string> => {
    tokens += 1;
    const status = await fetch(`http://${closed.endpoints[0]}/v3/auth/status`, { method: "POST", body: "{}" });
    const { authRevision } = (await status.json()) as { readonly authRevision: string };
    const claims = { username: "root", revision: Number(authRevision), exp: Math.floor(Date.now() / 1_000) + 600 };
    return signed(claims, readFileSync(key, "utf8"));
  };
  const program = await client({ endpoints: closed.endpoints, token, timeoutMs: 20_000 });
  await program.put("a", "1");
  expect(tokens).toBe(1);
  await program.request({ kind: "roleAdd", name: "app" });
  await program.put("a", "2");
  expect([await program.getText("a"), tokens]).toEqual(["2", 2]);
}, ["nightly"]);
