/** The two manifests of examples/web-service. */
import { equal, fail, notEqual, ok } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import type { Role } from "../../../src/index.ts";
import type { LogEvent } from "../replicas/platform.ts";
import { type Cluster, type Pod, S3_ENV } from "./cluster.ts";
import type { Bank } from "./load.ts";
import { checkPlacement } from "./placement.ts";
import { until } from "./shell.ts";
import {
  assertNoPermissionWarning,
  commandsOf,
  drainEachNode,
  KUBERNETES_PAGE,
  loseNode,
  ONE_POD_LOST,
  outage,
  restart,
  type Suite,
} from "./suite.ts";

const EXAMPLE = "examples/web-service";
const PRODUCTION_PAGE = "docs/guide/production.md";
/** A load balancer gives up on a silent pod after this time. */
const CONNECT_MS = 2_000;
/** Longer than the service waits for a lock. */
const CALL_MS = 25_000;
/** How long the peer port is blocked before the pods are deleted. */
const BLOCKED_MS = 30_000;

type Kind = "deployment" | "statefulset";
type Replica = Pod & { readonly role: Role; readonly isLeader: boolean };

/** Each call has a connection of its own, so that the Service picks a pod for each. */
async function call<T>(method: string, url: string, headers: Record<string, string> = {}, body = ""): Promise<T> {
  const sent = request(url, { method, headers, agent: false, signal: AbortSignal.timeout(CALL_MS) }).end(body);
  setTimeout(() => sent.socket?.connecting && sent.destroy(new Error("connect timeout")), CONNECT_MS);
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  // From now on, the response reports errors.
  sent.on("error", () => {});
  const result = await json(response);
  if (response.statusCode !== 200) throw new Error(`${response.statusCode} ${JSON.stringify(result)}`);
  return result as T;
}

function bankOf(cluster: Cluster): Bank {
  const balanceOf = async (method: string, user: string, headers?: Record<string, string>): Promise<number> =>
    (await call<{ balance: number }>(method, `http://web/balances/${user}`, headers)).balance;
  return {
    deposit: (user, id) => balanceOf("POST", user, { "idempotency-key": id }),
    balance: (user) => balanceOf("GET", user),
    holds: () => eventsOf(cluster),
  };
}

/** What the service has logged. Each `process` contains the uid of its pod. */
function eventsOf(cluster: Cluster): LogEvent[] {
  return cluster.logs.read().flatMap((lines) => {
    const events = lines
      .filter(({ text }) => text.startsWith('{"time"'))
      .map(({ process, text }): LogEvent => ({ ...JSON.parse(text), process }));
    // A process that dies logs no end of its holds. It has run at least until its last line.
    return events.concat(events.slice(-1).map((last) => ({ ...last, event: "killed" })));
  });
}

const setFlag = (name: string, value: boolean): Promise<object> =>
  call("PUT", `http://web/flags/${name}`, {}, String(value));

async function deploy(cluster: Cluster, file: string): Promise<Bank> {
  const variables = Object.entries({ ...S3_ENV, QUORATE_SECRET: randomUUID() });
  const literals = variables.map(([name, value]) => `--from-literal=${name}=${value}`);
  await cluster.run(`kubectl create secret generic web ${literals.join(" ")} && kubectl apply -f ${EXAMPLE}/${file}`);
  await settled(cluster, 3);
  return bankOf(cluster);
}

/** Waits until `count` pods are ready, three of them vote, and one leads. Returns the voters. */
function settled(cluster: Cluster, count: number): Promise<Replica[]> {
  return until(`${count} pods are ready, and three of them vote`, async () => {
    const ask = async (pod: Pod) => ({ ...(await call<Replica>("GET", `http://${pod.ip}:8080/readyz`)), ...pod });
    const replicas = await Promise.all((await cluster.readyPods(count)).map(ask));
    const voters = replicas.filter(({ role }) => role === "voter");
    return voters.length === 3 && voters.some(({ isLeader }) => isLeader) && voters;
  });
}

