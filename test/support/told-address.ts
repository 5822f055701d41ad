/** A member listens on an address that means every one of this machine. Prints where clients are told that it is, once one has written there. */
import { connect, Node } from "../../src/index.ts";

const node = await Node.open({ listenClientUrl: process.argv[2]!, insecure: true });
const client = await connect({ endpoints: [node.clientUrl!] });
await client.put("a", "1", { timeoutMs: 10_000 });
process.stdout.write(node.clientUrl!);
await client.close();
await node.close();
