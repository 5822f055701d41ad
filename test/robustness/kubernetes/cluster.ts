/**
 * A real Kubernetes with three nodes, DNS, a registry and a bucket. This process must run in the namespaces of `confined`. So
 * the ports and addresses are its own, no other cluster is reachable, and all programs end with it.
 */
import { equal } from "node:assert/strict";
import { spawn } from "node:child_process";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { appendFileSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { S3 } from "@aws-sdk/client-s3";
import { serveImages } from "./images.ts";
import { HUB, Machine, oomScore, REGISTRY_PORT } from "./machine.ts";
import { PodLogs } from "./pod-logs.ts";
import { sh, until } from "./shell.ts";

const SERVICES = "10.96.0.0/24";
/** As in the manifests. */
const BUCKET = "my-bucket";
const METRICS_PORT = 4_443;
/** For the environment of a client of the bucket. The credentials are MinIO's defaults. */
export const S3_ENV = {
  AWS_ACCESS_KEY_ID: "minioadmin",
  AWS_SECRET_ACCESS_KEY: "minioadmin",
  AWS_ENDPOINT_URL: `http://${HUB}:9000`,
  AWS_EC2_METADATA_DISABLED: "true",
};

/** As kubeadm's, but no name outside the cluster exists. */
const COREFILE = `cluster.local {
  kubernetes {
    kubeconfig kubeconfig
    ttl 30
  }
  loadbalance
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
`;

export interface Folders {
  /** Has the result of `buildImages`. */
  readonly images: string;
  /** For the cluster's files and disks. */
  readonly state: string;
  readonly logs: string;
}

export interface Pod {
  readonly name: string;
  readonly uid: string;
  readonly node: string | undefined;
  readonly ip: string | undefined;
  /** False once it is being deleted. */
  readonly isReady: boolean;
  readonly restarts: number;
}

interface Condition {
  readonly type: string;
  readonly status: string;
}

interface PodObject {
  readonly metadata: { readonly name: string; readonly uid: string; readonly deletionTimestamp?: string };
  readonly spec: { readonly nodeName?: string };
  readonly status: {
    readonly podIP?: string;
    readonly conditions?: readonly Condition[];
    readonly containerStatuses?: readonly { readonly restartCount: number }[];
  };
}

const hasReady = (conditions: readonly Condition[] = []): boolean =>
  conditions.some(({ type, status }) => type === "Ready" && status === "True");

/** Calls the API server through `kubectl proxy`, which is much cheaper than a `kubectl` for each poll. */
export async function api<T>(path: string, method: string = "GET", body?: object): Promise<T> {
  const request = body && { headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(`http://127.0.0.1:8001/api/v1/${path}`, { method, ...request });
  if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  return (await response.json()) as T;
}

export class Cluster {
  readonly folders: Folders;
  readonly logs: PodLogs;
  /** Those that run. */
  readonly machines: Machine[] = [];
  readonly #s3 = new S3({
    endpoint: S3_ENV.AWS_ENDPOINT_URL,
    region: "us-east-1",
    forcePathStyle: true,
    credentials: { accessKeyId: S3_ENV.AWS_ACCESS_KEY_ID, secretAccessKey: S3_ENV.AWS_SECRET_ACCESS_KEY },
  });
  #lastMachine = 0;

  static async start(folders: Folders): Promise<Cluster> {
    equal(Object.keys(networkInterfaces()).join(), "lo", "the cluster needs a network namespace of its own");
    const cluster = new Cluster(folders);
    await cluster.#start();
    return cluster;
  }

  private constructor(folders: Folders) {
    this.folders = folders;
    this.logs = new PodLogs(folders.logs, () => this.machines.map(({ podLogs }) => podLogs));
  }

  note(text: string): void {
    appendFileSync(join(this.folders.logs, "test.log"), `${new Date().toISOString()} ${text}\n`);
  }

  /** Runs a user's commands, and logs them. */
  async run(commands: string, input?: string): Promise<string> {
    this.note(`$ ${commands}`);
    const output = await sh(commands, input);
    this.note(output);
    return output;
  }

  async pods(): Promise<Pod[]> {
    const { items } = await api<{ items: PodObject[] }>("namespaces/default/pods");
    return items.map(({ metadata, spec, status }) => ({
      name: metadata.name,
      uid: metadata.uid,
      node: spec.nodeName,
      ip: status.podIP,
      isReady: metadata.deletionTimestamp === undefined && hasReady(status.conditions),
      restarts: status.containerStatuses?.[0]?.restartCount ?? 0,
    }));
  }

  /** Waits until there are exactly `count` pods, and all are ready. */
  readyPods(count: number): Promise<Pod[]> {
    return until(`${count} pods are ready`, async () => {
      const pods = await this.pods();
      return pods.length === count && pods.every(({ isReady }) => isReady) && pods;
    });
  }

  /** Waits until the bucket has a new object. */
  async nextUpload(): Promise<void> {
    const list = async () => ((await this.#s3.listObjectsV2({ Bucket: BUCKET })).Contents ?? []).map(({ Key }) => Key);
    const before = new Set(await list());
    await until("a backup is uploaded", async () => (await list()).some((key) => !before.has(key)));
  }

  async #addMachine(): Promise<void> {
    const machine = new Machine(++this.#lastMachine, this.folders.state);
    await machine.boot(join(this.folders.logs, `${machine.name}.log`));
    this.machines.push(machine);
    await this.#create(machine.volumes);
    await until(`${machine.name} is ready`, () => this.#isReady(machine.name));
  }

  /** The machine dies with its disks. Returns once Kubernetes has noticed that, and a new machine has joined. */
  async replaceMachine(name: string): Promise<void> {
    // The hub remembers where it has sent an unanswered connection, by default for two minutes. Our callers soon use the same
    // port again, and would reach the dead pod during the next event.
    await sh("echo 3 >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent");
    this.note(`${name} dies`);
    const machine = this.machines.find((each) => each.name === name)!;
    await machine.halt();
    this.logs.collect();
    this.machines.splice(this.machines.indexOf(machine), 1);
    await until(`Kubernetes misses ${name}`, async () => !(await this.#isReady(name)));
    await this.#addMachine();
  }

  /** All machines lose their power at once, and boot again with their disks. Returns once each pod has restarted. */
  async rebootMachines(): Promise<void> {
    const before = await this.pods();
    this.note("all machines reboot");
    await Promise.all(this.machines.map((machine) => machine.halt()));
    await Promise.all(this.machines.map((machine) => machine.boot(join(this.folders.logs, `${machine.name}.log`))));
    await until("each pod has restarted", async () => {
      const pods = await this.pods();
      return before.every((old) => pods.some(({ uid, restarts }) => uid === old.uid && restarts > old.restarts));
    });
  }

  /** Drops the pods' packets for this port during `act`, as a wrong NetworkPolicy does. With `ip`, only those from and to that pod. */
  async withBlockedPort(port: number, act: () => Promise<void>, ip: string = "0.0.0.0/0"): Promise<void> {
    const onAll = (command: string) => Promise.all(this.machines.map((machine) => machine.nft(command)));
    this.note(`port ${port} is blocked for ${ip}`);
    const rules = ["saddr", "daddr"].map((side) => `ip ${side} ${ip} tcp dport ${port} drop;`).join(" ");
    await onAll(`table ip blocked { chain pods { type filter hook forward priority 0; ${rules} }; }`);
    await act();
    await onAll("delete table ip blocked");
    this.note(`port ${port} is open`);
  }

  async #isReady(node: string): Promise<boolean> {
    const { status } = await api<{ status: { conditions?: Condition[] } }>(`nodes/${node}`);
    return hasReady(status.conditions);
  }

  async #create(items: readonly object[]): Promise<void> {
    await sh("kubectl create -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
  }

  /** No argument has a space. */
  #spawn(program: string, ...args: readonly string[]): void {
    const log = openSync(join(this.folders.logs, `${program}.log`), "a");
    const words = args.flatMap((text) => text.split(" "));
    spawn(program, words, { cwd: this.folders.state, stdio: ["ignore", log, log] });
  }

  async #start(): Promise<void> {
    this.#writeFiles();
    // With systemd-resolved, the file is a link into /run, which is empty here.
    await sh(`case $(readlink -m /etc/resolv.conf) in /run/*) install -D /dev/null "$(readlink -m /etc/resolv.conf)" ;; esac
      mount --bind '${this.folders.state}/resolv.conf' /etc/resolv.conf
      ip link add switch address 02:00:00:00:00:01 up type bridge
      ip addr add ${HUB}/24 dev switch
      ip route add ${SERVICES} dev switch
      echo 0 | tee /proc/sys/net/ipv4/conf/{all,switch}/send_redirects`);
    serveImages(this.folders.images, REGISTRY_PORT);
    await Promise.all([this.#startBucket(), this.#startControlPlane()]);
    await Promise.all([1, 2, 3].map(() => this.#addMachine()));
    // One proxy serves all machines, because all their traffic passes the hub.
    this.#spawn(
      "kube-proxy",
      "--kubeconfig kubeconfig --hostname-override node1 --proxy-mode nftables --masquerade-all",
      `--conntrack-max-per-core 0 --oom-score-adj ${oomScore()}`,
    );
    await this.#serveMetrics();
    await until("pods can be created", () => api("namespaces/default/serviceaccounts/default"));
    await sh("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted");
  }

  #writeFiles(): void {
    const { state } = this.folders;
    const token = randomUUID();
    const cluster = { server: `https://${HUB}:6443`, "certificate-authority": join(state, "apiserver.crt") };
    const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
    const files = {
      "resolv.conf": `nameserver ${HUB}\nsearch default.svc.cluster.local\n`,
      Corefile: COREFILE,
      "accounts.key": privateKey.export({ type: "pkcs1", format: "pem" }),
      tokens: `${token},admin,1,system:masters\n`,
      kubeconfig: JSON.stringify({
        apiVersion: "v1",
        kind: "Config",
        "current-context": "test",
        clusters: [{ name: "test", cluster }],
        users: [{ name: "test", user: { token } }],
        contexts: [{ name: "test", context: { cluster: "test", user: "test" } }],
      }),
    };
    for (const [name, text] of Object.entries(files)) writeFileSync(join(state, name), text);
    process.env.KUBECONFIG = join(state, "kubeconfig");
  }

  async #startBucket(): Promise<void> {
    this.#spawn("minio", `server --quiet --address ${HUB}:9000 s3`);
    await until("the bucket works", async () => {
      await this.#s3.headBucket({ Bucket: BUCKET }).catch(() => this.#s3.createBucket({ Bucket: BUCKET }));
      return this.#s3.putObject({ Bucket: BUCKET, Key: "ready", Body: "yes" });
    });
  }

  async #startControlPlane(): Promise<void> {
    this.#spawn("etcd", "--data-dir /run/etcd");
    this.#spawn(
      "kube-apiserver",
      `--etcd-servers http://127.0.0.1:2379 --cert-dir . --advertise-address ${HUB} --token-auth-file tokens`,
      `--service-cluster-ip-range ${SERVICES} --kubelet-preferred-address-types InternalIP`,
      "--service-account-key-file accounts.key --service-account-signing-key-file accounts.key",
      "--service-account-issuer https://kubernetes.default.svc",
    );
    await until("the API server is ready", () => sh("kubectl get --raw /readyz"));
    const common = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0";
    this.#spawn("kube-controller-manager", `${common} --root-ca-file apiserver.crt --flex-volume-plugin-dir /run/flex`);
    this.#spawn("kube-scheduler", common);
    this.#spawn("kubectl", "proxy");
    this.#spawn("coredns");
    await this.#create([
      {
        apiVersion: "storage.k8s.io/v1",
        kind: "StorageClass",
        metadata: { name: "local", annotations: { "storageclass.kubernetes.io/is-default-class": "true" } },
        provisioner: "kubernetes.io/no-provisioner",
        volumeBindingMode: "WaitForFirstConsumer",
      },
    ]);
  }

  /** Without cgroups, nothing measures a pod. This metrics API calls each one idle, so the autoscaler goes to `minReplicas`. */
  async #serveMetrics(): Promise<void> {
    const [group, version] = ["metrics.k8s.io", "v1beta1"];
    const apiVersion = `${group}/${version}`;
    const bodyOf = async (url: string): Promise<object | undefined> => {
      if (url.endsWith(apiVersion)) return { kind: "APIResourceList", groupVersion: apiVersion, resources: [] };
      if (!url.includes("/pods")) return undefined;
      const containers = [{ name: "web", usage: { cpu: "1m" } }];
      const timestamp = new Date().toISOString();
      const items = (await this.pods()).map(({ name }) => ({
        metadata: { name },
        timestamp,
        window: "1s",
        containers,
      }));
      return { apiVersion, kind: "PodMetricsList", items };
    };
    const [cert, key] = ["crt", "key"].map((type) => readFileSync(join(this.folders.state, `apiserver.${type}`)));
    const server = createServer({ cert, key }, async ({ url = "" }, response) => {
      const body = await bodyOf(url.split("?")[0]!);
      response.writeHead(body === undefined ? 404 : 200, { "content-type": "application/json" });
      response.end(JSON.stringify(body));
    });
    server.listen(METRICS_PORT);
    const service = { namespace: "kube-system", name: "metrics" };
    await this.#create([
      { apiVersion: "v1", kind: "Service", metadata: service, spec: { type: "ExternalName", externalName: HUB } },
      {
        apiVersion: "apiregistration.k8s.io/v1",
        kind: "APIService",
        metadata: { name: `${version}.${group}` },
        spec: {
          group,
          version,
          service: { ...service, port: METRICS_PORT },
          insecureSkipTLSVerify: true,
          groupPriorityMinimum: 100,
          versionPriority: 100,
        },
      },
    ]);
  }
}
