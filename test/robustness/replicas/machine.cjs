/**
 * Preloaded into each replica. It stands for what a platform gives a container: a host name, an address, a DNS name for all
 * replicas, a network that may be slow, and a disk that may hang. On a message from the test, it also blocks the
 * application's event loop, or fills the store.
 */
const dns = require("node:dns/promises");
const { randomBytes } = require("node:crypto");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const { isMainThread } = require("node:worker_threads");

require("../../support/preload-in-threads.cjs")(__filename);

const { REPLICA_NAME, REPLICA_ADDRESSES, REPLICA_REROUTE, REPLICA_BACKUP_MS, QUORATE_DATA_DIR, HOST } = process.env;
os.hostname = () => REPLICA_NAME;
const { lookup } = dns;
dns.lookup = async (host, options) => {
  if (host !== "web-peers") return lookup(host, options);
  return JSON.parse(fs.readFileSync(REPLICA_ADDRESSES, "utf8")).map((address) => ({ address, family: 4 }));
};

// A proxy then knows who calls.
const { connect } = net.Socket.prototype;
net.Socket.prototype.connect = function (...args) {
  // A copy, because an HTTP agent names its pool of sockets after the options.
  const list = Array.isArray(args[0]) ? args[0] : args;
  list[0] = { ...list[0], localAddress: HOST };
  return connect.apply(this, args);
};

const { fdatasync } = fs;
fs.fdatasync = (fd, done) => fs.existsSync(`${QUORATE_DATA_DIR}.hung`) || fdatasync(fd, done);

if (isMainThread) {
  const { Node } = require("quorate");
  const { open } = Node;
  let opened;
  Node.open = (options) => {
    // The service always has a backup target, but some scenarios test a cluster without one.
    const backup = REPLICA_BACKUP_MS && { ...options.backup, intervalMs: Number(REPLICA_BACKUP_MS) };
    const autopilot = { ...options.autopilot, ...(process.env.REPLICA_DEFAULT_GRACE && { graceMs: undefined }) };
    opened = open({ ...options, autopilot, backup, reroute: REPLICA_REROUTE && JSON.parse(REPLICA_REROUTE) });
    return opened;
  };
  process.on("message", async ({ blockMs, idleMs, times = 0, megabytes = 0, deletes }) => {
    if (deletes !== undefined) await (await opened).client().delete(deletes, { prefix: true });
    const client = megabytes > 0 && (await opened).client();
    for (let i = 0; i < 4 * megabytes; i++) await client.put(`bulk/${i}`, randomBytes(250_000), { timeoutMs: 30_000 });
    for (let i = 0; i < times; i++) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockMs);
      await new Promise((resolve) => setTimeout(resolve, idleMs));
    }
    process.send("done");
  });
  // The test has died.
  process.on("disconnect", () => process.kill(process.pid, "SIGKILL"));
}
