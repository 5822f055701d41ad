/**
 * Two workers of `node:cluster`, as process managers start a program twice, open a member each with the same options. Prints what each of them
 * got: an address or the code of an error.
 */
import cluster from "node:cluster";
import { Node, type NodeOptions, StoreError } from "../../src/index.ts";

const WORKERS = 2;

if (cluster.isPrimary) {
  const workers = Array.from({ length: WORKERS }, () => cluster.fork());
  const answers = workers.map((worker) => new Promise((resolve) => worker.once("message", resolve)));
  process.stdout.write(`${JSON.stringify(await Promise.all(answers))}\n`);
  cluster.disconnect();
} else {
  const options = JSON.parse(process.argv[2]!) as NodeOptions;
  const node = await Node.open(options).catch((error: unknown) => (StoreError.is(error) ? error.code : String(error)));
  process.send?.(typeof node === "string" ? node : (node.clientUrl ?? node.peerUrl));
  // Until then the other worker finds the address taken.
  process.once("disconnect", () => void (typeof node === "string" || node.close()));
}
