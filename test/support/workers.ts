/** `workers.ts DIR`: uses each kind of worker thread, and prints the results and the libraries that are loaded afterwards. */
import { once } from "node:events";
import type { Worker } from "node:worker_threads";
import { Node } from "../../src/index.ts";
import { bcryptPasswords } from "../../src/platform/node/passwords.ts";

/** The hash of "secret". */
const HASH = "$2a$10$WaBfkkYR4CgsJox8EpQa3uDwdweDYIfKSI311uJRB0gKamIKgBGqS";

const started = once(process, "worker");
const node = await Node.open({ dir: process.argv[2], thread: true });
const [worker] = (await started) as [Worker];
const exited = once(worker, "exit");

const passwords = bcryptPasswords();
const matches = [await passwords.verify("wrong", HASH), await passwords.verify("secret", HASH)];
const client = node.client();
await client.put("key", "value");
const value = await client.getText("key");

await node.close();
// A closed member no longer keeps the process alive.
worker.ref();
await exited;
const { sharedObjects } = process.report.getReport() as { readonly sharedObjects: readonly string[] };
console.log(JSON.stringify({ matches, value, libraries: sharedObjects }));
