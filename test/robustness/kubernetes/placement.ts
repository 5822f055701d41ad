/** Where the real scheduler puts the example's pods in larger clusters. Those nodes have no kubelet, so no pod starts there. */
import { equal, ok } from "node:assert/strict";
import { type ExampleManifest, type PodTemplate, readManifest } from "../../support/manifests.ts";
import { api, type Cluster } from "./cluster.ts";
import { until } from "./shell.ts";

const NAMESPACE = "placement";
const PODS = `namespaces/${NAMESPACE}/pods`;
/** The zone of each node, by node pool. */
const POOLS: Readonly<Record<string, readonly (string | undefined)[]>> = {
  "three-zones": ["a", "a", "b", "b", "c", "c"],
  "no-zones": [undefined, undefined, undefined, undefined],
  "one-without-zone": ["a", "a", undefined],
};
/** The scheduler breaks ties at random. Without a rule for zones, it spreads two of five installs over them by chance. */
const INSTALLS = 8;
/** The autoscaler's `maxReplicas`. */
const PEAK = 12;

interface Install {
  /** Replaces the label `app: web`, so that installs ignore each other. */
  readonly app: string;
  readonly pool: string;
}

async function addNodes(): Promise<void> {
  // So large that no node is better for its free resources.
  const capacity = { cpu: "10k", memory: "100Ti", pods: "1k" };
  for (const [pool, zones] of Object.entries(POOLS)) {
    for (const [i, zone] of zones.entries()) {
      const name = `${pool}-${i}`;
      const labels = { pool, "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone };
      await api("nodes", "POST", { metadata: { name, labels }, status: { capacity } });
    }
  }
}

/** Creates a pod with the labels that its controller would add. */
async function addPod({ app, pool }: Install, template: PodTemplate, name: string, more: object): Promise<void> {
  const { metadata, spec }: PodTemplate = JSON.parse(
    JSON.stringify(template).replaceAll('"app":"web"', `"app":"${app}"`),
  );
  await api(PODS, "POST", {
    metadata: { name: `${app}-${name}`, labels: { ...metadata.labels, ...more } },
    spec: {
      ...spec,
      volumes: [{ name: "data", emptyDir: {} }],
      nodeSelector: { pool },
      // A node without a kubelet is tainted, which keeps the real pods away.
      tolerations: [{ operator: "Exists" }],
    },
  });
}

/** Waits until all pods have a node. Returns the nodes by pod. */
function scheduled(): Promise<Map<string, string>> {
  return until("all pods are scheduled", async () => {
    const { items } = await api<{ items: { metadata: { name: string }; spec: { nodeName?: string } }[] }>(PODS);
    const nodes = new Map(items.map(({ metadata, spec }) => [metadata.name, spec.nodeName ?? ""]));
    return ![...nodes.values()].includes("") && nodes;
  });
}

/** Each install begins beside three pods of an older Deployment, as in a rollout or a change of the manifest. */
export async function checkPlacement(cluster: Cluster, file: ExampleManifest): Promise<void> {
  const [older, { template }] = [readManifest("kubernetes.yaml").template, readManifest(file)];
  const labelsOf = (i: number): object =>
    file === "statefulset.yaml" ? { "apps.kubernetes.io/pod-index": String(i) } : { "pod-template-hash": "new" };
  await api("namespaces", "POST", { metadata: { name: NAMESPACE } });
  await until("pods can be created", () => api(`namespaces/${NAMESPACE}/serviceaccounts/default`));
  await addNodes();

  const installs = Object.keys(POOLS).flatMap((pool) =>
    Array.from({ length: INSTALLS }, (_, i) => ({ app: `${pool}-${i}`, pool, count: i === 0 ? PEAK : 3 })),
  );
  for (const install of installs) {
    for (let i = 0; i < 3; i++) await addPod(install, older, `old-${i}`, { "pod-template-hash": "old" });
    for (let i = 0; i < 3; i++) await addPod(install, template, `${i}`, labelsOf(i));
  }
  await scheduled();
  for (const install of installs) {
    for (let i = 3; i < install.count; i++) await addPod(install, template, `${i}`, labelsOf(i));
  }
  const nodeOf = await scheduled();

  for (const { app, pool, count } of installs) {
    const zones = POOLS[pool]!;
    const nodes = Array.from({ length: count }, (_, i) => Number(nodeOf.get(`${app}-${i}`)!.slice(pool.length + 1)));
    const where = `the pods of ${app} are on the nodes ${nodes.join(", ")}`;
    cluster.note(where);
    const first = nodes.slice(0, 3);
    equal(new Set(first).size, 3, `two of the first three share a node: ${where}`);
    equal(new Set(first.map((node) => zones[node])).size, new Set(zones).size, `a zone is left out: ${where}`);
    const most = Math.max(...zones.map((_, node) => nodes.filter((each) => each === node).length));
    ok(most <= (2 * count) / zones.length, `a node has over twice its share: ${where}`);
  }
  await cluster.run(
    `kubectl delete --raw '/api/v1/${PODS}?gracePeriodSeconds=0' >/dev/null && kubectl delete node -l pool`,
  );
}
