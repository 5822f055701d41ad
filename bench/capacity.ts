/**
 * `npx tsx bench/capacity.ts`: how many keys fit into a pod, and how much memory the full store takes. One replica with
 * `thread` and `backup` writes new keys until `NO_SPACE`, crashes, starts again, and deletes them all in one call. The
 * memory limit is imitated, as in test/e2e/deploy/small-pods.test.ts. `--limits 256,512` chooses the limits, in MiB.
 */
import { once } from "node:events";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import Table from "cli-table3";
import { count, flags } from "../scripts/arguments.ts";
import { built } from "../test/support/build.ts";
import { anonymousMb } from "../test/support/process-stats.ts";
import { machineLine } from "./support/machine.ts";
import { Scratch, stop } from "./support/scratch.ts";

const { values } = flags({ options: { limits: { type: "string", default: "256,512,1024" } } });
const PROGRAM = fileURLToPath(new URL("../test/e2e/deploy/small-pod.mjs", import.meta.url));
const SAMPLE_MS = 50;
/** Far more than fit. */
const KEYS_PER_MIB = 10_000;

const module = pathToFileURL(join(built(), "index.mjs")).href;
await using scratch = new Scratch("capacity");

/** Starts the replica, runs one command, and kills the replica. Returns the result, and the peaks before and after it. */
async function inPod(limitMib: number, command: string, ...args: readonly unknown[]) {
  const options = { dir: join(scratch.dir, "data"), backup: { url: `file:${join(scratch.dir, "backups")}` } };
  // The sizes that Node.js 24 chooses under such a limit.
  const v8 = [
    `--max-old-space-size=${Math.max(256, limitMib / 2)}`,
    `--max-semi-space-size=${limitMib > 512 ? 16 : 1}`,
  ];
  const settings = JSON.stringify({ module, memoryLimitBytes: limitMib * 2 ** 20, options });
  const child = scratch.run(process.execPath, [...v8, PROGRAM, settings], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  let peakMib = 0;
  const sampling = setInterval(() => (peakMib = Math.max(peakMib, Math.round(anonymousMb(child.pid!)))), SAMPLE_MS);
  const exited = new AbortController();
  child.once("exit", (code, signal) => {
    clearInterval(sampling);
    exited.abort(new Error(`the replica has ended with ${code ?? signal}`));
  });
  const response = async (): Promise<unknown> => (await once(child, "message", exited))[0].result;
  await response();
  child.send({ command: "ready", args: [] });
  await response();
  const startMib = peakMib;
  child.send({ command, args });
  const result = await response();
  await stop(child, "SIGKILL");
  return { result, startMib, peakMib };
}

const head = ["limit (MiB)", "load", "keys", "peak at the alarm", "at the start", "while deleting all"];
const table = new Table({ head, style: { head: [], border: [] } });
for (const limitMib of values.limits.split(",").map((limit) => count(limit, "limits"))) {
  for (const load of ["plainKeys", "idempotencyKeys"]) {
    const filled = await inPod(limitMib, "load", load, KEYS_PER_MIB * limitMib);
    if (filled.result !== "NO_SPACE") throw new Error(`${load} has ended with ${filled.result}, not with NO_SPACE`);
    const emptied = await inPod(limitMib, "deleteAll");
    table.push([limitMib, load, Number(emptied.result), filled.peakMib, emptied.startMib, emptied.peakMib]);
    scratch.empty();
  }
}
console.log(`${machineLine()}\n${table}`);
