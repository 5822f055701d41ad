/**
 * `node test/compat/etcd-clients/control-plane.ts [--etcd BINARY]`: live migration of a Kubernetes control plane.
 * The API server, controller manager and scheduler start on a real etcd. `quorate mirror` copies it to three members
 * while clients create objects, and the control plane switches over. Each member is then killed once. Prints the
 * longest time without a new object, and fails if an object or a pod is lost. Needs Go. The first build takes about 20
 * minutes.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { flags } from "../../../scripts/arguments.ts";
import { EtcdCluster, endTogether, QUORATE } from "../../support/etcd-cluster.ts";
import { buildControlPlane, buildEtcd } from "../../support/etcd-programs.ts";
import { freeBlock } from "../../support/ports.ts";

const WRITERS = 4;
const PAUSE_MS = 3_000;
const READY_MS = 120_000;
const OBJECTS = "/api/v1/namespaces/default/configmaps";
const PODS = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments";
const COMMAND = fileURLToPath(new URL("../../../dist/cli/main.js", import.meta.url));

const { values } = flags({ options: { etcd: { type: "string", default: QUORATE } } });
const program = buildControlPlane();
const dir = mkdtempSync(join(tmpdir(), "quorate-control-plane-"));
process.once("exit", (code) => {
  if (code === 0) rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
});
const { publicKey, privateKey } = generateKeyPairSync("rsa", {
  modulusLength: 2048,
  publicKeyEncoding: { type: "spki", format: "pem" },
  privateKeyEncoding: { type: "pkcs8", format: "pem" },
});
const port = await freeBlock(3);
const user = { name: "admin", user: { token: "secret" } };
const server = { "insecure-skip-tls-verify": true, server: `https://127.0.0.1:${port}` };
const files = {
  "public.pem": publicKey,
  "private.pem": privateKey,
  "tokens.csv": "secret,admin,1,system:masters\n",
  config: JSON.stringify({
    apiVersion: "v1",
    kind: "Config",
    "current-context": "it",
    users: [user],
    clusters: [{ name: "it", cluster: server }],
    contexts: [{ name: "it", context: { cluster: "it", user: "admin" } }],
  }),
};
for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text);

function start(name: string, command: string, words: readonly string[]): ChildProcess {
  const log = openSync(join(dir, `${name}.log`), "a");
  const child = spawn(command, words, { stdio: ["ignore", log, log] });
  closeSync(log);
  endTogether(child);
  return child;
}

/** There are no kubelets: the scheduler assigns each pod to a node, where it stays "Pending". */
class ControlPlane {
  readonly #parts: ChildProcess[] = [];

  static async on(store: EtcdCluster): Promise<ControlPlane> {
    const plane = new ControlPlane();
    plane.#start("api-server", port, [
      `--etcd-servers=${store.endpoints.map((endpoint) => `http://${endpoint}`).join()}`,
      ...[`--service-account-key-file=${dir}/public.pem`, `--service-account-signing-key-file=${dir}/private.pem`],
      ...["--service-account-issuer=https://kubernetes.default.svc", "--service-cluster-ip-range=10.0.0.0/24"],
      ...["--authorization-mode=AlwaysAllow", `--token-auth-file=${dir}/tokens.csv`, "--endpoint-reconciler-type=none"],
      "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
    ]);
    await until("the API server is ready", async () => (await callApi("GET", "/readyz").catch(() => 0)) === 200);
    const config = `--kubeconfig=${dir}/config`;
    plane.#start("controller-manager", port + 1, [config, "--controllers=*,-node-lifecycle-controller"]);
    plane.#start("scheduler", port + 2, [config]);
    return plane;
  }

  #start(part: string, at: number, words: readonly string[]): void {
    const own = [`--secure-port=${at}`, "--bind-address=127.0.0.1", `--cert-dir=${dir}`];
    this.#parts.push(start(part, program, [part, ...own, ...words]));
  }

  async stop(): Promise<void> {
    for (const part of this.#parts) await ended(part, "SIGKILL");
  }
}

async function ended(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const gone = once(child, "exit");
  child.kill(signal);
  await gone;
}

async function until(what: string, isSo: () => Promise<boolean>): Promise<void> {
  for (const end = Date.now() + READY_MS; !(await isSo()); await delay(100)) {
    if (Date.now() > end) throw new Error(`waited in vain until ${what}; the logs are in ${dir}`);
  }
}

const agent = new Agent({ keepAlive: true });
/** Resolves with the HTTP status, and reads the response line by line. */
function callApi(
  method: string,
  path: string,
  body?: object,
  onLine: (line: string) => void = () => {},
): Promise<number> {
  return new Promise((resolve, reject) => {
    const type = method === "PATCH" ? "application/merge-patch+json" : "application/json";
    const headers = { authorization: "Bearer secret", "content-type": type };
    const asked = request({ host: "127.0.0.1", port, path, method, headers, agent, rejectUnauthorized: false });
    asked.on("error", reject);
    asked.on("response", (response) => {
      const lines = createInterface({ input: response });
      lines.on("line", onLine);
      // readline forwards the response's errors, but its types do not say so.
      (lines as NodeJS.EventEmitter).on("error", reject);
      lines.on("close", () => resolve(response.statusCode!));
    });
    asked.end(body === undefined ? undefined : JSON.stringify(body));
  });
}

