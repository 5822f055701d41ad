/** `quorate auth`, `user` and `role` print etcdctl's output. */

import { readFileSync } from "node:fs";
import { createServer } from "node:net";
import { expect, test } from "vitest";
import { Node } from "../../../src/embed/node.ts";
import { quorate, start } from "../../support/cli.ts";
import { jwtKeyFile, tokenOf } from "../../support/jwt.ts";
import { listen } from "../../support/listen.ts";
import { memberWithAnn, PASSWORD } from "../../support/users.ts";

test("manages users, roles and permissions, and enables and disables authentication", async () => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  const endpoints = new URL(node.clientUrl!).host;
  const run = async (line: string, stdin = ""): Promise<string> => {
    const args = line.split(" ").map((word) => (word === "''" ? "" : word));
    const { code, stdout, stderr } = await quorate(["--endpoints", endpoints, ...args], { stdin });
    return `${stdout}${stderr}${code === 0 ? "" : `exit ${code}`}`;
  };

  expect(await run("user list")).toBe("");
  expect(await run("user add root:secret")).toBe("User root created\n");
  expect(await run("user add ann --interactive=false", "pass word\n")).toBe("User ann created\n");
  expect(await run("user add ben --no-password")).toBe("User ben created\n");
  expect(await run("user add :pw")).toMatch(/^Error: empty user name is not allowed\nexit 128$/i);
  expect(await run("role add app")).toBe("Role app created\n");
  expect(await run("role grant-permission app readwrite app/ --prefix")).toBe("Role app updated\n");
  expect(await run("role grant-permission app read x --from-key")).toBe("Role app updated\n");
  expect(await run("role get app")).toBe(
    "Role app\nKV Read:\n\t[app/, app0) (prefix app/)\n\t[x, <open ended>\nKV Write:\n\t[app/, app0) (prefix app/)\n",
  );
  expect(await run("role revoke-permission app x --from-key")).toBe(
    "Permission of range [x, <open ended> is revoked from role app\n",
  );
  expect(await run("user grant-role ann app")).toBe("Role app is granted to user ann\n");
  expect(await run("user get ann")).toBe("User: ann\nRoles: app\n");
  expect(await run("auth enable")).toBe(
    "Authentication Enabled\nwarning: these users have no role, so they cannot access any key: ben\n",
  );

  expect(await run("get app/1")).toMatch(/authentication is enabled: pass `--user NAME`, or set QUORATE_USER\nexit 1$/);
  expect(await run("auth status")).toBe("Authentication Status: true\nAuthRevision: 11\n");
  expect(await run("put app/1 x --user ann:pass word".replace("pass word", "wrong"))).toMatch(/authentication failed/);
  expect(await run("user passwd ann --interactive=false --user root:secret", "new\n")).toBe("Password updated\n");
  expect(await run("put app/1 x --user ann:new")).toBe("OK\n");
  expect(await run("put other x --user ann:new")).toMatch(/permission denied.*\nexit 1$/);
  expect(await run("user list -w json --user root:secret")).toMatch(
    /^\{"header":\{.*\},"users":\["ann","ben","root"\]\}\n$/,
  );
  expect(await run("role list -w json --user root:secret")).toMatch(/^\{"header":\{.*\},"roles":\["app","root"\]\}\n$/);
  expect(await run("user get ann --detail --user root:secret")).toMatch(/^User: ann\n\nRole app\n/);
  expect(await run("auth disable --user root:secret")).toBe("Authentication Disabled\n");
  expect(await run("get app/1")).toBe("app/1\nx\n");
});

test("a command authenticates with an externally issued token, as etcdctl does", async () => {
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", jwtKeyFile: jwtKeyFile() });
  const own = node.client();
  await own.request({ kind: "userAdd", name: "root", password: "root" });
  await own.request({ kind: "userGrantRole", name: "root", role: "root" });
  await own.request({ kind: "authEnable" });
  const put = ["put", "a", "1", "--endpoints", new URL(node.clientUrl!).host];
  const token = tokenOf("root");
  expect(await quorate([...put, "--auth-jwt-token", token])).toMatchObject({ code: 0, stdout: "OK\n" });
  const ran = await quorate(put, { env: { ETCDCTL_AUTH_JWT_TOKEN: token } });
  expect(ran).toMatchObject({ code: 0, stdout: "OK\n", stderr: "" });
  const twice = await quorate([...put, "--auth-jwt-token", token, "--user", "root:root"]);
  expect(twice).toMatchObject({ code: 128, stderr: expect.stringContaining("mutually exclusive") });
});

