/**
 * `node bench/bursts.ts`: what bursts and stalled readers cost the application's process, in an imitated pod of 512 MiB.
 * The results are medians of `--rounds`, 3 by default. `--baseline DIR` also measures the built checkout in `DIR`, and prints the ratios.
 */
import { join, resolve } from "node:path";
import Table from "cli-table3";
import { count, flags } from "../scripts/arguments.ts";
import { built } from "../test/support/build.ts";
import { machineLine } from "./support/machine.ts";
import { Pod } from "./support/pod.ts";
import { Scratch } from "./support/scratch.ts";
import { median } from "./support/statistics.ts";

const { values } = flags({ options: { rounds: { type: "string", default: "3" }, baseline: { type: "string" } } });
const PROGRAM = new URL("bursts-replica.mjs", import.meta.url);
const LOADS = {
  reads: "300 reads of 1 MB at once: rise of the memory (MiB)",
  fanOut: "two puts of 80 kB to 2,000 watches: rise (MiB)",
  stalled: "1,000 puts to 150 stalled watches: rise (MiB)",
  waiters: "live heap of a waiting lock call (bytes)",
};

await using scratch = new Scratch("bursts");

async function measure(dist: string, load: string): Promise<number> {
  scratch.empty();
  // Without a thread, the member's part of a waiting call is on the heap that the replica measures.
  await using pod = await Pod.start(scratch, { program: PROGRAM, dist, limitMib: 512, thread: load !== "waiters" });
  await pod.call("prepare", load);
  const beforeMib = pod.resetPeak();
  return Number((await pod.call("run")) ?? pod.peakMib - beforeMib);
}

const builds = [built(), ...(values.baseline === undefined ? [] : [join(resolve(values.baseline), "dist")])];
const head = ["load", "this build", ...(builds.length > 1 ? ["baseline", "ratio"] : [])];
const table = new Table({ head, style: { head: [], border: [] } });
for (const [load, title] of Object.entries(LOADS)) {
  const results = builds.map((): number[] => []);
  for (let round = 0; round < count(values.rounds, "rounds"); round++) {
    for (const [i, dist] of builds.entries()) results[i]!.push(await measure(dist, load));
  }
  const [own, baseline] = results.map(median) as [number, number?];
  table.push([title, own, ...(baseline === undefined ? [] : [baseline, (own / baseline).toFixed(2)])]);
}
console.log(`${machineLine()}\n${table}`);