const leaderOf = async (cluster: Cluster): Promise<Replica> =>
  (await settled(cluster, 3)).find(({ isLeader }) => isLeader)!;

async function assertOneVoterPerNode(cluster: Cluster): Promise<void> {
  const nodes = (await settled(cluster, 3)).map(({ node }) => node);
  equal(new Set(nodes).size, 3, `the voters are on ${nodes.join(", ")}`);
}

/** The autoscaler then goes to `count` pods, without waiting half an hour. */
async function setMinReplicas(cluster: Cluster, count: number): Promise<void> {
  const spec = { minReplicas: count, behavior: { scaleDown: { stabilizationWindowSeconds: 0 } } };
  await cluster.run(`kubectl patch hpa web --patch '${JSON.stringify({ spec })}'`);
}

/** The autoscaler takes the steps. */
async function scale(cluster: Cluster, count: number): Promise<void> {
  await setMinReplicas(cluster, count);
  await settled(cluster, count);
}

/** Removes all but three pods in one step. */
async function scaleDownByHand(cluster: Cluster, kind: Kind): Promise<void> {
  await setMinReplicas(cluster, 3);
  await until("three pods are left", async () => {
    // A step that the autoscaler has begun may undo the command.
    await cluster.run(`kubectl scale ${kind} web --replicas 3`);
    return (await cluster.pods()).length === 3;
  });
}

/** Of the StatefulSet's six pods, those that a scale-down removes get a quorum. Each deleted voter gives its vote away. */
async function moveQuorumToAddedPods(cluster: Cluster): Promise<void> {
  await until("two of the added pods vote", async () => {
    const stay = (await settled(cluster, 6)).filter(({ name }) => name < "web-3");
    if (stay.length > 1) await cluster.run(`kubectl delete pod ${stay[0]!.name}`);
    return stay.length <= 1;
  });
}

/** The holder of a lock keeps running, but reaches no other replica. The load checks that it stops before its successor starts. */
async function partitionHolder(cluster: Cluster): Promise<void> {
  const holderAmong = (pods: readonly Pod[]): Promise<Pod> =>
    until(`one of ${pods.map(({ name }) => name).join(", ")} holds the lock`, async () => {
      const starts = eventsOf(cluster).filter(({ event }) => event === "hold started");
      return pods.find(({ uid }) => starts.some(({ process }) => process.includes(uid)));
    });
  const pods = await settled(cluster, 3);
  await setFlag("hold", true);
  const holder = await holderAmong(pods);
  const others = pods.filter((pod) => pod !== holder);
  await cluster.withBlockedPort(7401, async () => void (await holderAmong(others)), holder.ip);
  await settled(cluster, 3);
  await until("the flag is cleared", () => setFlag("hold", false));
  // In the logs, the hold of a process that has died ends early.
  equal((await cluster.pods()).find(({ uid }) => uid === holder.uid)?.restarts, holder.restarts, "the holder has died");
}

async function threeRollouts(cluster: Cluster, kind: Kind): Promise<void> {
  for (let i = 0; i < 3; i++) {
    await restart(cluster, `${kind}/web`);
    await assertOneVoterPerNode(cluster);
  }
}

/** A release is rolled out, and later crashes on all pods. The user follows the guide. */
async function crashingRelease(cluster: Cluster, kind: Kind, count: number): Promise<void> {
  await cluster.run(`kubectl set image ${kind}/web web=web-service:crashes && kubectl rollout status ${kind}/web`);
  const voters = await settled(cluster, count);
  // The pod may crash before it responds.
  await setFlag("crash", true).catch(() => {});
  await until("the voters crash again and again, and no pod is ready", async () => {
    const pods = await cluster.pods();
    const looping = pods.filter(({ uid, restarts }) => restarts > 0 && voters.some((voter) => voter.uid === uid));
    return looping.length >= 2 && !pods.some(({ isReady }) => isReady);
  });
  const after = kind === "deployment" ? "With the Deployment" : "With the StatefulSet";
  await cluster.run(commandsOf(PRODUCTION_PAGE, after, { OLD: "web-service" }));
  await cluster.run(`kubectl rollout status ${kind}/web`);
  await settled(cluster, count);
  await until("the flag is cleared", () => setFlag("crash", false));
}

