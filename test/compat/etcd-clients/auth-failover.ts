/**
 * `node test/compat/etcd-clients/auth-failover.ts [--only NAME,...] [--etcd BINARY]`: clients authenticate once and then
 * write while each of three members, including the leader, is killed and restarted. Their tokens must stay valid. For
 * Go, use `failover.ts --user`.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { flags } from "../../../scripts/arguments.ts";
import { EtcdCluster, QUORATE } from "../../support/etcd-cluster.ts";
import { enableAuth, hasTool, PROGRAMS } from "../../support/etcd-programs.ts";

/** Each writes a key for each line that it reads, and then prints the line. */
const FILES: Readonly<Record<string, string>> = {
  "npm-etcd3": "logged-in.ts",
  "python-etcd3": "logged_in.py",
  jetcd: "LoggedIn.java",
};

const { values } = flags({
  options: { only: { type: "string" }, etcd: { type: "string", default: QUORATE } },
});
const chosen = values.only?.split(",") ?? Object.keys(FILES);

for (const program of PROGRAMS.filter(({ name }) => chosen.includes(name))) {
  if (!hasTool(program)) {
    console.log(`skipped: ${program.name} (needs ${program.tool})`);
    continue;
  }
  const words = program.prepare();
  const [command = "", ...args] = words.with(-1, join(dirname(words.at(-1)!), FILES[program.name]!));
  await using cluster = await EtcdCluster.start(values.etcd, 3);
  await enableAuth(cluster);
  const env = { ...process.env, ETCD_ENDPOINTS: cluster.endpoints.join(), ETCD_USER: "root" };
  const child = spawn(command, args, { env, stdio: ["pipe", "pipe", "inherit"] });
  const ended = once(child, "close");
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const write = async (key: string): Promise<boolean> => {
    child.stdin.write(`${key}\n`);
    return (await lines.next()).value === key;
  };
  let isWell = await write("before");
  for (let i = 0; isWell && i < cluster.endpoints.length; i++) {
    await cluster.end(i, "SIGKILL");
    await cluster.restart(i);
    isWell = await write(`after member ${i + 1}`);
  }
  child.stdin.end();
  const [code] = await ended;
  isWell &&= code === 0;
  console.log(`${isWell ? "stayed authenticated" : "FAILED"}: ${program.name}`);
  if (!isWell) process.exitCode = 1;
}
