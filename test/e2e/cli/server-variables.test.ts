/** Variables that must not be ignored or misread: the cluster secret, paths from an env file, and etcd's defaults. */
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { CertificateFolder } from "../../support/certificates.ts";
import { quorate, type Running, start, temporaryDir } from "../../support/cli.ts";
import { openClient } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

const SERVER = ["server", "--json", "--listen-client-urls", "ws://127.0.0.1:0"];

/** Resolves with the line of `--json` that says "ready". */
async function ready(running: Running) {
  await running.until(({ stdout }) => /"ready".*\n/.test(stdout));
  return JSON.parse(running.stdout.trim().split("\n").at(-1)!) as { dir: string; clientUrl: string };
}

test.for(["the variable", "a file, despite the variable"])("the cluster secret comes from %s", async (source) => {
  const cwd = temporaryDir();
  writeFileSync(join(cwd, "secret"), "right\n");
  const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  const flags = ["--autopilot", "--manual-bootstrap", "--listen-peer-urls", peerUrl, "--discovery", peerUrl];
  const [file, secret] = source === "the variable" ? [[], "right"] : [["--secret-file", "secret"], "wrong"];
  const running = start([...SERVER, ...flags, ...file], { cwd, env: { QUORATE_SECRET: secret } });
  const bootstrap = (QUORATE_SECRET: string) => quorate(["bootstrap", peerUrl], { env: { QUORATE_SECRET } });
  const rejected = { code: 1, stderr: expect.stringContaining("wrong cluster secret") };
  await expect.poll(() => bootstrap("wrong"), { timeout: 30_000 }).toMatchObject(rejected);
  expect(await bootstrap("right")).toMatchObject({ code: 0 });
  await ready(running);
});

test.for(["data # persistent", "~/data", "$\u007bHOME}/data"])("the data directory %j is not created", async (dir) => {
  const cwd = temporaryDir();
  const refused = (name: string) => ({ code: 128, stderr: expect.stringContaining(`${name} has a ~, a variable or`) });
  const env = { QUORATE_DATA_DIR: dir };
  expect(await quorate(["server", "--auto-tls"], { cwd, env })).toMatchObject(refused("QUORATE_DATA_DIR"));
  expect(await quorate(["cluster", "--base-port", "0"], { cwd, env })).toMatchObject(refused("the data directory"));
  expect(readdirSync(cwd)).toEqual([]);
});

test("nor is such a directory of a configuration file, which binds only its own member", async () => {
  const [cwd, port] = [temporaryDir(), await freeBlock(4)];
  const members = ["~/data", "data"].map((dir, i) => ({
    name: `n${i + 1}`,
    dir,
    clientUrl: `ws://127.0.0.1:${port + 2 * i}`,
    peerUrl: `ws://127.0.0.1:${port + 2 * i + 1}`,
  }));
  writeFileSync(join(cwd, "cluster.json"), JSON.stringify({ members }));
  const refused = { code: 128, stderr: expect.stringContaining("takes literally") };
  for (const command of [["server", "--name", "n1"], ["cluster"], ["snapshot", "restore", "a.snap"]])
    expect(await quorate([...command, "--config", "cluster.json"], { cwd }), command.join()).toMatchObject(refused);
  expect(readdirSync(cwd)).toEqual(["cluster.json"]);
  start(["server", "--name", "n2", "--config", "cluster.json"], { cwd });
  await expect.poll(() => readdirSync(cwd), { timeout: 30_000 }).toContain("data");
});

test("the working directory may have any name", async () => {
  const cwd = join(temporaryDir(), "Project #1");
  mkdirSync(cwd);
  expect((await ready(start([...SERVER, "--dir", "data"], { cwd }))).dir).toMatch(/Project #1.data$/);
  await ready(start(["cluster", "--json", "--nodes", "1", "--base-port", "0"], { cwd }));
});

test("etcd's defaults and harmless values start a member", async () => {
  const env = {
    ETCD_CORS: "*",
    ETCD_HOST_WHITELIST: "*",
    ETCD_TLS_MAX_VERSION: "TLS1.3",
    ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL: "0s",
    ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL: "10m0s",
    ETCD_AUTH_TOKEN_TTL: "0",
    ETCD_LOG_LEVEL: "fatal",
    ETCD_LOG_OUTPUTS: "stderr,stdout",
    ETCD_QUOTA_BACKEND_BYTES: "0",
    ETCD_AUTO_COMPACTION_RETENTION: "0",
    ETCD_CLIENT_CERT_AUTH: "false",
    ETCD_AUTO_TLS: "false",
  };
  expect(await ready(start(SERVER, { cwd: temporaryDir(), env }))).toHaveProperty("clientUrl");
});

test.for([
  ["ETCD_CLIENT_CERT_AUTH", "TLS_FAILED"],
  ["QUORATE_CLIENT_CERT_AUTH", "OK"],
] as const)("with a CA and %s=false, a client without a certificate gets %s", async ([variable, expected]) => {
  const certs = await CertificateFolder.make();
  onTestFinished(() => certs.remove());
  const { certFile, keyFile, trustedCaFile } = certs.member;
  const files = { ETCD_CERT_FILE: certFile, ETCD_KEY_FILE: keyFile, ETCD_TRUSTED_CA_FILE: trustedCaFile };
  const env = { ...files, ETCD_LISTEN_CLIENT_URLS: "https://127.0.0.1:0", [variable]: "false" };
  const { clientUrl } = await ready(start(["server", "--json"], { cwd: temporaryDir(), env }));
  const put = async () => (await openClient({ endpoints: clientUrl, tls: { trustedCaFile } })).put("a", "b");
  expect(
    await put().then(
      () => "OK",
      ({ code }) => code,
    ),
  ).toBe(expected);
});

test("with only etcd's variable for the CA, a certificate does not log in", async () => {
  const certs = await CertificateFolder.make();
  onTestFinished(() => certs.remove());
  const { certFile, keyFile, trustedCaFile } = certs.member;
  const files = { ETCD_CERT_FILE: certFile, ETCD_KEY_FILE: keyFile, ETCD_TRUSTED_CA_FILE: trustedCaFile };
  const env = { ...files, ETCD_LISTEN_CLIENT_URLS: "https://127.0.0.1:0" };
  const { clientUrl } = await ready(start(["server", "--json"], { cwd: temporaryDir(), env }));
  const client = await openClient({ endpoints: clientUrl, tls: certs.client });
  for (const name of ["root", "client"]) {
    await client.request({ kind: "userAdd", name, password: "secret" });
    await client.request({ kind: "userGrantRole", name, role: "root" });
  }
  await client.request({ kind: "authEnable" });
  await expect(client.put("a", "b")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});

test("a refusal stays a sentence if quorate is not on the PATH", async () => {
  const { stderr } = await quorate(SERVER, { cwd: temporaryDir(), env: { ETCD_WAL_DIR: "wal", npm_command: "exec" } });
  expect(stderr).toMatch(/^Error: quorate cannot do what these variables ask. Unset them: ETCD_WAL_DIR/);
});