/** The cluster loses its quorum, and then all its pods. So it cannot seal its data. */
async function deletePodsWithoutQuorum(cluster: Cluster): Promise<void> {
  // The quorum is lost long before the next regular upload is due. So the bucket lacks this write, and the deposits beside it.
  await cluster.nextUpload();
  await setFlag("last-write", true);
  await cluster.withBlockedPort(7401, async () => {
    await sleep(BLOCKED_MS);
    await cluster.run("kubectl delete pod -l app=web");
  });
}

/** No operator acts. */
async function rebootAllNodes(cluster: Cluster): Promise<void> {
  await cluster.rebootMachines();
  await settled(cluster, 3);
}

/** The nodes of both followers die, and their pods stay in DNS. Only the leader is sure to have all acknowledged writes. */
async function loseTwoNodes(cluster: Cluster): Promise<void> {
  await assertOneVoterPerNode(cluster);
  const { name: POD } = await leaderOf(cluster);
  const dead = (await cluster.pods()).filter(({ name }) => name !== POD);
  await Promise.all(dead.map(({ node }) => cluster.replaceMachine(node!)));
  const refusal = await cluster.run(commandsOf(KUBERNETES_PAGE, "## Commands in a pod", { POD })).then(fail, String);
  const [, ADDRESSES = fail(refusal)] = /--gone ([^`]+)`/.exec(refusal) ?? [];
  equal(
    ADDRESSES,
    dead
      .map(({ ip }) => `ws://${ip}:7401`)
      .sort()
      .join(),
  );
  await cluster.run(commandsOf(KUBERNETES_PAGE, "If the nodes of two voters are dead", { POD, ADDRESSES }));
  for (const { node } of dead)
    await cluster.run(commandsOf(KUBERNETES_PAGE, "tell Kubernetes to replace the pod", { NODE: node! }));
  await settled(cluster, 3);
}

async function changeManifest(cluster: Cluster, after: string): Promise<void> {
  await cluster.run(`cd ${EXAMPLE}\n${commandsOf(KUBERNETES_PAGE, after)}`);
  await assertOneVoterPerNode(cluster);
}

export const DEPLOYMENT: Suite = {
  deploy: (cluster) => deploy(cluster, "kubernetes.yaml"),
  events: {
    "three-rollouts": (cluster) => threeRollouts(cluster, "deployment"),
    "partitioned-holder": partitionHolder,
    async "dead-node"(cluster) {
      await loseNode(cluster, (await leaderOf(cluster)).node!);
      await assertOneVoterPerNode(cluster);
    },
    "crashing-release": (cluster) => crashingRelease(cluster, "deployment", 3),
    async "crashing-release-of-eight"(cluster) {
      await scale(cluster, 8);
      await crashingRelease(cluster, "deployment", 8);
      await scaleDownByHand(cluster, "deployment");
      await settled(cluster, 3);
    },
    async "scale-up-and-down"(cluster) {
      await scale(cluster, 8);
      await scale(cluster, 3);
      await assertOneVoterPerNode(cluster);
    },
    async drains(cluster) {
      await drainEachNode(cluster);
      await restart(cluster, "deployment/web");
      await assertOneVoterPerNode(cluster);
    },
    async "pods-deleted-without-quorum"(cluster) {
      await deletePodsWithoutQuorum(cluster);
      await until("three new pods wait", async () => {
        const pods = await cluster.pods();
        await Promise.all(pods.map(({ ip }) => call("GET", `http://${ip}:8080/healthz`)));
        return pods.length === 3;
      });
      await cluster.run(commandsOf(KUBERNETES_PAGE, "## Commands in a pod", { POD: (await cluster.pods())[0]!.name }));
      await settled(cluster, 3);
      const flags = await until("the flags are readable", () => call<object>("GET", "http://web/flags"));
      ok("last-write" in flags, "the recovery has lost the last write");
    },
    reboot: rebootAllNodes,
    "two-dead-nodes": loseTwoNodes,
    placement: (cluster) => checkPlacement(cluster, "kubernetes.yaml"),
  },
  limits: {
    "partitioned-holder": ONE_POD_LOST,
    "dead-node": ONE_POD_LOST,
    "crashing-release": outage(90),
    "crashing-release-of-eight": outage(150),
    "pods-deleted-without-quorum": outage(180),
    reboot: outage(150),
    "two-dead-nodes": outage(240),
  },
};

export const STATEFULSET: Suite = {
  deploy: (cluster) => deploy(cluster, "statefulset.yaml"),
  events: {
    async "three-rollouts"(cluster) {
      await threeRollouts(cluster, "statefulset");
      assertNoPermissionWarning(cluster);
    },
    async "dead-node"(cluster) {
      const { name, node } = await leaderOf(cluster);
      await loseNode(cluster, node!, `data-${name}`);
      await assertOneVoterPerNode(cluster);
    },
    "crashing-release": (cluster) => crashingRelease(cluster, "statefulset", 3),
    drains: drainEachNode,
    async "deleted-claim"(cluster) {
      const { name } = await leaderOf(cluster);
      await cluster.run(`kubectl delete pvc/data-${name} pod/${name}`);
      await assertOneVoterPerNode(cluster);
    },
    async "rollout-of-six-and-scale-down"(cluster) {
      await scale(cluster, 6);
      await restart(cluster, "statefulset/web");
      await moveQuorumToAddedPods(cluster);
      await scale(cluster, 3);
      await assertOneVoterPerNode(cluster);
    },
    // After the event above, the added pods find the volumes of former voters.
    async "scale-up-onto-old-volumes"(cluster) {
      await scale(cluster, 6);
      await scaleDownByHand(cluster, "statefulset");
      await settled(cluster, 3);
    },
    async "voters-removed-in-an-outage"(cluster) {
      await scale(cluster, 6);
      await moveQuorumToAddedPods(cluster);
      await cluster.withBlockedPort(7401, async () => {
        // The autoscaler would do the same, but it ignores unready pods that are younger than five minutes.
        await scaleDownByHand(cluster, "statefulset");
        await until("a pod advises to raise minReplicas", async () => {
          const asked = (await cluster.pods()).map(({ ip }) => call("GET", `http://${ip}:8080/readyz`).catch(String));
          return (await Promise.all(asked)).some((response) => String(response).includes("minReplicas"));
        });
      });
      await cluster.run(commandsOf(KUBERNETES_PAGE, "## A lost quorum", { COUNT: "6" }));
      await settled(cluster, 6);
      await scaleDownByHand(cluster, "statefulset");
      await settled(cluster, 3);
    },
    async "new-secret"(cluster) {
      const secret = () => cluster.run("kubectl exec web-0 -- sh -c 'echo $QUORATE_SECRET'");
      const old = await secret();
      await cluster.run(commandsOf(PRODUCTION_PAGE, "### A new secret"));
      await settled(cluster, 3);
      notEqual(await secret(), old);
    },
    async "pods-deleted-without-quorum"(cluster) {
      await deletePodsWithoutQuorum(cluster);
      await settled(cluster, 3);
    },
    async "to-deployment-and-back"(cluster) {
      await changeManifest(cluster, "From the StatefulSet to the Deployment");
      await changeManifest(cluster, "From the Deployment to the StatefulSet");
    },
    reboot: rebootAllNodes,
    placement: (cluster) => checkPlacement(cluster, "statefulset.yaml"),
  },
  limits: {
    "dead-node": ONE_POD_LOST,
    "crashing-release": outage(90),
    "voters-removed-in-an-outage": outage(120),
    "new-secret": outage(60),
    "pods-deleted-without-quorum": outage(150),
    reboot: outage(150),
  },
};
