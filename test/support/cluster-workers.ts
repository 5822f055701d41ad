/**
 * Two `node:cluster` workers, as a process manager starts them, each open a member with the same options. Prints each
 * one's address or error code.
 */
import cluster from "node:cluster";
import { Node, type NodeOptions, StoreError } from "../../src/index.ts";

const WORKERS = 2;

if (cluster.isPrimary) {
  const workers = Array.from({ length: WORKERS }, () => cluster.fork());
  const results = workers.map((worker) => new Promise((resolve) => worker.once("message", resolve)));
  process.stdout.write(`${JSON.stringify(await Promise.all(results))}\n`);
  cluster.disconnect();
} else {
  const options = JSON.parse(process.argv[2]!) as NodeOptions;
  const node = await Node.open(options).catch((error: unknown) => (StoreError.is(error) ? error.code : String(error)));
  process.send?.(typeof node === "string" ? node : (node.clientUrl ?? node.peerUrl));
  // Until then the other worker finds the address taken.
  process.once("disconnect", () => void (typeof node === "string" || node.close()));
}
