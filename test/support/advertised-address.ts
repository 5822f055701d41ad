/** A member listens on a wildcard address. Prints its advertised client URL after a client has written through it. */
import { connect, Node } from "../../src/index.ts";

const node = await Node.open({ listenClientUrl: process.argv[2]!, insecure: true });
const client = await connect({ endpoints: [node.clientUrl!] });
await client.put("a", "1", { timeoutMs: 10_000 });
process.stdout.write(node.clientUrl!);
await client.close();
await node.close();
