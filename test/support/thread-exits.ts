/** `thread-exits.ts DIR HOW`: writes to a member in a worker thread, prints what was acknowledged, and ends in this way. */
import { renameSync, writeFileSync, writeSync } from "node:fs";
import { BroadcastChannel } from "node:worker_threads";
import { Node } from "../../src/index.ts";

const [dir, how] = process.argv.slice(2);
const print = (value: object): void => void writeSync(1, JSON.stringify(value));

if (how === "exit while it opens") {
  const peers = ["a", "b"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${process.argv[4 + i]}` }));
  const exit = (): void => process.exit(3);
  const log = { debug: exit, info: exit, warn: exit, error: exit };
  await Node.open({ dir, thread: true, name: "a", peers, listenPeerUrl: peers[0]!.peerUrl, log });
}

const node = await Node.open({ dir, thread: true, autopilot: how?.endsWith("autopilot") });
const client = node.client();
const { header } = await client.put("key", "acknowledged");

if (how?.startsWith("blocked")) {
  writeFileSync(`${process.env.EVENTS}.block`, "");
  let isClosed = false;
  void node.closed.then(() => (isClosed = true));
  const notReady = new Promise<void>((resolve) => node.onChange(({ isReady }) => isReady || resolve()));
  if (how.includes("a bug")) new BroadcastChannel("crash").postMessage("throw");
  else {
    renameSync(dir!, `${dir}.moved`);
    client.put("key", "late").catch(() => {});
  }
  await notReady;
  // Other events of the same message come first.
  await new Promise(setImmediate);
  const wasClosed = isClosed;
  const error = await node.closed;
  await node.close();
  print({ wasClosed, isReady: node.isReady, code: error?.code });
  process.exit(3);
} else if (how?.startsWith("worker")) {
  const crashes = new BroadcastChannel("crash");
  crashes.postMessage(how.startsWith("worker exits") ? "exit" : "throw");
  const error = await node.closed;
  crashes.close();
  if (node.isReady) throw new Error("the node is still ready");
  const later = await client.put("key", "late", { timeoutMs: 100 }).catch((failure: { code: string }) => failure.code);
  print({ code: error?.code, message: error?.message, isRangeError: error?.cause instanceof RangeError, later });
  await node.close();
} else {
  print({ revision: header.revision });
  if (how?.startsWith("process.exit()")) process.exit(3);
  if (how === "an uncaught exception") throw new Error("a bug in the application");
  // Nothing but the member keeps the event loop alive now.
  setTimeout(() => void node.close(), 10).unref();
}
