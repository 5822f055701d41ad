/**
 * `node bench/receipts.ts`: what 200,000 keys cost in a day without calls, with a `ttl` of a day and without one. Each
 * replica has `thread` and `backup`, and they run side by side. `--baseline DIR` adds those of the built checkout in `DIR`.
 * It waits `--settle 480` seconds for the first checkpoints and the snapshot after them, and then measures `--seconds 600`.
 */
import { readdirSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import Table from "cli-table3";
import { count, flags } from "../scripts/arguments.ts";
import { built } from "../test/support/build.ts";
import { cpuSeconds, writtenBytes } from "../test/support/process-stats.ts";
import { machineLine } from "./support/machine.ts";
import { Pod } from "./support/pod.ts";
import { Scratch } from "./support/scratch.ts";

const { values } = flags({
  options: {
    keys: { type: "string", default: "200000" },
    settle: { type: "string", default: "480" },
    seconds: { type: "string", default: "600" },
    baseline: { type: "string" },
  },
});
const keys = count(values.keys, "keys");
const settleSeconds = count(values.settle, "settle");
const seconds = count(values.seconds, "seconds");
const PROGRAM = new URL("../test/e2e/deploy/small-pod.mjs", import.meta.url);

const mibPerDay = (bytes: number): string => (((bytes / 2 ** 20) * 86_400) / seconds).toFixed(1);

async function measure(name: string, dist: string, load: string): Promise<string[]> {
  await using scratch = new Scratch("receipts");
  await using pod = await Pod.start(scratch, { program: PROGRAM, dist, limitMib: 512, thread: true });
  const error = await pod.call("load", load, keys);
  if (error !== undefined) throw new Error(`${load} has ended with ${error}`);
  // The retention removes objects, so remember each one.
  const objects = new Map<string, number>();
  const uploadedBytes = (): number => {
    const folder = join(scratch.dir, "backups", "backups");
    for (const file of readdirSync(folder).filter((one) => /\.(snap|log)$/.test(one) && !objects.has(one))) {
      objects.set(file, statSync(join(folder, file), { throwIfNoEntry: false })?.size ?? 0);
    }
    return [...objects.values()].reduce((sum, bytes) => sum + bytes, 0);
  };
  await sleep(1_000 * settleSeconds);
  const before = { written: writtenBytes(pod.pid), uploaded: uploadedBytes(), cpu: cpuSeconds(pod.pid) };
  for (let second = 0; second < seconds; second++) await sleep(1_000).then(uploadedBytes);
  return [
    name,
    load,
    mibPerDay(writtenBytes(pod.pid) - before.written),
    mibPerDay(uploadedBytes() - before.uploaded),
    ((100 * (cpuSeconds(pod.pid) - before.cpu)) / seconds).toFixed(2),
  ];
}

const builds = new Map([["this build", built()]]);
if (values.baseline !== undefined) builds.set("baseline", join(resolve(values.baseline), "dist"));
const runs = [...builds].flatMap(([name, dist]) =>
  ["plainKeys", "idempotencyKeys"].map((load) => measure(name, dist, load)),
);
const head = ["build", "load", "written (MiB a day)", "uploaded (MiB a day)", "CPU (% of a core)"];
const table = new Table({ head, style: { head: [], border: [] } });
table.push(...(await Promise.all(runs)));
console.log(`${machineLine()}\n${table}`);
