/** A node of the cluster: a kubelet and containerd, in namespaces and with a disk of their own. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CNI_PLUGINS } from "./programs.ts";
import { confined, sh } from "./shell.ts";

/** The address of the control plane, DNS, the registry and the bucket. All traffic between machines passes it. */
export const HUB = "10.88.0.1";
export const REGISTRY_PORT = 5_000;
/** Without the right to lower it, a program must keep the value that it has inherited. */
export const oomScore = (): number => Number(readFileSync("/proc/self/oom_score_adj", "utf8"));

/** Cgroups are read-only, so this takes them out of each container's settings. */
const RUNC = `#!/bin/sh
all="$*"
case $all in *" create "*)
  bundle=\${all#* --bundle }
  cd "\${bundle%% *}"
  jq 'del(.linux.resources, .linux.cgroupsPath, .process.rlimits, (.mounts[] | select(.destination | startswith("/sys"))))' config.json >new
  mv new config.json
esac
exec runc --rootless=true "$@"
`;

const containerdConfig = (dir: string): string => `version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
registry = { config_path = "${dir}/hosts" }
cni = { bin_dir = "${CNI_PLUGINS}", conf_dir = "${dir}/cni" }
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { BinaryName = "${dir}/runc" }
`;

const kubeletConfig = (): object => ({
  apiVersion: "kubelet.config.k8s.io/v1beta1",
  kind: "KubeletConfiguration",
  featureGates: { KubeletInUserNamespace: true },
  cgroupsPerQOS: false,
  enforceNodeAllocatable: [],
  failCgroupV1: false,
  failSwapOn: false,
  oomScoreAdj: oomScore(),
  evictionHard: { "nodefs.available": "0%" },
  imageGCHighThresholdPercent: 100,
  makeIPTablesUtilChains: false,
  volumePluginDir: "/run/flex",
  authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
  authorization: { mode: "AlwaysAllow" },
  clusterDNS: [HUB],
  clusterDomain: "cluster.local",
});

/** The kubelet insists on these values. It gets plain files, and the real machine keeps its own. */
const SYSCTLS = { "vm/overcommit_memory": 1, "kernel/panic": 10, "kernel/panic_on_oops": 1 };
const VOLUMES = 8;

export class Machine {
  readonly name: string;
  readonly #number: number;
  readonly #dir: string;
  #child: ChildProcess | undefined;

  /** `number` is from 1 to 9. */
  constructor(number: number, parent: string) {
    this.name = `node${number}`;
    this.#number = number;
    this.#dir = join(parent, this.name);
  }

  /** The kubelet's folder with the logs of the containers. */
  get podLogs(): string {
    return join(this.#dir, "log/pods");
  }

  /** Local volumes, which are lost with the machine. */
  get volumes(): object[] {
    const here = { key: "kubernetes.io/hostname", operator: "In", values: [this.name] };
    return Array.from({ length: VOLUMES }, (_, i) => ({
      apiVersion: "v1",
      kind: "PersistentVolume",
      metadata: { name: `${this.name}-${i}`, labels: { node: this.name } },
      spec: {
        capacity: { storage: "10Gi" },
        accessModes: ["ReadWriteOnce"],
        storageClassName: "local",
        local: { path: `/var/lib/volumes/${i}` },
        nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [here] }] } },
      },
    }));
  }

  async boot(logFile: string): Promise<void> {
    const address = `10.88.0.1${this.#number}`;
    // Few addresses, so that new pods soon get those of old ones.
    const subnet = `10.89.${this.#number}.0/28`;
    this.#writeFiles(subnet);
    const script = confined([
      `hostname ${this.name}`,
      "mount --bind lib /var/lib",
      "mount --bind log /var/log",
      "mount --make-rshared /",
      ...Object.entries(SYSCTLS).flatMap(([name, value], i) => [
        `echo ${value} >/run/sysctl-${i}`,
        `mount --bind /run/sysctl-${i} /proc/sys/${name}`,
      ]),
      // Says that the namespaces exist, and waits for the link.
      "echo; read; exec >&2",
      "ip link set eth0 up",
      `ip addr add ${address}/24 dev eth0`,
      `ip route add 10.64.0.0/10 via ${HUB}`,
      "containerd --config containerd.toml &",
      "until [ -S /run/containerd/containerd.sock ]; do kill -0 $!; sleep 0.2; done",
      `kubelet --config kubelet.json --kubeconfig "$KUBECONFIG" --node-ip ${address} &`,
      "wait",
    ]);
    const child = spawn("unshare", script, {
      cwd: this.#dir,
      detached: true,
      stdio: ["pipe", "pipe", openSync(logFile, "a")],
    });
    this.#child = child;
    await Promise.race([once(child.stdout!, "data"), once(child, "exit")]);
    await sh(`ip link add ${this.name} up master switch type veth peer name eth0 netns ${child.pid}
      ip route replace ${subnet} via ${address}`);
    child.stdin!.end("\n");
  }

  /** As in a power loss, no connection is closed. */
  async halt(): Promise<void> {
    await sh(`ip link del ${this.name}`);
    const exited = once(this.#child!, "exit");
    this.#child!.kill("SIGKILL");
    await exited;
  }

  /** Runs a command of nftables on this machine. */
  async nft(command: string): Promise<void> {
    await sh(`nsenter --net --target ${this.#child!.pid} nft '${command}'`);
  }

  #writeFiles(subnet: string): void {
    const volumes = Array.from({ length: VOLUMES }, (_, i) => `lib/volumes/${i}`);
    for (const folder of ["log/pods", "cni", "hosts/docker.io", ...volumes]) {
      mkdirSync(join(this.#dir, folder), { recursive: true });
    }
    const registry = `http://${HUB}:${REGISTRY_PORT}`;
    const plugins = [{ type: "ptp", ipam: { type: "host-local", subnet, routes: [{ dst: "0.0.0.0/0" }] } }];
    const files = {
      "hosts/docker.io/hosts.toml": `server = "${registry}"\n[host."${registry}"]\n`,
      "cni/pods.conflist": JSON.stringify({ cniVersion: "1.0.0", name: "pods", plugins }),
      "containerd.toml": containerdConfig(this.#dir),
      "kubelet.json": JSON.stringify(kubeletConfig()),
    };
    for (const [name, text] of Object.entries(files)) writeFileSync(join(this.#dir, name), text);
    writeFileSync(join(this.#dir, "runc"), RUNC, { mode: 0o755 });
  }
}
