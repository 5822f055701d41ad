/**
 * Authentication with quorate's client: `connect({ username, password })` and tokens.
 *
 * @module-tag slow
 */
import { beforeEach, describe, expect, test } from "vitest";
import type { Client } from "../../src/client/client.ts";
import { type ConnectOptions, connect } from "../../src/embed/connect.ts";
import { Node } from "../../src/embed/node.ts";
import type { NodeOptions } from "../../src/embed/options.ts";
import { bcryptPasswords } from "../../src/platform/node/passwords.ts";
import type { AuthRequest } from "../../src/protocol/requests.ts";
import { temporaryDir } from "../support/directory.ts";
import { jwtKeyFile, signed, tokenOf } from "../support/jwt.ts";
import { openClient, openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

let node: Node;
let root: Client;

const ask = async (...requests: readonly AuthRequest[]): Promise<void> => {
  for (const request of requests) await root.request(request);
};

beforeEach(async () => {
  node = await openNode();
  root = node.client();
  const key = new TextEncoder().encode("app/");
  const rangeEnd = new TextEncoder().encode("app0");
  await ask(
    ...(["root", "ann"] as const).map((name) => ({ kind: "userAdd", name, password: name }) as const),
    { kind: "userGrantRole", name: "root", role: "root" },
    { kind: "roleAdd", name: "app" },
    { kind: "roleGrantPermission", name: "app", permission: { type: "readwrite", key, rangeEnd } },
    { kind: "userGrantRole", name: "ann", role: "app" },
  );
});

async function as(username?: string, password?: string): Promise<Client> {
  const user = username === undefined ? {} : { username, password: password ?? username };
  return openClient({ endpoints: new URL(node.clientUrl!).host, timeoutMs: 20_000, ...user });
}

async function authFailures(): Promise<number> {
  const metrics = await fetch(`${node.clientUrl!.replace("ws:", "http:")}/metrics`);
  return Number(/^quorate_auth_failures_total (.*)$/m.exec(await metrics.text())![1]);
}

test("when authentication is enabled, a client with credentials keeps working and an anonymous one does not", async () => {
  const [ann, anonymous] = [await as("ann"), await as()];
  const watch = ann.watch("app/", { prefix: true });
  await watch.opened();
  for (const client of [ann, anonymous]) await client.put("app/1", "before");
  await ask({ kind: "authEnable" });
  await ann.put("app/1", "after");
  await expect(anonymous.put("app/1", "after")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  await expect(ann.get("other")).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  const told: string[] = [];
  while (told.length < 3) for (const { kv } of (await watch.next()).value!.events) told.push(kv.text());
  expect(told).toEqual(["before", "before", "after"]);
});

test("a wrong password fails the first call, and a new password applies from the next authentication", async () => {
  await ask({ kind: "authEnable" });
  const wrong = await as("ann", "wrong");
  await expect(wrong.get("app/1")).rejects.toMatchObject({ code: "UNAUTHENTICATED", outcome: "rejected" });
  expect(await authFailures()).toBeGreaterThan(0);
  const ann = await as("ann");
  await ann.put("app/1", "x");
  await ask({ kind: "userChangePassword", name: "ann", password: "new" });
  await expect(ann.put("app/1", "y")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  await (await as("ann", "new")).put("app/1", "z");
});

test("a password that changes during authentication is not counted as a failure", async () => {
  await ask({ kind: "authEnable" });
  const hashedPassword = btoa(await bcryptPasswords().hash("new"));
  // The member compares the old hash, which takes long. Meanwhile the password changes.
  const login = root.request({ kind: "authenticate", name: "ann", password: "new" });
  await ask({ kind: "userChangePassword", name: "ann", password: "", hashedPassword });
  expect((await login).result.token).not.toBe("");
  expect(await authFailures()).toBe(0);
});

test("a hundred concurrent authentications of one user cost one password hash", async () => {
  await ask({ kind: "authEnable" });
  const login = { kind: "authenticate", name: "ann", password: "ann" } as const;
  const responses = await Promise.all(Array.from({ length: 100 }, () => root.request(login)));
  expect(new Set(responses.map(({ result }) => result.token)).size).toBe(1);
});

test("a watch fails with the reason when its user loses the permission", async () => {
  await ask({ kind: "authEnable" });
  const watch = (await as("ann")).watch("app/", { prefix: true });
  await watch.opened();
  await ask({ kind: "userRevokeRole", name: "ann", role: "app" });
  await root.put("app/1", "secret");
  await expect(watch.next()).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
});

test("an in-process client has its user's permissions", async () => {
  await ask({ kind: "authEnable" });
  const ann = node.client({ user: "ann" });
  await ann.put("app/1", "x");
  await expect(ann.put("other", "x")).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await expect(node.client({ user: "nobody" }).get("app/1")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});

test("the role root may save a snapshot, others may not", async () => {
  await ask({ kind: "authEnable" });
  await expect((await as("ann")).snapshot().next()).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  let bytes = 0;
  for await (const part of (await as("root")).snapshot()) bytes += part.length;
  expect(bytes).toBeGreaterThan(100);
});

/** A member with users: `root`, whose password is "root". */
async function openWithAuth(options: NodeOptions): Promise<Node> {
  const member = await openNode(options);
  const own = member.client();
  await own.request({ kind: "userAdd", name: "root", password: "root" });
  await own.request({ kind: "userGrantRole", name: "root", role: "root" });
  await own.request({ kind: "authEnable" });
  return member;
}

/** The HTTP status of a read through the gateway. */
async function statusWith(token: string, { clientUrl }: Node): Promise<number> {
  const url = `${clientUrl!.replace("ws:", "http:")}/v3/kv/range`;
  return (await fetch(url, { method: "POST", headers: { authorization: token }, body: '{"key":"YQ=="}' })).status;
}

test("a token expires after the configured TTL, and the client authenticates again", async () => {
  const member = await openWithAuth({ authTokenTtlMs: 200 });
  const { result } = await member.client().request({ kind: "authenticate", name: "root", password: "root" });
  await expect.poll(() => statusWith(result.token, member)).toBe(401);
  await using client = await connect({ endpoints: [member.clientUrl!], username: "root", password: "root" });
  // The client keeps working across several token expiries.
  const start = performance.now();
  for (let i = 0; performance.now() < start + 700; i++) await client.put("a", String(i));
});

test("a client that waits for a lock keeps working after its token expires", async () => {
  const member = await openWithAuth({ authTokenTtlMs: 200 });
  const own = member.client();
  const { id } = await own.lease.grant(60);
  const name = new TextEncoder().encode("jobs");
  await own.request({ kind: "lock", name, lease: id });
  const client = await connect({ endpoints: [member.clientUrl!], username: "root", password: "root" });
  const { id: lease } = await client.lease.grant(60);
  const waiting = client.request({ kind: "lock", name, lease }, { timeoutMs: 60_000 });
  const ended = expect(waiting).rejects.toMatchObject({ code: "CANCELLED" });
  const start = performance.now();
  for (let i = 0; performance.now() < start + 700; i++) await client.put("a", String(i));
  await client.close();
  await ended;
});

/** A member that accepts the tokens of `tokenOf`. */
const trusting = (): Promise<Node> => openWithAuth({ jwtKeyFile: jwtKeyFile(), authTokenTtlMs: Number.MAX_VALUE });

describe.each(["quorate", "etcd"] as const)(
  "a client with externally issued tokens, over the %s protocol",
  (protocol) => {
    async function holding(token: NonNullable<ConnectOptions["token"]>, member: Node): Promise<Client> {
      const endpoints = new URL(member.clientUrl!).host;
      return openClient({ endpoints, protocol, token, timeoutMs: 20_000 });
    }

    test("fetches a new token when the old one is rejected, and its watches continue", async () => {
      const member = await trusting();
      const own = member.client();
      const users = ["ann", "bob"];
      for (const name of users) {
        await own.request({ kind: "userAdd", name, password: "", options: { noPassword: true } });
        await own.request({ kind: "userGrantRole", name, role: "root" });
      }
      const given: string[] = [];
      const client = await holding(async () => {
        given.push(users[0]!);
        return tokenOf(users[0]!);
      }, member);
      const watch = client.watch("a");
      await watch.opened();
      await client.put("a", "1");
      expect(new Set(given)).toEqual(new Set(["ann"]));
      await own.request({ kind: "userDelete", name: users.shift()! });
      await client.put("a", "2");
      expect(given.at(-1)).toBe("bob");
      const seen: string[] = [];
      while (seen.length < 2) for (const { kv } of (await watch.next()).value!.events) seen.push(kv.text());
      expect(seen).toEqual(["1", "2"]);
    });

    test("fails at once if its static token is rejected", async () => {
      const member = await trusting();
      await (await holding(tokenOf("root"), member)).put("a", "1");
      const rejected = { code: "UNAUTHENTICATED", outcome: "rejected" };
      await expect((await holding(tokenOf("ann"), member)).put("a", "2")).rejects.toMatchObject(rejected);
      await expect((await holding("x", member)).get("a")).rejects.toMatchObject(rejected);
    });

    test("retries if the token provider fails the first time", async () => {
      const member = await trusting();
      let isDown = true;
      const client = await holding(() => {
        if (!isDown) return tokenOf("root");
        isDown = false;
        throw new Error("the issuer is down");
      }, member);
      await client.put("a", "1");
      const mistaken = await holding(() => undefined as unknown as string, member);
      const failed = { code: "UNAUTHENTICATED", message: expect.stringContaining("`token` returned no string") };
      await expect(mistaken.get("a")).rejects.toMatchObject(failed);
    });

    test("keeps its watches if the token provider fails after the old token is rejected", async () => {
      const member = await trusting();
      const own = member.client();
      await own.request({ kind: "userAdd", name: "ann", password: "", options: { noPassword: true } });
      await own.request({ kind: "userGrantRole", name: "ann", role: "root" });
      const responses = [tokenOf("ann"), new Error("the issuer is down"), tokenOf("root")];
      const client = await holding(() => {
        const answer = responses.length > 1 ? responses.shift()! : responses[0]!;
        if (typeof answer === "string") return answer;
        throw answer;
      }, member);
      const watch = client.watch("a");
      await watch.opened();
      await own.request({ kind: "userDelete", name: "ann" });
      await own.put("a", "1");
      expect((await watch.next()).value?.events[0]?.kv.text()).toBe("1");
    });

    test("accepts a token with a trailing line break, as read from a file", async () => {
      await (await holding(`${tokenOf("root")}\n`, await trusting())).put("a", "1");
    });

    test("reports a token with characters that cannot be sent", async () => {
      const member = await trusting();
      const rejected = {
        code: "UNAUTHENTICATED",
        message: expect.stringContaining("characters that are invalid in a token"),
      };
      await expect((await holding("to\nken", member)).get("a")).rejects.toMatchObject(rejected);
    });

    test("rejects a token combined with a password", async () => {
      const both = connect({ endpoints: "127.0.0.1:1", protocol, token: "x", username: "ann" });
      await expect(both).rejects.toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("either") });
    });
  },
);

test("a token that is too long is rejected at once", async () => {
  const member = await trusting();
  const token = signed({ username: "root", exp: Date.now() / 1_000 + 600, groups: "g".repeat(15_000) });
  await using client = await connect({ endpoints: [member.clientUrl!], token, timeoutMs: 20_000 });
  const rejected = { code: "UNAUTHENTICATED", message: expect.stringMatching(/^quorate: the token has \d+ bytes/) };
  await expect(client.get("a")).rejects.toMatchObject(rejected);
});

test("a learner reports its status to clients with a password or a token", async () => {
  const voter = await openWithAuth({ jwtKeyFile: jwtKeyFile(), listenPeerUrl: "ws://127.0.0.1:0" });
  const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await voter.client().members.add([peerUrl], { isLearner: true });
  const learner = await openNode({
    listenClientUrl: "ws://127.0.0.1:0",
    listenPeerUrl: peerUrl,
    name: "n2",
    jwtKeyFile: jwtKeyFile(),
    join: { endpoints: [voter.clientUrl!], username: "root", password: "root" },
  });
  for (const login of [{ username: "root", password: "root" }, { token: tokenOf("root") }]) {
    await using client = await connect({ endpoints: [voter.clientUrl!], timeoutMs: 20_000, ...login });
    expect((await client.status(learner.clientUrl!)).isLearner).toBe(true);
  }
});

test("a first cluster secret ends the tokens that the key on a disk has signed", async () => {
  const dir = temporaryDir();
  const first = await openWithAuth({ dir });
  const { result } = await first.client().request({ kind: "authenticate", name: "root", password: "root" });
  await first.close();
  const statuses = [];
  for (const secret of [undefined, "a new secret"]) {
    await using again = await openNode({ dir, secret });
    const url = `${again.clientUrl!.replace("ws:", "http:")}/v3/kv/range`;
    const headers = { authorization: result.token, connection: "close" };
    statuses.push((await fetch(url, { method: "POST", headers, body: '{"key":"YQ=="}' })).status);
  }
  expect(statuses).toEqual([200, 401]);
});

test("a token outlasts the member in memory that has signed it", async () => {
  const first = await openWithAuth({ listenPeerUrl: "ws://127.0.0.1:0" });
  const { result } = await first.client().request({ kind: "authenticate", name: "root", password: "root" });
  const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await first.client().members.add([peerUrl]);
  const join = { endpoints: [first.clientUrl!], username: "root", password: "root" };
  const second = await openNode({ name: "n2", listenPeerUrl: peerUrl, join });
  await second.client().get("a");
  // Nobody is left to fetch the key from.
  await first.close();
  const url = `${second.clientUrl!.replace("ws:", "http:")}/v3/kv/range`;
  const body = '{"key":"YQ==","serializable":true}';
  expect((await fetch(url, { method: "POST", headers: { authorization: result.token }, body })).status).toBe(200);
});

test("an externally signed token authenticates its user until it expires", async () => {
  const member = await trusting();
  const own = await member.client().request({ kind: "authenticate", name: "root", password: "root" });
  expect(await statusWith(own.result.token, member)).toBe(200);
  const status = (claims: object, key?: string): Promise<number> => statusWith(signed(claims, key), member);
  const now = Date.now() / 1_000;
  const good = { username: "root", exp: now + 600 };
  expect(await status(good)).toBe(200);
  expect(await status({ ...good, revision: 1, nbf: now - 1 })).toBe(200);
  const rejected = {
    "another secret": status(good, "another secret of thirty-two bytes"),
    "an unknown user": status({ ...good, username: "ann" }),
    "no user": status({ exp: good.exp }),
    "no end": status({ username: "root" }),
    "an end that is over": status({ ...good, exp: now - 1 }),
    "a time that has not begun": status({ ...good, nbf: now + 300 }),
  };
  for (const [what, answer] of Object.entries(rejected)) expect(await answer, what).toBe(401);
});

test("a token needs the configured audience and issuer", async () => {
  const member = await openWithAuth({ jwtKeyFile: jwtKeyFile(), jwtAudience: "quorate", jwtIssuer: "login" });
  const good = { username: "root", exp: Date.now() / 1_000 + 600, aud: "quorate", iss: "login" };
  const tokens = [good, { ...good, aud: "shop" }, { ...good, iss: "other" }].map((claims) => signed(claims));
  expect(await Promise.all(tokens.map((token) => statusWith(token, member)))).toEqual([200, 401, 401]);
});

test.each(["jwtAudience", "jwtIssuer"])("%s needs a key file, and must not be empty", async (name) => {
  for (const options of [{ [name]: "a" }, { [name]: "", jwtKeyFile: jwtKeyFile() }]) {
    await expect(openNode(options)).rejects.toMatchObject({
      code: "BAD_CONFIG",
      message: expect.stringContaining(name),
    });
  }
});

test("without a quorum, users can authenticate, save a backup and start the missing member, and anonymous clients learn no name", async () => {
  const listening = { listenClientUrl: "ws://127.0.0.1:0", listenPeerUrl: "ws://127.0.0.1:0" };
  const first = await openWithAuth({ ...listening, name: "first", requestTimeoutMs: 1_000 });
  const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await first.client().members.add([peerUrl]);
  // Now there are two members, and one of them does not run yet.
  const join = { endpoints: [first.clientUrl!], username: "root", password: "root" };
  await using client = await connect(join);
  await client.get("a", { serializable: true });
  for await (const _ of client.snapshot()) break;
  await using anonymous = await connect({ endpoints: join.endpoints });
  const rejected = { code: "UNAUTHENTICATED", message: expect.not.stringContaining("first") };
  await expect(anonymous.get("a")).rejects.toMatchObject(rejected);
  await expect(Node.open({ listenPeerUrl: peerUrl, join: { endpoints: join.endpoints } })).rejects.toMatchObject(
    rejected,
  );
  await using _second = await Node.open({ name: "second", listenPeerUrl: peerUrl, join });
  await client.put("a", "both run");
});
