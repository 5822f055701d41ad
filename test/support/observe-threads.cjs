/**
 * Preloaded with NODE_OPTIONS, and then into quorate's threads. Appends to the file `$EVENTS` when a worker thread opens
 * or closes a database, and when the process has run its last exit handler. It also lets the main thread crash a worker.
 * Once the file `$EVENTS.block` exists, a worker thread blocks for ever when it closes a database.
 * With `$FOREIGN_MESSAGES`, each worker first sends a message that is not quorate's, as it does under `node --watch`.
 */
const { appendFileSync, existsSync } = require("node:fs");
const { BroadcastChannel, isMainThread, parentPort, workerData } = require("node:worker_threads");

require("./preload-in-threads.cjs")(__filename);

const record = (event) => appendFileSync(process.env.EVENTS, `${event}\n`);

const isOurWorker = (workerData?.quorateMember ?? workerData?.bcrypt) !== undefined;
if (isOurWorker && process.env.FOREIGN_MESSAGES !== undefined) parentPort.postMessage({ loaded: [__filename] });

if (isMainThread) {
  const { emit } = process;
  process.emit = function (name, ...args) {
    const result = emit.call(this, name, ...args);
    // After this, Node.js terminates the workers.
    if (name === "exit") record("process exits");
    return result;
  };
} else if (workerData?.quorateMember !== undefined) {
  const { prototype } = require("classic-level").ClassicLevel;
  for (const name of ["open", "close"]) {
    const original = prototype[`_${name}`];
    prototype[`_${name}`] = async function (...args) {
      if (name === "close" && existsSync(`${process.env.EVENTS}.block`))
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0);
      await original.apply(this, args);
      record(name);
    };
  }
  process.on("exit", () => record("thread ends"));
  const crashes = new BroadcastChannel("crash");
  crashes.onmessage = ({ data }) => {
    if (data === "exit") process.exit(7);
    throw new RangeError("a bug in the worker");
  };
  crashes.unref();
}
