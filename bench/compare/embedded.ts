/** In-process gets, measured by bench/embedded.ts. Only quorate can be embedded. */
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { formatNumber } from "../support/statistics.ts";
import type { Benchmark } from "./comparison.ts";

const BENCH = fileURLToPath(new URL("../embedded.ts", import.meta.url));
const SECONDS = 20;
export const EMBEDDED_GET = "serializable get, sequential";

export const embedded: Benchmark = {
  name: "embedded",
  title: "gets in process (bench/embedded.ts)",
  columns: [{ metric: "opsPerSecond", title: "ops/s" }],
  seconds: () => SECONDS,
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const dir = join(scratch.dir, "embedded");
    mkdirSync(dir);
    const json = join(dir, "found.json");
    const args = [...RUN_TS, BENCH, "--json", json, "--seconds", String(Math.min(2, sizes.seconds))];
    const child = scratch.run(process.execPath, args, { stdio: "ignore" });
    const code = await new Promise((resolve) => child.once("exit", resolve));
    if (code !== 0) throw new Error(`bench/embedded.ts exited with ${code}`);
    const { rows } = JSON.parse(readFileSync(json, "utf8")) as { rows: { what: string; opsPerSecond: number }[] };
    for (const { what, opsPerSecond } of rows) comparison.add("embedded", what, "quorate", { opsPerSecond });
    progress?.done(
      SECONDS,
      rows.map(({ what, opsPerSecond }) => `${what}: ${formatNumber(opsPerSecond)}/s`).join("; "),
    );
  },
};
