/** The two manifests of examples/web-service. */
import { equal, ok } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import type { Role } from "../../../src/index.ts";
import type { LogEvent } from "../replicas/platform.ts";
import { type Cluster, type Pod, S3_ENV } from "./cluster.ts";
import type { Bank } from "./load.ts";
import { until } from "./shell.ts";
import {
  assertNoPermissionWarning,
  commandsOf,
  drainEachNode,
  KUBERNETES_PAGE,
  loseNode,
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
    holds: () =>
      cluster.logs.read().flatMap((lines) => {
        const events = lines
          .filter(({ text }) => text.startsWith('{"time"'))
          .map(({ process, text }): LogEvent => ({ ...JSON.parse(text), process }));
        // A process that dies logs no end of its holds. It has run at least until its last line.
        return events.concat(events.slice(-1).map((last) => ({ ...last, event: "killed" })));
      }),
  };
}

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

/** The autoscaler takes the steps. */
async function scale(cluster: Cluster, count: number): Promise<void> {
  await cluster.run(`kubectl patch hpa web --patch '{"spec":{"minReplicas":${count}}}'`);
  await settled(cluster, count);
}

async function threeRollouts(cluster: Cluster, kind: Kind): Promise<void> {
  for (let i = 0; i < 3; i++) {
    await restart(cluster, `${kind}/web`);
    await assertOneVoterPerNode(cluster);
  }
}

/** A release is rolled out, and later crashes on all pods. The user follows the guide. */
async function crashingRelease(cluster: Cluster, kind: Kind, count: number): Promise<void> {
  const setFlag = (value: boolean) => call("PUT", "http://web/flags/crash", {}, String(value));
  await cluster.run(`kubectl set image ${kind}/web web=web-service:crashes && kubectl rollout status ${kind}/web`);
  const voters = await settled(cluster, count);
  // The pod may crash before it responds.
  await setFlag(true).catch(() => {});
  await until("the voters crash again and again, and no pod is ready", async () => {
    const pods = await cluster.pods();
    const looping = pods.filter(({ uid, restarts }) => restarts > 0 && voters.some((voter) => voter.uid === uid));
    return looping.length >= 2 && !pods.some(({ isReady }) => isReady);
  });
  const after = kind === "deployment" ? "With the Deployment" : "With the StatefulSet";
  await cluster.run(commandsOf(PRODUCTION_PAGE, after, { OLD: "web-service" }));
  await cluster.run(`kubectl rollout status ${kind}/web`);
  await settled(cluster, count);
  await until("the flag is cleared", () => setFlag(false));
}

/** The cluster loses its quorum, and then all its pods. So it cannot seal its data. */
async function deletePodsWithoutQuorum(cluster: Cluster): Promise<void> {
  // The quorum is lost long before the next regular upload is due. So the bucket lacks this write, and the deposits beside it.
  await cluster.nextUpload();
  await call("PUT", "http://web/flags/last-write", {}, "true");
  await cluster.withBlockedPort(7401, async () => {
    await sleep(BLOCKED_MS);
    await cluster.run("kubectl delete pod -l app=web");
  });
}

async function changeManifest(cluster: Cluster, after: string): Promise<void> {
  await cluster.run(`cd ${EXAMPLE}\n${commandsOf(KUBERNETES_PAGE, after)}`);
  await assertOneVoterPerNode(cluster);
}

export const DEPLOYMENT: Suite = {
  deploy: (cluster) => deploy(cluster, "kubernetes.yaml"),
  events: {
    "three-rollouts": (cluster) => threeRollouts(cluster, "deployment"),
    async "dead-node"(cluster) {
      await loseNode(cluster, (await leaderOf(cluster)).node!);
      await assertOneVoterPerNode(cluster);
    },
    "crashing-release": (cluster) => crashingRelease(cluster, "deployment", 3),
    async "crashing-release-of-eight"(cluster) {
      await scale(cluster, 8);
      await crashingRelease(cluster, "deployment", 8);
      await cluster.run("kubectl scale deployment web --replicas 3");
      await scale(cluster, 3);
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
    async "scale-up-onto-old-volumes"(cluster) {
      await scale(cluster, 6);
      // Each deleted voter gives its vote away.
      await until("two of the added pods vote", async () => {
        const stay = (await settled(cluster, 6)).filter(({ name }) => name < "web-3");
        if (stay.length > 1) await cluster.run(`kubectl delete pod ${stay[0]!.name}`);
        return stay.length <= 1;
      });
      await scale(cluster, 3);
      await scale(cluster, 6);
      await scale(cluster, 3);
    },
    async "pods-deleted-without-quorum"(cluster) {
      await deletePodsWithoutQuorum(cluster);
      await settled(cluster, 3);
    },
    async "to-deployment-and-back"(cluster) {
      await changeManifest(cluster, "From the StatefulSet to the Deployment");
      await changeManifest(cluster, "From the Deployment to the StatefulSet");
    },
  },
};