test("`quorate mirror` and `diff` need no permission outside their prefix, and each cluster has its own user", async () => {
  const [from, to] = await Promise.all([memberWithAnn(), memberWithAnn()]);
  await to.root.request({ kind: "userChangePassword", name: "ann", password: "another" });
  for (const key of ["shop/1", "war/1"]) await from.root.put(key, "");
  const clusters = ["--from", new URL(from.node.clientUrl!).host, "--to", new URL(to.node.clientUrl!).host];
  const users = ["--user", `ann:${PASSWORD}`, "--to-user", "ann:another", "--prefix", "shop/"];
  const mirror = start(["mirror", ...clusters, ...users]);
  await mirror.until(({ stdout }) => stdout.includes("copied 1 keys"));
  expect((await to.root.get("shop/1")).count).toBe(1);
  await mirror.until(({ stderr }) => stderr.endsWith("\n"));
  expect(mirror.stderr).toMatch(
    /^warning: .* "quorate\/mirrorshop\/"\. .* the empty key "shop\/quorate\/mirror" .*\n$/,
  );
  expect(await quorate(["diff", ...clusters, ...users])).toMatchObject({ code: 0, stderr: "" });
});

test("a password may end with a line break, and `ps` does not show it", async () => {
  const { node, root } = await memberWithAnn();
  const at = ["--endpoints", new URL(node.clientUrl!).host];
  const env = { QUORATE_USER: "ann\n", QUORATE_PASSWORD: `${PASSWORD}\n` };
  expect(await quorate([...at, "get", "shop/1"], { env })).toMatchObject({ code: 0, stderr: "" });
  const watch = start([...at, "--user", `ann:${PASSWORD}`, "watch", "shop/1"]);
  await expect.poll(async () => (await root.stats()).members[0]!.now!.watchers).toBe(1);
  const shown = readFileSync(`/proc/${watch.child.pid}/cmdline`, "utf8");
  expect(shown).toContain("watch shop/1");
  expect(shown).not.toContain(PASSWORD);
});

test.for([
  ["watch", "a", "--auth-jwt-token", "first-secret"],
  ["mirror", "--from", "AT", "--to", "AT", "--user", "a:first-secret", "--to-user", "b:second-secret"],
  ["user", "add", "a:first-secret", "--user", "root", "--password", "second-secret"],
  ["user", "add", "a", "--new-user-password=first-secret"],
])("`ps` shows no secret of %s %s %s", async (args) => {
  const connected = Promise.withResolvers<void>();
  const at = `127.0.0.1:${await listen(createServer(() => connected.resolve()))}`;
  const patient = ["--endpoints", at, "--dial-timeout", "1m", "--command-timeout", "1m"];
  const running = start([...args.map((word) => word.replace("AT", at)), ...patient]);
  await connected.promise;
  const shown = readFileSync(`/proc/${running.child.pid}/cmdline`, "utf8");
  running.kill("SIGKILL");
  expect(shown).toContain("***");
  expect(shown).not.toContain("-secret");
});

test("granting `shop/*` or `shop/` warns that this is a single key", async () => {
  const { node } = await memberWithAnn();
  const grant = ["--endpoints", new URL(node.clientUrl!).host, "role", "grant-permission", "ann", "read"];
  const env = { QUORATE_USER: `root:${PASSWORD}` };
  const all = "for all keys with the prefix war/, grant war/ with --prefix";
  for (const key of ["war/*", "war/"]) {
    const stderr = `warning: this is only the key ${key}; ${all}\n`;
    expect(await quorate([...grant, key], { env })).toMatchObject({ code: 0, stdout: "Role ann updated\n", stderr });
  }
  expect(await quorate([...grant, "war/", "--prefix"], { env })).toMatchObject({ code: 0, stderr: "" });
});

const NEEDS_USER = "authentication is enabled: pass `--user NAME`, or set QUORATE_USER";

test("a command without a user says how to give one", async () => {
  const { node } = await memberWithAnn();
  const at = ["--endpoints", new URL(node.clientUrl!).host];
  const [get, status, lease] = await Promise.all([
    quorate([...at, "get", "shop/1"]),
    quorate([...at, "endpoint", "status"]),
    quorate([...at, "lease", "revoke", "1"]),
  ]);
  expect(get).toMatchObject({ code: 1, stderr: `Error: ${NEEDS_USER}\n` });
  expect(status).toMatchObject({ code: 1, stderr: expect.stringContaining(NEEDS_USER) });
  expect(lease).toMatchObject({ code: 1, stderr: expect.stringContaining(NEEDS_USER) });
  const env = { QUORATE_USER: `ann:${PASSWORD}` };
  expect(await quorate([...at, "get", "shop/1"], { env })).toMatchObject({ code: 0, stderr: "" });
});

test("a wrong root password gives a link to the recovery steps", async () => {
  const { node } = await memberWithAnn();
  const { stderr } = await quorate(["get", "a", "--user", "root:forgotten", "--endpoints", node.clientUrl!]);
  expect(stderr).toContain("docs/operations/authentication.md#reset-a-lost-root-password");
});