interface Named {
  readonly metadata: { readonly name: string };
  readonly spec?: { readonly nodeName?: string };
}

async function list(path: string): Promise<readonly Named[]> {
  let items: readonly Named[] = [];
  await callApi("GET", path, undefined, (line) => {
    items = (JSON.parse(line) as { items: readonly Named[] }).items;
  });
  return items;
}

const names = async (path: string): Promise<Set<string>> =>
  new Set((await list(path)).map(({ metadata }) => metadata.name));

async function must(method: string, path: string, body: object): Promise<void> {
  const status = await callApi(method, path, body);
  if (status >= 300) throw new Error(`${method} ${path}: ${status}`);
}

/** Scales the deployment, and waits until each pod has a node. */
async function grow(replicas: number): Promise<void> {
  const body = { spec: { replicas } };
  await until("the deployment has changed", async () => (await callApi("PATCH", `${DEPLOYMENTS}/shop`, body)) < 300);
  await until(`${replicas} pods have a node`, async () => {
    const pods = await list(PODS);
    return pods.length === replicas && pods.every(({ spec }) => spec?.nodeName === "one");
  });
}

const created = new Set<string>();
let [rejected, longest] = [0, 0];
/** Creates objects concurrently until `done` resolves. */
async function write(series: string, done: () => Promise<void>): Promise<void> {
  let [isOver, lastAt] = [false, Date.now()];
  const writers = Array.from({ length: WRITERS }, async (_, writer) => {
    for (let i = 0; !isOver; i++) {
      const name = `${series}-${writer}-${i}`;
      const status = await callApi("POST", OBJECTS, { metadata: { name }, data: { i: String(i) } });
      // 409: an earlier attempt of the API server has created it.
      if (status !== 201 && status !== 409) rejected += 1;
      else {
        created.add(name);
        longest = Math.max(longest, Date.now() - lastAt);
        lastAt = Date.now();
      }
    }
  });
  await done().finally(() => {
    isOver = true;
  });
  await Promise.all(writers);
}

await using store = await EtcdCluster.start(values.etcd, 3);
{
  await using old = await EtcdCluster.start(buildEtcd());
  const plane = await ControlPlane.on(old);
  const labels = { app: "shop" };
  const pod = { metadata: { labels }, spec: { containers: [{ name: "shop", image: "shop" }] } };
  const [capacity, conditions] = [{ cpu: "64", memory: "64Gi", pods: "1000" }, [{ type: "Ready", status: "True" }]];
  await must("POST", "/api/v1/nodes", { metadata: { name: "one" }, status: { capacity, conditions } });
  await must("POST", DEPLOYMENTS, {
    metadata: { name: "shop" },
    spec: { replicas: 0, selector: { matchLabels: labels }, template: pod },
  });
  await grow(20);
  const clusters = ["--from", old.endpoints[0]!, "--to", store.endpoints.join()];
  const mirror = start("mirror", process.execPath, [COMMAND, "mirror", ...clusters]);
  await write("old", () => delay(PAUSE_MS));
  await plane.stop();
  const diff = start("diff", process.execPath, [COMMAND, "diff", ...clusters, "--prefix", "/registry/configmaps/"]);
  const [status] = (await once(diff, "exit")) as [number];
  if (status !== 0) throw new Error(`the copy differs: ${dir}/diff.log`);
  await ended(mirror, "SIGINT");
}
console.log(`copied ${created.size} objects from etcd`);

const plane = await ControlPlane.on(store);
const seen = new Set<string>();
const watching = callApi("GET", `${OBJECTS}?watch=true&resourceVersion=0`, undefined, (line) => {
  const { type, object } = JSON.parse(line) as { type: string; object: Named };
  if (type === "ADDED") seen.add(object.metadata.name);
});
watching.catch(() => {}); // it ends with the API server
longest = 0;
await write("new", async () => {
  for (const index of store.endpoints.keys()) {
    await delay(PAUSE_MS);
    await store.end(index, "SIGKILL");
    await grow(40 + 20 * index);
    await store.restart(index);
  }
});
const listed = await names(OBJECTS);
const lost = [...created].filter((name) => !listed.has(name));
await until("the watch has seen each object", async () => [...created].every((name) => seen.has(name)));
console.log(`${created.size} objects, ${rejected} calls rejected, longest time without a new object: ${longest} ms`);
console.log(`${lost.length} objects lost, ${(await list(PODS)).length} of 80 pods have a node`);
agent.destroy();
await plane.stop();
process.exitCode = lost.length === 0 ? 0 : 1;
