/**
 * Preloaded into each replica. It stands for what a platform gives a container: a host name, and a DNS name for all
 * replicas. On a message from the test, it also blocks the application's event loop.
 */
const dns = require("node:dns/promises");
const { readFileSync } = require("node:fs");
const os = require("node:os");
const { isMainThread } = require("node:worker_threads");

const { REPLICA_NAME, REPLICA_ADDRESSES } = process.env;
os.hostname = () => REPLICA_NAME;
const { lookup } = dns;
dns.lookup = async (host, options) => {
  if (host !== "web-peers") return lookup(host, options);
  return JSON.parse(readFileSync(REPLICA_ADDRESSES, "utf8")).map((address) => ({ address, family: 4 }));
};

if (isMainThread) {
  process.on("message", async ({ blockMs, idleMs, times }) => {
    for (let i = 0; i < times; i++) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockMs);
      await new Promise((resolve) => setTimeout(resolve, idleMs));
    }
    process.send("done");
  });
  // The test has died.
  process.on("disconnect", () => process.kill(process.pid, "SIGKILL"));
}
