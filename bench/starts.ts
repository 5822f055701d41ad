/**
 * `node bench/starts.ts`: what it costs to start a replica whose store has 600,000 keys with a `ttl`, in a pod of
 * 512 MiB. `--keys N` sets another number, and `--load plainKeys` leaves out the `ttl`. `--baseline DIR` then measures
 * the built checkout in `DIR` too.
 */
import { cpSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import Table from "cli-table3";
import { count, flags } from "../scripts/arguments.ts";
import { freeBlock } from "../src/platform/node/ports.ts";
import { checkpointDirectory } from "../src/storage/checkpoint-file.ts";
import { statePath } from "../src/storage/state-backend.ts";
import { built } from "../test/support/build.ts";
import { cpuSeconds } from "../test/support/process-stats.ts";
import { machineLine } from "./support/machine.ts";
import { Pod } from "./support/pod.ts";
import { Scratch } from "./support/scratch.ts";

const { values } = flags({
  options: {
    keys: { type: "string", default: "600000" },
    load: { type: "string", default: "idempotencyKeys" },
    baseline: { type: "string" },
  },
});
const keys = count(values.keys, "keys");
const PROGRAM = new URL("../test/e2e/deploy/small-pod.mjs", import.meta.url);
/** A replica is idle if it has used less CPU time than this in two seconds. */
const IDLE_SECONDS = 0.06;

/** Returns the CPU time until the replica is idle, such as that of a scrub or an upload. */
async function untilIdle({ pid }: Pod): Promise<number> {
  const first = cpuSeconds(pid);
  for (let before = first; ;) {
    await sleep(2_000);
    const now = cpuSeconds(pid);
    if (now - before < IDLE_SECONDS) return now - first;
    before = now;
  }
}

async function measure(build: string, dist: string): Promise<string[][]> {
  await using scratch = new Scratch("starts");
  const path = (...names: string[]): string => join(scratch.dir, ...names);
  const port = await freeBlock(2);
  const rows: string[][] = [];

  function start(name: string, target?: string, offset: number = 0): Promise<Pod> {
    const discovery = `127.0.0.1:${port},127.0.0.1:${port + 1}`;
    const options = {
      name,
      dir: path(name),
      listenPeerUrl: `ws://127.0.0.1:${port + offset}`,
      secret: "the secret of this benchmark, which is long enough",
      autopilot: { discovery, closeTimeoutMs: 600_000 },
      backup: target === undefined ? undefined : { url: `file:${path(target)}` },
    };
    return Pod.start(scratch, {
      program: PROGRAM,
      dist,
      limitMib: 512,
      thread: true,
      options,
      bootstrap: target === undefined,
    });
  }

  async function measured(step: string, starting: Promise<Pod>): Promise<Pod> {
    const startedAt = performance.now();
    const pod = await starting;
    const found = await pod.call("count");
    if (found !== keys) throw new Error(`${step}: the store has ${found} keys`);
    const seconds = [(performance.now() - startedAt) / 1_000, cpuSeconds(pod.pid), await untilIdle(pod)];
    rows.push([build, step, ...seconds.map((each) => each.toFixed(1)), String(pod.peakMib)]);
    return pod;
  }

  {
    await using filled = await start("a");
    const error = await filled.call("load", values.load, keys);
    if (error !== undefined) throw new Error(`the load has ended with ${error}`);
  }
  // Whether there is a checkpoint by now depends on the speed of the machine.
  rmSync(path("a", checkpointDirectory(statePath(1))), { recursive: true, force: true });
  // This start uploads one snapshot, so the sealed backup has almost no log.
  await (await measured("restart after kill -9, without a checkpoint", start("a", "backups"))).close();
  cpSync(path("backups"), path("copy"), { recursive: true });
  {
    await using _restored = await measured("start from the backup", start("b", "copy"));
  }
  await using _leader = await measured("restart after a clean stop", start("a", "backups"));
  await using _joined = await measured("a new replica joins", start("c", "backups", 1));
  return rows;
}

const head = ["build", "step", "until it serves (s)", "CPU until then (s)", "CPU afterwards (s)", "peak (MiB)"];
const table = new Table({ head, style: { head: [], border: [] } });
table.push(...(await measure("this build", built())));
if (values.baseline !== undefined) table.push(...(await measure("baseline", join(resolve(values.baseline), "dist"))));
console.log(`${machineLine()}\n${table}`);
