/** The machine of three members loses its address, and gets it back. Prints what they log about that. */
import { execFileSync } from "node:child_process";
import { Node, type NodeOptions } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";

const [dir, address] = process.argv.slice(2) as [string, string];
const lines: string[] = [];
const [lost, found] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];

function record(fields: { readonly url?: unknown }, message: string): void {
  if (!message.includes("advertised address")) return;
  lines.push(`${fields.url} ${message}`);
  if (lines.length === 3) lost.resolve();
  if (lines.length === 6) found.resolve();
}

const open = (name: string, options: NodeOptions): Promise<Node> =>
  Node.open({
    dir: `${dir}/${name}`,
    secret: "s".repeat(32),
    log: { ...silent, info: record, warn: record },
    ...options,
  });

const nodes = [
  await open("told", { listenPeerUrl: "ws://0.0.0.0:7400", advertisePeerUrl: "ws://192.0.2.7:7400" }),
  await open("member", { listenPeerUrl: "ws://0.0.0.0:7401", listenClientUrl: "ws://0.0.0.0:7402", insecure: true }),
  await open("replica", { listenPeerUrl: "ws://0.0.0.0:7403", autopilot: { discovery: [] } }),
];
execFileSync("ip", ["addr", "del", address, "dev", "eth0"]);
await lost.promise;
await nodes[1]!.client().put("key", "1");
execFileSync("ip", ["addr", "add", address, "dev", "eth0"]);
await found.promise;
process.stdout.write(lines.join("\n"));
for (const node of nodes) await node.close();
