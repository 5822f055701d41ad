/**
 * One process of idle.ts: an HTTP server, with a replica if `library` is given. It is JavaScript, so that no compiler counts
 * as its memory.
 */
import { createServer } from "node:http";

const { library, ...options } = JSON.parse(process.argv[2]);
createServer((_, response) => response.end()).listen(0, "127.0.0.1");
if (library !== undefined) {
  const { Node } = await import(library);
  const node = await Node.open(options);
  await node.ready();
  await node.client().put(options.name, "started");
  process.on("message", () => process.send(node.leader === node.id ? "leader" : node.role));
}
process.on("disconnect", () => process.exit());
process.send("ready");
