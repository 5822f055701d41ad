/** In-process gets, measured by bench/embedded.ts. Only quorate can be embedded. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Benchmark } from "./comparison.ts";

const BENCH = fileURLToPath(new URL("../embedded.ts", import.meta.url));
const SECONDS = 20;
export const EMBEDDED_GET = "serializable get, sequential";

export const embedded: Benchmark = {
  name: "embedded",
  title: "gets in process (bench/embedded.ts)",
  columns: [{ metric: "opsPerSecond", title: "ops/s" }],
  seconds: ({ builds }) => builds.length * SECONDS,
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const builds = comparison.builds.map((contender) => ({ contender }));
    await comparison.interleave(builds, async ({ contender: { name, library } }, share) => {
      const json = join(scratch.dir, `embedded-${name}.json`);
      const seconds = Math.min(2, sizes.seconds) * share.stretch;
      const args = [BENCH, "--library", library!, "--json", json, "--seconds", String(seconds)];
      const child = scratch.run(process.execPath, args, { stdio: "ignore" });
      share.add(child);
      const code = await new Promise((resolve) => child.once("exit", resolve));
      if (code !== 0) throw new Error(`bench/embedded.ts exited with ${code}`);
      const { rows } = JSON.parse(readFileSync(json, "utf8")) as { rows: { what: string; opsPerSecond: number }[] };
      for (const { what, opsPerSecond } of rows) {
        comparison.add("embedded", what, name, { opsPerSecond: opsPerSecond * share.stretch });
      }
      progress?.done(SECONDS, `${name}: gets in process`);
    });
  },
};
