/**
 * `node bench/capacity.ts`: how many keys fit into a pod, and how much memory the full store takes. One replica with
 * `thread` and `backup` writes new keys until `NO_SPACE`, crashes, starts again, and deletes them all in one call. The
 * memory limit is imitated, as in test/e2e/deploy/small-pods.test.ts. `--limits 256,512` chooses the limits, in MiB.
 */
import Table from "cli-table3";
import { count, flags } from "../scripts/arguments.ts";
import { built } from "../test/support/build.ts";
import { machineLine } from "./support/machine.ts";
import { Pod } from "./support/pod.ts";
import { Scratch } from "./support/scratch.ts";

const { values } = flags({ options: { limits: { type: "string", default: "256,512,1024" } } });
const PROGRAM = new URL("../test/e2e/deploy/small-pod.mjs", import.meta.url);
/** Far more than fit. */
const KEYS_PER_MIB = 10_000;

const dist = built();
await using scratch = new Scratch("capacity");

/** Starts the replica, runs one command, and kills the replica. Returns the result, and the peaks before and after it. */
async function inPod(limitMib: number, command: string, ...args: readonly unknown[]) {
  await using pod = await Pod.start(scratch, { program: PROGRAM, dist, limitMib, thread: true });
  const startMib = pod.peakMib;
  const result = await pod.call(command, ...args);
  return { result, startMib, peakMib: pod.peakMib };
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
