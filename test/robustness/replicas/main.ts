/**
 * `npm run test:replicas`: runs examples/web-service as real processes, under load. Nothing changes the membership but
 * the autopilot. A scenario fails if an acknowledged write is lost, if a lock has two holders, if the cluster does not
 * serve afterwards, or if a call fails although no replica has crashed. It needs Linux, and a machine that is otherwise
 * idle. The scenarios with backups install an object store.
 *
 * usage: npm run test:replicas -- [SCENARIO...] [--repeat N] [--store NAME]
 *   SCENARIO    "life" (life.ts), or a name in events.ts or disasters.ts. Default: all
 *   --repeat N  runs each scenario N times
 *   --store     "minio" (the default), "seaweedfs", "azurite" or "fake-gcs-server". With this flag, the default scenarios
 *               are those with backups
 */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { loadavg } from "node:os";
import { join, resolve } from "node:path";
import { count, flags, SKIPPED } from "../../../scripts/arguments.ts";
import { built } from "../../support/build.ts";
import { lacksGoFor } from "../../support/cloud-emulator.ts";
import { freeBlock } from "../../support/ports.ts";
import { STORE_NAMES, type StoreName } from "../../support/store-server.ts";
import { DISASTERS } from "./disasters.ts";
import { EVENTS } from "./events.ts";
import { life } from "./life.ts";
import { Platform } from "./platform.ts";
import { Run, secondsSince } from "./run.ts";

const SCENARIOS: Readonly<Record<string, (run: Run, store: StoreName) => Promise<void>>> = {
  life,
  ...EVENTS,
  ...DISASTERS,
};
const { values, positionals } = flags({
  allowPositionals: true,
  options: { repeat: { type: "string", default: "1" }, store: { type: "string" } },
});
const repeat = count(values.repeat, "repeat");
const store = STORE_NAMES.find((name) => name === (values.store ?? "minio"));
if (store === undefined) throw new Error(`unknown store "${values.store}". Choose from: ${STORE_NAMES.join(", ")}`);
const defaults = Object.keys(values.store === undefined ? SCENARIOS : DISASTERS);
const unknown = positionals.find((name) => !Object.hasOwn(SCENARIOS, name));
if (unknown !== undefined)
  throw new Error(`unknown scenario "${unknown}". Choose from: ${Object.keys(SCENARIOS).join(", ")}`);
if (lacksGoFor(store)) {
  console.log(`skipped: ${store} needs Go`);
  process.exit(SKIPPED);
}
built();
mkdirSync(".jepsen", { recursive: true });

async function passes(name: string): Promise<boolean> {
  const root = mkdtempSync(resolve(".jepsen/replicas-"));
  const platform = new Platform(root, await freeBlock(2));
  const run = new Run(platform);
  const begun = performance.now();
  // On an overloaded machine, calls time out although the cluster is correct. So the log records each stall of the machine.
  const probe = setInterval(async () => {
    const startedAt = performance.now();
    await writeFile(join(root, "probe"), "probe", { flush: true }).catch(() => {});
    const ms = Math.round(performance.now() - startedAt);
    if (ms > 1_000 && platform.replicas.length > 0) {
      platform.note(`the test's own fsync took ${ms} ms, at a load average of ${loadavg()[0]}`);
    }
  }, 500);
  console.log(name);
  const error = await SCENARIOS[name]!(run, store!).catch((cause: Error) => cause);
  clearInterval(probe);
  await platform.killAll();
  await run.load.stop();
  if (error instanceof Error) {
    console.error(
      `FAIL ${name}: ${error.message}\nThe log and the data directories are in ${root}, see ${join(root, "log")}`,
    );
    return false;
  }
  const holds = platform.events.filter(({ event }) => event.endsWith(" started")).length;
  console.log(
    `PASS ${name} in ${secondsSince(begun)} s: ${run.load.calls} calls; ${holds} lock holders, never two at once; ` +
      "no acknowledged write lost",
  );
  rmSync(root, { recursive: true, maxRetries: 5 });
  return true;
}

const results: boolean[] = [];
for (const name of positionals.length > 0 ? positionals : defaults) {
  for (let i = 0; i < repeat; i++) results.push(await passes(name));
}
const failed = results.filter((passed) => !passed).length;
console.log(`${results.length - failed} passed, ${failed} failed`);
process.exit(failed > 0 ? 1 : 0);
