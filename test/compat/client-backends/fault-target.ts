/** Three members of a real etcd as the target of generated programs. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Client } from "../../../src/client/client.ts";
import { connect } from "../../../src/embed/connect.ts";
import { silent } from "../../../src/platform/log.ts";
import { FaultProxy } from "../../robustness/jepsen/proxy.ts";
import type { Target } from "../../support/commit-programs.ts";
import type { EtcdCluster } from "../../support/etcd-cluster.ts";

/** Deletes all keys first. The clients run in this process, so a crash of one is a partition that never heals. */
export async function onEtcd(cluster: EtcdCluster, run: (target: Target) => Promise<void>): Promise<void> {
  const proxy = new FaultProxy();
  const operator = await connect({ endpoints: cluster.endpoints });
  const clients: Client[] = [operator];
  /** A member has one fault at a time. */
  const struck = new Set<number>();
  const crashed = new Set<string>();
  const strikeMember = async (crashes: boolean, member: number, ms: number): Promise<void> => {
    if (struck.has(member)) return;
    struck.add(member);
    const pid = cluster.pids[member]!;
    if (crashes) await cluster.end(member, "SIGKILL");
    else process.kill(pid, "SIGSTOP");
    await sleep(ms);
    if (crashes) await cluster.restart(member);
    else process.kill(pid, "SIGCONT");
    struck.delete(member);
  };
  const target: Target = {
    operator,
    async connect(name) {
      const route = (endpoint: string) => proxy.route(name, "etcd", Number(endpoint.split(":")[1]));
      const ports = await Promise.all(cluster.endpoints.map(route));
      const endpoints = ports.map((port) => `127.0.0.1:${port}`);
      const client = await connect({ endpoints, protocol: "etcd", log: silent });
      clients.push(client);
      return client;
    },
    async inject(fault, { client, member }, ms) {
      if (fault.endsWith("member")) return await strikeMember(fault === "crash member", member, ms);
      if (fault === "crash client") crashed.add(client);
      proxy.set("etcd", client, { held: true });
      proxy.set(client, "etcd", { held: fault !== "lose responses" || crashed.has(client) });
      await sleep(ms);
      if (crashed.has(client)) return;
      if (fault === "lose responses") proxy.sever(client, "etcd");
      proxy.set("etcd", client, { held: false });
      proxy.set(client, "etcd", { held: false });
    },
  };
  try {
    await operator.delete("", { prefix: true, timeoutMs: 60_000 });
    await run(target);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
    await proxy.close();
  }
}
