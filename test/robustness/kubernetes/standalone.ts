/** deploy/kubernetes/quorate.yaml. The bank runs in this process, as a client of the Service. */
import { readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { connect, op, withLock } from "../../../src/index.ts";
import type { LogEvent } from "../replicas/platform.ts";
import type { Cluster } from "./cluster.ts";
import type { Bank } from "./load.ts";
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

const MANIFEST = "deploy/kubernetes/quorate.yaml";

/** The same deposit as that of examples/web-service. */
async function bankOf(certs: string): Promise<Bank> {
  const tls = {
    certFile: join(certs, "client/client.crt"),
    keyFile: join(certs, "client/client.key"),
    trustedCaFile: join(certs, "quorate/ca.crt"),
  };
  const client = await until("a client connects", () => connect({ endpoints: ["https://quorate:7400"], tls }));
  const holds: LogEvent[] = [];
  const balance = async (user: string): Promise<number> => Number((await client.getText(`balances/${user}`)) ?? 0);
  const deposit = (user: string, id: string): Promise<number> =>
    withLock(
      client,
      `locks/${user}`,
      async ({ isOwner, fencingToken }) => {
        const log = (event: string) => holds.push({ process: id, time: performance.now(), event, user, fencingToken });
        log("deposit started");
        try {
          const receipt = await client.getText(`receipts/${id}`);
          if (receipt !== undefined) return Number(receipt);
          const next = (await balance(user)) + 1;
          const writes = [`balances/${user}`, `receipts/${id}`].map((key) => op.put(key, String(next)));
          const txn = client.txn().if(isOwner());
          if (!(await txn.then(...writes).commit()).succeeded) throw new Error("the lock was lost");
          return next;
        } finally {
          log("deposit stopped");
        }
      },
      { ttl: 10, timeoutMs: 20_000 },
    );
  return { deposit, balance, holds: () => holds };
}

async function deploy(cluster: Cluster): Promise<Bank> {
  const { state } = cluster.folders;
  const commands = [...readFileSync(MANIFEST, "utf8").matchAll(/^# {3}(.*)$/gm)].map(([, command]) => command);
  const quorate = `quorate() { '${process.execPath}' '${resolve("dist/cli/main.js")}' "$@"; }`;
  await cluster.run([quorate, `cd '${state}'`, ...commands].join("\n"));
  await cluster.run(`kubectl apply -f ${MANIFEST}`);
  await cluster.readyPods(3);
  return bankOf(join(state, "certs"));
}

export const STANDALONE: Suite = {
  deploy,
  events: {
    async rollout(cluster) {
      await restart(cluster, "statefulset/quorate");
      await cluster.readyPods(3);
      assertNoPermissionWarning(cluster);
    },
    async "dead-node"(cluster) {
      const { name, node } = (await cluster.readyPods(3))[0]!;
      await loseNode(cluster, node!, `data-${name}`);
      await until("the pod is on a new node", async () => {
        return (await cluster.pods()).some((pod) => pod.name === name && pod.node !== node && pod.ip !== undefined);
      });
      await cluster.run(commandsOf(KUBERNETES_PAGE, "## A member has lost its volume"));
      await cluster.readyPods(3);
    },
    drains: drainEachNode,
    async "all-pods-deleted"(cluster) {
      await cluster.run("kubectl delete pod -l app=quorate");
      await cluster.readyPods(3);
    },
  },
  limits: { "dead-node": ONE_POD_LOST, "all-pods-deleted": outage(60) },
};
