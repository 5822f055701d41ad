/**
 * `node test/compat/etcd-clients/failover.ts [--rounds N] [--user] [--etcd BINARY]`: failover with etcd's Go client.
 * It writes and watches on three members while each is killed in turn, then two of the three, and then during a rolling
 * restart. No acknowledged write may be lost or applied twice, and no event lost or duplicated. With `--user` it
 * authenticates. Needs Go.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { flags } from "../../../scripts/arguments.ts";
import { EtcdCluster, QUORATE } from "../../support/etcd-cluster.ts";
import { buildGo, enableAuth } from "../../support/etcd-programs.ts";

const { values } = flags({
  options: {
    rounds: { type: "string", default: "2" },
    user: { type: "boolean", default: false },
    etcd: { type: "string", default: QUORATE },
  },
});
/** Time for clients to notice and fail over. */
const PAUSE_MS = 2_000;

const program = buildGo("failover");
await using cluster = await EtcdCluster.start(values.etcd, 3);
if (values.user) await enableAuth(cluster);
const child = spawn(program, {
  env: { ...process.env, ETCD_ENDPOINTS: cluster.endpoints.join(), ...(values.user ? { ETCD_USER: "root" } : {}) },
  stdio: ["pipe", "pipe", "inherit"],
});
const ended = once(child, "close");
const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
const isReady = (await lines.next()).value === "ready";

for (let round = 0; isReady && round < Number(values.rounds) && child.exitCode === null; round++) {
  for (const signal of ["SIGKILL", "SIGTERM"] as const) {
    for (const index of cluster.endpoints.keys()) {
      console.log(`${signal} for member ${index + 1}`);
      await cluster.end(index, signal);
      await delay(PAUSE_MS);
      await cluster.restart(index);
    }
  }
  console.log("two of three die, one after the other");
  for (const index of [round % 3, (round + 1) % 3]) await cluster.end(index, "SIGKILL");
  await delay(PAUSE_MS);
  await Promise.all([round % 3, (round + 1) % 3].map((index) => cluster.restart(index)));
}
child.stdin.end();
for await (const line of { [Symbol.asyncIterator]: () => lines }) console.log(line);
const [code] = await ended;
process.exitCode = isReady && code === 0 ? 0 : 1;
