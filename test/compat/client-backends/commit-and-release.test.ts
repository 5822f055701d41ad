/** Faults around `commitAndRelease`, on three members of a real etcd. */
import { setTimeout as sleep } from "node:timers/promises";
import fc from "fast-check";
import { test } from "vitest";
import type { Client } from "../../../src/client/client.ts";
import { connect } from "../../../src/embed/connect.ts";
import { silent } from "../../../src/platform/log.ts";
import { FaultProxy } from "../../robustness/jepsen/proxy.ts";
import { budget } from "../../support/budget.ts";
import { type Holder, programsWith, runProgram, type Target } from "../../support/commit-programs.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { testSeed } from "../../support/seed.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(3, 20));
/** The clients run in this process, so they cannot pause or crash. To the members, a partition looks the same. */
const PROGRAMS = programsWith(["crash member", "pause member", "partition client", "lose responses"]);

async function run(cluster: EtcdCluster, program: readonly Holder[]): Promise<void> {
  const proxy = new FaultProxy();
  const operator = await connect({ endpoints: cluster.endpoints });
  const clients: Client[] = [operator];
  /** A member has one fault at a time. */
  const struck = new Set<number>();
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
      proxy.set("etcd", client, { held: true });
      proxy.set(client, "etcd", { held: fault === "partition client" });
      await sleep(ms);
      if (fault === "lose responses") proxy.sever(client, "etcd");
      proxy.set("etcd", client, { held: false });
      proxy.set(client, "etcd", { held: false });
    },
  };
  try {
    await operator.delete("", { prefix: true, timeoutMs: 60_000 });
    await runProgram(target, program);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
    await proxy.close();
  }
}

test("each success counts once, each rejection not at all, and each holder sees its predecessor's write", async ({
  skip,
}) => {
  const binary = realEtcd();
  if (binary === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
  await using cluster = await EtcdCluster.start(binary, 3);
  // A run in real time does not repeat, so shrinking would not help.
  const parameters = { seed: testSeed(), numRuns: RUNS, unbiased: true, endOnFailure: true };
  await fc.assert(
    fc.asyncProperty(PROGRAMS, (program) => run(cluster, program)),
    parameters,
  );
}, 900_000);
