/** What the events of all manifests share. */
import { ok } from "node:assert/strict";
import { readFileSync } from "node:fs";
import type { Cluster } from "./cluster.ts";
import type { Bank, Limits } from "./load.ts";

export const KUBERNETES_PAGE = "docs/operations/kubernetes.md";

/** A manifest, and what happens to it. Each event begins and ends with three ready pods. */
export interface Suite {
  deploy(cluster: Cluster): Promise<Bank>;
  readonly events: Readonly<Record<string, (cluster: Cluster) => Promise<void>>>;
  /** For the events that may cost more than `NO_OUTAGE`. */
  readonly limits: Readonly<Record<string, Limits>>;
}

/** An idle machine has no failed request. On a busy one, the Service may still send a few to a pod that has stopped. */
export const NO_OUTAGE: Limits = { failed: 25, pauseMs: 15_000 };
/**
 * The Service sends a third of the requests to a silent pod, for up to a minute. Both callers of an account may wait there
 * for 25 seconds.
 */
export const ONE_POD_LOST: Limits = { failed: 250, pauseMs: 35_000 };
/** All requests may fail for so long. The callers make up to ten a second. */
export const outage = (seconds: number): Limits => ({ failed: 10 * seconds, pauseMs: 1_000 * seconds });

/** The first block of commands after the text `after` in a page, with `values` for its placeholders. */
export function commandsOf(page: string, after: string, values: Readonly<Record<string, string>> = {}): string {
  const [, rest = ""] = readFileSync(page, "utf8").split(after);
  const [, commands] = /```sh\n(.*?)\n```/s.exec(rest) ?? [];
  ok(commands !== undefined, `${page} has no commands after "${after}"`);
  return commands.replace(/\b[A-Z]+\b/g, (word) => values[word] ?? word);
}

/** `workload` is a kind and a name, such as `deployment/web`. */
export async function restart(cluster: Cluster, workload: string): Promise<void> {
  await cluster.run(`kubectl rollout restart ${workload} && kubectl rollout status ${workload}`);
}

/** As an upgrade of the nodes does. */
export async function drainEachNode(cluster: Cluster): Promise<void> {
  for (const { name } of cluster.machines) {
    await cluster.run(`kubectl drain ${name} --delete-emptydir-data && kubectl uncordon ${name}`);
  }
  await cluster.readyPods(3);
}

/** The node dies, and the user follows the page. With a `claim`, the pod's volume has died too. */
export async function loseNode(cluster: Cluster, node: string, claim?: string): Promise<void> {
  await cluster.replaceMachine(node);
  if (claim !== undefined)
    await cluster.run(commandsOf(KUBERNETES_PAGE, "volume was on the dead node", { CLAIM: claim }));
  await cluster.run(commandsOf(KUBERNETES_PAGE, "tell Kubernetes to replace the pod", { NODE: node }));
}

/** A mount must keep the permissions that quorate has set. */
export function assertNoPermissionWarning(cluster: Cluster): void {
  const lines = cluster.logs.read().flat();
  const warning = lines.find(({ text }) => text.includes("chmod 700"));
  ok(warning === undefined, warning?.text);
}
