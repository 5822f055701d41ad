/**
 * The bootstrap hooks of examples/web-service, each on its real store. If a program is missing, its test is skipped.
 * `KUBE_APISERVER` is the path of Kubernetes's API server, which then stores its objects in quorate.
 */
import { execFileSync, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { chmodSync, existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { request } from "node:https";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import { json } from "node:stream/consumers";
import { pathToFileURL } from "node:url";
import { expect, onTestFinished, test, vi } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { installed } from "../../support/registry.ts";

type Hook = (id: string, generation: number) => Promise<string>;
const { inFile, inKubernetes, inPostgres } = (await import(
  pathToFileURL(resolve("examples/web-service/bootstrap.js")).href
)) as {
  inFile(path: string): Hook;
  inKubernetes(name: string, account: string): Hook;
  inPostgres(pool: object, name: string): Hook;
};

/** Like the autopilot, this calls a hook again while it fails. */
const retried = <T>(call: () => Promise<T>): Promise<T> => vi.waitFor(call, { timeout: 100_000, interval: 100 });

/** `hookOf` returns the hook for the cluster with this name. */
async function expectCompareAndSet(hookOf: (name: string) => Hook): Promise<void> {
  const ids = Array.from({ length: 8 }, (_, i) => `id-${i}`);
  const stored = await Promise.all(ids.map((id) => retried(() => hookOf("race")(id, 1))));
  expect(ids).toContain(stored[0]);
  expect(stored).toEqual(ids.map(() => stored[0]));
  expect(await hookOf("race")("late", 1)).toBe(stored[0]);
  for (const id of ["second", "late"]) expect(await hookOf("race")(id, 2)).toBe("second");

  // Two replicas that cannot find each other: only one bootstraps.
  const bootstrap = vi.fn(hookOf("web-cluster"));
  // `close()` does not wait for a call of the hook, which may still write when the test removes its store.
  onTestFinished(async () => void (await Promise.allSettled(bootstrap.mock.results.map(({ value }) => value))));
  const options = { listenPeerUrl: "ws://127.0.0.1:0", log: silent, autopilot: { bootstrap } };
  const nodes = await Promise.all([openNode(options), openNode(options)]);
  const states = () => nodes.map(({ role, status }) => `${role}: ${status.reason ?? "ready"}`).sort();
  await expect
    .poll(states, { timeout: 60_000 })
    .toEqual(["voter: ready", expect.stringMatching(/^waiting: the bootstrap hook has stored cluster/)]);
}

function serve(command: string, args: readonly string[], signal: NodeJS.Signals, user: object = {}): void {
  const child = spawn(command, args, { stdio: "ignore", cwd: "/", ...user });
  const exited = once(child, "exit");
  onTestFinished(async () => {
    child.kill(signal);
    await exited;
  });
}

test("a file", async () => {
  const dir = temporaryDir();
  await expectCompareAndSet((name) => inFile(join(dir, name)));
  expect(readdirSync(dir).filter((name) => name.startsWith("race"))).toEqual(["race", "race-2"]);
});

test("a row in PostgreSQL", { tags: ["nightly"] }, async ({ skip }) => {
  // Debian does not put the server's programs into the PATH.
  const [version] = existsSync("/usr/lib/postgresql") ? readdirSync("/usr/lib/postgresql") : [];
  const bin = `/usr/lib/postgresql/${version}/bin`;
  if (!existsSync(`${bin}/initdb`)) return skip("needs Debian's package postgresql");
  const packages = await installed("pg@8.16.3");
  if (packages === undefined) return skip("needs pg from npm's registry");
  const dir = temporaryDir();
  chmodSync(dir, 0o777);
  // PostgreSQL does not run as root.
  const user = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};
  const data = join(dir, "data");
  execFileSync(`${bin}/initdb`, ["--no-sync", "--auth=trust", "--username=app", data], { cwd: "/", ...user });
  serve(`${bin}/postgres`, ["-D", data, "-k", dir, "-c", "listen_addresses="], "SIGQUIT", user);
  const { Pool } = createRequire(join(packages, "package.json"))("pg") as {
    Pool: new (options: object) => { end(): Promise<void> };
  };
  const pool = new Pool({ host: dir, user: "app", database: "postgres" });
  onTestFinished(() => pool.end());
  await expectCompareAndSet((name) => inPostgres(pool, name));
});

const ACCOUNT = `apiVersion: v1
kind: ServiceAccount
metadata: { name: web }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: web }
rules: [{ apiGroups: [""], resources: [configmaps], verbs: [create, get] }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: web }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: web }
subjects: [{ kind: ServiceAccount, name: web }]`;

test("a ConfigMap in Kubernetes, which also accepts the example's manifest", async ({ skip }) => {
  const { KUBE_APISERVER } = process.env;
  if (KUBE_APISERVER === undefined) return skip("needs KUBE_APISERVER");
  const dir = temporaryDir();
  const write = (name: string, text: string | Buffer): string => {
    writeFileSync(join(dir, name), text);
    return join(dir, name);
  };
  const store = await openNode();
  const port = await freeBlock(1);
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  const key = write("accounts.key", privateKey.export({ type: "pkcs1", format: "pem" }));
  const flags = [
    ...[`--etcd-servers=${store.clientUrl!.replace("ws:", "http:")}`, `--cert-dir=${dir}`, "--authorization-mode=RBAC"],
    ...["--bind-address=127.0.0.1", `--secure-port=${port}`, "--advertise-address=192.0.2.1"],
    ...["--endpoint-reconciler-type=none", `--token-auth-file=${write("tokens", "admin,admin,1,system:masters")}`],
    ...[`--service-account-key-file=${key}`, `--service-account-signing-key-file=${key}`],
    "--service-account-issuer=https://kubernetes.default.svc",
  ];
  serve(KUBE_APISERVER, flags, "SIGKILL");

  const admin = async (method: string, path: string, body: string) => {
    const ca = readFileSync(join(dir, "apiserver.crt"));
    const headers = { authorization: "Bearer admin", "content-type": "application/yaml" };
    const sent = request({ host: "127.0.0.1", port, method, path, headers, ca }).end(body);
    const [response] = await once(sent, "response");
    const result = await json(response);
    expect(response.statusCode, JSON.stringify(result)).toBeLessThan(300);
    return result as { readonly status: { readonly token: string } };
  };
  await retried(() => admin("GET", "/api/v1/namespaces/default", ""));
  const manifest = readFileSync("examples/web-service/kubernetes.yaml", "utf8");
  for (const object of `${manifest}\n---\n${ACCOUNT}`.split("\n---\n")) {
    const [, version, kind] = /^apiVersion: (.+)\nkind: (.+)$/m.exec(object)!;
    const path = `/${version === "v1" ? "api" : "apis"}/${version}/namespaces/default/${kind!.toLowerCase()}s`;
    await retried(() => admin("POST", `${path}?fieldValidation=Strict`, object));
  }
  const { status } = await admin("POST", "/api/v1/namespaces/default/serviceaccounts/web/token", "spec: {}");
  write("token", status.token);
  write("namespace", "default");
  write("ca.crt", readFileSync(join(dir, "apiserver.crt")));
  vi.stubEnv("KUBERNETES_SERVICE_HOST", "127.0.0.1");
  vi.stubEnv("KUBERNETES_SERVICE_PORT", String(port));
  onTestFinished(() => void vi.unstubAllEnvs());
  await expectCompareAndSet((name) => inKubernetes(name, dir));
}, 300_000);
