import { Node, withLock } from "quorate";

const node = await Node.open(); // an embedded store; { dir: "data" } persists it
const client = node.client();

await client.put("greeting", "hello");
console.log(await client.getText("greeting")); // hello

// A distributed lock: of all processes that share the store, one at a time runs this function.
await withLock(client, "jobs/nightly", () => console.log("I hold the lock")); // I hold the lock
await node.close(); // an open store keeps the process alive
