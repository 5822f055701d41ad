/**
 * The memory that each key takes in a member: the JavaScript heap and its buffers, after a garbage collection. Resident
 * memory varies too much to show a change of a few percent. The result hardly varies, so there is only one round.
 */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { formatNumber } from "../support/statistics.ts";
import type { Benchmark, Comparison } from "./comparison.ts";

const MEMBER = fileURLToPath(new URL("./key-memory-member.ts", import.meta.url));
/** Only for the estimate of the duration. */
const KEYS_PER_SECOND = 40_000;

export const KEY_MEMORY_CASES = { written: "after the puts", restarted: "after a restart" } as const;

const buildsOf = ({ contenders }: Comparison) =>
  contenders.filter(({ name }) => name === "quorate" || name === "baseline");

export const keyMemory: Benchmark = {
  name: "key-memory",
  title: "memory for each key, with the largest number of --keys",
  columns: [{ metric: "bytesPerKey", title: "bytes/key" }],
  seconds: (comparison) => (buildsOf(comparison).length * Math.max(...comparison.sizes.keys)) / KEYS_PER_SECOND,
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const keys = Math.max(...sizes.keys);
    for (const { name, library } of buildsOf(comparison)) {
      const args = ["--expose-gc", ...RUN_TS, MEMBER, library!, join(scratch.dir, `key-memory-${name}`), String(keys)];
      const found = JSON.parse(execFileSync(process.execPath, args, { encoding: "utf8" })) as Record<string, number>;
      for (const [when, of] of Object.entries(KEY_MEMORY_CASES)) {
        comparison.add("key-memory", of, name, { bytesPerKey: found[when]! });
      }
      progress?.done(keys / KEYS_PER_SECOND, `${name}: ${formatNumber(found.written!)} bytes for each key`);
    }
    scratch.empty();
  },
};
