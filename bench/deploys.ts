/**
 * `node bench/deploys.ts`: a rolling deploy of three replicas whose store is full, in pods of 512 MiB. All keys have a
 * `ttl` and no checkpoint yet, so each handover has the most work. `--baseline DIR` adds the built checkout in `DIR`.
 */
import { cpSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import Table from "cli-table3";
import { count, flags } from "../scripts/arguments.ts";
import { built } from "../test/support/build.ts";
import { freeBlock } from "../test/support/ports.ts";
import { machineLine } from "./support/machine.ts";
import { Pod } from "./support/pod.ts";
import { Scratch } from "./support/scratch.ts";

const { values } = flags({ options: { limit: { type: "string", default: "512" }, baseline: { type: "string" } } });
const limitMib = count(values.limit, "limit");
const PROGRAM = new URL("../test/e2e/deploy/small-pod.mjs", import.meta.url);
/** Far more than fit. */
const KEYS_PER_MIB = 10_000;
const REPLICAS = 3;

await using scratch = new Scratch("deploys");
const path = (...names: string[]): string => join(scratch.dir, ...names);
const port = await freeBlock(2 * REPLICAS);
const discovery = Array.from({ length: 2 * REPLICAS }, (_, i) => `127.0.0.1:${port + i}`).join();

function start(dist: string, number: number, isFirstStart: boolean = false): Promise<Pod> {
  const options = {
    name: `web${number}`,
    dir: path("run", `web${number}`),
    listenPeerUrl: `ws://127.0.0.1:${port + number}`,
    secret: "the secret of this benchmark, which is long enough",
    autopilot: { discovery, closeTimeoutMs: 600_000 },
    backup: isFirstStart ? undefined : { url: `file:${path("run", "backups")}` },
  };
  return Pod.start(scratch, { program: PROGRAM, dist, limitMib, thread: true, options, bootstrap: isFirstStart });
}

/** Both builds start from a copy of the same directory. */
async function fill(): Promise<void> {
  await using pod = await start(built(), 0, true);
  const error = await pod.call("load", "idempotencyKeys", KEYS_PER_MIB * limitMib);
  if (error !== "NO_SPACE") throw new Error(`the load has ended with ${error}, not with NO_SPACE`);
}

async function measure(build: string, dist: string): Promise<string[]> {
  rmSync(path("run"), { recursive: true });
  cpSync(path("full"), path("run"), { recursive: true });
  const pods: Pod[] = [];
  while (pods.length < REPLICAS) pods.push(await start(dist, pods.length));
  for (const pod of pods) while ((await pod.call("role")) !== "voter") await sleep(100);
  for (const pod of pods) pod.resetPeak();
  const startedAt = performance.now();
  for (const old of pods.slice()) {
    pods.push(await start(dist, pods.length));
    await old.close();
  }
  const seconds = (performance.now() - startedAt) / 1_000;
  const keys = await pods.at(-1)!.call("count");
  const peakMib = Math.max(...pods.map((pod) => pod.peakMib));
  for (const pod of pods) await pod[Symbol.asyncDispose]();
  return [build, String(keys), seconds.toFixed(1), String(peakMib)];
}

await fill();
cpSync(path("run"), path("full"), { recursive: true });
const table = new Table({ head: ["build", "keys", "deploy (s)", "peak (MiB)"], style: { head: [], border: [] } });
table.push(await measure("this build", built()));
if (values.baseline !== undefined) table.push(await measure("baseline", join(resolve(values.baseline), "dist")));
console.log(`${machineLine()}\n${table}`);
